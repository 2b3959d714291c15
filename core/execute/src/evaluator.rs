//! Evaluates expressions for a statement. This is the only place where an expression waits.
//!
//! The recursive evaluator comes first. It allocates nothing, and stops before the first effect or after one slice. An
//! expression that has stopped is evaluated stepwise. See `docs/decisions/0730-stepwise-evaluation.md`.

use crate::run::{Pending, PlanState};
use crate::waiting;
use shardforge_base::error::SqlError;
use shardforge_base::work;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::wire::moment_micros;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::{EvalContext, EvalStep, Expr, Stepwise, Stop, try_eval};
use shardforge_value::functions;

/// A statement, and the plan to which its expressions belong. Each evaluation pauses first if the slice is used up.
#[derive(Clone, Copy)]
pub struct Evaluator<'a> {
    pub(crate) context: &'a ExecContext,
    pub(crate) run: Option<&'a PlanState>,
}

impl<'a> Evaluator<'a> {
    /// Returns the evaluator for expressions without parameters that belong to no plan.
    pub fn of(context: &'a ExecContext) -> Self {
        Self { context, run: None }
    }

    /// Returns the value of an expression for a row.
    pub async fn value(self, expr: &'a Expr, row: &'a [Datum]) -> Result<Datum, SqlError> {
        self.context.pause_if_spent().await;
        if let Some(value) = self.attempt(|context| try_eval(expr, row, context, work::total()))? {
            return Ok(value);
        }
        Ok(self.stepwise(vec![expr], row).await?.swap_remove(0))
    }

    /// Returns the values of expressions for a row. They share one limit of memory.
    pub async fn values(
        self,
        exprs: impl ExactSizeIterator<Item = &'a Expr> + Clone,
        row: &'a [Datum],
    ) -> Result<Row, SqlError> {
        let mut values = Vec::with_capacity(exprs.len());
        self.each(exprs, row, |_, value| values.push(value)).await?;
        Ok(values)
    }

    /// Passes the position and the value of each expression to `store`.
    pub(crate) async fn each(
        self,
        exprs: impl Iterator<Item = &'a Expr> + Clone,
        row: &'a [Datum],
        mut store: impl FnMut(usize, Datum),
    ) -> Result<(), SqlError> {
        self.context.pause_if_spent().await;
        let began = work::total();
        let mut done = 0;
        let attempt = self.attempt(|context| {
            for expr in exprs.clone() {
                store(done, try_eval(expr, row, context, began)?);
                done += 1;
            }
            Ok(())
        })?;
        if attempt.is_none() {
            let rest = self.stepwise(exprs.skip(done).collect(), row).await?;
            (done..).zip(rest).for_each(|(at, value)| store(at, value));
        }
        Ok(())
    }

    /// Runs the recursive evaluator. Returns `None` if the expression must be evaluated stepwise.
    #[inline]
    pub(crate) fn attempt<T>(
        self,
        evaluate: impl FnOnce(&EvalContext<'_>) -> Result<T, Stop>,
    ) -> Result<Option<T>, SqlError> {
        if self.context.has_long_expressions.get() {
            return Ok(None);
        }
        match self.with(evaluate) {
            Ok(value) => return Ok(Some(value)),
            Err(Stop::Failed(error)) => return Err(error),
            Err(Stop::Slice) => self.context.has_long_expressions.set(true),
            Err(Stop::Effect) => {}
        }
        Ok(None)
    }

    /// Returns the values of expressions that may wait. The future is boxed, so that those of the callers stay small.
    pub(crate) fn stepwise(self, exprs: Vec<&'a Expr>, row: &'a [Datum]) -> Pending<'a, Row> {
        Box::pin(async move {
            let mut steps = Stepwise::new(exprs, row);
            loop {
                match self.with(|context| steps.resume(context))? {
                    EvalStep::Done(values) => return Ok(values),
                    EvalStep::Pause => {}
                    EvalStep::Subquery(number, operands) => {
                        let value = self.subquery(number, operands, steps.bytes()).await?;
                        steps.supply(value)?;
                    }
                    EvalStep::Call(def, args) => {
                        let value = match waiting::implementation(def.oid) {
                            Some(function) => {
                                function.call(def, args, steps.bytes(), self.context).await
                            }
                            None => self.with(|context| functions::call(def, &args, context)),
                        };
                        steps.supply(value?)?;
                    }
                }
                self.context.pause_if_spent().await;
            }
        })
    }

    /// Returns the value of an [`Expr::Deferred`], while the evaluation holds so many bytes.
    async fn subquery(
        self,
        number: usize,
        mut operands: Row,
        held_bytes: usize,
    ) -> Result<Datum, SqlError> {
        let subquery = self.run.and_then(|run| run.ctes.subqueries.borrow().get(&number).cloned());
        match subquery.zip(self.run) {
            Some((subquery, run)) => {
                self.context.holding(held_bytes, subquery.value(operands, run)).await
            }
            None => Ok(operands.swap_remove(0)), // a join has computed it
        }
    }

    /// Calls `evaluate` with the context for expressions. It cannot wait.
    #[inline]
    pub fn with<T>(self, evaluate: impl FnOnce(&EvalContext<'_>) -> T) -> T {
        let context = self.context;
        let params = self.run.map(|run| run.params.borrow());
        work::charge(work::EXPRESSION);
        evaluate(&EvalContext {
            params: params.as_deref().map_or(&[], Vec::as_slice),
            transaction_time: moment_micros(context.open.began),
            statement_time: moment_micros(context.began),
            clock_time: moment_micros(context.services.clock.now().wall),
            zone: &context.facts.zone,
            style: context.facts.style,
            rng: Some(&context.services.rng),
            session: Some(&context.facts.info),
            catalog: Some(context),
        })
    }
}
