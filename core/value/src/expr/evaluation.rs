//! The entry points of the recursive evaluator, and its limits of work, stack and memory.

use std::borrow::Cow;
use std::cell::Cell;

use super::context::EvalContext;
use super::tree::Expr;
use crate::datum::Datum;
use crate::functions::{FunctionDef, FunctionId, Volatility};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{limit, stack, work};

/// Number of evaluation steps for one unit of work. A comparison is one step.
const STEPS_PER_UNIT: u64 = 8;
/// The stack is checked at every so many levels.
const CHECKED_LEVELS: usize = 8;
/// Values below this size do not count towards the memory limit.
const SMALL_BYTES: usize = 4_096;

/// Evaluates an expression for a row, in a place that cannot wait.
///
/// # Errors
///
/// Those of the functions in the expression; 54001 if it nests too deeply, 54000 if it takes too long.
pub fn eval(expr: &Expr, row: &[Datum], context: &EvalContext<'_>) -> Result<Datum, SqlError> {
    Evaluation::complete(row, context, limit::ROW_UNITS_MAX).root(expr).map_err(Stop::into_error)
}

/// Evaluates an expression for a row, if that has no effect and takes at most one slice. `began` is the value of
/// [`work::total`] at which the work for this row began.
///
/// # Errors
///
/// See [`Stop`].
pub fn try_eval(
    expr: &Expr,
    row: &[Datum],
    context: &EvalContext<'_>,
    began: u64,
) -> Result<Datum, Stop> {
    Evaluation::attempt(row, context, began).root(expr)
}

/// As [`try_eval`], but returns whether a row passes a filter. A row for which the filter is null does not pass.
///
/// # Errors
///
/// See [`Stop`].
pub fn try_filter(filter: &Expr, row: &[Datum], context: &EvalContext<'_>) -> Result<bool, Stop> {
    let run = Evaluation::attempt(row, context, work::total());
    let truth = run.truth(filter, 0);
    run.charge();
    Ok(truth? == Some(true))
}

/// Why [`try_eval`] has no value. It has changed nothing, so [`Stepwise`](super::Stepwise) can begin again.
#[derive(Debug, Eq, PartialEq)]
pub enum Stop {
    /// The expression has failed.
    Failed(SqlError),
    /// The next node may wait, or must not be evaluated twice.
    Effect,
    /// The evaluation has used up its work.
    Slice,
}

impl From<SqlError> for Stop {
    fn from(error: SqlError) -> Self {
        Self::Failed(error)
    }
}

impl Stop {
    /// Returns the error for a place that cannot wait.
    pub(crate) fn into_error(self) -> SqlError {
        match self {
            Self::Failed(error) => error,
            Self::Effect => {
                SqlError::new(sqlstate::INTERNAL_ERROR, "an expression cannot wait here")
            }
            Self::Slice => SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                "the values of one row take too long to compute",
            ),
        }
    }
}

/// Operands of one node in the order of evaluation, and their values.
pub(super) type Operands<'a> = (&'a [&'a Expr], &'a [Datum]);

#[derive(Clone)]
pub(super) struct Evaluation<'a> {
    pub(super) row: &'a [Datum],
    pub(super) context: &'a EvalContext<'a>,
    /// The values of the innermost `Let`.
    pub(super) locals: &'a [Datum],
    /// The value of [`work::total`] after which the evaluation stops.
    end: u64,
    pub(super) allows_effects: bool,
    /// The operands that are not read yet, if only one node is evaluated.
    pub(super) given: Option<&'a Cell<Operands<'a>>>,
    /// Steps of the evaluation so far.
    pub(super) steps: Cell<u64>,
    /// Total size in bytes of the arguments whose call has not been executed yet.
    pub(super) held_bytes: Cell<usize>,
}

impl<'a> Evaluation<'a> {
    pub(super) fn attempt(row: &'a [Datum], context: &'a EvalContext<'a>, began: u64) -> Self {
        let end = began + work::SLICE_UNITS;
        let steps = Cell::new(0);
        let held_bytes = Cell::new(0);
        Self {
            row,
            context,
            locals: &[],
            end,
            allows_effects: false,
            given: None,
            steps,
            held_bytes,
        }
    }

    fn complete(row: &'a [Datum], context: &'a EvalContext<'a>, units_max: u64) -> Self {
        Self {
            end: work::total() + units_max,
            allows_effects: true,
            ..Self::attempt(row, context, 0)
        }
    }

    /// Computes one node from the values of its operands.
    pub(super) fn node(
        expr: &Expr,
        operands: Operands<'_>,
        row: &[Datum],
        context: &EvalContext<'_>,
    ) -> Result<Datum, SqlError> {
        let given = Some(&Cell::new(operands));
        let run =
            Evaluation { given, ..Evaluation::complete(row, context, 2 * limit::CALL_UNITS_MAX) };
        let value = run.computed(expr, 0).map(Cow::into_owned);
        run.charge();
        value.map_err(Stop::into_error)
    }

    /// Returns the evaluation for the body of a `Let` with these values.
    pub(super) fn in_let<'b>(&'b self, locals: &'b [Datum]) -> Evaluation<'b> {
        let Self { row, context, end, allows_effects, steps, held_bytes, .. } = self.clone();
        Evaluation { row, context, locals, end, allows_effects, given: None, steps, held_bytes }
    }

    #[inline(always)]
    pub(super) fn root(&self, expr: &'a Expr) -> Result<Datum, Stop> {
        let value = self.value(expr, 0).map(Cow::into_owned);
        self.charge();
        value
    }

    /// Charges the work for the whole expression. This costs less than charging each part.
    fn charge(&self) {
        work::charge(work::EXPRESSION + self.steps.get() / STEPS_PER_UNIT);
    }

    pub(super) fn step(&self, count: usize) {
        self.steps.set(self.steps.get() + count as u64);
    }

    /// Stops if the evaluation has used up its work. Call this before work that may take long.
    #[inline]
    pub(super) fn check_slice(&self) -> Result<(), Stop> {
        if work::total() <= self.end { Ok(()) } else { Err(Stop::Slice) }
    }

    #[inline]
    pub(super) fn deeper(&self, depth: usize) -> Result<usize, Stop> {
        if depth % CHECKED_LEVELS == CHECKED_LEVELS - 1 {
            stack::check()?;
        }
        self.check_slice()?;
        Ok(depth + 1)
    }

    /// Adds an argument to the memory of open calls. Returns its [`held_bytes`], or fails as [`check_held`].
    pub(super) fn hold(&self, datum: &Datum) -> Result<usize, SqlError> {
        let bytes = held_bytes(datum);
        if 0 < bytes {
            self.held_bytes.set(self.held_bytes.get() + bytes);
            check_held(self.held_bytes.get())?;
        }
        Ok(bytes)
    }
}

/// Whether a call may wait, or must not be repeated.
pub(super) fn has_effect(def: &FunctionDef) -> bool {
    let id = FunctionId(def.oid);
    def.volatility == Volatility::Volatile
        || id.is_routine()
        || id == FunctionId::CRYPT
        || id.is_cipher()
        || id == FunctionId::CURRENT_OF
        || id.is_pgp()
}

/// Returns the size of a value in bytes, or 0 if it is small.
pub(super) fn held_bytes(datum: &Datum) -> usize {
    use Datum::{Array, Bytea, Compound, Json, Record, Text};
    let may_be_large =
        matches!(datum, Text(_) | Json(_) | Bytea(_) | Array(_) | Compound(_) | Record(_));
    may_be_large.then(|| datum.size_bytes()).filter(|bytes| SMALL_BYTES <= *bytes).unwrap_or(0)
}

/// Fails with 53200 if the values that an evaluation holds at the same time take too much memory.
pub(super) fn check_held(bytes: usize) -> Result<(), SqlError> {
    if limit::EXPRESSION_MEMORY_MAX < bytes {
        return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory")
            .detail("The arguments of one expression take too much memory."));
    }
    Ok(())
}
