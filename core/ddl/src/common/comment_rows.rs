//! Writes and removes the rows of comments.

use std::collections::BTreeSet;

use crate::common::depend::Target;
use crate::common::lock;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::address::{ObjectAddress, class};
use shardforge_planner::catalog::descriptor::{CheckDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::{CommentDescriptor, TypeShape};
use shardforge_planner::catalog::renumber::Renumbering;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;

/// Stores the comment on a result of [`super::comment::locate`]. An empty text removes it.
pub(crate) async fn set(
    class: u32,
    object: u32,
    part: u32,
    text: String,
    context: &ExecContext,
) -> Result<(), SqlError> {
    context.open.change_catalog()?;
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    let row = CommentDescriptor { class, object, part, text, author: context.facts.user.oid };
    let table = CommentDescriptor::TABLE;
    // An empty comment on `public` hides the one that it has at first.
    match row.text.is_empty() && object != CommentDescriptor::PUBLIC {
        true => remove_row(context, &row).await?,
        false => rows::put(txn, table, row.key(), row.encode(), wait).await?,
    }
    context.open.catalog_changed();
    Ok(())
}

async fn remove_row(context: &ExecContext, comment: &CommentDescriptor) -> Result<(), SqlError> {
    let table = CommentDescriptor::TABLE;
    rows::remove(&context.open.txn, table, comment.key(), context.facts.wait).await?;
    Ok(())
}

/// Returns the constraints of a domain. Other objects have none.
pub(crate) fn checks_of(catalog: &Catalog, oid: u32) -> &[CheckDescriptor] {
    match catalog.type_by_oid(oid).map(|user_type| &user_type.descriptor.shape) {
        Some(TypeShape::Domain(domain)) => &domain.checks,
        _ => &[],
    }
}

/// Removes the comment on the field of a composite type at a position. Those on later fields move with their fields.
pub(crate) async fn remove_field(
    context: &ExecContext,
    oid: u32,
    at: usize,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let table = CommentDescriptor::TABLE;
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    for comment in catalog
        .comments_on(oid)
        .filter(|comment| comment.class == class::RELATION && at < comment.part as usize)
    {
        remove_row(context, comment).await?;
        let moved = CommentDescriptor { part: comment.part - 1, ..(**comment).clone() };
        if at < moved.part as usize {
            rows::put(txn, table, moved.key(), moved.encode(), wait).await?;
        }
    }
    Ok(())
}

/// Adds a comment on the column of a new table.
pub(crate) async fn on_column(
    context: &ExecContext,
    table: u32,
    column: u16,
    text: &str,
) -> Result<(), SqlError> {
    let part = u32::from(column) + 1;
    let text = text.to_owned();
    let row = CommentDescriptor {
        class: class::RELATION,
        object: table,
        part,
        text,
        author: context.facts.user.oid,
    };
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    rows::put(txn, CommentDescriptor::TABLE, row.key(), row.encode(), wait).await?;
    Ok(())
}

/// Removes the comments on objects that are dropped.
pub(crate) async fn remove(
    context: &ExecContext,
    catalog: &Catalog,
    targets: &[Target],
) -> Result<(), SqlError> {
    for target in targets {
        let oid = match target.object {
            ObjectAddress::Schema(oid)
            | ObjectAddress::Extension(oid)
            | ObjectAddress::Relation(oid)
            | ObjectAddress::Type(oid) => oid,
            object if object.is_defined() => object.oid(),
            _ => continue,
        };
        let parts = catalog.table_or_view(oid).map(|table| parts_of(table)).unwrap_or_default();
        let access_control =
            catalog.security.access_controls.get(&(context.facts.database.oid, oid, None));
        let policies = access_control
            .iter()
            .flat_map(|access_control| &access_control.policies)
            .map(|policy| policy.oid);
        let checks = checks_of(catalog, oid).iter().map(|check| check.oid);
        for oid in parts.into_iter().chain([oid]).chain(policies).chain(checks) {
            remove_on(context, catalog, oid).await?;
        }
    }
    Ok(())
}

/// Returns the OIDs of the indexes, constraints, triggers and statistics objects of a table.
fn parts_of(table: &TableDescriptor) -> BTreeSet<u32> {
    let mut all = BTreeSet::from_iter(table.indexes.iter().map(|index| index.oid));
    all.extend(table.checks.iter().map(|check| check.oid));
    all.extend(table.foreign_keys.iter().map(|key| key.oid));
    all.extend(table.triggers.iter().map(|trigger| trigger.oid));
    all.extend(table.tuning.statistics.iter().map(|statistics| statistics.oid));
    all
}

/// Removes the comments on the columns and other parts that a table loses.
pub(crate) async fn remove_lost(
    context: &ExecContext,
    old: &TableDescriptor,
    new: &TableDescriptor,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    remove_on_each(context, &parts_of(old) - &parts_of(new)).await?;
    let kept =
        BTreeSet::from_iter(new.columns.iter().map(|column| u32::from(column.id) + 1).chain([0]));
    for comment in catalog
        .comments_on(old.oid)
        .filter(|comment| comment.class == class::RELATION && !kept.contains(&comment.part))
    {
        remove_row(context, comment).await?;
    }
    Ok(())
}

/// Removes the comments on these objects.
pub(crate) async fn remove_on_each(
    context: &ExecContext,
    oids: impl IntoIterator<Item = u32>,
) -> Result<(), SqlError> {
    for oid in oids {
        remove_on(context, &*context.open.catalog().await?, oid).await?;
    }
    Ok(())
}

/// Removes the comments on one object.
pub(crate) async fn remove_on(
    context: &ExecContext,
    catalog: &Catalog,
    oid: u32,
) -> Result<(), SqlError> {
    let is_here = |part| oid != CommentDescriptor::PUBLIC || part == context.facts.database.oid;
    for comment in catalog.comments_on(oid).filter(|comment| is_here(comment.part)) {
        remove_row(context, comment).await?;
    }
    Ok(())
}

/// Removes the comments on a database and on all its objects.
pub(crate) async fn remove_in(
    context: &ExecContext,
    catalog: &Catalog,
    database: u32,
) -> Result<(), SqlError> {
    let mut objects = Renumbering::new(catalog, (database, database));
    for table in Renumbering::tables() {
        for object in objects.objects(table) {
            context.tick(lock::LOOKUP_ROWS).await;
            object.define(&mut objects);
        }
    }
    let mut keys = Vec::new();
    for comment in catalog.comments() {
        context.tick(1).await;
        let oid =
            if comment.object == CommentDescriptor::PUBLIC { comment.part } else { comment.object };
        if oid == database || objects.number(oid).is_some() {
            keys.push(comment.key());
        }
    }
    rows::remove_all(&context.open.txn, CommentDescriptor::TABLE, &keys, context.facts.wait)
        .await?;
    Ok(())
}
