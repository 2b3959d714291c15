//! FOR UPDATE and FOR SHARE: locks the rows that a query returns, when they are asked for.
//!
//! The query reads its snapshot. Each of its rows contains the keys and versions of the table rows that it was made from.
//! These are locked in the order of the rows. At READ COMMITTED a row with a changed part is evaluated again by itself.
//! SERIALIZABLE needs one snapshot, so the query runs again at a later timestamp, unless it has returned a row.
//!
//! # Source
//!
//! PostgreSQL 18: `ExecLockRows`. See `docs/decisions/1301-one-rule-for-locks.md`.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use crate::build::{build, build_lazy};
use crate::limit::limits;
use crate::operator::{BoxOperator, Operator};
use crate::partition::access_in;
use crate::project::projection;
use crate::recheck::Rechecker;
use crate::row_id::{LOOKS_MAX, changed_too_often, named_row};
use crate::row_locks::{RowLocker, RowState, WantedRow};
use crate::run::{Pending, PlanState, bytes_of};
use crate::source::ScanOp;
use crate::stored_row::lock_rows;
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{
    CommandNumber, Isolation, LockWait, Locking, ReadMark, RowLockMode,
};
use shardforge_parser::ast::{LockStrength, LockWait as WaitClause};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::plan::{Access, PhysicalPlan, Recheck, RowLock, RowLockTarget};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// A table whose rows are locked.
struct Table {
    /// The column with the row ids.
    column: usize,
    access: Rc<TableAccess>,
    lock: RowLockMode,
    wait: LockWait,
    /// Whether a busy row is skipped.
    skips: bool,
}

impl Table {
    /// Returns the row of this table from which a row of the query was made, unless an outer join has left it out.
    fn wanted(&self, row: &[Datum]) -> Option<WantedRow<'_>> {
        let row = named_row(row.get(self.column)?)?;
        Some(WantedRow {
            access: &self.access,
            key: row.key,
            version: row.version,
            lock: self.lock,
        })
    }

    /// Whether the transaction has changed a locked row since the query began. PostgreSQL skips such a row.
    async fn has_own_change(&self, key: &Key, run: &PlanState) -> Result<bool, SqlError> {
        let locking = Locking { mode: self.lock.mode, wait: self.wait };
        let read = async |command| {
            let found =
                lock_rows(&self.access, vec![key.clone()], locking, command, &run.context).await?;
            Ok::<_, SqlError>(found.into_iter().flatten().next().map(|found| found.row))
        };
        Ok(read(run.command).await? != read(CommandNumber::NEWEST).await?)
    }
}

/// A run of the query.
struct Query {
    tables: Vec<Table>,
    input: BoxOperator,
    /// Rows of the query that are not locked yet.
    candidates: VecDeque<Row>,
    locker: RowLocker,
    rechecker: Rechecker,
    has_ended: bool,
    /// Whether a row has changed at SERIALIZABLE.
    is_outdated: bool,
    /// Whether it has skipped a busy row. It then expects further ones.
    has_skipped: bool,
}

impl Query {
    /// Locks and returns up to `count` rows. It waits for a lock only before the first of them.
    async fn next(
        &mut self,
        count: usize,
        recheck: Option<&Recheck>,
        run: &PlanState,
    ) -> Result<Vec<Row>, SqlError> {
        if self.candidates.is_empty() {
            let rows = self.input.pull(run).await?;
            self.has_ended = rows.is_none();
            self.candidates = rows.unwrap_or_default().into();
            run.context.tick(self.candidates.len()).await;
        }
        let mut out = Vec::new();
        while !self.candidates.is_empty()
            && out.len() < count
            && (out.is_empty() || self.locker.is_ready())
        {
            let states = self.lock_first(count - out.len(), run).await?;
            let Some((row, states)) = self.candidates.pop_front().zip(states) else { continue };
            let row = if states.iter().all(|state| matches!(state, RowState::Same)) {
                Some(row)
            } else {
                Box::pin(self.rechecker.rows(recheck, &row, &states, run)).await?.pop().map(
                    |mut new| {
                        new.resize(row.len(), Datum::Null);
                        new
                    },
                )
            };
            if let Some(row) = row
                && !self.has_own_change(&row, run).await?
            {
                out.push(row);
            }
        }
        Ok(out)
    }

    /// Locks the parts of the first candidate, and tries those of the next ones, up to `count` candidates in all.
    /// Returns the state of each part, or `None` if the candidate is dropped.
    async fn lock_first(
        &mut self,
        count: usize,
        run: &PlanState,
    ) -> Result<Option<Vec<RowState>>, SqlError> {
        let Self { tables, candidates, locker, is_outdated, has_skipped, .. } = self;
        let is_serializable = run.context.open.isolation == Isolation::Serializable;
        let is_uniform = tables
            .iter()
            .all(|table| (table.wait, table.skips) == (tables[0].wait, tables[0].skips));
        let first = &candidates[0];
        let mut states = Vec::with_capacity(tables.len());
        for (at, table) in tables.iter().enumerate() {
            if matches!(first[table.column], Datum::Null) {
                states.push(RowState::Same);
                continue;
            }
            if *has_skipped && tables.len() == 1 && !locker.is_ready() {
                let wanted = candidates.iter().filter_map(|row| table.wanted(row));
                Box::pin(locker.pass_busy(wanted, count, run)).await?;
            }
            let parts = candidates
                .iter()
                .take(count)
                .flat_map(|row| tables.iter().map(move |table| (table, row)));
            let wanted = parts.skip(at).filter_map(|(table, row)| table.wanted(row));
            match locker
                .next(
                    wanted.take(if is_uniform { usize::MAX } else { 1 }),
                    table.wait,
                    table.skips,
                    run,
                )
                .await?
            {
                RowState::Same => states.push(RowState::Same),
                RowState::Changed(_) | RowState::Gone if is_serializable => {
                    // The row counts, so that no more rows are locked than the next run needs.
                    *is_outdated = true;
                    states.push(RowState::Same);
                }
                state @ RowState::Changed(_) => states.push(state),
                state @ (RowState::Gone | RowState::Busy) => {
                    *has_skipped |= matches!(state, RowState::Busy);
                    locker.skip(
                        tables[at + 1..].iter().filter_map(|table| table.wanted(first)).count(),
                    );
                    return Ok(None);
                }
            }
        }
        Ok(Some(states))
    }

    async fn has_own_change(&self, row: &[Datum], run: &PlanState) -> Result<bool, SqlError> {
        let txn = &run.context.open.txn;
        for table in self.tables.iter().filter(|_| txn.has_writes()) {
            if let Some(part) =
                table.wanted(row).filter(|part| txn.may_have_written_since(run.command, &part.key))
                && Box::pin(table.has_own_change(&part.key, run)).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// A number of rows that a cursor passes to its operator.
pub(crate) type RowCount = Rc<Cell<usize>>;

pub(crate) struct LockOp {
    plan: Rc<PhysicalPlan>,
    tables: Vec<RowLockTarget>,
    recheck: Option<Rc<Recheck>>,
    limit: Option<Expr>,
    offset: Option<Expr>,
    /// If its consumer may stop after any row, the number of rows that it will still read for certain.
    demand: Option<RowCount>,
    query: Option<Query>,
    /// How many rows OFFSET still skips, and how many LIMIT still allows. `None` before the first batch.
    left: Option<(usize, usize)>,
    has_locked: bool,
}

impl LockOp {
    /// Creates the operator for a `Lock` node. With a `demand`, a batch has at most that many rows, or one.
    pub(crate) fn new(plan: &PhysicalPlan, demand: Option<RowCount>) -> Self {
        let PhysicalPlan::Lock { input: plan, tables, recheck, limit, offset } = plan.clone()
        else {
            unreachable!("only a lock has this operator")
        };
        Self {
            plan,
            tables,
            recheck,
            limit,
            offset,
            demand,
            query: None,
            left: None,
            has_locked: false,
        }
    }

    /// Starts the query. Fails with 25006 in a read-only transaction, also if there is no row to lock.
    fn begin(&self, run: &PlanState) -> Result<Query, SqlError> {
        let catalog = run.context.catalog()?;
        let table = |target: &RowLockTarget| {
            let (lock, wait) = lock_mode(target.lock, &target.table, run)?;
            let skips = target.lock.wait == WaitClause::SkipLocked;
            Ok(Table {
                column: target.column,
                access: access_in(&catalog, &target.table),
                lock,
                wait,
                skips,
            })
        };
        let tables = self.tables.iter().map(table).collect::<Result<Vec<_>, SqlError>>()?;
        let may_stop = self.demand.is_some() || self.limit.is_some();
        let input = match self.locking_scan(tables[0].lock, may_stop) {
            Some(scan) => scan,
            None if may_stop => build_lazy(&self.plan),
            None => build(&self.plan),
        };
        let (candidates, locker, rechecker) = Default::default();
        Ok(Query {
            tables,
            input,
            candidates,
            locker,
            rechecker,
            has_ended: false,
            is_outdated: false,
            has_skipped: false,
        })
    }

    /// Returns an input that tries the locks while it reads, if the query needs exactly the rows of a scan.
    fn locking_scan(&self, lock: RowLockMode, may_stop: bool) -> Option<BoxOperator> {
        let PhysicalPlan::Project { input, exprs } = &*self.plan else { return None };
        let PhysicalPlan::Scan(scan) = &**input else { return None };
        let is_one_row = matches!(&scan.access, Access::Points { keys, .. } if keys.len() == 1);
        let is_exact = scan.filter.is_none() && (is_one_row || !may_stop);
        let scan = || Box::new(ScanOp { scan: Rc::clone(scan), scanner: None, lock });
        is_exact.then(|| projection(scan(), exprs.clone()))
    }

    /// Returns the next locked rows, at most `count`. An empty result means the end.
    async fn rows(&mut self, count: usize, run: &PlanState) -> Result<Vec<Row>, SqlError> {
        let is_serializable = run.context.open.isolation == Isolation::Serializable;
        for _ in 0..LOOKS_MAX {
            let look = run.begin_look();
            let Some(query) = &mut self.query else { break };
            // SERIALIZABLE locks all rows that are asked for, so that it can still read them again.
            let mut out = Vec::new();
            while !query.has_ended && (out.is_empty() || is_serializable && out.len() < count) {
                let rows = query.next(count - out.len(), self.recheck.as_deref(), run).await?;
                if is_serializable {
                    run.context.charge(bytes_of(&rows))?;
                }
                out.extend(rows);
            }
            if !query.is_outdated {
                if is_serializable {
                    self.exempt_skipped(&out, look.reads, run)?;
                }
                self.has_locked = true;
                return Ok(out);
            } else if self.has_locked {
                return Err(TxnError::Serialization("a row changed before it was locked").into());
            }
            run.look_again(look).await?;
            self.query = Some(self.begin(run)?);
        }
        Err(changed_too_often())
    }

    /// Of a table with SKIP LOCKED, only the locked rows count as read. Otherwise each worker of a queue would conflict with all others.
    fn exempt_skipped(
        &self,
        rows: &[Row],
        since: ReadMark,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        let skipping =
            || self.tables.iter().filter(|table| table.lock.wait == WaitClause::SkipLocked);
        if skipping().next().is_some() {
            let catalog = run.context.catalog()?;
            let tables = skipping().flat_map(|table| catalog.partition_tree(&table.table));
            let mut tables: BTreeSet<_> = tables.map(|table| table.id).collect();
            // A subquery or a join that also reads the table keeps its guarantee.
            let mut open = Vec::from_iter(run.plan.ctes.iter().chain([&*self.plan]));
            while let Some(node) = open.pop() {
                open.extend(node.inputs());
                if let PhysicalPlan::Scan(scan) = node
                    && !scan.row_ids
                {
                    catalog
                        .partition_tree(&scan.table)
                        .for_each(|partition| _ = tables.remove(&partition.id));
                }
            }
            let ids = rows
                .iter()
                .flat_map(|row| self.tables.iter().filter_map(move |table| row.get(table.column)));
            let keys = ids.filter_map(named_row).map(|row| row.key);
            run.context.open.txn.narrow_reads(since, &tables, keys);
        }
        Ok(())
    }
}

impl Operator for LockOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let (skip, give) = match self.left {
                Some(left) => left,
                None => {
                    self.query = Some(self.begin(run)?);
                    limits(self.limit.as_ref(), self.offset.as_ref(), run).await?
                }
            };
            self.left = Some((skip, give));
            if give == 0 {
                return Ok(None);
            }
            let count = match &self.demand {
                _ if run.batch_rows() == 1 => 1,
                Some(demand) => demand.get().clamp(1, give),
                None => give,
            };
            let mut rows = self.rows(skip.saturating_add(count), run).await?;
            if rows.is_empty() {
                return Ok(None);
            }
            let skipped = rows.drain(..skip.min(rows.len())).len();
            self.left = Some((skip - skipped, give - rows.len()));
            Ok(Some(rows))
        })
    }
}

/// Returns the lock and the wait of a locking clause.
///
/// # Errors
///
/// 25006 in a read-only transaction, unless the table is temporary.
fn lock_mode(
    lock: RowLock,
    table: &TableDescriptor,
    run: &PlanState,
) -> Result<(RowLockMode, LockWait), SqlError> {
    let mode = match lock.strength {
        LockStrength::KeyShare => LockMode::KeyShared,
        LockStrength::Share => LockMode::Shared,
        LockStrength::NoKeyUpdate => LockMode::NoKeyExclusive,
        LockStrength::Update => LockMode::Exclusive,
    };
    if run.context.open.read_only.get() || run.context.open.txn.is_stale() {
        run.context
            .open
            .check_writable_in(&table.schema, &format!("SELECT {}", lock.strength.clause()))?;
    }
    let wait = match lock.wait {
        WaitClause::Wait => run.context.facts.wait,
        WaitClause::NoWait | WaitClause::SkipLocked => LockWait::No,
    };
    Ok((RowLockMode { mode, only_reads: true }, wait))
}
