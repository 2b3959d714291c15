//! Extra fault classes. They draw from random streams of their own, so that adding them did not change the
//! other faults of a seed.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::base::rng::Rng;
use shardforge_core::mark::Mark;

use crate::aimed::{AimedFault, COMMIT_STEPS, FaultAction, FaultTarget, SCHEMA_STEPS};
use crate::fault::{Fault, FaultClass, FaultPlan, LoneHolder};
use crate::world::{Event, World};

/// Probability that a class is enabled in a seed.
const CLASS_ON: f64 = 0.25;
/// Probability of faults during schema changes, for seeds that change schemas.
const SCHEMA_FAULTS_ON: f64 = 0.75;
/// Durations in seconds. The longest timeouts of the core are 10 seconds and, between flushes, 60 seconds.
const OUTAGE_S: [u64; 4] = [11, 12, 25, 65];
/// Milliseconds until the two connected replicas have entries that the third lacks.
const NEWS_MS: (u64, u64) = (200, 1_500);
/// Milliseconds for which the only holder of these entries stays unreachable.
const SILENCE_MS: (u64, u64) = (1_000, 5_000);

impl FaultPlan {
    /// Adds the extra classes of a seed, within a safety phase of `length`.
    pub fn add_extra(&mut self, seed: u64, nodes: &[NodeId], length: Duration, has_schema: bool) {
        let mut rng = Rng::stream(seed, "extra faults");

        // Slow down frames, flushes and the installation of snapshots.
        if rng.chance(CLASS_ON) {
            self.network_faults.late = [0.000_1, 0.001, 0.01][rng.below(3) as usize];
            self.classes.push(FaultClass::LateFrames);
        }
        if rng.chance(CLASS_ON) {
            self.store_times.flush = Duration::from_millis(rng.between(100, 3_000));
            self.classes.push(FaultClass::SlowFlush);
        }
        if rng.chance(CLASS_ON) {
            self.store_times.install = Duration::from_millis(rng.between(50, 2_000));
            self.classes.push(FaultClass::SlowInstall);
        }

        // Aim faults at the steps of schema changes.
        if has_schema && Rng::stream(seed, "schema strikes").chance(SCHEMA_FAULTS_ON) {
            self.add_aimed_faults(Rng::stream(seed, "schema strikes"), &SCHEMA_STEPS, length);
        }
        if has_schema {
            self.add_stranded_fence(seed, length);
        }
        // Only if no other fault damages disks, because that could destroy the last good copy.
        let three = <[NodeId; 3]>::try_from(nodes).ok();
        let damages = self.classes.contains(&FaultClass::Flip);
        if let Some(nodes) = three.filter(|_| !damages && rng.chance(CLASS_ON)) {
            self.add_lone_holder(&mut rng, nodes, length);
        }
        if Rng::stream(seed, "orders").chance(0.5) {
            self.network_faults.disturbs_orders = true;
            self.classes.push(FaultClass::Orders);
        }
        self.add_late_replies(seed, length);
        self.add_wrong_clocks(seed, nodes, length);
        self.add_stranded_commit(seed, length);
        self.add_heap_excess(seed, nodes, length);
        self.add_degradations(seed, nodes, length);
        self.events.sort_by_key(|(at, _)| *at);
        if rng.chance(CLASS_ON) {
            self.add_outage(&mut rng, nodes, length);
        }
    }

    /// Adds faults at the steps of commits, in half of the seeds. Call it before [`Self::add_extra`].
    pub fn add_commit_faults(&mut self, seed: u64, length: Duration) {
        let mut rng = Rng::stream(seed, "commit strikes");
        if rng.chance(0.5) {
            self.add_aimed_faults(rng, &COMMIT_STEPS, length);
        }
    }

    fn add_aimed_faults(&mut self, mut rng: Rng, steps: &[Mark], length: Duration) {
        self.classes.push(FaultClass::AimedFault);
        let mut at = Duration::from_millis(rng.between(200, 2_000));
        while at < length {
            self.events.push((at, Fault::Aimed(AimedFault::draw(&mut rng, steps))));
            at += Duration::from_millis(rng.between(1_000, 6_000));
        }
    }

    fn add_late_replies(&mut self, seed: u64, length: Duration) {
        let mut rng = Rng::stream(seed, "late replies");
        if rng.chance(CLASS_ON) {
            self.classes.push(FaultClass::LateReplies);
            for delay_ms in [rng.between(1, 150), rng.between(300, 600)] {
                let fault = Fault::LateReplies(
                    ShardId(u32::from(rng.chance(0.5))),
                    Duration::from_millis(delay_ms),
                );
                self.events.push((length * rng.below(1_000) as u32 / 1_000, fault));
            }
        }
    }

    /// Makes the clock of one node or those of all nodes wrong by up to six weeks. They are corrected in half of these seeds.
    fn add_wrong_clocks(&mut self, seed: u64, nodes: &[NodeId], length: Duration) {
        let mut rng = Rng::stream(seed, "wrong clocks");
        if !rng.chance(CLASS_ON) {
            return;
        }
        self.classes.push(FaultClass::StepWall);
        let mut wrong = nodes.to_vec();
        rng.shuffle(&mut wrong);
        wrong.truncate(if rng.chance(0.5) { 1 } else { nodes.len() });
        let hour_us: i64 = if rng.chance(0.75) { 3_600_000_000 } else { -3_600_000_000 };
        let step_us = hour_us << rng.between(1, 10);
        let mut steps = vec![(rng.below(400), step_us)];
        steps.extend(rng.chance(0.5).then(|| (rng.between(500, 999), -step_us)));
        for (permille, step_us) in steps {
            let at = length * permille as u32 / 1_000;
            self.events.extend(wrong.iter().map(|node| (at, Fault::StepWall(*node, step_us))));
        }
    }

    /// Kills the gateway of one of the last schema changes. After an earlier one, the next change would repair the table.
    fn add_stranded_fence(&mut self, seed: u64, length: Duration) {
        self.classes.push(FaultClass::AimedFault);
        let drawn =
            AimedFault::draw(&mut Rng::stream(seed, "stranded fence"), &[Mark::FenceProposed]);
        let aimed = AimedFault { target: FaultTarget::Partner, action: FaultAction::Kill, ..drawn };
        self.events.push((length.saturating_sub(Duration::from_secs(1)), Fault::Aimed(aimed)));
    }

    /// Leaves a gateway without the outcome of a commit until its timeout is over.
    fn add_stranded_commit(&mut self, seed: u64, length: Duration) {
        let mut rng = Rng::stream(seed, "stranded commit");
        if rng.chance(CLASS_ON / 2.0) {
            self.classes.push(FaultClass::AimedFault);
            let down = Duration::from_secs(OUTAGE_S[0]);
            let aimed = AimedFault {
                mark: Mark::CommitProposed,
                skipped: 0,
                target: FaultTarget::Partner,
                action: FaultAction::CrashOthers,
                delay: Duration::from_micros(rng.below(1_500)),
                down,
            };
            self.events.push((length.saturating_sub(down), Fault::Aimed(aimed)));
        }
    }

    fn add_lone_holder(&mut self, rng: &mut Rng, mut nodes: [NodeId; 3], length: Duration) {
        self.classes.push(FaultClass::LoneHolder);
        rng.shuffle(&mut nodes);
        let [damaged, third, _] = nodes;
        let length_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
        let at = Duration::from_millis(rng.between(1_000, length_ms / 2));
        let damage_at = at + Duration::from_millis(rng.between(NEWS_MS.0, NEWS_MS.1));
        let heal_at = damage_at + Duration::from_millis(rng.between(SILENCE_MS.0, SILENCE_MS.1));
        let stages = [LoneHolder::CutOff { damaged, third }, LoneHolder::Damage { damaged, third }];
        for (at, stage) in [at, damage_at].into_iter().zip(stages) {
            self.events.push((at, Fault::LoneHolder(stage)));
        }
        self.events.push((heal_at, Fault::Heal));
    }

    /// Stops a majority of the nodes for longer than most timeouts. Later faults are postponed by that time.
    fn add_outage(&mut self, rng: &mut Rng, nodes: &[NodeId], length: Duration) {
        self.classes.push(FaultClass::Outage);
        let mut down = nodes.to_vec();
        rng.shuffle(&mut down);
        let least = nodes.len() as u64 / 2 + 1;
        let count = rng.between(least, nodes.len() as u64);
        down.truncate(usize::try_from(count).unwrap_or(1));
        let length_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
        let at = Duration::from_millis(rng.below(length_ms));
        let time = Duration::from_secs(OUTAGE_S[rng.below(4) as usize]);
        let later = self.events.iter_mut().filter(|(planned, _)| at <= *planned);
        later.for_each(|(planned, _)| *planned += time);
        self.extra_length = time;
        self.events.push((at, Fault::Outage(down, time)));
        self.events.sort_by_key(|(at, _)| *at);
    }
}

impl World {
    /// Performs [`Fault::LateReplies`].
    pub(crate) fn late_replies(&mut self, shard: ShardId, delay: Duration) {
        let Some(leader) = self.leader_of(shard) else { return };
        self.net.slow_receiver = Some((leader, delay));
        // A little more than the interval of heartbeats, so that replies are on their way.
        let cut = Duration::from_millis(60);
        self.after(cut, Event::Fault(Fault::Partition(vec![leader])));
        self.after(cut + delay + cut / 6, Event::Fault(Fault::StepWall(leader, -2_000_000)));
        self.after(Duration::from_millis(1_200), Event::Fault(Fault::Heal));
    }

    /// Performs one stage of [`Fault::LoneHolder`].
    pub(crate) fn lone_holder(&mut self, stage: LoneHolder) {
        let all = self.ids();
        match stage {
            LoneHolder::CutOff { third, .. } => self.net.partition(&all, &[third]),
            LoneHolder::Damage { damaged, third } => {
                self.crash(damaged);
                if self.admit_log_damage(damaged)
                    && let Some(host) = self.hosts.get_mut(&damaged)
                {
                    host.disk.flip_newest(&mut self.disk_rng);
                }
                self.net.heal();
                let holder: Vec<NodeId> =
                    all.iter().copied().filter(|id| *id != damaged && *id != third).collect();
                self.net.partition(&all, &holder);
                self.after(Duration::from_millis(10), Event::Restart(damaged));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_faults_leave_the_others_as_they_were() {
        let nodes = [1, 2, 3].map(NodeId::machine);
        let length = Duration::from_secs(20);
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..100 {
            let plan = FaultPlan::draw(&mut Rng::new(seed), &nodes, length);
            let mut extended = plan.clone();
            extended.add_extra(seed, &nodes, length, true);
            let mut left = extended.events.iter().map(|(_, fault)| fault);
            let kept = plan.events.iter().all(|(_, fault)| left.any(|other| other == fault));
            assert!(kept, "seed {seed}: {plan:?}, {extended:?}");
            seen.extend(extended.classes);
        }
        assert!(FaultClass::EXTRA.iter().all(|class| seen.contains(class)), "{seen:?}");
    }
}
