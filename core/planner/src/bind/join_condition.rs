//! Builds a join whose condition contains subqueries.
//!
//! The subqueries of an inner join are computed for each pair of rows, as in WHERE. In a left join a row without a match
//! remains, so the subqueries are computed on the right side. Values of the left row are passed as parameters.

use super::apply::{apply, conjuncts, has_subquery};
use super::binder::{Binder, SLOT_BASE};
use crate::plan::{JoinType, LogicalPlan, Subquery};
use shardforge_base::error::SqlError;
use shardforge_value::expr::Expr;

impl Binder<'_> {
    /// Joins two plans. The scope contains the columns of both.
    pub(super) fn join_on(
        &mut self,
        kind: JoinType,
        left: LogicalPlan,
        right: LogicalPlan,
        mut on: Option<Expr>,
        mut lateral: Vec<(usize, Expr)>,
    ) -> Result<LogicalPlan, SqlError> {
        let (left_width, width) = (left.width(), left.width() + right.width());
        let join = |right, on, lateral| {
            let (left, right) = (Box::new(left), Box::new(right));
            LogicalPlan::Join { kind, left, right, on, lateral }
        };
        let Some(condition) = on.as_mut().filter(|on| has_subquery(on)) else {
            return Ok(join(right, on, lateral));
        };
        match kind {
            JoinType::Inner => {
                let pairs = join(right, None, lateral);
                let input = Box::new(self.apply_subqueries(pairs, &mut conjuncts(condition)));
                let predicate = condition.clone();
                Ok(LogicalPlan::Filter { input, predicate }.trimmed(width))
            }
            JoinType::Left => {
                let pending = &mut self.level().subqueries;
                let pairs = LogicalPlan::Values { rows: Vec::new(), width };
                let LogicalPlan::Apply { mut subqueries, .. } =
                    apply(pairs, pending, &mut conjuncts(condition))
                else {
                    return Ok(join(right, on, lateral)); // never: there is a subquery
                };
                for expr in subqueries.iter_mut().flat_map(Subquery::operands) {
                    self.move_to_right(expr, left_width, &mut lateral);
                }
                let right = LogicalPlan::Apply { input: Box::new(right), subqueries };
                Ok(join(right, on, lateral).trimmed(width))
            }
            JoinType::Right | JoinType::Full | JoinType::Semi | JoinType::Anti => {
                self.detach([condition])?;
                Ok(join(right, on, lateral))
            }
        }
    }

    /// Converts an expression over a pair of rows to one over the right row. Columns of the left row become
    /// parameters.
    fn move_to_right(
        &mut self,
        expr: &mut Expr,
        left_width: usize,
        lateral: &mut Vec<(usize, Expr)>,
    ) {
        let Expr::Column(column) = expr else {
            for child in expr.children_mut() {
                self.move_to_right(child, left_width, lateral);
            }
            return;
        };
        if left_width <= *column {
            *column -= left_width;
            return;
        }
        let known = lateral.iter().find(|(_, value)| value == expr).map(|(slot, _)| *slot);
        let slot = known.unwrap_or_else(|| {
            let columns = &self.level().scope.columns;
            let ty = columns
                .iter()
                .find(|c| Expr::Column(c.index) == *expr)
                .map(|c| c.type_in_row().clone());
            self.slot_types.push(ty.unwrap_or(shardforge_value::types::DataType::Unknown));
            let slot = SLOT_BASE + self.slot_types.len() - 1;
            lateral.push((slot, expr.clone()));
            slot
        });
        *expr = Expr::Param(slot);
    }
}
