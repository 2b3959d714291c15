//! Aggregate functions: accumulation, and merging of partial results.
//!
//! The executor handles DISTINCT, FILTER and ORDER BY. Accumulators can be serialized and merged, so that
//! several nodes could aggregate parts of a group. The executor does not do this yet.
//!
//! # Source
//!
//! PostgreSQL 15: `pg_aggregate`, `numeric.c`, `float.c` (Youngs and Cramer's sums).

mod concat;
mod mean_vector;
mod moving;
mod ordered;
mod pairs;

use crate::types::compound::multirange::RangeSet;
use serde::{Deserialize, Serialize};

use crate::datum::Datum;
use crate::expr::CompareOp;
use crate::types::DataType;
use crate::types::bounds::check_array;
use crate::types::dimensions::accumulated;
use crate::types::interval::Interval;
use crate::types::numeric::Numeric;
use crate::types::xml;
use moving::{exact_number, widest_after};
use ordered::{MostFrequent, Percentiles};
use pairs::PairSums;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

pub use pairs::PairStatistic;

/// An aggregate function for certain argument types.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Hash, Serialize, Deserialize)]
pub enum AggregateKind {
    /// `count(*)`.
    CountStar,
    /// `count(x)`.
    Count,
    /// `sum` of `smallint` or `integer`. The result is a `bigint`.
    SumInt,
    /// `sum` of `bigint`. The result is a `numeric`.
    SumBigint,
    /// `sum` of `numeric`.
    SumNumeric,
    /// `sum` of `real`.
    SumFloat4,
    /// `sum` of `double precision`.
    SumFloat8,
    /// `sum` of `interval`.
    SumInterval,
    /// `avg` of integers and numerics. The result is a `numeric`.
    AvgNumeric,
    /// `avg` of floats.
    AvgFloat,
    /// `avg` of `interval`.
    AvgInterval,
    /// `min`.
    Min,
    /// `max`.
    Max,
    /// `bool_and` and `every`.
    BoolAnd,
    /// `bool_or`.
    BoolOr,
    /// `bit_and`.
    BitAnd,
    /// `bit_or`.
    BitOr,
    /// `bit_xor`.
    BitXor,
    /// `string_agg(value, separator)`.
    StringAgg,
    /// `array_agg`.
    ArrayAgg,
    /// `json_agg` and `jsonb_agg`.
    JsonAgg {
        /// Whether the result is a `jsonb`.
        binary: bool,
        /// Whether each later element begins a line.
        lines: bool,
    },
    /// `json_object_agg` and `jsonb_object_agg`.
    JsonObjectAgg {
        /// Whether the result is a `jsonb`.
        binary: bool,
    },
    /// A statistic of pairs of numbers.
    Pairs(PairStatistic),
    /// `percentile_cont` and `percentile_disc`. The rows are sorted.
    Percentile {
        /// Whether it is `percentile_cont`, which may return a value between two rows.
        interpolate: bool,
    },
    /// `mode`. The rows are sorted.
    Mode,
    /// Variances and standard deviations of integers and numerics.
    SpreadNumeric {
        /// Whether the rows are a whole population instead of a sample.
        population: bool,
        /// Whether it is the standard deviation instead of the variance.
        root: bool,
    },
    /// Variances and standard deviations of floats.
    SpreadFloat {
        /// Whether the rows are a whole population instead of a sample.
        population: bool,
        /// Whether it is the standard deviation instead of the variance.
        root: bool,
    },
    /// Combines all values by the built-in function with this OID.
    Reduce(u16),
    /// `range_agg`.
    RangeAgg,
    /// `avg` of vectors.
    AvgVector,
    /// `xmlagg`.
    XmlAgg,
}

impl AggregateKind {
    /// Whether it reads its rows in the order of WITHIN GROUP. The accumulator gets that value as its first argument.
    pub fn is_ordered_set(self) -> bool {
        matches!(self, Self::Mode | Self::Percentile { .. })
    }

    /// Whether the result contains the arguments of all rows, in their order.
    pub fn keeps_arguments(self) -> bool {
        use AggregateKind::{ArrayAgg, JsonAgg, JsonObjectAgg, StringAgg, XmlAgg};
        matches!(self, StringAgg | XmlAgg | ArrayAgg | JsonAgg { .. } | JsonObjectAgg { .. })
    }
}

/// The aggregate for a call: its kind, the types to which its arguments are cast, and its result type.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct AggregateCall {
    /// The aggregate function.
    pub kind: AggregateKind,
    /// The types to which the arguments are cast.
    #[serde(with = "crate::columnar::wire")]
    pub args: Vec<DataType>,
    /// The type of the result.
    #[serde(with = "crate::columnar::wire")]
    pub returns: DataType,
}

/// The accumulated values of a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum State {
    Count(i64),
    /// 128 bits hold the exact sum of integers for any number of rows.
    Int {
        count: i64,
        sum: i128,
    },
    Numeric {
        count: i64,
        sum: Numeric,
        squares: Numeric,
        /// The number of values that have the scale of the sum.
        widest: u64,
    },
    Float {
        count: i64,
        sum: f64,
        spread: f64,
    },
    Float4(Option<f32>),
    /// The smallest or largest value, the logical or bitwise result, or the sum of intervals. Null before the
    /// first value.
    Datum(Datum),
    Text {
        text: Option<String>,
    },
    Items {
        items: Vec<Datum>,
        bytes: usize,
    },
    Pairs(PairSums),
    Vector(mean_vector::MeanVector),
    Percentile(Box<Percentiles>),
    Mode(Box<MostFrequent>),
    /// The number and the sum of intervals.
    Intervals {
        count: i64,
        sum: Datum,
    },
}

/// Computes one aggregate for one group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Accumulator {
    kind: AggregateKind,
    element: DataType,
    state: State,
}

impl Accumulator {
    /// Creates an accumulator without rows.
    pub fn new(call: &AggregateCall) -> Self {
        use AggregateKind as Kind;
        let zero = Numeric::zero;
        let list = || State::Items { items: Vec::new(), bytes: 0 };

        // Choose the empty state. Aggregates that accumulate the same values share a kind of state.
        let state = match call.kind {
            Kind::CountStar | Kind::Count => State::Count(0),
            Kind::SumInt | Kind::SumBigint => State::Int { count: 0, sum: 0 },
            Kind::AvgNumeric
                if matches!(call.args[..], [DataType::Int2 | DataType::Int4 | DataType::Int8]) =>
            {
                State::Int { count: 0, sum: 0 }
            }
            Kind::SumNumeric | Kind::AvgNumeric | Kind::SpreadNumeric { .. } => {
                State::Numeric { count: 0, sum: zero(), squares: zero(), widest: 0 }
            }
            Kind::SumFloat8 | Kind::AvgFloat | Kind::SpreadFloat { .. } => {
                State::Float { count: 0, sum: 0.0, spread: 0.0 }
            }
            Kind::SumFloat4 => State::Float4(None),
            Kind::SumInterval
            | Kind::Min
            | Kind::Max
            | Kind::BoolAnd
            | Kind::BoolOr
            | Kind::BitAnd
            | Kind::BitOr
            | Kind::Reduce(_)
            | Kind::BitXor => State::Datum(Datum::Null),
            Kind::AvgInterval => State::Intervals { count: 0, sum: Datum::Null },
            Kind::StringAgg if call.returns == DataType::Bytea => list(),
            Kind::StringAgg | Kind::JsonAgg { .. } | Kind::JsonObjectAgg { .. } => {
                State::Text { text: None }
            }
            Kind::AvgVector => State::Vector(Default::default()),
            Kind::Pairs(_) => State::Pairs(PairSums::default()),
            Kind::Percentile { .. } => State::Percentile(Box::default()),
            Kind::Mode => State::Mode(Box::default()),
            Kind::RangeAgg | Kind::ArrayAgg | Kind::XmlAgg => list(),
        };
        let element = call.args.first().cloned().unwrap_or(DataType::Unknown);
        Self { kind: call.kind, element, state }
    }

    /// Declares the number of values other than NULL that follow. A percentile then keeps only those that it needs.
    pub fn expect_values(&mut self, count: usize) {
        if let State::Percentile(values) = &mut self.state {
            values.expected = Some(count);
        }
    }

    /// Adds the arguments of one row.
    ///
    /// # Errors
    ///
    /// 22003 if a sum overflows, 54000 if a string or array grows too large.
    pub fn update(&mut self, args: &[Datum]) -> Result<(), SqlError> {
        let value = args.first().unwrap_or(&Datum::Null);
        if self.ignores(value) {
            return Ok(());
        }
        let kind = self.kind;
        match &mut self.state {
            State::Count(count) => *count += 1,
            State::Int { count, sum } => {
                *count += 1;
                *sum += i128::from(value.as_i64().unwrap_or(0));
            }
            State::Numeric { count, sum, squares, widest } => {
                let number = exact_number(value);
                *count += 1;
                *widest = widest_after((sum, *widest), (&number, 1));
                // The addition copies the sum.
                work::charge_bytes((sum.digits().len() + number.digits().len()) * 4);
                *sum = sum.add(&number)?;
                if matches!(kind, AggregateKind::SpreadNumeric { .. }) {
                    *squares = squares.add(&number.mul(&number)?)?;
                }
            }
            State::Float { count, sum, spread } => {
                add_float(count, sum, spread, float(value))?;
            }
            State::Float4(sum) => add_float4(sum, float(value) as f32)?,
            State::Datum(best) => combine(kind, best, value)?,
            State::Intervals { count, sum } => {
                *count += 1;
                combine(AggregateKind::SumInterval, sum, value)?;
            }
            State::Pairs(sums) => {
                let other = args.get(1).unwrap_or(&Datum::Null);
                if !other.is_null() {
                    sums.add(float(value), float(other))?;
                }
            }
            State::Text { text } => concat::add(kind, text, args)?,
            State::Percentile(values) => values.add(value, args.get(1).unwrap_or(&Datum::Null))?,
            State::Mode(values) => values.add(value),
            State::Vector(mean) => mean.add(value.get()?)?,
            State::Items { items, bytes } => {
                // `string_agg` of `bytea` stores each separator before its value.
                if let (AggregateKind::StringAgg, [_, separator]) = (kind, args) {
                    *bytes += separator.size_bytes();
                    items.push(separator.clone());
                }
                *bytes += value.size_bytes();
                check_array(*bytes)?;
                items.push(value.clone());
            }
        }
        Ok(())
    }

    /// Whether a row with this first argument does not count.
    fn ignores(&self, value: &Datum) -> bool {
        use AggregateKind::{ArrayAgg, CountStar, JsonAgg, JsonObjectAgg};
        value.is_null()
            && !matches!(self.kind, CountStar | ArrayAgg | JsonAgg { .. } | JsonObjectAgg { .. })
    }

    /// Returns the approximate memory size in bytes, for memory limits.
    pub fn size_bytes(&self) -> usize {
        let heap = match &self.state {
            State::Count(_)
            | State::Int { .. }
            | State::Float { .. }
            | State::Float4(_)
            | State::Pairs(_)
            | State::Mode(_)
            | State::Intervals { .. } => 0,
            State::Numeric { sum, squares, .. } => {
                (sum.digits().len() + squares.digits().len()) * 2
            }
            State::Datum(datum) => datum.size_bytes(),
            State::Text { text } => text.as_ref().map_or(0, String::capacity),
            State::Items { bytes, .. } => *bytes,
            State::Percentile(values) => values.bytes,
            State::Vector(mean) => 8 * mean.sums.len(),
        };
        size_of::<Self>() + heap
    }

    /// Adds the rows of another accumulator after the rows of this one.
    ///
    /// # Errors
    ///
    /// Those of [`Accumulator::update`]; XX000 if the accumulators belong to different aggregates; 0A000 for
    /// aggregates whose partial results cannot be merged, such as `string_agg`.
    pub fn merge(&mut self, other: Self) -> Result<(), SqlError> {
        let kind = self.kind;
        match (&mut self.state, other.state) {
            (State::Count(left), State::Count(right)) => *left += right,
            (State::Int { count, sum }, State::Int { count: more, sum: other }) => {
                *count += more;
                *sum += other;
            }
            (
                State::Numeric { count, sum, squares, widest },
                State::Numeric { count: more, sum: other, squares: other_squares, widest: wide },
            ) => {
                *widest = widest_after((sum, *widest), (&other, wide));
                *count += more;
                *sum = sum.add(&other)?;
                *squares = squares.add(&other_squares)?;
            }
            (
                State::Float { count, sum, spread },
                State::Float { count: more, sum: other, spread: other_spread },
            ) => {
                // Combine the sums of squared deviations, with a correction for the distance between the two means.
                if 0 < more && 0 < *count {
                    let n1 = *count as f64;
                    let n2 = more as f64;
                    let gap = *sum / n1 - other / n2;
                    *spread += other_spread + n1 * n2 * gap * gap / (n1 + n2);
                } else if 0 < more {
                    *spread = other_spread;
                }
                *count += more;
                check_sum(*sum + other, [*sum, other])?;
                *sum += other;
            }
            (State::Float4(left), State::Float4(right)) => {
                if let Some(right) = right {
                    add_float4(left, right)?;
                }
            }
            (State::Datum(best), State::Datum(value)) if !value.is_null() => {
                combine(kind, best, &value)?;
            }
            (State::Datum(_), State::Datum(_)) => {}
            (State::Items { items, bytes }, State::Items { items: more, bytes: added }) => {
                *bytes += added;
                check_array(*bytes)?;
                items.extend(more);
            }
            (State::Text { .. }, State::Text { .. })
            | (State::Pairs(_), State::Pairs(_))
            | (State::Percentile(_), State::Percentile(_))
            | (State::Mode(_), State::Mode(_))
            | (State::Vector(_), State::Vector(_))
            | (State::Intervals { .. }, State::Intervals { .. }) => {
                return Err(SqlError::unsupported("merging partial results of this aggregate"));
            }
            _ => {
                let message = "partial results of different aggregates";
                return Err(SqlError::new(sqlstate::INTERNAL_ERROR, message));
            }
        }
        Ok(())
    }

    /// Returns the result.
    ///
    /// # Errors
    ///
    /// 22003 if the result is out of range.
    pub fn finish(&self) -> Result<Datum, SqlError> {
        use AggregateKind as Kind;
        Ok(match &self.state {
            State::Count(count) => Datum::Int8(*count),
            // Sums, averages and variances of no rows are null.
            State::Int { count: 0, .. }
            | State::Numeric { count: 0, .. }
            | State::Float { count: 0, .. } => Datum::Null,
            State::Int { count, sum } => match self.kind {
                Kind::SumInt => Datum::Int8(i64::try_from(*sum).map_err(|_| {
                    SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "bigint out of range")
                })?),
                Kind::SumBigint => Datum::Numeric(Numeric::from(*sum)),
                _ => Datum::Numeric(Numeric::from(*sum).div(&Numeric::from(*count))?),
            },
            State::Numeric { count, sum, squares, .. } => match self.kind {
                Kind::SumNumeric => Datum::Numeric(sum.clone()),
                Kind::SpreadNumeric { population, root } => {
                    spread_numeric(*count, sum, squares, population, root)?
                }
                _ => Datum::Numeric(sum.div(&Numeric::from(*count))?),
            },
            State::Float { count, sum, spread } => match self.kind {
                Kind::AvgFloat => Datum::Float8(sum / *count as f64),
                Kind::SpreadFloat { population, root } => {
                    let divisor = if population { *count } else { *count - 1 };
                    if divisor == 0 {
                        return Ok(Datum::Null);
                    }
                    let variance = spread / divisor as f64;
                    Datum::Float8(if root { variance.sqrt() } else { variance })
                }
                _ => Datum::Float8(*sum),
            },
            State::Float4(sum) => sum.map_or(Datum::Null, Datum::Float4),
            State::Datum(datum) => datum.clone(),
            State::Intervals { count: 0, .. } => Datum::Null,
            State::Intervals { count, sum } => {
                let count = Datum::Float8(*count as f64);
                ordered::interval_call(1326, sum, &count)? // `sum / count`
            }
            State::Pairs(sums) => match self.kind {
                Kind::Pairs(statistic) => sums.finish(statistic),
                _ => Datum::Null, // no other kind has this state
            },
            State::Percentile(values) => {
                values.finish(self.kind == Kind::Percentile { interpolate: true }, &self.element)?
            }
            State::Mode(values) => values.best.0.clone(),
            State::Vector(mean) => mean.finish(self.element.oid())?,
            State::Text { text } => match self.kind {
                Kind::JsonAgg { binary, .. } => concat::finish(text.as_deref(), "]", binary)?,
                Kind::JsonObjectAgg { binary } => concat::finish(text.as_deref(), " }", binary)?,
                _ => text.as_deref().map_or(Datum::Null, |text| {
                    work::charge_bytes(text.len());
                    Datum::text(text)
                }),
            },
            State::Items { items, .. } if items.is_empty() => Datum::Null,
            State::Items { items, .. } if self.kind == Kind::StringAgg => {
                // The first item is the separator before the first value, which is not part of the result.
                concat::bytes(&items[1..])?
            }
            State::Items { items, .. } if self.kind == Kind::XmlAgg => xml::text::concat(items)?,
            State::Items { items, .. } if self.kind == Kind::RangeAgg => RangeSet::union(0, items)?,
            State::Items { items, bytes } => {
                work::charge_bytes(*bytes);
                accumulated(&self.element, items.clone())?
            }
        })
    }
}

/// Adds a number to a count, a sum and the sum of the squared distances from the mean.
fn add_float(
    count: &mut i64,
    sum: &mut f64,
    spread: &mut f64,
    number: f64,
) -> Result<(), SqlError> {
    let old_count = *count as f64;
    let old_sum = *sum;
    *count += 1;
    *sum += number;
    check_sum(*sum, [old_sum, number])?;
    if !number.is_finite() {
        *spread = f64::NAN;
    } else if 0.0 < old_count {
        // Youngs and Cramer's method. It avoids subtracting two large squares.
        let step = number * *count as f64 - *sum;
        *spread += step * step / (*count as f64 * old_count);
    }
    Ok(())
}

fn float(value: &Datum) -> f64 {
    match value {
        Datum::Float8(value) => *value,
        Datum::Float4(value) => f64::from(*value),
        _ => f64::NAN, // the binder guarantees a number
    }
}

fn check_sum(sum: f64, parts: [f64; 2]) -> Result<(), SqlError> {
    if sum.is_infinite() && parts.iter().all(|part| part.is_finite()) {
        let message = "value out of range: overflow";
        return Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    Ok(())
}

/// Adds a number to a sum of `real`. Fails with 22003 if the sum overflows.
fn add_float4(sum: &mut Option<f32>, number: f32) -> Result<(), SqlError> {
    let earlier = sum.unwrap_or(0.0);
    let total = earlier + number;
    check_sum(f64::from(total), [f64::from(earlier), f64::from(number)])?;
    *sum = Some(total);
    Ok(())
}

/// Combines the result so far with another value that is not null.
fn combine(kind: AggregateKind, best: &mut Datum, value: &Datum) -> Result<(), SqlError> {
    use AggregateKind as Kind;
    if best.is_null() {
        *best = value.clone();
        return Ok(());
    }
    let better = |op: CompareOp| op.holds(value.compare(best));
    let bits = |best: &Datum| {
        let apply = |left: i64, right: i64| match kind {
            Kind::BitAnd => left & right,
            Kind::BitOr => left | right,
            _ => left ^ right,
        };
        // The result of these operators fits into the type of the operands.
        match (best, value) {
            (Datum::Int2(l), Datum::Int2(r)) => Datum::Int2(apply((*l).into(), (*r).into()) as i16),
            (Datum::Int4(l), Datum::Int4(r)) => Datum::Int4(apply((*l).into(), (*r).into()) as i32),
            (Datum::Int8(l), Datum::Int8(r)) => Datum::Int8(apply(*l, *r)),
            _ => best.clone(), // the binder guarantees an integer
        }
    };
    match kind {
        Kind::Min if better(CompareOp::Lt) => *best = value.clone(),
        Kind::Max if better(CompareOp::Gt) => *best = value.clone(),
        Kind::BoolAnd if value.as_bool() == Some(false) => *best = Datum::Bool(false),
        Kind::BoolOr if value.as_bool() == Some(true) => *best = Datum::Bool(true),
        Kind::BitAnd | Kind::BitOr | Kind::BitXor => *best = bits(best),
        Kind::Reduce(function) => *best = ordered::interval_call(function.into(), best, value)?,
        Kind::SumInterval => {
            if let (Datum::Interval(left), Datum::Interval(right)) = (&*best, value) {
                *best = Datum::Interval(add_intervals(left, right)?);
            }
        }
        _ => {} // the result does not change
    }
    Ok(())
}

fn add_intervals(left: &Interval, right: &Interval) -> Result<Interval, SqlError> {
    let fail = || SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, "interval out of range");
    Ok(Interval {
        months: left.months.checked_add(right.months).ok_or_else(fail)?,
        days: left.days.checked_add(right.days).ok_or_else(fail)?,
        micros: left.micros.checked_add(right.micros).ok_or_else(fail)?,
    })
}

fn spread_numeric(
    count: i64,
    sum: &Numeric,
    squares: &Numeric,
    population: bool,
    root: bool,
) -> Result<Datum, SqlError> {
    let n = Numeric::from(count);
    let divisor = if population { count } else { count - 1 };
    if divisor == 0 {
        return Ok(Datum::Null);
    }
    if !sum.is_finite() || !squares.is_finite() {
        return Ok(Datum::Numeric(Numeric::nan()));
    }
    let numerator = n.mul(squares)?.sub(&sum.mul(sum)?)?;
    if numerator.is_negative() || numerator.is_zero() {
        return Ok(Datum::Numeric(Numeric::zero()));
    }
    let variance = numerator.div(&n.mul(&Numeric::from(divisor))?)?;
    let result = if root { variance.sqrt_to(i32::from(variance.dscale()))? } else { variance };
    Ok(Datum::Numeric(result))
}

#[cfg(test)]
mod tests;
