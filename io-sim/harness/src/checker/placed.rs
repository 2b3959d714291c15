//! Checks that all changes of the topology are complete after the faults have ended.

use std::collections::BTreeSet;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_core::shard::topology::{NodeState, Topology};
use shardforge_io_sim::World;
use shardforge_io_sim::host::Host;

use crate::finding::{Checker, Violation};

/// Checks that each shard has its factor and no move, and that each node has exactly its replicas.
///
/// # Errors
///
/// [`Checker::Convergence`] if that is not so yet. [`Checker::Contract`] if a node has met a version that it lacks.
pub fn check(world: &World) -> Result<(), Violation> {
    if let Some(host) = world.hosts().values().find(|host| host.was_outdated) {
        let what = format!("the cluster has finalized a version that {} lacks", host.member);
        return Err(Violation::new(Checker::Contract, what));
    }
    let topology = world.topology();
    if topology.revision == 0 {
        return Ok(());
    }
    if let Some((shard, record)) = topology.shards.iter().find(|(_, shard)| shard.moving.is_some())
    {
        let replicas = world.hosts().values().filter_map(|host| {
            let groups = host.node.as_ref()?.raft_status();
            Some((host.member, groups.into_iter().find(|(of, _)| of == shard)?.1))
        });
        let what = format!("{shard} is moving: {record:?}, {:?}", replicas.collect::<Vec<_>>());
        return Err(Violation::new(Checker::Convergence, what));
    }
    let checked = check_topology(&topology).and_then(|()| {
        world.members().into_iter().try_for_each(|host| check_node(&topology, host))
    });
    checked.map_err(|what| Violation::new(Checker::Convergence, what))
}

fn check_topology(topology: &Topology) -> Result<(), String> {
    if let Some((id, node)) = topology.members().find(|(_, node)| node.state != NodeState::Active) {
        return Err(format!("{id} is still {} in {topology:?}", node.state));
    }
    if let Some(split) = topology.running_splits().next() {
        return Err(format!("{split:?} is not complete"));
    }
    if let Some(merge) = topology.running_merge() {
        return Err(format!("{merge:?} is not complete"));
    }
    let nodes = topology.members().count();
    let factor = topology.voter_count();
    for (shard, record) in &topology.shards {
        let voters = record.settled.voters.len();
        let copies = record.settled.all().len();
        let regions = |nodes: &BTreeSet<NodeId>| {
            BTreeSet::from_iter(nodes.iter().map(|node| topology.region(*node))).len()
        };
        let all = BTreeSet::from_iter(topology.gateways());
        // With a home, each region without a voter has a learner.
        let near_readers =
            topology.home.as_ref().map_or(0, |_| regions(&all) - regions(&record.settled.voters));
        let is_right = match *shard {
            SYSTEM_SHARD => copies == nodes && factor.min(nodes) <= voters + 1,
            _ => copies == nodes.min(factor + near_readers) && (voters == factor || nodes < factor),
        };
        if !is_right {
            return Err(format!(
                "with {nodes} nodes and a factor of {factor}, {shard} is {record:?}"
            ));
        }
    }
    Ok(())
}

fn check_node(topology: &Topology, host: &Host) -> Result<(), String> {
    let id = host.member;
    let node = host.node.as_ref().filter(|_| host.serving).ok_or(format!("{id} does not serve"))?;
    let wanted: BTreeSet<ShardId> = topology.shards_on(id).into_iter().collect();
    let stores: BTreeSet<ShardId> = host.stores.ids().collect();
    let groups = node.raft_status();
    if stores != wanted || !groups.iter().map(|(shard, _)| shard).eq(&wanted) {
        return Err(format!("{id} has the stores {stores:?}, and should have {wanted:?}"));
    }
    for (shard, status) in groups {
        let group = &status.membership.membership;
        let settled = &topology.shards[&shard].settled;
        if group.voters != [settled.voters.clone()] || !group.members.keys().eq(&settled.all()) {
            return Err(format!("{shard} has the members {group:?} on {id}, not {settled:?}"));
        }
    }
    Ok(())
}
