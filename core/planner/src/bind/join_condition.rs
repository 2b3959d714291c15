//! Builds a join whose condition contains subqueries.
//!
//! The subqueries of an inner join are computed for each pair of rows, as in WHERE. In a left join a row without a match
//! remains, so each subquery is computed on one side. One that reads only the left row is computed there. The others are
//! computed on the right side, and get the values of the left row as parameters.

use super::apply::{apply, conjuncts, has_subquery};
use super::binder::{Binder, SLOT_BASE};
use super::target::moved;
use crate::plan::{JoinType, LogicalPlan, Subquery};
use shardforge_base::error::SqlError;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

impl Binder<'_> {
    /// Joins two plans. The scope contains the columns of both.
    /// `lateral` has the parameter slot and the value of each left column that the right side reads.
    pub(super) fn join_on(
        &mut self,
        kind: JoinType,
        left: LogicalPlan,
        right: LogicalPlan,
        mut on: Option<Expr>,
        lateral: Vec<(usize, Expr)>,
    ) -> Result<LogicalPlan, SqlError> {
        let width = left.width() + right.width();
        if kind == JoinType::Left
            && let Some(condition) = on.take_if(|on| has_subquery(on))
        {
            return Ok(self.left_join(left, right, condition, lateral));
        }
        let join = |right, on, lateral| {
            let left = Box::new(left);
            let right = Box::new(right);
            LogicalPlan::Join { kind, left, right, on, lateral }
        };
        let Some(condition) = on.as_mut().filter(|on| has_subquery(on)) else {
            return Ok(join(right, on, lateral));
        };
        if kind != JoinType::Inner {
            self.detach([condition])?;
            return Ok(join(right, on, lateral));
        }
        let pairs = join(right, None, lateral);
        let input = Box::new(self.apply_subqueries(pairs, &mut conjuncts(condition)));
        Ok(LogicalPlan::Filter { input, predicate: condition.clone() }.trimmed(width))
    }

    /// Builds a LEFT JOIN whose condition has subqueries, each computed on one side. The result has only the columns of both sides.
    fn left_join(
        &mut self,
        left: LogicalPlan,
        mut right: LogicalPlan,
        mut on: Expr,
        mut lateral: Vec<(usize, Expr)>,
    ) -> LogicalPlan {
        let left_width = left.width();
        let width = left.width() + right.width();
        // Take the subqueries out of the condition, which then reads them as columns from `width` on. Only the width of `pairs` matters.
        let pairs = LogicalPlan::Values { rows: Vec::new(), width };
        let mut all = match apply(pairs, &mut self.level().subqueries, &mut conjuncts(&mut on)) {
            LogicalPlan::Apply { subqueries, .. } => subqueries,
            _ => Vec::new(), // another operator computes them
        };
        let are_left = of_left_row(&mut all, left_width, width);
        let mut of_left = Vec::new();
        let mut of_right = Vec::new();
        // The position of each subquery among those of its side.
        let mut ranks = Vec::new();
        for (subquery, is_left) in all.into_iter().zip(&are_left) {
            let side = if *is_left { &mut of_left } else { &mut of_right };
            ranks.push(side.len());
            side.push(subquery);
        }
        for expr in of_right.iter_mut().flat_map(Subquery::operands) {
            self.move_to_right(expr, left_width, &mut lateral);
        }
        // The right side runs again for each left row. The other conditions let it use an index, and precede its subqueries.
        let runs_again = !lateral.is_empty() && !of_right.is_empty();
        for part in conjuncts(&mut on).into_iter().filter(|_| runs_again) {
            if !part.is_volatile() && part.columns().iter().all(|at| *at < width) {
                let mut predicate = std::mem::replace(part, Expr::constant(Datum::Bool(true)));
                self.move_to_right(&mut predicate, left_width, &mut lateral);
                right = LogicalPlan::Filter { input: Box::new(right), predicate };
            }
        }
        let added = of_left.len();
        // Maps a column to its place in the joined row: left columns, left subqueries, right columns, right subqueries.
        let place = |at: usize| match at.checked_sub(width) {
            None if at < left_width => at,
            None => at + added,
            Some(subquery) if are_left[subquery] => left_width + ranks[subquery],
            Some(subquery) => width + added + ranks[subquery],
        };
        moved(&mut on, &place);
        let left = with_subqueries(left, of_left);
        let right = with_subqueries(right, of_right);
        let join = LogicalPlan::Join { kind: JoinType::Left, left, right, on: Some(on), lateral };
        let exprs = (0..width).map(|at| Expr::Column(place(at))).collect();
        LogicalPlan::Project { input: Box::new(join), exprs }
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

/// Returns for each subquery whether it can run once for each left row. A pair of rows has `width` columns.
fn of_left_row(all: &mut [Subquery<LogicalPlan>], left_width: usize, width: usize) -> Vec<bool> {
    let columns = |subquery: &mut Subquery<_>| {
        Vec::from_iter(subquery.operands().flat_map(|operand| operand.columns()))
    };
    // The operand of a comparison can be another subquery.
    let are_separate = all.iter_mut().flat_map(columns).all(|at| at < width);
    let is_left = |subquery: &mut Subquery<LogicalPlan>| {
        are_separate
            && !subquery.is_deferred
            && columns(subquery).into_iter().max().is_some_and(|last| last < left_width)
            && !subquery.plan.has_expr(Expr::is_volatile)
    };
    all.iter_mut().map(is_left).collect()
}

fn with_subqueries(input: LogicalPlan, subqueries: Vec<Subquery<LogicalPlan>>) -> Box<LogicalPlan> {
    let input = Box::new(input);
    if subqueries.is_empty() { input } else { Box::new(LogicalPlan::Apply { input, subqueries }) }
}
