//! Tests of distance, slow disks and cut links that last.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_core::storage::port::Family;
use shardforge_io_sim::conditions::{Conditions, LinkCondition, MachineCondition};
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

use crate::filler::{execute, inject};
use crate::puppet::Puppet;

/// The timeouts have followed a change of the conditions after this time.
const ADAPTED: Duration = Duration::from_secs(15);

fn cluster() -> World {
    cluster_with(|_| ())
}

fn cluster_with(configure: impl FnOnce(&mut Cluster)) -> World {
    let mut cluster = Cluster { real_times: true, ..Cluster::of(3) };
    cluster.config.initial_shard_count = 4;
    configure(&mut cluster);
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

/// Returns how many terms each shard begins until it has replaced a distant leader.
fn terms_of_a_distant_failover() -> Vec<u64> {
    let world = &mut cluster_with(|cluster| cluster.config.initial_shard_count = 16);
    adapt_to(world, distant(world, 150));
    write_everywhere(world, 1);
    let [leader, follower, _] = leader_first(world);
    let status = |world: &World| world.hosts()[&follower].node.as_ref().unwrap().raft_status();
    let led =
        status(world).into_iter().filter(|(shard, _)| world.leader_of(*shard) == Some(leader));
    let mut waiting = Vec::from_iter(led.map(|(shard, status)| (shard, status.term)));
    // This wakes all groups. The followers of a quiet leader stand one after the other.
    Puppet::at(world, leader.machine_number())
        .run(world, "INSERT INTO t SELECT generate_series(1000, 1200)");
    inject(world, Fault::Crash(leader, Duration::from_hours(1)));
    let mut terms = Vec::new();
    for _ in 0..1_000 {
        world.run_for(Duration::from_millis(10));
        for (shard, now) in
            status(world).into_iter().filter(|(shard, _)| world.leader_of(*shard).is_some())
        {
            let elected = waiting.extract_if(.., |(waiter, _)| *waiter == shard);
            terms.extend(elected.map(|(_, term)| now.term - term));
        }
    }
    assert!(waiting.is_empty() && 8 <= terms.len(), "{waiting:?} {terms:?}");
    terms
}

#[test]
fn distant_followers_do_not_split_their_votes() {
    let terms = terms_of_a_distant_failover();
    assert!(terms.iter().all(|terms| *terms == 1), "{terms:?}");
}

/// Returns the time in which a follower gets 3 MB of snapshots at 500 kB/s, and the longest time for which it is not ready.
fn narrow_catch_up() -> [Duration; 2] {
    let world = &mut cluster_with(|cluster| {
        cluster.config.log_keep_entries = 5;
        cluster.config.tuning.log_flush_entries = 5;
    });
    execute(world, &["CREATE TABLE wide (id serial PRIMARY KEY, filler text)"]);
    let [leader, follower, _] = leader_first(world);
    world.net.partition(&world.ids(), &[follower]);
    let session = Puppet::at(world, leader.machine_number());
    for _ in 0..150 {
        session.run(
            world,
            "INSERT INTO wide (filler) SELECT repeat('x', 2000) FROM generate_series(1, 10)",
        );
    }
    world.run_for(Duration::from_secs(5));

    let mut conditions = distant(world, 2);
    conditions.links.retain(|(from, to), _| follower == *from || follower == *to);
    conditions.links.values_mut().for_each(|link| link.per_kib = Duration::from_millis(2));
    world.set_conditions(conditions);
    world.net.heal();
    let checksums = |world: &World, node: NodeId| {
        let stores = &world.hosts()[&node].stores;
        [1, 2, 3, 4].map(|shard| Some(stores.store(ShardId(shard)).ok()?.checksum(&[Family::Data])))
    };
    let began = world.now();
    let mut ready_at = began;
    let mut longest_unready = Duration::ZERO;
    while checksums(world, follower) != checksums(world, leader)
        && world.now().since(began) < 4 * ADAPTED
    {
        world.run_for(Duration::from_millis(100));
        longest_unready = longest_unready.max(world.now().since(ready_at));
        if world.hosts()[&follower].serving {
            ready_at = world.now();
        }
    }
    [world.now().since(began), longest_unready]
}

#[test]
fn snapshots_neither_waste_nor_block_a_narrow_link() {
    let [time, unready] = narrow_catch_up();
    // The link needs 6 s for the bytes.
    assert!((6..10).contains(&time.as_secs()) && unready.as_secs() < 2, "{time:?} {unready:?}");
}

fn slow_login() -> String {
    let world = &mut cluster_with(|cluster| {
        cluster.config.tuning.sql.login_timeout = Duration::from_millis(100)
    });
    adapt_to(world, distant(world, 300));
    let [leader, follower, _] = leader_first(world);
    Puppet::at(world, leader.machine_number()).run(world, "CREATE TABLE unknown_to_others (k int)");
    let mut conditions = distant(world, 300);
    conditions.machines.values_mut().for_each(|machine| machine.read = Duration::from_millis(500));
    world.set_conditions(conditions);
    Puppet::log_in(world, follower.machine_number(), &[]).1
}

#[test]
fn the_time_for_a_login_does_not_count_a_slow_catalog() {
    assert_eq!(slow_login(), "connected");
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
    adapt_to(world, distant(world, 600));
    let [leader, followers @ ..] = leader_first(world);
    let isolation = followers.map(|follower| [(leader, follower), (follower, leader)]).concat();
    world.set_conditions(cut(world, &isolation));
    followers.into_iter().for_each(|follower| inject(world, Fault::Kill(follower, Duration::ZERO)));
    let mut readers = Vec::new();
    for _ in 0..1_000 {
        world.run_for(Duration::from_millis(10));
        let reads = |id: &&NodeId| {
            let host = &world.hosts()[id];
            let now = host.clock.now(world.now()).mono;
            host.node.as_ref().is_some_and(|node| node.reads_alone(SYSTEM_SHARD, now))
        };
        readers.push(world.ids().iter().filter(reads).count());
    }
    assert_eq!(
        [readers[0], readers[999]],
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

/// Returns for how many steps of 10 ms a leader still reads without a quorum after its appends have stopped to arrive.
/// The answers to its last ones take so long.
fn steps_of_last_lease(answer_ms: u64) -> usize {
    let world = &mut cluster();
    adapt_to(world, distant(world, 600));
    let [leader, followers @ ..] = leader_first(world);
    let mut conditions = cut(world, &followers.map(|follower| (leader, follower)));
    for follower in followers {
        let link = conditions.links.entry((follower, leader)).or_default();
        link.one_way = Duration::from_millis(answer_ms);
    }
    world.set_conditions(conditions);
    let reads = |_: &usize| {
        world.run_for(Duration::from_millis(10));
        let host = &world.hosts()[&leader];
        let now = host.clock.now(world.now()).mono;
        host.node.as_ref().is_some_and(|node| node.reads_alone(SYSTEM_SHARD, now))
    };
    (0..1_000).take_while(reads).count()
}

#[test]
fn a_late_answer_does_not_extend_a_lease() {
    let [usual, late] = [300, 600].map(steps_of_last_lease);
    assert!(0 < late && late <= usual, "{late} steps for {usual}");
}

#[cfg(planted)]
#[test]
fn planted_b14_extends_a_lease_by_a_late_answer() {
    let [usual, late] =
        shardforge_core::probe::with_bug(14, || [300, 600].map(steps_of_last_lease));
    assert!(usual < late, "{late} steps for {usual}");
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
fn a_schema_change_that_has_lost_its_locks_commits_on_a_slow_disk() {
    let world = &mut cluster();
    let machine = MachineCondition { read: Duration::from_millis(100), ..Default::default() };
    adapt_to(world, Conditions::uniform(&world.ids(), LinkCondition::default(), machine));
    let [leader, follower, _] = leader_first(world);
    let session = Puppet::at(world, follower.machine_number());
    session.run(world, "BEGIN; CREATE TABLE u (k int PRIMARY KEY)");
    inject(world, Fault::Kill(leader, Duration::ZERO));
    world.run_for(ADAPTED);

    // The nodes take timestamps meanwhile. Each of them pushes a commit that takes longer than the oracle's hold.
    let began = world.now();
    session.run(world, "COMMIT");
    assert!(world.now().since(began) < Duration::from_secs(2));
}

/// Returns whether the leader keeps its term if its links are silent for so long, after shorter delays like those of lost frames.
fn outlasts_a_silence(silence_ms: u64) -> bool {
    let world = &mut cluster();
    let [leader, ..] = leader_first(world);
    let terms = sum_of_terms(world);
    let mut delay_links = |link, ms| {
        // A quiet group has other timeouts.
        write_everywhere(world, 1);
        let mut conditions = Conditions::uniform(&world.ids(), link, Default::default());
        conditions.links.retain(|(from, to), _| [from, to].contains(&&leader));
        world.set_conditions(conditions);
        world.run_for(Duration::from_millis(ms));
        world.set_conditions(Conditions::default());
    };
    for _ in 0..3 {
        delay_links(
            LinkCondition { one_way: Duration::from_millis(70), ..Default::default() },
            400,
        );
        delay_links(LinkCondition::default(), 2_300);
    }
    delay_links(LinkCondition { is_cut: true, ..Default::default() }, silence_ms);
    world.run_for(ADAPTED);
    terms == sum_of_terms(world)
}

#[test]
fn the_timeouts_allow_for_repeated_losses_up_to_a_limit() {
    assert!(outlasts_a_silence(700));
    assert!(!outlasts_a_silence(2_000));
}

#[test]
fn a_pause_below_the_election_timeout_costs_no_term() {
    let world = &mut cluster();
    let [leader, ..] = leader_first(world);
    let terms = sum_of_terms(world);
    inject(world, Fault::Pause(leader, Duration::from_millis(350)));
    world.run_for(ADAPTED);
    assert_eq!(sum_of_terms(world), terms);
}

#[test]
fn equal_nodes_take_no_leader_from_each_other_at_their_start() {
    for seed in 1..=8 {
        let mut cluster = Cluster { real_times: true, ..Cluster::of(3) };
        cluster.config.initial_shard_count = 4;
        let world = &mut World::new(seed, &cluster, &FaultPlan::none(), Trace::recording());
        world.set_conditions(distant(world, 150));
        world.run_for(Duration::from_millis(30 * seed));
        world.init();
        world.run_for(ADAPTED);
        let mut lines = world.trace().lines().iter();
        assert_eq!(lines.find(|line| line.contains("is far from a majority")), None);
    }
}

#[test]
fn a_cut_link_costs_no_lock() {
    for round_trip_ms in [0, 60] {
        let world = &mut cluster();
        adapt_to(world, distant(world, round_trip_ms));
        let [leader, follower, _] = leader_first(world);
        let sessions = [1, 2, 3].map(|machine| Puppet::at(world, machine));
        for (key, session) in sessions.iter().enumerate() {
            assert_eq!(session.ask(world, &format!("SELECT pg_try_advisory_lock({key})")), "t");
        }
        let mut conditions = distant(world, round_trip_ms);
        for link in [(leader, follower), (follower, leader)] {
            conditions.links.entry(link).or_default().is_cut = true;
        }
        adapt_to(world, conditions);
        for (key, session) in sessions.iter().enumerate() {
            assert_eq!(session.ask(world, &format!("SELECT pg_advisory_unlock({key})")), "t");
        }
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
