//! Sequences that several nodes draw from.

use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, FaultPlan, Outcome, World};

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
    let (one, two) = (Remote::of(&mut world), Remote::of(&mut world));
    let insert = "INSERT INTO t (v) VALUES (3) RETURNING id";
    value(&mut world, &one, "CREATE TABLE t (id serial PRIMARY KEY, v int)");
    assert_eq!(value(&mut world, &one, insert), "1");
    assert_eq!(value(&mut world, &two, insert), "65");
    value(&mut world, &one, "INSERT INTO t SELECT g, g FROM generate_series(66, 80) g");
    assert_eq!(value(&mut world, &one, "SELECT setval('t_id_seq', 80)"), "80");
    assert_eq!(value(&mut world, &two, insert), "81");
    value(&mut world, &one, "TRUNCATE t RESTART IDENTITY");
    assert_eq!(value(&mut world, &two, insert), "1");
    value(&mut world, &one, "DROP TABLE t");
    assert_eq!(value(&mut world, &two, insert), "42P01");
}

#[test]
fn a_busy_sequence_reserves_larger_blocks_unless_it_is_short() {
    for (ty, next) in [("bigint", "4033"), ("smallint", "2049")] {
        let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
        world.init();
        let (one, two) = (Remote::of(&mut world), Remote::of(&mut world));
        value(&mut world, &one, &format!("CREATE SEQUENCE s AS {ty}"));
        assert_eq!(
            value(&mut world, &one, "SELECT max(nextval('s')) FROM generate_series(1, 2000)"),
            "2000"
        );
        assert_eq!(value(&mut world, &two, "SELECT nextval('s')"), next);
    }
}
