//! Estimates the share of rows that pass conditions.
//!
//! Conditions count as independent, except for two bounds of a column and several equalities between two tables.
//!
//! # Source
//!
//! PostgreSQL 15, "Row Estimation Examples".

use crate::catalog::statistics::ColumnStatistics;
use crate::plan::ColumnEstimate;
use shardforge_base::budget;
use shardforge_value::datum::{Datum, date_to_timestamp};
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::expr::{EvalContext, eval, like_matches};
use shardforge_value::types::datetime::Zone;
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Shares without statistics: of an equality or a range with two ends, and of other conditions.
const NARROW: f64 = 0.005;
const WIDE: f64 = 1.0 / 3.0;
/// Longer lists are estimated from their first values.
const LIST_MAX: usize = 32;

/// Estimates conditions on some columns.
#[derive(Clone, Copy)]
pub(super) struct Selectivity<'a> {
    pub(super) columns: &'a [ColumnEstimate],
    pub(super) now: i64,
}

/// Returns a number for interpolation between two bounds.
fn magnitude(value: &Datum) -> Option<f64> {
    match value {
        Datum::Float4(value) => Some((*value).into()),
        Datum::Float8(value) => Some(*value),
        Datum::Numeric(value) => Some(value.to_f64()),
        Datum::Date(days) => Some(date_to_timestamp(*days) as f64),
        Datum::Time(micros) | Datum::Timestamp(micros) | Datum::Timestamptz(micros) => {
            Some(*micros as f64)
        }
        _ => value.as_i64().map(|value| value as f64),
    }
}

/// Returns the share of the common values that pass a test, plus `rest` of the other values.
fn weighted(column: &ColumnStatistics, test: impl Fn(&Datum) -> bool, rest: f64) -> f64 {
    let others =
        1.0 - column.null_share - column.common.iter().map(|(_, share)| share).sum::<f64>();
    column.common.iter().filter(|(value, _)| test(value)).map(|(_, share)| share).sum::<f64>()
        + others.max(0.0) * rest
}

/// Returns the share of a histogram that is below a value.
fn share_below(bounds: &[Datum], value: &Datum) -> f64 {
    match bounds.partition_point(|bound| bound < value) {
        _ if bounds.is_empty() => 0.5,
        0 => 0.0,
        at if at == bounds.len() => 1.0,
        at => {
            let within = || {
                Some(
                    (magnitude(value)? - magnitude(&bounds[at - 1])?)
                        / (magnitude(&bounds[at])? - magnitude(&bounds[at - 1])?),
                )
            };
            (at as f64 - 1.0 + within().filter(|part| part.is_finite()).unwrap_or(0.5))
                / (bounds.len() - 1) as f64
        }
    }
}

impl<'a> Selectivity<'a> {
    /// Returns the estimate of a column or of an indexed expression. A cast within one category of types is ignored.
    pub(super) fn column(self, whole: &Expr) -> Option<&'a ColumnEstimate> {
        match whole {
            Expr::Cast { expr, from, to, .. } if from.category() == to.category() => {
                self.indexed(whole).or_else(|| self.column(expr))
            }
            Expr::Column(at) => self.columns.get(*at),
            Expr::Const(..) | Expr::Param(_) => None,
            _ => self.indexed(whole),
        }
    }

    /// Returns the estimate of an expression that an index contains.
    fn indexed(self, expr: &Expr) -> Option<&'a ColumnEstimate> {
        let first = expr.columns().into_iter().min()?;
        let known =
            &self.columns.get(first).filter(|column| !column.expressions.is_empty())?.expressions;
        let wanted = super::conjuncts::renamed(expr.normalized(), &|at| at - first);
        known
            .iter()
            .find(|indexed_expr| indexed_expr.0 == wanted)
            .map(|indexed_expr| &indexed_expr.1)
    }

    fn statistics(self, expr: &Expr) -> Option<&'a ColumnStatistics> {
        self.column(expr)?.origin.as_ref().map(|(table, at)| &table.columns[*at])
    }

    pub(super) fn distinct(self, expr: &Expr) -> Option<f64> {
        self.column(expr)?.distinct
    }

    /// Returns the share of the most common value of a column.
    pub(super) fn of_commonest(self, column: usize) -> f64 {
        self.statistics(&Expr::Column(column)).map_or(1.0, |known| {
            known.common.first().map_or(known.distinct.max(1.0).recip(), |(_, share)| *share)
        })
    }

    /// Returns the value of an expression that needs no row, no parameter and no session.
    pub(super) fn constant(self, expr: &Expr) -> Option<Datum> {
        eval(
            expr,
            &[],
            &EvalContext {
                transaction_time: self.now,
                statement_time: self.now,
                clock_time: self.now,
                ..EvalContext::new(&Zone::default())
            },
        )
        .ok()
    }

    /// Returns the share of rows that pass all conditions.
    pub(super) fn of_all<'e>(self, conditions: impl IntoIterator<Item = &'e Expr>) -> f64 {
        let mut share = 1.0;
        let mut ranges = BTreeMap::new();
        let mut joins = BTreeMap::new();

        // Multiply the shares of independent conditions. Collect the bounds of each column and the join keys separately.
        for condition in conditions {
            let condition_share = self.of(condition);
            let Expr::Compare { op, left, right } = condition else {
                share *= condition_share;
                continue;
            };
            match (
                op,
                self.column(left).and_then(|estimate| {
                    Some((left.columns().pop()?, estimate.origin.as_ref().map(|(_, at)| *at)))
                }),
                self.column(left).zip(self.column(right)),
            ) {
                // Several columns of a foreign key have no more combinations than the smaller table has rows.
                (CompareOp::Eq, _, Some((a, b))) => {
                    let few = a.table_rows.min(b.table_rows);
                    let many = a.table_rows.max(b.table_rows);
                    let known: &mut f64 = joins.entry((few as u64, many as u64)).or_insert(1.0);
                    *known =
                        (*known * condition_share).max(1.0 / few).min(condition_share).min(*known);
                }
                (
                    CompareOp::Lt | CompareOp::Le | CompareOp::Gt | CompareOp::Ge,
                    Some(column),
                    _,
                ) if right.columns().is_empty() => {
                    let (_, ends) = ranges.entry(column).or_insert((&**left, [None; 2]));
                    ends[usize::from(op.holds(Ordering::Less))] = Some(condition_share);
                }
                _ => share *= condition_share,
            }
        }

        // The two bounds of a column are not independent: each removes different rows.
        let range =
            |(column, ends): (&Expr, [Option<f64>; 2])| match (ends, self.statistics(column)) {
                ([Some(a), Some(b)], Some(known)) if a != WIDE && b != WIDE => (a + b - 1.0
                    + known.null_share)
                    .max(1.0 / known.distinct.max(1.0))
                    .min(a.min(b)),
                ([Some(_), Some(_)], _) => NARROW,
                ([a, b], _) => a.or(b).unwrap_or(1.0),
            };
        share * ranges.into_values().map(range).chain(joins.into_values()).product::<f64>()
    }

    fn of(self, condition: &Expr) -> f64 {
        let unless = |negated: &bool, share: f64| if *negated { 1.0 - share } else { share };
        budget::step();

        // Use the statistics where they apply, and fixed shares otherwise.
        let share = match condition {
            Expr::And(parts) => self.of_all(parts),
            Expr::Or(parts) => {
                1.0 - parts.iter().take(LIST_MAX).map(|part| 1.0 - self.of(part)).product::<f64>()
            }
            Expr::Not(part) => 1.0 - self.of(part),
            Expr::Const(value, _) => f64::from(value.as_bool() == Some(true)),
            Expr::IsBool { expr, value: Some(truth), negated } => {
                unless(&(truth == negated), self.of(expr))
            }
            // It is the same for all rows, and the plan matters only if it is true.
            _ if condition.columns().is_empty() => 1.0,
            Expr::Compare { op, left, right } if left.columns().is_empty() => {
                self.compared(op.flipped(), right, left)
            }
            Expr::Compare { op, left, right } => self.compared(*op, left, right),
            Expr::InList { expr, list, negated } => unless(
                negated,
                list.iter().take(LIST_MAX).map(|item| self.equal(expr, item)).sum::<f64>()
                    * (list.len() as f64 / LIST_MAX as f64).max(1.0),
            ),
            Expr::AnyAll { op: CompareOp::Eq, left, array, all: false } => {
                let count = match self.constant(array) {
                    Some(Datum::Array(array)) => array.items.len() as f64,
                    _ => 10.0,
                };
                count * self.distinct(left).map_or(NARROW, f64::recip)
            }
            Expr::IsNull { expr, negated } => {
                unless(negated, self.statistics(expr).map_or(NARROW, |column| column.null_share))
            }
            Expr::Like { expr, pattern, negated, .. } => {
                unless(negated, self.like(expr, pattern).unwrap_or(10.0 * NARROW))
            }
            Expr::Column(_) => self
                .statistics(condition)
                .map_or(0.5, |column| weighted(column, |value| value.as_bool() == Some(true), 0.5)),
            Expr::Call { .. }
                if matches!(
                    condition.operator(),
                    Some(
                        "@>" | "<@"
                            | "&&"
                            | "?"
                            | "?|"
                            | "?&"
                            | "@@"
                            | "@?"
                            | "%"
                            | "<%"
                            | "%>"
                            | "^@"
                    )
                ) =>
            {
                NARROW
            }
            _ => WIDE,
        };
        share.clamp(0.0, 1.0)
    }

    /// Returns the share of rows with `left = right`. A constant is looked up among the common values.
    /// Otherwise the share is one over the larger number of distinct values, or else over the rows of the smaller table.
    fn equal(self, left: &Expr, right: &Expr) -> f64 {
        if let Some(column) = self.statistics(left)
            && let Some(value) = self.constant(right)
        {
            let listed = column.common.iter().find(|(common, _)| *common == value);
            return listed.map_or_else(
                || {
                    weighted(
                        column,
                        |_| false,
                        1.0 / (column.distinct - column.common.len() as f64).max(1.0),
                    )
                },
                |(_, share)| *share,
            );
        }
        let smaller_table = || {
            Some(self.column(left)?.table_rows.min(self.column(right)?.table_rows))
                .filter(|rows| 1.0 <= *rows)
        };
        self.distinct(left)
            .into_iter()
            .chain(self.distinct(right))
            .reduce(f64::max)
            .or_else(smaller_table)
            .map_or(NARROW, f64::recip)
    }

    fn compared(self, op: CompareOp, left: &Expr, right: &Expr) -> f64 {
        match op {
            CompareOp::Eq => self.equal(left, right),
            CompareOp::Ne => 1.0 - self.equal(left, right),
            _ => {
                let Some((column, value)) =
                    self.statistics(left).and_then(|column| Some((column, self.constant(right)?)))
                else {
                    return WIDE;
                };
                let below = share_below(&column.bounds, &value);
                weighted(
                    column,
                    |common| op.holds(common.compare(&value)),
                    if op.holds(Ordering::Less) { below } else { 1.0 - below },
                )
            }
        }
    }

    /// Returns the share of rows that match a LIKE pattern. The bounds of the histogram serve as a sample.
    /// Returns `None` without statistics, or if the pattern is not a short constant.
    fn like(self, expr: &Expr, pattern: &Expr) -> Option<f64> {
        let column = self.statistics(expr)?;
        let pattern = self.constant(pattern)?;
        let pattern = pattern.as_str().filter(|text| text.len() <= 256)?;
        // The texts with a start of some length are rarely more than one group of the histogram can show.
        let rare = 0.5f64.powi(
            pattern.chars().filter(|character| !matches!(character, '%' | '_')).count().clamp(1, 10)
                as i32,
        );
        let test = |value: &Datum| {
            value
                .as_str()
                .is_some_and(|text| like_matches(text, pattern, Some('\\')).unwrap_or(false))
        };
        Some(weighted(
            column,
            test,
            (column.bounds.iter().filter(|bound| test(bound)).count() as f64 + rare)
                / (column.bounds.len() + 1) as f64,
        ))
    }
}
