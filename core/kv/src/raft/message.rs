//! Messages between the replicas of a group, votes and members. The types are our own, so that neither the peer
//! protocol nor the disk format depends on openraft.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::storage::log::{LogEntry, LogPosition};
use shardforge_base::codec::{CodecError, from_versioned, to_versioned};
use shardforge_base::format;
use shardforge_base::id::NodeId;

/// The vote of a node in a term.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The term.
    pub term: u64,
    /// The candidate or leader that the vote is for.
    pub node: NodeId,
    /// Whether a quorum gave the same vote, so that the candidate leads the term.
    pub committed: bool,
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.committed { "!" } else { "?" };
        write!(f, "{}:{}{mark}", self.term, self.node)
    }
}

impl Ballot {
    /// Encodes the vote.
    pub fn to_bytes(&self) -> Bytes {
        to_versioned(format::VOTE, self)
    }

    /// Decodes the output of [`Self::to_bytes`].
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not valid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        super::ReplicaRecord::from_vote(bytes).map(|(ballot, _)| ballot)
    }
}

/// Properties of a member that are stored with the membership.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The address that the member had at `init`. Empty for later members.
    pub address: String,
}

/// Voters and learners of a group.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Membership {
    /// One set of voters, or two during a joint membership change. A quorum needs a majority of each set.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// All members: voters and learners.
    pub members: BTreeMap<NodeId, MemberInfo>,
}

impl Membership {
    /// All voters of all sets.
    pub fn voter_ids(&self) -> BTreeSet<NodeId> {
        self.voters.iter().flatten().copied().collect()
    }

    /// Whether `node` is the only voter.
    pub fn is_sole_voter(&self, node: NodeId) -> bool {
        !self.voters.is_empty()
            && self.voters.iter().all(|set| set.len() == 1 && set.contains(&node))
    }

    /// Whether `acked` holds a majority of every set of voters.
    pub fn is_quorum(&self, acked: &BTreeSet<NodeId>) -> bool {
        !self.voters.is_empty()
            && self.voters.iter().all(|set| set.len() / 2 < set.intersection(acked).count())
    }

    /// Encodes the membership as the payload of a log entry.
    pub fn to_bytes(&self) -> Bytes {
        to_versioned(format::MEMBERSHIP, self)
    }

    /// Decodes the output of [`Self::to_bytes`].
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not valid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let read: Self = from_versioned(format::MEMBERSHIP, bytes)?;
        read.check()?;
        Ok(read)
    }

    fn check(&self) -> Result<(), CodecError> {
        let empty = self.voters.is_empty() || self.voters.iter().any(BTreeSet::is_empty);
        if empty || 2 < self.voters.len() {
            return Err(CodecError::Malformed("membership without voters"));
        }
        if !self.voters.iter().flatten().all(|voter| self.members.contains_key(voter)) {
            return Err(CodecError::Malformed("voter without a member"));
        }
        Ok(())
    }
}

/// A membership and the entry that set it.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct StoredMembership {
    /// The entry that set it; `None` before the first.
    pub position: Option<LogPosition>,
    /// The membership.
    pub membership: Membership,
}

impl StoredMembership {
    /// Encodes the membership for the state machine's store.
    pub fn to_bytes(&self) -> Bytes {
        to_versioned(format::STORED_MEMBERSHIP, self)
    }

    /// Decodes the output of [`Self::to_bytes`].
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not valid.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let read: Self = from_versioned(format::STORED_MEMBERSHIP, bytes)?;
        if read.position.is_some() {
            read.membership.check()?;
        }
        Ok(read)
    }
}

/// Last entry and membership of a snapshot.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last entry that the snapshot contains.
    pub last: Option<LogPosition>,
    /// The membership at that entry.
    pub membership: StoredMembership,
}

/// Identifies a request. It includes the incarnation, so that a reply to a request from before a restart
/// matches no later one.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize,
)]
pub struct RequestId {
    /// Incarnation of the requesting node.
    pub incarnation: u64,
    /// Number of the request within the incarnation.
    pub number: u64,
}

/// A request from one replica of a group to another, or the reply.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum RaftMessage {
    /// A request.
    Request {
        /// Id of the request.
        id: RequestId,
        /// Content of the request.
        request: RaftRequest,
    },
    /// A reply.
    Reply {
        /// Id of the request.
        id: RequestId,
        /// Content of the reply.
        reply: RaftReply,
        /// If the reply acknowledges an append: for how long after its arrival the sender votes for no other candidate, in ms.
        promise_ms: u32,
    },
}

/// Content of a request.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum RaftRequest {
    /// AppendEntries. Without entries it is a heartbeat.
    Append {
        /// The leader's vote.
        ballot: Ballot,
        /// The entry before the first one sent.
        previous: Option<LogPosition>,
        /// Consecutive entries.
        entries: Vec<LogEntry>,
        /// The last entry that the leader has committed.
        committed: Option<LogPosition>,
    },
    /// RequestVote.
    Vote(VoteAsk),
    /// PreVote: a vote request that does not change the state of the voters.
    PreVote(VoteAsk),
    /// The leader transfers its leadership to `to`.
    Transfer {
        /// The leader's vote.
        ballot: Ballot,
        /// The next leader.
        to: NodeId,
        /// The next leader's log must contain this entry.
        last_log: Option<LogPosition>,
    },
    /// Begins the transfer of a snapshot.
    SnapshotBegin {
        /// The leader's vote.
        ballot: Ballot,
        /// Last entry and membership of the snapshot.
        meta: SnapshotMeta,
        /// The first entries of the newest terms in the snapshot, in order.
        term_starts: Vec<LogPosition>,
    },
    /// A chunk of a snapshot.
    SnapshotChunk {
        /// Id of the request that began the transfer.
        transfer: RequestId,
        /// Number of the chunk. The first one has number 0.
        number: u32,
        /// Content of the chunk.
        bytes: Bytes,
    },
    /// Ends the transfer of a snapshot. The follower then installs it.
    SnapshotEnd {
        /// Id of the request that began the transfer.
        transfer: RequestId,
        /// Number of chunks sent.
        chunks: u32,
    },
    /// Requests the end of the replica's log.
    LogEnd,
    /// Requests the committed entry that is nearest to this index.
    Sample(u64),
}

/// Content of a vote request.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct VoteAsk {
    /// The candidate's vote for itself.
    pub ballot: Ballot,
    /// The candidate's last entry.
    pub last_log: Option<LogPosition>,
    /// The leader that has requested this election to transfer its leadership. Its lease then does not
    /// prevent a vote.
    pub transfer_from: Option<Ballot>,
    /// Set if the candidate has received the log ends of all other voters and none is longer than its own. The
    /// value is the incarnation in which the receiver of this request sent its log end.
    pub longest_since: Option<u64>,
}

/// The end of a replica's log.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The replica's incarnation.
    pub incarnation: u64,
    /// The term of its vote.
    pub term: u64,
    /// Whether it leads that term.
    pub leads: bool,
    /// Its last entry.
    pub last_log: Option<LogPosition>,
}

/// Content of a reply.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum RaftReply {
    /// All entries of the request are durable on the follower.
    Appended,
    /// The entries up to this one are durable on the follower.
    AppendedUpTo(Option<LogPosition>),
    /// The follower does not have the entry before the first one sent.
    Conflict,
    /// The replica has given a higher vote, which is returned.
    HigherVote(Ballot),
    /// Reply to a vote or pre-vote request.
    Voted {
        /// The voter's current vote.
        ballot: Ballot,
        /// Whether the voter granted the request.
        granted: bool,
        /// The voter's last entry.
        last_log: Option<LogPosition>,
    },
    /// Whether the leadership transfer was accepted.
    Transferred(bool),
    /// The beginning or the chunk of a snapshot was accepted.
    SnapshotTaken,
    /// The snapshot is installed. Contains the follower's vote.
    SnapshotInstalled(Ballot),
    /// The replica cannot accept the request now.
    Refused,
    /// Reply to [`RaftRequest::LogEnd`].
    LogEnd(LogEnd),
    /// A chunk is still being written, or a snapshot is still being installed. The final reply follows.
    SnapshotUnderWay {
        /// Bytes that are not installed yet.
        left_bytes: u64,
    },
    /// Reply to [`RaftRequest::Sample`]: the position of the entry, and its checksum unless it is purged.
    Sample(LogPosition, Option<u32>),
}

impl RaftMessage {
    /// Whether the message brings entries or a snapshot, which need disk space.
    pub fn has_data(&self) -> bool {
        match self {
            Self::Request { request: RaftRequest::Append { entries, .. }, .. } => {
                !entries.is_empty()
            }
            Self::Request { request, .. } => matches!(
                request,
                RaftRequest::SnapshotBegin { .. } | RaftRequest::SnapshotChunk { .. }
            ),
            Self::Reply { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(machines: &[u32]) -> BTreeSet<NodeId> {
        machines.iter().map(|machine| NodeId::machine(*machine)).collect()
    }

    fn membership(voters: Vec<BTreeSet<NodeId>>) -> Membership {
        let members = voters.iter().flatten().map(|node| (*node, MemberInfo::default())).collect();
        Membership { voters, members }
    }

    #[test]
    fn a_joint_quorum_is_a_majority_of_each_set() {
        let joint = membership(vec![nodes(&[1, 2, 3]), nodes(&[3, 4, 5])]);
        assert!(joint.is_quorum(&nodes(&[1, 3, 4])));
        assert!(!joint.is_quorum(&nodes(&[1, 2, 3])));
        assert!(!Membership::default().is_quorum(&nodes(&[1])));
    }

    #[test]
    fn encoded_values_are_decoded_and_invalid_ones_rejected() {
        let whole = membership(vec![nodes(&[1, 2, 3])]);
        assert_eq!(Membership::from_bytes(&whole.to_bytes()), Ok(whole.clone()));
        let mut stranger = whole.clone();
        stranger.members.remove(&NodeId::machine(2));
        assert!(Membership::from_bytes(&stranger.to_bytes()).is_err());
        assert!(Membership::from_bytes(&Membership::default().to_bytes()).is_err());

        let stored = StoredMembership {
            position: Some(LogPosition { term: 1, index: 0 }),
            membership: whole,
        };
        assert_eq!(StoredMembership::from_bytes(&stored.to_bytes()), Ok(stored));

        let ballot = Ballot { term: 3, node: NodeId::machine(2), committed: true };
        assert_eq!(Ballot::from_bytes(&ballot.to_bytes()), Ok(ballot));
    }
}
