//! Replaces the subqueries in expressions by columns, which an `Apply` operator computes before the expressions.
//!
//! A subquery in a branch of CASE or COALESCE gets the conditions of that branch as its guard. So it runs only for the
//! rows that need its value.

use crate::base::budget;
use crate::row::datum::Datum;
use crate::row::eval::{CompareOp, Expr};
use crate::sql::plan::{LogicalPlan, Subquery, SubqueryKind};

/// A guard has at most so many conditions: the innermost ones.
const CONDITIONS_MAX: usize = 32;

type Pending<'a> = &'a mut [Option<Subquery<LogicalPlan>>];

/// Adds an operator to the plan that computes those of the `pending` subqueries that `exprs` contain.
pub(super) fn apply(
    input: LogicalPlan,
    pending: Pending<'_>,
    exprs: &mut [&mut Expr],
) -> LogicalPlan {
    if pending.is_empty() {
        return input;
    }
    let (width, numbers, subqueries, conditions) =
        (input.width(), Vec::new(), Vec::new(), Vec::new());
    let mut applied = Applied { width, pending, numbers, subqueries, conditions };
    exprs.iter_mut().for_each(|expr| applied.place(expr));
    let subqueries = applied.subqueries;
    if subqueries.is_empty() {
        return input;
    }
    LogicalPlan::Apply { input: Box::new(input), subqueries }
}

/// Subqueries whose values become columns after the first `width` columns.
struct Applied<'a> {
    width: usize,
    pending: Pending<'a>,
    numbers: Vec<usize>,
    subqueries: Vec<Subquery<LogicalPlan>>,
    /// What is true whenever the current part of the expression is evaluated.
    conditions: Vec<Expr>,
}

impl Applied<'_> {
    /// Replaces the subqueries in an expression by columns, and takes them from the level.
    fn place(&mut self, expr: &mut Expr) {
        let outer_conditions = self.conditions.len();
        match expr {
            Expr::Subquery(number) => {
                if let Some(column) = self.column_of(*number) {
                    *expr = Expr::Column(column);
                }
            }
            Expr::Case { operand, branches, otherwise } => {
                operand.iter_mut().for_each(|operand| self.place(operand));
                for (when, then) in branches {
                    self.place(when);
                    let test = match operand.as_deref() {
                        Some(operand) => {
                            Expr::compare(CompareOp::Eq, operand.clone(), when.clone())
                        }
                        None => when.clone(),
                    };
                    let before = self.conditions.len();
                    self.assume(test.clone());
                    self.place(then);
                    self.conditions.truncate(before);
                    self.assume(Expr::IsBool {
                        expr: Box::new(test),
                        value: Some(true),
                        negated: true,
                    });
                }
                otherwise.iter_mut().for_each(|otherwise| self.place(otherwise));
            }
            Expr::Coalesce(values) => {
                for value in values {
                    self.place(value);
                    let [left, right] = [value.clone(), Expr::constant(Datum::Null)].map(Box::new);
                    self.assume(Expr::IsDistinct { left, right, negated: true });
                }
            }
            _ => expr.children_mut().into_iter().for_each(|child| self.place(child)),
        }
        self.conditions.truncate(outer_conditions);
    }

    /// Adds a condition, if the operator can evaluate it and a second evaluation has the same result.
    fn assume(&mut self, condition: Expr) {
        let mut is_known = !condition.is_volatile();
        condition.walk(&mut |part| match part {
            Expr::Column(at) => is_known &= *at < self.width + self.subqueries.len(),
            Expr::Subquery(_) => is_known = false,
            _ => {} // depends only on its operands
        });
        self.conditions.extend(is_known.then_some(condition));
    }

    /// Returns the column of a subquery, or `None` if this operator does not compute it.
    fn column_of(&mut self, number: usize) -> Option<usize> {
        let conditions = &self.conditions[self.conditions.len().saturating_sub(CONDITIONS_MAX)..];
        let guard = (!conditions.is_empty()).then(|| Expr::And(conditions.to_vec()));
        budget::search(self.numbers.len());
        if let Some(at) = self.numbers.iter().position(|known| *known == number) {
            if self.subqueries[at].guard != guard {
                // Other rows need the value too. Its operands may read any earlier subquery.
                self.subqueries[..=at].iter_mut().for_each(|subquery| subquery.guard = None);
            }
            return Some(self.width + at);
        }
        let mut subquery = self.pending.get_mut(number)?.take()?;
        // A subquery in the left operand of a comparison is computed first.
        if let SubqueryKind::Compare { left, .. } = &mut subquery.kind {
            self.place(left);
        }
        subquery.guard = guard;
        self.numbers.push(number);
        self.subqueries.push(subquery);
        Some(self.width + self.subqueries.len() - 1)
    }
}
