//! Functions that return a property of the object with a given OID. They return null if there is no such object.

use std::rc::Rc;

use crate::functions::Outcome;
use crate::rows::fixed_rows;
use crate::{fixed, names, system, views};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::TriggerKind;
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_planner::bind::updatable_columns;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::is_temporary;
use shardforge_value::datum::Datum;
use shardforge_value::functions::{self, FunctionId};
use shardforge_value::types::DataType;

/// The events, and their bits in the result of `pg_relation_is_updatable`.
const CHANGES: [(u8, i32); 3] =
    [(TriggerKind::UPDATE, 4), (TriggerKind::INSERT, 8), (TriggerKind::DELETE, 16)];

pub(crate) fn function_is_visible(context: &ExecContext, oid: u32) -> Outcome {
    Ok(routine_is_visible(context, &*context.catalog()?, oid).map_or(Datum::Null, Datum::Bool))
}

pub(crate) fn relation_is_updatable(
    context: &ExecContext,
    oid: u32,
    with_triggers: bool,
) -> Outcome {
    Ok(Datum::Int4(changes(context, &*context.catalog()?, oid, None, with_triggers)))
}

pub(crate) fn column_is_updatable(
    context: &ExecContext,
    oid: u32,
    number: i64,
    with_triggers: bool,
) -> Outcome {
    let Ok(at) = usize::try_from(number - 1) else { return Ok(Datum::Bool(false)) };
    let needed = CHANGES[0].1 | CHANGES[2].1;
    Ok(Datum::Bool(
        changes(context, &*context.catalog()?, oid, Some(at), with_triggers) & needed == needed,
    ))
}

/// Returns `pg_class.reloptions` of a view.
pub(crate) fn view_options(view: &ViewDescriptor) -> Datum {
    let all = Vec::from_iter(
        view.settings.options.iter().map(|(name, value)| Datum::text(&format!("{name}={value}"))),
    );
    if all.is_empty() { Datum::Null } else { Datum::array(DataType::Text, all) }
}

pub(crate) fn file_node(context: &ExecContext, oid: u32) -> Outcome {
    Ok(if has_storage(&*context.catalog()?, oid) { Datum::Oid(oid) } else { Datum::Null })
}

/// The two tablespaces have no directories of their own. 0 stands for that of the database.
pub(crate) fn tablespace_location(context: &ExecContext, oid: u32) -> Outcome {
    if oid != 0 && is_listed(context, "pg_tablespace", oid)?.is_null() {
        let message = format!("tablespace with OID {oid} does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
    }
    Ok(Datum::text(""))
}

/// Whether a relation is a permanent table of a user.
pub(crate) fn is_publishable(context: &ExecContext, oid: u32) -> Outcome {
    let found = match context.catalog()?.relation_by_oid(oid) {
        Some(Relation::Table(table)) => {
            Some(table.materialized.is_none() && !is_temporary(&table.schema))
        }
        Some(Relation::View(_) | Relation::Index(..) | Relation::Sequence(_)) => Some(false),
        None => views::by_oid(oid).map(|_| false),
    };
    Ok(found.map_or(Datum::Null, Datum::Bool))
}

/// Whether a relation has a file in PostgreSQL.
fn has_storage(catalog: &Catalog, oid: u32) -> bool {
    match catalog.relation_by_oid(oid) {
        Some(Relation::Table(table)) => table.partitioning.is_none(),
        Some(Relation::View(_)) => false,
        Some(Relation::Index(..) | Relation::Sequence(_)) => true,
        None => views::by_oid(oid).is_some_and(system::is_table),
    }
}

/// Whether INSERT, UPDATE and DELETE accept a view.
pub(crate) fn view_is_updatable(
    context: &ExecContext,
    catalog: &Catalog,
    view: &Rc<ViewDescriptor>,
) -> bool {
    updatable_columns(view, None, &names::scope(context, catalog))
        .is_some_and(|all| all.contains(&true))
}

/// Returns the bits of the changes that a relation accepts. With a position, they must be able to assign that column.
fn changes(
    context: &ExecContext,
    catalog: &Catalog,
    oid: u32,
    column: Option<usize>,
    with_triggers: bool,
) -> i32 {
    let accepts = |event: u8| match catalog.view_by_oid(oid) {
        Some(view) => {
            updatable_columns(view, with_triggers.then_some(event), &names::scope(context, catalog))
                .is_some_and(|all| {
                    event == TriggerKind::DELETE
                        || column.map_or(all.contains(&true), |at| all.get(at) == Some(&true))
                })
        }
        // PostgreSQL does not look at the columns of a table.
        None => catalog.table_by_oid(oid).is_some_and(|table| table.materialized.is_none()),
    };
    CHANGES.into_iter().filter(|(event, _)| accepts(*event)).map(|(_, bit)| bit).sum()
}

/// Whether a call without a schema finds a function. Returns `None` if it does not exist.
fn routine_is_visible(context: &ExecContext, catalog: &Catalog, oid: u32) -> Option<bool> {
    let Some(routine) = catalog.routine(oid) else {
        let exists =
            functions::by_id(FunctionId(oid)).is_some() || fixed::type_function_name(oid).is_some();
        return names::scope(context, catalog).shows_built_in(oid).filter(|_| exists);
    };
    let is_hidden = functions::candidates(&routine.name)
        .iter()
        .filter(|def| names::scope(context, catalog).shows_built_in(def.oid) == Some(true))
        .any(|def| def.args.iter().copied().eq(routine.declared_oids()));
    let name = ObjectName { parts: vec![Name::new(&routine.name, true, 0)] };
    Some(
        !is_hidden
            && names::scope(context, catalog).routines(&name).iter().any(|found| found.oid == oid),
    )
}

/// Returns true if a system table with fixed rows has the OID, otherwise null.
pub(crate) fn is_listed(context: &ExecContext, table: &str, oid: u32) -> Outcome {
    let has_it =
        fixed_rows(table, context)?.iter().any(|row| row.first() == Some(&Datum::Oid(oid)));
    Ok(if has_it { Datum::Bool(true) } else { Datum::Null })
}
