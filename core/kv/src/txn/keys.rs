//! Reads and locks of single keys in several shards.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;

use super::error::TxnError;
use super::ordered_locks::KeyLock;
use super::statement::{Others, Versions};
use super::successors::rerouted;
use super::transaction::Transaction;
use super::types::{CommandNumber, Found, LockWait, Locking};
use crate::replica::request::LockMode;
use shardforge_base::id::ShardId;
use shardforge_base::key::Key;
use shardforge_base::routing::IndexRef;

/// A key and the hash of its sharding columns.
pub type RoutedKey = (Key, u16);

impl Transaction {
    /// Reads keys of a table or index, in the requested order. Without a lock, returns the rows at the transaction's
    /// timestamp. With a lock, returns the newest ones, and the timestamp does not change (see [`Self::lock`]). Each key
    /// is requested only from its shard.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard cannot serve the read, or if a lock is not available.
    pub async fn get_routed(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        lock: LockMode,
        wait: LockWait,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        self.get_routed_as_of(index_ref, keys, Locking { mode: lock, wait }, CommandNumber::NEWEST)
            .await
    }

    /// As [`Self::get_routed`], without the writes since a command began.
    ///
    /// # Errors
    ///
    /// As [`Self::get_routed`].
    pub async fn get_routed_as_of(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        locking: Locking,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        if locking.mode == LockMode::None {
            return self.read_routed(index_ref, keys, locking, command).await;
        }
        let is_for_write = matches!(locking.mode, LockMode::NoKeyExclusive | LockMode::Exclusive);
        if is_for_write && 1 < keys.len() && !index_ref.is_system() && self.has_several_shards() {
            let wanted =
                keys.iter().map(|(key, hash)| KeyLock::of_key(index_ref, key, *hash, locking.mode));
            return Box::pin(self.lock_all(&Vec::from_iter(wanted), locking.wait, command)).await;
        }
        rerouted(async || {
            let mut found = vec![None; keys.len()];
            for (shard, others) in self.others_by_shard(index_ref, keys, command, &mut found) {
                let versions =
                    self.lock_newest(shard, index_ref, &others.keys, locking, command).await?;
                others.place_into(&mut found, versions)?;
            }
            Ok(found)
        })
        .await
    }

    /// As [`Self::get_as_of`], but each key is requested only from its shard. A read without locks asks all these
    /// shards at once. Locks are taken in the order of the shards.
    ///
    /// # Errors
    ///
    /// As [`Self::get`].
    pub async fn read_routed(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        locking: Locking,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        self.timestamp().await?;
        rerouted(async || self.read_in_shards(index_ref, keys, locking, command).await).await
    }

    /// One attempt of `read_routed`, with the present shard map.
    async fn read_in_shards(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        locking: Locking,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        let mut found = vec![None; keys.len()];
        let mut shards = self.others_by_shard(index_ref, keys, command, &mut found);
        if locking.mode == LockMode::None && self.source.router.cache().has_peers() {
            shards.retain(|shard, others| {
                !self.read_copy(*shard, index_ref, others, command, &mut found)
            });
        }
        if locking.mode == LockMode::None && 1 < shards.len() {
            let read =
                |(shard, others)| self.read_others(shard, index_ref, others, locking, command);
            for (others, versions) in try_join_all(shards.into_iter().map(read)).await? {
                others.place_into(&mut found, versions)?;
            }
        } else {
            for (shard, others) in shards {
                let (others, versions) =
                    self.read_others(shard, index_ref, others, locking, command).await?;
                others.place_into(&mut found, versions)?;
            }
        }
        // In a table that was created after the snapshot, the command finds only the transaction's own rows.
        if self.state.borrow().hides(index_ref, command) {
            found.iter_mut().for_each(|row| *row = row.take().filter(Found::is_own));
        }
        Ok(found)
    }

    async fn read_others(
        &self,
        shard: ShardId,
        index_ref: IndexRef,
        others: Others,
        locking: Locking,
        command: CommandNumber,
    ) -> Result<(Others, Versions), TxnError> {
        let versions = self.read_keys(shard, index_ref, &others.keys, locking, command).await?;
        Ok((others, versions))
    }

    /// Whether the rows of tables are in several shards.
    pub fn has_several_shards(&self) -> bool {
        // One of the shards is the system shard.
        2 < self.source.router.cache().map().shards().len()
    }

    /// Writes the rows that the transaction has written itself to `found`. Returns the other keys by shard.
    fn others_by_shard(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        command: CommandNumber,
        found: &mut [Option<Found>],
    ) -> BTreeMap<ShardId, Others> {
        let mut others: BTreeMap<ShardId, Others> = BTreeMap::new();
        let state = self.state.borrow();
        for (at, (key, hash)) in keys.iter().enumerate() {
            match state.buffer.as_of(key, command) {
                Some(own_write) => {
                    let row = |row| Found { key: key.clone(), row, version: None };
                    found[at] = own_write.row.clone().map(row);
                }
                None => {
                    let shard = self.source.router.cache().map().route_row(index_ref, *hash);
                    others.entry(shard).or_default().push(key.clone(), at);
                }
            }
        }
        others
    }
}
