//! The granted locks in the form in which a leader sends them to its successor.

use super::{Holder, LockTable};
use crate::knob;
use crate::replica::request::{LockMode, LockToken};
use shardforge_base::id::TxnId;
use shardforge_base::key::Key;
use shardforge_base::time::Mono;

/// Upper bound for the encoded size of a lock without its key.
const LOCK_BYTES: usize = 48;

/// The locks of each transaction, in the order in which it has taken them. A later item of a key is a stronger mode.
pub type GrantedLocks = Vec<(TxnId, Vec<(Key, LockMode, LockToken)>)>;

impl LockTable {
    /// Returns all granted locks, or none if they are too many for a message.
    pub fn export(&self) -> GrantedLocks {
        let keys = self.held.values().flat_map(|held| &held.keys);
        if knob::handover_bytes_max() < keys.map(|key| key.0.len() + LOCK_BYTES).sum() {
            return Vec::new();
        }
        let of = |txn: TxnId, keys: &[Key]| {
            let mut grants = Vec::with_capacity(keys.len());
            for key in keys {
                let holder = self.locks.get(key).and_then(|entry| entry.holder(txn));
                let of_key = holder.into_iter().flat_map(Holder::grants);
                grants.extend(of_key.map(|(mode, token)| (key.clone(), mode, token)));
            }
            grants.sort_by_key(|(_, _, token)| *token);
            grants
        };
        self.held.iter().map(|(txn, held)| (*txn, of(*txn, &held.keys))).collect()
    }

    /// Adds the locks of the previous leader to an empty table. They keep their tokens.
    pub fn import(&mut self, locks: GrantedLocks, now: Mono) {
        self.now = now;
        for (txn, locks) in locks {
            for (key, mode, token) in locks {
                self.add_grant(txn, &key, mode, token);
                // A request lists only spans of indexes in which all locks are claims.
                self.claim(txn, &[key]);
            }
        }
    }
}
