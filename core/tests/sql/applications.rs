//! What the scripts cannot test: several sessions, and answers that PostgreSQL 15 does not give.

use crate::harness::{World, new_replies, send_waiting};

#[test]
fn the_second_of_two_conflicting_rows_waits_and_fails() {
    for (key, state) in
        [("exclude using gist (r with &&)", "23P01"), ("unique (r) deferrable", "23505")]
    {
        let mut world = World::new();
        let first = world.client();
        let second = world.client();
        world.query(&first, &format!("create table t (r int4range, {key})"));
        let insert = "begin isolation level repeatable read; insert into t values ('[1,5)')";
        world.query(&first, insert);
        world.query(&second, "begin isolation level repeatable read");
        send_waiting(&mut world, &second, "insert into t values ('[1,5)')");
        world.query(&first, "commit");
        let answer = new_replies(&mut world, &second);
        assert!(answer.contains(state), "{answer}");
    }
}

#[test]
fn do_nothing_waits_for_the_writer_of_an_overlapping_row() {
    for (level, end, expected) in [
        ("read committed", "commit", "INSERT 0 0"),
        ("read committed", "rollback", "INSERT 0 1"),
        ("repeatable read; set transaction_retry = off", "commit", "40001"),
        ("repeatable read; table t", "commit", "40001"),
        // Unlike PostgreSQL, the node repeats a block whose replies stay the same.
        ("repeatable read", "commit", "INSERT 0 0"),
    ] {
        let mut world = World::new();
        let first = world.client();
        let second = world.client();
        world.query(&first, "create table t (r int4range, exclude using gist (r with &&))");
        world.query(&first, "begin isolation level read committed; insert into t values ('[1,5)')");
        world.query(&second, &format!("begin isolation level {level}"));
        send_waiting(&mut world, &second, "insert into t values ('[3,7)') on conflict do nothing");
        world.query(&first, end);
        let answer = new_replies(&mut world, &second);
        assert!(answer.contains(expected), "{answer}");
    }
}

#[test]
fn a_terminated_session_rolls_back() {
    let mut world = World::new();
    let victim = world.client();
    let other = world.client();
    world.query(&victim, "create table t (a int)");
    world.query(&victim, "begin; insert into t values (1); lock t");
    let terminate =
        "select pg_terminate_backend(pid) from pg_stat_activity where pid <> pg_backend_pid()";
    assert_eq!(world.query(&other, terminate), "t\nSELECT 1\n");
    assert!(new_replies(&mut world, &victim).contains("57P01"));
    assert_eq!(world.query(&other, "table t"), "SELECT 0\n");
}

#[test]
fn defaults_of_a_database_apply_to_new_sessions() {
    let mut world = World::new();
    let first = world.client();
    world.query(&first, "alter database postgres set timezone = 'Asia/Tokyo'");
    let second = world.client();
    assert!(world.query(&second, "show timezone").starts_with("Asia/Tokyo"));
}

#[test]
fn newer_syntax_is_accepted() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (a int, b int generated always as (a + 1_000) virtual)");
    let merge = "merge into t using (select 1) s on true when not matched then insert values (0x1F) returning b";
    assert_eq!(world.query(&client, merge), "1031\nMERGE 1\n");
    assert_eq!(world.query(&client, "select any_value(a) from t"), "31\nSELECT 1\n");
}

#[test]
fn statements_that_would_damage_data_or_block_the_node_are_refused() {
    let mut world = World::new();
    let client = world.client();
    world.query(
        &client,
        "create function f(int) returns bool return true; create domain d as int check (f(value))",
    );
    world.query(&client, "create table t (a d, b varchar); create unique index on t (lower(b))");
    world.query(
        &client,
        "create table p (k int) partition by list (k); create temp table own (k int)",
    );
    let nested = format!("select {}1{}", "row(".repeat(16), ")".repeat(16));
    for (sql, state) in [
        (nested.as_str(), "54001"),
        ("select xmax from t", "0A000"),
        ("truncate only p", "42809"),
        ("alter table p alter k type int using k + 1", "42P16"),
        ("alter table p attach partition own default", "42809"),
    ] {
        let answer = world.query(&client, sql);
        assert!(answer.starts_with(&format!("ERROR {state}")), "{sql}: {answer}");
    }
    // An overload is accepted, because the index keeps the built-in function.
    let overload = "create function lower(varchar) returns text return 'q'";
    assert_eq!(world.query(&client, overload), "CREATE FUNCTION\n");
    assert_eq!(world.query(&client, "insert into t values (1, 'a'), (2, 'b')"), "INSERT 0 2\n");
    assert!(world.query(&client, "insert into t values (3, 'A')").starts_with("ERROR 23505"));
}

#[test]
fn a_statement_that_fails_leaves_no_setting_behind() {
    let mut world = World::new();
    let client = world.client();
    let setup = "create table t (a int primary key); insert into t values (1); create role eve; grant all on t to eve; set role eve; set my.x = 'old'";
    world.query(&client, setup);
    for (statement, answer) in [
        ("do $$ begin set my.x = 'new'; reset role; raise 'x'; end $$", "P0001"),
        ("insert into t values (length(set_config('my.x', 'n', false)))", "23505"),
        (
            "do $$ begin set my.x = 'new'; reset role; raise 'x'; exception when others then end $$",
            "DO",
        ),
        ("select set_config('my.x', 'new', true)", "new"),
    ] {
        assert!(world.query(&client, statement).contains(answer), "{statement}");
        let state = world.query(&client, "select current_user, current_setting('my.x')");
        assert_eq!(state, "eve|old\nSELECT 1\n", "{statement}");
    }
    world.query(&client, "select set_config('my.x', 'new', false)");
    world.query(&client, "select 1 / 0");
    assert!(world.query(&client, "show my.x").starts_with("new"));
}

#[test]
fn a_terminated_statement_is_not_reported_as_cancelled() {
    let mut world = World::new();
    let victim = world.client();
    let other = world.client();
    world.query(&other, "select pg_advisory_lock(1)");
    send_waiting(&mut world, &victim, "select pg_advisory_lock(1)");
    world.query(
        &other,
        "select pg_terminate_backend(pid) from pg_stat_activity where pid <> pg_backend_pid()",
    );
    let replies = new_replies(&mut world, &victim);
    assert!(replies.contains("57P01") && !replies.contains("57014"), "{replies}");
}

/// Seed 58641 of the fuzzer.
#[test]
fn an_index_without_a_constraint_has_no_definition_of_one() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (a text primary key); create index plain on t (a); create index lowered on t (lower(a))");
    let defined = "select string_agg(relname, ' ') from pg_class where relkind = 'i' and pg_get_constraintdef(oid) is not null";
    assert_eq!(world.query(&client, defined), "t_pkey\nSELECT 1\n");
}
