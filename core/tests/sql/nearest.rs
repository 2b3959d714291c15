//! Vector indexes: recall, plans, and searches in snapshots that differ from the graph.

use std::time::Duration;

use shardforge_core::node::CoreConfig;

use crate::harness::{Client, World};

const SCHEMA: &str = "create extension vector; create table t (id int primary key, v vector(4));
    create index on t using hnsw (v vector_l2_ops) with (m = 6, ef_construction = 24)";
const FIRST: &str = "select id from t order by v <-> '[9,9,9,9]' limit 1";
const STATE: &str = "select state, linked from shardforge_vector_indexes";

/// Fills the table after its index was created.
fn start(shards: u32, vector_bytes: usize) -> (World, Client) {
    let mut config = CoreConfig { initial_shard_count: shards, ..CoreConfig::default() };
    let limits = &mut config.tuning.sql.analytic;
    (limits.large_rows, limits.block_rows, limits.vector_bytes) = (100, 64, vector_bytes);
    let mut world = World::with(config);
    let client = world.client();
    let rows = "insert into t select g, array[sin(g), sin(g * g), cos(7 * g * g), sin(g * g * g)] from generate_series(1, 500) g";
    for sql in [SCHEMA, rows, "analyze t", FIRST] {
        ask(&mut world, &client, sql);
    }
    world.advance(Duration::from_secs(1));
    (world, client)
}

/// Returns the rows of an answer.
fn ask(world: &mut World, client: &Client, sql: &str) -> String {
    let answer = world.query(client, sql);
    assert!(!answer.contains("ERROR"), "{sql}\n{answer}");
    let mut lines = Vec::from_iter(answer.lines().filter(|line| !line.starts_with("-- ")));
    lines.pop();
    lines.join("\n")
}

#[test]
fn the_graph_finds_the_nearest_rows() {
    let (mut world, client) = start(1, 1 << 20);
    assert_eq!(ask(&mut world, &client, STATE), "ready|500");
    let hits = "select count(*) from t a, lateral ((select id from t order by v <-> a.v limit 10)
        intersect (select id from t order by (v <-> a.v) + 0 limit 10)) s where a.id <= 10";
    assert_eq!(ask(&mut world, &client, hits), "100");
    let reads =
        "select idx_scan, idx_tup_fetch from pg_stat_user_indexes where indexrelname = 't_v_idx'";
    assert_eq!(ask(&mut world, &client, reads), "11|101");
}

#[test]
fn a_search_fills_its_limit_in_order() {
    for (shards, bytes, state) in [(4, 1 << 20, "ready|500"), (1, 1_000, "too large|0")] {
        let (mut world, client) = start(shards, bytes);
        assert_eq!(ask(&mut world, &client, STATE), state);
        ask(&mut world, &client, "insert into t values (0, null); set hnsw.ef_search = 1");
        for sql in [
            "select id from t order by v <-> '[0,0,0,1]' limit 600",
            "select id from t where id % 100 = 0 order by v <-> '[0,0,0,1]', id limit 6",
            "select id from t where id % 200 = 1 order by v <-> (select v from t where id = 7) limit 3",
        ] {
            assert!(
                ask(&mut world, &client, &format!("explain {sql}")).contains("using t_v_idx"),
                "{sql}"
            );
            let exact = sql.replace("order by v", "order by v + '[0,0,0,0]'");
            assert_eq!(ask(&mut world, &client, sql), ask(&mut world, &client, &exact), "{sql}");
        }
    }
}

#[test]
fn each_transaction_searches_its_own_snapshot() {
    let (mut world, writer) = start(4, 1 << 20);
    let old = world.client();
    let other = world.client();
    for (client, sql, first) in [
        (&writer, "update t set v = '[5,5,5,5]' where id = 1", "1"),
        (&old, "begin isolation level repeatable read", "1"),
        (
            &writer,
            "begin isolation level read committed; delete from t where id = 1; insert into t values (501, '[6,6,6,6]')",
            "501",
        ),
        (&other, "select", "1"),
        (&other, "insert into t values (502, '[4,4,4,4]')", "1"),
        (&writer, "commit", "501"),
        (&old, "select", "1"),
        (&old, "commit", "501"),
        (&writer, "reindex table t", "501"),
        (&writer, "truncate t; insert into t values (3, '[0,0,0,0]')", "3"),
    ] {
        ask(&mut world, client, sql);
        assert_eq!(ask(&mut world, client, FIRST), first, "{sql}");
    }
}

#[test]
fn policies_and_narrow_conditions_avoid_the_index() {
    let (mut world, client) = start(1, 1_000);
    let narrow = format!("explain {}", FIRST.replace("order", "where id < 9 order"));
    assert!(ask(&mut world, &client, &narrow).contains("t_pkey"));
    let policy = "create role r; grant select on t to r; alter table t enable row level security; create policy p on t using (id % 400 = 0)";
    ask(&mut world, &client, policy);
    ask(&mut world, &client, "set role r");
    assert!(!ask(&mut world, &client, &format!("explain {FIRST}")).contains("t_v_idx"));
    assert_eq!(ask(&mut world, &client, FIRST), "400");
}
