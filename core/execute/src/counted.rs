//! Counts the runs, rows, time and requests of operators for EXPLAIN ANALYZE.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::columnar::pipeline::{BatchSource, Pipeline};
use crate::operator::{BoxOperator, Operator};
use crate::run::{Pending, PlanState};
use shardforge_base::error::SqlError;
use shardforge_base::id::NodeId;
use shardforge_base::time::Mono;
use shardforge_base::work;
use shardforge_kv::txn::types::CountedReads;
use shardforge_planner::plan::ActualRows;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::columnar::batch::ColumnBatch;
use shardforge_value::columnar::fragment::Stage;
use shardforge_value::datum::Row;

/// Counts the runs and rows of an operator.
pub(crate) fn counted(mut input: BoxOperator, actual: ActualRows) -> BoxOperator {
    if input.as_pipeline().is_none() {
        return Box::new(CountedOp { input, meter: RunMeter::new(actual, 1) });
    }
    // Stages of one pipeline run together, so each timed operator needs a pipeline of its own.
    if actual.costs.is_some() {
        return Box::new(Pipeline::new(CountedOp {
            input: Pipeline::of(input),
            meter: RunMeter::new(actual, 1),
        }));
    }
    Box::new(Pipeline::of(input).then(async move |input: Pipeline, _: &PlanState| {
        actual.loops.update(|loops| loops + 1);
        Ok(input.stage(Stage::Count(actual.rows)))
    }))
}

struct CountedOp<T> {
    input: T,
    meter: RunMeter,
}

/// Adds one run of a node to its counters.
#[derive(Clone, Debug)]
pub(crate) struct RunMeter {
    actual: ActualRows,
    /// The loops that the first call adds. One run of a lookup stands for all its keys.
    loops: u64,
    has_rows: bool,
}

/// The time and the requests of one call, and the nodes that have served it.
#[derive(Default)]
pub(crate) struct CallCost(Duration, CountedReads, BTreeSet<NodeId>);

/// Measures one call. Its requests also count for the calls around it.
pub(crate) struct Stopwatch<'a> {
    context: &'a ExecContext,
    began: Mono,
    outer: Option<CountedReads>,
}

impl<'a> Stopwatch<'a> {
    /// Returns `None` unless the counters measure time.
    pub(crate) async fn start(actual: &ActualRows, context: &'a ExecContext) -> Option<Self> {
        actual.costs.as_ref()?;
        let began = fresh_time(context).await;
        let outer = context.open.txn.counted_reads.replace(Some(CountedReads::new()));
        Some(Self { context, began, outer })
    }

    pub(crate) async fn stop(watch: Option<Self>) -> CallCost {
        let Some(Self { context, began, .. }) = &watch else { return CallCost::default() };
        let time = fresh_time(context).await.since(*began);
        let reads = context.open.txn.counted_reads.borrow().clone().unwrap_or_default();
        let nodes = context.open.txn.nodes_of(&reads);
        CallCost(time, reads, nodes)
    }
}

impl Drop for Stopwatch<'_> {
    /// Restores the read counters of the enclosing call, and adds the reads of this call to them.
    fn drop(&mut self) {
        let reads = &self.context.open.txn.counted_reads;
        if let (Some(inner_reads), Some(outer)) = (reads.take(), &mut self.outer) {
            for (shard, [cached, asked]) in inner_reads {
                let sum = outer.entry(shard).or_default();
                *sum = [sum[0] + cached, sum[1] + asked];
            }
        }
        reads.replace(self.outer.take());
    }
}

impl RunMeter {
    pub(crate) fn new(actual: ActualRows, loops: u64) -> Self {
        Self { actual, loops, has_rows: false }
    }

    /// Adds one call, which has returned so many rows.
    pub(crate) fn add(&mut self, CallCost(time, reads, nodes): &CallCost, rows: usize) {
        self.actual.loops.set(self.actual.loops.get() + std::mem::take(&mut self.loops));
        if let Some(mut costs) = self.actual.costs.as_ref().map(|costs| costs.borrow_mut()) {
            costs.total += *time;
            costs.startup += *time * u32::from(!self.has_rows);
            costs.shards.extend(reads.keys());
            costs.nodes.extend(nodes);
            costs.cache_reads += reads.values().map(|counts| counts[0]).sum::<u64>();
            costs.round_trips += reads.values().map(|counts| counts[1]).sum::<u64>();
        }
        self.has_rows |= 0 < rows;
        self.actual.rows.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Runs and adds one call. `rows` gives the rows of an item of its result.
    pub(crate) async fn count<I>(
        &mut self,
        next: Pending<'_, Option<Vec<I>>>,
        rows: fn(&I) -> usize,
        run: &PlanState,
    ) -> Result<Option<Vec<I>>, SqlError> {
        let watch = Stopwatch::start(&self.actual, &run.context).await;
        let batch = next.await?;
        self.add(&Stopwatch::stop(watch).await, batch.iter().flatten().map(rows).sum());
        Ok(batch)
    }
}

/// Returns the time. The clock of the core advances only between two slices, so this ends the current one.
pub(crate) async fn fresh_time(context: &ExecContext) -> Mono {
    work::charge(work::SLICE_UNITS);
    context.services.clock.pause().await;
    context.services.clock.now().mono
}

impl Operator for CountedOp<BoxOperator> {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(self.meter.count(Box::pin(self.input.pull(run)), |_| 1, run))
    }
}

impl BatchSource for CountedOp<Pipeline> {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(self.meter.count(Box::pin(self.input.batches(run)), |batch| batch.len, run))
    }
}
