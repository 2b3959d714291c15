//! Runs a subquery before the scan that its value restricts, as in `id > (SELECT …)` and `UPDATE … WHERE id IN (SELECT …)`.
//!
//! The value becomes a parameter. The subquery then also runs if no row would have needed it, as it does in PostgreSQL for
//! the condition of an index.

use super::estimate::{KEYED_ROW, SEEK};
use super::lower::Lowering;
use super::restriction::column_of;
use super::{conjuncts, decorrelate, scan};
use crate::plan::{
    Access, LogicalPlan, PhysicalPlan, ScanSource, Subquery, SubqueryKind, TableScan,
};
use shardforge_base::budget;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;

/// Only the first subqueries of an operator are considered.
const HOISTED_MAX: usize = 8;

/// Whether a column of a plan is a key of an index.
pub(super) fn is_indexed(plan: &LogicalPlan, column: usize) -> bool {
    budget::step();
    match plan {
        LogicalPlan::Scan { source: ScanSource::Table(table), .. } => table
            .indexes
            .iter()
            .flat_map(|index| &index.columns)
            .any(|key| usize::from(key.column) == column),
        LogicalPlan::Filter { input, .. } => is_indexed(input, column),
        LogicalPlan::Project { input, exprs } => {
            exprs.get(column).and_then(column_of).is_some_and(|at| is_indexed(input, at))
        }
        LogicalPlan::Join { left, right, .. } => column
            .checked_sub(left.width())
            .map_or_else(|| is_indexed(left, column), |at| is_indexed(right, at)),
        _ => false,
    }
}

/// Whether a subquery has the same value for all rows: it only passes on parameters of an enclosing query.
pub(super) fn is_row_independent(subquery: &Subquery<LogicalPlan>) -> bool {
    subquery.outer.iter().all(|(slot, value)| *value == Expr::Param(*slot))
}

fn has_one_row(plan: &PhysicalPlan) -> bool {
    match plan {
        PhysicalPlan::Scan(scan) => {
            matches!(&scan.access, Access::Points { keys, .. } if keys.len() == 1)
        }
        PhysicalPlan::Project { input, .. } => has_one_row(input),
        _ => false,
    }
}

/// Replaces the scalar subqueries that are compared with a key of `input` by parameters.
pub(super) fn hoist_values(
    lowering: Lowering<'_>,
    input: &LogicalPlan,
    subqueries: &mut [Subquery<LogicalPlan>],
    conditions: &mut [Expr],
) {
    let width = input.width();
    for (column, subquery) in (width..).zip(subqueries).take(HOISTED_MAX) {
        // The subquery must not depend on the row, and its value must be compared with an indexed column.
        let is_bound = |part: &Expr| {
            let Expr::Compare { left, right, .. } = part else { return false };
            [(left, right), (right, left)].into_iter().any(|(key, value)| {
                let chooses = |part: &Expr| {
                    matches!(
                        part,
                        Expr::Case { .. } | Expr::Coalesce(_) | Expr::And(_) | Expr::Or(_)
                    )
                };
                column_of(key).is_some_and(|at| at < width && is_indexed(input, at))
                    && value.columns() == [column]
                    && !(subquery.is_deferred && conjuncts::contains(value, chooses))
            })
        };
        if subquery.kind != SubqueryKind::Scalar
            || !is_row_independent(subquery)
            || !conditions.iter().any(|part| conjuncts::contains(part, is_bound))
        {
            continue;
        }
        // A branch of OR may be there to avoid an error.
        let is_safe = match conditions.iter().any(is_bound) {
            true => !subquery.plan.has_expr(Expr::is_volatile),
            false => {
                !subquery.plan.has_expr(|expr| !conjuncts::is_harmless(expr))
                    && subquery.plan.is_repeatable()
                    && lowering
                        .wanting(None)
                        .trial(&subquery.plan, Vec::new(), vec![true])
                        .is_some_and(|plan| has_one_row(&plan))
            }
        };
        // Give the subquery a parameter slot, and read that in the conditions.
        if is_safe {
            let slot = lowering.new_slot(subquery.ty.clone());
            (subquery.slot, subquery.is_deferred) = (Some(slot), false);
            let mut open: Vec<_> = conditions.iter_mut().collect();
            while let Some(part) = open.pop() {
                if decorrelate::is_value(part, column) {
                    *part = Expr::Param(slot);
                } else {
                    open.extend(part.children_mut());
                }
            }
        }
    }
}

/// Returns a scan for UPDATE or DELETE that reads only the keys which a subquery of IN or EXISTS returns, if that costs less
/// than `plain`. The conditions `below` read only the table. The subquery stays in those `above`.
pub(super) fn scan_by_subquery(
    lowering: Lowering<'_>,
    plain: &TableScan,
    subqueries: &mut [Subquery<LogicalPlan>],
    [below, above]: [&[Expr]; 2],
) -> Option<TableScan> {
    let width = plain.table.columns.len();
    (width..).zip(subqueries).take(HOISTED_MAX).find_map(|(column, subquery)| {
        // The subquery must be true for every changed row, and have the form `key IN (SELECT …)`.
        decorrelate::required_truth(above, column)
            .filter(|truth| *truth && !matches!(plain.costliest().access, Access::Points { .. }))?;
        let mut membership = if subquery.outer.is_empty() {
            subquery.clone()
        } else {
            decorrelate::as_membership(subquery)?
        };
        let key = match &membership.kind {
            SubqueryKind::Compare {
                left: Expr::Row { items, .. },
                op: CompareOp::Eq,
                all: false,
                by_fields: true,
            } => items.first()?,
            SubqueryKind::Compare { left, op: CompareOp::Eq, all: false, by_fields: false } => left,
            _ => return None,
        };
        let ty = plain
            .table
            .columns
            .get(column_of(key)?)
            .map(|key_column| &key_column.ty)
            .filter(|ty| ty.element().is_none() && !matches!(ty, DataType::Row(_)))?;
        // Plan a scan with `key = ANY ($slot)`, where the slot holds the values of the subquery.
        let slot = lowering.new_slot(DataType::array_of(ty.clone()));
        let listed = Expr::AnyAll {
            op: CompareOp::Eq,
            left: Box::new(key.clone()),
            array: Box::new(Expr::Param(slot)),
            all: false,
        };
        let keyed = scan::scan(
            plain.table.clone(),
            [below, &[listed]].concat(),
            vec![true; width + 1],
            lowering,
        );
        let keys = decorrelate::expected(lowering, &membership.plan, &[]).unwrap_or_default();
        let all = &plain.estimate;
        // EXISTS would run for each row, and IN runs once in both cases.
        let pays = match subquery.outer.is_empty() {
            true => plain.costliest().access == Access::Full || keys.rows * KEYED_ROW < all.cost,
            false => keys.cost + keys.rows * KEYED_ROW < all.cost + all.rows * SEEK,
        };
        // Use that scan only if it is cheaper and reads an index by these values.
        if !pays
            || !matches!(&keyed.costliest().access, Access::AnyOf { array, .. } if *array == Expr::Param(slot))
        {
            return None;
        }
        (membership.slot, membership.is_deferred) = (Some(slot), false);
        *subquery = membership;
        Some(keyed)
    })
}
