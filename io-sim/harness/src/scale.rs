//! Lets a cluster grow by half, checks that it levels itself and then stays still, and measures its idle traffic.

use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_io_sim::topology::Change;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, FaultPlan, World};

use crate::checker::placed;

/// A cluster has settled if its topology has not changed for so long.
const SETTLED_AFTER: Duration = Duration::from_secs(5);
/// The longest simulated time for that.
const LEVELLING_MAX: Duration = Duration::from_mins(30);
/// For so long afterwards nothing may move. The traffic is measured meanwhile.
const STILL_FOR: Duration = Duration::from_secs(20);

/// Runs a cluster that grows to `nodes`, at least three. Passes one line for each result to `report`.
///
/// # Errors
///
/// A sentence if the cluster does not become level, or does not stay so.
pub fn run(nodes: u32, shards: u32, report: impl Fn(String)) -> Result<(), String> {
    let first = (2 * nodes / 3).max(3);
    let mut cluster = Cluster::of(first);
    cluster.config.initial_shard_count = shards;
    let threshold = cluster.config.tuning.placement.threshold_per_mille as usize;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();

    // Let the initial cluster settle, and then the grown one.
    for count in [first, nodes.max(first)] {
        let joining = world.ids().len() as u32 + 1..=count;
        joining.for_each(|machine| {
            world.change(Change::Join(NodeId::machine(machine), String::new()))
        });
        let before = world.topology();
        let time = await_members(&mut world, count)?;
        let topology = world.topology();
        let moved = topology
            .data_shards()
            .map(|(id, shard)| (&shard.settled.voters - &before.shards[&id].settled.voters).len());
        let held =
            Vec::from_iter(topology.members().map(|(node, _)| topology.shards_on(node).len() - 1));
        let least = held.iter().min().unwrap_or(&0);
        let most = held.iter().max().unwrap_or(&0);
        let moved = moved.sum::<usize>();
        let seconds = time.as_secs();
        report(format!(
            "{count} nodes, {shards} shards: {least} to {most} replicas on a node after {seconds} s; {moved} have moved"
        ));
        // The numbers of replicas on the nodes may differ by the threshold of placement, or by one.
        let mean = held.iter().sum::<usize>() / held.len();
        if (mean * threshold).div_ceil(1_000).max(1) < most - least {
            return Err(format!("the nodes are not level: {held:?}"));
        }
    }

    // An idle cluster must not change its topology again.
    let revision = world.topology().revision;
    measure_traffic(&mut world, report);
    if revision == world.topology().revision {
        Ok(())
    } else {
        Err("the topology changes again".to_owned())
    }
}

/// Runs until so many nodes are members and nothing moves. Returns the time until the last change.
fn await_members(world: &mut World, nodes: u32) -> Result<Duration, String> {
    let began = world.now();
    let mut revision = world.topology().revision;
    let mut changed = began;
    while world.now().since(began) < LEVELLING_MAX {
        world.run_for(Duration::from_secs(1));
        let topology = world.topology();
        if topology.revision != revision {
            (revision, changed) = (topology.revision, world.now());
        } else if SETTLED_AFTER <= world.now().since(changed)
            && topology.members().count() == nodes as usize
            && placed::check(world).is_ok()
        {
            return Ok(changed.since(began));
        }
    }
    Err(format!("{nodes} nodes do not settle: {:?}", placed::check(world)))
}

fn measure_traffic(world: &mut World, report: impl Fn(String)) {
    let sent = |world: &World| -> Vec<[u64; 3]> {
        world
            .hosts()
            .values()
            .map(|host| [host.frames_sent, host.messages_sent.0, host.messages_sent.1])
            .collect()
    };
    let before = sent(world);
    world.run_for(STILL_FOR);
    let after = sent(world);
    for (column, what) in ["frames", "messages", "bytes"].into_iter().enumerate() {
        let rates = after
            .iter()
            .zip(&before)
            .map(|(after, before)| (after[column] - before[column]) / STILL_FOR.as_secs());
        let mean = rates.clone().sum::<u64>() / after.len() as u64;
        let most = rates.max().unwrap_or(0);
        report(format!("an idle node sends {mean} {what} a second, the busiest one {most}"));
    }
}
