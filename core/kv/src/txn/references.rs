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

use std::collections::BTreeMap;

use super::error::TxnError;
use super::keys::RoutedKey;
use super::reads::Reads;
use super::statement::live_row;
use super::successors::rerouted;
use super::transaction::Locked;
use super::transaction::{Transaction, unexpected};
use super::types::{CommandNumber, Found, Isolation, LockWait};
use crate::knob;
use crate::replica::request::{GetBody, LockMode, RequestBody, ShardResponse, Wait};
use shardforge_base::id::ShardId;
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
    /// The version of the catalog at the new timestamp.
    pub catalog_version: u64,
}

impl Drop for NewestView<'_> {
    fn drop(&mut self) {
        let mut state = self.txn.state.borrow_mut();
        state.at = self.at;
        state.catalog_version = self.earlier_version;
        state.locked_tables.tables.truncate(self.locked_tables);
        state.reads = std::mem::take(&mut self.reads);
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
            catalog_version: grant.catalog_version,
        })
    }

    /// Locks keys to which the transaction has added references. Returns whether each of them exists. At REPEATABLE READ a
    /// key must also exist in the snapshot, where the referring row would otherwise lack its referenced one.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a lock is not available, or if a key of that snapshot was removed since.
    pub async fn lock_referenced(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        wait: LockWait,
    ) -> Result<Vec<bool>, TxnError> {
        let mut found = self.get_routed(index_ref, keys, LockMode::KeyShared, wait).await?;
        let is_newer = |found: &Found| found.version.is_some_and(|at| self.read_timestamp() < at);
        if self.options.isolation == Isolation::RepeatableRead
            && found.iter().any(|found| found.as_ref().is_none_or(is_newer))
        {
            let visible = Box::pin(self.get_routed(index_ref, keys, LockMode::None, wait)).await?;
            for (found, visible) in found.iter_mut().zip(visible) {
                if found.is_none() && visible.is_some() {
                    return Err(TxnError::Serialization(
                        "a referenced row was deleted concurrently",
                    ));
                }
                found.take_if(|_| visible.is_none());
            }
        }
        let mut state = self.state.borrow_mut();
        let at = state.at;
        for ((key, hash), _) in keys.iter().zip(&found).filter(|(_, found)| found.is_some()) {
            // There is no lock for a key that the transaction has written itself.
            if let Some(locked) = state.locked.get_mut(key) {
                locked.purpose = locked.purpose.max(Purpose::Referenced(at, *hash));
                state.has_references = true;
            }
        }
        Ok(found.into_iter().map(|found| found.is_some()).collect())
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
            for (key, hash) in keys {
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
        for ((shard, ..), (index_ref, keys)) in others {
            for keys in keys.chunks(knob::commit_locks_max()) {
                if !self.exist_at(shard, index_ref, keys, to).await? {
                    return Ok(false);
                }
                for key in keys {
                    if let Some(Locked { purpose: Purpose::Referenced(valid_to, _), .. }) =
                        self.state.borrow_mut().locked.get_mut(key)
                    {
                        *valid_to = to;
                    }
                }
                self.count_checked_keys(keys.len()).await?;
            }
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
