//! Hash join. If the build side is over budget, both sides are partitioned and joined part by part.
//!
//! # Source
//!
//! Kitsuregawa, Tanaka and Moto-Oka, "Application of Hash to Data Base Machine and Its Architecture" (1983).

use std::sync::Arc;

use super::chunked_join::chunked_join;
use super::job::JobSize;
use super::pipeline::{BatchSource, Pipeline, StageThreads};
use super::portable::is_portable;
use super::sort::collected;
use super::spill::{KeptBatch, MemoryShare, Partitioner, Spool};
use crate::join::pairs::{JoinInputs, Shape};
use crate::operator::BoxOperator;
use crate::project::selection;
use crate::run::{Pending, PlanState};
use shardforge_base::error::SqlError;
use shardforge_planner::plan::{JoinMethod, JoinType};
use shardforge_value::columnar::batch::{BatchBuilder, ColumnBatch, VECTOR_ROWS};
use shardforge_value::columnar::fragment::Stage;
use shardforge_value::columnar::join::{JoinSpec, JoinTable, ProbeOutput};
use shardforge_value::expr::Expr;

/// A part that is still too large after so many divisions consists of few keys.
const LEVELS_MAX: u32 = 3;
/// A worker builds a part of a table only if that has so many times the rows of a large job.
const PART_FACTOR: usize = 16;
/// The level of a join whose build side must not be divided.
pub(super) const IN_MEMORY: u32 = u32::MAX;

pub(super) fn renumber_columns(condition: &mut Option<Expr>, place: impl Fn(usize) -> usize) {
    let mut open: Vec<_> = condition.iter_mut().collect();
    while let Some(part) = open.pop() {
        match part {
            Expr::Column(at) => *at = place(*at),
            _ => open.extend(part.children_mut()),
        }
    }
}

/// Creates the operator. Without keys it compares all pairs.
pub(in super::super) fn hash_join(join: JoinInputs, method: JoinMethod) -> BoxOperator {
    let Shape { kind, left_width, right_width } = join.shape;
    let mut residual = join.residual;
    let left = (join.left, left_width, join.left_keys);
    let right = (join.right, right_width, join.right_keys);

    // An inner join applies a condition that workers cannot evaluate as a filter above the join.
    let above = residual.take_if(|condition| kind == JoinType::Inner && !is_portable(condition));
    let needs_node = !residual.as_ref().is_none_or(is_portable);
    // A join in chunks evaluates its condition twice for a pair.
    let level = if residual.as_ref().is_some_and(Expr::is_volatile) { IN_MEMORY } else { 0 };
    let joined = Box::new(Pipeline::default().then(async move |_, run: &PlanState| {
        // The right side is the build side, except that a semi or anti join can swap the sides.
        let mut probe = left;
        let mut build = right;
        let (output, remainder) = match kind {
            JoinType::Inner => (ProbeOutput::Pairs, None),
            JoinType::Left => (ProbeOutput::PairsOrNulls, None),
            JoinType::Right => (ProbeOutput::Pairs, Some(false)),
            JoinType::Full => (ProbeOutput::PairsOrNulls, Some(false)),
            JoinType::Semi | JoinType::Anti if method == JoinMethod::HashLeft && !needs_node => {
                renumber_columns(&mut residual, |at| {
                    at.checked_sub(probe.1).unwrap_or(at + build.1)
                });
                std::mem::swap(&mut probe, &mut build);
                (ProbeOutput::Nothing, Some(kind == JoinType::Semi))
            }
            JoinType::Semi | JoinType::Anti => (ProbeOutput::Rows(kind == JoinType::Semi), None),
        };
        let spec = JoinSpec {
            keys: probe.2.len(),
            widths: (probe.1, build.1),
            residual,
            needs_node,
            output,
            remainder,
        };
        let [probe, build] =
            [probe, build].map(|(rows, width, keys)| Pipeline::with_keys(rows, width, keys));
        // Rows of the build side that are returned at the end have no place in the order of the probe side.
        let keeps_order = run.plan.needs_order && remainder.is_none();
        Ok(join_batches(probe, build, spec, level, keeps_order))
    }));
    match above {
        Some(condition) => selection(joined, condition),
        None => joined,
    }
}

/// The build rows that a join returns at its end.
struct Remainder {
    table: Arc<JoinTable>,
    next: usize,
}

impl BatchSource for Remainder {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            run.context.tick(VECTOR_ROWS / 64).await;
            self.next += VECTOR_ROWS;
            Ok(self.table.remainder(self.next - VECTOR_ROWS).map(|batch| vec![batch]))
        })
    }
}

/// Joins inputs whose last columns are the keys. `level` is the number of divisions that they have gone through.
pub(super) fn join_batches(
    probe: Pipeline,
    mut build: Pipeline,
    spec: JoinSpec,
    level: u32,
    keeps_order: bool,
) -> Pipeline {
    probe.then(async move |mut probe: Pipeline, run: &PlanState| {
        let mut rows = BatchBuilder::default();
        let mut memory = MemoryShare::default();
        // Collect the build side. If it exceeds the budget, join both sides in partitions instead.
        while let Some(batches) = build.gathered(run).await? {
            rows = collected(rows, batches, run).await?;
            if memory.resize(rows.size_bytes() + rows.rows() * JoinTable::ROW_OVERHEAD, run)?
                && level != IN_MEMORY
            {
                let rows = rows.finish();
                let mut first = Pipeline::new(
                    rows.pieces(VECTOR_ROWS).map(KeptBatch::InMemory).collect::<Spool>(),
                );
                first.memory.push(memory);
                drop(rows);
                let build = Pipeline::concatenated([first, build]);
                return Box::pin(join_parts(probe, build, spec, level, keeps_order, run)).await;
            }
        }
        // With an empty build side, only a join that returns unmatched probe rows has a result.
        if rows.rows() == 0
            && !matches!(spec.output, ProbeOutput::PairsOrNulls | ProbeOutput::Rows(false))
        {
            return Ok(Pipeline::default());
        }
        // Build the hash table, and add the probe as a stage of the pipeline.
        let residual = spec.residual.clone();
        let needs_node = spec.needs_node;
        let has_remainder = spec.remainder.is_some();
        let table = built_table(spec, rows, run).await?;
        let stage = Stage::Probe(Arc::clone(&table), residual);
        probe = if needs_node {
            // The stages before and after it can still run on workers.
            let probe_on_node = Pipeline::concatenated([probe]).on(StageThreads::Node).stage(stage);
            Pipeline::concatenated([probe_on_node])
        } else {
            probe.stage(stage)
        };
        // The remainder of the build side follows after all probe rows.
        if has_remainder {
            probe = Pipeline::concatenated([probe, Pipeline::new(Remainder { table, next: 0 })]);
        }
        probe.memory.push(memory);
        Ok(probe)
    })
}

/// Builds a table. All workers share a large one.
async fn built_table(
    spec: JoinSpec,
    rows: BatchBuilder,
    run: &PlanState,
) -> Result<Arc<JoinTable>, SqlError> {
    let services = &run.context.services;
    let size = JobSize::of_builder(&rows);
    let parts = size.rows / PART_FACTOR / services.analytic().large_rows.max(1);
    let parts = parts.min(services.analytic().workers);
    if parts <= 1 {
        return size.compute(run, move || Ok(Arc::new(JoinTable::new(spec, rows)))).await;
    }
    let table = services.compute(move || Ok(Arc::new(JoinTable::unlinked(spec, rows)))).await?;
    let hash = |part| {
        let table = Arc::clone(&table);
        services.compute(move || Ok(table.hash_part(part, parts)))
    };
    let mut by_buckets = vec![Vec::new(); parts];
    for job in Vec::from_iter((0..parts).map(hash)) {
        by_buckets.iter_mut().zip(job.await?).for_each(|(lists, list)| lists.push(list));
    }
    let link = |lists| {
        let table = Arc::clone(&table);
        services.compute(move || {
            table.link_part(lists);
            Ok(())
        })
    };
    for job in Vec::from_iter(by_buckets.into_iter().map(link)) {
        job.await?;
    }
    Ok(table)
}

/// Adapts a join to probe rows that have their number as a new first column, if they have one.
pub(super) fn numbered_spec(mut spec: JoinSpec, has_numbers: bool) -> JoinSpec {
    if has_numbers {
        spec.widths.0 += 1;
        renumber_columns(&mut spec.residual, |at| at + 1);
    }
    spec
}

/// Joins inputs whose build side is over budget.
async fn join_parts(
    probe: Pipeline,
    build: Pipeline,
    spec: JoinSpec,
    level: u32,
    keeps_order: bool,
    run: &PlanState,
) -> Result<Pipeline, SqlError> {
    if spec.keys == 0 || level == LEVELS_MAX {
        return chunked_join(probe, build, spec, keeps_order, run).await;
    }
    let builds = Partitioner::new(spec.keys, level, false).finish(build, run).await?;
    let probes = Partitioner::new(spec.keys, level, keeps_order).finish(probe, run).await?;
    let parts = probes.into_iter().zip(builds);
    let width = spec.output_width();
    let spec = numbered_spec(spec, keeps_order);
    let joined = Pipeline::concatenated(
        parts.filter(|(probe, _)| !probe.is_empty() || spec.remainder.is_some()).map(
            |(probe, build)| {
                join_batches(
                    Pipeline::new(probe),
                    Pipeline::new(build),
                    spec.clone(),
                    level + 1,
                    false,
                )
            },
        ),
    );
    Ok(if keeps_order { joined.in_first_order(width) } else { joined })
}
