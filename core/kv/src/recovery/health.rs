//! Rates the free space and the speed of a node, and holds the ratings that its peers have sent.
//!
//! # Source
//!
//! Huang et al., *Gray Failure*, HotOS 2017: a node that answers heartbeats can still be too slow for its clients.

use std::collections::BTreeMap;
use std::time::Duration;

use super::delay::DelayEstimate;
use crate::knob;
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::{NodeId, ShardId};
use shardforge_base::time::Mono;

/// A store that has met a full disk continues only when this much is free: twice a write buffer of RocksDB.
pub const RESUME_BYTES: u64 = 64 << 20;
/// A disk with so many free bytes is not full, however large it is.
const AMPLE_BYTES: u64 = 8 << 30;
/// A node is slow if all but two of this many ticks had a long delay.
const TICKS: usize = 7;
/// So many ticks without a sync repeat the duration of the last one. A slow node starts few syncs, and would seem fast.
const REPEATED_TICKS: u32 = 3;
/// A node has the clients if it begins so many times the transactions of another one, and so many more in a second.
const RATE_FACTOR: u64 = 2;
const RATE_MARGIN: u64 = 20;

/// Limits for the used part of a disk, in percent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Watermarks {
    /// The node warns above this limit.
    pub low: u8,
    /// The node refuses new rows above this limit.
    pub full: u8,
}

/// The file system of the data directory, in bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DiskSpace {
    /// Used and available bytes together.
    pub total: u64,
    /// Available to the node, without its reserve.
    pub available: u64,
}

/// How full a disk is.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    Eq,
    PartialEq,
    Ord,
    PartialOrd,
    serde::Serialize,
    serde::Deserialize,
)]
pub enum SpaceLevel {
    /// Below the watermarks.
    #[default]
    Normal,
    /// Above the first watermark.
    Low,
    /// Above the second watermark.
    Full,
    /// Three quarters of the space above the second watermark are used too.
    Exhausted,
}

impl DiskSpace {
    /// The free bytes below which the disk is full, for a watermark in percent.
    pub fn needed(self, percent: u8) -> u64 {
        self.above(percent).clamp(RESUME_BYTES.min(self.total / 2), AMPLE_BYTES)
    }

    fn above(self, percent: u8) -> u64 {
        self.total / 100 * u64::from(100_u8.saturating_sub(percent))
    }

    /// Returns the level that the used space has reached.
    pub fn level(self, watermarks: Watermarks) -> SpaceLevel {
        let Watermarks { low, full } = watermarks;
        match self.available {
            free if free < self.needed(full) / 4 => SpaceLevel::Exhausted,
            free if free < self.needed(full) => SpaceLevel::Full,
            free if free < self.above(low).min(2 * AMPLE_BYTES) => SpaceLevel::Low,
            _ => SpaceLevel::Normal,
        }
    }
}

/// The state of one replica.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ReplicaHealth {
    /// The store needs a repair.
    pub is_damaged: bool,
    /// The log is complete, so the replica votes.
    pub is_trusted: bool,
    /// The store is being read for a checksum.
    pub is_scrubbing: bool,
    /// The id of the last scrub, and the checksum of the rows.
    pub checksum: Option<(u64, u64)>,
    /// The term in which the replica serves as the leader.
    pub led_term: Option<u64>,
    /// The size of the store in bytes, once it has been measured.
    pub bytes: Option<u64>,
    /// The requests that it has lately got in a second.
    pub requests_per_s: u32,
}

/// How well a node is placed for leading shards.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct Connection {
    /// The time in which a majority of each of its groups answers an append.
    pub quorum_round: Duration,
    /// The same without syncs, losses and stalls. Those of equal nodes differ by chance, and would move leaders again and again.
    pub quorum_distance: Duration,
    /// The number of running peers that it reaches only through a third node. One that it does not reach counts twice.
    pub cut_links: u32,
    /// The number of transactions that it begins in a second.
    pub transactions_per_s: u64,
    /// Whether the cluster has a home region, and the node is in another one.
    pub is_away: bool,
}

impl Connection {
    /// Whether this node begins far more transactions than another one. Background tasks begin some, too.
    pub fn has_the_clients_of(self, other: Self) -> bool {
        RATE_FACTOR * other.transactions_per_s + RATE_MARGIN < self.transactions_per_s
    }

    /// Whether another node should lead instead: it has fewer cut links, or is much nearer to a majority. A distant node with
    /// most clients is still the best leader for them, and so is one in the home region.
    pub fn is_worse_than(self, other: Self) -> bool {
        let is_distant = is_much_longer(self.quorum_distance, other.quorum_distance)
            && other.is_away <= self.is_away;
        other.cut_links < self.cut_links
            || other.cut_links == self.cut_links && is_distant && !self.has_the_clients_of(other)
    }
}

fn is_much_longer(delay: Duration, other: Duration) -> bool {
    knob::slow_delay_min().max(other.saturating_mul(knob::slow_factor())) <= delay
}

/// What a node sends to its peers with each heartbeat.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct HealthReport {
    /// How full its disk is.
    pub space: SpaceLevel,
    /// The expected wait for its log or its thread.
    pub delay: Duration,
    /// It has been slow or badly connected recently.
    pub was_slow: bool,
    /// Its replicas.
    pub replicas: BTreeMap<ShardId, ReplicaHealth>,
    /// The number of its sessions. `None` if it accepts no new client, or cannot serve one.
    pub sessions: Option<u32>,
    /// The share of the time in which its storage cell runs or waits for a processor, in percent.
    pub load_percent: u8,
    /// The revision of its topology.
    pub revision: u64,
    /// The newest cluster version that its program supports.
    pub version_max: ClusterVersion,
    /// Its distance from the others, and its load.
    pub connection: Connection,
    /// The expected round trip of each of its links that works in both directions.
    pub links: BTreeMap<NodeId, Duration>,
    /// The expected time until an append to its log is durable.
    pub sync_delay: Duration,
    /// The expected time of a read from a store.
    pub read_delay: Duration,
}

/// Measurements of this node, and the reports of the others.
#[derive(Debug, Default)]
pub struct HealthChecker {
    /// The last measurement of the disk.
    pub space: DiskSpace,
    /// The time until an append to the log is durable.
    pub sync_delay: DelayEstimate,
    /// The time of a read from a store.
    pub read_delay: DelayEstimate,
    /// The wait for the log or the thread. Peers get this upper estimate, so that equal nodes do not seem different by chance.
    pub stall_delay: DelayEstimate,
    /// The delay that any node must expect under the load of this one. It is zero if that is not known.
    pub saturated_delay: Duration,
    /// The distance and the load of this node.
    pub connection: Connection,
    /// The ticket whose sync is being timed, with the time of its append.
    timed: Option<(u64, Mono)>,
    syncs: (u32, Duration),
    /// The duration of the last sync, and the number of ticks since then.
    last_sync: (Duration, u32),
    delays: [Duration; TICKS],
    last_tick: Option<Mono>,
    stalled_ticks: u32,
    penalty_until: Mono,
    peers: BTreeMap<NodeId, (Mono, HealthReport)>,
}

impl HealthChecker {
    /// Notes an append to the log.
    pub fn appended(&mut self, now: Mono, ticket: u64) {
        self.timed.get_or_insert((ticket, now));
    }

    /// Notes that the log is durable up to a ticket.
    pub fn persisted(&mut self, now: Mono, ticket: u64) {
        self.stalled_ticks = 0;
        if let Some((_, began)) = self.timed.take_if(|(timed, _)| *timed <= ticket) {
            self.syncs = (self.syncs.0 + 1, self.syncs.1 + now.since(began));
            self.last_sync = (now.since(began), 0);
            self.sync_delay.record(now.since(began));
        }
    }

    /// Stores the report of a peer.
    pub fn reported(&mut self, now: Mono, from: NodeId, report: HealthReport) {
        self.peers.insert(from, (now, report));
    }

    /// Ends one period of measurements. A log that waits for free space is not stalled.
    pub fn tick(&mut self, now: Mono, space: SpaceLevel) {
        let late = self
            .last_tick
            .replace(now)
            .map_or(Duration::ZERO, |last| now.since(last + knob::health_every()));
        let waiting = self.timed.map_or(Duration::ZERO, |(_, began)| now.since(began));
        let (count, sum) = std::mem::take(&mut self.syncs);
        let (last, age) = self.last_sync;
        let repeated = if age <= REPEATED_TICKS { last } else { Duration::ZERO };
        self.last_sync.1 = age.saturating_add(1);
        self.delays.rotate_left(1);
        self.delays[TICKS - 1] = late.max(waiting).max(sum.checked_div(count).unwrap_or(repeated));
        self.stall_delay.record(self.delays[TICKS - 1]);
        self.stalled_ticks += u32::from(self.timed.is_some() && space < SpaceLevel::Full);
        self.peers.retain(|_, (at, _)| now.since(*at) < knob::health_report_ttl() + late);
        let is_better =
            |peer: &HealthReport| !peer.replicas.is_empty() && self.is_worse_connected_than(peer);
        if self.is_slow() || self.peers().any(|(_, peer)| is_better(peer)) {
            self.penalty_until = now + knob::slow_penalty();
        }
    }

    /// The time over which [`Self::delay`] is measured.
    pub fn delay_window() -> Duration {
        knob::health_every() * TICKS as u32
    }

    /// The delay that most of the recent periods have reached.
    pub fn delay(&self) -> Duration {
        let mut delays = self.delays;
        delays.sort_unstable();
        delays[2]
    }

    /// Whether a peer is much slower than this node. As a leader it would lose its term to faster followers.
    pub fn is_faster_than(&self, peer: &HealthReport) -> bool {
        let local_delay = self.stall_delay.frequent().max(self.sync_delay.expected());
        is_much_longer(peer.delay.max(peer.sync_delay), local_delay)
    }

    /// Whether this node is much slower than a peer would be under its load.
    pub fn is_slower_than(&self, peer: &HealthReport) -> bool {
        is_much_longer(self.delay(), peer.delay.max(self.saturated_delay))
    }

    /// Whether a peer would be better connected under the load of this node. A saturated node measures its own queue as a distance.
    pub fn is_worse_connected_than(&self, peer: &HealthReport) -> bool {
        let quorum_distance = peer.connection.quorum_distance.max(self.saturated_delay);
        self.connection.is_worse_than(Connection { quorum_distance, ..peer.connection })
    }

    /// Whether a peer with replicas is much faster.
    pub fn is_slow(&self) -> bool {
        self.peers().any(|(_, peer)| !peer.replicas.is_empty() && self.is_slower_than(peer))
    }

    /// Whether the node has been slow or badly connected recently.
    pub fn was_slow(&self, now: Mono) -> bool {
        now < self.penalty_until
    }

    /// Whether the disk has stopped working.
    pub fn is_stalled(&self) -> bool {
        knob::stall_ticks() <= self.stalled_ticks
    }

    /// The recent reports of other nodes.
    pub fn peers(&self) -> impl Iterator<Item = (NodeId, &HealthReport)> {
        self.peers.iter().map(|(id, (_, report))| (*id, report))
    }

    /// The report of another node, if it is recent.
    pub fn peer(&self, node: NodeId) -> Option<&HealthReport> {
        self.peers.get(&node).map(|(_, report)| report)
    }

    /// The other replicas of a shard that have reported recently.
    pub fn replicas(&self, shard: ShardId) -> impl Iterator<Item = (NodeId, ReplicaHealth)> {
        self.peers().filter_map(move |(id, report)| Some((id, *report.replicas.get(&shard)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watermarks_are_bounded_in_bytes() {
        let level = |total: u64, free: u64| {
            DiskSpace { total: total << 20, available: free << 20 }
                .level(Watermarks { low: 85, full: 92 })
        };
        let levels = [1_501, 1_499, 799, 199].map(|free| level(10_000, free));
        assert_eq!(
            levels,
            [SpaceLevel::Normal, SpaceLevel::Low, SpaceLevel::Full, SpaceLevel::Exhausted]
        );
        assert_eq!(level(1_000_000, 20_000), SpaceLevel::Normal);
        assert_eq!(level(200, 60), SpaceLevel::Full);
        assert_eq!(level(0, 0), SpaceLevel::Normal, "before the first measurement");
    }

    #[test]
    fn rare_slow_syncs_are_slowness_until_they_end() {
        let mut checker = HealthChecker::default();
        let peer = HealthReport::default();
        for tick in 1..=24_u32 {
            let now = Mono::ZERO + tick * knob::health_every();
            checker.tick(now, SpaceLevel::Normal);
            assert!(tick != 12 || checker.is_slower_than(&peer));
            if tick < 12 && tick.is_multiple_of(3) {
                checker.appended(now, tick.into());
                checker.persisted(now + Duration::from_millis(200), tick.into());
            }
        }
        assert!(!checker.is_slower_than(&peer));
    }

    #[test]
    fn queue_of_a_saturated_leader_is_no_distance() {
        let is_penalised = |saturated_ms| {
            let saturated_delay = Duration::from_millis(saturated_ms);
            let mut checker = HealthChecker { saturated_delay, ..Default::default() };
            checker.connection.quorum_distance = Duration::from_millis(100);
            let replicas = [(ShardId(1), ReplicaHealth::default())].into();
            let peer = HealthReport { replicas, ..Default::default() };
            checker.reported(Mono::ZERO, NodeId::default(), peer);
            checker.tick(Mono::ZERO, SpaceLevel::Normal);
            checker.was_slow(Mono::ZERO)
        };
        assert_eq!([0, 80].map(is_penalised), [true, false]);
    }

    #[test]
    fn one_pause_is_not_slowness_but_a_waiting_sync_is() {
        let mut checker = HealthChecker::default();
        let peer = HealthReport::default();
        let at = |tick: u32| Mono::ZERO + tick * knob::health_every();
        checker.appended(at(0), 1);
        checker.tick(at(0), SpaceLevel::Normal);
        checker.tick(at(1_000), SpaceLevel::Normal);
        assert!(!checker.is_slower_than(&peer) && !checker.is_stalled());
        (1_001..1_080).for_each(|tick| checker.tick(at(tick), SpaceLevel::Normal));
        assert!(checker.is_slower_than(&peer) && checker.is_stalled());
    }
}
