//! A batch of rows in columns.
//!
//! Filters and joins do not copy values. They attach a list of row numbers to each column, and a kernel gathers the
//! values when it needs them.

use std::ops::Range;
use std::sync::Arc;

use super::column::{Vector, VectorData};
use super::packed::PackedVector;
use crate::datum::{Datum, Row};
use shardforge_base::work;

/// The usual number of rows in a batch.
pub const VECTOR_ROWS: usize = 4_096;

type Selection = Arc<Vec<u32>>;

#[derive(Clone, Debug, Default)]
enum Backing {
    #[default]
    Null,
    Plain(Arc<Vector>),
    Packed(Arc<PackedVector>),
}

/// A column of a batch: some rows of a vector, or all. The default is NULL in every row.
#[derive(Clone, Debug, Default)]
pub struct BatchColumn {
    backing: Backing,
    rows: Option<Selection>,
}

impl From<Arc<Vector>> for BatchColumn {
    fn from(vector: Arc<Vector>) -> Self {
        match vector.data {
            VectorData::Same(Datum::Null) => Self::default(),
            _ => Self { backing: Backing::Plain(vector), rows: None },
        }
    }
}

impl From<Vector> for BatchColumn {
    fn from(vector: Vector) -> Self {
        Arc::new(vector).into()
    }
}

impl From<Arc<PackedVector>> for BatchColumn {
    fn from(vector: Arc<PackedVector>) -> Self {
        Self { backing: Backing::Packed(vector), rows: None }
    }
}

/// Rows in columns. A clone shares the values.
#[derive(Clone, Debug, Default)]
pub struct ColumnBatch {
    /// The number of rows.
    pub len: usize,
    /// The columns.
    pub columns: Vec<BatchColumn>,
}

impl ColumnBatch {
    /// Converts rows of equal width.
    pub fn of_rows(rows: impl IntoIterator<Item = Row>) -> Self {
        let mut rows: Vec<Row> = rows.into_iter().collect();
        let width = rows.first().map_or(0, Vec::len);
        // A scan returns NULL for the columns that no operator reads.
        let column = |at: usize| match rows.iter().all(|row| row[at].is_null()) {
            true => BatchColumn::default(),
            false => Vector::of_owned(
                rows.iter_mut().map(|row| std::mem::replace(&mut row[at], Datum::Null)),
            )
            .into(),
        };
        Self { columns: (0..width).map(column).collect(), len: rows.len() }
    }

    /// Converts the batch to rows, one at a time.
    pub fn rows(&self) -> impl Iterator<Item = Row> {
        let source = |at: usize| match &self.columns[at] {
            BatchColumn { backing: Backing::Plain(vector), rows } => {
                Some((Arc::clone(vector), rows.as_deref()))
            }
            BatchColumn { backing: Backing::Null, .. } => None,
            BatchColumn { backing: Backing::Packed(_), .. } => Some((self.vector(at), None)),
        };
        let sources: Vec<_> = (0..self.columns.len()).map(source).collect();
        (0..self.len).map(move |row| {
            let place = |rows: Option<&Vec<u32>>| rows.map_or(row, |rows| rows[row] as usize);
            sources
                .iter()
                .map(|source| {
                    source.as_ref().map_or(Datum::Null, |(vector, rows)| vector.get(place(*rows)))
                })
                .collect()
        })
    }

    /// Returns the values of a column, which must exist.
    pub fn vector(&self, column: usize) -> Arc<Vector> {
        let BatchColumn { backing, rows } = &self.columns[column];
        Arc::new(match (backing, rows) {
            (Backing::Null, _) => Vector::repeated(Datum::Null, self.len),
            (Backing::Plain(vector), None) => return Arc::clone(vector),
            (Backing::Plain(vector), Some(rows)) => vector.gather(rows),
            (Backing::Packed(vector), _) => vector.unpack(rows.as_deref().map(Vec::as_slice)),
        })
    }

    pub(super) fn vectors(&self, columns: Range<usize>) -> Vec<Arc<Vector>> {
        columns.map(|column| self.vector(column)).collect()
    }

    /// Returns the last `count` columns, where operators keep their keys.
    pub(super) fn keys(&self, count: usize) -> Vec<Arc<Vector>> {
        self.vectors(self.columns.len() - count..self.columns.len())
    }

    /// Returns the rows with these numbers.
    pub(super) fn take(&self, rows: Vec<u32>) -> Self {
        let rows = Arc::new(rows);
        // Neighbouring columns usually share their selection.
        let mut last: Option<(&Selection, Selection)> = None;
        let mut columns = Vec::with_capacity(self.columns.len());
        for column in &self.columns {
            let rows = match (&column.backing, &column.rows, &last) {
                (Backing::Null, ..) => None,
                (_, None, _) => Some(Arc::clone(&rows)),
                (_, Some(old), Some((same, new))) if Arc::ptr_eq(old, same) => {
                    Some(Arc::clone(new))
                }
                (_, Some(old), _) => Some(Arc::clone(
                    &last
                        .insert((
                            old,
                            Arc::new(rows.iter().map(|row| old[*row as usize]).collect()),
                        ))
                        .1,
                )),
            };
            columns.push(BatchColumn { backing: column.backing.clone(), rows });
        }
        Self { len: rows.len(), columns }
    }

    /// Like [`Self::take`], for strictly ascending numbers.
    pub(super) fn subset(&self, rows: Vec<u32>) -> Self {
        if rows.len() == self.len { self.clone() } else { self.take(rows) }
    }

    /// Returns up to `count` rows from `start` on.
    pub fn slice(&self, start: usize, count: usize) -> Self {
        if start == 0 && self.len <= count {
            return self.clone();
        }
        self.subset((start as u32..self.len.min(start + count) as u32).collect())
    }

    /// Divides the batch into parts of at most `rows` rows.
    pub fn pieces(&self, rows: usize) -> impl DoubleEndedIterator<Item = Self> {
        (0..self.len).step_by(rows.max(1)).map(move |start| self.slice(start, rows.max(1)))
    }

    /// Returns the approximate memory of the values, in bytes.
    pub fn size_bytes(&self) -> usize {
        let bytes = |column: &BatchColumn| match &column.backing {
            Backing::Null => 0,
            Backing::Plain(vector) => vector.size_bytes() * self.len / vector.len.max(1),
            Backing::Packed(vector) => vector.size_bytes(),
        };
        self.len + self.columns.iter().map(bytes).sum::<usize>()
    }
}

/// Collects copies of rows, which keep no other memory in use.
#[derive(Debug, Default)]
pub struct BatchBuilder {
    pub(super) len: usize,
    pub(super) vectors: Vec<Vector>,
}

impl BatchBuilder {
    /// Appends all rows of a batch.
    pub fn append(&mut self, batch: &ColumnBatch) {
        self.vectors.resize_with(batch.columns.len(), Vector::default);
        for (at, vector) in self.vectors.iter_mut().enumerate() {
            vector.append(&batch.vector(at));
        }
        self.len += batch.len;
        work::charge(batch.len as u64 / 8);
    }

    #[inline]
    pub(super) fn push(&mut self, from: &[Arc<Vector>], row: usize) {
        if self.len == 0 {
            self.vectors.resize_with(from.len(), Vector::default);
        }
        self.vectors.iter_mut().zip(from).for_each(|(vector, from)| vector.push_from(from, row));
        self.len += 1;
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.len
    }

    /// Returns the memory of the values in bytes.
    pub fn size_bytes(&self) -> usize {
        self.len + self.vectors.iter().map(Vector::size_bytes).sum::<usize>()
    }

    /// Returns the rows.
    pub fn finish(self) -> ColumnBatch {
        ColumnBatch {
            len: self.len,
            columns: self.vectors.into_iter().map(BatchColumn::from).collect(),
        }
    }
}
