//! Finds and locks the rows that UPDATE and DELETE change.
//!
//! Only rows that satisfy all conditions are locked, so a statement does not wait for rows that it does not change.
//! If a row has changed before it was locked, it is evaluated again. At READ COMMITTED this uses the newest version,
//! as in PostgreSQL. At SERIALIZABLE, and if the rows are found with a join, all rows are read again at a later
//! timestamp. If a row has got another primary key, all rows are read again at READ COMMITTED, too. A statement that has
//! written already cannot do so. It fails, and the session repeats it if it can.
//!
//! A statement without joins and subqueries gets its rows in portions, so its memory does not depend on their number. If its
//! conditions or subqueries may call VOLATILE routines, it gets them one by one.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::build::build;
use crate::operator::collect;
use crate::point;
use crate::row_id::{LOOKS_MAX, OldRow, changed_too_often, named_row};
use crate::run::{PlanState, ReadCheckpoint, row_bytes};
use crate::scan::Scanner;
use crate::stored_row::decoded;
use crate::stored_row::lock_rows;
use crate::subquery::Subqueries;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{Isolation, Locking};
use shardforge_planner::plan::{Access, ChangeSource, JoinSource, ModifySource};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// A row, and the same row extended by the values of the statement's subqueries. If it was found with a join, this is
/// the row of the join.
pub(crate) type WideRow = (OldRow, Row);

/// Batches of a scan that locks rows whether or not they satisfy its conditions.
const LOCKING_BATCHES_MAX: usize = 64;

/// Finds and locks the rows to change, in one portion or in several.
pub(crate) struct RowFinder<'a> {
    source: &'a ChangeSource,
    access: &'a Rc<TableAccess>,
    lock: LockMode,
    progress: Progress,
}

enum Progress {
    Start,
    /// The scan behind the rows that were returned.
    Within(Box<Scanner>),
    Single(Box<Candidates>),
    End,
}

/// A scan whose rows are evaluated one by one.
struct Candidates {
    scanner: Scanner,
    rows: std::vec::IntoIter<OldRow>,
    subqueries: Subqueries,
}

impl<'a> RowFinder<'a> {
    pub(crate) fn new(
        source: &'a ChangeSource,
        access: &'a Rc<TableAccess>,
        lock: LockMode,
    ) -> Self {
        Self { source, access, lock, progress: Progress::Start }
    }

    /// Returns the next rows, or `None` at the end.
    pub(crate) async fn next(&mut self, run: &PlanState) -> Result<Option<Vec<WideRow>>, SqlError> {
        let rows = match (std::mem::replace(&mut self.progress, Progress::End), self.source) {
            (Progress::End, _) => return Ok(None),
            (Progress::Within(scanner), ChangeSource::Scan(source)) => {
                Box::pin(self.portion(source, Some(*scanner), run)).await
            }
            (Progress::Single(rest), ChangeSource::Scan(source)) => {
                Box::pin(self.single(source, Some(rest), run)).await
            }
            (_, ChangeSource::Scan(source)) if is_volatile(source, run) => {
                Box::pin(self.single(source, None, run)).await
            }
            (_, ChangeSource::Scan(source))
                if source.subqueries.is_empty()
                    && !matches!(source.scan.access, Access::Points { .. }) =>
            {
                Box::pin(self.portion(source, None, run)).await
            }
            _ => rows_to_change(self.source, self.access, self.lock, run).await,
        };
        rows.map(Some)
    }

    /// Finds and locks the next row. The routines have run for it, so it cannot be read again if it has changed.
    async fn single(
        &mut self,
        source: &ModifySource,
        rest: Option<Box<Candidates>>,
        run: &PlanState,
    ) -> Result<Vec<WideRow>, SqlError> {
        let mut rest = match rest {
            Some(rest) => rest,
            None => {
                let mut subqueries = Subqueries::new(&source.subqueries);
                subqueries.begin(run).await?;
                let scanner = Scanner::new(&source.scan, self.access, run).await?.whole_rows();
                Box::new(Candidates { scanner, rows: Default::default(), subqueries })
            }
        };
        if rest.rows.len() == 0 {
            let Some(rows) = rest.scanner.next(run).await? else { return Ok(Vec::new()) };
            rest.rows = rows.into_iter();
        }
        let rows =
            matching(source, &mut rest.subqueries, rest.rows.next().into_iter().collect(), run)
                .await?;
        let rows = locked(source, &mut rest.subqueries, rows, self.access, self.lock, run).await?;
        self.progress = Progress::Single(rest);
        rows.ok_or_else(|| TxnError::Serialization("a row changed before it was locked").into())
    }

    /// Reads and locks the rows behind `start`, or the first ones.
    async fn portion(
        &mut self,
        source: &ModifySource,
        start: Option<Scanner>,
        run: &PlanState,
    ) -> Result<Vec<WideRow>, SqlError> {
        let txn = &run.context.open.txn;
        let is_first = start.is_none();
        // A locking scan may fail in a way that repeats the statement. That is only possible before the first write.
        let locks_all = is_first && locks_while_reading(source, run);
        let start = match start {
            Some(scanner) => scanner,
            None => Scanner::new(&source.scan, self.access, run).await?.whole_rows(),
        };
        for _ in 0..LOOKS_MAX {
            let mark = txn.mark_reads();
            let look = run.begin_look();
            let mut scanner =
                start.clone().locking(if locks_all { self.lock } else { LockMode::None });
            let (rows, has_more) = read_portion(&mut scanner, locks_all, run).await?;
            let subqueries = &mut Subqueries::default();
            let rows = matching(source, subqueries, rows, run).await?;
            let rows = if locks_all {
                Some(rows)
            } else {
                locked(source, subqueries, rows, self.access, self.lock, run).await?
            };
            // `None` means that a row has changed before it was locked. The portion is then read again at a later timestamp, if possible.
            match rows {
                None if !is_first && is_read_committed(run) => return Err(TxnError::Changed.into()),
                None if is_first => {
                    check_repeatable(look, run)?;
                    txn.look_again(mark).await?;
                    txn.move_command(run.command);
                }
                // A check of all earlier portions for each changed one would take quadratic time.
                None => txn.look_again_unchecked(mark).await?,
                Some(rows) => {
                    if has_more {
                        self.progress = Progress::Within(Box::new(scanner));
                    } else if !is_first {
                        txn.check_reads().await?;
                    }
                    return Ok(rows);
                }
            }
        }
        Err(changed_too_often())
    }
}

/// Whether the conditions or subqueries may call VOLATILE routines.
fn is_volatile(source: &ModifySource, run: &PlanState) -> bool {
    let mut conditions = source.scan.filter.iter().chain(&source.filter);
    run.context.nesting.goes_row_by_row.get()
        && (!source.subqueries.is_empty() || conditions.any(Expr::is_volatile))
}

/// Reads about as many rows as fit into a write buffer. Also returns whether the scan may have more.
async fn read_portion(
    scanner: &mut Scanner,
    is_locking: bool,
    run: &PlanState,
) -> Result<(Vec<OldRow>, bool), SqlError> {
    let mut all = Vec::new();
    let mut bytes = 0;
    let mut batches = 0;
    while let Some(rows) = scanner.next(run).await? {
        bytes += rows.iter().map(|row| row_bytes(&row.values)).sum::<usize>();
        batches += usize::from(is_locking);
        all.extend(rows);
        if run.context.services.source.spill_bytes() / 4 <= bytes || LOCKING_BATCHES_MAX <= batches
        {
            return Ok((all, true));
        }
    }
    Ok((all, false))
}

/// Whether the scan locks all rows that it reads. For a repeated single statement this prevents further conflicts.
fn locks_while_reading(source: &ModifySource, run: &PlanState) -> bool {
    // A locking scan repeats the statement if a row has changed. A subquery could then choose other rows.
    (source.scan.filter.is_none()
        && source.filter.is_none()
        && source.subqueries.iter().all(|subquery| subquery.slot.is_none()))
        || (run.context.open.is_autocommit() && 0 < run.context.open.replays)
}

/// Finds and locks all rows to change.
async fn rows_to_change(
    source: &ChangeSource,
    access: &Rc<TableAccess>,
    lock: LockMode,
    run: &PlanState,
) -> Result<Vec<WideRow>, SqlError> {
    match source {
        ChangeSource::Scan(source) => scanned(source, access, lock, run).await,
        ChangeSource::Join(source) => Box::pin(joined(source, access, lock, run)).await,
    }
}

/// Finds and locks all rows of a scan that satisfy the conditions. Repeats the scan if a changed row cannot be evaluated again by itself.
async fn scanned(
    source: &ModifySource,
    access: &Rc<TableAccess>,
    lock: LockMode,
    run: &PlanState,
) -> Result<Vec<WideRow>, SqlError> {
    if locks_while_reading(source, run) {
        let subqueries = &mut Subqueries::new(&source.subqueries);
        subqueries.begin(run).await?;
        let rows = point::rows_of(&source.scan, access, run, lock).await?;
        return matching(source, subqueries, rows, run).await;
    }
    for _ in 0..LOOKS_MAX {
        let look = run.begin_look();
        let subqueries = &mut Subqueries::new(&source.subqueries);
        subqueries.begin(run).await?;
        let rows = point::rows_of(&source.scan, access, run, LockMode::None).await?;
        let rows = matching(source, subqueries, rows, run).await?;
        if let Some(rows) = locked(source, subqueries, rows, access, lock, run).await? {
            return Ok(rows);
        }
        check_repeatable(look, run)?;
        run.look_again(look).await?;
    }
    Err(changed_too_often())
}

/// Returns the rows that satisfy all conditions.
async fn matching(
    source: &ModifySource,
    subqueries: &mut Subqueries,
    rows: Vec<OldRow>,
    run: &PlanState,
) -> Result<Vec<WideRow>, SqlError> {
    let mut out = Vec::with_capacity(rows.len());
    for row in rows {
        let mut wide = row.values.clone();
        subqueries.append(&mut wide, run).await?;
        if run.passes(source.filter.as_ref(), &wide).await? {
            out.push((row, wide));
        }
    }
    Ok(out)
}

fn is_read_committed(run: &PlanState) -> bool {
    run.context.open.isolation == Isolation::ReadCommitted
}

/// Fails if a statement at READ COMMITTED has met a row with a new key, and cannot read its rows again.
fn check_repeatable(look: ReadCheckpoint, run: &PlanState) -> Result<(), TxnError> {
    if is_read_committed(run) && !run.can_look_again(look) {
        Err(TxnError::Changed)
    } else {
        Ok(())
    }
}

/// Locks rows. Returns `None` if one has changed and all rows must be read again.
async fn locked(
    source: &ModifySource,
    subqueries: &mut Subqueries,
    rows: Vec<WideRow>,
    access: &Rc<TableAccess>,
    lock: LockMode,
    run: &PlanState,
) -> Result<Option<Vec<WideRow>>, SqlError> {
    let open = &run.context.open;
    let mut out = Vec::with_capacity(rows.len());
    let mut changed = Vec::new();
    let mut rows = rows.into_iter().peekable();
    while rows.peek().is_some() {
        let batch: Vec<WideRow> = rows.by_ref().take(limit::SCAN_ROWS_MAX).collect();
        let keys = batch.iter().map(|(row, _)| row.key.clone()).collect();
        let locking = Locking { mode: lock, wait: run.context.facts.wait };
        let newest = lock_rows(access, keys, locking, run.command, &run.context).await?;
        for ((old, wide), found) in batch.into_iter().zip(newest) {
            match found {
                Some(found) if found.has_version(old.version) => out.push((old, wide)),
                _ if !is_read_committed(run) || open.txn.has_moved(&old.key) => return Ok(None),
                // At READ COMMITTED the newest version of a changed row is tested again, and a deleted row is skipped.
                Some(found) => {
                    let row = Box::pin(decoded(access, found, run.command, &run.context)).await?;
                    if run.passes(source.condition.as_ref(), &row.values).await? {
                        changed.push(row);
                    }
                }
                None => {}
            }
        }
    }
    out.extend(matching(source, subqueries, changed, run).await?);
    Ok(Some(out))
}

/// Finds rows with a join and locks them. If one of them has changed, the join runs again.
async fn joined(
    source: &JoinSource,
    access: &Rc<TableAccess>,
    lock: LockMode,
    run: &PlanState,
) -> Result<Vec<WideRow>, SqlError> {
    for _ in 0..LOOKS_MAX {
        let look = run.begin_look();
        let rows = collect(&mut build(&source.plan), run).await?;
        let rows = distinct(source, rows)?;
        if are_locked(&rows, access, lock, run).await? {
            return Ok(rows);
        }
        run.look_again(look).await?;
    }
    Err(changed_too_often())
}

/// Returns each row of the table once, with the first row of the join in which it occurs.
fn distinct(source: &JoinSource, rows: Vec<Row>) -> Result<Vec<WideRow>, SqlError> {
    let end = source.first + source.table.columns.len();
    let mut seen = BTreeSet::new();
    let mut out = Vec::new();
    for wide in rows {
        let Some(row) = wide.get(end).and_then(named_row) else {
            let message = "a row to change without its key";
            return Err(SqlError::new(sqlstate::INTERNAL_ERROR, message));
        };
        if seen.insert(row.key.clone()) {
            let values = wide[source.first..end].to_vec();
            out.push((OldRow { values, ..row }, wide));
        }
    }
    Ok(out)
}

/// Locks rows. Returns `false` if one of them has changed since it was read.
pub(crate) async fn are_locked(
    rows: &[WideRow],
    access: &Rc<TableAccess>,
    lock: LockMode,
    run: &PlanState,
) -> Result<bool, SqlError> {
    for batch in rows.chunks(limit::SCAN_ROWS_MAX) {
        let keys = batch.iter().map(|(row, _)| row.key.clone()).collect();
        let locking = Locking { mode: lock, wait: run.context.facts.wait };
        let newest = lock_rows(access, keys, locking, run.command, &run.context).await?;
        let mut pairs = batch.iter().zip(newest);
        if !pairs.all(|((old, _), found)| found.is_some_and(|found| found.has_version(old.version)))
        {
            return Ok(false);
        }
    }
    Ok(true)
}
