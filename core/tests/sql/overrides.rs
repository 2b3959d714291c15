//! ALTER SYSTEM on one node.

use shardforge_core::node::CoreConfig;
use shardforge_core::node::config::Tuning;
use shardforge_core::node::input::Input;
use shardforge_core::recovery::health::Watermarks;
use shardforge_core::sql::context::server::ConfiguredKey;

use crate::harness::{Client, World};

fn tuning() -> Tuning {
    let key = |(name, value, needs_restart): (&str, &str, bool)| ConfiguredKey {
        name: name.to_owned(),
        value: value.to_owned(),
        source: "default".to_owned(),
        needs_restart,
        pending: None,
    };
    let mut tuning = Tuning::default();
    let keys = [
        ("sql.workers", "2", true),
        ("sql.query_timeout_sec", "0", false),
        ("security.denied_identities", "", false),
    ];
    tuning.sql.keys = keys.map(key).into();
    tuning
}

fn start() -> (World, Client) {
    let mut world = World::with(CoreConfig { tuning: tuning(), ..CoreConfig::default() });
    let client = world.client();
    (world, client)
}

fn shown(world: &mut World, client: &Client, name: &str) -> String {
    let sql =
        format!("select current_setting(name), source from pg_settings where name = '{name}'");
    world.query(client, &sql).replace("\nSELECT 1\n", "")
}

#[test]
fn a_parameter_applies_to_new_sessions_unless_their_role_has_a_default() {
    let (mut world, old) = start();
    assert_eq!(world.query(&old, "alter system set work_mem = '8MB'"), "ALTER SYSTEM\n");
    let new = world.client();
    assert_eq!(shown(&mut world, &old, "work_mem"), "4MB|default");
    assert_eq!(shown(&mut world, &new, "work_mem"), "8MB|ALTER SYSTEM");
    world.query(&new, "set work_mem = '8MB'");
    assert_eq!(shown(&mut world, &new, "work_mem"), "8MB|session");
    world.query(&new, "reset work_mem");
    assert_eq!(shown(&mut world, &new, "work_mem"), "8MB|ALTER SYSTEM");
    assert_eq!(world.query(&new, "table pg_db_role_setting"), "SELECT 0\n");
    for (sql, expected) in [
        ("alter role all set work_mem = '2MB'", "2MB|session"),
        ("alter role all reset all", "8MB|ALTER SYSTEM"),
        ("alter system set work_mem to default", "4MB|default"),
    ] {
        world.query(&old, sql);
        let new = world.client();
        assert_eq!(shown(&mut world, &new, "work_mem"), expected, "{sql}");
    }
}

#[test]
fn a_key_outlasts_a_reload_of_the_file_and_returns_to_its_value() {
    let (mut world, client) = start();
    let key = "sql.query_timeout_sec";
    world.query(&client, "alter system set sql.query_timeout_sec = 7");
    assert_eq!(world.query(&client, "select pg_reload_conf()"), "t\nSELECT 1\n");
    assert_eq!(shown(&mut world, &client, key), "7|ALTER SYSTEM");
    let mut reloaded = tuning();
    reloaded.sql.keys[1].value = "3".to_owned();
    world.input(Input::Reconfigured(Box::new(Ok(reloaded))));
    let new = world.client();
    assert!(world.query(&new, "show statement_timeout").starts_with("7s\n"));
    world.query(&client, "alter system reset all");
    world.query(&client, "select pg_reload_conf()");
    assert_eq!(shown(&mut world, &client, key), "3|default");
}

#[test]
fn a_key_that_contradicts_the_file_raises_an_alarm() {
    let (mut world, client) = start();
    world.query(&client, "alter system set storage.disk_warn_percent = 90");
    world.query(&client, "select pg_reload_conf()");
    world.input(Input::Reconfigured(Box::new(Ok(Tuning {
        watermarks: Watermarks { low: 70, full: 80 },
        ..tuning()
    }))));
    for (sql, alarms) in
        [("select 1", "configuration\nSELECT 1\n"), ("alter system reset all", "SELECT 0\n")]
    {
        world.query(&client, sql);
        world.advance(std::time::Duration::from_secs(7));
        assert_eq!(world.query(&client, "select family from shardforge_alarms"), alarms);
    }
}

#[test]
fn wrong_names_values_roles_and_blocks_are_refused() {
    let (mut world, client) = start();
    world.query(&client, "create role ann createrole createdb");
    for (sql, state) in [
        ("alter system set nothing = 1", "42704"),
        ("alter system reset nothing", "42704"),
        ("alter system set my.own = 1", "42704"),
        ("alter system set work_mem = 'much'", "22023"),
        ("alter system set sql.query_timeout_sec = -1", "22023"),
        ("alter system set sql.query_memory_size = '99999999999TB'", "22023"),
        ("alter system set storage.disk_full_percent = 10", "22023"),
        ("alter system set sql.workers = 4", "55P02"),
        ("alter system set security.denied_identities = 'n1'", "55P02"),
        ("alter system set fsync = off", "55P02"),
        ("alter system set role ann", "55P02"),
        ("alter system set session_replication_role = replica", "55P02"),
        ("alter system set local work_mem = '8MB'", "42601"),
        ("do $$ begin alter system reset all; end $$", "25001"),
        ("begin; alter system reset all", "25001"),
        ("rollback; set role ann; commit; select pg_reload_conf()", "42501"),
        ("alter system set work_mem = '8MB'", "42501"),
    ] {
        let answer = world.query(&client, sql);
        assert!(answer.contains(state), "{sql}: {answer}");
    }
    let new = world.client();
    let sql = "select name from pg_settings where source = 'ALTER SYSTEM'";
    assert_eq!(world.query(&new, sql), "SELECT 0\n");
}

#[test]
fn a_new_cluster_has_read_committed_until_a_default_replaces_it() {
    let mut world = World::as_configured(CoreConfig::default());
    let mut level_after = |sql: &str| {
        let old = world.client();
        world.query(&old, sql);
        let new = world.client();
        world.query(&new, "show transaction_isolation")
    };
    for target in ["system", "role postgres", "role all"] {
        let set = format!("alter {target} set default_transaction_isolation = serializable");
        assert!(level_after(&set).starts_with("serializable"), "{target}");
        assert!(level_after(&format!("alter {target} reset all")).starts_with("read committed"));
    }
}

#[test]
fn a_cluster_that_began_serializable_remains_so_without_the_key() {
    let (mut world, _) = start();
    world.input(Input::Reconfigured(Box::new(Ok(tuning()))));
    world.run();
    let new = world.client();
    assert!(world.query(&new, "show transaction_isolation").starts_with("serializable"));
}
