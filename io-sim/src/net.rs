//! The simulated network between nodes and to clients: latency, loss, duplication, reordering and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;

/// Probabilities of network faults, and the latency.
#[derive(Clone, Debug)]
pub struct NetworkFaults {
    /// Mean one-way latency in microseconds.
    pub latency_us: u64,
    /// Probability that a frame is lost.
    pub loss: f64,
    /// Probability that a frame is delivered a second time, after the first.
    pub duplication: f64,
    /// Probability that a frame takes a hundred times as long.
    pub tail: f64,
    /// Probability that a frame is delayed by seconds, longer than most timeouts of its sender.
    pub late: f64,
    /// Whether orders for replicas come again after later ones, and planned changes of the leader fail.
    pub disturbs_orders: bool,
}

impl Default for NetworkFaults {
    fn default() -> Self {
        Self {
            latency_us: 200,
            loss: 0.0,
            duplication: 0.0,
            tail: 0.0,
            late: 0.0,
            disturbs_orders: false,
        }
    }
}

/// Current network conditions and cut connections.
#[derive(Clone, Debug, Default)]
pub struct Net {
    /// Loss, duplication and latency.
    pub network_faults: NetworkFaults,
    cut: BTreeSet<(NodeId, NodeId)>,
    clients_cut: BTreeSet<NodeId>,
    /// A node that receives all frames later, and the delay.
    pub(crate) slow_receiver: Option<(NodeId, Duration)>,
    /// Encoded messages that the next frame from one node to another also carries, as if they had been delayed.
    pub delayed: BTreeMap<(NodeId, NodeId), Vec<Bytes>>,
    /// The number of frames that were sent, including lost ones.
    pub sent: u64,
    /// The number of frames that were lost.
    pub lost: u64,
    /// The number of frames that were rejected because they exceed the size limit.
    pub refused: u64,
}

impl Net {
    /// Sends a frame. Returns the delay of each delivery: none if the frame is lost, two if it is duplicated.
    pub fn send(&mut self, rng: &mut Rng, from: NodeId, to: NodeId) -> Vec<Duration> {
        self.sent += 1;
        if self.cut.contains(&(from, to)) || rng.chance(self.network_faults.loss) {
            self.lost += 1;
            return Vec::new();
        }
        let delay = self
            .slow_receiver
            .filter(|(node, _)| *node == to)
            .map_or(Duration::ZERO, |(_, delay)| delay);
        let mut arrivals = vec![self.latency(rng) + delay];
        if rng.chance(self.network_faults.duplication) {
            let late = if rng.chance(0.1) { rng.between(1, 20_000) } else { rng.between(1, 50) };
            arrivals.push(self.latency(rng) + Duration::from_millis(late));
        }
        arrivals
    }

    /// Returns an extra delay for a frame. It is usually zero, otherwise longer than most timeouts.
    pub fn lateness(&self, rng: &mut Rng) -> Duration {
        if self.network_faults.late == 0.0 || !rng.chance(self.network_faults.late) {
            return Duration::ZERO;
        }
        Duration::from_millis(rng.between(1_500, 20_000))
    }

    /// Draws one latency. It is spread around the mean, and with probability `tail` a hundred times longer.
    pub fn latency(&self, rng: &mut Rng) -> Duration {
        // Not exponential: results of `ln` differ between platforms. A sum of uniform numbers is exact and has
        // the same mean.
        let units = rng.below(1_000) + rng.below(1_000);
        let mut us = self.network_faults.latency_us * units / 1_000;
        if rng.chance(self.network_faults.tail) {
            us *= 100;
        }
        Duration::from_micros(us.max(1))
    }

    /// Cuts the connection in one direction.
    pub fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    /// Cuts the connections between `side` and all other nodes of `all`, in both directions.
    pub fn partition(&mut self, all: &[NodeId], side: &[NodeId]) {
        for a in all {
            for b in all {
                if side.contains(a) != side.contains(b) {
                    self.cut.insert((*a, *b));
                }
            }
        }
    }

    /// Restores the connection between two nodes.
    pub fn join(&mut self, a: NodeId, b: NodeId) {
        self.cut.remove(&(a, b));
        self.cut.remove(&(b, a));
    }

    /// Cuts the connections between clients and a node.
    pub fn cut_clients(&mut self, node: NodeId) {
        self.clients_cut.insert(node);
    }

    /// Returns whether clients can reach a node.
    pub fn clients_reach(&self, node: NodeId) -> bool {
        !self.clients_cut.contains(&node)
    }

    /// Restores all connections.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.slow_receiver = None;
        self.clients_cut.clear();
    }

    /// Whether a node cannot exchange frames with half of the others.
    pub(crate) fn is_cut_off(&self, node: NodeId, others: usize) -> bool {
        others < self.cut.iter().filter(|(from, to)| node == *from || node == *to).count()
    }
}
