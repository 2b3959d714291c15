//! Conversion between values and PostgreSQL's binary wire format.
//!
//! # Source
//!
//! PostgreSQL 15: the `…send` and `…recv` functions of each type.

use bytes::BufMut;
use std::sync::Arc;

use super::text::{fit_string, internal_char};
use crate::datum::{Array, DAY_MICROS, Datum};
use crate::types::DataType;
use crate::types::bounds::{InputSize, check_array};
use crate::types::datetime::{DATE_MAX, DATE_MIN, TIMESTAMP_END, TIMESTAMP_MIN};
use crate::types::dimensions::{DIMENSIONS_MAX, bounded_array, element_count, too_many_dimensions};
use crate::types::interval::Interval;
use crate::types::json;
use crate::types::numeric::{Numeric, Sign};
use crate::types::record::{Record, RowType};
use shardforge_base::codec::{CodecError, Reader};
use shardforge_base::error::{SqlError, sqlstate};

/// Version byte at the start of a binary `jsonb`.
const JSONB_VERSION: u8 = 1;
const NUMERIC_POSITIVE: u16 = 0x0000;
const NUMERIC_NEGATIVE: u16 = 0x4000;
const NUMERIC_NAN: u16 = 0xc000;
const NUMERIC_INFINITY: u16 = 0xd000;
const NUMERIC_MINUS_INFINITY: u16 = 0xf000;

impl Datum {
    /// Appends the value in binary format, without its length. Appends nothing for null.
    ///
    /// # Errors
    ///
    /// 54000 if the value is too large. Its elements can share their memory, and padding takes none.
    #[inline]
    pub fn render_binary(&self, ty: &DataType, out: &mut Vec<u8>) -> Result<(), SqlError> {
        if matches!(self, Self::Array(_) | Self::Record(_) | Self::Compound(_)) {
            // The size in memory includes headers, and counts nested rows twice.
            check_array(self.size_bytes() / 2)?;
        }
        self.write_binary(ty, out);
        Ok(())
    }

    /// As [`Self::render_binary`], for a value whose size was checked.
    pub fn write_binary(&self, ty: &DataType, out: &mut Vec<u8>) {
        match self {
            Self::Null => {}
            Self::Bool(value) => out.put_u8(u8::from(*value)),
            Self::Int2(value) => out.put_i16(*value),
            Self::Int4(value) | Self::Date(value) => out.put_i32(*value),
            Self::Int8(value)
            | Self::Time(value)
            | Self::Timestamp(value)
            | Self::Timestamptz(value) => out.put_i64(*value),
            Self::Float4(value) => out.put_f32(*value),
            Self::Float8(value) => out.put_f64(*value),
            Self::Numeric(value) => write_numeric(out, value),
            Self::Text(text) if text.is_empty() && *ty == DataType::InternalChar => out.put_u8(0),
            Self::Text(text) | Self::Char(text, _) => {
                out.extend_from_slice(text.as_bytes());
                out.resize(out.len() + self.blanks(), b' ');
            }
            Self::Json(text) => {
                if *ty == DataType::Jsonb {
                    out.put_u8(JSONB_VERSION);
                }
                out.extend_from_slice(text.as_bytes());
            }
            Self::Bytea(bytes) => out.extend_from_slice(bytes),
            Self::Interval(interval) => {
                out.put_i64(interval.micros);
                out.put_i32(interval.days);
                out.put_i32(interval.months);
            }
            Self::Uuid(value) => out.put_u128(*value),
            Self::Oid(value) => out.put_u32(*value),
            Self::Array(array) => write_array(out, ty, array),
            Self::Enum(value) => out.extend_from_slice(value.label.as_bytes()),
            Self::Record(record) => record.write_binary(out),
            Self::Compound(value) => value.write_binary(out),
        }
    }

    /// Appends the length of the binary format, or -1 for null, and then the binary format.
    pub(crate) fn write_sized(&self, ty: &DataType, out: &mut Vec<u8>) {
        let at = out.len();
        out.put_i32(-1);
        if !self.is_null() {
            self.write_binary(ty, out);
            let len = i32::try_from(out.len() - at - 4).unwrap_or(i32::MAX);
            out[at..at + 4].copy_from_slice(&len.to_be_bytes());
        }
    }
}

fn write_numeric(out: &mut Vec<u8>, number: &Numeric) {
    let sign = match number.sign() {
        Sign::Positive => NUMERIC_POSITIVE,
        Sign::Negative => NUMERIC_NEGATIVE,
        Sign::NaN => NUMERIC_NAN,
        Sign::PositiveInfinity => NUMERIC_INFINITY,
        Sign::NegativeInfinity => NUMERIC_MINUS_INFINITY,
    };
    // A numeric has less than 2^16 digits.
    out.put_u16(u16::try_from(number.digits().len()).unwrap_or(u16::MAX));
    out.put_i16(number.weight());
    out.put_u16(sign);
    out.put_u16(number.dscale());
    number.digits().iter().for_each(|digit| out.put_u16(*digit));
}

fn write_array(out: &mut Vec<u8>, ty: &DataType, array: &Array) {
    let element = match ty {
        DataType::Array(element) => element,
        _ => &array.element, // `int2vector` and `oidvector`
    };
    // `int2vector` and `oidvector` have lower bound 0.
    let lower_bound = i32::from(matches!(ty, DataType::Array(_)));
    let shape = if lower_bound == 1 { array.shape() } else { vec![array.items.len()] };
    out.put_i32(shape.len() as i32);
    out.put_i32(i32::from(array.items.iter().any(Datum::is_null)));
    out.put_u32(element.oid());
    for (at, len) in shape.into_iter().enumerate() {
        out.put_i32(i32::try_from(len).unwrap_or(i32::MAX));
        out.put_i32(array.lows.get(at).copied().unwrap_or(lower_bound));
    }
    for item in &array.items {
        item.write_sized(element, out);
    }
}

fn bad(message: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_BINARY_REPRESENTATION, message)
}

pub(super) fn short(_: CodecError) -> SqlError {
    SqlError::new(sqlstate::PROTOCOL_VIOLATION, "insufficient data left in message")
}

/// Decodes a value of a type.
///
/// # Errors
///
/// 22P03 or 08P01 if the bytes are not a value of the type, and the errors of its range and modifier.
pub fn read_binary(ty: &DataType, bytes: &[u8]) -> Result<Datum, SqlError> {
    let mut reader = Reader::new(bytes);
    let datum = read(ty, &mut reader)?;
    if reader.is_empty() { Ok(datum) } else { Err(bad("incorrect binary data format")) }
}

fn fixed<const N: usize>(reader: &mut Reader<'_>) -> Result<[u8; N], SqlError> {
    let mut out = [0; N];
    out.copy_from_slice(reader.take(N).map_err(short)?);
    Ok(out)
}

fn rest<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], SqlError> {
    reader.take(reader.rest().len()).map_err(short)
}

fn read(ty: &DataType, reader: &mut Reader<'_>) -> Result<Datum, SqlError> {
    Ok(match ty {
        DataType::Bool => Datum::Bool(fixed::<1>(reader)?[0] != 0),
        DataType::Int2 => Datum::Int2(i16::from_be_bytes(fixed(reader)?)),
        DataType::Int4 => Datum::Int4(i32::from_be_bytes(fixed(reader)?)),
        DataType::Int8 => Datum::Int8(i64::from_be_bytes(fixed(reader)?)),
        DataType::Float4 => Datum::Float4(f32::from_be_bytes(fixed(reader)?)),
        DataType::Float8 => Datum::Float8(f64::from_be_bytes(fixed(reader)?)),
        DataType::Numeric { precision } => {
            let number = read_numeric(reader)?;
            Datum::Numeric(match precision {
                Some((precision, scale)) => number.fit(*precision, *scale)?,
                None => number,
            })
        }
        DataType::Json => {
            let text = read_text(rest(reader)?)?;
            json::check(text)?;
            Datum::Json(text.into())
        }
        DataType::Jsonb => {
            if fixed::<1>(reader)?[0] != JSONB_VERSION {
                return Err(bad("unsupported jsonb version number"));
            }
            Datum::Json(json::canonical(read_text(rest(reader)?)?)?.into())
        }
        DataType::Text | DataType::Unknown => Datum::text(read_text(rest(reader)?)?),
        DataType::Varchar(_) | DataType::Char(_) | DataType::Name => {
            fit_string(ty, read_text(rest(reader)?)?, false)?
        }
        DataType::InternalChar => Datum::Text(internal_char(fixed::<1>(reader)?[0])?),
        DataType::Bytea => Datum::Bytea(rest(reader)?.into()),
        DataType::Date => Datum::Date(read_date(reader)?),
        DataType::Time => Datum::Time(read_time(reader)?),
        DataType::Timestamp => Datum::Timestamp(read_moment(reader)?),
        DataType::Timestamptz => Datum::Timestamptz(read_moment(reader)?),
        DataType::Interval => Datum::Interval(read_interval(reader)?),
        DataType::Uuid => Datum::Uuid(u128::from_be_bytes(fixed(reader)?)),
        DataType::Oid
        | DataType::Xid
        | DataType::Regclass
        | DataType::Regtype
        | DataType::Regproc
        | DataType::Reg(_)
        | DataType::Regnamespace
        | DataType::Regrole => Datum::Oid(u32::from_be_bytes(fixed(reader)?)),
        DataType::Array(element) => read_array(element, reader)?,
        DataType::Range(ty) => ty.receive(rest(reader)?)?,
        DataType::Enum(ty) => Datum::Enum(ty.parse(read_text(rest(reader)?)?)?),
        DataType::Int2Vector => read_vector(&DataType::Int2, reader)?,
        DataType::OidVector => read_vector(&DataType::Oid, reader)?,
        DataType::Void => Datum::Null,
        DataType::Compound(ty) => ty.receive(rest(reader)?)?,
        DataType::Row(ty) => read_record(ty, reader)?,
        DataType::Record
        | DataType::Trigger
        | DataType::Any
        | DataType::AnyElement
        | DataType::AnyArray
        | DataType::AnyNonArray
        | DataType::AnyEnum => {
            return Err(SqlError::unsupported(format!("binary input of type {ty}")));
        }
    })
}

fn out_of_range(message: &str) -> SqlError {
    SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, message)
}

fn read_date(reader: &mut Reader<'_>) -> Result<i32, SqlError> {
    let days = i32::from_be_bytes(fixed(reader)?);
    let finite = (DATE_MIN..=DATE_MAX).contains(&days);
    if !finite && days != i32::MIN && days != i32::MAX {
        return Err(out_of_range("date out of range"));
    }
    Ok(days)
}

fn read_time(reader: &mut Reader<'_>) -> Result<i64, SqlError> {
    let micros = i64::from_be_bytes(fixed(reader)?);
    if !(0..=DAY_MICROS).contains(&micros) {
        return Err(out_of_range("time out of range"));
    }
    Ok(micros)
}

fn read_moment(reader: &mut Reader<'_>) -> Result<i64, SqlError> {
    let micros = i64::from_be_bytes(fixed(reader)?);
    let finite = (TIMESTAMP_MIN..TIMESTAMP_END).contains(&micros);
    if !finite && micros != i64::MIN && micros != i64::MAX {
        return Err(out_of_range("timestamp out of range"));
    }
    Ok(micros)
}

/// Returns the bytes as text. They have to be UTF-8 without zero bytes, which PostgreSQL's strings cannot
/// contain.
///
/// # Errors
///
/// 22021 for other bytes.
pub fn read_text(bytes: &[u8]) -> Result<&str, SqlError> {
    let refuse = |at: usize| {
        // PostgreSQL shows as many bytes as the first one announces.
        let length =
            Some(bytes[at].leading_ones() as usize).filter(|length| (2..=4).contains(length));
        let sequence = bytes[at..].iter().take(length.unwrap_or(1));
        let shown: Vec<String> = sequence.map(|byte| format!("0x{byte:02x}")).collect();
        let message = format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" "));
        SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message)
    };
    if memchr::memchr(0, bytes).is_some() {
        let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
        return Err(SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message));
    }
    std::str::from_utf8(bytes).map_err(|error| refuse(error.valid_up_to()))
}

fn read_numeric(reader: &mut Reader<'_>) -> Result<Numeric, SqlError> {
    let count = u16::from_be_bytes(fixed(reader)?);
    let weight = i16::from_be_bytes(fixed(reader)?);
    let sign = match u16::from_be_bytes(fixed(reader)?) {
        NUMERIC_POSITIVE => Sign::Positive,
        NUMERIC_NEGATIVE => Sign::Negative,
        NUMERIC_NAN => Sign::NaN,
        NUMERIC_INFINITY => Sign::PositiveInfinity,
        NUMERIC_MINUS_INFINITY => Sign::NegativeInfinity,
        _ => return Err(bad("invalid sign in external \"numeric\" value")),
    };
    let dscale = u16::from_be_bytes(fixed(reader)?);
    if 0x3fff < dscale {
        return Err(bad("invalid scale in external \"numeric\" value"));
    }
    let bytes = reader.take(usize::from(count) * 2).map_err(short)?;
    let (words, _) = bytes.as_chunks::<2>();
    let digits = words.iter().map(|word| u16::from_be_bytes(*word)).collect();
    let number = Numeric::from_parts(sign, weight, dscale, digits)
        .map_err(|_| bad("invalid digit in external \"numeric\" value"))?;
    // As in PostgreSQL, digits after the display scale are truncated.
    number.trunc(i32::from(dscale))
}

/// Only built-in types have the same OID in all servers.
fn is_other_type(oid: u32, expected: &DataType) -> bool {
    oid != expected.oid() && oid.max(expected.oid()) < 10_000
}

fn read_array(element: &DataType, reader: &mut Reader<'_>) -> Result<Datum, SqlError> {
    let dimensions = i32::from_be_bytes(fixed(reader)?);
    let flags = i32::from_be_bytes(fixed(reader)?);
    let oid = u32::from_be_bytes(fixed(reader)?);
    if flags != 0 && flags != 1 {
        return Err(bad("invalid array flags"));
    }
    if is_other_type(oid, element) {
        let message = format!("wrong element type {oid} in binary array");
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
    }
    match dimensions {
        0 => return Ok(Datum::array(element.clone(), Vec::new())),
        count if count as usize <= DIMENSIONS_MAX => {}
        _ => return Err(too_many_dimensions()),
    }
    let mut shape = Vec::new();
    let mut lows = Vec::new();
    for _ in 0..dimensions {
        shape.push(usize::try_from(i32::from_be_bytes(fixed(reader)?)).unwrap_or(usize::MAX));
        lows.push(i32::from_be_bytes(fixed(reader)?));
    }
    let count = element_count(&shape);
    // Each element has a length of four bytes.
    if reader.rest().len() / 4 < count {
        return Err(bad("insufficient data left in message"));
    }
    let mut items = Vec::new();
    let mut size = InputSize::default();
    for _ in 0..count {
        items.push(size.counted(read_sized(element, reader)?)?);
    }
    bounded_array(element.clone(), items, &shape, &lows)
}

/// Reads an `int2vector` or an `oidvector`. Its lower bound belongs to its type.
fn read_vector(element: &DataType, reader: &mut Reader<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::array(element.clone(), read_array(element, reader)?.listed().to_vec()))
}

fn read_interval(reader: &mut Reader<'_>) -> Result<Interval, SqlError> {
    let micros = i64::from_be_bytes(fixed(reader)?);
    let days = i32::from_be_bytes(fixed(reader)?);
    Ok(Interval { months: i32::from_be_bytes(fixed(reader)?), days, micros })
}

/// Reads a length, which is -1 for null, and a value.
pub(crate) fn read_sized(ty: &DataType, reader: &mut Reader<'_>) -> Result<Datum, SqlError> {
    match i32::from_be_bytes(fixed(reader)?) {
        -1 => Ok(Datum::Null),
        len @ 0.. => read_binary(ty, reader.take(len as usize).map_err(short)?),
        _ => Err(bad("insufficient data left in message")),
    }
}

fn read_record(ty: &Arc<RowType>, reader: &mut Reader<'_>) -> Result<Datum, SqlError> {
    if u32::from_be_bytes(fixed(reader)?) as usize != ty.fields.len() {
        return Err(bad("wrong number of columns"));
    }
    let mut size = InputSize::default();
    let field = |ty: &DataType| match is_other_type(u32::from_be_bytes(fixed(reader)?), ty) {
        false => size.counted(read_sized(ty, reader)?),
        true => Err(bad("wrong data type of a column")),
    };
    Ok(Record::datum(ty, ty.types().map(field).collect::<Result<_, _>>()?))
}
