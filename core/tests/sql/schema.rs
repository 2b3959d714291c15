//! Tests of schema changes through a session.

use shardforge_core::knob::{Knob, Knobs};

use crate::harness::{World, render};

#[test]
fn tables_come_and_go() {
    let mut world = World::new();
    let client = world.client();
    let mut ask = |sql: &str| world.query(&client, sql);
    assert_eq!(ask("create table t (a int primary key, b text)"), "CREATE TABLE\n");
    assert_eq!(ask("create table t (a int)"), "ERROR 42P07: relation \"t\" already exists\n");
    let skipped = "Notice 42P07: relation \"t\" already exists, skipping\nCREATE TABLE\n";
    assert_eq!(ask("create table if not exists t (a int)"), skipped);
    assert_eq!(ask("create index on t (b)"), "CREATE INDEX\n");
    assert_eq!(
        ask("create table t_b_idx (a int)"),
        "ERROR 42P07: relation \"t_b_idx\" already exists\n"
    );
    assert_eq!(ask("drop table t"), "DROP TABLE\n");
    let gone = "Notice 00000: table \"t\" does not exist, skipping\nDROP TABLE\n";
    assert_eq!(ask("drop table if exists t"), gone);
    assert_eq!(ask("create table t_b_idx (a int)"), "CREATE TABLE\n");
}

#[test]
fn the_sequence_of_an_identity_column_has_the_schema_of_its_table() {
    let mut world = World::new();
    let client = world.client();
    let mut create = |table: &str, sequence: &str| {
        let column = format!("id int generated always as identity (sequence name {sequence})");
        world.query(&client, &format!("create table {table} ({column})"))
    };
    assert!(create("t", "other.s").starts_with("ERROR 55000"));
    assert_eq!(create("t", "public.s"), "CREATE TABLE\n");
    assert_eq!(create("pg_temp.u", "pg_temp.s"), "CREATE TABLE\n");
}

#[test]
fn a_rollback_undoes_schema_changes() {
    let mut world = World::new();
    let client = world.client();
    let mut ask = |sql: &str| world.query(&client, sql);
    ask("begin");
    assert_eq!(ask("create table t (a int)"), "CREATE TABLE\n-- InTransaction\n");
    assert_eq!(ask("create index i on t (a)"), "CREATE INDEX\n-- InTransaction\n");
    ask("rollback");
    assert_eq!(ask("drop table t"), "ERROR 42P01: table \"t\" does not exist\n");
}

#[test]
fn invalid_definitions_fail_with_postgresqls_messages() {
    let mut world = World::new();
    let client = world.client();
    let mut ask = |sql: &str| world.query(&client, sql);
    let cases = [
        ("create table t (a int, a text)", "ERROR 42701: column \"a\" specified more than once\n"),
        (
            "create table t (a int primary key, b int primary key)",
            "ERROR 42P16: multiple primary keys for table \"t\" are not allowed",
        ),
        ("create table t (a nosuch)", "ERROR 42704: type \"nosuch\" does not exist @19\n"),
        (
            "create table t (a int, primary key (b))",
            "ERROR 42703: column \"b\" named in key does not exist",
        ),
        ("create table pg_catalog.t (a int)", "ERROR 42501: permission denied to create"),
        ("create table s.t (a int)", "ERROR 3F000: schema \"s\" does not exist"),
        ("create database postgres", "ERROR 42P04: database \"postgres\" already exists\n"),
        ("drop database postgres", "ERROR 55006: cannot drop the currently open database\n"),
        ("drop role postgres", "ERROR 2BP01: cannot drop role postgres because"),
    ];
    for (sql, expected) in cases {
        let output = ask(sql);
        assert!(output.starts_with(expected), "{sql}\n{output}");
    }
}

/// Unsupported statements fail completely and change nothing.
#[test]
fn unsupported_statements_fail_with_0a000() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table d (a int primary key, b int)");
    for sql in [
        "create extension postgis",
        "create server elsewhere foreign data wrapper files",
        "create rule r as on insert to t do nothing",
        "set client_encoding = 'johab'",
        "create table e (a int) with (sharding = range)",
    ] {
        let output = world.query(&client, sql);
        let error = output.lines().find(|line| line.starts_with("ERROR")).unwrap_or_default();
        assert!(error.starts_with("ERROR 0A000: "), "{sql}\n{output}");
        world.query(&client, "rollback");
    }
    assert_eq!(world.query(&client, "select count(*) from d"), "0\nSELECT 1\n");
}

#[test]
fn one_of_two_creations_of_the_same_table_fails() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "begin");
    world.query(&one, "create table t (a int)");
    two.send(shardforge_core::sql::protocol::ClientRequest::Query("create table t (b int)".into()));
    world.run();
    assert_eq!(render(&two.take()), "", "waits for the first");
    assert_eq!(world.query(&one, "commit"), "COMMIT\n");
    world.run();
    let output = render(&two.take());
    let start =
        "ERROR 23505: duplicate key value violates unique constraint \"pg_type_typname_nsp_index\"";
    assert!(output.starts_with(start), "{output}");
}

/// An index build writes versions without intents, which remain in the store after a rollback.
#[test]
fn an_index_finds_nothing_of_one_that_was_rolled_back() {
    let mut world = World::new();
    let client = world.client();
    let mut ask = |sql: &str| world.query(&client, sql);
    ask("create table t (a int primary key, b int, c int)");
    ask("insert into t values (1, 5, 10), (2, 6, 11)");
    for undone in ["create index i on t (b)", "alter table t add constraint i unique (b)"] {
        ask("begin");
        ask(undone);
        ask("rollback");
        for (made, gone) in [
            ("create index j on t (c)", "drop index j"),
            ("create unique index j on t (c)", "drop index j"),
        ] {
            assert_eq!(ask(made), "CREATE INDEX\n");
            assert_eq!(ask("select * from t where c = 5"), "SELECT 0\n", "{undone}, {made}");
            assert_eq!(ask("select a from t where c = 11"), "2\nSELECT 1\n");
            ask(gone);
        }
    }
    ask("begin");
    ask("create index i on t (b)");
    ask("rollback");
    assert_eq!(ask("alter table t add unique (c)"), "ALTER TABLE\n");
    assert_eq!(ask("select * from t where c = 5"), "SELECT 0\n");
}

/// Statements of a first session in a transaction, a concurrent statement of a second session, its answer after
/// the first has committed, and queries with their answers afterwards.
type Pair =
    (&'static [&'static str], &'static str, &'static str, &'static [(&'static str, &'static str)]);

/// PostgreSQL 15 gives the same answers.
const PAIRS: &[Pair] = &[
    (
        &["truncate t"],
        "create index j on t (c)",
        "CREATE INDEX\n",
        &[
            ("select count(*) from t", "0\nSELECT 1\n"),
            ("select a from t where c = 10", "SELECT 0\n"),
        ],
    ),
    (
        &["create index j on t (b)"],
        "create index k on t (c)",
        "CREATE INDEX\n",
        &[
            ("select a from t where b = 5", "1\nSELECT 1\n"),
            ("select a from t where c = 10", "1\nSELECT 1\n"),
            ("select a from t where c = 5", "SELECT 0\n"),
            ("drop index j", "DROP INDEX\n"),
            ("drop index k", "DROP INDEX\n"),
        ],
    ),
    (
        &["create index j on t (b)"],
        "create index if not exists j on t (c)",
        "Notice 42P07: relation \"j\" already exists, skipping\nCREATE INDEX\n",
        &[],
    ),
    (
        &["create index j on t (b)"],
        "truncate t",
        "TRUNCATE TABLE\n",
        &[
            ("select a from t where b = 5", "SELECT 0\n"),
            ("insert into t values (3, 5, 5)", "INSERT 0 1\n"),
            ("select a from t where b = 5", "3\nSELECT 1\n"),
        ],
    ),
    (
        &["create index j on t (b)"],
        "drop table t",
        "DROP TABLE\n",
        &[
            ("create table j (a int)", "CREATE TABLE\n"),
            ("create table t (a int)", "CREATE TABLE\n"),
        ],
    ),
    (
        &["alter table t add unique (b)"],
        "alter table t add unique (c)",
        "ALTER TABLE\n",
        &[
            (
                "insert into t values (3, 5, 12)",
                "ERROR 23505: duplicate key value violates unique constraint \"t_b_key\"\n\
                 DETAIL Key (b)=(5) already exists.\n",
            ),
            (
                "insert into t values (3, 7, 10)",
                "ERROR 23505: duplicate key value violates unique constraint \"t_c_key\"\n\
                 DETAIL Key (c)=(10) already exists.\n",
            ),
        ],
    ),
    (
        &["alter table t add column d int default 5"],
        "alter table t drop column b",
        "ALTER TABLE\n",
        &[
            ("select * from t where a = 1", "1|10|5\nSELECT 1\n"),
            ("insert into t values (3, 4)", "INSERT 0 1\n"),
            ("select * from t where a = 3", "3|4|5\nSELECT 1\n"),
        ],
    ),
    (
        &["alter table t drop column b"],
        "alter table t drop column b",
        "ERROR 42703: column \"b\" of relation \"t\" does not exist\n",
        &[],
    ),
    (
        &["alter table t rename to v"],
        "alter table t add column d int",
        "ERROR 42P01: relation \"t\" does not exist\n",
        &[("select count(*) from v", "2\nSELECT 1\n")],
    ),
    (&["drop index i"], "drop index i", "ERROR 42704: index \"i\" does not exist\n", &[]),
    (
        &["drop index i"],
        "create index i on t (c)",
        "CREATE INDEX\n",
        &[("select a from t where c = 10", "1\nSELECT 1\n")],
    ),
    (&["drop table t"], "drop table t", "ERROR 42P01: table \"t\" does not exist\n", &[]),
    (
        &["drop table t"],
        "drop table if exists t",
        "Notice 00000: table \"t\" does not exist, skipping\nDROP TABLE\n",
        &[],
    ),
    (&["drop table t"], "truncate t", "ERROR 42P01: relation \"t\" does not exist\n", &[]),
    (
        &["drop table t"],
        "create index j on t (c)",
        "ERROR 42P01: relation \"t\" does not exist\n",
        &[],
    ),
    (
        &["drop table t", "create table t (d int, c int)", "insert into t values (1, 2)"],
        "create index j on t (c)",
        "CREATE INDEX\n",
        &[("select d from t where c = 2", "1\nSELECT 1\n")],
    ),
    (&["drop sequence s"], "drop sequence s", "ERROR 42P01: sequence \"s\" does not exist\n", &[]),
    (
        &["drop sequence s", "create sequence s start 7"],
        "drop sequence s",
        "DROP SEQUENCE\n",
        &[("select nextval('s')", "ERROR 42P01: relation \"s\" does not exist\n")],
    ),
    (&["drop role r"], "drop role r", "ERROR 42704: role \"r\" does not exist\n", &[]),
    (&["drop role r"], "alter role r login", "ERROR 42704: role \"r\" does not exist\n", &[]),
    (&["create role q"], "create role q", "ERROR 42710: role \"q\" already exists\n", &[]),
    // PostgreSQL fails here: "tuple concurrently updated".
    (
        &["alter role r login"],
        "alter role r createdb",
        "ALTER ROLE\n",
        &[("select rolcanlogin, rolcreatedb from pg_roles where rolname = 'r'", "t|t\nSELECT 1\n")],
    ),
];

/// The second session waits and resolves its names again after the first has committed.
#[test]
fn two_schema_changes_at_once_happen_one_after_the_other() {
    for level in ["serializable", "read committed"] {
        for (first, second, answer, then) in PAIRS {
            let mut world = World::new();
            let one = world.client();
            let two = world.client();
            for made in [
                "create table t (a int primary key, b int, c int)",
                "insert into t values (1, 5, 10), (2, 6, 11)",
                "create index i on t (b, c)",
                "create sequence s",
                "create role r",
            ] {
                let output = world.query(&one, made);
                assert!(!output.contains("ERROR"), "{output}");
            }
            world.query(&two, &format!("set default_transaction_isolation = '{level}'"));
            world.query(&one, "begin");
            for change in *first {
                let output = world.query(&one, change);
                assert!(!output.contains("ERROR"), "{change}: {output}");
            }
            assert_eq!(world.query(&two, second), "", "{second} does not wait for {first:?}");
            assert_eq!(world.query(&one, "commit"), "COMMIT\n");
            assert_eq!(render(&two.take()), *answer, "{second} after {first:?}, {level}");
            for (question, answer) in *then {
                let output = world.query(&one, question);
                assert_eq!(output, *answer, "{question} after {first:?} and {second}, {level}");
            }
        }
    }
}

/// In PostgreSQL 15 the schema change waits in the same cases, and the first session commits.
#[test]
fn a_schema_change_waits_for_transactions_that_use_its_table() {
    let cases = [
        ("insert into t values (3, 7, 12)", "drop table t", true),
        ("insert into t values (3, 7, 12)", "truncate t", true),
        ("insert into t values (3, 7, 12)", "create index j on t (c)", true),
        ("insert into t values (3, 7, 12)", "alter table t add unique (c)", true),
        ("insert into t values (3, 7, 12)", "alter table t add column d int", true),
        ("insert into t values (3, 7, 12)", "alter table t alter c type text", true),
        ("select a from t where a = 1", "alter table t drop column c", true),
        ("insert into u values (1)", "create index j on u (a)", true),
        ("select a from t where a = 1", "drop table t", true),
        ("select count(*) from u, t", "truncate t", true),
        ("select a from t where a = 1", "drop index i", true),
        ("select a from t where a = 1", "create index j on t (c)", false),
        ("select a from u", "drop table t", false),
    ];
    for (used, change, waits) in cases {
        let mut world = World::new();
        let one = world.client();
        let two = world.client();
        world.query(&one, "create table t (a int primary key, b int, c int)");
        world.query(&one, "create table u (a int)");
        world.query(&one, "insert into t values (1, 5, 10), (2, 6, 11)");
        world.query(&one, "create index i on t (b)");
        world.query(&one, "begin");
        // The second execution uses the cached plan.
        for _ in 0..2 {
            let output = world.query(&one, used);
            if used.starts_with("select") {
                assert!(!output.contains("ERROR"), "{used}: {output}");
            }
            if used.starts_with("insert into t") {
                break;
            }
        }
        let output = world.query(&two, change);
        assert_eq!(output.is_empty(), waits, "{change} beside {used}: {output}");
        assert_eq!(world.query(&one, "commit"), "COMMIT\n", "{change} beside {used}");
        let output = output + &render(&two.take());
        assert!(
            !output.is_empty() && !output.contains("ERROR"),
            "{change} beside {used}: {output}"
        );
    }
}

/// A later transaction waits for the schema change, and then uses the new schema.
#[test]
fn later_transactions_wait_for_a_schema_change() {
    for (change, end, used, answer) in [
        ("truncate t", "commit", "select count(*) from t", "0\nSELECT 1\n-- InTransaction\n"),
        ("truncate t", "rollback", "select count(*) from t", "2\nSELECT 1\n-- InTransaction\n"),
        (
            "create index j on t (c)",
            "commit",
            "delete from t where c = 10",
            "DELETE 1\n-- InTransaction\n",
        ),
        (
            "alter table t drop column b",
            "commit",
            "insert into t values (3, 12) returning *",
            "3|12\nINSERT 0 1\n-- InTransaction\n",
        ),
        (
            "alter table t add column d int default 7",
            "rollback",
            "insert into t values (3, 12, 1) returning *",
            "3|12|1\nINSERT 0 1\n-- InTransaction\n",
        ),
        (
            "drop table t",
            "commit",
            "delete from t",
            "ERROR 42P01: relation \"t\" does not exist @13\n-- Failed\n",
        ),
    ] {
        let mut world = World::new();
        let one = world.client();
        let two = world.client();
        world.query(&one, "create table t (a int primary key, b int, c int)");
        world.query(&one, "insert into t values (1, 5, 10), (2, 6, 11)");
        world.query(&one, "begin");
        world.query(&one, change);
        world.query(&two, "begin");
        assert_eq!(world.query(&two, used), "", "{used} does not wait for {change}");
        world.query(&one, end);
        assert_eq!(render(&two.take()), answer, "{used} after {change} and {end}");
    }
}

/// As in PostgreSQL, a rollback undoes RESTART IDENTITY, but not `setval`.
#[test]
fn a_rollback_undoes_restart_identity() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    let mut ask = |sql: &str| world.query(&one, sql);
    ask("create table t (id serial, v int)");
    assert_eq!(ask("insert into t (v) values (1), (2) returning id"), "1\n2\nINSERT 0 2\n");
    for (end, next) in [("rollback", "3"), ("commit", "6")] {
        ask("begin");
        ask("truncate t restart identity");
        let output = ask("insert into t (v) values (7), (8) returning id");
        assert_eq!(output, "1\n2\nINSERT 0 2\n-- InTransaction\n");
        assert_eq!(ask("select setval('t_id_seq', 5)"), "5\nSELECT 1\n-- InTransaction\n");
        ask(end);
        let output = ask("insert into t (v) values (9) returning id");
        assert_eq!(output, format!("{next}\nINSERT 0 1\n"), "after {end}");
    }
    let output = world.query(&two, "insert into t (v) values (9) returning id");
    assert_eq!(output, "7\nINSERT 0 1\n");
}

#[test]
fn setval_in_the_transaction_that_makes_the_sequence() {
    let mut world = World::new();
    let client = world.client();
    let mut ask = |sql: &str| world.query(&client, sql);
    ask("begin");
    ask("create sequence s");
    assert_eq!(ask("select setval('s', 5)"), "5\nSELECT 1\n-- InTransaction\n");
    assert_eq!(ask("select nextval('s')"), "6\nSELECT 1\n-- InTransaction\n");
    ask("commit");
    assert_eq!(ask("select nextval('s')"), "7\nSELECT 1\n");
}

/// The first transaction reads an index or a storage to which the second one no longer writes.
#[test]
fn a_schema_change_hides_no_write_skew() {
    for change in ["drop index i", "truncate a", "alter table a alter v type bigint"] {
        let mut world = World::new();
        let one = world.client();
        let two = world.client();
        world
            .query(&one, "create table a (v int); create index i on a (v); create table b (v int)");
        world.query(&one, "begin isolation level serializable; select count(*) from b");
        world.query(&two, change);
        world.query(
            &two,
            "begin isolation level serializable; insert into a select count(*) from b; commit",
        );
        let seen =
            world.query(&one, "insert into b select count(*) from a where v = 0 returning v");
        let end = world.query(&one, "commit");
        assert!(seen.starts_with("1\n") || end.starts_with("ERROR 40001"), "{change}: {seen}{end}");
    }
}

/// Seed 7100139. A dropped table stays in its node's list of closed tables.
#[test]
fn a_table_lock_excludes_readers_after_many_dropped_tables() {
    let value = |knob: &Knob| if knob.name == "closed_tables_max" { 2 } else { knob.production };
    let _knobs = Knobs::from_fn(value).enter();
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    for sql in ["drop table if exists t", "create table t (a int)"].repeat(4) {
        world.query(&one, sql);
    }
    world.query(&one, "begin; lock t");
    assert_eq!(world.query(&two, "table t"), "");
}

#[test]
fn sequences_keep_their_blocks_after_many_discarded_ones() {
    let value = |knob: &Knob| if knob.name == "sequences_max" { 3 } else { knob.production };
    let _knobs = Knobs::from_fn(value).enter();
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create sequence a; create sequence b");
    for _ in 0..3 {
        world.query(&client, "begin; create sequence s; select nextval('s'); rollback");
    }
    world.advance(std::time::Duration::from_secs(1));
    let drawn =
        ["a", "b", "a"].map(|name| world.query(&client, &format!("select nextval('{name}')")));
    assert_eq!(drawn[2], "2\nSELECT 1\n");
}
