//! The granted locks in the form in which a leader sends them to its successor.

use super::{Holder, LockTable};
use crate::knob;
use crate::replica::request::{LockMode, LockToken};
use shardforge_base::id::TxnId;
use shardforge_base::key::Key;
use shardforge_base::time::Mono;

/// Upper bound for the encoded size of a lock without its key.
const LOCK_BYTES: usize = 48;

/// The locks of each transaction, in the order in which it has taken them.
pub type GrantedLocks = Vec<(TxnId, Vec<(Key, LockMode, LockToken)>)>;

impl LockTable {
    /// Returns all granted locks, or none if they are too many for a message.
    pub fn export(&self) -> GrantedLocks {
        let keys = self.held.values().flat_map(|held| &held.keys);
        if knob::handover_bytes_max() < keys.map(|key| key.0.len() + LOCK_BYTES).sum() {
            return Vec::new();
        }
        let of = |txn: TxnId, key: &Key| {
            let holder = self.locks.get(key)?.holder(txn)?;
            Some((key.clone(), holder.mode, holder.token))
        };
        let held = self
            .held
            .iter()
            .map(|(txn, held)| (*txn, held.keys.iter().filter_map(|key| of(*txn, key)).collect()));
        held.collect()
    }

    /// Adds the locks of the previous leader to an empty table. They keep their tokens.
    pub fn import(&mut self, locks: GrantedLocks, now: Mono) {
        self.now = now;
        for (txn, locks) in locks {
            let held = self.held.entry(txn).or_default();
            held.at = now;
            for (key, mode, token) in locks {
                held.keys.push(key.clone());
                self.locks.entry(key).or_default().holders.push(Holder {
                    txn,
                    mode,
                    token,
                    only_reads: false,
                });
            }
        }
    }
}
