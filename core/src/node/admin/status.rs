//! Returns the state of the cluster: its nodes, its shards and their replicas.
//!
//! The called node asks all other nodes for what they have and merges the answers. A new field needs a line in its
//! struct and one where the struct is filled, both in this file, and a field in `database.proto`. `status --format json` prints
//! all fields.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::super::host::ShardHost;
use super::super::message::PeerMessage;
use super::super::moves;
use super::super::shared::Shared;
use super::call::Reply;
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::{ClusterId, NodeId, ShardId};
use shardforge_kv::raft::{Role, TransferStatus};

use shardforge_kv::shard::topology::{Home, NodeState, Replicas, Topology};
use shardforge_sql::context::server::ConfiguredKey;

use shardforge_kv::storage::log::LogPosition;

/// The role of a replica that does not run.
const UNKNOWN: &str = "unknown";

/// Requests the state of the cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct GetStatus;

/// The state of a cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterStatus {
    /// Zero before `init`.
    pub cluster_id: ClusterId,
    /// The program's version on the called node.
    pub version: String,
    /// The version of the cluster. `shardforge cluster finalize` raises it.
    pub cluster_version: ClusterVersion,
    /// The number of voters that a data shard should have.
    pub replication_factor: u8,
    /// The region of the leaders, if one is set.
    pub home: Option<Home>,
    /// All nodes that are not removed.
    pub nodes: Vec<NodeStatus>,
    /// All shards.
    pub shards: Vec<ShardStatus>,
    /// The open problems of all nodes that have answered.
    pub alarms: Vec<(NodeId, String)>,
    /// The configuration of the called node.
    pub settings: Vec<ConfiguredKey>,
}

/// The state of one node.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    /// The node's id.
    pub id: NodeId,
    /// Its address for other nodes and for operators.
    pub peer_addr: String,
    /// Its address for SQL clients.
    pub sql_addr: String,
    /// Whether a message from it arrived within the liveness timeout.
    pub live: bool,
    /// Milliseconds since its last message. 0 for the called node.
    pub last_seen_ms: u64,
    /// Whether it accepts clients without a password.
    pub insecure: bool,
    /// The stage of its membership.
    pub state: NodeState,
    /// Its region. Empty if it has none.
    pub region: String,
    /// Its zone. Empty if it has none.
    pub zone: String,
    /// The newest cluster version that its program supports. `None` if it does not answer.
    pub version_max: Option<ClusterVersion>,
}

/// The state of one shard.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardStatus {
    /// The shard's id.
    pub id: ShardId,
    /// Its split or merge, if one has begun.
    pub resizing: Resizing,
    /// Its leader. `None` if there is none, or if it or a majority of the replicas is not live.
    pub leader: Option<NodeId>,
    /// The leader's term.
    pub term: u64,
    /// Its replicas.
    pub replicas: Vec<ReplicaStatus>,
    /// The size of its largest replica in bytes. `None` until one has been measured.
    pub bytes: Option<u64>,
    /// The replicas that it is moving to.
    pub moving_to: Option<Replicas>,
}

/// A running change of a shard's hashes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Resizing {
    /// There is none.
    #[default]
    No,
    /// Two shards replace it.
    Split,
    /// One shard replaces it and a neighbour.
    Merge,
}

/// The state of one replica of a shard.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaStatus {
    /// The replica's node.
    pub node: NodeId,
    /// `leader`, `follower`, `learner` or `unknown`.
    pub role: String,
    /// The last log entry that the replica has, as far as the leader has received its acknowledgement.
    pub match_index: u64,
    /// The last log entry that the replica has applied. 0 if its node did not answer.
    pub applied_index: u64,
    /// Number of log entries that the replica is behind the leader.
    pub lag_entries: u64,
    /// Progress of the snapshot that the leader is sending to the replica.
    pub snapshot: Option<TransferStatus>,
}

impl GetStatus {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        let shared = Rc::clone(shared);
        let step = shared.step.clone();
        step.spawn_detached(async move {
            let peers: Vec<NodeId> = shared.membership.borrow().peers.keys().copied().collect();
            let formed = shared.membership.borrow().cluster.is_some();
            let answers = match formed {
                true => {
                    shared
                        .status_requests
                        .ask(&shared, &peers, |id| PeerMessage::StatusWanted { id })
                        .await
                }
                false => Vec::new(),
            };
            let mut status = known_status(&shared);
            for answer in answers {
                merge(&mut status, answer);
            }
            show_losses(&mut status, &shared.topology());
            for (shard, bytes) in moves::reports(&shared).bytes {
                status
                    .shards
                    .iter_mut()
                    .filter(|of| of.id == shard)
                    .for_each(|of| of.bytes = Some(bytes));
            }
            reply.answer(Ok(status));
        });
    }
}

/// Returns the state of the cluster as far as this node has it, without asking other nodes.
pub(in super::super) fn known_status(shared: &Shared) -> ClusterStatus {
    let membership = shared.membership.borrow();
    let now = shared.step.now().mono;
    let timeout = shared.config.liveness_timeout;
    let topology = shared.topology();
    let health = shared.recovery.health.borrow();

    // A node is live if its last message is recent enough.
    let nodes = membership.members().into_iter().map(|(id, member)| {
        let heard = membership.peers.get(&id).and_then(|peer| peer.heard);
        let silence = heard.map(|at| now.since(at));
        NodeStatus {
            id,
            live: id == shared.me() || silence.is_some_and(|silence| silence <= timeout),
            last_seen_ms: silence.map_or(0, |s| u64::try_from(s.as_millis()).unwrap_or(u64::MAX)),
            peer_addr: member.peer_addr,
            sql_addr: member.sql_addr,
            insecure: member.insecure,
            state: topology.state(id).unwrap_or_default(),
            region: topology.region(id).to_owned(),
            zone: topology.nodes.get(&id).map(|record| record.zone.clone()).unwrap_or_default(),
            version_max: match id == shared.me() {
                true => Some(shared.config.version_max),
                false => health.peer(id).map(|report| report.version_max),
            },
        }
    });

    // Only the shards with a replica on this node are listed.
    let hosts = shared.hosts.borrow();
    let shards = hosts.values().map(|host| shard_status(host)).collect();
    ClusterStatus {
        cluster_id: membership.cluster_id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_version: topology.version,
        replication_factor: topology.factor,
        home: topology.home.clone(),
        nodes: nodes.collect(),
        alarms: shared
            .recovery
            .coordinator
            .borrow()
            .alarms()
            .map(|error| (shared.me(), error.to_string()))
            .collect(),
        settings: shared.tuning.borrow().sql.keys.clone(),
        shards,
    }
}

fn shard_status(host: &ShardHost) -> ShardStatus {
    let raft = host.group.status();
    let index = |at: Option<LogPosition>| at.map_or(0, |at| at.index);
    let last = index(raft.last_log);
    let me = host.group.config().node;
    let snapshots = host.group.transfers();

    // The progress of another replica is the index that it has acknowledged to this node.
    let replicas = raft.membership.membership.members.keys().map(|node| {
        let (role, matched) = if *node == me {
            (role_name(raft.role), last)
        } else {
            let acknowledged = raft.matching.get(node).copied().flatten();
            let role = match raft.leader {
                Some(leader) if leader == *node => Role::Leader,
                _ if raft.membership.membership.voter_ids().contains(node) => Role::Follower,
                _ => Role::Learner,
            };
            let role = role_name(role);
            (role, index(acknowledged))
        };
        ReplicaStatus {
            node: *node,
            role: role.to_owned(),
            match_index: matched,
            applied_index: if *node == me { index(raft.applied) } else { 0 },
            lag_entries: last.saturating_sub(matched),
            snapshot: snapshots.get(node).copied(),
        }
    });
    ShardStatus {
        id: host.shard,

        leader: raft.leader,
        term: raft.term,
        replicas: replicas.collect(),
        ..ShardStatus::default()
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Learner => "learner",
        Role::Follower | Role::Candidate => "follower",
        Role::Shutdown => UNKNOWN,
    }
}

/// Adds the shards that another node has returned.
///
/// The state of a shard comes from the node with the newest term that has the match index of most replicas. That is
/// the leader. The applied index of a replica comes from its own node.
fn merge(status: &mut ClusterStatus, other: ClusterStatus) {
    status.alarms.extend(other.alarms);
    for mut theirs in other.shards {
        match status.shards.iter_mut().find(|ours| ours.id == theirs.id) {
            None => status.shards.push(theirs),
            Some(ours) => {
                let matched = |shard: &ShardStatus| {
                    shard.replicas.iter().filter(|replica| 0 < replica.match_index).count()
                };
                if (ours.term, matched(ours)) < (theirs.term, matched(&theirs)) {
                    std::mem::swap(ours, &mut theirs);
                }
                for replica in &mut ours.replicas {
                    let same = |r: &&ReplicaStatus| r.node == replica.node;
                    let Some(other) = theirs.replicas.iter().find(same) else { continue };
                    replica.applied_index = replica.applied_index.max(other.applied_index);
                    replica.snapshot = replica.snapshot.or(other.snapshot);
                }
            }
        }
    }
}

/// Adds the shards that no node has returned, and removes the leaders that cannot serve. A replica keeps its last
/// leader until another one is elected, which needs a majority.
fn show_losses(status: &mut ClusterStatus, topology: &Topology) {
    let ClusterStatus { nodes, shards, .. } = status;
    let is_live = |id: &NodeId| nodes.iter().any(|node| node.id == *id && node.live);
    let mut known: BTreeMap<_, _> = shards.drain(..).map(|shard| (shard.id, shard)).collect();
    for (&id, record) in &topology.shards {
        let unknown =
            |node| ReplicaStatus { node, role: UNKNOWN.to_owned(), ..ReplicaStatus::default() };
        let mut shard = known.remove(&id).unwrap_or_else(|| {
            let replicas = record.holders().into_iter().map(unknown).collect();
            ShardStatus { id, replicas, ..ShardStatus::default() }
        });
        shard.resizing = match topology.split_of(id) {
            Some(_) => Resizing::Split,
            None if topology.is_merging(id) => Resizing::Merge,
            None => Resizing::No,
        };
        shard.moving_to = record.moving.as_ref().map(|moving| moving.to.clone());
        let has_majority = record.has_majority(|node| is_live(&node));
        shard.leader = shard.leader.filter(|leader| has_majority && is_live(leader));
        for replica in shard.replicas.iter_mut().filter(|replica| !is_live(&replica.node)) {
            UNKNOWN.clone_into(&mut replica.role);
        }
        shards.push(shard);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status that `node` returns for a shard with leader n1.
    fn answer(node: u32) -> ClusterStatus {
        let replicas = (1..=3).map(|id| ReplicaStatus {
            node: NodeId::machine(id),
            role: if id == 1 { "leader".to_owned() } else { "follower".to_owned() },
            match_index: if node == 1 || id == node { 40 } else { 0 },
            applied_index: if id == node { 30 + u64::from(id) } else { 0 },
            ..ReplicaStatus::default()
        });
        let leader = Some(NodeId::machine(1));
        let replicas = replicas.collect();
        let shard =
            ShardStatus { id: ShardId(1), leader, term: 2, replicas, ..ShardStatus::default() };
        ClusterStatus { shards: vec![shard], ..ClusterStatus::default() }
    }

    #[test]
    fn the_applied_index_of_a_replica_comes_from_its_own_node() {
        for first in 1..=3 {
            let mut status = answer(first);
            (1..=3).filter(|node| *node != first).for_each(|node| merge(&mut status, answer(node)));
            let replicas = status.shards[0].replicas.iter();
            let shown: Vec<_> = replicas.map(|r| (r.match_index, r.applied_index)).collect();
            assert_eq!(shown, [(40, 31), (40, 32), (40, 33)], "n{first} was called");
        }
    }
}
