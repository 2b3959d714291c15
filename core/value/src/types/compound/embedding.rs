//! The types `vector` and `halfvec` of pgvector. Their part has four or two bytes for each element, in a form that sorts as the
//! numbers do.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

use super::{Compound, CompoundType, sparse};
use crate::codec::text::invalid;
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::float::write_f32;
use crate::types::type_table::oid;

/// The most elements that a value stores.
pub(super) const ELEMENTS_MAX: usize = 16_000;
const SIGN: u32 = 1 << 31;
/// The exponent of half precision. All its bits are set for infinity and NaN.
const HALF_EXPONENT: u32 = 0x7c00;
/// The smallest positive number of half precision.
const HALF_UNIT: f32 = 1.0 / (1 << 24) as f32;

/// Returns the name of a type of vectors, and its most dimensions.
pub(crate) fn described(ty: u32) -> (&'static str, usize) {
    match ty {
        oid::HALFVEC => ("halfvec", ELEMENTS_MAX),
        oid::SPARSEVEC => ("sparsevec", 1_000_000_000),
        _ => ("vector", ELEMENTS_MAX),
    }
}

/// Fails with 22000.
pub(crate) fn wrong<T>(message: &str) -> Result<T, SqlError> {
    Err(SqlError::new(sqlstate::DATA_EXCEPTION, message))
}

/// Fails unless a value of the type can have so many dimensions.
pub(crate) fn check_dimensions(ty: CompoundType, count: usize) -> Result<(), SqlError> {
    let (name, max) = described(ty.oid);
    if max < count {
        let message = format!("{name} cannot have more than {max} dimensions");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    match ty.length {
        _ if count == 0 => wrong(&format!("{name} must have at least 1 dimension")),
        Some(expected) if expected as usize != count => {
            wrong(&format!("expected {expected} dimensions, not {count}"))
        }
        _ => Ok(()),
    }
}

pub(super) fn check_finite(ty: u32, number: f32) -> Result<(), SqlError> {
    if number.is_finite() {
        return Ok(());
    }
    let what = if number.is_nan() { "NaN" } else { "infinite value" };
    wrong(&format!("{what} not allowed in {}", described(ty).0))
}

fn out_of_range(ty: u32, number: &str) -> SqlError {
    let message = format!("\"{number}\" is out of range for type {}", described(ty).0);
    SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
}

/// Returns the IEEE 754 form of an element. Half precision has the upper 16 bits, and is rounded to even.
fn to_bits(ty: u32, number: f32) -> u32 {
    if ty != oid::HALFVEC {
        return number.to_bits();
    }
    let units = number.abs() / HALF_UNIT;
    let bits = number.abs().to_bits();
    let half = match units < 1024.0 {
        true => units.round_ties_even() as u32,
        // The biases of the two exponents differ by 112.
        false => ((bits + 0xfff + (bits >> 13 & 1)) >> 13) - (112 << 10),
    };
    number.to_bits() & SIGN | half.min(HALF_EXPONENT) << 16
}

/// Reverses [`to_bits`] for half precision.
fn of_half(bits: u32) -> f32 {
    let size = match (bits & !SIGN) >> 16 {
        half @ ..1024 => (half as f32 * HALF_UNIT).to_bits(),
        half @ HALF_EXPONENT.. => half << 13 | f32::INFINITY.to_bits(),
        half => (half + (112 << 10)) << 13,
    };
    f32::from_bits(bits & SIGN | size)
}

/// Returns the nearest number that an element of the type can be, or infinity.
pub(crate) fn rounded(ty: u32, number: f32) -> f32 {
    if ty == oid::HALFVEC { of_half(to_bits(ty, number)) } else { number }
}

fn append(ty: u32, all: impl Iterator<Item = u32>, out: &mut Vec<u8>) {
    match ty {
        oid::HALFVEC => out.extend(all.flat_map(|bits| ((bits >> 16) as u16).to_be_bytes())),
        _ => out.extend(all.flat_map(u32::to_be_bytes)),
    }
}

/// Reads what [`append`] has written. `decode` converts each item to its IEEE 754 form.
fn read(ty: u32, bytes: &[u8], decode: impl Fn(u32) -> u32) -> Vec<f32> {
    work::charge_bytes(bytes.len());
    let half = |chunk: &[u8; 2]| of_half(decode(u32::from(u16::from_be_bytes(*chunk)) << 16));
    let single = |chunk: &[u8; 4]| f32::from_bits(decode(u32::from_be_bytes(*chunk)));
    match ty {
        oid::HALFVEC => bytes.as_chunks().0.iter().map(half).collect(),
        _ => bytes.as_chunks().0.iter().map(single).collect(),
    }
}

/// Creates a value. A negative zero becomes zero.
pub(crate) fn datum(ty: CompoundType, all: &[f32]) -> Result<Datum, SqlError> {
    check_dimensions(ty, all.len())?;
    if let Some(element) = all.iter().find(|element| !rounded(ty.oid, **element).is_finite()) {
        check_finite(ty.oid, *element)?;
        let mut text = String::new();
        write_f32(&mut text, *element, 1);
        return Err(out_of_range(ty.oid, &text));
    }
    let mut bytes = Vec::new();
    let bits = all.iter().map(|element| to_bits(ty.oid, *element));
    append(
        ty.oid,
        bits.map(|pattern| if SIGN < pattern { !pattern } else { pattern | SIGN }),
        &mut bytes,
    );
    Ok(Compound::datum(ty.oid, vec![Datum::Bytea(bytes.into())]))
}

pub(crate) fn elements(vector: &Compound) -> Vec<f32> {
    let bytes = vector.parts[0].get().unwrap_or_default();
    read(vector.oid, bytes, |code| if code & SIGN == 0 { !code } else { code ^ SIGN })
}

/// Parses one element of the text of a value.
pub(super) fn parse_element(ty: u32, item: &str, text: &str) -> Result<f32, SqlError> {
    work::charge(1);
    let item = item.trim();
    let number: f32 = item.parse().map_err(|_| invalid(described(ty).0, text))?;
    let is_extreme = rounded(ty, number).is_infinite() || ty == oid::SPARSEVEC && number == 0.0;
    let mut digits = item.bytes().take_while(|byte| !byte.is_ascii_alphabetic());
    if is_extreme && digits.any(|byte| matches!(byte, b'1'..=b'9')) {
        return Err(out_of_range(ty, item));
    }
    check_finite(ty, number).map(|()| number)
}

/// Returns the items of a list with commas, but at most one too many.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').take(if list.trim().is_empty() { 0 } else { ELEMENTS_MAX + 1 })
}

pub(super) fn parse(ty: CompoundType, text: &str) -> Result<Datum, SqlError> {
    let list = text.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let all = items(list.ok_or_else(|| invalid(described(ty.oid).0, text))?);
    datum(ty, &all.map(|item| parse_element(ty.oid, item, text)).collect::<Result<Vec<_>, _>>()?)
}

/// Converts a vector or an array of numbers to one of the three types of vectors.
pub(super) fn cast(
    value: &Datum,
    to: CompoundType,
    context: &EvalContext<'_>,
) -> Result<Datum, SqlError> {
    let number = |item: &Datum| match item {
        Datum::Null => {
            Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"))
        }
        _ => Ok(crate::expr::cast(item, &item.natural_type(), &DataType::Float8, false, context)?
            .get::<f64>()? as f32),
    };
    let all: Vec<f32> = match value {
        Datum::Compound(vector) if vector.oid == oid::SPARSEVEC => {
            check_dimensions(to, sparse::dimensions(vector))?;
            if to.oid == oid::SPARSEVEC {
                return Ok(value.clone());
            }
            sparse::expanded(vector)
        }
        Datum::Compound(vector) => elements(vector),
        _ if 1 < value.shape().len() => return wrong("array must be 1-D"),
        _ => {
            check_dimensions(to, value.listed().len())?;
            work::charge(value.listed().len() as u64);
            value.listed().iter().map(number).collect::<Result<_, _>>()?
        }
    };
    match to.oid {
        oid::SPARSEVEC => sparse::datum(
            to,
            all.len(),
            &Vec::from_iter((0..).zip(all).filter(|entry| entry.1 != 0.0)),
        ),
        _ => datum(to, &all),
    }
}

pub(super) fn write(vector: &Compound, out: &mut String) {
    for (at, number) in elements(vector).into_iter().enumerate() {
        work::charge(1);
        out.push(if at == 0 { '[' } else { ',' });
        write_f32(out, number, 1);
    }
    out.push(']');
}

pub(super) fn send(vector: &Compound, out: &mut Vec<u8>) {
    let all = elements(vector);
    out.extend([all.len() as u16, 0].into_iter().flat_map(u16::to_be_bytes));
    append(vector.oid, all.into_iter().map(|element| to_bits(vector.oid, element)), out);
}

/// Returns `None` if the bytes are malformed.
pub(super) fn receive(ty: CompoundType, bytes: &[u8]) -> Option<Result<Datum, SqlError>> {
    let [high, low, 0, 0, all @ ..] = bytes else { return None };
    let width = if ty.oid == oid::HALFVEC { 2 } else { 4 };
    (width * usize::from(u16::from_be_bytes([*high, *low])) == all.len())
        .then(|| datum(ty, &read(ty.oid, all, |bits| bits)))
}
