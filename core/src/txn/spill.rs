//! Spilling: a transaction whose buffer is full sends its rows to their shards before the commit.
//!
//! Each batch has a new timestamp, so a later write of a key replaces an earlier one. The writes before and after a
//! savepoint or an open command are in different batches. The shards store the batches as provisional versions (`replica::spill`), which
//! also replace the locks on their keys. So the memory of a transaction does not grow with its rows.
//!
//! # Invariants
//!
//! * A transaction that has spilled commits only markers in the data shards.
//! * If a spill fails or is cancelled, the transaction cannot continue until a rollback has removed the lost writes.

use std::collections::BTreeSet;

use super::buffer::{Layer, Share};
use super::coordinator::{TRIES_MAX, duplicate, pushed_too_often};
use super::error::TxnError;
use super::references::Purpose;
use super::transaction::{State, Transaction, covered, unexpected};
use super::types::{RowWrite, WriteKind};
use crate::base::id::{ShardId, TxnId};
use crate::base::timestamp::Timestamp;
use crate::base::{limit, work};
use crate::mvcc::load::LoadPacker;
use crate::replica::request::{
    CommitBody, CommitOutcome, LockMode, LockedKey, RequestBody, ShardResponse, SpillBody,
};
use crate::replica::spill::Marker;
use crate::shard::routing::Route;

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
            buffer.take_layers(limit::SPILL_BATCH_BYTES)
        };
        for (layer, share) in layers {
            self.state.borrow_mut().spill.incomplete = Some(layer.level);
            work::charge(work::WRITE * share.writes.len() as u64);
            self.send_batch(layer, share).await?;
        }
        self.state.borrow_mut().spill.incomplete = None;
        Ok(())
    }

    async fn send_batch(&self, Layer { level, end }: Layer, share: Share) -> Result<(), TxnError> {
        let (shard, txn) = (share.shard, self.as_ref());
        let kept = self.state.borrow().savepoints.last_lock_before(level, shard);
        let locked = self.removed_keys(&share);
        for _ in 0..TRIES_MAX {
            let at = self.source.oracle.grant(Timestamp::ZERO, self.source.deadline()).await?.first;
            {
                let mut state = self.state.borrow_mut();
                state.spill.shards.insert(shard);
                state.spill.last = at;
                state.savepoints.note_batch(level, at);
                state.buffer.commands.note_batch(end, at);
            }
            let body = |wait| {
                let (writes, locked) = (share.writes.clone(), locked.clone());
                let (tried, participants) = (Vec::new(), Vec::new());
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
                };
                RequestBody::Spill(SpillBody::Write { batch, kept })
            };
            match self.ask_waiting(shard, LockMode::Exclusive, self.lock_wait.get(), body).await? {
                ShardResponse::Commit(CommitOutcome::Done(_)) => {
                    let locks = &mut self.state.borrow_mut().locked;
                    for write in &share.writes {
                        if locks.get(&write.key).is_some_and(|lock| kept < lock.token) {
                            locks.remove(&write.key);
                        }
                    }
                    return Ok(());
                }
                ShardResponse::Commit(CommitOutcome::Pushed(_)) => {}
                ShardResponse::Commit(CommitOutcome::Changed(_)) => return Err(WRITES_LOST),
                ShardResponse::Commit(CommitOutcome::Duplicate(number)) => {
                    return Err(self.confirm_duplicate(duplicate(&share, number)).await);
                }
                other => return Err(unexpected(&other)),
            }
        }
        Err(pushed_too_often())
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
        for shard in &shards {
            state.markers.push(Share::of_marker(*shard, marker.key(txn)));
        }
        // The commit takes a new timestamp, which is above all batches.
        state.locked_floor = state.locked_floor.max(state.at);
        state.spill.revealed = (marker == Marker::Commit).then_some((txn, shards));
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
    pub(crate) async fn append(
        &self,
        mut writes: Vec<RowWrite>,
    ) -> Result<Vec<RowWrite>, TxnError> {
        self.check_space(|| true)?;
        self.timestamp().await?;
        if !writes.is_sorted_by(|a, b| a.key < b.key) {
            writes.sort_by(|a, b| a.key.cmp(&b.key));
            if writes.windows(2).any(|pair| pair[0].key == pair[1].key) {
                return Ok(writes);
            }
        }
        let Some(place) = writes.first().map(|write| write.place) else { return Ok(writes) };
        self.spill().await?; // earlier writes need earlier timestamps
        let (map, mut refused) = (self.source.router.cache().map().clone(), BTreeSet::new());
        for shard in map.route(place, Route::All) {
            let at = self.source.oracle.grant(Timestamp::ZERO, self.source.deadline()).await?.first;
            let mut packer = LoadPacker::new(at);
            for write in writes.iter().filter(|write| map.route_row(place, write.hash) == shard) {
                let (WriteKind::Insert(row) | WriteKind::Put(row)) = &write.kind else {
                    unreachable!("only new rows are appended")
                };
                packer.put(&write.key.0, place.version, write.hash, row);
            }
            if packer.is_empty() {
                continue;
            }
            {
                let level = self.savepoint_count();
                let state = &mut *self.state.borrow_mut();
                state.spill.shards.insert(shard);
                (state.spill.last, state.spill.incomplete) = (at, Some(level));
                state.write_count += 1;
            }
            self.may_lock_in(shard);
            let response = self
                .source
                .ask(
                    shard,
                    RequestBody::Spill(SpillBody::Append {
                        txn: self.as_ref(),
                        at,
                        place,
                        rows: packer.take(),
                    }),
                )
                .await?;
            self.state.borrow_mut().spill.incomplete = None;
            if response != ShardResponse::Commit(CommitOutcome::Done(at)) {
                refused.insert(shard);
            }
        }
        writes.retain(|write| {
            !refused.is_empty() && refused.contains(&map.route_row(place, write.hash))
        });
        Ok(writes)
    }
}
