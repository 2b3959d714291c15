//! Table scans: read rows by their keys, by ranges of an index, or all of them.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use super::row_id::{OldRow, lock_mode, row_id};
use super::run::{BATCH_BYTES_MAX, PlanState, bytes_of, row_bytes};
use super::scan_keys::{bound, key_value, range, without_null};
use crate::store::table_access::{TableAccess, lock_failure};
use shardforge_base::border::PanicSite;
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::Span;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::{limit, work};
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::keys::RoutedKey;
use shardforge_kv::txn::types::{Found, GetRequest, LockWait, ScanRequest};
use shardforge_planner::catalog::counters::ScanCounters;
use shardforge_planner::catalog::descriptor::IndexDescriptor;
use shardforge_planner::plan::{Access, ScanMethod, TableScan};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// Size of the first batch of a scan that may end early.
const FIRST_BATCH: usize = 128;
/// Size of the first batch if some of the rows will be locked.
const FIRST_BATCH_TO_LOCK: usize = 8;

/// A running scan.
#[derive(Clone, Debug)]
pub(crate) struct Scanner {
    access: Rc<TableAccess>,
    counters: Rc<ScanCounters>,
    filter: Option<Expr>,
    needed: Option<Vec<usize>>,
    lock: LockMode,
    wait: LockWait,
    row_ids: bool,
    reverse: bool,
    left: Option<usize>,
    batch: usize,
    /// Number of requested rows that did not exist or did not satisfy the filter.
    missed: usize,
    steps: VecDeque<Step>,
    /// The position of the index whose entries contain all needed values.
    covering: Option<usize>,
    /// Rows that were read and not decoded yet.
    undecoded: std::vec::IntoIter<Found>,
    /// Whether each row must be used before the filter gets the next one.
    is_one_by_one: bool,
    /// Whether it decodes arrays. They can take hundreds of times their stored size.
    has_arrays: bool,
    /// The number of stored rows that it has decoded.
    pub(super) decoded: Cell<usize>,
}

/// A part of the scan.
#[derive(Clone, Debug)]
enum Step {
    /// Rows by their keys.
    Rows(VecDeque<RoutedKey>),
    /// Rows in a span.
    Span(Span, Route),
    /// Entries of a unique index by their keys.
    Entries(IndexId, VecDeque<RoutedKey>),
    /// Index entries in a span.
    EntrySpan(IndexId, Span, Route),
}

impl Scanner {
    /// Starts a scan. Evaluates the values of its keys, ranges and limits.
    pub(crate) async fn new(
        scan: &TableScan,
        access: &Rc<TableAccess>,
        run: &PlanState,
    ) -> Result<Self, SqlError> {
        let left = match &scan.limit {
            Some(_) => {
                let (limit, offset) = (scan.limit.as_ref(), scan.offset.as_ref());
                let (skip, give) = super::limit::limits(limit, offset, run).await?;
                Some(skip.saturating_add(give)).filter(|left| *left < usize::MAX)
            }
            None => None,
        };
        let mut scanner = Self::idle(scan, access, scan.access.index(), run)?;
        scanner.counters.add(1, 0);
        scanner.left = left;
        scanner.plan(&scan.access, run).await?;
        Ok(scanner)
    }

    /// Creates a scan that reads nothing yet.
    fn idle(
        scan: &TableScan,
        access: &Rc<TableAccess>,
        index: Option<usize>,
        run: &PlanState,
    ) -> Result<Self, SqlError> {
        let (lock, wait) = match scan.lock {
            Some(lock) => lock_mode(lock, run)?,
            None => (LockMode::None, run.context.facts.wait),
        };
        let all = scan.needed.iter().all(|needed| *needed);
        let needed = (!all).then(|| {
            scan.needed.iter().enumerate().filter_map(|(at, needed)| needed.then_some(at)).collect()
        });
        Ok(Self {
            access: Rc::clone(access),
            counters: Rc::clone(access.scans(&run.context.services.statistics, index)),
            filter: scan.filter.clone(),
            needed,
            lock,
            wait,
            row_ids: scan.row_ids,
            reverse: scan.reverse,
            left: None,
            // If rows will be locked, start with few. A row that changes before it is locked causes another run.
            batch: if scan.row_ids { FIRST_BATCH_TO_LOCK } else { FIRST_BATCH },
            missed: 0,
            covering: scan.access.index().filter(|_| scan.method == ScanMethod::IndexOnly),
            undecoded: Default::default(),
            is_one_by_one: run.context.nesting.goes_row_by_row.get()
                && scan.filter.as_ref().is_some_and(Expr::is_volatile),
            has_arrays: access.has_arrays(&scan.needed),
            decoded: Cell::new(0),
            steps: VecDeque::new(),
        })
    }

    /// Decodes all columns, for rows that will be written again.
    pub(crate) fn whole_rows(mut self) -> Self {
        (self.needed, self.has_arrays) = (None, self.access.has_arrays(&[]));
        self
    }

    /// Locks all rows that the scan reads, whether or not they satisfy its filter.
    pub(crate) fn locking(mut self, lock: LockMode) -> Self {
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
        scanner.counters.add(wanted.len(), 0);
        scanner.push_keys(&access.descriptor.indexes[index], wanted);
        Ok(scanner)
    }

    async fn plan(&mut self, access: &Access, run: &PlanState) -> Result<(), SqlError> {
        match access {
            Access::Full => {
                let span = self.access.span(IndexId(0));
                self.steps.push_back(Step::Span(span, Route::All));
            }
            Access::Points { index, keys } => {
                let wanted = without_null(keys, run).await?;
                let table = Rc::clone(&self.access);
                self.push_points(&table.descriptor.indexes[*index], wanted);
            }
            Access::Prefixes { index, prefixes } => {
                let wanted = without_null(prefixes, run).await?;
                let table = Rc::clone(&self.access);
                self.push_prefixes(&table.descriptor.indexes[*index], wanted);
            }
            Access::AnyOf { index, prefix, array } => {
                let mut start = run.values(prefix, &[]).await?;
                let array = run.value(array).await?;
                let table = Rc::clone(&self.access);
                let descriptor = &table.descriptor.indexes[*index];
                let next = descriptor.columns.get(start.len());
                let ty = next.map(|next| descriptor.key_type(&table.descriptor, next.column));
                let (Datum::Array(array), Some(ty)) = (array, ty) else { return Ok(()) };
                if start.iter().any(Datum::is_null) {
                    return Ok(());
                }
                let mut wanted = Vec::with_capacity(array.items.len());
                for value in array.items.iter().filter_map(|item| key_value(item, ty)) {
                    start.push(value);
                    wanted.push(start.clone());
                    start.pop();
                }
                self.push_keys(descriptor, wanted);
            }
            Access::Range { index, prefix, low, high, not_null } => {
                let values = run.values(prefix, &[]).await?;
                let low = bound(low.as_ref(), run).await?;
                let high = bound(high.as_ref(), run).await?;
                let is_null = |bound: &Option<(Datum, bool)>| {
                    bound.as_ref().is_some_and(|(value, _)| value.is_null())
                };
                if values.iter().any(Datum::is_null) || is_null(&low) || is_null(&high) {
                    return Ok(());
                }
                let table = Rc::clone(&self.access);
                let descriptor = &table.descriptor.indexes[*index];
                let start = table.index_prefix(descriptor, &values);
                let span = range(descriptor, values.len(), start, (low, high), *not_null);
                let route = match values.is_empty() {
                    true => Route::All,
                    false => table.index_route(descriptor, &values),
                };
                self.push_span(descriptor, span, route);
            }
        }
        Ok(())
    }

    /// Adds the rows whose index key begins with one of these lists of values. The lists have the same length.
    fn push_keys(&mut self, index: &IndexDescriptor, wanted: Vec<Vec<Datum>>) {
        match wanted.first() {
            Some(first) if index.unique && first.len() == index.columns.len() => {
                self.push_points(index, wanted);
            }
            Some(_) => self.push_prefixes(index, wanted),
            None => {}
        }
    }

    fn push_points(&mut self, index: &IndexDescriptor, wanted: Vec<Vec<Datum>>) {
        let (mut seen, mut keys) = (BTreeSet::new(), VecDeque::new());
        for values in wanted {
            let (key, hash) = self.access.complete_key(index, &values);
            if seen.insert(key.clone()) {
                keys.push_back((key, hash));
            }
        }
        if !keys.is_empty() {
            self.steps.push_back(match index.primary {
                true => Step::Rows(keys),
                false => Step::Entries(index.id, keys),
            });
        }
    }

    fn push_prefixes(&mut self, index: &IndexDescriptor, wanted: Vec<Vec<Datum>>) {
        let mut seen = BTreeSet::new();
        for values in wanted {
            let prefix = self.access.index_prefix(index, &values);
            if seen.insert(prefix.clone()) {
                self.push_prefix(index, &values, prefix);
            }
        }
    }

    fn push_prefix(&mut self, index: &IndexDescriptor, values: &[Datum], prefix: Vec<u8>) {
        let route = self.access.index_route(index, values);
        self.push_span(index, Span::prefix(prefix.into()), route);
    }

    fn push_span(&mut self, index: &IndexDescriptor, span: Span, route: Route) {
        if span.is_empty() {
            return;
        }
        self.steps.push_back(match index.primary {
            true => Step::Span(span, route),
            false => Step::EntrySpan(index.id, span, route),
        });
    }

    fn decode(&self, row: &[u8]) -> Result<Row, SqlError> {
        PanicSite::Decoder.pass();
        self.decoded.update(|count| count + 1);
        match &self.needed {
            None => self.access.decode(row),
            Some(needed) => self.access.decode_some(row, needed),
        }
    }

    /// Returns the next rows that satisfy the filter. A batch may be empty. Returns `None` at the end.
    pub(crate) async fn next(&mut self, run: &PlanState) -> Result<Option<Vec<OldRow>>, SqlError> {
        if self.left == Some(0) {
            return Ok(None);
        }
        let mut batch = std::mem::take(&mut self.undecoded);
        if batch.len() == 0 {
            let Some(step) = self.steps.pop_front() else { return Ok(None) };
            batch = self.step(step, run).await?.into_iter();
            self.counters.add(0, batch.len());
            run.context.tick(batch.len() + 1).await;
        } else {
            run.context.pause_if_spent().await;
        }
        let mut rows = Vec::with_capacity(if self.is_one_by_one { 1 } else { batch.len() });
        let (held, mut bytes) = (&run.context.nesting.held, 0);
        // The stored rows, and their decoded copies.
        held.note_batch(|| batch.as_slice().iter().map(|found| 2 * found.row.len()).sum());
        while self.left != Some(0)
            && bytes < BATCH_BYTES_MAX
            && let Some(found) = batch.next()
        {
            let values = match self.covering {
                Some(index) => self.access.decode_entry(index, &found)?,
                None => self.decode(&found.row)?,
            };
            if self.has_arrays {
                bytes += row_bytes(&values);
                held.note_batch(|| bytes);
            }
            if run.passes(self.filter.as_ref(), &values).await? {
                rows.push(OldRow { key: found.key, version: found.version, values });
                self.left = self.left.map(|left| left - 1);
                self.missed = self.missed.saturating_sub(1);
                if self.is_one_by_one {
                    break;
                }
            }
        }
        work::charge_bytes(bytes);
        if 0 < batch.len() {
            self.undecoded = batch;
        }
        Ok(Some(rows))
    }

    /// Returns the next rows of a span without filtering them. Returns `None` if it would have to wait.
    fn values_now(&mut self, run: &PlanState) -> Result<Option<Vec<Row>>, SqlError> {
        let Some(Step::Span(span, route)) = self.steps.front() else { return Ok(None) };
        if self.lock != LockMode::None
            || self.row_ids
            || self.left == Some(0)
            || self.is_one_by_one
            || self.has_arrays
        {
            return Ok(None);
        }
        let (route, index_ref) = (*route, self.access.rows());
        let request = self.request(index_ref, span.clone(), route, LockMode::None);
        let (mut rows, mut failed) = (Vec::new(), None);
        let mut take = |row: &[u8]| match self.decode(row) {
            Ok(values) => rows.push(values),
            Err(error) => failed = Some(error),
        };
        let Some(rest) = run.context.open.txn.try_scan(&request, run.command, &mut take) else {
            return Ok(None);
        };
        if let Some(error) = failed {
            return Err(error);
        }
        self.counters.add(0, rows.len());
        self.record_request(request.rows_max);
        self.steps.pop_front();
        if let Some(rest) = rest {
            self.steps.push_front(Step::Span(rest, route));
        }
        Ok(Some(rows))
    }

    /// As [`Scanner::next`], but returns only the values.
    pub(crate) async fn next_values(
        &mut self,
        run: &PlanState,
    ) -> Result<Option<Vec<Row>>, SqlError> {
        if let Some(found) = self.values_now(run)? {
            run.context.nesting.held.note_batch(|| bytes_of(&found));
            run.context.tick(found.len() + 1).await;
            if self.filter.is_none() && self.left.is_none() {
                return Ok(Some(found));
            }
            let mut rows = Vec::with_capacity(found.len());
            for values in found {
                if self.left == Some(0) {
                    break;
                }
                if run.passes(self.filter.as_ref(), &values).await? {
                    rows.push(values);
                    self.left = self.left.map(|left| left - 1);
                    self.missed = self.missed.saturating_sub(1);
                }
            }
            return Ok(Some(rows));
        }
        let Some(rows) = self.next(run).await? else { return Ok(None) };
        let values = rows.into_iter().map(|row| {
            let id = self.row_ids.then(|| row_id(&row));
            let mut values = row.values;
            values.extend(id);
            values
        });
        Ok(Some(values.collect()))
    }

    async fn step(&mut self, step: Step, run: &PlanState) -> Result<Vec<Found>, SqlError> {
        match step {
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
                Ok(batch.rows)
            }
            Step::Entries(index, mut keys) => {
                let now = self.first_keys(&mut keys);
                if !keys.is_empty() {
                    self.steps.push_front(Step::Entries(index, keys));
                }
                let index_ref = self.access.index_ref(index);
                let entries = self.get(index_ref, &now, LockMode::None, run).await?;
                self.rows_of(index, entries.into_iter().flatten().collect(), run).await
            }
            Step::EntrySpan(index, span, route) => {
                let index_ref = self.access.index_ref(index);
                let batch = self.scan(index_ref, span, route, LockMode::None, run).await?;
                if let Some(rest) = batch.resume {
                    self.steps.push_front(Step::EntrySpan(index, rest, route));
                }
                self.rows_of(index, batch.rows, run).await
            }
        }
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
            // is not read one by one. With locks this number grows more slowly, because each locked row blocks other
            // transactions.
            Some(left) if self.lock != LockMode::None => left.saturating_add(self.missed / 4),
            Some(left) if self.filter.is_none() => left.saturating_add(self.missed),
            _ => self.batch,
        };
        rows_max.clamp(1, limit::SCAN_ROWS_MAX)
    }

    /// Records a request for `rows_max` rows. The next request may be larger.
    fn record_request(&mut self, rows_max: usize) {
        self.batch = (self.batch * 4).min(limit::SCAN_ROWS_MAX);
        self.missed = self.missed.saturating_add(rows_max);
    }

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
        let (txn, index_ref, lock) = (&run.context.open.txn, self.access.rows(), self.lock);
        let found = if txn.has_several_shards() {
            self.get(index_ref, &self.access.routed(keys)?, lock, run).await?
        } else {
            // This saves decoding the keys for their hashes.
            let request = GetRequest { index_ref, route: Route::All, keys, lock, wait: self.wait };
            txn.get_as_of(request, run.command).await.map_err(|failure| self.failed(failure))?
        };
        // A row may have been deleted while the statement waited for its lock. Its entry is skipped.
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
                    (&self.access.decode(&row.row)?, &row.key),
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
        lock: LockMode,
        run: &PlanState,
    ) -> Result<Vec<Option<Found>>, SqlError> {
        let read =
            run.context.open.txn.read_routed(index_ref, keys, (lock, self.wait), run.command);
        Box::pin(read).await.map_err(|failure| self.failed(failure))
    }

    async fn scan(
        &mut self,
        index_ref: IndexRef,
        span: Span,
        route: Route,
        lock: LockMode,
        run: &PlanState,
    ) -> Result<shardforge_kv::txn::types::ScanBatch, SqlError> {
        let request = self.request(index_ref, span, route, lock);
        self.record_request(request.rows_max);
        let answer = run.context.open.txn.scan_as_of(request, run.command).await;
        answer.map_err(|failure| self.failed(failure))
    }

    fn request(
        &self,
        index_ref: IndexRef,
        span: Span,
        route: Route,
        lock: LockMode,
    ) -> ScanRequest {
        let (reverse, wait, rows_max) = (self.reverse, self.wait, self.rows_max());
        ScanRequest { index_ref, route, span, reverse, rows_max, lock, wait }
    }

    fn failed(&self, failure: TxnError) -> SqlError {
        lock_failure(failure, self.wait, &self.access.descriptor.name)
    }
}
