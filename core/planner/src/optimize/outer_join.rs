//! Turns outer joins into inner ones, and removes left joins that cannot change the result.
//!
//! # Source
//!
//! Galindo-Legaria and Rosenthal, "Outerjoin Simplification and Reordering for Query Optimization" (1997).

use super::restriction::column_of;
use super::{conjuncts, equivalence};
use crate::plan::{JoinType, LogicalPlan, ScanSource};
use shardforge_base::budget;
use shardforge_value::expr::Expr;
use shardforge_value::functions;

/// Deeper joins are simplified when they are lowered.
const DEPTH_MAX: usize = 16;

/// Simplifies the joins at the top of a plan whose rows must pass `conditions`.
pub(super) fn simplify(plan: &mut LogicalPlan, conditions: &[Expr], needed: &[bool]) {
    let is_outer = |node: &LogicalPlan| {
        matches!(
            node,
            LogicalPlan::Join { kind: JoinType::Left | JoinType::Right | JoinType::Full, .. }
        )
    };
    if plan.nodes().take(8 * DEPTH_MAX).any(is_outer) {
        let present = conditions.iter().flat_map(not_null_if_true).collect();
        simplify_join(plan, present, conjuncts::marked(conditions, needed.to_vec()), DEPTH_MAX);
    }
}

/// The result needs only the rows in which the columns `present` are not null.
fn simplify_join(
    plan: &mut LogicalPlan,
    mut present: Vec<usize>,
    mut needed: Vec<bool>,
    depth: usize,
) {
    let (LogicalPlan::Join { kind, left, right, on, lateral }, Some(depth)) =
        (&mut *plan, depth.checked_sub(1))
    else {
        return;
    };
    let width = left.width();
    let all = width + right.width();
    needed.resize(all, false);

    // A side needs no rows of nulls if one of its columns must not be null.
    // `a LEFT JOIN b ON c WHERE b.x = 1` becomes `a JOIN b ON c WHERE b.x = 1`.
    *kind = match (
        *kind,
        present.iter().any(|at| *at < width),
        present.iter().any(|at| width <= *at),
    ) {
        (JoinType::Left, _, true) | (JoinType::Right, true, _) | (JoinType::Full, true, true) => {
            JoinType::Inner
        }
        (JoinType::Full, true, false) => JoinType::Left,
        (JoinType::Full, false, true) => JoinType::Right,
        (kind, ..) => kind,
    };

    // Remove a left join whose right side is not read and matches each row at most once.
    // `SELECT a.x FROM a LEFT JOIN b ON b.id = a.y` becomes `SELECT a.x FROM a` if `b.id` is unique.
    if *kind == JoinType::Left
        && 0 < width
        && !needed[width..].contains(&true)
        && on.as_ref().is_some_and(|on| matches_once(right, on, width))
    {
        let mut input = std::mem::replace(left, Box::new(LogicalPlan::one_row()));
        needed.truncate(width);
        simplify_join(&mut input, present, needed, depth);
        // A projection of columns does not divide a graph of joins. No operator reads the added ones.
        *plan = LogicalPlan::Project {
            input,
            exprs: (0..all).map(|at| Expr::Column(at % width)).collect(),
        };
        return;
    }

    // Simplify both inputs, with the columns that the join itself reads or requires to be not null.
    if *kind == JoinType::Inner {
        present.extend(on.iter().flat_map(not_null_if_true));
    }
    on.iter()
        .chain(lateral.iter().map(|(_, value)| value))
        .for_each(|expr| conjuncts::mark(expr, &mut needed));
    simplify_join(
        right,
        present.iter().filter_map(|at| at.checked_sub(width)).collect(),
        needed.split_off(width),
        depth,
    );
    present.retain(|at| *at < width);
    simplify_join(left, present, needed, depth);
}

/// Whether a left row of `width` columns has at most one match, because the condition gives a whole unique key.
fn matches_once(right: &LogicalPlan, on: &Expr, width: usize) -> bool {
    let LogicalPlan::Scan { source: ScanSource::Table(table), .. } = right else { return false };
    let mut parts = Vec::new();
    conjuncts::split(on.clone(), &mut parts);
    let pairs = parts
        .iter()
        .flat_map(equivalence::operands)
        .filter(|(_, value)| conjuncts::reads_only(value, 0..width));
    let given: Vec<usize> =
        pairs.filter_map(|(key, _)| column_of(key)?.checked_sub(width)).collect();
    let mut keys = table.indexes.iter().filter(|index| index.unique && index.options.is_plain());
    !on.is_volatile()
        && keys.any(|index| index.columns.iter().all(|key| given.contains(&key.column.into())))
}

/// Returns columns that are not null in any row for which a condition is true.
fn not_null_if_true(condition: &Expr) -> Vec<usize> {
    budget::step();
    match condition {
        Expr::And(parts) => parts.iter().flat_map(not_null_if_true).collect(),
        Expr::Or(parts) => {
            let common = |mut all: Vec<usize>, next: Vec<usize>| {
                budget::search(all.len() * next.len());
                all.retain(|at| next.contains(at));
                all
            };
            parts.iter().map(not_null_if_true).reduce(common).unwrap_or_default()
        }
        Expr::IsNull { expr, negated: true }
        | Expr::IsBool { expr, value: Some(_), negated: false }
        | Expr::InList { expr, negated: false, .. }
        | Expr::AnyAll { left: expr, all: false, .. } => strict_columns(expr),
        _ => strict_columns(condition),
    }
}

/// Returns columns whose null makes a value null.
fn strict_columns(value: &Expr) -> Vec<usize> {
    match value {
        Expr::Column(at) => return vec![*at],
        Expr::Compare { .. }
        | Expr::Not(_)
        | Expr::Cast { .. }
        | Expr::Like { .. }
        | Expr::Regex { .. } => {}
        Expr::Call { function, .. }
            if functions::by_id(*function).is_some_and(|def| def.strict) => {}
        _ => return Vec::new(),
    }
    value.children().into_iter().flat_map(strict_columns).collect()
}
