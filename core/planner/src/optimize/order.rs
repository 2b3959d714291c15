//! Sort orders that an index provides. They make a sort unnecessary.
//!
//! A sort passes its order down as a hint ([`Wanted`]), which a scan uses to choose index and direction.
//! Whether the rows arrive in this order is then checked on the finished plan ([`is_given`]). A wrong hint
//! costs time, but the result is always sorted.
//!
//! Keys sort as their values do, with NULL above all (`value::codec`). An index entry also contains the primary
//! key after its own columns, wherever two entries could otherwise be equal.

use crate::catalog::descriptor::{IndexColumn, IndexDescriptor, TableDescriptor};
use crate::plan::{Access, JoinMethod, JoinType, PhysicalPlan, SortKey, TableScan};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

use super::access::over_keys;
use super::conjuncts;
use super::restriction::column_of;

/// A requested order of a plan's rows.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    /// The sort keys, over the plan's columns.
    pub(super) keys: &'a [SortKey],
    /// About how many rows are needed, if not all. An index is then worth a look-up for each of them.
    pub(super) rows: Option<f64>,
    /// Set if the plan is a GROUP BY below projections, and exactly so many of its first groups are needed.
    pub(super) groups: Option<i64>,
    /// How many of `rows` an OFFSET drops.
    pub(super) dropped: f64,
    /// Whether a sort follows in any case, so that the order of a vector index is enough.
    pub(super) is_approximate: bool,
}

/// Converts an order over the columns of a projection into an order over its input. Returns `None` if a key
/// is volatile or large.
pub(super) fn through(keys: &[SortKey], exprs: &[Expr]) -> Option<Vec<SortKey>> {
    let moved = |key: &SortKey| {
        let expr = conjuncts::through_computed(&key.expr, exprs)?;
        Some(SortKey { expr, ..key.clone() })
    };
    keys.iter().map(moved).collect()
}

/// Whether a join returns its rows in the order of its left input.
pub(super) fn keeps_left_order(kind: JoinType) -> bool {
    match kind {
        JoinType::Inner | JoinType::Left | JoinType::Semi | JoinType::Anti => true,
        // Right rows without a match come last.
        JoinType::Right | JoinType::Full => false,
    }
}

/// Whether an order reads only the first `width` columns.
pub(super) fn reads_first(keys: &[SortKey], width: usize) -> bool {
    keys.iter().all(|key| conjuncts::reads_only(&key.expr, 0..width))
}

/// Whether a plan's rows arrive in this order without a sort.
pub(super) fn is_given(plan: &PhysicalPlan, keys: &[SortKey]) -> bool {
    match plan {
        PhysicalPlan::Scan(scan) => is_scanned(scan, keys),
        PhysicalPlan::Project { input, exprs } => {
            through(keys, exprs).is_some_and(|keys| is_given(input, &keys))
        }
        PhysicalPlan::Filter { input, .. }
        | PhysicalPlan::Limit { input, .. }
        | PhysicalPlan::Distinct { input, .. }
        | PhysicalPlan::Renew { input, .. }
        | PhysicalPlan::Counted { input, .. } => is_given(input, keys),
        PhysicalPlan::Apply { input, .. }
        | PhysicalPlan::Expand { input, .. }
        | PhysicalPlan::Window { input, .. } => {
            reads_first(keys, input.width()) && is_given(input, keys)
        }
        PhysicalPlan::HashJoin { method: JoinMethod::HashLeft, .. } => false,
        PhysicalPlan::NestedLoop { kind, left, .. } | PhysicalPlan::HashJoin { kind, left, .. } => {
            keeps_left_order(*kind) && reads_first(keys, left.width()) && is_given(left, keys)
        }
        PhysicalPlan::Sort { keys: sorted, .. } | PhysicalPlan::TopK { keys: sorted, .. } => {
            sorted.starts_with(keys)
        }
        PhysicalPlan::Values { .. }
        | PhysicalPlan::ViewScan { .. }
        | PhysicalPlan::CteScan { .. }
        | PhysicalPlan::Lock { .. }
        | PhysicalPlan::Aggregate { .. }
        | PhysicalPlan::Append { .. }
        | PhysicalPlan::Recursive { .. }
        | PhysicalPlan::Work { .. }
        | PhysicalPlan::Fallback { .. }
        | PhysicalPlan::SetOperation { .. } => false,
    }
}

/// Whether a scan returns the rows in this order.
pub(super) fn is_scanned(scan: &TableScan, keys: &[SortKey]) -> bool {
    match &scan.partitions {
        Some(partitions) => partitions.order.starts_with(keys),
        None => gives(&scan.table, &scan.access, scan.reverse, keys),
    }
}

/// Whether an access to a table returns the rows in this order.
pub(super) fn gives(
    table: &TableDescriptor,
    access: &Access,
    reverse: bool,
    keys: &[SortKey],
) -> bool {
    // The index, how many of its first columns have a fixed value, and whether the next one is not null.
    let (at, fixed, not_null) = match access {
        Access::Points { keys, .. } => return keys.len() <= 1,
        Access::Full | Access::Search { .. } if table.hidden_rowid => return false,
        Access::Full | Access::Search { .. } => (0, 0, false),
        Access::Prefixes { index, prefixes } => match prefixes.as_slice() {
            [one] => (*index, one.len(), false),
            _ => return false, // the prefixes are in no order
        },
        Access::AnyOf { .. } => return false,
        // Only a request for an approximate order gets this access.
        Access::Nearest { distance, .. } => {
            return matches!(keys, [key] if key.expr == **distance);
        }
        Access::Range(range) if range.skips => (range.index, 0, false),
        Access::Range(range) => (
            range.index,
            range.prefix.len(),
            range.low.is_some() || range.high.is_some() || range.not_null,
        ),
    };
    let is_ordered = |index: &&IndexDescriptor| 0 < fixed || !index.options.is_hashed();
    let Some(index) = table.indexes.get(at).filter(is_ordered) else { return false };
    // Equal entries of a secondary index are ordered by the primary key. `known` has the fixed and the already matched columns.
    let behind =
        table.primary().filter(|_| !index.primary && index.options.collation.rules.is_empty());
    let columns = index.columns.iter().chain(behind.iter().flat_map(|key| &key.columns));
    let mut known: Vec<u16> = index.columns.iter().take(fixed).map(|key| key.column).collect();
    let no_null = index.columns.get(fixed).filter(|_| not_null).map(|key| key.column);
    let mut columns = columns.skip(fixed);
    for key in keys {
        if matches!(key.expr, Expr::Const(..) | Expr::Param(_)) {
            continue; // does not affect the order
        }
        let Some(column) = column_of(&over_keys(index, &key.expr)) else { return false };
        if known.iter().any(|known| usize::from(*known) == column) {
            continue;
        }
        let Some(next) = columns.find(|next| !known.contains(&next.column)) else {
            // All columns of the primary key are fixed, so no two rows are equal in the order so far.
            return !table.hidden_rowid && index.options.collation.rules.is_empty();
        };
        if usize::from(next.column) != column
            || !is_in_order(table, index, *next, reverse, no_null == Some(next.column), key)
        {
            return false;
        }
        known.push(next.column);
    }
    true
}

/// Whether the values of a key column arrive in the order that a sort would give them.
/// `reverse` means that the index is read backwards. `no_null` means that the range excludes NULL in this column.
fn is_in_order(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    column: IndexColumn,
    reverse: bool,
    no_null: bool,
    key: &SortKey,
) -> bool {
    let nullable = table
        .columns
        .get(usize::from(column.column))
        .is_none_or(|table_column| table_column.nullable);
    let descending = column.descending != reverse;
    // NULL is larger than all values: it comes last, or first in descending order.
    let nulls_fit = key.nulls_first == descending || no_null || !nullable;
    key.descending == descending
        && nulls_fit
        && sorts_like_key(index.key_type(table, column.column))
}

/// Whether the keys of a type have the order of its values.
pub(super) fn sorts_like_key(ty: &DataType) -> bool {
    match ty {
        DataType::Compound(ty) => ty.sorts_like_parts(),
        DataType::Array(element) => sorts_like_key(element),
        DataType::Row(row) => row.types().all(sorts_like_key),
        _ => is_like_key(ty),
    }
}

/// Whether a comparison of keys may replace a comparison of values. Plans never do that for the json types and `tsquery`.
pub(super) fn is_like_key(ty: &DataType) -> bool {
    match ty {
        DataType::Json | DataType::Jsonb => false,
        DataType::Array(element) => is_like_key(element),
        DataType::Row(row) => row.types().all(is_like_key),
        _ => !ty.has_tsquery(), // guaranteed by `value::codec`
    }
}

impl<'a> Wanted<'a> {
    pub(super) fn new(keys: &'a [SortKey], rows: Option<f64>) -> Self {
        Self { keys, rows, groups: None, dropped: 0.0, is_approximate: false }
    }
}
