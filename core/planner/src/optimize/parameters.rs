//! Plans for the actual values of parameters (custom plans).
//!
//! A prepared statement has one generic plan. If a scan of a large table may need another path for some values, the plan
//! has `needs_values`, and each run plans again with constants. The executor still gets the parameters.

use super::conjuncts;
use crate::bind::{BoundChange, BoundRoot, BoundStatement, SLOT_BASE};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// Whether an expression reads a parameter of the client.
pub(super) fn reads_client(expr: &Expr) -> bool {
    conjuncts::contains(expr, |part| matches!(part, Expr::Param(..SLOT_BASE)))
}

/// Replaces the parameters in all queries and conditions of a statement by their values.
pub(super) fn substitute(bound: &mut BoundStatement, values: &[Datum]) {
    let replace = |mut open: Vec<&mut Expr>| {
        while let Some(part) = open.pop() {
            if let Expr::Param(at) = part
                && let Some((value, ty)) = values.get(*at).zip(bound.parameters.get(*at))
            {
                *part = Expr::Const(value.clone(), ty.clone());
            } else {
                open.extend(part.children_mut());
            }
        }
    };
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
