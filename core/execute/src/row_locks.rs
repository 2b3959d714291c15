//! Locks the rows that a statement has read, in the order in which it uses them.
//!
//! See `docs/decisions/1301-one-rule-for-locks.md`.
//!
//! # Source
//!
//! PostgreSQL 18: `heapam_tuple_lock`, which follows the versions of a row, and the errors of `ExecUpdate` and `ExecLockRows`.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::constraints;
use crate::partition::holder;
use crate::row_id::{LOOKS_MAX, OldRow, changed_too_often};
use crate::run::PlanState;
use crate::stored_row::decoded;
use crate::write::TableWriter;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_base::limit;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::replica::request::{LockMode, LockTarget};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::ordered_locks::{KeyLock, LockOutcome, LockScope};
use shardforge_kv::txn::types::{Isolation, LockWait, RowLockMode};
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::store::table_access::{TableAccess, lock_failure};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// The rows that the first request after a busy row tries.
const TRIED_ROWS_MIN: usize = 8;

/// A row that was read and is to be locked.
#[derive(Clone)]
pub(crate) struct WantedRow<'a> {
    /// The table that the statement names.
    pub(crate) access: &'a Rc<TableAccess>,
    pub(crate) key: Key,
    pub(crate) version: Option<Timestamp>,
    pub(crate) lock: RowLockMode,
}

impl<'a> WantedRow<'a> {
    pub(crate) fn new(access: &'a Rc<TableAccess>, row: &OldRow, lock: RowLockMode) -> Self {
        Self { access, key: row.key.clone(), version: row.version, lock }
    }

    fn key_lock(&self, key: Key, target: LockTarget, run: &PlanState) -> Result<KeyLock, SqlError> {
        let access = holder(self.access, &key, &run.context)?;
        let hash = access.hash_of_key(&key)?;
        Ok(KeyLock { index_ref: access.rows(), key, hash, mode: self.lock.mode, target })
    }

    fn failure(&self, failure: TxnError, wait: LockWait, run: &PlanState) -> SqlError {
        match failure {
            TxnError::Duplicate { .. } => run.context.write_error(failure),
            _ => lock_failure(failure, wait, &self.access.descriptor.name),
        }
    }
}

/// What a lock has found.
pub(crate) enum RowState {
    /// The row is locked, and the statement can use the values that it has read.
    Same,
    /// The row is locked, and has this later version.
    Changed(OldRow),
    /// The row was deleted.
    Gone,
    /// Another transaction has locked the row, and the statement skips it.
    Busy,
}

impl RowState {
    /// Returns the key of a later version.
    pub(crate) fn new_key(&self) -> Option<&Key> {
        if let Self::Changed(row) = self { Some(&row.key) } else { None }
    }
}

/// Locks the rows of one statement. Each request tries many rows, and keeps those before the first busy one.
pub(crate) struct RowLocker {
    /// The states of the next rows.
    known: VecDeque<RowState>,
    tried_max: usize,
}

impl Default for RowLocker {
    fn default() -> Self {
        Self { known: VecDeque::new(), tried_max: limit::SCAN_ROWS_MAX }
    }
}

impl RowLocker {
    /// Whether [`Self::next`] needs no request, and so does not wait.
    pub(crate) fn is_ready(&self) -> bool {
        !self.known.is_empty()
    }

    /// Locks the first one of `rows`, which must not be empty. The next call must begin with the second one.
    /// With `skips` a busy row is no error, and `wait` must be [`LockWait::No`].
    ///
    /// # Errors
    ///
    /// 55P03, 40P01, and 40001 for a changed row at REPEATABLE READ.
    pub(crate) async fn next<'a>(
        &mut self,
        rows: impl Iterator<Item = WantedRow<'a>>,
        wait: LockWait,
        skips: bool,
        run: &PlanState,
    ) -> Result<RowState, SqlError> {
        if self.known.is_empty() {
            let txn = &run.context.open.txn;
            let mut rows = rows.take(self.tried_max).peekable();
            while rows.next_if(|row| txn.holds_row(&row.key, row.version, row.lock)).is_some() {
                self.known.push_back(RowState::Same);
            }
            if self.known.is_empty() {
                let rows = Vec::from_iter(rows);
                Box::pin(self.request(&rows, wait, skips, run)).await?;
                self.adapt_tries(self.known.len(), rows.len());
            }
        }
        Ok(self.known.pop_front().unwrap_or(RowState::Gone))
    }

    /// Tries to lock the first one of `rows`. Returns whether [`Self::next`] will find it unchanged and without a wait.
    ///
    /// # Errors
    ///
    /// 40001 for a changed row at REPEATABLE READ.
    pub(crate) async fn try_next<'a>(
        &mut self,
        rows: impl Iterator<Item = WantedRow<'a>>,
        run: &PlanState,
    ) -> Result<bool, SqlError> {
        let state = self.next(rows, LockWait::No, true, run).await?;
        let is_same = matches!(state, RowState::Same);
        self.known.push_front(state);
        self.known.pop_back_if(|last| matches!(last, RowState::Busy));
        Ok(is_same)
    }

    /// Sends one round of requests, and adds the states of the first rows. `rows` must not be empty.
    async fn request(
        &mut self,
        rows: &[WantedRow<'_>],
        wait: LockWait,
        skips: bool,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        let txn = &run.context.open.txn;
        let locks = key_locks(rows, run)?;
        let scope = LockScope { command: run.command, since: None, wait };
        let outcomes = match skips {
            true => txn.lock_free_rows(&locks, run.command).await,
            false => txn.lock_in_order(&locks, scope).await,
        };
        let outcomes = outcomes.map_err(|failure| rows[0].failure(failure, wait, run))?;
        if outcomes.is_empty() {
            self.known.push_back(RowState::Busy);
        }
        self.add_states(rows, outcomes, wait, skips, run).await
    }

    /// For SKIP LOCKED after a busy row: one request passes the busy ones at the start of `rows`, and locks up to `count` behind them.
    /// [`Self::next`] then returns their states. `rows` must not be empty.
    ///
    /// # Errors
    ///
    /// 40001 for a changed row at REPEATABLE READ.
    pub(crate) async fn pass_busy<'a>(
        &mut self,
        rows: impl Iterator<Item = WantedRow<'a>>,
        count: usize,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        let rows = Vec::from_iter(rows.take(self.tried_max));
        let locks = key_locks(&rows, run)?;
        let found = run.context.open.txn.lock_after_busy(&locks, count, run.command).await;
        let (busy_count, outcomes) =
            found.map_err(|failure| rows[0].failure(failure, LockWait::No, run))?;
        self.known.extend(std::iter::repeat_with(|| RowState::Busy).take(busy_count));
        self.adapt_tries(busy_count + outcomes.len(), rows.len());
        self.add_states(&rows[busy_count..], outcomes, LockWait::No, true, run).await
    }

    /// Sets the size of the next request: twice the number of rows that the last one has got an answer for.
    fn adapt_tries(&mut self, answered: usize, tried: usize) {
        let used = if answered == tried { self.tried_max } else { answered };
        self.tried_max = (2 * used).clamp(TRIED_ROWS_MIN, limit::SCAN_ROWS_MAX);
    }

    /// Adds a state for each outcome. Only the last one can lead to another key, which may be busy.
    async fn add_states(
        &mut self,
        rows: &[WantedRow<'_>],
        outcomes: Vec<LockOutcome>,
        wait: LockWait,
        skips: bool,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        for (row, outcome) in rows.iter().zip(outcomes) {
            self.known.push_back(match outcome {
                LockOutcome::Locked(Some(found)) if found.has_version(row.version) => {
                    RowState::Same
                }
                outcome => match Box::pin(followed(row, outcome, wait, run)).await {
                    Err(error) if skips && error.state == sqlstate::LOCK_NOT_AVAILABLE => {
                        RowState::Busy
                    }
                    state => state?,
                },
            });
        }
        Ok(())
    }

    /// Passes over the next rows.
    pub(crate) fn skip(&mut self, count: usize) {
        self.known.drain(..count.min(self.known.len()));
    }

    /// Locks all rows. Returns whether none of them has changed.
    pub(crate) async fn lock_all<'a>(
        rows: impl Iterator<Item = WantedRow<'a>>,
        run: &PlanState,
    ) -> Result<bool, SqlError> {
        let rows = Vec::from_iter(rows);
        let mut locker = Self::default();
        let mut is_same = true;
        for at in 0..rows.len() {
            let state =
                locker.next(rows[at..].iter().cloned(), run.context.facts.wait, false, run).await?;
            is_same &= matches!(state, RowState::Same);
        }
        Ok(is_same)
    }
}

fn key_locks(rows: &[WantedRow<'_>], run: &PlanState) -> Result<Vec<KeyLock>, SqlError> {
    let txn = &run.context.open.txn;
    rows.iter().map(|row| row.key_lock(row.key.clone(), txn.row_target(row.lock), run)).collect()
}

/// Returns the state of a row that another transaction has changed. Follows the row to its new key, and locks that.
pub(crate) async fn followed(
    row: &WantedRow<'_>,
    mut outcome: LockOutcome,
    wait: LockWait,
    run: &PlanState,
) -> Result<RowState, SqlError> {
    let open = &run.context.open;
    let is_fixed = open.isolation == Isolation::RepeatableRead;
    let updated =
        || SqlError::serialization("A row changed after the snapshot of the transaction.");
    for hop in 0..LOOKS_MAX {
        match outcome {
            LockOutcome::Locked(Some(found)) => {
                // The leader reports a change that conflicts with KEY SHARE as a move.
                let is_tolerated = hop == 0
                    && row.lock.mode == LockMode::KeyShared
                    && open.isolation != Isolation::Serializable;
                if is_tolerated {
                    return Ok(RowState::Same);
                } else if is_fixed {
                    return Err(updated());
                }
                return decoded(row.access, found, run.command, &run.context)
                    .await
                    .map(RowState::Changed);
            }
            LockOutcome::Deleted if is_fixed && !row.lock.only_reads => {
                return Err(SqlError::new(
                    sqlstate::SERIALIZATION_FAILURE,
                    "could not serialize access due to concurrent delete",
                ));
            }
            _ if is_fixed => return Err(updated()),
            // The statement reads its rows again.
            _ if open.isolation == Isolation::Serializable => return Ok(RowState::Gone),
            LockOutcome::Deleted => return Ok(RowState::Gone),
            LockOutcome::Locked(None) | LockOutcome::Unlocked(_) if hop == 0 => {
                return Ok(RowState::Gone);
            }
            LockOutcome::Moved(key, _) if key.0.is_empty() => return Err(left_partition()),
            LockOutcome::Moved(key, at) => {
                let only_reads = row.lock.only_reads;
                let target = LockTarget::Row { only_reads, is_fixed, reports_exclusive: false };
                let lock = row.key_lock(key, target, run)?;
                let scope = LockScope { command: run.command, since: Some(at), wait };
                let outcomes = open.txn.lock_in_order(&[lock], scope).await;
                let failed = |failure| row.failure(failure, wait, run);
                outcome = outcomes.map_err(failed)?.pop().unwrap_or(LockOutcome::Outdated);
            }
            // A spilled transaction may have moved the row once more, in another batch.
            LockOutcome::Locked(None) | LockOutcome::Unlocked(_) | LockOutcome::Outdated => {
                return Err(TxnError::Serialization(
                    "the versions of a changed row cannot be followed",
                )
                .into());
            }
        }
    }
    Err(changed_too_often())
}

/// Makes the locks of rows exclusive, because their keys change or they are deleted.
pub(crate) async fn make_exclusive(
    access: &Rc<TableAccess>,
    keys: Vec<Key>,
    run: &PlanState,
) -> Result<(), SqlError> {
    let lock = RowLockMode::to_write(LockMode::Exclusive);
    let txn = &run.context.open.txn;
    let weak = keys.into_iter().filter(|key| txn.held_mode(key) != LockMode::Exclusive);
    let key_lock = |key: Key| {
        WantedRow { access, key: key.clone(), version: None, lock }.key_lock(
            key,
            LockTarget::Key,
            run,
        )
    };
    let locks = weak.map(key_lock).collect::<Result<Vec<_>, _>>()?;
    let scope = LockScope { command: run.command, since: None, wait: run.context.facts.wait };
    let mut rest = &locks[..];
    while !rest.is_empty() {
        let outcomes = txn.lock_in_order(rest, scope).await;
        rest = &rest[outcomes.map_err(|failure| run.context.write_error(failure))?.len()..];
    }
    Ok(())
}

/// Chooses the mode in which a change locks a row. Only a change of a key excludes FOR KEY SHARE.
pub(crate) struct ChangeMode<'a> {
    /// The mode if no key changes.
    pub(crate) weakest: LockMode,
    /// The assignments whose values decide whether a key changes.
    keys: Vec<&'a (usize, Expr)>,
    /// All assignments, if the new row is checked before a wait for the old one.
    checked: Option<&'a [(usize, Expr)]>,
}

impl<'a> ChangeMode<'a> {
    pub(crate) const DELETE: Self =
        Self { weakest: LockMode::Exclusive, keys: Vec::new(), checked: None };

    /// Returns the rule of an UPDATE. `columns` are those whose change needs an exclusive lock.
    pub(crate) fn of_update(
        table: &TableDescriptor,
        assignments: &'a [(usize, Expr)],
        columns: &[usize],
    ) -> Self {
        let keys = Vec::from_iter(assignments.iter().filter(|(at, _)| columns.contains(at)));
        // A trigger runs after the lock, and a volatile value is computed only once.
        let bits = [TriggerKind::BEFORE, TriggerKind::UPDATE, TriggerKind::ROW];
        let is_before = |kind: TriggerKind| bits.into_iter().all(|bit| kind.has(bit));
        let has_trigger = table.triggers.iter().any(|trigger| is_before(trigger.kind));
        if keys.iter().any(|(_, value)| has_trigger || value.is_volatile()) {
            return Self::DELETE;
        }
        let is_checked = (!table.checks.is_empty() || table.parent.is_some())
            && !has_trigger
            && !assignments.iter().any(|(_, value)| value.is_volatile());
        Self { weakest: LockMode::NoKeyExclusive, keys, checked: is_checked.then_some(assignments) }
    }

    /// Whether the statement tries a lock first, and calls [`Self::check`] if the row is busy or has changed.
    pub(crate) fn checks_first(&self) -> bool {
        self.checked.is_some()
    }

    /// Checks the new row that the version of the snapshot gives. The assignments read `wide`.
    pub(crate) async fn check(
        &self,
        access: &Rc<TableAccess>,
        old: &OldRow,
        wide: &[Datum],
        run: &PlanState,
    ) -> Result<(), SqlError> {
        let context = &run.context;
        let stored = holder(access, &old.key, context)?;
        // A partition or a child table can have its own triggers and columns.
        let is_other = stored.descriptor.id != access.descriptor.id
            && (!stored.descriptor.triggers.is_empty() || access.descriptor.routing().is_none());
        let Some(assignments) = self.checked.filter(|_| !is_other) else { return Ok(()) };
        let mut new = old.values.clone();
        run.assign(assignments, wide, &mut new).await?;
        let given = Vec::from_iter(assignments.iter().map(|(at, _)| *at));
        constraints::compute(access, context, &mut new, Some((&old.values, &given))).await?;
        TableWriter::for_changes(context, Rc::clone(access)).check(privilege::UPDATE, &new).await
    }

    /// Whether all rows get the weakest mode.
    pub(crate) fn is_constant(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns the mode for a row. The assignments read `wide`.
    pub(crate) async fn of_row(
        &self,
        old: &OldRow,
        wide: &[Datum],
        run: &PlanState,
    ) -> Result<LockMode, SqlError> {
        for (at, value) in &self.keys {
            if run.evaluator().value(value, wide).await? != old.values[*at] {
                return Ok(LockMode::Exclusive);
            }
        }
        Ok(self.weakest)
    }
}

/// Returns the error for a lock whose row has moved to another partition. PostgreSQL gives it too, so the statement is not repeated.
pub(crate) fn left_partition() -> SqlError {
    let message =
        "tuple to be locked was already moved to another partition due to concurrent update";
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with(|fields| fields.is_raised = true)
}
