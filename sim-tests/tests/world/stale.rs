//! Tests of stale reads and of the read-only mode.

use std::time::Duration;

use shardforge_core::sql::context::server::ConfiguredKey;
use shardforge_io_sim::{Fault, World};

use crate::elastic::{SECOND, n, start};
use crate::filler::inject;
use crate::puppet::Puppet;

const STALE: &[(&str, &str)] = &[("options", "-c consistency_level=bounded_staleness")];
const SUM: &str = "SELECT sum(n) FROM t";

/// Returns a cluster whose stale state has a table with a sum of 100.
fn filled(nodes: u32) -> World {
    let mut world = start(nodes, |cluster| {
        let name = "replication.max_staleness_sec".to_owned();
        let value = "30".to_owned();
        cluster.config.tuning.sql.keys.push(ConfiguredKey { name, value, ..Default::default() });
        cluster.config.tuning.sql.staleness_max = 30 * SECOND;
    });
    let table = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT id, 1 FROM generate_series(1, 100) id";
    Puppet::at(&mut world, 1).run(&mut world, table);
    world.run_for(10 * SECOND);
    world
}

#[test]
fn a_node_without_a_majority_refuses_writes_and_serves_stale_reads_for_a_limited_time() {
    for alone in [1, 3] {
        let world = &mut filled(3);
        let strong = Puppet::at(world, alone);
        let writer = Puppet::at(world, alone);
        let other = Puppet::at(world, 2);
        let (stale, _) = Puppet::log_in(world, alone, STALE);
        writer.run(world, "BEGIN; UPDATE t SET n = 5 WHERE id = 1");
        inject(world, Fault::Partition(vec![n(alone)]));
        world.run_for(2 * SECOND);
        other.run(world, "UPDATE t SET n = 2 WHERE 1 < id");

        let began = world.now();
        for session in [&strong, &stale] {
            for write in
                ["INSERT INTO t VALUES (0, 0)", "DELETE FROM t", "CREATE TABLE u ()", "NOTIFY a"]
            {
                assert_eq!(session.ask(world, write), "25006", "{write}");
            }
        }
        assert_eq!([writer.ask(world, "COMMIT"), strong.ask(world, SUM)], ["25006", "57P03"]);
        let show = "SHOW replication.max_staleness_sec";
        assert_eq!(strong.ask(world, show), "57P03");
        assert_eq!(stale.ask(world, show), "30");
        assert_eq!(stale.ask(world, SUM), "100");
        let dump = format!("BEGIN; LOCK t IN ACCESS SHARE MODE; {SUM}");
        assert_eq!([stale.ask(world, &dump), stale.ask(world, "COMMIT")], ["100", ""]);
        for refused in [
            "SELECT n FROM t WHERE id = 7 FOR UPDATE",
            "LISTEN a",
            "SELECT pg_advisory_lock(1)",
            "SELECT pg_notify('a', '')",
        ] {
            assert_eq!(stale.ask(world, refused), "25006", "{refused}");
        }
        assert_eq!(Puppet::log_in(world, alone, &[]).1, "57P03");
        let (late, _) = Puppet::log_in(world, alone, STALE);
        assert_eq!(late.ask(world, "BEGIN; SELECT n FROM t WHERE id = 7; COMMIT"), "1");
        assert!(world.now().since(began) < SECOND / 2 && !world.hosts()[&n(alone)].serving);

        world.run_for(30 * SECOND);
        assert_eq!([stale.ask(world, SUM), Puppet::log_in(world, alone, STALE).1], ["57P03"; 2]);
        world.heal();
        world.run_for(3 * SECOND);
        assert_eq!([stale.ask(world, SUM), strong.ask(world, SUM)], ["199"; 2]);
    }
}

#[test]
fn a_commit_in_flight_has_an_unknown_outcome() {
    let world = &mut filled(3);
    let session = Puppet::at(world, 3);
    session.run(world, "BEGIN; UPDATE t SET n = 5 WHERE id = 1");
    inject(world, Fault::Partition(vec![n(3)]));
    assert_eq!(session.ask(world, "COMMIT"), "40003");
}

#[test]
fn a_running_write_survives_a_partition_of_three_seconds() {
    let world = &mut filled(3);
    let session = Puppet::at(world, 3);
    inject(world, Fault::Partition(vec![n(3)]));
    session.send(world, "UPDATE t SET n = 5 WHERE id < 3");
    world.run_for(3 * SECOND);
    assert!(session.waits(world));
    world.heal();
    assert_eq!([session.answer(world), session.ask(world, SUM)], ["", "108"]);
}

/// With five nodes, each lacks the replicas of some shards.
#[test]
fn read_only_transactions_read_an_earlier_state_with_the_present_privileges() {
    let world = &mut filled(5);
    let owner = Puppet::at(world, 1);
    let (reader, _) = Puppet::log_in(world, 5, STALE);
    owner.run(world, "CREATE ROLE ann; GRANT SELECT ON t TO ann");
    world.run_for(10 * SECOND);
    owner.run(world, "UPDATE t SET n = 2");
    let read_only = format!("BEGIN READ ONLY; {SUM}; COMMIT");
    reader.run(world, "SET ROLE ann");
    assert_eq!([reader.ask(world, SUM), reader.ask(world, &read_only)], ["200", "100"]);
    world.run_for(Duration::from_secs(7));
    assert_eq!(reader.ask(world, &read_only), "200");
    owner.run(world, "REVOKE SELECT ON t FROM ann");
    assert_eq!(reader.ask(world, &read_only), "42501");
}

#[test]
fn a_transaction_that_is_older_than_the_closed_timestamp_commits_above_it() {
    let world = &mut filled(3);
    let writer = Puppet::at(world, 1);
    let (reader, _) = Puppet::log_in(world, 2, STALE);
    writer.run(world, "BEGIN; INSERT INTO t VALUES (0, 50)");
    world.run_for(10 * SECOND);
    // The node of the reader leads no shard, so its reads leave no trace at a leader.
    assert_eq!(reader.ask(world, &format!("BEGIN READ ONLY; {SUM}")), "100");
    writer.run(world, "COMMIT");
    world.run_for(SECOND);
    assert_eq!(reader.ask(world, SUM), "100");
}

#[test]
fn a_new_table_does_not_exist_in_a_stale_state() {
    let world = &mut filled(3);
    let (reader, _) = Puppet::log_in(world, 3, STALE);
    Puppet::at(world, 1).run(world, "CREATE TABLE u AS SELECT 1 AS a");
    let count = "BEGIN READ ONLY; SELECT count(*) FROM u";
    assert_eq!(reader.ask(world, count), "42P01");
    reader.run(world, "ROLLBACK");
    world.run_for(7 * SECOND);
    assert_eq!(reader.ask(world, count), "1");
}

/// Seeds 10000281 and 10001183.
#[test]
fn no_shard_closes_the_timestamp_of_a_commit_between_its_parts() {
    let knobs = shardforge_core::knob::Knobs::from_fn(|knob| match knob.name {
        "commit_piece_bytes" | "close_every" => 100,
        "commit_parts_at_once" | "close_after" => 1,
        "commit_tries_max" => 8,
        _ => knob.production,
    });
    let limits = shardforge_io_sim::limits::MachineLimits { knobs, settings: Vec::new() };
    let world = &mut start(3, |cluster| {
        cluster.limits = vec![limits; 3];
        cluster.config.initial_shard_count = 2;
    });
    let session = Puppet::at(world, 1);
    session.run(world, "CREATE TABLE t (id int PRIMARY KEY, n int)");
    session.run(world, "INSERT INTO t SELECT id, 1 FROM generate_series(1, 500) id");
    assert_eq!(session.ask(world, SUM), "500");
}

/// Seed 10004085.
#[test]
fn a_session_without_read_only_keeps_the_versions_for_a_partition() {
    let world = &mut filled(3);
    let other = Puppet::at(world, 1);
    let reader = Puppet::at(world, 3);
    reader.run(world, "SET consistency_level = bounded_staleness");
    assert_eq!(reader.ask(world, SUM), "100");
    world.run_for(5 * SECOND);
    other.run(world, "VACUUM");
    world.run_for(SECOND / 10);
    inject(world, Fault::Partition(vec![n(3)]));
    world.run_for(5 * SECOND);
    assert_eq!(reader.ask(world, SUM), "100");
}
