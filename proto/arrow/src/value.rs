//! Writes the values of an Arrow array in a form that the type of a column reads.

use std::fmt::Display;
use std::io::Write;

use arrow_array::cast::AsArray;
use arrow_array::types::*;
use arrow_array::{Array, ArrowPrimitiveType};
use arrow_buffer::NullBuffer;
use arrow_schema::{DataType as ArrowType, IntervalUnit, TimeUnit};
use bytes::BufMut;
use shardforge_core::value::types::DataType;

use crate::{DAY_MICROS, EPOCH_MICROS};

/// Returns the value in a row.
type Source<T> = Box<dyn Fn(usize) -> T + Send + Sync>;
/// Appends the value in a row. Returns `None` if it does not fit.
type Sink = Box<dyn Fn(usize, &mut Vec<u8>) -> Option<()> + Send + Sync>;

/// Writes the fields of one column.
pub(crate) struct ValueWriter {
    /// Whether the values have text form.
    pub(crate) is_text: bool,
    nulls: Option<NullBuffer>,
    values: Values,
}

enum Values {
    Null,
    Plain(Sink),
    Dictionary(Source<i128>, Box<ValueWriter>),
}

impl ValueWriter {
    /// Returns `None` if the type cannot take the array. `is_text` depends only on the two types.
    pub(crate) fn new(array: &dyn Array, ty: &DataType) -> Option<Self> {
        let (is_text, values) = if let Some(dictionary) = array.as_any_dictionary_opt() {
            let inner = Self::new(dictionary.values().as_ref(), ty)?;
            (inner.is_text, Values::Dictionary(integers(dictionary.keys())?, Box::new(inner)))
        } else if *array.data_type() == ArrowType::Null {
            (false, Values::Null)
        } else if let Some(sink) = binary(array, ty) {
            (false, Values::Plain(sink))
        } else {
            (true, Values::Plain(strings(array).or_else(|| numerals(array, ty))?))
        };
        Some(Self { is_text, nulls: array.nulls().cloned(), values })
    }

    /// Appends the length and the bytes of a field. Returns `None` if the value does not fit.
    pub(crate) fn write(&self, row: usize, out: &mut Vec<u8>) -> Option<()> {
        let is_valid = self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        match &self.values {
            Values::Plain(sink) if is_valid => {
                let start = out.len() + 4;
                out.put_i32(0);
                sink(row, out)?;
                let length = i32::try_from(out.len() - start).ok()?;
                out[start - 4..start].copy_from_slice(&length.to_be_bytes());
            }
            Values::Dictionary(keys, values) if is_valid => {
                values.write(usize::try_from(keys(row)).ok()?, out)?;
            }
            Values::Null | Values::Plain(_) | Values::Dictionary(..) => out.put_i32(-1),
        }
        Some(())
    }
}

fn source<T: ArrowPrimitiveType, V: 'static>(
    array: &dyn Array,
    convert: impl Fn(T::Native) -> V + Send + Sync + 'static,
) -> Source<V> {
    let values = array.as_primitive::<T>().values().clone();
    Box::new(move |row| convert(values[row]))
}

fn sink<T: 'static, const N: usize>(
    source: Source<T>,
    bytes: impl Fn(T) -> Option<[u8; N]> + Send + Sync + 'static,
) -> Sink {
    Box::new(move |row, out| bytes(source(row)).map(|bytes| out.extend_from_slice(&bytes)))
}

/// Returns a sink that copies the bytes of each value of an array.
macro_rules! copied {
    ($array:expr) => {{
        let array = $array.clone();
        Box::new(move |row: usize, out: &mut Vec<u8>| {
            out.extend_from_slice(array.value(row).as_ref());
            Some(())
        }) as Sink
    }};
}

/// Returns the sink for the binary form of a type, if there is one for the array.
fn binary(array: &dyn Array, ty: &DataType) -> Option<Sink> {
    // Arrow counts time from 1970, and the binary forms count it from 2000.
    let moments = || Some((moments(array)?, i128::from(EPOCH_MICROS), i128::from(DAY_MICROS)));
    Some(match ty {
        DataType::Bool => sink(booleans(array)?, |value| Some([u8::from(value)])),
        DataType::Int2 => {
            sink(whole(array)?, |number| Some(i16::try_from(number).ok()?.to_be_bytes()))
        }
        DataType::Int4 => {
            sink(whole(array)?, |number| Some(i32::try_from(number).ok()?.to_be_bytes()))
        }
        DataType::Int8 => {
            sink(whole(array)?, |number| Some(i64::try_from(number).ok()?.to_be_bytes()))
        }
        DataType::Float4 => sink(floats(array)?, |wide| {
            let narrow = wide as f32;
            // A value must not overflow to infinity or underflow to zero.
            let is_kept =
                narrow.is_finite() == wide.is_finite() && (narrow == 0.0) == (wide == 0.0);
            is_kept.then_some(narrow.to_be_bytes())
        }),
        DataType::Float8 => sink(floats(array)?, |number| Some(number.to_be_bytes())),
        DataType::Bytea | DataType::Uuid => bytes(array)?,
        // The smallest and the largest value would be read as infinite.
        DataType::Date => {
            let (source, epoch, day) = moments()?;
            sink(source, move |micros| {
                let days = i32::try_from((micros - epoch) / day).ok()?;
                (micros % day == 0 && i32::MIN < days && days < i32::MAX)
                    .then_some(days.to_be_bytes())
            })
        }
        DataType::Timestamp | DataType::Timestamptz => {
            let (source, epoch, _) = moments()?;
            sink(source, move |micros| {
                let micros = i64::try_from(micros - epoch).ok()?;
                (i64::MIN < micros && micros < i64::MAX).then_some(micros.to_be_bytes())
            })
        }
        DataType::Time => {
            sink(times(array)?, |micros| Some(i64::try_from(micros).ok()?.to_be_bytes()))
        }
        DataType::Interval => sink(intervals(array)?, |(months, days, micros)| {
            let mut bytes = [0; 16];
            let mut out = &mut bytes[..];
            out.put_i64(i64::try_from(micros).ok()?);
            out.put_i32(days);
            out.put_i32(months);
            Some(bytes)
        }),
        _ => return None, // read from text
    })
}

fn strings(array: &dyn Array) -> Option<Sink> {
    Some(match array.data_type() {
        ArrowType::Utf8 => copied!(array.as_string::<i32>()),
        ArrowType::LargeUtf8 => copied!(array.as_string::<i64>()),
        ArrowType::Utf8View => copied!(array.as_string_view()),
        _ => return None,
    })
}

fn bytes(array: &dyn Array) -> Option<Sink> {
    Some(match array.data_type() {
        ArrowType::Binary => copied!(array.as_binary::<i32>()),
        ArrowType::LargeBinary => copied!(array.as_binary::<i64>()),
        ArrowType::BinaryView => copied!(array.as_binary_view()),
        ArrowType::FixedSizeBinary(_) => copied!(array.as_fixed_size_binary()),
        _ => return None,
    })
}

/// Returns the sink for numbers and booleans as text, unless the type would read their digits as something else.
fn numerals(array: &dyn Array, ty: &DataType) -> Option<Sink> {
    use DataType::{Bytea, Date, Interval, Time, Timestamp, Timestamptz, Uuid};
    fn shown<T: Display + 'static>(source: Source<T>) -> Sink {
        Box::new(move |row, out| write!(out, "{}", source(row)).ok())
    }
    if matches!(ty, Bytea | Date | Interval | Time | Timestamp | Timestamptz | Uuid) {
        return None;
    }
    Some(match *array.data_type() {
        ArrowType::Boolean => shown(booleans(array)?),
        ArrowType::Float32 => shown(source::<Float32Type, _>(array, |number| number)),
        ArrowType::Float16 | ArrowType::Float64 => shown(floats(array)?),
        ArrowType::Decimal32(_, scale) => {
            scaled(shown(source::<Decimal32Type, _>(array, |unscaled| unscaled)), scale)
        }
        ArrowType::Decimal64(_, scale) => {
            scaled(shown(source::<Decimal64Type, _>(array, |unscaled| unscaled)), scale)
        }
        ArrowType::Decimal128(_, scale) => {
            scaled(shown(source::<Decimal128Type, _>(array, |unscaled| unscaled)), scale)
        }
        ArrowType::Decimal256(_, scale) => {
            scaled(shown(source::<Decimal256Type, _>(array, |unscaled| unscaled)), scale)
        }
        _ => shown(integers(array)?),
    })
}

/// Divides the integers that a sink writes by a power of ten.
fn scaled(units: Sink, scale: i8) -> Sink {
    let places = usize::from(scale.unsigned_abs());
    Box::new(move |row, out| {
        let start = out.len();
        units(row, out)?;
        let first = start + usize::from(out[start] == b'-');
        if scale <= 0 {
            out.put_bytes(b'0', places);
            return Some(());
        }
        while out.len() - first <= places {
            out.insert(first, b'0');
        }
        out.insert(out.len() - places, b'.');
        Some(())
    })
}

fn booleans(array: &dyn Array) -> Option<Source<bool>> {
    let values = array.as_boolean_opt()?.values().clone();
    Some(Box::new(move |row| values.value(row)))
}

fn integers(array: &dyn Array) -> Option<Source<i128>> {
    Some(match array.data_type() {
        ArrowType::Int8 => source::<Int8Type, _>(array, i128::from),
        ArrowType::Int16 => source::<Int16Type, _>(array, i128::from),
        ArrowType::Int32 => source::<Int32Type, _>(array, i128::from),
        ArrowType::Int64 => source::<Int64Type, _>(array, i128::from),
        ArrowType::UInt8 => source::<UInt8Type, _>(array, i128::from),
        ArrowType::UInt16 => source::<UInt16Type, _>(array, i128::from),
        ArrowType::UInt32 => source::<UInt32Type, _>(array, i128::from),
        ArrowType::UInt64 => source::<UInt64Type, _>(array, i128::from),
        _ => return None,
    })
}

/// Also reads floats, which pandas uses for integers with nulls. A fraction becomes a value that no type takes.
fn whole(array: &dyn Array) -> Option<Source<i128>> {
    integers(array).or_else(|| {
        let floats = floats(array)?;
        let whole = |number: f64| if number.fract() == 0.0 { number as i128 } else { i128::MAX };
        Some(Box::new(move |row| whole(floats(row))))
    })
}

fn floats(array: &dyn Array) -> Option<Source<f64>> {
    Some(match array.data_type() {
        ArrowType::Float16 => source::<Float16Type, _>(array, f64::from),
        ArrowType::Float32 => source::<Float32Type, _>(array, f64::from),
        ArrowType::Float64 => source::<Float64Type, _>(array, |number| number),
        _ => return None,
    })
}

/// Rounds to the nearest microsecond.
fn micros_of_nanos(nanos: i64) -> i128 {
    i128::from(nanos.div_euclid(1_000) + i64::from(500 <= nanos.rem_euclid(1_000)))
}

/// Reads counts of a unit as microseconds.
fn micros<T>(array: &dyn Array, unit: TimeUnit) -> Source<i128>
where
    T: ArrowPrimitiveType<Native: Into<i64>>,
{
    source::<T, _>(array, move |count| {
        let count: i64 = count.into();
        match unit {
            TimeUnit::Second => i128::from(count) * 1_000_000,
            TimeUnit::Millisecond => i128::from(count) * 1_000,
            TimeUnit::Microsecond => i128::from(count),
            TimeUnit::Nanosecond => micros_of_nanos(count),
        }
    })
}

/// Reads dates and timestamps as microseconds since 1970 in UTC.
fn moments(array: &dyn Array) -> Option<Source<i128>> {
    Some(match *array.data_type() {
        ArrowType::Date32 => {
            source::<Date32Type, _>(array, |days| i128::from(days) * i128::from(DAY_MICROS))
        }
        ArrowType::Date64 => micros::<Date64Type>(array, TimeUnit::Millisecond),
        ArrowType::Timestamp(unit, _) => match unit {
            TimeUnit::Second => micros::<TimestampSecondType>(array, unit),
            TimeUnit::Millisecond => micros::<TimestampMillisecondType>(array, unit),
            TimeUnit::Microsecond => micros::<TimestampMicrosecondType>(array, unit),
            TimeUnit::Nanosecond => micros::<TimestampNanosecondType>(array, unit),
        },
        _ => return None,
    })
}

fn times(array: &dyn Array) -> Option<Source<i128>> {
    Some(match *array.data_type() {
        ArrowType::Time32(unit @ TimeUnit::Second) => micros::<Time32SecondType>(array, unit),
        ArrowType::Time32(unit @ TimeUnit::Millisecond) => {
            micros::<Time32MillisecondType>(array, unit)
        }
        ArrowType::Time64(unit @ TimeUnit::Microsecond) => {
            micros::<Time64MicrosecondType>(array, unit)
        }
        ArrowType::Time64(unit @ TimeUnit::Nanosecond) => {
            micros::<Time64NanosecondType>(array, unit)
        }
        _ => return None,
    })
}

/// Reads months, days and microseconds.
fn intervals(array: &dyn Array) -> Option<Source<(i32, i32, i128)>> {
    Some(match *array.data_type() {
        ArrowType::Interval(IntervalUnit::YearMonth) => {
            source::<IntervalYearMonthType, _>(array, |months| (months, 0, 0))
        }
        ArrowType::Interval(IntervalUnit::DayTime) => {
            source::<IntervalDayTimeType, _>(array, |interval| {
                (0, interval.days, i128::from(interval.milliseconds) * 1_000)
            })
        }
        ArrowType::Interval(IntervalUnit::MonthDayNano) => {
            source::<IntervalMonthDayNanoType, _>(array, |interval| {
                (interval.months, interval.days, micros_of_nanos(interval.nanoseconds))
            })
        }
        ArrowType::Duration(unit) => {
            let micros = match unit {
                TimeUnit::Second => micros::<DurationSecondType>(array, unit),
                TimeUnit::Millisecond => micros::<DurationMillisecondType>(array, unit),
                TimeUnit::Microsecond => micros::<DurationMicrosecondType>(array, unit),
                TimeUnit::Nanosecond => micros::<DurationNanosecondType>(array, unit),
            };
            Box::new(move |row| (0, 0, micros(row)))
        }
        _ => return None,
    })
}
