//! The limits of a statement's stack, work and memory, and of what a session keeps.

use std::time::Duration;

use shardforge_core::base::{budget, limit, work};
use shardforge_core::sql::protocol::ClientRequest;
use shardforge_core::view_sources;

use crate::harness::{Client, World, new_replies};

/// How many times larger the frames of the stack may be than in the released program.
const FRAME_GROWTH: usize = if cfg!(debug_assertions) { 4 } else { 1 };

fn start() -> (World, Client) {
    let mut world = World::new();
    let client = world.client();
    (world, client)
}

/// Puts `inner` so many times in the place of the `@` in `around`.
fn nested(around: &str, inner: &str, levels: usize) -> String {
    (0..levels).fold(inner.to_owned(), |inner, _| around.replace('@', &inner))
}

fn repeated(item: &str, between: &str, count: usize) -> String {
    let items: Vec<_> = (0..count).map(|at| item.replace('#', &at.to_string())).collect();
    items.join(between)
}

#[track_caller]
fn assert_fails(world: &mut World, client: &Client, sql: &str, state: &str) {
    let replies = world.query(client, sql);
    let shown = |text: &str| text.chars().take(200).collect::<String>();
    assert!(replies.starts_with(&format!("ERROR {state}")), "{}: {}", shown(sql), shown(&replies));
}

#[test]
fn routines_and_subqueries_share_one_stack() {
    let (mut world, client) = start();
    let call = nested("(select @)", "r(n + 1)", 100);
    let create = "create function r(n int) returns int language plpgsql as";
    world.query(&client, &format!("{create} $$ begin return {call}; end $$"));
    assert_fails(&mut world, &client, "select r(1)", "54001");
    let create = create.replace("r(", "depth(");
    let body = "begin if n = 0 then return 0; end if; return 1 + depth(n - 1); end";
    world.query(&client, &format!("{create} $$ {body} $$"));
    let depth = 199 / FRAME_GROWTH;
    let replies = world.query(&client, &format!("select depth({depth})"));
    assert_eq!(replies, format!("{depth}\nSELECT 1\n"));
    assert_fails(&mut world, &client, "select depth(-1)", "54001");
}

#[test]
fn a_tree_that_is_deep_without_brackets_is_refused() {
    let (mut world, client) = start();
    let chain: String = (1..12_000).map(|at| format!(", c{at} as (table c{})", at - 1)).collect();
    // Whether this chain fits into the stack depends on the build.
    let replies = world.query(&client, &format!("with c0 as (select 1){chain} table c11999"));
    assert!(replies == "1\nSELECT 1\n" || replies.starts_with("ERROR 54001"), "{replies}");
    let longest: String = (1..38_000).map(|at| format!(", c{at} as (table c{})", at - 1)).collect();
    for sql in [
        format!("with c0 as (select 1){longest} table c37999"),
        repeated("select 1,2", " except ", 30_000),
        format!("select ({}) is true", repeated("select 1,2", " union ", 40_000)),
        format!("select {}", repeated("t.when", "+", 100_000)),
        format!("{}select 1", "explain ".repeat(100_000)),
        format!("do $$ {} {} $$", "begin ".repeat(50_000), "end; ".repeat(50_000)),
    ] {
        let replies = world.query(&client, &sql);
        let is_refused =
            ["54001", "54000", "42601"].iter().any(|state| replies[6..].starts_with(state));
        assert!(is_refused, "{}: {replies}", &sql[..60]);
    }
    assert_eq!(world.query(&client, "select 1"), "1\nSELECT 1\n");
}

#[test]
fn the_work_of_a_chain_of_set_operations_is_linear() {
    let (mut world, client) = start();
    for operator in [" union ", " except ", " intersect all ", " union select 1 except "] {
        let [short, long] = [100, 1_000].map(|count| {
            let began = work::total();
            let sql = repeated("select #", operator, count / FRAME_GROWTH);
            let replies = world.query(&client, &sql);
            assert!(!replies.starts_with("ERROR"), "{operator}: {replies}");
            work::total() - began
        });
        assert!(long < 15 * short, "{operator}: {short} and {long} units");
    }
}

#[test]
fn an_operand_is_bound_once_however_often_it_is_used() {
    let (mut world, client) = start();
    world.query(&client, "create type pair as (a bool, b int)");
    for (around, inner, answer) in [
        ("case @ when 1 then 2 when 2 then 1 end", "n", "1"),
        ("case @ when 1.0 then 2 when 2::float8 then 1 end", "n", "1"),
        ("(@ between false and true)", "(n = 1)", "t"),
        ("((@, 1) in ((false, 1), (true, 1)))", "(n = 1)", "t"),
        ("((@, 1) < (true, 2))", "(n = 1)", "t"),
        ("((@, 1)::pair = (true, 1)::pair)", "(n = 1)", "t"),
        ("(nullif((@, 1)::pair, null) is not null)", "(n = 1)", "t"),
        ("case (@, 1) when (1, 1) then 2 when (2, 1) then 1 end", "n", "1"),
    ] {
        let sql = format!("select {} from (values (1)) v(n)", nested(around, inner, 30));
        assert_eq!(world.query(&client, &sql), format!("{answer}\nSELECT 1\n"), "{around}");
    }
}

/// PostgreSQL's text of `BETWEEN` has the operand twice.
#[test]
fn a_definition_whose_text_doubles_with_each_level_stays_small() {
    let (mut world, client) = start();
    let value = nested("(@ between false and true)", "(n = 1)", 30);
    world.query(&client, &format!("create view deep as select {value} from (values (1)) v(n)"));
    budget::take_peak_bytes();
    let sql = "select length(pg_get_viewdef('deep')) < 2000, * from deep";
    assert_eq!(world.query(&client, sql), "t|t\nSELECT 1\n");
    assert!(budget::take_peak_bytes() < limit::QUERY_MEMORY_MAX / 2);
}

/// pg_dump has this condition.
#[test]
fn the_dependencies_are_not_computed_for_each_function() {
    let (mut world, client) = start();
    let sql = "explain select 1 from pg_proc p where not exists \
               (select from pg_depend where classid = 'pg_proc'::regclass and objid = p.oid)";
    let plan = world.query(&client, sql);
    assert!(plan.contains("Anti Join"), "{plan}");
}

#[test]
fn the_volatile_operand_of_case_is_evaluated_once() {
    let (mut world, client) = start();
    world.query(&client, "create sequence s");
    let sql = "select case nextval('s') when 3 then 'c' when 2 then 'b' when 1 then 'a' end \
               from generate_series(1, 3)";
    assert_eq!(world.query(&client, sql), "a\nb\nc\nSELECT 3\n");
}

#[test]
fn planning_that_grows_faster_than_its_text_is_stopped() {
    let (mut world, client) = start();
    budget::take_peak_bytes();
    let select = |around| format!("select {}", nested(around, "row(1, 2)", 30));
    assert_eq!(world.query(&client, &select("row((@).*)")), "(1,2)\nSELECT 1\n");
    // Each field gets a copy of the call.
    assert_fails(&mut world, &client, &select("row((coalesce(@, null)).*)"), "54000");
    assert!(budget::take_peak_bytes() < limit::QUERY_MEMORY_MAX / 2);
}

#[test]
fn the_work_for_a_list_is_proportional_to_its_length() {
    let (mut world, client) = start();
    for (start, item, between, end, state) in [
        ("execute x(", "1", ",", ")", "26000"),
        ("create table nowhere.t(", "c# int default 1", ",", ")", ""),
        ("create table nowhere.t(c int ", "check (c < #)", " ", ")", ""),
        (
            "merge into t using u on true ",
            "when matched and a = # then update set b = 1",
            " ",
            "",
            "",
        ),
    ] {
        let [short, long] = [1_000, 4_000].map(|count| {
            let before = work::total();
            let replies =
                world.query(&client, &format!("{start}{}{end}", repeated(item, between, count)));
            assert!(
                replies.starts_with(&format!("ERROR {state}")) && !replies.contains("ERROR 54"),
                "{replies}"
            );
            work::total() - before
        });
        assert!(3 * short < long && long < 5 * short, "{start}: {short} and {long} units");
    }
}

#[test]
fn the_evaluation_of_one_row_pauses_and_meets_its_timeout() {
    let (mut world, client) = start();
    world.query(&client, "set statement_timeout = 30");
    let term = "length(upper(repeat('a', 100000)))";
    for sql in [
        format!("select {}", repeated(term, " + ", 250)),
        format!("select {}", repeated(term, ", ", 1_000)),
        format!(
            "select sum({}) from generate_series(1, 20) n",
            repeated(&term.replace("000)", "000 + n)"), " + ", 40)
        ),
        format!("select 1 where {}", repeated(&format!("{term} = #"), " or ", 1_000)),
    ] {
        (world.is_work_timed, world.longest_turn) = (true, 0);
        let began = world.now();
        let before = work::total();
        assert_fails(&mut world, &client, &sql, "57014");
        assert!(Duration::from_millis(30) <= world.now().since(began));
        assert!(work::total() - before < 500_000, "{} units", work::total() - before);
        assert!(world.longest_turn < 50_000, "a turn of {} units", world.longest_turn);
    }
}

#[test]
fn an_evaluation_that_pauses_repeats_no_effect_and_little_work() {
    let (mut world, client) = start();
    world.query(&client, "create sequence s");
    world.query(&client, "create function f(n bigint) returns bigint language sql as 'select n'");
    let term = "f(nextval('s')) + case when length(repeat('a', 500000 + n)) > 0 then 0 end";
    let sql =
        format!("select {}, currval('s') from generate_series(1, 2) n", repeated(term, " + ", 50));
    let before = work::total();
    assert_eq!(world.query(&client, &sql), "1275|50\n3775|100\nSELECT 2\n");
    let once = 2 * 50 * 2 * 500_000 / work::BYTES_PER_UNIT;
    assert!(work::total() - before < 2 * once, "{} units", work::total() - before);
}

#[test]
fn a_row_that_is_too_large_fails_only_its_statement() {
    let (mut world, client) = start();
    let wide = |item: &str, count| {
        format!("select {} from (select repeat('a', 8000000) a) x", repeated(item, ", ", count))
    };
    assert_fails(&mut world, &client, &wide("a", 120), "53200");
    assert_fails(&mut world, &client, &wide("a", 10), "54000");
    assert_fails(&mut world, &client, &wide("a || '#'", 1_000), "53200");
    assert_fails(&mut world, &client, &wide("(select a || '#')", 1_000), "53200");
    assert_fails(&mut world, &client, &format!("copy ({}) to stdout", wide("a", 10)), "54000");
}

#[test]
fn the_values_that_operators_compute_for_one_row_share_a_limit() {
    let (mut world, client) = start();
    let from = "from (select repeat('a', 8000000) a from generate_series(1, 1)) x";
    world.query(
        &client,
        &format!("create table w (k int primary key, {})", repeated("c# text", ", ", 60)),
    );
    world.query(&client, "insert into w values (1)");
    for sql in [
        format!("select {} {from}", repeated("length(string_agg(a, '#'))", ", ", 60)),
        format!("select {} {from}", repeated("length(first_value(a || #) over ())", " + ", 60)),
        format!("select {} {from}", repeated("length(max(a || #) over ())", " + ", 60)),
        format!(
            "select 1 from rows from ({})",
            repeated("unnest(array[repeat('a', 8000000 + #)])", ", ", 60)
        ),
        format!("update w set {}", repeated("c# = repeat('a', 8000000 + k)", ", ", 60)),
    ] {
        assert_fails(&mut world, &client, &sql, "53200");
    }
}

#[test]
fn definitions_with_long_lists_and_large_constants_pause() {
    let (mut world, client) = start();
    world.query(&client, "create table w (a int); create table p (a int) partition by list (a)");
    let before = work::total();
    let default = repeated("length(md5(repeat('a', 4000000)))", " + ", 40);
    let replies = world.query(&client, &format!("create table d (a int default {default})"));
    assert_eq!(replies, "CREATE TABLE\n");
    assert!(work::total() - before < 500_000, "{} units", work::total() - before);

    world.query(&client, "set statement_timeout = 30");
    world.is_work_timed = true;
    for start in ["truncate", "begin; lock"] {
        let replies = world.query(&client, &format!("{start} {}", repeated("w", ",", 3_000)));
        assert!(replies.contains("ERROR 57014"), "{replies}");
    }
}

#[test]
fn a_statement_that_takes_locks_for_each_row_meets_its_timeout() {
    let (mut world, client) = start();
    world.query(&client, "set statement_timeout = 30");
    (world.is_work_timed, world.longest_turn) = (true, 0);
    let sql = "select count(pg_advisory_lock(1)) from generate_series(1, 100000)";
    assert_fails(&mut world, &client, sql, "57014");
    assert!(world.longest_turn < 50_000, "a turn of {} units", world.longest_turn);
}

#[test]
fn commits_that_never_wait_let_other_tasks_run() {
    let (mut world, client) = start();
    (world.is_work_timed, world.longest_turn) = (true, 0);
    world.query(&client, "do $$ begin for i in 1..20000 loop perform 1; commit; end loop; end $$");
    world.query(
        &client,
        &"begin; select sum(g) from generate_series(1, 200) g; commit;".repeat(300),
    );
    assert!(world.longest_turn < 50_000, "a turn of {} units", world.longest_turn);
    world.query(&client, "set statement_timeout = 10");
    assert_fails(&mut world, &client, "do $$ begin loop commit; end loop; end $$", "57014");
}

#[test]
fn the_values_that_recursive_routines_hold_share_a_limit() {
    let (mut world, client) = start();
    let large = "repeat('a', 8000000 + n)";
    for body in [
        format!("foreach x in array array[{large}] loop x := ''; perform r(n - 1); end loop"),
        format!(
            "raise using detail = {large}; exception when raise_exception then perform r(n - 1)"
        ),
        format!("raise notice using detail = {large}, hint = r(n - 1)"),
        format!("execute 'select r($1)' using n - 1, {large}"),
    ] {
        let code = format!(
            "declare x text; begin if n = 0 then return 0; end if; begin {body}; end; return 0; end"
        );
        let create = "create or replace function r(n int) returns int language plpgsql";
        assert_eq!(world.query(&client, &format!("{create} as $${code}$$")), "CREATE FUNCTION\n");
        assert_fails(&mut world, &client, "select r(40)", "53200");
    }
}

#[test]
fn the_values_of_one_input_share_a_limit() {
    let (mut world, client) = start();
    let sql = "select cardinality(('{' || repeat('1e100000,', 2000) || '1}')::jsonb[])";
    assert_fails(&mut world, &client, sql, "54000");
}

#[test]
fn the_text_of_a_plan_does_not_double_at_each_level() {
    let (mut world, client) = start();
    let nest = |from, _| format!("(select a || a a from {from} offset 0) x");
    let from = (0..24).fold("(select random()::text a) x".to_owned(), nest);
    let replies = world.query(&client, &format!("explain select 1 from {from} where a = ''"));
    assert!(replies.len() < 10_000 && !replies.contains("ERROR"), "{replies:.200}");
}

#[test]
fn a_batch_of_large_values_ends_early() {
    let (mut world, client) = start();
    for value in ["repeat('a', 1000000 + n)", "(select repeat('a', 1000000 + n))"] {
        let before = work::total();
        let sql = format!(
            "begin; declare c cursor for select {value} from generate_series(1, 1000) n; move c; end"
        );
        assert_eq!(world.query(&client, &sql), "BEGIN\nDECLARE CURSOR\nMOVE 1\nCOMMIT\n");
        assert!(work::total() - before < 20_000_000 / work::BYTES_PER_UNIT, "{value}");
    }
}

#[test]
fn a_plan_keeps_no_large_constant() {
    let (mut world, client) = start();
    let condition = repeated("random()::text = repeat('a', 8000000)", " or ", 10);
    budget::take_peak_bytes();
    for at in 0..60 {
        assert_eq!(
            world.query(&client, &format!("prepare p{at} as select {condition}")),
            "PREPARE\n"
        );
    }
    assert!(budget::take_peak_bytes() < 1 << 20);
    assert_eq!(world.query(&client, "execute p0"), "f\nSELECT 1\n");
}

#[test]
fn all_that_a_session_keeps_has_one_budget() {
    let (mut world, client) = start();
    let large = bytes::Bytes::from(vec![b'a'; 8_000_000]);
    let sql = "select $1::text".to_owned();
    client.send(ClientRequest::Parse { name: "q".into(), sql, parameter_types: Vec::new() });
    // Begins a transaction and binds portals. Returns how many of them fit.
    let bind = |world: &mut World, count: usize| {
        world.query(&client, "begin");
        let bound = (0..count).take_while(|at| {
            client.send(ClientRequest::Bind {
                portal: format!("p{at}"),
                statement: "q".into(),
                parameter_formats: Vec::new(),
                parameters: vec![Some(large.clone())],
                result_formats: Vec::new(),
            });
            client.send(ClientRequest::Sync);
            !new_replies(world, &client).starts_with("ERROR 53200")
        });
        bound.count()
    };
    let fitting = limit::SESSION_MEMORY_MAX / large.len();
    assert_eq!(bind(&mut world, 100), fitting);
    world.query(&client, "rollback");
    let text = "a".repeat(60_000);
    for step in [
        format!("savepoint s; set a.b = '{text}'"),
        "declare c# cursor for select repeat('a', 100000) from generate_series(1, 9); move c#"
            .to_owned(),
        format!("prepare p# as select '{text}'"),
    ] {
        assert_eq!(bind(&mut world, fitting), fitting, "portals end with their transaction");
        let refused = (0..100).any(|at| {
            world.query(&client, &step.replace('#', &at.to_string())).contains("ERROR 53200")
        });
        assert!(refused, "{}", &step[..30]);
        world.query(&client, "rollback");
    }
    world.query(&client, "discard all");
    assert_eq!(world.query(&client, &format!("prepare p as select '{text}'")), "PREPARE\n");
}

#[test]
fn sizes_beyond_the_range_of_integers_are_printed() {
    let (mut world, client) = start();
    let sql = "select pg_size_pretty(-170141183460469231731687303715884105728), pg_size_pretty(1e40), \
               pg_size_pretty(-10752::bigint), pg_size_pretty(10.5), pg_size_pretty('nan'::numeric)";
    let sizes =
        "-151115727451828646838272 PB|8881784197001252323389053 PB|-11 kB|10.5 bytes|NaN PB";
    assert_eq!(world.query(&client, sql), format!("{sizes}\nSELECT 1\n"));
}

#[test]
fn each_level_of_a_recursion_counts_its_copy_of_the_plan() {
    let (mut world, client) = start();
    let branches = repeated("when n = -# then #", " ", 20_000);
    let body = format!("select case {branches} else r(n + 1) end from (values (1)) v");
    let create = "create function r(n int) returns int language plpgsql as";
    let created = world.query(&client, &format!("{create} $$ begin return ({body}); end $$"));
    assert_eq!(created, "CREATE FUNCTION\n");
    assert_fails(&mut world, &client, "select r(1)", "53200");
}

#[test]
fn a_call_that_is_refused_charges_no_more_than_its_allowance() {
    let (mut world, client) = start();
    world.query(&client, "create extension pg_trgm");
    let before = work::total();
    assert_fails(&mut world, &client, "select show_trgm(repeat('a', 8000000))", "54001");
    assert!(work::total() - before < 3 * limit::CALL_UNITS_MAX);
}

#[test]
fn each_match_of_a_regular_expression_is_charged() {
    let (mut world, client) = start();
    let count = |matches: u32| format!("select regexp_count(repeat('a', {matches}), 'a')");
    let before = work::total();
    assert!(world.query(&client, &count(900_000)).contains("900000"));
    assert!(900_000 < work::total() - before);
    assert_fails(&mut world, &client, &count(3_000_000), "54001");
}

#[test]
fn a_call_with_a_small_result_cannot_take_the_product_of_its_arguments() {
    let (mut world, client) = start();
    for call in [
        r"regexp_replace(repeat('a', 9000), 'a', repeat('\1', 5000), 'g')",
        "format(repeat('%2$*1$s', 500), repeat('0', 400000), '')",
        "array_position(array_fill('[1]'::jsonb, '{4000}'), to_jsonb(array_fill(1, '{20000}')))",
        "to_jsonb(array_fill(1, '{20000}')) = any (array_fill('[1]'::jsonb, '{4000}'))",
        "to_jsonb(array_fill(1, '{2000}')) @> to_jsonb(repeat('9', 100000)::numeric)",
        "jsonb_path_exists(to_jsonb(array_fill(1, '{8000}')), ('$[*]' || repeat('.abs()', 2000))::jsonpath)",
        "jsonb_path_match(jsonb_build_array(repeat('x', 1000000), array_fill('y'::text, '{2000}')), '$[0] == $[1][*]')",
        "(repeat('[', 120) || repeat('1,', 200000) || '1' || repeat(']', 120))::json #>> array_fill('-1'::text, '{120}')",
    ] {
        assert_fails(&mut world, &client, &format!("select {call}"), "54001");
    }
}

#[test]
fn a_regular_expression_that_is_refused_is_charged() {
    let (mut world, client) = start();
    let before = work::total();
    assert_fails(&mut world, &client, "select random()::text ~ '((a{255}){255}){255}'", "54000");
    assert!(10_000 < work::total() - before);
}

#[test]
fn each_action_of_alter_table_is_charged_for_the_size_of_the_table() {
    let (mut world, client) = start();
    world.query(&client, "create table t (k int primary key)");
    let sql = repeated("add c# int", ", ", 600);
    let before = work::total();
    assert_eq!(world.query(&client, &format!("alter table t {sql}")), "ALTER TABLE\n");
    assert!(600 * 600 < work::total() - before);
}

#[test]
fn a_scan_decodes_few_arrays_of_nulls_at_a_time() {
    let (mut world, client) = start();
    world.query(&client, "create table a (k int primary key, v int[])");
    let fill = "select k, array_fill(null::int, array[50000]) from generate_series(1, 200) k";
    world.query(&client, &format!("insert into a {fill}"));
    let count = "select count(*) from (select v || k from a offset 0) s(v) where v is not null";
    assert_eq!(world.query(&client, count), "200\nSELECT 1\n");
    let first = allocation_counter::measure(|| drop(world.query(&client, count)));
    assert!(first.bytes_max < 64 << 20, "{first:?}");
}

#[test]
fn each_level_of_a_recursion_counts_its_batches() {
    let (mut world, client) = start();
    world.query(&client, "create table t (k int primary key, v text)");
    world.query(
        &client,
        "insert into t select k, repeat('x', 2000000) from generate_series(1, 4) k",
    );
    let sorted = "select repeat('x', 1000000 + n) v from generate_series(1, 8) k order by k desc";
    for rows in [
        "t where v is not null limit 1".to_owned(),
        "t where k = 1 and v is not null".to_owned(),
        format!("({sorted} offset 0) s where v is not null limit 1"),
    ] {
        let create = "create or replace function r(n int) returns int language plpgsql as";
        let body = format!("begin return (select r(n + 1) + length(v) from {rows}); end");
        let created = world.query(&client, &format!("{create} $$ {body} $$"));
        assert_eq!(created, "CREATE FUNCTION\n");
        assert_fails(&mut world, &client, "select r(1)", "53200");
    }
}

#[test]
fn no_call_has_an_array_of_arrays_as_its_type() {
    let (mut world, client) = start();
    let wrap = "wrap(anyelement) returns anyarray language sql as 'select array[$1]'";
    world.query(&client, &format!("create function {wrap}"));
    for (call, state) in [
        ("array_fill(array[1], array[2])", "42704"),
        ("array_remove(null, array[1])", "42704"),
        ("wrap(array[1])", "42704"),
        ("percentile_disc(array[0.5]) within group (order by array[1])", "42704"),
    ] {
        assert_fails(&mut world, &client, &format!("create view v as select {call}"), state);
    }
}

#[test]
fn planning_computes_only_a_few_expensive_constants() {
    let (mut world, client) = start();
    for constant in ["log(1e9#)", "('a' ~* '(a{255}){255}')::int"] {
        let sql =
            format!("select coalesce(n, {}) from (values (1)) v(n)", repeated(constant, ",", 500));
        let run = || assert_eq!(world.query(&client, &sql), "1\nSELECT 1\n");
        let used = allocation_counter::measure(run);
        assert!(used.count_total < 1_000_000, "{constant}: {used:?}");
    }
}

#[test]
fn a_system_view_pauses_between_the_views_that_it_binds() {
    let (mut world, client) = start();
    let create = format!("create view v# as select coalesce({})", repeated("1 + 1", ", ", 500));
    assert!(!world.query(&client, &repeated(&create, "; ", 100)).contains("ERROR"));
    for name in ["pg_attribute", "pg_views", "information_schema.views"] {
        (world.is_work_timed, world.longest_turn) = (true, 0);
        let before = work::total();
        world.query(&client, &format!("select count(*) from {name}"));
        let turn = world.longest_turn;
        let all = work::total() - before;
        assert!(2 * turn < all, "{name}: a turn of {turn} of {all} units");
    }
}

/// Creates the table `wide` with so many expressions of each kind, as an ordinary role that the session keeps.
fn create_wide_table(world: &mut World, client: &Client, count: usize) {
    let columns = "g# int generated always as (a + #) stored, d# int default 1 + # check (d# < a)";
    let each = |statement| repeated(statement, "; ", count / 2);
    for sql in [
        "create role plain; grant create on schema public to plain; set role plain".to_owned(),
        "create function f() returns trigger language plpgsql as 'begin return new; end'"
            .to_owned(),
        format!("create table wide (a int, {})", repeated(columns, ", ", count)),
        repeated("create index on wide ((a + #)) where a < #", "; ", count / 5),
        each("create policy p# on wide using (a < #)"),
        each(
            "create trigger t# after insert on wide for each row when (new.a < #) execute function f()",
        ),
    ] {
        let replies = world.query(client, &sql);
        assert!(!replies.contains("ERROR"), "{replies}");
    }
}

#[test]
fn each_system_view_pauses_between_the_expressions_of_a_wide_table() {
    let (mut world, client) = start();
    create_wide_table(&mut world, &client, 80);
    for (view, _) in view_sources() {
        (world.is_work_timed, world.longest_turn) = (true, 0);
        let name = format!("{}.{}", view.schema, view.name);
        let replies = world.query(&client, &format!("select count(*) from {name}"));
        assert!(
            replies.ends_with("SELECT 1\n") || replies.starts_with("ERROR 42501"),
            "{name}: {replies}"
        );
        assert!(world.longest_turn < 35_000, "{name}: a turn of {} units", world.longest_turn);
    }
}

#[test]
fn definitions_over_a_wide_table_pause_between_their_rows() {
    let (mut world, client) = start();
    let each = |statement| repeated(statement, "; ", 40);
    world.query(&client, &format!("create table wide ({})", repeated("c# int", ", ", 400)));
    for sql in [
        each("create policy p# on wide using (c# > 0)"),
        each("create view v# as select * from wide"),
        each("create table child# () inherits (wide)"),
        "alter table wide rename c1 to first".to_owned(),
        "alter table wide add check (c2 > 0)".to_owned(),
        "drop table wide cascade".to_owned(),
    ] {
        (world.is_work_timed, world.longest_turn) = (true, 0);
        let before = work::total();
        let replies = world.query(&client, &sql);
        let shown = &sql[..sql.len().min(30)];
        assert!(!replies.contains("ERROR"), "{replies}");
        assert!(200_000 < work::total() - before, "{shown}: the work is not charged");
        assert!(world.longest_turn < 60_000, "{shown}: a turn of {} units", world.longest_turn);
    }
}

#[test]
fn the_work_of_a_row_of_all_columns_is_linear() {
    let (mut world, client) = start();
    world.query(&client, &format!("create table wide ({})", repeated("c# int", ", ", 1_600)));
    let all = format!("select 1 from wide where {}", repeated("row(wide.*) is null", " and ", 3));
    assert_eq!(world.query(&client, &all), "SELECT 0\n");
    let whole = format!("select 1 from wide where {}", repeated("wide is null", " and ", 200));
    assert_fails(&mut world, &client, &whole, "54000");
}

#[test]
fn too_many_privileges_are_refused_before_they_are_built() {
    let (mut world, client) = start();
    world.query(&client, &format!("create table wide ({})", repeated("c# int", ", ", 1_600)));
    world.query(&client, &repeated("create role r#", "; ", 150));
    let columns = repeated("c#", ", ", 1_600);
    let grant = format!("grant all ({columns}) on wide to {}", repeated("r#", ", ", 150));
    let replies = world.query(&client, &grant);
    assert!(
        replies.starts_with("ERROR 54000") && replies.contains("too many privileges"),
        "{replies}"
    );
}

#[test]
fn pg_get_expr_prints_few_expressions_of_a_wide_table() {
    let (mut world, client) = start();
    create_wide_table(&mut world, &client, 30);
    world.query(&client, "alter table wide add large int8 default 2 * 3");
    for (text, shown) in [
        ("(a + 29)", "a + 29"),
        ("(1 + 29)", "1 + 29"),
        ("(2 * 3)", "(2 * 3)"),
        ("x", "x"),
        ("(a+1)", "(a+1)"),
    ] {
        let before = work::total();
        let sql = format!("select pg_get_expr('{text}', 'wide'::regclass, true)");
        assert_eq!(world.query(&client, &sql), format!("{shown}\nSELECT 1\n"));
        assert!(work::total() - before < 8_000, "{text}: {} units", work::total() - before);
    }
}

#[test]
fn a_collation_refuses_a_long_run_of_combining_marks() {
    let (mut world, client) = start();
    let sql = |part: &str| format!("select repeat('{part}', 5000) < 'b' collate \"de-x-icu\"");
    assert_eq!(world.query(&client, &sql("a\u{301}")), "t\nSELECT 1\n");
    assert_fails(&mut world, &client, &sql("\u{301}"), "54001");
}

#[test]
fn a_savepoint_keeps_no_copy_of_the_open_cursors() {
    let (mut world, client) = start();
    let open =
        "do $$ declare c refcursor := 'c'; begin open c for select repeat('a', 8000000); end $$";
    world.query(&client, "begin");
    for _ in 0..40 {
        let replies = world.query(&client, &format!("{open}; savepoint s; close c"));
        assert!(!replies.contains("ERROR"), "{replies}");
    }
}
