//! Checks that nothing of the transactions is left after all clients have ended.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_io_sim::World;

use super::model::ensure;
use crate::finding::Violation;

/// The tasks of an idle node: so many for itself, for each replica, and for each member of a replica's group.
const TASKS_MAX: [usize; 3] = [40, 12, 4];
/// Later writes confirm that a segment is free, so an idle log can have some.
const FREE_SEGMENTS_MAX: u64 = 4;
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Each new leader waits for the coordinator of open batches again. Refused merges change the leader of an idle shard.
const TIMED_PER_TERM: &str = "open or aborted batches";
/// The pause between those merges doubles, so a long term must come.
const ALL_TERMS_WAIT_MAX: Duration = Duration::from_secs(120);
/// No periodic task has this interval, so the polls meet each of them in different phases.
const POLL_EVERY: Duration = Duration::from_micros(47_317);

/// Runs until each kind of state has been absent once from each node. Periodic tasks create some of them again and again.
///
/// # Errors
///
/// If one remains.
pub fn check(world: &mut World) -> Result<(), Violation> {
    let start = world.now();
    let mut left =
        BTreeMap::from_iter(leftovers(world).into_iter().map(|(kind, term)| (kind, (term, start))));
    while !left.is_empty() {
        let is_in_time = world.now() < start + ALL_TERMS_WAIT_MAX
            && left.values().all(|(_, since)| world.now() < *since + WAIT_MAX);
        ensure!(is_in_time, Leftovers, "an idle cluster has {:?}", left.keys());
        world.run_for(POLL_EVERY);
        let found = leftovers(world);
        left.retain(|kind, _| found.contains_key(kind));
        for (kind, first_seen) in
            left.iter_mut().filter(|(kind, first_seen)| first_seen.0 != found[*kind])
        {
            *first_seen = (found[kind], world.now());
        }
    }
    Ok(())
}

/// Returns each leftover, with the term of its shard if a new term restarts its timeout.
fn leftovers(world: &World) -> BTreeMap<String, Option<u64>> {
    let mut found = BTreeMap::new();
    for host in world.members() {
        let Some(node) = &host.node else { continue };
        let mut kinds = node.leftovers();
        let [tasks, calls] = node.tasks_and_calls();
        let mut tasks_max = TASKS_MAX[0];
        for (shard, status) in node.raft_status() {
            tasks_max += TASKS_MAX[1] + TASKS_MAX[2] * status.membership.membership.members.len();
            let replica_leftovers =
                node.replica(shard).into_iter().flat_map(|replica| replica.leftovers());
            found.extend(replica_leftovers.filter(|leftover| leftover.1).map(|(kind, _)| {
                (
                    format!("{kind} in {shard} on {}", host.id),
                    (kind == TIMED_PER_TERM).then_some(status.term),
                )
            }));
        }
        kinds.extend(host.cells.iter().flat_map(|cell| cell.leftovers()));
        kinds.push(("too many tasks", tasks_max < tasks));
        let segments_max = node.needed_segments() + FREE_SEGMENTS_MAX;
        kinds.push(("free segments", segments_max < host.disk.segments() as u64));
        kinds.push(("calls", 0 < calls));
        kinds.push(("temporary files", 0 < host.stores.temporary_files()));
        found.extend(
            kinds
                .iter()
                .filter(|leftover| leftover.1)
                .map(|(kind, _)| (format!("{kind} on {}", host.id), None)),
        );
    }
    found
}
