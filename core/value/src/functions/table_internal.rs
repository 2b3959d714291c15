//! Functions that are not in `pg_proc` of PostgreSQL 15: those that the binder generates, and newer ones.

use super::Implementation::{Catalog as Above, Native as Do, Set};
use super::Volatility::{Immutable as I, Stable as S, Volatile as V};
use super::table::{LAX, STRICT, def};
use super::table_set::columns;
use super::{Args, FunctionDef, Outcome, SetRows};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::compound::Compound;
use crate::types::interval::Interval;
use crate::types::type_table::oid;
use shardforge_base::error::SqlError;

/// Milliseconds from 1970 to 2000.
const EPOCH_MILLIS: i64 = 946_684_800_000;

/// Names that begin with a zero byte cannot be written in SQL. [`super::FunctionId`] describes these functions.
#[rustfmt::skip]
pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def(6429, "uuidv7", &[], 2950, V, STRICT, Do(uuid_v7)),
    def(9200, "\0routine", &[26], 2276, I, LAX, Above),
    def(9201, "\0routine", &[26], 2276, S, LAX, Above),
    def(9202, "\0routine", &[26], 2276, V, LAX, Above),
    def(9203, "\0round", &[2283, 23], 2283, I, STRICT, Do(round_time)),
    def(9204, "\0domain", &[26, 2283], 2283, I, LAX, Above),
    def(9205, "\0sequence", &[26], 2249, V, STRICT, Above),
    def(9206, "generate_subscripts", &[22, 23], 23, I, STRICT, Set(vector_subscripts)),
    def(9207, "generate_subscripts", &[30, 23], 23, I, STRICT, Set(vector_subscripts)),
    def(9208, "array_lower", &[22, 23], 23, I, STRICT, Do(vector_bound::<false>)),
    def(9209, "array_lower", &[30, 23], 23, I, STRICT, Do(vector_bound::<false>)),
    def(9210, "array_upper", &[22, 23], 23, I, STRICT, Do(vector_bound::<true>)),
    def(9211, "array_upper", &[30, 23], 23, I, STRICT, Do(vector_bound::<true>)),
    columns(def(9212, "_pg_expandarray", &[2277], 2249, I, STRICT, Set(numbered)), &[("x", 2283), ("n", 23)]),
    def(9213, "\0collate", &[25, 25], 17, S, STRICT, Do(super::collation::sort_key)),
    def(9214, "\0assign", &[2283, 2277, 16], 2283, I, LAX, Do(super::other::assign)),
    def(9215, "\0padded", &[1042, 23], 25, I, STRICT, Do(super::string::rpad)),
];

/// RFC 9562, with the fraction of the millisecond in the twelve bits after the version.
fn uuid_v7(_: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let (millis, micros) =
        (context.clock_time.div_euclid(1_000) + EPOCH_MILLIS, context.clock_time.rem_euclid(1_000));
    let high = (millis << 16 | 0x7000 | (micros * 4_096 / 1_000)) as u128;
    Ok(Datum::Uuid(high << 64 | u128::from(context.random_bits()? >> 2 | 1 << 63)))
}

pub(super) fn round_time(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(rounded(args.datum(0), 10i64.pow(6 - args.i64(1)?.clamp(0, 6) as u32)))
}

fn rounded(value: &Datum, unit: i64) -> Datum {
    // The sum overflows for infinite values.
    let round = |micros: i64| {
        micros.checked_add(micros.signum() * (unit / 2)).map_or(micros, |sum| sum / unit * unit)
    };
    match value {
        Datum::Time(micros) => Datum::Time(round(*micros)),
        Datum::Timestamp(micros) => Datum::Timestamp(round(*micros)),
        Datum::Timestamptz(micros) => Datum::Timestamptz(round(*micros)),
        Datum::Interval(interval) => {
            Datum::Interval(Interval { micros: round(interval.micros), ..*interval })
        }
        Datum::Compound(time) if time.oid == oid::TIMETZ => Compound::datum(
            time.oid,
            vec![Datum::Int8(round(time.number(0))), time.parts[1].clone()],
        ),
        Datum::Array(array) => Datum::array(
            array.element.clone(),
            array.items.iter().map(|item| rounded(item, unit)).collect(),
        ),
        other => other.clone(),
    }
}

/// The subscripts of `int2vector` and `oidvector` begin at 0.
pub(super) fn vector_subscripts(args: Args<'_>, _: &EvalContext<'_>) -> Result<SetRows, SqlError> {
    let len = if args.i64(1)? == 1 { args.array(0)?.items.len() as i32 } else { 0 };
    Ok(Box::new((0..len).map(|at| Ok(vec![Datum::Int4(at)]))))
}

pub(super) fn vector_bound<const UPPER: bool>(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let bound = if UPPER { args.array(0)?.items.len() as i32 - 1 } else { 0 };
    Ok(if args.i64(1)? == 1 { Datum::Int4(bound) } else { Datum::Null })
}

pub(super) fn numbered(args: Args<'_>, _: &EvalContext<'_>) -> Result<SetRows, SqlError> {
    Ok(Box::new(
        args.array(0)?
            .items
            .clone()
            .into_iter()
            .zip(1..)
            .map(|(item, at)| Ok(vec![item, Datum::Int4(at)])),
    ))
}
