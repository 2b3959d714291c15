//! Fires triggers. BEFORE triggers run at once. AFTER triggers run at the end of the statement, after the foreign keys.

use std::rc::Rc;

use super::constraints::updated_columns;
use super::run::{Pending, row_bytes};
use crate::context::execution::ExecContext;
use crate::context::nesting::TriggerEvent;
use crate::store::table_access::TableAccess;
use shardforge_base::bug;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// Whether a table or one of its partitions has triggers.
#[inline]
pub(crate) fn has_any(table: &Rc<TableDescriptor>, context: &ExecContext) -> bool {
    !table.triggers.is_empty()
        || table.has_parts()
            && context.catalog().is_ok_and(|catalog| {
                catalog.partition_tree(table).any(|own| !own.triggers.is_empty())
            })
}

/// Prepares a statement for the triggers of a table.
pub(crate) fn prepare(table: &Rc<TableDescriptor>, context: &ExecContext) {
    if has_any(table, context) {
        context.allow_nested_writes();
        if table.is_family()
            && let Ok(catalog) = context.catalog()
        {
            context
                .nesting
                .tables
                .borrow_mut()
                .extend(catalog.partition_tree(table).map(|own| own.id));
        }
        context.nesting.tables.borrow_mut().push(table.id);
    }
}

/// Fires the statement triggers of some events. `timing` is [`TriggerKind::BEFORE`] or 0.
pub(crate) async fn fire_statement(
    table: &Rc<TableDescriptor>,
    timing: u8,
    events: &[(u8, &[(usize, Expr)])],
    context: &ExecContext,
) -> Result<(), SqlError> {
    prepare(table, context);

    let mut order =
        [TriggerKind::INSERT, TriggerKind::UPDATE, TriggerKind::DELETE, TriggerKind::TRUNCATE];
    if timing == 0 {
        order.reverse();
    }
    for event in order {
        let own = || events.iter().filter(|(own, _)| *own == event);
        if own().next().is_some() && is_due(table, event | timing, context) {
            let assigned = own().flat_map(|(_, values)| *values).map(|(at, _)| *at);
            let names_columns = table.triggers.iter().any(|own| !own.columns.is_empty());
            let assigned = match event == TriggerKind::UPDATE && names_columns {
                true => updated_columns(&TableAccess::new(Rc::clone(table)), context, assigned)?,
                false => Vec::new(),
            };
            fire(table, (event | timing, &assigned), None, None, context).await?;
        }
    }
    Ok(())
}

/// Whether the statement triggers of an event and timing must fire. For several changes in WITH they fire once: before the
/// first change, and after the last one.
fn is_due(table: &TableDescriptor, kind: u8, context: &ExecContext) -> bool {
    let nesting = &context.nesting;
    if !nesting.has_parts() {
        return true;
    }
    if kind & TriggerKind::BEFORE == 0 {
        nesting.events.borrow_mut().retain(|due| {
            (due.table.oid, due.event) != (table.oid, kind)
                || due.old.is_some()
                || due.new.is_some()
        });
        return true;
    }
    let mut begun = nesting.begun_events.borrow_mut();
    let is_first = !begun.contains(&(table.oid, kind));
    begun.extend(is_first.then_some((table.oid, kind)));
    is_first
}

/// Runs or queues the triggers of a timing, level and event, given with the assigned columns. Returns false if a
/// trigger has rejected the row.
pub(crate) fn fire<'a>(
    table: &'a Rc<TableDescriptor>,
    (kind, assigned): (u8, &'a [usize]),
    old: Option<&'a [Datum]>,
    mut new: Option<&'a mut [Datum]>,
    context: &'a ExecContext,
) -> Pending<'a, bool> {
    Box::pin(async move {
        let event = kind & !(TriggerKind::BEFORE | TriggerKind::ROW);
        for (at, trigger) in table.triggers.iter().enumerate() {
            let has_column = event != TriggerKind::UPDATE
                || trigger.columns.is_empty()
                || assigned.iter().any(|at| trigger.columns.contains(&table.columns[*at].id));
            if !trigger.enabled
                || trigger.kind.0 & (TriggerKind::BEFORE | TriggerKind::ROW | event) != kind
                || !has_column
                || context.is_replica()
            {
                continue;
            }
            let due = TriggerEvent {
                table: Rc::clone(table),
                trigger: at,
                event,
                role: context.facts.user.oid,
                old: old.map(Vec::from),
                new: new.as_deref().map(Vec::from),
            };
            if trigger.condition.is_some()
                && !context.services.routines.trigger_applies(&due, context).await?
            {
                continue;
            }
            if !trigger.kind.has(TriggerKind::BEFORE | TriggerKind::INSTEAD) {
                context.charge(due.old.iter().chain(&due.new).map(|row| row_bytes(row)).sum())?;
                context.nesting.events.borrow_mut().push(due);
                continue;
            }
            match (context.services.routines.run_trigger(&due, context).await?, &mut new) {
                (Datum::Record(row), Some(new)) => new.clone_from_slice(&row.values),
                (Datum::Null, _) if trigger.kind.has(TriggerKind::ROW) => return Ok(false),
                _ => {} // the result has no meaning
            }
        }
        Ok(true)
    })
}

/// Runs the AFTER triggers of a statement.
pub(crate) async fn fire_queued(context: &ExecContext) -> Result<(), SqlError> {
    for due in context.nesting.events.take() {
        // B78: the triggers of deleted rows do not fire.
        if bug!(context.services.config.faults, 78, due.new.is_none(), false) {
            continue;
        }
        if due.role == context.facts.user.oid {
            context.services.routines.run_trigger(&due, context).await?;
            continue;
        }
        // The action of a foreign key has changed the row, as the owner of its table.
        let owners = Box::new(context.as_owner(&*context.open.catalog().await?, due.role));
        owners.nesting.allows_writes.set(true);
        let result = context.services.routines.run_trigger(&due, &owners).await;
        context.absorb_notices(&owners);
        result?;
    }
    Ok(())
}
