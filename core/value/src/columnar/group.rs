//! Hash aggregation of batches.
//!
//! An input row has the arguments and the filter of each aggregate, and then the keys. Exact aggregates also have a
//! partial form, a value and a count, which workers compute independently. Sums of floats have none, because their
//! result depends on the order.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::batch::{BatchBuilder, ColumnBatch};
use super::column::{Vector, VectorData};
use super::keys::{ABSENT, KeyTable};
use super::word::WordKind;
use crate::aggregate::{Accumulator, AggregateCall, AggregateKind};
use crate::datum::Datum;
use crate::types::numeric::Numeric;
use shardforge_base::error::SqlError;
use shardforge_base::{budget, work};

/// An aggregate, and its columns in the input.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BatchAggregate {
    /// The function.
    pub call: AggregateCall,
    /// The columns of its arguments.
    pub args: Range<usize>,
    /// The column of its FILTER.
    pub filter: Option<usize>,
    /// Whether it ignores repeated arguments.
    pub distinct: bool,
}

impl BatchAggregate {
    fn is_count(&self) -> bool {
        matches!(self.call.kind, AggregateKind::Count | AggregateKind::CountStar)
    }

    fn is_sum(&self) -> bool {
        matches!(
            self.call.kind,
            AggregateKind::SumInt
                | AggregateKind::SumBigint
                | AggregateKind::SumNumeric
                | AggregateKind::AvgNumeric
        )
    }

    /// Whether it has a partial form.
    pub fn is_divisible(&self) -> bool {
        !self.distinct
            && (self.is_count()
                || self.is_sum()
                || matches!(
                    self.call.kind,
                    AggregateKind::Min
                        | AggregateKind::Max
                        | AggregateKind::BoolAnd
                        | AggregateKind::BoolOr
                ))
    }
}

/// An exact sum for each group: a scaled word, and a numeric for what did not fit into it.
#[derive(Debug, Default)]
struct ExactSums {
    words: Vec<i64>,
    scales: Vec<u8>,
    rests: BTreeMap<usize, Numeric>,
}

impl ExactSums {
    #[inline]
    fn add_word(&mut self, group: usize, word: i64, scale: u8) -> Result<(), SqlError> {
        match self.words[group].checked_add(word) {
            Some(sum) if self.scales[group] == scale => {
                self.words[group] = sum;
                Ok(())
            }
            _ => self.add_rescaled(group, word, scale),
        }
    }

    #[inline(never)]
    fn add_rescaled(&mut self, group: usize, word: i64, scale: u8) -> Result<(), SqlError> {
        let own_word = self.words[group];
        let own_scale = self.scales[group];
        let common = scale.max(own_scale);
        let shifted = |word: i64, scale: u8| word.checked_mul(10i64.pow((common - scale).into()));
        (self.words[group], self.scales[group]) = match shifted(own_word, own_scale)
            .zip(shifted(word, scale))
            .and_then(|(a, b)| a.checked_add(b))
        {
            Some(sum) => (sum, common),
            None => {
                self.add_rest(group, &Numeric::from_word(own_word, own_scale))?;
                (word, scale)
            }
        };
        Ok(())
    }

    fn add_rest(&mut self, group: usize, value: &Numeric) -> Result<(), SqlError> {
        let rest = self.rests.entry(group).or_insert_with(Numeric::zero);
        *rest = rest.add(value)?;
        Ok(())
    }

    fn add(&mut self, groups: &[u32], values: &Vector) -> Result<(), SqlError> {
        let rows = groups.iter().enumerate().filter(|(row, _)| !values.nulls.get(*row));
        if let VectorData::Words(kind, words) = &values.data
            && let Some(scale) = kind.scale()
        {
            for (row, group) in rows {
                self.add_word(*group as usize, words[row], scale)?;
            }
            return Ok(());
        }
        for (row, group) in rows {
            let value = values.get(row);
            match (WordKind::of(&value), value) {
                (Some((kind, word)), _) => {
                    self.add_word(*group as usize, word, kind.scale().unwrap_or(0))?
                }
                (_, Datum::Numeric(number)) => self.add_rest(*group as usize, &number)?,
                _ => {} // NULL
            }
        }
        Ok(())
    }

    fn total(&self, group: usize) -> Result<Numeric, SqlError> {
        let word = Numeric::from_word(self.words[group], self.scales[group]);
        match self.rests.get(&group) {
            Some(rest) => rest.add(&word),
            None => Ok(word),
        }
    }
}

/// The state of one aggregate for all groups. Counts and exact sums need no accumulators.
#[derive(Debug)]
struct AggregateColumn {
    spec: BatchAggregate,
    counts: Vec<i64>,
    sums: ExactSums,
    accumulators: Vec<Accumulator>,
    accumulator_bytes: usize,
    /// The pairs of a group and arguments that DISTINCT has passed.
    seen: KeyTable,
}

impl AggregateColumn {
    fn resize(&mut self, groups: usize) {
        self.counts.resize(groups, 0);
        if self.spec.is_sum() {
            self.sums.words.resize(groups, 0);
            self.sums.scales.resize(groups, 0);
        } else if !self.spec.is_count() && self.accumulators.len() < groups {
            let fresh = Accumulator::new(&self.spec.call);
            self.accumulator_bytes += (groups - self.accumulators.len()) * fresh.size_bytes();
            self.accumulators.resize(groups, fresh);
        }
    }

    /// Adds a row to each of `groups`. Partial results have `weights`.
    fn add(
        &mut self,
        groups: &[u32],
        args: &[Arc<Vector>],
        weights: Option<&[i64]>,
    ) -> Result<(), SqlError> {
        work::charge(groups.len() as u64 / 16);
        match (weights, args.first().filter(|arg| !arg.nulls.is_empty() || arg.is_null(0))) {
            (Some(weights), _) => groups
                .iter()
                .zip(weights)
                .for_each(|(group, weight)| self.counts[*group as usize] += weight),
            (None, Some(arg)) => groups.iter().enumerate().for_each(|(row, group)| {
                self.counts[*group as usize] += i64::from(!arg.is_null(row))
            }),
            (None, None) if self.counts.len() == 1 => self.counts[0] += groups.len() as i64,
            (None, None) => groups.iter().for_each(|group| self.counts[*group as usize] += 1),
        }
        if self.spec.is_sum() {
            return self.sums.add(groups, &args[0]);
        }
        if self.spec.is_count() {
            return Ok(());
        }
        let mut values = vec![Datum::Null; args.len()];
        for (row, group) in groups.iter().enumerate() {
            values.iter_mut().zip(args).for_each(|(value, arg)| *value = arg.get(row));
            let accumulator = &mut self.accumulators[*group as usize];
            self.accumulator_bytes -= accumulator.size_bytes();
            accumulator.update(&values)?;
            self.accumulator_bytes += accumulator.size_bytes();
        }
        Ok(())
    }

    /// Adds the rows of an input batch that pass FILTER and DISTINCT. Returns those that DISTINCT has refused.
    fn add_input(
        &mut self,
        groups: &[u32],
        batch: &ColumnBatch,
    ) -> Result<Option<ColumnBatch>, SqlError> {
        let args = self.spec.args.clone();
        let filter = self.spec.filter;
        if filter.is_none() && !self.spec.distinct {
            return self.add(groups, &batch.vectors(args), None).map(|()| None);
        }
        let numbers = Vector::of_integers(groups.iter().map(|group| i64::from(*group)).collect());
        let mut rows = ColumnBatch {
            len: batch.len,
            columns: [&[numbers.into()], &batch.columns[args]].concat(),
        };
        if let Some(filter) = filter {
            rows = rows.subset(batch.vector(filter).true_rows());
        }
        if !self.spec.distinct {
            return self.add_numbered(&rows).map(|()| None);
        }
        let (first, later) = self.seen.first_rows(&rows, rows.columns.len());
        self.add_numbered(&first)?;
        Ok((0 < later.len).then_some(later))
    }

    fn size_bytes(&self) -> usize {
        8 * self.counts.len()
            + 9 * self.sums.words.len()
            + 64 * self.sums.rests.len()
            + self.accumulator_bytes
            + self.seen.size_bytes()
    }

    /// Adds rows that consist of the group's number and the arguments.
    fn add_numbered(&mut self, rows: &ColumnBatch) -> Result<(), SqlError> {
        let groups: Vec<u32> = rows
            .vector(0)
            .words()
            .unwrap_or((WordKind::Int8, Default::default()))
            .1
            .iter()
            .map(|group| *group as u32)
            .collect();
        self.add(&groups, &rows.vectors(1..rows.columns.len()), None)
    }

    fn results(&self, groups: Range<usize>, is_partial: bool) -> Result<Vector, SqlError> {
        if self.spec.is_count() {
            return Ok(Vector::of_integers(self.counts[groups].to_vec()));
        }
        if !self.spec.is_sum() {
            return self.accumulators[groups].iter().map(Accumulator::finish).collect();
        }
        let mut out = Vector::default();
        let kind = if is_partial { AggregateKind::SumNumeric } else { self.spec.call.kind };
        for group in groups {
            match (kind, self.sums.rests.contains_key(&group)) {
                _ if self.counts[group] == 0 => out.push(&Datum::Null),
                (AggregateKind::AvgNumeric, _) => out.push(&Datum::Numeric(
                    self.sums.total(group)?.div(&self.counts[group].into())?,
                )),
                (AggregateKind::SumInt, false) => {
                    out.push_word(WordKind::Int8, self.sums.words[group])
                }
                (AggregateKind::SumInt, true) => {
                    out.push(&Datum::Int8(self.sums.total(group)?.to_integer("bigint")?))
                }
                (_, false) => out
                    .push_word(WordKind::Decimal(self.sums.scales[group]), self.sums.words[group]),
                (_, true) => out.push(&Datum::Numeric(self.sums.total(group)?)),
            }
        }
        Ok(out)
    }
}

/// Rows that a closed [`GroupTable`] has not processed.
#[derive(Debug, Default)]
pub struct RefusedRows {
    /// Input rows of other groups.
    pub groups: Vec<ColumnBatch>,
    /// New arguments of a DISTINCT aggregate, by its number. Remove duplicates and pass them to
    /// `GroupTable::add_distinct`.
    pub arguments: Vec<(usize, ColumnBatch)>,
}

/// Groups, in the order of their first rows, with the states of their aggregates.
#[derive(Debug)]
pub struct GroupTable {
    key_count: usize,
    table: KeyTable,
    aggregates: Vec<AggregateColumn>,
}

impl GroupTable {
    /// Creates an empty table. Without keys it has one group.
    pub fn new(key_count: usize, aggregates: &[BatchAggregate]) -> Self {
        let mut table = KeyTable::default();
        table.keys.len = usize::from(key_count == 0);
        let column = |spec: &BatchAggregate| {
            let (counts, sums, accumulators, seen) = Default::default();
            let mut column = AggregateColumn {
                spec: spec.clone(),
                counts,
                sums,
                accumulators,
                accumulator_bytes: 0,
                seen,
            };
            column.resize(table.keys.len);
            column
        };
        Self { key_count, aggregates: aggregates.iter().map(column).collect(), table }
    }

    /// Adds input rows, or the rows of `into_partial`.
    pub fn add(
        &mut self,
        mut batch: ColumnBatch,
        is_partial: bool,
        refused: &mut RefusedRows,
    ) -> Result<(), SqlError> {
        let mut groups = self.table.numbers(&batch.keys(self.key_count), batch.len);
        if self.table.is_closed {
            let (others, admitted_rows) =
                (0..batch.len as u32).partition(|row| groups[*row as usize] == ABSENT);
            refused.groups.push(batch.subset(others));
            batch = batch.subset(admitted_rows);
            groups.retain(|group| *group != ABSENT);
        }
        // The caller checks the memory only between batches, and many aggregates may copy the same large values.
        let mut grown_bytes = 0;
        for (at, column) in self.aggregates.iter_mut().enumerate() {
            let before = column.size_bytes();
            column.resize(self.table.keys.len);
            if is_partial {
                column.add(
                    &groups,
                    &[batch.vector(2 * at)],
                    batch.vector(2 * at + 1).words().as_ref().map(|(_, weights)| &**weights),
                )?;
            } else if let Some(later) = column.add_input(&groups, &batch)? {
                refused.arguments.push((at, later));
            }
            grown_bytes += column.size_bytes().saturating_sub(before);
            budget::check_memory(grown_bytes)?;
        }
        Ok(())
    }

    pub fn add_distinct(&mut self, aggregate: usize, rows: &ColumnBatch) -> Result<(), SqlError> {
        self.aggregates[aggregate].add_numbered(rows)
    }

    /// Refuses new groups and new arguments of DISTINCT from now on.
    pub fn close(&mut self) {
        self.table.is_closed = true;
        self.aggregates.iter_mut().for_each(|column| column.seen.is_closed = true);
    }

    /// Frees what only further input would need.
    pub fn end_input(&mut self) {
        self.aggregates.iter_mut().for_each(|column| column.seen = KeyTable::default());
    }

    /// Returns the number of groups.
    pub fn groups(&self) -> usize {
        self.table.keys.len
    }

    /// Returns its memory in bytes.
    pub fn size_bytes(&self) -> usize {
        let columns = self.aggregates.iter().map(AggregateColumn::size_bytes);
        self.table.size_bytes() + columns.sum::<usize>()
    }

    /// Returns the keys and then the results of some groups.
    pub fn results(&self, groups: Range<usize>) -> Result<ColumnBatch, SqlError> {
        let rows: Vec<u32> = groups.clone().map(|group| group as u32).collect();
        let keys = self.table.keys.vectors.iter().map(|key| Ok(key.gather(&rows)));
        let vectors = keys
            .chain(self.aggregates.iter().map(|column| column.results(groups.clone(), false)))
            .collect::<Result<_, _>>()?;
        Ok(BatchBuilder { len: rows.len(), vectors }.finish())
    }

    /// Returns a value and a count for each aggregate, and then the keys.
    pub(super) fn into_partial(self) -> Result<ColumnBatch, SqlError> {
        let len = self.groups();
        let mut vectors = Vec::new();
        for column in self.aggregates {
            vectors.extend([column.results(0..len, true)?, Vector::of_integers(column.counts)]);
        }
        vectors.extend(self.table.keys.vectors);
        Ok(BatchBuilder { len, vectors }.finish())
    }
}
