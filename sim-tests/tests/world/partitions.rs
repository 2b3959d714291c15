//! Tests of changes of partitions under faults.

use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, Outcome, World};

use crate::filler::inject;
use crate::remote::Remote;

/// A row moves into the range of a detached partition after the detaching transaction has lost its locks. That is a
/// conflict, and no violation of the default partition's constraint.
#[test]
fn a_schema_change_that_has_lost_its_locks_reports_a_conflict_and_no_violation() {
    let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
    world.init();
    let [writer, _, changer] = [(); 3].map(|()| Remote::of(&mut world));
    // A node can be declared dead only after its first heartbeat.
    world.run_for(Duration::from_secs(1));
    for sql in [
        "CREATE TABLE visits (id int, day int, PRIMARY KEY (id, day)) PARTITION BY RANGE (day)",
        "CREATE TABLE early PARTITION OF visits FOR VALUES FROM (0) TO (5)",
        "CREATE TABLE late PARTITION OF visits DEFAULT; INSERT INTO visits VALUES (1, 1), (2, 7)",
        "SET transaction_retry = off",
        "BEGIN ISOLATION LEVEL READ COMMITTED; ALTER TABLE visits DETACH PARTITION early",
    ] {
        changer.rows(&mut world, sql);
    }
    inject(&mut world, Fault::Pause(NodeId::machine(3), Duration::from_secs(4)));
    world.run_for(Duration::from_secs(3));
    writer.rows(&mut world, "UPDATE visits SET day = 2 WHERE id = 2");
    let attach = "ALTER TABLE visits ATTACH PARTITION early FOR VALUES FROM (0) TO (5); COMMIT";
    let outcome = changer.ask(&mut world, attach);
    assert!(
        matches!(&outcome, Outcome::Failed { error, .. } if &error.state.0 == b"40001"),
        "{outcome:?}"
    );
    assert_eq!(writer.rows(&mut world, "TABLE early").len(), 2);
}

/// The check of a foreign key did not find the row that its own transaction had moved, and reported 23503.
/// VACUUM removes the shard's record of the abort.
#[test]
fn a_transaction_whose_spilled_rows_were_aborted_cannot_read_on() {
    let queries = [
        "SELECT v FROM t WHERE id = 1",
        "SELECT v FROM t",
        "SELECT v FROM t WHERE id = 1 FOR KEY SHARE",
    ];
    for (query, later) in
        queries.into_iter().flat_map(|query| [(query, "SELECT 1"), (query, "VACUUM")])
    {
        let mut cluster = Cluster::of(3);
        cluster.config.spill_bytes = 1;
        let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
        world.init();
        let [other, _, loser] = [(); 3].map(|()| Remote::of(&mut world));
        world.run_for(Duration::from_secs(1));
        for sql in [
            "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)",
            "SET transaction_retry = off",
            "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET v = 1",
        ] {
            loser.rows(&mut world, sql);
        }
        inject(&mut world, Fault::Pause(NodeId::machine(3), Duration::from_secs(9)));
        world.run_for(Duration::from_secs(3));
        other.rows(&mut world, "SELECT FROM t FOR UPDATE");
        world.run_for(Duration::from_secs(3));
        other.rows(&mut world, later);
        let outcome = loser.ask(&mut world, query);
        assert!(
            matches!(&outcome, Outcome::Failed { error, .. } if error.message.contains("was lost") || format!("{:?}", error.detail).contains("was lost")),
            "{query} after {later}: {outcome:?}"
        );
    }
}
