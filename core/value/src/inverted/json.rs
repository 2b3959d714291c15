//! Terms of `jsonb`. A path is the hash of its keys. Arrays are no part of it, as in a lax SQL/JSON path.

use super::query::{Term, TermQuery};
use crate::datum::Datum;
use crate::expr::CompareOp;
use crate::types::json::path::{self, PathExpr, PathStep};
use crate::types::json::{Json, parse};
use shardforge_base::map::stable_hash;

const ROOT: u64 = 0;

fn below(path: u64, key: &str) -> u64 {
    stable_hash(&[&path.to_be_bytes(), key.as_bytes()].concat())
}

fn scalar(path: u64, tag: u8, bytes: &[u8]) -> Term {
    Term::hashed(tag, &[&path.to_be_bytes(), bytes].concat())
}

/// `?` finds a key of the top level and a string there alike.
fn top_key(key: &str) -> Term {
    scalar(ROOT, b's', key.as_bytes())
}

fn scalars(value: &Json<'_>, path: u64) -> Vec<Term> {
    let mut open = vec![(value, path)];
    let mut terms = Vec::new();
    while let Some((value, path)) = open.pop() {
        match value {
            Json::Array(items) => open.extend(items.iter().map(|item| (item, path))),
            Json::Object(members) => {
                open.extend(members.iter().map(|(key, item)| (item, below(path, key))))
            }
            Json::Null => terms.push(scalar(path, b'b', &[])),
            Json::Bool(truth) => terms.push(scalar(path, b'b', &[u8::from(*truth)])),
            Json::String(text) => terms.push(scalar(path, b's', text.as_bytes())),
            // 1.0 equals 1.
            Json::Number(text) => terms.push(scalar(
                path,
                b'n',
                &(text.parse().unwrap_or(0.0f64) + 0.0).to_be_bytes(),
            )),
        }
    }
    terms
}

pub(super) fn terms(text: &str) -> Option<Vec<Term>> {
    let value = parse(text, "jsonb").ok()?;
    let mut terms = scalars(&value, ROOT);
    if let Json::Object(members) = &value {
        terms.extend(members.iter().map(|(key, _)| top_key(key)));
    }
    Some(terms)
}

fn containing(text: &str, path: u64) -> Option<TermQuery> {
    Some(TermQuery::all(scalars(&parse(text, "jsonb").ok()?, path).into_iter().map(TermQuery::of)))
}

pub(super) fn query(operator: &str, value: &Datum) -> Option<TermQuery> {
    let keys = value.listed().iter().filter_map(Datum::as_str).map(top_key).map(TermQuery::of);
    match (operator, value) {
        ("@>", Datum::Json(text)) => containing(text, ROOT),
        ("?" | "?|", _) => Some(TermQuery::any(keys)),
        ("?&", _) => Some(TermQuery::all(keys)),
        ("@?", _) => Some(selected(&path::parse(value.as_str()?).ok()?.root, None).1),
        ("@@", _) => Some(predicate(&path::parse(value.as_str()?).ok()?.root, None)),
        _ => None,
    }
}

/// Returns the path of the values that an expression selects if it is known, and what holds if it selects any.
fn selected(expr: &PathExpr, current: Option<u64>) -> (Option<u64>, TermQuery) {
    let (start, steps) = match expr {
        PathExpr::Root => return (Some(ROOT), TermQuery::EVERYTHING),
        PathExpr::Current => return (current, TermQuery::EVERYTHING),
        PathExpr::Steps(start, steps) => (start, steps),
        _ => return (None, TermQuery::EVERYTHING),
    };
    let (mut path, first) = selected(start, current);
    let mut parts = vec![first];
    for step in steps {
        match step {
            PathStep::Member(key) => path = path.map(|path| below(path, key)),
            PathStep::Filter(test) => parts.push(predicate(test, path)),
            PathStep::AnyElement | PathStep::Elements(_) => {}
            PathStep::AnyMember
            | PathStep::AnyLevel(..)
            | PathStep::Method(_)
            | PathStep::Datetime(_) => path = None,
        }
    }
    (path, TermQuery::all(parts))
}

/// Returns what holds if a predicate is true.
fn predicate(expr: &PathExpr, current: Option<u64>) -> TermQuery {
    match expr {
        PathExpr::And(parts) => TermQuery::all(parts.iter().map(|part| predicate(part, current))),
        PathExpr::Or(parts) => TermQuery::any(parts.iter().map(|part| predicate(part, current))),
        PathExpr::Exists(inner) => selected(inner, current).1,
        PathExpr::Compare(CompareOp::Eq, sides) => {
            let ([inner, PathExpr::Literal(value)] | [PathExpr::Literal(value), inner]) = &**sides
            else {
                return TermQuery::EVERYTHING;
            };
            let (path, exists) = selected(inner, current);
            TermQuery::all(
                path.and_then(|path| containing(value, path)).into_iter().chain([exists]),
            )
        }
        _ => TermQuery::EVERYTHING,
    }
}
