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
use super::estimate::{HASHED_ROW, KEYED_ROW, SEEK, estimate};
use super::lower::{Lowering, fold};
use super::restriction::column_of;
use super::selectivity::Selectivity;
use super::{equivalence, initial, not_in, order};
use crate::plan::{Aggregate, Estimate, JoinType, LogicalPlan, ScanSource, Subquery, SubqueryKind};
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
    /// Whether an expression of the subquery reads the outer row.
    fn is_in(self, expr: &Expr) -> bool {
        conjuncts::contains(expr, |part| self.0.iter().any(|(slot, _)| *part == Expr::Param(*slot)))
    }

    /// Rewrites an expression of the subquery for a joined row.
    fn lifted(self, mut expr: Expr) -> Expr {
        let mut open = vec![&mut expr];
        while let Some(part) = open.pop() {
            match part {
                Expr::Column(at) => *at += self.1,
                Expr::Param(parameter_slot) => {
                    if let Some((_, value)) = self.0.iter().find(|(slot, _)| slot == parameter_slot)
                    {
                        *part = value.clone();
                    }
                }
                _ => open.extend(part.children_mut()),
            }
        }
        expr
    }

    /// Separates a filter into a plan that does not read the outer row, and the conditions that do.
    /// Returns `None` unless one of these is an equality that can be a join key, and the plan may run once for all outer rows.
    fn separate(self, plan: &LogicalPlan) -> Option<(LogicalPlan, Vec<Expr>)> {
        let LogicalPlan::Filter { input, predicate } = plan else { return None };
        let mut input = input.clone();
        let mut all = Vec::new();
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
    /// IN and EXISTS give a semi join, and NOT EXISTS an anti join. Returns `None` for other forms.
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
            (
                SubqueryKind::Compare { left, op: CompareOp::Eq, all: false, by_fields: false },
                LogicalPlan::Project { input, exprs },
            ) if truth
                && !self.0.is_empty()
                && [left, &exprs[0]]
                    .into_iter()
                    .all(|operand| conjuncts::is_harmless(operand) && !operand.is_volatile()) =>
            {
                let (right, on) = self.separate(input)?;
                let member =
                    Expr::compare(CompareOp::Eq, left.clone(), self.lifted(exprs[0].clone()));
                (right, on.into_iter().map(|part| self.lifted(part)).chain([member]).collect())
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

    /// Unnests a scalar aggregate or EXISTS as a left join with its groups. All correlated conditions must be equalities.
    fn aggregate(self, subquery: &Subquery<LogicalPlan>) -> Option<Unnested> {
        use shardforge_value::aggregate::AggregateKind as Kind;

        // `(SELECT sum(b) FROM u WHERE u.k = t.k)` becomes
        // `t LEFT JOIN (SELECT k, sum(b) FROM u GROUP BY k) u ON u.k = t.k`. EXISTS can be a count.
        let counted =
            (subquery.kind == SubqueryKind::Exists).then(|| as_count(&subquery.plan)).flatten();
        let scalar = (subquery.kind == SubqueryKind::Scalar).then_some(&subquery.plan);
        let LogicalPlan::Project { input, exprs } = counted.as_ref().or(scalar)? else {
            return None;
        };
        let LogicalPlan::Aggregate { input, keys, aggregates, sets } = &**input else {
            return None;
        };

        // The aggregates must not read the outer row, and must be safe to compute for all groups.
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

        // Each correlated condition becomes a grouping key and a join condition.
        let mut keys = Vec::new();
        let mut on = Vec::new();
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

    /// Unnests NOT IN as two anti joins. `truth` is the value that the conditions require of the subquery.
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

/// Estimates the rows of a plan that pass those conditions which read only its columns.
pub(super) fn expected(
    lowering: Lowering<'_>,
    plan: &LogicalPlan,
    conditions: &[Expr],
) -> Option<Estimate> {
    let width = plan.width();
    let plan_conditions =
        conditions.iter().filter(|part| conjuncts::reads_only(part, 0..width)).cloned().collect();
    lowering
        .wanting(None)
        .trial(plan, plan_conditions, vec![true; width])
        .map(|plan| estimate(&plan))
}

/// Estimates the distinct values of a column that pass the conditions on it.
fn distinct_values(rows: &Estimate, column: usize, conditions: &[Expr]) -> Option<f64> {
    let known = Selectivity { columns: &rows.columns, now: 0 };
    let column_conditions =
        conditions.iter().filter(|part| conjuncts::reads_only(part, column..column + 1));
    Some((rows.columns.get(column)?.distinct? * known.of_all(column_conditions)).max(1.0))
}

/// Rewrites EXISTS with one equality to the outer row as IN. It may then be null where it was false.
pub(super) fn as_membership(subquery: &Subquery<LogicalPlan>) -> Option<Subquery<LogicalPlan>> {
    let correlation = Correlation(&subquery.outer, 0);
    let (input, conditions) = correlation
        .separate(tested_rows(&subquery.plan).filter(|_| subquery.kind == SubqueryKind::Exists)?)?;
    let [only] = &conditions[..] else { return None };
    let (inner, outer) = correlation.key(only)?;
    let kind = SubqueryKind::Compare {
        left: correlation.lifted(outer.clone()),
        op: CompareOp::Eq,
        all: false,
        by_fields: false,
    };
    let plan = LogicalPlan::Project { input: Box::new(input), exprs: vec![inner.clone()] };
    Some(Subquery { kind, plan, outer: Vec::new(), ty: subquery.ty.clone(), ..*subquery })
}

/// Rewrites a semi join as an inner join with the distinct keys of its right side, which can then be looked up in `input`.
/// `width` is that of the left side.
fn with_distinct_keys(semi: &Unnested, input: &LogicalPlan, width: usize) -> Option<Unnested> {
    let (JoinType::Semi, [(right, conditions)]) = (semi.kind, &semi.joins[..]) else { return None };
    let mut parts = Vec::new();
    let mut keys = Vec::new();
    let mut on = Vec::new();
    let mut is_indexed = false;
    conjuncts::split(Expr::And(conditions.clone()), &mut parts);
    for part in &parts {
        let (outer, inner) = equivalence::operands(part).find(|(outer, inner)| {
            conjuncts::reads_only(outer, 0..width)
                && conjuncts::reads_only(inner, width..usize::MAX)
        })?;
        is_indexed |= column_of(outer).is_some_and(|column| initial::is_indexed(input, column));
        on.push(Expr::compare(CompareOp::Eq, outer.clone(), Expr::Column(width + keys.len())));
        keys.push(conjuncts::renamed(inner.clone(), &|at| at - width));
    }
    let input = is_indexed.then(|| Box::new(right.clone()))?;
    let right = LogicalPlan::Aggregate { input, keys, aggregates: Vec::new(), sets: Vec::new() };
    Some(Unnested { kind: JoinType::Inner, joins: vec![(right, on)], value: semi.value.clone() })
}

/// Returns a plan with the same columns as the input with its subqueries, or the arguments if no rule applies.
/// Removes the conditions that the joins check.
pub(super) fn rewrite(
    lowering: Lowering<'_>,
    input: LogicalPlan,
    mut subqueries: Subqueries,
    conditions: &mut Vec<Expr>,
    needed: &[bool],
) -> Result<LogicalPlan, (LogicalPlan, Subqueries)> {
    let width = input.width();
    let planning = lowering.planning;
    if JOINED_MAX < subqueries.len()
        || subqueries.iter().any(|subquery| subquery.slot.is_some())
        || !subqueries
            .iter_mut()
            .flat_map(Subquery::operands)
            .all(|expr| conjuncts::reads_only(expr, 0..width))
    {
        return Err((input, subqueries));
    }

    // Estimate the outer rows, and how often a subquery would run, only if a rule needs that.
    let outer = LazyCell::new(|| expected(lowering, &input, conditions));
    let runs = LazyCell::new(|| {
        first_rows(lowering, &input, conditions)
            .or_else(|| Some(outer.as_ref()?.rows))
            .unwrap_or(planning.large_rows)
    });
    let has_few_keys = |join: &Unnested| {
        let keys = expected(lowering, &join.joins[0].0, &[]);
        keys.zip(outer.as_ref()).is_some_and(|(keys, outer)| {
            keys.cost + keys.rows * KEYED_ROW < outer.cost + outer.rows * HASHED_ROW
        })
    };
    // A subquery runs once for equal values of the outer row.
    let runs_of = |subquery: &Subquery<LogicalPlan>| {
        let known = outer.as_ref().filter(|_| !planning.disabled.memoize);
        let values =
            |(_, value): &(usize, Expr)| distinct_values(known?, column_of(value)?, conditions);
        subquery
            .outer
            .iter()
            .map(values)
            .product::<Option<f64>>()
            .map_or(*runs, |count| runs.min(count))
    };
    let pays = |subquery @ Subquery { plan, .. }: &Subquery<LogicalPlan>| {
        (planning.is_large(plan) || planning.is_large(&input) || reads_whole_catalog(plan))
            && 2.0 <= *runs
            && planning.table_rows(plan).sum::<f64>() * HASHED_ROW
                < runs_of(subquery)
                    * expected(lowering, plan, &[])
                        .map_or(10.0 * KEYED_ROW, |each| each.cost + SEEK)
    };

    // Choose a join for each subquery: with its distinct keys, as a semi or anti join, or with its groups.
    let mut joins = Vec::new();
    let mut joined_width = width;
    for (column, subquery) in (width..).zip(&subqueries) {
        let correlation = Correlation(&subquery.outer, joined_width);
        let truth = required_truth(conditions, column).filter(|_| !needed[column]);
        let semi = truth.and_then(|truth| correlation.condition(subquery, truth));
        let inner = semi
            .as_ref()
            .filter(|_| planning.is_large(&input))
            .and_then(|semi| with_distinct_keys(semi, &input, joined_width));
        let join = inner.filter(has_few_keys).or_else(|| {
            semi.or_else(|| correlation.not_in(lowering, subquery, truth?))
                .or_else(|| correlation.aggregate(subquery))
                .filter(|_| subquery.outer.is_empty() || pays(subquery))
        });
        joined_width += join
            .as_ref()
            .filter(|join| matches!(join.kind, JoinType::Left | JoinType::Inner))
            .map_or(0, |join| join.joins[0].0.width());
        joins.push(join);
    }
    if joins.iter().all(Option::is_none) {
        return Err((input, subqueries));
    }
    Ok(joined(input, subqueries.into_iter().zip(joins), joined_width, conditions))
}

/// Whether each run of a plan visits all objects of the database. `pg_depend` has no keys.
fn reads_whole_catalog(plan: &LogicalPlan) -> bool {
    plan.nodes().any(|node| match node {
        LogicalPlan::Scan { source: ScanSource::View { name, .. }, .. } => name == "pg_depend",
        _ => false, // reads no system view
    })
}

/// Adds the joins and the remaining subqueries to the input. `joined_width` is the width after all joins.
fn joined(
    input: LogicalPlan,
    subqueries: impl Iterator<Item = (Subquery<LogicalPlan>, Option<Unnested>)>,
    joined_width: usize,
    conditions: &mut Vec<Expr>,
) -> LogicalPlan {
    let width = input.width();
    let mut input = Box::new(input);
    let mut exprs: Vec<Expr> = (0..width).map(Expr::Column).collect();
    let mut others = Vec::new();
    for (subquery, join) in subqueries {
        let Some(Unnested { kind, joins, value }) = join else {
            exprs.push(Expr::Column(joined_width + others.len()));
            others.push(subquery);
            continue;
        };
        // A semi, anti or inner join already checks the condition on this subquery, whose column is `exprs.len()`.
        conditions.retain(|part| kind == JoinType::Left || !part.columns().contains(&exprs.len()));
        for (right, on) in joins {
            let right = Box::new(right);
            let on = conjuncts::join(on);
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
pub(super) fn required_truth(conditions: &[Expr], column: usize) -> Option<bool> {
    let readers: Vec<_> =
        conditions.iter().filter(|part| part.columns().contains(&column)).collect();

    match readers[..] {
        [part] if is_value(part, column) => Some(true),
        [Expr::Not(part)] if is_value(part, column) => Some(false),
        _ => None,
    }
}

/// Whether an expression is the value of the subquery with this column. The branch around a deferred one may be gone.
pub(super) fn is_value(part: &Expr, column: usize) -> bool {
    match part {
        Expr::Deferred { operands, .. } => operands[0] == Expr::Column(column),
        _ => *part == Expr::Column(column),
    }
}

/// Returns the number of rows after which LIMIT ends the input, if it does.
fn first_rows(lowering: Lowering<'_>, input: &LogicalPlan, conditions: &[Expr]) -> Option<f64> {
    let width = input.width();
    let wanted = lowering.order.filter(|wanted| order::reads_first(wanted.keys, width))?;
    let is_sorted = || {
        lowering
            .trial(input, conditions.to_vec(), vec![true; width])
            .is_some_and(|plan| order::is_given(&plan, wanted.keys))
    };
    wanted.rows.filter(|_| {
        conditions.iter().all(|part| conjuncts::reads_only(part, 0..width))
            && (wanted.keys.is_empty() || is_sorted())
    })
}
