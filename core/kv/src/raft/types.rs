//! Type parameters for openraft, and aliases for its types.

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use openraft::RaftTypeConfig;
use openraft::impls::{BoxedErrorSource, InlineBatch, OneshotResponder};
use openraft::vote::leader_id_std;

use super::membership::RaftMembership;
use super::message::MemberInfo;
use super::ports::ApplyAnswer;
use super::runtime::StepRuntime;
use crate::storage::log::LogPosition;
use shardforge_base::id::NodeId;

/// At most one leader for each term, as in the Raft paper. openraft also supports several.
pub(super) type LeaderId = leader_id_std::LeaderId<u64, NodeId>;
pub(super) type CommittedLeader = leader_id_std::CommittedLeaderId<u64>;
pub(super) type LogId = openraft::LogId<CommittedLeader>;
pub(super) type Vote = openraft::Vote<LeaderId>;
pub(super) type Payload = openraft::EntryPayload<ProposedCommand, RaftMembership>;
pub(super) type Entry = openraft::Entry<CommittedLeader, Payload>;
pub(super) type RaftStoredMembership = openraft::StoredMembership<CommittedLeader, RaftMembership>;
pub(super) type RaftSnapshotMeta = openraft::SnapshotMeta<CommittedLeader, RaftMembership>;

/// Ends the wait for the result of a proposal.
pub(super) type ProposalCloser =
    crate::step::channel::oneshot::Closer<openraft::raft::ClientWriteResult<TypeConfig>>;

/// Position of a proposed entry. The log sets it when it appends the entry, and the proposing task reads it.
pub(super) type PositionCell = Rc<Cell<Option<LogPosition>>>;

/// A replicated command. Its bytes are opaque to this module.
#[derive(Clone, Default)]
pub(super) struct ProposedCommand {
    pub(super) bytes: Bytes,
    pub(super) position: Option<PositionCell>,
}

impl fmt::Debug for ProposedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes.len())
    }
}

impl fmt::Display for ProposedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.bytes.len())
    }
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd)]
pub(super) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = ProposedCommand;
    type R = ApplyAnswer;
    type NodeId = NodeId;
    type Node = MemberInfo;
    type Membership = RaftMembership;
    type MembershipEdit = openraft::ChangeMembers<NodeId, MemberInfo>;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = StepRuntime;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}
