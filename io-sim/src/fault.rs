//! Faults and fault plans. A plan is drawn from the seed or written by a test.

use std::fmt;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::base::rng::Rng;

use crate::aimed::AimedFault;
use crate::degradation::Degradation;
use crate::disk::LogDamage;
use crate::net::NetworkFaults;
use crate::parts::PartFault;
use crate::topology::Change;

/// A fault, or the end of one.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// The machine loses power and restarts after the given time.
    Crash(NodeId, Duration),
    /// All machines lose power and restart after the given time.
    CrashAll(Duration),
    /// The process stops running for the given time, as after SIGSTOP.
    Pause(NodeId, Duration),
    /// These nodes are cut off from the others.
    Partition(Vec<NodeId>),
    /// Frames from the first node to the second are lost.
    OneWay(NodeId, NodeId),
    /// Clients cannot reach a node.
    CutClients(NodeId),
    /// Each sync of this node takes the given time from now on.
    SlowDisk(NodeId, Duration),
    /// The next sync of this node fails. As in a crash, each unsynced sector is kept or lost at random.
    FailSync(NodeId),
    /// All network cuts end.
    Heal,
    /// A node flushes its stores and purges its log, for every shard.
    Compact(NodeId),
    /// The process is killed and restarts after the given time. The machine keeps its page cache.
    Kill(NodeId, Duration),
    /// The shard's leader loses power.
    CrashLeader(ShardId, Duration),
    /// All nodes but the shard's leader are killed and restart after the given time.
    KillFollowers(ShardId, Duration),
    /// One follower is cut off from the shard's leader, and all nodes from their clients. When the follower is
    /// about to start an election, [`Fault::CutAndKill`] follows. The number is how often this is repeated if
    /// the follower lacks entries by then, because it could not win the election.
    CutAndKillFollowers(ShardId, Duration, u32),
    /// The leader is cut off from all nodes, and all nodes but it and `spared` are killed and restart at once.
    /// A restarted voter has lost its lease promise when `spared` asks it for a vote.
    CutAndKill {
        /// The shard of the leader.
        shard: ShardId,
        /// The node that is cut off.
        leader: NodeId,
        /// The follower that keeps running.
        spared: NodeId,
        /// How long the others are down.
        down: Duration,
        /// The number of remaining tries.
        tries: u32,
    },
    /// The shard's leader is paused.
    PauseLeader(ShardId, Duration),
    /// The shard's leader is cut off from all other nodes; clients still reach it.
    IsolateLeader(ShardId),
    /// At the next acknowledged change, the node that acknowledged it crashes, or all nodes do.
    CrashAtAck {
        /// Whether all nodes crash.
        all: bool,
        /// How long they stay down.
        down: Duration,
    },
    /// The node crashes, and one bit of its durable log flips.
    Flip(NodeId, Duration),
    /// The wall clock is stepped by the given number of microseconds.
    StepWall(NodeId, i64),
    /// Something fails when a node passes a mark.
    Aimed(AimedFault),
    /// These nodes lose power and stay down for longer than the timeouts of the core.
    Outage(Vec<NodeId>, Duration),
    /// A disk is damaged while the only other replica that holds its newest entries is unreachable.
    LoneHolder(LoneHolder),
    /// The leader of a shard is cut off. Its last replies arrive with this delay, and then its wall clock jumps back.
    LateReplies(ShardId, Duration),
    /// The machine keeps running in a new state.
    Degrade(NodeId, Degradation),
    /// An operator changes the cluster, or a machine loses its disk.
    Topology(Change),
    /// One part fails for the given time.
    Part(PartFault, Duration),
    /// The shard's leader passes its leadership and its locks to another voter.
    HandOver(ShardId),
    /// The process is killed, and restarts with a damaged sector in its log.
    DamageLog(NodeId, LogDamage),
}

impl Fault {
    /// Returns the shard that the fault aims at.
    pub(crate) fn shard_mut(&mut self) -> Option<&mut ShardId> {
        match self {
            Self::CrashLeader(shard, _)
            | Self::KillFollowers(shard, _)
            | Self::CutAndKillFollowers(shard, ..)
            | Self::PauseLeader(shard, _)
            | Self::IsolateLeader(shard)
            | Self::LateReplies(shard, _)
            | Self::HandOver(shard)
            | Self::Degrade(_, Degradation::Store(shard, _)) => Some(shard),
            Self::Part(part, _) => part.shard_mut(),
            _ => None,
        }
    }
}

/// Stages of [`Fault::LoneHolder`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LoneHolder {
    /// `third` is cut off: new entries are on the other two nodes.
    CutOff {
        /// The node whose disk will be damaged.
        damaged: NodeId,
        /// The node that is cut off.
        third: NodeId,
    },
    /// The disk is damaged, and `third` is reachable again instead of the only node that has all entries.
    Damage {
        /// The node whose disk is damaged.
        damaged: NodeId,
        /// The node that lacks the newest entries.
        third: NodeId,
    },
}

/// Additional time for slow store operations.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct StoreTimes {
    /// A flush.
    pub flush: Duration,
    /// The installation of one chunk of a snapshot.
    pub install: Duration,
}

/// A class of faults. Each seed draws which classes are enabled.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum FaultClass {
    /// [`Fault::Crash`].
    Crash,
    /// [`Fault::CrashAll`].
    CrashAll,
    /// [`Fault::Kill`].
    Kill,
    /// [`Fault::Pause`].
    Pause,
    /// [`Fault::Partition`].
    Partition,
    /// [`Fault::OneWay`].
    OneWay,
    /// [`Fault::CutClients`].
    CutClients,
    /// [`Fault::SlowDisk`].
    SlowDisk,
    /// [`Fault::Compact`].
    Compact,
    /// [`Fault::CrashLeader`].
    CrashLeader,
    /// [`Fault::KillFollowers`].
    KillFollowers,
    /// [`Fault::CutAndKillFollowers`].
    CutAndKillFollowers,
    /// [`Fault::PauseLeader`].
    PauseLeader,
    /// [`Fault::IsolateLeader`].
    IsolateLeader,
    /// [`Fault::CrashAtAck`].
    CrashAtAck,
    /// [`Fault::FailSync`].
    FailSync,
    /// [`Fault::Flip`].
    Flip,
    /// [`Fault::StepWall`].
    StepWall,
    /// Frames are lost.
    Loss,
    /// Frames come twice.
    Duplication,
    /// Some frames take a hundred times as long.
    Tail,
    /// Clocks run at different rates.
    Drift,
    /// [`Fault::Aimed`].
    AimedFault,
    /// [`Fault::Outage`].
    Outage,
    /// [`Fault::LoneHolder`].
    LoneHolder,
    /// [`Fault::LateReplies`].
    LateReplies,
    /// Some frames arrive after their sender's timeout.
    LateFrames,
    /// Flushes take long while writes continue.
    SlowFlush,
    /// Installing a snapshot takes seconds.
    SlowInstall,
    /// Disks fill up.
    DiskFull,
    /// Stores of one node are damaged.
    DamagedStore,
    /// Statements run out of memory.
    Heap,
    /// A disk or a processor is very slow for some seconds.
    Gray,
    /// The configuration changes, sometimes to an invalid one.
    Reload,
    /// Orders for replicas come again after later ones, and planned changes of the leader fail.
    Orders,
    /// [`Fault::Aimed`] at any mark.
    Marks,
    /// The messages of one shard are harmed.
    ShardStop,
    /// The messages of one kind are harmed.
    MessageKind,
    /// The messages on some links are harmed.
    Link,
    /// A store or a log stalls.
    StoreStall,
    /// Operations of a store fail.
    StoreError,
    /// [`Fault::DamageLog`].
    LogDamage,
    /// A node fails again soon after each start.
    CrashLoop,
    /// [`Fault::HandOver`], and nodes that are asked to stop.
    HandOver,
}

impl FaultClass {
    /// Classes of faults that happen at a point in time.
    pub const EVENTS: [Self; 18] = [
        Self::Crash,
        Self::CrashAll,
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::OneWay,
        Self::CutClients,
        Self::SlowDisk,
        Self::Compact,
        Self::CrashLeader,
        Self::KillFollowers,
        Self::CutAndKillFollowers,
        Self::PauseLeader,
        Self::IsolateLeader,
        Self::CrashAtAck,
        Self::FailSync,
        Self::Flip,
        Self::StepWall,
    ];
    /// Classes of faults that last for the whole safety phase.
    pub const NETWORK_FAULTS: [Self; 4] = [Self::Loss, Self::Duplication, Self::Tail, Self::Drift];
    /// Classes that [`FaultPlan::add_parts`] draws.
    pub const PARTS: [Self; 9] = [
        Self::Marks,
        Self::ShardStop,
        Self::MessageKind,
        Self::Link,
        Self::StoreStall,
        Self::StoreError,
        Self::LogDamage,
        Self::CrashLoop,
        Self::HandOver,
    ];
    /// Classes that [`FaultPlan::add_extra`] draws.
    pub const EXTRA: [Self; 13] = [
        Self::Orders,
        Self::DiskFull,
        Self::DamagedStore,
        Self::Heap,
        Self::Gray,
        Self::Reload,
        Self::AimedFault,
        Self::Outage,
        Self::LoneHolder,
        Self::LateReplies,
        Self::LateFrames,
        Self::SlowFlush,
        Self::SlowInstall,
    ];
}

/// The faults of a run.
#[derive(Clone, Debug)]
pub struct FaultPlan {
    /// Faults with their times, in order.
    pub events: Vec<(Duration, Fault)>,
    /// Network conditions during the safety phase.
    pub network_faults: NetworkFaults,
    /// The largest clock drift, in parts per million.
    pub drift_ppm: u64,
    /// The enabled classes.
    pub classes: Vec<FaultClass>,
    /// Additional time for store operations. It also applies after the faults have ended.
    pub store_times: StoreTimes,
    /// By how much the safety phase is extended.
    pub extra_length: Duration,
}

/// How often [`Fault::CutAndKillFollowers`] is repeated.
const STALE_TRIES: u32 = 3;

/// Probability that a class of events is enabled in a seed.
const CLASS_ON: f64 = 0.35;

impl FaultPlan {
    /// Returns a plan without faults.
    pub fn none() -> Self {
        Self {
            events: Vec::new(),
            network_faults: NetworkFaults::default(),
            drift_ppm: 0,
            classes: Vec::new(),
            store_times: StoreTimes::default(),
            extra_length: Duration::ZERO,
        }
    }

    /// Draws the enabled classes and the times of their faults, within a safety phase of `length`.
    pub fn draw(rng: &mut Rng, nodes: &[NodeId], length: Duration) -> Self {
        let mut plan = Self::none();
        plan.draw_network_faults(rng);
        let strikes: Vec<FaultClass> =
            FaultClass::EVENTS.into_iter().filter(|_| rng.chance(CLASS_ON)).collect();
        let strikes = if strikes.is_empty() { vec![FaultClass::Crash] } else { strikes };
        plan.classes.extend(&strikes);
        // Bits flip on one machine only, so that an undamaged copy of everything remains.
        let victim = rng.pick(nodes).copied().unwrap_or_default();
        let length_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
        let mut at_ms = rng.between(500, 2_000);
        while at_ms < length_ms {
            let class = rng.pick(&strikes).copied().unwrap_or(FaultClass::Crash);
            let at = Duration::from_millis(at_ms);
            let fault = draw_one(rng, nodes, victim, class);
            if cuts(&fault) {
                let lasts = Duration::from_millis(rng.between(100, 4_000)).max(least(&fault));
                plan.events.push((at + lasts, Fault::Heal));
            }
            plan.events.push((at, fault));
            at_ms += rng.between(300, 4_000);
        }
        plan.events.sort_by_key(|(at, _)| *at);
        plan
    }

    fn draw_network_faults(&mut self, rng: &mut Rng) {
        self.network_faults.latency_us = 100 << rng.below(6);
        if rng.chance(0.4) {
            self.network_faults.loss = [0.001, 0.01, 0.05, 0.2][rng.below(4) as usize];
            self.classes.push(FaultClass::Loss);
        }
        if rng.chance(0.4) {
            self.network_faults.duplication = [0.01, 0.1, 0.4][rng.below(3) as usize];
            self.classes.push(FaultClass::Duplication);
        }
        if rng.chance(0.3) {
            self.network_faults.tail = [0.001, 0.01][rng.below(2) as usize];
            self.classes.push(FaultClass::Tail);
        }
        if rng.chance(0.5) {
            self.drift_ppm = rng.between(1, 50_000);
            self.classes.push(FaultClass::Drift);
        }
    }
}

/// Returns the shortest time before a fault may be healed. Faults with several stages need it.
fn least(fault: &Fault) -> Duration {
    match fault {
        Fault::CutAndKillFollowers(..) => Duration::from_millis(3_000),
        _ => Duration::ZERO,
    }
}

fn cuts(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Partition(_)
            | Fault::OneWay(..)
            | Fault::CutClients(_)
            | Fault::IsolateLeader(_)
            | Fault::CutAndKillFollowers(..)
            | Fault::CutAndKill { .. }
    )
}

fn draw_one(rng: &mut Rng, nodes: &[NodeId], victim: NodeId, class: FaultClass) -> Fault {
    let one = rng.pick(nodes).copied().unwrap_or_default();
    let other = rng.pick(nodes).copied().unwrap_or_default();
    let down = Duration::from_millis(rng.between(10, 3_000));
    // Usually the shard that holds the data.
    let shard = ShardId(u32::from(rng.chance(0.8)));
    match class {
        FaultClass::Crash => Fault::Crash(one, down),
        FaultClass::CrashAll => Fault::CrashAll(down),
        FaultClass::Kill => Fault::Kill(one, down),
        FaultClass::Pause => Fault::Pause(one, Duration::from_millis(rng.between(50, 3_000))),
        FaultClass::Partition => {
            let mut side = nodes.to_vec();
            rng.shuffle(&mut side);
            side.truncate(usize::try_from(rng.between(1, nodes.len() as u64 / 2)).unwrap_or(1));
            Fault::Partition(side)
        }
        FaultClass::OneWay if one != other => Fault::OneWay(one, other),
        FaultClass::OneWay => Fault::IsolateLeader(shard),
        FaultClass::CutClients => Fault::CutClients(one),
        FaultClass::SlowDisk => Fault::SlowDisk(one, Duration::from_millis(1 << rng.below(8))),
        FaultClass::Compact => Fault::Compact(one),
        FaultClass::CrashLeader => Fault::CrashLeader(shard, down),
        FaultClass::KillFollowers => Fault::KillFollowers(shard, down / 100),
        FaultClass::CutAndKillFollowers => {
            let shard = ShardId(u32::from(rng.chance(0.5)));
            Fault::CutAndKillFollowers(shard, down / 1_000, STALE_TRIES)
        }
        FaultClass::PauseLeader => Fault::PauseLeader(shard, down),
        FaultClass::IsolateLeader => Fault::IsolateLeader(shard),
        FaultClass::CrashAtAck => Fault::CrashAtAck { all: rng.chance(0.5), down },
        FaultClass::FailSync => Fault::FailSync(one),
        FaultClass::Flip => Fault::Flip(victim, down),
        FaultClass::StepWall => {
            let hour_us = 3_600_000_000;
            Fault::StepWall(one, rng.below(2 * hour_us) as i64 - hour_us as i64)
        }
        _ => Fault::Heal, // drawn elsewhere
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list =
            |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        match self {
            Self::Crash(id, time) => write!(f, "{id} loses power for {time:?}"),
            Self::CrashAll(time) => write!(f, "all nodes lose power for {time:?}"),
            Self::Outage(nodes, time) => write!(f, "{} lose power for {time:?}", list(nodes)),
            Self::Kill(id, time) => write!(f, "{id} is killed for {time:?}"),
            Self::Pause(id, time) => write!(f, "{id} is paused for {time:?}"),
            Self::Partition(side) => write!(f, "the network cuts off {}", list(side)),
            Self::OneWay(from, to) => write!(f, "frames from {from} to {to} are lost"),
            Self::CutClients(id) => write!(f, "clients cannot reach {id}"),
            Self::Heal => write!(f, "the network heals"),
            Self::SlowDisk(id, time) => write!(f, "a sync takes {time:?} on {id}"),
            Self::FailSync(id) => write!(f, "a sync fails on {id}"),
            Self::Compact(id) => write!(f, "{id} purges its log"),
            Self::Flip(id, _) => write!(f, "a bit flips in the log of {id}"),
            Self::StepWall(id, us) => write!(f, "the clock of {id} jumps by {} s", us / 1_000_000),
            Self::CrashLeader(shard, time) => {
                write!(f, "the leader of {shard} loses power for {time:?}")
            }
            Self::PauseLeader(shard, time) => {
                write!(f, "the leader of {shard} is paused for {time:?}")
            }
            Self::IsolateLeader(shard) => write!(f, "the leader of {shard} is cut off"),
            Self::KillFollowers(shard, _) => write!(f, "the followers of {shard} restart"),
            Self::Degrade(id, Degradation::Space(percent)) => {
                write!(f, "the disk of {id} is used to {percent} %")
            }
            Self::Degrade(id, Degradation::Store(shard, damage)) => {
                write!(f, "{shard} is damaged on {id} ({damage:?})")
            }
            Self::Degrade(id, Degradation::SlowNode(time)) => {
                write!(f, "an input takes {time:?} longer on {id}")
            }
            Self::Degrade(id, Degradation::Reload(low, full)) => {
                write!(f, "{id} is told to warn at {low} % of its disk and to stop at {full} %")
            }
            Self::Degrade(id, Degradation::Heap(Some(_))) => {
                write!(f, "statements on {id} run out of memory")
            }
            Self::Degrade(id, Degradation::Heap(None)) => write!(f, "{id} has memory again"),
            Self::Part(part, time) => write!(f, "{part} for {time:?}"),
            Self::HandOver(shard) => write!(f, "the leader of {shard} hands over"),
            Self::DamageLog(id, damage) => {
                write!(f, "a sector in the log of {id} is damaged ({damage:?})")
            }
            Self::Topology(change) => change.fmt(f),
            other => write!(f, "{other:?}"), // faults with several steps
        }
    }
}
