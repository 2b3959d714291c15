//! Spilling: a transaction whose buffer is full sends its rows to their shards before the commit.
//!
//! Each batch has a new timestamp, so a later write of a key replaces an earlier one. The writes before and after a
//! savepoint or an open command are in different batches. The shards store the batches as provisional versions (`replica::spill`), which
//! also replace the locks on their keys. So the memory of a transaction does not grow with its rows.
//!
//! # Invariants
//!
//! * A transaction that has spilled commits only markers in the data shards, and the record of its changes.
//! * If a spill fails or is cancelled, the transaction cannot continue until a rollback has removed the lost writes.

use std::collections::BTreeSet;

use super::buffer::{Layer, Share};
use super::coordinator::{duplicate, pushed_too_often};
use super::error::TxnError;
use super::references::Purpose;
use super::transaction::{State, Transaction, covered, unexpected};
use super::types::{LockWait, RowWrite, WriteKind};
use super::window::WindowKind;
use crate::knob;
use crate::mvcc::load::LoadPacker;
use crate::replica::request::{
    CommitBody, CommitOutcome, LockMode, LockedKey, RequestBody, ShardResponse, SpillBody,
};
use crate::replica::spill::Marker;
use crate::shard::map::ShardDescriptor;
use shardforge_base::id::{ShardId, TxnId};
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;

/// The error of a transaction whose writes are incomplete.
pub(super) const WRITES_LOST: TxnError =
    TxnError::Serialization("a part of the transaction's writes or locks was lost");

/// What a transaction has spilled.
#[derive(Debug, Default)]
pub(super) struct SpillProgress {
    /// The shards to which it has sent batches.
    pub(super) shards: BTreeSet<ShardId>,
    /// The timestamp of the last batch.
    pub(super) last: Timestamp,
    /// Set while writes are neither in the buffer nor in a shard: the number of savepoints before the first such write.
    pub(super) incomplete: Option<usize>,
    /// The transaction whose batches the commit makes visible, and its shards.
    revealed: Option<(TxnId, BTreeSet<ShardId>)>,
}

impl Transaction {
    /// Spills the buffered rows if there are too many.
    pub(super) async fn spill_if_full(&self) -> Result<(), TxnError> {
        if self.state.borrow().buffer.unspilled_bytes() < self.source.config.spill_bytes {
            return Ok(());
        }
        Box::pin(self.spill()).await
    }

    /// Sends all buffered rows to their shards.
    pub(super) async fn spill(&self) -> Result<(), TxnError> {
        let layers = {
            let State { buffer, reads, savepoints, .. } = &mut *self.state.borrow_mut();
            if savepoints.is_empty() {
                // The shards compare these versions, and no other transaction can replace them afterwards.
                reads.remove(|span, valid_to| covered(buffer, span, valid_to));
            }
            buffer.take_layers(&self.source.router.cache().map(), knob::spill_batch_bytes())
        };
        for (layer, share) in layers {
            self.state.borrow_mut().spill.incomplete = Some(layer.level);
            work::charge(work::WRITE * share.writes.len() as u64);
            self.send_batch(layer, share).await?;
        }
        self.state.borrow_mut().spill.incomplete = None;
        Ok(())
    }

    /// Sends a batch. If its shard is retired, the children get their parts with the same timestamp, because they may
    /// have inherited the batch.
    async fn send_batch(&self, layer: Layer, share: Share) -> Result<(), TxnError> {
        let _permit = self.source.permit(WindowKind::Batches, share.bytes()).await?;
        let mut rest = vec![(share, None)];
        let mut pushes = 0;
        while let Some((share, at)) = rest.pop() {
            let at = match at {
                Some(at) => at,
                None => self.begin_batch(layer, share.shard).await?,
            };
            match self.write_batch(layer.level, &share, at).await {
                Ok(true) => {}
                Ok(false) if pushes < knob::commit_tries_max() => {
                    pushes += 1;
                    rest.push((share, None));
                }
                Ok(false) => return Err(pushed_too_often()),
                Err(TxnError::Retired) => rest.extend(
                    self.descendants(share.shard)?
                        .into_iter()
                        .map(|(shard, hashes)| (share.part_for(shard, hashes), Some(at))),
                ),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the timestamp of a new batch.
    /// `level` is the number of savepoints before its writes. Open commands from the number `end` on find the batch.
    async fn begin_batch(
        &self,
        Layer { level, end }: Layer,
        shard: ShardId,
    ) -> Result<Timestamp, TxnError> {
        let at = self.source.oracle.grant(Timestamp::ZERO, self.source.deadline()).await?.first;
        let mut state = self.state.borrow_mut();
        state.spill.shards.insert(shard);
        state.spill.last = at;
        state.savepoints.note_batch(level, at);
        state.buffer.commands.note_batch(end, at);
        Ok(at)
    }

    /// Stores a batch without rows. The shard then has a record of the transaction, which its marker needs.
    async fn write_empty_batch(&self, shard: ShardId, at: Timestamp) -> Result<(), TxnError> {
        self.may_lock_in(shard);
        // The range of timestamps is empty, so nothing is undone.
        self.ask_spill(shard, SpillBody::Undo { txn: self.as_ref(), above: at, up_to: at }).await
    }

    /// Stores the writes of a share as provisional versions at `at`. `level` is the number of savepoints before them.
    /// Returns `false` if the batch needs a later timestamp.
    async fn write_batch(
        &self,
        level: usize,
        share: &Share,
        at: Timestamp,
    ) -> Result<bool, TxnError> {
        let shard = share.shard;
        let txn = self.as_ref();
        if share.writes.is_empty() {
            return self.write_empty_batch(shard, at).await.map(|()| true);
        }

        // The locks from before the savepoint must stay, because a rollback can undo the batch.
        let kept = self.state.borrow().savepoints.last_lock_before(
            level,
            shard,
            &self.source.router.cache().map(),
        );
        let locked = self.removed_keys(share);
        let body = |wait| {
            let writes = share.writes.clone();
            let locked = locked.clone();
            let tried = Vec::new();
            let participants = Vec::new();
            let batch = CommitBody {
                txn,
                at,
                tried,
                writes,
                locked,
                catalog: false,
                wait,
                client: None,
                participants,
                piece: 0,
                reserve_ms: 0,
                is_repeated: false,
            };
            RequestBody::Spill(SpillBody::Write { batch, kept })
        };
        let response = match self.ask_waiting(shard, LockMode::Exclusive, LockWait::No, &body).await
        {
            Err(TxnError::LockTimeout) => {
                Box::pin(self.renew_locks(share)).await?;
                self.ask_waiting(shard, LockMode::Exclusive, self.lock_wait.get(), &body).await
            }
            response => response,
        };
        match response? {
            ShardResponse::Commit(CommitOutcome::Done(_)) => {
                // The shard has released the later locks of the written keys. The stored versions exclude other writers now.
                let locks = &mut self.state.borrow_mut().locked;
                for write in &share.writes {
                    if locks.get(&write.key).is_some_and(|lock| kept < lock.token) {
                        locks.remove(&write.key);
                    }
                }
                Ok(true)
            }
            ShardResponse::Commit(CommitOutcome::Pushed(_)) => Ok(false),
            ShardResponse::Commit(CommitOutcome::Changed(_)) => Err(WRITES_LOST),
            ShardResponse::Commit(CommitOutcome::Duplicate(number)) => {
                Err(self.confirm_duplicate(duplicate(share, number)).await)
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the written keys that must still be locked, because no reference to them may have been added.
    fn removed_keys(&self, share: &Share) -> Vec<LockedKey> {
        let state = self.state.borrow();
        let locks = share.writes.iter().filter_map(|write| state.locked.get_key_value(&write.key));
        locks
            .filter(|(_, lock)| lock.purpose == Purpose::Removed)
            .map(|(key, lock)| lock.to_check(key))
            .collect()
    }

    /// Aborts the batches above a timestamp.
    pub(super) async fn undo_batches(&self, above: Timestamp) -> Result<(), TxnError> {
        // Until all shards have answered, the writes count as incomplete. So the transaction cannot continue after a failure.
        let (shards, up_to, incomplete) = {
            let spill = &mut self.state.borrow_mut().spill;
            (spill.shards.clone(), spill.last, spill.incomplete.replace(0))
        };
        for shard in shards {
            self.ask_spill(shard, SpillBody::Undo { txn: self.as_ref(), above, up_to }).await?;
        }
        let spill = &mut self.state.borrow_mut().spill;
        (spill.last, spill.incomplete) = (above, incomplete);
        Ok(())
    }

    pub(super) async fn ask_spill(&self, shard: ShardId, body: SpillBody) -> Result<(), TxnError> {
        match self.source.ask(shard, RequestBody::Spill(body)).await? {
            ShardResponse::Commit(CommitOutcome::Done(_)) => Ok(()),
            _ => Err(WRITES_LOST), // the shard has aborted the transaction
        }
    }

    /// Before the commit of a transaction that has spilled: sends the other rows too, and buffers the markers.
    pub(super) async fn finish_spill(&self) -> Result<(), TxnError> {
        self.spill().await?;
        let shards = std::mem::take(&mut self.state.borrow_mut().spill.shards);
        self.buffer_markers(self.id, shards, Marker::Commit);
        Ok(())
    }

    /// Buffers a marker of a spilled transaction for each of its shards.
    pub(super) fn buffer_markers(&self, txn: TxnId, shards: BTreeSet<ShardId>, marker: Marker) {
        let mut state = self.state.borrow_mut();
        state.markers = (!shards.is_empty()).then(|| (marker.key(txn), shards.clone()));
        // The commit takes a new timestamp, which is above all batches.
        state.locked_floor = state.locked_floor.max(state.at);
        state.spill.revealed = (marker == Marker::Commit).then_some((txn, shards));
    }

    /// Returns the shares that commit the marker. No two of their shards are related: the marker of a child would count as
    /// that of its parent, and so for the other child too.
    pub(super) async fn marker_shares(&self) -> Result<Vec<Share>, TxnError> {
        let Some((key, shards)) = self.state.borrow().markers.clone() else {
            return Ok(Vec::new());
        };
        for shard in &shards {
            let known = self.source.router.await_shard(*shard, self.commit_deadline()).await;
            known.map_err(|_| {
                TxnError::Unavailable(format!("{shard} is not in the map of this node"))
            })?;
        }
        let shards = self.successors(&shards);
        Ok(shards.into_iter().map(|shard| Share::of_marker(shard, key.clone())).collect())
    }

    /// Delays the readers of spilled rows, so that they do not push the next attempt to commit.
    pub(super) async fn delay_readers(&self) -> Result<(), TxnError> {
        let Some((txn, shards)) = self.state.borrow().spill.revealed.clone() else { return Ok(()) };
        for shard in shards {
            Box::pin(self.ask_spill(shard, SpillBody::DelayReaders { txn })).await?;
        }
        Ok(())
    }

    /// Stores new rows of one table or index as a batch in each shard that has no keys between them. This needs no lock
    /// and no read for each key. Returns the rows that must be written in the usual way.
    pub async fn append(&self, mut writes: Vec<RowWrite>) -> Result<Vec<RowWrite>, TxnError> {
        self.check_space(|| true)?;
        self.timestamp().await?;

        // A batch must be sorted, and cannot contain a key twice.
        if !writes.is_sorted_by(|a, b| a.key < b.key) {
            writes.sort_by(|a, b| a.key.cmp(&b.key));
            if writes.windows(2).any(|pair| pair[0].key == pair[1].key) {
                return Ok(writes);
            }
        }
        let Some(index_ref) = writes.first().map(|write| write.index_ref) else {
            return Ok(writes);
        };
        self.spill().await?; // earlier writes need earlier timestamps
        let row_bytes = |write: &RowWrite| match &write.kind {
            WriteKind::Insert(row) | WriteKind::Put(row) => write.key.0.len() + row.len(),
            _ => 0, // only new rows are appended
        };
        let _permit =
            self.source.permit(WindowKind::Batches, writes.iter().map(row_bytes).sum()).await?;

        // Send each data shard the rows in its range of hashes.
        let described = |shard: &ShardDescriptor| (shard.id, shard.hashes, None);
        let mut rest: Vec<_> =
            self.source.router.cache().map().shards()[1..].iter().rev().map(described).collect();
        let mut refused = Vec::new();
        while let Some((shard, hashes, at)) = rest.pop() {
            let shard_writes: Vec<&RowWrite> =
                writes.iter().filter(|write| hashes.contains(write.hash)).collect();
            let at = match at {
                Some(at) => at,
                None if shard_writes.is_empty() => continue,
                None => self.begin_append(shard).await?,
            };
            match self.append_batch(shard, index_ref, &shard_writes, at).await {
                Ok(is_stored) => refused.extend((!is_stored).then_some(hashes)),
                // The shard was replaced. Its successors get the rows, at the same timestamp.
                Err(TxnError::Retired) => {
                    rest.extend(self.descendants(shard)?.into_iter().map(
                        |(child, child_hashes)| (child, child_hashes.common(hashes), Some(at)),
                    ))
                }
                Err(error) => return Err(error),
            }
        }
        self.state.borrow_mut().spill.incomplete = None;

        // Return the rows of the shards that have refused their batch.
        writes.retain(|write| refused.iter().any(|hashes| hashes.contains(write.hash)));
        Ok(writes)
    }

    /// Returns the timestamp of a new batch of appended rows.
    async fn begin_append(&self, shard: ShardId) -> Result<Timestamp, TxnError> {
        let at = self.source.oracle.grant(Timestamp::ZERO, self.source.deadline()).await?.first;
        let level = self.savepoint_count();
        let state = &mut *self.state.borrow_mut();
        state.spill.shards.insert(shard);
        (state.spill.last, state.spill.incomplete) = (at, Some(level));
        state.write_count += 1;
        Ok(at)
    }

    /// Returns whether the shard has stored the rows.
    async fn append_batch(
        &self,
        shard: ShardId,
        index_ref: IndexRef,
        writes: &[&RowWrite],
        at: Timestamp,
    ) -> Result<bool, TxnError> {
        if writes.is_empty() {
            return self.write_empty_batch(shard, at).await.map(|()| true);
        }
        let mut packer = LoadPacker::new(at);
        for write in writes {
            let (WriteKind::Insert(row) | WriteKind::Put(row)) = &write.kind else {
                unreachable!("only new rows are appended")
            };
            packer.put(&write.key.0, index_ref.version, write.hash, row);
        }
        self.may_lock_in(shard);
        let body = SpillBody::Append { txn: self.as_ref(), at, index_ref, rows: packer.take() };
        Ok(self.source.ask(shard, RequestBody::Spill(body)).await?
            == ShardResponse::Commit(CommitOutcome::Done(at)))
    }
}
