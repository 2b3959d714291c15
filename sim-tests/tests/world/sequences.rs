//! Sequences that several nodes draw from.

use shardforge_core::base::id::SYSTEM_SHARD;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, Outcome, World};

use crate::elastic::{n, start};
use crate::filler::inject;
use crate::puppet::Puppet;
use crate::read_leases::lead;
use crate::remote::Remote;

/// The first value of a query's result, or the SQLSTATE of its error.
fn value(world: &mut World, client: &Remote, sql: &str) -> String {
    match client.ask(world, sql) {
        Outcome::Done { rows, .. } => {
            let first = rows.into_iter().next().and_then(|row| row.into_iter().next());
            first.flatten().unwrap_or_default()
        }
        Outcome::Failed { error, .. } => error.state.to_string(),
        outcome => panic!("{sql}: {outcome:?}"),
    }
}

/// Each node reserves a block of numbers. `setval` and RESTART IDENTITY on one node make the other nodes drop theirs.
#[test]
fn setval_takes_effect_on_all_nodes_at_once() {
    let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
    world.init();
    let one = Remote::of(&mut world);
    let two = Remote::of(&mut world);
    let insert = "INSERT INTO t (v) VALUES (3) RETURNING id";
    value(&mut world, &one, "CREATE TABLE t (id serial PRIMARY KEY, v int)");
    assert_eq!(value(&mut world, &one, insert), "1");
    assert_eq!(value(&mut world, &two, insert), "2");
    value(&mut world, &one, "INSERT INTO t SELECT g, g FROM generate_series(66, 80) g");
    assert_eq!(value(&mut world, &one, "SELECT setval('t_id_seq', 80)"), "80");
    assert_eq!(value(&mut world, &two, insert), "81");
    value(&mut world, &one, "TRUNCATE t RESTART IDENTITY");
    assert_eq!(value(&mut world, &two, insert), "1");
    value(&mut world, &one, "DROP TABLE t");
    assert_eq!(value(&mut world, &two, insert), "42P01");
}

#[test]
fn a_calm_sequence_ascends_across_nodes_without_gaps() {
    let world = &mut start(3, |_| {});
    let sessions = [1, 2, 3].map(|machine| Puppet::at(world, machine));
    sessions[0].run(world, "CREATE TABLE t (id serial PRIMARY KEY, v int)");
    let insert = "INSERT INTO t (v) VALUES (1) RETURNING id";
    for (id, at) in (1..).zip([0, 1, 1, 2, 0, 2, 1, 0, 0, 1]) {
        assert_eq!(sessions[at].ask(world, insert), id.to_string());
    }
    sessions[0].run(world, "ALTER SEQUENCE t_id_seq CACHE 1");
    assert_eq!(sessions[2].ask(world, insert), "11");

    // Nodes that reserve at the same time keep no values below those of another one.
    let mut highest = 11;
    for _ in 0..6 {
        sessions.iter().for_each(|session| session.send(world, insert));
        let ids = sessions.each_ref().map(|session| session.answer(world).parse::<i64>().unwrap());
        assert!(ids.iter().all(|id| highest < *id), "{ids:?} after {highest}");
        highest = ids.into_iter().max().unwrap();
    }
}

#[test]
fn a_node_keeps_its_block_while_it_is_busy_or_silent() {
    let world = &mut start(3, |_| {});
    lead(world, SYSTEM_SHARD, 1);
    let [one, two] = [1, 2].map(|machine| Puppet::at(world, machine));
    let next = "SELECT nextval('s')";
    one.run(world, "CREATE SEQUENCE s");
    assert_eq!(two.ask(world, "SELECT max(nextval('s')) FROM generate_series(1, 40)"), "40");
    assert_eq!([&one, &two].map(|session| session.ask(world, next)), ["65", "41"]);

    one.run(world, "CREATE SEQUENCE calm");
    assert_eq!(two.ask(world, "SELECT nextval('calm')"), "1");
    inject(world, Fault::Partition(vec![n(2)]));
    assert_eq!(one.ask(world, "SELECT nextval('calm')"), "65");
}

#[test]
fn a_busy_sequence_reserves_larger_blocks_unless_it_is_short() {
    for (ty, next) in [("bigint", "4033"), ("smallint", "2049")] {
        let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
        world.init();
        let one = Remote::of(&mut world);
        let two = Remote::of(&mut world);
        value(&mut world, &one, &format!("CREATE SEQUENCE s AS {ty}"));
        assert_eq!(
            value(&mut world, &one, "SELECT max(nextval('s')) FROM generate_series(1, 2000)"),
            "2000"
        );
        assert_eq!(value(&mut world, &two, "SELECT nextval('s')"), next);
    }
}

#[test]
fn nextval_of_an_altered_sequence_ends_beside_another_definition() {
    let world = &mut start(3, |_| {});
    let [session, other] = [1, 2].map(|machine| Puppet::at(world, machine));
    other.run(world, "CREATE SEQUENCE s; SELECT pg_advisory_lock(1)");
    session.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; ALTER SEQUENCE s INCREMENT 2");
    session.send(world, "SELECT pg_advisory_lock(1), nextval('s'), nextval('s')");
    assert!(session.waits(world));
    other.run(world, "CREATE TABLE unrelated (n int)");
    other.ask(world, "SELECT pg_advisory_unlock(1)");
    assert_eq!(session.answer(world), "|1|3");
}

#[test]
fn the_values_of_an_undone_definition_do_not_outlast_setval() {
    let world = &mut start(3, |_| {});
    let [session, other] = [1, 2].map(|machine| Puppet::at(world, machine));
    for end in ["ROLLBACK", "ROLLBACK TO before; COMMIT"] {
        session.run(world, "DROP SEQUENCE IF EXISTS s; CREATE SEQUENCE s");
        session.run(world, "BEGIN; SAVEPOINT before; ALTER SEQUENCE s MAXVALUE 9000");
        assert_eq!(session.ask(world, "SELECT nextval('s')"), "1");
        session.run(world, end);
        other.ask(world, "SELECT setval('s', 500)");
        assert_eq!(session.ask(world, "SELECT nextval('s')"), "501", "{end}");
    }
}
