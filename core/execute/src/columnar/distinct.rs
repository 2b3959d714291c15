//! DISTINCT with a hash table. A row is returned as soon as it has been read.
//!
//! A table that is over budget accepts no new keys. Their rows are partitioned, and each part is processed afterwards.

use super::job::JobSize;
use super::pipeline::{BatchSource, Pipeline, column_exprs};
use super::spill::{MemoryShare, Partitioner};
use crate::operator::BoxOperator;
use crate::run::{Pending, PlanState};
use shardforge_base::error::SqlError;
use shardforge_value::columnar::batch::ColumnBatch;
use shardforge_value::columnar::keys::KeyTable;
use shardforge_value::expr::Expr;

/// Returns the first row of each key, in order. The rows have `width` columns. Without `on` the key is the whole row.
pub(in super::super) fn distinct_rows(
    input: BoxOperator,
    width: usize,
    on: Option<Vec<Expr>>,
) -> Pipeline {
    let keys = on.as_ref().map_or(width, Vec::len);
    let on = on.unwrap_or_default();
    let appended = on.len();
    let first = Pipeline::new(FirstRows {
        ordered_width: Some(width + appended),
        input: Pipeline::with_keys(input, width, on),
        keys,
        others: Some(Partitioner::new(keys, 0, true)),
        ..FirstRows::default()
    });
    if appended == 0 { first } else { first.project(column_exprs(0..width)) }
}

/// Returns the first row of each key. The keys are the last columns.
#[derive(Default)]
struct FirstRows {
    input: Pipeline,
    keys: usize,
    level: u32,
    table: KeyTable,
    memory: MemoryShare,
    /// The rows that the table has refused. It is `None` once `input` returns their result.
    others: Option<Partitioner>,
    /// The width of the rows, if they must keep their order.
    ordered_width: Option<usize>,
}

impl BatchSource for FirstRows {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            let next = self.input.batches(run).await?;
            let Some(mut others) = self.others.take() else { return Ok(next) };
            let mut table = std::mem::take(&mut self.table);
            let keys = self.keys;
            let Some(batches) = next else {
                self.memory = MemoryShare::default();
                if !table.is_closed {
                    return Ok(None);
                }
                let rest = Box::pin(distinct_parts(others, keys, self.level + 1, run)).await?;
                self.input = match self.ordered_width {
                    Some(width) => rest.in_first_order(width),
                    None => rest,
                };
                return Ok(Some(Vec::new()));
            };
            let ((first, refused), mut table) = JobSize::of(&batches)
                .with_bytes(table.size_bytes())
                .compute(run, move || {
                    Ok((batches.iter().map(|batch| table.first_rows(batch, keys)).unzip(), table))
                })
                .await?;
            table.is_closed |= self.memory.resize(table.size_bytes(), run)?;
            others.add(refused, run).await?;
            (self.table, self.others) = (table, Some(others));
            Ok(Some(first))
        })
    }
}

/// Returns the first row of each key in each part.
pub(super) async fn distinct_parts(
    partitioner: Partitioner,
    keys: usize,
    level: u32,
    run: &PlanState,
) -> Result<Pipeline, SqlError> {
    let parts = partitioner
        .finish(Pipeline::default(), run)
        .await?
        .into_iter()
        .filter(|part| !part.is_empty());
    Ok(Pipeline::concatenated(parts.map(|part| {
        Pipeline::new(FirstRows {
            input: Pipeline::new(part),
            keys,
            level,
            others: Some(Partitioner::new(keys, level, false)),
            ..FirstRows::default()
        })
    })))
}
