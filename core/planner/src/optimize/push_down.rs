//! Moves conditions below set operations, and conditions on their keys below DISTINCT and GROUP BY.

use super::conjuncts;
use super::estimate::{estimate, group_count};
use super::lower::{Lowering, filtered, fold};
use super::order::Wanted;
use super::restriction::{column_of, is_row_independent};
use crate::plan::{LogicalPlan, PhysicalPlan};
use shardforge_value::expr::Expr;
use std::rc::Rc;

impl Lowering<'_> {
    /// Lowers UNION ALL, GROUP BY, INTERSECT or EXCEPT with conditions on its rows. They stay above any other operator.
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
            LogicalPlan::SetOperation { intersect, all, left, right } => {
                let (below, above): (Vec<_>, _) =
                    conditions.into_iter().partition(treats_equals_alike);
                let [left, right] = [left, right].map(|side| {
                    Rc::new(self.lower(*side, below.clone(), vec![true; needed.len()]))
                });
                filtered(PhysicalPlan::SetOperation { intersect, all, left, right }, above)
            }
            other => filtered(self.blocking(other), conditions),
        }
    }

    /// Lowers the query of a view with `security_barrier`. Only conditions that cannot reveal a value move into it.
    pub(super) fn barrier(
        self,
        input: LogicalPlan,
        conditions: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let needed = conjuncts::marked(&conditions, needed);
        // Whether an operand is evaluated at all can depend on a hidden row.
        let is_silent = |part: &Expr| {
            treats_equals_alike(part)
                && !conjuncts::contains(part, |expr| {
                    !expr.children().is_empty() && expr.columns().is_empty()
                })
        };
        let (below, above) = conditions.into_iter().partition(is_silent);
        let input = Rc::new(self.lower(input, below, needed));
        filtered(
            PhysicalPlan::Limit {
                input,
                limit: None,
                offset: None,
                ties: None,
                counts_groups: false,
            },
            above,
        )
    }

    /// Lowers DISTINCT. `on` has the keys of DISTINCT ON, and `None` means all columns. Conditions on the keys move below it.
    pub(super) fn distinct(
        self,
        input: LogicalPlan,
        on: Option<Vec<Expr>>,
        conditions: Vec<Expr>,
    ) -> PhysicalPlan {
        let on: Option<Vec<_>> = on.map(|keys| keys.into_iter().map(fold).collect());
        let needed = vec![true; input.width()];
        let is_key =
            |column: &usize| on.as_ref().is_none_or(|keys| keys.contains(&Expr::Column(*column)));
        let (below, above): (Vec<_>, Vec<_>) = conditions
            .into_iter()
            .partition(|part| treats_equals_alike(part) && part.columns().iter().all(is_key));
        // Each distinct row may need many input rows.
        let input_rows = |rows: f64| {
            let all = estimate(&self.wanting(None).trial(&input, below.clone(), needed.clone())?);
            let keys = on.clone().unwrap_or_else(|| (0..needed.len()).map(Expr::Column).collect());
            Some(rows * all.rows / group_count(&all, &keys))
        };
        let order = self.order.map(|order| {
            Wanted::new(
                order.keys,
                order
                    .rows
                    .filter(|_| above.is_empty() && self.planning.is_large(&input))
                    .and_then(input_rows),
            )
        });
        filtered(
            PhysicalPlan::Distinct {
                input: Rc::new(self.wanting(order).lower(input, below, needed)),
                on,
            },
            above,
        )
    }
}

/// Whether a condition has the same result for values that are equal, such as 1.0 and 1.00, and cannot fail for any.
fn treats_equals_alike(condition: &Expr) -> bool {
    let mut parts = condition.children().into_iter();
    match condition {
        Expr::And(_) | Expr::Or(_) | Expr::Not(_) => parts.all(treats_equals_alike),
        Expr::Compare { .. } | Expr::InList { .. } | Expr::AnyAll { .. } | Expr::IsNull { .. } => {
            parts.all(|part| column_of(part).is_some() || is_row_independent(part))
        }
        _ => matches!(condition, Expr::Column(_)),
    }
}
