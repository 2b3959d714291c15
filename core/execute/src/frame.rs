//! The frame of each row of a partition.
//!
//! Both ends of a frame only move forward from one row to the next. So the search for an end continues where the
//! last one has stopped, and reads a temporary file in order.
//!
//! # Source
//!
//! PostgreSQL 15, "Window Function Calls"; `nodeWindowAgg.c`.

use std::ops::Range;

use crate::merge_sort::order;
use crate::run::PlanState;
use crate::window_partition::{WindowPartition, count_of};
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_parser::ast::{FrameExclusion, FrameUnit};
use shardforge_planner::plan::{Frame, FrameEnd, SortKey};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::functions;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::compound::Compound;
use shardforge_value::types::numeric::Numeric;

/// The rows of a frame in up to three ranges. Some may be empty.
pub(crate) type FrameRows = [Range<usize>; 3];

/// The search for one end of the frames.
#[derive(Default)]
struct FrameBound {
    /// Null if there is none.
    offset: Datum,
    /// Whether the result is the first row after the bound, instead of the first row at it.
    is_end: bool,
    position: usize,
}

impl FrameBound {
    /// Returns the first row of a frame, or the first row after it.
    async fn find(
        &mut self,
        unit: FrameUnit,
        end: &FrameEnd,
        row: usize,
        partition: &mut WindowPartition,
        run: &PlanState,
    ) -> Result<usize, SqlError> {
        let count = count_of(&self.offset);
        let end_shift = usize::from(self.is_end);
        let precedes = matches!(end, FrameEnd::Preceding(_));
        let shifted = |at: usize| match precedes {
            true => (at + end_shift).saturating_sub(count),
            false => (at + end_shift).saturating_add(count),
        };
        match (unit, end) {
            (_, FrameEnd::Unbounded) => partition.len_up_to(end_shift * usize::MAX, run).await,
            (FrameUnit::Rows, _) => partition.len_up_to(shifted(row), run).await,
            (_, FrameEnd::CurrentRow) if self.is_end => Ok(partition.peers(row, run).await?.end),
            (_, FrameEnd::CurrentRow) => partition.first_peer(row, run).await,
            (FrameUnit::Groups, _) => {
                let group = shifted(partition.group(row, run).await?);
                partition.skip_groups(&mut self.position, group, run).await
            }
            (FrameUnit::Range, _) => {
                let WindowPartition { rows, order: by, keys, .. } = partition;
                let Some(sort) = by.first() else { return Ok(0) };
                // In descending order, earlier rows have larger values.
                let key = &rows.get(row, run).await?[keys.start];
                let (wanted, is_exact) =
                    moved(key, &self.offset, precedes != sort.descending, run)?;
                let wanted = [widened(wanted, key, self.is_end != sort.descending)];
                // The bound of an inexact value is further from the row than that value.
                let passes_equal = if is_exact { self.is_end } else { !precedes };
                let keys = keys.clone();
                let is_before = |by: &[SortKey], row: &Row| {
                    let order = order(by, &row[keys.clone()], &wanted);
                    order.is_lt() || passes_equal && order.is_eq()
                };
                partition.skip_while(&mut self.position, is_before, run).await
            }
        }
    }
}

/// Computes the frame of each row of one partition, for one window function.
#[derive(Default)]
pub(crate) struct Frames {
    start: FrameBound,
    end: FrameBound,
}

impl Frames {
    pub(crate) async fn new(frame: &Frame, run: &PlanState) -> Result<Self, SqlError> {
        let start = offset_of(&frame.start, "starting", frame.unit, run).await?;
        let end = offset_of(&frame.end, "ending", frame.unit, run).await?;
        Ok(Self {
            start: FrameBound { offset: start, is_end: false, position: 0 },
            end: FrameBound { offset: end, is_end: true, position: 0 },
        })
    }

    /// Returns the frame of a row. It must not precede the row of the last call. The frame may be cut after `rows_max` rows.
    pub(crate) async fn of(
        &mut self,
        frame: &Frame,
        row: usize,
        rows_max: usize,
        partition: &mut WindowPartition,
        run: &PlanState,
    ) -> Result<FrameRows, SqlError> {
        let start = self.start.find(frame.unit, &frame.start, row, partition, run).await?;
        let are_all_peers = frame.unit != FrameUnit::Rows && partition.order.is_empty();
        let reaches_end =
            frame.end == FrameEnd::Unbounded || are_all_peers && frame.end == FrameEnd::CurrentRow;
        let end = match reaches_end && frame.exclusion == FrameExclusion::Nothing {
            true => partition.len_up_to(start.saturating_add(rows_max), run).await?,
            false => self.end.find(frame.unit, &frame.end, row, partition, run).await?.max(start),
        };
        let omitted = match frame.exclusion {
            FrameExclusion::Nothing => return Ok([start..end, 0..0, 0..0]),
            FrameExclusion::CurrentRow => row..row + 1,
            FrameExclusion::Group | FrameExclusion::Ties => partition.peers(row, run).await?,
        };
        let kept_row = match frame.exclusion {
            FrameExclusion::Ties if (start..end).contains(&row) => row..row + 1,
            _ => 0..0, // the row itself is omitted
        };
        Ok([start..omitted.start.clamp(start, end), kept_row, omitted.end.clamp(start, end)..end])
    }
}

/// Replaces the NaN that is the difference of two infinities by an infinity. So all numbers are within such a bound.
fn widened(bound: Datum, key: &Datum, is_upper: bool) -> Datum {
    let infinity = if is_upper { f64::INFINITY } else { f64::NEG_INFINITY };
    match (&bound, key) {
        (Datum::Float8(value), _) if value.is_nan() && key.compare(&bound).is_ne() => {
            Datum::Float8(infinity)
        }
        (Datum::Numeric(value), Datum::Numeric(key))
            if *value == Numeric::nan() && key != value =>
        {
            Datum::Numeric(Numeric::infinity(!is_upper))
        }
        _ => bound,
    }
}

/// Returns a value plus or minus an offset, and whether that is exact. Integers beyond their range become the largest
/// or smallest.
fn moved(
    key: &Datum,
    offset: &Datum,
    minus: bool,
    run: &PlanState,
) -> Result<(Datum, bool), SqlError> {
    let (Some(value), Some(offset)) = (key.as_i64(), offset.as_i64()) else {
        return Ok((moved_exactly(key, offset, minus, run)?, true));
    };
    let offset = if minus { -offset } else { offset }; // it is not negative
    Ok((Datum::Int8(value.saturating_add(offset)), value.checked_add(offset).is_some()))
}

/// Returns `key` plus or minus the offset of a RANGE frame, for types other than integers. A null key stays null.
fn moved_exactly(
    key: &Datum,
    offset: &Datum,
    minus: bool,
    run: &PlanState,
) -> Result<Datum, SqlError> {
    let float = |value: f64, offset: f64| {
        Datum::Float8(if minus { value - offset } else { value + offset })
    };
    // A time of day does not wrap, and ignores the days of an offset.
    let time = |value: i64, by: i64| {
        if minus { value.saturating_sub(by) } else { value.saturating_add(by) }
    };
    // The functions of the operators `-` and `+`.
    let (minus_id, plus_id) = match (key, offset) {
        (Datum::Null, _) => return Ok(Datum::Null),
        (Datum::Numeric(value), Datum::Numeric(offset)) => {
            let moved = if minus { value.sub(offset) } else { value.add(offset) };
            return Ok(Datum::Numeric(moved?));
        }
        (Datum::Float4(value), Datum::Float8(offset)) => {
            return Ok(float(f64::from(*value), *offset));
        }
        (Datum::Float8(value), Datum::Float8(offset)) => return Ok(float(*value, *offset)),
        (Datum::Time(value), Datum::Interval(by)) => {
            return Ok(Datum::Time(time(*value, by.micros)));
        }
        (Datum::Compound(zoned_time), Datum::Interval(by)) => {
            return Ok(Compound::datum(
                zoned_time.oid,
                vec![
                    Datum::Int8(time(zoned_time.number(0), by.micros)),
                    zoned_time.parts[1].clone(),
                ],
            ));
        }
        (Datum::Date(_), _) => (2072, 2071),
        (Datum::Timestamp(_), _) => (2033, 2032),
        (Datum::Timestamptz(_), _) => (1190, 1189),
        _ => (1170, 1169), // intervals
    };
    let id = FunctionId(if minus { minus_id } else { plus_id });
    let Some(def) = functions::by_id(id) else { return Ok(Datum::Null) };
    let args = [key.clone(), offset.clone()];
    run.with(|context| functions::call(def, &args, context))
}

/// Returns the offset of one end of a frame, or null if it has none.
async fn offset_of(
    end: &FrameEnd,
    name: &str,
    unit: FrameUnit,
    run: &PlanState,
) -> Result<Datum, SqlError> {
    let (FrameEnd::Preceding(expr) | FrameEnd::Following(expr)) = end else {
        return Ok(Datum::Null);
    };
    let offset = run.value(expr).await?;
    if offset.is_null() {
        let message = format!("frame {name} offset must not be null");
        return Err(SqlError::new(SqlState::new("22004"), message));
    }
    if is_negative(&offset) {
        let message = match unit {
            FrameUnit::Range => "invalid preceding or following size in window function".to_owned(),
            _ => format!("frame {name} offset must not be negative"),
        };
        return Err(SqlError::new(SqlState::new("22013"), message));
    }
    Ok(offset)
}

fn is_negative(offset: &Datum) -> bool {
    match offset {
        Datum::Numeric(value) => value.is_negative() || *value == Numeric::nan(),
        Datum::Float8(value) => *value < 0.0 || value.is_nan(),
        Datum::Interval(value) => value.span() < 0,
        _ => offset.as_i64().is_some_and(|value| value < 0),
    }
}

/// Returns the error for a function argument that must be greater than zero.
pub(crate) fn not_positive(function: &str) -> SqlError {
    let state = if function == "ntile" { "22014" } else { "22016" };
    let message = format!("argument of {function} must be greater than zero");
    SqlError::new(SqlState::new(state), message)
}

/// Returns the error for a call without an argument that it needs.
pub(crate) fn no_argument() -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, "a window function lacks an argument")
}
