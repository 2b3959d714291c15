//! GROUPING SETS of pipelines. Each row is repeated for each set, and the number of the set becomes a further key.

use std::collections::VecDeque;

use super::pipeline::{BatchSource, Pipeline};
use super::spill::{KeptBatch, Spool};
use crate::run::{Pending, PlanState};
use shardforge_value::columnar::batch::{BatchColumn, ColumnBatch};
use shardforge_value::columnar::column::Vector;
use shardforge_value::datum::Datum;

/// Batches that one call returns.
const REPEATED_BATCHES_MAX: usize = 32;

/// Returns each batch once for each set. The keys that a set lacks are NULL, and its number is a new last column.
pub(super) struct RepeatedRows {
    pub(super) input: Pipeline,
    /// Batches that were read from the input. The first was returned for `next_set` sets.
    pub(super) waiting: VecDeque<ColumnBatch>,
    pub(super) next_set: usize,
    /// The number of keys. They are the last columns of the input.
    pub(super) keys: usize,
    /// The positions among the keys that belong to each set. There is at least one set.
    pub(super) sets: Vec<Vec<usize>>,
}

impl BatchSource for RepeatedRows {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            if self.waiting.is_empty() {
                let Some(batches) = self.input.batches(run).await? else { return Ok(None) };
                self.waiting = batches.into();
            }
            let mut out = Vec::new();
            while out.len() < REPEATED_BATCHES_MAX
                && let Some(mut batch) = self.waiting.front().cloned()
            {
                run.context.tick(batch.columns.len()).await;
                let first = batch.columns.len() - self.keys;
                for key in (0..self.keys).filter(|key| !self.sets[self.next_set].contains(key)) {
                    batch.columns[first + key] = BatchColumn::default();
                }
                let number = Datum::Int4(i32::try_from(self.next_set).unwrap_or(i32::MAX));
                batch.columns.push(Vector::repeated(number, batch.len).into());
                out.push(batch);
                self.next_set = (self.next_set + 1) % self.sets.len();
                if self.next_set == 0 {
                    self.waiting.pop_front();
                }
            }
            Ok(Some(out))
        })
    }
}

/// Returns the groups of an input without rows. `results` has the aggregates of no rows.
pub(super) fn empty_sets(results: &[ColumnBatch], keys: usize, sets: &[Vec<usize>]) -> Spool {
    let mut groups = Spool::new();
    for (number, _) in (0..).zip(sets).filter(|(_, set)| set.is_empty()) {
        for mut batch in results.iter().cloned() {
            batch.columns.splice(..0, vec![BatchColumn::default(); keys]);
            batch.columns.push(Vector::repeated(Datum::Int4(number), batch.len).into());
            groups.push_back(KeptBatch::InMemory(batch));
        }
    }
    groups
}
