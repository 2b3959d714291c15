//! Runs the checkers that inspect a node after each input. They share one look at the node's status.

use std::collections::BTreeMap;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::raft::RaftStatus;
use shardforge_io_sim::host::Host;

use super::closed::ClosedChecker;
use super::durable::DurableChecker;
use super::handover::HandoverChecker;
use super::lease::LeaseChecker;
use super::purged::PurgeChecker;
use super::raft::RaftChecker;
use super::{busy, inheritance};
use crate::finding::{Checker, Reporter};

/// Closed timestamps rise without a change in Raft. So all replicas of a node are checked once in so many inputs.
const CLOSED_EVERY: u64 = 100;

/// The checkers that run after each input.
#[derive(Debug)]
pub struct Watch {
    reporter: Reporter,
    /// Size of the largest rows, or 0 if rows are small.
    row_bytes: usize,
    raft: RaftChecker,
    durable: DurableChecker,
    lease: LeaseChecker,
    purge: PurgeChecker,
    closed: ClosedChecker,
    handover: HandoverChecker,
    inputs: u64,
    /// The last incarnation and status of each replica.
    seen: BTreeMap<(ShardId, NodeId), (u64, RaftStatus)>,
}

impl Watch {
    /// Creates the checkers. `row_bytes` is the size of the largest rows, or 0 if rows are small.
    pub fn new(reporter: Reporter, row_bytes: usize) -> Self {
        Self {
            reporter,
            row_bytes,
            raft: RaftChecker::default(),
            durable: DurableChecker::default(),
            lease: LeaseChecker::default(),
            purge: PurgeChecker::default(),
            closed: ClosedChecker::default(),
            handover: HandoverChecker::default(),
            inputs: 0,
            seen: BTreeMap::new(),
        }
    }

    /// Checks a node after an input. Ends the run if there is a violation.
    pub fn look(&mut self, hosts: &BTreeMap<NodeId, Host>, id: NodeId) {
        let Some(host) = hosts.get(&id) else { return };
        let Some(node) = &host.node else { return };
        busy::check(&self.reporter, host, self.row_bytes);
        self.purge.check(&self.reporter, host);
        self.durable.journals(&self.reporter, host);
        self.durable.votes(&self.reporter, host);
        let seen = |shard| {
            let (life, status) = self.seen.get(&(shard, host.member))?;
            (*life == host.life).then_some(status)
        };

        // Check each replica whose status has changed, against its previous status.
        for (shard, status) in node.raft_changes(seen) {
            let mut old = self.seen.get(&(shard, host.member));
            if old.is_none() {
                inheritance::check(&self.reporter, host, shard, &status);
            }
            // The node has removed its replica and created another one.
            if let Some((_, old)) = old.take_if(|(_, old)| old.since != status.since) {
                let [before, after] = [old, &status].map(|status| (status.term, status.since));
                self.reporter.expect(before.0 <= after.0 && before.1 < after.1, Checker::Monotonicity, || {
                    format!("{id} had term and membership {before:?} in {shard}, its new replica {after:?}")
                });
            }
            // After a restart, or when the replica is trusted again, check what its log has kept.
            let committed = self.raft.committed(shard);
            match old.filter(|(life, _)| *life == host.life) {
                None => self.durable.restarted(&self.reporter, host, shard, &status, committed),
                Some((_, old)) if !old.trusted && status.trusted => {
                    self.durable.whole(&self.reporter, host, shard, &status, committed);
                }
                Some(_) => {}
            }
            if old.is_some_and(|(life, old)| *life == host.life && old.persisted < status.persisted)
            {
                DurableChecker::persisted(&self.reporter, host, shard, &status);
            }
            let news = self.raft.check(&self.reporter, host, shard, old, &status);
            // The leader may have begun the next change of the members in the same step.
            let members = [&status, old.map_or(&status, |(_, old)| old)];
            let members = members.map(|status| &status.membership.membership);
            for (index, term) in news {
                self.durable.committed(&self.reporter, hosts, shard, members, index, term);
            }
            self.lease.check(&self.reporter, hosts, id, shard, &status);
            if let Some(replica) = node.replica(shard) {
                self.closed.check(&self.reporter, node, &replica, status.term);
                self.handover.check(&self.reporter, id, &replica, status.term);
            }
            self.seen.insert((shard, host.member), (host.life, status));
        }

        // Check the closed timestamps of all replicas from time to time, even without a change.
        self.inputs += 1;
        if self.inputs.is_multiple_of(CLOSED_EVERY) {
            for (shard, status) in node.raft_status() {
                if let Some(replica) = node.replica(shard) {
                    self.closed.check(&self.reporter, node, &replica, status.term);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;
    use std::time::Duration;

    use shardforge_io_sim::trace::Trace;
    use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

    use super::*;

    /// `raft_changes` returns exactly the shards whose status has changed, after every input.
    #[test]
    fn no_change_is_missed() {
        let ids = [1, 2, 3].map(NodeId::machine);
        let crash = Fault::CrashLeader(ShardId(1), Duration::from_millis(300));
        let mut plan = FaultPlan::none();
        plan.events.push((Duration::from_secs(1), Fault::Compact(ids[0])));
        plan.events.push((Duration::from_secs(2), crash));
        plan.events.push((Duration::from_secs(4), Fault::Partition(vec![ids[2]])));
        // After a damaged disk only the `trusted` field of a status may change.
        plan.events.push((Duration::from_millis(4_500), Fault::Heal));
        for flip in 0..16 {
            let at = Duration::from_millis(5_000 + 800 * flip);
            plan.events.push((at, Fault::Flip(ids[1], Duration::from_millis(100))));
        }
        let mut world = World::new(1, &Cluster::of(3), &plan, Trace::default());
        let mut seen: BTreeMap<(NodeId, _, ShardId), RaftStatus> = BTreeMap::new();
        let changes = Rc::new(Cell::new(0));
        let distrusted = Rc::new(Cell::new(false));
        let counted = Rc::clone(&changes);
        let doubted = Rc::clone(&distrusted);
        world.observe(Box::new(move |hosts, id| {
            let Some(node) = hosts[&id].node.as_ref() else { return };
            // The count of changes begins again in each process.
            let life = hosts[&id].life;
            let reported = node.raft_changes(|shard| seen.get(&(id, life, shard)));
            let mut changed = node.raft_status();
            changed.retain(|(shard, status)| seen.get(&(id, life, *shard)) != Some(status));
            assert_eq!(reported, changed);
            counted.set(counted.get() + reported.len());
            doubted.set(doubted.get() || reported.iter().any(|(_, status)| !status.trusted));
            seen.extend(reported.into_iter().map(|(shard, status)| ((id, life, shard), status)));
        }));
        world.init();
        world.schedule(&plan);
        world.run_for(Duration::from_secs(20));
        assert!(distrusted.get(), "no flip hit an entry");
        assert!(100 < changes.get(), "too few changes for a meaningful test");
    }
}
