//! Inputs: the events that a shell reports to its node.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::admin::OperatorRequest;
use super::config::Tuning;
use crate::api::bulk::LoadPiece;
use crate::api::message::ApiRequest;
use shardforge_base::auth::origin::ClientOrigin;
use shardforge_base::id::{ClusterId, Incarnation, NodeId, SessionId, ShardId, Token};
use shardforge_kv::recovery::health::DiskSpace;
use shardforge_kv::step::cells::CellBatch;
use shardforge_kv::storage::port::StorageEvent;
use shardforge_sql::context::server::SegmentFile;
use shardforge_sql::protocol::ClientRequest;

/// Content of the data directory at start. The core checks and decodes it.
#[derive(Clone, Debug, Default)]
pub struct DiskImage {
    /// The bytes of all log segments, by segment number.
    pub segments: BTreeMap<u64, Bytes>,
    /// The bytes of the existing copies of the vote file.
    pub vote_files: Vec<Bytes>,
    /// Shards that have a store directory.
    pub stores: Vec<ShardId>,
}

/// Messages from another node. One step of a node sends all its messages for a receiver in one frame, or in several
/// if one would be too large.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PeerFrame {
    /// Protocol version of the sender.
    pub protocol: u32,
    /// The sender's cluster. Zero before `init`.
    pub cluster: ClusterId,
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The receiver. Zero if the sender has only an address.
    pub to: NodeId,
    /// Number of the frame among those that this incarnation has sent to the receiver, from 1. 0 if `to` is zero.
    pub number: u64,
    /// Encoded `PeerMessage`s (version byte and postcard), in order.
    pub messages: Vec<Bytes>,
}

/// One event. The shell performs all of its effects before it passes the next input.
#[derive(Clone, Debug)]
pub enum Input {
    /// The process has started. This is the first input.
    Booted(DiskImage),
    /// The time that `Node::deadline` returned has been reached.
    DeadlineReached,
    /// A frame has arrived. Its size is within the limits.
    PeerMessageReceived(PeerFrame),
    /// A frame to that node was probably not delivered, because the connection was lost or refused.
    PeerMessageFailed(NodeId),
    /// Other cells of this node have sent messages.
    CellMessagesReceived(CellBatch),
    /// A client has connected.
    ClientConnected {
        /// The new session. Its id was not used before in this incarnation.
        session: SessionId,
        /// Its connection.
        origin: ClientOrigin,
    },
    /// A client has sent a request.
    ClientRequested {
        /// The client's session.
        session: SessionId,
        /// The request.
        request: ClientRequest,
    },
    /// A client has sent several requests together.
    ClientPipelined {
        /// The client's session.
        session: SessionId,
        /// The requests, in order.
        requests: Vec<ClientRequest>,
    },
    /// The client's socket has accepted bytes of replies.
    ClientDrained {
        /// The client's session.
        session: SessionId,
        /// Bytes of replies that the shell has not sent yet.
        unsent_bytes: usize,
    },
    /// A client's connection has ended.
    ClientDisconnected {
        /// The client's session.
        session: SessionId,
    },
    /// A call of the API has arrived. No running call has its token.
    ApiRequested(Token, Box<ApiRequest>),
    /// The caller has taken one event of its call.
    ApiDrained(Token),
    /// The next piece of a load has arrived.
    ApiFed(Token, LoadPiece),
    /// The caller does not wait for the answer any more.
    ApiAbandoned(Token),
    /// A store has completed an operation.
    StorageCompleted(StorageEvent),
    /// All log appends up to this one are durable.
    LogPersisted {
        /// The ticket of `Effect::AppendLog`.
        ticket: u64,
    },
    /// A log write or its fsync has failed. The node halts.
    LogFailed {
        /// The error message.
        reason: String,
        /// Whether the disk is full.
        disk_full: bool,
    },
    /// Runs long tasks for one time slice. The shell passes this while `Node::has_background` is true and no other
    /// input waits.
    BackgroundTurn,
    /// An operator has sent a request.
    OperatorRequested {
        /// The token for the events of the call.
        token: Token,
        /// The request.
        request: OperatorRequest,
    },
    /// The free space of the data directory, several times a second while it changes.
    SpaceMeasured(DiskSpace),
    /// The share of the time in which the storage cell runs or waits for a processor has changed. It is in percent.
    LoadMeasured(u8),
    /// The segments of the log, after each change of the free space.
    LogMeasured(Vec<SegmentFile>),
    /// The queue of the audit log has too many records of changes (`true`), or has space for them again.
    AuditBacklogChanged(bool),
    /// A link uses gRPC although QUIC is configured, or has stopped doing so.
    LinkFallbackChanged {
        /// The peer address of the other node.
        address: String,
        /// Why QUIC fails. `None` if the fallback has ended.
        reason: Option<String>,
    },
    /// The configuration has changed, or the reason why the new one is invalid.
    Reconfigured(Box<Result<Tuning, String>>),
}

impl Input {
    /// Returns the connection that the input belongs to. Its cell must get the input.
    pub fn session(&self) -> Option<SessionId> {
        match self {
            Self::ClientConnected { session, .. }
            | Self::ClientRequested { session, .. }
            | Self::ClientPipelined { session, .. }
            | Self::ClientDrained { session, .. }
            | Self::ClientDisconnected { session } => Some(*session),
            _ => None, // concerns the whole node
        }
    }
}
