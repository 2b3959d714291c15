//! Row locks of a query. The scan takes the locks if the query returns exactly the rows that it reads.
//! Otherwise an operator at the top of the plan takes them.

use std::rc::Rc;

use crate::plan::{PhysicalPlan, RowLockTarget, TableScan};
use shardforge_parser::ast::LockWait;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// Marks the columns that identify the rows to be locked as needed.
pub(super) fn needed(mut needed: Vec<bool>, tables: &[RowLockTarget]) -> Vec<bool> {
    for table in tables {
        if let Some(needed) = needed.get_mut(table.column) {
            *needed = true;
        }
    }
    needed
}

/// Locks a plan's rows and applies a limit and an offset.
pub(super) fn rows(
    mut input: PhysicalPlan,
    tables: Vec<RowLockTarget>,
    limit: Option<Expr>,
    offset: Option<Expr>,
) -> PhysicalPlan {
    if limit.is_none() && offset.is_none() && lock_scan(&mut input, &tables).is_some() {
        return input;
    }
    PhysicalPlan::Lock { input: Rc::new(input), tables, limit, offset }
}

/// Lets the scan of a plan lock its rows. Returns `None` and changes nothing if the scan may read rows that
/// the plan does not return. The column that identified the rows becomes null.
fn lock_scan(plan: &mut PhysicalPlan, tables: &[RowLockTarget]) -> Option<()> {
    let [RowLockTarget { column, lock, .. }] = tables else { return None };
    let PhysicalPlan::Project { input, exprs } = plan else { return None };
    let PhysicalPlan::Scan(scan) = Rc::make_mut(input) else { return None };
    let TableScan { filter: None, limit: None, .. } = **scan else { return None };
    let readers = exprs.iter().filter(|expr| expr.columns().contains(&scan.table.columns.len()));
    if lock.wait == LockWait::SkipLocked || 1 < readers.count() {
        return None;
    }
    *exprs.get_mut(*column)? = Expr::Const(Datum::Null, DataType::Bytea);
    let scan = Rc::make_mut(scan);
    (scan.lock, scan.row_ids) = (Some(*lock), false);
    Some(())
}
