//! Tests of row locks that are lost with their leader.

use shardforge_core::base::id::ShardId;
use shardforge_io_sim::{Fault, World};

use crate::elastic::{SECOND, n, start};
use crate::filler::strike;
use crate::puppet::Puppet;

/// Returns two sessions at a node that does not lead, with a table of one row.
fn sessions() -> (World, [Puppet; 2]) {
    let mut world = start(3, |cluster| cluster.config.initial_shard_count = 1);
    let sessions = [3, 3].map(|machine| Puppet::at(&mut world, machine));
    sessions[0].run(&mut world, "CREATE TABLE t (id int PRIMARY KEY, code int UNIQUE, n int); INSERT INTO t VALUES (1, 1, 0)");
    sessions.iter().for_each(|session| session.run(&mut world, "SET transaction_retry = off"));
    (world, sessions)
}

fn lose_locks(world: &mut World) {
    let groups = world.hosts()[&n(1)].node.as_ref().unwrap().raft_status();
    assert!(
        groups.iter().any(|(shard, status)| *shard == ShardId(1) && status.leader == Some(n(1)))
    );
    strike(world, Fault::Crash(n(1), SECOND));
    world.run_for(3 * SECOND);
}

#[test]
fn an_update_of_a_row_that_changed_under_a_lost_lock_is_a_conflict() {
    for (lock, expected) in [("UPDATE", "40001"), ("SHARE", "40001"), ("KEY SHARE", "")] {
        let (mut world, [holder, other]) = sessions();
        let world = &mut world;
        let read = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT n FROM t WHERE id = 1 FOR {lock}"
        );
        assert_eq!(holder.ask(world, &read), "0");
        lose_locks(world);
        other.run(world, "UPDATE t SET n = n + 10 WHERE id = 1");
        assert_eq!(
            holder.ask(world, "UPDATE t SET n = 1 WHERE id = 1; COMMIT"),
            expected,
            "{lock}"
        );
    }
}

/// Seed 50000283. A change of a key takes a second, stronger lock.
#[test]
fn a_newer_version_of_the_same_row_is_no_duplicate() {
    let (mut world, [holder, other]) = sessions();
    let world = &mut world;
    holder.send(world, "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET code = 2 + length(pg_sleep(6)::text) WHERE id = 1");
    lose_locks(world);
    other.run(world, "UPDATE t SET code = 2 WHERE id = 1");
    assert_eq!(holder.answer(world), "40001");
}
