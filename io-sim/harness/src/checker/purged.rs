//! Checks that every purged log entry is covered by the flushed state of the store.
//!
//! The checker reads the synced bytes of the log and the flushed state of the store, not the node's own state.
//! It checks a shard when a running node has purged more of its log. It skips stores whose content is being
//! replaced by a snapshot. A crash then leaves a part of the snapshot; the restarted node detects that, clears
//! the store, and fetches everything again. Until that is done the log is purged further than the store
//! reaches.

use std::collections::BTreeMap;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::replica::machine::Machine;
use shardforge_core::storage::port::Family;
use shardforge_io_sim::host::Host;

use crate::finding::{Checker, Reporter};

/// Checker of purged logs.
#[derive(Debug, Default)]
pub struct PurgeChecker {
    /// The incarnation of each node, the number of its purges, and the purged index of each shard at the last
    /// check.
    seen: BTreeMap<NodeId, (u64, u64, BTreeMap<ShardId, u64>)>,
}

impl PurgeChecker {
    /// Checks the shards of a node whose logs were purged further since the last call.
    pub fn check(&mut self, reporter: &Reporter, host: &Host) {
        let shadow = host.disk.shadow();
        let is_same =
            |(life, purges, _): &(u64, u64, _)| (*life, *purges) == (host.life, shadow.purges());
        if self.seen.get(&host.id).is_some_and(is_same) {
            return;
        }
        let now = (host.life, shadow.purges(), shadow.purged().collect());
        let before = self.seen.insert(host.id, now).filter(|(life, ..)| *life == host.life);
        let Some((_, _, before)) = before else { return };
        for (shard, purged) in shadow.purged() {
            if Some(&purged) <= before.get(&shard) {
                continue;
            }
            let Ok(store) = host.stores.store(shard) else { continue };
            if host.stores.is_installing(shard)
                || host.node.as_ref().is_some_and(|node| node.is_damaged(shard))
            {
                continue;
            }
            let applied = Machine::applied_of(&store.durable_pairs(Family::Meta));
            let flushed = applied.ok().and_then(|state| state.position).map(|last| last.index);
            reporter.expect(is_covered(purged, flushed), Checker::PurgedIsFlushed, || {
                format!(
                    "{} purged {shard} to {purged}, its store is flushed to {flushed:?}",
                    host.id
                )
            });
        }
    }
}

/// Returns whether a store that is flushed up to index `flushed` covers the purged entries.
fn is_covered(purged: u64, flushed: Option<u64>) -> bool {
    Some(purged) <= flushed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flushed_entries_may_be_purged() {
        assert!(!is_covered(5, None), "nothing is flushed");
        assert!(!is_covered(5, Some(4)));
        assert!(!is_covered(0, None), "the first entry counts from 0");
        assert!(is_covered(5, Some(5)));
        assert!(is_covered(5, Some(9)));
        assert!(is_covered(0, Some(0)));
    }
}
