//! Compares the memory of statements, and of what they leave behind, with the count of the allocator.

use std::collections::BTreeSet;

use shardforge_core::base::{budget, limit};
use shardforge_core::value::functions::{self, Implementation};
use shardforge_core::value::types::DataType;
use shardforge_core::value::types::type_table::oid;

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

/// Returns an argument of a type that takes far less memory than its text, its parsed form or what it asks for.
fn expanding_argument(ty: u32, choice: usize) -> String {
    const NUMBERS: &str = "array_fill(1e131071, array[4000])";
    let texts = [
        "repeat('a.', 2000000)",
        "repeat(chr(1), 4000000)",
        "'select array_fill(1e131071, array[4000])'",
    ];
    let text = texts[choice];
    match (ty, DataType::from_oid(ty, -1)) {
        (oid::ANY | oid::ANYELEMENT | oid::ANYARRAY, _) => NUMBERS.to_owned(),
        (oid::RECORD, _) => format!("row({NUMBERS})"),
        (oid::TEXT_ARRAY, _) => format!("array[{text}]"),
        (_, Some(DataType::Bool)) => "true".to_owned(),
        (_, Some(ty @ (DataType::Int4 | DataType::Int8))) => format!("2147483647::{ty}"),
        (_, Some(DataType::Bytea)) => format!("convert_to({text}, 'utf8')"),
        (_, Some(ty)) if ty.is_string() => format!("{text}::{ty}"),
        (_, Some(ty)) if ty.names_objects() || ty == DataType::Oid => format!("7::oid::{ty}"),
        (_, Some(ty)) => format!("null::{ty}"),
        (_, None) => "null".to_owned(),
    }
}

/// The test `functions` calls all others without a statement.
#[test]
fn no_function_of_a_session_or_a_window_takes_more_memory_than_the_budget() {
    use Implementation::{Session, SessionSet, Window};
    let (mut world, client) = start();
    run(&mut world, &client, "select lo_create(7); select lo_put(7, 2000000000, 'a')");
    let mut called = 0;
    let mut failures = Vec::new();
    for function in functions::all().iter().filter(|function| !function.internal) {
        let over = match function.implementation {
            Session | SessionSet => "",
            Window(_) => "over ()",
            _ => continue,
        };
        let calls = BTreeSet::from_iter((0..3).map(|choice| {
            let args = function.args.iter().map(|ty| expanding_argument(*ty, choice));
            format!(
                "select \"{}\"({}) {over} is null",
                function.name,
                Vec::from_iter(args).join(", ")
            )
        }));
        for sql in calls {
            let mut replies = String::new();
            let peak =
                allocation_counter::measure(|| replies = world.query(&client, &sql)).bytes_max;
            if limit::QUERY_MEMORY_MAX as u64 <= peak || replies.contains("ERROR XX") {
                failures.push(format!("{sql}: {peak} bytes, {replies:.200}"));
            }
            called +=
                usize::from(!replies.contains("ERROR 42883") && !replies.contains("ERROR 42601"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    assert!(300 < called, "only {called} statements have found their function");
}

#[test]
fn the_copies_of_a_definition_are_refused_before_their_memory_is_taken() {
    let (mut world, client) = start();
    let literal = "a".repeat(200_000);
    let list = |item| numbered(item, ",", 1_000);
    for sql in [
        format!("create domain long text default '{literal}'; create domain short text"),
        format!("create table checked (check ('{literal}' is not null)); create table bare ()"),
        format!("create table shorts ({})", list("c# short")),
        format!("create type longs as ({})", numbered("c# long", ",", 256)),
        format!("create view shown as select {}", list("null::long as c#")),
        format!("prepare p ({}) as select 1", list("text")),
        "create table parted (key text) partition by list (key)".to_owned(),
    ] {
        run(&mut world, &client, &sql);
    }
    let values = list("repeat(repeat('a', 1000), 200)");
    for sql in [
        format!("create table t ({})", list("c# long")),
        format!("create table t ({})", list("like checked including all")),
        "create table t (like shown)".to_owned(),
        "create table t of longs".to_owned(),
        "create table t as table shown".to_owned(),
        "create materialized view t as table shown".to_owned(),
        format!("alter domain short set default '{literal}'"),
        format!("alter table bare {}", list("add c# text default repeat(repeat('a', 1000), 1000)")),
        format!("create table t partition of parted for values in ({values})"),
        format!("execute p ({values})"),
    ] {
        let mut replies = String::new();
        let peak = allocation_counter::measure(|| replies = world.query(&client, &sql)).bytes_max;
        assert!(replies.contains("ERROR 54000"), "{sql:.60}: {replies:.200}");
        assert!(peak < 128 << 20, "{sql:.60}: {peak}");
    }
}

#[test]
fn the_default_of_a_parameter_counts_for_each_call() {
    let (mut world, client) = start();
    let literal = "a".repeat(20_000);
    run(
        &mut world,
        &client,
        &format!("create function f(a text = '{literal}') returns int return 1"),
    );
    budget::take_peak_bytes();
    run(&mut world, &client, &format!("prepare p as select {}", numbered("f()", ",", 50)));
    // Each call has the text and its value.
    assert!(2 * 50 * literal.len() <= budget::take_peak_bytes());
}

#[test]
fn the_planner_does_not_read_a_long_body_for_each_call() {
    let (mut world, client) = start();
    let literal = "a".repeat(200_000);
    run(&mut world, &client, &format!("create function long() returns text return '{literal}'"));
    let sql = format!("prepare p as select {}", numbered("long()", ",", 500));
    let allocated = allocation_counter::measure(|| run(&mut world, &client, &sql)).bytes_total;
    assert!(allocated < 50 << 20, "{allocated}");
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

#[test]
fn deferred_checks_count_as_memory_of_their_session() {
    let (mut world, client) = start();
    run(&mut world, &client, "create table p (a text primary key)");
    run(&mut world, &client, "create table c (a text references p initially deferred)");
    run(&mut world, &client, "insert into c values (null)");
    // Each statement leaves a check of one megabyte, and the table keeps one row.
    let count = limit::SESSION_MEMORY_MAX >> 20;
    let update = |number| format!("update c set a = repeat('x', 1 << 20) || {number}");
    run(&mut world, &client, "begin");
    let mut replies = (0..count).map(|number| world.query(&client, &update(number)));
    let error = replies.find(|reply| reply.contains("ERROR"));
    assert!(error.is_some_and(|error| error.starts_with("ERROR 53200")));
    run(&mut world, &client, "rollback; begin");
    run(&mut world, &client, &update(0));
}
