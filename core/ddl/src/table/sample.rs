//! Computes statistics from a sample of a table's rows.
//!
//! # Source
//!
//! Haas and Stokes, "Estimating the Number of Classes in a Finite Population" (1998), for the distinct values.

use std::collections::BTreeSet;

use shardforge_base::codec::CodecError;
use shardforge_base::map::stable_hash;
use shardforge_base::work;
use shardforge_planner::catalog::descriptor::ColumnDescriptor;
use shardforge_planner::catalog::statistics::{ColumnStatistics, TableStatistics};
use shardforge_value::codec::RowDecoder;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{EvalContext, Expr, eval};
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;

/// A sample above one of these sizes is halved.
const SAMPLE_ROWS_MAX: usize = 32_000;
const SAMPLE_BYTES_MAX: usize = 16 << 20;
/// Common values and groups of a histogram: for one column, and for all columns together.
const VALUES_MAX: (usize, usize) = (100, 3_000);
/// The work units after which an expression is evaluated for no further row.
const EXPRESSION_WORK_MAX: u64 = 500_000;
/// Larger values are not kept.
const VALUE_BYTES_MAX: usize = 256;

/// A uniform sample of stored rows in their order.
#[derive(Debug, Default)]
pub(crate) struct RowSample {
    /// Each row with a random level. Half of all rows reach level 1, a quarter level 2, and so on.
    rows: Vec<(u32, Vec<u8>)>,
    level: u32,
    bytes: usize,
    all_rows: u64,
    all_bytes: u64,
}

impl RowSample {
    pub(crate) fn add(&mut self, row: &[u8]) {
        self.all_rows += 1;
        self.all_bytes += row.len() as u64;
        let level = stable_hash(&self.all_rows.to_le_bytes()).leading_zeros();
        if level < self.level {
            return;
        }
        self.rows.push((level, row.to_vec()));
        self.bytes += row.len();
        if SAMPLE_ROWS_MAX < self.rows.len() || SAMPLE_BYTES_MAX < self.bytes {
            self.level += 1;
            self.rows.retain(|(level, _)| self.level <= *level);
            self.bytes = self.rows.iter().map(|(_, row)| row.len()).sum();
        }
    }

    /// Returns the number of rows that were added.
    pub(crate) fn all_rows(&self) -> u64 {
        self.all_rows
    }

    /// Returns the statistics without those of the columns.
    pub(crate) fn totals(&self, table: u32, decoder: &RowDecoder) -> TableStatistics {
        let large: usize = self
            .rows
            .iter()
            .flat_map(|(_, row)| decoder.references(row))
            .flatten()
            .map(|(_, reference)| reference.size_bytes())
            .sum();
        TableStatistics {
            table,
            rows: self.all_rows as f64,
            bytes: self.all_bytes as f64
                + large as f64 * self.all_rows as f64 / self.rows.len().max(1) as f64,
            columns: Vec::new(),
        }
    }

    /// Returns `None` if the sample is empty.
    pub(crate) fn column(
        &self,
        decoder: &RowDecoder,
        ordinal: usize,
        column: &ColumnDescriptor,
    ) -> Result<Option<ColumnStatistics>, CodecError> {
        // Large values are not read.
        let is_present = |row: &&[u8]| {
            !decoder.references(row).is_ok_and(|all| all.iter().any(|(at, _)| *at == ordinal))
        };
        let rows: Vec<&[u8]> =
            self.rows.iter().map(|(_, row)| row.as_slice()).filter(is_present).collect();
        if rows.is_empty() {
            return Ok(None);
        }
        let wanted: Vec<bool> = (0..decoder.width()).map(|at| at == ordinal).collect();
        let vector = decoder.decode_columns(&rows, &wanted)?.swap_remove(ordinal);
        Ok(Some(self.describe(
            (0..rows.len()).map(|row| vector.get(row)),
            (column.id, column.ty.oid()),
            &column.ty,
            decoder.width(),
        )))
    }

    /// Returns the statistics of an expression, or `None` if it needs a session or fails for a row. An expensive one gets fewer rows.
    pub(crate) fn expression(
        &self,
        decoder: &RowDecoder,
        expr: &Expr,
        column: (u16, u32),
        ty: &DataType,
    ) -> Option<ColumnStatistics> {
        let zone = Zone::default();
        let wanted = Vec::from_iter(BTreeSet::from_iter(expr.columns()));
        let mut values = Vec::new();
        let mut bytes = 0;
        let end = work::total() + EXPRESSION_WORK_MAX;
        // The rows of each level are spread over the whole table.
        let mut rows = Vec::from_iter(self.rows.iter().enumerate());
        rows.sort_by_key(|(_, (level, _))| std::cmp::Reverse(*level));
        for (at, (_, stored)) in rows {
            let mut row = Vec::new();
            if SAMPLE_BYTES_MAX < bytes || end < work::total() {
                break;
            }
            if decoder.decode_sparse(stored, &wanted, &mut row).is_ok() {
                let value = eval(expr, &row, &EvalContext::new(&zone)).ok()?;
                bytes += value.size_bytes();
                values.push((at, value));
            }
        }
        values.sort_by_key(|(at, _)| *at);
        (!values.is_empty()).then(|| {
            self.describe(values.into_iter().map(|(_, value)| value), column, ty, decoder.width())
        })
    }

    /// Returns the statistics of some rows' values, in a table with so many columns.
    fn describe(
        &self,
        values: impl ExactSizeIterator<Item = Datum>,
        column: (u16, u32),
        ty: &DataType,
        columns: usize,
    ) -> ColumnStatistics {
        let rows = values.len();
        let comparable = |value| match value {
            Datum::Json(text) | Datum::Char(text, _) => Datum::Text(text),
            other => other,
        };

        // Sort the values that are not null, and keep the original position of each.
        let mut values: Vec<(usize, Datum)> =
            values.map(comparable).filter(|value| !value.is_null()).enumerate().collect();
        values.sort_by(|a, b| a.1.cmp(&b.1));
        work::charge(4 * rows as u64);
        let count = values.len() as f64;
        let sampled = rows as f64;

        // Estimate the number of distinct values with the Duj1 estimator of Haas and Stokes, as PostgreSQL does.
        let groups: Vec<_> = values.chunk_by(|a, b| a.1 == b.1).collect();
        let singles = groups.iter().filter(|group| group.len() == 1).count() as f64;
        let distinct = if values.is_empty() {
            0.0
        } else {
            (count * groups.len() as f64
                / (count - singles + singles * sampled / self.all_rows as f64))
                .round()
        };
        let (common, bounds) = distribution(&groups, ty, columns, count, sampled);

        // The correlation is Spearman's: it compares the rank of each value with its position.
        let squares: f64 = values
            .iter()
            .enumerate()
            .map(|(rank, (row, _))| rank.abs_diff(*row).pow(2) as f64)
            .sum();

        // A type of variable length has the average width of its values.
        let width = match ty.len() {
            len @ 1.. => len.into(),
            _ => {
                values
                    .iter()
                    .map(|(_, value)| {
                        value.size_bytes().saturating_sub(Datum::text("").size_bytes()) + 1
                    })
                    .sum::<usize>() as f64
                    / count.max(1.0)
            }
        };
        ColumnStatistics {
            column,
            null_share: 1.0 - count / sampled,
            width,
            distinct,
            common,
            bounds,
            correlation: 1.0 - 6.0 * squares / (count * (count * count - 1.0)).max(1.0),
        }
    }
}

/// Returns the common values and the histogram of the others. `count` of the `sampled` rows are not NULL.
fn distribution(
    groups: &[&[(usize, Datum)]],
    ty: &DataType,
    width: usize,
    count: f64,
    sampled: f64,
) -> (Vec<(Datum, f64)>, Vec<Datum>) {
    let is_kept = |value: &Datum| {
        value.size_bytes() <= VALUE_BYTES_MAX
            && !matches!(value, Datum::Array(_) | Datum::Record(_) | Datum::Compound(_))
            && !matches!(ty, DataType::Json | DataType::Jsonb)
    };
    let limit = VALUES_MAX.0.min(VALUES_MAX.1 / width);
    let mean = count / groups.len() as f64;
    // A value is common if chance hardly explains its count.
    let least = if groups.len() <= limit { 2.0 } else { mean + 4.0 * mean.sqrt() };
    let mut common: Vec<(Datum, f64)> = groups
        .iter()
        .filter(|group| least <= group.len() as f64 && is_kept(&group[0].1))
        .map(|group| (group[0].1.clone(), group.len() as f64 / sampled))
        .collect();
    common.sort_by(|a, b| b.1.total_cmp(&a.1));
    common.truncate(limit);
    let listed: BTreeSet<&Datum> = common.iter().map(|(value, _)| value).collect();
    let others: Vec<_> = groups
        .iter()
        .filter(|group| is_kept(&group[0].1) && !listed.contains(&group[0].1))
        .copied()
        .flatten()
        .collect();
    let steps = limit.min(others.len().saturating_sub(1));
    let bounds = (0..=steps)
        .filter(|_| 0 < steps)
        .map(|step| others[step * (others.len() - 1) / steps].1.clone())
        .collect();
    (common, bounds)
}
