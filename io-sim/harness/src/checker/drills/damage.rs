//! Drills in which damage meets a second fault.

use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_core::recovery::health::Watermarks;
use shardforge_core::storage::port::Family;
use shardforge_io_sim::degradation::{Damage, Degradation};
use shardforge_io_sim::disk::LogDamage;
use shardforge_io_sim::parts::StoreOperation;
use shardforge_io_sim::{Fault, World};

use super::{Drill, SECOND, Verdict, ask, count, insert, recover, rows_of, stall};
use crate::checker::converged::pairs_of;
use crate::checker::progress::inject;
use crate::finding::{Checker, Violation};

fn set_scrub_period(world: &mut World, every: Duration) {
    for id in world.ids() {
        let Some(host) = world.host_mut(id) else { continue };
        host.config.tuning.scrub_every = every;
        let Watermarks { low, full } = host.config.tuning.watermarks;
        inject(world, Fault::Degrade(id, Degradation::Reload(low, full)));
    }
    world.run_for(Duration::ZERO);
}

/// The scrub of a follower takes several periods. Its store has damage that only the end of a scrub finds.
/// The node must find it.
pub(super) fn slow_scrub(Drill { world, mut limits, shard, follower, .. }: Drill<'_>) -> Verdict {
    const CHUNK_BYTES: u32 = 64_000;
    const SCRUB_TIME: Duration = Duration::from_secs(4);
    /// The drill waits for the time of so many scrubs.
    const SCRUBS_MAX: u32 = 15;
    let host = &world.hosts()[&follower];
    let Ok(store) = host.stores.store(shard) else { return Ok(()) };
    let pairs = [Family::Data, Family::Index, Family::Meta].map(|family| pairs_of(store, family));
    let bytes: usize = pairs.iter().flatten().map(|(key, value)| key.len() + value.len()).sum();
    let reads = 2 + bytes as u32 / CHUNK_BYTES;
    let period = host.config.tuning.scrub_every;
    limits.0.extend([("scrub_chunk_bytes", [CHUNK_BYTES; 3]), ("scrub_pause", [1; 3])]);
    world.limits = limits.of_machines();
    inject(world, Fault::Degrade(follower, Degradation::Store(shard, Damage::Manifest)));
    set_scrub_period(world, SECOND);
    // One read ends in each round.
    for _ in 0..SCRUBS_MAX * reads {
        stall(world, follower, Some(shard), StoreOperation::Export);
        world.run_for(SCRUB_TIME / reads);
        world.end_parts(Mono::MAX);
        let host = &world.hosts()[&follower];
        let is_repaired = !host.degradations.damage.contains_key(&shard);
        if is_repaired || host.node.as_ref().is_some_and(|node| node.is_damaged(shard)) {
            set_scrub_period(world, period);
            return recover(world, follower, "a slow scrub");
        }
    }
    let what = format!("no scrub finds the damage in the slow store of {shard} on {follower}");
    Err(Violation::new(Checker::Convergence, what))
}

/// Two of three nodes have some commits. The log of one is damaged, and the other one is cut off. The commits must survive.
pub(super) fn lone_holder(Drill { world, leader, follower, .. }: Drill<'_>) -> Verdict {
    let mut others: Vec<NodeId> = world.ids();
    others.retain(|id| *id != leader && *id != follower);
    if others.len() != 1 {
        return Ok(());
    }
    inject(world, Fault::Partition(others));
    world.run_for(2 * SECOND);
    let acknowledged = (3_000..3_008)
        .take_while(|&key| rows_of(ask(world, leader, &insert(key..key + 1))).is_some())
        .count();
    inject(world, Fault::DamageLog(follower, LogDamage::Byte));
    inject(world, Fault::Heal);
    inject(world, Fault::Partition(vec![leader]));
    world.run_for(3 * SECOND);
    world.heal();
    recover(world, follower, "damage to its log during a partition")?;
    if let Some(found) =
        count(world, follower, 3_000..3_008).filter(|row_count| *row_count < acknowledged)
    {
        let what = format!("{found} of {acknowledged} rows survive the damage to one log");
        return Err(Violation::new(Checker::AcknowledgedWrites, what));
    }
    Ok(())
}
