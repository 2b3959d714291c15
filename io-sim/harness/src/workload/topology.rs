//! Changes of the cluster during the faults, and a disk that is destroyed after them.
//!
//! The disk is destroyed without other faults. Together with a second damaged log, acknowledged entries could be lost.

use std::cell::RefCell;
use std::time::Duration;

use shardforge_core::base::format::ClusterVersion;
use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::base::rng::Rng;
use shardforge_core::shard::placement::Policy;
use shardforge_core::shard::topology::{Home, Survival};
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::topology::Change;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

use crate::checker::placed;
use crate::finding::Violation;
use crate::retry::{LIVENESS_BOUND, wait};

/// Machines that may join. The faults of a plan hit them too.
pub const SPARE_MACHINES: u32 = 3;
/// The moves may take so many times the usual time to converge.
const WAITS_MAX: usize = 2;
/// Bytes per second. The clients of some runs write ten times as much as the first one, so that moves have no bound with it.
pub(crate) const SNAPSHOT_RATES: [u64; 2] = [200 << 10, 32 << 20];

/// Draws the settings of placement, and adds the operator's changes to a plan. The cluster either begins with
/// [`ClusterVersion::TEST`], or is upgraded to it.
pub fn plan(seed: u64, cluster: &mut Cluster, plan: &mut FaultPlan, length: Duration) {
    let mut rng = Rng::stream(seed, "changes of the topology");
    cluster.config.tuning.placement = Policy {
        dead_after: Duration::from_millis([2_000, 2_000, 5_000, 300_000][rng.below(4) as usize]),
        threshold_per_mille: rng.below(300),
        leaders_follow_clients: rng.chance(0.5),
        ..Policy::default()
    };
    cluster.config.tuning.snapshot_bytes_per_s = SNAPSHOT_RATES[rng.below(2) as usize];

    // `add` plans a fault after a random pause. It returns false once the time is past `length`.
    let mut at = Duration::ZERO;
    let mut add = |rng: &mut Rng, pause_ms: u64, fault| {
        at += Duration::from_millis(rng.below(pause_ms));
        plan.events.push((at, fault));
        at < length
    };
    cluster.config.version_max = ClusterVersion::TEST;
    if rng.chance(0.6) {
        cluster.config.version_max = ClusterVersion::FIRST;
        let finalize = || Fault::Topology(Change::Finalize);
        for machine in (1..=cluster.nodes).map(NodeId::machine) {
            // The last old program is silent while the operator tries to finalize.
            if machine == NodeId::machine(cluster.nodes) && rng.chance(0.9) {
                add(&mut rng, 1, Fault::Pause(machine, Duration::from_secs(2)));
                (0..8).for_each(|_| _ = add(&mut rng, 800, finalize()));
            }
            add(&mut rng, 1_000, Fault::Topology(Change::Install(machine, ClusterVersion::TEST)));
            add(&mut rng, 1_000, finalize());
        }
        add(&mut rng, 1_000, finalize());
    }

    // Fill the remaining time with joins, removals and changes of the replication factor.
    let mut add = |rng: &mut Rng, pause_ms, change| add(rng, pause_ms, Fault::Topology(change));
    let mut count = cluster.nodes;
    let zones = rng.below(3);
    loop {
        let any = NodeId::machine(rng.between(1, count.into()) as u32);
        let change = match rng.below(8) {
            0..=2 if count < cluster.nodes + SPARE_MACHINES => {
                count += 1;
                let zone = ["", "b", "c"][rng.below(zones + 1) as usize].to_owned();
                Change::Join(NodeId::machine(count), zone)
            }
            0..=3 => Change::Factor([3, 3, 4, 5][rng.below(4) as usize]),
            4 | 5 => Change::Remove(any),
            // The node loses some replicas and gets them back.
            _ => {
                add(&mut rng, 1_000, Change::Remove(any));
                Change::Keep(any)
            }
        };
        if !add(&mut rng, 3_000, change) {
            break;
        }
    }
    fill_disk_of_joiner(seed, plan);
    add_regions(seed, cluster, plan, length);
    add_loads(seed, cluster.nodes, plan, length);
    add_leader_moves(seed, count, plan, length);
}

/// In most runs an operator moves leaders all the time. The cluster refuses those to a node without a vote.
fn add_leader_moves(seed: u64, nodes: u32, plan: &mut FaultPlan, length: Duration) {
    let rng = &mut Rng::stream(seed, "leader moves");
    let count = [0, 10, 30, 60][rng.below(4) as usize];
    for number in 0..count {
        let shard = ShardId(rng.below(4) as u32);
        let node = NodeId::machine(rng.between(1, nodes.into()) as u32);
        plan.events.push((length * number / count, Fault::Topology(Change::Lead(shard, node))));
    }
}

/// In some runs one node after the other seems overloaded, so that leaders keep moving.
fn add_loads(seed: u64, nodes: u32, plan: &mut FaultPlan, length: Duration) {
    let rng = &mut Rng::stream(seed, "loads");
    let periods = if rng.chance(0.5) { rng.between(1, 6) as u32 } else { 0 };
    for period in 0..periods {
        let node = NodeId::machine(rng.between(1, nodes.into()) as u32);
        for (at, percent) in [(period, 100), (period + 1, 0)] {
            plan.events
                .push((length * at / periods, Fault::Degrade(node, Degradation::Load(percent))));
        }
    }
}

/// In some runs the nodes join in other regions, and an operator moves the home between them. The cluster refuses many of these.
fn add_regions(seed: u64, cluster: &mut Cluster, plan: &mut FaultPlan, length: Duration) {
    const REGIONS: [&str; 3] = ["east", "west", "north"];
    let rng = &mut Rng::stream(seed, "regions");
    if !rng.chance(0.4) {
        return;
    }
    REGIONS[0].clone_into(&mut cluster.config.region);
    for (_, fault) in &mut plan.events {
        if let Fault::Topology(Change::Join(_, place)) = fault {
            *place = format!("{}/{place}", REGIONS[1 + rng.below(2) as usize]);
        }
    }
    for _ in 0..6 {
        let region = REGIONS[rng.below(5).saturating_sub(2) as usize].to_owned();
        let survival = if rng.chance(0.5) { Survival::Region } else { Survival::Zone };
        let home = rng.chance(0.9).then_some(Home { region, survival });
        let at = length * rng.below(100) as u32 / 100;
        plan.events.push((at, Fault::Topology(Change::Home(home))));
    }
}

/// In some runs the node with the fewest replicas has no space for more.
fn fill_disk_of_joiner(seed: u64, plan: &mut FaultPlan) {
    let fill = plan.events.iter().find_map(|(at, fault)| {
        let Fault::Topology(Change::Join(node, _)) = fault else { return None };
        Some((*at + Duration::from_millis(1), Fault::Degrade(*node, Degradation::Space(99))))
    });
    plan.events.extend(fill.filter(|_| Rng::stream(seed, "full new node").chance(0.3)));
}

/// Completes the upgrade, and waits for the end of all moves. In some runs a node then loses its disk.
///
/// A move cannot end while the clients write more than `log_transfer_bytes` during each of its snapshots. A run with a small
/// limit passes `stop`, which is set if the moves take too long. In other runs they must end while the clients write.
///
/// # Errors
///
/// If the moves do not end.
pub fn finish(seed: u64, world: &mut World, stop: Option<&RefCell<bool>>) -> Result<(), Violation> {
    if world.topology().version < ClusterVersion::TEST {
        for id in world.ids() {
            world.change(Change::Install(id, ClusterVersion::TEST));
            world.run_for(Duration::from_secs(1));
        }
    }
    for _ in 0..40 {
        if world.topology().version < ClusterVersion::TEST {
            world.change(Change::Finalize);
            world.run_for(Duration::from_millis(500));
        }
    }
    await_stable_topology(world, stop)?;
    let mut rng = Rng::stream(seed, "destroyed disk");
    let members: Vec<NodeId> = world.members().iter().map(|host| host.id).collect();
    let is_whole = |world: &World| {
        let mut nodes = world.hosts().values().flat_map(|host| &host.node);
        nodes.all(|node| node.raft_status().iter().all(|(_, status)| status.trusted))
    };
    if let Some(victim) = rng.pick(&members).copied().filter(|_| rng.chance(0.4))
        && wait(world, is_whole)
    {
        let down = Duration::from_millis(rng.below(4_000));
        world.change(Change::Destroy(victim, down));
        world.run_for(down + Duration::from_secs(3));
        await_stable_topology(world, stop)?;
    }
    Ok(())
}

/// Waits until the topology is complete and stays as it is.
fn await_stable_topology(world: &mut World, stop: Option<&RefCell<bool>>) -> Result<(), Violation> {
    // The stores stay slow after the faults, and the shards may move one after another.
    let delay = world.snapshot_delay() * world.topology().shards.len() as u32;
    let waits = WAITS_MAX + delay.div_duration_f64(LIVENESS_BOUND).round() as usize;
    for _ in 0..WAITS_MAX * 4 {
        let is_placed = (0..waits).any(|_| {
            let is_placed = wait(world, |world| placed::check(world).is_ok());
            if !is_placed {
                world.set_snapshot_rate(SNAPSHOT_RATES[1]);
                stop.inspect(|stop| *stop.borrow_mut() = true);
            }
            is_placed
        });
        let revision = world.topology().revision;
        world.run_for(Duration::from_millis(2_500));
        if !is_placed || revision == world.topology().revision {
            break;
        }
    }
    placed::check(world)
}
