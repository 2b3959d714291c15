//! Functions and operators of ranges.

use super::{Args, Outcome};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::compound::range;
use crate::types::compound::range::{RangeEdge, RangeValue};
use shardforge_base::error::{SqlError, sqlstate};

fn both(args: Args<'_>) -> Result<(RangeValue, RangeValue), SqlError> {
    Ok((RangeValue::of(args.compound(0)?), RangeValue::of(args.compound(1)?)))
}

/// Tests two ranges. The result is false if one is empty.
fn test(args: Args<'_>, holds: fn(RangeValue, RangeValue) -> bool) -> Outcome {
    let (a, b) = both(args)?;
    Ok(Datum::Bool(!a.is_empty() && !b.is_empty() && holds(a, b)))
}

fn has_gap(what: &str) -> SqlError {
    SqlError::new(
        sqlstate::DATA_EXCEPTION,
        format!("result of range {what} would not be contiguous"),
    )
}

pub(super) fn new<const OID: u32>(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let flags = if args.len() < 3 { Some("[)") } else { args.datum(2).as_str() };
    let Some(flags @ ("[)" | "[]" | "(]" | "()")) = flags else {
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "invalid range bound flags"));
    };
    range::checked(
        OID,
        (args.datum(0).clone(), flags.starts_with('[')),
        (args.datum(1).clone(), flags.ends_with(']')),
    )
}

pub(super) fn lower(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let range = RangeValue::of(args.compound(0)?);
    Ok(range.low.value())
}

pub(super) fn upper(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let range = RangeValue::of(args.compound(0)?);
    Ok(range.high.value())
}

pub(super) fn isempty(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let range = RangeValue::of(args.compound(0)?);
    Ok(Datum::Bool(range.is_empty()))
}

pub(super) fn lower_inc(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let range = RangeValue::of(args.compound(0)?);
    Ok(Datum::Bool(range.includes().0))
}

pub(super) fn upper_inc(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let range = RangeValue::of(args.compound(0)?);
    Ok(Datum::Bool(range.includes().1))
}

pub(super) fn lower_inf(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let range = RangeValue::of(args.compound(0)?);
    Ok(Datum::Bool(range.low == RangeEdge::Start))
}

pub(super) fn upper_inf(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let range = RangeValue::of(args.compound(0)?);
    Ok(Datum::Bool(range.high == RangeEdge::End))
}

pub(super) fn overlaps(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    test(args, |a, b| a.low < b.high && b.low < a.high)
}

pub(super) fn before(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    test(args, |a, b| a.high <= b.low)
}

pub(super) fn after(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    test(args, |a, b| b.high <= a.low)
}

pub(super) fn overleft(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    test(args, |a, b| a.high <= b.high)
}

pub(super) fn overright(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    test(args, |a, b| b.low <= a.low)
}

pub(super) fn adjacent(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    test(args, |a, b| a.high == b.low || b.high == a.low)
}

/// Whether argument `OUTER` contains the other one, which is a range or a value.
pub(super) fn contains<const OUTER: usize>(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let outer = RangeValue::of(args.compound(OUTER)?);
    let inner = match args.datum(1 - OUTER) {
        Datum::Compound(range) => RangeValue::of(range),
        value => RangeValue {
            low: RangeEdge::Beside(value.clone(), false),
            high: RangeEdge::Beside(value.clone(), true),
        },
    };
    Ok(Datum::Bool(outer.low <= inner.low && inner.high <= outer.high))
}

pub(super) fn merge(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (a, b) = both(args)?;
    Ok(RangeValue { low: a.low.min(b.low), high: a.high.max(b.high) }.datum(args.compound(0)?.oid))
}

pub(super) fn union(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    if test(args, |a, b| a.high < b.low || b.high < a.low)? == Datum::Bool(true) {
        return Err(has_gap("union"));
    }
    merge(args, context)
}

pub(super) fn intersect(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (a, b) = both(args)?;
    Ok(RangeValue { low: a.low.max(b.low), high: a.high.min(b.high) }.datum(args.compound(0)?.oid))
}

pub(super) fn minus(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (a, b) = both(args)?;
    let rest = match (a.low < b.low, b.high < a.high) {
        _ if b.is_empty() => a,
        (true, true) => return Err(has_gap("difference")),
        (true, false) => RangeValue { low: a.low, high: a.high.min(b.low) },
        (false, _) => RangeValue { low: a.low.max(b.high), high: a.high },
    };
    Ok(rest.datum(args.compound(0)?.oid))
}
