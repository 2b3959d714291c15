//! Window functions.
//!
//! The input is sorted by the partition and then by the window's ORDER BY. The operator stores one partition, in a
//! temporary file if necessary. It then computes all functions for one row after the other.
//! If only the first rows may be read, and no function reads a later row, the stored partition grows by one batch at a time.

use std::ops::Range;

use crate::frame::WindowPartition;
use crate::merge_sort::order;
use crate::operator::{BoxOperator, Operator};
use crate::run::{BATCH_ROWS, Pending, PlanState, RowMemory, row_bytes};
use crate::window_value::WindowValue;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{FrameExclusion, FrameUnit};
use shardforge_planner::plan::{FrameEnd, SortKey, WindowCall};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;
use shardforge_value::functions::WindowFunction;

/// A batch of the result ends after so many bytes.
const OUTPUT_BYTES: usize = 1 << 20;

/// A partition of which further rows may follow.
struct OpenPartition {
    key: Row,
    /// The number of the last row's group of peers, and its sort keys.
    group: i64,
    group_keys: Row,
}

/// Appends a column for each call to the rows of its input.
///
/// A stored row has the input's columns, the sort keys, and the number of its group of peers. For each aggregate it
/// then has the result of FILTER and the arguments.
pub(crate) struct WindowOp {
    input: BoxOperator,
    width: usize,
    keys: Vec<Expr>,
    order: Vec<Expr>,
    /// Input rows that are not stored yet.
    ahead: std::vec::IntoIter<Row>,
    /// The first row of the next partition, after its key.
    next: Option<(Row, Row)>,
    partition: WindowPartition,
    values: Vec<WindowValue>,
    /// The next row of the partition to return.
    at: usize,
    is_streaming: bool,
    /// `None` if the stored partition is complete.
    open: Option<OpenPartition>,
}

impl WindowOp {
    pub(crate) fn new(
        input: BoxOperator,
        width: usize,
        keys: Vec<Expr>,
        order: &[SortKey],
        calls: &[WindowCall],
    ) -> Self {
        let mut end = width + order.len() + 1;
        let value = |call: &WindowCall| {
            let count = if is_aggregate(call) { 1 + call.args.len() } else { 0 };
            end += count;
            WindowValue::new(call.clone(), Range { start: end - count, end })
        };
        Self {
            input,
            width,
            keys,
            order: order.iter().map(|key| key.expr.clone()).collect(),
            ahead: Vec::new().into_iter(),
            next: None,
            partition: WindowPartition::new(order.to_vec(), width),
            values: calls.iter().map(value).collect(),
            at: 0,
            is_streaming: false,
            open: None,
        }
    }

    /// Returns the rows of each input batch before it reads the next one. All calls must pass [`looks_back`].
    pub(crate) fn streaming(self) -> Self {
        Self { is_streaming: true, ..self }
    }

    /// Returns the next input row after the key of its partition.
    async fn read(&mut self, run: &PlanState) -> Result<Option<(Row, Row)>, SqlError> {
        if let Some(next) = self.next.take() {
            return Ok(Some(next));
        }
        loop {
            if let Some(row) = self.ahead.next() {
                run.context.tick(1).await;
                return Ok(Some((values_of(&self.keys, &row, run).await?, row)));
            }
            match self.input.pull(run).await? {
                Some(rows) => self.ahead = rows.into_iter(),
                None => return Ok(None),
            }
        }
    }

    /// Adds rows to an open partition, or replaces a complete one by the next. That has no rows at the end of the input.
    async fn read_partition(&mut self, run: &PlanState) -> Result<(), SqlError> {
        let mut open = self.open.take();
        if open.is_none() {
            self.partition.clear();
            self.at = 0;
        }
        while let Some((key, mut row)) = self.read(run).await? {
            if open.as_ref().is_some_and(|open| open.key != key) {
                self.next = Some((key, row));
                break;
            }
            let group_keys = values_of(&self.order, &row, run).await?;
            let group = open.map_or(0, |last| {
                let differs = order(&self.partition.order, &last.group_keys, &group_keys).is_ne();
                last.group + i64::from(differs)
            });
            row.extend(group_keys.iter().cloned().chain([Datum::Int8(group)]));
            open = Some(OpenPartition { key, group, group_keys });
            let mut memory = RowMemory::default();
            for call in
                self.values.iter().map(|value| &value.call).filter(|call| is_aggregate(call))
            {
                let passes = run.passes(call.filter.as_ref(), &row).await?;
                let mut args =
                    if passes { values_of(&call.args, &row, run).await? } else { Vec::new() };
                memory.add(&args)?;
                args.resize(call.args.len(), Datum::Null);
                row.extend([Datum::Bool(passes)].into_iter().chain(args));
            }
            self.partition.rows.push(row, run).await?;
            if self.is_streaming && self.ahead.len() == 0 {
                self.open = open;
                break;
            }
        }
        Ok(())
    }
}

/// Whether the value of a call for a row is known without the later rows of its partition.
pub(crate) fn looks_back(WindowCall { function, args, frame, .. }: &WindowCall) -> bool {
    match function {
        WindowFunction::RowNumber | WindowFunction::DenseRank => true,
        // An offset may be negative.
        WindowFunction::Lag => args.len() == 1,
        WindowFunction::Aggregate(_)
        | WindowFunction::FirstValue
        | WindowFunction::LastValue
        | WindowFunction::NthValue => {
            frame.unit == FrameUnit::Rows
                && frame.exclusion == FrameExclusion::Nothing
                && matches!(frame.end, FrameEnd::CurrentRow | FrameEnd::Preceding(_))
        }
        // The rank comes from the whole group of peers.
        WindowFunction::Rank
        | WindowFunction::PercentRank
        | WindowFunction::CumeDist
        | WindowFunction::Ntile
        | WindowFunction::Lead => false,
    }
}

fn is_aggregate(call: &WindowCall) -> bool {
    matches!(call.function, WindowFunction::Aggregate(_))
}

async fn values_of(exprs: &[Expr], row: &Row, run: &PlanState) -> Result<Row, SqlError> {
    if exprs.is_empty() { Ok(Vec::new()) } else { run.values(exprs, row).await }
}

impl Operator for WindowOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let mut out = Vec::new();
            let mut bytes = 0;
            while out.len() < BATCH_ROWS && bytes < OUTPUT_BYTES {
                if self.at == self.partition.rows.len() {
                    // Completed rows do not wait for further input.
                    if !out.is_empty() && self.ahead.len() == 0 {
                        break;
                    }
                    self.read_partition(run).await?;
                    if self.partition.rows.len() == 0 {
                        break;
                    }
                    continue; // an open partition may have ended without a further row
                }
                run.context.tick(1 + self.values.len()).await;
                let mut row = Vec::with_capacity(self.width + self.values.len());
                row.extend_from_slice(&self.partition.rows.get(self.at, run).await?[..self.width]);
                bytes += row_bytes(&row);
                let mut memory = RowMemory::default();
                for value in &mut self.values {
                    let result = value.of(self.at, &mut self.partition, run).await?;
                    memory.add(std::slice::from_ref(&result))?;
                    bytes += if value.is_repeated { 0 } else { result.size_bytes() };
                    row.push(result);
                }
                self.at += 1;
                out.push(row);
            }
            Ok((!out.is_empty()).then_some(out))
        })
    }
}
