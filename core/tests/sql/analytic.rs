//! Analytic queries: random queries against a naive interpreter, statistics, plans, and limits.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::harness::World;
use crate::naive::Generator;

const QUERIES_PER_SEED: usize = 50;
const SETTINGS: [&str; 8] =
    ["", "", "", "hashjoin nestloop", "hashjoin mergejoin", "nestloop", "indexscan", "seqscan"];
/// The random queries must reach all of these.
const SHAPES: [&str; 18] = [
    "Bitmap Index Scan",
    "_rest",
    "Parallel Seq Scan",
    "Index Only Scan",
    "Hash Join",
    "Hash Left Join",
    "Hash Right Join",
    "Hash Full Join",
    "Hash Semi Join",
    "Hash Anti Join",
    "Hash Left Semi Join",
    "Hash Left Anti Join",
    "Merge Join",
    "Lookup Join",
    "Nested Loop",
    "Top-N Sort",
    "SubPlan",
    "Temporary Files",
];

fn check_seed(seed: u64, missing: &mut BTreeSet<&str>) {
    let mut random = Generator::new(seed);
    let shards = if seed.is_multiple_of(5) { 16 } else { 1 };
    let budget = [300, 4_000, 64 << 20][seed as usize % 3];
    let mut world = if seed % 7 == 6 {
        World::new()
    } else {
        World::analytic(shards, budget, 1 + seed as usize % 4)
    };
    let client = world.client();
    let mut ask = |sql: &str| {
        let answer = world.query(&client, sql);
        assert!(!answer.contains("ERROR"), "seed {seed}: {sql}\n{answer}");
        assert_eq!(world.temporary_files(), 0, "seed {seed}: {sql}");
        answer
    };
    for _ in 0..4 {
        ask(&random.create_table(!seed.is_multiple_of(4)));
    }
    for number in 0..QUERIES_PER_SEED {
        match number {
            5 => drop(ask("ANALYZE")),
            30 => drop(ask("BEGIN")),
            40 => drop(ask("COMMIT")),
            _ if number % 3 == 0 => drop(ask(&random.change())),
            _ => {}
        }
        let settings = random
            .rng
            .pick(&SETTINGS)
            .unwrap()
            .split_whitespace()
            .fold("RESET ALL".to_owned(), |sql, name| format!("{sql}; SET enable_{name} = off"));
        ask(&settings);
        let query = random.query(2);
        let answer = ask(&query.sql);
        let mut actual: Vec<&str> =
            answer.lines().take_while(|line| !line.starts_with("SELECT")).collect();
        assert!(answer.contains("SELECT"), "seed {seed}: no answer to {}", query.sql);
        let mut expected: Vec<String> = query
            .rows
            .iter()
            .map(|row| {
                row.iter()
                    .zip(&query.columns)
                    .map(|(value, (_, kind))| value.map_or(String::new(), |value| kind.show(value)))
                    .collect::<Vec<_>>()
                    .join("|")
            })
            .collect();
        if !query.sql.ends_with(' ') {
            actual.sort_unstable();
            expected.sort_unstable();
        }
        if actual != expected || !missing.is_empty() {
            let plan = ask(&format!("EXPLAIN (ANALYZE, COSTS OFF) {}", query.sql));
            assert_eq!(actual, expected, "seed {seed}: {settings}; {}\n{plan}", query.sql);
            missing.retain(|shape| !plan.contains(shape));
        }
    }
}

/// 2,000 queries. `QUERY_SEEDS=0..2000` makes it 100,000.
#[test]
fn random_queries_equal_the_naive_interpreter() {
    let seeds = std::env::var("QUERY_SEEDS").unwrap_or("0..40".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let mut missing = BTreeSet::from(SHAPES);
    // The stack has the size of that of the server's thread.
    stacker::grow(64 << 20, || {
        (first.parse().unwrap()..end.parse().unwrap())
            .for_each(|seed| check_seed(seed, &mut missing))
    });
    assert_eq!(missing, BTreeSet::new());
}

#[test]
fn results_do_not_depend_on_workers_or_spilling() {
    const STATEMENTS: [&str; 6] = [
        "CREATE TYPE e AS ENUM ('b', 'a'); CREATE TABLE t (id int PRIMARY KEY, k int, f float8); \
         INSERT INTO t SELECT g, g * 7 % 97, 1.0 / g FROM generate_series(1, 600) g; ANALYZE",
        "SELECT k, sum(f), stddev(f) FROM t GROUP BY k ORDER BY k",
        "SELECT k, sum(f), array_agg(id) FROM t GROUP BY k ORDER BY k",
        "SELECT DISTINCT ON (k) k, id FROM t ORDER BY k, f",
        "SELECT a.id, b.id FROM t a LEFT JOIN t b ON a.k = b.k + 90 ORDER BY a.id",
        "SELECT t, ARRAY[ROW(k, 'x')], ARRAY[[k], [id]], int4range(0, k), 'a'::e, \
         jsonb_build_array(k), k * interval '1 day', 10.0 ^ k FROM t ORDER BY k, id",
    ];
    let answers = [(1, 64 << 20), (8, 64 << 20), (3, 500)].map(|(workers, budget)| {
        let mut world = World::analytic(1, budget, workers);
        let client = world.client();
        STATEMENTS.map(|sql| world.query(&client, sql)).concat()
    });
    assert!(!answers[0].contains("ERROR"), "{}", answers[0]);
    assert_eq!(answers[0], answers[1]);
    assert_eq!(answers[0], answers[2]);
}

#[test]
fn workers_share_a_hash_table_and_the_runs_of_a_sort() {
    // Neither query fixes the order of rows with equal keys.
    const QUERIES: [&str; 2] = [
        "SELECT a.id, b.id FROM t a FULL JOIN t b ON a.k = b.k + 1 AND a.s = b.s",
        "SELECT id FROM t ORDER BY s, k DESC",
    ];
    let [one, three, eight] = [1, 3, 8].map(|workers| {
        let mut world = World::analytic(1, 64 << 20, workers);
        let client = world.client();
        let rows = "SELECT g id, nullif(g * 7 % 211, 5) k, (g % 3)::text s FROM generate_series(1, 2003) g";
        world.query(&client, &format!("CREATE TABLE t AS {rows}; ANALYZE"));
        QUERIES.map(|sql| world.query(&client, sql))
    });
    assert!(one.iter().all(|answer| 2_003 < answer.lines().count()), "{one:?}");
    assert!(one == three && one == eight);
}

/// The rows of each query take 300 MB, which is more than `limit::QUERY_MEMORY_MAX` and the budget together.
#[test]
fn operators_handle_more_rows_than_fit_into_memory() {
    const WIDE: &str = "WITH w AS NOT MATERIALIZED \
        (SELECT g, repeat('x', 10000) || g AS t FROM generate_series(1, 30000) g)";
    let mut world = World::analytic(1, 4 << 20, 2);
    let client = world.client();
    for sql in [
        "SELECT count(t) FROM (SELECT lag(t, 1, '') OVER () AS t FROM w) s",
        "SELECT count(t) FROM (SELECT t FROM w GROUP BY ROLLUP (t)) s",
        "SELECT sum(cardinality(a)) FROM (SELECT array_agg(t) AS a FROM w GROUP BY g % 99) s",
        "SELECT right(percentile_disc(1) WITHIN GROUP (ORDER BY t), 4)::int + 20001 FROM w",
        "SELECT count(t) FROM generate_series(1, 2) a LEFT JOIN w ON a * 30000 <= g + 30000 AND a = 1",
        "SELECT count(t) FROM generate_series(0, 1) a LEFT JOIN w ON a = g / 40000",
        "SELECT count(t) FROM generate_series(1, 1) a, LATERAL (SELECT repeat('x', 10000) || g AS t FROM generate_series(a, 30000) g) s",
    ] {
        assert_eq!(world.query(&client, &format!("{WIDE} {sql}")), "30000\nSELECT 1\n", "{sql}");
        assert_eq!(world.temporary_files(), 0, "{sql}");
    }
}

#[test]
fn only_large_inputs_wait_for_a_worker() {
    let mut world = World::new();
    let client = world.client();
    for sql in [
        "SELECT sum(g + 1) FROM w",
        "SELECT g FROM w ORDER BY -g",
        "SELECT DISTINCT g::text FROM w ORDER BY 1 LIMIT 3",
        "SELECT array_agg(g) FROM w GROUP BY g % 3",
        "SELECT g::text FROM w EXCEPT ALL SELECT md5(g::text) FROM w",
        "SELECT count(*) FROM w a LEFT JOIN w b ON a.g = b.g + 1 AND a.g + b.g < 9",
    ] {
        let waits = [100, 5_000].map(|rows| {
            let before = world.jobs;
            let answer = world.query(
                &client,
                &format!("WITH w (g) AS (SELECT generate_series(1, {rows})) {sql}"),
            );
            assert!(!answer.contains("ERROR"), "{answer}");
            before < world.jobs
        });
        assert_eq!(waits, [false, true], "{sql}");
    }
}

/// The range queries of sysbench. The result of a sort needs one allocation for each row.
#[test]
fn small_inputs_keep_their_strings() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "CREATE TABLE t (id int PRIMARY KEY, k int, c char(120))");
    world.query(
        &client,
        "INSERT INTO t SELECT g, g, repeat(md5(g::text), 3) FROM generate_series(1, 200) g",
    );
    let mut allocations = |items: &str, order: &str| {
        world.query(&client, &format!("DEALLOCATE ALL; PREPARE q AS SELECT {items} FROM t WHERE id BETWEEN $1 AND $2 {order}"));
        let mut run =
            || assert!(world.query(&client, "EXECUTE q (1, 100)").ends_with("SELECT 100\n"));
        (0..8).map(|_| allocation_counter::measure(&mut run).count_total).min().unwrap()
    };
    for items in ["c", "DISTINCT c"] {
        let sorted = allocations(items, "ORDER BY c");
        let plain = allocations("c", "");
        let added = sorted - plain;
        println!("{items}: {plain} + {added} allocations");
        assert!(added < 200);
    }
}

#[test]
fn changed_tables_are_analyzed_in_the_background() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "CREATE TABLE t (id int PRIMARY KEY)");
    for rows in [100, 300] {
        world.query(
            &client,
            &format!("INSERT INTO t SELECT generate_series(1, {rows}) ON CONFLICT DO NOTHING"),
        );
        world.advance(Duration::from_secs(10));
        assert_eq!(world.query(&client, "SELECT reltuples, n_distinct FROM pg_class, pg_stats WHERE relname = 't' AND tablename = 't'"), format!("{rows}|-1\nSELECT 1\n"));
    }
}

#[test]
fn a_reader_of_cached_blocks_is_serializable() {
    let mut world = World::analytic(1, 1 << 20, 2);
    let [first, second] = [world.client(), world.client()];
    world.query(&first, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT g, 1 FROM generate_series(1, 100) g; ANALYZE");
    let sum = "SELECT sum(v) FROM t";
    world.query(&first, sum);
    for client in [&first, &second] {
        world.query(client, "BEGIN ISOLATION LEVEL SERIALIZABLE");
        assert!(world.query(client, sum).starts_with("100\n"));
    }
    world.query(&first, "UPDATE t SET v = 0 WHERE id = 1; COMMIT");
    assert!(world.query(&first, sum).starts_with("99\n"));
    assert!(world.query(&second, sum).starts_with("100\n"));
    assert!(world.query(&second, "UPDATE t SET v = 0 WHERE id = 99; COMMIT").contains("40001"));
}

/// The plans of `sql/plans.sql`. `UPDATE=1` records them.
#[test]
fn plans_with_statistics() {
    let mut world = World::new();
    let client = world.client();
    let actual: String = include_str!("plans.sql")
        .lines()
        .map(|sql| format!("> {sql}\n{}\n", world.query(&client, sql)))
        .collect();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/sql/plans.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &actual).unwrap();
    }
    assert_eq!(actual, std::fs::read_to_string(path).unwrap());
}

#[test]
fn a_block_is_stale_after_its_reader_has_committed_at_the_same_timestamp() {
    let mut world = World::analytic(1, 1 << 20, 2);
    let client = world.client();
    world.query(&client, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 100); ANALYZE");
    world.query(&client, "BEGIN; SELECT count(*) FROM t; INSERT INTO t VALUES (0); COMMIT");
    assert_eq!(world.query(&client, "SELECT count(*) FROM t"), "101\nSELECT 1\n");
}

#[test]
fn a_slow_scan_does_not_use_the_blocks_of_a_later_state() {
    let mut world = World::analytic(1, 1 << 20, 2);
    let [slow, other] = [world.client(), world.client()];
    world.query(&slow, "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT g, 1 FROM generate_series(1, 200) g; ANALYZE");
    world.query(&slow, "BEGIN; DECLARE c CURSOR FOR SELECT v FROM t; FETCH 1 FROM c");
    world.query(&other, "UPDATE t SET v = 7 WHERE id = 200");
    assert_eq!(world.query(&other, "SELECT sum(v) FROM t"), "206\nSELECT 1\n");
    assert_eq!(
        world.query(&slow, "MOVE 198 IN c; FETCH 1 FROM c; COMMIT"),
        "MOVE 198\n1\nFETCH 1\nCOMMIT\n"
    );
}

#[test]
fn an_expression_of_an_index_has_statistics() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "CREATE TABLE t AS SELECT g, CASE WHEN g <= 900 THEN 'A' ELSE g::text END AS s FROM generate_series(1, 1000) g; \
        CREATE INDEX ON t (lower(s)); CREATE INDEX ON t ((g % 7)); ANALYZE t");
    for (query, rows) in
        [("WHERE lower(s) = 'a'", 900), ("WHERE lower(s) = '950'", 1), ("GROUP BY g % 7", 7)]
    {
        let plan = world.query(&client, &format!("EXPLAIN SELECT 1 FROM t {query}"));
        assert!(plan.lines().next().unwrap().contains(&format!(" rows={rows} ")), "{plan}");
    }
}

#[test]
fn a_write_to_one_shard_leaves_the_blocks_of_the_others() {
    let mut world = World::analytic(4, 64 << 20, 1);
    let client = world.client();
    world.query(&client, "CREATE TABLE t (k int, id int, v int, PRIMARY KEY (k, id)); INSERT INTO t SELECT g, g, 1 FROM generate_series(1, 400) g; ANALYZE t");
    let requests = |world: &mut World| {
        let plan = world.query(&client, "EXPLAIN ANALYZE SELECT sum(v) FROM t");
        plan.split("Round Trips: ").nth(1).unwrap().lines().next().unwrap().parse::<u32>().unwrap()
    };
    let [_, cached] = [(); 2].map(|()| requests(&mut world));
    world.query(&client, "UPDATE t SET v = 2 WHERE k = 200");
    // One shard is asked for its written keys and for one block.
    assert_eq!(requests(&mut world), cached + 2);
    assert_eq!(
        world.query(
            &client,
            "INSERT INTO t SELECT k, -id, v FROM t; SELECT count(*), sum(v) FROM t"
        ),
        "INSERT 0 400\n800|802\nSELECT 1\n"
    );
}
