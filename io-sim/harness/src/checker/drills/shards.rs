//! Drills that split and merge a shard.

use std::time::Duration;

use shardforge_core::base::id::ShardId;
use shardforge_core::mark::Mark;
use shardforge_core::node::admin::{MergeShards, SplitShard};
use shardforge_io_sim::aimed::{AimedFault, FaultAction, FaultTarget};
use shardforge_io_sim::parts::{MessageFault, PeerMessageKind, StoreOperation};
use shardforge_io_sim::{Fault, World};

use super::{
    Drill, PREPARE, SECOND, Verdict, ask, count, end_prepared, harm, insert, replicas, rows_of,
    stall,
};
use crate::checker::converged;
use crate::checker::dialogue::Dialogue;
use crate::checker::progress::inject;
use crate::finding::{Checker, Violation};
use crate::retry::wait;

fn is_replaced(world: &World, shard: ShardId) -> bool {
    !world.topology().shards.contains_key(&shard)
}

/// A split begins while a proposal cannot commit. Later a node loses power while it removes the parent.
/// The split must end, and the space of the parent must become free.
pub(super) fn stalled_split(Drill { world, mut limits, shard, leader, .. }: Drill<'_>) -> Verdict {
    limits.0.insert("split_retire_timeout", [5; 3]);
    limits.0.remove("handover_wait");
    world.limits = limits.of_machines();
    harm(world, MessageFault { kind: Some(PeerMessageKind::Entries), ..MessageFault::stop(shard) });
    let session = Dialogue::open(world, leader);
    session.send(&insert(1_000..1_024));
    world.run_for(SECOND / 10);
    world.operate(leader, SplitShard { shard, border: None });
    world.run_for(SECOND);
    world.heal();
    if world.topology().split_of(shard).is_none() {
        return Ok(());
    }
    let crash = AimedFault {
        mark: Mark::TombstoneDurable,
        skipped: 0,
        target: FaultTarget::Here,
        action: FaultAction::CrashBefore,
        delay: Duration::ZERO,
        down: SECOND / 10,
    };
    inject(world, Fault::Aimed(crash));
    let is_free =
        |world: &World| world.hosts().values().all(|host| host.stores.ids().all(|id| id != shard));
    if wait(world, is_free) || wait(world, is_free) {
        return Ok(());
    }
    let how = if is_replaced(world, shard) { "leaves its store" } else { "does not end" };
    Err(Violation::new(Checker::Convergence, format!("the split of {shard} {how}")))
}

/// On one node, the upper child of a split keeps the rows of the lower one. The lower one deletes them and removes their
/// tombstones. Then both merge. The rows must not return.
pub(super) fn untrimmed_merge(drill: Drill<'_>) -> Verdict {
    let Drill { world, mut limits, shard, leader, .. } = drill;
    limits.0.retain(|name, _| !name.starts_with("merge_") && *name != "vacuum_reports_wait");
    // A stalled step still removes its versions, so it has to be short.
    limits.0.extend([("versions_collected_max", [20; 3]), ("gc_pause", [1; 3])]);
    world.limits = limits.of_machines();
    if rows_of(ask(world, leader, &insert(2_000..2_064))).is_none() {
        return Ok(());
    }
    // A fault cannot name a child before the split is complete. Until then all stores stall, each with its own fault.
    for _ in 0..=world.topology().shards.len() {
        stall(world, leader, None, StoreOperation::Collect);
    }
    world.operate(leader, SplitShard { shard, border: None });
    world.run_for(SECOND);
    let Some(split) = world.topology().split_of(shard) else { return Ok(()) };
    if !wait(world, |world| is_replaced(world, shard)) {
        return Ok(());
    }
    let [low, high] = split.ids();
    world.heal();
    stall(world, leader, Some(high), StoreOperation::Collect);
    if rows_of(ask(world, leader, "DELETE FROM drill WHERE k >= 2000 AND k < 2064")).is_none() {
        return Ok(());
    }
    for _ in 0..3 {
        world.run_for(SECOND);
        if !is_replaced(world, low) {
            ask(world, leader, "VACUUM");
            world.run_for(2 * SECOND);
            world.operate(leader, MergeShards([low, high]));
            world.run_for(SECOND);
        }
    }
    world.heal();
    world.run_for(SECOND);
    if let Some(found @ 1..) = count(world, leader, 2_000..2_064) {
        let what = format!("{found} deleted rows have returned after a split and a merge");
        return Err(Violation::new(Checker::AcknowledgedWrites, what));
    }
    // Another node may lead the merged shard.
    converged::check(world)
        .err()
        .filter(|violation| violation.checker != Checker::Convergence)
        .map_or(Ok(()), Err)
}

/// A prepared transaction keeps the threshold of a lower child back during a vacuum. Then it merges with its sibling.
/// The checker of inheritance judges the result.
pub(super) fn uneven_merge(Drill { world, mut limits, shard, leader, .. }: Drill<'_>) -> Verdict {
    limits.0.retain(|name, _| !name.starts_with("merge_") && *name != "vacuum_reports_wait");
    world.limits = limits.of_machines();
    world.operate(leader, SplitShard { shard, border: None });
    world.run_for(SECOND);
    let Some(split) = world.topology().split_of(shard) else { return Ok(()) };
    if !wait(world, |world| is_replaced(world, shard)) {
        return Ok(());
    }
    let [low, high] = split.ids();
    world.run_for(SECOND);
    let applied = |world: &World| replicas(world, world.leader_of(low)?).get(&low)?.applied;
    let key_of_low = (6_000..6_024).find(|&key| {
        let before = applied(world);
        ask(world, leader, &insert(key..key + 1));
        before < applied(world)
    });
    let Some(key) = key_of_low else { return Ok(()) };
    ask(world, leader, &format!("BEGIN; UPDATE drill SET n = 1 WHERE k = {key}; {PREPARE}"));
    world.run_for(SECOND);
    ask(world, leader, "VACUUM");
    end_prepared(world, leader, "ROLLBACK")?;
    for _ in 0..3 {
        if !is_replaced(world, low) {
            world.operate(leader, MergeShards([low, high]));
            world.run_for(2 * SECOND);
        }
    }
    Ok(())
}
