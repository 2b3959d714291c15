//! Runs the function of a trigger, and evaluates its condition.

use std::sync::Arc;

use super::call::{find, parsed, stored_value};
use super::frame::{CallFrame, CompiledCode, TypedValue};
use shardforge_base::error::SqlError;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::bind::{Names, StoredKind, bind_stored};
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::routine::transition_variable;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::nesting::TriggerEvent;
use shardforge_value::datum::{Array, Datum};
use shardforge_value::types::DataType;
use shardforge_value::types::record::Record;

/// The variables of a trigger function.
pub(super) const VARIABLES: [&str; 12] = [
    "new",
    "old",
    "tg_name",
    "tg_when",
    "tg_level",
    "tg_op",
    "tg_relname",
    "tg_table_name",
    "tg_table_schema",
    "tg_relid",
    "tg_nargs",
    "tg_argv",
];

/// Whether the WHEN of a trigger is true. The fields of a missing row are null.
pub(super) async fn applies(due: &TriggerEvent, context: &ExecContext) -> Result<bool, SqlError> {
    let table = &due.table;
    let trigger = &due.table.triggers[due.trigger];
    let Some(stored) = &trigger.condition else { return Ok(true) };
    let nulls = || vec![Datum::Null; table.columns.len()];
    let row = [&due.old, &due.new].map(|row| row.clone().unwrap_or_else(nulls)).concat();
    let bind = |names: &dyn Names| Ok(bind_stored(stored, StoredKind::Trigger(table), names)?.0);
    let key = (trigger.oid, table.version);
    Ok(stored_value(key, table.oid, table.owner, bind, &row, context).await? == Datum::Bool(true))
}

/// Returns the values of NEW and OLD.
fn rows(due: &TriggerEvent) -> Vec<TypedValue> {
    let ty = due.table.row_type();
    [&due.new, &due.old]
        .map(|row| {
            (
                row.clone().map_or(Datum::Null, |row| Record::datum(&ty, row)),
                DataType::Row(Arc::clone(&ty)),
            )
        })
        .into()
}

/// Calls the function of a trigger and returns its result.
pub(super) async fn run(due: &TriggerEvent, context: &ExecContext) -> Result<Datum, SqlError> {
    let table = &due.table;
    let trigger = &due.table.triggers[due.trigger];
    let catalog = context.open.catalog().await?;
    if trigger.function < FIRST_USER_OID {
        return super::built_in_trigger::run(due, context);
    }
    let routine = find(&catalog, trigger.function)?;

    // Compute the values of the `TG_` variables. The subscripts of `TG_ARGV` begin at 0.
    let operation = TriggerKind(due.event).events().next().unwrap_or_default();
    let texts = [
        &trigger.name,
        trigger.kind.timing(),
        trigger.kind.level(),
        operation,
        &table.name,
        &table.name,
        &table.schema,
    ];
    let items: Vec<_> = trigger.arguments.iter().map(|text| Datum::text(text)).collect();
    let arguments = match items.is_empty() {
        true => Datum::Null,
        false => {
            let mut array = Array::flat(DataType::Text, items);
            array.lows = [0].into();
            Datum::Array(Arc::new(array))
        }
    };
    let others = texts
        .into_iter()
        .map(Datum::text)
        .chain([Datum::Oid(table.oid), Datum::Int4(trigger.arguments.len() as i32)]);

    // The variables are NEW and OLD, the `TG_` variables, and then the transition tables.
    let mut values = rows(due);
    values.extend(others.map(|value| (value.clone(), value.natural_type())));
    values.push((arguments, DataType::array_of(DataType::Text)));
    let mut names = Vec::new();
    for (name, rows) in trigger
        .clauses
        .tables
        .iter()
        .zip(due.changes.iter().filter_map(|(changes, _)| changes.tables.get()).flatten())
    {
        let Some(name) = name else { continue };
        context.tick(rows.listed().len()).await;
        names.push(transition_variable(name));
        values.push((rows.clone(), rows.natural_type()));
    }

    // The code is compiled for each trigger, because the names of the transition tables belong to the trigger.
    let code = async || parsed(routine, names, context).await;
    let compiled = CompiledCode::cached(&catalog, (routine.oid, trigger.oid), code).await?;
    let returns = values[0].1.clone();
    let mut frame =
        CallFrame::new(compiled, values, returns, context)?.with_options(routine, &catalog)?;
    frame.is_trigger = true;
    frame.context.nesting.triggers += 1;
    frame.run(context).await
}
