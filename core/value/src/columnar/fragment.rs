//! A fragment of a plan: the steps that a job applies to batches.
//!
//! A worker returns after a limited amount of work or output. So a cancelled statement frees its workers soon, and
//! statements share them.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use super::batch::ColumnBatch;
use super::evaluate::BatchEvaluator;
pub use super::evaluate::Interruption;
use super::group::{BatchAggregate, GroupTable, RefusedRows};
use super::join::{JoinTable, ProbeState};
use super::sort::{SortColumn, sort_batch};
use crate::codec::style::TextStyle;
use crate::expr::{EvalContext, Expr};
use crate::types::datetime::Zone;
use shardforge_base::error::SqlError;
use shardforge_base::work;

/// Work after which a worker returns: about 5 ms.
const JOB_UNITS: u64 = 50_000;
/// Size of the output after which a worker returns.
const OUTPUT_BYTES: usize = 2 << 20;
/// The number of parts into which a batch is divided if it takes too long.
const DIVISOR: usize = 8;

/// One step of a fragment.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub enum Stage {
    /// Keeps the rows for which a condition is TRUE.
    Filter(Expr),
    /// Computes new columns.
    Project(Vec<Expr>),
    /// Joins with a table. The expression is the residual condition of its join.
    Probe(Arc<JoinTable>, Option<Expr>),
    /// Keeps so many first rows of each batch.
    Top(Vec<SortColumn>, usize),
    /// Computes partial aggregates for so many keys. It must be the last stage.
    Group(usize, Vec<BatchAggregate>),
    /// Counts the rows for EXPLAIN ANALYZE.
    #[serde(skip)]
    Count(Arc<AtomicU64>),
}

/// Stages, and the settings of the session that their expressions need.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fragment {
    /// The stages in order.
    pub stages: Vec<Stage>,
    /// The session's time zone.
    #[serde(with = "crate::columnar::wire")]
    pub zone: Zone,
    /// The session's formats.
    pub style: TextStyle,
    /// The start of the transaction, in microseconds since 2000.
    pub transaction_time: i64,
}

/// The thread that runs stages. It evaluates their expressions, and limits the work of one job.
pub trait StageRunner {
    /// Whether the job goes on with a step for this batch.
    fn admits(&mut self, batch: &ColumnBatch) -> impl Future<Output = bool>;

    /// Returns the ascending numbers of the rows for which a condition is TRUE.
    fn select(
        &mut self,
        condition: &Expr,
        batch: &ColumnBatch,
    ) -> impl Future<Output = Result<Vec<u32>, Interruption>>;

    /// Returns a column for each expression.
    fn project(
        &mut self,
        exprs: &[Expr],
        batch: &ColumnBatch,
    ) -> impl Future<Output = Result<ColumnBatch, Interruption>>;
}

/// A worker. It uses the vector evaluator, and never waits.
struct Worker<'a> {
    context: EvalContext<'a>,
    /// The value of [`work::total`] at which the job ends.
    end: u64,
}

impl StageRunner for Worker<'_> {
    async fn admits(&mut self, _: &ColumnBatch) -> bool {
        work::total() < self.end
    }

    async fn select(
        &mut self,
        condition: &Expr,
        batch: &ColumnBatch,
    ) -> Result<Vec<u32>, Interruption> {
        BatchEvaluator::new(&self.context).select(condition, batch)
    }

    async fn project(
        &mut self,
        exprs: &[Expr],
        batch: &ColumnBatch,
    ) -> Result<ColumnBatch, Interruption> {
        BatchEvaluator::new(&self.context).project(exprs, batch)
    }
}

#[derive(Debug)]
enum Waiting {
    Batch(ColumnBatch),
    Probe(ProbeState),
}

/// Batches on their way through a fragment: a stack, with the number of the next stage of each.
#[derive(Debug)]
pub struct Morsel(Vec<(usize, Waiting)>);

impl Morsel {
    /// Creates the work for some input batches.
    pub fn new(batches: Vec<ColumnBatch>) -> Self {
        Self(batches.into_iter().rev().map(|batch| (0, Waiting::Batch(batch))).collect())
    }

    /// Whether all output was returned.
    pub fn is_done(&self) -> bool {
        self.0.is_empty()
    }

    /// Like [`Self::run`], on a worker.
    ///
    /// # Errors
    ///
    /// Those of the expressions and aggregates.
    pub fn run_on_worker(&mut self, fragment: &Fragment) -> Result<Vec<ColumnBatch>, SqlError> {
        let context = EvalContext {
            style: fragment.style,
            transaction_time: fragment.transaction_time,
            ..EvalContext::new(&fragment.zone)
        };
        let mut worker = Worker { context, end: work::total() + JOB_UNITS };
        let job = pin!(self.run(&fragment.stages, &mut worker));
        match job.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => output,
            Poll::Pending => unreachable!("a worker never waits"),
        }
    }

    /// Returns the next output batches, in the order of the input. All calls must have equivalent stages.
    ///
    /// # Errors
    ///
    /// Those of the expressions and aggregates.
    pub async fn run(
        &mut self,
        stages: &[Stage],
        thread: &mut impl StageRunner,
    ) -> Result<Vec<ColumnBatch>, SqlError> {
        let mut out = Vec::new();
        let mut bytes = 0;
        let mut groups = None;

        // The waiting batches form a stack, so a batch passes all stages before the next one begins.
        while bytes < OUTPUT_BYTES
            && let Some((at, Waiting::Batch(next) | Waiting::Probe(ProbeState { batch: next, .. }))) =
                self.0.last()
            && (*at == stages.len() || thread.admits(next).await)
            && let Some((at, waiting)) = self.0.pop()
        {
            let result = match (waiting, stages.get(at)) {
                (Waiting::Probe(mut state), stage) => {
                    let Some(Stage::Probe(table, residual)) = stage else {
                        unreachable!("a probe stays at its stage")
                    };
                    let result = table.probe(&mut state, residual.as_ref(), thread).await;
                    if result.is_err() {
                        state.steps_max = state.steps_max.div_ceil(DIVISOR);
                    }
                    if !state.is_done() {
                        self.0.push((at, Waiting::Probe(state)));
                    }
                    result
                }
                (Waiting::Batch(batch), None) => {
                    bytes += batch.size_bytes();
                    out.push(batch);
                    continue;
                }
                (Waiting::Batch(batch), Some(Stage::Group(keys, aggregates))) => {
                    let table = groups.get_or_insert_with(|| GroupTable::new(*keys, aggregates));
                    table.add(batch, false, &mut RefusedRows::default())?;
                    bytes = table.size_bytes();
                    continue;
                }
                (Waiting::Batch(batch), Some(Stage::Probe(table, _))) => {
                    self.0.push((at, Waiting::Probe(table.begin(batch))));
                    continue;
                }
                (Waiting::Batch(batch), Some(Stage::Filter(condition))) => thread
                    .select(condition, &batch)
                    .await
                    .map(|rows| batch.subset(rows))
                    .inspect_err(|_| self.divide(at, &batch)),
                (Waiting::Batch(batch), Some(Stage::Project(exprs))) => {
                    thread.project(exprs, &batch).await.inspect_err(|_| self.divide(at, &batch))
                }
                (Waiting::Batch(batch), Some(Stage::Top(keys, count))) => {
                    Ok(sort_batch(&batch, keys, *count))
                }
                (Waiting::Batch(batch), Some(Stage::Count(rows))) => {
                    rows.fetch_add(batch.len as u64, Ordering::Relaxed);
                    Ok(batch)
                }
            };
            // Pass the result to the next stage. A batch that was too large is on the stack again, in smaller steps.
            match result {
                Ok(batch) if 0 < batch.len => self.0.push((at + 1, Waiting::Batch(batch))),
                Ok(_) | Err(Interruption::TooLarge) => {}
                Err(Interruption::Failed(error)) => return Err(*error),
            }
        }

        // The groups of this call are output as partial aggregates.
        out.extend(groups.map(GroupTable::into_partial).transpose()?);
        Ok(out)
    }

    fn divide(&mut self, stage: usize, batch: &ColumnBatch) {
        self.0.extend(
            batch.pieces(batch.len / DIVISOR).rev().map(|piece| (stage, Waiting::Batch(piece))),
        );
    }
}
