//! Tests of an idle cluster: how many frames its nodes send, and how often they wake up.

use std::time::Duration;

use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

use crate::elastic::{HOUR, SECOND, n, start};
use crate::filler::inject;
use crate::puppet::Puppet;

/// Returns how many frames all nodes of an idle cluster send per second, and how many inputs they handle.
fn a_second(shards: u32) -> (u64, u64) {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = shards;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    world.run_for(Duration::from_secs(5));
    let sent = |world: &World| world.hosts().values().map(|host| host.frames_sent).sum::<u64>();
    let before = (sent(&world), world.handled);
    world.run_for(Duration::from_secs(10));
    assert!(world.ids().iter().all(|id| world.hosts()[id].node.is_some()));
    ((sent(&world) - before.0) / 10, (world.handled - before.1) / 10)
}

/// There are six directions between three nodes. Each carries at most one frame and one reply per 50 ms, which
/// is 40 frames per second, and a few for liveness and the clock.
#[test]
fn heartbeats_of_many_groups_share_frames() {
    let few = a_second(1).0;
    let many = a_second(12).0;
    assert!(80 <= few, "{few} frames a second: no heartbeats");
    assert!(many <= 6 * 60, "{many} frames a second for twelve shards, {few} for one");
}

/// A group with a leader does not wake its nodes to check whether an election is due.
#[test]
fn quiet_groups_do_not_wake_their_nodes() {
    let few = a_second(1).1;
    let many = a_second(12).1;
    println!("inputs a second: {few} with one shard, {many} with twelve");
    assert!(many <= 2 * few, "{many} inputs a second for twelve shards, {few} for one");
}

/// Returns a cluster whose twelve data shards have a table, and have been idle for a while.
fn quiet_cluster() -> World {
    let mut world = start(3, |cluster| cluster.config.initial_shard_count = 12);
    Puppet::at(&mut world, 1)
        .run(&mut world, "CREATE TABLE t AS SELECT id FROM generate_series(1, 100) id");
    world.run_for(7 * SECOND);
    world
}

/// Returns the terms of the data shards on a node.
fn terms(world: &World, machine: u32) -> Vec<u64> {
    let groups = world.hosts()[&n(machine)].node.as_ref().unwrap().raft_status();
    groups[1..].iter().map(|(_, status)| status.term).collect()
}

/// Twelve groups would send 480 heartbeats a second.
#[test]
fn idle_groups_send_no_heartbeats_and_keep_their_leaders() {
    let world = &mut quiet_cluster();
    let before = terms(world, 2);
    let earlier = world.hosts()[&n(1)].messages_sent.0;
    world.run_for(10 * SECOND);
    let sent = (world.hosts()[&n(1)].messages_sent.0 - earlier) / 10;
    assert!((60..180).contains(&sent), "{sent} messages a second");
    inject(world, Fault::Crash(n(3), SECOND));
    world.run_for(5 * SECOND);
    inject(world, Fault::OneWay(n(1), n(3)));
    // After a longer cut the leaders move to the node that reaches both others.
    world.run_for(4 * SECOND);
    assert_eq!(terms(world, 2), before);
}

#[test]
fn a_quiet_group_serves_at_once() {
    let world = &mut quiet_cluster();
    let session = Puppet::at(world, 1);
    for sql in ["INSERT INTO t VALUES (0)", "SELECT FROM t WHERE id < 0", "DELETE FROM t"] {
        world.run_for(Duration::from_millis(2_700));
        let began = world.now();
        session.run(world, sql);
        assert!(world.now().since(began) <= SECOND / 20, "{sql}: {:?}", world.now().since(began));
    }
}

#[test]
fn quiet_groups_replace_a_leader_that_has_failed_or_receives_nothing() {
    let deaf = [2, 3].map(|machine| Fault::OneWay(n(machine), n(1)));
    for (faults, time) in [(vec![Fault::Crash(n(1), HOUR)], SECOND), (deaf.to_vec(), 4 * SECOND)] {
        let world = &mut quiet_cluster();
        faults.into_iter().for_each(|fault| inject(world, fault));
        world.run_for(time);
        let groups = world.hosts()[&n(3)].node.as_ref().unwrap().raft_status();
        let leaders = Vec::from_iter(groups.iter().map(|(_, status)| status.leader));
        assert!(
            leaders.iter().all(|leader| leader.is_some_and(|leader| leader != n(1))),
            "{leaders:?}"
        );
    }
}
