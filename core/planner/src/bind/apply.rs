//! Replaces the subqueries in expressions by columns, which an `Apply` operator computes before the expressions.
//!
//! A subquery in a branch of CASE, COALESCE, AND, OR, FILTER or MERGE gets the conditions of that branch as its guard. So
//! it runs only for the rows that need its value.

use crate::plan::{LogicalPlan, Subquery, SubqueryKind};
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};

/// A guard has at most so many conditions: the innermost ones.
const CONDITIONS_MAX: usize = 32;

type Pending<'a> = &'a mut [Option<Subquery<LogicalPlan>>];

/// Adds an operator to the plan that computes those of the `pending` subqueries that `exprs` contain.
pub(super) fn apply(
    input: LogicalPlan,
    pending: Pending<'_>,
    exprs: &mut [&mut Expr],
) -> LogicalPlan {
    apply_with(input, pending, |applied| exprs.iter_mut().for_each(|expr| applied.place(expr)))
}

/// As [`apply`], for the expressions that `place` passes on.
pub(super) fn apply_with(
    input: LogicalPlan,
    pending: Pending<'_>,
    place: impl FnOnce(&mut Applied<'_>),
) -> LogicalPlan {
    if pending.is_empty() {
        return input;
    }
    let (width, numbers, subqueries, conditions) =
        (input.width(), Vec::new(), Vec::new(), Vec::new());
    let mut applied =
        Applied { width, pending, numbers, subqueries, conditions, locals: Vec::new() };
    place(&mut applied);
    let subqueries = applied.subqueries;
    if subqueries.is_empty() {
        return input;
    }
    LogicalPlan::Apply { input: Box::new(input), subqueries }
}

/// Returns the conditions that AND joins in a filter. They do not guard each other, because the optimizer orders them.
pub(super) fn conjuncts(filter: &mut Expr) -> Vec<&mut Expr> {
    let (mut open, mut parts) = (vec![filter], Vec::new());
    while let Some(part) = open.pop() {
        match part {
            Expr::And(inner) => open.extend(inner.iter_mut().rev()),
            _ => parts.push(part), // another condition
        }
    }
    parts
}

/// Whether an expression contains a subquery that is no column yet.
pub(super) fn has_subquery(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |part| found |= matches!(part, Expr::Subquery(_)));
    found
}

/// Returns the condition that `test` has another value than `value`, or is null.
fn is_not(test: Expr, value: bool) -> Expr {
    Expr::IsBool { expr: Box::new(test), value: Some(value), negated: true }
}

/// Subqueries whose values become columns after the first `width` columns.
pub(super) struct Applied<'a> {
    width: usize,
    pending: Pending<'a>,
    numbers: Vec<usize>,
    subqueries: Vec<Subquery<LogicalPlan>>,
    /// What is true whenever the current part of the expression is evaluated.
    conditions: Vec<Expr>,
    /// The values of the innermost [`Expr::Let`] around the current part.
    locals: Vec<Expr>,
}

impl Applied<'_> {
    /// Replaces the subqueries in an expression by columns, and takes them from the level.
    pub(super) fn place(&mut self, expr: &mut Expr) {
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
                    self.assume(is_not(test, true));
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
            Expr::Let { values, body } => {
                values.iter_mut().for_each(|value| self.place(value));
                if has_subquery(body) {
                    let outer = std::mem::replace(&mut self.locals, values.clone());
                    self.place(body);
                    self.locals = outer;
                }
            }
            Expr::And(parts) => self.place_until(parts, false),
            Expr::Or(parts) => self.place_until(parts, true),
            _ => expr.children_mut().into_iter().for_each(|child| self.place(child)),
        }
        self.conditions.truncate(outer_conditions);
    }

    /// Places conditions that are evaluated until one has the value `decisive`.
    fn place_until(&mut self, parts: &mut [Expr], decisive: bool) {
        let count = parts.iter().rposition(has_subquery).map_or(0, |last| last + 1);
        for part in &mut parts[..count] {
            self.place(part);
            self.assume(is_not(part.clone(), decisive));
        }
    }

    /// Places alternatives, of which a row that passes `given` uses the first one whose condition is true or absent. Each
    /// has a condition and values.
    pub(super) fn place_alternatives<'c, 'v>(
        &mut self,
        given: Option<Expr>,
        alternatives: impl IntoIterator<Item = (Option<&'c mut Expr>, Vec<&'v mut Expr>)>,
    ) {
        given.into_iter().for_each(|given| self.assume(given));
        for (condition, values) in alternatives {
            let test = condition.map(|condition| {
                self.place(condition);
                condition.clone()
            });
            let before = self.conditions.len();
            test.iter().for_each(|test| self.assume(test.clone()));
            values.into_iter().for_each(|value| self.place(value));
            self.conditions.truncate(before);
            test.into_iter().for_each(|test| self.assume(is_not(test, true)));
        }
        self.conditions.clear();
    }

    /// Adds a condition, if the operator can evaluate it and a second evaluation has the same result.
    fn assume(&mut self, mut condition: Expr) {
        // A condition that reads a value of the `Let` around it counts as volatile without that `Let`.
        if !self.locals.is_empty() && condition.is_volatile() {
            condition = Expr::Let { values: self.locals.clone(), body: Box::new(condition) };
        }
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
            let is_covered = match &self.subqueries[at].guard {
                Some(Expr::And(known)) => conditions.starts_with(known),
                _ => true, // it runs for all rows
            };
            if !is_covered {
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
