//! Stable sorting and merging of batches. The sort keys are columns of the batch.

use std::cmp::Ordering;
use std::sync::Arc;

use super::batch::{BatchBuilder, ColumnBatch, VECTOR_ROWS};
use super::column::{Vector, VectorData};
use super::word::{WordKind, float_rank};
use shardforge_base::work;

/// A sort key.
#[derive(
    Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, serde::Serialize, serde::Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct SortColumn {
    /// The column.
    pub column: usize,
    /// Whether large values come first.
    pub descending: bool,
    /// Whether NULL comes first.
    pub nulls_first: bool,
}

fn key_vectors(keys: &[SortColumn], batch: &ColumnBatch) -> Vec<Arc<Vector>> {
    keys.iter().map(|key| batch.vector(key.column)).collect()
}

fn row_order(
    keys: &[SortColumn],
    left: &[Arc<Vector>],
    left_row: usize,
    right: &[Arc<Vector>],
    right_row: usize,
) -> Ordering {
    for (key, (left, right)) in keys.iter().zip(left.iter().zip(right)) {
        let order = left.compare(left_row, right, right_row);
        if order.is_ne() {
            let is_reversed = if left.is_null(left_row) || right.is_null(right_row) {
                key.nulls_first
            } else {
                key.descending
            };
            return if is_reversed { order.reverse() } else { order };
        }
    }
    Ordering::Equal
}

/// Returns a word that decides most comparisons within one vector. Equal words decide nothing.
fn abbreviated(key: SortColumn, vector: &Vector, row: usize) -> i64 {
    let word = match &vector.data {
        _ if vector.is_null(row) => return if key.nulls_first { i64::MIN } else { i64::MAX },
        VectorData::Words(WordKind::Float8, words) => float_rank(f64::from_bits(words[row] as u64)),
        VectorData::Words(kind, words) if kind.is_ordered_like(*kind) => words[row],
        _ => vector.text(row).map_or(0, |text| {
            let padded = || std::array::from_fn(|at| text.as_bytes().get(at).copied().unwrap_or(0));
            i64::from_be_bytes(text.as_bytes().first_chunk().copied().unwrap_or_else(padded))
                ^ i64::MIN
        }),
    };
    if key.descending { !word } else { word }
}

/// Returns the first `count` rows in the order of the keys.
pub fn sort_batch(batch: &ColumnBatch, keys: &[SortColumn], count: usize) -> ColumnBatch {
    if batch.len == 0 {
        return ColumnBatch::default(); // it may have no columns
    }
    let vectors = key_vectors(keys, batch);
    let mut rows: Vec<(i64, u32)> = (0..batch.len)
        .map(|row| (keys.first().map_or(0, |key| abbreviated(*key, &vectors[0], row)), row as u32))
        .collect();
    let order = |a: &(i64, u32), b: &(i64, u32)| {
        a.0.cmp(&b.0).then_with(|| {
            row_order(keys, &vectors, a.1 as usize, &vectors, b.1 as usize).then(a.1.cmp(&b.1))
        })
    };
    if count < rows.len() {
        rows.select_nth_unstable_by(count, order);
        rows.truncate(count);
    }
    rows.sort_unstable_by(order);
    work::charge((rows.len() + batch.len / 8) as u64);
    batch.take(rows.into_iter().map(|(_, row)| row).collect())
}

#[derive(Debug)]
struct RunHead {
    run: usize,
    row: usize,
    len: usize,
    keys: Vec<Arc<Vector>>,
    columns: Vec<Arc<Vector>>,
}

/// Merges sorted runs. Among equal rows those of the run with the lower number come first.
#[derive(Debug)]
pub struct RunMerger {
    keys: Vec<SortColumn>,
    /// The current batch of each run. The last has the smallest row.
    heads: Vec<RunHead>,
}

impl RunMerger {
    /// Creates a merger without runs.
    pub fn new(keys: Vec<SortColumn>) -> Self {
        Self { keys, heads: Vec::new() }
    }

    /// Supplies the next batch of a run. It must have rows.
    pub fn supply(&mut self, run: usize, batch: &ColumnBatch) {
        let columns = batch.vectors(0..batch.columns.len());
        self.insert(RunHead {
            run,
            row: 0,
            len: batch.len,
            keys: self.keys.iter().map(|key| Arc::clone(&columns[key.column])).collect(),
            columns,
        });
    }

    fn insert(&mut self, head: RunHead) {
        let at = self.heads.partition_point(|other| {
            row_order(&self.keys, &head.keys, head.row, &other.keys, other.row)
                .then(head.run.cmp(&other.run))
                .is_lt()
        });
        self.heads.insert(at, head);
    }

    /// Returns the next rows, and the run whose batch they have used up. No rows mean that all runs have ended.
    pub fn merge(&mut self) -> (ColumnBatch, Option<usize>) {
        let mut out = BatchBuilder::default();
        while out.len < VECTOR_ROWS
            && let Some(mut head) = self.heads.pop()
        {
            work::charge(work::COMPARISON);
            out.push(&head.columns, head.row);
            head.row += 1;
            if head.row == head.len {
                return (out.finish(), Some(head.run));
            }
            self.insert(head);
        }
        (out.finish(), None)
    }
}
