//! Chooses the shards that a node should stop leading, by the load of the nodes. It is a pure function of their reports.
//!
//! A transaction is cheapest if one node leads all its shards. So the leaders gather at the *centre*, the leader of the system shard,
//! while that has time for them. An overloaded node gives shards to idle ones.
//!
//! # Invariants
//!
//! * A shard gathers only up to `GATHERED_LOAD_MAX`, and leaves only above [`OVERLOAD`]. So a steady load moves no shard back.
//! * Each move lowers the higher load of its two nodes, if the estimate of the shard's load is not too low.
//!
//! # Source
//!
//! CockroachDB's store rebalancer, which transfers leases by processor time.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId};

/// A node with a higher load gives shards away, in percent.
pub const OVERLOAD: u64 = 70;
/// The centre takes shards up to this load, in percent.
const GATHERED_LOAD_MAX: u64 = 50;
/// The target of a move must have less load than its source by one part in so many.
const GAIN_SHARE: u64 = 5;
/// A shard is worth a split if it causes more than one part in so many of its leader's load.
const DOMINANT_SHARE: u64 = 3;
/// Estimates are in so many parts of a percent, because a node may lead hundreds of shards.
const PARTS: u64 = 1_000;

/// What a node has reported.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeLoad {
    /// The share of the time in which its storage cell runs or waits for a processor, in percent.
    pub percent: u64,
    /// The transactions that it begins in a second.
    pub transactions_per_s: u64,
    /// The requests that it gets in a second for the shards that it leads.
    pub requests_per_s: u64,
}

/// A shard that the node leads.
#[derive(Clone, Debug)]
pub struct LedShard {
    /// The shard.
    pub shard: ShardId,
    /// The requests that it gets in a second.
    pub requests_per_s: u64,
    /// The other nodes that could lead it now.
    pub successors: Vec<NodeId>,
}

/// The loads of all nodes, as they will be after the moves that were chosen so far.
pub struct Balance<'a> {
    me: NodeId,
    nodes: &'a BTreeMap<NodeId, NodeLoad>,
    estimates: BTreeMap<NodeId, u64>,
    /// The shards with the estimates of their loads, the busiest first.
    shards: Vec<(u64, &'a LedShard)>,
}

impl<'a> Balance<'a> {
    /// Divides the load of `me` among its shards by their requests. Its sessions cause a part of it, so the estimates are rather high.
    pub fn new(me: NodeId, nodes: &'a BTreeMap<NodeId, NodeLoad>, shards: &'a [LedShard]) -> Self {
        let estimates =
            BTreeMap::from_iter(nodes.iter().map(|(id, load)| (*id, load.percent * PARTS)));
        let requests = shards.iter().map(|led| led.requests_per_s).sum::<u64>().max(1);
        let load = estimates.get(&me).copied().unwrap_or(0);
        let mut shards =
            Vec::from_iter(shards.iter().map(|led| (load * led.requests_per_s / requests, led)));
        shards.sort_by_key(|(shard_load, _)| Reverse(*shard_load));
        Self { me, nodes, estimates, shards }
    }

    fn estimate(&self, node: NodeId) -> u64 {
        self.estimates.get(&node).copied().unwrap_or(0)
    }

    fn transfer(&mut self, load: u64, to: NodeId) {
        self.estimates.insert(self.me, self.estimate(self.me).saturating_sub(load));
        self.estimates.insert(to, self.estimate(to) + load);
    }

    /// Whether a node begins most transactions. It spends more on a request to another node than on one of its own.
    fn has_most_clients(&self, node: NodeId) -> bool {
        let all: u64 = self.nodes.values().map(|load| load.transactions_per_s).sum();
        self.nodes.get(&node).is_some_and(|load| all < 2 * load.transactions_per_s)
    }

    /// Returns the shards that the centre should take. The system shard makes its next leader the centre, whatever its load.
    pub fn gathered(mut self, centre: NodeId) -> Vec<(ShardId, NodeId)> {
        let takes_all = self.has_most_clients(centre);
        let mut moves = Vec::new();
        for (load, led) in std::mem::take(&mut self.shards) {
            let fits = takes_all
                || led.shard == SYSTEM_SHARD
                || self.estimate(centre) + load <= GATHERED_LOAD_MAX * PARTS;
            if fits && led.successors.contains(&centre) {
                self.transfer(load, centre);
                moves.push((led.shard, centre));
            }
        }
        moves
    }

    /// Returns the shard that an overloaded node should split if it can give none away. Another node must have time for a child.
    pub fn too_busy(&self) -> Option<ShardId> {
        let node_load = self.estimate(self.me);
        let gap = node_load.saturating_sub(self.estimates.values().copied().min()?);
        let (load, led) = self.shards.iter().find(|(_, led)| led.shard != SYSTEM_SHARD)?;
        let helps = !self.has_most_clients(self.me) && node_load <= GAIN_SHARE * gap;
        (helps && node_load < DOMINANT_SHARE * load).then_some(led.shard)
    }

    /// Returns the load of a shard as its share of the difference to a node that gets fewer requests. That omits the load which
    /// both nodes have from their sessions and as followers.
    fn load_beside(&self, led: &LedShard, other: NodeId) -> Option<u64> {
        let [source, target] = [self.nodes.get(&self.me)?, self.nodes.get(&other)?];
        let load = source.percent.checked_sub(target.percent)? * PARTS;
        (load * led.requests_per_s)
            .checked_div(source.requests_per_s.checked_sub(target.requests_per_s)?)
    }

    /// Returns the shards that an overloaded node should give away, each with its next leader.
    pub fn spread(mut self) -> Vec<(ShardId, NodeId)> {
        let mut moves = Vec::new();
        if self.has_most_clients(self.me) {
            return moves;
        }
        for (load, led) in std::mem::take(&mut self.shards) {
            let Some(idlest) =
                led.successors.iter().copied().min_by_key(|node| self.estimate(*node))
            else {
                continue;
            };
            let gap = self.estimate(self.me).saturating_sub(self.estimate(idlest));
            let load = load.min(self.load_beside(led, idlest).unwrap_or(load));
            // The new gap is at most a third of the old one, so the shard does not return.
            if 0 < load && 3 * load <= 2 * gap && self.estimate(self.me) <= GAIN_SHARE * gap {
                self.transfer(load, idlest);
                moves.push((led.shard, idlest));
            }
        }
        moves
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(loads: [(u64, u64); 3]) -> BTreeMap<NodeId, NodeLoad> {
        let load = |(percent, transactions_per_s)| NodeLoad {
            percent,
            transactions_per_s,
            requests_per_s: 0,
        };
        (1..).map(NodeId::machine).zip(loads.map(load)).collect()
    }

    fn shards(count: u32, successors: &[u32]) -> Vec<LedShard> {
        let successors = Vec::from_iter(successors.iter().copied().map(NodeId::machine));
        let led = |id| LedShard {
            shard: ShardId(id),
            requests_per_s: 100,
            successors: successors.clone(),
        };
        (1..=count).map(led).collect()
    }

    fn targets(moves: Vec<(ShardId, NodeId)>) -> Vec<u32> {
        moves.into_iter().map(|(_, node)| node.machine_number()).collect()
    }

    #[test]
    fn an_overloaded_node_levels_the_load_unless_it_has_the_clients() {
        let spread = |loads, count| {
            targets(
                Balance::new(NodeId::machine(1), &nodes(loads), &shards(count, &[2, 3])).spread(),
            )
        };
        assert_eq!(spread([(100, 9), (30, 9), (40, 9)], 10), [2, 2, 3, 2]);
        assert_eq!(spread([(100, 9), (85, 9), (90, 9)], 20), [0; 0], "the gain is too small");
        assert_eq!(
            spread([(100, 9), (30, 9), (40, 9)], 1),
            [0; 0],
            "the target would be overloaded"
        );
        assert_eq!(spread([(100, 90), (30, 9), (40, 9)], 10), [0; 0]);
    }

    #[test]
    fn the_load_of_sessions_keeps_no_shard_from_a_node_that_leads_none() {
        let spread = |requests: [u64; 3]| {
            let mut nodes = nodes([(100, 9), (70, 9), (70, 9)]);
            nodes.values_mut().zip(requests).for_each(|(load, rate)| load.requests_per_s = rate);
            targets(Balance::new(NodeId::machine(1), &nodes, &shards(2, &[2, 3])).spread())
        };
        assert_eq!(spread([200, 0, 0]), [2]);
        assert_eq!(spread([200, 100, 100]), [0; 0], "the target would lead two");
    }

    #[test]
    fn a_shard_is_split_if_it_dominates_its_node_and_another_node_has_time() {
        let too_busy = |loads, count| {
            Balance::new(NodeId::machine(1), &nodes(loads), &shards(count, &[2, 3])).too_busy()
        };
        assert_eq!(too_busy([(100, 9), (30, 9), (95, 9)], 2), Some(ShardId(1)));
        assert_eq!(too_busy([(100, 9), (30, 9), (95, 9)], 4), None);
        assert_eq!(too_busy([(100, 9), (85, 9), (95, 9)], 1), None);
        assert_eq!(too_busy([(100, 90), (30, 9), (40, 9)], 1), None);
    }

    #[test]
    fn the_centre_gathers_up_to_half_of_its_time_unless_it_has_the_clients() {
        let gathered = |loads| {
            Balance::new(NodeId::machine(2), &nodes(loads), &shards(4, &[1, 3]))
                .gathered(NodeId::machine(1))
                .len()
        };
        assert_eq!(gathered([(0, 0), (0, 0), (0, 0)]), 4);
        assert_eq!(gathered([(25, 9), (40, 9), (40, 9)]), 2);
        assert_eq!(gathered([(60, 9), (40, 9), (40, 9)]), 0);
        assert_eq!(gathered([(99, 90), (40, 9), (40, 9)]), 4);
    }
}
