//! Copies of small tables and indexes that a cell reads often at other nodes, and that seldom change.
//!
//! The cell gets a read lease from each shard, and then reads all rows. They are valid from that timestamp to the end of the lease
//! epoch. See `replica::read_lease`.
//!
//! # Invariants
//!
//! * One lease epoch lasts from before the requests for the leases to the timestamp of the copy. So no leader has ended its lease.
//! * A copy may cost as much as the reads that have caused it. If it has saved fewer, the next one needs twice as many.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::future::try_join_all;

use super::error::TxnError;
use super::scan::after;
use super::source::TxnSource;
use super::transaction::Transaction;
use super::types::{CommandNumber, Found, Isolation, ScanBatch, ScanRequest, TxnOptions};
use crate::knob;
use crate::replica::read_lease::{KeyPrefix, prefix_key};
use crate::replica::request::{LeaseBody, RequestBody, ShardResponse};
use shardforge_base::id::ShardId;
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;

/// The memory of a copied row beyond its key and value, in bytes.
const ROW_BYTES: usize = size_of::<Found>();
/// Copying so many bytes takes about as long as one read at another node.
const BYTES_PER_READ: usize = 4 << 10;

/// All rows of a table or index.
pub(super) struct TableCopy {
    /// The timestamp at which they were read.
    from: Timestamp,
    /// In key order.
    rows: Vec<Found>,
    bytes: usize,
}

impl TableCopy {
    pub(super) fn get(&self, key: &Key) -> Option<Found> {
        let at = self.rows.binary_search_by(|row| row.key.cmp(key)).ok()?;
        Some(self.rows[at].clone())
    }

    /// Returns the first rows of a span, at most `rows_max`, which is at least 1.
    pub(super) fn scan(&self, span: &Span, reverse: bool, rows_max: usize) -> ScanBatch {
        let [start, end] =
            [&span.start, &span.end].map(|end| self.rows.partition_point(|row| row.key < *end));
        let within = &self.rows[start..end];
        let rows: Vec<Found> = match reverse {
            true => within.iter().rev().take(rows_max).cloned().collect(),
            false => within.iter().take(rows_max).cloned().collect(),
        };
        work::charge(rows.len() as u64);
        let last = rows.last().filter(|_| rows.len() < within.len());
        ScanBatch { resume: last.map(|last| after(span, &last.key, reverse)), rows }
    }
}

/// The reads of a table or index in a cell.
#[derive(Default)]
struct Demand {
    /// Since the last attempt to copy it, or since its last copy has ended.
    reads: usize,
    /// How often the reads before the next attempt are doubled.
    doublings: u32,
    copy: Option<Rc<TableCopy>>,
}

impl Demand {
    fn reads_min(&self) -> usize {
        knob::copy_reads_min() << self.doublings
    }

    /// Counts an attempt that has failed or has saved too few reads.
    fn back_off(&mut self) {
        self.doublings = knob::copy_doublings_max().min(self.doublings + 1);
    }

    fn drop_copy(&mut self) {
        if self.copy.take().is_some() && std::mem::take(&mut self.reads) < self.reads_min() {
            self.back_off();
        }
    }
}

#[derive(Default)]
struct Copies {
    /// The lease epoch of all copies.
    epoch: u64,
    demands: BTreeMap<KeyPrefix, Demand>,
    /// Whether a task makes a copy. One runs at a time.
    is_copying: bool,
}

impl Copies {
    fn enter_epoch(&mut self, epoch: u64) {
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.demands.values_mut().for_each(Demand::drop_copy);
        }
    }

    fn bytes(&self) -> usize {
        self.demands.values().flat_map(|demand| &demand.copy).map(|copy| copy.bytes).sum()
    }

    /// Returns the demand for some rows. A full list first loses those without a copy, and all if that does not suffice.
    fn demand(&mut self, prefix: KeyPrefix) -> &mut Demand {
        if knob::leases_max() <= self.demands.len() && !self.demands.contains_key(&prefix) {
            self.demands.retain(|_, demand| demand.copy.is_some());
            if knob::leases_max() / 2 <= self.demands.len() {
                self.demands.clear();
            }
        }
        self.demands.entry(prefix).or_default()
    }

    /// Adds a copy. Those with the fewest reads make way for it.
    fn add(&mut self, prefix: KeyPrefix, copy: TableCopy) {
        while knob::copies_bytes_max() < self.bytes() + copy.bytes {
            let copied = self.demands.values_mut().filter(|demand| demand.copy.is_some());
            let Some(least_read) = copied.min_by_key(|demand| demand.reads) else { return };
            least_read.drop_copy();
            least_read.back_off();
        }
        let demand = self.demand(prefix);
        (demand.reads, demand.copy) = (0, Some(Rc::new(copy)));
    }
}

/// The copies of a cell.
#[derive(Default)]
pub(super) struct TableCopies(RefCell<Copies>);

impl TxnSource {
    /// Reads one row from a copy, in a transaction of its own. The inner `None` means that there is no such row. Returns `None` if
    /// there is no copy, or if no catalog lease confirms it and the version of the catalog.
    #[inline(never)]
    pub fn try_read_copy(&self, catalog_version: u64, key: &Key) -> Option<Option<Found>> {
        let copies = &mut *self.copies.0.borrow_mut();
        copies.enter_epoch(self.oracle.lease_epoch().0);
        let demand = copies.demands.get_mut(key.0.first_chunk()?)?;
        let copy = demand.copy.as_ref()?;
        self.oracle.keep_lease();
        if self.leased_catalog_version() != Some(catalog_version) {
            return None;
        }
        crate::mark!(CopyRead);
        demand.reads = demand.reads.saturating_add(1);
        Some(copy.get(key))
    }

    /// Whether this cell has a copy of the table or index of a key.
    pub(super) fn has_copy_of(&self, key: &Key) -> bool {
        let copies = &mut *self.copies.0.borrow_mut();
        copies.enter_epoch(self.oracle.lease_epoch().0);
        let demand = key.0.first_chunk().and_then(|prefix| copies.demands.get(prefix));
        demand.is_some_and(|demand| demand.copy.is_some())
    }

    /// Counts a read. Returns the copy of its rows, or begins to make one if there were enough reads.
    fn demand_copy(
        self: &Rc<Self>,
        index_ref: IndexRef,
        prefix: KeyPrefix,
    ) -> Option<Rc<TableCopy>> {
        let copies = &mut *self.copies.0.borrow_mut();
        copies.enter_epoch(self.oracle.lease_epoch().0);
        let is_copying = copies.is_copying;
        let demand = copies.demand(prefix);
        demand.reads = demand.reads.saturating_add(1);
        if demand.copy.is_some() || is_copying || demand.reads < demand.reads_min() {
            return demand.copy.clone();
        }
        let earned_bytes = std::mem::take(&mut demand.reads).saturating_mul(BYTES_PER_READ);
        let bytes_max = earned_bytes.min(knob::copies_bytes_max() / 4);
        copies.is_copying = true;
        self.router.clock().spawn_detached(Rc::clone(self).copy(index_ref, prefix, bytes_max));
        None
    }

    async fn copy(self: Rc<Self>, index_ref: IndexRef, prefix: KeyPrefix, bytes_max: usize) {
        let copied = self.read_leased(index_ref, prefix, bytes_max).await;
        let copies = &mut *self.copies.0.borrow_mut();
        copies.is_copying = false;
        copies.enter_epoch(self.oracle.lease_epoch().0);
        match copied {
            // The epoch of the copy's timestamp lies between these two.
            Ok(Some((epoch, copy))) if epoch == copies.epoch => copies.add(prefix, copy),
            Ok(_) | Err(_) => copies.demand(prefix).back_off(),
        }
    }

    /// Gets the leases and reads the rows. Returns them with the epoch before the leases, or `None` if a shard refuses or they are too large.
    async fn read_leased(
        self: &Rc<Self>,
        index_ref: IndexRef,
        prefix: KeyPrefix,
        bytes_max: usize,
    ) -> Result<Option<(u64, TableCopy)>, TxnError> {
        let before = self.oracle.grant(Timestamp::ZERO, self.deadline()).await?;
        let lease = LeaseBody {
            prefix,
            index: index_ref.index,
            now: before.first,
            epoch: before.lease_epoch,
        };
        let shards = self.router.cache().map().route(index_ref, Route::All);
        let asked = shards.iter().map(|shard| self.ask(*shard, RequestBody::Lease(lease)));
        if try_join_all(asked).await?.iter().any(|answer| *answer != ShardResponse::Leased(true)) {
            return Ok(None);
        }

        // This timestamp is above those of the commits that the shards have accepted before the leases.
        let isolation = Isolation::RepeatableRead;
        let txn = self.begin(TxnOptions { isolation, read_only: true, ..TxnOptions::default() });
        let mut copy = TableCopy { from: txn.begin_statement().await?, rows: Vec::new(), bytes: 0 };
        let mut unread = Some(Span::prefix(prefix_key(prefix)));
        while let Some(span) = unread {
            let rows_max = limit::SCAN_ROWS_MAX;
            let request =
                ScanRequest { index_ref, route: Route::All, span, reverse: false, rows_max };
            let batch = txn.scan(request).await?;
            for Found { key, row, version } in batch.rows {
                copy.bytes += ROW_BYTES + key.0.len() + row.len();
                // A slice would keep its whole message.
                copy.rows.push(Found {
                    key: key.0.to_vec().into(),
                    row: row.to_vec().into(),
                    version,
                });
            }
            if bytes_max < copy.bytes {
                return Ok(None);
            }
            unread = batch.resume;
        }
        Ok(Some((before.lease_epoch, copy)))
    }
}

impl Transaction {
    /// Returns the copy that has the committed rows of a read without locks, which begins at `key` and would go to `shards`.
    /// The second value is the timestamp of the command.
    #[inline]
    pub(super) fn copy_for(
        &self,
        index_ref: IndexRef,
        shards: &[ShardId],
        key: &Key,
        command: CommandNumber,
    ) -> Option<(Rc<TableCopy>, Timestamp)> {
        let source = &self.source;
        let cache = source.router.cache();
        let is_remote =
            |shard: &ShardId| cache.leader(*shard).is_some_and(|leader| leader != source.node);
        if !cache.has_peers()
            || index_ref.is_system()
            || self.is_stale
            || !shards.iter().any(is_remote)
        {
            return None;
        }
        // Spilled writes are only in the shards, and a bulk load of a schema change ends no lease.
        let state = &mut *self.state.borrow_mut();
        if state.changes_catalog || !state.spill.shards.is_empty() || !state.late_tables.is_empty()
        {
            return None;
        }
        let at = state.read_point(command).at;
        let copy = source.demand_copy(index_ref, *key.0.first_chunk()?)?;
        let (epoch, epoch_lasts_to) = source.oracle.lease_epoch();
        let is_valid = copy.from <= at
            && if state.is_early(at) {
                state.admits_early_copy(epoch)
            } else {
                at <= epoch_lasts_to
            };
        is_valid.then(|| {
            crate::mark!(CopyRead);
            (copy, at)
        })
    }
}
