//! Fires triggers. BEFORE triggers run at once. AFTER triggers run at the end of the statement, after the foreign keys.

use std::rc::Rc;

use crate::constraints::updated_columns;
use crate::run::{Pending, row_bytes};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::nesting::TriggerEvent;
use shardforge_sql::context::objects::KeptMemory;
use shardforge_sql::context::references::ConstraintModes;
use shardforge_sql::context::routine_state::DeferredEvent;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use shardforge_value::types::record::{Record, RowType};

/// Whether a table or one of its partitions has triggers.
#[inline]
pub fn has_any(table: &Rc<TableDescriptor>, context: &ExecContext) -> bool {
    !table.triggers.is_empty()
        || table.has_parts()
            && context.catalog().is_ok_and(|catalog| {
                catalog.partition_tree(table).any(|partition| !partition.triggers.is_empty())
            })
}

/// Prepares a statement for the triggers of a table.
/// Allows them to change rows, and records the table as in use by the statement.
pub fn prepare(table: &Rc<TableDescriptor>, context: &ExecContext) {
    if has_any(table, context) {
        context.allow_nested_writes();
        if table.is_family()
            && let Ok(catalog) = context.catalog()
        {
            context
                .nesting
                .tables
                .borrow_mut()
                .extend(catalog.partition_tree(table).map(|partition| partition.id));
        }
        context.nesting.tables.borrow_mut().push(table.id);
    }
}

/// Fires the statement triggers of some events. `timing` is [`TriggerKind::BEFORE`] or 0.
pub async fn fire_statement(
    table: &Rc<TableDescriptor>,
    timing: u8,
    events: &[(u8, &[(usize, Expr)])],
    context: &ExecContext,
) -> Result<(), SqlError> {
    prepare(table, context);

    let mut order =
        [TriggerKind::INSERT, TriggerKind::UPDATE, TriggerKind::DELETE, TriggerKind::TRUNCATE];
    // AFTER triggers have the timing 0, and fire in the opposite order.
    if timing == 0 {
        order.reverse();
    }
    for event in order {
        let matching_events =
            || events.iter().filter(|(statement_event, _)| *statement_event == event);
        if matching_events().next().is_some() && is_due(table, event | timing, context) {
            let assigned = matching_events().flat_map(|(_, values)| *values).map(|(at, _)| *at);
            let names_columns = table.triggers.iter().any(|trigger| !trigger.columns.is_empty());
            let assigned = match event == TriggerKind::UPDATE && names_columns {
                true => updated_columns(&TableAccess::new(Rc::clone(table)), context, assigned)?,
                false => Vec::new(),
            };
            fire(table, event | timing, &assigned, None, None, context).await?;
        }
    }
    Ok(())
}

/// Whether the statement triggers of an event and timing must fire. For changes in WITH and actions of foreign keys they fire once: before the
/// first change, and after the last one.
fn is_due(table: &TableDescriptor, kind: u8, context: &ExecContext) -> bool {
    let nesting = &context.nesting;

    if kind & TriggerKind::BEFORE == 0 {
        // Remove the statement triggers that an earlier change has queued, because they are queued again. Only row triggers have rows.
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
pub fn fire<'a>(
    table: &'a Rc<TableDescriptor>,
    kind: u8,
    assigned: &'a [usize],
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
            // The mode is that of `pg_trigger.tgenabled`: `A` always fires, `R` only in a replica session, and `O` only in others.
            if !trigger.enabled
                || trigger.kind.0 & (TriggerKind::BEFORE | TriggerKind::ROW | event) != kind
                || !has_column
                || trigger.mode() != 'A'
                    && context.is_replica(table.owner) != (trigger.mode() == 'R')
            {
                continue;
            }
            let due = TriggerEvent {
                table: Rc::clone(table),
                trigger: at,
                event,
                security: context.facts.security(),
                old: old.map(Vec::from),
                new: new.as_deref().map(Vec::from),
                tables: None,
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

/// Keeps the old and the new form of a row, if a trigger of the table that the statement names has a transition table for it.
pub fn capture(
    table: &TableDescriptor,
    event: u8,
    rows: [Option<&[Datum]>; 2],
    context: &ExecContext,
) -> Result<(), SqlError> {
    for (side, row) in rows.into_iter().enumerate() {
        let is_needed = table.triggers.iter().any(|trigger| {
            trigger.enabled && trigger.kind.has(event) && trigger.clauses.tables[side].is_some()
        });
        let Some(row) = row.filter(|_| is_needed) else { continue };
        context.charge(row_bytes(row))?;
        let mut all = context.nesting.transitions.borrow_mut();
        let at = all
            .iter()
            .position(|transition| transition.0 == (table.oid, event))
            .unwrap_or_else(|| {
                all.push(((table.oid, event), Default::default()));
                all.len() - 1
            });
        let kept = &mut all[at].1[side];
        let ty = if let Some(Datum::Record(first)) = kept.first() {
            first.ty.clone()
        } else {
            row_type(table, context)
        };
        kept.push(Record::datum(&ty, row[..ty.fields.len().min(row.len())].to_vec()));
    }
    Ok(())
}

/// Runs the AFTER triggers of a statement, and passes the deferred ones to its transaction.
pub async fn fire_queued(context: &ExecContext) -> Result<(), SqlError> {
    let mut rows = context.nesting.transitions.take();
    let mut arrays = std::collections::BTreeMap::new();
    context.nesting.begun_events.take();
    for mut due in context.nesting.events.take() {
        // A deferred event moves to the transaction, and counts towards its memory.
        if is_deferred(&due, &context.open.constraint_modes().borrow()) {
            let mut memory = KeptMemory::new(&context.facts.objects);
            memory.add(
                size_of::<TriggerEvent>()
                    + unshared_bytes(&due, context)
                    + due.old.iter().chain(&due.new).map(|row| row_bytes(row)).sum::<usize>(),
            )?;
            context.open.routines.borrow_mut().events.push(DeferredEvent {
                event: Rc::new(due),
                has_fired: false,
                memory,
            });
            continue;
        }
        // Build the transition tables once for each table and event. All its triggers share them.
        if due.table.triggers[due.trigger].clauses.tables != [None, None] {
            let key = (due.table.oid, due.event);
            let tables =
                arrays.entry(key).or_insert_with(|| {
                    let captured_rows = rows
                        .iter_mut()
                        .find(|transition| transition.0 == key)
                        .map(|transition| std::mem::take(&mut transition.1));
                    Rc::new(captured_rows.unwrap_or_default().map(|rows| {
                        Datum::array(DataType::Row(row_type(&due.table, context)), rows)
                    }))
                });
            due.tables = Some(Rc::clone(tables));
        }
        run(&due, context).await?;
    }
    Ok(())
}

/// Returns the memory of an event's security context, unless the previous deferred event has the same one.
fn unshared_bytes(due: &TriggerEvent, context: &ExecContext) -> usize {
    let state = context.open.routines.borrow();
    let is_shared =
        state.events.last().is_some_and(|last| Rc::ptr_eq(&last.event.security, &due.security));
    if is_shared { 0 } else { due.security.size_bytes() }
}

/// Returns the type of the rows of a table. The descriptor for a table with its children has a further column.
fn row_type(table: &TableDescriptor, context: &ExecContext) -> std::sync::Arc<RowType> {
    let stored =
        context.catalog().ok().and_then(|catalog| catalog.table_by_oid(table.oid).cloned());
    stored.as_deref().unwrap_or(table).row_type()
}

fn is_deferred(due: &TriggerEvent, modes: &ConstraintModes) -> bool {
    let trigger = &due.table.triggers[due.trigger];
    modes.defers(trigger.oid, trigger.clauses.deferred)
}

/// Runs an AFTER trigger as the role that has changed the row. That is the table's owner for the action of a foreign key.
async fn run(due: &TriggerEvent, context: &ExecContext) -> Result<(), SqlError> {
    let Some(writer) = context.resume(&due.security) else {
        return context.services.routines.run_trigger(due, context).await.map(drop);
    };
    writer.nesting.allows_writes.set(true);
    let result = context.services.routines.run_trigger(due, &writer).await;
    match writer.facts.user.oid == context.facts.user.oid {
        true => context.absorb(&writer)?,
        false => context.absorb_notices(&writer),
    }
    result.map(drop)
}

/// Runs the deferred triggers that `modes` no longer defer, also those that they cause. The memory of the session limits their number.
pub async fn fire_deferred(modes: &ConstraintModes, context: &ExecContext) -> Result<(), SqlError> {
    let state = &context.open.routines;
    context.allow_nested_writes();
    for at in 0_usize.. {
        let next = state
            .borrow()
            .events
            .get(at)
            .map(|pending| (Rc::clone(&pending.event), pending.has_fired));
        let Some((due, has_fired)) = next else { break };
        context.tick(1).await;
        if has_fired || is_deferred(&due, modes) {
            continue;
        }
        state.borrow_mut().events[at].has_fired = true;
        state.borrow_mut().fired.push(at);
        run(&due, context).await?;
    }
    Ok(())
}

/// Fails with 55006 if deferred triggers wait for rows of a table. They need its present definition.
pub fn check_no_events(table: &TableDescriptor, context: &ExecContext) -> Result<(), SqlError> {
    if context
        .open
        .routines
        .borrow()
        .events
        .iter()
        .any(|pending| !pending.has_fired && pending.event.table.oid == table.oid)
    {
        let message =
            format!("cannot change table \"{}\" because it has pending trigger events", table.name);
        return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message));
    }
    Ok(())
}
