//! Functions that belong to no larger group.

use super::registry::{Args, Outcome, text};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::Allowance;
use crate::types::dimensions::too_many_dimensions;
use crate::types::json::{Change, canonical, follow, parts};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;

/// `(start, end) OVERLAPS (start, end)`. A period includes its start, and excludes its end unless both are equal.
pub(super) fn overlaps(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let mut periods = [0, 2]
        .map(|at| (args.datum(at).min(args.datum(at + 1)), args.datum(at).max(args.datum(at + 1))));
    periods.sort();
    let [(start, end), (next, last)] = periods;
    Ok(if start < next && next < end && !end.is_null() {
        Datum::Bool(true)
    } else if end.is_null() || last.is_null() {
        Datum::Null
    } else {
        Datum::Bool(start == next)
    })
}

fn place(args: Args<'_>, len: usize) -> Result<usize, SqlError> {
    let at = args.i64(1)?;
    usize::try_from(at).ok().filter(|at| *at < len).ok_or_else(|| {
        SqlError::new(
            sqlstate::ARRAY_SUBSCRIPT_ERROR,
            format!("index {at} out of valid range, 0..{}", len as i64 - 1),
        )
    })
}

pub(super) fn set_byte(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let mut bytes = args.bytes(0)?.to_vec();
    let at = place(args, bytes.len())?;
    bytes[at] = args.i64(2)? as u8;
    Ok(Datum::Bytea(bytes.into()))
}

pub(super) fn get_bit(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let bytes = args.bytes(0)?;
    let at = place(args, 8 * bytes.len())?;
    Ok(Datum::Int4((bytes[at / 8] >> (at % 8) & 1).into()))
}

pub(super) fn set_bit(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let mut bytes = args.bytes(0)?.to_vec();
    let at = place(args, 8 * bytes.len())?;
    let bit @ (0 | 1) = args.i64(2)? else {
        let message = "new bit must be 0 or 1";
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    };
    bytes[at / 8] = bytes[at / 8] & !(1 << (at % 8)) | (bit as u8) << (at % 8);
    Ok(Datum::Bytea(bytes.into()))
}

pub(super) fn bit_count(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Int8(args.bytes(0)?.iter().map(|byte| i64::from(byte.count_ones())).sum()))
}

pub(super) fn oidvectortypes(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let names = args
        .array(0)?
        .items
        .iter()
        .map(|oid| oid.to_text(&DataType::Regtype, &context.render_options()));
    text(names.collect::<Vec<_>>().join(", "))
}

/// The arguments are the old value, an empty array of the elements' type, and whether the value is `jsonb`. Each change follows
/// as the number of its arguments, the new element and its subscripts.
pub(super) fn assign(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (mut value, mut at, allowance) = (args.datum(0).clone(), 3, Allowance::begin());
    while let Some([new, subscripts @ ..]) =
        args.datum(at).as_i64().and_then(|count| args.0.get(at + 1..=at + count as usize))
    {
        if subscripts.contains(&Datum::Null) {
            let message = "array subscript in assignment must not be null";
            return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
        }
        if limit::NESTING_MAX < subscripts.len() {
            return Err(too_many_dimensions());
        }
        allowance.check(0)?;
        value = match &value {
            _ if args.bool(2)? => Datum::Json(
                canonical(&with_member(
                    value.as_str(),
                    subscripts,
                    new.as_str().unwrap_or("null"),
                )?)?
                .into(),
            ),
            Datum::Array(array) => array.with_element(subscripts, new.clone())?,
            _ => args.array(1)?.with_element(subscripts, new.clone())?,
        };
        at += 2 + subscripts.len();
    }
    Ok(value)
}

/// Sets a member of a JSON value, and creates the objects and arrays on its path.
fn with_member(old: Option<&str>, path: &[Datum], new: &str) -> Result<String, SqlError> {
    let Some((step, rest)) = path.split_first() else { return Ok(new.to_owned()) };
    let (old, key) = match step.as_i64() {
        Some(at) => (old.unwrap_or("[]"), at.to_string()),
        None => (old.unwrap_or("{}"), step.as_str().unwrap_or_default().to_owned()),
    };
    let Some(count) = parts(old).map(|parts| parts.count() as i64) else {
        let message = "cannot replace existing key";
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    };
    let gap = key
        .parse::<i32>()
        .ok()
        .filter(|_| old.starts_with('['))
        .map_or(0, |at| (i64::from(at) - count).max(0) as usize);
    crate::types::bounds::check_size(5 * gap)?;
    let value = "null,".repeat(gap) + &with_member(follow(old, &[&key]), rest, new)?;
    Change::Set { value: &value, create: true }.apply(old, &[Some(&key)])
}
