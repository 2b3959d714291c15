//! Checks each decision of placement against the reports on which it is based.

use shardforge_core::base::id::NodeId;
use shardforge_core::shard::placement::{NodeReports, Policy};
use shardforge_core::shard::topology::{NodeState, Topology};

use super::model::{Verdict, ensure};

/// Placement counts shards below this size as nearly equal.
const SMALL_SHARD_BYTES: u64 = 1 << 20;

pub(super) fn check([old, new]: [&Topology; 2], reports: &NodeReports, policy: &Policy) -> Verdict {
    let is_active = |node: &NodeId| old.state(*node) == Some(NodeState::Active);
    let is_open =
        |node: &NodeId| is_active(node) && reports.is_live(*node) && !reports.full.contains(node);
    for (id, record) in &old.shards {
        let before = &record.target().voters;
        let after = &new.shards[id].target().voters;
        for added in &(after - before) - &record.settled.voters {
            ensure!(is_open(&added), Topology, "{id} moves to {added}, despite {reports:?}");
            let may_return = |node: &&NodeId| {
                let is_dead =
                    reports.silence.get(node).is_some_and(|silence| policy.dead_after <= *silence);
                is_active(node)
                    && record.settled.voters.contains(node)
                    && !reports.is_live(**node)
                    && !is_dead
            };
            let early = before.difference(after).find(may_return);
            ensure!(early.is_none(), Topology, "{id} replaces {early:?} before it counts as dead");
        }
    }
    for node in old.in_state(NodeState::Stopping).filter(|node| reports.is_live(*node)) {
        ensure!(new.state(node) == old.state(node), Topology, "{node} is removed while it runs");
    }
    let is_still = new.running_merge().is_none()
        && new.running_splits().next().is_none()
        && new.members().all(|(node, _)| is_open(&node))
        && new.data_shards().all(|(id, shard)| {
            let is_small = reports.bytes.get(&id).is_some_and(|bytes| *bytes < SMALL_SHARD_BYTES);
            is_small && shard.moving.is_none() && shard.settled.learners.is_empty()
        });
    if is_still { check_balance(new, policy) } else { Ok(()) }
}

/// Checks that the nodes of a zone have similar numbers of replicas.
fn check_balance(topology: &Topology, policy: &Policy) -> Verdict {
    let count = |node| {
        topology.data_shards().filter(|shard| shard.1.settled.voters.contains(&node)).count() as u64
    };
    let all = Vec::from_iter(
        topology.members().map(|(node, member)| (count(node), (&member.region, &member.zone))),
    );
    let most = all.iter().map(|load| load.0).max().unwrap_or(0);
    // The sizes of small shards make up to a sixteenth of a node's load.
    let tolerated = 2 + most * (policy.threshold_per_mille + 100) / 1_000;
    let is_level = all.iter().all(|a| all.iter().all(|b| a.1 != b.1 || a.0 <= b.0 + tolerated));
    ensure!(is_level, Topology, "no shard moves, and the nodes have {all:?} replicas");
    Ok(())
}
