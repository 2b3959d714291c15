//! Decides whether the load of a leader explains its delays.
//!
//! A saturated leader waits as long as one with a starved processor, and its followers are fast in both cases. Only a
//! transfer shows the difference. If the successor is overloaded too, and serves about as much, it keeps its shards.

use std::time::Duration;

use crate::knob;
use crate::shard::balance::{NodeLoad, OVERLOAD};
use shardforge_base::time::Mono;

/// What a node has seen of the present overload of the cluster.
#[derive(Debug, Default)]
pub(super) struct Saturation {
    /// The most requests in a second that one node has got since a peer was a slow and overloaded leader.
    peak_requests_per_s: Option<u64>,
    /// The peak counts until this time. Each overloaded leader extends it.
    peak_until: Mono,
    /// The overload of this node is part of its measured delay until this time.
    overloaded_until: Mono,
    /// The result of the last update.
    explains_delay: bool,
}

fn is_overloaded_leader(load: &NodeLoad) -> bool {
    OVERLOAD < load.percent && 0 < load.requests_per_s
}

impl Saturation {
    /// Notes the load of this node, and that of each peer with its `was_slow`. The delay is measured over `window`.
    pub(super) fn update(
        &mut self,
        now: Mono,
        window: Duration,
        local: NodeLoad,
        peers: &[(NodeLoad, bool)],
    ) {
        // The peak belongs to one overload. The next one may have other statements, or other machines.
        self.peak_requests_per_s.take_if(|_| self.peak_until <= now);
        let loads = || peers.iter().map(|(load, _)| *load).chain([local]);
        if loads().any(|load| is_overloaded_leader(&load)) {
            self.peak_until = now + knob::slow_penalty();
        }
        if peers.iter().any(|(load, was_slow)| *was_slow && is_overloaded_leader(load)) {
            self.peak_requests_per_s.get_or_insert(0);
        }
        if let Some(peak) = &mut self.peak_requests_per_s {
            *peak = loads().map(|load| load.requests_per_s).fold(*peak, u64::max);
        }

        // A node that serves far less than the peak has a fault of its own.
        if is_overloaded_leader(&local) {
            self.overloaded_until = now + window;
        }
        let tolerated_peak = local.requests_per_s.saturating_mul(knob::slow_factor().into());
        self.explains_delay = now < self.overloaded_until
            && self.peak_requests_per_s.is_some_and(|peak| peak <= tolerated_peak);
    }

    /// Whether another node would probably be as slow under the load of this one.
    pub(super) fn explains_delay(&self) -> bool {
        self.explains_delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_secs(2);
    const FOLLOWER: NodeLoad = load(10, 0);
    const SATURATED: NodeLoad = load(100, 1_000);

    const fn load(percent: u64, requests_per_s: u64) -> NodeLoad {
        NodeLoad { percent, transactions_per_s: 0, requests_per_s }
    }

    /// Returns the answer at the end of each phase. A phase has its seconds, the local load, and the state of one peer.
    fn answers<const N: usize>(phases: [(u32, NodeLoad, (NodeLoad, bool)); N]) -> [bool; N] {
        let mut saturation = Saturation::default();
        let mut now = Mono::ZERO;
        phases.map(|(seconds, local, peer)| {
            for _ in 0..seconds {
                now = now + Duration::from_secs(1);
                saturation.update(now, WINDOW, local, &[peer]);
            }
            saturation.explains_delay()
        })
    }

    #[test]
    fn successor_of_a_saturated_leader_stays_while_the_overload_lasts() {
        let phases = [
            (5, FOLLOWER, (SATURATED, true)),
            (600, load(100, 500), (FOLLOWER, false)),
            (1, load(60, 500), (FOLLOWER, false)),
            (60, load(60, 500), (FOLLOWER, false)),
            (5, SATURATED, (FOLLOWER, false)),
        ];
        assert_eq!(answers(phases), [false, true, true, false, false]);
    }

    #[test]
    fn successor_that_serves_far_less_than_before_has_a_fault() {
        let phases = [
            (5, FOLLOWER, (load(100, 10), true)),
            (60, SATURATED, (FOLLOWER, false)),
            (1, load(100, 100), (FOLLOWER, false)),
        ];
        assert_eq!(answers(phases), [false, true, false]);
    }

    #[test]
    fn starved_follower_and_leader_with_a_slow_disk_show_no_saturation() {
        for peer in [load(100, 0), load(10, 1_000)] {
            assert_eq!(answers([(5, SATURATED, (peer, true))]), [false]);
        }
    }
}
