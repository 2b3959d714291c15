//! Functions that return a property of the object with a given OID. They return null if there is no such object.

use std::rc::Rc;

use super::rows::fixed_rows;
use super::{fixed, names, partitions, system, views};
use crate::context::execution::ExecContext;
use crate::context::temporary::is_temporary;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_planner::bind::is_updatable;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_value::datum::Datum;
use shardforge_value::functions::{self, FunctionId};

/// The result of `pg_relation_is_updatable` if INSERT, UPDATE and DELETE are possible.
const ALL_CHANGES: i32 = 28;

/// Calls the function with this name. Returns `None` if it belongs elsewhere.
pub(super) fn call(
    context: &ExecContext,
    name: &str,
    args: &[Datum],
) -> Result<Option<Datum>, SqlError> {
    let Some(oid) = args.first().and_then(Datum::as_i64).and_then(|oid| u32::try_from(oid).ok())
    else {
        return Ok(None);
    };
    let (catalog, number) = (context.catalog()?, args.get(1).and_then(Datum::as_i64).unwrap_or(0));
    let table = catalog.table_by_oid(oid);
    let value = match name {
        "pg_function_is_visible" => routine_is_visible(context, &catalog, oid).map(Datum::Bool),
        "pg_collation_is_visible" => is_listed(context, "pg_collation", oid)?,
        "pg_opclass_is_visible" => is_listed(context, "pg_opclass", oid)?,
        "pg_opfamily_is_visible" => is_listed(context, "pg_opfamily", oid)?,
        // Conversions, extended statistics and BEGIN ATOMIC do not exist, so no OID has a result.
        "pg_conversion_is_visible"
        | "pg_statistics_obj_is_visible"
        | "pg_get_statisticsobjdef"
        | "pg_get_statisticsobjdef_columns"
        | "pg_get_statisticsobjdef_expressions"
        | "pg_get_function_sqlbody" => None,
        "pg_get_function_arg_default" => {
            super::routines::argument_default(context, &catalog, oid, number)
        }
        "pg_partition_root" => table.and_then(|table| partitions::root(table)),
        "pg_get_partition_constraintdef" => {
            table.and_then(|table| partitions::constraint_text(context, &catalog, table))
        }
        "pg_relation_is_updatable" => {
            Some(Datum::Int4(if changed_columns(context, &catalog, oid).is_some() {
                ALL_CHANGES
            } else {
                0
            }))
        }
        "pg_column_is_updatable" => Some(Datum::Bool(
            changed_columns(context, &catalog, oid)
                .is_some_and(|last| (1..=last).contains(&number)),
        )),
        "pg_relation_is_publishable" => is_publishable(&catalog, oid).map(Datum::Bool),
        "pg_relation_filenode" => has_storage(&catalog, oid).then_some(Datum::Oid(oid)),
        "pg_is_other_temp_schema" => {
            let (own, mut schemas) =
                (context.facts.temporary.schema(), catalog.schemas(context.facts.database.oid));
            Some(Datum::Bool(schemas.any(|schema| {
                schema.oid == oid && is_temporary(&schema.name) && schema.name != own
            })))
        }
        // The two tablespaces have no directories of their own. 0 stands for that of the database.
        "pg_tablespace_location"
            if oid == 0 || is_listed(context, "pg_tablespace", oid)?.is_some() =>
        {
            Some(Datum::text(""))
        }
        "pg_tablespace_location" => {
            let message = format!("tablespace with OID {oid} does not exist");
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        }
        _ => return Ok(None),
    };
    Ok(Some(value.unwrap_or(Datum::Null)))
}

/// Whether a relation is a permanent table of a user. Returns `None` if it does not exist.
fn is_publishable(catalog: &Catalog, oid: u32) -> Option<bool> {
    match catalog.relation_by_oid(oid) {
        Some(Relation::Table(table)) => {
            Some(table.materialized.is_none() && !is_temporary(&table.schema))
        }
        Some(Relation::View(_) | Relation::Index(..) | Relation::Sequence(_)) => Some(false),
        None => views::by_oid(oid).map(|_| false),
    }
}

/// Whether a relation has a file in PostgreSQL.
fn has_storage(catalog: &Catalog, oid: u32) -> bool {
    match catalog.relation_by_oid(oid) {
        Some(Relation::Table(table)) => table.partitioning.is_none() || table.partition.is_some(),
        Some(Relation::View(_)) => false,
        Some(Relation::Index(..) | Relation::Sequence(_)) => true,
        None => views::by_oid(oid).is_some_and(system::is_table),
    }
}

/// Whether INSERT, UPDATE and DELETE accept a view.
pub(super) fn view_is_updatable(
    context: &ExecContext,
    catalog: &Catalog,
    view: &Rc<ViewDescriptor>,
) -> bool {
    is_updatable(view, &names::scope(context, catalog))
}

/// Returns the highest number of a column that statements can change, or `None` if they cannot change the relation.
fn changed_columns(context: &ExecContext, catalog: &Catalog, oid: u32) -> Option<i64> {
    match catalog.relation_by_oid(oid)? {
        // PostgreSQL does not look at the columns of a table.
        Relation::Table(table) => table.materialized.is_none().then_some(i64::MAX),
        Relation::View(view) => {
            view_is_updatable(context, catalog, view).then_some(view.columns.len() as i64)
        }
        Relation::Index(..) | Relation::Sequence(_) => None,
    }
}

/// Whether a call without a schema finds a function. Returns `None` if it does not exist.
fn routine_is_visible(context: &ExecContext, catalog: &Catalog, oid: u32) -> Option<bool> {
    let Some(routine) = catalog.routine(oid) else {
        return (functions::by_id(FunctionId(oid)).is_some()
            || fixed::type_function_name(oid).is_some())
        .then_some(true);
    };
    let is_hidden = functions::candidates(&routine.name)
        .iter()
        .any(|def| def.args.iter().copied().eq(routine.signature().map(|ty| ty.oid())));
    let name = ObjectName { parts: vec![Name::new(&routine.name, true, 0)] };
    Some(
        !is_hidden
            && names::scope(context, catalog).routines(&name).iter().any(|found| found.oid == oid),
    )
}

/// Returns true if a system table with fixed rows has the OID, otherwise `None`.
fn is_listed(context: &ExecContext, table: &str, oid: u32) -> Result<Option<Datum>, SqlError> {
    let has_it =
        fixed_rows(table, context)?.iter().any(|row| row.first() == Some(&Datum::Oid(oid)));
    Ok(has_it.then_some(Datum::Bool(true)))
}
