//! Checks the durability of committed entries and granted votes.
//!
//! It uses the durable bytes of the simulated disks (`io-sim/src/shadow.rs`) and not the nodes' own view. A
//! committed entry must be durable on a quorum of disks, and a granted vote on the voter's disk. A restarted
//! node must still have what was durable. Entries with the same term and index must be equal on all disks (log
//! matching).
//!
//! # Source
//!
//! Alagappan et al., *Protocol-Aware Recovery*, FAST 2018, describes the recovery errors that this finds.

use std::collections::{BTreeMap, BTreeSet};

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::raft::{Ballot, Membership, RaftStatus};
use shardforge_io_sim::host::Host;
use shardforge_io_sim::shadow::{Durable, Shadow};

use super::raft::index;
use crate::finding::{Checker, Reporter};

/// Checker of durability.
#[derive(Debug, Default)]
pub struct DurableChecker {
    /// The payload hash of every entry that was ever durable, by shard, term and index.
    contents: BTreeMap<(ShardId, u64, u64), u64>,
    /// The number of journal entries read from each host.
    read: BTreeMap<NodeId, usize>,
    /// Each node's incarnation, and how many of its granted votes were checked.
    grants: BTreeMap<NodeId, (u64, usize)>,
    /// The vote with which a replica started. It is durable, perhaps only in the separate vote file.
    began: BTreeMap<(NodeId, ShardId), Option<Ballot>>,
    /// The candidate of each node in each term, also with a replica that it has removed since.
    granted: BTreeMap<(NodeId, ShardId, u64), NodeId>,
}

impl DurableChecker {
    /// Checks the entries that became durable on a host since the last call.
    pub fn journals(&mut self, reporter: &Reporter, host: &Host) {
        let read = self.read.entry(host.id).or_default();
        let journal = host.disk.shadow().journal();
        let news = journal.get(*read..).unwrap_or_default();
        *read = journal.len();
        for entry in news {
            self.matching(reporter, host.id, entry);
        }
    }

    fn matching(&mut self, reporter: &Reporter, id: NodeId, entry: &Durable) {
        let Durable { shard, index, term, hash } = *entry;
        let known = *self.contents.entry((shard, term, index)).or_insert(hash);
        reporter.expect(known == hash, Checker::LogMatching, || {
            format!("{id} made {shard} {term}.{index} durable with other bytes than another node")
        });
    }

    /// Checks the votes that a node granted since the last call.
    pub fn votes(&mut self, reporter: &Reporter, host: &Host) {
        let (life, looked) = self.grants.entry(host.id).or_insert((host.life, 0));
        if *life != host.life {
            (*life, *looked) = (host.life, 0);
        }
        let news = host.granted.get(*looked..).unwrap_or_default();
        *looked = host.granted.len();
        for (shard, ballot) in news {
            // A vote for no node replaces one that an old disk lacks. The reply to a pre-vote contains it.
            let is_replacement = host.old_disk_life.is_some() && ballot.node == NodeId::default();
            // A node that has voted for a loser follows the winner of the same term.
            if !ballot.committed && !is_replacement {
                let first =
                    *self.granted.entry((host.member, *shard, ballot.term)).or_insert(ballot.node);
                reporter.expect(first == ballot.node, Checker::Monotonicity, || {
                    format!(
                        "{} voted for {first} and then granted {ballot} in {shard}",
                        host.member
                    )
                });
            }
            let began = self.began.get(&(host.id, *shard)).copied().flatten();
            let right = vote_is_durable(host.disk.shadow().vote(*shard), began, *ballot);
            reporter.expect(right, Checker::DurableVote, || {
                let durable = host.disk.shadow().vote(*shard);
                format!("{} granted {ballot} in {shard}, durable is {durable:?}", host.id)
            });
        }
    }

    /// Checks a replica that has just restarted.
    pub fn restarted(
        &mut self,
        reporter: &Reporter,
        host: &Host,
        shard: ShardId,
        status: &RaftStatus,
        committed: Option<&BTreeMap<u64, u64>>,
    ) {
        self.began.insert((host.id, shard), status.vote);
        // A replica that may lack entries does not vote until it has them again.
        if !status.trusted {
            return;
        }
        let shadow = host.disk.shadow();
        let is_alone = status.membership.membership.voter_ids().len() <= 1;
        reporter.expect(is_alone || !shadow.has_lost_entries(shard), Checker::Recovery, || {
            format!("{} votes in {shard}, and its recovery has removed durable entries", host.id)
        });
        let vote = shadow.vote(shard);
        let found = status.vote.map(|vote| vote.term);
        reporter.expect(vote.map(|vote| vote.term) <= found, Checker::Recovery, || {
            format!("{} restarts {shard} with vote {found:?}, durable was {vote:?}", host.id)
        });
        self.whole(reporter, host, shard, status, committed);
    }

    /// Checks that a replica has all committed entries that were durable on its disk. Call it for a replica
    /// that may vote: after a restart, or after it has recovered from a damaged disk.
    pub fn whole(
        &self,
        reporter: &Reporter,
        host: &Host,
        shard: ShardId,
        status: &RaftStatus,
        committed: Option<&BTreeMap<u64, u64>>,
    ) {
        let shadow = host.disk.shadow();
        let Some(node) = &host.node else { return };
        let have = |at: u64| {
            at <= index(status.purged).max(index(status.snapshot))
                || at <= index(status.applied)
                || node.term_at(shard, at).is_some()
        };
        let lost = committed.and_then(|committed| lost_entry(shadow, shard, committed, have));
        reporter.expect(lost.is_none(), Checker::Recovery, || {
            format!(
                "{} votes in {shard} without {lost:?}, which is committed and was durable here; its \
                 log ends at {:?}",
                host.id, status.last_log
            )
        });
    }

    /// Checks the entry that a replica has just begun to count as durable on its own disk.
    pub fn persisted(reporter: &Reporter, host: &Host, shard: ShardId, status: &RaftStatus) {
        let Some(at) = status.persisted.filter(|at| index(status.purged) < at.index) else {
            return;
        };
        reporter.expect(
            host.disk.shadow().holds(shard, at.index, at.term),
            Checker::DurableCommit,
            || format!("{} counts {shard} {at} as durable, and its disk lacks it", host.id),
        );
    }

    /// Checks an entry when the first node reports it as committed.
    pub fn committed(
        &self,
        reporter: &Reporter,
        hosts: &BTreeMap<NodeId, Host>,
        shard: ShardId,
        members: [&Membership; 2],
        index: u64,
        term: u64,
    ) {
        let logs = hosts.values().flat_map(|host| {
            let destroyed = host.destroyed.iter().map(|(node, shadow)| (*node, shadow));
            destroyed.chain([(host.member, host.disk.shadow())])
        });
        let holders = logs.filter(|(_, shadow)| shadow.has_held(shard, index, term));
        let holders: BTreeSet<NodeId> = holders.map(|(node, _)| node).collect();
        let is_durable = members.iter().any(|members| members.is_quorum(&holders));
        reporter.expect(is_durable, Checker::DurableCommit, || {
            format!("{shard} {term}.{index} is called committed, only {holders:?} hold it")
        });
    }
}

/// Returns whether a granted vote would survive a crash, either in the synced log or as the vote with which the
/// incarnation started.
fn vote_is_durable(durable: Option<Ballot>, began: Option<Ballot>, granted: Ballot) -> bool {
    let covers = |vote: Ballot| {
        // A node that follows the winner of a term grants no other vote in it.
        let is_decided = vote.committed && !granted.committed;
        granted.term < vote.term
            || (granted.term == vote.term && (granted.node == vote.node || is_decided))
    };
    durable.is_some_and(covers) || began.is_some_and(covers)
}

/// Returns a committed entry that is durable on the disk and missing in the restarted node.
fn lost_entry(
    shadow: &Shadow,
    shard: ShardId,
    committed: &BTreeMap<u64, u64>,
    have: impl Fn(u64) -> bool,
) -> Option<(u64, u64)> {
    let mut durable = committed.iter().filter(|(at, term)| shadow.holds(shard, **at, **term));
    durable.find(|(at, _)| !have(**at)).map(|(at, term)| (*term, *at))
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;
    use crate::finding::Violation;

    const S: ShardId = ShardId(1);

    fn ballot(term: u64, machine: u32) -> Ballot {
        Ballot { term, node: NodeId::machine(machine), committed: false }
    }

    fn entry(index: u64, term: u64, hash: u64) -> Durable {
        Durable { shard: S, index, term, hash }
    }

    fn matches(entries: &[Durable]) -> bool {
        let mut checker = DurableChecker::default();
        let reporter = Reporter::default();
        let all =
            || entries.iter().for_each(|e| checker.matching(&reporter, NodeId::machine(1), e));
        match catch_unwind(AssertUnwindSafe(all)) {
            Ok(()) => true,
            Err(thrown) => {
                let violation = thrown.downcast_ref::<Violation>().expect("a violation");
                assert_eq!(violation.checker, Checker::LogMatching);
                false
            }
        }
    }

    #[test]
    fn votes_that_would_not_survive_are_flagged() {
        assert!(!vote_is_durable(None, None, ballot(1, 1)), "nothing is durable");
        assert!(!vote_is_durable(Some(ballot(1, 1)), None, ballot(2, 1)), "an older vote is");
        assert!(!vote_is_durable(Some(ballot(2, 3)), None, ballot(2, 1)), "another's vote is");
        assert!(
            !vote_is_durable(None, Some(ballot(1, 1)), ballot(2, 1)),
            "the vote at the start is older"
        );
    }

    #[test]
    fn votes_that_survive_pass() {
        assert!(vote_is_durable(Some(ballot(2, 1)), None, ballot(2, 1)));
        assert!(vote_is_durable(Some(ballot(3, 2)), None, ballot(2, 1)), "a newer one covers it");
        let winner = Ballot { committed: true, ..ballot(2, 3) };
        assert!(vote_is_durable(Some(winner), None, ballot(2, 1)), "seed 48000025");
        assert!(vote_is_durable(None, Some(ballot(2, 1)), ballot(2, 1)), "granted again");
    }

    #[test]
    fn entries_of_the_same_term_and_index_must_be_equal() {
        assert!(!matches(&[entry(1, 1, 7), entry(1, 1, 8)]));
        assert!(!matches(&[entry(1, 1, 7), entry(2, 1, 7), entry(2, 1, 9)]));
        assert!(!matches(&[entry(5, 2, 7), entry(5, 3, 8), entry(5, 2, 8)]));
        assert!(matches(&[entry(1, 1, 7), entry(1, 1, 7)]), "written again");
        assert!(matches(&[entry(1, 1, 7), entry(1, 2, 8)]), "overwritten by a later term");
        let other = Durable { shard: ShardId(2), ..entry(1, 1, 8) };
        assert!(matches(&[entry(1, 1, 7), other]), "another group");
    }

    #[test]
    fn a_restart_that_lost_a_committed_entry_is_flagged() {
        let shadow = Shadow::of(&[entry(1, 1, 0), entry(2, 1, 0), entry(3, 2, 0)]);
        let committed = BTreeMap::from([(1, 1), (2, 1)]);
        let lost = |have: fn(u64) -> bool| lost_entry(&shadow, S, &committed, have);
        assert_eq!(lost(|at| at <= 1), Some((1, 2)), "the last one");
        assert_eq!(lost(|at| at != 1), Some((1, 1)), "one in the middle");
        assert_eq!(lost(|_| false), Some((1, 1)), "all");
        assert_eq!(lost(|at| at <= 2), None, "what was never committed may go");
        assert_eq!(lost(|_| true), None);
        let elsewhere = BTreeMap::from([(9, 2)]);
        assert_eq!(
            lost_entry(&shadow, S, &elsewhere, |_| false),
            None,
            "it was never durable here"
        );
    }
}
