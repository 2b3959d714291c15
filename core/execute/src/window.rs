//! Window functions.
//!
//! The input is sorted by the partition and then by the window's ORDER BY. The operator stores one partition, in a
//! temporary file if necessary. It computes all functions for one row after the other, and reads only as far ahead as they need.

use std::ops::Range;

use crate::operator::{BoxOperator, Operator};
use crate::run::{BATCH_ROWS, Pending, PlanState, RowMemory, row_bytes};
use crate::window_partition::WindowPartition;
use crate::window_value::WindowValue;
use shardforge_planner::plan::{SortKey, WindowCall};
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;
use shardforge_value::functions::WindowFunction;

/// A batch of the result ends after so many bytes.
const OUTPUT_BYTES: usize = 1 << 20;

/// Appends a column for each call to the rows of its input.
pub(crate) struct WindowOp {
    width: usize,
    partition: WindowPartition,
    values: Vec<WindowValue>,
    /// The next row of the partition to return.
    at: usize,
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
        let aggregates = calls.iter().filter(|call| is_aggregate(call)).cloned().collect();
        let partition = WindowPartition::new(input, width, keys, order, aggregates);
        Self { width, partition, values: calls.iter().map(value).collect(), at: 0 }
    }
}

fn is_aggregate(call: &WindowCall) -> bool {
    matches!(call.function, WindowFunction::Aggregate(_))
}

impl Operator for WindowOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let partition = &mut self.partition;
            let mut out = Vec::new();
            let mut bytes = 0;
            // An input that locks one row at a time is so read only for the rows that the consumer asks for.
            while out.len() < partition.growth().unwrap_or(BATCH_ROWS).min(BATCH_ROWS)
                && bytes < OUTPUT_BYTES
            {
                if self.at == partition.rows.len() {
                    // Completed rows do not wait for further input.
                    if !out.is_empty() && !partition.has_unstored_rows() {
                        break;
                    }
                    if partition.len_up_to(self.at + 1, run).await? == self.at {
                        self.at = 0;
                        if !partition.advance(run).await? {
                            break;
                        }
                    }
                }
                run.context.tick(1 + self.values.len()).await;
                let mut row = Vec::with_capacity(self.width + self.values.len());
                row.extend_from_slice(&partition.rows.get(self.at, run).await?[..self.width]);
                bytes += row_bytes(&row);
                let mut memory = RowMemory::default();
                for value in &mut self.values {
                    let result = value.of(self.at, partition, run).await?;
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
