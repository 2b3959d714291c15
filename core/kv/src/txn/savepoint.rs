//! Savepoints of a transaction: undoes its writes and releases its locks since a savepoint.
//!
//! Reads since a savepoint stay in the read set, because the client has received their results.

use std::collections::BTreeMap;

use super::error::TxnError;
use super::journal::ChangeJournal;
use super::router::Repeat;
use super::transaction::{Locked, State, Transaction};
use crate::knob;
use crate::replica::request::{LockToken, RequestBody};
use crate::shard::map::ShardMap;
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;

/// The last lock in each shard.
type LastLocks = BTreeMap<ShardId, LockToken>;

/// Returns the last lock in a shard or in one of its ancestors, whose locks it has inherited.
fn last_in(locks: &LastLocks, shard: ShardId, map: &ShardMap) -> LockToken {
    let related = locks.iter().filter(|(other, _)| map.are_related(**other, shard));
    related.map(|(_, token)| *token).max().unwrap_or_default()
}

#[derive(Debug)]
struct Start {
    changes_catalog: bool,
    lock_requests: u64,
    last_locks: LastLocks,
    /// The number of locked tables.
    locked_tables: usize,
    /// The length of [`Savepoints::replaced`].
    replaced: usize,
    /// The last batch of spilled writes that were made before the savepoint.
    last_batch: Timestamp,
    journal: Option<Box<ChangeJournal>>,
}

/// The savepoints of a transaction, and which locks it has taken since each.
#[derive(Debug, Default)]
pub(super) struct Savepoints {
    starts: Vec<Start>,
    /// The number of requests that may have taken locks.
    lock_requests: u64,
    last_locks: LastLocks,
    /// Locks that have got a stronger mode or a write since the first savepoint, or were lost with their leader and taken again.
    replaced: Vec<(Key, Locked)>,
}

impl Savepoints {
    pub(super) fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// Returns the last lock in a shard that was taken before the newest of the first `level` savepoints.
    pub(super) fn last_lock_before(
        &self,
        level: usize,
        shard: ShardId,
        map: &ShardMap,
    ) -> LockToken {
        let start = level.checked_sub(1).and_then(|newest| self.starts.get(newest));
        start.map(|start| last_in(&start.last_locks, shard, map)).unwrap_or_default()
    }

    /// Returns the last recorded lock in a shard.
    pub(super) fn last_lock(&self, shard: ShardId, map: &ShardMap) -> LockToken {
        last_in(&self.last_locks, shard, map)
    }

    /// Records a batch of writes that follow `level` savepoints and precede the others.
    pub(super) fn note_batch(&mut self, level: usize, at: Timestamp) {
        self.starts.iter_mut().skip(level).for_each(|start| start.last_batch = at);
    }

    /// Records a granted lock, which a rollback to a later savepoint must keep.
    pub(super) fn note_token(&mut self, shard: ShardId, token: LockToken) {
        let last = self.last_locks.entry(shard).or_default();
        *last = token.max(*last);
    }

    /// Records that a request may take locks.
    pub(super) fn note_lock_request(&mut self) {
        self.lock_requests += 1;
    }
}

impl State {
    /// Records a lock. Fails if the row has changed under an earlier lock, which a leader has lost. The earlier lock stays
    /// recorded, so the commit fails too.
    pub(super) fn note_lock(&mut self, key: Key, mut lock: Locked) -> Result<(), TxnError> {
        lock.valid_to = self.at.max(lock.seen.unwrap_or_default());
        if let Some(old) = self.locked.get(&key) {
            if old.was_lost_before(&lock) {
                return Err(TxnError::Serialization("a row changed after its lock was lost"));
            }
            lock.purpose = lock.purpose.max(old.purpose);
            if old.mode.covers(lock.mode) {
                lock.mode = old.mode;
            }
            lock.earlier_token =
                if old.token == lock.token { old.earlier_token } else { old.token };
            lock.only_reads &= old.only_reads;
        }
        let savepoints = &mut self.savepoints;
        savepoints.note_token(lock.shard, lock.token);
        // A request without a route locks the key in all shards. The lock that counts is that of the shard with the row.
        if lock.seen.is_none()
            && self
                .locked
                .get(&key)
                .is_some_and(|old| old.shard != lock.shard && old.seen.is_some())
        {
            return Ok(());
        }
        let is_inside = !savepoints.starts.is_empty();
        let old = self.locked.insert(key.clone(), lock);
        let is_changed =
            |old: &Locked| old.token != lock.token || old.only_reads != lock.only_reads;
        if let Some(old) = old.filter(|old| is_inside && is_changed(old)) {
            savepoints.replaced.push((key, old));
        }
        Ok(())
    }
}

impl Transaction {
    /// Sets a savepoint. The others are addressed by their positions, from 0.
    pub fn set_savepoint(&self) {
        let State { buffer, savepoints, changes_catalog, spill, locked_tables, journal, .. } =
            &mut *self.state.borrow_mut();
        buffer.set_savepoint();
        savepoints.starts.push(Start {
            changes_catalog: *changes_catalog,
            lock_requests: savepoints.lock_requests,
            last_locks: savepoints.last_locks.clone(),
            locked_tables: locked_tables.count(),
            replaced: savepoints.replaced.len(),
            last_batch: spill.last,
            journal: journal.clone(),
        });
    }

    /// Returns the number of savepoints that are set.
    pub fn savepoint_count(&self) -> usize {
        self.state.borrow().savepoints.starts.len()
    }

    /// Removes a savepoint and the later ones. Writes and locks stay.
    pub fn release_savepoint(&self, savepoint: usize) {
        let State { buffer, savepoints, spill, .. } = &mut *self.state.borrow_mut();
        // `incomplete` is the number of savepoints before the first write that a failed spill has lost.
        spill.incomplete = spill.incomplete.map(|level| level.min(savepoint));
        buffer.release_savepoint(savepoint);
        savepoints.starts.truncate(savepoint);
        if savepoints.starts.is_empty() {
            savepoints.replaced.clear();
        }
    }

    /// Removes the writes since a savepoint, and the later savepoints.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard with spilled writes does not answer, or if earlier writes were lost. The transaction cannot
    /// continue then.
    pub async fn undo_writes(&self, savepoint: usize) -> Result<(), TxnError> {
        let kept = {
            let State { buffer, savepoints, changes_catalog, spill, journal, .. } =
                &mut *self.state.borrow_mut();
            buffer.roll_back_to(savepoint);
            savepoints.starts.truncate(savepoint + 1);
            let Some(start) = savepoints.starts.get(savepoint) else { return Ok(()) };
            *changes_catalog = start.changes_catalog;
            journal.clone_from(&start.journal);
            // Writes that a failed spill has lost no longer matter if they were all made after this savepoint.
            spill.incomplete = spill.incomplete.filter(|level| *level <= savepoint);
            // The last spilled batch that stays, if there are later ones to abort.
            Some(start.last_batch).filter(|kept| *kept < spill.last)
        };
        if let Some(kept) = kept {
            Box::pin(self.undo_batches(kept)).await?;
        }
        self.active()
    }

    /// Releases the locks on rows of the catalog before the other locks since a savepoint. Returns `false` if one of them is older
    /// than the savepoint, or if the system shard does not answer.
    pub async fn release_descriptors(&self, savepoint: usize, keys: Vec<Key>) -> bool {
        {
            let State { savepoints, locked, .. } = &mut *self.state.borrow_mut();
            let map = self.source.router.cache().map();
            let last = savepoints.last_lock_before(savepoint + 1, SYSTEM_SHARD, &map);
            let is_earlier = |key: &Key| {
                locked.get(key).is_some_and(|lock| lock.token <= last)
                    || savepoints.replaced.iter().any(|(replaced, _)| replaced == key)
            };
            if keys.iter().any(is_earlier) {
                return false;
            }
            for key in &keys {
                locked.remove(key);
            }
        }
        let body = RequestBody::ReleaseDescriptors { txn: self.id, keys };
        self.source.ask(SYSTEM_SHARD, body).await.is_ok()
    }

    /// Releases the locks since a savepoint, so that transactions that wait for them continue. If a shard does not
    /// answer, its locks stay until the transaction ends.
    pub async fn release_locks(&self, savepoint: usize) {
        let mut unwritten = Vec::new();
        let requests: Vec<(ShardId, LockToken)> = {
            let State { savepoints, locked, lock_shards, locked_tables, .. } =
                &mut *self.state.borrow_mut();
            let lock_requests = savepoints.lock_requests;
            let Some(start) = savepoints.starts.get_mut(savepoint) else { return };
            // There is nothing to release if no lock was requested since the savepoint, or since the last call for it.
            if std::mem::replace(&mut start.lock_requests, lock_requests) == lock_requests {
                return;
            }
            let map = self.source.router.cache().map();
            let mut known = LastLocks::new();
            let mut last = |shard: &ShardId| {
                *known.entry(*shard).or_insert_with(|| last_in(&start.last_locks, *shard, &map))
            };
            // The tokens of a shard ascend. So a lock with a token above `last` was taken after the savepoint.
            locked_tables.truncate(start.locked_tables);
            locked_tables.definitions.take_if(|lock| last(&SYSTEM_SHARD) < lock.token);
            for (key, old) in savepoints.replaced.drain(start.replaced..).rev() {
                // `leave_unchanged` sets this flag again, and reports it to the shard.
                if old.only_reads {
                    unwritten.push(key.clone());
                }
                locked.insert(key, Locked { only_reads: false, ..old });
            }
            locked.retain(|_, lock| lock.token <= last(&lock.shard));
            savepoints.last_locks.clone_from(&start.last_locks);
            self.successors(&*lock_shards).iter().map(|shard| (*shard, last(shard))).collect()
        };
        let (of_tables, of_rows) =
            requests.into_iter().partition(|(shard, _)| *shard == SYSTEM_SHARD);
        // The waiters for a table must find its rows free.
        self.release_since(of_rows).await;
        self.leave_unchanged(unwritten).await;
        self.release_since(of_tables).await;
    }

    /// Releases the locks of rows after [`Self::discard`], and keeps those of the catalog.
    pub async fn release_rows(&self) {
        let shards = self.successors(&self.state.borrow().lock_shards);
        let of_rows = shards.iter().filter(|shard| **shard != SYSTEM_SHARD);
        self.release_since(of_rows.map(|shard| (*shard, LockToken::default())).collect()).await;
    }

    /// Releases the locks whose tokens are above that of their shard.
    async fn release_since(&self, requests: Vec<(ShardId, LockToken)>) {
        let router = &self.source.router;
        let deadline = router.clock().now().mono + knob::savepoint_release_time();
        for (shard, since) in requests {
            let body = RequestBody::ReleaseSince { txn: self.id, since };
            // Ignore a failure. The locks are released at the end of the transaction.
            let _ = router.send(shard, body, Repeat::Freely, deadline).await;
        }
    }
}
