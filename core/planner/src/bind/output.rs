//! Binds the last steps of a SELECT: the select list, DISTINCT, ORDER BY, row locks and LIMIT.
//!
//! With ORDER BY, an item of the select list is postponed if it is volatile or returns a set, and is no key. It is then
//! computed from the sorted rows, which carry the columns that it reads. With LIMIT this also applies to an item with a subquery.
//!
//! # Source
//!
//! PostgreSQL 15, "SELECT List" in the page of SELECT; `planner.c`: `make_sort_input_target`.

use super::apply::{apply_with, has_subquery};
use super::binder::{Binder, BoundQuery, Level};
use super::select::{Items, OutputKey};
use super::sets::{reads_later, reads_set};
use crate::plan::{LogicalPlan, SortKey, SubqueryKind};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Distinct, Query, Select};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// Keys of ORDER BY that even the widest result can have beside its columns.
const HIDDEN_KEYS_MIN: usize = 64;

/// The bound clauses of a SELECT.
pub(super) struct SelectClauses {
    pub(super) items: Items,
    pub(super) having: Option<Expr>,
    /// The keys of ORDER BY, one for each item of the clause.
    pub(super) order: Vec<OutputKey>,
    pub(super) distinct_on: Option<Vec<OutputKey>>,
    /// The rule of each key of ORDER BY, and then of DISTINCT ON.
    pub(super) rules: Vec<super::collated::KeyRule>,
}

impl SelectClauses {
    /// Returns the expressions of all clauses.
    pub(super) fn all(&mut self) -> Vec<&mut Expr> {
        let keys = self.order.iter_mut().chain(self.distinct_on.iter_mut().flatten());
        let keys = keys.filter_map(|key| match key {
            OutputKey::Item(_) => None,
            OutputKey::Own(expr) => Some(expr),
        });
        let items = self.items.values.iter_mut().map(|value| &mut value.expr);
        items.chain(self.having.as_mut()).chain(keys).collect()
    }
}

/// The items of a select list that are computed after the sort.
#[derive(Default)]
struct Postponed {
    /// Their positions in the list.
    places: Vec<usize>,
    exprs: Vec<Expr>,
    /// Whether the set-returning functions are called after the sort.
    has_sets: bool,
}

impl Binder<'_> {
    /// Binds the select list, DISTINCT, ORDER BY and LIMIT over the rows of `plan`.
    pub(super) fn output(
        &mut self,
        plan: LogicalPlan,
        mut parts: SelectClauses,
        select: &Select,
        query: &Query,
    ) -> Result<BoundQuery, SqlError> {
        let mut postponed = if parts.order.is_empty() || select.distinct == Distinct::All {
            Postponed::default()
        } else {
            postpone(
                &mut parts,
                self.level(),
                query.limit.is_some()
                    && query.offset.is_none()
                    && !query.with_ties
                    && query.locking.is_empty(),
            )
        };
        let plan = self.compute(plan, &mut parts, &mut postponed)?;
        let fields = parts.items.fields;
        let width = parts.items.values.len();
        let mut exprs: Vec<Expr> = parts.items.values.into_iter().map(|v| v.expr).collect();
        let mut order: Vec<SortKey> = Vec::with_capacity(parts.order.len());
        let mut rules = parts.rules.iter();
        for ((key, item), rule) in parts.order.into_iter().zip(&query.order_by).zip(&mut rules) {
            let expr = rule.key(place(key, &mut exprs));
            // As in PostgreSQL, the limit for a result includes the keys that are not part of it.
            super::query::check_width(exprs.len().saturating_sub(HIDDEN_KEYS_MIN))?;
            if !order.iter().any(|known| known.expr == expr) {
                order.push(super::query::sort_key(expr, item));
            }
        }
        let on: Option<Vec<Expr>> = parts.distinct_on.map(|keys| {
            keys.into_iter()
                .zip(rules)
                .map(|(key, rule)| rule.key(place(key, &mut exprs)))
                .collect()
        });
        if select.distinct == Distinct::All && width < exprs.len() {
            let message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
            return Err(wrong_order(message, query));
        }
        let mut locked = std::mem::take(&mut self.level().scope.locked);
        // As in PostgreSQL, a row is complete before it is locked.
        let precedes_lock =
            !locked.is_empty() && !postponed.exprs.is_empty() && !postponed.has_sets;
        if precedes_lock {
            // A recheck takes the values of other tables from these columns.
            exprs.extend((0..plan.width()).map(Expr::Column));
        }
        if !postponed.exprs.is_empty() {
            for expr in postponed.exprs.iter_mut().chain(self.level().exprs()) {
                carry(expr, plan.width(), &mut exprs);
            }
        }
        // The columns that identify the rows to be locked come last.
        for table in &mut locked {
            exprs.push(Expr::Column(table.column));
            table.column = exprs.len() - 1;
        }
        let mut plan = LogicalPlan::Project { input: Box::new(plan), exprs };
        if select.distinct == Distinct::All {
            plan = LogicalPlan::Distinct { input: Box::new(plan), on: self.row_keys(&fields)? };
        }
        plan = sorted(plan, &order, on, query)?;
        if precedes_lock {
            plan = self.complete(plan, std::mem::take(&mut postponed))?;
        }
        if !locked.is_empty() {
            plan = LogicalPlan::Lock { input: Box::new(plan), tables: locked };
        }
        // LIMIT counts the rows of sets. The rows that OFFSET skips or WITH TIES compares are computed.
        if postponed.has_sets || query.offset.is_some() || query.with_ties {
            plan = self.complete(plan, std::mem::take(&mut postponed))?;
        }
        let plan = self.limit(plan, query, &order)?;
        Ok(BoundQuery { plan: self.complete(plan, postponed)?.trimmed(width), fields })
    }

    /// Adds operators that compute the subqueries, window functions and set-returning functions that are needed before
    /// the sort.
    fn compute(
        &mut self,
        plan: LogicalPlan,
        parts: &mut SelectClauses,
        postponed: &mut Postponed,
    ) -> Result<LogicalPlan, SqlError> {
        // Subqueries are computed first, so that they run once for each row that a function repeats.
        let level = self.level();
        let mut pending = std::mem::take(&mut level.subqueries);
        // In `rank() OVER () IN (SELECT …)` a subquery needs a function's result. The subqueries of the clauses then come last.
        let waits = pending.iter().flatten().any(|subquery| match &subquery.kind {
            SubqueryKind::Compare { left, .. } => reads_later(left),
            _ => false, // reads only columns
        });
        let plan = apply_with(plan, &mut pending, |applied| {
            let sets = level.sets.iter_mut().flatten();
            sets.flat_map(|set| &mut set.call.args).for_each(|arg| applied.place(arg));
            level.windows.iter_mut().for_each(|window| window.place_subqueries(applied));
            if !waits {
                parts.all().into_iter().for_each(|expr| applied.place(expr));
            }
        });
        level.subqueries = pending;
        let mut exprs = parts.all();
        exprs.extend(&mut postponed.exprs);
        let mut plan = self.add_windows(plan, &mut exprs);
        if !postponed.has_sets {
            plan = self.expand_all(plan, &mut exprs)?;
        }
        Ok(self.apply_subqueries(plan, &mut parts.all()))
    }

    /// Calls the set-returning functions in `exprs` and in the operands of subqueries.
    fn expand_all(
        &mut self,
        plan: LogicalPlan,
        exprs: &mut [&mut Expr],
    ) -> Result<LogicalPlan, SqlError> {
        let operands =
            self.level().subqueries.iter_mut().flatten().flat_map(|subquery| subquery.operands());
        let roots = exprs.iter().map(|expr| &**expr).chain(operands.map(|expr| &*expr));
        let roots: Vec<Expr> = roots.filter(|expr| reads_set(expr)).cloned().collect();
        self.expand(plan, &roots, exprs)
    }

    /// Computes the postponed items. The other columns keep their values.
    fn complete(
        &mut self,
        plan: LogicalPlan,
        mut postponed: Postponed,
    ) -> Result<LogicalPlan, SqlError> {
        if postponed.exprs.is_empty() {
            return Ok(plan);
        }
        let mut exprs: Vec<Expr> = (0..plan.width()).map(Expr::Column).collect();
        let mut items: Vec<&mut Expr> = postponed.exprs.iter_mut().collect();
        let plan = self.expand_all(plan, &mut items)?;
        let input = Box::new(self.apply_subqueries(plan, &mut items));
        for (at, expr) in postponed.places.into_iter().zip(postponed.exprs) {
            exprs[at] = expr;
        }
        Ok(LogicalPlan::Project { input, exprs })
    }
}

/// Takes the items that are computed after the sort from the select list, and leaves nulls in their places.
/// `is_limited` means that LIMIT drops rows before these items are computed. Items with subqueries can then be postponed too.
fn postpone(parts: &mut SelectClauses, level: &mut Level, is_limited: bool) -> Postponed {
    let values = &mut parts.items.values;
    let mut is_key = vec![false; values.len()];
    // The functions of one list return their rows side by side, so they are all called in one step.
    let mut needs_sets = level
        .subqueries
        .iter_mut()
        .flatten()
        .flat_map(|s| s.operands())
        .any(|expr| reads_set(expr));
    for key in parts.order.iter().chain(parts.distinct_on.iter().flatten()) {
        needs_sets |= reads_set(match key {
            OutputKey::Item(at) => {
                is_key[*at] = true;
                &values[*at].expr
            }
            OutputKey::Own(expr) => expr,
        });
    }
    let mut postponed = Postponed::default();
    let is_limited = is_limited
        && level.subqueries.iter_mut().flatten().all(|subquery| subquery.plan.is_repeatable());
    for (at, value) in values.iter_mut().enumerate().filter(|(at, _)| !is_key[*at]) {
        let has_sets = !needs_sets && reads_set(&value.expr);
        if has_sets || value.expr.is_volatile() || is_limited && has_subquery(&value.expr) {
            postponed.has_sets |= has_sets;
            postponed.places.push(at);
            postponed.exprs.push(std::mem::replace(&mut value.expr, Expr::constant(Datum::Null)));
        }
    }
    postponed
}

/// Returns the column of a key. It is appended to `exprs` unless one of them computes it.
fn place(key: OutputKey, exprs: &mut Vec<Expr>) -> Expr {
    budget::search(exprs.len());
    Expr::Column(match key {
        OutputKey::Item(at) => at,
        OutputKey::Own(expr) => {
            exprs.iter().position(|known| *known == expr).unwrap_or_else(|| {
                exprs.push(expr);
                exprs.len() - 1
            })
        }
    })
}

/// Changes an expression over `width` columns into one over `exprs`, and appends the columns that it needs to them.
fn carry(expr: &mut Expr, width: usize, exprs: &mut Vec<Expr>) {
    let mut open = vec![expr];
    while let Some(part) = open.pop() {
        if matches!(part, Expr::Column(at) if *at < width) {
            *part = place(OutputKey::Own(part.clone()), exprs);
        } else {
            open.extend(part.children_mut());
        }
    }
}

/// Sorts the rows, and keeps the first one for each value of the keys of DISTINCT ON.
fn sorted(
    plan: LogicalPlan,
    order: &[SortKey],
    on: Option<Vec<Expr>>,
    query: &Query,
) -> Result<LogicalPlan, SqlError> {
    let input = Box::new(plan);
    let mut keys = order.to_vec();
    let Some(on) = on else {
        return Ok(if keys.is_empty() { *input } else { LogicalPlan::Sort { input, keys } });
    };
    // ORDER BY can have another key only after all those of DISTINCT ON.
    let leading = order.iter().take_while(|key| on.contains(&key.expr)).count();
    let is_leading = |expr: &Expr| order[..leading].iter().any(|key| key.expr == *expr);
    if leading < order.len() && !on.iter().all(is_leading) {
        let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
        return Err(wrong_order(message, query));
    }
    for expr in &on {
        if !keys.iter().any(|key| key.expr == *expr) {
            keys.push(SortKey { expr: expr.clone(), descending: false, nulls_first: false });
        }
    }
    Ok(LogicalPlan::Distinct { input: Box::new(LogicalPlan::Sort { input, keys }), on: Some(on) })
}

fn wrong_order(message: &str, query: &Query) -> SqlError {
    let position = query.order_by.first().map_or(0, |item| item.expr.position);
    SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message).at(position)
}
