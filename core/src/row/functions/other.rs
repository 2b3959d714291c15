//! Functions that belong to no larger group.

use super::registry::{Args, Outcome, text};
use crate::base::error::{SqlError, sqlstate};
use crate::row::datum::Datum;
use crate::row::eval::EvalContext;
use crate::row::types::DataType;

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

pub(super) fn sleep_for(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    context.call_catalog("pg_sleep", &[Datum::Float8(args.interval(0)?.span() as f64 / 1e6)])
}
