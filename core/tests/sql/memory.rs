//! Compares the memory of statements, and of what they leave behind, with the count of the allocator.

use shardforge_core::base::limit;

use crate::harness::{Client, World};

fn start() -> (World, Client) {
    let mut world = World::new();
    let client = world.client();
    (world, client)
}

#[track_caller]
fn run(world: &mut World, client: &Client, sql: &str) {
    let replies = world.query(client, sql);
    assert!(!replies.contains("ERROR"), "{sql:.200}: {replies:.200}");
}

/// Returns copies of a text, each with its number in the place of `#`.
fn numbered(item: &str, between: &str, count: usize) -> String {
    Vec::from_iter((0..count).map(|at| item.replace('#', &at.to_string()))).join(between)
}

#[test]
fn a_value_that_expands_is_refused_before_its_memory_is_taken() {
    let (mut world, client) = start();
    run(
        &mut world,
        &client,
        &format!("create type wide as ({})", numbered("c# char(9000000)", ",", 50)),
    );
    for sql in [
        "select length(array_fill('a'::text, array[1000])::char(4000000)[]::text)",
        "select array_fill(1, array[100])::bit(8000000)[] is null",
        "select length(array_fill(1e131071, array[4000])::text)",
        "select concat(row(array_fill(numrange(1, 1e131071), array[4000])))",
        "select array_fill(1e131071, array[4000])",
        "copy (select array_fill(1e131071, array[4000])) to stdout",
        "do $$ begin raise notice '%', array_fill(1e131071, array[4000]); end $$",
        "select range_agg(numrange(n * 1e131000, n * 1e131000, '[]'))::text from generate_series(1, 200) n",
        "select percentile_disc(array_fill(0.5::float8, array[500])) within group (order by repeat('a', 1000000))",
        &format!(
            "select json_populate_record(null::wide, '{{{}}}')",
            numbered("\"c#\":1", ",", 50)
        ),
    ] {
        let mut replies = String::new();
        let peak = allocation_counter::measure(|| replies = world.query(&client, sql)).bytes_max;
        assert!(replies.contains("ERROR 54000"), "{sql}: {replies:.200}");
        assert!(peak < limit::QUERY_MEMORY_MAX as u64, "{sql}: {peak}");
    }
}

#[test]
fn the_cast_of_an_array_does_not_hold_the_thread() {
    let (mut world, client) = start();
    let replies = world.query(&client, "select array_fill(1e131071, array[3000])::varchar(1)[]");
    assert!(replies.starts_with("ERROR 54001"), "{replies:.200}");
}

/// Returns how much the memory of the node grows by some statements.
fn kept_bytes(world: &mut World, client: &Client, statements: &str) -> i64 {
    let run_all = || statements.split(';').for_each(|sql| run(world, client, sql));
    allocation_counter::measure(run_all).bytes_current
}

#[test]
fn the_plans_of_routines_are_evicted() {
    let (mut world, client) = start();
    // Each of the plans has the types of all variables.
    let body = format!("declare {}; begin end", numbered("v# int := 1", ";", 1_000));
    for number in 0..6 {
        run(
            &mut world,
            &client,
            &format!("create procedure p{number}() language plpgsql as '{body}'"),
        );
    }
    let kept = kept_bytes(&mut world, &client, &numbered("call p#()", ";", 6));
    assert!(kept < limit::COMPILED_BYTES_MAX as i64, "{kept}");
}

#[test]
fn the_plan_cache_keeps_no_plan_that_has_grown_and_no_long_search_path() {
    let (mut world, client) = start();
    let queries = numbered("select s is null as c# from v", ";", 20);
    run(&mut world, &client, "create view v as select 'a' || random() as s");
    kept_bytes(&mut world, &client, &queries);
    let literal = "a".repeat(400_000);
    run(
        &mut world,
        &client,
        &format!("create or replace view v as select '{literal}' || random() as s"),
    );
    run(&mut world, &client, "select count(*) from v");
    let path =
        "select set_config('search_path', repeat('a,', 20000) || 'b#', false);select 1 as c#";
    for statements in [queries, numbered(path, ";", 20)] {
        let kept = kept_bytes(&mut world, &client, &statements);
        assert!(kept < 4 << 20, "{statements:.40}: {kept}");
    }
}

#[test]
fn a_session_has_a_limited_number_of_channels() {
    let (mut world, client) = start();
    run(&mut world, &client, &numbered("listen c#", ";", limit::CHANNELS_MAX));
    assert!(world.query(&client, "listen further").starts_with("ERROR 54000"));
    for sql in ["listen c0", "unlisten c0", "listen further"] {
        run(&mut world, &client, sql);
    }
}
