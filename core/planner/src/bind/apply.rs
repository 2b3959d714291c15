//! Replaces the subqueries in expressions by columns, which an `Apply` operator computes before the expressions.
//!
//! A subquery in a branch of CASE, COALESCE, AND, OR, FILTER or MERGE is deferred instead: it runs when the
//! expression reaches it. So is a volatile subquery with one value, which keeps the order of effects.

use crate::plan::{LogicalPlan, Subquery, SubqueryKind};
use shardforge_base::budget;
use shardforge_value::expr::Expr;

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
    let mut applied =
        Applied { width: input.width(), pending, placed: Vec::new(), subqueries: Vec::new() };
    place(&mut applied);
    let subqueries = applied.subqueries;
    if subqueries.is_empty() {
        return input;
    }
    LogicalPlan::Apply { input: Box::new(input), subqueries }
}

/// Returns the conditions that AND joins in a filter. They are no branches, because the optimizer orders them.
pub(super) fn conjuncts(filter: &mut Expr) -> Vec<&mut Expr> {
    let mut open = vec![filter];
    let mut parts = Vec::new();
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

/// Subqueries whose values become columns after the first `width` columns.
pub(super) struct Applied<'a> {
    width: usize,
    pending: Pending<'a>,
    /// The number of each subquery in its level, and the expression that replaces it.
    placed: Vec<(usize, Expr)>,
    subqueries: Vec<Subquery<LogicalPlan>>,
}

impl Applied<'_> {
    /// Replaces the subqueries in an expression that is evaluated for each row, and takes them from the level.
    pub(super) fn place(&mut self, expr: &mut Expr) {
        self.place_part(expr, false);
    }

    /// Places a condition, and values that are computed only for the rows that pass it.
    pub(super) fn place_filtered<'v>(
        &mut self,
        filter: Option<&mut Expr>,
        values: impl IntoIterator<Item = &'v mut Expr>,
    ) {
        let is_branch = filter.is_some();
        filter.into_iter().for_each(|filter| self.place(filter));
        values.into_iter().for_each(|value| self.place_part(value, is_branch));
    }

    /// As [`Self::place`]. With `is_branch`, only some rows evaluate the expression.
    pub(super) fn place_part(&mut self, expr: &mut Expr, is_branch: bool) {
        if let Expr::Subquery(number) = *expr
            && let Some(value) = self.value_of(number, is_branch)
        {
            *expr = value;
            return;
        }
        let chooses =
            matches!(expr, Expr::Case { .. } | Expr::Coalesce(_) | Expr::And(_) | Expr::Or(_));
        for (at, child) in expr.children_mut().into_iter().enumerate() {
            self.place_part(child, is_branch || chooses && 0 < at);
        }
    }

    /// Returns the expression for a subquery, or `None` if this operator does not compute it.
    fn value_of(&mut self, number: usize, is_branch: bool) -> Option<Expr> {
        budget::search(self.placed.len());
        if let Some((_, value)) = self.placed.iter().find(|(known, _)| *known == number) {
            return Some(value.clone());
        }
        let mut subquery = self.pending.get_mut(number)?.take()?;
        // A subquery in the left operand of a comparison is computed first.
        if let SubqueryKind::Compare { left, .. } = &mut subquery.kind {
            self.place_part(left, is_branch);
        }
        let is_volatile = (is_branch
            || matches!(
                subquery.kind,
                SubqueryKind::Scalar | SubqueryKind::Array(_) | SubqueryKind::Nested(_)
            ))
            && subquery.plan.has_expr(Expr::is_volatile);
        subquery.is_deferred = is_branch || is_volatile;
        let mut value = Expr::Column(self.width + self.subqueries.len());
        if subquery.is_deferred {
            let operands =
                [value].into_iter().chain(subquery.operands().map(|expr| expr.clone())).collect();
            value = Expr::Deferred { number: subquery.number, is_volatile, operands };
        }
        self.placed.push((number, value.clone()));
        self.subqueries.push(subquery);
        Some(value)
    }
}
