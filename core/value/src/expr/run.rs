//! Evaluates expressions.
//!
//! Operands that are columns, constants or parameters are borrowed instead of copied.

use std::borrow::Cow;
use std::cell::Cell;

use smallvec::SmallVec;

use super::cast::cast;
use super::context::EvalContext;
use super::pattern;
use super::progress::{EvalProgress, SMALL_BYTES, check_held};
use super::regex::with_regex;
use super::tree::{CompareOp, Expr};
use crate::datum::{Array, Datum};
use crate::functions::{self, FunctionId};
use crate::types::DataType;
use crate::types::record::compare;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{limit, stack, work};

pub(super) type Value<'a> = Result<Cow<'a, Datum>, SqlError>;
/// The result of a condition. `None` is SQL's unknown.
type Truth = Result<Option<bool>, SqlError>;

/// Evaluates an expression for a row.
///
/// # Errors
///
/// Those of the functions in the expression; 54001 if it nests too deeply, 54000 if it takes too long without a
/// pause. With [`EvalContext::progress`] it also fails to let its caller pause, and continues in the next call.
pub fn eval(expr: &Expr, row: &[Datum], context: &EvalContext<'_>) -> Result<Datum, SqlError> {
    let run = Evaluation::new(row, context);
    let value = run.value(expr, 0).map(Cow::into_owned);
    run.charge();
    value
}

/// Whether a row passes a filter. A row for which the filter is null does not pass.
///
/// # Errors
///
/// Those of [`eval`].
pub fn eval_filter(
    filter: &Expr,
    row: &[Datum],
    context: &EvalContext<'_>,
) -> Result<bool, SqlError> {
    let run = Evaluation::new(row, context);
    let truth = run.truth(filter, 0);
    run.charge();
    Ok(truth? == Some(true))
}

/// Number of evaluation steps for one unit of work. A comparison is one step.
const STEPS_PER_UNIT: u64 = 8;
/// Number of steps for a function call.
const CALL_STEPS: usize = 3;
/// The stack is checked at every so many levels.
const CHECKED_LEVELS: usize = 8;

pub(super) struct Evaluation<'a> {
    row: &'a [Datum],
    context: &'a EvalContext<'a>,
    /// The values of the innermost `Let`.
    locals: &'a [Datum],
    /// The value of [`work::total`] at which the pass began.
    began: u64,
    /// Set if the pass keeps the values of completed nodes.
    kept: Option<&'a EvalProgress>,
    /// Steps of the evaluation so far.
    steps: Cell<u64>,
    /// Total size in bytes of the arguments whose call has not been executed yet.
    held_bytes: Cell<usize>,
}

fn missing(what: &str, index: usize) -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, format!("{what} {index} does not exist"))
}

fn boolean(value: Option<bool>) -> Datum {
    value.map_or(Datum::Null, Datum::Bool)
}

impl<'a> Evaluation<'a> {
    fn new(row: &'a [Datum], context: &'a EvalContext<'a>) -> Self {
        let (began, keeps) =
            context.progress.map_or_else(|| (work::total(), false), EvalProgress::pass);
        let kept = context.progress.filter(|_| keeps);
        Self {
            row,
            context,
            locals: &[],
            began,
            kept,
            steps: Cell::new(0),
            held_bytes: Cell::new(0),
        }
    }

    /// Ends the pass if it has used up a slice. Call this before work that may take long.
    #[inline]
    fn check_slice(&self) -> Result<(), SqlError> {
        if work::total().wrapping_sub(self.began) <= work::SLICE_UNITS {
            return Ok(());
        }
        self.interrupt()
    }

    #[cold]
    fn interrupt(&self) -> Result<(), SqlError> {
        match self.context.progress {
            Some(progress) => progress.interrupt(),
            None => check_row_work(work::total().wrapping_sub(self.began), limit::ROW_UNITS_MAX),
        }
    }

    /// Counts one comparison of a list. The next pass would repeat it, so a long list fails instead of pausing.
    #[inline]
    fn step_in_list(&self) -> Result<(), SqlError> {
        self.step(1);
        let units_max = match self.context.progress {
            Some(_) => 2 * limit::CALL_UNITS_MAX,
            None => limit::ROW_UNITS_MAX,
        };
        check_row_work(work::total().wrapping_sub(self.began), units_max)
    }

    /// Charges the work for the whole expression. This costs less than charging each part.
    fn charge(&self) {
        work::charge(work::EXPRESSION + self.steps.get() / STEPS_PER_UNIT);
    }

    pub(super) fn step(&self, count: usize) {
        self.steps.set(self.steps.get() + count as u64);
    }

    /// Adds an argument to the memory of open calls. Returns its size in bytes, or 0 if it is small.
    ///
    /// # Errors
    ///
    /// 53200 if the arguments of all open calls take too much memory.
    fn hold(&self, datum: &Datum) -> Result<usize, SqlError> {
        let bytes = match datum {
            Datum::Text(_)
            | Datum::Json(_)
            | Datum::Bytea(_)
            | Datum::Array(_)
            | Datum::Compound(_)
            | Datum::Record(_) => datum.size_bytes(),
            _ => return Ok(0), // always small
        };
        if bytes < SMALL_BYTES {
            return Ok(0);
        }
        self.held_bytes.set(self.held_bytes.get() + bytes);
        check_held(self.held_bytes.get())?;
        Ok(bytes)
    }

    /// Evaluates an expression. Columns, constants and parameters are borrowed.
    ///
    /// All recursion passes through this function and `truth`. Each of their arms is a single call, which
    /// keeps the stack frames small.
    pub(super) fn value(&self, expr: &'a Expr, depth: usize) -> Value<'a> {
        match expr {
            Expr::Const(datum, _) => Ok(Cow::Borrowed(datum)),
            Expr::Column(index) => self.column(*index),
            Expr::Param(index) => self.param(*index),
            _ => match self.kept {
                None => self.computed(expr, depth),
                Some(progress) => self.kept_value(progress, expr, depth),
            },
        }
    }

    /// Returns the value from an earlier pass, or computes it and keeps it for a later one.
    #[inline(never)]
    fn kept_value(&self, progress: &EvalProgress, expr: &'a Expr, depth: usize) -> Value<'a> {
        let start = match progress.visit() {
            Ok(value) => return Ok(Cow::Owned(value)),
            Err(start) => start,
        };
        let value = self.computed(expr, depth)?;
        let bytes = if let Cow::Owned(datum) = &value { datum.size_bytes() } else { 0 };
        progress.complete(start, Datum::clone(&value), bytes)?;
        Ok(value)
    }

    #[inline(always)]
    fn computed(&self, expr: &'a Expr, depth: usize) -> Value<'a> {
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
            Expr::Subquery(number) => self.subquery(*number),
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
        let (depth, held_before) = (self.deeper(depth)?, self.held_bytes.get());
        let mut locals = Vec::with_capacity(values.len());
        for value in values {
            let value = self.value(value, depth)?.into_owned();
            self.hold(&value)?;
            locals.push(value);
        }
        let (steps, held_bytes) = (self.steps.clone(), self.held_bytes.clone());
        let inner = Evaluation { locals: &locals, steps, held_bytes, ..*self };
        let result = inner.value(body, depth)?.into_owned();
        self.steps.set(inner.steps.get());
        self.held_bytes.set(held_before);
        Ok(Cow::Owned(result))
    }

    fn subquery(&self, number: usize) -> Value<'a> {
        match self.context.subqueries {
            Some(subqueries) => subqueries.value(number, self.row).map(Cow::Owned),
            None => Err(missing("subquery", number)),
        }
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
        cast(&value, from, to, explicit, self.context).map(Cow::Owned)
    }

    pub(super) fn deeper(&self, depth: usize) -> Result<usize, SqlError> {
        if depth % CHECKED_LEVELS == CHECKED_LEVELS - 1 {
            stack::check()?;
        }
        self.check_slice()?;
        Ok(depth + 1)
    }

    #[inline(never)]
    fn call(&self, function: FunctionId, args: &'a [Expr], depth: usize) -> Value<'a> {
        let depth = self.deeper(depth)?;
        let def = functions::by_id(function).ok_or_else(|| {
            let message = format!("function with OID {} does not exist", function.0);
            SqlError::new(sqlstate::UNDEFINED_FUNCTION, message)
        })?;
        self.step(CALL_STEPS);
        let mut values: SmallVec<[Datum; 3]> = SmallVec::new();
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
        let result = functions::call(def, &values, self.context).map(Cow::Owned);
        self.held_bytes.set(self.held_bytes.get() - held_bytes);
        result
    }

    /// Evaluates a boolean expression.
    fn truth(&self, expr: &'a Expr, depth: usize) -> Truth {
        match self.kept {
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
            Expr::Like { .. } | Expr::Regex { .. } => self.matches(expr, depth),
            _ => self.datum_truth(expr, depth), // another expression of type boolean
        }
    }

    #[inline(never)]
    fn compare(&self, op: CompareOp, left: &'a Expr, right: &'a Expr, depth: usize) -> Truth {
        let depth = self.deeper(depth)?;
        self.step(1);
        let (left, right) = (self.value(left, depth)?, self.value(right, depth)?);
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
        let (left, array) = (self.value(left, depth)?, self.value(array, depth)?);
        if let Datum::Array(array) = &*array {
            self.step(array.items.len());
        }
        any_all(op, &left, &array, all)
    }

    #[inline(never)]
    fn datum_truth(&self, expr: &'a Expr, depth: usize) -> Truth {
        match &*self.value(expr, depth)? {
            Datum::Null => Ok(None),
            Datum::Bool(value) => Ok(Some(*value)),
            other => Err(SqlError::new(
                sqlstate::INTERNAL_ERROR,
                format!("a boolean was expected, not {other:?}"),
            )),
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
            self.step_in_list()?;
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
        let (string, pattern) = (self.value(string, depth)?, self.value(pattern, depth)?);
        let (Some(string), Some(pattern)) = (string.as_str(), pattern.as_str()) else {
            return Ok(None);
        };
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
                    let (string, pattern) = (string.to_lowercase(), pattern.to_lowercase());
                    pattern::like_matches(&string, &pattern, escape)?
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
                let (left, right) = (self.value(left, depth)?, self.value(right, depth)?);
                let equal = compare(CompareOp::Eq, &left, &right) == Some(true);
                Ok(if equal { Cow::Owned(Datum::Null) } else { left })
            }
            Expr::MinMax { greatest, args } => {
                let mut best: Option<Cow<'a, Datum>> = None;
                for arg in args {
                    self.step_in_list()?;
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

/// Fails with 54000 if a row has taken more work than it may take without a pause.
#[inline]
pub(crate) fn check_row_work(units: u64, units_max: u64) -> Result<(), SqlError> {
    if units <= units_max {
        return Ok(());
    }
    Err(SqlError::new(
        sqlstate::PROGRAM_LIMIT_EXCEEDED,
        "the values of one row take too long to compute",
    ))
}

fn any_all(op: CompareOp, left: &Datum, array: &Datum, all: bool) -> Truth {
    let items: &Array = match array {
        Datum::Array(array) => array,
        Datum::Null => return Ok(None),
        _ => {
            let message = "op ANY/ALL (array) requires array on right side";
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
        }
    };
    let mut unknown = false;
    for item in &items.items {
        match compare(op, left, item) {
            Some(value) if value != all => return Ok(Some(!all)),
            Some(_) => {}
            None => unknown = true,
        }
    }
    Ok(if unknown { None } else { Some(all) })
}
