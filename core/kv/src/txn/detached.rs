//! Detached transactions, for PREPARE TRANSACTION: they outlive their session and its node.
//!
//! The transaction spills all its rows, and makes its locks durable. At SERIALIZABLE it also locks what it has read, if it
//! has written rows. So it can commit at any later timestamp, and readers need not wait for it. Another transaction
//! commits or aborts it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::error::TxnError;
use super::transaction::Transaction;
use super::types::Isolation;
use crate::replica::request::{LockToken, SpillBody};
use crate::replica::spill::Marker;
use crate::storage::provisional::OWN_VERSION;
use shardforge_base::id::{SYSTEM_SHARD, ShardId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// Rows that a detached transaction has locked and not written. Each write of their shards is compared with them.
const LOCKS_MAX: usize = 10_000;

/// The spans that were read in a shard, and the locked keys.
type Guards = (Vec<Span>, Vec<(Key, LockToken)>);

/// A detached transaction.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct DetachedTxn {
    /// Its identifier.
    pub id: TxnId,
    /// The shards that have its rows or locks.
    pub shards: BTreeSet<ShardId>,
}

impl Transaction {
    /// Changes the effect of [`Self::commit`]: it commits only the writes to system tables, and detaches the rest. Store
    /// the result in a system table before the commit.
    ///
    /// # Errors
    ///
    /// Those of a write; [`TxnError::Limit`] if the transaction has too many locks.
    pub async fn detach(&self) -> Result<DetachedTxn, TxnError> {
        self.timestamp().await?;
        self.release_savepoint(0);
        self.spill().await?;
        let guards = self.guards()?;
        let shards: BTreeSet<ShardId> = guards.keys().copied().collect();
        for (shard, (reads, locks)) in guards {
            self.may_lock_in(shard);
            self.ask_spill(shard, SpillBody::Guard { txn: self.as_ref(), reads, locks }).await?;
        }
        self.state.borrow_mut().spill.shards.clear();
        self.buffer_markers(self.id, shards.clone(), Marker::Detach);
        crate::mark!(TransactionDetached);
        Ok(DetachedTxn { id: self.id, shards })
    }

    /// Returns what each data shard must protect until the detached transaction ends. Each shard with spilled rows has an entry.
    fn guards(&self) -> Result<BTreeMap<ShardId, Guards>, TxnError> {
        let state = self.state.borrow();
        if LOCKS_MAX < state.locked.len() {
            return Err(TxnError::Limit("row locks of a prepared transaction".to_owned()));
        }
        let mut guards: BTreeMap<ShardId, Guards> = self
            .successors(&state.spill.shards)
            .into_iter()
            .map(|shard| (shard, Guards::default()))
            .collect();
        // A request replaces the guards of its shard, so none may go to a shard and to its parent.
        let map = self.source.router.cache().map();
        // Without writes, its place in the serial order is the commit that detaches it. That commit checks its reads.
        if self.options.isolation == Isolation::Serializable && !guards.is_empty() {
            // These arguments select all reads.
            for (shard, reads) in state.reads.stale(Timestamp::MAX, |_, _| false) {
                for shard in map.successors(shard) {
                    guards
                        .entry(shard)
                        .or_default()
                        .0
                        .extend(reads.iter().map(|read| read.span.clone()));
                }
            }
        }
        // A key with a spilled version of this transaction needs no lock, because that version excludes other writers.
        for (key, lock) in state.locked.iter().filter(|(_, lock)| lock.seen != Some(OWN_VERSION)) {
            for shard in map.successors(lock.shard) {
                guards.entry(shard).or_default().1.push((key.clone(), lock.token));
            }
        }
        guards.remove(&SYSTEM_SHARD);
        Ok(guards)
    }

    /// Makes the commit of this transaction also commit a detached one, or abort it. This transaction must write only to
    /// system tables.
    pub fn finish_detached(&self, detached: DetachedTxn, commit: bool) {
        crate::mark!(DetachedFinished);
        let marker = if commit { Marker::Commit } else { Marker::Abort };
        self.buffer_markers(detached.id, detached.shards, marker);
    }
}
