//! Tests of distance, slow disks and cut links that last.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD};
use shardforge_io_sim::conditions::{Conditions, LinkCondition, MachineCondition};
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

use crate::filler::{execute, inject};
use crate::puppet::Puppet;

/// The timeouts have followed a change of the conditions after this time.
const ADAPTED: Duration = Duration::from_secs(15);

fn cluster() -> World {
    let mut cluster = Cluster { real_times: true, ..Cluster::of(3) };
    cluster.config.initial_shard_count = 4;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    execute(&mut world, &["CREATE TABLE t (id serial PRIMARY KEY)"]);
    world
}

fn adapt_to(world: &mut World, conditions: Conditions) {
    world.set_conditions(conditions);
    world.run_for(ADAPTED);
}

fn distant(world: &World, round_trip_ms: u64) -> Conditions {
    let one_way = Duration::from_millis(round_trip_ms / 2);
    Conditions::uniform(
        &world.ids(),
        LinkCondition { one_way, ..Default::default() },
        Default::default(),
    )
}

fn cut(world: &World, directions: &[(NodeId, NodeId)]) -> Conditions {
    let mut conditions = distant(world, 0);
    directions.iter().for_each(|link| conditions.links.entry(*link).or_default().is_cut = true);
    conditions
}

/// Returns the leader of the system shard, and then the other nodes.
fn leader_first(world: &World) -> [NodeId; 3] {
    let mut ids: [NodeId; 3] = world.ids().try_into().unwrap();
    ids.sort_by_key(|id| Some(*id) != world.leader_of(SYSTEM_SHARD));
    ids
}

fn sum_of_terms(world: &World) -> u64 {
    let nodes = world.hosts().values().flat_map(|host| &host.node);
    nodes.flat_map(|node| node.raft_status()).map(|(_, status)| status.term).sum()
}

fn has_alarm(world: &World, node: NodeId, words: &str) -> bool {
    let alarms = world.hosts()[&node].node.as_ref().unwrap().status().alarms;
    alarms.iter().any(|(_, text)| text.contains(words))
}

/// Inserts rows at each node in turns.
fn write_everywhere(world: &mut World, turns: usize) {
    let sessions = [1, 2, 3].map(|machine| Puppet::at(world, machine));
    for session in sessions.iter().cycle().take(3 * turns) {
        session.run(world, "INSERT INTO t VALUES (DEFAULT), (DEFAULT)");
    }
}

/// Stops the leader of the system shard for good, and returns the time until another node has written.
fn failover(world: &mut World) -> Duration {
    let [leader, follower, _] = leader_first(world);
    let session = Puppet::at(world, follower.machine_number());
    session.run(world, "INSERT INTO t VALUES (DEFAULT)");
    inject(world, Fault::Crash(leader, Duration::from_hours(1)));
    let began = world.now();
    while !session.ask(world, "INSERT INTO t VALUES (DEFAULT)").is_empty() {}
    world.now().since(began)
}

fn terms_begun_at(round_trip_ms: u64) -> u64 {
    let world = &mut cluster();
    adapt_to(world, distant(world, round_trip_ms));
    let before = sum_of_terms(world);
    write_everywhere(world, 10);
    sum_of_terms(world) - before
}

#[test]
fn distant_nodes_commit_without_elections() {
    assert_eq!([60, 150, 300].map(terms_begun_at), [0; 3]);
}

#[cfg(planted)]
#[test]
#[should_panic = "57P03"]
fn planted_b292_stops_distant_nodes() {
    shardforge_core::probe::with_bug(292, || terms_begun_at(300));
}

#[test]
fn a_failover_takes_time_in_proportion_to_the_present_distance() {
    let world = &mut cluster();
    adapt_to(world, distant(world, 150));
    let far = failover(world);
    assert!(far < Duration::from_secs(5), "{far:?}");

    let world = &mut cluster();
    adapt_to(world, distant(world, 300));
    adapt_to(world, Conditions::default());
    let near = failover(world);
    assert!(near < Duration::from_secs(1), "{near:?}");
}

#[test]
fn one_distant_node_does_not_keep_the_leaderships() {
    let world = &mut cluster();
    let [leader, ..] = leader_first(world);
    let mut conditions = distant(world, 100);
    conditions.links.retain(|(from, to), _| leader == *from || leader == *to);
    adapt_to(world, conditions);
    assert_ne!(leader_first(world)[0], leader);
}

/// Returns whether two nodes have read without a quorum at the same time, after both followers have restarted.
fn do_leases_overlap() -> bool {
    let world = &mut cluster();
    adapt_to(world, distant(world, 300));
    let [leader, followers @ ..] = leader_first(world);
    let isolation = followers.map(|follower| [(leader, follower), (follower, leader)]).concat();
    world.set_conditions(cut(world, &isolation));
    followers.into_iter().for_each(|follower| inject(world, Fault::Kill(follower, Duration::ZERO)));
    let mut readers = Vec::new();
    for _ in 0..500 {
        world.run_for(Duration::from_millis(10));
        let reads = |id: &&NodeId| {
            let host = &world.hosts()[id];
            let now = host.clock.now(world.now()).mono;
            host.node.as_ref().is_some_and(|node| node.reads_alone(SYSTEM_SHARD, now))
        };
        readers.push(world.ids().iter().filter(reads).count());
    }
    assert_eq!(
        [readers[0], readers[499]],
        [1, 1],
        "the old leader reads first, and a new one last"
    );
    readers.contains(&2)
}

#[test]
fn a_long_promise_outlasts_a_restart() {
    assert!(!do_leases_overlap());
}

#[cfg(planted)]
#[test]
fn planted_b293_elects_a_leader_during_a_long_lease() {
    assert!(shardforge_core::probe::with_bug(293, do_leases_overlap));
}

#[test]
fn a_cut_link_is_bypassed_and_the_third_node_leads() {
    for is_one_way in [false, true] {
        let world = &mut cluster();
        let [leader, follower, third] = leader_first(world);
        let directions = [(follower, leader), (leader, follower)];
        adapt_to(world, cut(world, &directions[..2 - usize::from(is_one_way)]));
        write_everywhere(world, 2);
        assert!(world.hosts().values().all(|host| host.serving));
        assert!(has_alarm(world, follower, &format!("{leader} is reached only through {third}")));
        assert_eq!(leader_first(world)[0], third);
        adapt_to(world, Conditions::default());
        assert!(!has_alarm(world, follower, ""));
    }
}

#[test]
fn a_node_that_only_receives_is_not_ready() {
    let world = &mut cluster();
    let [leader, follower, third] = leader_first(world);
    world.set_conditions(cut(world, &[(follower, leader), (follower, third)]));
    world.run_for(Duration::from_secs(2));
    assert_eq!([leader, follower, third].map(|id| world.hosts()[&id].serving), [true, false, true]);
    assert!(has_alarm(world, follower, "answers none"));
}

#[test]
fn slow_disks_and_links_have_alarms_and_still_commit() {
    let world = &mut cluster();
    let first = NodeId::machine(1);
    let slow = Duration::from_millis(300);
    let link = LinkCondition { one_way: slow, ..Default::default() };
    let machine = MachineCondition { sync: slow, ..Default::default() };
    adapt_to(world, Conditions::uniform(&world.ids(), link, machine));
    write_everywhere(world, 2);
    assert!(
        has_alarm(world, first, "a sync takes") && has_alarm(world, first, "a round trip to n2")
    );
}

#[test]
fn repeated_elections_have_an_alarm_and_handovers_have_none() {
    let down = Duration::from_millis(900);
    for (fault, is_election) in
        [(Fault::HandOver(SYSTEM_SHARD), false), (Fault::PauseLeader(SYSTEM_SHARD, down), true)]
    {
        let world = &mut cluster();
        for _ in 0..5 {
            inject(world, fault.clone());
            world.run_for(3 * down / 2);
        }
        let is_raised = world.ids().into_iter().any(|node| has_alarm(world, node, "elections"));
        assert_eq!(is_raised, is_election);
    }
}
