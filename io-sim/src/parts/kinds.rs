//! Kinds of messages between nodes. A reply has the kind of its request.

use shardforge_core::node::message::PeerMessage;
use shardforge_core::raft::message::{RaftMessage, RaftRequest};
use shardforge_core::replica::request::RequestBody;

macro_rules! kinds {
    ($($name:ident: $what:literal;)+) => {
        /// The messages that serve one purpose.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum PeerMessageKind {
            $(#[doc = $what] $name,)+
        }

        impl PeerMessageKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

kinds! {
    Heartbeat: "AppendEntries without entries.";
    Entries: "AppendEntries with entries.";
    Vote: "RequestVote.";
    PreVote: "The question before an election.";
    Transfer: "The transfer of a leadership.";
    Locks: "The locks for a successor.";
    LogEnd: "The question for the end of a log.";
    Snapshot: "The beginning and the chunks of a snapshot.";
    SnapshotEnd: "The order to install a snapshot.";
    Copy: "The copy for a repair.";
    Health: "Health reports.";
    Quiet: "The list of quiet groups.";
    Closed: "Closed timestamps.";
    Topology: "Reads, changes and copies of the topology.";
    Order: "Orders to create or remove a replica.";
    Greeting: "Introductions and requests to join.";
    Status: "Questions for the status or the sessions of a node.";
    Cancel: "The cancellation of a request or a statement.";
    Read: "Reads of rows, with or without locks.";
    Refresh: "Questions for what was written since a read.";
    Commit: "Commits and their parts.";
    Resolve: "Questions for the outcome of a commit.";
    Settle: "Reports of the outcome of a commit.";
    Spill: "Batches of spilled transactions and of loads.";
    Release: "The release of locks.";
    Keep: "Reports of running transactions.";
    Waits: "The search for deadlocks.";
    Timestamp: "Requests to the oracle.";
    Liveness: "Heartbeats to the failure detector.";
    Schema: "Fences and table locks.";
    Advisory: "Advisory locks.";
    Notify: "Notifications.";
    Cleanup: "Thresholds, scrubs and the removal of old records.";
    Relay: "Frames that pass through a third node.";
}

impl PeerMessageKind {
    /// Returns the kind of a message. `None` for a reply that names only the number of its request.
    pub(super) fn of(message: &PeerMessage) -> Option<Self> {
        Some(match message {
            PeerMessage::Raft(_, RaftMessage::Reply { .. }) | PeerMessage::Response { .. } => {
                return None;
            }
            PeerMessage::Raft(_, RaftMessage::Request { request, .. }) => Self::of_raft(request),
            PeerMessage::Request { request, .. } => Self::of_request(&request.body),
            PeerMessage::Hello(..)
            | PeerMessage::Found(..)
            | PeerMessage::MarkWanted { .. }
            | PeerMessage::MarkKnown { .. }
            | PeerMessage::Founded(..)
            | PeerMessage::JoinWanted(..)
            | PeerMessage::JoinAnswered(..) => Self::Greeting,
            PeerMessage::Relay(..) | PeerMessage::Relayed(..) => Self::Relay,
            PeerMessage::Ping(..)
            | PeerMessage::Pong(..)
            | PeerMessage::Beat(..)
            | PeerMessage::Clock(_)
            | PeerMessage::MarkReached(..) => Self::Health,
            PeerMessage::Forget { .. } | PeerMessage::Interrupt(..) => Self::Cancel,
            PeerMessage::StatusWanted { .. }
            | PeerMessage::StatusKnown { .. }
            | PeerMessage::SessionsWanted { .. }
            | PeerMessage::SessionsKnown { .. }
            | PeerMessage::AddressWanted { .. }
            | PeerMessage::AddressKnown(..) => Self::Status,
            PeerMessage::CopyWanted(..)
            | PeerMessage::CopyChunk(..)
            | PeerMessage::CopyRefused(..) => Self::Copy,
            PeerMessage::Topology(..) => Self::Topology,
            PeerMessage::CreateReplica(..)
            | PeerMessage::RemoveReplica(..)
            | PeerMessage::LeaderWanted(..) => Self::Order,
            PeerMessage::Locks(..) => Self::Locks,
            PeerMessage::Closed(..) => Self::Closed,
            PeerMessage::Quiet(..) => Self::Quiet,
        })
    }

    fn of_raft(request: &RaftRequest) -> Self {
        match request {
            RaftRequest::Append { entries, .. } if entries.is_empty() => Self::Heartbeat,
            RaftRequest::Append { .. } => Self::Entries,
            RaftRequest::Vote(..) => Self::Vote,
            RaftRequest::PreVote(..) => Self::PreVote,
            RaftRequest::Transfer { .. } => Self::Transfer,
            RaftRequest::SnapshotBegin { .. } | RaftRequest::SnapshotChunk { .. } => Self::Snapshot,
            RaftRequest::SnapshotEnd { .. } => Self::SnapshotEnd,
            RaftRequest::LogEnd | RaftRequest::Sample(_) => Self::LogEnd,
        }
    }

    fn of_request(body: &RequestBody) -> Self {
        match body {
            RequestBody::Get(..)
            | RequestBody::Lock(..)
            | RequestBody::Scan(..)
            | RequestBody::BeginAndGet { .. }
            | RequestBody::Block(..)
            | RequestBody::Claim(..)
            | RequestBody::ScanClaimed(..)
            | RequestBody::Fragment(..)
            | RequestBody::Stale(..) => Self::Read,
            RequestBody::Refresh(..)
            | RequestBody::WriteTimes(..)
            | RequestBody::WrittenKeys(..)
            | RequestBody::WrittenSince(..)
            | RequestBody::History(_)
            | RequestBody::CatalogWrites { .. } => Self::Refresh,
            RequestBody::Commit(..) => Self::Commit,
            RequestBody::Resolve(..) => Self::Resolve,
            RequestBody::Settle(..) => Self::Settle,
            RequestBody::Spill(..) | RequestBody::Ingest(..) => Self::Spill,
            RequestBody::Release { .. }
            | RequestBody::ReleaseSince { .. }
            | RequestBody::Unchanged { .. }
            | RequestBody::Unlock { .. } => Self::Release,
            RequestBody::Keep { .. } => Self::Keep,
            RequestBody::Waits { .. } | RequestBody::Blockers { .. } | RequestBody::Link { .. } => {
                Self::Waits
            }
            RequestBody::Timestamp(..)
            | RequestBody::HoldAndLock(..)
            | RequestBody::ReturnValues(_)
            | RequestBody::Lease(..)
            | RequestBody::RecallLeases(_)
            | RequestBody::RevokeCatalogLease => Self::Timestamp,
            RequestBody::Beat(..) | RequestBody::CoordinatorDead { .. } => Self::Liveness,
            RequestBody::PlaceFence(..)
            | RequestBody::CloseTable(..)
            | RequestBody::LockTable(..)
            | RequestBody::ReleaseDescriptors { .. }
            | RequestBody::PreparedUser(..) => Self::Schema,
            RequestBody::Advisory(..) | RequestBody::AdvisoryReported { .. } => Self::Advisory,
            RequestBody::ReserveNotifications { .. }
            | RequestBody::PublishNotifications(..)
            | RequestBody::FollowNotifications { .. } => Self::Notify,
            RequestBody::Horizon(..)
            | RequestBody::RaiseThreshold { .. }
            | RequestBody::OldestPrepared
            | RequestBody::ClockHistory
            | RequestBody::Scrub(..) => Self::Cleanup,
            RequestBody::Topology(..) => Self::Topology,
            RequestBody::Early(read) => Self::of_request(read),
        }
    }
}
