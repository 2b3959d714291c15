//! Administration of a group: creation, leadership transfer, shutdown, status.

use std::collections::BTreeMap;
use std::rc::Rc;

use openraft::ServerState;
use openraft::errors::RaftError as OpenraftError;

use super::convert;
use super::error::RaftError;
use super::group::RaftGroup;
use super::membership::Configuration;
use super::message::{Ballot, MemberInfo, StoredMembership, VoteAsk};
use super::ports::ApplyEntry;
use super::status::{Changes, RaftStatus, Role};
use super::types::RaftStoredMembership;
use crate::knob;
use crate::storage::log::{LogEntry, LogPosition};
use shardforge_base::id::NodeId;

impl RaftGroup {
    /// Creates the group with these members, as its first log entry. The group must not have any state. Each of
    /// the first members may call it, with the same members.
    ///
    /// # Errors
    ///
    /// [`RaftError::NotAllowed`] if the group has state on this node, or if this node is not among the members.
    /// [`RaftError::Stopped`] if the group is shut down.
    pub async fn initialize(&self, members: BTreeMap<NodeId, MemberInfo>) -> Result<(), RaftError> {
        self.raft().initialize(Configuration::from(members)).await.map_err(|e| match e {
            OpenraftError::APIError(refusal) => RaftError::NotAllowed(refusal.to_string()),
            OpenraftError::Fatal(_) => RaftError::Stopped,
        })
    }

    /// Starts a transfer of leadership to `to`. The lease of this node is void for the rest of the term.
    /// [`Self::watch_leader`] shows whether the transfer succeeded. If it fails, an election follows.
    pub fn transfer_leader(&self, to: NodeId) {
        crate::mark!(TransferBegun, self.config().group);
        self.inner().void_term.set(self.leads());
        let raft = self.raft().clone();
        self.start(async move {
            // It fails only if the group has stopped.
            let _ = raft.trigger().transfer_leader(to).await;
        });
        self.end_failed_transfer();
    }

    /// Ends this leader's term after a while, with a vote for no node. openraft sends no heartbeats during a transfer, and
    /// the elections of a leader are off. Suspect followers would neither recover nor start an election.
    fn end_failed_transfer(&self) {
        let Some(term) = self.leads() else { return };
        let weak = Rc::downgrade(&self.0);
        let step = self.0.step.clone();
        // The followers that may stand have done so by then.
        let wait = 4 * self.lease();
        self.start(async move {
            loop {
                step.sleep(wait).await;
                let group = weak.upgrade().map(Self).filter(|group| group.leads() == Some(term));
                let Some(group) = group else { return };
                if !group.abstain(term + 1).await {
                    return;
                }
            }
        });
    }

    /// Tries to vote for no node in a term. Returns `false` if the group has stopped.
    pub(super) async fn abstain(&self, term: u64) -> bool {
        let ballot = Ballot { term, node: NodeId::default(), committed: false };
        let last_log = self.0.log.borrow().last();
        let transfer_from = self.inner().log.borrow().vote();
        let ask = VoteAsk { ballot, last_log, transfer_from, longest_since: None };
        self.raft().vote(convert::vote_rpc(ask)).await.is_ok()
    }

    /// Tries to become the first leader of a newborn group. The term rises only after a majority has granted a pre-vote, so
    /// the other replicas may be created later.
    pub fn campaign(&self) {
        let weak = Rc::downgrade(&self.0);
        let step = self.0.step.clone();
        let term = self.term();
        self.start(async move {
            while let Some(group) = weak.upgrade().map(Self)
                && step.now().mono < group.0.stands_from
                && group.0.log.written_term() == term
                && group.is_trusted()
                && group.raft().trigger().elect(true).await.is_ok()
            {
                drop(group);
                step.sleep(knob::campaign_every()).await;
            }
        });
    }

    /// Stops the group and ends its pending proposals. Their outcome is usually unknown.
    pub async fn shutdown(&self) {
        // An error means that the group had already stopped.
        let _ = self.raft().shutdown().await;
    }

    /// Returns the status of the group on this node.
    pub fn status(&self) -> RaftStatus {
        let inner = self.inner();
        let role = self.role();
        let server = inner.server.borrow();
        let data = inner.data.borrow();
        let log = inner.log.borrow();
        let matching = data.replication.as_ref().map(|replication| {
            replication.iter().map(|(id, at)| (*id, convert::positions(at.as_ref()))).collect()
        });
        RaftStatus {
            term: log.vote().map_or(0, |vote| vote.term),
            vote: log.vote(),
            role,
            leader: server.current_leader,
            last_log: log.last(),
            persisted: log.persisted(),
            committed: self.committed(),
            applied: inner.machine.applied(),
            purged: log.purged(),
            snapshot: inner.machine.snapshot(),
            log_bytes: log.bytes(),
            matching: matching.unwrap_or_default(),
            membership: self.known_membership(&server.membership_config),
            trusted: self.is_trusted(),
            since: inner.log.since(),
            changes: self.changes(),
        }
    }

    /// Whether the status differs from `old`. This is cheaper than a call of [`Self::status`], and most steps
    /// change nothing. Memberships are compared by the position of their entry.
    pub fn has_changed(&self, old: &RaftStatus) -> bool {
        if old.since != self.inner().log.since() {
            return true;
        }
        if old.changes.0 == self.changes().0 {
            return false;
        }
        let inner = self.inner();
        let role = self.role();
        let server = inner.server.borrow();
        let data = inner.data.borrow();
        let log = inner.log.borrow();
        let matching = data.replication.as_ref().into_iter().flatten();
        let matching = matching.map(|(id, at)| (*id, convert::positions(at.as_ref())));
        old.vote != log.vote()
            || old.role != role
            || old.leader != server.current_leader
            || old.last_log != log.last()
            || old.persisted != log.persisted()
            || old.committed != self.committed()
            || old.applied != inner.machine.applied()
            || old.purged != log.purged()
            || old.snapshot != inner.machine.snapshot()
            || old.log_bytes != log.bytes()
            || old.membership.position
                != convert::positions(server.membership_config.log_id().as_ref())
            || old.trusted != self.is_trusted()
            || !matching.eq(old.matching.iter().map(|(id, at)| (*id, *at)))
    }

    /// Returns a counter that grows whenever a value in [`Self::status`] changes. It is a sum of counters that
    /// never decrease.
    fn changes(&self) -> Changes {
        let inner = self.inner();
        let published = inner.server.version() + inner.data.version();
        Changes(published + inner.machine.version() + inner.log.changes())
    }

    /// Returns the cached membership. Updates the cache if another entry has set the membership since.
    pub(super) fn known_membership(&self, now: &RaftStoredMembership) -> Rc<StoredMembership> {
        let mut known = self.inner().members.borrow_mut();
        let position = convert::positions(now.log_id().as_ref());
        if position.is_none() || known.position != position {
            *known = Rc::new(convert::stored_membership(now));
        }
        Rc::clone(&known)
    }

    /// The last entry known to be committed. openraft publishes this position with a delay, so the one that the
    /// log has saved may be newer.
    pub(super) fn committed(&self) -> Option<LogPosition> {
        let published = convert::positions(self.inner().data.borrow().local_committed.as_ref());
        published.max(self.inner().log.borrow().committed())
    }

    fn role(&self) -> Role {
        let leads = self.leads().is_some();
        match self.inner().server.borrow().state {
            ServerState::Learner => Role::Learner,
            ServerState::Candidate => Role::Candidate,
            ServerState::Leader if leads => Role::Leader,
            ServerState::Follower | ServerState::Leader => Role::Follower,
            ServerState::Shutdown => Role::Shutdown,
        }
    }

    /// The term of the entry at `index`. `None` if the entry does not exist, or was purged and is not the last
    /// purged one.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.inner().log.borrow().term_at(index)
    }

    /// Returns the entries from `first` to `last` that are still in the log: at most `bytes_max` bytes, but at
    /// least one entry.
    pub fn entries(&self, first: u64, last: u64, bytes_max: usize) -> Vec<LogEntry> {
        let read = self.inner().log.read(first, last.saturating_add(1), bytes_max);
        read.iter().map(convert::log_entry).collect()
    }

    /// The last applied entry. Cheaper than [`Self::status`].
    pub fn applied(&self) -> Option<LogPosition> {
        self.inner().machine.applied()
    }

    /// Checks the order of the group's log positions, which must hold at any time.
    ///
    /// # Panics
    ///
    /// If a position is out of order.
    pub fn check_invariants(&self) {
        let status = self.status();
        let index = |at: Option<LogPosition>| at.map(|at| at.index);
        assert!(
            index(status.purged) <= index(status.applied),
            "purged {:?} is past applied {:?}",
            status.purged,
            status.applied
        );
        assert!(
            index(status.persisted) <= index(status.last_log),
            "persisted {:?} is past the log's end {:?}",
            status.persisted,
            status.last_log
        );
        assert!(
            index(status.snapshot) <= index(status.applied),
            "snapshot {:?} is past applied {:?}",
            status.snapshot,
            status.applied
        );
    }

    /// Applied entries after a position, for a store that was restored from a copy. Empty if the first is purged.
    pub fn applied_after(&self, after: Option<LogPosition>, bytes_max: usize) -> Vec<ApplyEntry> {
        let next = |at: Option<LogPosition>| at.map_or(0, |at| at.index + 1);
        if next(after) < self.inner().log.borrow().start() {
            return Vec::new();
        }
        let read = self.inner().log.read(next(after), next(self.applied()), bytes_max).into_iter();
        read.map(|entry| ApplyEntry {
            position: convert::position(&entry.log_id),
            payload: convert::apply_payload(entry.payload),
        })
        .collect()
    }
}
