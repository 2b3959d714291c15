//! Counts the runs, rows, time and requests of operators for EXPLAIN ANALYZE.

use std::sync::atomic::Ordering;

use super::columnar::pipeline::{BatchSource, Pipeline};
use super::operator::{BoxOperator, Operator};
use super::run::{Pending, PlanState};
use crate::context::execution::ExecContext;
use shardforge_base::error::SqlError;
use shardforge_base::time::Mono;
use shardforge_base::work;
use shardforge_planner::plan::ActualRows;
use shardforge_value::datum::Row;
use shardforge_value::vector::batch::ColumnBatch;
use shardforge_value::vector::fragment::Stage;

/// Counts the runs and rows of an operator.
pub(super) fn counted(mut input: BoxOperator, actual: ActualRows) -> BoxOperator {
    if input.as_pipeline().is_none() {
        return Box::new(CountedOp { input, actual, has_begun: false, has_rows: false });
    }
    // Stages of one pipeline run together, so each timed operator needs a pipeline of its own.
    if actual.costs.is_some() {
        return Box::new(Pipeline::new(CountedOp {
            input: Pipeline::of(input),
            actual,
            has_begun: false,
            has_rows: false,
        }));
    }
    Box::new(Pipeline::of(input).then(async move |input: Pipeline, _: &PlanState| {
        actual.loops.update(|loops| loops + 1);
        Ok(input.stage(Stage::Count(actual.rows)))
    }))
}

struct CountedOp<T> {
    input: T,
    actual: ActualRows,
    has_begun: bool,
    has_rows: bool,
}

impl<T> CountedOp<T> {
    /// Counts one call of the input. `rows` gives the rows of an item of its result.
    async fn count<I>(
        &mut self,
        next: impl AsyncFnOnce(&mut T) -> Result<Option<Vec<I>>, SqlError>,
        rows: fn(&I) -> usize,
        run: &PlanState,
    ) -> Result<Option<Vec<I>>, SqlError> {
        self.actual.loops.update(|loops| loops + u64::from(!self.has_begun));
        self.has_begun = true;
        let batch = match &self.actual.costs {
            None => next(&mut self.input).await?,
            Some(costs) => {
                let (reads, began) =
                    (&run.context.open.txn.counted_reads, fresh_time(&run.context).await);
                let mut outer = reads.replace(Some(Default::default()));
                let batch = next(&mut self.input).await;
                let time = fresh_time(&run.context).await.since(began);
                let mut costs = costs.borrow_mut();
                costs.total += time;
                costs.startup += time * u32::from(!self.has_rows);
                for (shard, requests) in reads.take().unwrap_or_default() {
                    costs.shards.insert(shard);
                    costs.round_trips += requests;
                    outer.iter_mut().for_each(|outer| *outer.entry(shard).or_default() += requests);
                }
                reads.replace(outer);
                batch?
            }
        };
        let count: usize = batch.iter().flatten().map(rows).sum();
        self.has_rows |= 0 < count;
        self.actual.rows.fetch_add(count as u64, Ordering::Relaxed);
        Ok(batch)
    }
}

/// Returns the time. The clock of the core advances only between two slices, so this ends the current one.
pub(super) async fn fresh_time(context: &ExecContext) -> Mono {
    work::charge(work::SLICE_UNITS);
    context.services.clock.pause().await;
    context.services.clock.now().mono
}

impl Operator for CountedOp<BoxOperator> {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(self.count(async |input: &mut BoxOperator| input.pull(run).await, |_| 1, run))
    }
}

impl BatchSource for CountedOp<Pipeline> {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(self.count(
            async |input: &mut Pipeline| input.batches(run).await,
            |batch| batch.len,
            run,
        ))
    }
}
