//! MERGE: joins the source with the target, and performs an action for each row of the join, in their order.
//!
//! # Source
//!
//! PostgreSQL 18: `ExecMergeMatched`. A target row that has changed gets its action anew, and one that no longer matches
//! leaves its source row unmatched.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use crate::build::build;
use crate::constraints::{assigned_columns, check_policies};
use crate::dml::{Changed, access_of, key_columns};
use crate::find::{SET_ENTRY_BYTES, target_of};
use crate::operator::collect;
use crate::paced::one_by_one;
use crate::recheck::Rechecker;
use crate::row_id::{LOOKS_MAX, OldRow, changed_too_often};
use crate::row_locks::{ChangeMode, RowLocker, RowState, WantedRow, make_exclusive};
use crate::run::PlanState;
use crate::write::TableWriter;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{Isolation, RowLockMode};
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::plan::{MergeAction, MergePlan};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// A row of the join that has an action.
struct Chosen<'a> {
    action: &'a MergeAction,
    target: Option<OldRow>,
    wide: Row,
    /// The lock of the target row.
    mode: LockMode,
}

impl Chosen<'_> {
    fn is_delete(&self) -> bool {
        self.action.event == Some(TriggerKind::DELETE)
    }

    fn wanted<'t>(&self, access: &'t Rc<TableAccess>) -> Option<WantedRow<'t>> {
        Some(WantedRow::new(access, self.target.as_ref()?, RowLockMode::to_write(self.mode)))
    }
}

/// A running MERGE.
struct Merge<'a> {
    plan: &'a MergePlan,
    access: Rc<TableAccess>,
    run: &'a PlanState,
    writer: TableWriter<'a>,
    /// The columns that any action sets. A trigger with UPDATE OF fires for them.
    assigned: BTreeSet<usize>,
    /// Those whose change needs an exclusive lock.
    keys: Vec<usize>,
    locker: RowLocker,
    rechecker: Rechecker,
    /// The target rows that an action has changed.
    used: BTreeSet<Key>,
    changed: Changed,
}

/// Runs a MERGE. `known` is the table access that the plan keeps.
pub(crate) async fn merge(
    plan: &MergePlan,
    known: Option<&Rc<TableAccess>>,
    run: &PlanState,
) -> Result<Changed, SqlError> {
    run.context.open.check_writable_in(&plan.source.table.schema, "MERGE")?;
    let mut merge = Merge::new(plan, access_of(known, &plan.source.table), run);
    if let Err(error) = merge.run_join().await {
        return Err(Box::pin(merge.writer.first_error(error)).await);
    }
    merge.writer.finish().await?;
    Ok(merge.changed)
}

impl<'a> Merge<'a> {
    fn new(plan: &'a MergePlan, access: Rc<TableAccess>, run: &'a PlanState) -> Self {
        let mut writer = TableWriter::for_changes(&run.context, Rc::clone(&access));
        // For transition tables a moved row is deleted and inserted, as in PostgreSQL. Only the events of actions have such tables.
        let has_action =
            |event: &u8| plan.actions.iter().any(|action| action.event == Some(*event));
        writer.capture_moves_as(
            [TriggerKind::DELETE, TriggerKind::INSERT].map(|event| Some(event).filter(has_action)),
        );
        let updates =
            || plan.actions.iter().filter(|action| action.event == Some(TriggerKind::UPDATE));
        let assigned = updates().flat_map(|action| &action.values).map(|(at, _)| *at).collect();
        let keys = updates()
            .flat_map(|action| key_columns(&access, &action.values, &run.context))
            .collect();
        let (locker, rechecker, used, changed) = Default::default();
        Self { plan, access, run, writer, assigned, keys, locker, rechecker, used, changed }
    }

    /// Performs the action of each row of the join.
    async fn run_join(&mut self) -> Result<(), SqlError> {
        let Self { plan, run, .. } = *self;
        // A VOLATILE routine in a condition sees the earlier actions.
        let mut conditions = plan.actions.iter().filter_map(|action| action.condition.as_ref());
        let is_single =
            run.context.nesting.goes_row_by_row.get() && conditions.any(Expr::is_volatile);
        if run.context.open.isolation == Isolation::Serializable && !is_single {
            let chosen = self.lock_all().await?;
            return self.perform_all(chosen).await;
        }
        let join = build(&plan.source.plan);
        let mut join = if is_single { one_by_one(join) } else { join };
        while let Some(rows) = join.pull(run).await? {
            let chosen = self.choose(rows).await?;
            self.perform_all(chosen).await?;
        }
        Ok(())
    }

    /// Chooses all actions and locks their rows, for SERIALIZABLE. Repeats the join if one of the rows has changed.
    async fn lock_all(&self) -> Result<VecDeque<Chosen<'a>>, SqlError> {
        for _ in 0..LOOKS_MAX {
            let look = self.run.begin_look();
            let chosen =
                self.choose(collect(&mut build(&self.plan.source.plan), self.run).await?).await?;
            if RowLocker::lock_all(
                chosen.iter().filter_map(|row| row.wanted(&self.access)),
                self.run,
            )
            .await?
            {
                return Ok(chosen);
            }
            self.run.look_again(look).await?;
        }
        Err(changed_too_often())
    }

    /// Chooses the actions for rows of the join.
    async fn choose(&self, rows: Vec<Row>) -> Result<VecDeque<Chosen<'a>>, SqlError> {
        let mut chosen = VecDeque::new();
        for wide in rows {
            self.run.context.tick(1).await;
            let target = target_of(&self.plan.source, &wide);
            let is_matched = target.is_some();
            for action in self.plan.actions.iter().filter(|action| action.matched == is_matched) {
                if self.run.passes(action.condition.as_ref(), &wide).await? {
                    // An action without an event is DO NOTHING.
                    let mode = match (action.event, &target) {
                        (None, _) => break,
                        (Some(TriggerKind::UPDATE), Some(old)) => {
                            let rule = ChangeMode::of_update(
                                &self.access.descriptor,
                                &action.values,
                                &self.keys,
                            );
                            rule.of_row(old, &wide, self.run).await?
                        }
                        _ => LockMode::Exclusive,
                    };
                    chosen.push_back(Chosen { action, target, wide, mode });
                    break;
                }
            }
        }
        Ok(chosen)
    }

    /// Locks the target rows and performs the actions.
    async fn perform_all(&mut self, mut all: VecDeque<Chosen<'a>>) -> Result<(), SqlError> {
        let run = self.run;
        while let Some(first) = all.front() {
            let key = first.target.as_ref().map(|row| row.key.clone());
            let mut state = RowState::Same;
            if let Some(key) = &key {
                if self.used.contains(key) {
                    let message = "MERGE command cannot affect row a second time";
                    return Err(SqlError::new(sqlstate::CARDINALITY_VIOLATION, message).hint(
                        "Ensure that not more than one source row matches any one target row.",
                    ));
                }
                // The earlier rows take their keys before this one waits.
                if !self.locker.is_ready() {
                    self.writer.finish().await?;
                }
                let wanted = || all.iter().filter_map(|row| row.wanted(&self.access));
                let table = &self.access.descriptor;
                let mode = ChangeMode::of_update(table, &first.action.values, &self.keys);
                if let Some(old) = first.target.as_ref().filter(|_| !first.is_delete())
                    && mode.checks_first()
                {
                    let is_free = self.locker.try_next(wanted(), run).await;
                    if !matches!(is_free, Ok(true)) {
                        Box::pin(mode.check(&self.access, old, &first.wide, run)).await?;
                    }
                    is_free?;
                }
                state = self.locker.next(wanted(), run.context.facts.wait, false, run).await?;
            }
            let Some(first) = all.pop_front() else { break };
            let rows = match state {
                RowState::Same => VecDeque::from([first]),
                _ if run.context.open.isolation == Isolation::Serializable => {
                    return Err(TxnError::Changed.into());
                }
                state => Box::pin(self.chosen_again(&first.wide, state)).await?,
            };
            for row in rows {
                let used = key.clone().filter(|_| row.target.is_some());
                if self.perform(row).await?
                    && let Some(key) = used
                {
                    run.context.charge(key.0.len() + SET_ENTRY_BYTES)?;
                    self.used.insert(key);
                }
            }
        }
        Ok(())
    }

    /// Chooses the actions for a row of the join whose target row has changed or is gone.
    async fn chosen_again(
        &mut self,
        wide: &Row,
        state: RowState,
    ) -> Result<VecDeque<Chosen<'a>>, SqlError> {
        // The writer ignores this if an action changes the row.
        if let RowState::Changed(row) = &state {
            self.writer.skip(row);
        }
        let rows = self
            .rechecker
            .rows(self.plan.source.recheck.as_deref(), wide, &[state], self.run)
            .await?;
        let chosen = self.choose(rows).await?;
        let deleted =
            chosen.iter().filter(|row| row.is_delete()).filter_map(|row| row.target.as_ref());
        make_exclusive(&self.access, deleted.map(|row| row.key.clone()).collect(), self.run)
            .await?;
        Ok(chosen)
    }

    /// Performs an action whose target row is locked. Returns `false` if a trigger has skipped the row.
    async fn perform(&mut self, chosen: Chosen<'_>) -> Result<bool, SqlError> {
        let is_delete = chosen.is_delete();
        let Chosen { action, target: old, mut wide, .. } = chosen;
        let Self { plan, access, run, writer, .. } = self;
        if let Some(old) = &old {
            let command = if is_delete { privilege::DELETE } else { privilege::UPDATE };
            check_policies(access, &run.context, command, false, &old.values).await?;
        }
        let target = plan.source.first..plan.source.first + plan.source.table.columns.len();
        let mut new = wide[target.clone()].to_vec();
        run.assign(&action.values, &wide, &mut new).await?;
        let assigned = self
            .assigned
            .iter()
            .map(|at| (*at, false))
            .chain(assigned_columns(&action.values, target.start));
        match &old {
            Some(old) if is_delete => {
                if !writer.delete(old).await? {
                    return Ok(false);
                }
            }
            Some(old) if writer.complete_update(old, &mut new, assigned).await? => {
                if self.keys.iter().any(|at| old.values[*at] != new[*at]) {
                    Box::pin(make_exclusive(access, vec![old.key.clone()], run)).await?;
                }
                writer.update(old, &new).await?
            }
            None if writer.complete(&mut new).await? => writer.insert(&new).await?,
            _ => return Ok(false), // skipped by a trigger
        }
        wide.splice(target, new);
        let old = old.as_ref().map(|old_row| (&old_row.values[..], old_row.stamp));
        let new = (!is_delete).then_some(writer.last_stamp);
        self.changed.add(plan.returning.as_deref(), &wide, (old, new), run).await?;
        Ok(true)
    }
}
