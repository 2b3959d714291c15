//! Aggregates that build a text: `string_agg`, and those for JSON, whose values are JSON already.

use super::AggregateKind;
use crate::datum::Datum;
use crate::types::bounds::check_size;
use crate::types::json;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Appends the arguments of one row.
pub(super) fn add(
    kind: AggregateKind,
    text: &mut Option<String>,
    args: &[Datum],
) -> Result<(), SqlError> {
    let value = args.first().unwrap_or(&Datum::Null);
    let other = args.get(1).unwrap_or(&Datum::Null);
    match kind {
        AggregateKind::JsonAgg { lines, .. } => add_element(text, value, lines),
        AggregateKind::JsonObjectAgg { .. } => add_member(text, value, other),
        _ => {
            let part = value.as_str().unwrap_or("");
            let separator = if text.is_some() { other.as_str().unwrap_or("") } else { "" };
            let text = text.get_or_insert_default();
            check_size(text.len() + separator.len() + part.len())?;
            work::charge_bytes(separator.len() + part.len());
            text.push_str(separator);
            text.push_str(part);
            Ok(())
        }
    }
}

/// Appends an element to an array. With `lines`, each later element that is not null begins a line, as in PostgreSQL for
/// arrays and rows.
fn add_element(text: &mut Option<String>, value: &Datum, lines: bool) -> Result<(), SqlError> {
    let is_first = text.is_none();
    let text = text.get_or_insert_with(|| "[".to_owned());
    if !is_first {
        text.push_str(if lines && !value.is_null() { ", \n " } else { ", " });
    }
    push(text, value)
}

/// Appends a member to an object.
fn add_member(text: &mut Option<String>, key: &Datum, value: &Datum) -> Result<(), SqlError> {
    let Some(key) = key.padded() else {
        let message = "field name must not be null";
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    };
    let is_first = text.is_none();
    let text = text.get_or_insert_with(|| "{ ".to_owned());
    if !is_first {
        text.push_str(", ");
    }
    json::quote(text, &key);
    text.push_str(" : ");
    push(text, value)
}

fn push(text: &mut String, value: &Datum) -> Result<(), SqlError> {
    let value = value.as_str().unwrap_or("null");
    check_size(text.len() + value.len())?;
    work::charge_bytes(value.len());
    text.push_str(value);
    Ok(())
}

/// Returns the completed text as JSON.
pub(super) fn finish(text: Option<&str>, end: &str, binary: bool) -> Result<Datum, SqlError> {
    let Some(text) = text else { return Ok(Datum::Null) };
    work::charge_bytes(text.len());
    let text = format!("{text}{end}");
    let text = if binary { json::canonical(&text)? } else { text };
    Ok(Datum::Json(text.into()))
}

/// Joins values of `bytea`, and skips nulls.
pub(super) fn bytes(parts: &[Datum]) -> Result<Datum, SqlError> {
    let mut all = Vec::new();
    for part in parts {
        if let Datum::Bytea(part) = part {
            check_size(all.len() + part.len())?;
            work::charge_bytes(part.len());
            all.extend_from_slice(part);
        }
    }
    Ok(Datum::Bytea(all.into()))
}
