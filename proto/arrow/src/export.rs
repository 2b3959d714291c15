//! Converts the rows of an export to an Arrow stream.

use std::collections::HashMap;
use std::mem::take;
use std::sync::Arc;

use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type,
    IntervalMonthDayNanoType, Time64MicrosecondType, TimestampMicrosecondType,
};
use arrow_array::{
    ArrayRef, ArrowPrimitiveType, BinaryArray, BooleanArray, FixedSizeBinaryArray, PrimitiveArray,
    RecordBatch, StringArray,
};
use arrow_buffer::{
    BooleanBuffer, Buffer, IntervalMonthDayNano, MutableBuffer, NullBuffer, NullBufferBuilder,
    OffsetBuffer,
};
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{
    ArrowError, DataType as ArrowType, Field, IntervalUnit, Schema, SchemaRef, TimeUnit,
};
use bytes::Buf;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::sql::protocol::{DataRows, FieldDescription};
use shardforge_core::value::types::DataType;

use crate::{DAY_MICROS, EPOCH_DAYS, EPOCH_MICROS, placed};

/// A batch is written when its rows have this size.
const BATCH_BYTES: usize = 4 << 20;

/// Collects rows in batches, and writes those as a stream.
pub struct ArrowWriter {
    schema: SchemaRef,
    columns: Vec<Column>,
    stream: StreamWriter<Vec<u8>>,
    rows: u64,
    /// The size of the rows that are not written yet.
    bytes: usize,
}

impl ArrowWriter {
    /// Begins a stream with the columns of an export.
    ///
    /// # Errors
    ///
    /// XX000 if the schema cannot be written.
    pub fn new(columns: &[FieldDescription]) -> Result<Self, SqlError> {
        let schema = Arc::new(Schema::new(Vec::from_iter(columns.iter().map(field))));
        let stream = StreamWriter::try_new(Vec::new(), &schema).map_err(internal)?;
        let columns = schema.fields().iter().map(|field| Column::new(field.data_type().clone(), 0));
        Ok(Self { columns: columns.collect(), schema, stream, rows: 0, bytes: 0 })
    }

    /// Adds rows.
    ///
    /// # Errors
    ///
    /// 22003 for a value that Arrow's type lacks, such as an infinite date. The stream cannot continue then.
    pub fn push(&mut self, rows: &DataRows) -> Result<(), SqlError> {
        let mut rest = &rows.bytes[..];
        while rest.try_get_u16().is_ok() {
            self.rows += 1;
            for (column, field) in self.columns.iter_mut().zip(self.schema.fields()) {
                let length = rest.try_get_i32().map_err(internal)?;
                let value = usize::try_from(length).ok().map(|length| rest.split_off(..length));
                match value {
                    Some(value) => value
                        .and_then(|value| column.push(value))
                        .ok_or_else(|| placed(unfit(field.data_type()), self.rows, field.name()))?,
                    None => column.push_null(),
                }
            }
        }
        self.bytes += rows.bytes.len();
        Ok(())
    }

    /// Whether the added rows fill a batch.
    pub fn is_full(&self) -> bool {
        BATCH_BYTES <= self.bytes
    }

    /// Returns the next part of the stream, with all added rows. `is_last` adds the end marker.
    ///
    /// # Errors
    ///
    /// XX000 if the rows are malformed.
    pub fn flush(&mut self, is_last: bool) -> Result<Vec<u8>, SqlError> {
        self.stream.get_mut().reserve(self.bytes);
        if 0 < take(&mut self.bytes) {
            let arrays: Result<_, _> = self.columns.iter_mut().map(Column::finish).collect();
            let batch = arrays.and_then(|all| RecordBatch::try_new(Arc::clone(&self.schema), all));
            batch.and_then(|batch| self.stream.write(&batch)).map_err(internal)?;
        }
        if is_last {
            self.stream.finish().map_err(internal)?;
        }
        Ok(take(self.stream.get_mut()))
    }
}

fn internal(error: impl std::fmt::Display) -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, format!("cannot write Arrow: {error}"))
}

fn unfit(ty: &ArrowType) -> SqlError {
    let message = format!("a value does not fit into Arrow's type {ty}");
    SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message).hint("Cast the column to text.")
}

fn field(column: &FieldDescription) -> Field {
    let ty = DataType::from_oid(column.type_oid, column.type_modifier);
    let arrow = match ty.filter(|_| column.format == 1) {
        Some(DataType::Bool) => ArrowType::Boolean,
        Some(DataType::Int2) => ArrowType::Int16,
        Some(DataType::Int4) => ArrowType::Int32,
        Some(DataType::Int8) => ArrowType::Int64,
        Some(DataType::Float4) => ArrowType::Float32,
        Some(DataType::Float8) => ArrowType::Float64,
        Some(DataType::Numeric { precision: Some((digits, scale)) }) => {
            ArrowType::Decimal128(digits as u8, scale as i8)
        }
        Some(DataType::Date) => ArrowType::Date32,
        Some(DataType::Time) => ArrowType::Time64(TimeUnit::Microsecond),
        Some(DataType::Timestamp) => ArrowType::Timestamp(TimeUnit::Microsecond, None),
        Some(DataType::Timestamptz) => {
            ArrowType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
        }
        Some(DataType::Interval) => ArrowType::Interval(IntervalUnit::MonthDayNano),
        Some(DataType::Uuid) => {
            let extension = [("ARROW:extension:name".to_owned(), "arrow.uuid".to_owned())];
            return Field::new(&column.name, ArrowType::FixedSizeBinary(16), true)
                .with_metadata(HashMap::from(extension));
        }
        Some(_) => ArrowType::Binary, // the core sends no other type than `bytea` in binary form
        None => ArrowType::Utf8,
    };
    Field::new(&column.name, arrow, true)
}

/// The buffers of an array. A boolean takes one byte here.
struct Column {
    ty: ArrowType,
    values: MutableBuffer,
    offsets: Vec<i32>,
    nulls: NullBufferBuilder,
}

impl Column {
    fn new(ty: ArrowType, capacity_bytes: usize) -> Self {
        let values = MutableBuffer::new(capacity_bytes);
        Self { ty, values, offsets: vec![0], nulls: NullBufferBuilder::new(0) }
    }

    /// Adds a value. Returns `None` if the type lacks it.
    #[inline]
    fn push(&mut self, mut value: &[u8]) -> Option<()> {
        let values = &mut self.values;
        match self.ty {
            ArrowType::Boolean => values.push(value.try_get_u8().ok()?),
            ArrowType::Int16 => values.push(value.try_get_i16().ok()?),
            ArrowType::Int32 | ArrowType::Float32 => values.push(value.try_get_i32().ok()?),
            ArrowType::Int64 | ArrowType::Float64 => values.push(value.try_get_i64().ok()?),
            ArrowType::Decimal128(digits, scale) => values.push(decimal(value, digits, scale)?),
            // Infinity is the largest value, so the sum overflows.
            ArrowType::Date32 => {
                let days = value.try_get_i32().ok().filter(|days| *days != i32::MIN)?;
                values.push(days.checked_add(EPOCH_DAYS)?);
            }
            ArrowType::Timestamp(..) => {
                let micros = value.try_get_i64().ok().filter(|micros| *micros != i64::MIN)?;
                values.push(micros.checked_add(EPOCH_MICROS)?);
            }
            ArrowType::Time64(_) => {
                values.push(value.try_get_i64().ok().filter(|micros| *micros < DAY_MICROS)?)
            }
            ArrowType::Interval(_) => {
                let nanos = value.try_get_i64().ok()?.checked_mul(1_000)?;
                let days = value.try_get_i32().ok()?;
                let months = value.try_get_i32().ok()?;
                values.push(IntervalMonthDayNano::new(months, days, nanos));
            }
            ArrowType::FixedSizeBinary(_) => values.extend_from_slice(value.get(..16)?),
            // Text and bytes.
            _ => {
                values.extend_from_slice(value);
                self.offsets.push(i32::try_from(values.len()).ok()?);
            }
        }
        self.nulls.append_non_null();
        Some(())
    }

    fn push_null(&mut self) {
        match self.ty {
            ArrowType::Utf8 | ArrowType::Binary => self.offsets.push(self.values.len() as i32),
            ArrowType::FixedSizeBinary(_) => self.values.extend_zeros(16),
            // A boolean has no width.
            _ => self.values.extend_zeros(self.ty.primitive_width().unwrap_or(1)),
        }
        self.nulls.append_null();
    }

    /// Returns the array, and begins the next one.
    fn finish(&mut self) -> Result<ArrayRef, ArrowError> {
        let next = Self::new(self.ty.clone(), self.values.len());
        let Self { ty, values, offsets, mut nulls } = std::mem::replace(self, next);
        let values = Buffer::from(values);
        let nulls = nulls.finish();
        let offsets = OffsetBuffer::new(offsets.into());
        let primitive = match ty {
            ArrowType::Int16 => primitive::<Int16Type>,
            ArrowType::Int32 => primitive::<Int32Type>,
            ArrowType::Int64 => primitive::<Int64Type>,
            ArrowType::Float32 => primitive::<Float32Type>,
            ArrowType::Float64 => primitive::<Float64Type>,
            ArrowType::Decimal128(..) => primitive::<Decimal128Type>,
            ArrowType::Date32 => primitive::<Date32Type>,
            ArrowType::Time64(_) => primitive::<Time64MicrosecondType>,
            ArrowType::Timestamp(..) => primitive::<TimestampMicrosecondType>,
            ArrowType::Interval(_) => primitive::<IntervalMonthDayNanoType>,
            ArrowType::Boolean => {
                let bits = BooleanBuffer::collect_bool(values.len(), |at| values[at] != 0);
                return Ok(Arc::new(BooleanArray::new(bits, nulls)));
            }
            ArrowType::FixedSizeBinary(width) => {
                return Ok(Arc::new(FixedSizeBinaryArray::try_new(width, values, nulls)?));
            }
            ArrowType::Utf8 => return Ok(Arc::new(StringArray::try_new(offsets, values, nulls)?)),
            _ => return Ok(Arc::new(BinaryArray::try_new(offsets, values, nulls)?)), // bytes
        };
        primitive(ty, values, nulls)
    }
}

fn primitive<T: ArrowPrimitiveType>(
    ty: ArrowType,
    values: Buffer,
    nulls: Option<NullBuffer>,
) -> Result<ArrayRef, ArrowError> {
    Ok(Arc::new(PrimitiveArray::<T>::try_new(values.into(), nulls)?.with_data_type(ty)))
}

/// Returns a binary `numeric` in units of its last place. Returns `None` for NaN, and if it has too many digits.
fn decimal(mut value: &[u8], digits: u8, scale: i8) -> Option<i128> {
    let _count = value.try_get_u16().ok()?;
    let weight = value.try_get_i16().ok()?;
    let sign = match value.try_get_u32().ok()? >> 16 {
        0 => 1,
        0x4000 => -1,
        _ => return None, // NaN and the infinities
    };
    // Each group has four digits. `place` is the power of ten of the group before the next one.
    let mut units = 0i128;
    let mut place = 4 * (i32::from(weight) + 1) + i32::from(scale);
    while let Ok(group) = value.try_get_u16() {
        let kept = place.clamp(0, 4) as u32;
        let dropped = 10u16.pow(4 - kept);
        if group % dropped != 0 {
            return None;
        }
        units = units.checked_mul(10i32.pow(kept).into())?.checked_add((group / dropped).into())?;
        place -= 4;
    }
    if units != 0 && 0 < place {
        units = units.checked_mul(10i128.checked_pow(place as u32)?)?;
    }
    (units < 10i128.checked_pow(digits.into())?).then_some(sign * units)
}
