//! The type `vector` of pgvector. Its part has four bytes for each element, in a form that sorts as the numbers do.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

use super::Compound;
use crate::codec::text::invalid;
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::float::write_f32;
use crate::types::type_table::oid;

pub(crate) const DIMENSIONS_MAX: usize = 16_000;
const SIGN: u32 = 1 << 31;

fn wrong<T>(message: &str) -> Result<T, SqlError> {
    Err(SqlError::new(sqlstate::DATA_EXCEPTION, message))
}

/// Creates a value, which must have a number of dimensions if that is given. A negative zero becomes zero.
pub(crate) fn datum(all: &[f32], dimensions: Option<u32>) -> Result<Datum, SqlError> {
    if DIMENSIONS_MAX < all.len() {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("vector cannot have more than {DIMENSIONS_MAX} dimensions"),
        ));
    } else if all.is_empty() {
        return wrong("vector must have at least 1 dimension");
    } else if let Some(own) = all.iter().find(|own| !own.is_finite()) {
        return wrong(if own.is_nan() {
            "NaN not allowed in vector"
        } else {
            "infinite value not allowed in vector"
        });
    } else if let Some(count) = dimensions.filter(|count| *count as usize != all.len()) {
        return wrong(&format!("expected {count} dimensions, not {}", all.len()));
    }
    let codes =
        all.iter().map(|own| if *own < 0.0 { !own.to_bits() } else { own.to_bits() | SIGN });
    Ok(Compound::datum(
        oid::VECTOR,
        vec![Datum::Bytea(Vec::from_iter(codes.flat_map(u32::to_be_bytes)).into())],
    ))
}

pub(crate) fn elements(vector: &Compound) -> impl ExactSizeIterator<Item = f32> {
    let bytes: &[u8] = vector.parts[0].get().unwrap_or_default();
    work::charge_bytes(bytes.len());
    let codes = bytes.as_chunks().0.iter().map(|code| u32::from_be_bytes(*code));
    codes.map(|code| f32::from_bits(if code & SIGN == 0 { !code } else { code ^ SIGN }))
}

pub(super) fn parse(text: &str, dimensions: Option<u32>) -> Result<Datum, SqlError> {
    let inner = text
        .trim()
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .ok_or_else(|| invalid("vector", text))?;
    let mut all = Vec::new();
    for item in inner
        .split(',')
        .take(if inner.trim().is_empty() { 0 } else { DIMENSIONS_MAX + 1 })
        .map(str::trim)
    {
        work::charge(1);
        let number: f32 = item.parse().map_err(|_| invalid("vector", text))?;
        if number.is_infinite() && item.contains(|c: char| c.is_ascii_digit()) {
            return Err(SqlError::new(
                sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("\"{item}\" is out of range for type vector"),
            ));
        }
        all.push(number);
    }
    datum(&all, dimensions)
}

/// Converts a vector or an array of numbers.
pub(super) fn cast(
    value: &Datum,
    dimensions: Option<u32>,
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
        Datum::Compound(vector) => elements(vector).collect(),
        _ if 1 < value.shape().len() => return wrong("array must be 1-D"),
        _ => {
            value.listed().iter().take(DIMENSIONS_MAX + 1).map(number).collect::<Result<_, _>>()?
        }
    };
    datum(&all, dimensions)
}

pub(super) fn write(vector: &Compound, out: &mut String) {
    for (at, number) in elements(vector).enumerate() {
        work::charge(1);
        out.push(if at == 0 { '[' } else { ',' });
        write_f32(out, number, 1);
    }
    out.push(']');
}

pub(super) fn send(vector: &Compound, out: &mut Vec<u8>) {
    let all = elements(vector);
    out.extend(
        [all.len() as u16, 0]
            .into_iter()
            .flat_map(u16::to_be_bytes)
            .chain(all.flat_map(f32::to_be_bytes)),
    );
}

pub(super) fn receive(bytes: &[u8]) -> Option<Vec<f32>> {
    let ([[high, low, 0, 0], all @ ..], []) = bytes.as_chunks::<4>() else { return None };
    (usize::from(u16::from_be_bytes([*high, *low])) == all.len())
        .then(|| all.iter().map(|own| f32::from_be_bytes(*own)).collect())
}
