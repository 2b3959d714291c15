//! The volatile state of a replica, for the simulator's checks.

use std::cell::Ref;

use super::lock::LockTable;
use super::read::ScannedVersions;
use super::replica::Replica;
use super::row_cache::Newest;
use super::spill::SpillPhase;
use shardforge_base::id::{NodeId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

impl Replica {
    /// Returns the lock table.
    pub fn lock_table(&self) -> Ref<'_, LockTable> {
        Ref::map(self.leader.borrow(), |leader| &leader.locks)
    }

    /// Returns the timestamp above which this replica would accept a write of a transaction, if it serves as the leader.
    pub fn newest_read(&self, key: &Key, writer: TxnId) -> Option<Timestamp> {
        self.is_serving().then(|| self.leader.borrow().tscache.newest_read(key, writer))
    }

    /// Returns the cache of rows and ranges.
    pub fn row_cache(&self) -> Ref<'_, Newest> {
        self.ports.machine.newest().borrow()
    }

    /// Returns what the caches answer to a scan. Returns `None` if the scan needs the store.
    pub fn scan_caches(
        &self,
        span: &Span,
        at: Timestamp,
        reverse: bool,
    ) -> Option<ScannedVersions> {
        self.scan_memory(span, at, reverse, usize::MAX).ok()
    }

    /// Whether this leader of the system shard receives the heartbeats of a node.
    pub fn counts_as_live(&self, node: NodeId) -> bool {
        self.leader.borrow().liveness.is_silent(node) == Some(false)
    }

    /// Returns the kinds of state that an idle replica does not have, and whether this one has each.
    pub fn leftovers(&self) -> [(&'static str, bool); 5] {
        let machine = &self.ports.machine;
        let has_spills =
            machine.spills().unfinished().any(|record| record.phase != SpillPhase::Detached);
        [
            ("latches", !self.latches.is_empty()),
            ("proposals", !self.proposer.borrow().is_idle()),
            ("intents or records of commits", !machine.with_intents(|all| all.is_empty())),
            ("open or aborted batches", has_spills),
            ("a freeze", machine.frozen().is_some()),
        ]
    }
}
