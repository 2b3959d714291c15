//! Tests that no descriptor with properties is committed during an upgrade.

use shardforge_core::base::format::ClusterVersion;
use shardforge_core::node::CoreConfig;

use crate::harness::World;

#[test]
fn a_descriptor_with_properties_needs_the_cluster_version() {
    for (version_max, count) in [(ClusterVersion::JOBS, 0), (ClusterVersion::PROPERTIES, 2)] {
        let mut world = World::with(CoreConfig { version_max, ..CoreConfig::default() });
        let client = world.client();
        assert_eq!(world.query(&client, "create table t (a int)"), "CREATE TABLE\n");
        for sql in [
            "create table u (a int primary key deferrable)",
            "begin; alter table t add primary key (a) deferrable; commit",
        ] {
            let answer = world.query(&client, sql);
            assert_eq!(answer.contains("0A000"), count == 0, "{answer}");
        }
        let keys = world.query(&client, "select count(*) from pg_constraint where condeferrable");
        assert_eq!(keys, format!("{count}\nSELECT 1\n"));
        assert_eq!(world.query(&client, "insert into t values (1)"), "INSERT 0 1\n");
    }
}

#[test]
fn definitions_that_version_11_would_misread_wait_for_the_upgrade() {
    let mut world = World::with(CoreConfig {
        version_max: ClusterVersion::COLLATIONS,
        ..CoreConfig::default()
    });
    let client = world.client();
    world.query(
        &client,
        "create type pair as (a int, b int); create table t (k real unique, p pair)",
    );
    world.query(
        &client,
        "create function same(pair, pair) returns bool language sql as 'select true'",
    );
    world.query(&client, "create operator = (function = same, leftarg = pair, rightarg = pair)");
    for sql in [
        "create table u (a interval day)",
        "create table u (a t)",
        "create table u (a int references t (k))",
        "create table u (a int[]) partition by hash (a)",
        "create table u (a box, exclude using gist (a with &&))",
        "create view v as select p in (p) from t",
        "create cast (int as date) without function",
        "alter type pair drop attribute a",
    ] {
        assert!(world.query(&client, sql).contains("0A000"), "{sql}");
    }
}

#[test]
fn settings_without_effect_do_not_fail_during_an_upgrade() {
    let mut world =
        World::with(CoreConfig { version_max: ClusterVersion::JOBS, ..CoreConfig::default() });
    let client = world.client();
    for sql in [
        "create unlogged table t (a serial, b text collate \"C\") with (fillfactor = 90)",
        "create index on t (a) with (fillfactor = 90)",
        "create function f() returns int language sql cost 5 as 'select 1'",
    ] {
        let answer = world.query(&client, sql);
        assert!(answer.contains("not stored") && !answer.contains("ERROR"), "{answer}");
    }
}
