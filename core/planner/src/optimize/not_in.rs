//! Rewrites NOT IN with a large subquery as two anti joins, which run on workers and can spill.
//!
//! The first join removes the rows that have an equal value. The second one removes the rows for which the comparison
//! is NULL. Its right side is one row, with the number of the subquery's rows and that of its values.

use super::conjuncts;
use super::lower::Lowering;
use crate::plan::{Aggregate, LogicalPlan, Subquery, SubqueryKind};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};

/// Returns the right sides and the conditions of the anti joins for a subquery whose value must be `truth`. `width` is
/// that of their left side. Returns `None` if the subquery is of another kind, may change when it runs twice, or may
/// fail. The joins run it even if their left side is empty.
pub(super) fn anti_joins(
    lowering: Lowering<'_>,
    subquery: &Subquery<LogicalPlan>,
    truth: bool,
    width: usize,
) -> Option<[(LogicalPlan, Expr); 2]> {
    // Before: `WHERE x NOT IN (SELECT y FROM s)`. After: one anti join on `x = y`, and another with
    // `SELECT count(*), count(y) FROM s` that removes the rows for which the condition is NULL.
    let (SubqueryKind::Compare { left, op, all, by_fields }, plan) =
        (&subquery.kind, &subquery.plan)
    else {
        return None;
    };
    // Each of these operators returns the same rows in every run, in whatever order its input comes.
    let is_repeatable = |node: &LogicalPlan| {
        matches!(
            node,
            LogicalPlan::Scan { .. }
                | LogicalPlan::Filter { .. }
                | LogicalPlan::Project { .. }
                | LogicalPlan::Join { .. }
                | LogicalPlan::Aggregate { .. }
                | LogicalPlan::Distinct { on: None, .. }
        )
    };
    let applies = matches!((op, all, truth), (CompareOp::Eq, false, false) | (CompareOp::Ne, true, true))
        && subquery.outer.is_empty()
        && !left.columns().is_empty()
        && !left.is_volatile()
        && !by_fields // any field of a row may be NULL
        && lowering.planning.is_large(plan)
        && plan.nodes().all(is_repeatable)
        && !plan.clone().has_expr(|expr| !conjuncts::is_harmless(expr));
    if !applies {
        return None;
    }

    // Without an equal value, the result is NULL if the subquery has rows and either side has a NULL.
    let counts = LogicalPlan::Aggregate {
        input: Box::new(plan.clone()),
        keys: Vec::new(),
        aggregates: [None, Some(Expr::Column(0))].map(Aggregate::count).into(),
        sets: Vec::new(),
    };
    let [rows, values] = [width, width + 1].map(Expr::Column);
    let is_null = Expr::IsDistinct {
        left: Box::new(left.clone()),
        right: Box::new(Expr::constant(Datum::Null)),
        negated: true,
    };
    let is_unknown = Expr::And(vec![
        Expr::compare(CompareOp::Lt, Expr::constant(Datum::Int8(0)), rows.clone()),
        Expr::Or(vec![is_null, Expr::compare(CompareOp::Lt, values, rows)]),
    ]);

    // The first join removes the rows that have an equal value.
    let is_equal = Expr::compare(CompareOp::Eq, left.clone(), Expr::Column(width));
    Some([(plan.clone(), is_equal), (counts, is_unknown)])
}
