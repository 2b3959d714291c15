//! Less common array functions.

use super::array::flat;
use super::{Args, Outcome, text};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, check_array};
use crate::types::dimensions::{element_count, shaped_array};
use shardforge_base::error::{SqlError, SqlState};

fn int(value: usize) -> Datum {
    Datum::Int4(i32::try_from(value).unwrap_or(i32::MAX))
}

pub(super) fn dims(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    match args.array(0)?.items.len() {
        0 => Ok(Datum::Null),
        _ => text(
            args.datum(0)
                .shape()
                .iter()
                .map(|len| format!("[1:{len}]"))
                .collect::<Vec<_>>()
                .concat(),
        ),
    }
}

/// `array_position(array, value, start)`
pub(super) fn position_from(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    if args.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    if args.datum(2).is_null() {
        let message = "initial position must not be null";
        return Err(SqlError::new(SqlState::new("22004"), message));
    }
    let start = usize::try_from(args.i64(2)? - 1).unwrap_or(0);
    let mut items = flat(args.datum(0))?.iter().enumerate().skip(start);
    let found = items.find(|(_, item)| *item == args.datum(1));
    Ok(found.map_or(Datum::Null, |(at, _)| int(at + 1)))
}

pub(super) fn positions(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    if args.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    let items = flat(args.datum(0))?.iter().enumerate();
    let found = items.filter(|(_, item)| *item == args.datum(1)).map(|(at, _)| int(at + 1));
    Ok(Datum::array(DataType::Int4, found.collect()))
}

pub(super) fn replace(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    if args.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    let array = args.array(0)?;
    let mut items = ArrayBuilder::default();
    for item in &array.items {
        items.push(if item == args.datum(1) { args.datum(2) } else { item }.clone())?;
    }
    Ok(array.with_items(array.element.clone(), items.into_items()))
}

/// `array_fill(value, dimensions)`, with one dimension.
pub(super) fn fill(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    if args.datum(1).is_null() {
        let message = "dimension array or low bound array cannot be null";
        return Err(SqlError::new(SqlState::new("22004"), message));
    }
    let value = args.datum(0);
    let shape: Vec<_> = args
        .array(1)?
        .items
        .iter()
        .map(|len| usize::try_from(len.as_i64().unwrap_or(0)).unwrap_or(0))
        .collect();
    let count = if shape.is_empty() { 0 } else { element_count(&shape) };
    check_array(count.saturating_mul(value.size_bytes()))?;
    shaped_array(value.natural_type(), vec![value.clone(); count], &shape)
}

pub(super) fn trim(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (array, count) = (args.array(0)?, args.i64(1)?);
    let len = array.length(1).unwrap_or(0);
    match usize::try_from(count).ok().and_then(|count| len.checked_sub(count)) {
        Some(kept) => Ok(array
            .slice(&[int(1)], &[int(kept)])
            .map_or(Datum::Null, |part| Datum::Array(part.into()))),
        None => {
            let message = format!("number of elements to trim must be between 0 and {len}");
            Err(SqlError::new(SqlState::new("2202E"), message))
        }
    }
}
