//! Requests of spilled transactions at a leader.

use super::marker::Marker;
use super::state::{SpillChange, SpillPhase};
use crate::knob;
use crate::mvcc::load;
use crate::mvcc::read::family_of;
use crate::replica::command::Part;
use crate::replica::error::ReplicaError;
use crate::replica::latch::LatchGuard;
use crate::replica::proposer::Tail;
use crate::replica::replica::Replica;
use crate::replica::request::{
    CommitBody, CommitOutcome, LockMode, LockToken, ShardResponse, ShardWrite, SpillBody, TxnRef,
};
use crate::replica::write::{check_sizes, written};
use crate::storage::packed::PackedPairs;
use crate::storage::port::{ReadReply, ReadRequest};
use crate::storage::provisional::BatchState;
use shardforge_base::id::{IndexId, SYSTEM_SHARD, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;
use std::collections::BTreeMap;

/// The outcome for a transaction that the shard has aborted, or that has lost a lock.
const LOST: CommitOutcome = CommitOutcome::Changed(u32::MAX);

impl Replica {
    /// Serves a request of a spilled transaction. It may be repeated.
    pub(in crate::replica) async fn spill(
        &self,
        body: &SpillBody,
    ) -> Result<ShardResponse, ReplicaError> {
        if self.shard() == SYSTEM_SHARD {
            return Err(ReplicaError::Refused(
                "writes to system tables are not spilled".to_owned(),
            ));
        }
        let term = self.enter().await?;
        let outcome = match body {
            SpillBody::Write { batch, kept } => self.write_batch(term, batch, *kept).await?,
            SpillBody::Append { txn, at, index_ref, rows } => {
                self.append_batch(term, *txn, *at, *index_ref, rows).await?
            }
            SpillBody::Undo { txn, above, up_to } => {
                crate::mark!(SpillUndone, self.shard(), txn.id.node);
                self.change_open(term, *txn, *up_to, SpillChange::Undo(*above)).await?
            }
            SpillBody::Guard { txn, reads, locks } => self.guard(term, *txn, reads, locks).await?,
            SpillBody::DelayReaders { txn } => {
                if self.is_running(*txn) {
                    let marker = vec![Marker::Commit.key(*txn)];
                    self.reserve(*txn, marker, Timestamp::ZERO, knob::reservation_time_max());
                }
                CommitOutcome::Done(Timestamp::ZERO)
            }
        };
        if !matches!(outcome, CommitOutcome::Done(_)) {
            // A deposed leader must not refuse, because its data may be old.
            self.confirm(term).await?;
        }
        Ok(ShardResponse::Commit(outcome))
    }

    async fn write_batch(
        &self,
        term: u64,
        body: &CommitBody,
        kept: LockToken,
    ) -> Result<CommitOutcome, ReplicaError> {
        check_sizes(body)?;
        self.throttle(body.writes.iter().map(ShardWrite::bytes).sum()).await;
        let txn = body.txn.id;
        let at = body.at;
        let keys: Vec<Key> = body.writes.iter().map(|write| write.key.clone()).collect();

        // Latch the keys and read their newest versions. If another spilled transaction has one, wait and try again.
        let (latch, newest) = loop {
            self.wait_for_locks(term, body).await?;
            let latch = self.latch_spill(term, txn, &keys).await?;
            if let Some(outcome) = self.earlier_outcome(txn, at)? {
                return Ok(outcome);
            }
            let (newest, blocker) = self.newest_versions(term, body, true).await?;
            let Some(owner) = blocker else { break (latch, newest) };
            drop(latch);
            self.await_spill(term, body.txn, owner, body.wait).await?;
        };
        self.still(term)?;

        // The keys must be in the expected state, and the batch must be later than all their versions.
        if let Some(outcome) = self.check_expectations(body, &newest)? {
            return Ok(outcome);
        }
        let written_at = newest[..keys.len()].iter().filter_map(|version| version.at).max();
        if let Some(later) = written_at.filter(|written_at| at <= *written_at) {
            return Ok(CommitOutcome::Pushed(later.next()));
        }
        latch.decide(at);

        // Replicate the batch, with the oldest schema version that it uses for each table.
        let mut tables = BTreeMap::new();
        for IndexRef { table, version, .. } in body.writes.iter().map(|write| write.index_ref) {
            let oldest = tables.entry(table).or_insert(version);
            *oldest = version.min(*oldest);
        }
        let change = SpillChange::Write { writes: written(&body.writes, &newest), tables };
        crate::mark!(SpillProposed, self.shard(), txn.node);
        self.propose(term, Part::Spill { txn, at, change }, Tail::latched(latch)).await?;
        // The versions exclude other writers from now on.
        self.leader.borrow_mut().locks.release_some(txn, &keys, kept);
        Ok(CommitOutcome::Done(at))
    }

    /// Returns the outcome of a batch that must not be written, because the request is repeated or late.
    fn earlier_outcome(
        &self,
        txn: TxnId,
        at: Timestamp,
    ) -> Result<Option<CommitOutcome>, ReplicaError> {
        let spills = self.ports.machine.spills();
        if spills.states().get(&at) == Some(&BatchState::Pending(txn)) {
            crate::mark!(SpillRepeated, self.shard(), txn.node);
            return Ok(Some(CommitOutcome::Done(at)));
        }
        if limit::SPILL_BATCHES_MAX <= spills.states().len() {
            return Err(ReplicaError::Limit(
                "batches of large and prepared transactions in one shard".to_owned(),
            ));
        }
        let is_late = spills
            .record(txn)
            .is_some_and(|record| record.phase != SpillPhase::Open || at <= record.last);
        Ok(is_late.then_some(LOST))
    }

    /// Takes the latches of keys and of a transaction's markers. Waits until none of them has an intent.
    pub(super) async fn latch_spill(
        &self,
        term: u64,
        txn: TxnId,
        keys: &[Key],
    ) -> Result<LatchGuard, ReplicaError> {
        loop {
            self.still(term)?;
            let keys: Vec<Key> =
                Marker::keys(txn).into_iter().chain(keys.iter().cloned()).collect();
            let intent =
                self.ports.machine.with_intents(|intents| intents.on(keys.iter(), Timestamp::MAX));
            match intent.map_or_else(|| self.latches.try_acquire(keys), |(_, settled)| Err(settled))
            {
                Ok(latch) => return Ok(latch),
                Err(event) => event.wait().await,
            }
        }
    }

    /// Replicates a change of a transaction that is open, or has no record yet.
    async fn change_open(
        &self,
        term: u64,
        txn: TxnRef,
        at: Timestamp,
        change: SpillChange,
    ) -> Result<CommitOutcome, ReplicaError> {
        let latch = self.latch_spill(term, txn.id, &[]).await?;
        if txn.start <= self.leader.borrow().closed {
            return Err(ReplicaError::TooOld);
        }
        if self.phase_of(txn.id).is_some_and(|phase| phase != SpillPhase::Open) {
            return Ok(LOST);
        }
        self.propose(term, Part::Spill { txn: txn.id, at, change }, Tail::latched(latch)).await?;
        Ok(CommitOutcome::Done(at))
    }

    /// Makes the locks of a transaction durable, and adds shared ones on the spans that it has read.
    async fn guard(
        &self,
        term: u64,
        txn: TxnRef,
        reads: &[Span],
        locks: &[(Key, LockToken)],
    ) -> Result<CommitOutcome, ReplicaError> {
        let are_held = || {
            locks.iter().all(|(key, token)| self.leader.borrow().locks.holds(txn.id, key, *token))
        };
        if !are_held() {
            return Ok(LOST);
        }
        let mode_of = |key| self.leader.borrow().locks.mode_of(txn.id, key);
        let locked = locks.iter().map(|(key, _)| (Span::point(key.clone()), mode_of(key)));
        let guards =
            reads.iter().map(|span| (span.clone(), LockMode::Shared)).chain(locked).collect();
        crate::mark!(GuardsProposed, self.shard(), txn.id.node);
        let outcome = self.change_open(term, txn, txn.start, SpillChange::Guard(guards)).await?;
        Ok(if are_held() { outcome } else { LOST })
    }

    pub(super) fn phase_of(&self, txn: TxnId) -> Option<SpillPhase> {
        self.ports.machine.spills().record(txn).map(|record| record.phase)
    }

    /// Whether this shard may have aborted the batches of a transaction. Its reads would lack its own writes.
    ///
    /// The record of an abort ends when the threshold passes it. A statement at READ COMMITTED can still read above that
    /// threshold. The threshold passes the start of a running transaction only if its node was declared dead.
    #[inline]
    pub(in crate::replica) fn has_lost_writes(&self, txn: TxnRef) -> bool {
        if let Some(phase) = self.phase_of(txn.id) {
            return phase == SpillPhase::Aborted;
        }
        txn.start <= self.ports.machine.threshold()
            && txn.start != Timestamp::ZERO
            && self.shard() != SYSTEM_SHARD
    }

    /// Returns the response to a read, unless the reader has lost its writes.
    pub(in crate::replica) fn unless_lost(
        &self,
        txn: TxnRef,
        rows: ShardResponse,
    ) -> ShardResponse {
        if self.has_lost_writes(txn) { ShardResponse::Commit(LOST) } else { rows }
    }

    /// Whether a transaction has spilled here and has not ended.
    pub(super) fn is_running(&self, txn: TxnId) -> bool {
        matches!(self.phase_of(txn), Some(SpillPhase::Open | SpillPhase::Detached))
    }

    /// Checks the commit of a marker by `writer` at `at`. Returns the outcome to report if its transaction has ended here.
    ///
    /// # Errors
    ///
    /// [`ReplicaError::WrongSchema`] if a schema change has come between a batch and the commit.
    pub(in crate::replica) fn check_marker(
        &self,
        txn: TxnId,
        writer: TxnId,
        at: Timestamp,
    ) -> Result<Option<CommitOutcome>, ReplicaError> {
        let spills = self.ports.machine.spills();
        let Some(record) = spills.record(txn) else { return Ok(Some(LOST)) };
        match record.phase {
            SpillPhase::Committed(_) | SpillPhase::Aborted => return Ok(Some(LOST)),
            // Schema changes wait for it behind their fences. Writers that wait for its locks must commit above it.
            SpillPhase::Detached => {
                let tscache = &mut self.leader.borrow_mut().tscache;
                // A full cache joins the spans to a read of all keys. That must not push the marker itself.
                for (span, _) in record.guards.iter().flatten() {
                    tscache.raise_span(span, at, Some(writer));
                }
            }
            SpillPhase::Open => {
                for (&table, &version) in &record.tables {
                    self.check_fence(IndexRef { table, version, index: IndexId(0) })?;
                }
            }
        }
        Ok(None)
    }

    /// Stores a batch with one latch and one read of the store for all its keys.
    async fn append_batch(
        &self,
        term: u64,
        txn: TxnRef,
        at: Timestamp,
        index_ref: IndexRef,
        rows: &PackedPairs,
    ) -> Result<CommitOutcome, ReplicaError> {
        // The rows must be well formed and in strictly ascending order.
        let keys: Vec<&[u8]> = load::rows(rows).map(|(key, _)| key).collect();
        let is_valid = load::check(rows, at).is_ok() && keys.is_sorted_by(|a, b| a < b);
        let (Some(first), Some(last), true) = (keys.first(), keys.last(), is_valid) else {
            return Err(ReplicaError::Refused("invalid rows in a batch".to_owned()));
        };
        let span =
            Span { start: first.to_vec().into(), end: Span::prefix(last.to_vec().into()).end };
        self.throttle(rows.len()).await;
        let latch = self.latch_spill(term, txn.id, &[]).await?;
        if let Some(outcome) = self.earlier_outcome(txn.id, at)? {
            return Ok(outcome);
        }

        // Latch the whole span, and look for any stored key in it.
        let is_latched = latch.try_extend(&span);
        let stored = self
            .pinned(
                term,
                ReadRequest::Scan {
                    family: family_of(index_ref.index),
                    span,
                    rows_max: 1,
                    bytes_max: 1,
                },
            )
            .await?;
        self.check_fence(index_ref)?;

        // The span is free if it has no latch and no stored key, no key is locked, and no spill has guards.
        let is_free = {
            let leader = self.leader.borrow();
            if txn.start <= leader.closed {
                return Err(ReplicaError::TooOld);
            }
            let is_locked =
                |key: &&[u8]| leader.locks.is_held_by_other(&Key(rows.share(key)), txn.id);
            is_latched
                && matches!(stored, ReadReply::Pairs { pairs, .. } if pairs.is_empty())
                && (leader.locks.is_empty() || !keys.iter().any(is_locked))
                && self.ports.machine.spills().unfinished().all(|record| record.guards.is_none())
        };
        // A refusal is replicated too, as an undo of nothing. So a delayed copy of the request is late.
        let change = if is_free {
            latch.decide(at);
            SpillChange::Append(index_ref, rows.clone())
        } else {
            SpillChange::Undo(at)
        };
        crate::mark!(SpillAppended, self.shard(), txn.id.node);
        self.propose(term, Part::Spill { txn: txn.id, at, change }, Tail::latched(latch)).await?;
        Ok(if is_free { CommitOutcome::Done(at) } else { LOST })
    }
}
