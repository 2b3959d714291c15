//! The recursive evaluator: computes the value of each kind of node.
//!
//! Operands that are columns, constants or parameters are borrowed instead of copied.

use std::borrow::Cow;
use std::cell::Cell;

use smallvec::SmallVec;

use super::cast::cast;
use super::evaluation::{Evaluation, Operands, Stop, has_effect};
use super::pattern;
use super::regex::with_regex;
use super::tree::{CompareOp, Expr};
use crate::datum::{Array, Datum};
use crate::functions::{self, FunctionId};
use crate::types::DataType;
use crate::types::bounds::WorkBudget;
use crate::types::case::lower_case;
use crate::types::padding::ignores_padding;
use crate::types::record::compare;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

pub(super) type Value<'a> = Result<Cow<'a, Datum>, Stop>;
/// The result of a condition. `None` is SQL's unknown.
type Truth = Result<Option<bool>, Stop>;

/// Number of steps for a function call.
const CALL_STEPS: usize = 3;

#[cold]
fn missing(what: &str, index: usize) -> Stop {
    SqlError::new(sqlstate::INTERNAL_ERROR, format!("{what} {index} does not exist")).into()
}

/// Returns the value of an operand, and drops it and the operands before it.
#[inline(never)]
fn given_value<'a>(given: &Cell<Operands<'a>>, operand: &Expr) -> Value<'a> {
    let (operands, values) = given.get();
    let at = operands.iter().position(|candidate| std::ptr::eq(*candidate, operand));
    let at = at.ok_or_else(|| missing("operand", operands.len()))?;
    given.set((&operands[at + 1..], &values[at + 1..]));
    Ok(Cow::Borrowed(&values[at]))
}

#[cold]
#[inline(never)]
fn failed(error: &SqlError) -> Stop {
    error.clone().into()
}

fn boolean(value: Option<bool>) -> Datum {
    value.map_or(Datum::Null, Datum::Bool)
}

impl<'a> Evaluation<'a> {
    /// Evaluates an expression. Columns, constants and parameters are borrowed.
    ///
    /// All recursion passes through this function and `truth`. Each of their arms is a single call, which
    /// keeps the stack frames small.
    pub(super) fn value(&self, expr: &'a Expr, depth: usize) -> Value<'a> {
        match expr {
            Expr::Const(datum, _) => Ok(Cow::Borrowed(datum)),
            Expr::Column(index) => self.column(*index),
            Expr::Param(index) => self.param(*index),
            _ => match self.given {
                None => self.computed(expr, depth),
                Some(given) => given_value(given, expr),
            },
        }
    }

    #[inline(always)]
    pub(super) fn computed(&self, expr: &'a Expr, depth: usize) -> Value<'a> {
        match expr {
            Expr::Const(datum, _) => Ok(Cow::Borrowed(datum)),
            Expr::Column(index) => self.column(*index),
            Expr::Param(index) => self.param(*index),
            Expr::Local(index) => self.local(*index),
            Expr::Let { values, body } => self.with_locals(values, body, depth),
            Expr::Compare { .. }
            | Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::IsBool { .. }
            | Expr::IsDistinct { .. }
            | Expr::InList { .. }
            | Expr::AnyAll { .. }
            | Expr::Quantified { .. }
            | Expr::Like { .. }
            | Expr::Regex { .. } => self.truth_value(expr, depth),
            Expr::Call { function, args, .. } => self.call(*function, args, depth),
            Expr::Case { .. } | Expr::Coalesce(_) | Expr::NullIf(..) | Expr::MinMax { .. } => {
                self.choose(expr, depth)
            }
            Expr::Cast { expr, from, to, explicit } => self.cast(expr, from, to, *explicit, depth),
            Expr::Array { .. }
            | Expr::Subscript { .. }
            | Expr::Slice { .. }
            | Expr::Row { .. }
            | Expr::Field { .. } => self.array(expr, depth),
            Expr::Subquery(number) => Err(missing("subquery", *number)),
            Expr::Deferred { .. } => Err(Stop::Effect),
            Expr::Error(error) => Err(failed(error)),
        }
    }

    fn column(&self, index: usize) -> Value<'a> {
        self.row.get(index).map(Cow::Borrowed).ok_or_else(|| missing("column", index))
    }

    fn param(&self, index: usize) -> Value<'a> {
        let params = self.context.params;
        params.get(index).map(Cow::Borrowed).ok_or_else(|| missing("parameter", index))
    }

    fn local(&self, index: usize) -> Value<'a> {
        self.locals.get(index).map(Cow::Borrowed).ok_or_else(|| missing("operand", index))
    }

    #[inline(never)]
    fn with_locals(&self, values: &'a [Expr], body: &'a Expr, depth: usize) -> Value<'a> {
        let depth = self.deeper(depth)?;
        let held_before = self.held_bytes.get();
        let mut locals = Vec::with_capacity(values.len());
        for value in values {
            let value = self.value(value, depth)?.into_owned();
            self.hold(&value)?;
            locals.push(value);
        }
        let inner = self.in_let(&locals);
        let result = inner.value(body, depth)?.into_owned();
        self.steps.set(inner.steps.get());
        self.held_bytes.set(held_before);
        Ok(Cow::Owned(result))
    }

    #[inline(never)]
    fn truth_value(&self, expr: &'a Expr, depth: usize) -> Value<'a> {
        Ok(Cow::Owned(boolean(self.decided(expr, depth)?)))
    }

    #[inline(never)]
    fn cast(
        &self,
        expr: &'a Expr,
        from: &DataType,
        to: &DataType,
        explicit: bool,
        depth: usize,
    ) -> Value<'a> {
        self.step(CALL_STEPS);
        let value = self.value(expr, self.deeper(depth)?)?;
        self.check_slice()?;
        Ok(Cow::Owned(cast(&value, from, to, explicit, self.context)?))
    }

    #[inline(never)]
    fn call(&self, function: FunctionId, args: &'a [Expr], depth: usize) -> Value<'a> {
        let depth = self.deeper(depth)?;
        let def = functions::by_id(function).ok_or_else(|| {
            let message = format!("function with OID {} does not exist", function.0);
            SqlError::new(sqlstate::UNDEFINED_FUNCTION, message)
        })?;
        if !self.allows_effects && has_effect(def) {
            return Err(Stop::Effect);
        }
        self.step(CALL_STEPS);
        let mut values: SmallVec<Datum, 3> = SmallVec::new();
        let mut held_bytes = 0;
        for arg in args {
            let value = self.value(arg, depth)?;
            if def.strict && value.is_null() {
                self.held_bytes.set(self.held_bytes.get() - held_bytes);
                return Ok(Cow::Owned(Datum::Null));
            }
            if let Cow::Owned(datum) = &value {
                held_bytes += self.hold(datum)?;
            }
            values.push(value.into_owned());
        }
        self.check_slice()?;
        self.held_bytes.set(self.held_bytes.get() - held_bytes);
        Ok(Cow::Owned(functions::call(def, &values, self.context)?))
    }

    /// Evaluates a boolean expression.
    pub(super) fn truth(&self, expr: &'a Expr, depth: usize) -> Truth {
        match self.given {
            None => self.decided(expr, depth),
            Some(_) => self.datum_truth(expr, depth),
        }
    }

    #[inline(always)]
    fn decided(&self, expr: &'a Expr, depth: usize) -> Truth {
        match expr {
            Expr::Compare { op, left, right } => self.compare(*op, left, right, depth),
            Expr::And(parts) => self.all(parts, false, depth),
            Expr::Or(parts) => self.all(parts, true, depth),
            Expr::Not(part) => self.not(part, depth),
            Expr::IsNull { .. } | Expr::IsBool { .. } | Expr::IsDistinct { .. } => {
                self.is(expr, depth)
            }
            Expr::InList { expr, list, negated } => self.in_list(expr, list, *negated, depth),
            Expr::AnyAll { op, left, array, all } => self.any_all(*op, left, array, *all, depth),
            Expr::Quantified { test, left, array, all } => {
                self.quantified(test, [left, array], *all, depth)
            }
            Expr::Like { .. } | Expr::Regex { .. } => self.matches(expr, depth),
            _ => self.datum_truth(expr, depth), // another expression of type boolean
        }
    }

    #[inline(never)]
    fn compare(&self, op: CompareOp, left: &'a Expr, right: &'a Expr, depth: usize) -> Truth {
        let depth = self.deeper(depth)?;
        self.step(1);
        let left = self.value(left, depth)?;
        let right = self.value(right, depth)?;
        Ok(compare(op, &left, &right))
    }

    #[inline(never)]
    fn not(&self, part: &'a Expr, depth: usize) -> Truth {
        Ok(self.truth(part, self.deeper(depth)?)?.map(|value| !value))
    }

    #[inline(never)]
    fn is(&self, expr: &'a Expr, depth: usize) -> Truth {
        let depth = self.deeper(depth)?;
        Ok(Some(match expr {
            Expr::IsNull { expr, negated } => self.value(expr, depth)?.is_null() != *negated,
            Expr::IsBool { expr, value, negated } => {
                (self.truth(expr, depth)? == *value) != *negated
            }
            Expr::IsDistinct { left, right, negated } => {
                let same = *self.value(left, depth)? == *self.value(right, depth)?;
                same == *negated
            }
            _ => return Ok(None), // the caller passes only the kinds above
        }))
    }

    #[inline(never)]
    fn any_all(
        &self,
        op: CompareOp,
        left: &'a Expr,
        array: &'a Expr,
        all: bool,
        depth: usize,
    ) -> Truth {
        let depth = self.deeper(depth)?;
        let left = self.value(left, depth)?;
        let array = self.value(array, depth)?;
        if let Datum::Array(array) = &*array {
            self.step(array.items.len());
        }
        // For some types, each comparison reads the whole left operand.
        let budget = WorkBudget::begin_reading(array.size_bytes());
        any_all(&array, all, |item| {
            budget.check(0)?;
            Ok(compare(op, &left, item))
        })
    }

    #[inline(never)]
    fn quantified(
        &self,
        test: &Expr,
        [left, array]: [&'a Expr; 2],
        all: bool,
        depth: usize,
    ) -> Truth {
        let depth = self.deeper(depth)?;
        let mut locals = [self.value(left, depth)?.into_owned(), Datum::Null];
        any_all(&*self.value(array, depth)?, all, |item| {
            work::charge(work::EXPRESSION);
            locals[1] = item.clone();
            self.in_let(&locals).truth(test, depth)
        })
    }

    #[inline(never)]
    fn datum_truth(&self, expr: &'a Expr, depth: usize) -> Truth {
        match &*self.value(expr, depth)? {
            Datum::Null => Ok(None),
            Datum::Bool(value) => Ok(Some(*value)),
            other => Err(SqlError::new(
                sqlstate::INTERNAL_ERROR,
                format!("a boolean was expected, not {other:?}"),
            )
            .into()),
        }
    }

    /// Evaluates `AND` if `decisive` is false, `OR` if it is true. A part with the value `decisive`
    /// determines the result. Otherwise the result is null if a part is null.
    #[inline(never)]
    fn all(&self, parts: &'a [Expr], decisive: bool, depth: usize) -> Truth {
        let depth = self.deeper(depth)?;
        let mut unknown = false;
        for part in parts {
            self.step(1);
            match self.truth(part, depth)? {
                Some(value) if value == decisive => return Ok(Some(decisive)),
                Some(_) => {}
                None => unknown = true,
            }
        }
        Ok(if unknown { None } else { Some(!decisive) })
    }

    #[inline(never)]
    fn in_list(&self, expr: &'a Expr, list: &'a [Expr], negated: bool, depth: usize) -> Truth {
        let depth = self.deeper(depth)?;
        let value = self.value(expr, depth)?;
        let mut unknown = value.is_null() && !list.is_empty();
        for item in list {
            self.step(1);
            self.check_slice()?;
            match compare(CompareOp::Eq, &value, &*self.value(item, depth)?) {
                Some(true) => return Ok(Some(!negated)),
                Some(false) => {}
                None => unknown = true,
            }
        }
        Ok(if unknown { None } else { Some(negated) })
    }

    #[inline(never)]
    fn matches(&self, expr: &'a Expr, depth: usize) -> Truth {
        let depth = self.deeper(depth)?;
        let (string, pattern, negated) = match expr {
            Expr::Like { expr, pattern, negated, .. }
            | Expr::Regex { expr, pattern, negated, .. } => (expr, pattern, *negated),
            _ => return Ok(None), // the caller passes only these two kinds
        };
        let string = self.value(string, depth)?;
        let pattern = self.value(pattern, depth)?;
        let Some(pattern) = pattern.as_str() else { return Ok(None) };
        let string = match (&*string, expr) {
            (Datum::Char(text, _), Expr::Like { escape: None, .. }) if ignores_padding(pattern) => {
                Some(text.as_str().into())
            }
            (value, _) => value.padded(),
        };
        let Some(string) = string.as_deref() else { return Ok(None) };
        let found = match expr {
            Expr::Like { escape, case_insensitive, .. } => {
                let escape = match escape {
                    None => Some('\\'),
                    Some(escape) => match self.value(escape, depth)?.as_str() {
                        None => return Ok(None),
                        Some(text) => pattern::escape_character(text)?,
                    },
                };
                if *case_insensitive {
                    // The escape character keeps its case, so it is replaced first.
                    let pattern = match escape {
                        Some('\\') => lower_case(pattern),
                        _ => lower_case(&pattern::with_backslash(pattern, escape)),
                    };
                    pattern::like_matches(&lower_case(string), &pattern, Some('\\'))?
                } else {
                    pattern::like_matches(string, pattern, escape)?
                }
            }
            Expr::Regex { case_insensitive, .. } => {
                with_regex(pattern, *case_insensitive, |search| search.is_match(string))?
            }
            _ => return Ok(None), // excluded above
        };
        Ok(Some(found != negated))
    }

    /// Evaluates expressions that return one of their operands.
    #[inline(never)]
    fn choose(&self, expr: &'a Expr, depth: usize) -> Value<'a> {
        let depth = self.deeper(depth)?;
        match expr {
            Expr::Case { operand, branches, otherwise } => {
                let operand = match operand {
                    Some(operand) => Some(self.value(operand, depth)?),
                    None => None,
                };
                // Only the first branch that matches is evaluated.
                for (when, then) in branches {
                    self.step(1);
                    let taken = match &operand {
                        None => self.truth(when, depth)?,
                        Some(operand) => {
                            compare(CompareOp::Eq, operand, &*self.value(when, depth)?)
                        }
                    };
                    if taken == Some(true) {
                        return self.value(then, depth);
                    }
                }
                match otherwise {
                    Some(otherwise) => self.value(otherwise, depth),
                    None => Ok(Cow::Owned(Datum::Null)),
                }
            }
            Expr::Coalesce(args) => {
                for arg in args {
                    self.step(1);
                    let value = self.value(arg, depth)?;
                    if !value.is_null() {
                        return Ok(value);
                    }
                }
                Ok(Cow::Owned(Datum::Null))
            }
            Expr::NullIf(left, right) => {
                let left = self.value(left, depth)?;
                let right = self.value(right, depth)?;
                let equal = compare(CompareOp::Eq, &left, &right) == Some(true);
                Ok(if equal { Cow::Owned(Datum::Null) } else { left })
            }
            Expr::MinMax { greatest, args } => {
                // GREATEST and LEAST ignore nulls.
                let mut best: Option<Cow<'a, Datum>> = None;
                for arg in args {
                    self.step(1);
                    self.check_slice()?;
                    let value = self.value(arg, depth)?;
                    let better = best.as_ref().is_none_or(|best| {
                        let order = value.compare(best);
                        if *greatest { order.is_gt() } else { order.is_lt() }
                    });
                    if !value.is_null() && better {
                        best = Some(value);
                    }
                }
                Ok(best.unwrap_or(Cow::Owned(Datum::Null)))
            }
            _ => self.value(expr, depth), // the caller passes only the kinds above
        }
    }
}

fn any_all(array: &Datum, all: bool, mut test: impl FnMut(&Datum) -> Truth) -> Truth {
    let items: &Array = match array {
        Datum::Array(array) => array,
        Datum::Null => return Ok(None),
        _ => {
            let message = "op ANY/ALL (array) requires array on right side";
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).into());
        }
    };
    let mut unknown = false;
    for item in &items.items {
        match test(item)? {
            Some(value) if value != all => return Ok(Some(!all)),
            Some(_) => {}
            None => unknown = true,
        }
    }
    Ok(if unknown { None } else { Some(all) })
}
