//! Evaluates expressions one node at a time, so that the caller can wait between two nodes.
//!
//! A caller first uses [`try_eval`](super::try_eval), which stops before the first effect. Only then it needs this
//! module. The code here chooses the next operand and keeps the values. The recursive evaluator computes each node from
//! the values of its operands.
//!
//! # Invariants
//!
//! * A node with an effect is evaluated at most once, and any other node at most twice.
//! * No node is evaluated again after an effect. So a routine that changes a setting cannot change a chosen branch.

use smallvec::SmallVec;

use super::context::EvalContext;
use super::evaluation::{Evaluation, Stop, check_held, has_effect, held_bytes};
use super::tree::{CompareOp, Expr};
use crate::datum::{Datum, Row};
use crate::functions::{self, FunctionDef, Implementation};
use crate::types::record::compare;
use shardforge_base::error::SqlError;
use shardforge_base::work;

/// Why [`Stepwise::resume`] has returned.
#[derive(Debug)]
pub enum EvalStep {
    /// All expressions are evaluated. The row has one value for each.
    Done(Row),
    /// The task has used up its slice.
    Pause,
    /// The caller has to call a function with these arguments, and to pass the result to [`Stepwise::supply`].
    Call(&'static FunctionDef, Row),
    /// As `Call`, for the number and the operands of an [`Expr::Deferred`].
    Subquery(usize, Row),
}

/// The evaluation of some expressions for one row. Their values share one limit of memory.
#[derive(Debug)]
pub struct Stepwise<'a> {
    roots: std::vec::IntoIter<&'a Expr>,
    row: &'a [Datum],
    /// The path from the current root to the current node.
    open: SmallVec<OpenNode<'a>, 4>,
    /// The completed nodes whose parent is not completed, and their values.
    completed: SmallVec<&'a Expr, 8>,
    values: Row,
    held_bytes: usize,
    /// Whether the next operand is first passed to the recursive evaluator as a whole. After a stop this is false until
    /// the next effect, because each operand on the way to it would stop again.
    tries_whole: bool,
}

#[derive(Debug)]
struct OpenNode<'a> {
    expr: &'a Expr,
    function: Option<&'static FunctionDef>,
    /// The position after that of the operand which has begun last.
    next: usize,
    /// Where the values of its operands begin, and where those of the innermost `Let` around it begin.
    start: usize,
    locals: usize,
    held_before: usize,
}

impl<'a> Stepwise<'a> {
    /// Creates an evaluation that has not begun.
    pub fn new(exprs: Vec<&'a Expr>, row: &'a [Datum]) -> Self {
        let values = Vec::with_capacity(exprs.len());
        let roots = exprs.into_iter();
        let (open, completed) = Default::default();
        Self { roots, row, open, completed, values, held_bytes: 0, tries_whole: false }
    }

    /// Evaluates nodes until the caller has to wait, or until the end.
    ///
    /// # Errors
    ///
    /// Those of [`eval`](super::eval).
    pub fn resume(&mut self, context: &EvalContext<'_>) -> Result<EvalStep, SqlError> {
        loop {
            let next = match self.open.last_mut() {
                Some(OpenNode { expr: Expr::Quantified { .. }, next: 2.., .. }) => self.next_test(),
                Some(node) => node.next_operand(&self.values[node.start..]),
                None => self.roots.next(),
            };
            if let Some(expr) = next {
                self.begin(expr, context)?;
            } else if let Some(step) = self.complete(context)? {
                return Ok(step);
            }
            if work::is_slice_spent() {
                return Ok(EvalStep::Pause);
            }
        }
    }

    /// Sets the value of the node for which [`Self::resume`] has returned.
    ///
    /// # Errors
    ///
    /// 53200 if the values take too much memory.
    pub fn supply(&mut self, value: Datum) -> Result<(), SqlError> {
        self.held_bytes += held_bytes(&value);
        self.values.push(value);
        check_held(self.held_bytes)
    }

    /// Returns the memory of the computed values, in bytes.
    pub fn bytes(&self) -> usize {
        self.held_bytes
    }

    /// Returns the test of ANY or ALL for the next element, unless the result is known. The values of the node are
    /// the left operand, that element, the array, and the result so far.
    fn next_test(&mut self) -> Option<&'a Expr> {
        let node = self.open.last_mut()?;
        let expr = node.expr;
        let start = node.start;
        let Expr::Quantified { test, all, .. } = expr else { return None };
        let last = self.values.pop()?;
        self.completed.resize(start + 4, expr);
        if node.next == 2 {
            let result = if last.is_null() { Datum::Null } else { Datum::Bool(*all) };
            self.values.extend([Datum::Null, last, result]);
        } else if last.as_bool() != Some(*all) {
            self.values[start + 3] = last;
        }
        let is_open = self.values[start + 3].as_bool() != Some(!*all);
        self.values[start + 1] =
            self.values[start + 2].listed().get(node.next - 2).filter(|_| is_open)?.clone();
        work::charge(work::EXPRESSION);
        node.next += 1;
        self.tries_whole = true;
        Some(test)
    }

    /// Evaluates an operand as a whole, or else opens it.
    fn begin(&mut self, expr: &'a Expr, context: &EvalContext<'_>) -> Result<(), SqlError> {
        let locals = self.open.last().map_or(0, |parent| match parent.expr {
            Expr::Let { values, .. } if values.len() < parent.next => parent.start,
            Expr::Quantified { .. } if 2 < parent.next => parent.start,
            _ => parent.locals, // the operand is not the body of a `Let`
        });
        let is_leaf =
            matches!(expr, Expr::Const(..) | Expr::Column(_) | Expr::Param(_) | Expr::Local(_));
        if is_leaf || self.tries_whole {
            let whole = Evaluation::attempt(self.row, context, work::total());
            match whole.in_let(&self.values[locals..]).root(expr) {
                Ok(value) => {
                    // The value of a leaf shares its memory.
                    self.held_bytes += if is_leaf { 0 } else { held_bytes(&value) };
                    self.completed.push(expr);
                    self.values.push(value);
                    return check_held(self.held_bytes);
                }
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Effect | Stop::Slice) => self.tries_whole = false,
            }
        }
        let function =
            if let Expr::Call { function, .. } = expr { functions::by_id(*function) } else { None };
        let start = self.values.len();
        let held_before = self.held_bytes;
        self.open.push(OpenNode { expr, function, next: 0, start, locals, held_before });
        Ok(())
    }

    /// Replaces the values of the current node's operands by its own. Returns a step if only the caller can compute it, or
    /// if no node is left.
    fn complete(&mut self, context: &EvalContext<'_>) -> Result<Option<EvalStep>, SqlError> {
        let Some(OpenNode { expr, function, start, held_before, .. }) = self.open.pop() else {
            return Ok(Some(EvalStep::Done(std::mem::take(&mut self.values))));
        };
        let operands = &self.completed[start..];
        let values = &self.values[start..];
        let effect = function.filter(|def| has_effect(def) && !is_skipped(def, values));
        self.tries_whole |= effect.is_some();
        self.held_bytes = held_before;
        let step = if let Some(def) = effect
            && matches!(def.implementation, Implementation::Session)
        {
            Some(EvalStep::Call(def, self.values.split_off(start)))
        } else if let Expr::Deferred { number, .. } = expr {
            self.tries_whole = true;
            Some(EvalStep::Subquery(*number, self.values.split_off(start)))
        } else {
            let value = match (expr, values) {
                (Expr::Let { .. } | Expr::Quantified { .. }, [.., body]) => body.clone(),
                _ => Evaluation::node(expr, (operands, values), self.row, context)?,
            };
            self.values.truncate(start);
            self.supply(value)?;
            None
        };
        self.completed.truncate(start);
        self.completed.push(expr);
        Ok(step)
    }
}

/// Whether the last argument makes the result of a call null.
fn is_skipped(def: &FunctionDef, args: &[Datum]) -> bool {
    def.strict && args.last().is_some_and(Datum::is_null)
}

impl<'a> OpenNode<'a> {
    /// Returns the operand to evaluate after those with `values`, or `None` if these determine the result.
    fn next_operand(&mut self, values: &[Datum]) -> Option<&'a Expr> {
        if let (Some(first), Some(last)) = (values.first(), values.last()) {
            let equals_first = || compare(CompareOp::Eq, first, last) == Some(true);
            let is_decided = match self.expr {
                Expr::And(_) => last.as_bool() == Some(false),
                Expr::Or(_) => last.as_bool() == Some(true),
                Expr::Coalesce(_) => !last.is_null(),
                Expr::InList { .. } => 1 < values.len() && equals_first(),
                Expr::Case { operand: Some(_), .. } if self.next == 1 => false,
                Expr::Case { operand, branches, .. } => {
                    let at = self.next - 1 - usize::from(operand.is_some());
                    let is_result = at % 2 == 1 || at == 2 * branches.len();
                    let is_taken = || {
                        if operand.is_some() {
                            equals_first()
                        } else {
                            last.as_bool() == Some(true)
                        }
                    };
                    self.next += usize::from(!is_result && !is_taken());
                    is_result
                }
                // Other nodes than calls need all operands.
                _ => self.function.is_some_and(|def| is_skipped(def, values)),
            };
            if is_decided {
                return None;
            }
        }
        self.next += 1;
        self.expr.child(self.next - 1)
    }
}
