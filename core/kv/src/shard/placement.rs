//! Placement: chooses the nodes of each shard's replicas. It is a pure function of the topology and the nodes' reports.
//!
//! The priorities are: restore the replication factor and empty leaving nodes, spread voters over regions and zones, level bytes.
//! Moves in progress count as done.
//!
//! # Invariants
//!
//! * A move for bytes lowers the variance of the nodes' loads and does not crowd a region or a zone. So moves end.
//! * A voter that is dead or leaving is only dropped for a replacement, or if there are more voters than the factor.
//!
//! # Source
//!
//! CockroachDB's allocator and the balance-region scheduler of TiKV's PD, which also compares the gap between two
//! nodes with the size of the shard.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::map::DATA_SHARDS_MAX;
use super::topology::{MoveReason, NodeState, Replicas, ShardRecord, Survival, Topology};
use crate::knob;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId};

/// Voters of the system shard in a cluster with at least so many nodes.
const SYSTEM_VOTERS: usize = 5;
/// The crowding of a voter away from home. It outweighs that of any number of voters in one zone.
const AWAY_CROWDING: usize = 16;
/// Added to the size of each shard, so that small shards are levelled by their number.
const SHARD_BYTES_MIN: u64 = 16 << 20;

/// The settings of placement.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Policy {
    /// The replicas of a node that has been silent for so long are replaced.
    pub dead_after: Duration,
    /// The loads of two nodes may differ by so many thousandths of the mean.
    pub threshold_per_mille: u64,
    /// Whether leaders move to the node that runs most transactions, and whether load moves and splits shards.
    pub leaders_follow_clients: bool,
    /// A shard with more bytes is split.
    pub shard_bytes_max: u64,
    /// No shard is split without a command if there are so many data shards.
    pub shards_max: usize,
    /// Two neighbours merge when they have been small and calm for so long. Zero turns this off.
    pub merge_after: Duration,
}

impl Default for Policy {
    fn default() -> Self {
        let dead_after = Duration::from_mins(5);
        Self {
            dead_after,
            threshold_per_mille: 100,
            leaders_follow_clients: false,
            shard_bytes_max: 1 << 30,
            shards_max: DATA_SHARDS_MAX as usize,
            merge_after: Duration::from_hours(1),
        }
    }
}

/// What the nodes have reported.
#[derive(Clone, Debug, Default)]
pub struct NodeReports {
    /// The time since the last message of each node. A missing node has only just become known.
    pub silence: BTreeMap<NodeId, Duration>,
    /// The nodes whose disk is full.
    pub full: BTreeSet<NodeId>,
    /// The size of each shard in bytes, if it is known.
    pub bytes: BTreeMap<ShardId, u64>,
    /// The nodes that accept new clients, each with the number of its sessions.
    pub sessions: BTreeMap<NodeId, u32>,
    /// The load of each node's storage cell, in percent.
    pub load_percents: BTreeMap<NodeId, u8>,
    /// The requests that the leader of each shard gets in a second.
    pub requests_per_s: BTreeMap<ShardId, u32>,
}

impl NodeReports {
    /// Whether a message of a node has arrived recently.
    pub fn is_live(&self, node: NodeId) -> bool {
        self.silence.get(&node).is_some_and(|silence| *silence < knob::live_silence_max())
    }

    fn is_silent(&self, node: NodeId, time: Duration) -> bool {
        self.silence
            .get(&node)
            .is_some_and(|silence| time.max(knob::live_silence_max()) <= *silence)
    }

    fn weight(&self, shard: ShardId) -> u64 {
        SHARD_BYTES_MIN.saturating_add(self.bytes.get(&shard).copied().unwrap_or(0))
    }
}

/// Begins the moves that are due, and advances the state of leaving nodes.
pub fn decide(topology: &mut Topology, reports: &NodeReports, policy: &Policy) {
    let shards: Vec<ShardId> = topology.shards.keys().copied().collect();
    let mut planner = Planner::new(topology, reports, policy);
    for shard in &shards {
        let to = planner.repaired(*shard);
        planner.begin(*shard, to, MoveReason::Members);
    }
    for shard in &shards {
        if let Some(to) = planner.spread(*shard) {
            planner.begin(*shard, to, MoveReason::Locality);
        }
    }
    // Each round begins a move, and the number of moves to each node is limited.
    while let Some((shard, to)) = planner.levelled() {
        planner.begin(shard, to, MoveReason::Bytes);
    }
    for node in topology.in_state(NodeState::Stopping).collect::<Vec<_>>() {
        if reports.is_silent(node, knob::live_silence_max()) {
            topology.set_state(node, NodeState::Removed);
        }
    }
    for node in topology.in_state(NodeState::Leaving).collect::<Vec<_>>() {
        if topology.shards_on(node).is_empty() {
            topology.set_state(node, NodeState::Stopping);
        }
    }
}

struct Planner<'a> {
    topology: &'a mut Topology,
    reports: &'a NodeReports,
    policy: &'a Policy,
    /// The nodes that can take a further replica.
    open: BTreeSet<NodeId>,
    /// The weight of the data shards that each node has or will have.
    loads: BTreeMap<NodeId, u64>,
    /// The number of replicas that each node is receiving.
    arrivals: BTreeMap<NodeId, usize>,
    /// The shards that must not move.
    pinned: BTreeSet<ShardId>,
}

impl<'a> Planner<'a> {
    fn new(topology: &'a mut Topology, reports: &'a NodeReports, policy: &'a Policy) -> Self {
        let is_open = |node: &NodeId| reports.is_live(*node) && !reports.full.contains(node);
        let open = topology.in_state(NodeState::Active).filter(is_open).collect();
        let shards: Vec<ShardId> = topology.shards.keys().copied().collect();
        let (loads, arrivals) = Default::default();
        let merging = topology.running_merge().into_iter().flat_map(|merge| merge.ids());
        let pinned = topology.running_splits().map(|split| split.parent).chain(merging).collect();
        let mut planner = Self { topology, reports, policy, open, loads, arrivals, pinned };
        shards.into_iter().for_each(|shard| planner.count(shard, true));
        planner
    }

    fn record(&self, shard: ShardId) -> &ShardRecord {
        &self.topology.shards[&shard]
    }

    /// Adds the target of a shard to the loads and arrivals, or takes it out.
    fn count(&mut self, shard: ShardId, is_added: bool) {
        if shard == SYSTEM_SHARD {
            return;
        }
        let record = &self.topology.shards[&shard];
        let weight = self.reports.weight(shard);
        // A shard without a majority cannot move, and must not keep others from moving.
        let can_move = record.has_majority(|node| self.reports.is_live(node));
        let settled = record.settled.all();
        for node in record.target().all() {
            let load = self.loads.entry(node).or_default();
            let arrivals = self.arrivals.entry(node).or_default();
            let arrives = usize::from(can_move && !settled.contains(&node));
            (*load, *arrivals) = match is_added {
                true => (load.saturating_add(weight), *arrivals + arrives),
                false => (load.saturating_sub(weight), *arrivals - arrives),
            };
        }
    }

    fn load(&self, node: NodeId) -> u64 {
        self.loads.get(&node).copied().unwrap_or(0)
    }

    fn is_busy(&self, node: NodeId) -> bool {
        self.arrivals.get(&node).is_some_and(|count| knob::move_arrivals_max() <= *count)
    }

    /// Begins a move, unless it changes nothing or has to wait for other moves.
    fn begin(&mut self, shard: ShardId, to: Replicas, reason: MoveReason) {
        let record = self.record(shard);
        if to == *record.target()
            || self.pinned.contains(&shard)
            || !record.has_majority(|node| self.reports.is_live(node))
        {
            return;
        }
        let added = &to.all() - &record.holders();
        if shard == SYSTEM_SHARD || !added.iter().any(|node| self.is_busy(*node)) {
            self.count(shard, false);
            self.topology.begin_move(shard, to, reason);
            self.count(shard, true);
        }
    }

    /// Whether a node that a shard has, or is about to get, should stay.
    fn stays(&self, record: &ShardRecord, node: NodeId) -> bool {
        let patience = match record.settled.voters.contains(&node) {
            true => self.policy.dead_after,
            false => self.policy.dead_after.min(knob::move_abandon_after()),
        };
        self.topology.state(node) == Some(NodeState::Active)
            && !self.reports.is_silent(node, patience)
    }

    fn survival(&self) -> Option<Survival> {
        self.topology.home.as_ref().map(|home| home.survival)
    }

    /// Returns how badly a node fits the other voters. From the worst: it shares a region, it is away from home, it shares a zone.
    /// A shared region does not count if all voters should be at home.
    fn crowding(&self, voters: &BTreeSet<NodeId>, node: NodeId) -> usize {
        let topology = &*self.topology;
        let zone = |node: NodeId| topology.nodes.get(&node).map(|record| &record.zone);
        let near = voters
            .iter()
            .copied()
            .filter(|other| *other != node && topology.region(*other) == topology.region(node));
        let in_zone = near.clone().filter(|other| zone(*other) == zone(node)).count();
        let in_region = if self.survival() == Some(Survival::Zone) { 0 } else { near.count() };
        (2 * in_region + usize::from(topology.is_away(node))) * AWAY_CROWDING + in_zone
    }

    /// Returns the number of voters that a shard should have, if it can have these.
    fn factor(&self, shard: ShardId, reachable: &BTreeSet<NodeId>) -> usize {
        let factor = self.topology.voter_count();
        let is_wanted = |node: &&NodeId| {
            self.survival() != Some(Survival::Zone) || !self.topology.is_away(**node)
        };
        let has_spare = SYSTEM_VOTERS <= reachable.iter().filter(is_wanted).count();
        if shard == SYSTEM_SHARD && 3 <= factor && has_spare {
            factor.max(SYSTEM_VOTERS)
        } else {
            factor
        }
    }

    /// Returns one node for each region without a voter, if the cluster has a home. Its replica serves the stale reads there.
    fn near_readers(&self, record: &ShardRecord, voters: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let staying = record.target().all().into_iter().filter(|node| self.stays(record, *node));
        let mut open = Vec::from_iter(self.open.iter().copied());
        open.sort_by_key(|node| self.load(*node));
        let mut served = BTreeSet::from_iter(voters.iter().map(|node| self.topology.region(*node)));
        let is_first =
            |node: &NodeId| self.survival().is_some() && served.insert(self.topology.region(*node));
        staying.chain(open).filter(is_first).collect()
    }

    /// Returns the replicas with which a shard has its number of voters on nodes that stay.
    fn repaired(&self, shard: ShardId) -> Replicas {
        let record = self.record(shard);
        let old = record.target();
        let holders = record.holders();
        let mut voters = old.voters.clone();
        voters.retain(|node| self.stays(record, *node));
        let mut spare = &self.open - &voters;

        // Compute the number of voters. The system shard gets more of them if there are enough nodes.
        let reachable = voters.len() + spare.len();
        let factor = self.factor(shard, &(&voters | &spare));
        // An even number of voters survives no more failures than one less.
        let odd = reachable.saturating_sub(1) | 1;
        let count = match factor <= reachable {
            true => factor,
            false => record.settled.voters.len().max(odd).min(factor),
        };

        // Add voters. Prefer an unused region or zone, then a node with a replica, then an idle node, then a low load.
        while voters.len() < count
            && let Some(best) = spare.iter().copied().min_by_key(|node| {
                let is_new = !holders.contains(node);
                let must_wait = is_new && self.is_busy(*node);
                (self.crowding(&voters, *node), is_new, must_wait, self.load(*node))
            })
        {
            voters.extend(spare.take(&best));
        }

        // If there are still too few, keep voters that should leave, live ones first.
        let mut going = Vec::from_iter(&record.settled.voters - &voters);
        going.sort_by_key(|node| !self.reports.is_live(*node));
        voters.extend(going.into_iter().take(count.saturating_sub(voters.len())));

        // Remove surplus voters: dead ones first, then crowded ones, then those with a high load.
        while count < voters.len()
            && let Some(worst) = voters.iter().copied().max_by_key(|node| {
                (!self.reports.is_live(*node), self.crowding(&voters, *node), self.load(*node))
            })
        {
            voters.remove(&worst);
        }

        // All active nodes replicate the system shard. Other shards have further learners only while they lack voters.
        let mut learners = BTreeSet::new();
        if shard == SYSTEM_SHARD {
            learners.extend(self.topology.in_state(NodeState::Active));
        } else if voters.len() < factor {
            let staying = old.learners.iter().copied().filter(|node| self.stays(record, *node));
            learners.extend(staying.chain(spare));
        } else {
            learners.extend(self.near_readers(record, &voters));
        }
        Replicas { learners: &learners - &voters, voters }
    }

    /// Whether a shard is settled and has only live voters, so that it may move without need.
    fn is_sound(&self, shard: ShardId) -> bool {
        let record = self.record(shard);
        record.moving.is_none()
            && !self.pinned.contains(&shard)
            && record.settled.voters.iter().all(|node| self.reports.is_live(*node))
    }

    /// Returns the replicas of a shard with one voter exchanged, and by how much this crowds its regions and zones.
    fn exchanged(&self, shard: ShardId, from: NodeId, to: NodeId) -> (Replicas, isize) {
        let mut replicas = self.record(shard).settled.clone();
        replicas.voters.remove(&from);
        let [before, after] = [from, to].map(|node| self.crowding(&replicas.voters, node));
        replicas.voters.insert(to);
        if replicas.learners.remove(&to) {
            replicas.learners.insert(from);
        }
        (replicas, after.cast_signed() - before.cast_signed())
    }

    /// Returns replicas that are spread over the regions and zones better, if there are any.
    fn spread(&self, shard: ShardId) -> Option<Replicas> {
        let voters = &self.record(shard).settled.voters;
        let crowding = |node: &NodeId| (self.crowding(voters, *node), self.load(*node));
        let from = voters.iter().copied().max_by_key(crowding).filter(|_| self.is_sound(shard))?;
        let others = voters - &BTreeSet::from([from]);
        let fit = |node: &NodeId| (self.crowding(&others, *node), self.load(*node));
        let to = self.open.difference(voters).copied().min_by_key(fit)?;
        let (replicas, change) = self.exchanged(shard, from, to);
        (change < 0).then_some(replicas)
    }

    /// Returns a move from a node with a high load to one with a low load, if their gap is too large.
    fn levelled(&self) -> Option<(ShardId, Replicas)> {
        let is_known = |(shard, record): (ShardId, &ShardRecord)| {
            self.reports.bytes.contains_key(&shard)
                || !record.has_majority(|node| self.reports.is_live(node))
        };
        if !self.topology.data_shards().all(is_known) {
            return None;
        }
        let active = self.topology.in_state(NodeState::Active);
        let mut nodes: Vec<NodeId> = active.filter(|node| self.reports.is_live(*node)).collect();
        nodes.sort_by_key(|node| self.load(*node));
        let total = nodes.iter().map(|node| self.load(*node)).fold(0, u64::saturating_add);
        let mean = total.checked_div(nodes.len() as u64)?;
        let tolerated = (mean / 1_000).saturating_mul(self.policy.threshold_per_mille);
        let takes = |node: &&NodeId| self.open.contains(node) && !self.is_busy(**node);
        nodes.iter().filter(takes).find_map(|to| {
            let gaps = nodes
                .iter()
                .rev()
                .map(|from| (*from, self.load(*from).saturating_sub(self.load(*to))));
            gaps.take_while(|(_, gap)| tolerated < *gap)
                .find_map(|(from, gap)| self.largest_move(from, *to, gap))
        })
    }

    /// Returns the move of the largest shard that narrows a gap. The margin keeps a shard from moving back when its
    /// size changes a little.
    fn largest_move(&self, from: NodeId, to: NodeId, gap: u64) -> Option<(ShardId, Replicas)> {
        let movable = self.topology.data_shards().filter(|(shard, ShardRecord { settled, .. })| {
            (self.reports.weight(*shard) / 2).saturating_mul(3) < gap
                && settled.voters.contains(&from)
                && !settled.voters.contains(&to)
                && !settled.learners.contains(&to)
                && self.is_sound(*shard)
                && self.exchanged(*shard, from, to).1 <= 0
        });
        let (shard, _) = movable.min_by_key(|(shard, _)| Reverse(self.reports.weight(*shard)))?;
        Some((shard, self.exchanged(shard, from, to).0))
    }
}

#[cfg(test)]
mod tests;
