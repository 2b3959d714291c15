//! Tests of the storage parameter `shard_key`, in a cluster with 16 shards.

use shardforge_io_sim::World;

use crate::elastic::start;
use crate::puppet::Puppet;

const COLUMNS: &str = "id int, tenant int, name text, note text";
const ROWS: &str = "SELECT id, id % 7, 'n' || id, repeat('x', 40000 * (id % 50 = 0)::int) FROM generate_series(1, 200) id";

/// Changes of the table `@`, each of which must keep its rows and entries where the reads look for them.
const CHANGES: [&str; 15] = [
    "CREATE UNIQUE INDEX ON @ (name, tenant); CREATE INDEX ON @ (id, tenant) INCLUDE (name)",
    "UPDATE @ SET tenant = 9 WHERE id % 10 = 0; DELETE FROM @ WHERE name = 'n3' AND tenant = 3",
    "CREATE INDEX CONCURRENTLY ON @ (lower(name), tenant)",
    "UPDATE @ SET name = upper(name) WHERE id % 3 = 0",
    "ALTER TABLE @ ADD PRIMARY KEY (id, tenant)",
    "INSERT INTO @ VALUES (8, 1, 'new'), (8, 2, 'new') ON CONFLICT (id, tenant) DO UPDATE SET name = 'old'",
    "UPDATE @ SET tenant = tenant + 1 WHERE id IN (50, 51)",
    "ALTER TABLE @ RENAME tenant TO owner",
    "ALTER TABLE @ ALTER owner TYPE bigint",
    "ALTER TABLE @ RENAME owner TO tenant",
    "ALTER TABLE @ DROP CONSTRAINT @_pkey",
    "DELETE FROM @ WHERE ctid IN (SELECT ctid FROM @ WHERE id % 11 = 0)",
    "ALTER TABLE @ RESET (shard_key)",
    "ALTER TABLE named SET (shard_key = name)",
    "INSERT INTO @ VALUES (300, 1, 'n1')",
];
const READS: [&str; 8] = [
    "SELECT count(*), sum(length(note)), md5(string_agg(name, '' ORDER BY name, id)) FROM @",
    "SELECT count(*) FROM @ a WHERE (SELECT count(*) FROM @ b WHERE (b.name, b.TENANT) = (a.name, a.TENANT)) = 1",
    "SELECT sum((SELECT length(note) FROM @ b WHERE (b.id, b.TENANT) = (a.id, a.TENANT))) FROM @ a",
    "SELECT sum((SELECT max(id) FROM @ b WHERE lower(b.name) = lower(a.name) AND b.TENANT = a.TENANT)) FROM @ a",
    "SELECT string_agg(name, ',' ORDER BY name) FROM @ WHERE id IN (8, 50, 51, 60)",
    "SELECT sum(id) FROM @ WHERE id IN (1, 2, 8, 50) AND TENANT = 1",
    "SELECT sum(id) FROM @ WHERE id = ANY (array(SELECT generate_series(1, 20))) AND TENANT = 2",
    "SELECT id FROM @ WHERE 'n5' < name ORDER BY name LIMIT 1",
];

fn begin() -> (World, Puppet) {
    let mut world = start(3, |cluster| cluster.config.initial_shard_count = 16);
    let session = Puppet::at(&mut world, 2);
    session.run(&mut world, "SET enable_seqscan = off");
    (world, session)
}

#[test]
fn a_table_with_a_shard_key_answers_like_one_without() {
    let (mut world, session) = begin();
    let world = &mut world;
    session.run(world, &format!("CREATE TABLE plain ({COLUMNS}); INSERT INTO plain {ROWS}"));
    session.run(world, "CREATE TABLE named WITH (shard_key = tenant) AS TABLE plain");
    let mut answers =
        |sql: &str| ["plain", "named"].map(|table| session.ask(world, &sql.replace('@', table)));
    let mut column = "tenant";
    for (number, change) in CHANGES.iter().enumerate() {
        let expected = if number + 1 == CHANGES.len() { "23505" } else { "" };
        assert_eq!(answers(change), [expected; 2], "{change}");
        column = change.split_once(" TO ").map_or(column, |(_, name)| name);
        for read in READS {
            let [plain, named] = answers(&read.replace("TENANT", column));
            assert!(
                plain == named && !plain.starts_with("42"),
                "{change}: {read}: {plain}, {named}"
            );
        }
    }
}

#[test]
fn the_rows_and_entries_of_a_tenant_are_in_one_shard() {
    let (mut world, session) = begin();
    let world = &mut world;
    session.run(world, &format!("CREATE TABLE t ({COLUMNS}, PRIMARY KEY (id, tenant), UNIQUE (name, tenant)); INSERT INTO t {ROWS}"));
    let explain = "EXPLAIN (ANALYZE) SELECT note FROM t WHERE tenant = 1 AND name IN ('n1', 'n8', 'n15', 'n22')";
    assert!(!session.ask(world, explain).contains("Shards: 1 "));
    session.run(world, "ALTER TABLE t SET (shard_key = tenant)");
    let plan = session.ask(world, explain);
    assert!(plan.contains("Shards: 1 ") && plan.contains("  Nodes: n"), "{plan}");
    let listed = "SELECT sum(id) FROM t WHERE tenant = 1 AND id = ANY ('{1,2,8}')";
    assert!(session.ask(world, &format!("EXPLAIN (ANALYZE) {listed}")).contains("Shards: 1 "));
    assert_eq!(session.ask(world, listed), "9");

    session.run(
        world,
        "CREATE MATERIALIZED VIEW v WITH (shard_key = tenant) AS SELECT id, tenant FROM t",
    );
    session.run(world, "CREATE UNIQUE INDEX ON v (id, tenant); DELETE FROM t WHERE 100 < id");
    session.run(world, "REFRESH MATERIALIZED VIEW CONCURRENTLY v");
    assert_eq!(session.ask(world, "SELECT count(*) FROM t JOIN v USING (id, tenant)"), "100");

    let options = "SELECT reloptions FROM pg_class WHERE relname = 't'";
    assert_eq!(session.ask(world, options), "{shard_key=tenant}");
    session.run(world, "DROP MATERIALIZED VIEW v; ALTER TABLE t DROP tenant");
    assert_eq!(
        session.ask(world, &format!("SELECT count(*), ({options}) IS NULL FROM t")),
        "100|t"
    );
}

#[test]
fn an_unsuitable_shard_key_is_refused() {
    let (mut world, session) = begin();
    let world = &mut world;
    session.run(world, "CREATE TABLE t (id int, tenant int) WITH (shard_key = tenant)");
    for (sql, state) in [
        ("CREATE TABLE u (a int) WITH (shard_key = b)", "42703"),
        ("CREATE TABLE u (a json) WITH (shard_key = a)", "22023"),
        ("CREATE TABLE u (a int PRIMARY KEY, b int) WITH (shard_key = b)", "42P16"),
        ("CREATE TABLE u (a int) PARTITION BY HASH (a) WITH (shard_key = a)", "22023"),
        ("CREATE INDEX ON t (id) WITH (shard_key = id)", "22023"),
        ("ALTER TABLE t ADD PRIMARY KEY (id)", "42P16"),
        ("CREATE UNIQUE INDEX i ON t (id); ALTER TABLE t ADD PRIMARY KEY USING INDEX i", "42P16"),
        ("ALTER TABLE t ADD PRIMARY KEY (id) DEFERRABLE", "42P16"),
        ("ALTER TABLE t ALTER tenant TYPE numeric", "22023"),
    ] {
        assert_eq!(session.ask(world, sql), state, "{sql}");
    }
}
