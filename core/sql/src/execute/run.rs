//! The execution state of one plan: parameters, common table expressions, and the evaluation of expressions.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::cte_rows::Ctes;
use crate::context::execution::{ExecContext, Need};
use crate::context::held::HeldMemory;
use crate::context::wire::moment_micros;
use shardforge_base::error::SqlError;
use shardforge_base::{budget, stack, work};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{CommandNumber, ReadMark};
use shardforge_planner::plan::{PhysicalPlan, Plan, PlanRoot};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::{EvalContext, Expr, eval, eval_filter};

/// The result of an operator's asynchronous call.
pub(crate) type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, SqlError>> + 'a>>;

/// Number of rows in a batch, if the operator can choose it.
pub(crate) const BATCH_ROWS: usize = 1_024;

/// Memory of computed rows after which a batch ends, in bytes.
pub(super) const BATCH_BYTES_MAX: usize = 4 << 20;

/// Checks the stack before each poll of a future. All recursion of operators and routines passes through it.
pub(crate) struct StackChecked<'a, T>(pub(crate) Pending<'a, T>);

impl<T> Future for StackChecked<'_, T> {
    type Output = Result<T, SqlError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        stack::check()?;
        self.0.as_mut().poll(task)
    }
}

/// The next batch of an operator. It checks the stack, and measures the batch of a nested statement.
pub(crate) struct Pulled<'a> {
    pub(super) batch: StackChecked<'a, Option<Vec<Row>>>,
    pub(super) held: &'a HeldMemory,
}

impl Future for Pulled<'_> {
    type Output = Result<Option<Vec<Row>>, SqlError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        let (held, batch) = (self.held, Pin::new(&mut self.batch));
        if !held.is_nested() {
            return batch.poll(task);
        }
        let polled = held.below(|| batch.poll(task));
        if let Poll::Ready(Ok(Some(rows))) = &polled {
            held.note_batch(|| bytes_of(rows));
        }
        polled
    }
}

/// The execution of one plan.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) context: Rc<ExecContext>,
    pub(crate) plan: Rc<Plan>,
    /// The command as of which its scans read.
    pub(super) command: CommandNumber,
    /// The client's parameters, followed by the values that subqueries read from outer rows.
    params: RefCell<Vec<Datum>>,
    /// Rows of common table expressions. Their memory stays charged until the plan ends or runs again.
    pub(super) ctes: Ctes,
}

/// The state before a statement reads its rows. It allows to read them again.
#[derive(Clone, Copy, Debug)]
pub(super) struct Look {
    reads: ReadMark,
    memory_bytes: usize,
    write_count: u64,
}

impl Run {
    pub(crate) fn new(plan: &Rc<Plan>, context: &Rc<ExecContext>) -> Self {
        let mut params = context.parameters.to_vec();
        params.resize(params.len().max(plan.parameter_slots), Datum::Null);
        let ctes = Ctes::new(plan.ctes.len());
        let (context, plan) = (Rc::clone(context), Rc::clone(plan));
        Self {
            command: context.nesting.command.get(),
            context,
            plan,
            params: RefCell::new(params),
            ctes,
        }
    }

    /// Call this before reading rows that are locked afterwards.
    pub(super) fn begin_look(&self) -> Look {
        let txn = &self.context.open.txn;
        Look {
            reads: txn.mark_reads(),
            memory_bytes: self.context.memory_bytes(),
            write_count: txn.write_count(),
        }
    }

    /// Moves the transaction to a later timestamp and drops everything that was read since `look`. The caller then
    /// reads the rows again. Fails if the first reading has changed rows.
    pub(super) async fn look_again(&self, look: Look) -> Result<(), SqlError> {
        let txn = &self.context.open.txn;
        txn.look_again(look.reads).await?;
        if look.write_count != txn.write_count() || self.ctes.have_written() {
            return Err(TxnError::Changed.into());
        }
        txn.move_command(self.command);
        self.ctes.clear();
        self.context.release_to(look.memory_bytes);
        Ok(())
    }

    /// Whether [`Self::look_again`] would repeat no write, and move no other part of the statement.
    pub(super) fn can_look_again(&self, look: Look) -> bool {
        look.write_count == self.context.open.txn.write_count() && !self.context.nesting.has_parts()
    }

    /// Creates a run for expressions that do not belong to a plan. Its scans find all writes of the transaction.
    pub(crate) fn bare(context: &Rc<ExecContext>) -> Self {
        let rows = vec![Vec::new()];
        let root = PlanRoot::Query(PhysicalPlan::Values { rows, width: 0 });
        let (fields, parameters, ctes) = (Vec::new(), Vec::new(), Vec::new());
        let plan = Plan {
            root,
            fields,
            parameters,
            parameter_slots: 0,
            ctes,
            changes: Vec::new(),
            needs_order: false,
        };
        Self { command: CommandNumber::NEWEST, ..Self::new(&Rc::new(plan), context) }
    }

    /// Returns the number of rows in a batch of an operator that may call routines.
    pub(super) fn batch_rows(&self) -> usize {
        if self.context.nesting.goes_row_by_row.get() { 1 } else { BATCH_ROWS }
    }

    /// Sets a parameter that a subquery reads.
    pub(crate) fn set_param(&self, slot: usize, value: Datum) {
        if let Some(held) = self.params.borrow_mut().get_mut(slot) {
            *held = value;
        }
    }

    /// Calls `evaluate` with the context for expressions.
    pub(crate) fn with<T>(
        &self,
        evaluate: impl FnOnce(&EvalContext<'_>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        evaluated_once(&self.context, &self.params.borrow(), evaluate)
    }

    /// As [`Run::with`]. If an expression needs data that is not cached, such as the next values of a sequence, loads
    /// it and evaluates again. Pauses first if the statement has used up its time slice.
    pub(crate) async fn with_catalog<T>(
        &self,
        evaluate: impl Fn(&EvalContext<'_>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        with_needs(&self.context, || self.with(&evaluate)).await
    }

    /// Returns the values of expressions for a row.
    pub(crate) async fn values(&self, exprs: &[Expr], row: &[Datum]) -> Result<Row, SqlError> {
        self.with_catalog(|context| exprs.iter().map(|expr| eval(expr, row, context)).collect())
            .await
    }

    /// Computes expressions over `row`, and stores them in these columns of `new`. They share one limit of memory.
    pub(super) async fn assign(
        &self,
        assignments: &[(usize, Expr)],
        row: &[Datum],
        new: &mut [Datum],
    ) -> Result<(), SqlError> {
        let mut pass = |context: &EvalContext<'_>| {
            for (at, expr) in assignments {
                new[*at] = eval(expr, row, context)?;
            }
            Ok(())
        };
        with_needs(&self.context, || self.with(&mut pass)).await
    }

    /// Returns the value of an expression without columns.
    pub(crate) async fn value(&self, expr: &Expr) -> Result<Datum, SqlError> {
        self.with_catalog(|context| eval(expr, &[], context)).await
    }

    /// Whether a row satisfies a filter. Loads missing data as [`Run::with_catalog`] does.
    pub(crate) async fn passes(
        &self,
        filter: Option<&Expr>,
        row: &[Datum],
    ) -> Result<bool, SqlError> {
        let Some(filter) = filter else { return Ok(true) };
        self.context.pause_if_spent().await;
        let passes = |context: &EvalContext<'_>| eval_filter(filter, row, context);
        let result = self.with(passes);
        if result.is_err()
            && let Some(need) = self.context.take_need()
        {
            let fetched = async {
                fetch(&self.context, need).await?;
                self.with_catalog(passes).await
            };
            // Boxed because it is rare, so that the futures of scans stay small.
            return Box::pin(fetched).await;
        }
        result
    }

    /// Keeps the rows that satisfy a filter, which must not be volatile. Pauses when the statement has used up its
    /// time slice.
    pub(crate) async fn retain(&self, filter: &Expr, rows: &mut Vec<Row>) -> Result<(), SqlError> {
        let (mut seen, mut kept) = (0, 0);
        while seen < rows.len() {
            self.context.pause_if_spent().await;
            self.with_needs_mut(|context| {
                while seen < rows.len() {
                    if eval_filter(filter, &rows[seen], context)? {
                        rows.swap(kept, seen);
                        kept += 1;
                    }
                    seen += 1;
                    self.context.end_evaluation();
                    self.context.progress.begin_pass();
                    work::charge(work::EXPRESSION);
                    if work::is_slice_spent() {
                        break;
                    }
                }
                Ok(())
            })
            .await?;
        }
        rows.truncate(kept);
        Ok(())
    }

    async fn with_needs_mut(
        &self,
        mut evaluate: impl FnMut(&EvalContext<'_>) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        with_needs(&self.context, || self.with(&mut evaluate)).await
    }
}

pub(crate) fn evaluated_once<T>(
    context: &ExecContext,
    params: &[Datum],
    evaluate: impl FnOnce(&EvalContext<'_>) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    let now = moment_micros(context.open.began);
    let clock = moment_micros(context.services.clock.now().wall);
    work::charge(work::EXPRESSION);
    context.progress.begin_pass();
    let result = evaluate(&EvalContext {
        params,
        transaction_time: now,
        statement_time: moment_micros(context.began),
        clock_time: clock,
        zone: &context.facts.zone,
        style: context.facts.style,
        rng: Some(&context.services.rng),
        session: Some(&context.facts.info),
        catalog: Some(context),
        subqueries: None,
        progress: Some(&context.progress),
    });
    context.end_evaluation();
    result
}

/// Repeats an evaluation until it has all data that it needs.
async fn with_needs<T>(
    context: &ExecContext,
    mut attempt: impl FnMut() -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    loop {
        context.pause_if_spent().await;
        let result = attempt();
        if result.is_err()
            && let Some(need) = context.take_need()
        {
            fetch(context, need).await?;
            continue;
        }
        return result;
    }
}

/// As [`Run::with_catalog`], for an expression without parameters that does not belong to a plan.
pub(crate) async fn evaluated<T>(
    context: &ExecContext,
    evaluate: impl Fn(&EvalContext<'_>) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    with_needs(context, || evaluated_once(context, &[], &evaluate)).await
}

/// The memory of the values that an operator computes one after the other for the same row, in bytes.
#[derive(Default)]
pub(super) struct RowMemory(usize);

impl RowMemory {
    /// Counts values. Fails with 53200 if all of them take more memory than a query may use.
    pub(super) fn add(&mut self, values: &[Datum]) -> Result<(), SqlError> {
        self.0 += values.iter().map(Datum::size_bytes).sum::<usize>();
        budget::check_memory(self.0)
    }
}

/// Returns the estimated memory of rows in bytes.
pub(crate) fn bytes_of(rows: &[Row]) -> usize {
    rows.iter().map(|row| row_bytes(row)).sum()
}

/// Returns the estimated memory of a row in bytes.
pub(crate) fn row_bytes(row: &[Datum]) -> usize {
    24 + row.iter().map(Datum::size_bytes).sum::<usize>()
}

fn fetch(context: &ExecContext, need: Need) -> Pending<'_, ()> {
    // The values that the caller holds count towards the memory of a routine.
    let held_bytes = context.progress.bytes();
    Box::pin(context.progress.between_passes(async move {
        match need {
            Need::Routine(oid, args) => {
                let call = context.services.routines.call(oid, args, context);
                context.holding(held_bytes, call).await.map(|result| context.meet(result))
            }
            Need::Pause => {
                context.services.clock.pause().await;
                Ok(())
            }
            Need::Maintenance(name, argument) => {
                let call = context.services.routines.call_maintenance(&name, argument, context);
                call.await.map(|result| context.meet(result))
            }
            other => context.fetch(other).await,
        }
    }))
}
