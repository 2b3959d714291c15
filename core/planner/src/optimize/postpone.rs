//! Moves the select list of a subquery or a view above the joins that read it.
//!
//! A value such as `setting::int` can fail for a row that a join removes. PostgreSQL merges a simple subquery into
//! its query, and so computes the value only for joined rows. Applications rely on that.

use super::conjuncts;
use crate::plan::{JoinType, LogicalPlan, Subquery};
use shardforge_value::expr::Expr;
use shardforge_value::functions;

/// Deeper operators are treated when they are lowered.
const DEPTH_MAX: usize = 16;

/// Removes the values that may fail from the inputs of a join, unless a condition reads them. The operator for
/// subqueries counts as a join. Returns the former columns of the join as expressions over its new ones, or `None` if it is unchanged.
pub(super) fn postponed(join: &mut LogicalPlan, conditions: &[Expr]) -> Option<Vec<Expr>> {
    if !join.nodes().take(8 * DEPTH_MAX).any(has_late_values) {
        return None;
    }
    let tested = conjuncts::marked(conditions, vec![false; join.width()]);
    remove_values(join, tested, false, DEPTH_MAX)
}

/// Whether a plan is a projection with values that belong above a join.
pub(super) fn has_late_values(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Project { input, exprs } if is_simple(input) && exprs.iter().any(is_late))
}

/// As [`postponed`], for any operator. The columns in `kept` stay. `is_optional` is whether an outer join can put
/// nulls in the place of its row.
fn remove_values(
    plan: &mut LogicalPlan,
    mut kept: Vec<bool>,
    is_optional: bool,
    depth: usize,
) -> Option<Vec<Expr>> {
    let depth = depth.checked_sub(1)?;
    match plan {
        LogicalPlan::Project { input, exprs } if is_simple(input) => {
            from_projection(input, exprs, &kept, is_optional, depth)
        }
        LogicalPlan::Filter { input, predicate } => {
            conjuncts::mark(predicate, &mut kept);
            let former = remove_values(input, kept, is_optional, depth)?;
            conjuncts::substitute(predicate, &former);
            Some(former)
        }
        LogicalPlan::Apply { input, subqueries } => {
            kept.truncate(input.width());
            subqueries
                .iter_mut()
                .flat_map(Subquery::operands)
                .for_each(|expr| conjuncts::mark(expr, &mut kept));
            let mut former = remove_values(input, kept, is_optional, depth)?;
            let first = input.width();
            former.extend((first..first + subqueries.len()).map(Expr::Column));
            subqueries
                .iter_mut()
                .flat_map(Subquery::operands)
                .for_each(|expr| conjuncts::substitute(expr, &former));
            Some(former)
        }
        LogicalPlan::Join { kind, left, right, on, lateral } => {
            // Change the inputs. The right one stays if the join omits it, or if its values can read the left row.
            let widths = [left.width(), right.width()];
            kept.resize(widths[0] + widths[1], false);
            on.iter()
                .chain(lateral.iter().map(|(_, value)| value))
                .for_each(|expr| conjuncts::mark(expr, &mut kept));
            let has_right = !matches!(kind, JoinType::Semi | JoinType::Anti);
            let right_kept = kept.split_off(widths[0]);
            let is_optional_in = |outer| is_optional || *kind == outer || *kind == JoinType::Full;
            let of_left = remove_values(left, kept, is_optional_in(JoinType::Right), depth);
            let of_right = (has_right && lateral.is_empty())
                .then(|| remove_values(right, right_kept, is_optional_in(JoinType::Left), depth))
                .flatten();
            of_left.as_ref().or(of_right.as_ref())?;

            // The columns of the right input follow the new ones of the left input.
            let unchanged = |width| (0..width).map(Expr::Column).collect();
            let mut former: Vec<Expr> = of_left.unwrap_or_else(|| unchanged(widths[0]));
            let first = left.width();
            let of_right = of_right.unwrap_or_else(|| unchanged(widths[1]));
            former.extend(
                of_right.into_iter().map(|expr| conjuncts::renamed(expr, &|at| first + at)),
            );
            on.iter_mut()
                .chain(lateral.iter_mut().map(|(_, value)| value))
                .for_each(|expr| conjuncts::substitute(expr, &former));
            former.truncate(if has_right { former.len() } else { widths[0] });
            Some(former)
        }
        _ => None, // PostgreSQL also computes the values below other operators
    }
}

/// As [`remove_values`], for the parts of a projection. The columns that a removed value reads are appended.
fn from_projection(
    input: &mut LogicalPlan,
    exprs: &mut Vec<Expr>,
    kept: &[bool],
    is_optional: bool,
    depth: usize,
) -> Option<Vec<Expr>> {
    // Take the values of the input that the projection only passes on.
    let mut read = vec![false; input.width()];
    for (expr, is_kept) in exprs.iter().zip(kept) {
        if *is_kept || !matches!(expr, Expr::Column(_)) {
            conjuncts::mark(expr, &mut read);
        }
    }
    if let Some(former) = remove_values(input, read, is_optional, depth) {
        exprs.iter_mut().for_each(|expr| conjuncts::substitute(expr, &former));
    }

    // The first column that a value reads takes its place.
    let mut former = Vec::from_iter((0..exprs.len()).map(Expr::Column));
    let mut has_changed = false;
    for at in 0..former.len() {
        if kept[at] || !is_late(&exprs[at]) || is_optional && !is_strict(&exprs[at]) {
            continue;
        }
        let mut columns = Vec::from_iter(exprs[at].columns());
        columns.sort_unstable();
        columns.dedup();
        let value = std::mem::replace(&mut exprs[at], Expr::Column(columns[0]));
        let end = exprs.len();
        exprs.extend(columns[1..].iter().copied().map(Expr::Column));
        former[at] = conjuncts::renamed(value, &|column| match columns
            .partition_point(|other| *other < column)
        {
            0 => at,
            place => end + place - 1,
        });
        has_changed = true;
    }
    has_changed.then_some(former)
}

/// Whether the rows of a plan are those of FROM and WHERE.
fn is_simple(mut plan: &LogicalPlan) -> bool {
    while let LogicalPlan::Filter { input, .. } | LogicalPlan::Apply { input, .. } = plan {
        plan = input;
    }
    !matches!(
        plan,
        LogicalPlan::Aggregate { .. }
            | LogicalPlan::Window { .. }
            | LogicalPlan::Sort { .. }
            | LogicalPlan::Limit { .. }
            | LogicalPlan::Distinct { .. }
    )
}

/// Whether a value may fail for some rows, and is the same wherever it is computed.
fn is_late(expr: &Expr) -> bool {
    !matches!(expr, Expr::Column(_))
        && !expr.is_volatile()
        && !conjuncts::is_harmless(expr)
        && !conjuncts::contains(expr, |part| matches!(part, Expr::Deferred { .. }))
}

/// Whether each part of an expression is null if one of its operands is.
fn is_strict(expr: &Expr) -> bool {
    !conjuncts::contains(expr, |part| match part {
        Expr::Column(_)
        | Expr::Const(..)
        | Expr::Param(_)
        | Expr::Cast { .. }
        | Expr::Compare { .. } => false,
        Expr::Call { function, .. } => {
            function.is_routine() || !functions::by_id(*function).is_some_and(|def| def.strict)
        }
        _ => true, // may have a value for a null
    })
}
