//! Changes of a group's members, one step at a time: add learners, wait for them, change the voters with a joint
//! membership, remove the others.
//!
//! The next step depends only on the present members and the wanted ones. So a new leader continues a change at any
//! point.
//!
//! # Invariants
//!
//! * The voters change only if a majority of the new ones, and each added one, is up to date.
//! * A leader does not take its own vote away. It transfers the leadership first.
//!
//! # Source
//!
//! Ongaro 2014, sections 4.2 and 4.3.

use std::collections::BTreeSet;
use std::rc::Rc;

use openraft::errors::{ClientWriteError, RaftError as OpenraftError};
use openraft::{ChangeMembers, Precondition};

use super::convert;
use super::error::ChangeError;
use super::group::RaftGroup;
use super::message::{Ballot, MemberInfo, Membership, StoredMembership};
use super::types::CommittedLeader;
use crate::knob;
use crate::storage::log::LogPosition;
use shardforge_base::id::NodeId;

/// One change of the members.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum GroupChange {
    /// Adds members that do not vote.
    AddLearners(BTreeSet<NodeId>),
    /// Makes these members the voters. The former voters become learners.
    SetVoters(BTreeSet<NodeId>),
    /// Removes members that do not vote.
    RemoveLearners(BTreeSet<NodeId>),
}

/// What a leader has to do next.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Progress {
    /// Nothing: the group has the wanted members.
    Done,
    /// Wait until members have caught up.
    Wait,
    /// Transfer the leadership to this voter.
    Transfer(NodeId),
    /// Change the members.
    Change(GroupChange),
}

impl Membership {
    /// Returns the next step of `leader` towards these voters and members. `current` are the members that are up to
    /// date, with the leader.
    pub fn next_step(
        &self,
        voters: &BTreeSet<NodeId>,
        members: &BTreeSet<NodeId>,
        leader: NodeId,
        current: &BTreeSet<NodeId>,
    ) -> Progress {
        let present: BTreeSet<NodeId> = self.members.keys().copied().collect();
        let Some(voting) = self.voters.last() else { return Progress::Wait };
        let transfer =
            |to: BTreeSet<NodeId>| to.intersection(current).next().copied().map(Progress::Transfer);

        // A leader that is not in the newest set of voters transfers its leadership.
        if !voting.contains(&leader) {
            return transfer(voting.clone()).unwrap_or(Progress::Wait);
        }

        // Leave a joint configuration before any other change.
        if 1 < self.voters.len() {
            crate::mark!(JointMembersFound);
            return Progress::Change(GroupChange::SetVoters(voting.clone()));
        }

        // New members join as learners. Surplus learners leave last, when the voters are right.
        if !members.is_subset(&present) {
            return Progress::Change(GroupChange::AddLearners(members - &present));
        }
        if voting == voters {
            return match present == *members {
                true => Progress::Done,
                false => Progress::Change(GroupChange::RemoveLearners(&present - members)),
            };
        }

        // New voters must catch up first. A leader that is to leave then transfers its leadership, if it can.
        if !(voters - voting).is_subset(current) {
            return Progress::Wait;
        }
        if !voters.contains(&leader)
            && let Some(transfer) = transfer(voters & voting)
        {
            return transfer;
        }

        // Change the voters, with the leader still among them, if a majority of the new set is up to date.
        let next = voters | &BTreeSet::from([leader]);
        match next != *voting && next.len() < 2 * next.intersection(current).count() {
            true => Progress::Change(GroupChange::SetVoters(next)),
            false => Progress::Wait,
        }
    }
}

impl RaftGroup {
    /// Returns the newest members. Their entry may not be committed yet.
    pub fn members(&self) -> Rc<StoredMembership> {
        self.known_membership(&self.inner().server.borrow().membership_config)
    }

    /// Returns the newest members if their entry is applied on this node.
    pub fn settled_members(&self) -> Option<Rc<StoredMembership>> {
        let members = self.members();
        let applied = self.inner().machine.port().applied().membership.position;
        (members.position == applied).then_some(members)
    }

    /// Whether a member has the newest membership and nearly all committed entries. For a leader.
    pub fn is_up_to_date(&self, node: NodeId) -> bool {
        let index = |at: Option<LogPosition>| at.map_or(0, |at| at.index);
        let data = self.inner().data.borrow();
        let matching = data.replication.as_ref().and_then(|all| all.get(&node));
        let matched = matching.and_then(|at| convert::positions(at.as_ref()));
        matched.is_some_and(|at| Some(at.term) == self.leads())
            && index(self.members().position) <= index(matched)
            && index(self.applied()) <= index(matched) + knob::member_lag_max()
    }

    /// Changes the members, if this node still leads `term` and the newest membership is still the one at `after`.
    /// Returns when the change is applied. If the future is dropped, a joint membership may remain.
    ///
    /// # Errors
    ///
    /// [`ChangeError`] if this node does not lead, if the change is refused, or if its outcome is unknown.
    pub async fn change_members(
        &self,
        term: u64,
        after: Option<LogPosition>,
        change: GroupChange,
    ) -> Result<(), ChangeError> {
        crate::mark!(MembersProposed, self.config().group);
        let change = match change {
            GroupChange::AddLearners(nodes) => {
                let nodes = nodes.into_iter().map(|node| (node, MemberInfo::default()));
                ChangeMembers::AddNodes(nodes.collect())
            }
            GroupChange::SetVoters(nodes) => ChangeMembers::ReplaceAllVoters(nodes),
            GroupChange::RemoveLearners(nodes) => ChangeMembers::RemoveNodes(nodes),
        };
        let conditions = [
            Precondition::CommittedLeaderId { committed_leader_id: CommittedLeader::new(term) },
            Precondition::LastMembershipLogId { last_membership_log_id: convert::log_ids(after) },
        ];
        match self.raft().change_membership_if(change, true, conditions).await {
            Ok(_) => Ok(()),
            Err(OpenraftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                Err(ChangeError::NotLeader { hint: forward.leader_id })
            }
            Err(OpenraftError::APIError(
                e @ (ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_)),
            )) => Err(ChangeError::Refused(e.to_string())),
            Err(OpenraftError::APIError(ClientWriteError::LogEntryDiscarded(_)))
            | Err(OpenraftError::Fatal(_)) => Err(ChangeError::Unknown),
        }
    }

    /// Whether this replica is needless, given that the committed membership at `position` lacks this node. It is not
    /// if the node has been added again since.
    pub fn is_excluded_at(&self, position: LogPosition) -> bool {
        let inner = self.inner();
        let log = inner.log.borrow();
        let newest = log.last_membership();
        let newest = newest.unwrap_or_else(|| inner.machine.port().applied().membership.membership);
        let is_back = position.index <= inner.log.since()
            || (Some(position) <= log.last() && newest.members.contains_key(&inner.config.node));
        !is_back
    }

    /// Stops the group for ever. It writes nothing to the log afterwards. Returns its last vote.
    pub async fn retire(&self) -> Option<Ballot> {
        self.shutdown().await;
        self.inner().log.close()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(machines: &[u32]) -> BTreeSet<NodeId> {
        machines.iter().copied().map(NodeId::machine).collect()
    }

    fn step(sets: &[&[u32]], members: &[u32], wanted: &[u32], current: &[u32]) -> Progress {
        let members = nodes(members).into_iter().map(|node| (node, MemberInfo::default()));
        let voters = sets.iter().map(|set| nodes(set)).collect();
        let group = Membership { voters, members: members.collect() };
        let wanted = nodes(wanted);
        group.next_step(&wanted, &wanted, NodeId::machine(1), &nodes(current))
    }

    fn set(voters: &[u32]) -> Progress {
        Progress::Change(GroupChange::SetVoters(nodes(voters)))
    }

    #[test]
    fn a_node_votes_only_after_it_has_caught_up() {
        let old: &[u32] = &[1, 2, 3];
        let all = &[1, 2, 3, 4];
        let new = &[1, 2, 4];
        let added = Progress::Change(GroupChange::AddLearners(nodes(&[4])));
        assert_eq!(step(&[old], old, new, old), added);
        assert_eq!(step(&[old], all, new, old), Progress::Wait);
        assert_eq!(step(&[old], all, new, &[1, 4]), set(new));
        assert_eq!(step(&[old, new], all, old, &[1]), set(new));
        let removed = Progress::Change(GroupChange::RemoveLearners(nodes(&[3])));
        assert_eq!(step(&[new], all, new, &[1]), removed);
        assert_eq!(step(&[new], new, new, &[1]), Progress::Done);
    }

    #[test]
    fn the_new_voters_need_a_majority_that_is_up_to_date() {
        let five: &[u32] = &[1, 2, 3, 4, 5];
        assert_eq!(step(&[five], five, &[1, 2, 3], &[1, 4, 5]), Progress::Wait);
    }

    /// cockroachdb/cockroach#69964
    #[test]
    fn a_leader_that_goes_transfers_to_a_voter_that_is_up_to_date() {
        let all = &[1, 2, 3, 4];
        let third = Progress::Transfer(NodeId::machine(3));
        assert_eq!(step(&[&[1, 2, 3]], all, &[2, 3, 4], &[1, 3, 4]), third);
        assert_eq!(step(&[&[1]], &[1, 3], &[3], &[1, 3]), set(&[1, 3]));
        assert_eq!(step(&[&[1, 3]], &[1, 3], &[3], &[1]), Progress::Wait);
        assert_eq!(step(&[&[1, 2, 3], &[2, 3, 4]], all, &[2, 3, 4], &[1, 3]), third);
    }
}
