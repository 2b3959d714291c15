//! Computes `min` and `max` of an indexed column from the first or last index entry instead of all rows.

use super::lower::Lowering;
use super::restriction::column_of;
use crate::catalog::descriptor::TableDescriptor;
use crate::plan::{Access, Aggregate, LogicalPlan, PhysicalPlan, ScanSource, SortKey};
use shardforge_value::aggregate::AggregateKind;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// Largest number of index ends to read. With more, one scan of all rows is assumed to be faster.
const ENDS_MAX: usize = 4;

/// Returns a plan for a few rows of `input` that give the aggregates the same results as all rows. Returns
/// `None` unless every aggregate is a `min` or `max` of a column with a suitable index.
pub(super) fn rows(
    lowering: Lowering<'_>,
    input: &LogicalPlan,
    keys: &[Expr],
    aggregates: &[Aggregate],
) -> Option<PhysicalPlan> {
    let table = table_of(input).filter(|_| keys.is_empty())?;
    let mut ends: Vec<(usize, bool)> = Vec::new();
    for Aggregate { kind, args, filter, .. } in aggregates {
        let largest = match kind {
            AggregateKind::Min => false,
            AggregateKind::Max => true,
            _ => return None, // needs all rows
        };
        match args.as_slice() {
            [value] if filter.is_none() => ends.push((column_of(value)?, largest)),
            _ => return None, // not a plain column
        }
    }
    ends.sort_unstable();
    ends.dedup();
    if ENDS_MAX < ends.len() {
        return None;
    }
    let mut inputs: Vec<_> = ends
        .into_iter()
        .map(|(column, largest)| end_of(lowering, input, table, column, largest))
        .collect::<Option<_>>()?;
    match inputs.len() {
        0 => None,
        1 => inputs.pop(),
        _ => Some(PhysicalPlan::Append { inputs }),
    }
}

/// Returns the table if a plan is a scan of one table with conditions that may be checked on some rows only.
fn table_of(plan: &LogicalPlan) -> Option<&TableDescriptor> {
    match plan {
        LogicalPlan::Scan { source: ScanSource::Table(table), row_ids: false, .. } => Some(table),
        LogicalPlan::Filter { input, predicate } if !predicate.is_volatile() => table_of(input),
        _ => None, // not a plain scan
    }
}

/// Returns a plan for the row with the smallest or largest value. Returns `None` if no index leads to it.
fn end_of(
    lowering: Lowering<'_>,
    input: &LogicalPlan,
    table: &TableDescriptor,
    column: usize,
    largest: bool,
) -> Option<PhysicalPlan> {
    let mut needed = vec![false; input.width()];
    *needed.get_mut(column)? = true;
    let value = Expr::Column(column);
    let mut known = input.clone();
    if table.columns.get(column)?.nullable {
        let predicate = Expr::IsNull { expr: Box::new(value.clone()), negated: true };
        known = LogicalPlan::Filter { input: Box::new(known), predicate };
    }
    let keys = vec![SortKey { expr: value, descending: largest, nulls_first: largest }];
    let sorted = LogicalPlan::Sort { input: Box::new(known), keys };
    let one = Expr::Const(Datum::Int8(1), DataType::Int8);
    let plan = lowering.limited(sorted, Some(one), None, needed);
    let PhysicalPlan::Limit { input, .. } = &plan else { return None };
    let PhysicalPlan::Scan(scan) = &**input else { return None };
    let scan = scan.costliest();
    // With another index, each entry that has to be checked by the filter costs a look-up of its row.
    let is_primary =
        !matches!(&scan.access, Access::Range(range) if !scan.table.indexes[range.index].primary);
    (is_primary || scan.filter.is_none()).then_some(plan)
}
