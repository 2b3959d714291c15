//! Schemas, types and temporary tables with several sessions, and in the extended protocol.

use bytes::Bytes;
use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, render, send_waiting};

/// Runs a statement with a parameter in the extended protocol. `format` is 0 for text and 1 for binary.
fn ask(world: &mut World, client: &Client, sql: &str, value: &str, format: i16) -> String {
    let name = String::new();
    let parameter_types = Vec::new();
    client.send(ClientRequest::Parse { name, sql: sql.to_owned(), parameter_types });
    client.send(ClientRequest::Bind {
        portal: String::new(),
        statement: String::new(),
        parameter_formats: vec![format],
        parameters: vec![Some(Bytes::copy_from_slice(value.as_bytes()))],
        result_formats: Vec::new(),
    });
    client.send(ClientRequest::Execute { portal: String::new(), rows_max: 0 });
    client.send(ClientRequest::Sync);
    world.run();
    render(&client.take())
}

#[test]
fn temporary_tables_belong_to_their_session() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "create temp table t (a int primary key)");
    world.query(&one, "insert into t values (1)");
    assert_eq!(
        world.query(&two, "select * from t"),
        "ERROR 42P01: relation \"t\" does not exist @15\n"
    );
    assert_eq!(world.query(&two, "create temp table t (b int)"), "CREATE TABLE\n");
    assert_eq!(world.query(&two, "select * from t"), "SELECT 0\n");
    assert_eq!(world.query(&one, "select * from t"), "1\nSELECT 1\n");
    let count = "select count(*) from pg_class where relname = 't'";
    assert_eq!(world.query(&two, count), "2\nSELECT 1\n");
    one.send(ClientRequest::Terminate);
    world.run();
    assert_eq!(world.query(&two, count), "1\nSELECT 1\n", "the session has ended");
    let schemas = "select count(*) from pg_namespace where nspname like 'pg_temp%'";
    assert_eq!(world.query(&two, schemas), "1\nSELECT 1\n");
}

#[test]
fn another_session_can_only_drop_a_temporary_table() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "create table p (); create temp table t (a serial primary key) inherits (p)");
    let schema = world.query(&one, "select pg_my_temp_schema()::regnamespace::text");
    let schema = schema.lines().next().unwrap();
    // With equal search paths, the sessions share plans.
    world.query(&two, &format!("set search_path = {schema}, public"));
    world.query(&one, "set search_path = public");
    let refused = "ERROR 0A000: cannot access temporary tables of other sessions\n";
    for sql in [
        "truncate t",
        "truncate p",
        "table p",
        "delete from p",
        "alter table t add b int",
        "create index on t (a)",
        "reindex table t",
        "insert into t values (1)",
        "select a from t where a = 1",
        "delete from t",
        "copy t to stdout",
        "select nextval('t_a_seq')",
        "select setval('t_a_seq', 5)",
    ] {
        assert!(!world.query(&one, sql).contains("ERROR"), "{sql}");
        assert_eq!(world.query(&two, sql), refused, "{sql}");
    }
    assert_eq!(world.query(&two, "copy t from stdin"), refused);
    assert_eq!(world.query(&two, "vacuum analyze"), "VACUUM\n");
    assert_eq!(world.query(&two, "drop table t"), "DROP TABLE\n");
}

#[test]
fn enums_are_parameters_in_both_formats() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create type mood as enum ('sad', 'ok')");
    world.query(&client, "create table t (a int, m mood)");
    for format in [0, 1] {
        let insert = "insert into t values (1, $1)";
        assert_eq!(ask(&mut world, &client, insert, "ok", format), "INSERT 0 1\n");
        let found = "select a from t where m = $1";
        assert!(ask(&mut world, &client, found, "ok", format).starts_with("1\n"));
        let output = ask(&mut world, &client, insert, "happy", format);
        let expected = "ERROR 22P02: invalid input value for enum mood: \"happy\"";
        assert!(output.starts_with(expected), "{output}");
    }
}

/// Plans are cached for the text of a statement, and belong to the search path.
#[test]
fn a_statement_uses_the_present_search_path() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "create schema a; create schema b");
    world.query(&one, "create table a.t (x int); insert into a.t values (1)");
    world.query(&one, "create table b.t (x text, y int); insert into b.t values ('two', 2)");
    world.query(&two, "set search_path = b");
    for _ in 0..3 {
        world.query(&one, "set search_path = a");
        assert_eq!(world.query(&one, "select * from t"), "1\nSELECT 1\n");
        assert_eq!(world.query(&two, "select * from t"), "two|2\nSELECT 1\n");
        world.query(&one, "set search_path = b");
        assert_eq!(world.query(&one, "select * from t"), "two|2\nSELECT 1\n");
    }
}

#[test]
fn a_schema_is_not_dropped_while_another_session_creates_a_table_in_it() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "create schema s");
    world.query(&one, "begin");
    world.query(&one, "create table s.t (a int)");
    assert_eq!(world.query(&two, "drop schema s"), "", "waits");
    world.query(&one, "commit");
    let output = render(&two.take());
    assert!(output.starts_with("ERROR 2BP01: cannot drop schema s"), "{output}");
    assert_eq!(world.query(&two, "select * from s.t"), "SELECT 0\n");
}

#[test]
fn a_table_is_not_dropped_while_another_session_adds_it_to_an_extension() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "create extension unaccent; create table t (a int)");
    world.query(&one, "begin; alter extension unaccent add table t");
    assert_eq!(world.query(&two, "drop table t"), "", "waits");
    world.query(&one, "commit");
    let output = render(&two.take());
    assert!(output.starts_with("ERROR 2BP01: cannot drop table t"), "{output}");
}

#[test]
fn a_statement_with_valid_syntax_gets_no_syntax_error() {
    let mut world = World::new();
    let client = world.client();
    world.query(
        &client,
        "create table t (a int generated always as identity); create type p as (a int, b int)",
    );
    for (sql, expected) in [
        ("select jsonb_path_query('1', '$.datetime(\"HH24\")')", "ERROR 22031"),
        ("select * from coalesce(row(1)) as (a int)", "1\nSELECT 1"),
        ("select * from unnest(array[row(1, 2)]) q (a int, b int)", "1|2\nSELECT 1"),
        ("select * from json_populate_recordset(row(0), '[]') q (a int)", "SELECT 0"),
        ("select row(1, 2)::p < row(1)::t", "ERROR 42804"),
        ("alter table t alter a drop identity, alter a drop not null", "ALTER TABLE"),
    ] {
        let replies = world.query(&client, sql);
        assert!(replies.starts_with(expected), "{sql}: {replies}");
    }
}

#[test]
fn a_worker_encrypts_and_decrypts_long_data() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create extension pgcrypto");
    for (bytes, jobs) in [(100, 0), (10_000, 2)] {
        let before = world.jobs;
        let sealed = format!("encrypt(repeat('x', {bytes})::bytea, 'k', '3des')");
        let replies =
            world.query(&client, &format!("select length(decrypt_iv({sealed}, 'k', '', '3des'))"));
        assert!(replies.contains(&bytes.to_string()), "{replies}");
        assert_eq!(world.jobs - before, jobs);
    }
}

/// These answers differ from PostgreSQL's. With OpenSSL 3 it has no Blowfish, so that case is the cipher's first published test vector.
#[test]
fn extensions_have_their_documented_limits() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create extension pgcrypto; create extension vector; create table t (s text default gen_salt('bf'), e vector(2))");
    for (sql, expected) in [
        (
            "select encode(encrypt(int8send(0), int8send(0), 'bf-ecb/pad:none'), 'hex')",
            "4ef997456198dd78",
        ),
        ("select crypt('a', gen_salt('bf', 31))", "ERROR 54001"),
        ("select crypt('a', 'xy')", "ERROR 0A000"),
        ("drop extension pgcrypto", "ERROR 2BP01"),
        ("create extension bloom; create index on t using bloom (s)", "CREATE INDEX"),
        ("drop extension bloom", "ERROR 2BP01"),
        ("revoke execute on function int4pl from public", "ERROR 0A000"),
        ("create view v as select t.to_json from t", "ERROR 0A000"),
        ("drop extension vector cascade", "DROP EXTENSION"),
    ] {
        let replies = world.query(&client, sql);
        assert!(replies.contains(expected), "{sql}: {replies}");
    }
}

#[test]
fn a_unique_key_cannot_have_a_field_with_a_nondeterministic_collation() {
    let mut world = World::new();
    let client = world.client();
    world.query(
        &client,
        "create collation folded (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
         create domain mail as text collate folded; create type pair as (a mail)",
    );
    for sql in ["create table t (p pair unique)", "create table t (p pair primary key)"] {
        assert!(world.query(&client, sql).starts_with("ERROR 0A000"), "{sql}");
    }
}

#[test]
fn all_that_the_docs_list_as_unsupported_is_refused() {
    let page = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/sql.md"
    ))
    .unwrap();
    let rows = page.split_once("## Not supported").unwrap().1.lines();
    let examples = Vec::from_iter(
        rows.filter_map(|row| Some(row.strip_suffix("` |")?.rsplit_once(" | `")?.1)),
    );
    assert!(!examples.is_empty());
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "CREATE TABLE t (a int PRIMARY KEY)");
    for sql in examples {
        let replies = world.query(&client, sql);
        assert!(replies.contains("ERROR 0A000"), "{sql}: {replies}");
    }
}

#[test]
fn comments_end_with_their_database() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table kept (a int); comment on table kept is 'kept'");
    world.query(&client, "create database d");
    let other = world.silent_client();
    let user = "postgres".to_owned();
    let database = "d".to_owned();
    other.send(shardforge_core::sql::protocol::ClientRequest::Startup {
        user,
        database,
        parameters: Default::default(),
    });
    world.run();
    other.take();
    let sql = "create schema s; create type e as enum (); create table t (a int); comment on schema s is 's'; \
        comment on type e is 'e'; comment on column t.a is 'a'; select lo_create(7); comment on large object 7 is 'l'";
    assert!(world.query(&other, sql).ends_with("COMMENT\n"));
    other.disconnect();
    world.run();
    assert_eq!(world.query(&client, "drop database d"), "DROP DATABASE\n");
    let all = "select description from pg_description where objoid > 16383";
    assert_eq!(world.query(&client, all), "kept\nSELECT 1\n");
}

#[test]
fn a_database_shows_only_the_comments_on_its_own_objects() {
    let mut world = World::new();
    let admin = world.client();
    world.query(&admin, "create database second");
    let other = world.client_of("second", &[]);
    let objects = [
        ("schema s", "schema s"),
        ("table t (a int constraint positive check (0 < a), b int)", "column t.a"),
        ("index i on t (a)", "constraint positive on t"),
        ("domain d int constraint small check (value < 9)", "constraint small on domain d"),
        ("type e as enum ()", "type e"),
        ("function f() returns int return 1", "function f"),
        ("policy p on t", "policy p on t"),
        ("statistics x on a, b from t", "statistics x"),
        ("extension ltree", "extension ltree"),
    ];
    for (created, commented) in objects {
        world.query(&other, &format!("create {created}; comment on {commented} is 'private'"));
    }
    let count = "select count(*) from pg_description where description = 'private'";
    assert_eq!(world.query(&other, count), format!("{}\nSELECT 1\n", objects.len()));
    assert_eq!(world.query(&admin, count), "0\nSELECT 1\n");
    let by_number = "select count(obj_description(g)) from generate_series(16384, 17000) g";
    assert_eq!(world.query(&admin, by_number), "0\nSELECT 1\n");
}

#[test]
fn a_template_can_be_copied_after_a_schema_change() {
    let mut world = World::new();
    let admin = world.client();
    world.query(&admin, "create database source");
    let other = world.client_of("source", &[]);
    world.query(&other, "create table t (a int)");
    world.query(&other, "alter table t add b int");
    other.disconnect();
    world.run();
    assert_eq!(world.query(&admin, "create database copied template source"), "CREATE DATABASE\n");
    world.query(&admin, "create role maker createdb; set role maker");
    assert!(world.query(&admin, "create database template1").starts_with("ERROR 42P04"));
}

#[test]
fn definitions_that_could_not_be_evaluated_are_refused() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (a int); create view v as select '(1)'::t");
    for sql in ["alter table t alter a type oid", "create policy p on t using (0 < tableoid)"] {
        assert!(world.query(&client, sql).starts_with("ERROR 0A000"), "{sql}");
    }
}

#[test]
fn a_change_through_a_barrier_searches_no_index_on_an_expression() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (shown bool, word text); create index lowered on t (lower(word));
        create view open as select * from t where shown; create view closed with (security_barrier) as table open");
    for (view, searches) in [("open", true), ("closed", false)] {
        let plan =
            world.query(&client, &format!("explain delete from {view} where lower(word) = 'a'"));
        assert!(plan.contains("Delete") && plan.contains("lowered") == searches, "{plan}");
    }
}

/// The second session sees the same dependency before its wait. That one is gone when it adds its own.
#[test]
fn a_dependency_that_is_added_again_after_a_wait_excludes_a_drop() {
    let mut world = World::new();
    let first = world.client();
    let second = world.client();
    world.query(&first, "create function f() returns int return 1");
    world.query(&first, "create table t (a int default f())");
    world.query(&first, "begin; alter table t alter a drop default");
    world.query(&second, "begin");
    send_waiting(&mut world, &second, "alter table t alter a set default f()");
    world.query(&first, "commit");
    assert_eq!(new_replies(&mut world, &second), "ALTER TABLE\n-- InTransaction\n");

    send_waiting(&mut world, &first, "drop function f");
    world.query(&second, "commit");
    let refusal = new_replies(&mut world, &first);
    assert!(refusal.contains("2BP01"), "{refusal}");
}
