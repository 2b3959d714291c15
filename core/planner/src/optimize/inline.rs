//! Replaces the only reference to a WITH query by that query, so that other rules apply to it. They matter for a large table,
//! and for values that can fail.

use super::Planning;
use super::postpone::has_late_values;
use crate::plan::LogicalPlan;
use shardforge_value::expr::Expr;

/// A longer chain of queries would make a plan too deep.
const INLINED_MAX: usize = 16;

/// Leaves an empty list of rows in the place of each query that was moved.
pub(super) fn inline_ctes(
    root: &mut LogicalPlan,
    ctes: &mut [LogicalPlan],
    planning: &Planning<'_>,
) {
    if !ctes.iter().any(|cte| has_late_values(cte) || planning.is_large(cte)) {
        return;
    }

    // Count the references to each query. A plan with recursion, renewed queries or row locks stays unchanged.
    let mut references = vec![0usize; ctes.len()];
    for node in ctes.iter().chain([&*root]).flat_map(LogicalPlan::nodes) {
        match node {
            LogicalPlan::Cte { number, .. } => references[*number] += 1,
            LogicalPlan::Renew { .. } | LogicalPlan::Work { .. } | LogicalPlan::Lock { .. } => {
                return;
            }
            _ => {}
        }
    }

    // `WITH c AS (SELECT …) SELECT … FROM c` becomes `SELECT … FROM (SELECT …) c`, unless `c` is volatile.
    let mut open = vec![root];
    let mut count = 0;
    while let Some(node) = open.pop() {
        if let LogicalPlan::Cte { number, .. } = *node
            && references[number] == 1
            && count < INLINED_MAX
            && !ctes[number].has_expr(Expr::is_volatile)
        {
            *node = std::mem::replace(
                &mut ctes[number],
                LogicalPlan::Values { rows: Vec::new(), width: 0 },
            );
            count += 1;
            open.push(node);
            continue;
        }
        // A query that runs for each row would compute it again and again.
        let repeats = match node {
            LogicalPlan::Apply { subqueries, .. } => {
                subqueries.iter().any(|subquery| !subquery.outer.is_empty())
            }
            LogicalPlan::Join { lateral, .. } => !lateral.is_empty(),
            _ => false,
        };
        open.extend(node.inputs_mut().into_iter().take(if repeats { 1 } else { usize::MAX }));
    }
}
