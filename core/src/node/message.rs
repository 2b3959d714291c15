//! Messages between nodes. Each is encoded as a version byte and a postcard value.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::admin::ClusterStatus;
use super::identity::ClusterRecord;
use super::repair::{CopyChunk, CopyPosition};
use shardforge_base::codec::{CodecError, from_versioned, to_versioned};
use shardforge_base::format::{self, ClusterVersion};
use shardforge_base::id::{ClusterId, Incarnation, NodeId, ShardId};
use shardforge_base::time::{Mono, Wall};
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::raft::message::RaftMessage;
use shardforge_kv::recovery::health::HealthReport;
use shardforge_kv::replica::error::ReplicaError;
use shardforge_kv::replica::lock::GrantedLocks;
use shardforge_kv::replica::request::{ShardRequest, ShardResponse};
use shardforge_kv::shard::topology::{Member, NodeRecord, Topology};
use shardforge_kv::storage::log::LogPosition;
use shardforge_kv::txn::stale::ReadableShards;
use shardforge_sql::context::activity::{InterruptOrder, SessionView};

/// Introduces the sender. Nodes exchange it before other messages, because at first they have only addresses.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's addresses.
    pub member: Member,
    /// Zero before `init`.
    pub cluster: ClusterId,
    /// Whether the sender belongs to no cluster.
    pub empty: bool,
    /// Whether the receiver must answer with its own `Hello`.
    pub answer_wanted: bool,
    /// Whether the sender has begun to accept SQL. All nodes of `init` have stored the cluster record then.
    pub has_served: bool,
    /// The newest cluster version that its program supports.
    pub version_max: ClusterVersion,
}

/// A node that wants to join a cluster. Its name is the machine number of the frame's sender.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Applicant {
    /// Its record for the topology.
    pub record: NodeRecord,
    /// The newest cluster version that its program supports.
    pub version_max: ClusterVersion,
}

/// What a new member needs to start.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Admission {
    /// Its id.
    pub id: NodeId,
    /// The cluster as `init` has created it.
    pub cluster: ClusterRecord,
    /// A topology that contains the new member.
    pub topology: Topology,
}

/// The reason for the creation or removal of a replica.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ReplicaOrder {
    /// The shard.
    pub shard: ShardId,
    /// The term that the sender leads.
    pub term: u64,
    /// The committed membership that contains the receiver, or lacks it.
    pub membership: LogPosition,
}

/// What a node sends to all others once a second, for stale reads.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClosedReport {
    /// The timestamp that the sender has closed.
    pub at: Timestamp,
    /// The shards in which it has closed it, each with the index that a replica must have applied.
    pub indexes: Vec<(ShardId, u64)>,
    /// The timestamps at which the sender's replicas can read.
    pub readable: ReadableShards,
}

/// A state that the disk of a node has reached. Later marks are greater.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct DiskMark {
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The last durable batch of its log.
    pub batch: u64,
    /// The random id of its start. A start from an old disk repeats incarnations and batches.
    pub start: u64,
}

/// A frame that passes through a third node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct RelayedFrame {
    /// Its number among the frames from its first sender to its last receiver.
    pub number: u64,
    /// Its encoded messages.
    pub messages: Vec<Bytes>,
}

/// One message between nodes.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// Introduces the sender.
    Hello(Hello),
    /// The founder sends the record of a new cluster to its members.
    Found(Box<ClusterRecord>),
    /// The answer to `Found`: the sender has stored the record durably.
    Founded(ClusterId),
    /// The sender's incarnation is running. Sent to every node at a fixed interval.
    Beat(HealthReport),
    /// A message of a shard's Raft group.
    Raft(ShardId, RaftMessage),
    /// A request to a shard. The sender assumes that the receiver leads it.
    Request {
        /// Number of the request, unique for the sender.
        id: u64,
        /// The request.
        request: ShardRequest,
    },
    /// The answer to `Request`.
    Response {
        /// Number of the request.
        id: u64,
        /// The result.
        result: Result<ShardResponse, ReplicaError>,
    },
    /// The caller no longer waits for this request. The receiver cancels it unless it is already being proposed.
    Forget {
        /// Number of the request.
        id: u64,
    },
    /// Requests the state of the cluster as far as the receiver has it.
    StatusWanted {
        /// Number of the request, unique for the sender.
        id: u64,
    },
    /// The answer to `StatusWanted`.
    StatusKnown {
        /// Number of the request.
        id: u64,
        /// The state.
        status: ClusterStatus,
    },
    /// A replica with a damaged store asks for a chunk of a copy.
    CopyWanted(CopyPosition),
    /// The answer to `CopyWanted`.
    CopyChunk(CopyPosition, Box<CopyChunk>),
    /// A node with an empty directory asks to become a member.
    JoinWanted(Box<Applicant>),
    /// The answer to `JoinWanted`: the id of the applicant's directory, and the admission or the reason against it.
    JoinAnswered(u64, Result<Box<Admission>, String>),
    /// A committed topology, for a node that seems to lack it.
    Topology(Box<Topology>),
    /// The leader of a shard orders a member to create its replica.
    CreateReplica(ReplicaOrder),
    /// The leader of a shard orders a node that is not a member to remove its replica.
    RemoveReplica(ReplicaOrder),
    /// The leader of a shard in a term sends its locks to its successor.
    Locks(ShardId, u64, GrantedLocks),
    /// The sender's closed timestamp.
    Closed(Box<ClosedReport>),
    /// Requests the sessions of the receiver.
    SessionsWanted {
        /// Number of the request, unique for the sender.
        id: u64,
    },
    /// The answer to `SessionsWanted`.
    SessionsKnown {
        /// Number of the request.
        id: u64,
        /// The sessions.
        sessions: Vec<SessionView>,
    },
    /// Interrupts a session of the receiver.
    Interrupt(InterruptOrder),
    /// The sender is the quiet leader of these shards in these terms.
    Quiet(Vec<(ShardId, u64)>),
    /// Requests the API address of the receiver.
    AddressWanted {
        /// Number of the request, unique for the sender.
        id: u64,
    },
    /// The answer to `AddressWanted`, with the number of the request.
    AddressKnown(u64, String),
    /// The wall clock of the sender. It accompanies each heartbeat, and each answer to a candidate of the system shard.
    Clock(Wall),
    /// The sender's disk has reached this mark.
    MarkReached(DiskMark),
    /// Requests the newest mark that the sender has reported.
    MarkWanted {
        /// The id of the sender's start.
        start: u64,
    },
    /// The answer to `MarkWanted`.
    MarkKnown {
        /// The id in the request.
        start: u64,
        /// The mark, if there is one.
        mark: Option<DiskMark>,
        /// The newest incarnation of which a frame has arrived.
        incarnation: Incarnation,
    },
    /// The answer to `CopyWanted` of a replica that cannot read its own store.
    CopyRefused(CopyPosition),
    /// Tests the direct link. It has the incarnation and the time of its sender.
    Ping(Incarnation, Mono),
    /// The answer to `Ping`, with the same values.
    Pong(Incarnation, Mono),
    /// The receiver is to pass this frame on to a node.
    Relay(NodeId, RelayedFrame),
    /// A frame of this node and incarnation that the sender passes on.
    Relayed(NodeId, Incarnation, RelayedFrame),
    /// An operator wants the leader of this shard to hand it to this node.
    LeaderWanted(ShardId, NodeId),
}

impl PeerMessage {
    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        to_versioned(format::PEER_MESSAGE, self)
    }

    /// Decodes a message.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes have another version or are not a message.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        from_versioned(format::PEER_MESSAGE, bytes)
    }
}
