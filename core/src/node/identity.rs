//! Durable records of a node about itself and its cluster. They are stored in the log.
//!
//! # Invariants
//!
//! * The raised incarnation is durable before the node sends a message.
//! * The cluster record is written once. A record of another cluster is refused.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::codec::{CodecError, from_versioned};
use crate::base::format::{self, Format};
use crate::base::id::{ClusterId, Incarnation, NodeId};
use crate::raft::MemberInfo;
use crate::shard::map::{DATA_SHARDS_MAX, ShardMap};
use crate::sql::protocol::ScramVerifier;

/// Keys of the node records in the log, and their formats.
pub(super) const KEY_NODE: (u8, Format) = (1, format::NODE_ID);
pub(super) const KEY_INCARNATION: (u8, Format) = (2, format::INCARNATION);
pub(super) const KEY_CLUSTER: (u8, Format) = (3, format::CLUSTER);
const KEY_PEERS: (u8, Format) = (4, format::PEERS);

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

/// A cluster as `init` has created it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// The cluster's id: random bits.
    pub id: ClusterId,
    /// The node that executed `init`. It initialises the Raft groups.
    pub founder: NodeId,
    /// The initial members.
    pub members: BTreeMap<NodeId, Member>,
    /// The nodes that have a voting replica of every shard.
    pub voters: Vec<NodeId>,
    /// Number of data shards.
    pub data_shards: u32,
    /// The verifier of the superuser's password. It is copied to the catalog.
    pub superuser: Option<ScramVerifier>,
}

impl ClusterRecord {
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
}

impl Identity {
    /// Decodes the records that recovery has returned.
    pub(super) fn from_records(records: &BTreeMap<u8, Bytes>) -> Result<Self, CodecError> {
        let mut identity = Self { node: read(records, KEY_NODE)?, ..Self::default() };
        if let Some(incarnation) = read(records, KEY_INCARNATION)? {
            identity.incarnation = incarnation;
        }
        if let Some(cluster) = read::<ClusterRecord>(records, KEY_CLUSTER)? {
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
    (key, format): (u8, Format),
) -> Result<Option<T>, CodecError> {
    records.get(&key).map(|bytes| from_versioned(format, bytes)).transpose()
}
