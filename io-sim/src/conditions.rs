//! Lasting conditions of links and machines: distance, narrow links, loss, cuts, slow disks and slow processors.
//!
//! A fault ends, and progress is checked afterwards. A condition stays, and the cluster must make progress under it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;

use crate::world::{Event, World};

/// A throttled process gets its processor time once in this period, as in a control group of Linux.
const THROTTLE_PERIOD: Duration = Duration::from_millis(100);
/// TCP repeats a lost packet after a round trip and this time.
const RETRANSMISSION_MIN: Duration = Duration::from_millis(200);
/// A link drops a frame that would wait longer for its turn.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(10);
/// The size of the frame whose time on a narrow link counts for a round.
const USUAL_FRAME_BYTES: usize = 16 << 10;

/// One direction of the link between two nodes. It is a reliable stream: a lost packet delays its frame and all later ones.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkCondition {
    /// Half of the round trip.
    pub one_way: Duration,
    /// The time for sending one kibibyte.
    pub per_kib: Duration,
    /// The probability that a transmission is lost.
    pub loss: f64,
    /// Whether no frame arrives.
    pub is_cut: bool,
}

/// What a machine adds to the usual times.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MachineCondition {
    /// The time of a sync of the log, and of a flush.
    pub sync: Duration,
    /// The time of a read from a store.
    pub read: Duration,
    /// How many times slower than the fastest machine it computes. 0 keeps its speed.
    pub slowness: u64,
    /// For how long the process stands still in each period of 100 ms.
    pub throttled: Duration,
}

/// The conditions of a cluster. A link or machine without an entry is fast.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Conditions {
    /// The links by sender and receiver.
    pub links: BTreeMap<(NodeId, NodeId), LinkCondition>,
    /// The machines.
    pub machines: BTreeMap<NodeId, MachineCondition>,
}

/// The frames that a link is sending.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LinkQueue {
    /// When the last one has left the sender.
    sent_at: Mono,
    /// When the last one arrives.
    arrives_at: Mono,
}

impl LinkCondition {
    fn sending_time(&self, bytes: usize) -> Duration {
        self.per_kib * u32::try_from(bytes).unwrap_or(u32::MAX) / 1_024
    }
}

impl Conditions {
    /// Draws conditions under which a majority is connected in both directions. At most one node has no such link at all.
    pub fn draw(seed: u64, nodes: &[NodeId]) -> Self {
        let rng = &mut Rng::stream(seed, "lasting conditions");
        let mut conditions = Self::uniform(nodes, LinkCondition::default(), Default::default());
        conditions.draw_links(rng);
        conditions.draw_machines(rng);
        if rng.chance(0.4) {
            conditions.draw_cuts(rng, nodes);
        }
        conditions
    }

    /// Returns equal conditions for all links and for all machines.
    pub fn uniform(nodes: &[NodeId], link: LinkCondition, machine: MachineCondition) -> Self {
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
        Self {
            links: pairs.filter(|(from, to)| from != to).map(|pair| (pair, link)).collect(),
            machines: nodes.iter().map(|node| (*node, machine)).collect(),
        }
    }

    fn draw_links(&mut self, rng: &mut Rng) {
        let round_trip_ms = one_of(rng, &[0, 0, 0, 20, 60, 150, 300, 300]);
        let per_kib = Duration::from_micros(one_of(rng, &[0, 0, 0, 80, 800, 4_000]));
        let loss = one_of(rng, &[0.0, 0.0, 0.0, 0.01, 0.03]);
        let nodes = Vec::from_iter(self.machines.keys().copied());
        let only_node = rng.chance(0.3).then(|| one_of(rng, &nodes));
        let are_equal = rng.chance(0.5);
        let pairs = Vec::from_iter(self.links.keys().copied().filter(|(from, to)| from < to));
        for (from, to) in pairs {
            if only_node.is_none_or(|node| node == from || node == to) {
                let round_trip_ms =
                    if are_equal { round_trip_ms } else { rng.between(0, round_trip_ms) };
                let one_way = Duration::from_micros(round_trip_ms * 500);
                let link = LinkCondition { one_way, per_kib, loss, is_cut: false };
                self.links.extend([((from, to), link), ((to, from), link)]);
            }
        }
    }

    fn draw_machines(&mut self, rng: &mut Rng) {
        let disk_time = |rng: &mut Rng| {
            Duration::from_micros(one_of(rng, &[0, 0, 0, 50, 1_000, 10_000, 100_000, 500_000]))
        };
        let draw = |rng: &mut Rng| MachineCondition {
            sync: disk_time(rng),
            read: disk_time(rng),
            slowness: one_of(rng, &[0, 0, 0, 0, 20]),
            throttled: Duration::from_millis(one_of(rng, &[0, 0, 0, 0, 50, 90])),
        };
        let common = rng.chance(0.5).then(|| draw(rng));
        for machine in self.machines.values_mut() {
            *machine = common.unwrap_or_else(|| draw(rng));
        }
    }

    /// Cuts links of the nodes outside a majority.
    fn draw_cuts(&mut self, rng: &mut Rng, nodes: &[NodeId]) {
        let mut nodes = nodes.to_vec();
        rng.shuffle(&mut nodes);
        let (majority, minority) = nodes.split_at(nodes.len() / 2 + 1);
        for (at, node) in minority.iter().enumerate() {
            let kept = (0 < at || rng.chance(0.7)).then(|| one_of(rng, majority));
            for other in nodes.iter().filter(|other| *other != node && Some(**other) != kept) {
                if kept.is_none() || rng.chance(0.7) {
                    let [outward, inward] = [(*node, *other), (*other, *node)];
                    for direction in one_of(rng, &[[outward; 2], [inward; 2], [outward, inward]]) {
                        self.links.entry(direction).or_default().is_cut = true;
                    }
                }
            }
        }
    }

    /// Returns the same conditions without the cuts.
    pub fn uncut(&self) -> Self {
        let mut uncut = self.clone();
        uncut.links.values_mut().for_each(|link| link.is_cut = false);
        uncut
    }

    /// Whether a node has a link that works in both directions.
    pub fn is_connected(&self, node: NodeId) -> bool {
        let mut others = self.machines.keys().filter(|other| **other != node);
        self.machines.len() <= 1 || others.any(|other| self.are_linked(node, *other))
    }

    /// Whether each two nodes reach each other, directly or through a third one.
    pub fn has_all_routes(&self) -> bool {
        // A node counts as linked with itself.
        self.links.keys().all(|(from, to)| {
            let mut relays = self.machines.keys();
            relays.any(|relay| self.are_linked(*from, *relay) && self.are_linked(*relay, *to))
        })
    }

    fn are_linked(&self, node: NodeId, other: NodeId) -> bool {
        let works = |direction| self.links.get(&direction).is_none_or(|link| !link.is_cut);
        works((node, other)) && works((other, node))
    }

    /// Returns the time of the slowest round: a round trip, a wait for a sync and the sync, a read, and two stops of a
    /// process. With a cut link the round trip counts twice, because it passes a third node. All bounds are multiples of it.
    pub fn slowest_round(&self) -> Duration {
        let hops = 1 + u32::from(self.links.values().any(|link| link.is_cut));
        let round_trip = |link: &LinkCondition| {
            let repeated = if 0.0 < link.loss { RETRANSMISSION_MIN } else { Duration::ZERO };
            2 * link.one_way + link.sending_time(USUAL_FRAME_BYTES) + repeated
        };
        let longest = |time: fn(&MachineCondition) -> Duration| {
            self.machines.values().map(time).max().unwrap_or_default()
        };
        hops * self.links.values().map(round_trip).max().unwrap_or_default()
            + 2 * longest(|machine| machine.sync)
            + longest(|machine| machine.read)
            + 2 * longest(|machine| machine.throttled)
    }

    /// Returns the condition of a machine.
    pub(crate) fn machine(&self, node: NodeId) -> MachineCondition {
        self.machines.get(&node).copied().unwrap_or_default()
    }
}

impl fmt::Display for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((from, to), link) in &self.links {
            match link {
                LinkCondition { is_cut: true, .. } => write!(f, "{from} to {to} is cut; ")?,
                _ if to < from || *link == LinkCondition::default() => {}
                LinkCondition { one_way, per_kib, loss, .. } => {
                    write!(f, "{from} to {to} {one_way:?}, {per_kib:?} a KiB, loss {loss}; ")?;
                }
            }
        }
        for (node, MachineCondition { sync, read, slowness, throttled }) in &self.machines {
            write!(
                f,
                "{node} syncs {sync:?}, reads {read:?}, slowness {slowness}, stops {throttled:?}; "
            )?;
        }
        write!(f, "a round takes {:?}", self.slowest_round())
    }
}

fn one_of<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

impl World {
    /// Replaces the lasting conditions. [`Self::heal`] does not end them.
    pub fn set_conditions(&mut self, conditions: Conditions) {
        self.note(format_args!("conditions: {conditions}"));
        for id in self.ids() {
            let [old, new] = [&self.conditions, &conditions].map(|all| all.machine(id));
            if let Some(host) = self.hosts.get_mut(&id) {
                host.slowness = host.slowness - old.slowness + new.slowness;
            }
            if old.throttled.is_zero() && !new.throttled.is_zero() {
                let phase = THROTTLE_PERIOD * self.net_rng.below(100) as u32 / 100;
                self.after(phase, Event::Throttle(id));
            }
        }
        self.conditions = conditions;
    }

    /// Returns the lasting conditions.
    pub fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    /// Stops a throttled process for its share of this period, and plans the next period.
    pub(crate) fn throttle(&mut self, id: NodeId) {
        let stop = self.conditions.machine(id).throttled;
        if stop.is_zero() {
            return;
        }
        if self.hosts[&id].paused_until.is_none() {
            self.pause(id, stop);
        }
        self.after(THROTTLE_PERIOD, Event::Throttle(id));
    }

    /// Returns the time that the condition of a link adds to a frame, or `None` if the frame is lost.
    pub(crate) fn link_delay(
        &mut self,
        from: NodeId,
        to: NodeId,
        bytes: usize,
    ) -> Option<Duration> {
        let Some(link) = self.conditions.links.get(&(from, to)) else {
            return Some(Duration::ZERO);
        };
        let queue = self.link_queues.entry((from, to)).or_default();
        if link.is_cut || QUEUE_TIME_MAX < queue.sent_at.since(self.now) {
            return None;
        }
        queue.sent_at = queue.sent_at.max(self.now) + link.sending_time(bytes);
        let mut travel = link.one_way;
        if self.net_rng.chance(link.loss) {
            travel += 2 * link.one_way + RETRANSMISSION_MIN;
        }
        queue.arrives_at = queue.arrives_at.max(queue.sent_at + travel);
        Some(queue.arrives_at.since(self.now))
    }

    /// Returns how long the next sync of a node takes.
    pub(crate) fn sync_time(&self, id: NodeId) -> Duration {
        self.hosts[&id].sync_time + self.conditions.machine(id).sync
    }
}
