//! Effects: the actions that a node requests from its shell.

use super::admin::OperatorEvent;
use super::input::PeerFrame;
use crate::api::message::ApiEvent;
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::id::{CellId, NodeId, SessionId, Token};
use shardforge_kv::recovery::error::ErrorFamily;
use shardforge_kv::step::cells::CellBatch;
use shardforge_kv::storage::log::LogWrite;
use shardforge_kv::storage::port::StorageEffect;
use shardforge_sql::context::telemetry::StatementRecord;
use shardforge_sql::protocol::ClientReply;

/// The reason for which a node stopped.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HaltReason {
    /// An operator stopped the node. Exit code 0.
    Drained,
    /// An I/O error. The node must not write any more. Exit code 74.
    Fenced(String),
    /// The node cannot run with this data directory. Exit code 73.
    DataDirectory(String),
    /// The cluster has removed this node, or refuses to admit it. Exit code 77.
    Excluded(String),
    /// A bug: an invariant does not hold. Exit code 1.
    Invariant(String),
}

/// One action. The shell performs effects in the order in which it receives them. Their results may arrive in any
/// order.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Sends messages to a node. If they are lost, `Input::PeerMessageFailed` may follow, but need not.
    SendPeerMessage {
        /// The receiver. Its address is in the last `Effect::PeersChanged`.
        to: NodeId,
        /// The messages.
        frame: PeerFrame,
    },
    /// Sends a frame to an address whose node is not known as a member.
    ProbePeer {
        /// Host and port.
        address: String,
        /// The messages.
        frame: PeerFrame,
    },
    /// Sends messages to another cell of this node. They must arrive after all earlier ones for that cell, and before any request that
    /// a client sends after a later effect.
    SendToCell(CellId, CellBatch),
    /// Replaces the addresses of all other nodes.
    PeersChanged(Vec<(NodeId, String)>),
    /// Writes to the log and syncs it. `Input::LogPersisted` follows when this and all earlier appends are durable.
    /// Appends that arrive while a sync runs share the next one.
    AppendLog {
        /// Number of the append. It grows with each one.
        ticket: u64,
        /// The writes, in order.
        writes: Vec<LogWrite>,
    },
    /// Removes or recycles these log segments after all earlier appends are durable.
    RetireSegments(Vec<u64>),
    /// An operation on a shard's store.
    Storage(StorageEffect),
    /// Sends replies to a client with one socket write.
    AnswerClient {
        /// The client's session.
        session: SessionId,
        /// The replies, in order.
        replies: Vec<ClientReply>,
    },
    /// Closes a client's connection after its replies are sent.
    CloseClient {
        /// The client's session.
        session: SessionId,
    },
    /// Returns an event of an operator's call: progress reports, then one answer.
    AnswerOperator {
        /// The token of the request.
        token: Token,
        /// The event.
        event: OperatorEvent,
    },
    /// Returns an event of the API call with this token.
    AnswerApi(Token, Box<ApiEvent>),
    /// The node begins (`true`) or stops (`false`) to accept SQL.
    ServiceChanged(bool),
    /// Writes a message to the program's log. It contains no secrets.
    Log {
        /// The severity.
        level: LogLevel,
        /// The text.
        message: String,
    },
    /// Stops the node. Later effects are not performed.
    Halt(HaltReason),
    /// Logs or traces a statement.
    Observed(Box<StatementRecord>),
    /// Update a metric.
    Count(Counted),
    /// Append a record to the audit log.
    Audit(Box<AuditRecord>),
}

/// Severity of a log message.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum LogLevel {
    /// The node or a part of it has failed.
    Error,
    /// A problem that the node handles by itself, but whose cause may need attention.
    Warn,
    /// A change of state, such as a new leader.
    Info,
    /// Details for developers.
    Debug,
}

/// An event that a metric counts.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Counted {
    /// A client has received an error.
    ClientError(ErrorFamily),
    /// A login has failed.
    FailedLogin,
    /// The number of open alarms has changed by this much.
    Alarms(ErrorFamily, i64),
    /// A recovery action of this name has begun.
    Action(&'static str),
    /// How many seconds the clock of this node, and the timestamps, are ahead of the clocks of a majority.
    ClockOffsets(i64, i64),
    /// A local group has begun a term without a planned transfer.
    Election,
    /// The present value of a delay.
    Delay(MeasuredDelay, std::time::Duration),
}

/// A delay that a node measures, or derives from others.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum MeasuredDelay {
    /// The round trip of the direct link to a node.
    Link(NodeId),
    /// The time until an append to the log is durable.
    Sync,
    /// The time of a read from a store.
    Read,
    /// The shortest election timeout.
    ElectionTimeout,
}
