//! The locks of single holders. Advisory locks use this, because a session keeps them beyond its transactions.

use super::{Holder, LockTable};
use crate::replica::request::LockMode;
use shardforge_base::id::TxnId;
use shardforge_base::key::Key;

impl LockTable {
    /// Returns the keys that a transaction has locked, and the modes.
    pub fn held_by(&self, txn: TxnId) -> Vec<(Key, LockMode)> {
        let keys = self.held.get(&txn).map_or(&[][..], |held| &held.keys);
        keys.iter().map(|key| (key.clone(), self.mode_of(txn, key))).collect()
    }

    /// Returns the number of keys that a transaction has locked.
    pub fn held_count(&self, txn: TxnId) -> usize {
        self.held.get(&txn).map_or(0, |held| held.keys.len())
    }

    /// Returns the mode in which a transaction has locked a key.
    pub fn mode_of(&self, txn: TxnId, key: &Key) -> LockMode {
        let holder = self.locks.get(key).and_then(|entry| entry.holder(txn));
        holder.map_or(LockMode::None, |holder| holder.mode)
    }

    /// Records that a transaction has locked a key only for queries. Its next request in a writer's mode ends that.
    pub fn mark_reader(&mut self, txn: TxnId, key: &Key) {
        let holders = self.locks.get_mut(key).into_iter().flat_map(|entry| &mut entry.holders);
        holders.filter(|holder| holder.txn == txn).for_each(|holder| holder.only_reads = true);
    }

    /// As [`Self::mark_reader`] for locks that a writer has taken. The inserts that wait for it continue.
    pub fn mark_unchanged(&mut self, txn: TxnId, keys: &[Key]) {
        for key in keys {
            self.mark_reader(txn, key);
            self.grant_waiters(key);
        }
    }

    /// Returns the holder that may have written a key. At most one has such a mode.
    pub fn writer_of(&self, key: &Key) -> Option<TxnId> {
        let writes =
            |holder: &&Holder| holder.mode.covers(LockMode::NoKeyExclusive) && !holder.only_reads;
        self.locks.get(key)?.holders.iter().find(writes).map(|holder| holder.txn)
    }

    /// Returns the key whose lock a transaction waits for.
    pub fn awaited_by(&self, txn: TxnId) -> Option<&Key> {
        self.waiting.get(&txn)
    }

    /// Changes a lock to a weaker mode, or releases it. Does nothing if the transaction does not hold the lock in a
    /// stronger mode.
    pub fn weaken(&mut self, txn: TxnId, key: &Key, mode: LockMode) {
        let Some(entry) = self.locks.get_mut(key) else { return };
        if mode != LockMode::None {
            let is_stronger = |holder: &&mut Holder| holder.txn == txn && !mode.covers(holder.mode);
            if let Some(holder) = entry.holders.iter_mut().find(is_stronger) {
                holder.step_back(|previous, _| previous.covers(mode));
                holder.mode = mode;
            }
        } else {
            entry.holders.retain(|holder| holder.txn != txn);
            if let Some(held) = self.held.get_mut(&txn) {
                if let Some(at) = held.keys.iter().position(|other| other == key) {
                    held.keys.swap_remove(at);
                }
                if held.keys.is_empty() {
                    self.held.remove(&txn);
                }
            }
        }
        self.grant_waiters(key);
    }

    /// Makes deadlock detection treat a session and its open transaction as one: if one of them waits, so does the
    /// other. Replaces the session's earlier transaction.
    pub fn link(&mut self, txn: TxnId, session: TxnId) {
        if self.links.get(&session) != Some(&txn) {
            self.unlink(session);
            self.links.insert(session, txn);
            self.links.insert(txn, session);
        }
    }

    /// Removes the link of a session or transaction that has ended.
    pub(super) fn unlink(&mut self, txn: TxnId) {
        if let Some(other) = self.links.remove(&txn) {
            self.links.remove(&other);
        }
    }
}
