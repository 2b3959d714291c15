//! Checks Raft's invariants after every input that a node handles.
//!
//! They are election safety (for incarnations, not only for nodes), state machine safety, leader completeness,
//! monotonic votes and indexes, and the order of a replica's indexes. Log matching is checked in `durable`,
//! which has the bytes of the entries.
//!
//! # Source
//!
//! Ongaro, *Consensus: Bridging Theory and Practice*, 2014, figure 3.2.

use std::collections::BTreeMap;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::raft::{RaftStatus, Role};
use shardforge_core::storage::log::LogPosition;
use shardforge_io_sim::host::Host;

use crate::finding::{Checker, Reporter};

/// The history of one group.
#[derive(Debug, Default)]
struct Group {
    /// The node and the incarnation that led each term.
    leaders: BTreeMap<u64, (NodeId, u64)>,
    /// The term of every index that was committed on any node.
    committed: BTreeMap<u64, u64>,
    /// The term in which each index was committed. A leader also commits entries of earlier terms.
    commit_terms: BTreeMap<u64, u64>,
}

/// Checker of Raft's invariants.
#[derive(Debug, Default)]
pub struct RaftChecker {
    groups: BTreeMap<ShardId, Group>,
}

/// The current and the previous status of one replica.
struct Observation<'a> {
    reporter: &'a Reporter,
    shard: ShardId,
    node: NodeId,
    life: u64,
    old: Option<&'a (u64, RaftStatus)>,
    status: &'a RaftStatus,
}

/// Returns the index, or 0 if there is no position.
pub(super) fn index(at: Option<LogPosition>) -> u64 {
    at.map_or(0, |at| at.index)
}

impl RaftChecker {
    /// Checks one replica. Returns the index and term of each entry that is newly committed.
    pub fn check(
        &mut self,
        reporter: &Reporter,
        host: &Host,
        shard: ShardId,
        old: Option<&(u64, RaftStatus)>,
        status: &RaftStatus,
    ) -> Vec<(u64, u64)> {
        let group = self.groups.entry(shard).or_default();
        let observation =
            Observation { reporter, shard, node: host.member, life: host.life, old, status };
        observation.order();
        observation.monotonicity();
        group.election_safety(&observation);
        let term_at = |index| host.node.as_ref()?.term_at(shard, index);
        group.committed_agrees(&observation, term_at)
    }

    /// Returns the terms of all committed indexes of a group.
    pub fn committed(&self, shard: ShardId) -> Option<&BTreeMap<u64, u64>> {
        self.groups.get(&shard).map(|group| &group.committed)
    }
}

impl Observation<'_> {
    fn order(&self) {
        let Self { shard, node, status, .. } = self;
        let purged = index(status.purged);
        let applied = index(status.applied);
        let committed = index(status.committed);
        self.reporter.expect(purged <= applied, Checker::IndexOrder, || {
            format!("{node} has purged {shard} to {purged}, applied to {applied}")
        });
        // A group reports no commit index until its task has run. Its store has the entries of an earlier process.
        let is_opening = status.committed.is_none()
            && self
                .old
                .is_none_or(|(life, old)| *life != self.life || old.applied == status.applied);
        self.reporter.expect(is_opening || applied <= committed, Checker::IndexOrder, || {
            format!("{node} has applied {shard} to {applied}, committed is {committed}")
        });
    }

    fn monotonicity(&self) {
        let Some((life, old)) = self.old else { return };
        let Self { shard, node, status, .. } = self;
        if *life != self.life {
            return; // the durability checker covers restarts
        }
        let ballot = |status: &RaftStatus| status.vote.map(|vote| vote.term);
        self.reporter.expect(ballot(old) <= ballot(status), Checker::Monotonicity, || {
            format!("the vote of {node} in {shard} went from {:?} to {:?}", old.vote, status.vote)
        });
        self.reporter.expect(
            index(old.applied) <= index(status.applied),
            Checker::Monotonicity,
            || format!("{node} applied {shard} to {:?}, now {:?}", old.applied, status.applied),
        );
        let went_on = index(old.committed) <= index(status.committed);
        self.reporter.expect(went_on, Checker::Monotonicity, || {
            format!("{node} committed {shard} to {:?}, now {:?}", old.committed, status.committed)
        });
    }
}

impl Group {
    fn election_safety(&mut self, observation: &Observation<'_>) {
        let Observation { reporter, shard, node, life, status, .. } = observation;
        if status.role != Role::Leader {
            return;
        }
        let term = status.term;
        let (leader, first_life) = *self.leaders.entry(term).or_insert((*node, *life));
        reporter.expect((leader, first_life) == (*node, *life), Checker::ElectionSafety, || {
            format!(
                "{leader} (incarnation {first_life}) and {node} (incarnation {life}) both lead {shard} in \
                 term {term}"
            )
        });
        // The leader's log must reach beyond all entries that were committed in earlier terms.
        let last = index(status.last_log);
        let missing = self.commit_terms.range(last + 1..).find(|(_, of)| **of < term);
        reporter.expect(missing.is_none(), Checker::LeaderCompleteness, || {
            format!(
                "{node} leads {shard} in term {term} with a log to {last}, committed was {missing:?}"
            )
        });
    }

    fn committed_agrees(
        &mut self,
        observation: &Observation<'_>,
        term_at: impl Fn(u64) -> Option<u64>,
    ) -> Vec<(u64, u64)> {
        // Returns one more than the last committed index, because the first entry has index 0.
        let end = |status: &RaftStatus| {
            // While a snapshot is installed, the commit index can exceed the old log.
            let reached = status.committed.filter(|at| at.index <= index(status.last_log));
            let last = reached.max(status.applied);
            last.map_or(0, |at| at.index + 1)
        };
        // If neither the log's end nor the commit index has changed, no earlier entry has changed.
        let same = |old: &RaftStatus| {
            let now = observation.status;
            (old.last_log, old.committed, old.applied) == (now.last_log, now.committed, now.applied)
        };
        if observation.old.is_some_and(|(life, old)| *life == observation.life && same(old)) {
            return Vec::new();
        }
        // The purge of the log follows the installation of a snapshot. Until then the log may have entries of a lost term.
        let RaftStatus { applied, snapshot, role, .. } = *observation.status;
        let is_replaced = applied.is_some_and(|at| term_at(at.index) != Some(at.term));
        if is_replaced && applied == snapshot && role != Role::Leader {
            return Vec::new();
        }
        let from = observation.old.map_or(0, |(_, old)| end(old).saturating_sub(8));
        let mut news = Vec::new();
        for index in from..end(observation.status) {
            let Some(term) = term_at(index) else { continue };
            // The log of a child begins after an entry of its parent.
            let is_inherited = self.committed.keys().next().is_none_or(|first| index < *first);
            if observation.status.purged.is_some_and(|at| at.index == index) && is_inherited {
                continue;
            }
            let agreed = *self.committed.entry(index).or_insert_with(|| {
                news.push((index, term));
                let newest = observation.status.committed.max(observation.status.applied);
                self.commit_terms.insert(index, newest.map_or(term, |at| at.term));
                term
            });
            observation.reporter.expect(agreed == term, Checker::StateMachineSafety, || {
                let Observation { shard, node, .. } = observation;
                format!("{shard} index {index} was committed in term {agreed}, {node} has {term}")
            });
        }
        news
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use shardforge_core::raft::Ballot;

    use super::*;
    use crate::finding::Violation;

    const S: ShardId = ShardId(1);

    /// The state of a replica: machine, incarnation, status, and the terms of its log entries from index 1 on.
    struct Seen {
        machine: u32,
        life: u64,
        status: RaftStatus,
        log: Vec<u64>,
    }

    fn at(term: u64, index: u64) -> Option<LogPosition> {
        Some(LogPosition { term, index })
    }

    /// Returns a replica whose log has entries of these terms, with the first `committed` of them committed.
    fn seen(machine: u32, term: u64, role: Role, log: &[u64], committed: u64) -> Seen {
        let node = NodeId::machine(machine);
        let known = log.get(committed.saturating_sub(1) as usize).copied();
        let known = known.filter(|_| 0 < committed);
        let status = RaftStatus {
            term,
            role,
            vote: Some(Ballot { term, node, committed: role == Role::Leader }),
            last_log: log.last().and_then(|last| at(*last, log.len() as u64)),
            committed: known.and_then(|known| at(known, committed)),
            applied: known.and_then(|known| at(known, committed)),
            ..RaftStatus::default()
        };
        Seen { machine, life: 1, status, log: log.to_vec() }
    }

    fn verdict(observations: &[Seen]) -> Option<Checker> {
        let reporter = Reporter::default();
        let mut group = Group::default();
        let mut old = BTreeMap::new();
        let thrown = catch_unwind(AssertUnwindSafe(|| {
            for seen in observations {
                let observation = Observation {
                    reporter: &reporter,
                    shard: S,
                    node: NodeId::machine(seen.machine),
                    life: seen.life,
                    old: old.get(&seen.machine),
                    status: &seen.status,
                };
                observation.order();
                observation.monotonicity();
                group.election_safety(&observation);
                let log = &seen.log;
                group.committed_agrees(&observation, |index| {
                    log.get(usize::try_from(index.checked_sub(1)?).ok()?).copied()
                });
                old.insert(seen.machine, (seen.life, seen.status.clone()));
            }
        }));
        let thrown = thrown.err()?;
        Some(thrown.downcast_ref::<Violation>().expect("a violation").checker)
    }

    use Role::{Follower, Leader};

    #[test]
    fn broken_histories_are_flagged() {
        let two = [seen(1, 3, Leader, &[], 0), seen(2, 3, Leader, &[], 0)];
        assert_eq!(verdict(&two), Some(Checker::ElectionSafety), "two leaders of a term");
        let restarted = Seen { life: 2, ..seen(1, 3, Leader, &[], 0) };
        let restored = [seen(1, 3, Leader, &[], 0), restarted];
        assert_eq!(verdict(&restored), Some(Checker::ElectionSafety), "a leader restored itself");
        let lost = [seen(1, 1, Leader, &[1, 1], 2), seen(2, 2, Leader, &[1], 1)];
        assert_eq!(verdict(&lost), Some(Checker::LeaderCompleteness));
        let split = [seen(1, 1, Leader, &[1, 1], 2), seen(2, 2, Follower, &[1, 2], 2)];
        assert_eq!(verdict(&split), Some(Checker::StateMachineSafety));
        let mut eager = seen(1, 1, Follower, &[1, 1], 1);
        eager.status.applied = at(1, 2);
        assert_eq!(verdict(&[eager]), Some(Checker::IndexOrder), "applied before committed");
        let mut greedy = seen(1, 1, Follower, &[1, 1], 1);
        greedy.status.purged = at(1, 2);
        assert_eq!(verdict(&[greedy]), Some(Checker::IndexOrder), "purged before applied");
        let back = [seen(1, 1, Follower, &[1, 1], 2), seen(1, 1, Follower, &[1, 1], 1)];
        assert_eq!(verdict(&back), Some(Checker::Monotonicity), "committed went back");
        let older = [seen(1, 4, Follower, &[], 0), seen(1, 3, Follower, &[], 0)];
        assert_eq!(verdict(&older), Some(Checker::Monotonicity), "the vote went back");
    }

    #[test]
    fn tricky_good_histories_pass() {
        // A new leader overwrites entries that were never committed.
        let overwritten = [
            seen(1, 1, Leader, &[1, 1, 1], 1),
            seen(2, 2, Leader, &[1, 2], 2),
            seen(1, 2, Follower, &[1, 2], 2),
        ];
        assert_eq!(verdict(&overwritten), None);
        // A restarted node has a lower commit index, and leads again in a later term.
        let forgot = Seen { life: 2, ..seen(1, 3, Follower, &[1, 1], 0) };
        let again = Seen { life: 2, ..seen(1, 4, Leader, &[1, 1], 0) };
        assert_eq!(verdict(&[seen(1, 3, Leader, &[1, 1], 2), forgot, again]), None);
        // A deposed leader that has not received the new term lacks entries that its successor committed.
        let deposed = [
            seen(1, 1, Leader, &[1], 1),
            seen(2, 2, Leader, &[1, 2], 2),
            seen(1, 1, Leader, &[1, 1], 1),
        ];
        assert_eq!(verdict(&deposed), None);
        // A snapshot is installed over a log whose last entries were never committed.
        let behind = seen(2, 1, Follower, &[1, 1], 1);
        let mut installing = seen(2, 2, Follower, &[1, 1], 1);
        installing.status.committed = at(2, 4);
        let ahead = seen(1, 2, Leader, &[1, 2, 2, 2], 4);
        assert_eq!(verdict(&[ahead, behind, installing]), None);
        // The snapshot is installed, and the log is not purged yet.
        let mut installed = seen(2, 2, Follower, &[1, 1], 1);
        let RaftStatus { committed, applied, snapshot, .. } = &mut installed.status;
        (*committed, *applied, *snapshot) = (at(2, 4), at(2, 4), at(2, 4));
        assert_eq!(verdict(&[seen(1, 2, Leader, &[1, 2, 2, 2], 4), installed]), None);
        // Purged entries cannot be compared.
        let mut purged = seen(1, 2, Follower, &[], 0);
        purged.status.purged = at(1, 5);
        purged.status.applied = at(1, 5);
        purged.status.committed = at(1, 5);
        assert_eq!(verdict(&[purged]), None);
    }
}
