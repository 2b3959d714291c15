//! Finds the conditions that all branches of an OR imply, so that joins and scans can use them.

use std::ops::Range;

use super::conjuncts;
use shardforge_value::expr::Expr;

/// Larger conditions stay as they are, because the search is quadratic.
const PARTS_MAX: usize = 64;

/// Returns the ANDed parts of each branch of an OR. Returns `None` if the condition is no OR or is too large.
fn branches(condition: &Expr) -> Option<Vec<Vec<Expr>>> {
    let Expr::Or(branches) = condition else { return None };
    let split = |branch: &Expr| {
        let mut parts = Vec::new();
        conjuncts::split(branch.clone(), &mut parts);
        (parts.len() <= PARTS_MAX).then_some(parts)
    };
    branches
        .iter()
        .map(split)
        .collect::<Option<Vec<_>>>()
        .filter(|all| (1..=PARTS_MAX).contains(&all.len()))
}

/// Builds an OR from the ANDed parts of its branches. Returns `None` if a branch is empty, because the OR is then always true.
fn disjunction(branches: Vec<Vec<Expr>>) -> Option<Expr> {
    branches.into_iter().map(conjuncts::join).collect::<Option<_>>().map(Expr::Or)
}

/// Rewrites `(a AND b) OR (a AND c)` as the conditions `a` and `b OR c`.
pub(super) fn factored(conditions: Vec<Expr>) -> Vec<Expr> {
    let factor = |condition: Expr| {
        let Some(mut branches) = branches(&condition) else { return vec![condition] };
        let is_in =
            |parts: &[Expr], part: &Expr| parts.iter().any(|other| other.is_identical(part));
        let mut common = branches[0].clone();
        common.retain(|part| {
            conjuncts::is_harmless(part) && branches.iter().all(|branch| is_in(branch, part))
        });
        branches.iter_mut().for_each(|branch| branch.retain(|part| !is_in(&common, part)));
        common.extend(disjunction(branches));
        common
    };
    conditions.into_iter().flat_map(factor).collect()
}

/// Returns a weaker condition that reads only some columns, if each branch of an OR restricts them.
pub(super) fn restriction_of(condition: &Expr, columns: &Range<usize>) -> Option<Expr> {
    let mut branches = branches(condition)?;
    for branch in &mut branches {
        branch.retain(|part| {
            conjuncts::reads_only(part, columns.clone()) && conjuncts::is_harmless(part)
        });
    }
    disjunction(branches)
}
