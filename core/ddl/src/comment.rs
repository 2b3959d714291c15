//! COMMENT ON.

use std::collections::BTreeSet;

use crate::depend::Target;
use crate::{authorize, names};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Comment, CommentTarget, Name, ObjectKind, ObjectName};
use shardforge_pg_catalog::EXTENSIONS;
use shardforge_planner::catalog::address::{ObjectAddress, class};
use shardforge_planner::catalog::descriptor::{CheckDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::CommentDescriptor;
use shardforge_planner::catalog::objects::TypeShape;
use shardforge_planner::catalog::renumber::Renumbering;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;

/// Returns the class, the OID and the part of an object. The role must own it.
pub(crate) fn locate(
    target: &CommentTarget,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<(u32, u32, u32), SqlError> {
    // Resolve the name. The part is 0 for a whole object.
    let (class, object, part) = match target {
        CommentTarget::Object(kind, name) => {
            let (class, object) = find(context, catalog, *kind, name)?;
            // The comment on the schema `public` has the OID of its database as the part.
            let is_public = object == CommentDescriptor::PUBLIC;
            (class, object, if is_public { context.facts.database.oid } else { 0 })
        }
        CommentTarget::Routine(name) => {
            let address = super::defined::find(name, context, catalog)?;
            (address.class(), address.oid(), 0)
        }
        CommentTarget::Trigger(name, table) => {
            let found = names::find(context, catalog, table)?
                .and_then(|relation| catalog.table_or_view(relation.oid()));
            let table = found.cloned().map_or_else(|| names::table(context, catalog, table), Ok)?;
            (class::TRIGGER, table.triggers[super::trigger::find(&table, name)?].oid, 0)
        }
        CommentTarget::Policy(name, table) => {
            (class::POLICY, super::policy::find(name, table, catalog, context)?, 0)
        }
        CommentTarget::Statistics(name) => {
            (class::STATISTICS, super::statistics::owned(name, catalog, context)?, 0)
        }
        CommentTarget::Column(table, column) => column_of(context, catalog, table, column)?,
        CommentTarget::DomainConstraint(name, domain) => {
            (class::CONSTRAINT, domain_check(context, catalog, name, domain)?, 0)
        }
        CommentTarget::Constraint(name, table) => {
            let table = names::table(context, catalog, table)?;
            // The OIDs are in the order of `constraint_names`.
            let keys = table.indexes.iter().filter(|index| index.constraint).map(|index| index.oid);
            let oids = keys
                .chain(table.checks.iter().map(|check| check.oid))
                .chain(table.foreign_keys.iter().map(|key| key.oid));
            let found = table
                .constraint_names()
                .zip(oids)
                .find(|(constraint_name, _)| *constraint_name == name.text);
            let found = found.ok_or_else(|| {
                let table = &table.name;
                let message = format!("constraint \"{name}\" for table \"{table}\" does not exist");
                SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
            })?;
            (class::CONSTRAINT, found.1, 0)
        }
    };
    authorize::authorize_comment(context, catalog, target, object)?;
    Ok((class, object, part))
}

pub(crate) async fn comment(comment: &Comment, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    // A dump repeats the comment of CREATE EXTENSION. The role that may create an extension does not always own it.
    if let CommentTarget::Object(ObjectKind::Extension, name) = &comment.target {
        // The dumps of PostgreSQL 10 also have the comment on `plpgsql`, which is built in here.
        if name.name().text == "plpgsql" {
            let is_same = EXTENSIONS.iter().any(|extension| {
                extension.0 == "plpgsql" && comment.text.as_deref() == Some(extension.2)
            });
            return is_same
                .then_some(())
                .ok_or_else(|| SqlError::unsupported("another comment on plpgsql"));
        }
        let (_, oid) = find(context, &catalog, ObjectKind::Extension, name)?;
        if catalog
            .comments_on(oid)
            .any(|stored_comment| Some(&stored_comment.text) == comment.text.as_ref())
        {
            return Ok(());
        }
    }
    let (class, object, part) = locate(&comment.target, &catalog, context)?;
    drop(catalog);
    set(class, object, part, comment.text.clone().unwrap_or_default(), context).await
}

/// Stores the comment on a result of [`locate`]. An empty text removes it.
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
        true => {
            rows::remove(txn, table, row.key(), wait).await?;
        }
        false => rows::put(txn, table, row.key(), row.encode(), wait).await?,
    }
    context.open.catalog_changed();
    Ok(())
}

/// Returns the system table and the number of an object.
fn find(
    context: &ExecContext,
    catalog: &Catalog,
    kind: ObjectKind,
    name: &ObjectName,
) -> Result<(u32, u32), SqlError> {
    let text = &name.name().text;
    let missing =
        |what: &str, state| SqlError::new(state, format!("{what} \"{name}\" does not exist"));

    // Each kind has its system table, its lookup, and its error for a missing object.
    let (class, found, error) = match kind {
        ObjectKind::Schema => {
            let found = catalog.schema(context.facts.database.oid, text).map(|schema| schema.oid);
            (class::SCHEMA, found, missing("schema", sqlstate::INVALID_SCHEMA_NAME))
        }
        ObjectKind::Type | ObjectKind::Domain => {
            let found = names::find_type(context, catalog, name)?.map(|ty| ty.definition.oid);
            (class::TYPE, found, missing("type", sqlstate::UNDEFINED_OBJECT))
        }
        ObjectKind::Database => {
            let found = catalog.database(text).map(|database| database.oid);
            (class::DATABASE, found, missing("database", sqlstate::INVALID_CATALOG_NAME))
        }
        ObjectKind::Role => {
            let found = catalog.principal(text).map(|role| role.oid);
            (class::ROLE, found, missing("role", sqlstate::UNDEFINED_OBJECT))
        }
        ObjectKind::Extension => {
            let mut extensions = catalog.extensions(context.facts.database.oid);
            let found = extensions.find(|known| known.name == *text).map(|known| known.oid);
            (class::EXTENSION, found, missing("extension", sqlstate::UNDEFINED_OBJECT))
        }
        ObjectKind::Table
        | ObjectKind::Index
        | ObjectKind::Sequence
        | ObjectKind::MaterializedView
        | ObjectKind::View => {
            let found = names::find(context, catalog, name)?;
            let word = super::drop::word(kind);
            if let Some(other) = found.filter(|relation| names::kind_of(relation) != word) {
                let article = if word == "index" { "an" } else { "a" };
                let message = format!("\"{}\" is not {article} {word}", other.name());
                return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
            }
            let found = found.map(Relation::oid);
            (class::RELATION, found, missing("relation", sqlstate::UNDEFINED_TABLE))
        }
    };
    found.map(|oid| (class, oid)).ok_or(error)
}

/// Returns the constraints of a domain. Other objects have none.
pub(crate) fn checks_of(catalog: &Catalog, oid: u32) -> &[CheckDescriptor] {
    match catalog.type_by_oid(oid).map(|user_type| &user_type.descriptor.shape) {
        Some(TypeShape::Domain(domain)) => &domain.checks,
        _ => &[],
    }
}

/// Returns the OID of a domain's constraint.
fn domain_check(
    context: &ExecContext,
    catalog: &Catalog,
    name: &Name,
    domain: &ObjectName,
) -> Result<u32, SqlError> {
    let (_, oid) = find(context, catalog, ObjectKind::Domain, domain)?;
    let found = checks_of(catalog, oid).iter().find(|check| check.name == name.text);
    found.map(|check| check.oid).ok_or_else(|| {
        let message = format!("constraint \"{name}\" for domain {domain} does not exist");
        SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
    })
}

fn column_of(
    context: &ExecContext,
    catalog: &Catalog,
    table: &ObjectName,
    column: &Name,
) -> Result<(u32, u32, u32), SqlError> {
    let missing = || {
        let relation = table.name();
        let message = format!("column \"{column}\" of relation \"{relation}\" does not exist");
        SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
    };
    let Some(relation) = names::find(context, catalog, table)? else {
        let found = names::find_type(context, catalog, table)?;
        let Some((oid, TypeShape::Composite(fields))) =
            found.as_ref().map(|descriptor| (descriptor.definition.oid, &descriptor.shape))
        else {
            return Err(names::undefined(table));
        };
        let found = fields.iter().zip(1..).find(|numbered_field| numbered_field.0.0 == column.text);
        return found
            .map(|numbered_field| (class::RELATION, oid, numbered_field.1))
            .ok_or_else(missing);
    };
    let id = match relation {
        Relation::Table(table) => {
            table.ordinal(&column.text).map(|at| u32::from(table.columns[at].id))
        }
        Relation::View(view) => {
            let found = view.columns.iter().position(|known| known.name == column.text);
            found.and_then(|at| u32::try_from(at).ok())
        }
        Relation::Index(..) | Relation::Sequence(_) => None,
    };
    Ok((class::RELATION, relation.oid(), id.ok_or_else(missing)? + 1))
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
        rows::remove(txn, table, comment.key(), wait).await?;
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
        rows::remove(
            &context.open.txn,
            CommentDescriptor::TABLE,
            comment.key(),
            context.facts.wait,
        )
        .await?;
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
        rows::remove(
            &context.open.txn,
            CommentDescriptor::TABLE,
            comment.key(),
            context.facts.wait,
        )
        .await?;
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
            context.tick(super::lock::LOOKUP_ROWS).await;
            object.define(&mut objects);
        }
    }
    for comment in catalog.comments() {
        context.tick(1).await;
        let oid =
            if comment.object == CommentDescriptor::PUBLIC { comment.part } else { comment.object };
        if oid == database || objects.number(oid).is_some() {
            rows::remove(
                &context.open.txn,
                CommentDescriptor::TABLE,
                comment.key(),
                context.facts.wait,
            )
            .await?;
        }
    }
    Ok(())
}
