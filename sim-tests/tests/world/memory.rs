//! Tests of memory limits: the log entries that nodes keep in memory, the count for a statement, and the size of frames between nodes.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::raft::RaftStatus;
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::host::Host;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

use crate::filler::{execute, fill, keep_writing};
use crate::puppet::Puppet;

const SHARD: ShardId = ShardId(1);

fn status(host: &Host) -> RaftStatus {
    let statuses = host.node.as_ref().map(|node| node.raft_status()).unwrap_or_default();
    let shard = statuses.into_iter().find(|(shard, _)| *shard == SHARD);
    shard.map(|(_, status)| status).unwrap_or_default()
}

/// Returns a configuration with log limits in kilobytes instead of megabytes.
fn small_logs() -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.config.log_flush_bytes = 256 << 10;
    cluster.config.log_keep_bytes = 128 << 10;
    cluster.config.log_memory_bytes = 1 << 20;
    cluster.config.log_transfer_bytes = 4 << 20;
    cluster
}

fn inject(world: &mut World, fault: Fault) {
    let mut plan = FaultPlan::none();
    plan.events.push((Duration::ZERO, fault));
    world.schedule(&plan);
    world.run_for(Duration::from_millis(1));
}

/// Records the largest size of a node's log in memory from now on.
fn watch_peak(world: &mut World, id: NodeId) -> Rc<Cell<usize>> {
    let peak = Rc::new(Cell::new(0));
    let noted = Rc::clone(&peak);
    world.observe(Box::new(move |hosts, looked| {
        if looked == id {
            noted.set(noted.get().max(status(&hosts[&id]).log_bytes));
        }
    }));
    peak
}

/// Entries that are kept for slow followers are limited by number and by size, on the leader and on followers.
#[test]
fn large_entries_do_not_stay_in_memory() {
    let cluster = small_logs();
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 1);
    let inserts = (10..210).map(|id| format!("INSERT INTO t0 VALUES ({id}, repeat('x', 20000))"));
    let inserts: Vec<String> = inserts.collect();
    execute(&mut world, &inserts.iter().map(String::as_str).collect::<Vec<_>>());
    world.run_for(Duration::from_secs(2));
    for (id, host) in world.hosts() {
        let held = status(host).log_bytes;
        let bound = cluster.config.log_flush_bytes + cluster.config.log_keep_bytes;
        assert!(held <= bound, "{id} holds {held} bytes of 4 MB");
    }
}

/// A follower that always lags must not keep the whole log in the leader's memory.
#[test]
fn a_slow_follower_does_not_hold_the_log() {
    let cluster = small_logs();
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 1);
    let leader = world.leader_of(SHARD).expect("the shard has a leader");
    let slow = *world.ids().iter().rfind(|id| **id != leader).expect("there is a follower");
    inject(&mut world, Fault::SlowDisk(slow, Duration::from_millis(900)));
    let peak = watch_peak(&mut world, leader);
    keep_writing(&mut world, 4, 10_000);
    world.run_for(Duration::from_secs(5));
    let written = world.hosts()[&leader].disk.written_bytes as usize;
    let bound = cluster.config.log_memory_bytes + cluster.config.log_transfer_bytes;
    assert!(4 * bound < written, "{written} bytes show little");
    assert!(peak.get() < 2 * bound, "the leader held {} of {written} bytes", peak.get());
}

/// If the followers' disks are faster, entries are committed before the leader's disk has them. The leader must
/// flush and purge nevertheless.
#[test]
fn a_leader_with_the_slowest_disk_flushes() {
    let mut cluster = Cluster::of(3);
    cluster.config.tuning.log_flush_entries = 50;
    cluster.config.log_keep_entries = 50;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 10);
    let leader = world.leader_of(SHARD).expect("the shard has a leader");
    inject(&mut world, Fault::SlowDisk(leader, Duration::from_millis(200)));
    keep_writing(&mut world, 4, 10);
    world.run_for(Duration::from_secs(5));
    let status = status(&world.hosts()[&leader]);
    let index =
        |at: Option<shardforge_core::storage::log::LogPosition>| at.map_or(0, |at| at.index);
    let applied = index(status.applied);
    let purged = index(status.purged);
    assert!(2_000 < applied, "{applied} entries show little");
    assert!(applied / 2 < purged, "of {applied} entries {purged} are purged");
}

/// A leader must not accept writes faster than its own disk stores them, even if a quorum has faster disks.
#[test]
fn a_slow_leader_limits_its_log_in_memory() {
    let cluster = small_logs();
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 1);
    let leader = world.leader_of(SHARD).expect("the shard has a leader");
    inject(&mut world, Fault::SlowDisk(leader, Duration::from_millis(900)));
    let peak = watch_peak(&mut world, leader);
    keep_writing(&mut world, 4, 50_000);
    world.run_for(Duration::from_secs(5));
    let bound = 4 * cluster.config.log_memory_bytes;
    assert!(peak.get() < bound, "the leader held {} bytes", peak.get());
}

/// When a paused leader of many groups continues, all groups resend unacknowledged entries at the same time.
/// Together they exceed the size limit of a frame.
#[test]
fn frames_stay_within_their_bound() {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = 16;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    execute(&mut world, &["CREATE TABLE t0 (id int PRIMARY KEY, v text)"]);
    let [leader, away] = [1, 3].map(NodeId::machine);
    let led = (1..=16).filter(|shard| world.leader_of(ShardId(*shard)) == Some(leader)).count();
    assert_eq!(led, 16, "the groups have several leaders");
    world.net.partition(&world.ids(), &[away]);
    let inserts = (0..64).map(|id| format!("INSERT INTO t0 VALUES ({id}, repeat('x', 700000))"));
    let inserts: Vec<String> = inserts.collect();
    execute(&mut world, &inserts.iter().map(String::as_str).collect::<Vec<_>>());
    inject(&mut world, Fault::Pause(leader, Duration::from_millis(150)));
    world.run_for(Duration::from_millis(300));
    world.net.heal();
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.net.refused, 0, "frames exceeded the size limit");
    let applied = |id: NodeId| status(&world.hosts()[&id]).applied;
    assert_eq!(applied(away), applied(leader), "the follower has not caught up");
}

/// One statement may read more rows from another node than fit into a frame.
#[test]
fn many_large_rows_come_from_another_node() {
    let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
    world.init();
    let create = ["CREATE TABLE t0 (id int PRIMARY KEY, k int, v text)", "CREATE INDEX ON t0 (k)"];
    execute(&mut world, &create);
    assert_eq!(world.leader_of(SHARD), Some(NodeId::machine(1)));
    // This client connects to n2.
    let inserts = (0..6).map(|id| format!("INSERT INTO t0 VALUES ({id}, 1, repeat('x', 7000000))"));
    let mut statements: Vec<String> = inserts.collect();
    statements.push("SELECT length(v) FROM t0 WHERE k = 1".to_owned());
    execute(&mut world, &statements.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(world.net.refused, 0, "a frame exceeded the size limit");
}

/// Seed 10003234: each batch of a few rows waited as long as a full one.
#[test]
fn a_backlog_delays_small_batches_only_briefly() {
    let mut cluster = Cluster::of(3);
    cluster.config.log_flush_bytes = 1_000;
    cluster.config.log_memory_bytes = 4_000;
    cluster.config.spill_bytes = 200;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 1);
    let mut plan = FaultPlan::none();
    plan.store_times.flush = Duration::from_secs(30);
    world.schedule(&plan);
    execute(
        &mut world,
        &["INSERT INTO t0 SELECT g, repeat('x', 300) FROM generate_series(100, 150) g"],
    );
    world.run_for(Duration::from_secs(2)); // the flush begins
    let inserts: String =
        (10..30).map(|id| format!("INSERT INTO t0 VALUES ({id}, repeat('x', 300));")).collect();
    let start = world.now();
    execute(&mut world, &[inserts.as_str()]);
    let taken = world.now().since(start);
    assert!(taken < Duration::from_secs(2), "20 rows took {taken:?}");
}

#[test]
fn a_count_above_the_limit_fails_only_statements_that_have_not_committed() {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = 4;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    execute(
        &mut world,
        &[
            "CREATE TABLE t (k int PRIMARY KEY, v int)",
            "INSERT INTO t SELECT generate_series(1, 8), 0",
        ],
    );
    let sessions = [1, 2, 3].map(|machine| Puppet::at(&mut world, machine));
    let draw = |world: &mut World, seed: Option<u64>| {
        for id in world.ids() {
            inject(world, Fault::Degrade(id, Degradation::Heap(seed)));
        }
    };
    draw(&mut world, Some(8));
    let mut sum = 0;
    let mut failures = 0;
    for (session, key) in sessions.iter().cycle().zip(100..400) {
        for (sql, added) in [
            ("UPDATE t SET v = v + 1 WHERE k <= 8", 8),
            ("UPDATE t SET v = v + 1 WHERE k = 1", 1),
            (&format!("INSERT INTO t VALUES ({key}, 1)"), 1),
        ] {
            let answer = session.ask(&mut world, sql);
            assert!(answer.is_empty() || answer.contains("53200"), "{answer}");
            if answer.is_empty() { sum += added } else { failures += 1 }
        }
    }
    draw(&mut world, None);
    assert!((5..200).contains(&failures), "{failures}");
    assert_eq!(sessions[0].ask(&mut world, "SELECT sum(v) FROM t"), sum.to_string());
}

/// Returns one node with two roles, and a session of each.
fn two_roles() -> (World, Puppet, Puppet) {
    let mut world = World::new(1, &Cluster::of(1), &FaultPlan::none(), Trace::default());
    world.init();
    execute(
        &mut world,
        &[
            "CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; CREATE TABLE t (n int); GRANT ALL ON t TO ann",
        ],
    );
    let [ann, bob] = ["ann", "bob"].map(|user| Puppet::log_in(&mut world, 1, &[("user", user)]).0);
    (world, ann, bob)
}

/// Sets the free memory of the node, by the remainder of the seed.
fn set_free(world: &mut World, seed: Option<u64>) {
    inject(world, Fault::Degrade(NodeId::machine(1), Degradation::Heap(seed)));
    world.run_for(Duration::from_secs(3));
}

fn large_statement(name: &str) -> String {
    format!("PREPARE {name} AS SELECT length('{}')", "x".repeat(100 << 10))
}

#[test]
fn a_shortage_limits_the_role_that_holds_much_and_its_alarm_names_that_role() {
    let (mut world, ann, bob) = two_roles();
    let world = &mut world;
    (0..8).for_each(|number| ann.run(world, &large_statement(&format!("before_{number}"))));
    set_free(world, Some(1));
    let is_refused = |world: &mut World, session: &Puppet| {
        (0..5).all(|number| {
            session.ask(world, &large_statement(&format!("during_{number}"))) == "53200"
        })
    };
    assert!(is_refused(world, &ann));
    assert!(!is_refused(world, &bob));
    let alarms = world.hosts()[&NodeId::machine(1)].node.as_ref().unwrap().status().alarms;
    assert!(
        alarms.iter().any(|(_, text)| text.contains("sessions of the role \"ann\"")),
        "{alarms:?}"
    );
    set_free(world, None);
    ann.run(world, &large_statement("after"));
}

#[test]
fn a_node_without_memory_admits_only_a_superuser_and_parses_no_long_text() {
    let (mut world, ann, _) = two_roles();
    let world = &mut world;
    let long = format!("SELECT cardinality(ARRAY[0{}])", ",0".repeat(4_999));
    set_free(world, Some(3));
    assert_eq!(Puppet::log_in(world, 1, &[("user", "bob")]).1, "53200");
    assert_eq!(Puppet::log_in(world, 1, &[]).1, "connected");
    assert!((0..5).all(|_| ann.ask(world, &long) == "53200"));
    set_free(world, None);
    assert_eq!(ann.ask(world, &long), "5000");
}

#[test]
fn a_large_unnamed_statement_runs_after_a_shortage_has_taken_its_plan() {
    let (mut world, ann, _) = two_roles();
    let world = &mut world;
    ann.run(
        world,
        &format!("PARSE INSERT INTO t VALUES (length('{}')) RETURNING n", "x".repeat(160 << 10)),
    );
    world.run_for(Duration::from_secs(1));
    set_free(world, Some(3));
    set_free(world, None);
    assert_eq!(ann.ask(world, "BIND"), (160 << 10).to_string());
}
