//! Checks that a leader uses no lock that was lost. A leader in between may have let others write the key.

use std::collections::BTreeMap;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::replica::replica::Replica;

use crate::finding::{Checker, Reporter};

/// Checker of the locks that leaders pass on.
#[derive(Debug, Default)]
pub struct HandoverChecker {
    /// For each shard the newest term in which a leader has served, and the lowest term whose locks it can have had.
    served: BTreeMap<ShardId, (u64, u64)>,
}

impl HandoverChecker {
    /// Checks a replica of node `id` if it has begun to serve in `term`.
    pub fn check(&mut self, reporter: &Reporter, id: NodeId, replica: &Replica, term: u64) {
        let shard = replica.shard();
        let (last, kept) = self.served.get(&shard).copied().unwrap_or_default();
        if last < term && replica.is_serving() {
            let oldest = replica.oldest_lock_term().unwrap_or(term);
            reporter.expect(kept <= oldest, Checker::InheritedLocks, || {
                format!("{id} has a lock of term {oldest} in {shard}, which the leader of term {last} lacked")
            });
            self.served.insert(shard, (term, oldest));
        }
    }
}
