//! Moves conditions below UNION ALL, and conditions on its keys below GROUP BY.

use super::conjuncts;
use super::lower::{Lowering, filtered};
use crate::plan::{LogicalPlan, PhysicalPlan};
use shardforge_value::expr::Expr;

impl Lowering<'_> {
    pub(super) fn push_down(
        self,
        plan: LogicalPlan,
        mut conditions: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        match plan {
            LogicalPlan::Append { inputs } => {
                let needed = conjuncts::marked(&conditions, needed);
                PhysicalPlan::Append {
                    inputs: inputs
                        .into_iter()
                        .map(|input| self.lower(input, conditions.clone(), needed.clone()))
                        .collect(),
                }
            }
            LogicalPlan::Aggregate { mut input, keys, aggregates, sets }
                if sets.is_empty() && !keys.is_empty() =>
            {
                let mut below = Vec::new();
                conditions.retain(|part| {
                    conjuncts::through(part, &keys)
                        .filter(conjuncts::is_harmless)
                        .map(|moved| below.push(moved))
                        .is_none()
                });
                if let Some(predicate) = conjuncts::join(below) {
                    input = Box::new(LogicalPlan::Filter { input, predicate });
                }
                filtered(
                    self.blocking(LogicalPlan::Aggregate { input, keys, aggregates, sets }),
                    conditions,
                )
            }
            other => filtered(self.blocking(other), conditions),
        }
    }
}
