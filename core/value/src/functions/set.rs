//! Functions that return several rows.
//!
//! Their rows are computed one by one, so a long series takes no memory.

use super::registry::{SetRows, beyond};
use super::{Args, array, datetime, regexp};
use crate::datum::{Datum, Text};
use crate::expr::EvalContext;
use crate::types::datetime::Zone;
use crate::types::interval::Interval;
use crate::types::json::{JsonKind, OwnedParts, kind, scalar_text};
use crate::types::numeric::Numeric;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::privilege::NAMES;

type Outcome = Result<SetRows, SqlError>;

fn column(values: impl Iterator<Item = Datum> + 'static) -> Outcome {
    Ok(Box::new(values.map(|value| Ok(vec![value]))))
}

fn invalid(message: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

fn zero_step() -> SqlError {
    invalid("step size cannot equal zero")
}

/// Returns the elements of an array. Null has none.
fn elements(array: &Datum) -> Outcome {
    let Datum::Array(array) = array.clone() else { return column(std::iter::empty()) };
    column((0..array.items.len()).map(move |at| array.items[at].clone()))
}

pub(super) fn unnest(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    elements(args.datum(0))
}

/// `generate_series` of integers.
pub(super) fn integers(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (start, stop) = (args.i64(0)?, args.i64(1)?);
    let step = if args.len() < 3 { 1 } else { args.i64(2)? };
    if step == 0 {
        return Err(zero_step());
    }
    let short = matches!(args.datum(0), Datum::Int4(_));
    let mut next = Some(start);
    column(std::iter::from_fn(move || {
        let value = next.filter(|value| if 0 < step { *value <= stop } else { stop <= *value })?;
        next = value.checked_add(step);
        Some(match i32::try_from(value) {
            Ok(value) if short => Datum::Int4(value),
            _ => Datum::Int8(value), // `bigint`
        })
    }))
}

/// `generate_series` of `numeric` values.
pub(super) fn numerics(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (start, stop) = (args.numeric(0)?.clone(), args.numeric(1)?.clone());
    let step = if args.len() < 3 { Numeric::from(1i64) } else { args.numeric(2)?.clone() };
    for (number, name) in [(&start, "start value"), (&stop, "stop value"), (&step, "step size")] {
        if !number.is_finite() {
            let what = if *number == Numeric::nan() { "NaN" } else { "infinity" };
            return Err(invalid(&format!("{name} cannot be {what}")));
        }
    }
    if step.is_zero() {
        return Err(zero_step());
    }
    let down = step.is_negative();
    let mut next = Some(start);
    Ok(Box::new(std::iter::from_fn(move || {
        let value = next.take().filter(|v| if down { stop <= *v } else { *v <= stop })?;
        match value.add(&step) {
            Ok(after) => next = Some(after),
            Err(error) => return Some(Err(error)),
        }
        Some(Ok(vec![Datum::Numeric(value)]))
    })))
}

/// `generate_series` of timestamps.
pub(super) fn moments(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let (start, stop) = (args.datum(0).clone(), args.datum(1).clone());
    let (step, zone): (Interval, Zone) = (args.interval(2)?, context.zone.clone());
    if step.span() == 0 {
        return Err(zero_step());
    }
    let down = step.span() < 0;
    let mut next = Some(start);
    Ok(Box::new(std::iter::from_fn(move || {
        let value = next.take().filter(|v| if down { stop <= *v } else { *v <= stop })?;
        let pair = [value, Datum::Interval(step)];
        match datetime::later(Args(&pair), &EvalContext::new(&zone)) {
            Ok(after) => next = Some(after),
            Err(error) => return Some(Err(error)),
        }
        let [value, _] = pair;
        Some(Ok(vec![value]))
    })))
}

pub(super) fn subscripts(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let reverse = 2 < args.len() && args.bool(2)?;
    let len = i32::try_from(args.array(0)?.length(args.i64(1)?).unwrap_or(0))
        .map_err(|_| beyond("array too long"))?;
    column((1..=len).map(move |at| Datum::Int4(if reverse { len + 1 - at } else { at })))
}

pub(super) fn string_to_table(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    elements(&array::from_string(args, context)?)
}

pub(super) fn regexp_split(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    elements(&regexp::split(args, context)?)
}

pub(super) fn regexp_matches(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    column(regexp::all_groups(args)?.into_iter())
}

/// The channels on which the session listens.
pub(super) fn listening_channels(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    elements(&context.call_catalog("pg_listening_channels", args.0)?)
}

/// `pg_options_to_table`: splits options of the form `name=value`.
pub(super) fn options(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let Datum::Array(options) = args.datum(0).clone() else { return column(std::iter::empty()) };
    let count = options.items.len();
    Ok(Box::new((0..count).map(move |at| {
        let option = options.items[at].as_str().unwrap_or_default();
        Ok(match option.split_once('=') {
            Some((name, value)) => vec![Datum::text(name), Datum::text(value)],
            None => vec![Datum::text(option), Datum::Null],
        })
    })))
}

fn document(args: Args<'_>) -> Result<Text, SqlError> {
    match args.datum(0) {
        Datum::Json(text) => Ok(text.clone()),
        _ => Ok(Text::from(args.str(0)?)), // never for a value of type json
    }
}

/// Returns a JSON value, or its text if `AS_TEXT` is true.
fn json_value<const AS_TEXT: bool>(part: &str) -> Result<Datum, SqlError> {
    if !AS_TEXT {
        return Ok(Datum::Json(part.into()));
    }
    if kind(part) == JsonKind::Null {
        return Ok(Datum::Null);
    }
    Ok(Datum::text(scalar_text(part)?.as_deref().unwrap_or(part)))
}

/// `json_each`, `jsonb_each` and their variants for text.
pub(super) fn json_each<const BINARY: bool, const AS_TEXT: bool>(
    args: Args<'_>,
    _: &EvalContext<'_>,
) -> Outcome {
    let text = document(args)?;
    let name = if AS_TEXT { "jsonb_each_text" } else { "jsonb_each" };
    match kind(&text) {
        JsonKind::Object => {}
        _ if BINARY => return Err(invalid(&format!("cannot call {name} on a non-object"))),
        JsonKind::Array => return Err(invalid("cannot deconstruct an array as an object")),
        _ => return Err(invalid("cannot deconstruct a scalar")),
    }
    Ok(Box::new(OwnedParts::new(text).map(|part| {
        let (key, value) = part?;
        Ok(vec![key.map_or(Datum::Null, |key| Datum::text(&key)), json_value::<AS_TEXT>(&value)?])
    })))
}

/// `json_array_elements`, `jsonb_array_elements` and their variants for text.
pub(super) fn json_elements<const BINARY: bool, const AS_TEXT: bool>(
    args: Args<'_>,
    _: &EvalContext<'_>,
) -> Outcome {
    let text = document(args)?;
    let name = if AS_TEXT { "json_array_elements_text" } else { "json_array_elements" };
    match (kind(&text), BINARY) {
        (JsonKind::Array, _) => {}
        (JsonKind::Object, true) => return Err(invalid("cannot extract elements from an object")),
        (_, true) => return Err(invalid("cannot extract elements from a scalar")),
        (JsonKind::Object, false) => {
            return Err(invalid(&format!("cannot call {name} on a non-array")));
        }
        (_, false) => return Err(invalid(&format!("cannot call {name} on a scalar"))),
    }
    Ok(Box::new(OwnedParts::new(text).map(|part| Ok(vec![json_value::<AS_TEXT>(&part?.1)?]))))
}

/// `json_to_record` and its relatives without a list of columns. With one, the binder calls another function.
pub(super) fn json_record(_: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let message = "function returning record called in context that cannot accept type record";
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
}

/// `json_object_keys` and `jsonb_object_keys`.
pub(super) fn json_keys<const BINARY: bool>(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let text = document(args)?;
    let name = if BINARY { "jsonb_object_keys" } else { "json_object_keys" };
    match kind(&text) {
        JsonKind::Object => {}
        JsonKind::Array => return Err(invalid(&format!("cannot call {name} on an array"))),
        _ => return Err(invalid(&format!("cannot call {name} on a scalar"))),
    }
    Ok(Box::new(OwnedParts::new(text).map(|part| {
        let key = part?.0;
        Ok(vec![key.map_or(Datum::Null, |key| Datum::text(&key))])
    })))
}

pub(super) fn ancestors(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    elements(&context.call_catalog("pg_partition_ancestors", args.0)?)
}

/// `aclexplode`: a row for each privilege of each item `grantee=letters/grantor`.
pub(super) fn privileges(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let role = |name: &str| match name
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
        .unwrap_or(name)
    {
        "" => Ok(Datum::Oid(0)),
        name => context.call_catalog("regrolein", &[Datum::text(&name.replace("\"\"", "\""))]),
    };
    let mut rows = Vec::new();
    for item in args.array(0)?.items.iter().filter_map(Datum::as_str) {
        let (grantee, rest) = item.split_once('=').unwrap_or_default();
        let (letters, grantor) = rest.split_once('/').unwrap_or_default();
        for (at, word) in
            NAMES.iter().filter_map(|(letter, word)| Some((letters.find(*letter)?, word)))
        {
            rows.push(Ok(vec![
                role(grantor)?,
                role(grantee)?,
                Datum::text(word),
                Datum::Bool(letters[at + 1..].starts_with('*')),
            ]));
        }
    }
    Ok(Box::new(rows.into_iter()))
}
