//! Decides whether the load of a leader explains its delays.
//!
//! A saturated leader waits as long as one with a starved processor, and its followers are fast in both cases. Only a
//! transfer shows the difference. If the successor is overloaded too, and waits about as long, it keeps its shards.

use std::collections::BTreeSet;
use std::time::Duration;

use super::leaders::{local_load, peer_load};
use super::shared::Shared;
use shardforge_base::id::NodeId;
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::recovery::health::{HealthChecker, HealthReport};
use shardforge_kv::shard::balance::{NodeLoad, OVERLOAD};

/// What a node has seen of the present overload of the cluster.
#[derive(Debug, Default)]
pub(super) struct Saturation {
    /// The overload lasts until this time. Each overloaded leader extends it.
    until: Mono,
    /// The peers that were overloaded as leaders. One often reports that it is slow only after its transfer.
    leaders: BTreeSet<NodeId>,
    /// The longest delay that one of them had while it was slow and overloaded.
    delay: Duration,
    /// The overload of this node is part of its measured delay until this time.
    overloaded_until: Mono,
}

/// Sets the delay that the present load explains.
pub(super) fn measure(shared: &Shared) {
    let now = shared.step.now().mono;
    let local = local_load(shared);
    let mut health = shared.recovery.health.borrow_mut();
    let mut saturation = shared.leaders.saturation.borrow_mut();
    let delay = saturation.update(now, HealthChecker::delay_window(), local, health.peers());
    health.saturated_delay = delay;
}

fn is_overloaded_leader(load: NodeLoad) -> bool {
    OVERLOAD < load.percent && 0 < load.requests_per_s
}

impl Saturation {
    /// Notes the load of this node, which measures its delay over `window`, and the reports of its peers.
    /// Returns the delay that another node had under such a load. It is zero if this node is not overloaded.
    fn update<'a>(
        &mut self,
        now: Mono,
        window: Duration,
        local: NodeLoad,
        peers: impl Iterator<Item = (NodeId, &'a HealthReport)>,
    ) -> Duration {
        // The next overload may have other statements, or other machines.
        if self.until <= now {
            (self.leaders, self.delay) = Default::default();
        }
        let mut lasts = is_overloaded_leader(local);
        for (node, peer) in peers {
            let load = peer_load(peer);
            if is_overloaded_leader(load) {
                self.leaders.insert(node);
                lasts = true;
            }
            if peer.was_slow && OVERLOAD < load.percent && self.leaders.contains(&node) {
                self.delay = self.delay.max(peer.delay);
            }
        }
        if lasts {
            self.until = now + knob::slow_penalty();
        }
        if OVERLOAD < local.percent {
            self.overloaded_until = now + window;
        }
        if now < self.overloaded_until { self.delay } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_base::id::ShardId;
    use shardforge_kv::recovery::health::ReplicaHealth;

    fn report(load_percent: u8, leads: bool, was_slow: bool) -> HealthReport {
        let led_term = leads.then_some(1);
        let replica = ReplicaHealth { led_term, requests_per_s: 1_000, ..Default::default() };
        let replicas = [(ShardId(1), replica)].into();
        let delay = Duration::from_millis(80);
        HealthReport { load_percent, was_slow, delay, replicas, ..Default::default() }
    }

    /// Returns the milliseconds at the end of each phase. A phase has its seconds, and the states of this node and of a peer.
    fn delays<const N: usize>(phases: [(u32, HealthReport, HealthReport); N]) -> [u128; N] {
        let mut saturation = Saturation::default();
        let mut now = Mono::ZERO;
        phases.map(|(seconds, local, peer)| {
            let mut delay = Duration::ZERO;
            for _ in 0..seconds {
                now += Duration::from_secs(1);
                let peers = [(NodeId::default(), &peer)].into_iter();
                delay = saturation.update(now, Duration::from_secs(2), peer_load(&local), peers);
            }
            delay.as_millis()
        })
    }

    #[test]
    fn delay_of_a_saturated_leader_counts_while_the_overload_lasts() {
        let follower = || report(10, false, false);
        let leader = |percent| report(percent, true, false);
        let phases = [
            (5, follower(), leader(100)),
            (1, report(80, false, false), report(100, false, true)),
            (600, leader(100), follower()),
            (1, leader(60), follower()),
            (60, leader(60), follower()),
            (5, leader(100), follower()),
        ];
        assert_eq!(delays(phases), [0, 80, 80, 80, 0, 0]);
    }

    #[test]
    fn starved_follower_and_leader_with_a_slow_disk_show_no_saturation() {
        for peer in [report(100, false, true), report(10, true, true)] {
            assert_eq!(delays([(5, report(100, true, false), peer)]), [0]);
        }
    }
}
