//! The actions of ON DELETE and ON UPDATE.

use std::rc::Rc;

use super::link::ForeignLink;
use crate::planned::{self, PlanFacts};
use crate::trigger;
use crate::write::TableWriter;
use shardforge_base::error::SqlError;
use shardforge_kv::replica::request::LockMode;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::foreign_key::ReferentialAction;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_sql::context::command::RunningCommand;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::references::ReplacedRow;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::{Expr, are_identical};

/// Keys that were removed from a table, with their new values if the rows were updated.
#[derive(Default)]
struct Removed {
    old: Vec<Row>,
    new: Vec<Option<Row>>,
}

/// Performs the actions of all foreign keys that refer to a table, for rows that were deleted or updated.
pub(super) async fn perform(
    table: u32,
    rows: Vec<ReplacedRow>,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let catalog = context.catalog()?;
    let Some(Relation::Table(parent)) = catalog.relation_by_oid(table) else { return Ok(()) };

    // Collect the removed keys for each foreign key and action. Lock all of them before any action runs.
    let mut due: Vec<(Rc<ForeignLink>, ReferentialAction, Removed)> = Vec::new();
    for (child, at) in catalog.references_to(table) {
        if context.is_replica(child.owner) {
            continue;
        }
        let key = &child.foreign_keys[*at];
        let link = Rc::new(ForeignLink::new(&catalog, child, key, parent)?);
        for action in ReferentialAction::ALL {
            let removed = removed(&link, action, &rows);
            if !removed.old.is_empty() {
                lock_removed(&link, &removed.old, context).await?;
                due.push((Rc::clone(&link), action, removed));
            }
        }
    }
    if due.is_empty() {
        return Ok(());
    }

    // Run each action as a command of its own, and as the owner of the referring table.
    for (link, action, removed) in due {
        context.tick(removed.old.len()).await;
        let _command = RunningCommand::begin(context);
        let owner = context.code_owner(&catalog, &link.child.descriptor);
        if owner == context.facts.user.oid {
            run(&link, action, removed, context).await?;
            continue;
        }
        // The owner of the referring table has chosen its triggers, checks and defaults.
        trigger::prepare(&link.child.descriptor, context);
        let owners = Rc::new(context.for_action(&catalog, owner));
        owners.nesting.allows_writes.set(true);
        // Lend the pending checks and trigger events to the owner's context, and take them back afterwards.
        let swap = || {
            owners.references.swap(&context.references);
            owners.nesting.events.swap(&context.nesting.events);
            owners.nesting.begun_events.swap(&context.nesting.begun_events);
            owners.nesting.transitions.swap(&context.nesting.transitions);
        };
        swap();
        run(&link, action, removed, &owners).await?;
        swap();
        context.absorb_notices(&owners);
    }
    Ok(())
}

/// Returns the keys whose removal leads to this action.
fn removed(link: &ForeignLink, action: ReferentialAction, rows: &[ReplacedRow]) -> Removed {
    let mut removed = Removed::default();
    for row in rows {
        let row_action = if row.new.is_some() { link.key.on_update } else { link.key.on_delete };
        let old = link.parent_values(&row.old);
        let new = row.new.as_ref().map(|new| link.parent_values(new));
        // An equal key in another form, such as 1.00 for 1.0, is a new key.
        let is_kept = new.as_ref().is_some_and(|new| are_identical(new, &old));
        if row_action == action && !old.iter().any(Datum::is_null) && !is_kept {
            removed.old.push(old);
            removed.new.push(new);
        }
    }
    removed
}

/// Locks removed keys, so that no other transaction can refer to them.
async fn lock_removed(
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

/// Performs an action, with the statement triggers of the referring table.
async fn run(
    link: &ForeignLink,
    action: ReferentialAction,
    removed: Removed,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let table = &link.child.descriptor;
    if table.triggers.is_empty()
        || matches!(action, ReferentialAction::NoAction | ReferentialAction::Restrict)
    {
        return apply(link, action, removed, context).await;
    }
    let assigned: Vec<_> = link.child_columns.iter().map(|at| (*at, Expr::Column(*at))).collect();
    let event = |new: &Option<Row>| {
        if new.is_none() && action == ReferentialAction::Cascade {
            TriggerKind::DELETE
        } else {
            TriggerKind::UPDATE
        }
    };
    let mut events: Vec<_> = removed.new.iter().map(|new| (event(new), &assigned[..])).collect();
    events.dedup_by_key(|event| event.0);
    trigger::fire_statement(table, TriggerKind::BEFORE, &events, context).await?;
    apply(link, action, removed, context).await?;
    trigger::fire_statement(table, 0, &events, context).await
}

async fn apply(
    link: &ForeignLink,
    action: ReferentialAction,
    removed: Removed,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    match action {
        ReferentialAction::NoAction => {
            let mut pending = context.references.borrow_mut();
            let keys = pending.removed.entry(link.id()).or_default();
            removed.old.into_iter().for_each(|key| keys.add(key));
            Ok(())
        }
        ReferentialAction::Restrict => link.check_unreferenced(&removed.old, context).await,
        ReferentialAction::Cascade => cascade(link, removed, context).await,
        ReferentialAction::SetNull | ReferentialAction::SetDefault => {
            let is_default = action == ReferentialAction::SetDefault;
            set_values(link, removed, is_default, context).await
        }
    }
}

/// Deletes the referring rows, or changes their references to the new keys.
async fn cascade(
    link: &ForeignLink,
    removed: Removed,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let rows = link.lock_referring(&removed.old, LockMode::Exclusive, context).await?;
    let mut writer = TableWriter::for_changes(context, Rc::clone(&link.child));
    for (at, old) in rows {
        match &removed.new[at] {
            None => {
                writer.delete(&old).await?;
            }
            // Assign the new key to the referring columns, converted to their types.
            Some(key) => {
                let mut new = old.values.clone();
                for ((from, to), value) in
                    link.parent_columns.iter().zip(&link.child_columns).zip(key)
                {
                    let from = &link.parent.descriptor.columns[*from];
                    let column = &link.child.descriptor.columns[*to];
                    new[*to] = planned::assign(value, &from.ty, &column.ty, context)?;
                }
                if writer
                    .complete_update(
                        &old,
                        &mut new,
                        link.child_columns.iter().map(|at| (*at, true)),
                    )
                    .await?
                {
                    writer.update(&old, &new).await?;
                    check_if_kept(link, &old.values, &new, context);
                }
            }
        }
    }
    writer.finish().await
}

/// Has a row checked whose reference is the removed key even after the action. A default may be that key, and a new key may
/// be rounded to it. The writer does not report unchanged values.
fn check_if_kept(link: &ForeignLink, old: &[Datum], new: &[Datum], context: &ExecContext) {
    let values = link.child_values(new);
    if values == link.child_values(old) {
        context.references.borrow_mut().added.entry(link.id()).or_default().add(values);
    }
}

/// Sets referring columns to NULL or to their defaults.
async fn set_values(
    link: &ForeignLink,
    removed: Removed,
    is_default: bool,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let child = &link.child.descriptor;
    let is_delete = removed.new.iter().all(Option::is_none);
    let chosen = |id: u16| {
        link.key.set_columns.is_empty() || !is_delete || link.key.set_columns.contains(&id)
    };
    let columns: Vec<usize> =
        link.child_columns.iter().copied().filter(|at| chosen(child.columns[*at].id)).collect();
    let defaults = match is_default {
        true => {
            let facts = PlanFacts::of(context).await?;
            Some(planned::default_values(child, columns.iter().copied(), &facts, context)?)
        }
        false => None,
    };
    let rows = link.lock_referring(&removed.old, LockMode::Exclusive, context).await?;
    let mut writer = TableWriter::for_changes(context, Rc::clone(&link.child));
    for (_, old) in rows {
        let mut new = old.values.clone();
        columns.iter().for_each(|at| new[*at] = Datum::Null);
        if let Some(defaults) = &defaults {
            defaults.fill(&mut new).await?;
        }
        if writer.complete_update(&old, &mut new, columns.iter().map(|at| (*at, true))).await? {
            writer.update(&old, &new).await?;
            if is_default {
                check_if_kept(link, &old.values, &new, context);
            }
        }
    }
    writer.finish().await
}
