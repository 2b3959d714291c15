//! Rewrites subqueries as joins, so that they do not run for each row.
//!
//! IN and EXISTS become semi joins, and NOT EXISTS an anti join. An aggregate becomes a left join with the aggregates
//! of all groups, and so does EXISTS where its value is needed.
//! A correlated subquery stays as it is if its runs together cost less than reading its tables. A join computes
//! the value for all rows, so it replaces a deferred subquery only if that cannot fail.
//!
//! # Source
//!
//! Galindo-Legaria and Joshi, "Orthogonal Optimization of Subqueries and Aggregation" (2001).

use super::conjuncts;
use super::estimate::{FIRST_ROWS, HASHED_ROW, KEYED_ROW, estimate};
use super::lower::{Lowering, fold};
use super::{not_in, order};
use crate::plan::{Aggregate, Estimate, JoinType, LogicalPlan, Subquery, SubqueryKind};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use std::cell::LazyCell;

/// Only so many subqueries of one operator become joins.
const JOINED_MAX: usize = 16;

type Subqueries = Vec<Subquery<LogicalPlan>>;

/// Joins of one kind, and the value of the subquery in a joined row.
struct Unnested {
    kind: JoinType,
    /// The right side of each join, and its conditions.
    joins: Vec<(LogicalPlan, Vec<Expr>)>,
    value: Expr,
}

/// Returns the condition that a value equals the column with this number. With `by_fields`, the fields of a row
/// are compared one by one.
fn equal(value: &Expr, column: usize, by_fields: bool) -> Expr {
    let (Expr::Row { items, .. }, true) = (value, by_fields) else {
        return Expr::compare(CompareOp::Eq, value.clone(), Expr::Column(column));
    };
    let field = |at| Expr::Field { record: Box::new(Expr::Column(column)), at };
    let tests = items.iter().cloned().enumerate();
    Expr::And(tests.map(|(at, item)| Expr::compare(CompareOp::Eq, item, field(at))).collect())
}

/// The parameters through which a subquery reads the outer row, and the width of the left side of the join.
#[derive(Clone, Copy)]
struct Correlation<'a>(&'a [(usize, Expr)], usize);

impl Correlation<'_> {
    fn is_in(self, expr: &Expr) -> bool {
        conjuncts::contains(expr, |part| self.0.iter().any(|(slot, _)| *part == Expr::Param(*slot)))
    }

    /// Rewrites an expression of the subquery for a joined row.
    fn lifted(self, mut expr: Expr) -> Expr {
        let mut open = vec![&mut expr];
        while let Some(part) = open.pop() {
            match part {
                Expr::Column(at) => *at += self.1,
                Expr::Param(own) => {
                    if let Some((_, value)) = self.0.iter().find(|(slot, _)| slot == own) {
                        *part = value.clone();
                    }
                }
                _ => open.extend(part.children_mut()),
            }
        }
        expr
    }

    /// Separates a filter into a plan that does not read the outer row, and the conditions that do.
    fn separate(self, plan: &LogicalPlan) -> Option<(LogicalPlan, Vec<Expr>)> {
        let LogicalPlan::Filter { input, predicate } = plan else { return None };
        let (mut input, mut all) = (input.clone(), Vec::new());
        if predicate.is_volatile()
            || input.has_expr(|expr| self.is_in(expr) || expr.is_volatile())
            || input
                .nodes()
                .any(|node| matches!(node, LogicalPlan::Renew { .. } | LogicalPlan::Lock { .. }))
        {
            return None;
        }
        conjuncts::split(fold(predicate.clone()), &mut all);
        let (outer, inner): (Vec<_>, _) = all.into_iter().partition(|part| self.is_in(part));
        outer.iter().any(|part| self.key(part).is_some()).then(|| {
            (
                match conjuncts::join(inner) {
                    Some(predicate) => LogicalPlan::Filter { input, predicate },
                    None => *input,
                },
                outer,
            )
        })
    }

    /// Returns the inner and the outer operand of an equality.
    fn key(self, condition: &Expr) -> Option<(&Expr, &Expr)> {
        let Expr::Compare { op: CompareOp::Eq, left, right } = condition else { return None };
        [(&**left, &**right), (right, left)].into_iter().find(|(inner, outer)| {
            !self.is_in(inner)
                && !inner.columns().is_empty()
                && conjuncts::is_harmless(inner)
                && outer.columns().is_empty()
        })
    }

    /// Unnests a subquery whose value must be `truth`.
    fn condition(self, subquery: &Subquery<LogicalPlan>, truth: bool) -> Option<Unnested> {
        let (right, on) = match (&subquery.kind, &subquery.plan) {
            (SubqueryKind::Compare { left, op: CompareOp::Eq, all: false, by_fields }, plan)
                if truth
                    && self.0.is_empty()
                    && !left.columns().is_empty()
                    && !left.is_volatile() =>
            {
                (plan.clone(), vec![equal(left, self.1, *by_fields)])
            }
            (SubqueryKind::Exists, plan) => {
                let (right, on) = self.separate(tested_rows(plan)?)?;
                (right, on.into_iter().map(|part| self.lifted(part)).collect())
            }
            _ => return None,
        };
        Some(Unnested {
            kind: if truth { JoinType::Semi } else { JoinType::Anti },
            joins: vec![(right, on)],
            value: Expr::constant(Datum::Bool(truth)),
        })
    }

    fn aggregate(self, subquery: &Subquery<LogicalPlan>) -> Option<Unnested> {
        use shardforge_value::aggregate::AggregateKind as Kind;
        let counted =
            (subquery.kind == SubqueryKind::Exists).then(|| as_count(&subquery.plan)).flatten();
        let scalar = (subquery.kind == SubqueryKind::Scalar).then_some(&subquery.plan);
        let LogicalPlan::Project { input, exprs } = counted.as_ref().or(scalar)? else {
            return None;
        };
        let LogicalPlan::Aggregate { input, keys, aggregates, sets } = &**input else {
            return None;
        };
        let mut aggregates = aggregates.clone();
        if !keys.is_empty()
            || !sets.is_empty()
            || aggregates
                .iter_mut()
                .flat_map(Aggregate::exprs_mut)
                .any(|expr| self.is_in(expr) || !conjuncts::is_harmless(expr))
        {
            return None;
        }
        let (mut input, conditions) = self.separate(input)?;
        if input.has_expr(|expr| !conjuncts::is_harmless(expr)) {
            return None;
        }
        let (mut keys, mut on) = (Vec::new(), Vec::new());
        for condition in &conditions {
            let (inner, outer) = self.key(condition)?;
            let outer = self.lifted(outer.clone());
            if subquery.is_deferred && !conjuncts::is_harmless(&outer) {
                return None;
            }
            on.push(Expr::compare(CompareOp::Eq, outer, Expr::Column(self.1 + keys.len())));
            keys.push(inner.clone());
        }
        // The join has NULL for a group without rows.
        let result = |(at, aggregate): (usize, &Aggregate)| match aggregate.kind {
            Kind::Count | Kind::CountStar => {
                Some(Expr::Coalesce(vec![Expr::Column(at), Expr::constant(Datum::Int8(0))]))
            }
            Kind::SumInt
            | Kind::SumBigint
            | Kind::SumNumeric
            | Kind::SumFloat8
            | Kind::AvgNumeric
            | Kind::AvgFloat
            | Kind::Min
            | Kind::Max => Some(Expr::Column(at)),
            _ => None,
        };
        let mut value = exprs.first()?.clone();
        conjuncts::substitute(
            &mut value,
            &(keys.len()..).zip(&aggregates).map(result).collect::<Option<Vec<_>>>()?,
        );
        let right =
            LogicalPlan::Aggregate { input: Box::new(input), keys, aggregates, sets: Vec::new() };
        let value = self.lifted(value);
        (!subquery.is_deferred || conjuncts::is_harmless(&value)).then(|| Unnested {
            kind: JoinType::Left,
            joins: vec![(right, on)],
            value,
        })
    }

    fn not_in(
        self,
        lowering: Lowering<'_>,
        subquery: &Subquery<LogicalPlan>,
        truth: bool,
    ) -> Option<Unnested> {
        let joins = not_in::anti_joins(lowering, subquery, truth, self.1)?;
        Some(Unnested {
            kind: JoinType::Anti,
            joins: joins.map(|(right, on)| (right, vec![on])).into(),
            value: Expr::constant(Datum::Bool(truth)),
        })
    }
}

/// Returns the part of the subquery of EXISTS that decides whether it has rows.
fn tested_rows(mut plan: &LogicalPlan) -> Option<&LogicalPlan> {
    let is_positive = |limit: &Expr| matches!(fold(limit.clone()), Expr::Const(count, _) if Some(0) < count.as_i64());
    loop {
        plan = match plan {
            LogicalPlan::Project { input, .. } => input,
            LogicalPlan::Limit { input, limit: Some(limit), offset: None, .. } => {
                is_positive(limit).then_some(input)?
            }
            _ => return Some(plan),
        };
    }
}

/// Rewrites the subquery of EXISTS as `SELECT 0 < count(*)`.
fn as_count(plan: &LogicalPlan) -> Option<LogicalPlan> {
    let input = Box::new(LogicalPlan::Aggregate {
        input: Box::new(tested_rows(plan)?.clone()),
        keys: Vec::new(),
        aggregates: vec![Aggregate::count(None)],
        sets: Vec::new(),
    });
    let has_rows = Expr::compare(CompareOp::Lt, Expr::constant(Datum::Int8(0)), Expr::Column(0));
    Some(LogicalPlan::Project { input, exprs: vec![has_rows] })
}

/// Plans a copy. Nested subqueries would make this exponential, so they have no estimate.
fn trial(lowering: Lowering<'_>, plan: &LogicalPlan, conditions: &[Expr]) -> Option<Estimate> {
    let own = conditions
        .iter()
        .filter(|part| conjuncts::reads_only(part, 0..plan.width()))
        .cloned()
        .collect();
    (!plan.nodes().any(|node| matches!(node, LogicalPlan::Apply { .. }))).then(|| {
        estimate(&lowering.wanting(None).lower(plan.clone(), own, vec![true; plan.width()]))
    })
}

/// Returns a plan with the same columns as the input with its subqueries, or the arguments if no rule applies.
/// Removes the conditions that the joins check.
pub(super) fn rewrite(
    lowering: Lowering<'_>,
    (input, mut subqueries): (LogicalPlan, Subqueries),
    conditions: &mut Vec<Expr>,
    needed: &[bool],
) -> Result<LogicalPlan, (LogicalPlan, Subqueries)> {
    let (width, planning) = (input.width(), lowering.planning);
    if JOINED_MAX < subqueries.len()
        || !subqueries
            .iter_mut()
            .flat_map(Subquery::operands)
            .all(|expr| conjuncts::reads_only(expr, 0..width))
    {
        return Err((input, subqueries));
    }

    let runs = LazyCell::new(|| {
        if stops_early(lowering, &input, conditions) {
            FIRST_ROWS
        } else {
            trial(lowering, &input, conditions).map_or(planning.large_rows, |outer| outer.rows)
        }
    });
    let pays = |plan: &LogicalPlan| {
        (planning.is_large(plan) || planning.is_large(&input))
            && 2.0 <= *runs
            && planning.table_rows(plan).sum::<f64>() * HASHED_ROW
                < *runs
                    * trial(lowering, plan, &[])
                        .map_or(10.0 * KEYED_ROW, |each| each.cost + KEYED_ROW)
    };
    let (mut joins, mut joined_width) = (Vec::new(), width);
    for (column, subquery) in (width..).zip(&subqueries) {
        let correlation = Correlation(&subquery.outer, joined_width);
        let truth = required_truth(conditions, column).filter(|_| !needed[column]);
        let join = truth
            .and_then(|truth| correlation.condition(subquery, truth))
            .or_else(|| correlation.not_in(lowering, subquery, truth?))
            .or_else(|| correlation.aggregate(subquery))
            .filter(|_| subquery.outer.is_empty() || pays(&subquery.plan));
        joined_width += join
            .as_ref()
            .filter(|join| join.kind == JoinType::Left)
            .map_or(0, |join| join.joins[0].0.width());
        joins.push(join);
    }
    if joins.iter().all(Option::is_none) {
        return Err((input, subqueries));
    }
    Ok(joined(input, subqueries.into_iter().zip(joins), joined_width, conditions))
}

/// Adds the joins and the remaining subqueries to the input. `joined_width` is the width after all joins.
fn joined(
    input: LogicalPlan,
    subqueries: impl Iterator<Item = (Subquery<LogicalPlan>, Option<Unnested>)>,
    joined_width: usize,
    conditions: &mut Vec<Expr>,
) -> LogicalPlan {
    let width = input.width();
    let (mut input, mut exprs, mut others): (_, Vec<Expr>, _) =
        (Box::new(input), (0..width).map(Expr::Column).collect(), Vec::new());
    for (subquery, join) in subqueries {
        let Some(Unnested { kind, joins, value }) = join else {
            exprs.push(Expr::Column(joined_width + others.len()));
            others.push(subquery);
            continue;
        };
        conditions.retain(|part| kind == JoinType::Left || !part.columns().contains(&exprs.len()));
        for (right, on) in joins {
            let (right, on) = (Box::new(right), conjuncts::join(on));
            input =
                Box::new(LogicalPlan::Join { kind, left: input, right, on, lateral: Vec::new() });
        }
        exprs.push(value);
    }
    if !others.is_empty() {
        input = Box::new(LogicalPlan::Apply { input, subqueries: others });
    }
    LogicalPlan::Project { input, exprs }
}

/// Returns the value that the conditions require of a column, if they do not read it otherwise.
fn required_truth(conditions: &[Expr], column: usize) -> Option<bool> {
    let readers: Vec<_> =
        conditions.iter().filter(|part| part.columns().contains(&column)).collect();
    // The branch around a deferred subquery may have been folded away.
    let is_value = |part: &Expr| match part {
        Expr::Deferred { operands, .. } => operands[0] == Expr::Column(column),
        _ => *part == Expr::Column(column),
    };
    match readers[..] {
        [part] if is_value(part) => Some(true),
        [Expr::Not(part)] if is_value(part) => Some(false),
        _ => None,
    }
}

/// Whether LIMIT ends the input after few rows.
fn stops_early(lowering: Lowering<'_>, input: &LogicalPlan, conditions: &[Expr]) -> bool {
    let width = input.width();
    let Some(wanted) =
        lowering.order.filter(|wanted| wanted.limited && order::reads_first(wanted.keys, width))
    else {
        return false;
    };
    let is_sorted = || {
        !input.nodes().any(|node| matches!(node, LogicalPlan::Apply { .. }))
            && order::is_given(
                &lowering.lower(input.clone(), conditions.to_vec(), vec![true; width]),
                wanted.keys,
            )
    };
    conditions.iter().all(|part| conjuncts::reads_only(part, 0..width))
        && (wanted.keys.is_empty() || is_sorted())
}
