//! ORDER BY: an external merge sort. All workers sort runs, which stay in memory as long as the budget allows.

use std::collections::VecDeque;

use super::job::JobSize;
use super::pipeline::{BatchSource, Pipeline, column_exprs};
use super::spill::{KeptBatch, MemoryShare, Spool, SpoolWriter, piece_bytes};
use crate::operator::BoxOperator;
use crate::run::{Pending, PlanState};
use shardforge_base::error::SqlError;
use shardforge_planner::plan::SortKey;
use shardforge_value::columnar::batch::{BatchBuilder, ColumnBatch, VECTOR_ROWS};
use shardforge_value::columnar::fragment::Stage;
use shardforge_value::columnar::sort::{RunMerger, SortColumn, sort_batch};
use shardforge_value::expr::Expr;

/// Limits of a run, so that sorting it does not occupy a worker for long: its rows to those of a large job, and its bytes.
const RUN_FACTOR: usize = 128;
const RUN_BYTES: usize = 16 << 20;
/// Runs that are merged at a time.
const FAN_IN: usize = 64;

/// Sorts rows of `width` columns. At least the first `count` rows of the result are right.
pub(in super::super) fn sort_rows(
    input: BoxOperator,
    width: usize,
    keys: &[SortKey],
    count: usize,
) -> Pipeline {
    let mut computed = Vec::new();
    let column = |SortKey { expr, descending, nulls_first }| SortColumn {
        column: match expr {
            Expr::Column(at) => at,
            other => {
                computed.push(other);
                width + computed.len() - 1
            }
        },
        descending,
        nulls_first,
    };
    let keys: Vec<_> = keys.iter().cloned().map(column).collect();
    let has_computed = !computed.is_empty();
    let mut input = Pipeline::with_keys(input, width, computed);
    if count < VECTOR_ROWS / 2 {
        input = input.stage(Stage::Top(keys.clone(), count));
    }
    let sorted =
        input.then(async move |input, run: &PlanState| sort_all(input, keys, count, run).await);
    if has_computed { sorted.project(column_exprs(0..width)) } else { sorted }
}

struct MergedRuns {
    runs: Vec<Spool>,
    merger: Option<RunMerger>,
    /// The runs whose next batch the merger needs.
    wanted: Vec<usize>,
}

fn merged_runs(mut runs: Vec<Spool>, keys: &[SortColumn]) -> Pipeline {
    if runs.len() <= 1 {
        return Pipeline::new(runs.pop().unwrap_or_default());
    }
    Pipeline::new(MergedRuns {
        wanted: (0..runs.len()).collect(),
        runs,
        merger: Some(RunMerger::new(keys.to_vec())),
    })
}

impl BatchSource for MergedRuns {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            let (Some(mut merger), mut batches) = (self.merger.take(), Vec::new()) else {
                return Ok(None);
            };
            for at in std::mem::take(&mut self.wanted) {
                if let Some(next) = self.runs[at].pop_front() {
                    batches.push((at, next.load().await?));
                }
            }
            let ((batch, wanted), merger) = run
                .context
                .services
                .compute(move || {
                    batches.iter().for_each(|(at, batch)| merger.supply(*at, batch));
                    Ok((merger.merge(), merger))
                })
                .await?;
            self.wanted.extend(wanted);
            self.merger = (0 < batch.len).then_some(merger);
            Ok(Some(vec![batch]))
        })
    }
}

/// Appends copies of batches.
pub(super) async fn collected(
    mut rows: BatchBuilder,
    batches: Vec<ColumnBatch>,
    run: &PlanState,
) -> Result<BatchBuilder, SqlError> {
    JobSize::of(&batches)
        .with_bytes(rows.size_bytes())
        .compute(run, move || {
            batches.iter().for_each(|batch| rows.append(batch));
            Ok(rows)
        })
        .await
}

/// Starts to sort a run that takes `bytes` of memory. The result is its pieces.
fn start_run(
    rows: ColumnBatch,
    bytes: usize,
    keys: Vec<SortColumn>,
    wanted: usize,
    run: &PlanState,
) -> Pending<'_, Vec<ColumnBatch>> {
    let piece_rows = VECTOR_ROWS.min(rows.len * piece_bytes(run) / bytes.max(1));
    JobSize { rows: rows.len, bytes }
        .start(run, move || Ok(sort_batch(&rows, &keys, wanted).pieces(piece_rows).collect()))
}

async fn sort_all(
    mut input: Pipeline,
    keys: Vec<SortColumn>,
    wanted: usize,
    run: &PlanState,
) -> Result<Pipeline, SqlError> {
    let mut runs = Vec::<Spool>::new();
    let mut rows = BatchBuilder::default();
    let mut writer = SpoolWriter::default();
    let mut memory = MemoryShare::default();
    let mut held = 0;
    let mut has_more = true;
    let mut sorting = VecDeque::new();
    let limits = run.context.services.analytic();
    while has_more {
        let mut batches = input.gathered(run).await?.unwrap_or_default();
        has_more = !input.has_ended();
        // The only batch of an input needs no copy. It is tiny, or the end would not have been read.
        if !has_more && runs.len() + sorting.len() == 0 && rows.rows() == 0 && batches.len() <= 1 {
            let size = JobSize::of(&batches);
            let only = batches.pop().unwrap_or_default();
            let sorted = size.compute(run, move || Ok(sort_batch(&only, &keys, wanted))).await?;
            let mut sorted = Pipeline::new(Spool::from([KeptBatch::InMemory(sorted)]));
            memory.resize(size.bytes, run)?;
            sorted.memory.push(memory);
            return Ok(sorted);
        }
        if !batches.is_empty() {
            rows = collected(rows, batches, run).await?;
        }
        // With a limit, keep only the first `wanted` rows whenever many more have been collected.
        if wanted.max(VECTOR_ROWS) < rows.rows() / 2 {
            let keys = keys.clone();
            let first = JobSize::of_builder(&rows)
                .compute(run, move || Ok(sort_batch(&rows.finish(), &keys, wanted)))
                .await?;
            rows = collected(BatchBuilder::default(), vec![first], run).await?;
        }
        // Collect more rows until the run is large enough, the budget is exceeded or the input ends.
        let bytes = rows.size_bytes() + 4 * rows.rows();
        let is_over = memory.resize(held + bytes, run)?;
        if has_more && !is_over && bytes < RUN_BYTES && rows.rows() / RUN_FACTOR < limits.large_rows
        {
            continue;
        }
        // Sort the run on a worker. Wait for the oldest jobs, or for all of them at the end or over budget.
        let all = std::mem::take(&mut rows).finish();
        sorting.push_back(start_run(all, bytes, keys.clone(), wanted, run));
        let running_max = if has_more && !is_over { limits.workers.saturating_sub(1) } else { 0 };
        for job in sorting.drain(..sorting.len().saturating_sub(running_max)) {
            runs.push(job.await?.into_iter().map(KeptBatch::InMemory).collect());
        }
        held += bytes;
        // Write all runs that are still in memory to temporary files.
        if is_over {
            for spool in runs
                .iter_mut()
                .rev()
                .take_while(|spool| !matches!(spool.front(), Some(KeptBatch::Stored(..))))
            {
                *spool = stored_run(Pipeline::new(std::mem::take(spool)), &mut writer, run).await?;
            }
            held = 0;
            memory = MemoryShare::default();
        }
    }

    // Merge the runs, in several passes if there are too many.
    let runs = fewer_runs(runs, &keys, run).await?;
    let mut sorted = merged_runs(runs, &keys);
    sorted.memory.push(memory);
    Ok(sorted)
}

/// Writes all rows of a pipeline to a file.
pub(super) async fn stored_run(
    mut input: Pipeline,
    writer: &mut SpoolWriter,
    run: &PlanState,
) -> Result<Spool, SqlError> {
    let mut spool = Spool::new();
    while let Some(batches) = input.batches(run).await? {
        for batch in batches {
            writer.write(&batch, &mut spool, run).await?;
        }
    }
    Ok(spool)
}

impl Pipeline {
    /// Sorts by the numbers of a partitioner, and removes them. `width` columns remain.
    pub(super) fn in_first_order(self, width: usize) -> Self {
        sort_rows(
            Box::new(self),
            1 + width,
            &[SortKey { expr: Expr::Column(0), descending: false, nulls_first: false }],
            usize::MAX,
        )
        .project(column_exprs(1..1 + width))
    }
}

/// Merges neighbouring runs until one further merge is enough.
async fn fewer_runs(
    mut runs: Vec<Spool>,
    keys: &[SortColumn],
    run: &PlanState,
) -> Result<Vec<Spool>, SqlError> {
    while FAN_IN < runs.len() {
        let mut shorter = std::mem::take(&mut runs).into_iter();
        let mut writer = SpoolWriter::default();
        while 0 < shorter.len() {
            runs.push(
                stored_run(
                    merged_runs(shorter.by_ref().take(FAN_IN).collect(), keys),
                    &mut writer,
                    run,
                )
                .await?,
            );
        }
    }
    Ok(runs)
}
