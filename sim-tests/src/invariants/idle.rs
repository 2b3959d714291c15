//! Checks that nothing of the transactions is left after all clients have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use shardforge_io_sim::World;

use super::model::ensure;
use crate::finding::Violation;

/// The tasks of an idle node: so many for itself, for each replica, and for each member of a replica's group.
const TASKS_MAX: [usize; 3] = [40, 12, 4];
/// Later writes confirm that a segment is free, so an idle log can have some.
const FREE_SEGMENTS_MAX: u64 = 4;
const WAIT_MAX: Duration = Duration::from_secs(30);
/// No periodic task has this interval, so the polls meet each of them in different phases.
const POLL_EVERY: Duration = Duration::from_micros(47_317);

/// Runs until each kind of state has been absent once from each node. Periodic tasks create some of them again and again.
///
/// # Errors
///
/// If one remains.
pub fn check(world: &mut World) -> Result<(), Violation> {
    let (mut left, until) = (leftovers(world), world.now() + WAIT_MAX);
    while !left.is_empty() {
        ensure!(world.now() < until, Leftovers, "an idle cluster has {left:?}");
        world.run_for(POLL_EVERY);
        left = &left & &leftovers(world);
    }
    Ok(())
}

fn leftovers(world: &World) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for host in world.members() {
        let Some(node) = &host.node else { continue };
        let (mut kinds, [tasks, calls], mut tasks_max) =
            (node.leftovers(), node.tasks_and_calls(), TASKS_MAX[0]);
        for (shard, status) in node.raft_status() {
            tasks_max += TASKS_MAX[1] + TASKS_MAX[2] * status.membership.membership.members.len();
            let own = node.replica(shard).into_iter().flat_map(|replica| replica.leftovers());
            found.extend(
                own.filter(|it| it.1).map(|(kind, _)| format!("{kind} in {shard} on {}", host.id)),
            );
        }
        kinds.push(("too many tasks", tasks_max < tasks));
        let segments_max = node.needed_segments() + FREE_SEGMENTS_MAX;
        kinds.push(("free segments", segments_max < host.disk.segments() as u64));
        kinds.push(("calls", 0 < calls));
        kinds.push(("temporary files", 0 < host.stores.temporary_files()));
        found.extend(
            kinds.iter().filter(|it| it.1).map(|(kind, _)| format!("{kind} on {}", host.id)),
        );
    }
    found
}
