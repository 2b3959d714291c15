//! Releases the locks that a transaction has taken since a savepoint, or no longer needs.

use super::LockTable;
use crate::replica::error::ReplicaError;
use crate::replica::request::{LockMode, LockToken};
use shardforge_base::id::TxnId;
use shardforge_base::key::Key;
use shardforge_base::map::KeyedSet;

impl LockTable {
    /// Returns the locks of a transaction on these keys to weaker modes, or releases them.
    pub fn restore(&mut self, txn: TxnId, keys: &[Key], modes: &[LockMode]) {
        let mut released = Vec::new();
        for (key, mode) in keys.iter().zip(modes) {
            match mode {
                LockMode::None => released.push(key.clone()),
                _ => self.weaken(txn, key, *mode),
            }
        }
        self.release_some(txn, &released, LockToken::default());
    }

    /// As [`Self::restore`], for the locks that still have these tokens. So a late copy of a request releases no later lock.
    pub fn give_back(&mut self, txn: TxnId, locks: &[(Key, LockMode, LockToken)]) {
        let held = locks.iter().filter(|(key, _, token)| self.holds(txn, key, *token));
        let (keys, modes): (Vec<_>, Vec<_>) =
            held.map(|(key, mode, _)| (key.clone(), *mode)).unzip();
        self.restore(txn, &keys, &modes);
    }

    /// Releases the locks of a transaction on these keys, unless their token is at most `kept`.
    pub fn release_some(&mut self, txn: TxnId, keys: &[Key], kept: LockToken) {
        let Some(held) = self.held.get_mut(&txn) else { return };
        let token = |key: &Key| Some(self.locks.get(key)?.holder(txn)?.first_token());
        let released: KeyedSet<&Key> = keys.iter().filter(|key| Some(kept) < token(key)).collect();
        let Some(first) = released.iter().map(|key| token(key)).min() else { return };
        let from = held.keys.partition_point(|key| token(key) < first);
        let keys: Vec<Key> =
            held.keys.extract_if(from.., |key| released.contains(&&*key)).collect();
        self.remove_holder(txn, keys);
    }

    /// Releases the locks of a running transaction that it took after the one with the token `since`. A lock that was
    /// held before returns to the mode that it had then.
    pub fn release_since(&mut self, txn: TxnId, since: LockToken) {
        self.elsewhere.remove(&txn);
        if let Some(sender) = self.stop_waiting(txn) {
            let _ = sender.send(Err(ReplicaError::Refused("the statement has ended".to_owned())));
        }
        let Some(held) = self.held.get_mut(&txn) else { return };
        // The keys are in the order in which they were locked.
        let token = |key: &Key| Some(self.locks.get(key)?.holder(txn)?.first_token());
        let kept = held.keys.partition_point(|key| token(key) <= Some(since));
        let keys = held.keys.split_off(kept);
        let kept = held.strengthened.partition_point(|(token, _)| *token <= since);
        let strengthened = held.strengthened.split_off(kept);
        self.remove_holder(txn, keys);
        for (_, key) in strengthened {
            let mut holders =
                self.locks.get_mut(&key).into_iter().flat_map(|entry| &mut entry.holders);
            if let Some(holder) = holders.find(|holder| holder.txn == txn) {
                holder.step_back(|_, token| since < token);
                self.grant_waiters(&key);
            }
        }
    }

    fn remove_holder(&mut self, txn: TxnId, keys: Vec<Key>) {
        if let Some(held) = self.held.get_mut(&txn) {
            keys.iter().for_each(|key| _ = held.claims.remove(key));
        }
        for key in keys {
            if let Some(entry) = self.locks.get_mut(&key) {
                entry.holders.retain(|holder| holder.txn != txn);
                self.grant_waiters(&key);
            }
        }
    }
}
