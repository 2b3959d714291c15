//! Checks leader leases: when a replica becomes leader, no other replica may serve reads of its hashes without a quorum.
//!
//! # Source
//!
//! Ongaro 2014, section 6.4.1. See `core/kv/src/raft/gate.rs` for the margins that ensure it.

use std::collections::BTreeMap;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::raft::{RaftStatus, Role};
use shardforge_io_sim::host::Host;

use crate::finding::{Checker, Reporter};

/// Checker of leader leases.
#[derive(Debug, Default)]
pub struct LeaseChecker {
    /// The newest term of each group that had a leader.
    led: BTreeMap<ShardId, u64>,
}

impl LeaseChecker {
    /// Checks the leases of all other replicas if this replica has just become leader.
    pub fn check(
        &mut self,
        reporter: &Reporter,
        hosts: &BTreeMap<NodeId, Host>,
        id: NodeId,
        shard: ShardId,
        status: &RaftStatus,
    ) {
        if status.role != Role::Leader || !self.is_news(shard, status.term) {
            return;
        }

        // No other replica of this shard may still read without a quorum.
        let truth = hosts[&id].truth;
        let alone = |host: &Host| {
            let now = host.clock.now(truth);
            host.node.as_ref().is_some_and(|node| node.reads_alone(shard, now.mono))
        };
        let others = hosts.values().filter(|host| host.id != id);
        let reader = overlap(others.map(|host| (host.id, alone(host))));
        reporter.expect(reader.is_none(), Checker::Lease, || {
            format!("{id} leads {shard} in term {}, {reader:?} still reads alone", status.term)
        });

        // Neither may a replica of an ancestor whose hashes overlap those of this shard.
        let Some(hashes) = hosts[&id].node.as_ref().and_then(|node| node.hashes(shard)) else {
            return;
        };
        for (host, node) in hosts.values().filter_map(|host| Some((host, host.node.as_ref()?))) {
            // A child has a higher id than its ancestors.
            let serves = |other: &ShardId| {
                *other < shard
                    && node.hashes(*other).is_some_and(|other_hashes| other_hashes.overlaps(hashes))
                    && node.is_serving(*other)
                    && node.reads_alone(*other, host.clock.now(truth).mono)
            };
            let ancestor = node.raft_status().into_iter().map(|(other, _)| other).find(serves);
            reporter.expect(ancestor.is_none(), Checker::Lease, || {
                format!(
                    "{id} leads {shard}, and {} still serves its hashes in {ancestor:?}",
                    host.id
                )
            });
        }
    }

    /// Returns whether this is the first leader in this term or a later one.
    fn is_news(&mut self, shard: ShardId, term: u64) -> bool {
        let newest = self.led.entry(shard).or_default();
        let news = *newest < term;
        *newest = (*newest).max(term);
        news
    }
}

/// Returns a replica that still serves reads without a quorum.
fn overlap(mut others: impl Iterator<Item = (NodeId, bool)>) -> Option<NodeId> {
    others.find(|(_, alone)| *alone).map(|(id, _)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(machine: u32) -> NodeId {
        NodeId::machine(machine)
    }

    /// Checks a sequence of terms, each with the other replicas and whether they serve reads without a quorum.
    /// Returns the first violating replica.
    fn verdict(begins: &[(u64, &[(u32, bool)])]) -> Option<NodeId> {
        let mut checker = LeaseChecker::default();
        begins.iter().find_map(|(term, others)| {
            let others = others.iter().map(|(machine, alone)| (n(*machine), *alone));
            checker.is_news(ShardId(1), *term).then(|| overlap(others))?
        })
    }

    #[test]
    fn overlapping_leases_are_flagged() {
        assert_eq!(verdict(&[(2, &[(1, true)])]), Some(n(1)));
        assert_eq!(verdict(&[(2, &[(1, false), (3, true)])]), Some(n(3)), "not the first one");
        let later: [(u64, &[(u32, bool)]); 2] = [(2, &[(1, false)]), (4, &[(2, true)])];
        assert_eq!(verdict(&later), Some(n(2)), "the second election");
    }

    #[test]
    fn leases_that_ended_in_time_pass() {
        assert_eq!(verdict(&[(2, &[(1, false), (3, false)])]), None);
        // The leader itself serves reads without a quorum a little later, in the same term.
        let same: [(u64, &[(u32, bool)]); 2] = [(2, &[(1, false)]), (2, &[(2, true)])];
        assert_eq!(verdict(&same), None);
        // A deposed leader that has not received the new term is ignored.
        let older: [(u64, &[(u32, bool)]); 2] = [(5, &[(1, false)]), (4, &[(2, true)])];
        assert_eq!(verdict(&older), None);
    }
}
