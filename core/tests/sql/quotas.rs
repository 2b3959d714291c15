//! A role cannot fill the catalog, or use up the OIDs of the others.

use shardforge_core::knob::{Knob, Knobs};
use shardforge_core::node::CoreConfig;

use crate::harness::{Client, World};

/// Returns sessions of a superuser, of `ann` twice, and of `bob`.
fn start() -> (World, [Client; 4]) {
    let mut config = CoreConfig::default();
    config.tuning.sql.role_catalog_bytes = 100_000;
    config.tuning.sql.total_catalog_bytes = 170_000;
    let mut world = World::as_configured(config);
    let superuser = world.client();
    world.query(
        &superuser,
        "create role ann; create role bob; grant create on schema public to public",
    );
    let [ann, twin, bob] = ["ann", "ann", "bob"].map(|role| world.client_with(&[("role", role)]));
    (world, [superuser, ann, twin, bob])
}

/// Runs a statement with a number for `#` and 40 kB for `@`. Returns its SQLSTATE, or `ok`.
fn run(world: &mut World, client: &Client, sql: &str, number: u32) -> String {
    let sql = sql.replace('#', &number.to_string()).replace('@', &"x".repeat(40_000));
    world.query(client, &sql).split_once("ERROR ").map_or("ok", |(_, error)| &error[..5]).to_owned()
}

const FUNCTION: &str = "create function f#() returns text language sql as $$ select '@' $$";

#[test]
fn each_kind_of_definition_counts_for_its_role() {
    for (add, remove) in [
        ("select lo_create(#); comment on large object # is '@'", "select lo_unlink(#)"),
        (FUNCTION, "drop function f#"),
        ("create view v# as select '@'", "drop view v#"),
        ("create temp table t# (a text default '@')", "drop table t#"),
        ("create domain d# text check (value <> '@')", "drop domain d#"),
        ("create table t# (a text); create policy p on t# using (a <> '@')", "drop policy p on t#"),
        ("alter role ann set app.a# = '@'", "alter role ann reset app.a#"),
    ] {
        let (mut world, [_, ann, _, bob]) = start();
        assert_eq!(
            [1, 2, 3].map(|number| run(&mut world, &ann, add, number)),
            ["ok", "ok", "53400"],
            "{add}"
        );
        assert_eq!(run(&mut world, &bob, FUNCTION, 9), "ok");
        assert_eq!(run(&mut world, &ann, remove, 1), "ok");
        assert_eq!(run(&mut world, &ann, add, 3), "ok", "{add}");
    }
}

#[test]
fn open_transactions_share_a_quota_and_all_roles_share_the_catalog() {
    let (mut world, [superuser, ann, twin, bob]) = start();
    for (client, sql, number, expected) in [
        (&ann, FUNCTION, 1, "ok"),
        (&twin, "begin", 0, "ok"),
        (&twin, FUNCTION, 2, "ok"),
        (&ann, FUNCTION, 3, "ok"),
        (&twin, "commit", 0, "53400"),
        (&superuser, "alter function f# owner to postgres", 1, "ok"),
        (&ann, FUNCTION, 4, "ok"),
        (&bob, FUNCTION, 5, "ok"),
        (&bob, FUNCTION, 6, "53400"),
        (&superuser, FUNCTION, 7, "ok"),
        (&bob, "drop function f#", 5, "ok"),
    ] {
        assert_eq!(run(&mut world, client, sql, number), expected, "{sql} with {number}");
    }
}

#[test]
fn statistics_beyond_the_quota_have_no_values() {
    let (mut world, [_, ann, ..]) = start();
    let table = "create table t# as select a, a b, a c from generate_series(1, 100) g, rpad(g::text, 200) a; analyze t#";
    assert_eq!([1, 2].map(|number| run(&mut world, &ann, table, number)), ["ok"; 2]);
    let histograms =
        "select tablename, count(histogram_bounds) from pg_stats group by 1 order by 1";
    assert_eq!(world.query(&ann, histograms), "t1|3\nt2|0\nSELECT 2\n");
}

#[test]
fn a_role_leaves_oids_for_the_others_and_their_end_is_an_error() {
    let value =
        |knob: &Knob| if knob.name == "objects_end" { 16_384 + 320 } else { knob.production };
    let _knobs = Knobs::from_fn(value).enter();
    let (mut world, [superuser, ann, _, bob]) = start();
    assert_eq!(run(&mut world, &ann, "select lo_create(0) from generate_series(1, 400)", 0), "ok");
    let table = format!("begin; create table t (a int {}); rollback", "check (0 < a) ".repeat(20));
    for client in [&ann, &bob, &superuser] {
        assert_eq!(run(&mut world, client, &table, 0), "ok");
        let failure =
            (0..20).map(|_| run(&mut world, client, &table, 0)).find(|state| state != "ok");
        assert_eq!(failure.as_deref(), Some("54000"));
    }
}

#[test]
fn the_variables_of_open_cursors_count_for_their_session() {
    let (mut world, [_, ann, ..]) = start();
    let cursors = "begin; do $$ declare c refcursor; x text = repeat('x', 4000000);
        begin for i in 1..# loop c = null; x = x || i; open c for select 1; end loop; end $$; rollback";
    assert_eq!([2, 200].map(|count| run(&mut world, &ann, cursors, count)), ["ok", "53200"]);
}

#[test]
fn the_batches_of_open_cursors_count_for_their_session() {
    let (mut world, [_, ann, ..]) = start();
    for query in [
        "select length(t) + random() from (select repeat('y', 500000) || g t from generate_series(1, 9) g offset 0) wide",
        "select unnest(array_fill(i, array[100000])), random()",
    ] {
        let cursors = format!(
            "begin; do $$ declare c refcursor; r record; begin for i in 1..# loop c = null; open c for {query}; fetch c into r; end loop; end $$"
        );
        for (count, expected) in [(2, "ok"), (400, "53200")] {
            assert_eq!(run(&mut world, &ann, &cursors, count), expected, "{query}");
            world.query(&ann, "rollback");
        }
    }
}
