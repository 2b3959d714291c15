//! GROUP BY of rows that are sorted by their keys, for aggregates that keep or sort their arguments.
//!
//! Only one group is in memory. The arguments of an aggregate with ORDER BY or DISTINCT are sorted at the end of the
//! group, by an external sort if they are many.
//!
//! # Source
//!
//! PostgreSQL 15, `nodeAgg.c`: sorted aggregation.

use std::ops::Range;

use super::pipeline::Pipeline;
use super::sort::sort_rows;
use super::spill::RowStore;
use crate::merge_sort::{order, sorted};
use crate::operator::{BoxOperator, Operator};
use crate::run::{BATCH_ROWS, Pending, PlanState, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_base::work;
use shardforge_planner::plan::SortKey;
use shardforge_value::aggregate::Accumulator;
use shardforge_value::columnar::group::BatchAggregate;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// The size after which a batch of arguments or results ends, in bytes.
const FEW_ROWS_BYTES: usize = 1 << 20;

/// An aggregate, and its state in the current group.
pub(super) struct OrderedAggregate {
    spec: BatchAggregate,
    /// The columns of the input that are sorted: those of ORDER BY, and then the arguments.
    columns: Range<usize>,
    /// Their order. Empty if the arguments are aggregated at once.
    order: Vec<SortKey>,
    sum: Accumulator,
    /// The rows to sort: the last ones, their bytes, and the earlier ones of a large group.
    rows: Vec<Row>,
    bytes: usize,
    earlier: Option<RowStore>,
    /// The number of these rows whose first argument is not NULL.
    count: usize,
    /// The memory that is charged for `sum`, in bytes.
    sum_bytes: usize,
}

impl OrderedAggregate {
    /// The values of `order_by` must be in the columns just before the arguments.
    pub(super) fn new(spec: BatchAggregate, order_by: &[SortKey]) -> Self {
        // Equal arguments must become neighbours.
        let args = if spec.distinct { spec.args.len() } else { 0 };
        let ways = order_by.iter().map(|key| (key.descending, key.nulls_first));
        let key = |(at, (descending, nulls_first))| SortKey {
            expr: Expr::Column(at),
            descending,
            nulls_first,
        };
        Self {
            columns: spec.args.start - order_by.len()..spec.args.end,
            order: ways.chain(vec![(false, false); args]).enumerate().map(key).collect(),
            sum: Accumulator::new(&spec.call),
            rows: Vec::new(),
            bytes: 0,
            earlier: None,
            count: 0,
            sum_bytes: 0,
            spec,
        }
    }

    /// Aggregates the arguments of one row. Fails with 53200 if the query then needs too much memory.
    fn update(&mut self, args: &[Datum], run: &PlanState) -> Result<(), SqlError> {
        self.sum.update(args)?;
        let grown = self.sum.size_bytes().saturating_sub(self.sum_bytes);
        work::charge_bytes(grown);
        self.sum_bytes += grown;
        run.context.charge(grown)
    }

    async fn add(&mut self, row: &Row, run: &PlanState) -> Result<(), SqlError> {
        if self.spec.filter.is_some_and(|at| row[at].as_bool() != Some(true)) {
            return Ok(());
        }
        let args = &row[self.spec.args.clone()];
        if self.order.is_empty() {
            return self.update(args, run);
        }
        self.count += usize::from(args.first().is_some_and(|first| !first.is_null()));
        let bytes = row_bytes(&row[self.columns.clone()]);
        run.context.charge(bytes)?;
        self.bytes += bytes;
        self.rows.push(row[self.columns.clone()].to_vec());
        let rows_max = BATCH_ROWS.min(run.context.services.analytic().large_rows);
        if rows_max < self.rows.len() || FEW_ROWS_BYTES <= self.bytes {
            run.context.release(std::mem::take(&mut self.bytes));
            let rows = std::mem::take(&mut self.rows);
            Box::pin(self.earlier.get_or_insert_default().push(rows, run)).await?;
        }
        Ok(())
    }

    /// Returns the result, and begins a new group.
    async fn finish(&mut self, run: &PlanState) -> Result<Datum, SqlError> {
        let rows = std::mem::take(&mut self.rows);
        let mut last = None;
        run.context.release(std::mem::take(&mut self.bytes));
        self.sum.expect_values(std::mem::take(&mut self.count));
        if let Some(mut all) = self.earlier.take() {
            Box::pin(all.push(rows, run)).await?;
            let mut input = sort_rows(Box::new(all), self.columns.len(), &self.order, usize::MAX);
            while let Some(rows) = Operator::next(&mut input, run).await? {
                self.add_sorted(rows, &mut last, run).await?;
            }
        } else if !rows.is_empty() {
            let by_keys = |left: &Row, right: &Row| order(&self.order, left, right);
            let pause = async || run.context.pause_if_spent().await;
            let rows = sorted(rows.into_iter(), by_keys, pause).await;
            self.add_sorted(rows, &mut last, run).await?;
        }
        std::mem::replace(&mut self.sum, Accumulator::new(&self.spec.call)).finish()
    }

    async fn add_sorted(
        &mut self,
        rows: Vec<Row>,
        last: &mut Option<Row>,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        let first = self.spec.args.start - self.columns.start;
        for row in rows {
            run.context.tick(1).await;
            if !(self.spec.distinct
                && last.as_ref().is_some_and(|last| last[first..] == row[first..]))
            {
                self.update(&row[first..], run)?;
            }
            *last = Some(row);
        }
        Ok(())
    }
}

/// Returns a row for each group: its keys, and then its aggregates.
pub(super) struct SortedGroupOp {
    input: BoxOperator,
    /// The number of keys. They are the last columns of the input.
    keys: usize,
    aggregates: Vec<OrderedAggregate>,
    ahead: std::vec::IntoIter<Row>,
    /// The keys of the current group.
    open: Option<Row>,
}

impl SortedGroupOp {
    pub(super) fn new(input: Pipeline, keys: usize, aggregates: Vec<OrderedAggregate>) -> Self {
        // Without keys there is a group even if there are no rows.
        let ahead = Vec::new().into_iter();
        let open = (keys == 0).then(Vec::new);
        Self { input: Box::new(input), keys, aggregates, ahead, open }
    }

    async fn finish_group(&mut self, run: &PlanState) -> Result<Option<Row>, SqlError> {
        let Some(mut row) = self.open.take() else { return Ok(None) };
        for aggregate in &mut self.aggregates {
            row.push(aggregate.finish(run).await?);
            run.context.pause_if_spent().await;
        }
        run.context.release(
            self.aggregates
                .iter_mut()
                .map(|aggregate| std::mem::take(&mut aggregate.sum_bytes))
                .sum(),
        );
        Ok(Some(row))
    }
}

impl Operator for SortedGroupOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.ahead.len() == 0 {
                let Some(rows) = self.input.pull(run).await? else {
                    return Ok(self.finish_group(run).await?.map(|row| vec![row]));
                };
                self.ahead = rows.into_iter();
            }
            let mut out = Vec::new();
            let mut bytes = 0;
            while bytes < FEW_ROWS_BYTES
                && let Some(row) = self.ahead.next()
            {
                run.context.tick(1 + self.aggregates.len()).await;
                let key = &row[row.len() - self.keys..];
                if self.open.as_deref() != Some(key) {
                    let result = self.finish_group(run).await?;
                    bytes += result.as_deref().map_or(0, row_bytes);
                    out.extend(result);
                    self.open = Some(key.to_vec());
                }
                for aggregate in &mut self.aggregates {
                    aggregate.add(&row, run).await?;
                    run.context.pause_if_spent().await;
                }
            }
            Ok(Some(out))
        })
    }
}
