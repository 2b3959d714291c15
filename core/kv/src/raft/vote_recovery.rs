//! Compares the ends of all voters' logs. This decides when a replica may vote again after its disk lost
//! entries, and it lets a group elect a leader after many disks did.
//!
//! A disk may lose entries that this replica had acknowledged: by damage, or because a torn end of the log was
//! cut off although it had been synced. The replica does not vote until it certainly has all of them again.
//! Otherwise it could help to elect a leader that lacks committed entries. Either of two results is enough, if
//! all replies were received in this incarnation of the replica:
//!
//! - A leader, whose term is at least that of this replica's vote, has sent the end of its log. Every committed
//!   entry that this replica acknowledged is in that log. The replica has all of them once it has applied the
//!   log up to that end.
//! - All voters have replied, and no log is longer than this one, by term and index. A longer log holds all
//!   committed entries of a shorter one, so this log has every committed entry that is left on any node.
//!
//! A candidate with the second result also gets votes from replicas that may lack entries, if they have not
//! restarted since their reply. Entries that they acknowledge after the reply are durable, and the usual
//! comparison of logs in an election protects them. So a group finds a leader even after a power failure that
//! tore the end of every log.
//!
//! An old disk may lack votes too. Its replica could follow a leader that it has helped to replace. So it first takes the highest
//! term of so many voters that each quorum contains one of them.
//!
//! # Source
//!
//! Alagappan et al., *Protocol-Aware Recovery for Consensus-Based Storage*, FAST 2018, section 3.4: decide from
//! the replies of all replicas, never from a missing reply.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join, join_all};

use super::convert;
use super::fork::compare_commits;
use super::group::RaftGroup;
use super::message::LogEnd;
use crate::storage::log::LogPosition;
use shardforge_base::id::{Incarnation, NodeId};
use shardforge_base::time::Mono;

impl RaftGroup {
    /// Returns the reply to a peer's survey. The log of a new replica lacks what an earlier replica of this node has
    /// acknowledged. All of that precedes the committed membership for which it was created, so it reports that position.
    pub(super) fn reported_log_end(&self) -> Option<LogEnd> {
        let log = &self.inner().log;
        let mut end = self.log_end();
        if log.is_new() {
            end.last_log = end.last_log.max(Some(log.since_position()?));
        }
        Some(end)
    }

    fn log_end(&self) -> LogEnd {
        let term = self.leads();
        let log = self.inner().log.borrow();
        LogEnd {
            incarnation: self.inner().peers.incarnation.get(),
            term: log.vote().map_or(0, |vote| vote.term),
            leads: term.is_some(),
            last_log: log.last(),
        }
    }

    /// Starts a task that runs the survey. It runs once in each election timeout while this replica may lack
    /// entries. Otherwise it runs after each vote request of this replica, because voters that lack entries may
    /// refuse their vote until then. The task also searches for a fork.
    pub(super) fn ask_around(&self) {
        let weak = Rc::downgrade(&self.0);
        let step = self.inner().step.clone();
        let mut stood = self.inner().peers.stood.subscribe();
        let pause = Duration::from_millis(self.config().election_timeout_ms);
        let comparisons = compare_commits(weak.clone());
        let surveys = async move {
            let mut goal = None;
            loop {
                let Some(trusted) = weak.upgrade().map(|inner| inner.gate.is_trusted()) else {
                    return;
                };
                if !trusted {
                    step.sleep(pause).await;
                } else if stood.changed().await.is_err() {
                    return;
                }
                let Some(group) = weak.upgrade().map(Self) else { return };
                group.survey_voters(&mut goal).await;
            }
        };
        self.start(async move { _ = join(surveys, comparisons).await });
    }

    /// Waits until this replica certainly has all entries that it acknowledged.
    pub async fn made_whole(&self) {
        while !self.is_trusted() {
            let pause = Duration::from_millis(self.config().election_timeout_ms);
            self.inner().step.sleep(pause).await;
        }
    }

    /// Requests the ends of all other voters' logs once, and allows this replica to vote if the result permits
    /// it. `goal` is the end of a leader's log, after a leader has sent one.
    async fn survey_voters(&self, goal: &mut Option<LogPosition>) {
        let inner = self.inner();
        let mut voters = convert::stored_membership(&inner.server.borrow().membership_config)
            .membership
            .voter_ids();
        voters.remove(&self.config().node);
        let asked =
            voters.iter().map(|voter| async { (*voter, inner.peers.log_end(*voter).await) });
        let answers = join_all(asked).await.into_iter();
        let answers: BTreeMap<NodeId, LogEnd> =
            answers.filter_map(|(voter, answer)| Some((voter, answer?))).collect();

        // A lost vote must be recovered before the log.
        if inner.lacks_vote.get() {
            *goal = None;
            return self.recover_vote(&answers).await;
        }

        // The goal is the end of the first current leader's log. It stays fixed, so that this replica can reach it.
        let local_end = self.log_end();
        let leader = answers.values().find(|end| end.leads && local_end.term <= end.term);
        *goal = goal.or(leader.and_then(|leader| leader.last_log));
        let is_enough = answers.len() == voters.len();
        let all = !voters.is_empty() && is_enough;

        // The log is complete if all voters have answered, none leads, and none has a longer log.
        let longest =
            all && answers.values().all(|end| !end.leads && end.last_log <= local_end.last_log);
        *inner.peers.heard.borrow_mut() = if longest {
            answers.iter().map(|(voter, end)| (*voter, end.incarnation)).collect()
        } else {
            BTreeMap::new()
        };

        // It is also complete once the entries up to the goal are applied.
        let has_all =
            goal.is_some_and(|goal| Some(goal.index) <= self.applied().map(|at| at.index));
        if !self.is_trusted() && (longest || has_all) {
            self.trust();
        }
    }
}

impl RaftGroup {
    /// Begins the recovery of a replica from an old disk. No earlier process may have had this `incarnation`. Does nothing
    /// for a leader or a sole voter, which have no source to recover from.
    pub fn distrust(&self, incarnation: Incarnation) {
        let inner = self.inner();
        let logged_members = inner.log.borrow().last_membership();
        let members =
            logged_members.unwrap_or_else(|| inner.machine.port().applied().membership.membership);
        if self.leads().is_some() || members.is_sole_voter(self.config().node) {
            return;
        }
        inner.peers.incarnation.set(incarnation.0);
        // It is too late for that if this process has followed a leader.
        let lacks_vote = inner.lacks_vote.get() || inner.gate.heard_until() == Mono::ZERO;
        inner.lacks_vote.set(lacks_vote);
        inner.gate.distrust();
        inner.log.distrust();
        self.switch_elections();
        inner.peers.stood.send_if_modified(|_| true);
    }

    /// Raises the vote to the highest term of the answers, if the remaining voters are no quorum.
    async fn recover_vote(&self, answers: &BTreeMap<NodeId, LogEnd>) {
        let members = self.members();
        let mut remaining = members.membership.voter_ids();
        remaining.retain(|voter| !answers.contains_key(voter));
        if members.membership.is_quorum(&remaining) {
            return;
        }
        let term = answers.values().map(|end| end.term).max().unwrap_or(0);
        if self.term() < term {
            self.abstain(term).await;
        }
        self.inner().lacks_vote.set(self.term() < term);
    }

    /// Disables elections on this node until it may take part in them. A candidate votes for itself, so the vote gate
    /// applies to it too.
    pub(super) fn guard_start(&self) {
        if self.may_stand() {
            return;
        }
        self.switch_elections();
        let weak = Rc::downgrade(&self.0);
        let step = self.0.step.clone();
        let until = self.0.gate.start_until().max(self.0.stands_from);
        let pause = self.config().heartbeat_ms;
        self.0.step.spawn_detached(async move {
            step.sleep_until(until).await;
            while weak.upgrade().is_some_and(|inner| inner.log.is_new()) {
                step.sleep(Duration::from_millis(pause)).await;
            }
            if let Some(group) = weak.upgrade().map(Self) {
                group.switch_elections();
            }
        });
    }

    /// Whether the state of this replica allows it to be a candidate.
    pub(super) fn may_stand(&self) -> bool {
        let has_waited = self.0.gate.start_until() <= self.0.step.now().mono;
        self.is_whole()
            && self.fork().is_none()
            && self.0.stands_from <= self.0.step.now().mono
            && has_waited
    }

    /// Allows this node to vote again, after it has recovered all entries that it may have acknowledged.
    fn trust(&self) {
        crate::mark!(TrustRestored, self.config().group);
        self.0.gate.trust();
        self.0.log.trust();
        self.switch_elections();
    }

    /// Whether this node's log holds all entries that the node may have acknowledged.
    pub fn is_trusted(&self) -> bool {
        self.0.gate.is_trusted()
    }

    /// Whether the log is trusted, and has reached the membership for which the replica was created.
    pub fn is_whole(&self) -> bool {
        self.is_trusted() && !self.0.log.is_new()
    }
}
