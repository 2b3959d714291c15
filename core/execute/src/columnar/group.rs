//! GROUP BY with a hash table.
//!
//! A table that is over budget accepts no new keys. Their rows are partitioned, and each part is processed afterwards.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::distinct::distinct_parts;
use super::grouping_sets::{RepeatedRows, empty_sets};
use super::job::JobSize;
use super::pipeline::{BatchSource, Pipeline, column_exprs};
use super::portable::is_portable;
use super::sort::sort_rows;
use super::sorted_group::{OrderedAggregate, SortedGroupOp};
use super::spill::{MemoryShare, Partitioner};
use crate::operator::BoxOperator;
use crate::paced::one_by_one;
use crate::project::projection;
use crate::run::{Pending, PlanState};
use shardforge_planner::plan::{Aggregate, SortKey};
use shardforge_value::aggregate::AggregateCall;
use shardforge_value::columnar::batch::{ColumnBatch, VECTOR_ROWS};
use shardforge_value::columnar::fragment::Stage;
use shardforge_value::columnar::group::{BatchAggregate, GroupTable, RefusedRows};
use shardforge_value::expr::Expr;

/// Describes a GROUP BY.
#[derive(Clone, Copy, Default)]
pub(in super::super) struct Grouping<'a> {
    pub(in super::super) keys: &'a [Expr],
    pub(in super::super) aggregates: &'a [Aggregate],
    /// The grouping sets, as positions in `keys`. Empty without GROUPING SETS.
    pub(in super::super) sets: &'a [Vec<usize>],
    /// Whether workers produce the input. Each of them then groups its own rows first, if the aggregates allow it.
    pub(in super::super) is_parallel: bool,
}

/// Groups rows of `width` columns. A group has its keys, its aggregates, and the number of its set if there are sets.
pub(in super::super) fn group_rows(
    input: BoxOperator,
    width: usize,
    grouping: Grouping<'_>,
) -> Pipeline {
    let Grouping { keys, aggregates, sets, is_parallel } = grouping;
    let (input, aggregates) = with_filter_columns(input, width, aggregates);
    let (mut exprs, columns) = aggregate_columns(&aggregates);
    let count = keys.len();
    exprs.extend_from_slice(keys);
    let input = Pipeline::computed(input, exprs);
    if sets.is_empty() {
        return grouped(input, count, &aggregates, columns, is_parallel);
    }
    let aggregates = aggregates.into_owned();
    let sets = sets.to_vec();
    input.then(async move |mut input: Pipeline, run: &PlanState| {
        let Some(first) = input.batches(run).await? else {
            // A set without keys has a group even if there are no rows.
            let mut whole = grouped(input, 0, &aggregates, columns, false);
            let results = whole.batches(run).await?.unwrap_or_default();
            return Ok(Pipeline::new(empty_sets(&results, count, &sets)));
        };
        let rows = RepeatedRows { input, waiting: first.into(), next_set: 0, keys: count, sets };
        let order = [0..count, count + 1..count + 1 + aggregates.len(), count..count + 1];
        Ok(grouped(Pipeline::new(rows), count + 1, &aggregates, columns, is_parallel)
            .project(order.map(column_exprs).concat()))
    })
}

/// Makes columns of the conditions of FILTER that may have side effects, because [`aggregate_columns`] repeats a condition.
fn with_filter_columns(
    input: BoxOperator,
    width: usize,
    aggregates: &[Aggregate],
) -> (BoxOperator, Cow<'_, [Aggregate]>) {
    if aggregates.iter().flat_map(|aggregate| &aggregate.filter).all(is_portable) {
        return (input, aggregates.into());
    }
    let mut aggregates = aggregates.to_vec();
    let mut exprs = column_exprs(0..width);
    for filter in aggregates.iter_mut().flat_map(|aggregate| &mut aggregate.filter) {
        exprs.push(std::mem::replace(filter, Expr::Column(exprs.len())));
    }
    // The arguments of a row are computed before the conditions of the next row.
    let input = if exprs.iter().any(Expr::is_volatile) { one_by_one(input) } else { input };
    (projection(input, exprs), aggregates.into())
}

#[derive(Clone)]
struct GroupSpec {
    keys: usize,
    aggregates: Vec<BatchAggregate>,
    /// Whether the input consists of partial results.
    is_partial: bool,
}

impl GroupSpec {
    /// Returns the size of the job that adds batches to a table.
    fn job_size(&self, batches: &[ColumnBatch], table: &GroupTable) -> JobSize {
        let size = JobSize::of(batches);
        // Counts, exact sums and extremes take less time for a value than the other aggregates.
        let factor = if self.aggregates.iter().all(BatchAggregate::is_divisible) { 0 } else { 3 };
        size.with_bytes(
            factor * size.bytes + 8 * size.rows * self.aggregates.len() + table.size_bytes(),
        )
    }
}

struct GroupResults {
    table: Arc<GroupTable>,
    next: usize,
    _memory: MemoryShare,
}

impl BatchSource for GroupResults {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            let table = Arc::clone(&self.table);
            let start = self.next;
            let end = table.groups().min(start + 4 * VECTOR_ROWS);
            if start == end {
                return Ok(None);
            }
            self.next = end;
            JobSize { rows: end - start, bytes: table.size_bytes() }
                .compute(run, move || {
                    (start..end)
                        .step_by(VECTOR_ROWS)
                        .map(|at| table.results(at..end.min(at + VECTOR_ROWS)))
                        .collect()
                })
                .await
                .map(Some)
        })
    }
}

fn hash_groups(input: Pipeline, spec: GroupSpec, level: u32) -> Pipeline {
    input.then(async move |mut input: Pipeline, run: &PlanState| {
        let mut table = GroupTable::new(spec.keys, &spec.aggregates);
        let mut memory = MemoryShare::default();
        let mut others = Partitioner::new(spec.keys, level, false);
        let mut arguments = BTreeMap::new();
        let key_count = |at: usize| 1 + spec.aggregates[at].args.len();
        let mut has_spilled = false;
        // Add the rows to the table. Over budget, it takes no new groups, and the refused rows go to partitions.
        while let Some(batches) = input.gathered(run).await? {
            let mut refused = RefusedRows::default();
            let is_partial = spec.is_partial;
            (table, refused) = spec
                .job_size(&batches, &table)
                .compute(run, move || {
                    batches
                        .into_iter()
                        .try_for_each(|batch| table.add(batch, is_partial, &mut refused))?;
                    Ok((table, refused))
                })
                .await?;
            if memory.resize(table.size_bytes(), run)? {
                table.close();
                has_spilled = true;
            }
            others.add(refused.groups, run).await?;
            for (at, rows) in refused.arguments {
                arguments
                    .entry(at)
                    .or_insert_with(|| Partitioner::new(key_count(at), 0, false))
                    .add(vec![rows], run)
                    .await?;
            }
        }
        table.end_input();
        memory.resize(table.size_bytes(), run)?;
        // Add the spilled arguments of DISTINCT aggregates, after their duplicates are removed.
        for (at, partitioner) in arguments {
            let mut rows = Box::pin(distinct_parts(partitioner, key_count(at), 1, run)).await?;
            while let Some(batches) = rows.batches(run).await? {
                table = spec
                    .job_size(&batches, &table)
                    .compute(run, move || {
                        batches
                            .iter()
                            .try_for_each(|batch| table.add_distinct(at, batch))
                            .map(|()| table)
                    })
                    .await?;
                memory.resize(table.size_bytes(), run)?;
            }
        }
        let in_memory =
            Pipeline::new(GroupResults { table: Arc::new(table), next: 0, _memory: memory });
        if !has_spilled {
            return Ok(in_memory);
        }
        // Group each partition of the refused rows at the next level, after the groups in memory.
        let parts =
            Box::pin(others.finish(input, run)).await?.into_iter().filter(|part| !part.is_empty());
        let parts = parts.map(|part| hash_groups(Pipeline::new(part), spec.clone(), level + 1));
        Ok(Pipeline::concatenated([in_memory].into_iter().chain(parts)))
    })
}

/// Returns the expressions that aggregates read, and their columns. Each has its sort keys, arguments and filter.
fn aggregate_columns(aggregates: &[Aggregate]) -> (Vec<Expr>, Vec<BatchAggregate>) {
    let mut exprs = Vec::new();
    let describe = |aggregate: &Aggregate| {
        let start = exprs.len() + aggregate.order_by.len();
        let args = start..start + aggregate.args.len();
        let guarded = |arg: &Expr| match &aggregate.filter {
            Some(filter) if !matches!(arg, Expr::Column(_)) => Expr::Case {
                operand: None,
                branches: vec![(filter.clone(), arg.clone())],
                otherwise: None,
            },
            _ => arg.clone(),
        };
        let values = aggregate.order_by.iter().map(|key| &key.expr).chain(&aggregate.args);
        exprs.extend(values.map(guarded).chain(aggregate.filter.clone()));
        BatchAggregate {
            call: AggregateCall {
                kind: aggregate.kind,
                args: aggregate.arg_types.clone(),
                returns: aggregate.ty.clone(),
            },
            filter: aggregate.filter.as_ref().map(|_| args.end),
            args,
            distinct: aggregate.distinct,
        }
    };
    let columns = aggregates.iter().map(describe).collect();
    (exprs, columns)
}

/// Groups rows that have the columns of [`aggregate_columns`], and then `keys` keys.
fn grouped(
    input: Pipeline,
    keys: usize,
    aggregates: &[Aggregate],
    columns: Vec<BatchAggregate>,
    is_parallel: bool,
) -> Pipeline {
    // A hash table cannot spill the groups that it has, however they grow.
    let needs_sort = |aggregate: &Aggregate| {
        !aggregate.order_by.is_empty() || 0 < keys && aggregate.kind.keeps_arguments()
    };
    if aggregates.iter().any(needs_sort) {
        let width =
            keys + columns.last().map_or(0, |last| last.filter.map_or(last.args.end, |at| at + 1));
        let key = |expr| SortKey { expr, descending: false, nulls_first: false };
        let order: Vec<_> = column_exprs(width - keys..width).into_iter().map(key).collect();
        let input =
            if keys == 0 { input } else { sort_rows(Box::new(input), width, &order, usize::MAX) };
        let ordered =
            |(spec, aggregate): (_, &Aggregate)| OrderedAggregate::new(spec, &aggregate.order_by);
        let ordered = columns.into_iter().zip(aggregates).map(ordered).collect();
        return Pipeline::of(Box::new(SortedGroupOp::new(input, keys, ordered)));
    }
    let is_partial = is_parallel && columns.iter().all(BatchAggregate::is_divisible);
    let input = if is_partial { input.stage(Stage::Group(keys, columns.clone())) } else { input };
    hash_groups(input, GroupSpec { keys, aggregates: columns, is_partial }, 0)
}
