//! The value of one window function for each row of a partition.

use std::ops::Range;

use crate::frame::{FrameRows, Frames, no_argument, not_positive};
use crate::run::PlanState;
use crate::window_partition::WindowPartition;
use shardforge_base::error::SqlError;
use shardforge_planner::plan::WindowCall;
use shardforge_value::aggregate::Accumulator;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::WindowFunction;

/// A call, and its state in the current partition.
pub(crate) struct WindowValue {
    pub(crate) call: WindowCall,
    /// For an aggregate, the stored columns with the result of FILTER and with the arguments.
    columns: Range<usize>,
    frames: Frames,
    /// The aggregate of some rows, and these rows.
    sum: Option<(Accumulator, FrameRows)>,
    /// The result of `sum`, or the argument of `ntile`.
    last: Datum,
    /// Whether the last value shares its memory with the one before it.
    pub(crate) is_repeated: bool,
}

impl WindowValue {
    pub(crate) fn new(call: WindowCall, columns: Range<usize>) -> Self {
        Self {
            call,
            columns,
            frames: Frames::default(),
            sum: None,
            last: Datum::Null,
            is_repeated: false,
        }
    }

    /// Returns the value for a row. The calls must follow the order of the rows. Row 0 begins a partition.
    pub(crate) async fn of(
        &mut self,
        row: usize,
        partition: &mut WindowPartition,
        run: &PlanState,
    ) -> Result<Datum, SqlError> {
        if row == 0 {
            (self.frames, self.sum) = (Frames::new(&self.call.frame, run).await?, None);
        }
        let share = |part: usize, all: usize| Datum::Float8(part as f64 / all.max(1) as f64);
        Ok(match self.call.function {
            WindowFunction::RowNumber => int8(row + 1),
            WindowFunction::Rank => int8(partition.first_peer(row, run).await? + 1),
            WindowFunction::DenseRank => int8(partition.group(row, run).await? + 1),
            WindowFunction::PercentRank => {
                let count = partition.len_up_to(usize::MAX, run).await?;
                share(partition.first_peer(row, run).await?, count - 1)
            }
            WindowFunction::CumeDist => {
                let count = partition.len_up_to(usize::MAX, run).await?;
                share(partition.peers(row, run).await?.end, count)
            }
            WindowFunction::Ntile => {
                if row == 0 {
                    self.last = self.arg(0, row, partition, run).await?;
                }
                ntile(&self.last, row, partition.len_up_to(usize::MAX, run).await?)?
            }
            WindowFunction::Lag | WindowFunction::Lead => self.moved(row, partition, run).await?,
            WindowFunction::FirstValue | WindowFunction::LastValue | WindowFunction::NthValue => {
                self.of_frame(row, partition, run).await?
            }
            WindowFunction::Aggregate(_) => self.aggregated(row, partition, run).await?,
        })
    }

    /// Returns an argument for a row.
    async fn arg(
        &self,
        at: usize,
        row: usize,
        partition: &mut WindowPartition,
        run: &PlanState,
    ) -> Result<Datum, SqlError> {
        let row = partition.rows.get(row, run).await?;
        match self.call.args.get(at) {
            Some(Expr::Column(column)) => row.get(*column).cloned(),
            Some(expr) => run.values(std::slice::from_ref(expr), row).await?.pop(),
            None => None,
        }
        .ok_or_else(no_argument)
    }

    /// Computes `lag` and `lead`.
    async fn moved(
        &self,
        row: usize,
        partition: &mut WindowPartition,
        run: &PlanState,
    ) -> Result<Datum, SqlError> {
        let offset = match self.call.args.len() {
            1 => Some(1),
            _ => self.arg(1, row, partition, run).await?.as_i64(),
        };
        let Some(offset) = offset else { return Ok(Datum::Null) };
        let offset = if self.call.function == WindowFunction::Lag { -offset } else { offset };
        let other = usize::try_from(row as i64 + offset).ok();
        let count = partition.len_up_to(other.map_or(0, |other| other + 1), run).await?;
        match other.filter(|other| *other < count) {
            Some(other) => self.arg(0, other, partition, run).await,
            None if 2 < self.call.args.len() => self.arg(2, row, partition, run).await,
            None => Ok(Datum::Null),
        }
    }

    /// Computes `first_value`, `last_value` and `nth_value`.
    async fn of_frame(
        &mut self,
        row: usize,
        partition: &mut WindowPartition,
        run: &PlanState,
    ) -> Result<Datum, SqlError> {
        let number = match self.call.function {
            WindowFunction::FirstValue => 1,
            WindowFunction::LastValue => usize::MAX,
            _ => match self.arg(1, row, partition, run).await?.as_i64() {
                None => return Ok(Datum::Null),
                Some(number) if number <= 0 => return Err(not_positive("nth_value")),
                Some(number) => usize::try_from(number).unwrap_or(usize::MAX),
            },
        };
        let ranges = self.frames.of(&self.call.frame, row, number, partition, run).await?;
        let found = match self.call.function {
            WindowFunction::LastValue => {
                ranges.iter().rev().find(|range| !range.is_empty()).map(|range| range.end - 1)
            }
            _ => nth(&ranges, number - 1),
        };
        match found {
            Some(other) => self.arg(0, other, partition, run).await,
            None => Ok(Datum::Null),
        }
    }

    /// Computes an aggregate over the frame of a row. It continues with the result for the last frame if the frame has
    /// only grown, or if the first rows can be removed from the result. Otherwise it starts again.
    async fn aggregated(
        &mut self,
        row: usize,
        partition: &mut WindowPartition,
        run: &PlanState,
    ) -> Result<Datum, SqlError> {
        let WindowFunction::Aggregate(aggregate) = &self.call.function else {
            return Err(no_argument());
        };
        let wanted = self.frames.of(&self.call.frame, row, usize::MAX, partition, run).await?;
        let mut added = wanted.clone();
        let mut kept = None;
        self.is_repeated = self.sum.as_ref().is_some_and(|(_, held)| *held == wanted);
        match self.sum.take() {
            Some((sum, held)) if self.is_repeated => {
                self.sum = Some((sum, held));
                return Ok(self.last.clone());
            }
            Some((mut sum, held)) if slides(&held, &wanted) => {
                let removed = held[0].start..wanted[0].start;
                if self.apply(removed, |args| sum.remove(args), partition, run).await? {
                    (kept, added[0].start) = (Some(sum), held[0].end);
                }
            }
            _ => {} // no earlier result is of use
        }
        let mut sum = kept.unwrap_or_else(|| Accumulator::new(aggregate));
        for rows in added.into_iter().filter(|rows| !rows.is_empty()) {
            self.apply(rows, |args| sum.update(args).map(|()| true), partition, run).await?;
        }
        self.last = sum.finish()?;
        self.sum = Some((sum, wanted));
        Ok(self.last.clone())
    }

    /// Calls `step` with the arguments of the rows that pass FILTER. Returns `false` as soon as a step does.
    async fn apply(
        &self,
        rows: Range<usize>,
        mut step: impl FnMut(&[Datum]) -> Result<bool, SqlError>,
        partition: &mut WindowPartition,
        run: &PlanState,
    ) -> Result<bool, SqlError> {
        for at in rows {
            run.context.tick(1).await;
            let stored = &partition.rows.get(at, run).await?[self.columns.clone()];
            if let [Datum::Bool(true), args @ ..] = stored
                && !step(args)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Whether one frame becomes another by removing its first rows and appending others.
fn slides(held: &FrameRows, wanted: &FrameRows) -> bool {
    let old = &held[0];
    let new = &wanted[0];
    held[1..].iter().chain(&wanted[1..]).all(Range::is_empty)
        && old.end <= new.end
        && (old.start..=old.end).contains(&new.start)
}

fn int8(value: usize) -> Datum {
    Datum::Int8(i64::try_from(value).unwrap_or(i64::MAX))
}

/// Returns the bucket of a row among `count` rows.
fn ntile(buckets: &Datum, row: usize, count: usize) -> Result<Datum, SqlError> {
    let Some(buckets) = buckets.as_i64() else { return Ok(Datum::Null) };
    if buckets <= 0 {
        return Err(not_positive("ntile"));
    }
    // The first buckets have one row more than the others.
    let buckets = usize::try_from(buckets).unwrap_or(usize::MAX);
    let size = count / buckets;
    let larger = count % buckets;
    let number = match row.checked_sub((size + 1) * larger) {
        None => row / (size + 1),
        Some(rest) => larger + rest / size.max(1),
    };
    Ok(Datum::Int4(i32::try_from(number + 1).unwrap_or(i32::MAX)))
}

/// Returns the row with this number in a frame. The first has number 0.
fn nth(ranges: &[Range<usize>], mut number: usize) -> Option<usize> {
    for range in ranges {
        if number < range.len() {
            return Some(range.start + number);
        }
        number -= range.len();
    }
    None
}
