//! Evaluates the expressions of a routine that need no statement: they read no table, and have no effect.
//!
//! # Source
//!
//! PostgreSQL 15, "Plan Caching" of PL/pgSQL.

use std::rc::Rc;
use std::sync::Arc;

use smallvec::SmallVec;

use super::frame::{CallFrame, SitePlan, TypedValue};
use shardforge_base::error::SqlError;
use shardforge_base::work;
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::planned::Planned;
use shardforge_parser::plpgsql::program::{AssignTarget, CodeStep, SiteId};
use shardforge_planner::plan::{PhysicalPlan, PlanRoot};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{Expr, Stop, try_eval};
use shardforge_value::functions::FunctionId;

const ARRAY_APPEND: FunctionId = FunctionId(378);

/// An expression whose columns are variables.
pub(super) struct SimpleExpr {
    expr: Expr,
    variables: Vec<usize>,
}

impl SimpleExpr {
    /// Returns the expression of a plan that is `SELECT expression` over so many variables.
    pub(super) fn of(planned: &Planned, count: usize) -> Option<Self> {
        let PlanRoot::Query(PhysicalPlan::Project { input, exprs }) = &planned.plan.root else {
            return None;
        };
        let (PhysicalPlan::Values { rows, width: 0 }, [expr]) = (&**input, &exprs[..]) else {
            return None;
        };
        let is_alone = rows.len() == 1
            && planned.plan.ctes.is_empty()
            && !planned.reads_indirectly
            && planned.needs.requirements.is_empty();
        if !is_alone || count < planned.plan.parameter_slots || expr.is_volatile() {
            return None;
        }
        let mut expr = expr.clone();
        let mut variables = Vec::new();
        let mut open = vec![&mut expr];
        while let Some(part) = open.pop() {
            if let Expr::Param(at) = *part {
                *part = Expr::Column(variables.len());
                variables.push(at);
            }
            open.extend(part.children_mut());
        }
        Some(Self { expr, variables })
    }

    pub(super) fn is_constant(&self) -> bool {
        matches!(self.expr, Expr::Const(..))
    }

    /// Returns the item, if the expression appends one to the array in a variable.
    fn appended_to(&self, variable: usize) -> Option<&Expr> {
        let Expr::Call { function: ARRAY_APPEND, args, .. } = &self.expr else { return None };
        let [Expr::Column(at), item] = &args[..] else { return None };
        (self.variables[*at] == variable).then_some(item)
    }
}

impl CallFrame {
    /// Returns the value of an expression, or `None` if it has to run as a statement. Its first run always does.
    pub(super) fn simple_value(&self, site: SiteId) -> Result<Option<TypedValue>, SqlError> {
        self.simple_part(site, |simple| Some(&simple.expr))
    }

    /// Runs `variable := variable || item` without a copy of the array. Returns false and changes nothing if that is not possible.
    #[inline]
    pub(super) fn simple_append(
        &mut self,
        variable: usize,
        site: SiteId,
    ) -> Result<bool, SqlError> {
        let slot = &self.slots[variable];
        if !matches!(slot.value, Datum::Array(_)) || !slot.is_plain() {
            return Ok(false);
        }
        let Some((item, ty)) = self.simple_part(site, |simple| simple.appended_to(variable))?
        else {
            return Ok(false);
        };
        let slot = &mut self.slots[variable];
        let (Datum::Array(array), true) = (&mut slot.value, ty == slot.ty) else {
            return Ok(false);
        };
        let (Some(at), Some(array)) = (array.next_subscript(), Arc::get_mut(array)) else {
            return Ok(false);
        };
        self.context.charge(item.size_bytes())?;
        array
            .set_element(&[Datum::Int4(at)], &item)
            .inspect_err(|_| self.context.release(item.size_bytes()))
    }

    /// Returns the value of a part of an expression, with the type of the whole one.
    #[inline]
    fn simple_part(
        &self,
        site: SiteId,
        part: impl FnOnce(&SimpleExpr) -> Option<&Expr>,
    ) -> Result<Option<TypedValue>, SqlError> {
        let context = &self.context;
        let plans = self.compiled.plans.borrow();
        let Some(SitePlan { planned, catalog, used, rules, simple: Some(simple), .. }) =
            plans.get(&site)
        else {
            return Ok(None);
        };
        let Some(expr) = part(simple) else { return Ok(None) };
        let is_current = context.open.held_catalog().is_some_and(|held| {
            Rc::as_ptr(&held) == catalog.as_ptr() && planned.search_path == *context.path(&held)
        }) && context.open.has_newest_authority()
            && !context.has_changed_settings()
            && used.iter().chain(&simple.variables).all(|at| {
                planned.parameters[*at] == self.slots[*at].ty
                    && rules[*at].domain == self.slots[*at].rules.domain
            });
        if !is_current || work::is_slice_spent() {
            return Ok(None);
        }
        let row: SmallVec<Datum, 4> =
            simple.variables.iter().map(|at| self.slots[*at].value.clone()).collect();
        match Evaluator::of(context).with(|context| try_eval(expr, &row, context, work::total())) {
            Ok(value) => Ok(Some((value, planned.plan.fields[0].ty.clone()))),
            Err(Stop::Failed(error)) => Err(error),
            Err(Stop::Effect | Stop::Slice) => Ok(None),
        }
    }

    /// Runs the assignments of simple expressions to whole variables at the start of some statements, and returns the others.
    pub(super) fn simple_steps<'a>(
        &mut self,
        mut steps: &'a [CodeStep],
    ) -> Result<&'a [CodeStep], SqlError> {
        while let [
            CodeStep::At(line, what),
            CodeStep::Assign(AssignTarget { variable, field: None, subscripts }, site),
            rest @ ..,
        ] = steps
            && subscripts.is_empty()
            && self.slots[*variable].is_plain()
            && !self.compiled.code.variables[*variable].not_null
        {
            self.place.step.set((*line, *what));
            if self.simple_append(*variable, *site)? {
                steps = rest;
                continue;
            }
            let Some(value) = self.simple_value(*site)? else { break };
            let value = self.convert(value, &self.slots[*variable].ty)?;
            self.context.charge(value.size_bytes())?;
            self.context
                .release(std::mem::replace(&mut self.slots[*variable].value, value).size_bytes());
            steps = rest;
        }
        Ok(steps)
    }
}
