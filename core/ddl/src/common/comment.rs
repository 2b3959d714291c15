//! COMMENT ON.

use crate::common::comment_rows::{checks_of, set};
use crate::common::{defined, names, object_locks};
use crate::routine::trigger;
use crate::security::{authorizer, policy};
use crate::table::statistics;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{Comment, CommentTarget, Name, ObjectKind, ObjectName};
use shardforge_pg_catalog::EXTENSIONS;
use shardforge_planner::catalog::address::class;
use shardforge_planner::catalog::objects::{CommentDescriptor, TypeShape};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;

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
            let address = defined::find(name, context, catalog)?;
            (address.class(), address.oid(), 0)
        }
        CommentTarget::Trigger(name, table) => {
            let found = names::find(context, catalog, table)?
                .and_then(|relation| catalog.table_or_view(relation.oid()));
            let table = found.cloned().map_or_else(|| names::table(context, catalog, table), Ok)?;
            (class::TRIGGER, table.triggers[trigger::find(&table, name)?].oid, 0)
        }
        CommentTarget::Policy(name, table) => {
            (class::POLICY, policy::find(name, table, catalog, context)?, 0)
        }
        CommentTarget::Statistics(name) => {
            (class::STATISTICS, statistics::owned(name, catalog, context)?, 0)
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
    authorizer::authorize_comment(context, catalog, target, object)?;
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
    drop(catalog);
    let named = |catalog: &Catalog| Ok(vec![locate(&comment.target, catalog, context)?.1]);
    object_locks::hold(context, TableLockMode::ShareUpdateExclusive, &named).await?;
    let (class, object, part) = locate(&comment.target, &*context.open.catalog().await?, context)?;
    set(class, object, part, comment.text.clone().unwrap_or_default(), context).await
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
            let word = names::word(kind);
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
