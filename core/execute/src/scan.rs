//! Table scans: read rows by their keys, by ranges of an index, or all of them.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use crate::counted::RunMeter;
use crate::row_id::OldRow;
use crate::run::{BATCH_BYTES_MAX, PlanState, row_bytes};
use crate::scan_steps::{KeySteps, SkippedRange, Step, steps_of};
use partitions::PartitionScanners;
use shardforge_base::border::PanicSite;
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::Span;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::{limit, work};
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::keys::RoutedKey;
use shardforge_kv::txn::types::{Found, GetRequest, LockWait, RowLockMode, ScanRequest};
use shardforge_planner::catalog::counters::ScanCounters;
use shardforge_planner::optimize::read_cost;
use shardforge_planner::plan::{ScanMethod, TableScan};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::has_references;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

mod counting;
mod nearest;
pub(crate) mod partitions;
mod serial_groups;
mod spans;
mod values;

/// Size of the first batch of a scan that may end early.
const FIRST_BATCH: usize = 128;
/// Size of the first batch if some of the rows will be locked.
const FIRST_BATCH_TO_LOCK: usize = 8;

/// A batch of this size shows whether a filter removes most rows.
const SELECTIVE_ROWS_MIN: usize = 64;

/// A running scan.
#[derive(Clone, Debug)]
pub(crate) struct Scanner {
    access: Rc<TableAccess>,
    counters: Arc<ScanCounters>,
    filter: Option<Expr>,
    needed: Option<Vec<usize>>,
    /// Whether the other columns are decoded, too. Their large values stay references.
    is_whole: bool,
    /// The lock that it tries on the rows that it reads, without waiting.
    lock: RowLockMode,
    row_ids: bool,
    reverse: bool,
    left: Option<usize>,
    /// How many of the next rows are dropped, for OFFSET.
    dropped: usize,
    batch: usize,
    /// The factor from one batch to the next.
    growth: usize,
    /// Number of requested rows that did not exist or did not satisfy the filter.
    missed: usize,
    steps: VecDeque<Step>,
    /// For a partitioned table, the scans that do the work.
    partitions: Option<Box<PartitionScanners>>,
    /// The position of the index whose entries contain all needed values.
    covering: Option<usize>,
    /// Rows that were read and not decoded yet.
    undecoded: std::vec::IntoIter<Found>,
    /// The columns of the filter, once it has removed so many rows that the others are decoded only after it.
    filter_columns: Option<Vec<usize>>,
    /// The most spans that the next request reads together.
    spans_max: usize,
    /// Whether each row must be used before the filter gets the next one.
    is_one_by_one: bool,
    /// Whether it decodes arrays. They can take hundreds of times their stored size.
    has_arrays: bool,
    /// The number of stored rows that it has decoded.
    pub(crate) decoded: Cell<usize>,
    /// For EXPLAIN ANALYZE.
    meter: Option<Box<RunMeter>>,
}

impl Scanner {
    /// Starts a scan. Evaluates the values of its keys, ranges and limits.
    pub(crate) async fn new(
        scan: &TableScan,
        access: &Rc<TableAccess>,
        run: &PlanState,
    ) -> Result<Self, SqlError> {
        let (skip, give) = match &scan.limit {
            Some(limit) => super::limit::limits(Some(limit), scan.offset.as_ref(), run).await?,
            None => (0, usize::MAX),
        };
        let mut scanner = Self::idle(scan, access, scan.access.index(), run)?;
        scanner.count_runs(scan, 1);
        scanner.left = Some(skip.saturating_add(give)).filter(|left| *left < usize::MAX);
        scanner.dropped = if scan.drops_offset { skip } else { 0 };
        if access.descriptor.has_parts() {
            scanner.partitions =
                Some(Box::pin(PartitionScanners::new(scan, &access.descriptor, run)).await?);
            return Ok(scanner);
        }
        scanner.steps = steps_of(&scan.access, access, run).await?;
        if let Some(routing) = access.descriptor.serial_routing
            && run.context.open.txn.has_several_shards()
        {
            scanner.narrow_first_span(routing);
        }
        if let (Some(actual), Some(Step::Search(search))) =
            (&scan.actual, scanner.steps.front_mut())
        {
            search.actual = Some(Rc::clone(actual));
        }
        Ok(scanner)
    }

    /// Creates a scan that reads nothing yet.
    fn idle(
        scan: &TableScan,
        access: &Rc<TableAccess>,
        index: Option<usize>,
        run: &PlanState,
    ) -> Result<Self, SqlError> {
        let all = scan.needed.iter().all(|needed| *needed);
        let needed = (!all).then(|| {
            scan.needed.iter().enumerate().filter_map(|(at, needed)| needed.then_some(at)).collect()
        });
        Ok(Self {
            access: Rc::clone(access),
            counters: Arc::clone(access.scans(&run.context.services.common.statistics, index)),
            filter: scan.filter.clone(),
            needed,
            lock: RowLockMode::NONE,
            is_whole: false,
            row_ids: scan.row_ids,
            reverse: scan.reverse,
            left: None,
            dropped: 0,
            // If rows will be locked, start with few. At SERIALIZABLE a row that changes before it is locked causes another run.
            batch: if scan.row_ids {
                FIRST_BATCH_TO_LOCK
            } else {
                scan.first_rows.unwrap_or(FIRST_BATCH)
            },
            missed: 0,
            growth: if scan.first_rows.is_some() { 2 } else { 4 },
            covering: index.filter(|_| scan.method == ScanMethod::IndexOnly),
            undecoded: Default::default(),
            filter_columns: None,
            spans_max: spans::SPANS_FIRST,
            is_one_by_one: run.context.nesting.goes_row_by_row.get()
                && scan.filter.as_ref().is_some_and(Expr::is_volatile),
            has_arrays: access.has_arrays(&scan.needed),
            decoded: Cell::new(0),
            steps: VecDeque::new(),
            partitions: None,
            meter: None,
        })
    }

    /// Decodes all columns, for rows that will be written again.
    pub(crate) fn whole_rows(mut self) -> Self {
        (self.is_whole, self.has_arrays) = (true, self.access.has_arrays(&[]));
        if let Some(parts) = &mut self.partitions {
            parts.all =
                parts.all.drain(..).map(|(scanner, rows)| (scanner.whole_rows(), rows)).collect();
        }
        self
    }

    /// Lets each request also lock its first free rows, whether or not they satisfy the filter. That saves a round trip.
    pub(crate) fn locking(mut self, lock: RowLockMode) -> Self {
        self.lock = lock;
        self
    }

    /// Creates a scan of the rows whose index key begins with one of these lists of values. The lists have the same
    /// length and contain no NULL.
    pub(crate) fn lookup(
        scan: &TableScan,
        access: &Rc<TableAccess>,
        run: &PlanState,
        index: usize,
        wanted: Vec<Vec<Datum>>,
    ) -> Result<Self, SqlError> {
        let mut scanner = Self::idle(scan, access, Some(index), run)?;
        scanner.count_runs(scan, wanted.len());
        if let Some(partitioning) = access.descriptor.scan_routing() {
            scanner.partitions = Some(PartitionScanners::lookup(
                scan,
                &access.descriptor,
                partitioning,
                index,
                wanted,
                run,
            )?);
            return Ok(scanner);
        }
        let mut steps = KeySteps::new(access, index);
        wanted.iter().for_each(|values| steps.push(values));
        scanner.steps = steps.steps;
        Ok(scanner)
    }

    fn decode(&self, row: &[u8]) -> Result<Row, SqlError> {
        PanicSite::Decoder.pass();
        self.decoded.update(|count| count + 1);
        match &self.needed {
            None => self.access.decode(row),
            Some(_) if self.is_whole => self.access.decode_lazily(row),
            Some(needed) => self.access.decode_some(row, needed),
        }
    }

    /// Returns the next rows that satisfy the filter. A batch may be empty. Returns `None` at the end.
    pub(crate) async fn next(&mut self, run: &PlanState) -> Result<Option<Vec<OldRow>>, SqlError> {
        if let Some(meter) = self.meter.take() {
            return self.next_counted(meter, run).await;
        }
        if self.left == Some(0) {
            return Ok(None);
        }
        if self.partitions.is_some() {
            return Box::pin(self.next_of_partitions(run)).await;
        }

        // Continue with the rows left from the last call, or read those of the next step.
        let mut batch = std::mem::take(&mut self.undecoded);
        if batch.len() == 0 {
            let Some(step) = self.steps.pop_front() else { return Ok(None) };
            let by_keys = self.covering.is_none() && !matches!(step, Step::Span(..));
            batch = self.step(step, run).await?.into_iter();
            run.read_cost.update(|cost| cost + read_cost(batch.len(), by_keys));
            self.counters.add(0, batch.len());
            run.context.tick(batch.len() + 1).await;
        } else {
            run.context.pause_if_spent().await;
        }

        // Restore the large values of the first rows. The last `later` rows stay for another call.
        let ahead = self.rows_ahead().min(batch.len());
        let is_incomplete = self.covering.is_none()
            && batch.as_slice()[..ahead].iter().any(|found| has_references(&found.row));
        let later = batch.len()
            - if is_incomplete {
                Box::pin(self.restore(&mut batch.as_mut_slice()[..ahead], run)).await?
            } else {
                ahead
            };

        // Decode and filter the rows.
        let mut rows = Vec::with_capacity(if self.is_one_by_one { 1 } else { batch.len() });
        let held = &run.context.nesting.held;
        let mut bytes = 0;
        // The stored rows, and their decoded copies.
        held.note_batch(|| batch.as_slice().iter().map(|found| 2 * found.row.len()).sum());
        while self.left != Some(0)
            && bytes < BATCH_BYTES_MAX
            && later < batch.len()
            && let Some(found) = batch.next()
        {
            let mut values = match (self.covering, &self.filter_columns) {
                (Some(index), _) => self.access.decode_entry(index, &found)?,
                (None, Some(wanted)) => self.decode_filtered(&found.row, wanted)?,
                (None, None) => self.decode(&found.row)?,
            };
            if self.has_arrays {
                bytes += row_bytes(&values);
                held.note_batch(|| bytes);
            }
            if run.passes(self.filter.as_ref(), &values).await? {
                // Only the columns of the filter were decoded so far.
                if self.filter_columns.is_some() {
                    self.decoded.update(|count| count - 1);
                    values = self.decode(&found.row)?;
                    bytes += if self.has_arrays { row_bytes(&values) } else { 0 };
                }
                rows.push(OldRow::of(found, values));
                self.left = self.left.map(|left| left - 1);
                self.missed = self.missed.saturating_sub(1);
            }
        }
        work::charge_bytes(bytes);

        // Keep the rest of the batch. After a whole batch, choose by its selectivity how to decode the next one.
        if 0 < batch.len() {
            self.undecoded = batch;
        } else if SELECTIVE_ROWS_MIN <= ahead {
            self.choose_decoding(rows.len() < ahead / 4);
        }
        Ok(Some(rows))
    }

    /// Returns how many stored rows may be prepared before the first one is used.
    fn rows_ahead(&self) -> usize {
        if self.is_one_by_one {
            1
        } else {
            self.left.filter(|_| self.filter.is_none()).unwrap_or(usize::MAX)
        }
    }

    /// Chooses whether later rows are first decoded only in the columns of the filter. `is_selective` means that it removes most rows.
    fn choose_decoding(&mut self, is_selective: bool) {
        let filter = self.filter.as_ref().filter(|_| is_selective && self.covering.is_none());
        self.filter_columns =
            filter.map(|condition| Vec::from_iter(BTreeSet::from_iter(condition.columns())));
    }

    fn decode_filtered(&self, row: &[u8], wanted: &[usize]) -> Result<Row, SqlError> {
        self.decoded.update(|count| count + 1);
        self.access.decode_some(row, wanted)
    }

    /// Loads the large values of the needed columns into the first rows, up to a limit of bytes. Returns the number of these rows.
    async fn restore(&self, rows: &mut [Found], run: &PlanState) -> Result<usize, SqlError> {
        let needed = Vec::from_iter(
            (0..self.access.decoder.width())
                .map(|at| self.needed.as_ref().is_none_or(|all| all.binary_search(&at).is_ok())),
        );
        super::large::restore(&self.access, rows, &needed, run.context.reader(run.command)).await
    }

    /// Returns the next stored rows of a step, before the filter. `Skip`, `Nearest` and `Search` return none and only queue further steps.
    async fn step(&mut self, step: Step, run: &PlanState) -> Result<Vec<Found>, SqlError> {
        // A step reads one batch. Its unread rest returns to the front of the queue.
        match step {
            Step::Span(..) | Step::EntrySpan(..) if self.has_more_spans() => {
                Box::pin(self.read_spans(step, run)).await
            }
            Step::Rows(mut keys) => {
                let now = self.first_keys(&mut keys);
                if !keys.is_empty() {
                    self.steps.push_front(Step::Rows(keys));
                }
                let found = self.get(self.access.rows(), &now, self.lock, run).await?;
                Ok(found.into_iter().flatten().collect())
            }
            Step::Span(span, route) => {
                let index_ref = self.access.rows();
                let batch = self.scan(index_ref, span, route, self.lock, run).await?;
                if let Some(rest) = batch.resume {
                    self.steps.push_front(Step::Span(rest, route));
                }
                Ok(self.without_dropped(batch.rows))
            }
            Step::Entries(index, mut keys) => {
                let now = self.first_keys(&mut keys);
                if !keys.is_empty() {
                    self.steps.push_front(Step::Entries(index, keys));
                }
                let index_ref = self.access.index_ref(index);
                let entries = self.get(index_ref, &now, RowLockMode::NONE, run).await?;
                self.rows_of(index, entries.into_iter().flatten().collect(), run).await
            }
            Step::EntrySpan(index, span, route) => {
                let index_ref = self.access.index_ref(index);
                let batch = self.scan(index_ref, span, route, RowLockMode::NONE, run).await?;
                if let Some(rest) = batch.resume {
                    self.steps.push_front(Step::EntrySpan(index, rest, route));
                }
                // An entry may lack its row only if the transaction has written one.
                if run.context.open.txn.has_writes() {
                    let rows = self.rows_of(index, batch.rows, run).await?;
                    return Ok(self.without_dropped(rows));
                }
                // Drop the entries that are not needed before their rows are fetched.
                let mut entries = self.without_dropped(batch.rows);
                if let (Some(left), None) = (self.left, &self.filter) {
                    entries.truncate(left);
                }
                self.rows_of(index, entries, run).await
            }
            Step::Skip(skip) => Box::pin(self.skip(skip, run)).await.map(|()| Vec::new()),
            Step::Nearest(nearest) => {
                Box::pin(self.next_round(nearest, run)).await.map(|()| Vec::new())
            }
            Step::Search(search) => {
                self.steps.push_front(Box::pin(search.run(&self.access, run)).await?);
                Ok(Vec::new())
            }
        }
    }

    /// Removes the rows that OFFSET still drops.
    fn without_dropped(&mut self, mut rows: Vec<Found>) -> Vec<Found> {
        let count = rows.drain(..self.dropped.min(rows.len())).len();
        work::charge(work::COMPARISON * count as u64);
        (self.dropped, self.missed) = (self.dropped - count, self.missed.saturating_sub(count));
        self.left = self.left.map(|left| left - count);
        rows
    }

    /// Finds the next value of the first key column, and adds the range with that value.
    async fn skip(&mut self, mut skip: Box<SkippedRange>, run: &PlanState) -> Result<(), SqlError> {
        let index = &self.access.descriptor.indexes[skip.index];
        let request = self.request(self.access.index_ref(index.id), skip.rest.clone(), Route::All);
        let batch = run
            .context
            .open
            .txn
            .scan_as_of(ScanRequest { rows_max: skip.rows_max, ..request }, run.command)
            .await?;
        let range = match (batch.rows.first(), batch.resume) {
            (Some(first), _) => skip.take_value(&self.access, &first.key, self.reverse)?,
            // Only deleted keys were there.
            (None, Some(rest)) => {
                (skip.rest, skip.rows_max) = (rest, (4 * skip.rows_max).min(limit::SCAN_ROWS_MAX));
                None
            }
            (None, None) => return Ok(()),
        };
        [Step::Skip(skip)].into_iter().chain(range).for_each(|step| self.steps.push_front(step));
        Ok(())
    }

    /// Returns the keys for the next request. These are all keys, unless a limit may make some unnecessary.
    fn first_keys(&mut self, keys: &mut VecDeque<RoutedKey>) -> Vec<RoutedKey> {
        let count = match self.left {
            Some(_) => self.rows_max(),
            None => limit::SCAN_ROWS_MAX,
        };
        self.record_request(count);
        keys.drain(..count.min(keys.len())).collect()
    }

    /// Returns the number of rows to request next.
    fn rows_max(&self) -> usize {
        let rows_max = match self.left {
            // Request only the rows that are wanted. After misses request more, so that a long series of deleted rows
            // is not read one by one.
            Some(left) if self.filter.is_none() => left.saturating_add(self.missed),
            _ => self.batch,
        };
        rows_max.clamp(1, limit::SCAN_ROWS_MAX)
    }

    /// Records a request for `rows_max` rows. The next request may be larger.
    fn record_request(&mut self, rows_max: usize) {
        self.batch = (self.batch * self.growth).min(limit::SCAN_ROWS_MAX);
        self.missed = self.missed.saturating_add(rows_max);
    }

    /// Reads the rows to which entries of an index refer, with the lock of the scan. An index-only scan gets the entries themselves.
    async fn rows_of(
        &self,
        index: IndexId,
        entries: Vec<Found>,
        run: &PlanState,
    ) -> Result<Vec<Found>, SqlError> {
        if self.covering.is_some() {
            return Ok(entries);
        }
        let keys: Vec<_> =
            entries.iter().map(|entry| self.access.row_key_of_entry(&entry.row)).collect();
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let txn = &run.context.open.txn;
        let index_ref = self.access.rows();
        let lock = self.lock;
        let found = if txn.has_several_shards() || lock != RowLockMode::NONE {
            self.get(index_ref, &self.access.routed(keys)?, lock, run).await?
        } else {
            // This saves decoding the keys for their hashes.
            let request = GetRequest {
                index_ref,
                route: Route::All,
                keys,
                lock: LockMode::None,
                wait: LockWait::No,
            };
            txn.get_as_of(request, run.command).await?
        };
        let index = self.access.descriptor.indexes.iter().find(|known| known.id == index);
        let mut rows = Vec::with_capacity(found.len());
        for (entry, row) in entries.iter().zip(found) {
            let Some(row) = row else { continue };
            // The snapshot may have the entry of a deleted row whose key the transaction has used again.
            if let Some(index) = index.filter(|_| row.is_own() && !entry.is_own())
                && super::constraints::entry(
                    &self.access,
                    &run.context,
                    index,
                    &Box::pin(super::stored_row::decoded(
                        &self.access,
                        row.clone(),
                        run.command,
                        &run.context,
                    ))
                    .await?
                    .values,
                    &row.key,
                )
                .await?
                .is_none_or(|now| now.key != entry.key)
            {
                continue;
            }
            rows.push(row);
        }
        Ok(rows)
    }

    async fn get(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        lock: RowLockMode,
        run: &PlanState,
    ) -> Result<Vec<Option<Found>>, SqlError> {
        Ok(Box::pin(run.context.open.txn.read_and_lock(index_ref, keys, lock, run.command)).await?)
    }

    async fn scan(
        &mut self,
        index_ref: IndexRef,
        span: Span,
        route: Route,
        lock: RowLockMode,
        run: &PlanState,
    ) -> Result<shardforge_kv::txn::types::ScanBatch, SqlError> {
        let request = self.request(index_ref, span, route);
        self.record_request(request.rows_max);
        Ok(run.context.open.txn.scan_and_lock(request, lock, run.command).await?)
    }

    fn request(&self, index_ref: IndexRef, span: Span, route: Route) -> ScanRequest {
        let reverse = self.reverse;
        let rows_max = self.rows_max();
        ScanRequest { index_ref, route, span, reverse, rows_max }
    }
}

/// Returns the codec of a scan's table. The plan keeps it.
pub(crate) fn reader_of(scan: &TableScan) -> Rc<TableAccess> {
    let access = || Rc::new(TableAccess::new(Rc::clone(&scan.table))) as _;
    Rc::clone(scan.reader.get_or_init(access)).downcast().expect("only a scan sets the reader")
}
