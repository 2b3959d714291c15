//! Closed timestamps, and the reads that every replica serves at them.
//!
//! A leader closes a timestamp as if it had read all keys at it: later commits get later timestamps, also at the next
//! leader. It then sends the timestamp and its applied index to the other replicas. A replica that has applied this index has
//! all versions up to the timestamp. It needs no lease and no majority to read them.
//!
//! # Invariants
//!
//! * A replica does not read at or above the timestamp of one of its intents, whose outcome may still change.
//!
//! # Source
//!
//! The side transport of CockroachDB's closed timestamps. Decision 0420 compares it with log entries.

use std::ops::RangeInclusive;

use super::error::ReplicaError;
use crate::knob;

use super::read::stored;
use super::replica::Replica;
use super::request::{GetBody, ScanBody, ShardResponse, StaleRead, StoredVersion};
use crate::mvcc::read::{
    expect_filtered, expect_rows, expect_versions, family_of, scan_at, versions_at,
};
use crate::mvcc::version::is_tombstone;
use crate::storage::port::{ReadReply, ReadRequest};
use crate::storage::provisional::{BatchReader, FilteredRead};
use shardforge_base::id::TxnId;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// Closed timestamps, each with the index that a replica must have applied.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClosedTimestamps {
    /// The newest one whose index the replica had applied.
    reached: (Timestamp, u64),
    /// The oldest later one. A replica that lags would never reach the newest one.
    next: (Timestamp, u64),
}

impl Replica {
    /// Closes a timestamp that was granted before the call. Returns the index for [`Self::note_closed`], or `None` if
    /// this replica cannot do that now.
    pub async fn close(&self, at: Timestamp) -> Option<u64> {
        let term = self.led_term().filter(|_| self.is_serving())?;
        // The check of a large transaction may take longer than the delay of closed timestamps.
        if self
            .leader
            .borrow()
            .tscache
            .reservations
            .awaits_spilled_commit(self.ports.clock.now().mono)
        {
            return None;
        }
        // So may a commit of many parts. Stale reads stay below its intents anyway.
        if self.ports.machine.with_intents(|intents| intents.awaits_parts(self.shard(), at)) {
            return None;
        }
        let promised = self.leader.borrow().promised.max(at);
        self.leader.borrow_mut().promised = promised;
        let all = Span { start: Key::MIN, end: Key::from(vec![0xff; 8]) };
        let is_writing = self.latches.decided_in(&all, at).is_some();
        // A look at the lease would keep an idle group awake.
        self.ports.consensus.read_index().await.ok()?;
        self.still(term).ok().filter(|()| !is_writing)?;
        crate::mark!(TimestampClosed, self.shard());
        Some(self.applied_index())
    }

    fn applied_index(&self) -> u64 {
        self.ports.machine.applied_position().map_or(0, |at| at.index)
    }

    /// Records that no entry after `index` writes at or below a timestamp.
    pub fn note_closed(&self, at: Timestamp, index: u64) {
        let mut closed = self.closed.get();
        let applied = self.applied_index();
        if closed.next.1 <= applied {
            closed.reached = closed.reached.max(closed.next);
            closed.next = closed.next.max((at, index));
        }
        self.closed.set(closed);
    }

    /// Returns the newest closed timestamp whose entries are applied.
    pub fn closed_timestamp(&self) -> Option<Timestamp> {
        let ClosedTimestamps { reached, next } = self.closed.get();
        let applied = self.applied_index();
        [next, reached].into_iter().find(|(_, index)| *index <= applied).map(|(at, _)| at)
    }

    /// Returns the timestamp below which this replica refuses commits, for the simulator's checks. `None` unless it serves.
    pub fn commit_floor(&self) -> Option<Timestamp> {
        self.is_serving().then(|| self.leader.borrow().commit_floor())
    }

    /// Returns the timestamps at which this replica serves stale reads. There may be none.
    pub fn readable(&self) -> RangeInclusive<Timestamp> {
        let oldest = self.ports.machine.oldest_prepared();
        let decided = oldest.map_or(Timestamp::MAX, Timestamp::previous);
        self.ports.machine.threshold().next()
            ..=self.closed_timestamp().unwrap_or_default().min(decided)
    }

    /// Serves a read at a closed timestamp. The store must not be replaced meanwhile.
    pub(super) async fn read_stale(&self, read: &StaleRead) -> Result<ShardResponse, ReplicaError> {
        let (StaleRead::Get(GetBody { at, .. })
        | StaleRead::Scan(ScanBody { at, .. })
        | StaleRead::Block(ScanBody { at, .. })) = *read;
        self.check_age(at)?;
        if !self.readable().contains(&at) {
            return Err(ReplicaError::NotReady);
        }
        let response = match read {
            StaleRead::Get(body) => self.get_stale(body).await?,
            StaleRead::Scan(body) => self.scan_stale(body).await?,
            StaleRead::Block(body) => super::block::as_block(self.scan_stale(body).await?),
        };
        self.check_age(at).map(|()| response)
    }

    async fn get_stale(&self, body: &GetBody) -> Result<ShardResponse, ReplicaError> {
        let mut versions = Vec::with_capacity(body.keys.len());
        for keys in body.keys.chunks(knob::keys_read_max()) {
            let request = versions_at(family_of(body.index_ref.index), keys, body.at);
            let reply = self.read_committed(request, &keys[0], body.at).await?;
            versions.extend(
                expect_versions(reply, keys.len()).into_iter().map(|found| found.map(stored)),
            );
        }
        Ok(ShardResponse::Versions { versions, tokens: Vec::new() })
    }

    async fn scan_stale(&self, body: &ScanBody) -> Result<ShardResponse, ReplicaError> {
        let ScanBody { index_ref, ref span, at, reverse, rows_max, .. } = *body;
        let request =
            scan_at(family_of(index_ref.index), span.clone(), at, reverse, rows_max as usize);
        let (rows, resume, _) = expect_rows(self.read_committed(request, &span.start, at).await?);
        let live = rows.into_iter().filter(|(_, version)| !is_tombstone(&version.value));
        let rows: Vec<(Key, StoredVersion)> =
            live.map(|(key, version)| (Key(key), stored(version))).collect();
        Ok(ShardResponse::Rows { rows, tokens: Vec::new(), resume })
    }

    /// Reads versions of a key's table. A batch that is still pending will commit above the closed timestamp.
    async fn read_committed(
        &self,
        request: ReadRequest,
        key: &Key,
        at: Timestamp,
    ) -> Result<ReadReply, ReplicaError> {
        if !self.is_spilled(key, at) {
            return Ok(self.read_store(request).await?);
        }
        let reader = BatchReader::of(TxnId::default());
        let states = self.ports.machine.spills().states().clone();
        let request = ReadRequest::Filtered(Box::new(FilteredRead { request, reader, states }));
        Ok(expect_filtered(self.read_store(request).await?).0)
    }
}
