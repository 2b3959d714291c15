//! What the check of a new key needs from the lock table: a wait for writers, and the claimed keys of a span.

use super::{Acquired, LockTable};
use crate::replica::error::ReplicaError;
use crate::replica::request::{LockMode, LockToken, TxnRef};
use shardforge_base::id::TxnId;
use shardforge_base::key::{Key, Span};

impl LockTable {
    /// As [`Self::acquire`], for [`LockMode::AfterWriters`]. The token stands for no lock.
    pub(super) fn watch(
        &mut self,
        txn: TxnRef,
        key: &Key,
        may_wait: bool,
    ) -> Result<Acquired, ReplicaError> {
        if self.locks.get(key).is_none_or(|entry| entry.admits(txn.id, LockMode::AfterWriters)) {
            self.stop_waiting(txn.id);
            self.remove_if_unused(key);
            Ok(Acquired::Granted(LockToken::default()))
        } else if may_wait {
            self.enqueue(txn, key, LockMode::AfterWriters, false)
        } else {
            Err(ReplicaError::LockTimeout)
        }
    }

    /// Makes the locks of a transaction on these keys its claims, also those that it gets later. So a lock is listed from its
    /// grant on, and no later claim misses it.
    pub fn claim(&mut self, txn: TxnId, keys: &[Key]) {
        if !keys.is_empty() && !self.ended.contains(&txn) {
            let held = self.held.entry(txn).or_default();
            held.at = self.now;
            held.claims.extend(keys.iter().cloned());
        }
    }

    /// Returns the claims of other transactions in a span, in no order. Of each transaction it returns the first `count_max`.
    pub fn rivals(&self, txn: TxnId, span: &Span, count_max: usize) -> Vec<(Key, LockToken)> {
        let mut rivals = Vec::new();
        for (rival, held) in self.held.iter().filter(|(holder, _)| **holder != txn) {
            let with_token =
                |key: &Key| Some((key.clone(), self.locks.get(key)?.holder(*rival)?.first_token()));
            let keys =
                held.claims.range::<Key, _>(&span.start..).take_while(|key| **key < span.end);
            rivals.extend(keys.filter_map(with_token).take(count_max));
        }
        rivals
    }
}
