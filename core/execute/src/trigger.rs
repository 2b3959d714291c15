//! Fires triggers. BEFORE triggers run at once. AFTER triggers are queued, and run among the checks and actions of foreign keys.

use std::rc::Rc;

use crate::constraints::updated_columns;
use crate::run::{Pending, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::nesting::{TableChanges, TriggerEvent};
use shardforge_sql::context::objects::KeptMemory;
use shardforge_sql::context::references::{ChangeOrder, ConstraintModes};
use shardforge_sql::context::routine_state::DeferredEvent;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::RowStamp;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use shardforge_value::types::record::{Record, RowType};

/// Triggers fire in the order of their names. In PostgreSQL, those of foreign keys have names that begin like this one.
const FOREIGN_KEY_NAME: &str = "RI_ConstraintTrigger_b";

/// The events of one row in their order.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum RowStage {
    EarlyTrigger,
    RemovedKey,
    AddedReference,
    LateTrigger,
}

/// The place of an event in the queue: its row, its stage, and the OID of a foreign key or the position of a trigger.
pub(crate) type EventPlace = (ChangeOrder, RowStage, u32);

/// Returns the place of a trigger's event.
pub(crate) fn place_of(due: &TriggerEvent) -> EventPlace {
    let is_early = *due.table.triggers[due.trigger].name < *FOREIGN_KEY_NAME;
    let stage = if is_early { RowStage::EarlyTrigger } else { RowStage::LateTrigger };
    (due.order, stage, due.trigger as u32)
}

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
    // The statements of a subscription only carry single rows. Its first copy and TRUNCATE have no plan.
    if context.applier().is_some() && context.nesting.access.borrow().is_some() {
        return Ok(());
    }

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
            context.references.borrow_mut().next_row();
        }
    }
    Ok(())
}

/// Whether the statement triggers of an event and timing must fire. For changes in WITH and actions of foreign keys they fire once: before the
/// first change, and after the last one.
fn is_due(table: &TableDescriptor, kind: u8, context: &ExecContext) -> bool {
    let changes = changes_of(table, kind & !TriggerKind::BEFORE, context);
    if kind & TriggerKind::BEFORE == 0 {
        changes.statement_count.update(|count| count.wrapping_add(1));
        return true;
    }
    !changes.has_begun.replace(true)
}

/// Returns the changes of a table to which the next one belongs.
fn changes_of(table: &TableDescriptor, event: u8, context: &ExecContext) -> Rc<TableChanges> {
    let key = (table.oid, event);
    let mut all = context.nesting.changes.borrow_mut();
    all.retain(|changes| changes.tables.get().is_none());
    let known = all.iter().find(|changes| changes.key == key).cloned();
    known.unwrap_or_else(|| {
        let new = Rc::new(TableChanges { key, ..TableChanges::default() });
        all.push(Rc::clone(&new));
        new
    })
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
            let mut due = TriggerEvent {
                table: Rc::clone(table),
                trigger: at,
                event,
                security: context.facts.security(),
                old: old.map(Vec::from),
                new: new.as_deref().map(Vec::from),
                order: context.references.borrow().order,
                changes: None,
            };
            if trigger.condition.is_some()
                && !context.services.routines.trigger_applies(&due, context).await?
            {
                continue;
            }
            if !trigger.kind.has(TriggerKind::BEFORE | TriggerKind::INSTEAD) {
                context.charge(due.old.iter().chain(&due.new).map(|row| row_bytes(row)).sum())?;
                if kind & TriggerKind::ROW == 0 || trigger.clauses.tables != [None, None] {
                    let changes = changes_of(table, event, context);
                    let statement_count = changes.statement_count.get();
                    due.changes = Some((changes, statement_count));
                }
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
        let changes = changes_of(table, event, context);
        let kept = &mut changes.rows.borrow_mut()[side];
        let ty = if let Some(Datum::Record(first)) = kept.first() {
            first.ty.clone()
        } else {
            row_type(table, context)
        };
        kept.push(Record::datum(&ty, row[..ty.fields.len().min(row.len())].to_vec()));
    }
    Ok(())
}

/// Runs the AFTER triggers of a statement that changes no single rows.
pub async fn fire_queued(context: &ExecContext) -> Result<(), SqlError> {
    for due in take_queued(context)?.0 {
        fire_event(&due, context).await?;
    }
    context.nesting.changes.take();
    Ok(())
}

/// Empties the queue, and passes the deferred events to the transaction. Returns the other events, and the places of the
/// deferred ones. Both lists are in order.
///
/// # Errors
///
/// 53200 if the deferred events exceed the memory of the session.
pub(crate) fn take_queued(
    context: &ExecContext,
) -> Result<(Vec<TriggerEvent>, Vec<EventPlace>), SqlError> {
    let mut events = context.nesting.events.take();
    events.sort_unstable_by_key(place_of);
    let modes = context.open.constraint_modes().borrow();
    let mut deferred = Vec::new();
    for due in events.extract_if(.., |due| is_deferred(due, &modes)) {
        let mut memory = KeptMemory::new(&context.facts.objects);
        memory.add(
            size_of::<TriggerEvent>()
                + unshared_bytes(&due, context)
                + due.old.iter().chain(&due.new).map(|row| row_bytes(row)).sum::<usize>(),
        )?;
        deferred.push(place_of(&due));
        let event = DeferredEvent { event: Rc::new(due), has_fired: false, memory };
        context.open.routines.borrow_mut().events.push(event);
    }
    Ok((events, deferred))
}

/// Runs the trigger of an event from [`take_queued`], unless a later event of the same statement trigger replaces it.
pub(crate) async fn fire_event(due: &TriggerEvent, context: &ExecContext) -> Result<(), SqlError> {
    if let Some((changes, statement_count)) = &due.changes {
        let trigger = &due.table.triggers[due.trigger];
        if !trigger.kind.has(TriggerKind::ROW) && *statement_count != changes.statement_count.get()
        {
            return Ok(());
        }
        if trigger.clauses.tables != [None, None] {
            let array = |rows| Datum::array(DataType::Row(row_type(&due.table, context)), rows);
            changes.tables.get_or_init(|| changes.rows.take().map(array));
        }
    }
    run(due, context).await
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
    if writer.facts.user.oid == context.facts.user.oid {
        context.absorb(&writer)?;
    }
    result.map(drop)
}

/// Returns the deferred event at a position, unless it has fired or `modes` still defer it. The event then counts as fired.
pub(crate) fn take_deferred(
    at: usize,
    modes: &ConstraintModes,
    context: &ExecContext,
) -> Option<Rc<TriggerEvent>> {
    let state = &mut *context.open.routines.borrow_mut();
    let pending = state.events.get_mut(at)?;
    if pending.has_fired || is_deferred(&pending.event, modes) {
        return None;
    }
    pending.has_fired = true;
    state.fired.push(at);
    Some(Rc::clone(&pending.event))
}

/// Runs the trigger of an event from [`take_deferred`], with the present definitions of the trigger, its table and the columns.
/// Does nothing if the trigger was dropped, which DETACH PARTITION also does to an inherited one.
pub(crate) async fn run_deferred(
    due: &TriggerEvent,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let table = context.open.catalog().await?.table_by_oid(due.table.oid).cloned();
    // A change of an enum gives its tables other descriptors with the same version.
    let is_later = |table: &Rc<TableDescriptor>| {
        !Rc::ptr_eq(table, &due.table) && due.table.version <= table.version
    };
    let Some(table) = table.filter(is_later) else {
        return run(due, context).await;
    };
    let oid = due.table.triggers[due.trigger].oid;
    let Some(trigger) = table.triggers.iter().position(|trigger| trigger.oid == oid) else {
        return Ok(());
    };
    // A cascade can drop a column, and an enum can get other labels. The rows are then read as stored ones.
    let [earlier, present] = [&due.table, &table].map(|table| TableAccess::new(Rc::clone(table)));
    let converted = |row: &Option<Row>| {
        let convert = |row| present.decode_lazily(&earlier.encode(RowStamp::default(), row)?);
        row.as_deref().map(convert).transpose()
    };
    let old = converted(&due.old)?;
    let new = converted(&due.new)?;
    run(&TriggerEvent { table, trigger, old, new, ..due.clone() }, context).await
}
