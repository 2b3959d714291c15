//! The execution state of one plan: parameters, common table expressions, and the evaluation of expressions.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use crate::cte_rows::Ctes;
use crate::evaluator::Evaluator;
use shardforge_base::error::SqlError;
use shardforge_base::{budget, stack, work};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{CommandNumber, ReadMark};
use shardforge_planner::plan::{PhysicalPlan, Plan, PlanRoot};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::held::HeldMemory;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::{EvalContext, Expr, try_filter};

/// The result of an operator's asynchronous call.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, SqlError>> + 'a>>;

/// Number of rows in a batch, if the operator can choose it.
pub const BATCH_ROWS: usize = 1_024;

/// Memory of computed rows after which a batch ends, in bytes.
pub(crate) const BATCH_BYTES_MAX: usize = 4 << 20;

/// Checks the stack before each poll of a future. All recursion of operators and routines passes through it.
pub struct StackChecked<'a, T>(pub Pending<'a, T>);

impl<T> Future for StackChecked<'_, T> {
    type Output = Result<T, SqlError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        stack::check()?;
        self.0.as_mut().poll(task)
    }
}

/// The next batch of an operator. It checks the stack, and measures the batch of a nested statement.
pub struct Pulled<'a> {
    pub(crate) batch: StackChecked<'a, Option<Vec<Row>>>,
    pub(crate) held: &'a HeldMemory,
}

impl Future for Pulled<'_> {
    type Output = Result<Option<Vec<Row>>, SqlError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        let held = self.held;
        let batch = Pin::new(&mut self.batch);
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
pub struct PlanState {
    pub context: Rc<ExecContext>,
    pub plan: Rc<Plan>,
    /// The command as of which its scans read.
    pub(crate) command: CommandNumber,
    /// The client's parameters, followed by the values that subqueries read from outer rows.
    pub(crate) params: RefCell<Vec<Datum>>,
    /// Rows of common table expressions. Their memory stays charged until the plan ends or runs again.
    pub(crate) ctes: Ctes,
    /// The memory that was ever given to memos, in bytes.
    pub(crate) memo_bytes: Cell<usize>,
    /// The cost of its row scans so far, in the units of the optimizer.
    pub(crate) read_cost: Cell<f64>,
}

/// The state before a statement reads its rows. It allows to read them again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadCheckpoint {
    pub(crate) reads: ReadMark,
    memory_bytes: usize,
    write_count: u64,
}

impl PlanState {
    pub fn new(plan: &Rc<Plan>, context: &Rc<ExecContext>) -> Self {
        let mut params = context.parameters.to_vec();
        params.resize(params.len().max(plan.parameter_slots), Datum::Null);
        let ctes = Ctes::new(plan.ctes.len());
        let context = Rc::clone(context);
        let plan = Rc::clone(plan);
        Self {
            command: context.nesting.command.get(),
            context,
            plan,
            params: RefCell::new(params),
            memo_bytes: Cell::new(0),
            read_cost: Cell::new(0.0),
            ctes,
        }
    }

    /// Call this before reading rows that are locked afterwards.
    pub(crate) fn begin_look(&self) -> ReadCheckpoint {
        let txn = &self.context.open.txn;
        ReadCheckpoint {
            reads: txn.mark_reads(),
            memory_bytes: self.context.memory_bytes(),
            write_count: txn.write_count(),
        }
    }

    /// Moves a SERIALIZABLE transaction to a later timestamp and drops everything that was read since `look`. The caller then
    /// reads the rows again. Fails if the first reading has changed rows.
    pub(crate) async fn look_again(&self, look: ReadCheckpoint) -> Result<(), SqlError> {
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

    /// Creates a run for expressions that do not belong to a plan. Its scans find all writes of the transaction.
    pub fn bare(context: &Rc<ExecContext>) -> Self {
        let rows = vec![Vec::new()];
        let root = PlanRoot::Query(PhysicalPlan::Values { rows, width: 0 });
        let fields = Vec::new();
        let parameters = Vec::new();
        let ctes = Vec::new();
        let plan = Plan {
            lock: None,
            root,
            fields,
            parameters,
            parameter_slots: 0,
            ctes,
            changes: Vec::new(),
            detached: None,
            needs_order: false,
            needs_values: false,
            actual: Vec::new(),
        };
        Self { command: CommandNumber::NEWEST, ..Self::new(&Rc::new(plan), context) }
    }

    /// Returns the number of rows in a batch of an operator that may call routines.
    pub(crate) fn batch_rows(&self) -> usize {
        if self.context.nesting.goes_row_by_row.get() { 1 } else { BATCH_ROWS }
    }

    /// Sets a parameter that a subquery reads.
    pub fn set_param(&self, slot: usize, value: Datum) {
        if let Some(held) = self.params.borrow_mut().get_mut(slot) {
            *held = value;
        }
    }

    /// Calls `evaluate` with the context for expressions.
    pub fn with<T>(
        &self,
        evaluate: impl FnOnce(&EvalContext<'_>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        self.evaluator().with(evaluate)
    }

    pub(crate) fn evaluator(&self) -> Evaluator<'_> {
        Evaluator { context: &self.context, run: Some(self) }
    }

    /// Returns the values of expressions for a row.
    pub fn values<'a>(
        &'a self,
        exprs: &'a [Expr],
        row: &'a [Datum],
    ) -> impl Future<Output = Result<Row, SqlError>> {
        self.evaluator().values(exprs.iter(), row)
    }

    /// Computes expressions over `row`, and stores them in these columns of `new`. They share one limit of memory.
    pub(crate) async fn assign(
        &self,
        assignments: &[(usize, Expr)],
        row: &[Datum],
        new: &mut [Datum],
    ) -> Result<(), SqlError> {
        let exprs = assignments.iter().map(|(_, expr)| expr);
        self.evaluator().each(exprs, row, |at, value| new[assignments[at].0] = value).await
    }

    /// Returns the value of an expression without columns.
    pub fn value<'a>(&'a self, expr: &'a Expr) -> impl Future<Output = Result<Datum, SqlError>> {
        self.evaluator().value(expr, &[])
    }

    /// Whether a row satisfies a filter.
    pub async fn passes(&self, filter: Option<&Expr>, row: &[Datum]) -> Result<bool, SqlError> {
        let Some(filter) = filter else { return Ok(true) };
        self.context.pause_if_spent().await;
        if let Some(passes) =
            self.evaluator().attempt(|context| try_filter(filter, row, context))?
        {
            return Ok(passes);
        }
        Ok(self.evaluator().stepwise(vec![filter], row).await? == [Datum::Bool(true)])
    }

    /// Keeps the rows that satisfy a filter.
    pub async fn retain(&self, filter: &Expr, rows: &mut Vec<Row>) -> Result<(), SqlError> {
        let mut seen = 0;
        let mut kept = 0;
        while seen < rows.len() {
            self.context.pause_if_spent().await;
            let attempt = self.evaluator().attempt(|context| {
                while seen < rows.len() {
                    if try_filter(filter, &rows[seen], context)? {
                        rows.swap(kept, seen);
                        kept += 1;
                    }
                    seen += 1;
                    work::charge(work::EXPRESSION);
                    if work::is_slice_spent() {
                        break;
                    }
                }
                Ok(())
            })?;
            if attempt.is_none() {
                let value = self.evaluator().stepwise(vec![filter], &rows[seen]).await?;
                rows.swap(kept, seen);
                kept += usize::from(value == [Datum::Bool(true)]);
                seen += 1;
            }
        }
        rows.truncate(kept);
        Ok(())
    }
}

/// The memory of the values that an operator computes one after the other for the same row, in bytes.
#[derive(Default)]
pub(crate) struct RowMemory(usize);

impl RowMemory {
    /// Counts values. Fails with 53200 if all of them take more memory than a query may use.
    pub(crate) fn add(&mut self, values: &[Datum]) -> Result<(), SqlError> {
        self.0 += values.iter().map(Datum::size_bytes).sum::<usize>();
        budget::check_memory(self.0)
    }
}

/// Returns the estimated memory of rows in bytes.
pub fn bytes_of(rows: &[Row]) -> usize {
    rows.iter().map(|row| row_bytes(row)).sum()
}

/// Returns the estimated memory of a row in bytes.
pub fn row_bytes(row: &[Datum]) -> usize {
    24 + row.iter().map(Datum::size_bytes).sum::<usize>()
}
