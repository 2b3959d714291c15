//! Status of a group, for operators, the replica layer and the simulator's oracles.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::message::{Ballot, StoredMembership};
use crate::storage::log::LogPosition;
use shardforge_base::id::NodeId;

/// Role of a node in a group.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Hash)]
pub enum Role {
    /// Receives entries and does not vote.
    #[default]
    Learner,
    /// Receives entries and votes.
    Follower,
    /// Requests votes from the others.
    Candidate,
    /// Sends entries to the others.
    Leader,
    /// The group has stopped on this node.
    Shutdown,
}

/// The leader as seen by one node. The replica layer drops its volatile state whenever this changes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Hash)]
pub struct LeaderState {
    /// The node's current term.
    pub term: u64,
    /// Leader of the term, if known.
    pub leader: Option<NodeId>,
    /// Whether the node itself leads and has applied an entry of its own term.
    pub serving: bool,
}

/// Progress of a snapshot that a leader sends to a follower.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct TransferStatus {
    /// Bytes that the follower has received.
    pub sent_bytes: u64,
    /// Bytes that the follower has not installed yet. `None` until it has received all of them.
    pub left_bytes: Option<u64>,
}

/// Counter of the changes of a group on this node. Two counters always compare equal, so that it does not count
/// when two [`RaftStatus`] are compared.
#[derive(Clone, Copy, Debug, Default)]
pub struct Changes(pub(super) u64);

impl PartialEq for Changes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Changes {}

/// Status of a group on one node. Cheap enough to be taken after every step.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct RaftStatus {
    /// Term of the node's vote.
    pub term: u64,
    /// The node's last durable vote.
    pub vote: Option<Ballot>,
    /// Role of the node.
    pub role: Role,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The last entry of the log.
    pub last_log: Option<LogPosition>,
    /// The last entry that is durable on the node.
    pub persisted: Option<LogPosition>,
    /// The last entry known to be committed.
    pub committed: Option<LogPosition>,
    /// The last applied entry.
    pub applied: Option<LogPosition>,
    /// The last purged entry.
    pub purged: Option<LogPosition>,
    /// The last entry that need not be replayed after a restart: flushed by the store, or part of an installed
    /// snapshot.
    pub snapshot: Option<LogPosition>,
    /// Size of the log in memory, in bytes.
    pub log_bytes: usize,
    /// On a leader: the last entry up to which each member's log matches the leader's.
    pub matching: BTreeMap<NodeId, Option<LogPosition>>,
    /// Members of the group.
    pub membership: Rc<StoredMembership>,
    /// Whether the node certainly has all entries that it acknowledged.
    pub trusted: bool,
    /// The index of the membership for which the replica was created. 0 if `init` has created it.
    pub since: u64,
    /// The change counter when the status was taken.
    pub changes: Changes,
}
