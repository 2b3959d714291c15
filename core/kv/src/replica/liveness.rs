//! Failure detector: the leader of the system shard finds nodes that send no heartbeats.
//!
//! Heartbeats are not replicated, only the decision that a node is dead. The decision concerns the node's present
//! incarnation: its locks are released. If the node sends heartbeats again, it counts as alive.

use std::collections::BTreeMap;

use crate::knob;
use crate::shard::topology::RECORDS_MAX;
use shardforge_base::id::{Incarnation, NodeId};
use shardforge_base::time::Mono;

#[derive(Clone, Copy, Debug)]
struct Heartbeat {
    incarnation: Incarnation,
    at: Mono,
    reported: bool,
}

/// The newest heartbeat of each node.
#[derive(Debug, Default)]
pub struct Liveness {
    heartbeats: BTreeMap<NodeId, Heartbeat>,
}

impl Liveness {
    /// Records a heartbeat.
    pub fn hear(&mut self, node: NodeId, incarnation: Incarnation, now: Mono) {
        if RECORDS_MAX <= self.heartbeats.len() && !self.heartbeats.contains_key(&node) {
            return;
        }
        let heartbeat = self.heartbeats.entry(node).or_insert(Heartbeat {
            incarnation,
            at: now,
            reported: false,
        });
        // A late heartbeat of an earlier incarnation is ignored.
        if heartbeat.incarnation <= incarnation {
            *heartbeat = Heartbeat { incarnation, at: now.max(heartbeat.at), reported: false };
        }
    }

    /// Starts to watch a node when this replica has become the leader. The silence counts from `last_heartbeat`, the
    /// last one that this replica has received, but from at most half of [`knob::node_silence_max`] ago. So the node has time to
    /// send one to the new leader.
    pub fn expect(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        last_heartbeat: Mono,
        now: Mono,
    ) {
        let grace_ns = u64::try_from(knob::node_silence_max().as_nanos() / 2).unwrap_or(u64::MAX);
        let at = last_heartbeat.max(Mono(now.0.saturating_sub(grace_ns)));
        if self.heartbeats.len() < RECORDS_MAX {
            self.heartbeats.entry(node).or_insert(Heartbeat { incarnation, at, reported: false });
        }
    }

    /// Returns the nodes that have become silent since the last call. `judge` names the calling node and is never
    /// returned: after a pause, it may run this before it processes its own heartbeats.
    pub fn judge(&mut self, now: Mono, judge: Option<NodeId>) -> Vec<(NodeId, Incarnation)> {
        let mut dead = Vec::new();
        for (node, heartbeat) in &mut self.heartbeats {
            if Some(*node) != judge
                && !heartbeat.reported
                && knob::node_silence_max() <= now.since(heartbeat.at)
            {
                heartbeat.reported = true;
                dead.push((*node, heartbeat.incarnation));
            }
        }
        dead
    }

    /// Whether a node was silent for too long. Returns `None` if this leader does not watch it yet.
    pub fn is_silent(&self, node: NodeId) -> Option<bool> {
        self.heartbeats.get(&node).map(|heartbeat| heartbeat.reported)
    }

    /// Returns the time of each node's last heartbeat.
    pub fn last_heard(&self) -> impl Iterator<Item = (NodeId, Mono)> {
        self.heartbeats.iter().map(|(node, heartbeat)| (*node, heartbeat.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_node_is_reported_once_for_each_incarnation() {
        let node = NodeId::machine(1);
        let second = 1_000_000_000;
        let mut liveness = Liveness::default();
        liveness.hear(node, Incarnation(2), Mono(0));
        assert!(liveness.judge(Mono(second - 1), None).is_empty());
        assert!(liveness.judge(Mono(second), Some(node)).is_empty(), "it reported itself");
        assert_eq!(liveness.judge(Mono(second), None), [(node, Incarnation(2))]);
        assert!(liveness.judge(Mono(2 * second), None).is_empty());
        liveness.hear(node, Incarnation(1), Mono(2 * second));
        assert!(
            liveness.judge(Mono(9 * second), None).is_empty(),
            "a heartbeat of an old incarnation counted"
        );
        liveness.hear(node, Incarnation(3), Mono(9 * second));
        assert_eq!(liveness.judge(Mono(10 * second), None), [(node, Incarnation(3))]);
    }

    #[test]
    fn a_watched_node_that_never_sent_a_heartbeat_is_reported() {
        let silent = NodeId::machine(1);
        let last_heartbeat = NodeId::machine(2);
        let mut liveness = Liveness::default();
        liveness.hear(last_heartbeat, Incarnation(9), Mono(5));
        liveness.expect(silent, Incarnation(4), Mono(10), Mono(10));
        liveness.expect(last_heartbeat, Incarnation(8), Mono(10), Mono(10));
        liveness.hear(last_heartbeat, Incarnation(9), Mono(1_000_000_000));
        assert_eq!(liveness.judge(Mono(1_000_000_010), None), [(silent, Incarnation(4))]);
    }

    #[test]
    fn silence_before_an_election_counts_at_most_for_half() {
        let stopped = NodeId::machine(1);
        let fresh = NodeId::machine(2);
        let ms = 1_000_000;
        let mut liveness = Liveness::default();
        liveness.expect(stopped, Incarnation(1), Mono(0), Mono(9_000 * ms));
        liveness.expect(fresh, Incarnation(1), Mono(8_900 * ms), Mono(9_000 * ms));
        assert!(liveness.judge(Mono(9_499 * ms), None).is_empty());
        assert_eq!(liveness.judge(Mono(9_500 * ms), None), [(stopped, Incarnation(1))]);
        assert!(liveness.judge(Mono(9_899 * ms), None).is_empty());
        assert_eq!(liveness.judge(Mono(9_900 * ms), None), [(fresh, Incarnation(1))]);
    }
}
