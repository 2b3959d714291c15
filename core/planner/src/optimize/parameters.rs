//! Plans for the actual values of parameters (custom plans).
//!
//! A prepared statement has one generic plan. If a scan of a large table may need another path for some values, the plan
//! has `needs_values`, and each run plans again with constants. The executor still gets the parameters.

use std::collections::BTreeSet;

use super::conjuncts;
use super::lower::fold;
use crate::bind::{BoundChange, BoundRoot, BoundStatement, SLOT_BASE};
use crate::plan::TableScan;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{EvalContext, Expr, eval};
use shardforge_value::types::DataType;

/// Whether an expression reads a parameter of the client.
pub(super) fn reads_client(expr: &Expr) -> bool {
    conjuncts::contains(expr, |part| matches!(part, Expr::Param(..SLOT_BASE)))
}

/// Replaces the parameters in all queries and conditions of a statement by their values.
pub(super) fn substitute(bound: &mut BoundStatement, values: &[Datum]) {
    let replace = |exprs: Vec<&mut Expr>| set_values(exprs, values, &bound.parameters);
    let mut plans: Vec<_> = bound.ctes.iter_mut().collect();
    for root in bound.changes.iter_mut().map(|(_, root)| root).chain([&mut bound.root]) {
        match root {
            BoundRoot::Query(plan) | BoundRoot::Insert { source: plan, .. } => plans.push(plan),
            BoundRoot::Merge(join, ..) => plans.push(&mut join.plan),
            BoundRoot::Update { source, .. } | BoundRoot::Delete { source, .. } => match source {
                BoundChange::Join(join) => plans.push(&mut join.plan),
                BoundChange::Scan(scan) => {
                    replace(scan.filter.iter_mut().collect());
                    plans.extend(scan.subqueries.iter_mut().map(|subquery| &mut subquery.plan));
                }
            },
        }
    }
    while let Some(plan) = plans.pop() {
        replace(plan.exprs_mut());
        plans.extend(plan.inputs_mut());
    }
}

/// Replaces the parameters in expressions by constants with these values and types.
fn set_values(mut open: Vec<&mut Expr>, values: &[Datum], types: &[DataType]) {
    while let Some(part) = open.pop() {
        if let Expr::Param(at) = part
            && let Some((value, ty)) = values.get(*at).zip(types.get(*at))
        {
            *part = Expr::Const(value.clone(), ty.clone());
        } else {
            open.extend(part.children_mut());
        }
    }
}

impl TableScan {
    /// Returns the OIDs of the partitions that the scan can read with the parameters of `context`, which have these `types`.
    /// Returns `None` if its keys exclude none.
    pub fn partitions_for(
        &self,
        context: &EvalContext<'_>,
        types: &[DataType],
    ) -> Option<BTreeSet<u32>> {
        let mut keys = self.partitions.as_ref()?.keys.clone();
        set_values(keys.exprs_mut(), context.params, types);
        keys.exprs_mut().into_iter().for_each(|key| *key = converted(fold(key.clone()), context));
        self.table.scan_routing()?.select(&keys)
    }
}

/// Evaluates the casts of a constant that depend on the session, such as the one of a literal to a date. Other expressions stay.
fn converted(key: Expr, context: &EvalContext<'_>) -> Expr {
    let mut operand = &key;
    while let Expr::Cast { expr, .. } = operand {
        operand = expr;
    }
    let is_cast = matches!((&key, operand), (Expr::Cast { .. }, Expr::Const(..)));
    let value = is_cast.then(|| eval(&key, &[], context).ok()).flatten();
    value.map_or(key, Expr::constant)
}
