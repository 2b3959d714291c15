//! Detects a fork: a leader whose log lacks an entry that is committed in this replica.
//!
//! Raft excludes this, unless a voter has lost entries without notice, as after a start from an old disk. This replica may
//! then have the last copy of acknowledged writes. So it answers no further request, and its node stops.
//!
//! Terms never fall along a log. So two positions can contradict each other even if the entries between them are purged.
//! Both sides of a fork may use the same terms, though. So a replica that has been away also compares the content of an entry.

use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::future::join_all;

use super::group::{Inner, RaftGroup};
use super::message::{RaftReply, RaftRequest};
use crate::storage::log::LogPosition;
use shardforge_base::id::NodeId;

impl RaftGroup {
    /// Returns a peer and an entry that it lacks although it is committed here. `None` if there is no fork.
    pub fn fork(&self) -> Option<(NodeId, LogPosition)> {
        self.0.fork.get()
    }

    /// Records in the log how far it is committed, so that a fork is found after a restart too. Call it periodically.
    pub fn record_commit(&self) {
        if !self.is_sole_voter() {
            self.0.log.record_commit();
        }
    }

    /// Whether this request or an earlier one has shown a fork.
    pub(super) fn detect_fork(&self, from: NodeId, request: &RaftRequest) -> bool {
        if let Some(committed) = self.contradicted_commit(from, request) {
            self.set_fork(from, committed);
        }
        self.fork().is_some()
    }

    fn set_fork(&self, peer: NodeId, committed: LogPosition) {
        self.0.fork.set(Some((peer, committed)));
        self.switch_elections();
    }

    fn last_commit(&self) -> Option<LogPosition> {
        self.applied().max(self.0.log.borrow().committed()).max(self.0.log.recorded_commit())
    }

    /// Whether an entry of another log contradicts this log up to `committed`.
    fn differs(&self, at: LogPosition, committed: LogPosition) -> bool {
        let log = self.0.log.borrow();
        let is_comparable = at.index <= committed.index && log.holds(committed);
        let term = is_comparable.then(|| log.term_at(at.index)).flatten();
        term.map_or_else(|| exclude_each_other(at, committed), |term| term != at.term)
    }

    /// Returns the committed entry that is nearest to an index, with its checksum unless it is purged.
    pub(super) fn sample(&self, index: u64) -> Option<(LogPosition, Option<u32>)> {
        let committed = self.last_commit().filter(|at| self.0.log.borrow().holds(*at))?;
        let index = index.min(committed.index);
        match self.entries(index, index, 0).first() {
            Some(entry) => Some((entry.position, Some(crc32c::crc32c(&entry.payload)))),
            None => Some((self.0.log.borrow().purged()?, None)),
        }
    }

    /// Compares a committed entry with the other voters. Returns whether one of them has it, or there is none. The side of
    /// a fork that can still be a quorum continues.
    async fn compare_commit(&self, committed: LogPosition) -> bool {
        let peers = &self.0.peers;
        let members = self.members();
        let mut same_side = members.membership.voter_ids();
        let mut voters = same_side.clone();
        voters.remove(&peers.node);
        let ask = |voter: &NodeId| {
            peers.ask(
                *voter,
                peers.next_id(),
                RaftRequest::Sample(committed.index),
                peers.reply_timeout(*voter),
            )
        };
        let mut is_done = voters.is_empty();
        for (voter, reply) in voters.iter().zip(join_all(voters.iter().map(ask)).await) {
            let Ok(RaftReply::Sample(position, checksum)) = reply else { continue };
            let local = self.sample(position.index).filter(|(at, _)| *at == position);
            let checksums = checksum.zip(local.and_then(|(_, checksum)| checksum));
            if self.differs(position, committed)
                || checksums.is_some_and(|(theirs, ours)| theirs != ours)
            {
                same_side.remove(voter);
                if !members.membership.is_quorum(&same_side) {
                    self.set_fork(*voter, committed);
                }
            } else {
                is_done |= committed.index <= position.index;
            }
        }
        is_done
    }

    /// Returns the last committed entry if the sender is the newest leader and lacks it.
    fn contradicted_commit(&self, from: NodeId, request: &RaftRequest) -> Option<LogPosition> {
        let log = self.0.log.borrow();
        let committed = self.last_commit()?;
        let differs = |at: LogPosition| self.differs(at, committed);
        let (ballot, is_contradicted) = match request {
            RaftRequest::Append { ballot, previous, entries, .. } => {
                let mut positions =
                    previous.iter().copied().chain(entries.iter().map(|entry| entry.position));
                (ballot, positions.any(differs))
            }
            RaftRequest::SnapshotBegin { ballot, meta, term_starts } => {
                let begins_later = |start: LogPosition| {
                    committed.index < start.index && start.term <= committed.term
                };
                let is_contradicted = meta.last.is_some_and(differs)
                    || term_starts.iter().any(|start| differs(*start) || begins_later(*start));
                (ballot, is_contradicted)
            }
            _ => return None, // the others change no entry
        };
        // The entries of two leaders of one term have equal positions.
        let is_second_leader = log.vote().is_some_and(|vote| {
            vote.committed
                && vote.term == ballot.term
                && vote.node != ballot.node
                && vote.term == committed.term
        });
        let is_newest = self.0.log.written_term().max(committed.term) <= ballot.term;
        let is_leader = ballot.committed && ballot.node == from;
        (is_leader && is_newest && (is_contradicted || is_second_leader)).then_some(committed)
    }
}

/// Compares the last commit with the other voters after the start, and after each time without a leader. Ends with the group.
pub(super) async fn compare_commits(weak: Weak<Inner>) -> Option<()> {
    let group = || weak.upgrade().map(RaftGroup);
    let peers = Rc::clone(&group()?.0.peers);
    let mut stood = peers.stood.subscribe();
    let step = peers.step.clone();
    drop(peers);
    let pause = Duration::from_millis(group()?.config().heartbeat_ms);
    loop {
        let committed = group()?.last_commit();
        if let Some(committed) = committed {
            // The members are published only after the first step of the group.
            step.sleep(pause).await;
            while !group()?.compare_commit(committed).await {
                step.sleep(pause).await;
            }
        }
        stood.changed().await.ok()?;
    }
}

/// Whether no log can have both entries.
fn exclude_each_other(one: LogPosition, other: LogPosition) -> bool {
    (one.index <= other.index && other.term < one.term)
        || (other.index <= one.index && one.term < other.term)
}
