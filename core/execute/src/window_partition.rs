//! The rows of one partition of a window. They are read from the input when a function needs them.
//!
//! A stored row has the input's columns, the sort keys, and the number of its group of peers. For each aggregate it
//! then has the result of FILTER and the arguments.
//!
//! # Source
//!
//! PostgreSQL 18, `spool_tuples` in `nodeWindowAgg.c`.

use std::ops::Range;

use crate::columnar::paged::PagedRows;
use crate::merge_sort::order;
use crate::operator::BoxOperator;
use crate::run::{PlanState, RowMemory};
use shardforge_base::error::SqlError;
use shardforge_planner::plan::{SortKey, WindowCall};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// The last stored row of a partition that may have further ones.
struct LastRow {
    partition_key: Row,
    group: i64,
    sort_keys: Row,
}

/// The stored rows of the current partition. Its methods must be called with ascending row numbers.
pub(crate) struct WindowPartition {
    pub(crate) rows: PagedRows,
    pub(crate) order: Vec<SortKey>,
    /// The columns with the sort keys. The next one has the number of the row's group of peers.
    pub(crate) keys: Range<usize>,
    /// The last results of [`Self::first_peer`] and of [`Self::peers`].
    peers: Range<usize>,
    input: BoxOperator,
    partition_exprs: Vec<Expr>,
    sort_exprs: Vec<Expr>,
    aggregates: Vec<WindowCall>,
    /// Input rows that are not stored yet.
    ahead: std::vec::IntoIter<Row>,
    /// The number of rows in the last batch of the input.
    batch_rows: usize,
    /// The first row of the next partition, after its key.
    next: Option<(Row, Row)>,
    /// `None` if all rows of the partition are stored.
    last: Option<LastRow>,
}

impl WindowPartition {
    /// Creates a partition without rows. The input has `width` columns, and is sorted by `partition_exprs` and then by `order`.
    pub(crate) fn new(
        input: BoxOperator,
        width: usize,
        partition_exprs: Vec<Expr>,
        order: &[SortKey],
        aggregates: Vec<WindowCall>,
    ) -> Self {
        Self {
            rows: PagedRows::default(),
            order: order.to_vec(),
            keys: width..width + order.len(),
            peers: 0..0,
            input,
            partition_exprs,
            sort_exprs: order.iter().map(|key| key.expr.clone()).collect(),
            aggregates,
            ahead: Vec::new().into_iter(),
            batch_rows: 0,
            next: None,
            last: None,
        }
    }

    /// Returns the size of the last input batch if the partition may still grow.
    pub(crate) fn growth(&self) -> Option<usize> {
        self.last.as_ref().map(|_| self.batch_rows)
    }

    /// Whether the input has returned rows that are not stored yet.
    pub(crate) fn has_unstored_rows(&self) -> bool {
        0 < self.ahead.len()
    }

    /// Replaces a complete partition by the first rows of the next one. Returns `false` at the end of the input.
    pub(crate) async fn advance(&mut self, run: &PlanState) -> Result<bool, SqlError> {
        (self.rows, self.peers) = (PagedRows::default(), 0..0);
        self.store_batch(run).await?;
        Ok(0 < self.rows.len())
    }

    /// Returns the number of rows, but at most `count`. It reads no further than that needs.
    pub(crate) async fn len_up_to(
        &mut self,
        count: usize,
        run: &PlanState,
    ) -> Result<usize, SqlError> {
        while self.rows.len() < count && self.last.is_some() {
            Box::pin(self.store_batch(run)).await?;
        }
        Ok(self.rows.len().min(count))
    }

    /// Returns the number of the group that contains a stored row.
    pub(crate) async fn group(&mut self, row: usize, run: &PlanState) -> Result<usize, SqlError> {
        Ok(count_of(&self.rows.get(row, run).await?[self.keys.end]))
    }

    /// Returns the first row whose keys equal those of a stored row.
    pub(crate) async fn first_peer(
        &mut self,
        row: usize,
        run: &PlanState,
    ) -> Result<usize, SqlError> {
        if self.peers.end <= row {
            let group = self.group(row, run).await?;
            let mut position = self.peers.start.max(self.peers.end);
            self.peers.start = self.skip_groups(&mut position, group, run).await?;
        }
        Ok(self.peers.start)
    }

    /// Returns the rows whose keys equal those of a stored row, including the row itself.
    pub(crate) async fn peers(
        &mut self,
        row: usize,
        run: &PlanState,
    ) -> Result<Range<usize>, SqlError> {
        if self.order.is_empty() {
            return Ok(0..self.len_up_to(usize::MAX, run).await?);
        }
        if self.peers.end <= row {
            let mut position = self.first_peer(row, run).await?;
            let group = self.group(row, run).await?;
            self.peers.end = self.skip_groups(&mut position, group + 1, run).await?;
        }
        Ok(self.peers.clone())
    }

    /// Moves `position` forward to the first row of a group, or to the end.
    pub(crate) async fn skip_groups(
        &mut self,
        position: &mut usize,
        group: usize,
        run: &PlanState,
    ) -> Result<usize, SqlError> {
        let column = self.keys.end;
        self.skip_while(position, |_, row| count_of(&row[column]) < group, run).await
    }

    /// Moves `position` forward to the first row that fails a test, or to the end. The test gets the window's order and a row.
    pub(crate) async fn skip_while(
        &mut self,
        position: &mut usize,
        test: impl Fn(&[SortKey], &Row) -> bool,
        run: &PlanState,
    ) -> Result<usize, SqlError> {
        loop {
            self.rows.skip_while(position, |row| test(&self.order, row), run).await?;
            if *position < self.rows.len() || self.last.is_none() {
                return Ok(*position);
            }
            Box::pin(self.store_batch(run)).await?;
        }
    }

    /// Returns the next input row after the key of its partition.
    async fn read(&mut self, run: &PlanState) -> Result<Option<(Row, Row)>, SqlError> {
        if let Some(next) = self.next.take() {
            return Ok(Some(next));
        }
        loop {
            if let Some(row) = self.ahead.next() {
                run.context.tick(1).await;
                return Ok(Some((values_of(&self.partition_exprs, &row, run).await?, row)));
            }
            let Some(rows) = self.input.pull(run).await? else { return Ok(None) };
            self.batch_rows = rows.len();
            self.ahead = rows.into_iter();
        }
    }

    /// Stores rows up to the end of an input batch or of the partition.
    async fn store_batch(&mut self, run: &PlanState) -> Result<(), SqlError> {
        let mut last = self.last.take();
        while let Some((partition_key, mut row)) = self.read(run).await? {
            if last.as_ref().is_some_and(|last| last.partition_key != partition_key) {
                self.next = Some((partition_key, row));
                break;
            }
            let sort_keys = values_of(&self.sort_exprs, &row, run).await?;
            let group = last.map_or(0, |last| {
                last.group + i64::from(order(&self.order, &last.sort_keys, &sort_keys).is_ne())
            });
            row.extend(sort_keys.iter().cloned().chain([Datum::Int8(group)]));
            last = Some(LastRow { partition_key, group, sort_keys });
            let mut memory = RowMemory::default();
            for call in &self.aggregates {
                let passes = run.passes(call.filter.as_ref(), &row).await?;
                let mut args =
                    if passes { values_of(&call.args, &row, run).await? } else { Vec::new() };
                memory.add(&args)?;
                args.resize(call.args.len(), Datum::Null);
                row.extend([Datum::Bool(passes)].into_iter().chain(args));
            }
            self.rows.push(row, run).await?;
            if !self.has_unstored_rows() {
                self.last = last;
                break;
            }
        }
        Ok(())
    }
}

/// Returns an integer as a count. Any other value gives 0.
pub(crate) fn count_of(value: &Datum) -> usize {
    value.as_i64().and_then(|count| usize::try_from(count).ok()).unwrap_or(0)
}

async fn values_of(exprs: &[Expr], row: &Row, run: &PlanState) -> Result<Row, SqlError> {
    if exprs.is_empty() { Ok(Vec::new()) } else { run.values(exprs, row).await }
}
