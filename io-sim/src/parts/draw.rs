//! Draws the faults of parts and the faults at marks.
//!
//! Each seed uses a random subset of the classes and of the actions. A fault that is always present would hide the states that
//! need its absence.
//!
//! # Source
//!
//! Groce et al., *Swarm Testing*, ISSTA 2012.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_core::base::rng::Rng;
use shardforge_core::mark::{Mark, MarkFrequency};

use super::{
    AffectedLinks, MessageFault, MessageHarm, PartFault, PeerMessageKind, StoreFault, StoreHarm,
    StoreOperation,
};
use crate::aimed::{AimedFault, FaultAction, FaultTarget};
use crate::disk::LogDamage;
use crate::fault::{Fault, FaultClass, FaultPlan};

/// Seconds just above the long timeouts of the core: of requests, commits, spills and merges, and of a stalled disk.
const LONG_S: [u64; 5] = [6, 8, 12, 17, 22];
/// The safety phase lasts at least this much longer than a planned fault of a part.
const AFTERMATH: Duration = Duration::from_secs(1);
const MESSAGE_HARMS: [MessageHarm; 6] = [
    MessageHarm::Lose,
    MessageHarm::Lose,
    MessageHarm::Reset,
    MessageHarm::Hold,
    MessageHarm::Delay,
    MessageHarm::Duplicate,
];
const STORE_ERRORS: [StoreHarm; 4] =
    [StoreHarm::Refuse, StoreHarm::Io, StoreHarm::Damage, StoreHarm::Damage];

/// The only faults that lead to some recoveries, with their seconds. Random pairs would reach each in one seed of a thousand.
const NEEDED_PAIRS: [(Mark, FaultAction, u64); 3] = [
    (Mark::LogTruncated, FaultAction::LoseLog, 1), // the log contradicts the store
    (Mark::FreezeProposed, FaultAction::StopShard, 4), // the other parent thaws
    (Mark::SequenceReserving, FaultAction::StopSystemShard, 12), // the outcome stays unknown
];

/// Returns a random item of a list that is not empty.
pub fn one_of<T: Clone>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.below(items.len() as u64) as usize].clone()
}

/// A plan that gets further faults.
struct Drawing<'a> {
    plan: &'a mut FaultPlan,
    rng: Rng,
    nodes: &'a [NodeId],
    length: Duration,
}

impl FaultPlan {
    /// In some seeds, removes the faults that are drawn so far. The rest of the cluster then works while one part fails.
    pub fn calm(&mut self, seed: u64) {
        if Rng::stream(seed, "calm").chance(0.35) {
            let latency_us = self.network_faults.latency_us;
            *self = Self::none();
            self.network_faults.latency_us = latency_us;
        }
    }

    /// Adds some of [`FaultClass::PARTS`] to a safety phase of `length`. With `resizes`, shards may split and merge at a mark.
    /// Call it after all other faults are drawn.
    pub fn add_parts(&mut self, seed: u64, nodes: &[NodeId], length: Duration, resizes: bool) {
        // Each class has its own chance, and a maximum number of faults.
        for class in FaultClass::PARTS {
            let rng = Rng::stream(seed, &format!("parts: {class:?}"));
            let mut drawing = Drawing { plan: self, rng, nodes, length };
            let (chance, count_max) = match class {
                FaultClass::Marks => (0.7, 1),
                FaultClass::MessageKind => (0.5, 8),
                FaultClass::StoreError | FaultClass::StoreStall => (0.3, 6),
                FaultClass::ShardStop => (0.45, 3),
                FaultClass::LogDamage => (0.2, 4),
                _ => (0.15, 3),
            };
            if drawing.rng.chance(chance) {
                drawing.plan.classes.push(class);
                (0..drawing.rng.between(1, count_max)).for_each(|_| drawing.add(class, resizes));
            }
        }
        // Runs with damaged stores have frequent scrubs. One replica then needs several periods for one.
        if self.classes.contains(&FaultClass::DamagedStore) {
            let mut rng = Rng::stream(seed, "slow scrub");
            let node = Some(one_of(&mut rng, nodes));
            let operation = Some(StoreOperation::Export);
            let stall = StoreFault { node, shard: None, operation, harm: StoreHarm::Stall };
            let at = length * rng.below(500) as u32 / 1_000;
            self.events.push((at, Fault::Part(PartFault::Store(stall), Duration::from_secs(6))));
        }

        // Aim some fixed pairs of a mark and an action.
        let mut rng = Rng::stream(seed, "needed pairs");
        for (mark, action, seconds) in NEEDED_PAIRS.into_iter().filter(|_| rng.chance(0.3)) {
            let target = FaultTarget::Here;
            let delay = Duration::ZERO;
            let down = Duration::from_secs(seconds);
            let aimed = AimedFault { mark, skipped: 0, target, action, delay, down };
            self.events.push((AFTERMATH, Fault::Aimed(aimed)));
        }
        self.events.sort_by_key(|(at, _)| *at);
    }
}

impl Drawing<'_> {
    fn add(&mut self, class: FaultClass, resizes: bool) {
        // Draw the node, the time, the shard and the basic faults that the classes refine.
        let node = one_of(&mut self.rng, self.nodes);
        let at = self.time_within(self.length);
        let shard = if self.rng.chance(0.35) {
            SYSTEM_SHARD
        } else {
            ShardId(self.rng.between(1, 4) as u32)
        };
        let messages = self.messages(node);
        let operation = Some(one_of(&mut self.rng, &StoreOperation::ALL));
        let store = StoreFault { node: None, shard: None, operation, harm: StoreHarm::Stall };
        match class {
            FaultClass::Marks => self.add_marks(resizes),
            FaultClass::ShardStop => {
                // Without its entries, a shard keeps its leader and commits nothing.
                let stop = MessageFault::stop(shard);
                let entries = MessageFault { kind: Some(PeerMessageKind::Entries), ..stop };
                let some = MessageFault { shard: Some(shard), spares_raft: true, ..messages };
                let fault =
                    one_of(&mut self.rng, &[MessageFault::mute(shard), stop, entries, some]);
                self.add_part(PartFault::Messages(fault), 0.5);
            }
            FaultClass::MessageKind => {
                let kind = Some(one_of(&mut self.rng, PeerMessageKind::ALL));
                let shard = self.rng.chance(0.2).then_some(shard);
                self.add_part(PartFault::Messages(MessageFault { kind, shard, ..messages }), 0.35);
            }
            FaultClass::Link => self.add_part(PartFault::Messages(messages), 0.1),
            FaultClass::StoreStall => {
                let whole =
                    StoreFault { node: Some(node), shard: Some(shard), operation: None, ..store };
                let [some, whole] = [store, whole].map(PartFault::Store);
                let parts = [some, some, whole, PartFault::Log(node), PartFault::Apply(node)];
                let part = one_of(&mut self.rng, &parts);
                self.add_part(part, 0.2);
            }
            FaultClass::StoreError => {
                let harm = one_of(&mut self.rng, &STORE_ERRORS);
                let lasts = if self.rng.chance(0.5) { Duration::ZERO } else { self.duration(0.0) };
                let fault = PartFault::Store(StoreFault { harm, ..store });
                self.plan.events.push((at / 2, Fault::Part(fault, lasts)));
                // These operations happen only during the transfer of a snapshot, so cause one.
                if let Some(
                    StoreOperation::Export | StoreOperation::Stage | StoreOperation::Install,
                ) = operation
                {
                    self.add_snapshot(node, at / 2);
                }
            }
            FaultClass::LogDamage => {
                let victim = self.plan.log_victim().unwrap_or(node);
                let damage = one_of(&mut self.rng, &LogDamage::ALL);
                self.plan.events.push((at, Fault::DamageLog(victim, damage)));
            }
            FaultClass::CrashLoop => self.add_crash_loop(node, at),
            FaultClass::HandOver if self.rng.chance(0.3) => {
                self.add_part(PartFault::Drain(node), 0.0)
            }
            FaultClass::HandOver => self.plan.events.push((at, Fault::HandOver(shard))),
            other => unreachable!("{other:?} is drawn elsewhere"),
        }
    }

    fn time_within(&mut self, length: Duration) -> Duration {
        length * self.rng.below(1_000) as u32 / 1_000
    }

    /// Draws a duration. With the chance `long` it is above a long timeout, otherwise up to four seconds.
    fn duration(&mut self, long: f64) -> Duration {
        if self.rng.chance(long) {
            return Duration::from_secs(one_of(&mut self.rng, &LONG_S));
        }
        let ms_max = one_of(&mut self.rng, &[100, 1_000, 4_000]);
        Duration::from_millis(self.rng.between(10, ms_max))
    }

    /// Draws a fault of messages of all kinds and shards.
    fn messages(&mut self, node: NodeId) -> MessageFault {
        let rng = &mut self.rng;
        let between = AffectedLinks::Between(node, one_of(rng, self.nodes));
        let some = [
            AffectedLinks::From(node),
            AffectedLinks::To(node),
            AffectedLinks::Around(node),
            between,
        ];
        let links = if rng.chance(0.5) { AffectedLinks::All } else { one_of(rng, &some) };
        MessageFault {
            only_replies: rng.chance(0.35),
            percent: one_of(rng, &[100, 100, 50, 10]),
            ..MessageFault::on(links, one_of(rng, &MESSAGE_HARMS))
        }
    }

    /// Adds a fault so early that it can last for its whole duration.
    fn add_part(&mut self, part: PartFault, long: f64) {
        let lasts = self.duration(long);
        let at = AFTERMATH + self.time_within(self.length.saturating_sub(lasts + 2 * AFTERMATH));
        let excess = (at + lasts + AFTERMATH).saturating_sub(self.length);
        self.plan.extra_length = self.plan.extra_length.max(excess);
        self.plan.events.push((at, Fault::Part(part, lasts)));
    }

    /// Keeps a node down while the others purge their logs. It then needs a snapshot, unless logs are long.
    fn add_snapshot(&mut self, node: NodeId, at: Duration) {
        let down = Duration::from_secs(4);
        self.plan.events.push((at, Fault::Kill(node, down)));
        let others = self.nodes.iter().filter(|other| **other != node);
        self.plan.events.extend(others.map(|other| (at + down * 3 / 4, Fault::Compact(*other))));
    }

    /// Ends several processes of a node soon after their start. Replies to one of them may reach the next.
    fn add_crash_loop(&mut self, node: NodeId, mut at: Duration) {
        let period = Duration::from_millis(self.rng.between(20, 800));
        let harm = one_of(&mut self.rng, &[MessageHarm::Hold, MessageHarm::Delay]);
        let late = MessageFault::on(AffectedLinks::To(node), harm);
        let late =
            PartFault::Messages(MessageFault { only_replies: true, spares_raft: true, ..late });
        for _ in 0..self.rng.between(2, 6) {
            let end = if self.rng.chance(0.5) { Fault::Kill } else { Fault::Crash };
            self.plan.events.push((at, end(node, period / 20)));
            self.plan
                .events
                .extend(self.rng.chance(0.5).then_some((at, Fault::Part(late, 2 * period))));
            at += period;
        }
    }

    /// Draws the actions that this seed uses.
    fn actions(&mut self, resizes: bool) -> Vec<FaultAction> {
        let rng = &mut self.rng;
        let mut actions = vec![
            FaultAction::Crash,
            FaultAction::Kill,
            FaultAction::Pause,
            FaultAction::CrashOthers,
            FaultAction::CrashAll,
            FaultAction::Cut,
            FaultAction::Sent(one_of(rng, &MESSAGE_HARMS)),
            FaultAction::Received(one_of(rng, &MESSAGE_HARMS)),
            FaultAction::StopShard,
            FaultAction::MuteShard,
            FaultAction::StopSystemShard,
            FaultAction::Store(StoreHarm::Stall),
            FaultAction::Store(one_of(rng, &STORE_ERRORS)),
            FaultAction::StallLog,
            FaultAction::LoseLog,
            FaultAction::StallApply,
            FaultAction::Purge,
            FaultAction::Drain,
            FaultAction::HandOver,
        ];
        // Only this action separates two steps that follow each other at once.
        actions.extend([FaultAction::CrashBefore; 4]);
        actions.extend([FaultAction::Split, FaultAction::Merge].into_iter().filter(|_| resizes));
        rng.shuffle(&mut actions);
        actions.truncate(rng.between(1, 6) as usize);
        actions
    }

    /// Aims at some marks. A mark that few runs reach is chosen more often and earlier, so all get a similar number of faults.
    fn add_marks(&mut self, resizes: bool) {
        let actions = self.actions(resizes);
        let density = one_of(&mut self.rng, &[0.5, 1.0, 2.0]);
        for mark in Mark::ALL {
            let (chance, latest, skipped_max) = match mark.frequency() {
                MarkFrequency::Usual => (0.05, self.length, 4),
                MarkFrequency::Occasional => (0.13, self.length / 3, 2),
                MarkFrequency::Rare => (0.3, Duration::ZERO, 0),
            };
            if !self.rng.chance(chance * density) {
                continue;
            }
            let at = self.time_within(latest);
            let down = self.duration(0.05);
            let rng = &mut self.rng;
            let drawn = AimedFault::draw(rng, &[*mark]);
            let action = one_of(rng, &actions);
            // The other shards work meanwhile, so a long stop takes little from the run.
            let is_long = matches!(action, FaultAction::StopShard | FaultAction::MuteShard)
                && rng.chance(0.3);
            let down = if is_long { Duration::from_secs(one_of(rng, &LONG_S)) } else { down };
            let is_here = action == FaultAction::CrashBefore || rng.chance(0.5);
            let aimed = AimedFault {
                skipped: if rng.chance(0.5) { 0 } else { rng.between(0, skipped_max) },
                target: if is_here { FaultTarget::Here } else { drawn.target },
                delay: if rng.chance(0.5) { Duration::ZERO } else { drawn.delay },
                action,
                down,
                ..drawn
            };
            self.plan.events.push((at, Fault::Aimed(aimed)));
        }
    }
}
