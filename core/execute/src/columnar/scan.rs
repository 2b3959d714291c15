//! Scans a table in column blocks. Cached blocks are used if their spans have not changed. Workers read and decode the
//! others.
//!
//! A block belongs to one shard, so a new leader or a split of another shard does not affect it. Only small tables and
//! plans that need the order of the keys have blocks with the rows of all shards.

use std::rc::Rc;
use std::sync::Arc;

use super::pipeline::BatchSource;
use crate::run::{Pending, PlanState};
use shardforge_base::codec::to_named;
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::HashRange;
use shardforge_base::key::Key;
use shardforge_base::key::Span;
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::{format, work};
use shardforge_kv::replica::request::{FragmentBody, LockMode};
use shardforge_kv::txn::block::StoredBlock;
use shardforge_kv::txn::block::WriteTimes;
use shardforge_kv::txn::block::WrittenKeys;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{Found, Locking};
use shardforge_planner::catalog::counters::ScanCounters;
use shardforge_planner::catalog::descriptor::{FIRST_USER_OID, TableDescriptor};
use shardforge_planner::plan::TableScan;
use shardforge_sql::context::column_cache::BlockKeys;
use shardforge_sql::context::column_cache::{ColumnBlock, TableShape};
use shardforge_sql::context::reader::ReadContext;
use shardforge_sql::context::services::Services;
use shardforge_sql::store::table_access::{TableAccess, corrupted};
use shardforge_value::codec::RowDecoder;
use shardforge_value::codec::has_references;
use shardforge_value::columnar::batch::{BatchColumn, ColumnBatch};
use shardforge_value::columnar::packed::PackedVector;
use shardforge_value::types::DataType;

/// Cached blocks that one call returns.
pub(super) const CACHED_BLOCKS_MAX: usize = 32;
/// The first block is smaller by this factor, so that the first row comes early.
const FIRST_BLOCK_DIVISOR: usize = 8;

/// A part of the cache, and the number of a scan.
type CachePlace = (TableShape, u64);

#[derive(Clone, Copy, Eq, PartialEq)]
enum ScanScope {
    /// All rows of a table.
    Table,
    /// The rows that no other node reads for the statement.
    Part,
    /// Rows for the statement of another node.
    Fragment,
}

/// Reads the blocks of a table, or those of some shards.
pub(super) struct BlockScan {
    pub(super) needed: Rc<[bool]>,
    pub(super) counters: Arc<ScanCounters>,
    pub(super) access: Rc<TableAccess>,
    index_ref: IndexRef,
    decoder: Arc<RowDecoder>,
    /// The current shard, its unread keys, and the further shards.
    hashes: HashRange,
    rest: Span,
    later: Vec<HashRange>,
    times: WriteTimes,
    /// Set once the scan has met a block that has changed.
    written: Option<WrittenKeys>,
    /// The hash of the columns' definitions and the number of this scan, unless its blocks are private.
    cache: Option<(u128, u64)>,
    /// The block that a worker decodes while the next one is read, and its place if it may be cached.
    decoding: Option<(Pending<'static, ColumnBlock>, Option<CachePlace>)>,
    is_first: bool,
    scope: ScanScope,
}

/// Returns the hashes for which a scan has separate blocks.
fn scanned_hashes(scan: &TableScan, access: &TableAccess, run: &PlanState) -> Vec<HashRange> {
    let txn = &run.context.open.txn;
    let services = &run.context.services;
    let shards = txn.shard_hashes(access.rows());
    let rows =
        services.common.statistics.current(scan.table.oid).map_or(0, |known| known.rows as usize);
    if run.plan.needs_order
        || rows < shards.len() * services.analytic().block_rows / 2
        || txn.may_have_written(&access.span(IndexId(0)))
    {
        return vec![HashRange::ALL];
    }
    shards.into_iter().map(|(_, hashes)| hashes).collect()
}

fn has_user_types(table: &TableDescriptor) -> bool {
    table.columns.iter().any(|column| FIRST_USER_OID <= column.ty.innermost().oid())
}

/// Returns a hash of the definitions of a table's columns.
pub(super) fn shape_of(table: &TableDescriptor, catalog_version: u64) -> u128 {
    // Decoded values of user-defined types contain labels and names, which any change of the catalog may replace.
    let definition = (&table.columns, has_user_types(table).then_some(catalog_version));
    xxhash_rust::xxh3::xxh3_128(&to_named(format::TABLE, &definition))
}

impl BlockScan {
    /// Creates a scan without a cache. It begins with the last hashes of `later`.
    pub(super) fn new(
        access: Rc<TableAccess>,
        needed: Rc<[bool]>,
        mut later: Vec<HashRange>,
    ) -> Self {
        Self {
            needed,
            counters: Arc::default(),
            index_ref: access.rows(),
            hashes: later.pop().unwrap_or(HashRange::ALL),
            rest: access.span(IndexId(0)),
            later,
            decoder: Arc::new(access.decoder.clone()),
            access,
            times: WriteTimes::default(),
            written: None,
            cache: None,
            decoding: None,
            is_first: true,
            scope: ScanScope::Table,
        }
    }

    pub(super) fn of_plan(scan: &TableScan, run: &PlanState) -> Self {
        let table = &scan.table;
        let context = &run.context;
        let access = crate::scan::reader_of(scan);
        let shape = shape_of(table, context.open.txn.catalog_version());
        let later = scanned_hashes(scan, &access, run);
        let is_private = has_user_types(table) && context.open.has_own_catalog()
            || context.open.is_new(table.id);
        let cache = (!is_private).then(|| {
            let parts = later.iter().map(|hashes| (table.id, shape, *hashes));
            (shape, context.services.common.columns.lock().begin_scan(parts, &scan.needed))
        });
        let counters = context.services.common.statistics.scans(table.oid);
        counters.add(1, 0);
        Self { counters, cache, ..Self::new(access, scan.needed[..].into(), later) }
    }

    /// Creates the scan for another node's request. Returns `None` if its key is not one of the table.
    pub(super) fn for_fragment(
        table: Rc<TableDescriptor>,
        shape: u128,
        needed: &[bool],
        body: &FragmentBody,
        reader: ReadContext<'_>,
    ) -> Option<Self> {
        // The other shards count as used too, or the pages of one statement would displace each other's blocks.
        let others = reader.txn.shard_hashes(body.index_ref).into_iter().map(|(_, hashes)| hashes);
        let others = others.filter(|hashes| !hashes.overlaps(body.hashes));
        let parts = others.chain([body.hashes]).map(|hashes| (table.id, shape, hashes));
        let cache = Some((shape, reader.services.common.columns.lock().begin_scan(parts, needed)));
        let whole = Self::new(Rc::new(TableAccess::new(table)), needed.into(), vec![body.hashes]);
        let rest = Span { start: body.from.clone(), end: whole.rest.end.clone() };
        (whole.rest.start <= rest.start).then_some(Self {
            cache,
            rest,
            scope: ScanScope::Fragment,
            ..whole
        })
    }

    /// Returns a new scan of some hashes, in their order. Only the first of them begin at `from`.
    pub(super) fn part(&self, mut hashes: Vec<HashRange>, from: Key) -> Self {
        hashes.reverse();
        let mut part = Self::new(Rc::clone(&self.access), Rc::clone(&self.needed), hashes);
        part.rest.start = from;
        Self {
            cache: self.cache,
            counters: Arc::clone(&self.counters),
            scope: ScanScope::Part,
            ..part
        }
    }

    /// Returns the hashes of the current shard and of the following ones.
    pub(super) fn unread_hashes(&self) -> Vec<HashRange> {
        [self.hashes].into_iter().chain(self.later.iter().rev().copied()).collect()
    }

    /// Returns the first unread key of the current shard, unless it has ended.
    pub(super) fn resume_key(&self) -> Option<Key> {
        (!self.rest.is_empty()).then(|| self.rest.start.clone())
    }

    /// Returns the result of [`shape_of`], unless the blocks are private.
    pub(super) fn shape(&self) -> Option<u128> {
        self.cache.map(|(shape, _)| shape)
    }

    /// Whether this node has a block with these hashes and the needed columns.
    pub(super) fn is_cached(&self, hashes: HashRange, services: &Services) -> bool {
        let cache = services.common.columns.lock();
        let table = self.index_ref.table;
        let first = |shape| cache.block_from((table, shape, hashes), &self.rest.start);
        self.shape().and_then(first).is_some_and(|block| self.batch(&block).is_some())
    }

    /// Returns the place of the current shard's blocks in the cache, and the number of this scan.
    fn place(&self) -> Option<CachePlace> {
        self.cache.map(|(shape, scan)| ((self.access.descriptor.id, shape, self.hashes), scan))
    }

    /// Turns to the next shard at the end of one. Returns false after the last one.
    fn has_rest(&mut self) -> bool {
        if self.rest.is_empty()
            && let Some(hashes) = self.later.pop()
        {
            (self.hashes, self.rest, self.written) = (hashes, self.access.span(IndexId(0)), None);
        }
        !self.rest.is_empty()
    }

    fn batch(&self, block: &ColumnBlock) -> Option<ColumnBatch> {
        let column = |(is_needed, column): (&bool, &Option<Arc<PackedVector>>)| {
            if *is_needed {
                column.clone().map(BatchColumn::from)
            } else {
                Some(BatchColumn::default())
            }
        };
        Some(ColumnBatch {
            len: block.rows,
            columns: self.needed.iter().zip(&block.columns).map(column).collect::<Option<_>>()?,
        })
    }

    /// Whether the committed rows of a span at `at` are those that this transaction reads.
    fn is_current(&self, span: &Span, at: Timestamp, reader: ReadContext<'_>) -> bool {
        self.times.is_unchanged(span, self.hashes, at) && !reader.txn.may_have_written(span)
    }

    /// Reads the rows of the next block, with the large values that the scan needs.
    async fn stored_rows(
        &self,
        next: Option<&ColumnBlock>,
        reader: ReadContext<'_>,
    ) -> Result<StoredBlock, SqlError> {
        let rows = reader.services.analytic().block_rows
            / if self.is_first && self.scope == ScanScope::Table { FIRST_BLOCK_DIVISOR } else { 1 };
        // A block keeps its span until it has doubled, so that its neighbours stay usable.
        let (end, rows_max) = match next {
            Some(old) if old.span.start == self.rest.start => (&old.span.end, 2 * rows),
            Some(later) => (&later.span.start, rows),
            None => (&self.rest.end, rows),
        };
        let stored = reader
            .txn
            .read_block_of(
                self.index_ref,
                Span { start: self.rest.start.clone(), end: end.clone() },
                self.hashes,
                rows_max.max(1),
                reader.command,
                &|key| self.access.has_hash(key, self.hashes),
            )
            .await?;

        // The block is complete unless a needed column may refer to large values.
        let mut columns = self.access.descriptor.columns.iter().zip(&*self.needed);
        if !columns.any(|(column, is_needed)| *is_needed && column.ty.may_be_large())
            || !stored.may_have(has_references)
        {
            return Ok(stored);
        }

        // Read the large values. If only some rows are restored, the block ends before the first other one.
        let found = |(key, row): (&[u8], &[u8])| Found {
            key: key.to_vec().into(),
            row: row.to_vec().into(),
            version: None,
        };
        let mut rows = stored
            .keyed_rows()
            .map(|pair| pair.map(found))
            .collect::<Result<Vec<_>, _>>()
            .map_err(corrupted)?;
        let count = crate::large::restore(&self.access, &mut rows, &self.needed, reader).await?;
        Ok(StoredBlock::of_rows(
            &rows[..count],
            rows.get(count).map_or(stored.end, |later| later.key.clone()),
        ))
    }

    /// Whether a cached block is the next one, and other transactions have changed its rows since.
    fn is_outdated(&self, block: &ColumnBlock, reader: ReadContext<'_>) -> bool {
        let txn = reader.txn;
        block.span.start == self.rest.start
            && block.at <= self.times.at
            && !self.is_current(&block.span, block.at, reader)
            && !txn.may_have_written(&block.span)
            && !txn.is_stale()
    }

    /// Starts to apply the changed rows to an outdated block. Returns `None` if it must be read again.
    async fn update(
        &mut self,
        old: &ColumnBlock,
        reader: ReadContext<'_>,
    ) -> Result<Option<Pending<'static, ColumnBlock>>, SqlError> {
        let txn = reader.txn;
        let services = reader.services;

        // The written keys are read once for the rest of the scan.
        let written = match &self.written {
            Some(known) => known,
            None => self.written.insert(
                txn.written_keys(self.index_ref, &self.rest, self.hashes, reader.command).await?,
            ),
        };

        // An update pays only for a few changed rows, in a block that has its keys and all needed columns.
        let is_worth = |keys: &Vec<Key>| {
            keys.len() <= 4 + old.rows / 8 && old.rows < 2 * services.analytic().block_rows
        };
        let Some(mut changed) = written
            .since(&old.span, old.at)
            .filter(is_worth)
            .filter(|_| old.keys.is_some() && self.batch(old).is_some())
        else {
            return Ok(None);
        };

        // Read the present versions of the changed rows. Large values need a full read.
        changed.retain(|key| self.access.has_hash(key, self.hashes));
        let found = txn
            .read_routed(
                self.index_ref,
                &self.access.routed(changed.clone())?,
                Locking { mode: LockMode::None, wait: reader.wait },
                reader.command,
            )
            .await?;
        let rows = Vec::from_iter(found.into_iter().flatten());
        if rows.iter().any(|found| has_references(&found.row)) {
            return Ok(None);
        }
        self.rest.start = old.span.end.clone();
        let block = ColumnBlock { at: self.times.at, ..old.clone() };
        let decoder = Arc::clone(&self.decoder);
        Ok(Some(services.compute(move || super::delta::apply(block, &changed, &rows, &decoder))))
    }

    /// Returns which columns are decoded for a block that has these ones.
    fn missing_columns(
        &self,
        columns: &[Option<Arc<PackedVector>>],
        services: &Services,
    ) -> Vec<bool> {
        // Reading costs far more than decoding. So a block that is read for further columns gets all narrow ones.
        let takes_all = columns.iter().any(Option::is_some)
            && services.common.columns.lock().bytes < services.analytic().cache_bytes / 2;
        (0..columns.len())
            .map(|at| {
                columns[at].is_none()
                    && (self.needed[at]
                        || takes_all && is_narrow(&self.access.descriptor.columns[at].ty))
            })
            .collect()
    }

    /// Reads the next block and starts to decode it. `next` is the first cached block of the rest.
    async fn read(
        &mut self,
        next: Option<Arc<ColumnBlock>>,
        reader: ReadContext<'_>,
    ) -> Result<(Pending<'static, ColumnBlock>, bool), SqlError> {
        let outdated = next.as_deref().filter(|old| self.is_outdated(old, reader));
        if let Some(old) = outdated
            && let Some(job) = self.update(old, reader).await?
        {
            return Ok((job, true));
        }
        let is_outdated = outdated.is_some();
        let stored = self.stored_rows(next.as_deref(), reader).await?;
        let span = Span {
            start: std::mem::replace(&mut self.rest.start, stored.end.clone()),
            end: stored.end.clone(),
        };
        // With the earliest timestamp, the block also serves readers that began before this one. But the transaction of a
        // fragment may have committed since the times were read.
        let at = self
            .times
            .unchanged_since(&span, self.hashes)
            .filter(|_| !is_outdated && self.scope != ScanScope::Fragment)
            .unwrap_or(self.times.at);
        let decoder = Arc::clone(&self.decoder);
        let reused = next.filter(|old| old.span == span && self.is_current(&span, old.at, reader));
        let reused_rows = reused.as_ref().map(|old| old.rows);
        let mut columns =
            reused.map_or_else(|| vec![None; decoder.width()], |old| old.columns.clone());
        let missing = self.missing_columns(&columns, reader.services);
        let is_shared = is_outdated || self.is_current(&span, at, reader);
        let job = reader.services.compute(move || {
            let rows = stored.rows().map_err(corrupted)?;
            if reused_rows.is_some_and(|count| count != rows.len()) {
                return Err(TxnError::Ended.into()); // the transaction of this fragment has committed
            }
            work::charge(rows.len() as u64);
            for (at, vector) in decoder
                .decode_columns(&rows, &missing)
                .map_err(corrupted)?
                .iter()
                .enumerate()
                .filter(|(at, _)| missing[*at])
            {
                columns[at] = Some(Arc::new(PackedVector::new(vector)));
            }
            let mut keys = BlockKeys::default();
            if is_outdated {
                stored.keyed_rows().flatten().for_each(|(key, _)| keys.push(key));
            }
            Ok(ColumnBlock {
                span,
                at,
                keys: is_outdated.then(|| Arc::new(keys)),
                rows: rows.len(),
                columns,
            })
        });
        Ok((job, is_shared))
    }

    /// Returns the last block that was read, if no call has returned it yet.
    pub(super) async fn finish_decoding(
        &mut self,
        reader: ReadContext<'_>,
    ) -> Result<Option<ColumnBatch>, SqlError> {
        let Some((job, place)) = self.decoding.take() else { return Ok(None) };
        let block = job.await?;
        let services = reader.services;
        let batch = self.batch(&block);
        self.counters.add(0, block.rows);
        if let Some((table, scan)) = place {
            services.common.columns.lock().insert(
                table,
                scan,
                block,
                services.analytic().cache_bytes,
            );
        }
        Ok(batch)
    }

    /// Returns the next batches, or `None` at the end. At most `blocks_max` of them come from the cache.
    pub(super) async fn next_blocks(
        &mut self,
        blocks_max: usize,
        reader: ReadContext<'_>,
    ) -> Result<Option<Vec<ColumnBatch>>, SqlError> {
        if !self.has_rest() {
            return Ok(self.finish_decoding(reader).await?.map(|batch| vec![batch]));
        }
        let txn = reader.txn;

        // Fetch the write times, which decide whether a cached block is current. A new timestamp needs new ones.
        if self.is_first || self.times.at != txn.timestamp_of(reader.command) {
            let unread = if self.later.is_empty() {
                self.rest.clone()
            } else {
                self.access.span(IndexId(0))
            };
            let hashes = self.later.iter().fold(self.hashes, |all, range| HashRange {
                first: all.first.min(range.first),
                last: all.last.max(range.last),
            });
            self.times = txn.write_times(self.index_ref, &unread, hashes, reader.command).await?;
            self.written = None;
        }

        // Take current blocks from the cache until one must be read. Its decoding continues in the background.
        let mut batches = Vec::new();
        let mut started = None;
        while started.is_none() && self.has_rest() && batches.len() < blocks_max {
            reader.tick(4).await;
            let next = self.place().and_then(|(table, _)| {
                reader.services.common.columns.lock().block_from(table, &self.rest.start)
            });
            match next
                .as_ref()
                .filter(|block| {
                    block.span.start == self.rest.start
                        && self.is_current(&block.span, block.at, reader)
                })
                .and_then(|block| Some((self.batch(block)?, block.span.end.clone())))
            {
                Some((batch, end)) => {
                    self.counters.add(0, batch.len);
                    batches.push(batch);
                    self.rest.start = end;
                }
                None => {
                    let (job, is_shared) = self.read(next, reader).await?;
                    started = Some((job, self.place().filter(|_| is_shared)));
                }
            }
            if self.is_first {
                break;
            }
        }

        // The block from the previous call precedes these batches.
        batches.splice(..0, self.finish_decoding(reader).await?);
        self.decoding = started;

        // The first call returns its block at once.
        if std::mem::take(&mut self.is_first) {
            batches.extend(self.finish_decoding(reader).await?);
        }
        Ok(Some(batches))
    }
}

impl BatchSource for BlockScan {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(self.next_blocks(CACHED_BLOCKS_MAX, run.context.reader(run.command)))
    }
}

fn is_narrow(ty: &DataType) -> bool {
    (1..=8).contains(&ty.len())
        || matches!(
            ty,
            DataType::Numeric { precision: Some(_) }
                | DataType::Char(Some(..=32))
                | DataType::Varchar(Some(..=32))
        )
}
