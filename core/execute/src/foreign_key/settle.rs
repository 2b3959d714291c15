//! Performs the actions and checks of foreign keys after the changes of a statement.

use std::rc::Rc;

use super::action;
use super::check::check_added;
use super::link::ForeignLink;
use crate::exclusion::check_new;
use crate::trigger;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::references::{
    ConstraintModes, ForeignKeyId, KeyValues, NewEntries, PendingReferences,
};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Row;

/// Maximum number of actions that follow one statement, counted by table.
const ACTIONS_MAX: usize = 10_000;

/// Performs the actions and checks for all changes since the last call. Deferred checks wait for
/// [`settle_deferred`].
///
/// # Errors
///
/// 23503 if a foreign key is violated, and errors of the changes that an action makes.
pub async fn finish_statement(context: &Rc<ExecContext>) -> Result<(), SqlError> {
    if context.references.borrow().is_empty() && context.nesting.events.borrow().is_empty() {
        return Ok(());
    }
    Box::pin(async {
        perform_actions(context).await?;
        let pending = std::mem::take(&mut *context.references.borrow_mut());
        let modes = context.open.constraint_modes().borrow().clone();
        check(pending, &modes, context).await?;
        trigger::fire_queued(context).await
    })
    .await
}

/// Performs the deferred checks of the transaction, except those that `modes` still defer.
///
/// # Errors
///
/// 23503 if a foreign key is violated.
pub async fn settle_deferred(
    context: &Rc<ExecContext>,
    modes: &ConstraintModes,
) -> Result<(), SqlError> {
    if context.open.routines.borrow().has_pending_triggers() {
        Box::pin(trigger::fire_deferred(modes, context)).await?;
        context.open.catalog().await?;
    }
    // ROLLBACK TO can undo the changes or release the locks on which a check relies. So it is repeated at the commit.
    let deferred = context.open.deferred();
    let is_final = context.open.txn.savepoint_count() == 0;
    let pending = if is_final { deferred.take() } else { deferred.borrow().clone() };
    if pending.is_empty() {
        return Ok(());
    }
    Box::pin(check(pending, modes, context)).await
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
    Box::pin(check(pending, &immediate, &Rc::new(context.child(Rc::from([]))))).await
}

async fn perform_actions(context: &Rc<ExecContext>) -> Result<(), SqlError> {
    for _ in 0..ACTIONS_MAX {
        let next = context.references.borrow_mut().take_replaced();
        let Some((table, rows)) = next else { return Ok(()) };
        action::perform(table, rows, context).await?;
    }
    let message = "stack depth limit exceeded";
    let detail =
        format!("The actions of foreign keys have changed more than {ACTIONS_MAX} tables.");
    Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message).detail(detail))
}

async fn check(
    pending: PendingReferences,
    modes: &ConstraintModes,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let catalog = context.catalog()?;
    let PendingReferences { added, removed, entries, .. } = pending;

    // Check the new entries of exclusion constraints and deferrable keys. Deferred checks are kept for later.
    for (oid, NewEntries { keys, security }) in entries {
        let Some(Relation::Index(table, at)) = catalog.relation_by_oid(oid) else { continue };
        if modes.defers(oid, table.indexes[*at].options.deferred) {
            context.open.deferred().borrow_mut().keys_of(oid, security).extend(keys);
        } else {
            let writer = context.resume(&security);
            let context = writer.as_deref().unwrap_or(context);
            check_new(&TableAccess::new(Rc::clone(table)), &table.indexes[*at], &keys, context)
                .await?;
        }
    }

    // No row may still refer to a removed key.
    for (id, values) in removed {
        let Some(link) = ForeignLink::find(&catalog, id)? else { continue };
        if modes.is_deferred(&link.key) {
            context.open.deferred().borrow_mut().removed.entry(id).or_default().extend(values);
        } else {
            check_removed(&link, values, context).await?;
        }
    }

    // Each added reference must have its row.
    for (id, values) in added {
        let Some(link) = ForeignLink::find(&catalog, id)? else { continue };
        if modes.is_deferred(&link.key) {
            context.open.deferred().borrow_mut().added.entry(id).or_default().extend(values);
        } else {
            check_added(&link, &values, context).await?;
        }
    }
    Ok(())
}

/// Checks that no row refers to removed keys. A key that exists again may have references.
async fn check_removed(
    link: &ForeignLink,
    values: KeyValues,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let view = context.open.txn.view_newest().await?;
    let found = super::check::exist(link, &values.rows, false, context).await?;
    drop(view);
    let gone = values.rows.into_iter().zip(found).filter(|(_, exists)| !exists);
    let gone: Vec<Row> = gone.map(|(row, _)| row).collect();
    link.check_unreferenced(&gone, context).await
}
