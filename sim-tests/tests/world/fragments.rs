//! Tests of queries whose first stages run on the nodes that lead the shards.

use std::time::Duration;

use shardforge_core::base::id::ShardId;
use shardforge_core::knob::Knobs;
use shardforge_core::node::admin::MergeShards;
use shardforge_io_sim::limits::MachineLimits;
use shardforge_io_sim::{Cluster, Fault, World};

use crate::elastic::{SECOND, call, n, start};
use crate::filler::inject;
use crate::puppet::Puppet;
use crate::splits::split_all;

const TABLES: &str = "CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad'); CREATE TYPE pair AS (a int, b int);
    CREATE TABLE t (id int PRIMARY KEY, n int, price numeric, note text, code char(4), m mood, at timestamptz, tags int[],
        doc jsonb, b bytea, u uuid, r int4range, f float8, p pair);
    INSERT INTO t SELECT g, nullif(g % 7, 0), g / 8.0, repeat('n' || g, CASE g WHEN 9 THEN 9000 ELSE 9 END), g % 3,
        (enum_range(NULL::mood))[1 + g % 3], timestamptz '2026-01-01 00:00Z' + g * interval '1 hour', ARRAY[g % 2, NULL],
        jsonb_build_object('k', g % 4), int4send(g), md5(g::text)::uuid, int4range(g, g + 3), 1.0 / g, (g % 2, 1)::pair
        FROM generate_series(1, 2000) g;
    CREATE TABLE names AS SELECT g AS n, 'name ' || g AS name FROM generate_series(1, 4) g";
const SUMS: &str = "SELECT count(*), sum(id) FROM t";

/// Returns a cluster, the machine that leads the first shard, and a session at another one.
fn filled(shards: u32, configure: impl FnOnce(&mut Cluster)) -> (World, u32, Puppet) {
    let mut world = start(3, |cluster| {
        cluster.config.initial_shard_count = shards;
        let limits = &mut cluster.config.tuning.sql.analytic;
        (limits.large_rows, limits.block_rows) = (100, 32);
        // The table does not fit into the cache.
        limits.cache_bytes = 7_000;
        configure(cluster);
    });
    let owner = Puppet::at(&mut world, 1);
    owner.run(&mut world, TABLES);
    owner.run(&mut world, "ANALYZE");
    world.run_for(15 * SECOND);
    let leader = world.leader_of(ShardId(1)).unwrap().machine_number();
    let session = Puppet::at(&mut world, leader % 3 + 1);
    (world, leader, session)
}

/// Lets each page have one block.
fn short_pages(cluster: &mut Cluster) {
    let knobs = Knobs::from_fn(|knob| match knob.name {
        "fragment_page_time" => 0,
        "fragment_reduction" => 1,
        _ => knob.production,
    });
    cluster.limits = vec![MachineLimits { knobs, settings: Vec::new() }; 3];
}

fn hits(world: &World, mark: &str) -> u64 {
    world.marks().get(mark).copied().unwrap_or(0)
}

#[test]
fn fragments_give_the_rows_and_the_order_of_a_local_scan() {
    let queries = [
        "SELECT n, count(*), sum(price), avg(id), min(at), max(code), bool_or(id = 5) FROM t GROUP BY n",
        "SELECT count(*), sum(n), min(note) FROM t WHERE n = 99",
        "SELECT m, code, tags, doc, count(n) FILTER (WHERE 5 < id) FROM t WHERE m <> 'fine' GROUP BY 1, 2, 3, 4",
        "SELECT count(*) FROM t WHERE m::text::mood = ANY ('{sad,glad}')",
        "SELECT id, m, b, u, r, f, tags FROM t ORDER BY n DESC LIMIT 7 OFFSET 2",
        "SELECT id, length(note) FROM t WHERE note ~ '^(n9|n77)+$' OR b = '\\x00000005' OR r && '[50,52)'",
        "SELECT id FROM t WHERE u = md5('7')::uuid OR id + 0 = length(current_user)",
        "SELECT sum(f), string_agg(id::text, ' ') FROM t WHERE id % 50 = 0",
        "SELECT date_trunc('month', at)::text, to_char(at, 'TZ'), count(*) FROM t GROUP BY 1, 2",
        "SELECT name, count(*) FROM t LEFT JOIN names ON t.n = names.n AND names.n < id % 9 GROUP BY 1",
        "SELECT count(*) FROM t WHERE NOT EXISTS (SELECT FROM names WHERE names.n = t.n)",
        "SELECT name, count(id) FROM (SELECT * FROM t WHERE id % 700 = 1) t FULL JOIN names USING (n) GROUP BY 1",
        "SELECT (p).a, count(*) FROM t GROUP BY 1",
        "SELECT count(*) FROM t WHERE id % 50 = 0 AND random() < 2",
    ];
    for (shards, configure) in [(4, short_pages as fn(&mut Cluster)), (1, |_| ())] {
        let (mut world, leader, session) = filled(shards, configure);
        let world = &mut world;
        let local = Puppet::at(world, leader);
        local.run(world, "SET max_parallel_workers_per_gather = 0");
        for client in [&local, &session] {
            client.run(world, "SET timezone = 'America/St_Johns'; SET datestyle = German");
        }
        for query in queries {
            let served = hits(world, "FragmentServed");
            let expected = local.ask(world, query);
            assert_eq!(session.ask(world, query), expected, "{query}");
            assert!(served < hits(world, "FragmentServed"), "{query}: {expected}");
            assert_eq!(hits(world, "FragmentTakenOver"), 0, "{query}");
        }
        // Only the node of a statement runs its subqueries.
        let nested =
            "SELECT id FROM t WHERE u = md5('7')::uuid OR id + 0 = (SELECT max(n) FROM names)";
        assert_eq!(session.ask(world, nested), local.ask(world, nested));
        for declined in [
            "SELECT sum(1 / (id - 1500)) FROM t",
            "SELECT p, count(*) FROM t GROUP BY p",
            "SELECT count(*) FROM t GROUP BY repeat(note, 1 + 300 * (id = 9)::int) LIMIT 3",
        ] {
            let before = hits(world, "FragmentTakenOver");
            assert_eq!(session.ask(world, declined), local.ask(world, declined), "{declined}");
            assert!(1 < shards || before < hits(world, "FragmentTakenOver"), "{declined}");
        }
    }
}

#[test]
fn an_aggregate_sends_less_than_a_hundredth_of_the_rows() {
    let (mut world, _, session) = filled(1, |_| ());
    let sent = |world: &World| world.hosts().values().map(|host| host.messages_sent.1).sum::<u64>();
    assert_eq!(session.ask(&mut world, SUMS), "2000|2001000");
    let [with, without] = [2, 0].map(|workers| {
        session.run(&mut world, &format!("SET max_parallel_workers_per_gather = {workers}"));
        let before = sent(&world);
        assert_eq!(session.ask(&mut world, SUMS), "2000|2001000");
        sent(&world) - before
    });
    assert!(100 * with < without, "{with} and {without} bytes");
}

#[test]
fn a_query_survives_the_loss_of_a_node_a_new_leader_a_split_and_a_merge() {
    let changes: [fn(&mut World, u32); 5] = [
        |world, leader| inject(world, Fault::Crash(n(leader), 30 * SECOND)),
        |world, leader| inject(world, Fault::Pause(n(leader), 30 * SECOND)),
        |world, _| inject(world, Fault::HandOver(ShardId(1))),
        |world, _| split_all(world, 1),
        |world, _| assert!(call(world, 1, MergeShards([1, 2].map(ShardId))).is_ok()),
    ];
    for change in changes {
        let (mut world, leader, session) = filled(2, short_pages);
        let world = &mut world;
        let rows = "SELECT id FROM t WHERE id % 3 = 0";
        let other = Puppet::at(world, leader % 3 + 1);
        let expected = Vec::from_iter((1..=666).map(|id| (3 * id).to_string())).join(",");
        let first = session.ask(world, &format!("BEGIN; DECLARE c CURSOR FOR {rows}; FETCH 30 c"));
        other.run(world, "DELETE FROM t WHERE id = 1998");
        let served = hits(world, "FragmentServed");
        other.send(world, SUMS);
        world.run_for(Duration::from_millis(5));
        let pages = hits(world, "FragmentServed") - served;
        assert!((1..40).contains(&pages), "the query is not running: {pages} pages");
        change(world, leader);
        assert_eq!(other.answer(world), "1999|1999002");
        assert_eq!(format!("{first},{}", session.ask(world, "FETCH ALL c")), expected);
    }
}

#[test]
fn a_commit_checks_the_reads_of_fragments_and_is_not_pushed_by_them() {
    let (mut world, leader, session) = filled(1, |_| ());
    let world = &mut world;
    let other = Puppet::at(world, leader);
    let begin = format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {SUMS}");
    session.run(world, "SET transaction_retry = off");
    assert_eq!([&session, &other].map(|client| client.ask(world, &begin)), ["2000|2001000"; 2]);
    other.run(world, "INSERT INTO t VALUES (-1); COMMIT");
    assert_eq!(session.ask(world, SUMS), "2000|2001000");
    assert_eq!(session.ask(world, "INSERT INTO t VALUES (-2); COMMIT"), "40001");

    assert_eq!(session.ask(world, &begin), "2001|2000999");
    other.run(world, "INSERT INTO t VALUES (-3)");
    assert_eq!(session.ask(world, &format!("INSERT INTO t VALUES (-4); {SUMS}")), "2002|2000995");
    session.run(world, "COMMIT");
    assert_eq!(hits(world, "FragmentServed"), 3);
}

#[test]
fn repeated_filters_use_the_cache_and_aggregates_stay_with_the_leader() {
    let (mut world, leader, session) =
        filled(1, |cluster| cluster.config.tuning.sql.analytic.cache_bytes = 1 << 20);
    let world = &mut world;
    let is_sent = [(); 4].map(|()| {
        let before = hits(world, "FragmentSent");
        assert_eq!(session.ask(world, "SELECT id FROM t WHERE id % 1500 = 0"), "1500");
        before < hits(world, "FragmentSent")
    });
    assert_eq!(is_sent, [true, true, false, false]);
    let other = Puppet::at(world, leader);
    let before = hits(world, "FragmentServed");
    for (id, sums) in [(1, "1999|2000999"), (2, "1998|2000997"), (3, "1997|2000994")] {
        other.run(world, &format!("DELETE FROM t WHERE id = {id}"));
        assert_eq!(session.ask(world, SUMS), sums);
    }
    assert_eq!(hits(world, "FragmentServed"), before + 3);
}
