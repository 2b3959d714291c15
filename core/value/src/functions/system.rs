//! Functions that return properties of the session or the system.

use super::{Args, Outcome, text};
use crate::datum::Datum;
use crate::expr::EvalContext;

pub(super) fn current_user(_: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    text(context.session()?.user.as_str())
}

pub(super) fn session_user(_: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    text(context.session()?.session_user.as_str())
}

pub(super) fn current_database(_: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    text(context.session()?.database.as_str())
}

pub(super) fn backend_pid(_: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Int4(context.session()?.backend_pid))
}

/// `pg_typeof`: the type of the value. The binder usually replaces the call by the type of the argument, so
/// this is only called for volatile arguments.
pub(super) fn typeof_value(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Oid(args.datum(0).natural_type().oid()))
}

/// Returns a random UUID (version 4). Its bits come from the session's random number generator.
pub(super) fn random_uuid(_: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let bits = u128::from(context.random_bits()?) << 64 | u128::from(context.random_bits()?);
    let version = 0x4u128 << 76;
    let variant = 0b10u128 << 62;
    let kept = bits & !(0xfu128 << 76) & !(0b11u128 << 62);
    Ok(Datum::Uuid(kept | version | variant))
}

pub(super) fn num_nulls(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let count = args.0.iter().filter(|datum| datum.is_null()).count();
    Ok(Datum::Int4(i32::try_from(count).unwrap_or(i32::MAX)))
}

pub(super) fn num_nonnulls(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let count = args.0.iter().filter(|datum| !datum.is_null()).count();
    Ok(Datum::Int4(i32::try_from(count).unwrap_or(i32::MAX)))
}
