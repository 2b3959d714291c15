//! The actions of ON DELETE and ON UPDATE that change the referring rows.

use std::rc::Rc;

use super::check::check_removed;
use super::link::ForeignLink;
use crate::dml::key_columns;
use crate::planned::{self, PlanFacts};
use crate::stored_row::lock_rows;
use crate::trigger;
use crate::write::TableWriter;
use shardforge_base::error::SqlError;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::types::{CommandNumber, Locking};
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::foreign_key::{ForeignKeyDescriptor, ReferentialAction};
use shardforge_sql::context::command::RunningCommand;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// Keys that were removed from a table, either all by DELETE or all by UPDATE. The lists have the same length, at least 1.
pub(super) struct RemovedKeys<'a> {
    pub(super) old: &'a [Row],
    /// The new values of updated rows.
    pub(super) new: &'a [Option<Row>],
    /// The numbers of their actions in the queue.
    pub(super) causes: &'a [u32],
}

/// Returns the action for a removed key with this new value.
pub(super) fn action_for(key: &ForeignKeyDescriptor, new: &Option<Row>) -> ReferentialAction {
    if new.is_some() { key.on_update } else { key.on_delete }
}

/// Returns the event of the referring rows: DELETE or UPDATE.
pub(super) fn event_for(key: &ForeignKeyDescriptor, new: &Option<Row>) -> u8 {
    match new.is_none() && key.on_delete == ReferentialAction::Cascade {
        true => TriggerKind::DELETE,
        false => TriggerKind::UPDATE,
    }
}

/// Locks removed keys, so that no other transaction can refer to them.
pub(super) async fn lock_removed(
    link: &ForeignLink,
    keys: &[Row],
    context: &ExecContext,
) -> Result<(), SqlError> {
    for referenced in link.parent_keys(keys, &*context.catalog()?)? {
        if !context.open.is_new(referenced.index_ref.table) {
            context
                .open
                .txn
                .lock_removed(referenced.index_ref, &referenced.keys, context.facts.wait)
                .await?;
        }
    }
    Ok(())
}

/// Performs an action as a command of its own, and as the owner of the referring table. The events of the changed rows join
/// the queue of the statement.
pub(super) async fn perform(
    link: &ForeignLink,
    removed: &RemovedKeys<'_>,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let catalog = context.catalog()?;
    context.tick(removed.old.len()).await;
    let _command = RunningCommand::begin(context);
    let owner = context.code_owner(&catalog, &link.child.descriptor);
    if owner == context.facts.user.oid {
        run(link, removed, context).await?;
    } else {
        // The owner of the referring table has chosen its triggers, checks and defaults.
        trigger::prepare(&link.child.descriptor, context);
        let owners = Rc::new(context.for_action(&catalog, owner));
        owners.nesting.allows_writes.set(true);
        // Lend the queue to the owner's context, and take it back afterwards.
        let swap = || {
            owners.references.swap(&context.references);
            owners.nesting.events.swap(&context.nesting.events);
            owners.nesting.changes.swap(&context.nesting.changes);
        };
        swap();
        run(link, removed, &owners).await?;
        swap();
    }

    // Each action records its table as in use, and each routine copies that list.
    let mut tables = context.nesting.tables.borrow_mut();
    tables.sort_unstable();
    tables.dedup();
    Ok(())
}

/// Performs an action, with the statement triggers of the referring table.
async fn run(
    link: &ForeignLink,
    removed: &RemovedKeys<'_>,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let table = &link.child.descriptor;
    let is_chosen = |at: &usize| {
        let chosen = &link.key.set_columns;
        chosen.is_empty() || removed.new[0].is_some() || chosen.contains(&table.columns[*at].id)
    };
    let columns = link.child_columns.iter().copied().filter(is_chosen);
    let assigned = Vec::from_iter(columns.map(|at| (at, Expr::Column(at))));
    let event = event_for(&link.key, &removed.new[0]);
    let events = [(event, &assigned[..])];
    if !table.triggers.is_empty() {
        trigger::fire_statement(table, TriggerKind::BEFORE, &events, context).await?;
    }
    match event {
        TriggerKind::DELETE => delete(link, removed, context).await?,
        _ => update(link, removed, &assigned, context).await?, // the only other event
    }
    if !table.triggers.is_empty() {
        context.references.borrow_mut().order.cause = removed.causes[removed.causes.len() - 1];
        trigger::fire_statement(table, 0, &events, context).await?;
    }
    Ok(())
}

/// Deletes the referring rows, in the order of their keys.
async fn delete(
    link: &ForeignLink,
    removed: &RemovedKeys<'_>,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let rows = link.lock_referring(removed.old, LockMode::Exclusive, context).await?;
    let mut writer = TableWriter::for_changes(context, Rc::clone(&link.child));
    for (at, old) in rows {
        context.references.borrow_mut().order.cause = removed.causes[at];
        writer.delete(&old).await?;
    }
    writer.finish().await
}

/// Sets the `assigned` columns of the referring rows to the new keys, to NULL or to their defaults.
async fn update(
    link: &ForeignLink,
    removed: &RemovedKeys<'_>,
    assigned: &[(usize, Expr)],
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let child = &link.child.descriptor;
    let action = action_for(&link.key, &removed.new[0]);
    let columns = || assigned.iter().map(|(at, _)| *at);
    let defaults = match action == ReferentialAction::SetDefault {
        true => {
            let facts = PlanFacts::of(context).await?;
            Some(planned::default_values(child, columns(), &facts, context)?)
        }
        false => None,
    };

    // Only a row whose own key changes needs an exclusive lock.
    let keys = key_columns(&link.child, assigned, context);
    let sets_key = columns().any(|at| keys.contains(&at));
    let mode = if sets_key { LockMode::Exclusive } else { LockMode::NoKeyExclusive };
    let rows = link.lock_referring(removed.old, mode, context).await?;
    let mut writer = TableWriter::for_changes(context, Rc::clone(&link.child));
    let mut kept = Vec::new();
    for (at, old) in rows {
        // Compute the new row. A new key is converted to the types of the referring columns.
        context.references.borrow_mut().order.cause = removed.causes[at];
        let mut new = old.values.clone();
        columns().for_each(|at| new[at] = Datum::Null);
        if let Some(defaults) = &defaults {
            defaults.fill(&mut new).await?;
        } else if let (ReferentialAction::Cascade, Some(key)) = (action, &removed.new[at]) {
            for ((from, to), value) in link.parent_columns.iter().zip(columns()).zip(key) {
                let from = &link.parent.descriptor.columns[*from];
                new[to] = planned::assign(value, &from.ty, &child.columns[to].ty, context)?;
            }
        }
        if !writer.complete_update(&old, &mut new, columns().map(|at| (at, true))).await? {
            kept.extend(defaults.is_some().then_some(at));
            continue;
        }
        if !sets_key && keys.iter().any(|at| old.values[*at] != new[*at]) {
            let locking = Locking { mode: LockMode::Exclusive, wait: context.facts.wait };
            let key = vec![old.key.clone()];
            Box::pin(lock_rows(&link.child, key, locking, CommandNumber::NEWEST, context)).await?;
        }

        // A default may be the removed key, and a new key may be rounded to it. The writer does not report unchanged values.
        let values = link.child_values(&new);
        if action != ReferentialAction::SetNull && values == link.child_values(&old.values) {
            if defaults.is_none() {
                let pending = &mut *context.references.borrow_mut();
                pending.added.entry(link.id()).or_default().add(pending.order, values);
            } else {
                kept.push(at);
            }
        }
        writer.update(&old, &new).await?;
    }
    writer.finish().await?;
    kept.dedup();
    for at in kept {
        Box::pin(check_removed(link, &removed.old[at], false, context)).await?;
    }
    Ok(())
}
