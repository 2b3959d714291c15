//! Binds set-returning functions in expressions.
//!
//! A bound call is a placeholder, a column from [`SET_BASE`] on. [`Binder::expand`] adds an operator to the plan that
//! calls the functions, and replaces the placeholders. The arguments of a call may contain other calls. These are
//! called first, by an operator of their own.
//!
//! # Source
//!
//! PostgreSQL 15, "SQL Functions Returning Sets" (xfunc-sql); `nodeProjectSet.c`, `split_pathtarget_at_srfs`.

use super::binder::{Binder, Clause, SET_BASE, Typed, WINDOW_BASE};
use super::registry::Candidate;
use super::types::{restricted, restricted_row};
use crate::plan::{LogicalPlan, SetCall};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, BindHook};
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;
use std::sync::Arc;

const LATERAL_HINT: &str =
    "You might be able to move the set-returning function into a LATERAL FROM item.";

/// A bound call of a set-returning function.
#[derive(Clone, Debug)]
pub(super) struct BoundSet {
    pub(super) call: SetCall,
    /// The type of its value. [`DataType::Record`] if it returns several columns.
    pub(super) ty: DataType,
    pub(super) position: u32,
}

impl BoundSet {
    /// Returns the names and types of its columns. `name` is that of a column without a name.
    pub(super) fn columns(&self, name: &str) -> Vec<(String, DataType)> {
        if let (2.., DataType::Row(ty)) = (self.call.width, &self.ty) {
            return ty.fields.clone();
        }
        let def = self.call.function.and_then(functions::by_id);
        match def.map_or(&[][..], |def| def.columns) {
            [] => vec![(name.to_owned(), self.ty.clone())],
            columns => columns
                .iter()
                .map(|(name, oid)| {
                    let ty = DataType::from_oid(*oid, -1).unwrap_or(DataType::Text);
                    ((*name).to_owned(), ty)
                })
                .collect(),
        }
    }
}

impl Clause {
    /// Returns PostgreSQL's name of the clause if it may not contain set-returning functions, otherwise `None`.
    fn refuses_sets(self) -> Option<&'static str> {
        match self {
            Self::Select | Self::GroupBy | Self::OrderBy | Self::From => None,
            Self::Where
            | Self::JoinOn
            | Self::Having
            | Self::Limit
            | Self::Values
            | Self::Returning
            | Self::Default
            | Self::Update
            | Self::Check
            | Self::Computed
            | Self::Conversion => Some(self.refuses_aggregates().unwrap_or("HAVING")),
            Self::Window => None, // refused by the caller
        }
    }
}

impl Binder<'_> {
    /// Binds a call of a set-returning function.
    pub(super) fn set_call(
        &mut self,
        candidate: &Candidate,
        args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let level = self.level();
        if level.in_aggregate {
            let message = "aggregate function calls cannot contain set-returning function calls";
            let error = SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message);
            return Err(error.at(position).hint(LATERAL_HINT));
        }
        if let Some(place) = level.clause.refuses_sets() {
            return Err(not_allowed(place, position));
        }
        let element = args.first().and_then(|arg| arg.ty.element());
        let value = self.call_candidate(candidate, args, position)?;
        let Typed { expr: Expr::Call { function, args, .. }, ty, rules, .. } = value else {
            return Ok(value); // never: only comparisons are no calls
        };
        let width = candidate.function.columns.len().max(1);
        let call = SetCall { function: Some(function), args, width };
        let field = |(name, oid): &(&str, u32)| {
            let ty = DataType::from_oid(*oid, -1).filter(|ty| *ty != DataType::AnyElement);
            ((*name).to_owned(), ty.or(element.clone()).unwrap_or(DataType::Text))
        };
        let ty = if 1 < width {
            DataType::Row(Arc::new(RowType::new(
                candidate.function.columns.iter().map(field).collect(),
            )))
        } else {
            ty
        };
        // A key that repeats a call of the select list has its values. A printed `(f()).*` repeats its call for each field.
        let clause = self.level().clause;
        let is_shared =
            clause == Clause::OrderBy || clause == Clause::Select && self.trace.is_some();
        let sets = &mut self.level().sets;
        budget::search(sets.len());
        let earlier = sets
            .iter()
            .take_while(|_| is_shared)
            .position(|set| set.as_ref().is_some_and(|set| set.call == call));
        let mut expr = Expr::Column(SET_BASE + earlier.unwrap_or(sets.len()));
        sets.extend(earlier.is_none().then(|| Some(BoundSet { call, ty: ty.clone(), position })));
        // In FROM, the module `table_function` applies the rules.
        if candidate.function.hook == Some(BindHook::PopulateRecord)
            && self.level().clause != Clause::From
        {
            expr = restricted(restricted_row(expr, &ty), &ty, rules);
        }
        Ok(Typed::new(expr, ty, position).ruled(rules))
    }

    /// Binds a part of an expression whose operands are not always evaluated. They may not contain set-returning
    /// functions. `what` is the name of the expression.
    pub(super) fn without_sets<R>(
        &mut self,
        what: &str,
        bind: impl FnOnce(&mut Self) -> Result<R, SqlError>,
    ) -> Result<R, SqlError> {
        let before = self.level().sets.len();
        let result = bind(self)?;
        match self.level().sets.get(before..) {
            Some([.., Some(set)]) => Err(not_allowed(what, set.position).hint(LATERAL_HINT)),
            _ => Ok(result), // none was added
        }
    }

    /// Replaces equal calls by the first of them, so that a key of GROUP BY equals the same call in the select
    /// list.
    pub(super) fn merge_equal_sets(&mut self, exprs: &mut [&mut Expr]) {
        let sets = &self.level().sets;
        let same = |at: usize| {
            let set = sets[at].as_ref()?;
            budget::search(at);
            let is_it =
                |other: &Option<BoundSet>| other.as_ref().map(|o| &o.call) == Some(&set.call);
            let volatile = set.call.args.iter().any(Expr::is_volatile);
            sets.iter().position(is_it).filter(|first| *first < at && !volatile)
        };
        let first: Vec<usize> = (0..sets.len()).map(|at| same(at).unwrap_or(at)).collect();
        let place = |at: usize| first.get(at).map(|first| Expr::Column(SET_BASE + first));
        exprs.iter_mut().for_each(|expr| replace(expr, &place));
        let level = self.level();
        level.exprs().into_iter().for_each(|expr| replace(expr, &place));
        // Nothing refers to the others any more.
        for (at, set) in level.sets.iter_mut().enumerate() {
            if first[at] != at {
                *set = None;
            }
        }
    }

    /// Adds operators to the plan that call the set-returning functions in `roots`. Replaces their placeholders in
    /// all expressions of the level and in `exprs`.
    pub(super) fn expand(
        &mut self,
        mut plan: LogicalPlan,
        roots: &[Expr],
        exprs: &mut [&mut Expr],
    ) -> Result<LogicalPlan, SqlError> {
        let mut wanted = Vec::new();
        for root in roots {
            self.reach(root, &mut wanted);
        }
        while !wanted.is_empty() {
            let sets = &mut self.level().sets;
            // Calls whose arguments contain no other call.
            let is_ready = |at: &usize| match &sets[*at] {
                Some(set) => !set.call.args.iter().any(reads_set),
                None => true, // called before
            };
            let (ready, rest): (Vec<usize>, Vec<usize>) = wanted.into_iter().partition(is_ready);
            wanted = rest;
            assert!(!ready.is_empty(), "calls of functions contain each other");
            let mut calls = Vec::new();
            let mut places = Vec::new();
            let mut next = plan.width();
            for at in ready {
                let Some(mut set) = sets[at].take() else { continue };
                places.push((
                    at,
                    match (set.call.width, set.ty) {
                        (width @ 2.., DataType::Row(ty)) => {
                            // A further column is NULL after the last row of a function with fewer rows than its neighbours.
                            set.call.width += 1;
                            let items = (next..next + width).map(Expr::Column).collect();
                            super::row::only_if(
                                Expr::Column(next + width),
                                Expr::Row { ty, items, is_whole: true },
                            )
                        }
                        _ => Expr::Column(next),
                    },
                ));
                next += set.call.width;
                calls.push(set.call);
            }
            let place =
                |at: usize| places.iter().find(|(set, _)| *set == at).map(|(_, to)| to.clone());
            exprs.iter_mut().for_each(|expr| replace(expr, &place));
            self.level().exprs().into_iter().for_each(|expr| replace(expr, &place));
            plan = LogicalPlan::Expand { input: Box::new(plan), calls, ordinality: false };
        }
        Ok(plan)
    }

    /// Adds the calls in an expression, and those in their arguments, to `found`.
    fn reach(&mut self, expr: &Expr, found: &mut Vec<usize>) {
        let mut known = found.len();
        numbers(expr, found);
        while let Some(at) = found.get(known) {
            if let Some(set) = self.level().sets.get(*at).cloned().flatten() {
                set.call.args.iter().for_each(|arg| numbers(arg, found));
            }
            known += 1;
        }
    }
}

/// Adds the numbers of the calls in an expression to `found`.
fn numbers(expr: &Expr, found: &mut Vec<usize>) {
    expr.walk(&mut |part| {
        if let Expr::Column(at) = part
            && let Some(at) = at.checked_sub(SET_BASE)
            && !found.contains(&at)
        {
            found.push(at);
        }
    });
}

fn not_allowed(place: &str, position: u32) -> SqlError {
    let message = format!("set-returning functions are not allowed in {place}");
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position)
}

/// Whether an expression contains the placeholder of a set-returning function.
pub(super) fn reads_set(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |part| found |= matches!(part, Expr::Column(at) if SET_BASE <= *at));
    found
}

/// Whether an expression contains the placeholder of a window function or a set-returning function. These are computed
/// after most subqueries.
pub(super) fn reads_later(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |part| found |= matches!(part, Expr::Column(at) if WINDOW_BASE <= *at));
    found
}

/// Replaces placeholders. `place` returns the column for the number of a call.
fn replace(expr: &mut Expr, place: &impl Fn(usize) -> Option<Expr>) {
    if let Expr::Column(column) = expr {
        if let Some(to) = column.checked_sub(SET_BASE).and_then(place) {
            *expr = to;
        }
        return;
    }
    for child in expr.children_mut() {
        replace(child, place);
    }
}
