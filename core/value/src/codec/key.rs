//! Keys whose bytes sort in the same order as the values of their columns.
//!
//! Each column marks its own end, and no column is a prefix of another, so columns can be concatenated. Nulls
//! are last in ascending and first in descending order, as by default in PostgreSQL.
//!
//! ```text
//! null          02
//! value         01 · body            DESC: every byte of the column inverted
//! bool          00 | 01
//! integers      big-endian, sign bit flipped (2, 4 or 8 bytes); oid plain
//! floats        big-endian; sign bit flipped, or all bits if negative; one NaN, no -0
//! numeric       class (-inf 00, negative 01, zero 02, positive 03, inf 04, nan 05),
//!               weight (2 bytes, sign flipped), digits + 1 (2 bytes each), 0000;
//!               weight to end inverted if negative
//! text, bytea   bytes with 00 → 00 ff, then 00 01
//! dates, times  as integers; interval: its length in microseconds, 16 bytes
//! uuid          16 bytes
//! enum          place of the label, 8 bytes
//! array         (02 · column) for each element, then 01
//! ```
//!
//! Details that do not affect the order are lost: the display scale of a numeric, the months and days of an
//! interval, the sign of a zero, the padding of a `bpchar`. If a column needs them,
//! the row's value contains it, too.

use crate::types::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::datum::{Array, DAY_MICROS, Datum, Text};
use crate::types::DataType;
use crate::types::compound::{Compound, CompoundType};
use crate::types::interval::Interval;
use crate::types::numeric::{Numeric, Sign};
use crate::types::record::Record;
use crate::types::type_table::oid;
use shardforge_base::codec::CodecError;

const TAG_VALUE: u8 = 0x01;
const TAG_NULL: u8 = 0x02;
const ARRAY_END: u8 = 0x01;
const ARRAY_MORE: u8 = 0x02;
/// After `ARRAY_MORE`, in place of the tag of an element: the array ends with the lengths of its dimensions.
const TAG_SHAPE: u8 = 0x00;
/// Precedes lower bounds that sort before those of an array that begins at 1. Others follow a shape without dimensions.
const ARRAY_LOW: u8 = 0x00;

/// Appends the table and index ids, with which every key begins.
pub fn encode_key_prefix(out: &mut Vec<u8>, table_id: u32, index_id: u32) {
    out.extend_from_slice(&table_id.to_be_bytes());
    out.extend_from_slice(&index_id.to_be_bytes());
}

/// Appends one column. `desc` reverses its order.
pub fn encode_key_column(out: &mut Vec<u8>, datum: &Datum, desc: bool) {
    let start = out.len();
    encode(out, datum);
    if desc {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

fn encode(out: &mut Vec<u8>, datum: &Datum) {
    if datum.is_null() {
        out.push(TAG_NULL);
        return;
    }
    out.push(TAG_VALUE);
    match datum {
        Datum::Null => {} // handled above
        Datum::Bool(value) => out.push(u8::from(*value)),
        Datum::Int2(value) => {
            // Flip the sign bit of integers, so that negative numbers sort first.
            out.extend_from_slice(&((*value as u16) ^ 0x8000).to_be_bytes());
        }
        Datum::Int4(value) | Datum::Date(value) => {
            out.extend_from_slice(&((*value as u32) ^ 0x8000_0000).to_be_bytes());
        }
        Datum::Int8(value)
        | Datum::Time(value)
        | Datum::Timestamp(value)
        | Datum::Timestamptz(value) => out.extend_from_slice(&flip64(*value).to_be_bytes()),
        Datum::Oid(value) => out.extend_from_slice(&value.to_be_bytes()),
        Datum::Float4(value) => {
            // Make all NaNs equal, and -0 equal to 0. Invert negative numbers, so that the bits sort like the values.
            let plain = if value.is_nan() { f32::NAN } else { *value + 0.0 };
            let bits = plain.to_bits();
            let flipped = if bits >> 31 == 1 { !bits } else { bits ^ 0x8000_0000 };
            out.extend_from_slice(&flipped.to_be_bytes());
        }
        Datum::Float8(value) => {
            let plain = if value.is_nan() { f64::NAN } else { *value + 0.0 };
            let bits = plain.to_bits();
            let flipped = if bits >> 63 == 1 { !bits } else { bits ^ (1 << 63) };
            out.extend_from_slice(&flipped.to_be_bytes());
        }
        Datum::Numeric(number) => encode_numeric(out, number),
        Datum::Text(text) | Datum::Char(text, _) => encode_bytes(out, text.as_bytes()),
        // These keys decide equality, but they do not sort like the values.
        Datum::Json(text) => encode_json(out, text),
        Datum::Bytea(bytes) => encode_bytes(out, bytes),
        Datum::Interval(interval) => {
            let flipped = (interval.span() as u128) ^ (1 << 127);
            out.extend_from_slice(&flipped.to_be_bytes());
        }
        Datum::Uuid(value) => out.extend_from_slice(&value.to_be_bytes()),
        Datum::Enum(value) => out.extend_from_slice(&value.place.to_be_bytes()),
        Datum::Array(array) => {
            // Arrays sort by their elements, then by their dimensions and lower bounds.
            for item in &array.items {
                out.push(ARRAY_MORE);
                encode(out, item);
            }
            if !array.lengths.is_empty() {
                out.extend([ARRAY_MORE, TAG_SHAPE, array.lengths.len() as u8]);
                out.extend(array.lengths.iter().flat_map(|len| (*len as u32).to_be_bytes()));
            }
            if let Some(first) = array.lows.iter().find(|low| **low != 1) {
                out.extend_from_slice(if *first < 1 {
                    &[ARRAY_LOW][..]
                } else {
                    &[ARRAY_MORE, TAG_SHAPE, 0]
                });
                out.extend(array.lows.iter().flat_map(|low| (low ^ i32::MIN).to_be_bytes()));
            }
            out.push(ARRAY_END);
        }
        // See `CompoundType::sorts_like_parts` for the order of these keys.
        Datum::Compound(value) => value.compared().iter().for_each(|part| encode(out, part)),
        Datum::Record(record) => record.values.iter().for_each(|value| encode(out, value)),
    }
}

#[inline(never)]
fn encode_json(out: &mut Vec<u8>, text: &str) {
    encode_bytes(out, &json::without_zeros(text));
}

fn flip64(value: i64) -> u64 {
    (value as u64) ^ (1 << 63)
}

fn encode_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let mut rest = bytes;
    while let Some(at) = memchr::memchr(0, rest) {
        out.extend_from_slice(&rest[..=at]);
        out.push(0xff);
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
    out.extend_from_slice(&[0x00, 0x01]);
}

fn encode_numeric(out: &mut Vec<u8>, number: &Numeric) {
    let class = match number.sign() {
        Sign::NegativeInfinity => 0,
        Sign::Negative => 1,
        Sign::Positive if number.is_zero() => 2,
        Sign::Positive => 3,
        Sign::PositiveInfinity => 4,
        Sign::NaN => 5,
    };
    out.push(class);
    if class != 1 && class != 3 {
        return;
    }
    let start = out.len();
    out.extend_from_slice(&((number.weight() as u16) ^ 0x8000).to_be_bytes());
    for digit in number.digits() {
        out.extend_from_slice(&(digit + 1).to_be_bytes());
    }
    out.extend_from_slice(&[0, 0]);
    if class == 1 {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

/// Decodes the columns of a key one by one.
#[derive(Clone, Copy, Debug)]
pub struct KeyReader<'a> {
    bytes: &'a [u8],
    mask: u8,
}

impl<'a> KeyReader<'a> {
    /// Creates a reader for the columns after the key's prefix.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, mask: 0 }
    }

    /// Returns the bytes that have not been read.
    pub fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        let Some((head, tail)) = self.bytes.split_at_checked(N) else {
            return Err(CodecError::Short { wanted: N, left: self.bytes.len() });
        };
        let mut out = [0; N];
        for (to, from) in out.iter_mut().zip(head) {
            *to = from ^ self.mask;
        }
        self.bytes = tail;
        Ok(out)
    }

    fn u8(&mut self) -> Result<u8, CodecError> {
        Ok(self.array::<1>()?[0])
    }

    fn i64(&mut self) -> Result<i64, CodecError> {
        Ok((u64::from_be_bytes(self.array()?) ^ (1 << 63)) as i64)
    }

    fn text(&mut self) -> Result<Text, CodecError> {
        String::from_utf8(self.bytes()?)
            .map(Text::from)
            .map_err(|_| CodecError::Malformed("text is not UTF-8"))
    }

    fn bytes(&mut self) -> Result<Vec<u8>, CodecError> {
        let mut out = Vec::new();
        loop {
            let run = memchr::memchr(self.mask, self.bytes)
                .ok_or(CodecError::Malformed("string of a key has no end"))?;
            out.extend(self.bytes[..run].iter().map(|byte| byte ^ self.mask));
            self.bytes = &self.bytes[run + 1..];
            match self.u8()? {
                0xff => out.push(0),
                0x01 => return Ok(out),
                _ => return Err(CodecError::Malformed("bad escape in a string of a key")),
            }
        }
    }
}

/// Decodes one column of a type.
///
/// # Errors
///
/// [`CodecError`] if the bytes are not a column of the type.
pub fn decode_key_column(
    reader: &mut KeyReader<'_>,
    ty: &DataType,
    desc: bool,
) -> Result<Datum, CodecError> {
    reader.mask = if desc { 0xff } else { 0 };
    decode(reader, ty)
}

fn decode(reader: &mut KeyReader<'_>, ty: &DataType) -> Result<Datum, CodecError> {
    match reader.u8()? {
        TAG_NULL => return Ok(Datum::Null),
        TAG_VALUE => {}
        _ => return Err(CodecError::Malformed("bad tag of a key column")),
    }
    Ok(match ty {
        DataType::Bool => match reader.u8()? {
            0 => Datum::Bool(false),
            1 => Datum::Bool(true),
            _ => return Err(CodecError::Malformed("bad boolean in a key")),
        },
        DataType::Int2 => Datum::Int2((u16::from_be_bytes(reader.array()?) ^ 0x8000) as i16),
        DataType::Int4 => Datum::Int4((u32::from_be_bytes(reader.array()?) ^ 0x8000_0000) as i32),
        DataType::Int8 => Datum::Int8(reader.i64()?),
        DataType::Float4 => {
            let bits = u32::from_be_bytes(reader.array()?);
            let bits = if bits >> 31 == 1 { bits ^ 0x8000_0000 } else { !bits };
            Datum::Float4(f32::from_bits(bits))
        }
        DataType::Float8 => {
            let bits = u64::from_be_bytes(reader.array()?);
            Datum::Float8(f64::from_bits(if bits >> 63 == 1 { bits ^ (1 << 63) } else { !bits }))
        }
        DataType::Numeric { .. } => Datum::Numeric(decode_numeric(reader)?),
        DataType::Text
        | DataType::Varchar(_)
        | DataType::InternalChar
        | DataType::Name
        | DataType::Unknown => Datum::Text(reader.text()?),
        DataType::Char(width) => Datum::with_width(reader.text()?, width.unwrap_or(0)),
        DataType::Json | DataType::Jsonb => Datum::Json(reader.text()?),
        DataType::Bytea => Datum::Bytea(reader.bytes()?.into()),
        DataType::Date => Datum::Date((u32::from_be_bytes(reader.array()?) ^ 0x8000_0000) as i32),
        DataType::Time => Datum::Time(reader.i64()?),
        DataType::Timestamp => Datum::Timestamp(reader.i64()?),
        DataType::Timestamptz => Datum::Timestamptz(reader.i64()?),
        DataType::Interval => decode_interval(reader)?,
        DataType::Uuid => Datum::Uuid(u128::from_be_bytes(reader.array()?)),
        DataType::Oid
        | DataType::Xid
        | DataType::Regclass
        | DataType::Regtype
        | DataType::Regproc
        | DataType::Reg(_)
        | DataType::Regnamespace
        | DataType::Regrole => Datum::Oid(u32::from_be_bytes(reader.array()?)),
        DataType::Array(element) => decode_array(reader, element)?,
        DataType::Int2Vector => decode_array(reader, &DataType::Int2)?,
        DataType::OidVector => decode_array(reader, &DataType::Oid)?,
        DataType::Range(ty) => {
            Compound::datum(ty.value_oid(), decode_all(reader, ty.parts().iter())?)
        }
        DataType::Enum(ty) => Datum::Enum(ty.at(u64::from_be_bytes(reader.array()?))?),
        DataType::Compound(ty) => decode_compound(reader, *ty)?,
        DataType::Row(ty) => Record::datum(ty, decode_all(reader, ty.types())?),
        DataType::Void
        | DataType::Record
        | DataType::Trigger
        | DataType::Any
        | DataType::AnyElement
        | DataType::AnyArray
        | DataType::AnyNonArray
        | DataType::AnyEnum => return Err(CodecError::Malformed("no key has this type")),
    })
}

fn decode_array(reader: &mut KeyReader<'_>, element: &DataType) -> Result<Datum, CodecError> {
    if element.is_nested() {
        return Err(CodecError::Malformed("array of arrays in a key"));
    }
    let mut items = Vec::new();
    let mut shape = Vec::<usize>::new();
    let mut lows = Vec::new();
    loop {
        match reader.u8()? {
            ARRAY_END => break,
            ARRAY_LOW => lows = decode_lows(reader, shape.len())?,
            ARRAY_MORE if reader.clone().u8()? == TAG_SHAPE => {
                let [_, count] = reader.array()?;
                if count == 0 {
                    lows = decode_lows(reader, shape.len())?;
                }
                for _ in 0..count {
                    shape.push(u32::from_be_bytes(reader.array()?) as usize);
                }
            }
            ARRAY_MORE => items.push(decode(reader, element)?),
            _ => return Err(CodecError::Malformed("bad array in a key")),
        }
    }
    Ok(Datum::Array(
        Array::shaped(element.clone(), items, &shape)
            .and_then(|array| array.starting_at(&lows).ok())
            .ok_or(CodecError::Malformed("bad shape in a key"))?
            .into(),
    ))
}

fn decode_lows(reader: &mut KeyReader<'_>, count: usize) -> Result<Vec<i32>, CodecError> {
    (0..count.max(1)).map(|_| Ok(i32::from_be_bytes(reader.array()?) ^ i32::MIN)).collect()
}

fn decode_numeric(reader: &mut KeyReader<'_>) -> Result<Numeric, CodecError> {
    let class = reader.u8()?;
    match class {
        0 => return Ok(Numeric::infinity(true)),
        2 => return Ok(Numeric::zero()),
        4 => return Ok(Numeric::infinity(false)),
        5 => return Ok(Numeric::nan()),
        1 | 3 => {}
        _ => return Err(CodecError::Malformed("bad class of a numeric in a key")),
    }
    let outer = reader.mask;
    if class == 1 {
        reader.mask = !outer;
    }
    let weight = (u16::from_be_bytes(reader.array()?) ^ 0x8000) as i16;
    let mut digits = Vec::new();
    loop {
        match u16::from_be_bytes(reader.array()?) {
            0 => break,
            digit => digits.push(digit - 1),
        }
    }
    reader.mask = outer;
    let sign = if class == 1 { Sign::Negative } else { Sign::Positive };
    Ok(Numeric::from_parts(sign, weight, 0, digits)?.trim_scale())
}

fn decode_interval(reader: &mut KeyReader<'_>) -> Result<Datum, CodecError> {
    let span = (u128::from_be_bytes(reader.array()?) ^ (1 << 127)) as i128;
    let day = i128::from(DAY_MICROS);
    let months = span / (day * 30);
    let rest = span % (day * 30);
    let months =
        i32::try_from(months).map_err(|_| CodecError::Malformed("interval out of range"))?;
    let days = i32::try_from(rest / day).unwrap_or(0);
    let micros = i64::try_from(rest % day).unwrap_or(0);
    Ok(Datum::Interval(Interval { months, days, micros }))
}

/// Returns the hash of the sharding columns: the upper 16 bits of xxh3 over their key encoding. Integers are
/// encoded as `bigint`, so that equal values belong to the same shard whatever their types are.
pub fn hash16(datums: &[Datum]) -> u16 {
    let mut bytes = Vec::with_capacity(datums.len() * 12);
    for datum in datums {
        match datum {
            Datum::Int2(value) => encode(&mut bytes, &Datum::Int8(i64::from(*value))),
            Datum::Int4(value) => encode(&mut bytes, &Datum::Int8(i64::from(*value))),
            _ => encode(&mut bytes, datum),
        }
    }
    (xxh3_64(&bytes) >> 48) as u16
}

fn decode_all<'t>(
    reader: &mut KeyReader<'_>,
    types: impl Iterator<Item = &'t DataType>,
) -> Result<Vec<Datum>, CodecError> {
    let mut values = Vec::with_capacity(types.size_hint().0);
    for ty in types {
        values.push(decode(reader, ty)?);
    }
    Ok(values)
}

fn decode_compound(reader: &mut KeyReader<'_>, ty: CompoundType) -> Result<Datum, CodecError> {
    // The key of a `citext` does not contain the original spelling.
    let parts = if ty.oid == oid::CITEXT {
        vec![decode(reader, &DataType::Text)?; 2]
    } else {
        decode_all(reader, ty.parts().iter())?
    };
    Ok(Compound::datum(ty.oid, parts))
}

/// Returns what a hash index stores for a value. A long value is replaced by the start of its key and a digest.
/// That is longer than each value that stays, so two results are equal only for equal values.
pub fn shortened_key(value: &Datum) -> std::borrow::Cow<'_, Datum> {
    use sha2::Digest;
    const KEPT_BYTES: usize = 256;
    let mut key = Vec::new();
    encode_key_column(&mut key, value, false);
    if key.len() <= KEPT_BYTES {
        return std::borrow::Cow::Borrowed(value);
    }
    shardforge_base::work::charge_bytes(key.len());
    let digest = sha2::Sha256::digest(&key);
    std::borrow::Cow::Owned(Datum::Bytea([&key[..KEPT_BYTES], &digest[..]].concat().into()))
}
