//! Writes and bulk loads of a transaction's statements.

use std::collections::{BTreeMap, BTreeSet};

use super::change_log::CHUNKS;
use super::error::TxnError;
use super::ordered_locks::{KeyLock, LockOutcome, LockScope};
use super::transaction::{State, Transaction};
use super::types::{BulkRow, CommandNumber, Isolation, RowWrite, WriteKind};
use super::window::WindowKind;
use crate::knob;
use crate::mvcc::load::{self, LoadPacker};
use crate::replica::request::{Expect, IngestBody, LockMode, LockTarget, RequestBody};
use crate::storage::provisional::OWN_VERSION;
use shardforge_base::id::{IndexId, ShardId};
use shardforge_base::key::Key;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

impl Transaction {
    /// Buffers writes. Inserts lock their keys and check that they are free. In an autocommit statement the commit
    /// checks this instead.
    ///
    /// # Errors
    ///
    /// [`TxnError::Duplicate`], [`TxnError::TooLarge`], and the errors of [`Self::get`] for the locks.
    pub async fn write(&self, writes: Vec<RowWrite>) -> Result<(), TxnError> {
        self.check_space(|| {
            // A DELETE of published rows needs chunks.
            let mut added = writes.iter().filter(|write| !write.kind.is_delete());
            added.any(|write| !write.index_ref.is_system() && write.index_ref != CHUNKS)
        })?;
        if self.needs_no_check(&writes) {
            self.buffer_all(writes, BTreeMap::new())?;
            return self.spill_if_full().await;
        }
        Box::pin(async {
            self.timestamp().await?;
            let checks_at_commit = self.checks_at_commit(&self.state.borrow());
            let checked = match checks_at_commit {
                true => BTreeMap::new(),
                false => {
                    self.lock_freed(&writes).await?;
                    self.check_inserts(&writes).await?
                }
            };
            self.buffer_all(writes, checked)?;
            self.spill_if_full().await
        })
        .await
    }

    /// Locks the entries of unique indexes that these writes delete.
    async fn lock_freed(&self, writes: &[RowWrite]) -> Result<(), TxnError> {
        let freed = writes.iter().filter(|write| write.kind == WriteKind::Free);
        let lock = |write: &RowWrite| {
            KeyLock::of_key(write.index_ref, &write.key, write.hash, LockMode::Exclusive)
        };
        let locks = Vec::from_iter(freed.map(lock));
        self.lock_all(&locks, self.lock_wait.get(), CommandNumber::NEWEST).await.map(drop)
    }

    /// Locks the keys of inserts and checks that they have no live row. Returns the version of each key for the check
    /// at commit.
    async fn check_inserts(&self, writes: &[RowWrite]) -> Result<BTreeMap<Key, Expect>, TxnError> {
        let mut inserts = Vec::new();
        {
            let state = self.state.borrow();
            // An update that changes a key deletes an entry of a unique index and inserts it again.
            let mut deleted = BTreeSet::new();
            for write in writes {
                if write.kind.is_delete() {
                    deleted.insert(&write.key);
                }
                if !matches!(write.kind, WriteKind::Insert(_)) || deleted.contains(&write.key) {
                    continue;
                }
                match state.buffer.get(&write.key) {
                    None => inserts.push(write),
                    // The buffer refuses this duplicate, so the later keys must not wait.
                    Some(earlier) if earlier.row.is_some() => break,
                    Some(_) => {} // the transaction has deleted its row
                }
            }
        }
        self.check_free(inserts).await
    }

    /// Checks the buffered inserts that only the commit would check, and makes later inserts check their keys at once.
    ///
    /// # Errors
    ///
    /// Those of [`Self::write`].
    pub async fn check_buffered_inserts(&self) -> Result<(), TxnError> {
        if !self.is_unlocked() {
            return Ok(());
        }
        self.check_inserts_at_once();
        self.state.borrow_mut().has_unchecked_writes = false;
        let inserts = self.state.borrow().buffer.unchecked_inserts();
        for inserts in inserts.chunks(knob::keys_read_max()) {
            self.check_free(inserts.iter().collect()).await?;
        }
        Ok(())
    }

    /// Locks the keys of inserts in their order, and fails with `Duplicate` if one has a live row. Returns the version of each
    /// that the commit expects.
    async fn check_free(&self, inserts: Vec<&RowWrite>) -> Result<BTreeMap<Key, Expect>, TxnError> {
        let locks = Vec::from_iter(inserts.iter().map(
            |&&RowWrite { index_ref, hash, ref key, .. }| {
                // A schema change waits for each holder of a row of the catalog.
                let target =
                    if index_ref.is_system() { LockTarget::Key } else { LockTarget::Vacancy };
                KeyLock { index_ref, key: key.clone(), hash, mode: LockMode::Exclusive, target }
            },
        ));
        let modes = Vec::from_iter(locks.iter().map(|lock| self.held_mode(&lock.key)));
        // The buffer may have these inserts already, so none of its writes counts.
        let scope =
            LockScope { command: CommandNumber(0), since: None, wait: self.lock_wait.get() };
        // A new row needs no record of the read, unless a rollback can remove it. Many such records would be joined and cause conflicts.
        let is_large =
            knob::keys_read_max() <= locks.len() && self.state.borrow().savepoints.is_empty();
        let mut checked = BTreeMap::new();
        // The last entry for whose row the transaction has waited. Each further wait follows the end of another transaction.
        let mut awaited = None;
        let mut done = 0;
        while done < locks.len() {
            let read_at = self.read_timestamp();
            let outcomes = self.lock_in_order(&locks[done..], scope).await?;
            let end = done + outcomes.len();
            for outcome in outcomes {
                let lock = &locks[done];
                let seen = self.seen_version(lock, &outcome);
                let Some(found) = outcome.found() else {
                    self.pass_version(lock, seen, (!is_large).then_some(read_at)).await?;
                    checked.insert(lock.key.clone(), Expect::Seen(seen));
                    done += 1;
                    continue;
                };
                if lock.index_ref.index == IndexId(0)
                    || lock.index_ref.is_system()
                    || awaited.as_ref() == Some(found)
                {
                    self.pass_version(lock, seen, Some(read_at)).await?;
                    let duplicate =
                        TxnError::Duplicate { tag: inserts[done].tag, key: lock.key.clone() };
                    return Err(self.confirm_duplicate(duplicate).await);
                }
                // A writer of the row may still remove its entry. The entry does not show the hash of that row.
                let later = (done + 1..end).map(|at| (locks[at].key.clone(), modes[at]));
                Box::pin(self.unlock(later.collect())).await;
                let rows = IndexRef { index: IndexId(0), ..lock.index_ref };
                let row = [&rows.table.0.to_be_bytes()[..], &[0; 4], &found.row].concat();
                Box::pin(self.await_writer(rows, Route::All, row.into(), scope.wait)).await?;
                awaited = Some(found.clone());
                break;
            }
        }
        Ok(checked)
    }

    /// Returns the timestamp of the newest version that a lock has found, which may be a tombstone.
    fn seen_version(&self, lock: &KeyLock, outcome: &LockOutcome) -> Option<Timestamp> {
        match outcome.found() {
            Some(found) => found.version,
            None => self.state.borrow().locked.get(&lock.key)?.seen,
        }
    }

    /// Makes the outcome of a lock count as a read of a SERIALIZABLE transaction, which moves past its version.
    /// `read_at` is the timestamp that the transaction had before the request. A key without a lock can have changed since.
    ///
    /// # Errors
    ///
    /// [`TxnError::Serialization`] if an earlier read is not valid at the later timestamp.
    pub async fn record_outcome(
        &self,
        lock: &KeyLock,
        outcome: &LockOutcome,
        read_at: Timestamp,
    ) -> Result<(), TxnError> {
        if self.options.isolation != Isolation::Serializable || self.has_buffered(&lock.key) {
            return Ok(());
        }
        self.pass_version(lock, self.seen_version(lock, outcome), Some(read_at)).await
    }

    /// Moves past the version that a lock has found, at SERIALIZABLE and in the catalog. With `read_at` it records the read.
    async fn pass_version(
        &self,
        lock: &KeyLock,
        seen: Option<Timestamp>,
        read_at: Option<Timestamp>,
    ) -> Result<(), TxnError> {
        if self.options.isolation != Isolation::Serializable && !lock.index_ref.is_system() {
            return Ok(());
        }
        let seen = seen.unwrap_or_default();
        if let Some(read_at) = read_at {
            self.note_key(lock.index_ref, (lock.key.clone(), lock.hash), read_at.max(seen));
        }
        if self.read_timestamp() < seen {
            Box::pin(self.advance(seen)).await.map(drop)
        } else {
            Ok(())
        }
    }

    /// Writes the rows of a new table or index as committed versions, without the buffer and its limits.
    /// `add_to_cache` adds them to the cache of newest versions. Use it if they will be looked up one by one.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard refuses a batch. Earlier batches remain stored, but no descriptor refers to them.
    pub async fn ingest(
        &self,
        rows: impl Iterator<Item = BulkRow>,
        add_to_cache: bool,
    ) -> Result<(), TxnError> {
        self.timestamp().await?;
        let at = self.state.borrow().start;
        let mut packers: BTreeMap<(ShardId, bool), LoadPacker> = BTreeMap::new();
        let txn = self.id;
        for BulkRow { index_ref, hash, key, row } in rows {
            let shard = self.source.router.cache().map().route_row(index_ref, hash);
            if !load::fits(&key.0, row.len()) {
                return Err(TxnError::Limit("bytes of a key or a row".to_owned()));
            }
            let index = index_ref.index != IndexId(0);
            let packer = packers.entry((shard, index)).or_insert_with(|| LoadPacker::new(at));
            packer.put(&key.0, index_ref.version, hash, &row);
            if knob::bulk_batch_bytes() <= packer.len() {
                let rows = packer.take();
                self.ingest_batch(
                    shard,
                    IngestBody { txn, at, index, remember: add_to_cache, rows },
                )
                .await?;
            }
        }
        let rest = packers.into_iter().filter(|(_, packer)| !packer.is_empty()).map(
            |((shard, index), mut packer)| {
                self.ingest_batch(
                    shard,
                    IngestBody { txn, at, index, remember: add_to_cache, rows: packer.take() },
                )
            },
        );
        futures_util::future::try_join_all(rest).await.map(drop)
    }

    async fn ingest_batch(&self, shard: ShardId, body: IngestBody) -> Result<(), TxnError> {
        self.check_space(|| true)?;
        let _permit = self.source.permit(WindowKind::Batches, body.rows.len()).await?;
        self.source.ask(shard, RequestBody::Ingest(body)).await.map(|_| ())
    }

    /// Whether none of these writes has a key that must be locked first.
    fn needs_no_check(&self, writes: &[RowWrite]) -> bool {
        let state = self.state.borrow();
        let is_checked = |write: &RowWrite| {
            !matches!(write.kind, WriteKind::Insert(_) | WriteKind::Free)
                || state.buffer.get(&write.key).is_some()
        };
        let has_begun = self.active().is_ok() && state.at != Timestamp::ZERO;
        has_begun && (self.checks_at_commit(&state) || writes.iter().all(is_checked))
    }

    /// Whether the commit checks that inserted keys are free. A schema change checks them at once, because only the
    /// statement can name the object in its error.
    pub(super) fn checks_at_commit(&self, state: &State) -> bool {
        self.options.autocommit && !state.changes_catalog && !state.checks_at_once
    }

    /// Makes all later inserts check their keys at once, because a routine may handle the error or read the row.
    pub fn check_inserts_at_once(&self) {
        let state = &mut *self.state.borrow_mut();
        state.has_unchecked_writes |= self.checks_at_commit(state) && !state.buffer.is_empty();
        state.checks_at_once = true;
    }

    /// Returns whether the transaction has written a key that it has just locked.
    pub fn has_written_locked(&self, key: &Key) -> bool {
        let state = self.state.borrow();
        state.buffer.get(key).is_some()
            || state.locked.get(key).is_some_and(|locked| locked.seen == Some(OWN_VERSION))
    }

    /// Adds writes to the buffer. `checked` has the versions that `check_inserts` has found, which the commit expects.
    /// For `InsertLocked`, the commit expects the version that was found when the key was locked.
    fn buffer_all(
        &self,
        writes: Vec<RowWrite>,
        mut checked: BTreeMap<Key, Expect>,
    ) -> Result<(), TxnError> {
        self.state.borrow_mut().write_count += writes.len() as u64;
        for write in writes {
            let expect = match write.kind {
                WriteKind::InsertLocked(_) => {
                    let state = self.state.borrow();
                    state.locked.get(&write.key).map(|locked| Expect::Seen(locked.seen))
                }
                WriteKind::Insert(_)
                | WriteKind::Put(_)
                | WriteKind::Delete
                | WriteKind::Move(_)
                | WriteKind::Free => checked.remove(&write.key),
            };
            let is_exclusive = matches!(write.kind, WriteKind::Put(_))
                && !write.index_ref.is_system()
                && self.held_mode(&write.key) == LockMode::Exclusive;
            let marked = is_exclusive.then(|| write.key.clone());
            let buffer = &mut self.state.borrow_mut().buffer;
            buffer.put(write, expect)?;
            marked.inspect(|key| buffer.mark_exclusive(key));
        }
        Ok(())
    }

    /// Fails with `DiskFull` if disk space is short and the operation adds rows. `adds_rows` is called only if space is short.
    pub(super) fn check_space(&self, adds_rows: impl FnOnce() -> bool) -> Result<(), TxnError> {
        match &*self.source.lack_of_space.borrow() {
            Some(reason) if adds_rows() => Err(TxnError::DiskFull(reason.clone())),
            _ => Ok(()),
        }
    }
}
