//! CREATE INDEX, and the replacement of a table's descriptor.

use crate::backfill::{self, Filling};
use crate::index_job;
use crate::inherit::{self, Recursion};
use crate::{lock, names};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_kv::replica::request::TableUse;
use shardforge_parser::ast::{CreateIndex, Name};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::current_row::check_no_cursor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows::{self, Locked};
use std::rc::Rc;

pub(crate) async fn create_index(
    create: &CreateIndex,
    context: &ExecContext,
) -> Result<(), SqlError> {
    // Lock the table against writers, unless the index is built online.
    let find = |catalog: &Catalog| {
        let table = indexed_table(create, catalog, context)?;
        // If the index exists, nothing is changed and no lock is needed. So this works after writes in the same
        // transaction.
        let skipped = create.if_not_exists && is_taken(catalog, &table, create.name.as_ref());
        Ok((!skipped).then_some(table))
    };
    let is_online = create.concurrently;
    let locked = lock::bind_against(context, (!is_online).then_some(TableUse::Write), find).await?;
    let Some(locked) = locked else {
        let name = create.name.as_ref().map_or("", |name| &name.text);
        return names::skip_or_fail(context, names::exists_already(name), true);
    };
    let catalog = context.open.catalog().await?;
    let table = &locked.value;
    check_no_cursor(context, table, "CREATE INDEX")?;

    // Describe the index, and choose a free name.
    let (columns, options) = super::index::describe(create, table, context)?;
    let has_entries = options.is_built();
    if !has_entries {
        context.notice(
            NoticeSeverity::Notice,
            SqlError::new(sqlstate::SUCCESS, "queries do not use this index"),
        );
    }
    if is_taken(&catalog, table, create.name.as_ref()) {
        let name = create.name.as_ref().map_or("", |name| &name.text);
        return Err(names::exists_already(name));
    }
    let name = create
        .name
        .as_ref()
        .map_or_else(|| generated_name(create, table, &catalog), |name| name.text.clone());

    // Add the index to the next version of the descriptor.
    let oid = context.new_number().await?;
    let mut new = (**table).clone();
    new.version += 1;
    let id = added_id(&new, oid);
    let unique = create.unique;
    let primary = false;
    let constraint = false;
    new.indexes.push(IndexDescriptor {
        id,
        oid,
        name: name.clone(),
        unique,
        primary,
        constraint,
        columns,
        options,
    });
    super::collation::set_index_collations(&mut new, context)?;
    names::claim(context, &table.schema, &name, oid).await?;
    let at = new.indexes.len() - 1;

    // Create the entries: later in a job for an online build, or else now, while writers are fenced.
    if !is_online {
        lock::fence(context, &locked).await?;
    }
    if create.only {
        inherit::await_copies(table, &mut new);
    }
    if has_entries && is_online {
        index_job::begin(&mut new, at, None, context);
    } else if has_entries {
        backfill::table(context, table, &new, &Filling { indexes: vec![at], ..Filling::default() })
            .await?;
    }
    replace(context, &locked, &new).await
}

fn indexed_table(
    create: &CreateIndex,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<Rc<TableDescriptor>, SqlError> {
    let table = names::table(context, catalog, &create.table)?;
    if create.concurrently && table.routing().is_some() {
        let message =
            format!("cannot create index on partitioned table \"{}\" concurrently", table.name);
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .hint("Create it concurrently on each partition first."));
    }
    Ok(table)
}

fn generated_name(create: &CreateIndex, table: &TableDescriptor, catalog: &Catalog) -> String {
    let keys = Vec::from_iter(
        create.columns.iter().map(|key| shardforge_pg_catalog::key_name(&key.value.expr)),
    );
    let names: Vec<_> = keys
        .iter()
        .map(String::as_str)
        .chain(create.key.include.iter().map(|name| name.text.as_str()))
        .collect();
    names::choose(catalog, table, &table.name, &super::index::joined_names(&names), "idx", &[])
}

/// Whether a relation already has the name of the new index.
fn is_taken(catalog: &Catalog, table: &TableDescriptor, name: Option<&Name>) -> bool {
    let relation =
        |name: &Name| catalog.relation(table.database, &[], Some(&table.schema), &name.text);
    name.and_then(relation).is_some()
}

/// Returns the id for an index on a table that is visible to other transactions. This is its oid, which is never used
/// again. A failed index build leaves entries in the store, and a later index must not find them.
pub(crate) fn added_id(table: &TableDescriptor, oid: u32) -> IndexId {
    let fresh = IndexId(oid);
    assert!(table.indexes.iter().all(|index| index.id != fresh), "an oid was used twice");
    fresh
}

/// Replaces the descriptor of a locked table. Its partitions follow.
pub(crate) async fn replace(
    context: &ExecContext,
    old: &Locked<TableDescriptor>,
    new: &TableDescriptor,
) -> Result<(), SqlError> {
    replace_with(context, old, new, &Recursion::default()).await
}

pub(crate) async fn replace_with(
    context: &ExecContext,
    old: &Locked<TableDescriptor>,
    new: &TableDescriptor,
    how: &Recursion,
) -> Result<(), SqlError> {
    super::publication::check_change(&old.value, new)?;
    let changed = Box::pin(super::row_type::change_table(&old.value, new, context)).await?;
    let new = &*changed;
    let has_child_tables = context.open.catalog().await?.child_tables(new.oid).next().is_some();
    Box::pin(super::comment::remove_lost(context, &old.value, new)).await?;
    rows::replace(&context.open.txn, old, new).await?;
    context.open.catalog_changed();
    super::foreign_key::note_moved_keys(&old.value, new, context);
    if let std::borrow::Cow::Owned(_) = changed {
        super::row_type::check_sizes(new.oid, context).await?;
    }
    if has_child_tables || new.parent.is_some() || new.routing().is_some() {
        Box::pin(inherit::replaced(&old.value, new, how, context)).await?;
    }
    Ok(())
}
