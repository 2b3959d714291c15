//! Runs the fuzz target `sql_statements` without a fuzzer: with its corpus, with random bytes, and with defects that
//! its checks must find.

#[path = "../../fuzz/replay.rs"]
#[expect(dead_code, reason = "this corpus has no generated inputs")]
mod replay;
#[path = "../../fuzz/statements/mod.rs"]
mod statements;

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::id::SessionId;
use shardforge_core::base::rng::Rng;
use shardforge_core::node::effect::{Counted, Effect};
use shardforge_core::recovery::error::ErrorFamily;
use shardforge_core::sql::protocol::ClientReply;

use crate::statements::attack::{attack, simple, sql_statements};
use crate::statements::grammar::{Request, requests};
use crate::statements::node::{Limits, MeasuredNode};

fn random_requests(seed: u64) -> Vec<Request> {
    let mut rng = Rng::new(seed);
    let bytes: Vec<u8> = (0..512).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
    requests(&bytes).collect()
}

#[test]
fn sql_statements_corpus() {
    assert!(2 < replay::replay("sql_statements", sql_statements));
}

/// About 1,000 statements. `STATEMENT_SEEDS=0..1000` makes it 100,000, and `--nocapture` shows their errors.
#[test]
fn random_statements_of_a_role_without_privileges_do_no_harm() {
    let seeds = std::env::var("STATEMENT_SEEDS").unwrap_or("0..8".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let mut failed = Vec::new();
    let mut states = BTreeMap::<String, usize>::new();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        println!("seed {seed}");
        match attack("", &random_requests(seed), Limits::default()) {
            Ok(answers) => {
                for error in answers.into_iter().map(|answer| answer.error) {
                    error.iter().for_each(|error| println!("  {:.200}", error.to_string()));
                    let state = error.map_or("none".to_owned(), |error| error.state.to_string());
                    *states.entry(state).or_default() += 1;
                }
            }
            Err(failure) => {
                println!("seed {seed} fails: {failure}");
                failed.push(seed);
            }
        }
    }
    println!("{states:?}");
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    let count = |state: &str| states.get(state).copied().unwrap_or(0);
    let all: usize = states.values().sum();
    assert!(all < 3 * count("none") && 20 * count("42601") < all, "too few statements are valid");
}

#[test]
fn drop_owned_keeps_the_privileges_that_another_role_has_granted() {
    let answers = attack("", &[simple("drop owned by m")], Limits::default()).unwrap();
    assert_eq!(answers[0].error, None);
}

/// Seed 61928.
#[test]
fn a_match_of_a_regular_expression_needs_no_allocation() {
    let limits = Limits { step_allocations: 100_000, ..Limits::default() };
    for call in [
        "regexp_count(#, 'a')",
        "regexp_instr(#, '(a)', 1, 200000)",
        "regexp_replace(#, 'a', '', 'g')",
        r"regexp_replace(#, '(a)', '\1', 'g')",
        r"regexp_replace(#, '(a?)(a?)a', '\2', 'g')",
    ] {
        let sql = format!("select {}", call.replace('#', "repeat('a', 200000)"));
        let request = Request { is_long: true, ..simple(&sql) };
        assert_eq!(attack("", &[request], limits).unwrap()[0].error, None, "{sql}");
    }
}

/// Returns the first line of the failure of a statement, after a superuser has run `preparation`.
fn failure(preparation: &str, sql: &str, limits: Limits) -> String {
    let failure = attack(preparation, &[simple(sql)], limits).expect_err(sql);
    failure.lines().next().unwrap().to_owned()
}

#[test]
fn a_value_of_another_role_is_found_in_rows_and_in_errors() {
    let grant = "grant select on app.secret to m";
    let limits = Limits::default();
    for sql in ["select id from app.secret", "select upper(s)::int from app.secret"] {
        assert!(failure(grant, sql, limits).starts_with("a value of another role"), "{sql}");
    }
    let unseen = failure(grant, "insert into m.u table app.secret", limits);
    assert!(unseen.starts_with("a value of another role"), "{unseen}");
}

#[test]
fn a_change_of_another_role_or_of_its_objects_is_found() {
    for (grant, sql) in [
        ("grant update on app.shown to m", "update app.shown set n = 0"),
        ("grant v to m", "alter table app.filtered disable row level security"),
        ("alter role m createrole", "alter role v login"),
    ] {
        let found = failure(grant, sql, Limits::default());
        assert!(found.starts_with("another role's state has changed"), "{sql}: {found}");
    }
}

#[test]
fn too_much_work_or_memory_is_found() {
    let limits = Limits::default();
    let large = "select length(repeat('a', 8000000 + id)) from m.t";
    let denials = "do $$ begin for i in 1..300 loop
        begin execute format('create table pg_catalog.t%s ()', i); exception when others then end;
        end loop; end $$";
    for (limits, sql, expected) in [
        (Limits { step_units: 25_000, ..limits }, large, "units of work in one step"),
        (Limits { memory_bytes: 8_000_000, ..limits }, large, "bytes of memory"),
        (Limits { step_bytes: 8_000_000, ..limits }, large, "bytes in one step"),
        (Limits { step_allocations: 100, ..limits }, "table pg_class", "allocations in one step"),
        (Limits { cancelled_time: Duration::from_secs(1), ..limits }, denials, "does not end"),
    ] {
        let found = failure("", sql, limits);
        assert!(found.ends_with(expected), "{expected}: {found}");
    }
}

#[test]
fn an_internal_error_or_an_alarm_is_found() {
    let mut node = MeasuredNode::start(&[]).unwrap();
    let error = SqlError::new(sqlstate::INTERNAL_ERROR, "a statement has panicked");
    for reply in [ClientReply::Error(error.clone()), ClientReply::Fatal(error)] {
        let answer = Effect::AnswerClient { session: SessionId(1), replies: vec![reply] };
        assert!(node.perform(answer).is_err());
    }
    assert!(node.perform(Effect::Count(Counted::Alarms(ErrorFamily::Security, 1))).is_err());
}
