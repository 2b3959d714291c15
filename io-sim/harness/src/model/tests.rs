//! Histories that the checker must refuse, and unusual ones that it must accept.

use std::rc::Rc;

use shardforge_core::base::time::Mono;

use super::claims::{Received, Transcript, check_audit, claims};
use super::order::search;
use super::state::{B, DANGLING, DUPLICATE, K, R, RESTRICTED, Tables, Tuple, V, with};
use super::state::{Interpreter, ParentLink, Returned, Sentence, Uniqueness, Verb};
use super::transactions::Guarantee;
use crate::history::Span;
use crate::history::TxnOutcome::{self, Aborted, Committed, Unknown};

type Step = (Sentence, Received);

fn row(key: i32, value: i32) -> Tuple {
    with(with([None; 8], K, Some(key)), V, Some(value))
}

/// One table, in which the keys 1 and 2 have the value 0.
fn first() -> Tables {
    let mut model = Interpreter::new(&vec![Rc::default()]);
    model.rules(0).key = Some(Uniqueness { columns: vec![K], below: None });
    model.store(0, &[1, 2].map(|key| (None, Some(row(key, 0)))));
    model.tables
}

fn read(key: i32, value: i32) -> Step {
    let query = Sentence::new(Verb::Read, format!("read {key}"), move |model| {
        model.rows(0).filter(|row| row[K] == Some(key)).map(|row| vec![row[V]]).collect()
    });
    (query, Received::Rows(Returned::from_iter([vec![Some(value)]])))
}

fn put(old_key: Option<i32>, new: Tuple) -> Step {
    let one = || Returned { count: 1, rows: Vec::new() };
    let change = Sentence::new(Verb::Write, format!("put {new:?}"), move |model| {
        let old = model.rows(0).find(|row| row[K] == old_key);
        model.write(0, &[(old, Some(new))]);
        one()
    });
    (change, Received::Rows(one()))
}

fn set(key: i32, value: i32) -> Step {
    put(Some(key), row(key, value))
}

fn plain(verb: Verb) -> Step {
    (Sentence::plain(verb, ""), Received::Rows(Returned::default()))
}

fn txn(began: u64, ended: u64, outcome: TxnOutcome, steps: &[Step]) -> Transcript {
    let span = Span { client: 0, began: Mono(began), ended: Mono(ended) };
    Transcript { span, outcome, guarantee: Guarantee::Serial, steps: steps.to_vec() }
}

fn ok(began: u64, ended: u64, steps: &[Step]) -> Transcript {
    txn(began, ended, Committed, steps)
}

fn holds(history: &[Transcript]) -> bool {
    search(&first(), &claims(history)).inspect(|is_decided| assert!(is_decided)).is_ok()
}

#[test]
fn the_order_agrees_with_real_time() {
    assert!(!holds(&[ok(1, 2, &[set(1, 5)]), ok(3, 4, &[read(1, 0)])]));
    assert!(!holds(&[ok(3, 4, &[set(1, 5)]), ok(1, 2, &[read(1, 5)])]));
    assert!(!holds(&[ok(1, 9, &[set(1, 5)]), ok(2, 3, &[read(1, 5)]), ok(4, 5, &[read(1, 0)])]));
    assert!(holds(&[ok(1, 9, &[set(1, 5)]), ok(2, 4, &[read(1, 5)]), ok(3, 5, &[read(1, 0)])]));
}

#[test]
fn lost_updates_and_write_skew_are_refused() {
    let one = ok(1, 4, &[read(1, 0), set(2, 5)]);
    assert!(!holds(&[one.clone(), ok(2, 3, &[read(2, 0), set(1, 6)])]));
    assert!(holds(&[one, ok(2, 3, &[set(1, 6)])]));
    assert!(!holds(&[5, 6].map(|value| ok(1, 2, &[read(1, 0), set(1, value)]))));
}

#[test]
fn a_much_later_read_decides_the_order_of_two_writes() {
    for (value, is_good) in [(5, true), (6, true), (0, false)] {
        let mut history = vec![ok(1, 3, &[set(1, 5)]), ok(2, 4, &[set(1, 6)])];
        history.extend((5..200).map(|at| ok(at, at + 3, &[set(2, at as i32)])));
        history.push(ok(300, 301, &[read(1, value)]));
        assert_eq!(holds(&history), is_good);
    }
}

#[test]
fn an_unknown_outcome_is_whole_and_final() {
    let seen = |ended, outcome, [one, two]: [i32; 2]| {
        let writer = txn(1, ended, outcome, &[set(1, 5), set(2, 5)]);
        holds(&[writer, ok(3, 4, &[read(1, one)]), ok(5, 6, &[read(2, two)])])
    };
    let all = [[0, 0], [5, 5], [0, 5], [5, 0]];
    assert_eq!(all.map(|values| seen(2, Unknown, values)), [true, true, false, false]);
    assert_eq!(all.map(|values| seen(u64::MAX, Unknown, values)), [true, true, true, false]);
    assert_eq!(all.map(|values| seen(2, Aborted, values)), [true, false, false, false]);
}

#[test]
fn only_read_committed_may_see_half_of_a_transaction() {
    let writer = ok(2, 3, &[set(1, 5), set(2, 5)]);
    let reader = txn(1, 4, Aborted, &[read(1, 0), read(2, 5)]);
    assert!(!holds(&[writer.clone(), reader.clone()]));
    assert!(holds(&[writer, Transcript { guarantee: Guarantee::EachQuery, ..reader }]));
}

#[test]
fn a_rollback_undoes_writes_but_no_reads() {
    let steps = [plain(Verb::Savepoint), read(1, 0), set(1, 7), plain(Verb::RollBackTo), set(2, 5)];
    assert!(holds(&[ok(1, 4, &steps), ok(5, 6, &[read(1, 0), read(2, 5)])]));
    assert!(!holds(&[ok(1, 4, &steps), ok(5, 6, &[read(1, 7)])]));
    assert!(!holds(&[ok(1, 4, &steps), ok(2, 3, &[read(2, 0), set(1, 6)])]));
}

#[test]
fn a_duplicate_is_reported_if_and_only_if_it_exists() {
    let refusal = || Received::Refusal(DUPLICATE.to_owned());
    let refused = |key| txn(1, 2, Aborted, &[(put(None, row(key, 0)).0, refusal())]);
    assert!(holds(&[refused(1)]));
    assert!(!holds(&[refused(3)]));
    assert!(!holds(&[5, 6].map(|value| ok(1, 2, &[put(None, row(3, value))]))));
}

#[test]
fn foreign_keys_have_their_actions() {
    let moved = |on_update, is_deferred| {
        let mut model = Interpreter::new(&[first(), vec![Rc::default()]].concat());
        model.rules(1).link = Some(ParentLink { parent: 0, on_delete: "", on_update, is_deferred });
        model.store(1, &[(None, Some(with(row(9, 0), R, Some(1))))]);
        model.run(&put(Some(1), row(3, 0)).0, false);
        (
            model.rows(1).find_map(|row| row[R]),
            model.errors == [if on_update == "RESTRICT" { RESTRICTED } else { DANGLING }],
        )
    };
    assert_eq!(moved("CASCADE", false), (Some(3), false));
    assert_eq!(moved("SET NULL", false), (None, false));
    assert_eq!(moved("NO ACTION", false), (Some(1), true));
    assert_eq!(moved("NO ACTION", true), (Some(1), false));
    assert_eq!(moved("RESTRICT", true), (Some(1), true));
}

#[test]
fn an_audit_needs_valid_rows_that_explain_its_queries() {
    let passes = |rows: &[Tuple], value| {
        let all = Sentence::new(Verb::Read, String::new(), |model| {
            model.rows(0).map(Vec::from).collect()
        });
        let found = Received::Rows(rows.iter().map(Vec::from).collect());
        check_audit(&first(), &ok(1, 2, &[plain(Verb::Begin), (all, found), read(7, value)]))
            .is_ok()
    };
    assert!(passes(&[row(7, 1)], 1));
    assert!(!passes(&[row(7, 1)], 2));
    assert!(!passes(&[row(7, 1), row(8, 1), with(row(8, 1), B, Some(1))], 1));
}
