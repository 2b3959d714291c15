//! Lowers a join in its written order, and moves conditions to its inputs.

use super::factor::factored;
use super::lower::{Lowering, filtered, fold};
use super::{conjuncts, equivalence, join, order};
use crate::plan::{JoinType, LogicalPlan, PhysicalPlan};
use shardforge_value::expr::Expr;

/// The conditions of a join by the place that checks them.
#[derive(Default)]
struct PlacedConditions {
    left: Vec<Expr>,
    right: Vec<Expr>,
    on: Vec<Expr>,
    above: Vec<Expr>,
}

/// Divides the conditions of ON and of WHERE (`above`) among the inputs, the join, and a filter on its result.
/// In an outer join, a condition of ON may move only to the side whose unmatched rows are dropped, and a condition of WHERE
/// only to the other side.
fn placed(
    kind: JoinType,
    left_width: usize,
    on: Option<Expr>,
    mut above: Vec<Expr>,
) -> PlacedConditions {
    let mut pairs = Vec::new();
    let mut conditions = PlacedConditions::default();
    on.into_iter().for_each(|on| conjuncts::split(fold(on), &mut pairs));
    if kind == JoinType::Inner {
        pairs.append(&mut above);
    }
    let keeps_left = order::keeps_left_order(kind);
    let is_left = |part: &Expr| conjuncts::reads_only(part, 0..left_width);
    (conditions.left, conditions.above) =
        above.into_iter().partition(|part| keeps_left && is_left(part));
    let mut pairs = factored(pairs);
    if keeps_left {
        pairs.extend(equivalence::derived(&pairs, &conditions.left));
    }
    for mut pair in pairs {
        let constant = pair.columns().is_empty();
        if !constant
            && matches!(kind, JoinType::Inner | JoinType::Right | JoinType::Semi)
            && is_left(&pair)
        {
            conditions.left.push(pair);
        } else if !constant && keeps_left && conjuncts::reads_only(&pair, left_width..usize::MAX) {
            conjuncts::shift_down(&mut pair, left_width);
            conditions.right.push(pair);
        } else {
            conditions.on.push(pair);
        }
    }
    conditions
}

impl Lowering<'_> {
    /// Lowers a join. `conjuncts` filter its result, and `read` marks the needed columns of that result.
    /// `lateral` has the parameters of the right side, each with its value over the left row.
    pub(super) fn join(
        self,
        kind: JoinType,
        [left, mut right]: [LogicalPlan; 2],
        on: Option<Expr>,
        lateral: Vec<(usize, Expr)>,
        conjuncts: Vec<Expr>,
        mut read: Vec<bool>,
    ) -> PhysicalPlan {
        // Assign each condition to an input, to the join, or to a filter above it.
        let left_width = left.width();
        let conditions = placed(kind, left_width, on, conjuncts);

        // Find the columns that each input must return.
        read.resize(left_width + right.width(), false);
        for expr in conditions
            .on
            .iter()
            .chain(&conditions.above)
            .chain(lateral.iter().map(|(_, value)| value))
        {
            conjuncts::mark(expr, &mut read);
        }
        let right_read = conjuncts::marked(&conditions.right, read.split_off(left_width));
        let read = conjuncts::marked(&conditions.left, read);

        // Lower the inputs. Only the left one can provide the wanted order.
        let order = self.order.filter(|order| {
            order::keeps_left_order(kind) && order::reads_first(order.keys, left_width)
        });
        let is_repeatable = !lateral.is_empty()
            && self.memoizes(&mut right)
            && !conditions.right.iter().any(Expr::is_volatile);
        let left = join::Side {
            table: join::table_of(&left, &conditions.left, &read),
            plan: self.wanting(order).lower(left, conditions.left, read),
        };
        let right = join::Side {
            table: join::table_of(&right, &conditions.right, &right_read),
            plan: self.wanting(None).lower(right, conditions.right, right_read),
        };

        // Choose the join method. It should keep the order if only the first rows of a sorted input are wanted.
        let ordered = order.is_some_and(|wanted| {
            wanted.rows.is_some()
                && !wanted.keys.is_empty()
                && order::is_given(&left.plan, wanted.keys)
        });
        let mut plan = join::join(self, kind, [left, right], conditions.on, lateral, ordered);
        if let PhysicalPlan::NestedLoop { memoizes, .. } = &mut plan {
            *memoizes = is_repeatable;
        }
        filtered(plan, conditions.above)
    }
}
