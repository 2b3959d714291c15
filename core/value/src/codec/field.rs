//! Format of one column in a stored row. Types of variable length have a length before the value.
//!
//! A `char(n)` is stored without its padding, because the type has its width. A `bpchar` is stored with it.

use std::collections::BTreeMap;

use bytes::BufMut;

use crate::columnar::column::Vector;
use crate::columnar::word::WordKind;
use crate::datum::{Array, Datum};
use crate::types::DataType;
use crate::types::compound::Compound;
use crate::types::dimensions::DIMENSIONS_MAX;
use crate::types::interval::Interval;
use crate::types::numeric::{Numeric, Sign};
use crate::types::record::{Record, RowType};
use shardforge_base::codec::{CodecError, Reader, put_blob, put_varint};
use shardforge_base::limit;

/// Returns the encoded size of a type in bytes, or `None` if it varies.
pub(super) fn fixed_len(ty: &DataType) -> Option<usize> {
    Some(match ty {
        DataType::Bool => 1,
        DataType::Int2 => 2,
        DataType::Int4 | DataType::Float4 | DataType::Date => 4,
        DataType::Oid
        | DataType::Xid
        | DataType::Regclass
        | DataType::Regtype
        | DataType::Regproc
        | DataType::Reg(_)
        | DataType::Regnamespace
        | DataType::Regrole => 4,
        DataType::Int8
        | DataType::Float8
        | DataType::Time
        | DataType::Timestamp
        | DataType::Timestamptz
        | DataType::Enum(_) => 8,
        DataType::Interval | DataType::Uuid => 16,
        _ => return None, // preceded by their length
    })
}

/// Appends a value that is not null. Returns false if it is not a value of the type.
#[must_use]
pub fn encode_field(out: &mut Vec<u8>, ty: &DataType, datum: &Datum) -> bool {
    match (ty, datum) {
        (DataType::Bool, Datum::Bool(value)) => out.push(u8::from(*value)),
        (DataType::Int2, Datum::Int2(value)) => out.put_i16_le(*value),
        (DataType::Int4, Datum::Int4(value)) | (DataType::Date, Datum::Date(value)) => {
            out.put_i32_le(*value);
        }
        (DataType::Int8, Datum::Int8(value))
        | (DataType::Time, Datum::Time(value))
        | (DataType::Timestamp, Datum::Timestamp(value))
        | (DataType::Timestamptz, Datum::Timestamptz(value)) => out.put_i64_le(*value),
        (DataType::Float4, Datum::Float4(value)) => out.put_f32_le(*value),
        (DataType::Float8, Datum::Float8(value)) => out.put_f64_le(*value),
        (DataType::Numeric { .. }, Datum::Numeric(number)) => encode_numeric(out, number),
        (DataType::Json | DataType::Jsonb, Datum::Json(text)) => put_blob(out, text.as_bytes()),
        (DataType::Char(None), Datum::Char(..)) => {
            put_blob(out, datum.padded().unwrap_or_default().as_bytes())
        }
        (_, Datum::Text(text) | Datum::Char(text, _)) if ty.is_string() => {
            put_blob(out, text.as_bytes())
        }
        (DataType::Bytea, Datum::Bytea(bytes)) => put_blob(out, bytes),
        (DataType::Interval, Datum::Interval(interval)) => {
            out.put_i32_le(interval.months);
            out.put_i32_le(interval.days);
            out.put_i64_le(interval.micros);
        }
        (DataType::Uuid, Datum::Uuid(value)) => out.put_u128(*value),
        (DataType::Compound(ty), Datum::Compound(value)) if ty.oid == value.oid => {
            return encode_parts(out, ty.parts().iter(), &value.parts);
        }
        (DataType::Range(ty), Datum::Compound(value)) if ty.value_oid() == value.oid => {
            return encode_parts(out, ty.parts().iter(), &value.parts);
        }
        (DataType::Row(ty), Datum::Record(record)) if !ty.gaps.0.is_empty() => {
            // A dropped field keeps its place in the stored form, as a null.
            let mut values = record.values.clone();
            ty.gaps.0.keys().for_each(|at| values.insert(values.len().min(*at), Datum::Null));
            return encode_parts(out, stored_types(ty), &values);
        }
        (DataType::Row(ty), Datum::Record(record)) => {
            return encode_parts(out, ty.types(), &record.values);
        }
        (DataType::Enum(_), Datum::Enum(value)) => out.put_u64_le(value.place),
        (_, Datum::Oid(value)) if fixed_len(ty) == Some(4) && is_oid(ty) => out.put_u32_le(*value),
        (_, Datum::Array(array)) => {
            let Some(element) = element_of(ty) else { return false };
            let mut body = Vec::new();
            if !encode_items(&mut body, element, array) {
                return false;
            }
            put_blob(out, &body);
        }
        _ => return false, // not a value of the type
    }
    true
}

fn is_oid(ty: &DataType) -> bool {
    !matches!(ty, DataType::Int4 | DataType::Float4 | DataType::Date)
}

fn element_of(ty: &DataType) -> Option<&DataType> {
    match ty {
        // Arrays have two levels at most.
        DataType::Array(element) if !element.is_nested() => Some(element),
        DataType::Int2Vector => Some(&DataType::Int2),
        DataType::OidVector => Some(&DataType::Oid),
        _ => None, // not an array
    }
}

/// Appends the elements of an array. Each is preceded by its length plus one; 0 stands for null.
#[must_use]
pub(crate) fn encode_items(out: &mut Vec<u8>, element: &DataType, array: &Array) -> bool {
    let items = &array.items;
    put_varint(out, items.len() as u64);
    let mut field = Vec::new();
    for item in items {
        if item.is_null() {
            out.push(0);
            continue;
        }
        field.clear();
        if !encode_field(&mut field, element, item) {
            return false;
        }
        put_varint(out, field.len() as u64 + 1);
        out.extend_from_slice(&field);
    }
    // The lengths of several dimensions follow the elements.
    array.lengths.iter().for_each(|len| put_varint(out, *len as u64));
    if !array.lows.is_empty() {
        out.push(0); // no dimension has this length
        array.lows.iter().for_each(|low| out.put_i32_le(*low));
    }
    true
}

pub(crate) fn decode_items(element: &DataType, bytes: &[u8]) -> Result<Array, CodecError> {
    if element.is_nested() {
        return Err(CodecError::Malformed("array of arrays"));
    }
    let mut reader = Reader::new(bytes);
    let count = reader.varint()?;
    // Each element takes at least one byte. This limits the memory for a wrong count.
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    if reader.rest().len() < count {
        return Err(CodecError::Malformed("more array elements than bytes"));
    }

    // Each element follows its length plus one. A zero stands for null.
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        let len = usize::try_from(reader.varint()?).unwrap_or(usize::MAX);
        let Some(len) = len.checked_sub(1) else {
            items.push(Datum::Null);
            continue;
        };
        let mut field = Reader::new(reader.take(len)?);
        items.push(decode_field(&mut field, element)?);
        if !field.is_empty() {
            return Err(CodecError::Malformed("bytes after an array element"));
        }
    }

    // The lengths of the dimensions may follow, and after a zero byte their lower bounds.
    let mut shape = Vec::new();
    while reader.rest().first().is_some_and(|byte| *byte != 0) && shape.len() <= DIMENSIONS_MAX {
        shape.push(usize::try_from(reader.varint()?).unwrap_or(usize::MAX));
    }
    let (lows, rest) = reader.rest().get(1..).unwrap_or_default().as_chunks::<4>();
    let lows = Vec::from_iter(lows.iter().copied().map(i32::from_le_bytes));

    // Accept only the canonical encoding of the shape and the bounds.
    Array::shaped(element.clone(), items, &shape)
        .and_then(|array| array.starting_at(&lows).ok())
        .filter(|array| *array.lengths == shape && *array.lows == lows)
        .filter(|_| rest.is_empty() && lows.is_empty() == reader.is_empty())
        .ok_or(CodecError::Malformed("bytes after an array"))
}

fn encode_numeric(out: &mut Vec<u8>, number: &Numeric) {
    let sign = match number.sign() {
        Sign::Positive => 0,
        Sign::Negative => 1,
        Sign::NaN => 2,
        Sign::PositiveInfinity => 3,
        Sign::NegativeInfinity => 4,
    };
    put_varint(out, if number.is_finite() { 5 + 2 * number.digits().len() as u64 } else { 1 });
    out.push(sign);
    if number.is_finite() {
        out.extend_from_slice(&number.weight().to_le_bytes());
        out.extend_from_slice(&number.dscale().to_le_bytes());
        number.digits().iter().for_each(|digit| out.extend_from_slice(&digit.to_le_bytes()));
    }
}

fn decode_numeric(bytes: &[u8]) -> Result<Numeric, CodecError> {
    let (sign, body) = bytes.split_first().ok_or(CodecError::Short { wanted: 1, left: 0 })?;
    let sign = match sign {
        0 => Sign::Positive,
        1 => Sign::Negative,
        2 => Sign::NaN,
        3 => Sign::PositiveInfinity,
        4 => Sign::NegativeInfinity,
        _ => return Err(CodecError::Malformed("bad sign of a numeric")),
    };
    let (words, rest) = body.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(CodecError::Malformed("half a digit of a numeric"));
    }
    let mut words = words.iter().map(|word| u16::from_le_bytes(*word));
    let weight = words.next().unwrap_or(0) as i16;
    let dscale = words.next().unwrap_or(0);
    Numeric::from_parts(sign, weight, dscale, words.collect())
}

fn little<const N: usize>(reader: &mut Reader<'_>) -> Result<[u8; N], CodecError> {
    let mut out = [0; N];
    out.copy_from_slice(reader.take(N)?);
    Ok(out)
}

#[inline(always)]
fn string<'a>(reader: &mut Reader<'a>) -> Result<&'a str, CodecError> {
    std::str::from_utf8(reader.blob(limit::ROW_BYTES_MAX)?)
        .map_err(|_| CodecError::Malformed("text is not UTF-8"))
}

/// Decodes a value of a type.
///
/// # Errors
///
/// [`CodecError`] if the bytes are not a value of the type.
pub fn decode_field(reader: &mut Reader<'_>, ty: &DataType) -> Result<Datum, CodecError> {
    Ok(match ty {
        DataType::Bool => match reader.u8()? {
            0 => Datum::Bool(false),
            1 => Datum::Bool(true),
            _ => return Err(CodecError::Malformed("bad boolean")),
        },
        DataType::Int2 => Datum::Int2(i16::from_le_bytes(little(reader)?)),
        DataType::Int4 => Datum::Int4(i32::from_le_bytes(little(reader)?)),
        DataType::Int8 => Datum::Int8(i64::from_le_bytes(little(reader)?)),
        DataType::Float4 => Datum::Float4(f32::from_le_bytes(little(reader)?)),
        DataType::Float8 => Datum::Float8(f64::from_le_bytes(little(reader)?)),
        DataType::Date => Datum::Date(i32::from_le_bytes(little(reader)?)),
        DataType::Time => Datum::Time(i64::from_le_bytes(little(reader)?)),
        DataType::Timestamp => Datum::Timestamp(i64::from_le_bytes(little(reader)?)),
        DataType::Timestamptz => Datum::Timestamptz(i64::from_le_bytes(little(reader)?)),
        DataType::Interval => Datum::Interval(Interval {
            months: i32::from_le_bytes(little(reader)?),
            days: i32::from_le_bytes(little(reader)?),
            micros: i64::from_le_bytes(little(reader)?),
        }),
        DataType::Uuid => Datum::Uuid(u128::from_be_bytes(little(reader)?)),
        DataType::Oid
        | DataType::Xid
        | DataType::Regclass
        | DataType::Regtype
        | DataType::Regproc
        | DataType::Reg(_)
        | DataType::Regnamespace
        | DataType::Regrole => Datum::Oid(u32::from_le_bytes(little(reader)?)),
        DataType::Numeric { .. } => {
            Datum::Numeric(decode_numeric(reader.blob(limit::ROW_BYTES_MAX)?)?)
        }
        DataType::Text
        | DataType::Varchar(_)
        | DataType::InternalChar
        | DataType::Name
        | DataType::Unknown => Datum::text(string(reader)?),
        DataType::Char(Some(width)) => Datum::Char(string(reader)?.into(), *width),
        DataType::Char(None) => Datum::bpchar(string(reader)?),
        DataType::Json | DataType::Jsonb => Datum::Json(string(reader)?.into()),
        DataType::Bytea => Datum::Bytea(reader.blob(limit::ROW_BYTES_MAX)?.into()),
        DataType::Array(_) | DataType::Int2Vector | DataType::OidVector => {
            let element = element_of(ty).ok_or(CodecError::Malformed("array of arrays"))?;
            Datum::Array(decode_items(element, reader.blob(limit::ROW_BYTES_MAX)?)?.into())
        }
        DataType::Range(ty) => {
            Compound::datum(ty.value_oid(), decode_parts(reader, ty.parts().iter())?)
        }
        DataType::Enum(ty) => Datum::Enum(ty.at(u64::from_le_bytes(little(reader)?))?),
        DataType::Compound(ty) => Compound::datum(ty.oid, decode_parts(reader, ty.parts().iter())?),
        DataType::Row(ty) if !ty.gaps.0.is_empty() => {
            let all = decode_parts(reader, stored_types(ty))?.into_iter().enumerate();
            Record::datum(
                ty,
                all.filter(|field| !ty.gaps.0.contains_key(&field.0))
                    .map(|field| field.1)
                    .collect(),
            )
        }
        DataType::Row(ty) => Record::datum(ty, decode_parts(reader, ty.types())?),
        DataType::Void
        | DataType::Record
        | DataType::Trigger
        | DataType::Any
        | DataType::AnyElement
        | DataType::AnyArray
        | DataType::AnyNonArray
        | DataType::AnyEnum => return Err(CodecError::Malformed("no column has this type")),
    })
}

/// Skips a value of a type.
pub(super) fn skip_field(reader: &mut Reader<'_>, len: Option<usize>) -> Result<(), CodecError> {
    match len {
        Some(len) => reader.take(len)?,
        None => match reader.varint()? {
            super::value::large::MARK => reader.take(16)?,
            len => reader.take(usize::try_from(len).unwrap_or(usize::MAX))?,
        },
    };
    Ok(())
}

/// The dropped fields of a row type by their positions in a stored value. Each has a built-in type with values of its length.
#[derive(
    Clone,
    Debug,
    Default,
    Eq,
    PartialEq,
    Ord,
    PartialOrd,
    Hash,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct FieldGaps(pub BTreeMap<usize, DataType>);

impl FieldGaps {
    /// Adds the field at a position among those that exist.
    pub fn add(&mut self, at: usize, ty: &DataType) {
        use DataType::{Bool, Bytea, Int2, Int4, Int8, Uuid};
        let place = self.0.keys().fold(at, |place, gap| place + usize::from(*gap <= place));
        let alike = [Bool, Int2, Int4, Int8, Uuid]
            .into_iter()
            .find(|candidate| fixed_len(candidate) == fixed_len(ty));
        self.0.insert(place, alike.unwrap_or(Bytea));
    }
}

/// Returns the types of the fields of a stored value, with the dropped ones.
fn stored_types(row: &RowType) -> impl Iterator<Item = &DataType> {
    let mut present = row.types();
    (0..).map_while(move |at| row.gaps.0.get(&at).or_else(|| present.next()))
}

/// Appends the length of all parts, and for each part 0 if it is null, or 1 and its value.
fn encode_parts<'t>(
    out: &mut Vec<u8>,
    types: impl Iterator<Item = &'t DataType>,
    parts: &[Datum],
) -> bool {
    let mut body = Vec::new();
    let fits = types.zip(parts).all(|(ty, part)| {
        body.push(u8::from(!part.is_null()));
        part.is_null() || encode_field(&mut body, ty, part)
    });
    put_blob(out, &body);
    fits
}

/// Missing parts are null: a composite type can get further fields.
fn decode_parts<'t>(
    reader: &mut Reader<'_>,
    types: impl Iterator<Item = &'t DataType>,
) -> Result<Vec<Datum>, CodecError> {
    let mut body = Reader::new(reader.blob(limit::ROW_BYTES_MAX)?);
    types
        .map(|ty| {
            if body.is_empty() || body.u8()? == 0 {
                Ok(Datum::Null)
            } else {
                decode_field(&mut body, ty)
            }
        })
        .collect()
}

/// Like [`decode_field`], but appends the value to a vector.
#[inline]
pub(super) fn decode_to_vector(
    reader: &mut Reader<'_>,
    ty: &DataType,
    out: &mut Vector,
) -> Result<(), CodecError> {
    match ty {
        DataType::Int4 => out.push_word(WordKind::Int4, i32::from_le_bytes(little(reader)?).into()),
        DataType::Date => out.push_word(WordKind::Date, i32::from_le_bytes(little(reader)?).into()),
        DataType::Int8 => out.push_word(WordKind::Int8, i64::from_le_bytes(little(reader)?)),
        DataType::Text | DataType::Varchar(_) => out.push_text(string(reader)?, 0),
        DataType::Char(Some(width)) => out.push_text(string(reader)?, *width),
        DataType::Numeric { .. } => {
            let bytes = reader.blob(limit::ROW_BYTES_MAX)?;
            if let [sign @ (0 | 1), low, high, scale, 0, digits @ ..] = bytes
                && let Some(word) = Numeric::word_of(
                    *sign == 1,
                    i16::from_le_bytes([*low, *high]),
                    (*scale).into(),
                    digits.as_chunks().0.iter().map(|digit| u16::from_le_bytes(*digit)),
                )
            {
                out.push_word(WordKind::Decimal(*scale), word);
            } else {
                out.push(&Datum::Numeric(decode_numeric(bytes)?));
            }
        }
        _ => out.push(&decode_field(reader, ty)?),
    }
    Ok(())
}
