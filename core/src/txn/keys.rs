//! Reads and locks of single keys in several shards.

use std::collections::BTreeMap;

use super::error::TxnError;
use super::statement::live_row;
use super::transaction::Transaction;
use super::types::{CommandNumber, Found, LockWait};
use crate::base::id::ShardId;
use crate::base::key::Key;
use crate::replica::request::LockMode;
use crate::shard::routing::IndexRef;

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
        place: IndexRef,
        keys: &[RoutedKey],
        lock: LockMode,
        wait: LockWait,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        self.get_routed_as_of(place, keys, (lock, wait), CommandNumber::NEWEST).await
    }

    /// As [`Self::get_routed`], without the writes since a command began.
    ///
    /// # Errors
    ///
    /// As [`Self::get_routed`].
    pub async fn get_routed_as_of(
        &self,
        place: IndexRef,
        keys: &[RoutedKey],
        how: (LockMode, LockWait),
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        let mut found = vec![None; keys.len()];
        for (shard, places) in self.others_by_shard(place, keys, command, &mut found) {
            let asked: Vec<Key> = places.iter().map(|at| keys[*at].0.clone()).collect();
            let versions = match how.0 {
                LockMode::None => self.read_keys(shard, place, &asked, how, command).await?,
                _ => self.lock_newest(shard, place, &asked, how, command).await?, // a lock of any strength
            };
            for ((at, key), version) in places.into_iter().zip(asked).zip(versions) {
                let Some(version) = version else { continue };
                let seen = Some(version.at);
                found[at] = live_row(version)?.map(|row| Found { key, row, version: seen });
            }
        }
        Ok(found)
    }

    /// Writes the rows that the transaction has written itself to `found`. Returns the positions of the other keys by
    /// shard.
    fn others_by_shard(
        &self,
        place: IndexRef,
        keys: &[RoutedKey],
        command: CommandNumber,
        found: &mut [Option<Found>],
    ) -> BTreeMap<ShardId, Vec<usize>> {
        let mut others: BTreeMap<ShardId, Vec<usize>> = BTreeMap::new();
        let state = self.state.borrow();
        for (at, (key, hash)) in keys.iter().enumerate() {
            match state.buffer.as_of(key, command) {
                Some(own) => {
                    let row = |row| Found { key: key.clone(), row, version: None };
                    found[at] = own.row.clone().map(row);
                }
                None => {
                    let shard = self.source.router.cache().map().route_row(place, *hash);
                    others.entry(shard).or_default().push(at);
                }
            }
        }
        others
    }
}
