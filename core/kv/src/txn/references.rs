//! Locks and reads that protect references between rows, which SQL's foreign keys need.
//!
//! A transaction that adds a reference to a key locks the key with KEY SHARE. A transaction that removes a key locks it
//! exclusively, and then reads at a new timestamp whether there are references to it. So the second one of two such
//! transactions waits for the first, and sees its changes. Other changes of the row with the key need no such lock.
//!
//! The leader of a shard may lose its locks. So a commit checks, at every isolation level:
//!
//! * A removed key is still locked. Otherwise another transaction may have added a reference since.
//! * A key with a new reference exists at the timestamp of the commit.
//!
//! # Why no reference is left without its key
//!
//! Let a transaction add a reference at timestamp `a`, and another one remove the key. If the removal locked the key
//! after the check for `a`, it has read the references at a timestamp above `a`: it has found the new one, or has
//! pushed its commit above this timestamp, and then the key is checked again. If the removal locked the key before, the
//! check has waited for it or failed.
//!
//! # Source
//!
//! PostgreSQL 15: `ri_triggers.c`, which uses the same locks and a new snapshot.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;

use super::coordinator::next_wave;
use super::error::TxnError;
use super::keys::RoutedKey;
use super::ordered_locks::{KeyLock, LockOutcome, LockScope};
use super::reads::Reads;
use super::statement::live_row;
use super::successors::rerouted;
use super::transaction::Locked;
use super::transaction::{Transaction, unexpected};
use super::types::{CommandNumber, Isolation, LockWait, RowLockMode};
use crate::knob;
use crate::replica::request::{GetBody, LockMode, LockTarget, RequestBody, ShardResponse, Wait};
use shardforge_base::id::{IndexId, ShardId, TableId};
use shardforge_base::key::Key;
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;

/// What a lock protects.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd)]
pub(super) enum Purpose {
    /// The row.
    #[default]
    Row,
    /// New references to the key. The key existed at this timestamp, and has this hash.
    Referenced(Timestamp, u16),
    /// The removal of the key, to which there is no reference, or the claim of a new entry. The lock itself must last.
    Removed,
}

/// A period in which a transaction reads the newest rows, whatever its isolation level. Its end restores the
/// timestamp and the read set.
pub struct NewestView<'a> {
    txn: &'a Transaction,
    at: Timestamp,
    reads: Reads,
    /// The catalog version of `at`.
    earlier_version: u64,
    /// The number of tables that were locked before.
    locked_tables: usize,
    /// The tables that hide their rows from the earlier timestamp, while [`Self::with_catalog`] shows them.
    late_tables: BTreeSet<TableId>,
    /// The version of the catalog at the new timestamp.
    pub catalog_version: u64,
}

impl NewestView<'_> {
    /// Lets the transaction read the catalog of the new timestamp too.
    #[must_use]
    pub fn with_catalog(mut self) -> Self {
        let mut state = self.txn.state.borrow_mut();
        state.catalog_version = self.catalog_version;
        // A fence does not check the earlier reads meanwhile, so the commit does.
        state.locked_tables.keep(&self.reads);
        self.late_tables = std::mem::take(&mut state.late_tables);
        drop(state);
        self
    }
}

impl Drop for NewestView<'_> {
    fn drop(&mut self) {
        let mut state = self.txn.state.borrow_mut();
        state.at = self.at;
        state.catalog_version = self.earlier_version;
        state.locked_tables.tables.truncate(self.locked_tables);
        state.reads = std::mem::take(&mut self.reads);
        state.late_tables.append(&mut self.late_tables);
    }
}

impl Transaction {
    /// Moves the transaction to a new timestamp until the returned value is dropped. Its reads in between are not checked
    /// at the commit, so locks must protect them. The transaction will commit above this timestamp.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the oracle does not answer, and [`TxnError::Ended`].
    pub async fn view_newest(&self) -> Result<NewestView<'_>, TxnError> {
        self.timestamp().await?;
        let grant = self.source.oracle.grant(Timestamp::ZERO, self.source.deadline()).await?;
        let mut state = self.state.borrow_mut();
        state.locked_floor = state.locked_floor.max(grant.first);
        let at = std::mem::replace(&mut state.at, grant.first);
        let reads = std::mem::take(&mut state.reads);
        Ok(NewestView {
            txn: self,
            at,
            reads,
            earlier_version: state.catalog_version,
            locked_tables: state.locked_tables.count(),
            late_tables: BTreeSet::new(),
            catalog_version: grant.catalog_version,
        })
    }

    /// Locks the rows of keys to which the transaction has added references. Returns an outcome for each key, which has a row
    /// if the reference is valid. Only SERIALIZABLE locks a key without a row, or waits for its insert.
    /// After a key without a row, or without `may_wait`, a busy row and all later ones are [`LockOutcome::Outdated`].
    ///
    /// READ COMMITTED locks the rows of a new snapshot, and REPEATABLE READ those of its own.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a lock is not available, or if a row of the snapshot of REPEATABLE READ has ended.
    pub async fn lock_referenced(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        wait: LockWait,
        may_wait: bool,
    ) -> Result<Vec<LockOutcome>, TxnError> {
        if self.options.isolation == Isolation::Serializable {
            return self.lock_referenced_keys(index_ref, keys, wait).await;
        }
        let locks = Vec::from_iter(keys.iter().map(|key| self.reference_lock(index_ref, key)));

        // A free row of the statement's snapshot needs no new timestamp.
        let mut outcomes = self.lock_free_rows(&locks, CommandNumber::NEWEST).await?;
        if outcomes.len() == locks.len() && outcomes.iter().all(|outcome| outcome.found().is_some())
        {
            return Ok(outcomes);
        }
        outcomes.resize(locks.len(), LockOutcome::Outdated);
        Box::pin(self.await_referenced(&locks, &mut outcomes, wait, may_wait)).await?;
        Ok(outcomes)
    }

    /// Locks the rows of references to several tables in one round trip, up to the first one that needs a wait. [`Self::has_referenced`]
    /// then reports them. It does nothing at SERIALIZABLE.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard does not answer.
    pub async fn lock_free_references(
        &self,
        keys: &[(IndexRef, RoutedKey)],
    ) -> Result<(), TxnError> {
        if self.options.isolation == Isolation::Serializable {
            return Ok(());
        }
        let locks = keys.iter().map(|(index_ref, key)| self.reference_lock(*index_ref, key));
        self.lock_free_rows(&Vec::from_iter(locks), CommandNumber::NEWEST).await.map(drop)
    }

    fn reference_lock(&self, index_ref: IndexRef, routed: &RoutedKey) -> KeyLock {
        let (key, hash) = routed;
        let mode = LockMode::KeyShared;
        let target = match self.options.isolation {
            Isolation::RepeatableRead => self.row_target(RowLockMode { mode, only_reads: true }),
            Isolation::ReadCommitted | Isolation::Serializable => LockTarget::REFERENCE,
        };
        KeyLock { index_ref, key: key.clone(), hash: *hash, mode, target }
    }

    /// Whether [`Self::lock_referenced`] has found all these keys before, and the transaction has not written them.
    pub fn has_referenced(&self, keys: &[RoutedKey]) -> bool {
        let state = self.state.borrow();
        let is_referenced = |(key, _): &RoutedKey| {
            let purpose = state.locked.get(key).map(|locked| locked.purpose);
            matches!(purpose, Some(Purpose::Referenced(..))) && state.buffer.get(key).is_none()
        };
        state.has_references && state.spill.shards.is_empty() && keys.iter().all(is_referenced)
    }

    /// Requests the locks again whose outcomes have no row, and waits for them.
    async fn await_referenced(
        &self,
        locks: &[KeyLock],
        outcomes: &mut [LockOutcome],
        wait: LockWait,
        mut may_wait: bool,
    ) -> Result<(), TxnError> {
        // A duplicate key of the statement comes before this wait.
        self.check_buffered_inserts().await?;
        let is_fixed = self.options.isolation == Isolation::RepeatableRead;
        let _view = if is_fixed { None } else { Some(self.view_newest().await?) };
        let places = Vec::from_iter((0..locks.len()).filter(|at| outcomes[*at].found().is_none()));
        let wanted = Vec::from_iter(places.iter().map(|at| locks[*at].clone()));
        let mut done = 0;
        while done < wanted.len() {
            let next = match may_wait {
                false => self.lock_free_rows(&wanted[done..], CommandNumber::NEWEST).await?,
                true => {
                    let scope = LockScope { command: CommandNumber::NEWEST, since: None, wait };
                    self.lock_in_order(&wanted[done..], scope).await?
                }
            };
            if next.is_empty() {
                places[done..].iter().for_each(|at| outcomes[*at] = LockOutcome::Outdated);
                break;
            }
            for mut outcome in next {
                // An entry of an index is replaced when its row gets another primary key, and so does not show where a row ends.
                let lock = &wanted[done];
                let has_ended =
                    !matches!(outcome, LockOutcome::Locked(_) | LockOutcome::Unlocked(_));
                if outcome == LockOutcome::Outdated
                    || has_ended && lock.index_ref.index != IndexId(0)
                {
                    let key = [(lock.key.clone(), lock.hash)];
                    let newest = self.lock_referenced_keys(lock.index_ref, &key, wait).await?;
                    outcome = newest.into_iter().next().unwrap_or(LockOutcome::Deleted);
                }
                if is_fixed && has_ended && outcome.found().is_none() {
                    return Err(TxnError::Serialization(
                        "a referenced row was deleted concurrently",
                    ));
                }
                may_wait &= outcome.found().is_some();
                outcomes[places[done]] = outcome;
                done += 1;
            }
        }
        Ok(())
    }

    /// Locks referenced keys, whichever rows they have now.
    async fn lock_referenced_keys(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        wait: LockWait,
    ) -> Result<Vec<LockOutcome>, TxnError> {
        let found = self.get_routed(index_ref, keys, LockMode::KeyShared, wait).await?;
        let mut state = self.state.borrow_mut();
        let at = state.at;
        for ((key, hash), _) in keys.iter().zip(&found).filter(|(_, found)| found.is_some()) {
            // There is no lock for a key that the transaction has written itself.
            if let Some(locked) = state.locked.get_mut(key) {
                locked.purpose = locked.purpose.max(Purpose::Referenced(at, *hash));
                state.has_references = true;
            }
        }
        Ok(found.into_iter().map(LockOutcome::Locked).collect())
    }

    /// Locks keys that the transaction has removed. Call [`Self::view_newest`] afterwards to search for references.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a lock is not available.
    pub async fn lock_removed(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        wait: LockWait,
    ) -> Result<(), TxnError> {
        // A row that the transaction has updated before it deleted it has only a weaker lock, and index entries have none.
        rerouted(async || {
            let mut shards: BTreeMap<ShardId, Vec<Key>> = BTreeMap::new();
            for (key, hash) in
                keys.iter().filter(|(key, _)| self.held_mode(key) != LockMode::Exclusive)
            {
                let shard = self.source.router.cache().map().route_row(index_ref, *hash);
                shards.entry(shard).or_default().push(key.clone());
            }
            for (shard, keys) in shards {
                self.ask_keys(
                    shard,
                    index_ref,
                    &keys,
                    LockMode::Exclusive,
                    wait,
                    CommandNumber::NEWEST,
                )
                .await?;
            }
            Ok(())
        })
        .await?;
        let mut state = self.state.borrow_mut();
        for (key, _) in keys {
            if let Some(locked) = state.locked.get_mut(key) {
                locked.purpose = Purpose::Removed;
            }
        }
        Ok(())
    }

    /// Whether all keys with new references exist at `to`. Asks only the shards that do not get the locks with the
    /// writes.
    pub(super) async fn referenced_keys_hold(&self, to: Timestamp) -> Result<bool, TxnError> {
        if !self.state.borrow().has_references {
            return Ok(true);
        }
        Box::pin(rerouted(async || self.check_references(to).await)).await
    }

    /// One attempt of `referenced_keys_hold`, with the present shard map.
    async fn check_references(&self, to: Timestamp) -> Result<bool, TxnError> {
        // Group the referenced keys that are not yet checked up to `to`, and that the commit itself does not check.
        let mut others: BTreeMap<(ShardId, u32, u32), (IndexRef, Vec<Key>)> = BTreeMap::new();
        {
            let state = self.state.borrow();
            let map = self.source.router.cache().map();
            for (key, locked) in &state.locked {
                let Purpose::Referenced(valid_to, hash) = locked.purpose else { continue };
                let is_elsewhere = !state.sends_locks_to(locked.shard);
                if valid_to < to && is_elsewhere && state.buffer.get(key).is_none() {
                    let id = (
                        map.route_row(locked.index_ref, hash),
                        locked.index_ref.table.0,
                        locked.index_ref.index.0,
                    );
                    let group = others.entry(id).or_insert_with(|| (locked.index_ref, Vec::new()));
                    group.1.push(key.clone());
                }
            }
        }

        // Each key must still exist at `to`.
        let mut requests = others
            .iter()
            .flat_map(|((shard, ..), (index_ref, keys))| {
                keys.chunks(knob::commit_locks_max()).map(|keys| (*shard, *index_ref, keys))
            })
            .peekable();
        while requests.peek().is_some() {
            let (wave, count) = next_wave(&mut requests, |(.., keys)| keys.len());
            let checks = wave
                .iter()
                .map(|(shard, index_ref, keys)| self.exist_at(*shard, *index_ref, keys, to));
            if try_join_all(checks).await?.contains(&false) {
                return Ok(false);
            }
            for key in wave.iter().flat_map(|(.., keys)| *keys) {
                if let Some(Locked { purpose: Purpose::Referenced(valid_to, _), .. }) =
                    self.state.borrow_mut().locked.get_mut(key)
                {
                    *valid_to = to;
                }
            }
            self.count_checked_keys(count).await?;
        }
        Ok(true)
    }

    /// Whether keys exist at a timestamp. Locks them again, in case that the lock was lost.
    /// Also returns `false` if another transaction holds a conflicting lock, because that one may remove the key.
    async fn exist_at(
        &self,
        shard: ShardId,
        index_ref: IndexRef,
        keys: &[Key],
        at: Timestamp,
    ) -> Result<bool, TxnError> {
        let mut rest = keys;
        while !rest.is_empty() {
            let txn = self.as_ref();
            let lock = LockMode::KeyShared;
            let wait = Wait::No;
            let body = GetBody {
                txn,
                index_ref,
                keys: rest.to_vec(),
                at,
                last_batch: Timestamp::MAX,
                lock,
                wait,
            };
            let versions = match self.source.ask(shard, RequestBody::Get(body)).await {
                Ok(ShardResponse::Versions { versions, .. }) if !versions.is_empty() => versions,
                Ok(other) => return Err(unexpected(&other)),
                Err(TxnError::LockTimeout) => return Ok(false),
                Err(failure) => return Err(failure),
            };
            rest = rest.get(versions.len()..).unwrap_or_default();
            for version in versions {
                let Some(version) = version else { return Ok(false) };
                if live_row(version)?.is_none() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
