//! Tests of writers whose rows have many readers.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD};
use shardforge_harness::workload::pollers;
use shardforge_io_sim::World;

use crate::elastic::{SECOND, start};
use crate::puppet::Puppet;

const MILLISECOND: Duration = Duration::from_millis(1);
const READ: &str = "SELECT v FROM t WHERE k = 5";
const UPDATE: &str = "UPDATE t SET v = v + 1 WHERE k = 5";

/// Returns a cluster, the leader of its system shard, and another node.
fn cluster(has_one_shard: bool) -> (World, NodeId, NodeId) {
    let mut world =
        start(3, |cluster| cluster.config.initial_shard_count = if has_one_shard { 1 } else { 4 });
    let tables =
        "CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t SELECT generate_series(1, 9), 0";
    Puppet::at(&mut world, 1).run(&mut world, tables);
    world.run_for(3 * SECOND);
    world.net.network_faults.latency_us = 1_000;
    let leader = world.leader_of(SYSTEM_SHARD).unwrap();
    (world, leader, NodeId::machine(leader.machine_number() % 3 + 1))
}

/// Returns how often one client changes rows in a simulated half second.
fn count_writes(world: &mut World, node: NodeId, write: &str) -> u64 {
    let writer = pollers::start(world, node, 1, write, Duration::ZERO);
    world.run_for(SECOND / 2);
    let results = writer.take();
    assert_eq!(results.last_error, None);
    results.successes
}

/// Returns the number of writes beside readers, in percent of that without readers.
fn percent_of_writes(has_one_shard: bool, read: &str, write: &str) -> u64 {
    let (mut world, leader, follower) = cluster(has_one_shard);
    let alone = count_writes(&mut world, follower, write);
    let readers = pollers::start(&mut world, leader, 20, read, MILLISECOND);
    let beside_readers = count_writes(&mut world, follower, write);
    let reads = readers.take();
    println!("{read}: {alone} writes alone, {beside_readers} beside {reads:?}");
    assert!(200 < reads.successes && reads.last_error.is_none());
    100 * beside_readers / alone
}

#[test]
fn a_row_with_many_readers_takes_half_as_many_updates() {
    assert!(50 <= percent_of_writes(true, READ, UPDATE));
}

#[test]
fn scans_and_key_locks_do_not_starve_a_writer() {
    for read in ["SELECT k FROM t ORDER BY k LIMIT 7", "SELECT v FROM t WHERE k = 5 FOR KEY SHARE"]
    {
        assert!(40 <= percent_of_writes(true, read, UPDATE));
    }
}

#[test]
fn readers_do_not_starve_a_commit_in_several_shards() {
    assert!(40 <= percent_of_writes(false, "SELECT sum(v) FROM t", "UPDATE t SET v = v + 1"));
}

/// The timestamp cache joins these scans to one span, which contains the written row.
#[test]
fn scans_around_a_row_do_not_starve_its_writer() {
    let scans = "SELECT v FROM t WHERE k < 3; SELECT v FROM t WHERE k > 7;".repeat(3);
    assert!(40 <= percent_of_writes(true, &scans, UPDATE));
}

#[test]
fn readers_continue_after_the_crash_of_a_pushed_writer() {
    let (mut world, leader, follower) = cluster(true);
    let readers = pollers::start(&mut world, leader, 10, READ, MILLISECOND);
    let _writer = pollers::start(&mut world, follower, 1, UPDATE, Duration::ZERO);
    let pushes = |world: &World| world.marks().get("CommitPushed").copied().unwrap_or(0);
    let before = pushes(&world);
    assert!((0..10_000).any(|_| {
        world.run_for(MILLISECOND / 10);
        before < pushes(&world)
    }));
    // After its first push the writer needs a new timestamp. Later commits have a spare one.
    world.crash(follower);
    world.run_for(20 * MILLISECOND);
    readers.take();
    world.run_for(50 * MILLISECOND);
    assert_eq!(readers.take().successes, 0, "the row is not reserved");
    world.run_for(SECOND / 4);
    assert!(0 < readers.take().successes);
}
