//! Durable records of a node about itself and its cluster. They are stored in the log.
//!
//! # Invariants
//!
//! * The raised incarnation is durable before the node sends a message.
//! * The cluster record is written once. A record of another cluster is refused.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::message::DiskMark;
use super::old_disk::StartHistory;
use shardforge_base::auth::secret::ClusterSecret;
use shardforge_base::codec::{CodecError, from_versioned};
use shardforge_base::format::{self, ClusterVersion, Format};
use shardforge_base::id::{ClusterId, Incarnation, NodeId};
use shardforge_kv::raft::MemberInfo;
use shardforge_kv::shard::map::{DATA_SHARDS_MAX, ShardMap};
use shardforge_kv::shard::topology::{Member, NodeRecord, Replicas, ShardRecord, Topology};
use shardforge_sql::protocol::ScramVerifier;

/// Identifies one of the node's own records in its log.
#[derive(Clone, Copy)]
pub(super) struct MetaKey {
    /// The key of the record.
    pub(super) key: u8,
    /// The format of its value.
    pub(super) format: Format,
}

/// Keys of the node records in the log, and their formats.
pub(super) const KEY_NODE: MetaKey = MetaKey { key: 1, format: format::NODE_ID };
pub(super) const KEY_INCARNATION: MetaKey = MetaKey { key: 2, format: format::INCARNATION };
pub(super) const KEY_CLUSTER: MetaKey = MetaKey { key: 3, format: format::CLUSTER };
pub(super) const KEY_PEERS: MetaKey = MetaKey { key: 4, format: format::PEERS };
pub(super) const KEY_VERSION: MetaKey = MetaKey { key: 5, format: format::CLUSTER_VERSION };
pub(super) const KEY_STARTS: MetaKey = MetaKey { key: 6, format: format::INCARNATION };
pub(super) const KEY_MARKS: MetaKey = MetaKey { key: 7, format: format::PEERS };
pub(super) const KEY_PROMISE: MetaKey = MetaKey { key: 8, format: format::INCARNATION };

/// A cluster as `init` has created it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The cluster's id: random bits.
    pub id: ClusterId,
    /// The node that executed `init`. It initialises the Raft groups.
    pub founder: NodeId,
    /// The initial members.
    pub members: BTreeMap<NodeId, Member>,
    /// The nodes that have had the first replicas of every shard.
    pub voters: Vec<NodeId>,
    /// Number of data shards.
    pub data_shards: u32,
    /// The verifier of the superuser's password. It is copied to the catalog.
    pub superuser: Option<ScramVerifier>,
    /// The first version of the cluster.
    pub version: ClusterVersion,
    /// The first replication factor.
    pub factor: u8,
    /// The key for tokens and mock verifiers.
    pub secret: ClusterSecret,
}

impl ClusterRecord {
    /// Returns revision 0 of the topology.
    pub(super) fn topology(&self) -> Topology {
        let node = |member: &Member| NodeRecord { member: member.clone(), ..NodeRecord::default() };
        let voters = self.voters.iter().copied().collect();
        let shard =
            ShardRecord { settled: Replicas { voters, ..Replicas::default() }, moving: None };
        Topology {
            version: self.version,
            factor: self.factor,
            nodes: self.members.iter().map(|(id, member)| (*id, node(member))).collect(),
            shards: self.shard_map().shards().iter().map(|of| (of.id, shard.clone())).collect(),
            ..Topology::default()
        }
    }

    /// Returns the shards that `init` has created.
    pub fn shard_map(&self) -> ShardMap {
        ShardMap::initial(self.data_shards.clamp(1, DATA_SHARDS_MAX), &self.voters)
    }

    /// The first members of each Raft group.
    pub(super) fn raft_members(&self) -> BTreeMap<NodeId, MemberInfo> {
        let voters = self.members.iter().filter(|(id, _)| self.voters.contains(id));
        voters.map(|(id, member)| (*id, MemberInfo { address: member.peer_addr.clone() })).collect()
    }
}

/// All decoded records of a node.
#[derive(Clone, Debug, Default)]
pub(super) struct Identity {
    /// The node that the data directory belongs to. `None` if the directory is new.
    pub(super) node: Option<NodeId>,
    /// The previous incarnation.
    pub(super) incarnation: Incarnation,
    /// The cluster that the node belongs to. `None` before `init`.
    pub(super) cluster: Option<ClusterRecord>,
    /// The newest stored addresses of the members.
    pub(super) peers: BTreeMap<NodeId, Member>,
    /// The newest cluster version that the node has used.
    pub(super) version: ClusterVersion,
    /// The earlier starts.
    pub(super) history: StartHistory,
    /// The newest stored marks of the other nodes.
    pub(super) marks: BTreeMap<NodeId, DiskMark>,
    /// The longest promise to a leader that may still have been running when the node stopped.
    pub(super) promise: Duration,
}

impl Identity {
    /// Decodes the records that recovery has returned.
    pub(super) fn from_records(records: &BTreeMap<u8, Bytes>) -> Result<Self, CodecError> {
        let mut identity = Self { node: read(records, KEY_NODE)?, ..Self::default() };
        if let Some(incarnation) = read(records, KEY_INCARNATION)? {
            identity.incarnation = incarnation;
        }
        identity.history = read(records, KEY_STARTS)?.unwrap_or_default();
        identity.marks = read(records, KEY_MARKS)?.unwrap_or_default();
        identity.promise = read(records, KEY_PROMISE)?.unwrap_or_default();
        identity.version = read(records, KEY_VERSION)?.unwrap_or_default();
        if let Some(bytes) = records.get(&KEY_CLUSTER.key) {
            let cluster: ClusterRecord = from_versioned(format::CLUSTER, bytes)?;
            identity.version = identity.version.max(cluster.version);
            identity.peers.clone_from(&cluster.members);
            identity.cluster = Some(cluster);
        }
        if let Some(peers) = read(records, KEY_PEERS)? {
            identity.peers = peers;
        }
        Ok(identity)
    }
}

fn read<T: DeserializeOwned>(
    records: &BTreeMap<u8, Bytes>,
    MetaKey { key, format }: MetaKey,
) -> Result<Option<T>, CodecError> {
    records.get(&key).map(|bytes| from_versioned(format, bytes)).transpose()
}
