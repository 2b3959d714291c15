//! Tests of commits that take long, and of the cost of commits in several shards.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::knob::Knobs;
use shardforge_core::mark::Mark;
use shardforge_io_sim::aimed::{AimedFault, FaultAction, FaultTarget};
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::limits::MachineLimits;
use shardforge_io_sim::parts::{
    AffectedLinks, MessageFault, MessageHarm, PartFault, PeerMessageKind,
};
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, Outcome, World};

use crate::filler::inject;
use crate::puppet::Puppet;
use crate::read_leases::lead;
use crate::remote::Remote;

const FIRST: NodeId = NodeId::machine(1);

/// Returns a cluster whose first node has the only replicas of the data shards, and a client of its last node.
fn one_replica(nodes: u32, shards: u32) -> (World, Remote) {
    let mut cluster = Cluster::of(nodes);
    cluster.config.replication_factor = 1;
    cluster.config.initial_shard_count = shards;
    cluster.config.row_cache_bytes = 0;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    let client = (0..nodes).map(|_| Remote::of(&mut world)).fold(Remote::default(), |_, last| last);
    (world, client)
}

#[test]
fn a_single_node_waits_for_the_outcome_of_a_commit_on_a_slow_disk() {
    for shards in [1, 4] {
        let (mut world, client) = one_replica(1, shards);
        client.rows(&mut world, "CREATE TABLE t (id int PRIMARY KEY)");
        client.rows(&mut world, "BEGIN; INSERT INTO t SELECT generate_series(1, 20)");
        client.send("COMMIT");
        inject(&mut world, Fault::Degrade(FIRST, Degradation::Space(100)));
        world.run_for(Duration::from_secs(13));
        assert!(client.is_waiting(), "{:?}", client.outcome(&mut world));
        inject(&mut world, Fault::Degrade(FIRST, Degradation::Space(0)));
        let outcome = client.outcome(&mut world);
        assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
    }
}

/// The shard needs two seconds to read the referenced rows. That is more than the time limit of one request.
#[test]
fn a_commit_with_many_references_succeeds_on_a_slow_node() {
    // A second node adds the messages of the system shard, each of which is delayed too. With 14 ms its commit fails.
    for (nodes, delay_ms, parents) in [(1, 18, 12_000), (2, 9, 24_000)] {
        let (mut world, client) = one_replica(nodes, 1);
        for sql in [
            "CREATE TABLE parents (id int PRIMARY KEY)",
            "CREATE TABLE children (id int PRIMARY KEY REFERENCES parents)",
            &format!("INSERT INTO parents SELECT generate_series(1, {parents})"),
            &format!("BEGIN; INSERT INTO children SELECT generate_series(1, {parents})"),
        ] {
            client.rows(&mut world, sql);
        }
        inject(
            &mut world,
            Fault::Degrade(FIRST, Degradation::SlowNode(Duration::from_millis(delay_ms))),
        );
        client.rows(&mut world, "COMMIT");
        inject(&mut world, Fault::Degrade(FIRST, Degradation::SlowNode(Duration::ZERO)));
        let count = client.rows(&mut world, "SELECT count(*) FROM children");
        assert_eq!(count, [[Some(parents.to_string())]]);
    }
}

/// The locks are lost with the leader, so only the check of the commit protects the references.
#[test]
fn a_commit_with_many_locks_fails_if_one_of_their_rows_was_deleted() {
    for locking in ["INSERT INTO children SELECT id FROM parents", "SELECT FROM parents FOR UPDATE"]
    {
        let (mut world, client) = one_replica(2, 1);
        for sql in [
            "CREATE TABLE parents (id int PRIMARY KEY); CREATE TABLE notes (id int)",
            "CREATE TABLE children (id int PRIMARY KEY REFERENCES parents)",
            "INSERT INTO parents SELECT generate_series(1, 5000)",
            "SET transaction_retry = off",
            "BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO notes VALUES (1)",
            locking,
        ] {
            client.rows(&mut world, sql);
        }
        world.crash(FIRST);
        world.run_for(Duration::from_secs(3));
        Remote::of(&mut world).rows(&mut world, "DELETE FROM parents WHERE id = 4321");
        let outcome = client.ask(&mut world, "COMMIT");
        assert!(
            matches!(&outcome, Outcome::Failed { error, .. } if &error.state.0 == b"40001"),
            "{locking}: {outcome:?}"
        );
    }
}

#[test]
fn the_outcome_of_a_commit_in_several_shards_shares_the_entry_of_the_next_commit() {
    let (mut world, client) = one_replica(1, 2);
    client.rows(&mut world, "CREATE TABLE t (id int PRIMARY KEY, n int)");
    client.rows(&mut world, "INSERT INTO t SELECT generate_series(1, 20), 0");
    let entries = |world: &World| -> u64 {
        let replicas = world.hosts()[&FIRST].node.as_ref().expect("it runs").raft_status();
        replicas[1..].iter().filter_map(|(_, status)| status.last_log).map(|at| at.index).sum()
    };
    let before = entries(&world);
    for _ in 0..50 {
        client.rows(&mut world, "UPDATE t SET n = n + 1");
    }
    let added = entries(&world) - before;
    assert!((100..110).contains(&added), "{added} entries for 50 commits in two shards");
}

#[test]
fn congested_stores_delay_writes_but_no_reads_and_cause_no_election() {
    let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
    world.init();
    let writer = Remote::of(&mut world);
    let reader = Remote::of(&mut world);
    writer.rows(&mut world, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    let congest = |world: &mut World, is_congested| {
        for id in world.ids() {
            inject(world, Fault::Degrade(id, Degradation::Congested(is_congested)));
        }
    };
    let leader = world.leader_of(ShardId(1));
    congest(&mut world, true);
    writer.send("INSERT INTO t VALUES (2)");
    assert_eq!(reader.rows(&mut world, "SELECT id FROM t WHERE id = 1").len(), 1);
    world.run_for(Duration::from_secs(3));
    assert!(writer.is_waiting() && world.leader_of(ShardId(1)) == leader);
    congest(&mut world, false);
    assert!(matches!(writer.outcome(&mut world), Outcome::Done { .. }));
    assert_eq!(reader.rows(&mut world, "SELECT id FROM t").len(), 2);
}

/// In seed 9400245 each check began another recovery, and their messages overloaded the nodes.
#[test]
fn a_transaction_has_one_recovery_while_another_shard_is_silent() {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = 2;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    let client = Puppet::at(&mut world, 3);
    client.run(&mut world, "CREATE TABLE t (id int PRIMARY KEY)");
    world.run_for(Duration::from_secs(3));
    let mut plan = FaultPlan::none();
    for (mark, action, down_ms) in [
        (Mark::PartsCommitted, FaultAction::CrashBefore, 50),
        (Mark::RecoveryBegun, FaultAction::StopShard, 4_000),
    ] {
        let delay = Duration::ZERO;
        let down = Duration::from_millis(down_ms);
        let aimed = AimedFault { mark, skipped: 0, target: FaultTarget::Here, action, delay, down };
        plan.events.push((Duration::ZERO, Fault::Aimed(aimed)));
    }
    world.schedule(&plan);
    client.send(&mut world, "INSERT INTO t SELECT generate_series(1, 20)");
    world.run_for(Duration::from_secs(10));
    let recoveries = world.marks()[Mark::RecoveryBegun.name()];
    assert!((2..=4).contains(&recoveries), "{recoveries} recoveries in two shards");
    assert_eq!(Puppet::at(&mut world, 1).ask(&mut world, "SELECT count(*) FROM t"), "20");
}

/// In seed 10001279 each attempt waited for the intents of the first one, whose abort was lost.
#[test]
fn a_commit_succeeds_after_the_abort_of_its_first_attempt_is_lost() {
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = 6;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    let writer = Puppet::at(&mut world, 3);
    let reader = Puppet::at(&mut world, 1);
    writer.run(&mut world, "CREATE TABLE t (id int PRIMARY KEY)");
    world.run_for(Duration::from_secs(3));
    let kind = Some(PeerMessageKind::Settle);
    let loss = MessageFault { kind, ..MessageFault::on(AffectedLinks::All, MessageHarm::Lose) };
    // Longer than `request_timeout`.
    inject(&mut world, Fault::Part(PartFault::Messages(loss), Duration::from_secs(12)));
    // Only this level commits with its old timestamp.
    writer.run(&mut world, "BEGIN ISOLATION LEVEL SERIALIZABLE");
    writer.run(&mut world, "INSERT INTO t SELECT generate_series(1, 60)");
    // The read pushes one part. The others are prepared.
    reader.run(&mut world, "SELECT id FROM t WHERE id = 1");
    writer.send(&mut world, "COMMIT");
    assert!(writer.waits(&mut world), "no attempt has met an intent");
    assert_eq!(writer.answer(&mut world), "");
    assert_eq!(reader.ask(&mut world, "SELECT count(*) FROM t"), "60");
}

/// Inserts the keys 1 to 9 with one part for each few rows, while messages of these kinds are lost. The shards must find the outcome
/// themselves. Returns the answer of the insert, and the number of rows afterwards.
fn recovered_insert(shards: u32, old_key: u32, lost: &[PeerMessageKind]) -> [String; 2] {
    const LOSS: Duration = Duration::from_secs(30);
    let knobs = Knobs::from_fn(|knob| match knob.name {
        "commit_piece_bytes" => 100,
        _ => knob.production,
    });
    let mut cluster = Cluster::of(3);
    cluster.config.initial_shard_count = shards;
    cluster.limits = vec![MachineLimits { knobs, settings: Vec::new() }; 3];
    let world = &mut World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    let writer = Puppet::at(world, 3);
    writer.run(world, "CREATE TABLE t (id int PRIMARY KEY) WITH (shard_key = id)");
    writer.run(world, &format!("INSERT INTO t VALUES ({old_key})"));
    (1..=shards).for_each(|number| lead(world, ShardId(number), number));
    for kind in lost.iter().copied().map(Some) {
        let loss = MessageFault { kind, ..MessageFault::on(AffectedLinks::All, MessageHarm::Lose) };
        inject(world, Fault::Part(PartFault::Messages(loss), LOSS));
    }
    writer.send(world, "INSERT INTO t VALUES (1), (2), (3), (4), (5), (6), (7), (8), (9)");
    world.run_for(LOSS + Duration::from_secs(5));
    [writer.answer(world), writer.ask(world, "SELECT count(*) FROM t")]
}

fn insert_with_silent_shards() -> [String; 2] {
    recovered_insert(2, 0, &[PeerMessageKind::Settle, PeerMessageKind::Resolve])
}

fn insert_with_a_refused_part() -> [String; 2] {
    recovered_insert(1, 9, &[PeerMessageKind::Settle])
}

#[test]
fn the_recovery_of_a_commit_agrees_with_the_answer_to_its_client() {
    assert_eq!(insert_with_silent_shards(), ["", "10"]);
    assert_eq!(insert_with_a_refused_part(), ["23505", "1"]);
}

#[cfg(planted)]
#[test]
fn planted_b180_loses_an_acknowledged_commit() {
    let [answer, count] = shardforge_core::probe::with_bug(180, insert_with_silent_shards);
    assert!(answer.is_empty() && count != "10", "{answer} {count}");
}

#[cfg(planted)]
#[test]
fn planted_b201_keeps_rows_of_a_failed_commit() {
    let [answer, count] = shardforge_core::probe::with_bug(201, insert_with_a_refused_part);
    assert!(answer == "23505" && count != "1", "{answer} {count}");
}
