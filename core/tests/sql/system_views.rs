//! The sources of the system views, and statements whose answers differ from PostgreSQL's on purpose.
//!
//! `UPDATE=1 cargo test --test sql system_views` writes `docs/reference/system-views.md`.

use std::{env, fs};

use shardforge_core::base::auth::origin::{ClientOrigin, TlsCipher};
use shardforge_core::planner::catalog::system_views::SystemRelation;
use shardforge_core::sql::protocol::ClientRequest;
use shardforge_core::view_sources;

use crate::harness::{Client, World};
use crate::scripts;

const INTRODUCTION: &str = "# System views

<!-- Written by core/tests/sql/system_views.rs. Do not edit. -->

The second column states where the rows of a view come from. An empty view is the true answer, and a **missing** one is a gap.

A test creates each kind of object and reads all views. The third column lists the columns that are NULL, zero, false or empty in all of its rows.
The server never sets many of these. Others need a wait for a lock, or a client with a name and an address.
[SQL](sql.md) and [Statistics, logs and traces](../operations/monitoring.md) describe the other differences.
";

/// Creates the objects that `every_feature.slt` lacks.
const FURTHER_OBJECTS: [&str; 8] = [
    "insert into people (name, tags) select 'n' || n, '{a}' from generate_series(1, 50) n; update people set born = '2000-01-01' where id = 7; delete from people where id = 8",
    "analyze people; select name from people where id = 9",
    "create extension hstore; create extension pg_stat_statements; grant ef_reader to ef_writer with admin option",
    "create role visitor login createdb createrole password 'secret' valid until '2100-01-01'; alter role visitor set work_mem = '1MB'; comment on role visitor is 'v'",
    "create publication listed for table people (id) where (id > 0); create publication whole for tables in schema public",
    "prepare numbered(int) as select $1",
    "begin; declare held scroll cursor with hold for select 1; select pg_advisory_lock(1, 2)",
    "insert into parent values (1), (0); update parent set a = 0 where a = 1; delete from parent",
];

/// Returns a session in a database with each kind of object.
fn with_each_kind_of_object() -> (World, Client) {
    let mut world = World::new();
    let client = world.client();
    let script = fs::read_to_string("slt/every_feature.slt").unwrap();
    let (definitions, _) = script.split_once("create table public.names").unwrap();
    scripts::run_with(&mut world, &client, definitions);
    for sql in FURTHER_OBJECTS {
        let answer = world.query(&client, sql);
        assert!(!answer.contains("ERROR"), "{sql}: {answer}");
    }
    (world, client)
}

/// Returns the columns that have no value in any row, or `None` if the view has no rows.
fn unset_columns(
    world: &mut World,
    client: &Client,
    view: &SystemRelation,
) -> Option<Vec<&'static str>> {
    let names = Vec::from_iter(view.columns.iter().map(|column| column.0));
    // `-` is the text of the `regproc` 0.
    let tests = names
        .iter()
        .map(|name| format!("bool_or(\"{name}\"::text not in ('', '0', 'false', '-'))"));
    let sql = format!(
        "select count(*), {} from {}.{}",
        Vec::from_iter(tests).join(", "),
        view.schema,
        view.name
    );
    let answer = world.query(client, &sql);
    assert!(!answer.contains("ERROR"), "{sql}: {answer}");
    let (count, are_set) = answer.lines().next().unwrap().split_once('|').unwrap();
    let unset = names.into_iter().zip(are_set.split('|')).filter(|(_, is_set)| *is_set != "t");
    (count != "0").then(|| unset.map(|(name, _)| name).collect())
}

#[test]
fn the_reference_has_the_source_and_the_unset_columns_of_each_view() {
    let (mut world, client) = with_each_kind_of_object();
    let mut page = INTRODUCTION.to_owned();
    let mut schema = "";
    for (view, source) in view_sources() {
        if schema != view.schema {
            schema = view.schema;
            page += &format!(
                "\n## {schema}\n\n| view | rows | columns that the test found empty |\n|---|---|---|\n"
            );
        }
        let unset = match unset_columns(&mut world, &client, view) {
            Some(names) => Vec::from_iter(names.iter().map(|name| format!("`{name}`"))).join(", "),
            None if source.contains(": ") => String::new(),
            None => "(the test has no row)".to_owned(),
        };
        page += &format!("| `{}` | {source} | {unset} |\n", view.name);
    }
    let path = "../../docs/reference/system-views.md";
    if env::var_os("UPDATE").is_some() {
        fs::write(path, &page).unwrap();
    }
    let recorded = fs::read_to_string(path).unwrap();
    let difference = page.lines().zip(recorded.lines()).find(|(found, recorded)| found != recorded);
    assert!(page == recorded, "{difference:#?}: run this test with UPDATE=1");
}

#[test]
fn statements_without_effect_send_a_notice() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (a int primary key, b int)");
    for (sql, count) in [
        ("create statistics s on a, b from t", 1),
        ("create statistics if not exists s on a, b from t", 0),
        ("cluster t", 0),
        ("cluster t using t_pkey", 1),
        ("cluster", 1),
    ] {
        let answer = world.query(&client, sql);
        assert_eq!(answer.matches("has no effect").count(), count, "{sql}: {answer}");
    }
}

#[test]
fn the_estimates_in_pg_class_cannot_be_changed() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (a int)");
    let answer = world.query(&client, "update pg_class set reltuples = 40 where relname = 't'");
    assert!(answer.starts_with("ERROR 42501"), "{answer}");
}

#[test]
fn a_cached_routine_follows_the_variable_conflict_of_each_session() {
    let mut world = World::new();
    let clients = [world.client(), world.client()];
    let sql = "create table t (n int); insert into t values (1);
        create function chosen() returns int language plpgsql as $$ declare n int := 5; begin return (select n from t); end $$";
    world.query(&clients[0], sql);
    world.query(&clients[0], "set plpgsql.variable_conflict = use_column");
    world.query(&clients[1], "set plpgsql.variable_conflict = use_variable");
    for _ in 0..2 {
        let answers = clients.each_ref().map(|client| world.query(client, "select chosen()"));
        assert_eq!(answers, ["1\nSELECT 1\n", "5\nSELECT 1\n"]);
    }
}

#[test]
fn pg_stat_ssl_has_the_cipher_of_each_visible_session() {
    let mut world = World::new();
    let cipher =
        TlsCipher { version: "TLSv1.3".into(), suite: "TLS_AES_128_GCM_SHA256".into(), bits: 128 };
    let encrypted =
        world.client_from(ClientOrigin { tls: Some(cipher), ..ClientOrigin::default() });
    encrypted.send(ClientRequest::Startup {
        user: "postgres".into(),
        database: String::new(),
        parameters: Vec::new(),
    });
    let plain = world.client();
    let sql = "select ssl, version, cipher, bits from pg_stat_ssl order by ssl";
    assert_eq!(world.query(&plain, sql), "f|||\nt|TLSv1.3|TLS_AES_128_GCM_SHA256|128\nSELECT 2\n");
    world.query(&plain, "create role visitor; set role visitor");
    assert_eq!(world.query(&plain, sql), "SELECT 0\n");
}
