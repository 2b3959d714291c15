//! The interface of operators, and functions that read and combine them.

use std::collections::VecDeque;

use crate::columnar::pipeline::Pipeline;
use crate::run::{Pending, PlanState, Pulled, StackChecked, bytes_of};
use shardforge_base::error::SqlError;
use shardforge_value::datum::Row;

/// An operator of a plan. It returns its rows in batches, which may be empty.
pub(crate) trait Operator {
    /// Returns the next batch. Returns `None` at the end and in all later calls.
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>>;
    /// Returns the operator if it is a pipeline that can still get further stages.
    fn as_pipeline(&mut self) -> Option<&mut Pipeline> {
        None
    }

    /// Whether it has read all its input already.
    fn is_buffered(&self) -> bool {
        false
    }
}

impl dyn Operator {
    /// Returns the next batch of an input. Operators use this and not [`Operator::next`], because it checks the stack
    /// and counts memory.
    pub(crate) fn pull<'a>(&'a mut self, run: &'a PlanState) -> Pulled<'a> {
        Pulled { batch: StackChecked(self.next(run)), held: &run.context.nesting.held }
    }
}

/// An operator of any type.
pub(crate) type BoxOperator = Box<dyn Operator>;

/// Returns all rows of an operator and charges their memory to the statement.
pub(crate) async fn collect(
    operator: &mut BoxOperator,
    run: &PlanState,
) -> Result<Vec<Row>, SqlError> {
    first_rows(operator, usize::MAX, run).await
}

/// Returns the first `count` rows of an operator, or fewer if it has fewer, and charges their memory to the
/// statement.
pub(crate) async fn first_rows(
    operator: &mut BoxOperator,
    count: usize,
    run: &PlanState,
) -> Result<Vec<Row>, SqlError> {
    let mut all = Vec::new();
    while all.len() < count
        && let Some(mut rows) = operator.pull(run).await?
    {
        rows.truncate(count - all.len());
        run.context.charge(bytes_of(&rows))?;
        run.context.tick(rows.len()).await;
        all.extend(rows);
    }
    Ok(all)
}

/// Releases the memory of rows from [`collect`] or [`first_rows`].
pub(crate) fn release(rows: &[Row], run: &PlanState) {
    run.context.release(bytes_of(rows));
}

struct AppendOp {
    inputs: VecDeque<BoxOperator>,
}

impl Operator for AppendOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            while let Some(input) = self.inputs.front_mut() {
                if let Some(rows) = input.pull(run).await? {
                    return Ok(Some(rows));
                }
                self.inputs.pop_front();
            }
            Ok(None)
        })
    }
}

/// Returns the rows of one operator after those of the other.
pub(crate) fn appended(inputs: impl Iterator<Item = BoxOperator>) -> BoxOperator {
    Box::new(AppendOp { inputs: inputs.collect() })
}

/// One batch, or none.
impl Operator for Option<Vec<Row>> {
    fn next<'a>(&'a mut self, _: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(std::future::ready(Ok(self.take())))
    }
}

/// Puts rows back in front of an operator.
pub(crate) fn resumed(first: Vec<Row>, rest: BoxOperator) -> BoxOperator {
    appended([Box::new(Some(first)), rest].into_iter())
}

/// Creates an operator when its first row is needed.
pub(crate) fn postponed(
    make: impl AsyncFnOnce(&PlanState) -> Result<BoxOperator, SqlError> + 'static,
) -> BoxOperator {
    Box::new(Postponed { make: Some(make), made: None })
}

struct Postponed<F> {
    make: Option<F>,
    made: Option<BoxOperator>,
}

impl<F: AsyncFnOnce(&PlanState) -> Result<BoxOperator, SqlError>> Operator for Postponed<F> {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if let Some(make) = self.make.take() {
                self.made = Some(make(run).await?);
            }
            match &mut self.made {
                Some(made) => made.pull(run).await,
                None => Ok(None),
            }
        })
    }
}
