//! Tests of evaluation: three-valued logic, conditional expressions, constant folding, patterns and limits.

use proptest::prelude::*;

use super::*;
use crate::datum::Datum;
use crate::functions;
use crate::types::DataType;
use crate::types::datetime::Zone;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{limit, work};

fn int(value: i32) -> Expr {
    Expr::constant(Datum::Int4(value))
}

fn boolean(value: Option<bool>) -> Expr {
    Expr::Const(value.map_or(Datum::Null, Datum::Bool), DataType::Bool)
}

fn run(expr: &Expr) -> Datum {
    let zone = Zone::utc();
    eval(expr, &[Datum::Int4(5), Datum::Null], &EvalContext::new(&zone)).unwrap()
}

fn operator(name: &str, left: Expr, right: Expr) -> Expr {
    let int4 = DataType::Int4.oid();
    let found =
        functions::operators(name).iter().find(|op| op.function.args == [int4, int4]).unwrap();
    let def = found.function;
    Expr::call(def, vec![left, right], DataType::from_oid(def.returns, -1).unwrap())
}

#[test]
fn and_and_or_follow_the_truth_tables() {
    let values = [Some(true), Some(false), None];
    for a in values {
        for b in values {
            let and = match (a, b) {
                (Some(false), _) | (_, Some(false)) => Some(false),
                (Some(true), Some(true)) => Some(true),
                _ => None,
            };
            let or = match (a, b) {
                (Some(true), _) | (_, Some(true)) => Some(true),
                (Some(false), Some(false)) => Some(false),
                _ => None,
            };
            let parts = || vec![boolean(a), boolean(b)];
            let datum = |value: Option<bool>| value.map_or(Datum::Null, Datum::Bool);
            assert_eq!(run(&Expr::And(parts())), datum(and));
            assert_eq!(run(&Expr::Or(parts())), datum(or));
        }
    }
}

#[test]
fn parts_after_a_false_one_are_not_evaluated() {
    let fails = operator("=", operator("/", int(1), int(0)), int(1));
    assert_eq!(run(&Expr::And(vec![boolean(Some(false)), fails.clone()])), Datum::Bool(false));
    let zone = Zone::utc();
    let error = eval(&fails, &[], &EvalContext::new(&zone)).unwrap_err();
    assert_eq!(error.state, sqlstate::DIVISION_BY_ZERO);
}

#[test]
fn strict_functions_of_null_are_null() {
    assert_eq!(run(&operator("+", Expr::Column(0), Expr::Column(1))), Datum::Null);
    assert_eq!(run(&operator("+", Expr::Column(0), int(2))), Datum::Int4(7));
    assert_eq!(run(&operator("<", Expr::Column(0), int(2))), Datum::Bool(false));
}

#[test]
fn in_lists_with_nulls_are_unknown_unless_found() {
    let list = |needle: i32, negated| Expr::InList {
        expr: Box::new(int(needle)),
        list: vec![int(1), Expr::Column(1)],
        negated,
    };
    assert_eq!(run(&list(1, false)), Datum::Bool(true));
    assert_eq!(run(&list(2, false)), Datum::Null);
    assert_eq!(run(&list(1, true)), Datum::Bool(false));
    assert_eq!(run(&list(2, true)), Datum::Null);
}

#[test]
fn any_and_all_look_at_every_element() {
    let array = Datum::array(DataType::Int4, vec![Datum::Int4(1), Datum::Int4(5)]);
    let quantified = |op, all| Expr::AnyAll {
        op,
        left: Box::new(Expr::Column(0)),
        array: Box::new(Expr::constant(array.clone())),
        all,
    };
    assert_eq!(run(&quantified(CompareOp::Eq, false)), Datum::Bool(true));
    assert_eq!(run(&quantified(CompareOp::Eq, true)), Datum::Bool(false));
    assert_eq!(run(&quantified(CompareOp::Ge, true)), Datum::Bool(true));
}

#[test]
fn case_takes_the_first_true_branch() {
    let case = Expr::Case {
        operand: Some(Box::new(Expr::Column(0))),
        branches: vec![(Expr::Column(1), int(1)), (int(5), int(2))],
        otherwise: Some(Box::new(int(3))),
    };
    assert_eq!(run(&case), Datum::Int4(2));
    let coalesce = Expr::Coalesce(vec![Expr::Column(1), Expr::Column(0)]);
    assert_eq!(run(&coalesce), Datum::Int4(5));
    assert_eq!(run(&Expr::NullIf(Box::new(int(5)), Box::new(Expr::Column(0)))), Datum::Null);
    let least = Expr::MinMax { greatest: false, args: vec![int(9), Expr::Column(1), int(4)] };
    assert_eq!(run(&least), Datum::Int4(4));
}

#[test]
fn distinct_from_treats_nulls_as_equal() {
    let distinct = |left, right| Expr::IsDistinct {
        left: Box::new(left),
        right: Box::new(right),
        negated: false,
    };
    assert_eq!(run(&distinct(Expr::Column(1), Expr::Column(1))), Datum::Bool(false));
    assert_eq!(run(&distinct(Expr::Column(0), Expr::Column(1))), Datum::Bool(true));
}

#[test]
fn depth_is_bounded() {
    let mut expr = int(1);
    for _ in 0..50_000 {
        expr = operator("+", expr, int(1));
    }
    let evaluate = || {
        let zone = Zone::utc();
        shardforge_base::stack::measured(|| eval(&expr, &[], &EvalContext::new(&zone))).unwrap_err()
    };
    // The size of a frame depends on the build. No build has 50,000 of them in this stack.
    let error = std::thread::scope(|scope| {
        let small = std::thread::Builder::new().stack_size(1 << 20);
        small.spawn_scoped(scope, evaluate).unwrap().join().unwrap()
    });
    assert_eq!(error.state, sqlstate::STATEMENT_TOO_COMPLEX);
}

#[test]
fn folding_keeps_what_depends_on_the_row_or_fails() {
    let zone = Zone::utc();
    let context = EvalContext::new(&zone);
    let sum = operator("+", int(1), int(2));
    assert_eq!(const_fold(sum.clone(), &context), int(3));
    let mixed = operator("+", Expr::Column(0), sum);
    assert_eq!(const_fold(mixed, &context), operator("+", Expr::Column(0), int(3)));
    let fails = operator("/", int(1), int(0));
    assert_eq!(const_fold(fails.clone(), &context), fails);
    let and = Expr::And(vec![boolean(Some(true)), Expr::Column(0)]);
    assert_eq!(const_fold(and, &context), Expr::Column(0));
}

proptest! {
    /// LIKE has the same result as a simple recursive definition.
    #[test]
    fn like_agrees_with_its_definition(text in "[ab]{0,8}", pattern in "[ab%_]{0,6}") {
        fn matches(text: &[u8], pattern: &[u8]) -> bool {
            match pattern.split_first() {
                None => text.is_empty(),
                Some((b'%', rest)) => (0..=text.len()).any(|at| matches(&text[at..], rest)),
                Some((b'_', rest)) => !text.is_empty() && matches(&text[1..], rest),
                Some((c, rest)) => text.first() == Some(c) && matches(&text[1..], rest),
            }
        }
        let expected = matches(text.as_bytes(), pattern.as_bytes());
        prop_assert_eq!(like_matches(&text, &pattern, Some('\\')).unwrap(), expected);
    }
}

#[test]
fn casts_agree_with_postgres() {
    use crate::codec::text::tests::{check_cases, named_type, shown};
    let zone = Zone::parse("America/New_York").unwrap();
    let context = EvalContext::new(&zone);
    check_cases(include_str!("cases.tsv"), |fields| {
        let from = named_type(fields[0]);
        let to = named_type(fields[1]);
        let input = cast(&Datum::text(fields[2]), &DataType::Unknown, &from, true, &context);
        let result = input.and_then(|datum| cast(&datum, &from, &to, true, &context));
        (3, shown(result, &to, &zone))
    });
}

fn matches(pattern: &str, text: &str) -> Result<bool, SqlError> {
    with_regex(pattern, false, |search| search.is_match(text))
}

/// Returns random letters a and b.
fn letters(len: usize) -> String {
    let mut rng = shardforge_base::rng::Rng::new(7);
    (0..len).map(|_| if rng.next_u64().is_multiple_of(2) { 'a' } else { 'b' }).collect()
}

/// The automaton for this expression has 2^300 states. It stops early, and the call fails if the text is
/// long.
#[test]
fn expressions_with_too_many_states_are_limited() {
    let pattern = "a[ab]{300}c";
    assert_eq!(matches(pattern, &letters(2_000)), Ok(false));
    assert_eq!(
        matches(pattern, &(letters(2_000) + "c")).unwrap(),
        letters(2_000).as_bytes()[1_699] == b'a'
    );
    let before = work::total();
    let error = matches(pattern, &letters(1_000_000)).unwrap_err();
    assert_eq!(error.state, sqlstate::STATEMENT_TOO_COMPLEX);
    assert!(work::total() - before < limit::CALL_UNITS_MAX);
}

#[test]
fn like_with_many_wildcards_is_limited() {
    let pattern = format!("%{}b%", "a_".repeat(5_000));
    let error = like_matches(&"a".repeat(1_000_000), &pattern, Some('\\')).unwrap_err();
    assert_eq!(error.state, sqlstate::STATEMENT_TOO_COMPLEX);
    assert_eq!(like_matches(&"a".repeat(2_000), &pattern, Some('\\')), Ok(false));
    let parts = format!("%{}b%", "a%".repeat(5_000));
    assert_eq!(like_matches(&"a".repeat(1_000_000), &parts, Some('\\')), Ok(false));
}

/// Each argument is smaller than a row may be, but all of them together are not.
#[test]
fn arguments_of_one_expression_share_a_memory_limit() {
    let call = |name: &str, args: Vec<Expr>, ty| {
        let def = functions::candidates(name)[0];
        Expr::Call { function: functions::FunctionId(def.oid), args, ty }
    };
    let long = || {
        let x = Expr::constant(Datum::text("x"));
        call("repeat", vec![x, int(8_000_000)], DataType::Text)
    };
    let count = |args| call("num_nulls", args, DataType::Int4);
    assert_eq!(run(&count(vec![long(), long()])), Datum::Int4(0));
    let zone = Zone::utc();
    let many = (0..100).map(|_| long()).collect();
    let error = eval(&count(many), &[], &EvalContext::new(&zone)).unwrap_err();
    assert_eq!(error.state, sqlstate::OUT_OF_MEMORY);
    // The limit also applies to arrays and nested calls.
    let array = Expr::Array { element: DataType::Text, items: (0..100).map(|_| long()).collect() };
    let error = eval(&array, &[], &EvalContext::new(&zone)).unwrap_err();
    assert_eq!(error.state, sqlstate::PROGRAM_LIMIT_EXCEEDED);
    let nested = (0..100).fold(int(1), |inner, _| count(vec![long(), inner]));
    let error = eval(&nested, &[], &EvalContext::new(&zone)).unwrap_err();
    assert_eq!(error.state, sqlstate::OUT_OF_MEMORY);
}

#[test]
fn long_lists_are_charged_by_their_length() {
    let list = (0..8_000).map(int).collect();
    let expr = Expr::InList { expr: Box::new(int(-1)), list, negated: false };
    let before = work::total();
    assert_eq!(run(&expr), Datum::Bool(false));
    assert!(1_000 <= work::total() - before);
}
