//! Chooses join methods: a hash join if there is an equality, otherwise a nested loop.
//!
//! For small tables, a hash join whose right side has an index on the join keys starts with index
//! look-ups, and reads the whole right side only after many left rows. An inner join swaps its sides if
//! conditions restrict the right side to few rows and the left side can be looked up.

use std::rc::Rc;

use super::access::{IndexConditions, fixed, over_keys};
use super::lower::{Lowering, fold};
use super::restriction::column_of;
use super::scan::covers;
use super::{conjuncts, order};
use crate::catalog::descriptor::{IndexColumn, IndexDescriptor};
use crate::plan::{
    Access, JoinMethod, JoinType, LogicalPlan, Lookup, PhysicalPlan, ScanMethod, ScanSource,
    TableScan,
};
use shardforge_value::expr::{CompareOp, Expr};

/// Up to this number, constant rows count as few.
const FEW_ROWS: usize = 100;
/// Without statistics, a join reads its whole right side after so many look-ups.
const LOOKUPS_MAX: usize = 1_024;

/// A join input after lowering.
pub(super) struct Side {
    pub(super) plan: PhysicalPlan,
    /// The same rows as a full scan with a filter, if the input is a table.
    pub(super) table: Option<TableScan>,
}

/// Returns the full scan for [`Side::table`], with its conditions and the columns that are read. Returns
/// `None` if the plan is no table.
pub(super) fn table_of(
    plan: &LogicalPlan,
    conjuncts: &[Expr],
    needed: &[bool],
) -> Option<TableScan> {
    if let LogicalPlan::Filter { input, predicate } = plan {
        let mut needed = needed.to_vec();
        conjuncts::mark(predicate, &mut needed); // The inner condition may be a policy, so it comes first.
        return table_of(input, &[&[fold(predicate.clone())], conjuncts].concat(), &needed);
    }
    let LogicalPlan::Scan { source: ScanSource::Table(table), alias, row_ids } = plan else {
        return None;
    };
    let all = TableScan::full(
        Rc::clone(table),
        needed.iter().take(table.columns.len()).copied().collect(),
    );
    Some(TableScan {
        filter: conjuncts::join(conjuncts.to_vec()),
        row_ids: *row_ids,
        alias: alias.clone(),
        ..all
    })
}

/// Joins two inputs on the conditions `on`. `ordered` means that the left rows are sorted and only the first
/// of them are needed.
/// `lateral` has the parameters of the right side, each with its value over the left row. They force a nested loop.
pub(super) fn join(
    lowering: Lowering<'_>,
    kind: JoinType,
    [left, right]: [Side; 2],
    on: Vec<Expr>,
    lateral: Vec<(usize, Expr)>,
    ordered: bool,
) -> PhysicalPlan {
    let left_width = left.plan.width();
    let right_width = right.plan.width();

    // The equalities between both sides become the keys. Without a key, use a nested loop.
    let mut left_keys = Vec::new();
    let mut right_keys = Vec::new();
    let mut residual = Vec::new();
    for conjunct in on {
        match equality(&conjunct, left_width, right_width).filter(|_| lateral.is_empty()) {
            Some((l, r)) => {
                left_keys.push(l);
                right_keys.push(r);
            }
            None => residual.push(conjunct),
        }
    }
    let residual = conjuncts::join(residual);
    if left_keys.is_empty() {
        let left = Rc::new(left.plan);
        let right = Rc::new(right.plan);
        return PhysicalPlan::NestedLoop {
            kind,
            left,
            right,
            on: residual,
            lateral,
            memoizes: false,
        };
    }

    // If only the right side is short, swap the sides and look up its rows in an index of the left one.
    // A projection restores the order of the columns.
    let swaps = kind == JoinType::Inner
        && !is_short(&left.plan)
        && is_short(&right.plan)
        && (!ordered || is_one_row(&right.plan));
    if swaps && let Some(lookup) = lookup(lowering, left.table.as_ref(), &left_keys, true) {
        let swapped = |column: usize| match column.checked_sub(left_width) {
            Some(column) => column,
            None => column + right_width,
        };
        let join = PhysicalPlan::HashJoin {
            kind,
            left: Rc::new(right.plan),
            right: Rc::new(left.plan),
            left_keys: right_keys,
            right_keys: left_keys,
            residual: residual.map(|residual| conjuncts::renamed(residual, &swapped)),
            lookup: Some(Box::new(lookup)),
            method: JoinMethod::HashRight,
        };
        let exprs = (0..left_width + right_width).map(|at| Expr::Column(swapped(at))).collect();
        return PhysicalPlan::Project { input: Rc::new(join), exprs };
    }
    // If the right side has few rows, a hash table of all of them is cheaper than look-ups.
    let hashed = is_one_row(&right.plan) || (is_short(&right.plan) && !is_short(&left.plan));
    let lookup = match kind {
        JoinType::Inner | JoinType::Left | JoinType::Semi | JoinType::Anti if !hashed => {
            lookup(lowering, right.table.as_ref(), &right_keys, false).map(Box::new)
        }
        // To find right rows without a match, all of them have to be read.
        _ => None,
    };
    let left = Rc::new(left.plan);
    let right = Rc::new(right.plan);
    PhysicalPlan::HashJoin {
        kind,
        left,
        right,
        left_keys,
        right_keys,
        residual,
        lookup,
        method: JoinMethod::HashRight,
    }
}

/// Returns the index whose first columns are join keys or have a fixed value. A unique index with all columns is preferred,
/// then the one with the most. Returns `None` if there is none.
/// `keys` are over the columns of `table`. In the keys of the result, column `n` stands for the value of join key `n`.
/// With `always`, the join keeps using the index however many left rows arrive.
pub(super) fn lookup(
    lowering: Lowering<'_>,
    table: Option<&TableScan>,
    keys: &[Expr],
    always: bool,
) -> Option<Lookup> {
    let scan = table?;
    let mut conditions = Vec::new();
    scan.filter.iter().for_each(|filter| conjuncts::split(filter.clone(), &mut conditions));
    let hides_rows = (lowering.planning.hides_rows)(&scan.table);

    // For each index, find the longest prefix of columns that have a value. It must include a join key.
    let through = |(at, index): (usize, &IndexDescriptor)| {
        let columns: Vec<_> = keys
            .iter()
            .map(|key| if hides_rows { column_of(key) } else { column_of(&over_keys(index, key)) })
            .collect();
        let place = |key: &IndexColumn| {
            columns
                .iter()
                .position(|column| *column == Some(key.column.into()))
                .filter(|_| order::is_like_key(index.key_type(&scan.table, key.column)))
        };
        let first = index.columns.iter().position(|key| place(key).is_some()).filter(|_| {
            index.options.has_entries() && (!hides_rows || index.options.collation.rules.is_empty())
        })?;
        let all =
            IndexConditions::new(&scan.table, at, &conditions, lowering)?.restrictions(lowering);
        let value =
            |key| place(key).map(Expr::Column).or_else(|| fixed(&all, key.column)?.1.cloned());
        let values: Vec<Expr> = index.columns.iter().map_while(value).collect();
        (first < values.len()).then_some((
            index.unique && values.len() == index.columns.len(),
            at,
            values,
        ))
    };
    let (_, index, keys) = scan
        .table
        .indexes
        .iter()
        .enumerate()
        .rev()
        .filter_map(through)
        .max_by_key(|(whole, _, values)| (*whole, values.len()))?;

    // Read only the index if it has all needed columns.
    let descriptor = &scan.table.indexes[index];
    let is_covered = !scan.row_ids
        && !descriptor.primary
        && scan.table.routing().is_none()
        && covers(&scan.table, descriptor, scan.needed.clone());
    let scan = TableScan {
        method: if is_covered { ScanMethod::IndexOnly } else { ScanMethod::Rows },
        ..scan.clone()
    };
    Some(Lookup { scan, index, keys, always, rows_max: LOOKUPS_MAX })
}

/// Whether a plan probably returns few rows, because of an equality or a limit.
fn is_short(plan: &PhysicalPlan) -> bool {
    match plan {
        PhysicalPlan::Scan(scan) => match &scan.costliest().access {
            Access::Points { .. } | Access::Prefixes { .. } | Access::AnyOf { .. } => true,
            Access::Range(range) => range.nulls == 0 && !range.prefix.is_empty(),
            Access::Nearest { .. } => true,
            Access::Full | Access::Search { .. } => false,
        },
        PhysicalPlan::Filter { input, .. }
        | PhysicalPlan::Project { input, .. }
        | PhysicalPlan::Apply { input, .. }
        | PhysicalPlan::Sort { input, .. }
        | PhysicalPlan::Lock { input, .. }
        | PhysicalPlan::Window { input, .. }
        | PhysicalPlan::Renew { input, .. }
        | PhysicalPlan::Counted { input, .. }
        | PhysicalPlan::Distinct { input, .. } => is_short(input),
        PhysicalPlan::TopK { .. } | PhysicalPlan::Limit { limit: Some(_), .. } => true,
        PhysicalPlan::Limit { input, .. } => is_short(input),
        PhysicalPlan::Aggregate { input, keys, .. } => keys.is_empty() || is_short(input),
        PhysicalPlan::Values { rows, .. } => rows.len() <= FEW_ROWS,
        PhysicalPlan::HashJoin { left, lookup, .. } => lookup.is_some() && is_short(left),
        PhysicalPlan::ViewScan { .. }
        | PhysicalPlan::Expand { .. }
        | PhysicalPlan::CteScan { .. }
        | PhysicalPlan::NestedLoop { .. }
        | PhysicalPlan::Append { .. }
        | PhysicalPlan::Recursive { .. }
        | PhysicalPlan::Work { .. }
        | PhysicalPlan::Fallback { .. }
        | PhysicalPlan::SetOperation { .. } => false,
    }
}

/// Whether a plan reads one row by its complete key.
fn is_one_row(plan: &PhysicalPlan) -> bool {
    match plan {
        PhysicalPlan::Scan(scan) => {
            matches!(&scan.access, Access::Points { keys, .. } if keys.len() == 1)
        }
        PhysicalPlan::Filter { input, .. } | PhysicalPlan::Project { input, .. } => {
            is_one_row(input)
        }
        _ => false, // unknown without statistics
    }
}

/// Returns the two operands of `left key = right key`. Each operand reads only its own side. Returns `None`
/// for other conditions.
fn equality(conjunct: &Expr, left: usize, right: usize) -> Option<(Expr, Expr)> {
    let Expr::Compare { op: CompareOp::Eq, left: a, right: b } = conjunct else { return None };
    if conjunct.is_volatile() {
        return None;
    }
    let is_left = |e: &Expr| !e.columns().is_empty() && conjuncts::reads_only(e, 0..left);
    let is_right =
        |e: &Expr| !e.columns().is_empty() && conjuncts::reads_only(e, left..left + right);
    let (l, r) = if is_left(a) && is_right(b) {
        (a, b)
    } else if is_left(b) && is_right(a) {
        (b, a)
    } else {
        return None;
    };
    let mut right_key = (**r).clone();
    conjuncts::shift_down(&mut right_key, left);
    Some(((**l).clone(), right_key))
}
