//! openraft's membership, with a list for the lookup of a member.
//!
//! openraft looks up a member several times for each event. Its own type searches four B-trees for that.
//! All rules for quorums and changes are still those of openraft.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;

use openraft::ChangeMembers;
use openraft::errors::MembershipError;
use openraft::membership::{self, NodeRef, NodeRole, RaftMembershipEdit};

use super::message::MemberInfo;
use shardforge_base::id::NodeId;

/// The sets of voters and the learners, in openraft's type.
pub(super) type Configuration = openraft::Membership<NodeId, MemberInfo>;

/// The members of a group.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct RaftMembership {
    configuration: Configuration,
    members: Vec<Member>,
}

/// The result of openraft's lookup of one member.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Member {
    id: NodeId,
    info: MemberInfo,
    role: NodeRole,
    is_read_voter: bool,
    is_write_voter: bool,
}

impl RaftMembership {
    pub(super) fn configuration(&self) -> &Configuration {
        &self.configuration
    }
}

impl From<Configuration> for RaftMembership {
    fn from(configuration: Configuration) -> Self {
        let members = Vec::from_iter(configuration.nodes().filter_map(|(id, _)| {
            let NodeRef { node, role, is_read_voter, is_write_voter } =
                membership::RaftMembership::get_node(&configuration, id)?;
            Some(Member { id: *id, info: node.clone(), role, is_read_voter, is_write_voter })
        }));
        Self { configuration, members }
    }
}

impl fmt::Display for RaftMembership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.configuration.fmt(f)
    }
}

impl membership::RaftMembership for RaftMembership {
    type NodeId = NodeId;
    type Node = MemberInfo;
    type QuorumSet = Vec<BTreeSet<NodeId>>;
    type Iter = std::vec::IntoIter<NodeId>;

    #[inline]
    fn get_node(&self, id: &NodeId) -> Option<NodeRef<'_, MemberInfo>> {
        let member = self.members.iter().find(|member| member.id == *id)?;
        let Member { role, is_read_voter, is_write_voter, .. } = *member;
        Some(NodeRef { node: &member.info, role, is_read_voter, is_write_voter })
    }

    fn node_ids(&self) -> Self::Iter {
        self.configuration.node_ids()
    }

    fn read_quorum_set(&self) -> Self::QuorumSet {
        self.configuration.read_quorum_set()
    }

    fn write_quorum_set(&self) -> Self::QuorumSet {
        self.configuration.write_quorum_set()
    }

    fn supports_direct_transition_to(&self, other: &Self) -> bool {
        self.configuration.supports_direct_transition_to(&other.configuration)
    }

    fn joint_with(&self, goal: &Self) -> Self {
        self.configuration.joint_with(&goal.configuration).into()
    }
}

impl RaftMembershipEdit<RaftMembership> for ChangeMembers<NodeId, MemberInfo> {
    type Error = Infallible;

    fn apply(
        self,
        membership: &RaftMembership,
        retain: bool,
    ) -> Result<RaftMembership, MembershipError<NodeId, Infallible>> {
        self.apply(&membership.configuration, retain).map(RaftMembership::from)
    }
}
