//! Finds rows by `ctid`. A scan cannot evaluate conditions on it, so they stay above the scan and only narrow it.

use std::rc::Rc;

use super::decorrelate::{is_value, required_truth};
use super::lower::{Lowering, filtered};
use super::restriction::is_row_independent;
use super::{conjuncts, scan};
use crate::catalog::descriptor::TableDescriptor;
use crate::plan::{
    Access, KeySearch, LogicalPlan, PhysicalPlan, Subquery, SubqueryKind, TableScan,
};
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

impl Lowering<'_> {
    /// Plans a scan with row ids.
    pub(super) fn scan_with_ids(
        self,
        table: Rc<TableDescriptor>,
        alias: Option<Rc<str>>,
        conditions: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let (below, mut above): (Vec<_>, Vec<_>) = conditions
            .into_iter()
            .partition(|condition| conjuncts::reads_only(condition, 0..table.columns.len()));
        let lowering = if above.is_empty() { self } else { self.wanting(None) };
        let mut scan = scan::scan(table, below, conjuncts::marked(&above, needed), lowering);
        scan.alias = alias;
        if let Some((_, value)) =
            above.iter().filter_map(compared).find(|(_, value)| is_row_independent(value))
        {
            narrow(&mut scan, &value);
        }
        // The subquery above checks the rows faster.
        above.retain(|condition| !matches!(compared(condition), Some((_, Expr::Param(slot))) if self.shared.address_slots.borrow().contains(&slot)));
        filtered(PhysicalPlan::Scan(Rc::new(scan)), above)
    }

    /// Makes a subquery that returns the addresses of the wanted rows run first. Returns whether there is one.
    pub(super) fn hoist_addresses(
        self,
        input: &LogicalPlan,
        subqueries: &mut [Subquery<LogicalPlan>],
        conditions: &mut Vec<Expr>,
    ) -> bool {
        let pairs = Vec::from_iter(conditions.iter().filter_map(compared));
        for (column, subquery) in
            (input.width()..).zip(subqueries).filter(|(_, subquery)| subquery.outer.is_empty())
        {
            let address = match &subquery.kind {
                SubqueryKind::Compare { left, op: CompareOp::Eq, all: false, .. } => Some(left)
                    .filter(|left| {
                        is_address(left) && required_truth(conditions, column) == Some(true)
                    }),
                _ => pairs
                    .iter()
                    .find(|(_, value)| is_value(value, column))
                    .map(|(address, _)| address),
            };
            let Some(left) = address.cloned() else { continue };
            let is_one = subquery.kind == SubqueryKind::Scalar;
            let tid = DataType::compound(oid::TID);
            let slot = self.new_slot(if is_one { tid } else { DataType::array_of(tid) });
            (subquery.slot, subquery.is_deferred) = (Some(slot), false);
            self.shared.address_slots.borrow_mut().insert(slot);
            let op = CompareOp::Eq;
            let value = Expr::Param(slot);
            conditions.push(if is_one {
                Expr::compare(op, left, value)
            } else {
                Expr::AnyAll { op, left: Box::new(left), array: Box::new(value), all: false }
            });
            return true;
        }
        false
    }
}

/// Whether an expression is the `ctid` of a row. The second argument of the call is the row id.
fn is_address(expr: &Expr) -> bool {
    matches!(expr, Expr::Call { function: FunctionId::ROW_ADDRESS, args, .. } if matches!(args[1], Expr::Column(_)))
}

/// Returns the `ctid` in a condition, and the value or the array of values that it must equal.
fn compared(condition: &Expr) -> Option<(Expr, Expr)> {
    let (address, value) = match condition {
        Expr::Compare { op: CompareOp::Eq, left, right } if is_address(right) => (right, left),
        Expr::Compare { op: CompareOp::Eq, left, right }
        | Expr::AnyAll { op: CompareOp::Eq, left, array: right, all: false }
            if is_address(left) =>
        {
            (left, right)
        }
        Expr::InList { expr, list, negated: false } if is_address(expr) => {
            return Some((
                (**expr).clone(),
                Expr::Array { element: DataType::compound(oid::TID), items: list.to_vec() },
            ));
        }
        _ => return None,
    };
    Some(((**address).clone(), (**value).clone()))
}

/// Makes a full scan, or those of its partitions, read only the rows at `value`: one `ctid` or an array of them.
fn narrow(scan: &mut TableScan, value: &Expr) {
    if let Some(parts) = &mut scan.partitions {
        parts.scans.iter_mut().for_each(|part| narrow(Rc::make_mut(part), value));
    } else if scan.access == Access::Full {
        scan.access = Access::Search {
            keys: Box::new(KeySearch::Addresses(value.clone())),
            keys_max: usize::MAX,
        };
    }
}
