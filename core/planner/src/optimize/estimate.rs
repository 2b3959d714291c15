//! The cost model: rows and time of physical operators.
//!
//! A unit is about 10 ns. The cost of a column block lies between that of a cached and that of a stored one.

use std::rc::Rc;
use std::sync::Arc;

use super::conjuncts;
use super::selectivity::Selectivity;
use crate::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use crate::catalog::statistics::TableStatistics;
use crate::catalog::statistics::expression_id;
use crate::plan::ScanMethod;
use crate::plan::{ColumnEstimate, Estimate, JoinType, Lookup, PhysicalPlan};
use shardforge_value::expr::{CompareOp, Expr};

/// Costs for each row: in a column block, in a range of an index, and found by its key.
pub(super) const BLOCK_ROW: f64 = 2.0;
pub(super) const RANGE_ROW: f64 = 30.0;
pub(super) const KEYED_ROW: f64 = 400.0;
/// The cost of starting to read a range of an index.
pub(super) const SEEK: f64 = 800.0;
/// The cost of starting workers.
pub(super) const BLOCK_START: f64 = 10_000.0;
/// Costs for each row: added to a hash table, and passed by any other operator.
pub(super) const HASHED_ROW: f64 = 5.0;
pub(super) const PASSED_ROW: f64 = 1.0;
/// The cost of each row that a sort keeps.
pub(super) const SORTED_ROW: f64 = 40.0;
/// The rows of a source without statistics.
pub(super) const UNKNOWN_ROWS: f64 = 1_000.0;
/// The rows of a LIMIT that is no constant, and those of one run of a recursion.
pub(super) const FIRST_ROWS: f64 = 50.0;

/// Returns the cost of one request of a scan, which has found `rows` by their keys or in a range. A unit is about 10 ns.
#[inline]
pub fn read_cost(rows: usize, by_keys: bool) -> f64 {
    SEEK + rows as f64 * if by_keys { KEYED_ROW } else { RANGE_ROW }
}

/// Keeps a number of rows in a range in which products of a few of them are finite.
pub(super) fn bounded_rows(rows: f64) -> f64 {
    rows.clamp(1.0, 1e30)
}

/// Returns the rows and columns of a whole table.
pub(super) fn table_estimate(
    table: &TableDescriptor,
    statistics: Option<&Arc<TableStatistics>>,
) -> Estimate {
    let rows = statistics.map_or(UNKNOWN_ROWS, |known| bounded_rows(known.rows));

    // A unique column has as many distinct values as the table has rows. Others use their statistics.
    let column = |(ordinal, column): (usize, &ColumnDescriptor)| {
        let origin =
            statistics.and_then(|known| Some((Arc::clone(known), known.position(column)?)));
        let is_unique = table.indexes.iter().any(|index| {
            index.unique && index.options.is_plain() && index.ordinals(table).eq([ordinal])
        });
        ColumnEstimate {
            distinct: if is_unique {
                Some(rows)
            } else {
                origin.as_ref().map(|(known, at)| known.columns[*at].distinct.max(1.0))
            },
            table_rows: rows,
            origin,
            expressions: Vec::new(),
        }
    };
    let mut columns = Vec::from_iter(table.columns.iter().enumerate().map(column));

    // Attach the statistics of each indexed expression to the first column that it reads.
    for options in table.indexes.iter().map(|index| &index.options) {
        for (bound, stored) in options
            .bound
            .0
            .get()
            .iter()
            .flat_map(|bound_index| &bound_index.normalized.0)
            .zip(&options.expressions)
        {
            if let Some(known) = statistics
                && let Ok(at) = known.columns.binary_search_by_key(
                    &expression_id(&stored.0, &stored.1),
                    |column_statistics| column_statistics.column,
                )
                && let Some(first) = bound.columns().into_iter().min()
            {
                let expression_estimate = ColumnEstimate {
                    distinct: Some(known.columns[at].distinct.max(1.0)),
                    table_rows: rows,
                    origin: Some((Arc::clone(known), at)),
                    expressions: Vec::new(),
                };
                columns[first].expressions.push(Rc::new((
                    conjuncts::renamed(bound.clone(), &|at| at - first),
                    expression_estimate,
                )));
            }
        }
    }
    Estimate { rows, cost: rows * RANGE_ROW, columns }
}

/// Returns the rows of a join whose condition holds for `share` of all pairs.
pub(super) fn join_rows(kind: JoinType, left: f64, right: f64, share: f64) -> f64 {
    let pairs = left * right * share;
    // The share of left rows with a match, if the number of matches has a Poisson distribution.
    let matched = 1.0 - (-right * share).exp();
    bounded_rows(match kind {
        JoinType::Inner => pairs,
        JoinType::Left => pairs.max(left),
        JoinType::Right => pairs.max(right),
        JoinType::Full => pairs.max(left).max(right),
        JoinType::Semi => left * matched,
        JoinType::Anti => left * (1.0 - matched).max(0.1),
    })
}

/// Returns the cost of looking up one key.
/// `table` estimates the columns of the table. Unless the key is unique, the rows are divided evenly among the distinct keys.
pub(super) fn lookup_cost(lookup: &Lookup, table: &[ColumnEstimate]) -> f64 {
    let index = &lookup.scan.table.indexes[lookup.index];
    let columns = || {
        index
            .columns
            .iter()
            .take(lookup.keys.len())
            .filter_map(|key| table.get(usize::from(key.column)))
    };
    let keys: f64 = columns()
        .map(|column| {
            column
                .origin
                .as_ref()
                .map(|(known, at)| known.columns[*at].distinct)
                .or(column.distinct)
                .unwrap_or(column.table_rows / 10.0)
                .max(1.0)
        })
        .product();
    let each = if index.primary || lookup.scan.method == ScanMethod::IndexOnly {
        RANGE_ROW
    } else {
        KEYED_ROW
    };
    if index.unique && index.columns.len() == lookup.keys.len() {
        return KEYED_ROW + each;
    }
    SEEK + columns().next().map_or(1.0, |column| (column.table_rows / keys).max(1.0)) * each
}

/// Estimates the distinct combinations of `keys`. A key without statistics counts as 200 values, as in PostgreSQL.
pub(super) fn group_count(input: &Estimate, keys: &[Expr]) -> f64 {
    let known = Selectivity { columns: &input.columns, now: 0 };
    keys.iter().map(|key| known.distinct(key).unwrap_or(200.0)).product::<f64>().min(input.rows)
}

fn projected_columns(input: &Estimate, exprs: &[Expr]) -> Vec<ColumnEstimate> {
    exprs
        .iter()
        .map(|expr| {
            Selectivity { columns: &input.columns, now: 0 }
                .column(expr)
                .cloned()
                .unwrap_or_default()
        })
        .collect()
}

/// Estimates a plan.
pub(super) fn estimate(plan: &PhysicalPlan) -> Estimate {
    // Start from the estimate of the first input, and apply the effect of the operator.
    let mut inputs = plan.inputs().into_iter().map(estimate);
    let mut result =
        inputs.next().unwrap_or(Estimate { rows: UNKNOWN_ROWS, ..Estimate::default() });
    result.cost += result.rows * PASSED_ROW;
    match plan {
        PhysicalPlan::Scan(scan) => result = Estimate::clone(&scan.estimate),
        PhysicalPlan::Values { rows, .. } => {
            (result.rows, result.cost) = (rows.len() as f64, rows.len() as f64)
        }
        PhysicalPlan::CteScan { rows, .. } => (result.rows, result.cost) = (*rows, *rows),
        PhysicalPlan::Work { .. } => (result.rows, result.cost) = (FIRST_ROWS, FIRST_ROWS),
        PhysicalPlan::Counted { .. } => result.cost -= result.rows * PASSED_ROW,
        PhysicalPlan::Filter { predicate, .. }
        | PhysicalPlan::ViewScan { filter: Some(predicate), .. } => {
            result.rows *= Selectivity { columns: &result.columns, now: 0 }.of_all([predicate])
        }
        PhysicalPlan::Project { exprs, .. } => result.columns = projected_columns(&result, exprs),
        PhysicalPlan::Expand { calls, .. } if calls.iter().any(|call| call.function.is_some()) => {
            result.rows *= 100.0
        }
        // A correlated subquery is charged for each row, and any other only once.
        PhysicalPlan::Apply { subqueries, .. } => {
            result.cost += subqueries
                .iter()
                .zip(inputs)
                .map(|(subquery, each)| {
                    each.cost * if subquery.outer.is_empty() { 1.0 } else { result.rows }
                })
                .sum::<f64>()
        }
        PhysicalPlan::Aggregate { keys, .. } => {
            result = Estimate {
                rows: group_count(&result, keys),
                cost: result.cost + result.rows * PASSED_ROW,
                columns: projected_columns(&result, keys),
            }
        }
        PhysicalPlan::Distinct { on, .. } => {
            result.rows = group_count(
                &result,
                &on.clone().unwrap_or_else(|| (0..plan.width()).map(Expr::Column).collect()),
            )
        }
        PhysicalPlan::Sort { .. } => result.cost += result.rows * result.rows.log2(),
        PhysicalPlan::TopK { limit, .. }
        | PhysicalPlan::Limit { limit: Some(limit), .. }
        | PhysicalPlan::Lock { limit: Some(limit), .. } => {
            result.rows = result.rows.min(match limit {
                Expr::Const(count, _) => count.as_i64().unwrap_or(i64::MAX) as f64,
                _ => FIRST_ROWS,
            })
        }
        PhysicalPlan::Append { .. } | PhysicalPlan::Recursive { .. } => inputs.for_each(|more| {
            (result.rows, result.cost) = (result.rows + more.rows, result.cost + more.cost)
        }),
        PhysicalPlan::NestedLoop { kind, left, .. } | PhysicalPlan::HashJoin { kind, left, .. } => {
            result.columns.resize(left.width(), ColumnEstimate::default());
            result = join_estimate(plan, *kind, result, inputs.next().unwrap_or_default());
        }
        _ => {} // as many rows as the first input
    }
    Estimate { rows: bounded_rows(result.rows), ..result }
}

/// Estimates a hash join or a nested loop from the estimates of its inputs. With look-ups, the right input costs only these.
fn join_estimate(plan: &PhysicalPlan, kind: JoinType, left: Estimate, right: Estimate) -> Estimate {
    let (conditions, cost): (Vec<Expr>, f64) = match plan {
        PhysicalPlan::HashJoin { left_keys, right_keys, residual, lookup, .. } => {
            let equal = |(a, b): (&Expr, &Expr)| {
                Expr::compare(
                    CompareOp::Eq,
                    a.clone(),
                    conjuncts::renamed(b.clone(), &|at| at + left.columns.len()),
                )
            };
            (
                left_keys.iter().zip(right_keys).map(equal).chain(residual.clone()).collect(),
                lookup.as_ref().map_or(right.cost + right.rows * HASHED_ROW, |lookup| {
                    left.rows * lookup_cost(lookup, &right.columns)
                }),
            )
        }
        PhysicalPlan::NestedLoop { on, .. } => {
            (on.iter().cloned().collect(), right.cost + left.rows * right.rows * PASSED_ROW)
        }
        _ => Default::default(),
    };
    let mut columns = [left.columns, right.columns].concat();
    let rows = join_rows(
        kind,
        left.rows,
        right.rows,
        Selectivity { columns: &columns, now: 0 }.of_all(&conditions),
    );
    columns.truncate(plan.width());
    Estimate { rows, cost: left.cost + cost, columns }
}
