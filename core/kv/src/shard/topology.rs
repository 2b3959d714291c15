//! The topology: the nodes of a cluster, and the replicas of each shard.
//!
//! It is state of the system shard, and is replaced as a whole by compare-and-set. It contains where the replicas should be.
//! The leader of each shard changes its Raft group accordingly, and then records that the shard is settled.
//!
//! # Invariants
//!
//! * A node's record is never removed, so its id is never used again.
//! * Each member of a shard's Raft group is among [`ShardRecord::holders`].
//! * A shard that splits does not move, so its children begin with its settled replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::map::Succession;
use super::merge::Merges;
use super::split::Split;
use shardforge_base::codec::{CodecError, from_versioned, to_versioned};
use shardforge_base::format::{self, ClusterVersion};
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_base::key::HashRange;

/// Nodes that are not removed. Each node sends its heartbeats to all others.
pub const NODES_MAX: usize = 64;
/// Records of nodes, with those of removed ones.
pub const RECORDS_MAX: usize = 4_096;
/// The highest replication factor.
pub const FACTOR_MAX: u8 = 9;
/// Two voters at home, two in a second region and one in a third survive the loss of a region, or of any two nodes.
const REGION_VOTERS: usize = 5;

/// The data about a node that other nodes need.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// Its address for other nodes.
    pub peer_addr: String,
    /// Its address for SQL clients.
    pub sql_addr: String,
    /// Whether it accepts clients without a password.
    pub insecure: bool,
}

/// The stages of a node's membership, in their order. Only `Leaving` can return to `Active`.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// It has an id, and has not used it yet.
    Joining,
    /// It runs transactions and gets replicas.
    #[default]
    Active,
    /// Its replicas move to other nodes.
    Leaving,
    /// It has no replica, and ends its sessions.
    Stopping,
    /// The other nodes ignore it.
    Removed,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// A node in the topology.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its addresses.
    pub member: Member,
    /// The nodes of one region are near each other. Empty if none is configured.
    pub region: String,
    /// Nodes of one zone of a region may fail together. Empty if none is configured.
    pub zone: String,
    /// The stage of its membership.
    pub state: NodeState,
    /// The random id of the data directory with which it has joined. 0 for the nodes of `init`.
    pub directory: u64,
}

/// The largest loss that the shards should survive.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum Survival {
    /// All voters are at home, so a commit stays in that region.
    #[default]
    Zone,
    /// No region has a majority of the voters, so a commit needs a second region.
    Region,
}

/// The region of the leaders.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Home {
    /// Its name.
    pub region: String,
    /// It determines the places of the voters.
    pub survival: Survival,
}

/// Why the replicas of a shard move.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum MoveReason {
    /// A node has joined, leaves or is dead, or the shard needs another number of replicas.
    Members,
    /// The voters can be spread better over regions and zones.
    Locality,
    /// One node has many more bytes than another.
    Bytes,
    /// Two shards need the same replicas to merge.
    Merge,
}

impl fmt::Display for MoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// The members of a shard's Raft group.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Replicas {
    /// The nodes that vote.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that only receive the log.
    pub learners: BTreeSet<NodeId>,
}

impl Replicas {
    /// Returns voters and learners.
    pub fn all(&self) -> BTreeSet<NodeId> {
        &self.voters | &self.learners
    }

    /// Whether more than half of the voters satisfy a condition.
    pub fn has_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.voters.len() < 2 * self.voters.iter().filter(|node| holds(**node)).count()
    }
}

/// A change of a shard's replicas that is in progress.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// The replicas afterwards.
    pub to: Replicas,
    /// The cause of the choice.
    pub reason: MoveReason,
    /// The revision that has chosen them.
    pub revision: u64,
    /// The nodes of earlier choices since the shard was settled. They may have become members.
    pub abandoned: BTreeSet<NodeId>,
}

/// A shard in the topology.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ShardRecord {
    /// The replicas that its leader has last confirmed.
    pub settled: Replicas,
    /// The change in progress.
    pub moving: Option<Move>,
}

impl ShardRecord {
    /// Returns the replicas that the shard should have.
    pub fn target(&self) -> &Replicas {
        self.moving.as_ref().map_or(&self.settled, |moving| &moving.to)
    }

    /// Returns all nodes that may be members of the shard's group.
    pub fn holders(&self) -> BTreeSet<NodeId> {
        let mut holders = self.settled.all();
        if let Some(moving) = &self.moving {
            holders.extend(moving.to.all().iter().chain(&moving.abandoned));
        }
        holders
    }

    /// Whether a majority of the voters before or after the change satisfies a condition.
    pub fn has_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.settled.has_majority(&holds) || self.target().has_majority(&holds)
    }
}

/// The nodes and shards of a cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Topology {
    /// Counts the changes. Revision 0 is the cluster of `init`, and is not stored.
    pub revision: u64,
    /// The version of the cluster.
    pub version: ClusterVersion,
    /// The replication factor. See [`Self::voter_count`].
    pub factor: u8,
    /// The home region, if an operator has chosen one.
    pub home: Option<Home>,
    /// All nodes that have ever been members.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// The shards, without the children of a split in progress, and without retired ones.
    pub shards: BTreeMap<ShardId, ShardRecord>,
    /// The random id of the last request for an unused machine number, and that number.
    pub reserved: (u64, u32),
    /// All splits in the order in which they began. One is in progress while its parent is among the shards.
    pub splits: Vec<Split>,
    /// The merges.
    pub merges: Merges,
}

impl Topology {
    /// Encodes the topology.
    pub fn encode(&self) -> Bytes {
        to_versioned(format::TOPOLOGY, self)
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not a topology.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        from_versioned(format::TOPOLOGY, bytes)
    }

    /// Returns the state of a node, or `None` if it has never joined.
    pub fn state(&self, node: NodeId) -> Option<NodeState> {
        self.nodes.get(&node).map(|record| record.state)
    }

    /// Returns the nodes that are not removed.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &NodeRecord)> {
        let members = self.nodes.iter().filter(|(_, record)| record.state != NodeState::Removed);
        members.map(|(id, record)| (*id, record))
    }

    /// Returns the nodes in one state.
    pub fn in_state(&self, state: NodeState) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(move |(_, record)| record.state == state).map(|(id, _)| *id)
    }

    /// Returns the nodes that may run transactions.
    pub fn gateways(&self) -> impl Iterator<Item = NodeId> {
        self.members().filter(|(_, record)| record.state != NodeState::Joining).map(|(id, _)| id)
    }

    /// Returns the number of voters that a data shard should have.
    pub fn voter_count(&self) -> usize {
        self.voters_for(self.home.as_ref().map(|home| home.survival).unwrap_or_default())
    }

    /// Returns the number of voters that a data shard needs to survive a loss.
    pub fn voters_for(&self, survival: Survival) -> usize {
        let factor = usize::from(self.factor);
        if survival == Survival::Region { factor.max(REGION_VOTERS) } else { factor.max(1) }
    }

    /// Returns the region of a node. It is empty for a node without one.
    pub fn region(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("", |record| &record.region)
    }

    /// Whether the cluster has a home region, and a node is in another one.
    pub fn is_away(&self, node: NodeId) -> bool {
        self.home.as_ref().is_some_and(|home| home.region != self.region(node))
    }

    /// Returns the last node with a machine number.
    pub fn named(&self, machine: u32) -> Option<NodeId> {
        self.nodes.keys().rev().copied().find(|id| id.machine_number() == machine)
    }

    /// Whether another node has taken over the name of this one.
    pub fn is_replaced(&self, node: NodeId) -> bool {
        node.successor().is_some_and(|next| self.nodes.contains_key(&next))
    }

    /// Returns the shards of which a node may have a replica.
    pub fn shards_on(&self, node: NodeId) -> Vec<ShardId> {
        let held = self.shards.iter().filter(|(_, shard)| shard.holders().contains(&node));
        held.map(|(id, _)| *id).collect()
    }

    /// Returns the shards other than the system shard.
    pub fn data_shards(&self) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        self.shards.iter().filter(|(id, _)| **id != SYSTEM_SHARD).map(|(id, shard)| (*id, shard))
    }

    /// Changes the state of a node, if it has a record.
    pub fn set_state(&mut self, node: NodeId, state: NodeState) {
        self.nodes.entry(node).and_modify(|record| record.state = state);
    }

    /// Chooses other replicas for a shard. The change belongs to the next revision.
    pub fn begin_move(&mut self, shard: ShardId, to: Replicas, reason: MoveReason) {
        let Some(record) = self.shards.get_mut(&shard) else { return };
        let abandoned = &record.holders() - &record.settled.all();
        record.moving = Some(Move { to, reason, revision: self.revision + 1, abandoned });
    }

    /// Records that a shard has the replicas that `revision` has chosen, unless a later one has chosen others.
    pub fn mark_placed(&mut self, shard: ShardId, revision: u64) {
        if let Some(record) = self.shards.get_mut(&shard)
            && let Some(done) = record.moving.take_if(|moving| moving.revision == revision)
        {
            record.settled = done.to;
        }
    }

    /// Returns the split of a shard, whether it is in progress or complete.
    pub fn split_of(&self, shard: ShardId) -> Option<Split> {
        self.splits.iter().rfind(|split| split.parent == shard).copied()
    }

    /// Returns the splits that are in progress.
    pub fn running_splits(&self) -> impl Iterator<Item = &Split> {
        self.splits.iter().filter(|split| self.shards.contains_key(&split.parent))
    }

    /// Returns the complete splits and the decided merges, each after those that have created its parents.
    pub fn history(&self) -> Vec<Succession> {
        let splits = self.splits.iter().filter(|split| !self.shards.contains_key(&split.parent));
        let merges = self.merges.decided.iter().copied().map(Succession::Merge);
        let mut all: Vec<_> = splits.copied().map(Succession::Split).chain(merges).collect();
        all.sort_by_key(Succession::first_child);
        all
    }

    /// Returns the lowest id above all that were given to a shard.
    pub(super) fn unused_shard(&self) -> ShardId {
        let used = self.splits.iter().flat_map(Split::ids).chain(self.shards.keys().copied());
        ShardId(used.fold(self.merges.last_child, ShardId::max).0 + 1)
    }

    /// Begins the split of a settled shard into these parts. It cannot be cancelled.
    pub fn begin_split(&mut self, parent: ShardId, [low, high]: [HashRange; 2]) -> Split {
        let first = self.unused_shard();
        let split = Split { parent, children: [(first, low), (ShardId(first.0 + 1), high)] };
        self.splits.push(split);
        split
    }

    /// Replaces the parent of a split by its children, unless that is done already.
    pub fn complete_split(&mut self, split: Split) {
        if let Some(record) = self.shards.remove(&split.parent) {
            self.shards.extend(split.ids().map(|child| (child, record.clone())));
        }
    }
}
