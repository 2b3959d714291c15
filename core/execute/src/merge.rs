//! MERGE: joins the source with the target, locks the target rows that change, and performs the actions.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::build::build;
use crate::constraints::assigned_columns;
use crate::dml::{Changed, access_of};
use crate::find::{WideRow, are_locked};
use crate::operator::collect;
use crate::paced::one_by_one;
use crate::row_id::{LOOKS_MAX, OldRow, changed_too_often, named_row};
use crate::run::PlanState;
use crate::write::TableWriter;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::plan::{MergeAction, MergePlan};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// The rows of the join that have an action: those with a target row, and those without one.
#[derive(Default)]
struct Chosen<'a> {
    matched: Vec<WideRow>,
    actions: Vec<&'a MergeAction>,
    new: Vec<(&'a MergeAction, Row)>,
}

/// Runs a MERGE. Repeats the join if a target row has changed before it was locked. `known` is the table access that the plan keeps.
pub(crate) async fn merge(
    plan: &MergePlan,
    known: Option<&Rc<TableAccess>>,
    run: &PlanState,
) -> Result<Changed, SqlError> {
    run.context.open.check_writable_in(&plan.source.table.schema, "MERGE")?;
    let access = access_of(known, &plan.source.table);
    let mut conditions = plan.actions.iter().filter_map(|action| action.condition.as_ref());
    if run.context.nesting.goes_row_by_row.get() && conditions.any(Expr::is_volatile) {
        return Box::pin(row_by_row(plan, access, run)).await;
    }
    for _ in 0..LOOKS_MAX {
        let look = run.begin_look();
        let rows = collect(&mut build(&plan.source.plan), run).await?;
        let chosen = choose(plan, rows, &mut BTreeSet::new(), run).await?;
        if lock_targets(&chosen, &access, run).await? {
            let mut writer = TableWriter::for_changes(&run.context, access);
            let mut changed = Changed::default();
            perform(plan, chosen, &mut writer, &mut changed, run).await?;
            return writer.finish().await.map(|()| changed);
        }
        run.look_again(look).await?;
    }
    Err(changed_too_often())
}

/// Performs the action of each row before it chooses that of the next one, because a VOLATILE routine in a condition
/// sees the earlier actions. A row that has changed cannot be read again, so the session must repeat the statement.
async fn row_by_row(
    plan: &MergePlan,
    access: Rc<TableAccess>,
    run: &PlanState,
) -> Result<Changed, SqlError> {
    let mut writer = TableWriter::for_changes(&run.context, Rc::clone(&access));
    let mut changed = Changed::default();
    let mut seen = BTreeSet::new();
    let mut join = one_by_one(build(&plan.source.plan));
    while let Some(rows) = join.pull(run).await? {
        let chosen = choose(plan, rows, &mut seen, run).await?;
        if !lock_targets(&chosen, &access, run).await? {
            return Err(TxnError::Changed.into());
        }
        run.context.charge(chosen.matched.iter().map(|(old, _)| old.key.0.len() + 48).sum())?;
        perform(plan, chosen, &mut writer, &mut changed, run).await?;
    }
    writer.finish().await.map(|()| changed)
}

/// Locks the matched rows and checks their policies. Returns `false` if one has changed since it was read.
async fn lock_targets(
    chosen: &Chosen<'_>,
    access: &Rc<TableAccess>,
    run: &PlanState,
) -> Result<bool, SqlError> {
    if !are_locked(&chosen.matched, access, LockMode::Exclusive, run).await? {
        return Ok(false);
    }
    for (action, (old, _)) in chosen.actions.iter().zip(&chosen.matched) {
        let is_delete = action.event == Some(TriggerKind::DELETE);
        let command = if is_delete { privilege::DELETE } else { privilege::UPDATE };
        super::constraints::check_policies(access, &run.context, command, false, &old.values)
            .await?;
    }
    Ok(true)
}

/// Chooses the actions for rows of the join. `seen` has the target rows that have an action already.
async fn choose<'a>(
    plan: &'a MergePlan,
    rows: Vec<Row>,
    seen: &mut BTreeSet<Key>,
    run: &PlanState,
) -> Result<Chosen<'a>, SqlError> {
    let first = plan.source.first;
    let mut chosen = Chosen::default();
    let end = first + plan.source.table.columns.len();
    for wide in rows {
        run.context.tick(1).await;
        // The id of the target row follows its columns. It is null if no target row matches.
        let target = wide.get(end).and_then(named_row);
        let mut found = None;
        for action in plan.actions.iter().filter(|action| action.matched == target.is_some()) {
            if run.passes(action.condition.as_ref(), &wide).await? {
                found = Some(action);
                break;
            }
        }
        // An action without an event is DO NOTHING.
        let Some(action) = found.filter(|action| action.event.is_some()) else { continue };
        let Some(row) = target else {
            chosen.new.push((action, wide));
            continue;
        };
        if !seen.insert(row.key.clone()) {
            let message = "MERGE command cannot affect row a second time";
            return Err(SqlError::new(sqlstate::CARDINALITY_VIOLATION, message)
                .hint("Ensure that not more than one source row matches any one target row."));
        }
        chosen.matched.push((OldRow { values: wide[first..end].to_vec(), ..row }, wide));
        chosen.actions.push(action);
    }
    Ok(chosen)
}

/// Performs the chosen actions, first those for matched rows and then the inserts. The matched rows must be locked.
async fn perform(
    plan: &MergePlan,
    chosen: Chosen<'_>,
    writer: &mut TableWriter<'_>,
    changed: &mut Changed,
    run: &PlanState,
) -> Result<(), SqlError> {
    let target = plan.source.first..plan.source.first + plan.source.table.columns.len();
    // For transition tables a moved row is deleted and inserted, as in PostgreSQL. Only the events of actions have such tables.
    let has_action = |event: &u8| plan.actions.iter().any(|action| action.event == Some(*event));
    writer.capture_moves_as(
        [TriggerKind::DELETE, TriggerKind::INSERT].map(|event| Some(event).filter(has_action)),
    );
    // A trigger with UPDATE OF fires if any action of the statement sets its column.
    let updates = plan.actions.iter().filter(|action| action.event == Some(TriggerKind::UPDATE));
    let assigned: BTreeSet<usize> =
        updates.flat_map(|action| &action.values).map(|(at, _)| *at).collect();
    let matched = chosen
        .actions
        .into_iter()
        .zip(chosen.matched)
        .map(|(action, (old, wide))| (action, Some(old), wide));
    for (action, old, mut wide) in
        matched.chain(chosen.new.into_iter().map(|(action, wide)| (action, None, wide)))
    {
        let mut new = wide[target.clone()].to_vec();
        run.assign(&action.values, &wide, &mut new).await?;
        let assigned = assigned
            .iter()
            .map(|at| (*at, false))
            .chain(assigned_columns(&action.values, target.start));
        match &old {
            Some(old) if action.event == Some(TriggerKind::DELETE) => {
                if !writer.delete(old).await? {
                    continue;
                }
            }
            Some(old) if writer.complete_update(old, &mut new, assigned).await? => {
                writer.update(old, &new).await?
            }
            None if writer.complete(&mut new).await? => writer.insert(&new).await?,
            _ => continue, // skipped by a trigger
        }
        wide.splice(target.clone(), new);
        let old = old.as_ref().map(|old_row| (&old_row.values[..], old_row.stamp));
        let new = (action.event != Some(TriggerKind::DELETE)).then_some(writer.last_stamp);
        changed.add(plan.returning.as_deref(), &wide, (old, new), run).await?;
    }
    Ok(())
}
