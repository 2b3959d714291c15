//! FOR UPDATE and FOR SHARE: locks only the rows that a query returns.
//!
//! The query runs without locks. Each of its rows contains the keys and versions of the table rows that it was made
//! from. These are then locked. If one of them has changed, the query runs again at a later timestamp. No row is
//! returned before all rows are locked.
//!
//! # Source
//!
//! PostgreSQL 15: `ExecLockRows`. It evaluates only the changed row again, not the whole query.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::build::{build, build_lazy};
use crate::limit::limits;
use crate::operator::{BoxOperator, Operator};
use crate::row_id::{OldRow, lock_mode, named_row};
use crate::run::{Pending, PlanState, bytes_of};
use crate::stored_row::lock_rows;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{CommandNumber, Isolation, ReadMark};
use shardforge_parser::ast::LockWait as WaitClause;
use shardforge_planner::plan::{PhysicalPlan, RowLock, RowLockTarget};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// Maximum number of runs of a query while other transactions change its rows.
const RUNS_MAX: usize = 32;

/// A table whose rows are locked.
struct Table {
    /// The column with the row ids.
    column: usize,
    access: Rc<TableAccess>,
    lock: RowLock,
}

/// A row has changed before it was locked.
struct Changed;

pub(crate) struct LockOp {
    input: PhysicalPlan,
    tables: Vec<Table>,
    limit: Option<Expr>,
    offset: Option<Expr>,
    is_done: bool,
}

impl LockOp {
    /// Locks the rows of `input`.
    pub(crate) fn new(
        input: &PhysicalPlan,
        tables: &[RowLockTarget],
        limit: Option<Expr>,
        offset: Option<Expr>,
    ) -> Self {
        let tables = tables.iter().map(|table| Table {
            column: table.column,
            access: Rc::new(TableAccess::new(Rc::clone(&table.table))),
            lock: table.lock,
        });
        Self { input: input.clone(), tables: tables.collect(), limit, offset, is_done: false }
    }

    /// Returns `wanted` locked rows, including those that OFFSET skips.
    async fn rows(&self, wanted: usize, run: &PlanState) -> Result<Vec<Row>, SqlError> {
        for _ in 0..RUNS_MAX {
            let look = run.begin_look();
            if let Ok(rows) = self.run_once(wanted, run).await? {
                if run.context.open.isolation == Isolation::Serializable {
                    self.exempt_skipped(&rows, look.reads, run)?;
                }
                return Ok(rows);
            }
            run.look_again(look).await?;
        }
        Err(TxnError::Serialization("rows kept changing before they were locked").into())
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
            let tables =
                skipping().flat_map(|table| catalog.partition_tree(&table.access.descriptor));
            let mut tables: BTreeSet<_> = tables.map(|table| table.id).collect();
            // A subquery or a join that also reads the table keeps its guarantee.
            let mut open = Vec::from_iter(run.plan.ctes.iter().chain([&self.input]));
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

    /// Runs the query and locks up to `wanted` of its rows. After the inner error, the query must run again.
    async fn run_once(
        &self,
        wanted: usize,
        run: &PlanState,
    ) -> Result<Result<Vec<Row>, Changed>, SqlError> {
        let mut input: BoxOperator =
            if self.limit.is_some() { build_lazy(&self.input) } else { build(&self.input) };
        let mut out: Vec<Row> = Vec::new();
        while out.len() < wanted
            && let Some(rows) = input.pull(run).await?
        {
            run.context.tick(rows.len()).await;
            let mut rows = rows.into_iter();
            loop {
                let count = (wanted - out.len()).min(limit::SCAN_ROWS_MAX);
                let batch: Vec<Row> = rows.by_ref().take(count).collect();
                if batch.is_empty() {
                    break;
                }
                run.context.charge(bytes_of(&batch))?;
                match self.lock(batch, run).await? {
                    Ok(locked) => out.extend(locked),
                    Err(changed) => return Ok(Err(changed)),
                }
            }
        }
        Ok(Ok(out))
    }

    /// Locks the table rows of a batch. With SKIP LOCKED, rows locked by other transactions are removed from the
    /// batch.
    async fn lock(
        &self,
        mut rows: Vec<Row>,
        run: &PlanState,
    ) -> Result<Result<Vec<Row>, Changed>, SqlError> {
        for table in &self.tables {
            if table.lock.wait != WaitClause::SkipLocked {
                if table.lock_rows(&rows, run).await?.is_err() {
                    return Ok(Err(Changed));
                }
                continue;
            }
            let mut free = Vec::with_capacity(rows.len());
            for row in rows {
                match table.lock_rows(std::slice::from_ref(&row), run).await {
                    Ok(Ok(())) => free.push(row),
                    Ok(Err(changed)) => return Ok(Err(changed)),
                    Err(error) if error.state == sqlstate::LOCK_NOT_AVAILABLE => {}
                    Err(error) => return Err(error),
                }
            }
            rows = free;
        }
        for table in &self.tables {
            rows = table.without_own_changes(rows, run).await?;
        }
        Ok(Ok(rows))
    }
}

impl Table {
    /// Removes the locked rows that the transaction has changed since the query began, as PostgreSQL does.
    async fn without_own_changes(
        &self,
        rows: Vec<Row>,
        run: &PlanState,
    ) -> Result<Vec<Row>, SqlError> {
        let txn = &run.context.open.txn;
        let locking = lock_mode(self.lock, &self.access.descriptor, run)?;
        let mut kept = Vec::with_capacity(rows.len());
        for row in rows {
            if let Some(OldRow { key, .. }) = row.get(self.column).and_then(named_row)
                && txn.may_have_written_since(run.command, &key)
            {
                let read = async |command| {
                    let found =
                        lock_rows(&self.access, vec![key.clone()], locking, command, &run.context)
                            .await?;
                    Ok::<_, SqlError>(found.into_iter().flatten().next().map(|found| found.row))
                };
                if Box::pin(read(run.command)).await?
                    != Box::pin(read(CommandNumber::NEWEST)).await?
                {
                    continue;
                }
            }
            kept.push(row);
        }
        Ok(kept)
    }

    /// Locks this table's rows of a batch.
    async fn lock_rows(
        &self,
        rows: &[Row],
        run: &PlanState,
    ) -> Result<Result<(), Changed>, SqlError> {
        let named = rows.iter().filter_map(|row| row.get(self.column).and_then(named_row));
        let (versions, keys): (Vec<_>, Vec<_>) = named.map(|row| (row.version, row.key)).unzip();
        if keys.is_empty() {
            return Ok(Ok(()));
        }
        let locking = lock_mode(self.lock, &self.access.descriptor, run)?;
        let newest = lock_rows(&self.access, keys, locking, run.command, &run.context).await?;
        let is_same = newest
            .into_iter()
            .zip(versions)
            .all(|(found, version)| found.is_some_and(|found| found.has_version(version)));
        Ok(if is_same { Ok(()) } else { Err(Changed) })
    }
}

impl Operator for LockOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if std::mem::replace(&mut self.is_done, true) {
                return Ok(None);
            }
            for table in &self.tables {
                // This fails in a read-only transaction, also if there is no row to lock.
                lock_mode(table.lock, &table.access.descriptor, run)?;
            }
            let (skip, give) = limits(self.limit.as_ref(), self.offset.as_ref(), run).await?;
            if give == 0 {
                return Ok(None);
            }
            let mut rows = self.rows(skip.saturating_add(give), run).await?;
            rows.drain(..skip.min(rows.len()));
            Ok(Some(rows))
        })
    }
}
