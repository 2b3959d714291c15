//! Finds and locks the rows that UPDATE and DELETE change.
//!
//! The statement reads its candidates from its snapshot, and locks them in their order. So it waits only for rows that
//! satisfy all conditions. At READ COMMITTED a row that has changed is evaluated again by itself, with its newest version.
//! SERIALIZABLE needs one snapshot, so it reads a portion of rows again at a later timestamp, before it writes one of them.
//!
//! See `docs/decisions/1301-one-rule-for-locks.md`.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use crate::build::build;
use crate::operator::BoxOperator;
use crate::point;
use crate::recheck::Rechecker;
use crate::row_id::{LOOKS_MAX, OldRow, changed_too_often, named_row};
use crate::row_locks::{ChangeMode, RowLocker, RowState, WantedRow, followed};
use crate::run::{BATCH_BYTES_MAX, BATCH_ROWS, PlanState, row_bytes};
use crate::scan::Scanner;
use crate::subquery::Subqueries;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::Route;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::ordered_locks::{LockOutcome, LockScope};
use shardforge_kv::txn::types::{Isolation, LockWait, RowLockMode};
use shardforge_planner::plan::{ChangeSource, JoinSource, ModifySource};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// A row, and the same row extended by the values of the statement's subqueries. If it was found with a join, this is
/// the row of the join.
pub(crate) type WideRow = (OldRow, Row);

/// Estimated memory of a key in a set, beyond its content, in bytes.
pub(crate) const SET_ENTRY_BYTES: usize = 48;

/// Finds and locks the rows to change, in one portion or in several.
pub(crate) struct RowFinder<'a> {
    source: &'a ChangeSource,
    access: &'a Rc<TableAccess>,
    mode: &'a ChangeMode<'a>,
    /// `None` before the first call, and for a statement that locks one key at once.
    search: Option<Box<Search<'a>>>,
    has_begun: bool,
}

impl<'a> RowFinder<'a> {
    pub(crate) fn new(
        source: &'a ChangeSource,
        access: &'a Rc<TableAccess>,
        mode: &'a ChangeMode<'a>,
    ) -> Self {
        Self { source, access, mode, search: None, has_begun: false }
    }

    /// Returns the next locked rows, or `None` at the end. It waits for a lock only before the first of them.
    pub(crate) async fn next(&mut self, run: &PlanState) -> Result<Option<Vec<WideRow>>, SqlError> {
        if !std::mem::replace(&mut self.has_begun, true) {
            if let ChangeSource::Scan(source) = self.source
                && let Some(key) = point::key_of(&source.scan)
                && locks_while_reading(source, run)
                && !self.may_be_replaced(run)
                && (self.mode.is_constant()
                    || run.context.open.isolation == Isolation::Serializable)
                && let Some(rows) = self.lock_one(source, key, run).await?
            {
                return Ok(Some(rows));
            }
            self.search = Some(Box::new(Search::new(self.source, self.access, self.mode)));
        }
        match &mut self.search {
            Some(search) => Box::pin(search.next(run)).await,
            None => Ok(None),
        }
    }

    /// Whether another part of the statement may have changed the row under a weaker lock.
    fn may_be_replaced(&self, run: &PlanState) -> bool {
        self.mode.weakest == LockMode::Exclusive
            && run.context.nesting.replaced.borrow().as_ref().is_some_and(|replaced| {
                let Span { start, end } = self.access.span(IndexId(0));
                replaced.range(start..end).next().is_some()
            })
    }

    /// Reads and locks the row with a primary key in one request. Returns `None` if its new values must be checked first.
    async fn lock_one(
        &self,
        source: &ModifySource,
        key: &[Expr],
        run: &PlanState,
    ) -> Result<Option<Vec<WideRow>>, SqlError> {
        let values = run.values(key, &[]).await?;
        if values.iter().any(Datum::is_null) {
            return Ok(Some(Vec::new()));
        }
        let (key, Route::Hash(hash)) = self.access.point(&values) else {
            return Err(SqlError::new(
                sqlstate::INTERNAL_ERROR,
                "a key without its sharding columns",
            ));
        };
        let lock = RowLockMode::to_write(self.mode.weakest);
        let only_tries = checks_first(self.mode, run);
        let wait = if only_tries { LockWait::No } else { run.context.facts.wait };
        let scope = LockScope { command: run.command, since: None, wait };
        let subqueries = &mut Subqueries::new(&source.subqueries);
        let txn = &run.context.open.txn;
        let rows = match txn.lock_one(self.access.rows(), (key, hash), lock, scope).await {
            Ok(LockOutcome::Locked(found) | LockOutcome::Unlocked(found)) => {
                point::matching_row(&source.scan, self.access, run, found, true).await?
            }
            Ok(_) | Err(TxnError::LockTimeout) if only_tries => return Ok(None),
            outcome => {
                let key = self.access.point(&values).0;
                let row = WantedRow { access: self.access, key, version: None, lock };
                let state = Box::pin(followed(&row, outcome?, wait, run)).await?;
                let key = state.new_key().cloned();
                let row = Box::pin(rescanned(source, subqueries, state, run)).await?;
                Box::pin(txn.leave_unchanged(Vec::from_iter(key.filter(|_| row.is_none())))).await;
                return Ok(Some(Vec::from_iter(row)));
            }
        };
        let mut out = Vec::with_capacity(1);
        for row in rows {
            out.extend(widened(source, subqueries, row, run).await?);
        }
        Ok(Some(out))
    }
}

/// Whether a row is checked before a wait. SERIALIZABLE may read it again at a later timestamp.
fn checks_first(mode: &ChangeMode<'_>, run: &PlanState) -> bool {
    mode.checks_first() && run.context.open.isolation != Isolation::Serializable
}

/// Whether the scan locks the rows that it reads. For a repeated SERIALIZABLE statement this prevents further conflicts.
fn locks_while_reading(source: &ModifySource, run: &PlanState) -> bool {
    let open = &run.context.open;
    let is_repeated =
        0 < open.replays && open.is_autocommit() && open.isolation == Isolation::Serializable;
    source.subqueries.iter().all(|subquery| subquery.slot.is_none())
        && (source.scan.filter.is_none() && source.filter.is_none() || is_repeated)
}

/// Appends the values of the subqueries to a row. Returns `None` if it fails the condition that reads them.
async fn widened(
    source: &ModifySource,
    subqueries: &mut Subqueries,
    row: OldRow,
    run: &PlanState,
) -> Result<Option<WideRow>, SqlError> {
    let mut wide = row.values.clone();
    subqueries.append(&mut wide, run).await?;
    Ok(run.passes(source.filter.as_ref(), &wide).await?.then_some((row, wide)))
}

/// Evaluates all conditions for the newest version of a row.
async fn rescanned(
    source: &ModifySource,
    subqueries: &mut Subqueries,
    state: RowState,
    run: &PlanState,
) -> Result<Option<WideRow>, SqlError> {
    match state {
        RowState::Changed(row) if run.passes(source.condition.as_ref(), &row.values).await? => {
            widened(source, subqueries, row, run).await
        }
        _ => Ok(None), // deleted, or it fails the condition
    }
}

/// Returns the row of the table in a row of its join, or `None` if an outer join has left it out.
pub(crate) fn target_of(source: &JoinSource, wide: &[Datum]) -> Option<OldRow> {
    let end = source.first + source.table.columns.len();
    Some(OldRow { values: wide[source.first..end].to_vec(), ..named_row(wide.get(end)?)? })
}

fn wanted_rows<'a>(
    access: &'a Rc<TableAccess>,
    rows: &'a VecDeque<WideRow>,
    locks: &'a VecDeque<RowLockMode>,
) -> impl Iterator<Item = WantedRow<'a>> {
    rows.iter().zip(locks).map(|((row, _), lock)| WantedRow::new(access, row, *lock))
}

/// The source of the candidates.
enum Input {
    Start,
    /// A scan, and the rows that it has returned and that are not evaluated yet.
    Scan(Box<Scanner>, std::vec::IntoIter<OldRow>),
    Join(BoxOperator),
    End,
}

/// The state of a statement that reads its candidates before it locks them.
struct Search<'a> {
    source: &'a ChangeSource,
    access: &'a Rc<TableAccess>,
    mode: &'a ChangeMode<'a>,
    input: Input,
    subqueries: Subqueries,
    /// Rows that satisfy the conditions in the snapshot.
    candidates: VecDeque<WideRow>,
    /// The lock of each of them.
    locks: VecDeque<RowLockMode>,
    locker: RowLocker,
    rechecker: Rechecker,
    /// The rows of the table that a join has returned for a change.
    used: BTreeSet<Key>,
    /// The locked rows whose newest versions fail the conditions.
    unmatched: Vec<Key>,
}

impl<'a> Search<'a> {
    fn new(
        source: &'a ChangeSource,
        access: &'a Rc<TableAccess>,
        mode: &'a ChangeMode<'a>,
    ) -> Self {
        let (subqueries, candidates, locks, locker, rechecker, used) = Default::default();
        Self {
            source,
            access,
            mode,
            input: Input::Start,
            subqueries,
            candidates,
            locks,
            locker,
            rechecker,
            used,
            unmatched: Vec::new(),
        }
    }

    /// As [`RowFinder::next`].
    async fn next(&mut self, run: &PlanState) -> Result<Option<Vec<WideRow>>, SqlError> {
        let is_serializable = run.context.open.isolation == Isolation::Serializable;
        let is_single = self.goes_row_by_row(run);
        if self.candidates.is_empty() {
            // The caller has written all earlier rows. Another row of a join may have changed one of these.
            if !self.unmatched.is_empty() {
                Box::pin(run.context.open.txn.leave_unchanged(std::mem::take(&mut self.unmatched)))
                    .await;
            }
            if matches!(self.input, Input::End) {
                return Ok(None);
            }
            if is_serializable && !is_single {
                return Box::pin(self.next_portion(run)).await.map(Some);
            }
            // A scan that locks must not read beyond a row that it could not lock.
            let count =
                if is_single || self.scan_lock(run) != RowLockMode::NONE { 1 } else { BATCH_ROWS };
            self.read(count, BATCH_BYTES_MAX, run).await?;
        }

        let mut out = Vec::with_capacity(self.candidates.len());
        while !self.candidates.is_empty() && (out.is_empty() || self.locker.is_ready()) {
            if checks_first(self.mode, run) {
                let wanted = wanted_rows(self.access, &self.candidates, &self.locks);
                let is_free = self.locker.try_next(wanted, run).await;
                let (row, wide) = &self.candidates[0];
                if !matches!(is_free, Ok(true)) && !self.used.contains(&row.key) {
                    Box::pin(self.mode.check(self.access, row, wide, run)).await?;
                }
                is_free?;
            }
            let wanted = wanted_rows(self.access, &self.candidates, &self.locks);
            let state = self.locker.next(wanted, run.context.facts.wait, false, run).await?;
            let Some((candidate, _)) = self.candidates.pop_front().zip(self.locks.pop_front())
            else {
                break;
            };
            if self.used.contains(&candidate.0.key) {
                continue;
            }
            let key = candidate.0.key.clone();
            let row = match state {
                RowState::Same => Some(candidate),
                // The routines have run for this row, so it cannot be read again.
                _ if is_serializable => {
                    return Err(
                        TxnError::Serialization("a row changed before it was locked").into()
                    );
                }
                state => Box::pin(self.rechecked(&candidate.1, state, run)).await?,
            };
            if row.is_some() {
                self.note_used(key, run)?;
            }
            out.extend(row);
        }
        Ok(Some(out))
    }

    /// Records that a row is changed. Only a join can return it again.
    fn note_used(&mut self, key: Key, run: &PlanState) -> Result<bool, SqlError> {
        if matches!(self.source, ChangeSource::Scan(_)) {
            return Ok(true);
        }
        run.context.charge(key.0.len() + SET_ENTRY_BYTES)?;
        Ok(self.used.insert(key))
    }

    /// Evaluates a candidate again whose row has changed or is gone.
    async fn rechecked(
        &mut self,
        wide: &[Datum],
        state: RowState,
        run: &PlanState,
    ) -> Result<Option<WideRow>, SqlError> {
        let key = state.new_key().cloned();
        let row = match self.source {
            ChangeSource::Scan(source) => {
                rescanned(source, &mut self.subqueries, state, run).await?
            }
            ChangeSource::Join(source) => {
                let recheck = source.recheck.as_deref();
                let wide = self.rechecker.rows(recheck, wide, &[state], run).await?.pop();
                wide.and_then(|wide| Some((target_of(source, &wide)?, wide)))
            }
        };
        self.unmatched.extend(key.filter(|_| row.is_none()));
        Ok(row)
    }

    /// Whether the conditions or subqueries may call VOLATILE routines, which see the changes of the earlier rows.
    fn goes_row_by_row(&self, run: &PlanState) -> bool {
        let ChangeSource::Scan(source) = self.source else { return false };
        let mut conditions = source.scan.filter.iter().chain(&source.filter);
        run.context.nesting.goes_row_by_row.get()
            && (!source.subqueries.is_empty() || conditions.any(Expr::is_volatile))
    }

    /// Returns the lock that the scan tries while it reads.
    fn scan_lock(&self, run: &PlanState) -> RowLockMode {
        match self.source {
            ChangeSource::Scan(source)
                if locks_while_reading(source, run)
                    && self.mode.is_constant()
                    && !self.goes_row_by_row(run) =>
            {
                RowLockMode::to_write(self.mode.weakest)
            }
            ChangeSource::Scan(_) | ChangeSource::Join(_) => RowLockMode::NONE,
        }
    }

    /// Reads until there are `count` candidates or they have `bytes_max`, or to the end.
    async fn read(
        &mut self,
        count: usize,
        bytes_max: usize,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        let is_single = self.goes_row_by_row(run);
        let mut bytes = 0;
        while self.candidates.len() < count && bytes < bytes_max {
            let known = self.candidates.len();
            match (&mut self.input, self.source) {
                (Input::Start, _) => self.input = self.begin(run).await?,
                (Input::Scan(scanner, rows), _) if rows.len() == 0 => {
                    match scanner.next(run).await? {
                        Some(next) => *rows = next.into_iter(),
                        None => self.input = Input::End,
                    }
                }
                (Input::Scan(_, rows), ChangeSource::Scan(source)) => {
                    for row in rows.take(if is_single { 1 } else { usize::MAX }) {
                        self.candidates
                            .extend(widened(source, &mut self.subqueries, row, run).await?);
                    }
                }
                (Input::Join(join), ChangeSource::Join(source)) => match join.pull(run).await? {
                    Some(rows) => {
                        run.context.tick(rows.len()).await;
                        self.candidates.extend(
                            rows.into_iter()
                                .filter_map(|wide| Some((target_of(source, &wide)?, wide))),
                        );
                    }
                    None => self.input = Input::End,
                },
                _ => break,
            }
            if run.context.nesting.has_parts() {
                Box::pin(self.follow_parts(known, run)).await?;
            }
            for (row, wide) in self.candidates.range(known..) {
                bytes += row_bytes(wide);
                self.locks
                    .push_back(RowLockMode::to_write(self.mode.of_row(row, wide, run).await?));
            }
            if bytes_max == usize::MAX {
                shardforge_base::budget::check_memory(2 * bytes)?;
            }
        }
        Ok(())
    }

    /// Compares the candidates from `first` on with the writes of the other parts of a statement with changes in WITH.
    async fn follow_parts(&mut self, first: usize, run: &PlanState) -> Result<(), SqlError> {
        let context = &run.context;
        let mut new = self.candidates.split_off(first);
        // A changed row is skipped, so it needs no stronger lock.
        if let Some(replaced) = &*context.nesting.replaced.borrow() {
            new.retain(|(row, _)| !replaced.contains(&row.key));
        }
        // An insert of the key of a candidate is a duplicate.
        if new.iter().any(|(row, _)| context.open.txn.has_buffered(&row.key)) {
            let checked = context.open.txn.check_buffered_inserts().await;
            checked.map_err(|failure| context.write_error(failure))?;
        }
        self.candidates.append(&mut new);
        Ok(())
    }

    /// Starts the scan or the join. The row of a single key is read at once.
    async fn begin(&mut self, run: &PlanState) -> Result<Input, SqlError> {
        let source = match self.source {
            ChangeSource::Scan(source) => source,
            ChangeSource::Join(source) => return Ok(Input::Join(build(&source.plan))),
        };
        self.subqueries = Subqueries::new(&source.subqueries);
        self.subqueries.begin(run).await?;
        let Some(key) = point::key_of(&source.scan) else {
            let scanner = Scanner::new(&source.scan, self.access, run).await?.whole_rows();
            return Ok(Input::Scan(
                Box::new(scanner.locking(self.scan_lock(run))),
                Default::default(),
            ));
        };
        let values = run.values(key, &[]).await?;
        if locks_while_reading(source, run) && !values.iter().any(Datum::is_null) {
            return self.try_key(source, &values, run).await.map(|()| Input::End);
        }
        for row in point::fetch(&source.scan, self.access, run, &values, true).await? {
            self.candidates.extend(widened(source, &mut self.subqueries, row, run).await?);
        }
        Ok(Input::End)
    }

    /// Reads the row with a primary key, for an UPDATE that assigns a key. Most leave its value as it is, so the read tries
    /// the weaker lock. That lock is given back if the statement has to wait for the stronger one.
    async fn try_key(
        &mut self,
        source: &ModifySource,
        values: &[Datum],
        run: &PlanState,
    ) -> Result<(), SqlError> {
        let txn = &run.context.open.txn;
        let keys = self.access.routed(vec![self.access.point(values).0])?;
        let held = txn.held_mode(&keys[0].0);
        let lock = RowLockMode::to_write(self.mode.weakest);
        let found =
            txn.read_and_lock(self.access.rows(), &keys, lock, run.command).await?.pop().flatten();
        for row in point::matching_row(&source.scan, self.access, run, found, true).await? {
            let Some((row, wide)) = widened(source, &mut self.subqueries, row, run).await? else {
                continue;
            };
            let lock = RowLockMode::to_write(self.mode.of_row(&row, &wide, run).await?);
            let wanted = std::iter::once(WantedRow::new(self.access, &row, lock));
            if lock.mode == LockMode::Exclusive
                && matches!(
                    RowLocker::default().next(wanted, LockWait::No, true, run).await?,
                    RowState::Busy
                )
            {
                txn.unlock(vec![(row.key.clone(), held)]).await;
            }
            self.candidates.push_back((row, wide));
        }
        Ok(())
    }

    /// Reads and locks a portion of rows at SERIALIZABLE. If one has changed, reads it again at a later timestamp.
    /// A portion has about as many rows as fit into a write buffer. With a join or a subquery it has all rows.
    async fn next_portion(&mut self, run: &PlanState) -> Result<Vec<WideRow>, SqlError> {
        let txn = &run.context.open.txn;
        let is_plain =
            matches!(self.source, ChangeSource::Scan(source) if source.subqueries.is_empty());
        let bytes_max = if is_plain {
            run.context.services.source.spill_bytes().div_ceil(4)
        } else {
            usize::MAX
        };
        let start = match &self.input {
            Input::Scan(scanner, _) => Some(scanner.clone()),
            _ => None, // the first portion
        };
        for _ in 0..LOOKS_MAX {
            let look = run.begin_look();
            self.read(usize::MAX, bytes_max, run).await?;
            let wanted = wanted_rows(self.access, &self.candidates, &self.locks);
            if RowLocker::lock_all(wanted, run).await? {
                if start.is_some() && matches!(self.input, Input::End) {
                    txn.check_reads().await?;
                }
                self.locks.clear();
                let mut out = Vec::with_capacity(self.candidates.len());
                for row in std::mem::take(&mut self.candidates) {
                    if self.note_used(row.0.key.clone(), run)? {
                        out.push(row);
                    }
                }
                return Ok(out);
            }
            self.candidates.clear();
            self.locks.clear();
            self.input = start
                .clone()
                .map_or(Input::Start, |scanner| Input::Scan(scanner, Default::default()));
            match start {
                // A check of all earlier portions for each changed one would take quadratic time.
                Some(_) => txn.look_again_unchecked(look.reads).await?,
                None if is_plain => {
                    txn.look_again(look.reads).await.map(|()| txn.move_command(run.command))?
                }
                None => run.look_again(look).await?,
            }
        }
        Err(changed_too_often())
    }
}
