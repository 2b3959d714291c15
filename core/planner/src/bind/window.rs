//! Binds window functions.
//!
//! A bound call is a placeholder, a column from [`WINDOW_BASE`] on. [`Binder::add_windows`] adds the operators that
//! compute the functions, after the grouping, and replaces the placeholders.
//!
//! # Source
//!
//! PostgreSQL 15, "Window Functions"; `parse_clause.c` (`transformWindowDefinitions`).

use std::borrow::Cow;

use super::apply::Applied;
use super::binder::{Binder, Clause, Typed, WINDOW_BASE};
use super::call::types_of;
use super::collated::KeyUse;
use super::registry::Candidate;
use super::sets::reads_set;
use crate::plan::{Frame, FrameEnd, LogicalPlan, SortKey, WindowCall};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    FrameBound, FrameExclusion, FrameUnit, FunctionCall, Name, Window, WindowFrame,
};
use shardforge_value::expr::Expr;
use shardforge_value::functions::{FunctionDef, Implementation, WindowFunction};
use shardforge_value::types::{CastContext, DataType};

/// A bound call of a window function.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct BoundWindow {
    partition: Vec<Expr>,
    order: Vec<SortKey>,
    call: WindowCall,
}

impl BoundWindow {
    /// Replaces the subqueries in the call by columns. FILTER defers those in the arguments.
    pub(super) fn place_subqueries(&mut self, applied: &mut Applied<'_>) {
        let WindowCall { args, filter, .. } = &mut self.call;
        applied.place_filtered(filter.as_mut(), args);
        self.exprs_mut().for_each(|expr| applied.place(expr));
    }

    /// Returns all expressions of the call and its window.
    pub(super) fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let order = self.order.iter_mut().map(|key| &mut key.expr);
        self.partition.iter_mut().chain(order).chain(self.call.exprs_mut())
    }
}

fn windowing(message: impl Into<String>, position: u32) -> SqlError {
    SqlError::new(sqlstate::WINDOWING_ERROR, message).at(position)
}

fn unsupported(message: &str, position: u32) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position)
}

/// Returns the error 0A000 for a clause that a call with OVER cannot have.
fn check_window_clauses(
    call: &FunctionCall,
    function: &FunctionDef,
    position: u32,
) -> Result<(), SqlError> {
    let refused = match function.implementation {
        Implementation::Aggregate(kind) if kind.is_ordered_set() => {
            &format!("OVER is not supported for ordered-set aggregate {}", function.name)
        }
        _ if call.distinct => "DISTINCT is not implemented for window functions",
        _ if !call.order_by.is_empty() => {
            "aggregate ORDER BY is not implemented for window functions"
        }
        Implementation::Window(_) if call.filter.is_some() => {
            "FILTER is not implemented for non-aggregate window functions"
        }
        _ => return Ok(()), // has no such clause
    };
    Err(unsupported(refused, position))
}

impl Clause {
    /// Returns PostgreSQL's name of the clause if it may not contain window functions, otherwise `None`.
    fn refuses_windows(self) -> Option<&'static str> {
        match self {
            Self::Select | Self::OrderBy => None,
            Self::Window => Some("window definitions"),
            Self::Having => Some("HAVING"),
            other => other.refuses_aggregates(),
        }
    }
}

impl Binder<'_> {
    /// Binds a call with an OVER clause.
    pub(super) fn window_call(
        &mut self,
        call: &FunctionCall,
        over: &Window,
        mut chosen: Candidate,
        mut args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        // Bind the window and FILTER.
        check_window_clauses(call, chosen.function, position)?;
        let window = self.resolved_window(over)?;
        let (partition, order, frame) =
            self.within(Clause::Window, |binder| binder.window_parts(&window))?;
        // FILTER counts as a part of a window call, and not of an aggregate.
        let filter = self.within_call(false, true, |binder| {
            call.filter.as_ref().map(|filter| binder.condition(filter, "FILTER")).transpose()
        })?;

        // The function is an aggregate or a window function.
        let (function, args, ty) = match chosen.function.implementation {
            Implementation::Aggregate(kind) => {
                let (resolved, args) = self.aggregate_call(kind, chosen, args)?;
                let ty = resolved.returns.clone();
                (WindowFunction::Aggregate(resolved), args, ty)
            }
            Implementation::Window(function) => {
                chosen.resolve_types(&types_of(&args))?;
                self.apply_hook(&mut chosen, &mut args)?;
                (function.clone(), self.cast_arguments(&chosen, args)?, chosen.returns)
            }
            _ => {
                let message = format!(
                    "OVER specified, but {} is not a window function nor an aggregate function",
                    call.name
                );
                return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).at(position));
            }
        };
        if args.iter().chain(&filter).any(reads_set) {
            let message = "window function calls cannot contain set-returning function calls";
            let hint =
                "You might be able to move the set-returning function into a LATERAL FROM item.";
            return Err(unsupported(message, position).hint(hint));
        }
        let call = WindowCall { function, args, filter, frame };
        let mut bound = BoundWindow { partition, order, call };
        // Each volatile call has its own value, unless ORDER BY repeats an item of the select list.
        let is_own = self.level().clause != Clause::OrderBy
            && bound.call.exprs_mut().any(|expr| expr.is_volatile());

        // Equal calls share one result column.
        let windows = &mut self.level().windows;
        let at = windows.iter().position(|known| !is_own && *known == bound).unwrap_or_else(|| {
            windows.push(bound);
            windows.len() - 1
        });
        Ok(Typed::new(Expr::Column(WINDOW_BASE + at), ty, position))
    }

    /// Returns an error if the current clause or call cannot contain a window function.
    pub(super) fn check_window_place(&mut self, position: u32) -> Result<(), SqlError> {
        let level = self.level();
        if level.in_window {
            return Err(windowing("window function calls cannot be nested", position));
        }
        if level.in_aggregate {
            let message = "aggregate function calls cannot contain window function calls";
            return Err(SqlError::new(sqlstate::GROUPING_ERROR, message).at(position));
        }
        if let Some(place) = level.clause.refuses_windows() {
            let message = format!("window functions are not allowed in {place}");
            return Err(windowing(message, position));
        }
        Ok(())
    }

    /// Adds the windows of a WINDOW clause to the level.
    pub(super) fn name_windows(&mut self, windows: &[(Name, Window)]) -> Result<(), SqlError> {
        for (name, window) in windows {
            budget::search(self.level().named_windows.len());
            if self.level().named_windows.iter().any(|(known, _)| *known == name.text) {
                let message = format!("window \"{name}\" is already defined");
                return Err(windowing(message, window.position));
            }
            let window = self.copied_window(window, true)?;
            self.level().named_windows.push((name.text.clone(), window));
        }
        Ok(())
    }

    /// Returns the window of OVER, with the clauses of the named window that `OVER w` or `OVER (w …)` refers to.
    /// A window without a base is not copied, because [`super::repeats`] identifies its subqueries by their addresses.
    fn resolved_window<'w>(&mut self, over: &'w Window) -> Result<Cow<'w, Window>, SqlError> {
        match &over.base {
            None => Ok(Cow::Borrowed(over)),
            Some(base) if over.is_name => self.named_window(base, over.position).map(Cow::Owned),
            Some(_) => self.copied_window(over, false).map(Cow::Owned),
        }
    }

    fn named_window(&mut self, name: &Name, position: u32) -> Result<Window, SqlError> {
        budget::search(self.level().named_windows.len());
        let found = self.level().named_windows.iter().find(|(known, _)| *known == name.text);
        found.map(|(_, window)| window.clone()).ok_or_else(|| {
            let message = format!("window \"{name}\" does not exist");
            SqlError::new(sqlstate::UNDEFINED_OBJECT, message).at(position)
        })
    }

    /// Returns a window together with the parts of the window that it is based on.
    /// `is_named` means that it is defined in a WINDOW clause, and not in OVER. That affects only a hint.
    fn copied_window(&mut self, window: &Window, is_named: bool) -> Result<Window, SqlError> {
        let Some(name) = &window.base else { return Ok(window.clone()) };
        let position = window.position;
        let base = self.named_window(name, position)?;
        let cannot = |clause: &str| {
            let message = format!("cannot override {clause} clause of window \"{name}\"");
            Err(windowing(message, position))
        };
        if !window.partition_by.is_empty() {
            return cannot("PARTITION BY");
        }
        if !window.order_by.is_empty() && !base.order_by.is_empty() {
            return cannot("ORDER BY");
        }
        if base.frame.is_some() {
            let message = format!("cannot copy window \"{name}\" because it has a frame clause");
            let error = windowing(message, position);
            let is_bare = !is_named && window.order_by.is_empty() && window.frame.is_none();
            return Err(match is_bare {
                true => error.hint("Omit the parentheses in this OVER clause."),
                false => error,
            });
        }
        let order_by = if base.order_by.is_empty() { &window.order_by } else { &base.order_by };
        Ok(Window { partition_by: base.partition_by, order_by: order_by.clone(), ..window.clone() })
    }

    /// Binds PARTITION BY, ORDER BY and the frame.
    fn window_parts(
        &mut self,
        window: &Window,
    ) -> Result<(Vec<Expr>, Vec<SortKey>, Frame), SqlError> {
        let mut partition = Vec::with_capacity(window.partition_by.len());
        for expr in &window.partition_by {
            let key = self.clause_key(expr, KeyUse::Equality)?.expr;
            shardforge_base::budget::search(partition.len());
            if !partition.contains(&key) {
                partition.push(key);
            }
        }
        let mut order = Vec::with_capacity(window.order_by.len());
        let mut ty = DataType::Unknown;
        for item in &window.order_by {
            let key = self.clause_key(&item.expr, KeyUse::Order)?;
            ty = key.ty;
            order.push(super::query::sort_key(key.expr, item));
        }
        if partition.iter().chain(order.iter().map(|key| &key.expr)).any(reads_set) {
            let what = "a set-returning function in a window definition";
            return Err(SqlError::unsupported(what).at(window.position));
        }
        let frame = match &window.frame {
            Some(frame) => self.frame(frame, &order, &ty, window.position)?,
            None => Frame {
                unit: FrameUnit::Range,
                start: FrameEnd::Unbounded,
                end: FrameEnd::CurrentRow,
                exclusion: FrameExclusion::Nothing,
            },
        };
        Ok((partition, order, frame))
    }

    /// Binds a frame. `ty` is the type of the last sort key.
    fn frame(
        &mut self,
        frame: &WindowFrame,
        order: &[SortKey],
        ty: &DataType,
        position: u32,
    ) -> Result<Frame, SqlError> {
        let has_offset = [&frame.start, &frame.end]
            .iter()
            .any(|bound| matches!(bound, FrameBound::Preceding(_) | FrameBound::Following(_)));
        let unit = frame.unit;
        let word = match unit {
            FrameUnit::Rows => "ROWS",
            FrameUnit::Range => "RANGE",
            FrameUnit::Groups => "GROUPS",
        };
        if unit == FrameUnit::Range && has_offset && order.len() != 1 {
            let message =
                "RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column";
            return Err(windowing(message, position));
        }
        if unit == FrameUnit::Groups && order.is_empty() {
            return Err(windowing("GROUPS mode requires an ORDER BY clause", position));
        }
        let ty = (unit == FrameUnit::Range).then_some(ty);
        Ok(Frame {
            unit,
            start: self.frame_end(&frame.start, ty, word)?,
            end: self.frame_end(&frame.end, ty, word)?,
            exclusion: frame.exclusion,
        })
    }

    /// Binds the start or the end of a frame. `ty` is the type of the sort key for RANGE, and `None` for ROWS and GROUPS.
    /// `word` is that keyword, for error messages.
    fn frame_end(
        &mut self,
        bound: &FrameBound,
        ty: Option<&DataType>,
        word: &str,
    ) -> Result<FrameEnd, SqlError> {
        let offset = match bound {
            FrameBound::UnboundedPreceding | FrameBound::UnboundedFollowing => {
                return Ok(FrameEnd::Unbounded);
            }
            FrameBound::CurrentRow => return Ok(FrameEnd::CurrentRow),
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => offset,
        };
        let value = self.expr(offset)?;
        let position = value.position;
        let mut reads = false;
        value.expr.walk(&mut |part| reads |= matches!(part, Expr::Column(_) | Expr::Subquery(_)));
        if reads {
            let message = format!("argument of {word} must not contain variables");
            let state = sqlstate::INVALID_COLUMN_REFERENCE;
            return Err(SqlError::new(state, message).at(position));
        }
        let offset = self.frame_offset(value, ty, word)?;
        Ok(match bound {
            FrameBound::Preceding(_) => FrameEnd::Preceding(offset),
            _ => FrameEnd::Following(offset),
        })
    }

    /// Casts an offset to the type that the executor adds to a sort key of type `ty`, or counts with.
    fn frame_offset(
        &mut self,
        offset: Typed,
        ty: Option<&DataType>,
        word: &str,
    ) -> Result<Expr, SqlError> {
        let from = offset.ty.clone();
        let position = offset.position;

        // Without a key type, the offset counts rows or groups.
        let Some(ty) = ty else {
            let value = self.try_coerce(offset, &DataType::Int8, CastContext::Assignment)?;
            return value.map(|value| value.expr).ok_or_else(|| {
                let from = from.base_name();
                let message = format!("argument of {word} must be type bigint, not type {from}");
                SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(position)
            });
        };

        // For RANGE, the type of the sort key determines that of the offset.
        let what = "RANGE with offset PRECEDING/FOLLOWING is not supported for column type";
        let to = match ty {
            DataType::Int2 | DataType::Int4 | DataType::Int8 => DataType::Int8,
            DataType::Numeric { .. } => DataType::NUMERIC,
            DataType::Float4 | DataType::Float8 => DataType::Float8,
            DataType::Time
            | DataType::Date
            | DataType::Timestamp
            | DataType::Timestamptz
            | DataType::Interval => DataType::Interval,
            _ if ty.oid() == shardforge_value::types::type_table::oid::TIMETZ => DataType::Interval,
            _ => return Err(unsupported(&format!("{what} {}", ty.base_name()), position)),
        };
        match self.try_coerce(offset, &to, CastContext::Implicit)? {
            Some(value) => Ok(value.expr),
            None => {
                let ty = ty.base_name();
                let from = from.base_name();
                let message = format!("{what} {ty} and offset type {from}");
                let hint = "Cast the offset value to an appropriate type.";
                Err(unsupported(&message, position).hint(hint))
            }
        }
    }

    /// Adds operators to the plan that compute the window functions. Replaces their placeholders in all expressions
    /// of the level and in `exprs`.
    pub(super) fn add_windows(
        &mut self,
        mut plan: LogicalPlan,
        exprs: &mut [&mut Expr],
    ) -> LogicalPlan {
        let mut rest: Vec<(usize, BoundWindow)> =
            std::mem::take(&mut self.level().windows).into_iter().enumerate().collect();
        while let Some((_, BoundWindow { partition, order, .. })) = rest.first().cloned() {
            // Functions with the same window share an operator.
            let (same, others): (Vec<_>, Vec<_>) = rest
                .into_iter()
                .partition(|(_, other)| other.partition == partition && other.order == order);
            rest = others;
            let width = plan.width();
            let places: Vec<usize> = same.iter().map(|(at, _)| *at).collect();
            let place = |at: usize| places.iter().position(|known| *known == at).map(|n| width + n);
            exprs.iter_mut().for_each(|expr| replace(expr, &place));
            self.level().exprs().into_iter().for_each(|expr| replace(expr, &place));
            let ascending =
                |expr: &Expr| SortKey { expr: expr.clone(), descending: false, nulls_first: false };
            let keys: Vec<SortKey> =
                partition.iter().map(ascending).chain(order.iter().cloned()).collect();
            if !keys.is_empty() {
                plan = LogicalPlan::Sort { input: Box::new(plan), keys };
            }
            let calls = same.into_iter().map(|(_, window)| window.call).collect();
            plan = LogicalPlan::Window { input: Box::new(plan), partition, order, calls };
        }
        plan
    }
}

/// Replaces placeholders. `place` returns the column for the number of a call.
fn replace(expr: &mut Expr, place: &impl Fn(usize) -> Option<usize>) {
    if let Expr::Column(column) = expr {
        // The placeholders of set-returning functions have still higher numbers, and must remain.
        let number = column.checked_sub(WINDOW_BASE).filter(|number| *number < WINDOW_BASE);
        if let Some(to) = number.and_then(place) {
            *column = to;
        }
        return;
    }
    for child in expr.children_mut() {
        replace(child, place);
    }
}
