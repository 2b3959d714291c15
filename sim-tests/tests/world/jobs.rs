//! Jobs and subscriptions whose node crashes each time that it runs their code.

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_io_sim::{Fault, World};

use crate::elastic::{SECOND, start};
use crate::filler::inject;
use crate::puppet::Puppet;

/// The function takes a lock that other sessions see, and then runs until the crash.
const SCHEMA: &str = "CREATE TABLE t (v int PRIMARY KEY);
    CREATE FUNCTION fatal(v int) RETURNS int IMMUTABLE LANGUAGE plpgsql
    AS $$ BEGIN PERFORM pg_advisory_lock_shared(7), pg_sleep(1000); RETURN v; END $$";
const IS_RUNNING: &str = "SELECT count(*) > 0 FROM pg_locks WHERE locktype = 'advisory'";
const ALARMS: &str = "SELECT message FROM shardforge_alarms";

fn restart(world: &mut World) -> Puppet {
    inject(world, Fault::Crash(NodeId::machine(1), SECOND));
    world.run_for(9 * SECOND);
    Puppet::at(world, 1)
}

/// Crashes the node as long as it runs the function. Returns the number of crashes and the alarms.
fn crash_while_running(world: &mut World) -> (usize, String) {
    world.run_for(3 * SECOND);
    let mut client = Puppet::at(world, 1);
    for crashes in 0..8 {
        if client.ask(world, IS_RUNNING) == "f" {
            return (crashes, restart(world).ask(world, ALARMS));
        }
        client = restart(world);
    }
    panic!("the node runs the function after each restart");
}

#[test]
fn a_job_that_ends_its_node_is_abandoned_after_three_attempts() {
    for statement in
        ["CREATE INDEX CONCURRENTLY i ON t (fatal(v))", "ALTER TABLE t VALIDATE CONSTRAINT c"]
    {
        let world = &mut start(1, |cluster| cluster.config.initial_shard_count = 1);
        let client = Puppet::at(world, 1);
        client.run(world, SCHEMA);
        client.run(world, "INSERT INTO t VALUES (1); ALTER TABLE t ADD CONSTRAINT c CHECK (0 < fatal(v)) NOT VALID");
        client.send(world, statement);
        let (crashes, alarms) = crash_while_running(world);
        assert_eq!(crashes, 1 + 3, "{statement}");
        assert!(alarms.contains("a job has failed"), "{alarms}");
    }
}

#[test]
fn a_node_without_jobs_does_not_continue_a_build() {
    let world = &mut start(1, |cluster| cluster.config.tuning.sql.runs_jobs = false);
    let client = Puppet::at(world, 1);
    client.run(world, SCHEMA);
    client.run(world, "INSERT INTO t VALUES (1)");
    client.send(world, "CREATE INDEX CONCURRENTLY i ON t (fatal(v))");
    let (crashes, alarms) = crash_while_running(world);
    assert_eq!(crashes, 1);
    assert!(alarms.contains("sql.run_jobs is off"), "{alarms}");
}

#[test]
fn a_subscription_that_ends_its_node_is_disabled_and_an_idle_one_is_not() {
    let world = &mut start(1, |cluster| cluster.config.initial_shard_count = 1);
    let at_publisher = |world: &mut World| Puppet::in_database(world, 1, "shardforge");
    at_publisher(world)
        .run(world, "CREATE TABLE t (v int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t");
    let client = Puppet::at(world, 1);
    client.run(world, SCHEMA);
    client.run(world, "ALTER TABLE t ADD CHECK (0 < fatal(v))");
    client.run(world, "CREATE SUBSCRIPTION s CONNECTION 'dbname=shardforge' PUBLICATION p");
    for _ in 0..6 {
        restart(world);
    }
    at_publisher(world).run(world, "INSERT INTO t VALUES (1)");
    let (crashes, alarms) = crash_while_running(world);
    assert_eq!(crashes, 5);
    assert!(alarms.contains("subscription s has stopped"), "{alarms}");
    let client = Puppet::at(world, 1);
    assert_eq!(client.ask(world, "SELECT subenabled FROM pg_subscription"), "f");
    client.run(world, "ALTER TABLE t DROP CONSTRAINT t_v_check; ALTER SUBSCRIPTION s ENABLE");
    world.run_for(6 * SECOND);
    assert_eq!(client.ask(world, "TABLE t"), "1");
    assert_eq!(client.ask(world, ALARMS), "");
}

#[test]
fn the_loss_of_a_majority_uses_no_attempt() {
    let world = &mut start(3, |cluster| cluster.config.initial_shard_count = 1);
    let client = Puppet::at(world, 1);
    client.run(world, "CREATE TABLE t AS SELECT generate_series(1, 100) AS v;
        CREATE FUNCTION slow(v int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.2); RETURN v; END'");
    client.send(world, "CREATE INDEX CONCURRENTLY i ON t (slow(v))");
    world.run_for(SECOND);
    let machine = "SELECT pid >> 20 FROM pg_stat_progress_create_index";
    for _ in 0..5 {
        let builder: u32 = Puppet::at(world, 1).ask(world, machine).parse().unwrap();
        for other in (1..=3).filter(|other| *other != builder) {
            inject(world, Fault::Crash(NodeId::machine(other), 40 * SECOND));
        }
        world.run_for(50 * SECOND);
    }
    world.run_for(30 * SECOND);
    let is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'i'::regclass";
    assert_eq!(Puppet::at(world, 1).ask(world, is_valid), "t");
}

#[test]
fn each_node_shows_the_rows_that_a_build_has_read() {
    for option in ["", "CONCURRENTLY"] {
        let world = &mut start(3, |cluster| cluster.config.initial_shard_count = 4);
        let builder = Puppet::at(world, 2);
        builder.run(world, SCHEMA);
        builder.run(world, "INSERT INTO t SELECT generate_series(1, 10)");
        builder.send(world, &format!("CREATE INDEX {option} i ON t (fatal(v))"));
        world.run_for(3 * SECOND);
        let rows =
            "SELECT tuples_done FROM pg_stat_progress_create_index WHERE relid = 't'::regclass";
        for machine in 1..=3 {
            assert_eq!(Puppet::at(world, machine).ask(world, rows), "10", "{option} at {machine}");
        }
    }
}

#[test]
fn analyze_shows_the_blocks_that_it_has_read() {
    let world = &mut start(3, |cluster| cluster.config.initial_shard_count = 1);
    let leader = world.leader_of(ShardId(1));
    let machine = if leader == Some(NodeId::machine(1)) { 2 } else { 1 };
    let [worker, observer] = [(); 2].map(|()| Puppet::at(world, machine));
    worker.run(world, "CREATE TABLE t AS SELECT generate_series(1, 20000) AS v; ANALYZE t");
    worker.send(world, "DO $$ BEGIN FOR i IN 1..20 LOOP ANALYZE t; END LOOP; END $$");
    let is_halfway = "SELECT count(*) FROM pg_stat_progress_analyze
        WHERE phase = 'acquiring sample rows' AND sample_blks_scanned BETWEEN 1 AND sample_blks_total - 1";
    assert!((0..20).any(|_| observer.ask(world, is_halfway) == "1"));
}
