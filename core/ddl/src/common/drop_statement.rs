//! The statements DROP: finds the objects that they name.

use crate::common::defined::{lookup, missing};
use crate::common::drop::{self, Located, drop_objects};
use crate::common::names::{self, no_such, word, wrong_kind};
use crate::index::drop_index::drop_index;
use crate::routine::function;
use crate::{database, schema};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Drop, DropOptions, ObjectKind, ObjectName, RoutineKind, RoutineName};
use shardforge_pg_catalog as pg_catalog;
use shardforge_pg_catalog::scope;
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::descriptor::SequenceDescriptor;
use shardforge_planner::catalog::objects::TypeShape;
use shardforge_planner::catalog::snapshot::{Catalog, PG_CATALOG, Relation};
use shardforge_sql::context::execution::ExecContext;

/// Returns what IF EXISTS reports about a failed lookup, or `None` if the error is no missing object.
fn skipped(
    name: &RoutineName,
    error: Option<&SqlError>,
    context: &ExecContext,
    catalog: &Catalog,
) -> Option<String> {
    if let Err(no_schema) = names::find(context, catalog, &name.name) {
        return Some(no_schema.into_fields().message);
    }
    match (error, name.kind) {
        // A type in the name is missing.
        (Some(error), _) => matches!(
            error.state,
            sqlstate::UNDEFINED_OBJECT
                | sqlstate::INVALID_SCHEMA_NAME
                | sqlstate::UNDEFINED_TABLE
                | sqlstate::UNDEFINED_COLUMN
        )
        .then(|| error.message.clone()),
        (None, RoutineKind::Operator) => Some(format!("operator {} does not exist", name.name)),
        (None, RoutineKind::Collation) => {
            Some(format!("collation \"{}\" does not exist", name.name))
        }
        (None, _) => Some(missing(name, scope(context, catalog)).into_fields().message),
    }
}

pub(crate) async fn drop_defined(
    names: &[RoutineName],
    options: &DropOptions,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let locate = |catalog: &Catalog| {
        let mut roots = Vec::new();
        let mut notices = Vec::new();
        for name in names {
            let error = match lookup(name, context, catalog) {
                Ok(Some(address)) => {
                    function::check_dropped_kind(name, address, catalog)?;
                    roots.push(address);
                    continue;
                }
                Err(error) if error.state == sqlstate::FEATURE_NOT_SUPPORTED => {
                    Some(function::required(name, context, catalog).unwrap_or(error))
                }
                other => other.err(),
            };
            match skipped(name, error.as_ref(), context, catalog).filter(|_| options.if_exists) {
                Some(message) => notices.push(format!("{message}, skipping")),
                None => return Err(error.unwrap_or_else(|| missing(name, scope(context, catalog)))),
            }
        }
        Ok((roots, notices))
    };
    drop::drop_objects(&locate, options.cascade, context).await
}

pub(crate) async fn drop(dropped: &Drop, context: &ExecContext) -> Result<(), SqlError> {
    match dropped.kind {
        ObjectKind::Database | ObjectKind::Role | ObjectKind::Index => {
            for name in &dropped.names {
                match dropped.kind {
                    ObjectKind::Database => {
                        database::drop(name, dropped.if_exists, dropped.cascade, context).await?;
                    }
                    ObjectKind::Role => {
                        database::drop_role(name, dropped.if_exists, context).await?;
                    }
                    _ => drop_index(context, name, dropped).await?, // `Index`
                }
            }
            Ok(())
        }
        ObjectKind::Table
        | ObjectKind::Sequence
        | ObjectKind::View
        | ObjectKind::Type
        | ObjectKind::Domain
        | ObjectKind::MaterializedView
        | ObjectKind::Extension
        | ObjectKind::Schema => {
            drop_objects(&|catalog| locate(dropped, context, catalog), dropped.cascade, context)
                .await
        }
    }
}

/// Returns the objects that a statement names, and a notice for each one that does not exist.
fn locate(dropped: &Drop, context: &ExecContext, catalog: &Catalog) -> Result<Located, SqlError> {
    let mut roots = Vec::new();
    let mut missing = Vec::new();
    for name in &dropped.names {
        let found = match find(dropped.kind, name, context, catalog) {
            Err(error) if error.state == sqlstate::INVALID_SCHEMA_NAME && dropped.if_exists => {
                missing.push(format!("{}, skipping", error.message));
                continue;
            }
            other => other?,
        };
        match found {
            Some(object) if !roots.contains(&object) => roots.push(object),
            Some(_) => {}
            None if dropped.if_exists => {
                missing.push(format!("{}, skipping", no_such(dropped.kind, name).message));
            }
            None => return Err(no_such(dropped.kind, name)),
        }
    }
    Ok((roots, missing))
}

fn find(
    kind: ObjectKind,
    name: &ObjectName,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Option<ObjectAddress>, SqlError> {
    let database = context.facts.database.oid;
    match kind {
        ObjectKind::Schema => {
            let found = catalog.schema(database, &name.name().text);
            if let Some(schema) = &found {
                schema::check_removable(schema)?;
            }
            Ok(found.map(|schema| ObjectAddress::Schema(schema.oid)))
        }
        ObjectKind::Extension => {
            let found =
                catalog.extensions(database).find(|extension| extension.name == name.name().text);
            Ok(found.map(|extension| ObjectAddress::Extension(extension.oid)))
        }
        ObjectKind::Domain | ObjectKind::Type => {
            let found = names::find_type(context, catalog, name)?;
            if kind == ObjectKind::Domain
                && found.as_ref().is_some_and(|ty| !matches!(ty.shape, TypeShape::Domain(_)))
            {
                let message = format!("\"{name}\" is not a domain");
                return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
            }
            Ok(found.map(|known| ObjectAddress::Type(known.definition.oid)))
        }
        _ => match (kind, names::find(context, catalog, name)?) {
            // A relation must be of the kind that the statement names.
            (_, found @ Some(relation)) if names::kind_of(relation) == word(kind) => {
                if let Some(Relation::Sequence(sequence)) = found {
                    check_identity(catalog, sequence)?;
                }
                Ok(found.map(|relation| ObjectAddress::Relation(relation.oid())))
            }
            (_, Some(other)) => Err(wrong_kind(word(kind), other)),
            // A view of `pg_catalog` is not stored as a relation, and cannot be dropped.
            (_, None) => {
                let schema = name.schema().map_or(PG_CATALOG, |schema| &schema.text);
                match pg_catalog::view(schema, &name.name().text) {
                    Some(view) if view.schema == PG_CATALOG => {
                        let message =
                            format!("permission denied: \"{}\" is a system catalog", view.name);
                        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message))
                    }
                    _ => Ok(None),
                }
            }
        },
    }
}

/// Fails with 2BP01 if an identity column needs the sequence.
fn check_identity(catalog: &Catalog, sequence: &SequenceDescriptor) -> Result<(), SqlError> {
    let Some((owner, id)) = sequence.owned_by else { return Ok(()) };
    let table = catalog.table_by_oid(owner);
    let column = table.and_then(|table| table.column_by_id(id));
    let (Some(table), Some(column)) = (table, column.filter(|column| column.generated.is_some()))
    else {
        return Ok(());
    };
    let name = &sequence.name;
    let column = &column.name;
    let table = &table.name;
    let message =
        format!("cannot drop sequence {name} because column {column} of table {table} requires it");
    Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .hint(format!("You can drop column {column} of table {table} instead.")))
}
