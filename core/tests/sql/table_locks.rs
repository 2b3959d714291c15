//! Tests of the modes of table locks, and of the catalog that a statement sees beside schema changes.

use crate::harness::{Client, World, new_replies, send_waiting};

const MODES: [&str; 8] = [
    "access share",
    "row share",
    "row exclusive",
    "share update exclusive",
    "share",
    "share row exclusive",
    "exclusive",
    "access exclusive",
];

const SETUP: &str = "create table t (a int primary key, b int); insert into t values (1, 1); \
    create table o (a int); create table c (a int references t); create view v as select * from t; \
    create materialized view m as select * from t; create unique index on m (a); \
    create table p (a int) partition by list (a); \
    create table p1 partition of p for values in (1); create table p2 partition of p for values in (2); \
    create function f() returns trigger language plpgsql as 'begin return null; end'; \
    create type e as enum ('x', 'y')";

fn world() -> (World, [Client; 3]) {
    let mut world = World::new();
    let options = "-c default_transaction_isolation=read\\ committed -c transaction_retry=off";
    let clients = [(); 3].map(|()| world.client_with(&[("options", options)]));
    assert!(world.query(&clients[0], SETUP).ends_with("CREATE TYPE\n"));
    (world, clients)
}

/// Runs a statement that must succeed without a wait. Returns the first line of its answer.
fn run(world: &mut World, client: &Client, sql: &str) -> String {
    let answer = world.query(client, sql);
    assert!(!answer.is_empty() && !answer.contains("ERROR"), "{sql}: {answer}");
    answer.lines().next().unwrap().to_owned()
}

/// Returns a letter for each mode: X if LOCK … NOWAIT fails.
fn refused(world: &mut World, client: &Client, relation: &str) -> String {
    let letter = |mode| {
        let answer = world.query(client, &format!("begin; lock {relation} in {mode} mode nowait"));
        world.query(client, "rollback");
        if answer.contains("55P03") { 'X' } else { '.' }
    };
    String::from_iter(MODES.map(letter))
}

#[test]
fn the_modes_conflict_as_in_postgresql() {
    let (mut world, [first, second, _]) = world();
    let table = [
        ".......X", "......XX", "....XXXX", "...XXXXX", "..XX.XXX", "..XXXXXX", ".XXXXXXX",
        "XXXXXXXX",
    ];
    for relation in ["t", "v", "p1", "pg_catalog.pg_description"] {
        for (mode, expected) in MODES.into_iter().zip(table) {
            run(&mut world, &first, &format!("begin; lock {relation} in {mode} mode"));
            assert_eq!(refused(&mut world, &second, relation), expected, "{relation} {mode}");
            run(&mut world, &first, "rollback");
        }
    }
}

#[test]
fn each_statement_takes_the_mode_of_postgresql() {
    let (mut world, [first, second, _]) = world();
    let locks = "select string_agg(distinct relname || ' ' || mode, ', ' order by relname || ' ' || mode) from pg_locks \
        join pg_class on oid = relation where length(relname) <= 2";
    for (sql, expected) in [
        ("select * from v", "t AccessShareLock, v AccessShareLock"),
        ("select * from t for update", "t RowShareLock"),
        ("update t set b = 2", "t RowExclusiveLock"),
        ("delete from t where b = 9", "t RowExclusiveLock"),
        ("insert into p values (1)", "p RowExclusiveLock, p1 RowExclusiveLock"),
        ("delete from p where a = 2", "p RowExclusiveLock, p2 RowExclusiveLock"),
        ("select * from p where a = 2", "p AccessShareLock, p2 AccessShareLock"),
        ("comment on table t is 'x'", "t ShareUpdateExclusiveLock"),
        ("alter table t set (fillfactor = 50)", "t ShareUpdateExclusiveLock"),
        ("create index on t (b)", "t ShareLock"),
        ("create trigger g after insert on t execute function f()", "t ShareRowExclusiveLock"),
        ("drop table c", "c AccessExclusiveLock, t AccessExclusiveLock"),
    ] {
        run(&mut world, &first, &format!("begin; {sql}"));
        assert_eq!(run(&mut world, &second, locks), expected, "{sql}");
        run(&mut world, &first, "rollback");
    }
}

#[test]
fn a_holder_goes_before_the_waiters_that_wait_for_it() {
    let (mut world, [first, second, third]) = world();
    run(&mut world, &first, "begin; select * from o");
    send_waiting(&mut world, &second, "begin; lock o");
    send_waiting(&mut world, &third, "select * from o");
    run(&mut world, &first, "insert into o values (1); create index on o (a); commit");
    assert!(new_replies(&mut world, &second).contains("LOCK TABLE"));
    assert_eq!(new_replies(&mut world, &third), "");
    run(&mut world, &second, "commit");
    assert_eq!(new_replies(&mut world, &third), "1\nSELECT 1\n");
}

#[test]
fn a_partition_is_locked_when_a_row_reaches_it() {
    let (mut world, [first, second, third]) = world();
    run(&mut world, &first, "begin; insert into p values (1)");
    run(&mut world, &second, "begin; truncate p2");
    run(&mut world, &third, "insert into p values (1)");
    send_waiting(&mut world, &first, "insert into p values (1), (2)");
    run(&mut world, &second, "commit");
    assert!(new_replies(&mut world, &first).starts_with("INSERT 0 2"));
    run(&mut world, &first, "commit");
    assert_eq!(run(&mut world, &third, "select count(*), sum(a) from p"), "4|5");
}

#[test]
fn a_foreign_key_locks_its_tables_when_a_check_runs() {
    let (mut world, [first, second, _]) = world();
    run(&mut world, &first, "begin; lock t in exclusive mode");
    run(&mut world, &second, "delete from c");
    send_waiting(&mut world, &second, "insert into c values (null)");
    run(&mut world, &first, "commit");
    assert_eq!(new_replies(&mut world, &second), "INSERT 0 1\n");

    run(&mut world, &first, "begin; truncate c; insert into c values (1)");
    run(&mut world, &second, "begin; delete from t where a = 9");
    send_waiting(&mut world, &second, "delete from t where b = 1");
    run(&mut world, &first, "commit");
    assert!(new_replies(&mut world, &second).starts_with("ERROR 23503"));
}

#[test]
fn a_concurrent_refresh_runs_beside_a_reader_that_keeps_its_lock() {
    let (mut world, [first, second, _]) = world();
    run(&mut world, &first, "begin; select * from m");
    run(&mut world, &second, "insert into t values (2, 2)");
    run(&mut world, &second, "refresh materialized view concurrently m");
    send_waiting(&mut world, &second, "drop materialized view m");
    assert_eq!(run(&mut world, &first, "select count(*) from m"), "2");
}

#[test]
fn rollback_to_releases_table_locks() {
    let (mut world, [first, second, _]) = world();
    for sql in ["lock t", "alter table t add x int", "create index on t (b)", "truncate t cascade"]
    {
        run(&mut world, &first, &format!("begin; update t set b = 1; savepoint s; {sql}"));
        send_waiting(&mut world, &second, "begin; insert into t values (2, 2)");
        run(&mut world, &first, "rollback to s");
        assert!(new_replies(&mut world, &second).contains("INSERT 0 1"), "{sql}");
        run(&mut world, &second, "delete from t where a = 2; commit");
        assert_eq!(refused(&mut world, &second, "t"), "....XXXX", "{sql}");
        run(&mut world, &first, "update t set b = 3; commit");
    }
}

#[test]
fn each_statement_of_a_routine_finds_new_tables_in_the_system_views() {
    let (mut world, [first, second, _]) = world();
    let migration = "do $$ begin perform pg_advisory_xact_lock(1); \
        if not exists (select from pg_tables where tablename = 'done') then \
        update t set b = b * 100; create table if not exists done (); end if; end $$";
    run(&mut world, &first, &format!("begin; {migration}"));
    send_waiting(&mut world, &second, migration);
    run(&mut world, &first, "commit");
    assert_eq!(new_replies(&mut world, &second), "DO\n");
    assert_eq!(run(&mut world, &first, "select b from t"), "100");
}

const SNAPSHOT: &str = "begin isolation level repeatable read; select * from o";

#[test]
fn a_snapshot_writes_with_the_newest_descriptors_and_types() {
    let (mut world, [first, second, _]) = world();
    run(&mut world, &first, SNAPSHOT);
    run(&mut world, &second, "insert into o values (1); insert into t values (5, 5)");
    run(&mut world, &second, "create index on t (b); alter table t add x e");
    run(
        &mut world,
        &second,
        "alter type e rename value 'x' to 'z'; alter type e rename value 'y' to 'x'",
    );
    run(&mut world, &first, "insert into t values (2, 2, 'x'); update t set b = 7 where b = 1");
    assert_eq!(run(&mut world, &first, "select count(*) from t where b > 0"), "2");
    run(&mut world, &first, "commit");
    let rows = world.query(
        &second,
        "set enable_seqscan = off; select * from t where b in (1, 2, 7) order by b",
    );
    assert!(rows.starts_with("SET\n2|2|x\n1|7|"), "{rows}");
}

#[test]
fn a_lock_or_a_schema_change_keeps_the_snapshot() {
    let (mut world, [first, second, _]) = world();
    for sql in ["lock o", "alter table o add x int", "create index on o (a)", "truncate p"] {
        run(&mut world, &first, SNAPSHOT);
        run(&mut world, &second, "insert into o values (1)");
        run(&mut world, &first, &format!("set local enable_seqscan = off; {sql}"));
        assert_eq!(run(&mut world, &first, "select count(*) from o where a = 1"), "0", "{sql}");
        run(&mut world, &first, "commit");
        run(&mut world, &second, "delete from o");
    }
    // LOCK does not take the snapshot.
    run(&mut world, &first, "begin isolation level repeatable read; lock t in access share mode");
    run(&mut world, &second, "insert into o values (1)");
    assert_eq!(run(&mut world, &first, "select count(*) from o"), "1");
}
