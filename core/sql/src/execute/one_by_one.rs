//! Builds operators whose reader may stop early, as LIMIT and EXISTS do.
//!
//! An operator computes a whole batch at once. That would call volatile functions and run subqueries for rows that are
//! never read. So such an operator gets its input in batches of one row.

use super::expand::ExpandOp;
use super::explain::counted;
use super::operators::{BoxOperator, appended, build, projection, selection};
use super::paced::one_by_one;
use super::subquery::ApplyOp;
use shardforge_planner::plan::{PhysicalPlan, SetCall};
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, Volatility};

/// Creates the operator for a plan of which only the first rows may be read.
pub(super) fn build_lazy(plan: &PhysicalPlan) -> BoxOperator {
    if !has_effects(plan) {
        return build(plan);
    }
    let single = |input: &PhysicalPlan| one_by_one(build_lazy(input));
    match plan {
        PhysicalPlan::Project { input, exprs } => projection(single(input), exprs.clone()),
        PhysicalPlan::Filter { input, predicate } => selection(single(input), predicate.clone()),
        PhysicalPlan::Apply { input, subqueries } => {
            Box::new(ApplyOp::new(single(input), subqueries))
        }
        PhysicalPlan::Expand { input, calls, ordinality } => {
            Box::new(ExpandOp::new(single(input), calls.clone(), *ordinality))
        }
        PhysicalPlan::Counted { input, actual } => counted(build_lazy(input), actual.clone()),
        PhysicalPlan::Append { inputs } => appended(inputs.iter().map(build_lazy)),
        _ => build(plan), // has no effects
    }
}

/// Whether one of the operators at the top of a plan that work row by row is volatile or runs a subquery for each row.
fn has_effects(mut plan: &PhysicalPlan) -> bool {
    loop {
        let (input, found) = match plan {
            PhysicalPlan::Project { input, exprs } => (input, exprs.iter().any(Expr::is_volatile)),
            PhysicalPlan::Filter { input, predicate } => (input, predicate.is_volatile()),
            PhysicalPlan::Apply { input, subqueries } => {
                (input, subqueries.iter().any(|subquery| !subquery.outer.is_empty()))
            }
            PhysicalPlan::Expand { input, calls, .. } => {
                let is_volatile = |call: &SetCall| {
                    call.function
                        .and_then(functions::by_id)
                        .is_some_and(|def| def.volatility == Volatility::Volatile)
                        || call.args.iter().any(Expr::is_volatile)
                };
                (input, calls.iter().any(is_volatile))
            }
            PhysicalPlan::Counted { input, .. } => (input, false),
            PhysicalPlan::Append { inputs } => return inputs.iter().any(has_effects),
            _ => return false, // reads its input ahead in any case, or has none
        };
        if found {
            return true;
        }
        plan = input;
    }
}
