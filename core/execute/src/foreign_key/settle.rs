//! Runs the queue of a statement, and that of its transaction: AFTER triggers, and the checks and actions of foreign keys.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::check::{defer, keep_checks};
use super::link::find_key;
use super::schedule::{KeySchedule, KeyTask};
use crate::exclusion::check_new;
use crate::trigger::{self, RowStage};
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::references::{
    ChangeOrder, ConstraintModes, ForeignKeyId, NewEntries, PendingReferences,
};
use shardforge_sql::store::table_access::TableAccess;

/// Runs the events of all changes since the last call, and those that they cause. The memory of the statement limits their
/// number. Deferred ones wait for [`settle_deferred`].
///
/// # Errors
///
/// 23503 or 23001 if a foreign key is violated, and the errors of actions and triggers.
pub async fn finish_statement(context: &Rc<ExecContext>) -> Result<(), SqlError> {
    while !context.references.borrow().is_empty() || !context.nesting.events.borrow().is_empty() {
        Box::pin(run_queued(context)).await?;
    }
    context.nesting.changes.borrow_mut().clear();
    Ok(())
}

/// Runs the events that are queued now. Those of the rows that their actions change remain for the next call.
async fn run_queued(context: &Rc<ExecContext>) -> Result<(), SqlError> {
    let PendingReferences { added, replaced, mut entries, order, .. } = context.references.take();
    let modes = context.open.constraint_modes().borrow().clone();
    let catalog = context.open.catalog().await?;
    if !entries.is_empty() {
        Box::pin(check_entries(&mut entries, RowStage::EarlyTrigger, &modes, context)).await?;
    }

    // Pass the deferred events to the transaction, and schedule the others.
    let (triggers, deferred) = trigger::take_queued(context)?;
    let mut schedule = KeySchedule::new(Rc::clone(&catalog));
    for (id, values) in added {
        match find_key(&catalog, id).filter(|(_, key)| modes.is_deferred(key)) {
            Some((_, key)) => {
                defer(id, key, RowStage::AddedReference, values.into_sorted(), &deferred, context)?
            }
            None => schedule.add_checks(id, KeyTask::Added, values)?,
        }
    }
    for (table, rows) in replaced {
        Box::pin(schedule.add_replaced(table, rows, &modes, &deferred, context)).await?;
    }
    schedule.number_actions();
    let earlier_rows = context.open.deferred().borrow().order.row;
    context.open.deferred().borrow_mut().order.row = earlier_rows.saturating_add(order.row);

    // `None` stands for the end of the queue.
    for due in triggers.into_iter().map(Some).chain([None]) {
        let place = due.as_ref().map(trigger::place_of);
        schedule.run_until(place, context).await?;
        if !entries.is_empty() && place.is_none_or(|place| place.1 == RowStage::LateTrigger) {
            Box::pin(check_entries(&mut entries, RowStage::LateTrigger, &modes, context)).await?;
        }
        if let Some(due) = due {
            trigger::fire_event(&due, context).await?;
        }
    }
    Ok(())
}

/// Runs the deferred checks and triggers of the transaction in their order, except those that `modes` still defer. That
/// includes the events that the triggers cause. The memory of the session limits their number.
///
/// # Errors
///
/// 23503 if a foreign key is violated, and the errors of triggers.
pub async fn settle_deferred(
    context: &Rc<ExecContext>,
    modes: &ConstraintModes,
) -> Result<(), SqlError> {
    let state = &context.open.routines;
    if state.borrow().has_pending_triggers() {
        context.allow_nested_writes();
    }
    let mut from = 0;
    loop {
        // ROLLBACK TO can undo the changes or release the locks on which a check relies. So it is repeated at the commit.
        let deferred = context.open.deferred();
        let is_final = context.open.txn.savepoint_count() == 0;
        let mut pending = if is_final { deferred.take() } else { deferred.borrow().clone() };
        deferred.borrow_mut().order = pending.order;
        let mut entries = std::mem::take(&mut pending.entries);
        let mut schedule =
            deferred_schedule(pending, modes, context.open.catalog().await?, context)?;

        // The events that these triggers cause belong to the next round.
        let triggers = from..state.borrow().events.len();
        let mut has_fired = false;
        for at in triggers.clone() {
            context.tick(1).await;
            let Some(due) = trigger::take_deferred(at, modes, context) else { continue };
            let end = (ChangeOrder { cause: at as u32 + 1, row: 0 }, RowStage::EarlyTrigger, 0);
            Box::pin(schedule.run_until(Some(end), context)).await?;
            Box::pin(trigger::run_deferred(&due, context)).await?;
            has_fired = true;
        }
        Box::pin(schedule.run_until(None, context)).await?;
        Box::pin(check_entries(&mut entries, RowStage::LateTrigger, modes, context)).await?;
        if !has_fired {
            break;
        }
        from = triggers.end;
    }
    if context.open.deferred().borrow().is_empty() {
        state.borrow_mut().check_memory = None;
    }
    if let Some(tables) = &mut state.borrow_mut().checked_tables {
        Rc::make_mut(tables).retain(|(_, key, initially)| modes.defers(*key, Some(*initially)));
    }
    Ok(())
}

/// Performs the deferred checks of a table before its rows are converted or moved. They could not find the rows later.
///
/// # Errors
///
/// 23503 if a foreign key is violated.
pub async fn settle_table(table: u32, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let mut pending = context.open.deferred().borrow().clone();
    let is_referenced = |id: &ForeignKeyId| {
        let mut keys = catalog.references_to(table).iter();
        keys.any(|(child, at)| (child.oid, child.foreign_keys[*at].oid) == *id)
    };
    pending.added.retain(|id, _| id.0 == table);
    pending.removed.retain(|id, _| is_referenced(id));
    pending.entries.retain(|index, _| {
        matches!(catalog.relation_by_oid(*index), Some(Relation::Index(indexed_table, _)) if indexed_table.oid == table)
    });
    if pending.is_empty() {
        return Ok(());
    }
    let mut immediate = ConstraintModes::default();
    immediate.set_all(false);
    let context = Rc::new(context.child(Rc::from([])));
    Box::pin(async {
        check_entries(&mut pending.entries, RowStage::LateTrigger, &immediate, &context).await?;
        deferred_schedule(pending, &immediate, catalog, &context)?.run_until(None, &context).await
    })
    .await
}

/// Returns the schedule for checks that were deferred. Those that `modes` still defer return to the transaction.
fn deferred_schedule(
    pending: PendingReferences,
    modes: &ConstraintModes,
    catalog: Rc<Catalog>,
    context: &ExecContext,
) -> Result<KeySchedule, SqlError> {
    let mut schedule = KeySchedule::new(Rc::clone(&catalog));
    let deferred = &mut *context.open.deferred().borrow_mut();
    for (task, all, kept) in [
        (KeyTask::NoAction, pending.removed, &mut deferred.removed),
        (KeyTask::Added, pending.added, &mut deferred.added),
    ] {
        for (id, values) in all {
            match find_key(&catalog, id).is_some_and(|(_, key)| modes.is_deferred(key)) {
                true => drop(kept.insert(id, values)),
                false => schedule.add_checks(id, task, values)?,
            }
        }
    }
    Ok(schedule)
}

/// Removes and checks the new entries of exclusion constraints and deferrable keys that are due at a stage. Deferred checks are
/// kept for later. As in PostgreSQL, a deferrable constraint comes after the foreign keys unless it is the primary key.
async fn check_entries(
    entries: &mut BTreeMap<u32, NewEntries>,
    stage: RowStage,
    modes: &ConstraintModes,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let is_due = |oid: &u32, _: &mut NewEntries| {
        let index = catalog.relation_by_oid(*oid).and_then(Relation::index);
        stage == RowStage::LateTrigger
            || index.is_none_or(|index| {
                index.options.deferred.is_none() || index.options.is_adopted_key
            })
    };
    for (oid, NewEntries { keys, security }) in Vec::from_iter(entries.extract_if(.., is_due)) {
        let Some(Relation::Index(table, at)) = catalog.relation_by_oid(oid) else { continue };
        if modes.defers(oid, table.indexes[*at].options.deferred) {
            let deferred = &mut *context.open.deferred().borrow_mut();
            let kept = deferred.keys_of(oid, security);
            for key in keys {
                let bytes = 2 * size_of_val(&key) + key.0.len();
                if kept.insert(key) {
                    keep_checks(&mut context.open.routines.borrow_mut(), bytes, context)?;
                }
            }
        } else {
            let writer = context.resume(&security);
            let context = writer.as_deref().unwrap_or(context);
            check_new(&TableAccess::new(Rc::clone(table)), &table.indexes[*at], &keys, context)
                .await?;
        }
    }
    Ok(())
}
