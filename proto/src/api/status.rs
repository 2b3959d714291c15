//! Converts the status of a cluster to its message, and back without a loss. A node has its machine number and its
//! generation there.

use shardforge_core::base::error::SqlError;
use shardforge_core::base::format::ClusterVersion;
use shardforge_core::base::id::{ClusterId, NodeId, ShardId};
use shardforge_core::node::admin::{
    ClusterStatus, NodeStatus, ReplicaStatus, Resizing, ShardStatus,
};
use shardforge_core::raft::TransferStatus;
use shardforge_core::shard::topology::{Home, NodeState, Replicas, Survival};
use shardforge_core::sql::context::server::ConfiguredKey;

use super::error::invalid;
use crate::v1;

/// Returns the machine number and the generation of a node.
pub(crate) fn numbers(node: NodeId) -> (u32, u32) {
    (node.machine_number(), node.generation())
}

/// The inverse of [`numbers`].
pub(crate) fn node_id(machine: u32, generation: u32) -> Result<NodeId, SqlError> {
    let id = NodeId(machine << 8 | generation);
    let is_exact = numbers(id) == (machine, generation);
    is_exact.then_some(id).ok_or_else(|| invalid("the number of a node is too large"))
}

pub(crate) fn cluster_id(text: &str) -> Result<ClusterId, SqlError> {
    u128::from_str_radix(text, 16).map(ClusterId).map_err(|_| invalid("invalid id of a cluster"))
}

pub(crate) fn version(number: u32) -> Result<ClusterVersion, SqlError> {
    number.try_into().map(ClusterVersion).map_err(|_| invalid("invalid version of a cluster"))
}

/// Returns the state of all nodes and replicas.
pub fn to_wire(status: ClusterStatus, with_settings: bool) -> v1::ClusterStatusResponse {
    // Without `..`, so that a new field of the core needs one in the message.
    let ClusterStatus {
        cluster_id,
        version,
        cluster_version,
        replication_factor,
        home,
        nodes,
        shards,
        alarms,
        settings,
    } = status;
    let keys = settings.into_iter().filter(|_| with_settings).map(
        |ConfiguredKey { name, value, source, needs_restart, pending }| v1::ConfiguredKey {
            name,
            value,
            source,
            needs_restart,
            pending,
        },
    );
    let keys: Vec<_> = keys.collect();
    let alarm = |(node, text): &(NodeId, String)| {
        let (node_id, generation) = numbers(*node);
        v1::Alarm { node_id, generation, text: text.clone() }
    };
    let (home_region, survives_region) = home_to_wire(home);
    v1::ClusterStatusResponse {
        cluster_id: cluster_id.to_string(),
        version,
        cluster_version: cluster_version.0.into(),
        replication_factor: replication_factor.into(),
        home_region,
        survives_region,
        nodes: nodes.into_iter().map(|node| node_to_wire(node, &alarms)).collect(),
        shards: shards.into_iter().map(shard_to_wire).collect(),
        settings: keys.iter().map(|key| (key.name.clone(), key.value.clone())).collect(),
        keys,
        alarms: alarms.iter().map(alarm).collect(),
    }
}

/// Returns the region of a home, and whether it survives the loss of a region.
pub(crate) fn home_to_wire(home: Option<Home>) -> (String, bool) {
    let Home { region, survival } = home.unwrap_or_default();
    (region, survival == Survival::Region)
}

/// The inverse of [`home_to_wire`].
pub(crate) fn home_from_wire(region: String, survives_region: bool) -> Option<Home> {
    let survival = if survives_region { Survival::Region } else { Survival::Zone };
    (!region.is_empty()).then_some(Home { region, survival })
}

fn node_to_wire(node: NodeStatus, alarms: &[(NodeId, String)]) -> v1::NodeStatus {
    let (node_id, generation) = numbers(node.id);
    let alarms = alarms.iter().filter(|(of, _)| *of == node.id);
    v1::NodeStatus {
        node_id,
        generation,
        state: node.state.to_string(),
        region: node.region,
        zone: node.zone,
        sql_address: node.sql_addr,
        peer_address: node.peer_addr,
        live: node.live,
        last_seen_ms: node.last_seen_ms,
        alarms: alarms.map(|(_, alarm)| alarm.clone()).collect(),
        insecure: node.insecure,
        max_cluster_version: node.version_max.map(|version| version.0.into()),
    }
}

fn shard_to_wire(shard: ShardStatus) -> v1::ShardStatus {
    let replicas = shard.replicas.into_iter().map(|replica| v1::ReplicaStatus {
        node_id: replica.node.machine_number(),
        generation: replica.node.generation(),
        role: replica.role,
        match_index: replica.match_index,
        applied_index: replica.applied_index,
        lag_entries: replica.lag_entries,
        snapshot_sent_bytes: replica.snapshot.map(|transfer| transfer.sent_bytes),
        snapshot_left_bytes: replica.snapshot.and_then(|transfer| transfer.left_bytes),
    });
    let to = shard.moving_to.unwrap_or_default();
    let targets = to.all().into_iter().map(|node| {
        let (node_id, generation) = numbers(node);
        v1::MoveTarget { node_id, generation, votes: to.voters.contains(&node) }
    });
    v1::ShardStatus {
        shard_id: shard.id.0,
        leader: shard.leader.map(NodeId::machine_number),
        leader_generation: shard.leader.map_or(0, NodeId::generation),
        term: shard.term,
        bytes: shard.bytes,
        replicas: replicas.collect(),
        moving_to: to.voters.iter().map(|node| node.machine_number()).collect(),
        move_targets: targets.collect(),
        resizing: shard.resizing != Resizing::No,
        merging: shard.resizing == Resizing::Merge,
    }
}

/// The inverse of [`to_wire`].
///
/// # Errors
///
/// 08P01 for a value outside of its range.
pub fn from_wire(status: v1::ClusterStatusResponse) -> Result<ClusterStatus, SqlError> {
    let alarms = status.alarms.into_iter();
    let alarms =
        alarms.map(|alarm| node_id(alarm.node_id, alarm.generation).map(|node| (node, alarm.text)));
    let key = |v1::ConfiguredKey { name, value, source, needs_restart, pending }| ConfiguredKey {
        name,
        value,
        source,
        needs_restart,
        pending,
    };
    Ok(ClusterStatus {
        cluster_id: cluster_id(&status.cluster_id)?,
        version: status.version,
        cluster_version: version(status.cluster_version)?,
        replication_factor: status.replication_factor.try_into().map_err(invalid)?,
        home: home_from_wire(status.home_region, status.survives_region),
        nodes: status.nodes.into_iter().map(node_from_wire).collect::<Result<_, _>>()?,
        shards: status.shards.into_iter().map(shard_from_wire).collect::<Result<_, _>>()?,
        alarms: alarms.collect::<Result<_, _>>()?,
        settings: status.keys.into_iter().map(key).collect(),
    })
}

fn node_from_wire(node: v1::NodeStatus) -> Result<NodeStatus, SqlError> {
    use NodeState::{Active, Joining, Leaving, Removed, Stopping};
    let mut states = [Joining, Active, Leaving, Stopping, Removed].into_iter();
    let state = states.find(|state| state.to_string() == node.state);
    Ok(NodeStatus {
        id: node_id(node.node_id, node.generation)?,
        peer_addr: node.peer_address,
        sql_addr: node.sql_address,
        live: node.live,
        last_seen_ms: node.last_seen_ms,
        insecure: node.insecure,
        state: state.ok_or_else(|| invalid("unknown state of a node"))?,
        region: node.region,
        zone: node.zone,
        version_max: node.max_cluster_version.map(version).transpose()?,
    })
}

fn shard_from_wire(shard: v1::ShardStatus) -> Result<ShardStatus, SqlError> {
    let replicas = shard.replicas.into_iter().map(|replica| {
        let left_bytes = replica.snapshot_left_bytes;
        node_id(replica.node_id, replica.generation).map(|node| ReplicaStatus {
            node,
            role: replica.role,
            match_index: replica.match_index,
            applied_index: replica.applied_index,
            lag_entries: replica.lag_entries,
            snapshot: replica
                .snapshot_sent_bytes
                .map(|sent_bytes| TransferStatus { sent_bytes, left_bytes }),
        })
    });

    // The targets of a move arrive as one list. Divide them into voters and learners.
    let mut moving_to = None::<Replicas>;
    for target in shard.move_targets {
        let to = moving_to.get_or_insert_default();
        let node = node_id(target.node_id, target.generation)?;
        if target.votes { &mut to.voters } else { &mut to.learners }.insert(node);
    }
    Ok(ShardStatus {
        id: ShardId(shard.shard_id),
        resizing: match (shard.resizing, shard.merging) {
            (_, true) => Resizing::Merge,
            (true, false) => Resizing::Split,
            (false, false) => Resizing::No,
        },
        leader: shard.leader.map(|id| node_id(id, shard.leader_generation)).transpose()?,
        term: shard.term,
        replicas: replicas.collect::<Result<_, _>>()?,
        bytes: shard.bytes,
        moving_to,
    })
}
