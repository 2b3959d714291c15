//! Splits and merges during the faults: by command, by size and by load. Some are followed at once by a crash or a partition.
//! Others begin in the middle of a commit.

use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::aimed::AimedFault;
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::parts::{PartFault, StoreFault, StoreHarm, StoreOperation};
use shardforge_io_sim::topology::Change;
use shardforge_io_sim::{Cluster, Fault, FaultPlan};

/// A split without faults takes about this long, in milliseconds.
const SPLIT_MS: u64 = 500;
/// The most splits that a cluster begins by itself.
pub const AUTOMATIC_MAX: u64 = 6;

/// Draws the limits of shards, and adds the operator's splits and merges to a plan. Call it after the number of shards is drawn.
pub fn plan(seed: u64, cluster: &mut Cluster, plan: &mut FaultPlan, length: Duration) {
    let mut rng = Rng::stream(seed, "splits");
    let placement = &mut cluster.config.tuning.placement;
    placement.shards_max =
        cluster.config.initial_shard_count as usize + rng.between(2, AUTOMATIC_MAX) as usize;
    placement.shard_bytes_max = [5_000, 50_000, 1 << 30][rng.below(3) as usize];
    if rng.below(3) == 0 {
        placement.leaders_follow_clients = true;
        let node =
            NodeId::machine(Rng::stream(seed, "overload").between(1, cluster.nodes.into()) as u32);
        plan.events.push((Duration::ZERO, Fault::Degrade(node, Degradation::Load(100))));
        plan.events.push((length, Fault::Degrade(node, Degradation::Load(0))));
    }
    for _ in 0..rng.between(2, 6) {
        add(&mut rng, cluster, plan, length, Change::Split);
    }
    for _ in 0..rng.below(4) {
        let at = length * rng.below(1_000) as u32 / 1_000;
        plan.events.push((at, Fault::Aimed(AimedFault::split(&mut rng))));
    }
    for _ in 0..rng.below(4) {
        let at = length * rng.below(800) as u32 / 1_000;
        plan.events.push((at, Fault::Aimed(AimedFault::stalled_split(&mut rng))));
    }
    let mut rng = Rng::stream(seed, "merges");
    cluster.config.tuning.placement.merge_after =
        Duration::from_secs([0, 0, 2][rng.below(3) as usize]);
    for _ in 0..rng.between(3, 10) {
        add(&mut rng, cluster, plan, length, |hash, _| Change::Merge(hash));
    }
    let mut rng = Rng::stream(seed, "untrimmed merge");
    if rng.chance(0.8) {
        add_untrimmed_merge(&mut rng, cluster, plan, length);
    }
}

/// Splits the last shard twice and merges it again, while one node keeps the rows that the children have inherited.
fn add_untrimmed_merge(rng: &mut Rng, cluster: &Cluster, plan: &mut FaultPlan, length: Duration) {
    let at = length * rng.below(500) as u32 / 1_000;
    let node = Some(NodeId::machine(rng.between(1, cluster.nodes.into()) as u32));
    let operation = Some(StoreOperation::Collect);
    let harm = StoreHarm::Stall;
    let stall = PartFault::Store(StoreFault { node, shard: None, operation, harm });
    // Each fault takes one store, which may be that of another shard.
    plan.events.extend(vec![(at, Fault::Part(stall, Duration::from_secs(8))); 3]);
    // 0 is no valid border, so the shard chooses one.
    let splits = [0, 1_500].map(|ms| (ms, Change::Split(u16::MAX, 0)));
    let merges = [3_000, 6_000].map(|ms| (ms, Change::Merge(u16::MAX)));
    for (ms, change) in splits.into_iter().chain(merges) {
        plan.events.push((at + Duration::from_millis(ms), Fault::Topology(change)));
    }
}

/// Adds a change for two random hashes at a random time, and perhaps a fault during it.
fn add(
    rng: &mut Rng,
    cluster: &Cluster,
    plan: &mut FaultPlan,
    length: Duration,
    change: fn(u16, u16) -> Change,
) {
    let at = length * rng.below(1_000) as u32 / 1_000;
    let [hash, border] = [(); 2].map(|()| rng.next_u64() as u16);
    plan.events.push((at, Fault::Topology(change(hash, border))));
    let later = at + Duration::from_micros(rng.below(1_000 * SPLIT_MS));
    let victim = NodeId::machine(rng.between(1, cluster.nodes.into()) as u32);
    let time = Duration::from_millis(rng.between(50, 3_000));
    match rng.below(8) {
        0 => plan.events.push((later, Fault::Crash(victim, time))),
        1 => plan.events.push((later, Fault::CrashAll(time / 4))),
        2 => plan
            .events
            .extend([(later, Fault::Partition(vec![victim])), (later + time, Fault::Heal)]),
        3 => plan.events.push((later, Fault::Pause(victim, time))),
        _ => {}
    }
}
