//! Drills in which one of three nodes starts from an old copy of its disk.

use std::ops::Range;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::node::effect::HaltReason;
use shardforge_io_sim::{Fault, World};

use super::{Drill, SECOND, Verdict, ask, count, insert, recover, replicas, rows_of};
use crate::checker::progress::inject;
use crate::finding::{Checker, Violation};
use crate::retry::wait;

/// Returns the remaining node, if there are three and each has all shards.
fn third_node(world: &World, pair: [NodeId; 2]) -> Option<NodeId> {
    let nodes = <[NodeId; 3]>::try_from(world.ids()).ok()?;
    let has_all = |id: &NodeId| replicas(world, *id).len() == world.topology().shards.len();
    nodes.into_iter().find(|id| !pair.contains(id)).filter(|_| nodes.iter().all(has_all))
}

/// Cuts off one node, and no other.
fn isolate(world: &mut World, node: NodeId) {
    let nodes = world.ids();
    world.net.heal();
    world.net.partition(&nodes, &[node]);
}

fn restart(world: &mut World, node: NodeId) -> Verdict {
    inject(world, Fault::Kill(node, Duration::ZERO));
    world.run_for(SECOND);
    recover(world, node, "a restart")
}

/// Inserts keys one by one until that fails. Returns the number of acknowledged ones.
fn write(world: &mut World, node: NodeId, keys: Range<u32>) -> usize {
    keys.take_while(|&key| rows_of(ask(world, node, &insert(key..key + 1))).is_some()).count()
}

fn expect_rows(world: &mut World, node: NodeId, keys: Range<u32>, acknowledged: usize) -> Verdict {
    world.heal();
    world.ids().into_iter().try_for_each(|id| recover(world, id, "a start from an old disk"))?;
    let Some(found) = count(world, node, keys).filter(|found| *found < acknowledged) else {
        return Ok(());
    };
    let what = format!("{found} of {acknowledged} rows survive a start from an old disk");
    Err(Violation::new(Checker::AcknowledgedWrites, what))
}

/// Two nodes have some commits. One gets an old disk, and the other one is cut off. The third node has a later mark of that disk, so
/// the commits must survive.
pub(super) fn lost_entries(Drill { world, rng, leader, follower, .. }: Drill<'_>) -> Verdict {
    let Some(third) = third_node(world, [leader, follower]) else { return Ok(()) };
    let copy = world.copy_disk(follower);
    if rng.chance(0.5) {
        restart(world, follower)?;
    } else if write(world, leader, 4_100..4_140) < 40 {
        return Ok(());
    }
    let loses_memory = rng.chance(0.5);
    world.run_for(if loses_memory { 7 * SECOND } else { SECOND });
    isolate(world, third);
    if loses_memory {
        inject(world, Fault::Kill(third, Duration::ZERO));
    }
    world.run_for(2 * SECOND);
    let acknowledged = write(world, leader, 4_000..4_008);
    isolate(world, leader);
    world.start_from(copy);
    if rng.chance(0.5) {
        world.run_for(Duration::from_micros(1 << rng.between(8, 20)));
        inject(world, Fault::Kill(follower, Duration::ZERO));
    }
    world.run_for(3 * SECOND);
    expect_rows(world, follower, 4_000..4_008, acknowledged)
}

/// A follower helps to replace a leader that is cut off. Then it gets an old disk, and reaches only that leader.
pub(super) fn lost_vote(Drill { world, leader, follower, .. }: Drill<'_>) -> Verdict {
    let Some(third) = third_node(world, [leader, follower]) else { return Ok(()) };
    let copy = world.copy_disk(follower);
    restart(world, follower)?;
    isolate(world, leader);
    world.run_for(2 * SECOND);
    let mut acknowledged = write(world, third, 5_000..5_004);
    isolate(world, third);
    world.start_from(copy);
    world.run_for(3 * SECOND);
    acknowledged += write(world, leader, 5_004..5_008);
    expect_rows(world, follower, 5_000..5_008, acknowledged)
}

/// As [`lost_entries`], but the third node is cut off before the copy, so the commits are lost. When their last holder returns, it
/// must stop and keep them, whether it gets entries or a snapshot.
pub(super) fn fork(Drill { world, rng, leader, follower, .. }: Drill<'_>) -> Verdict {
    let Some(third) = third_node(world, [leader, follower]) else { return Ok(()) };
    let sends_snapshot = rng.chance(0.5);
    // The next start must not apply the drawn settings again.
    world.limits.iter_mut().for_each(|limits| limits.settings.clear());
    for id in [follower, third].into_iter().filter(|_| sends_snapshot) {
        world.host_mut(id).into_iter().for_each(|host| host.config.log_keep_entries = 0);
        restart(world, id)?;
    }

    // Cut off the third node, and copy the disk of the follower.
    isolate(world, third);
    world.run_for(2 * SECOND);
    let copy = world.copy_disk(follower);
    let copied = replicas(world, follower);
    // After an election, both sides of the fork use the same term.
    let repeats_term = !sends_snapshot && rng.chance(0.5);
    if repeats_term {
        inject(world, Fault::Kill(follower, Duration::ZERO));
        inject(world, Fault::Kill(leader, Duration::ZERO));
        world.run_for(SECOND);
        // A log with earlier damage needs its peers at each start. Without the third node, no majority is left then.
        let mut statuses = [leader, follower].into_iter().flat_map(|id| replicas(world, id));
        if statuses.any(|(_, status)| !status.trusted) {
            return Ok(());
        }
        recover(world, leader, "a restart")?;
    }

    // Commit rows that only the leader and the follower have.
    let acknowledged = write(world, leader, 6_000..6_008);
    let committed = replicas(world, leader);
    world.run_for(SECOND);
    world.end_observation();

    // Cut off the leader, and start the follower from the old copy. It commits other rows with the third node.
    isolate(world, leader);
    if repeats_term || rng.chance(0.7) {
        inject(world, Fault::Kill(leader, Duration::ZERO));
    }
    world.start_from(copy);
    world.run_for(3 * SECOND);
    if acknowledged == 0 || write(world, third, 6_100..6_130) < 30 {
        return Ok(());
    }
    if sends_snapshot {
        world.run_for(5 * SECOND);
        [follower, third].into_iter().for_each(|id| inject(world, Fault::Compact(id)));
        world.run_for(SECOND);
    }
    let mut statuses = world.ids().into_iter().flat_map(|id| replicas(world, id));
    if repeats_term
        && statuses
            .any(|(shard, status)| copied.get(&shard).is_none_or(|old| old.applied < status.purged))
    {
        return Ok(());
    }

    // The old leader returns. It must halt, and its log must keep the committed entries.
    world.heal();
    let has_stopped = wait(
        world,
        |world| matches!(&world.hosts()[&leader].halted, Some(HaltReason::DataDirectory(reason)) if reason.contains("lacks the committed")),
    );
    let log = world.hosts()[&leader].disk.shadow();
    let keeps_all = committed.iter().all(|(shard, status)| {
        status.applied.is_none_or(|at| log.holds(*shard, at.index, at.term))
    });
    if has_stopped && keeps_all {
        return Ok(());
    }
    let what = format!(
        "{leader} has the last copy of {acknowledged} rows; it stops: {has_stopped}, it keeps them: {keeps_all}"
    );
    Err(Violation::new(Checker::AcknowledgedWrites, what))
}
