//! Functions and operators for `json` and `jsonb`.
//!
//! They copy parts of the text. Parts of a canonical text are canonical, too.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::string_more::shown;
use super::{Args, Outcome, check_size, text};
use crate::codec::style::{DateFormat, TextStyle};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::json::{
    self, Change, Entries, JsonKind, JsonLiteral, canonical, kind, parts, quote,
};
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::work;

fn invalid(message: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

fn json(text: String) -> Outcome {
    check_size(text.len())?;
    Ok(Datum::Json(text.into()))
}

/// Returns the steps of a path. They may be null.
fn path(array: &Array) -> Vec<Option<&str>> {
    array.items.iter().map(Datum::as_str).collect()
}

fn follow_path<'a>(args: Args<'a>) -> Result<Option<&'a str>, SqlError> {
    let whole = args.str(0)?;
    // The operators pass an array, and the functions a list of arguments.
    let steps: Option<Vec<&str>> =
        args.0[1..].iter().flat_map(Datum::listed).map(Datum::as_str).collect();
    Ok(steps.and_then(|steps| json::follow(whole, &steps)))
}

/// Returns the value for `json -> key` or `json -> index` with its original text.
fn follow_step<'a>(args: Args<'a>) -> Result<Option<&'a str>, SqlError> {
    let whole = args.str(0)?;
    Ok(match (kind(whole), args.datum(1).as_i64()) {
        (JsonKind::Array, Some(index)) => json::follow(whole, &[&index.to_string()]),
        (JsonKind::Object, None) => json::follow(whole, &[args.str(1)?]),
        _ => None, // a scalar, or a key for an array
    })
}

fn as_written(found: Option<&str>) -> Outcome {
    Ok(found.map_or(Datum::Null, |found| Datum::Json(found.into())))
}

fn plain(found: Option<&str>) -> Outcome {
    let Some(found) = found else { return Ok(Datum::Null) };
    if kind(found) == JsonKind::Null {
        return Ok(Datum::Null);
    }
    text(json::scalar_text(found)?.as_deref().unwrap_or(found))
}

pub(super) fn field(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    as_written(follow_step(args)?)
}

pub(super) fn field_text(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    plain(follow_step(args)?)
}

/// Returns an element of a `jsonb`. A scalar is treated as an array with one element.
fn element<'a>(args: Args<'a>) -> Result<Option<&'a str>, SqlError> {
    let whole = args.str(0)?;
    match (kind(whole), args.i64(1)?) {
        (JsonKind::Array | JsonKind::Object, _) => follow_step(args),
        (_, 0 | -1) => Ok(Some(whole)),
        _ => Ok(None), // there is only one element
    }
}

pub(super) fn element_b(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    as_written(element(args)?)
}

pub(super) fn element_text_b(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    plain(element(args)?)
}

pub(super) fn at_path(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    as_written(follow_path(args)?)
}

pub(super) fn at_path_text(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    plain(follow_path(args)?)
}

pub(super) fn type_of(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    text(kind(args.str(0)?).name())
}

pub(super) fn array_length(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let whole = args.str(0)?;
    match kind(whole) {
        JsonKind::Array => {
            let count = parts(whole).map_or(0, Iterator::count);
            Ok(Datum::Int4(i32::try_from(count).unwrap_or(i32::MAX)))
        }
        JsonKind::Object => Err(invalid("cannot get array length of a non-array")),
        _ => Err(invalid("cannot get array length of a scalar")),
    }
}

fn contains_text(whole: &str, part: &str) -> Outcome {
    json::parse(whole, "json")?.contains(&json::parse(part, "json")?).map(Datum::Bool)
}

pub(super) fn contains(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    contains_text(args.str(0)?, args.str(1)?)
}

pub(super) fn contained(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    contains_text(args.str(1)?, args.str(0)?)
}

/// Calls `visit` for the keys of an object, the strings of an array, or a single string, until it returns
/// false.
fn visit_keys(whole: &str, mut visit: impl FnMut(&str) -> bool) -> Result<(), SqlError> {
    let Some(parts) = parts(whole) else {
        if let Some(string) = json::scalar_text(whole)? {
            visit(&string);
        }
        return Ok(());
    };
    for part in parts {
        if key_of(part)?.is_some_and(|string| !visit(&string)) {
            break;
        }
    }
    Ok(())
}

/// Returns the key of a member, or an element if it is a string.
fn key_of<'a>(part: (Option<JsonLiteral<'a>>, &'a str)) -> Result<Option<Cow<'a, str>>, SqlError> {
    match part {
        (Some(key), _) => Ok(key.text()),
        (None, element) => json::scalar_text(element),
    }
}

pub(super) fn exists(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (wanted, mut found) = (args.str(1)?, false);
    visit_keys(args.str(0)?, |key| {
        found = key == wanted;
        !found
    })?;
    Ok(Datum::Bool(found))
}

fn strings(array: &Array) -> BTreeSet<&str> {
    array.items.iter().filter_map(Datum::as_str).collect()
}

pub(super) fn exists_any(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (wanted, mut found) = (strings(args.array(1)?), false);
    visit_keys(args.str(0)?, |key| {
        found = wanted.contains(key);
        !found
    })?;
    Ok(Datum::Bool(found))
}

pub(super) fn exists_all(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let mut missing = strings(args.array(1)?);
    visit_keys(args.str(0)?, |key| {
        missing.remove(key);
        !missing.is_empty()
    })?;
    Ok(Datum::Bool(missing.is_empty()))
}

pub(super) fn concat(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let sides = [args.str(0)?, args.str(1)?];
    let objects = sides.iter().all(|side| kind(side) == JsonKind::Object);
    let mut out = String::with_capacity(sides[0].len() + sides[1].len() + 4);
    let mut entries =
        Entries::begin(&mut out, if objects { JsonKind::Object } else { JsonKind::Array });
    for side in sides {
        if objects || kind(side) == JsonKind::Array {
            for (key, value) in parts(side).into_iter().flatten() {
                entries.begin_entry(&mut out, key);
                out.push_str(value);
            }
        } else {
            // A value that is not an array is added as one element.
            entries.begin_entry(&mut out, None);
            out.push_str(side);
        }
    }
    out.push(if objects { '}' } else { ']' });
    if objects { json(canonical(&out)?) } else { json(out) }
}

/// Returns a copy of an array or object with those parts for which `keep` is true.
fn retain<'a>(
    whole: &'a str,
    mut keep: impl FnMut(usize, (Option<JsonLiteral<'a>>, &'a str)) -> Result<bool, SqlError>,
) -> Outcome {
    let parts = parts(whole).ok_or_else(|| invalid("cannot delete from scalar"))?;
    let mut out = String::with_capacity(whole.len());
    let mut entries = Entries::begin(&mut out, kind(whole));
    for (at, (key, value)) in parts.enumerate() {
        if keep(at, (key, value))? {
            entries.begin_entry(&mut out, key);
            out.push_str(value);
        }
    }
    out.push(if kind(whole) == JsonKind::Object { '}' } else { ']' });
    json(out)
}

pub(super) fn delete(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let keys: BTreeSet<&str> = match args.datum(1) {
        Datum::Array(array) => strings(array),
        _ => [args.str(1)?].into(), // a single key
    };
    retain(args.str(0)?, |_, part| Ok(!key_of(part)?.is_some_and(|key| keys.contains(&*key))))
}

pub(super) fn delete_index(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (whole, index) = (args.str(0)?, args.i64(1)?);
    if kind(whole) == JsonKind::Object {
        return Err(invalid("cannot delete from object using integer index"));
    }
    let len = if index < 0 { parts(whole).map_or(0, Iterator::count) as i64 } else { 0 };
    retain(whole, |at, _| Ok(at as i64 != index + len))
}

pub(super) fn delete_path(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let whole = args.str(0)?;
    if !matches!(kind(whole), JsonKind::Object | JsonKind::Array) {
        return Err(invalid("cannot delete path in scalar"));
    }
    json(Change::Delete.apply(whole, &path(args.array(1)?))?)
}

pub(super) fn set(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (whole, value) = (args.str(0)?, args.str(2)?);
    if !matches!(kind(whole), JsonKind::Object | JsonKind::Array) {
        return Err(invalid("cannot set path in scalar"));
    }
    let create = args.len() < 4 || args.bool(3)?;
    json(canonical(&Change::Set { value, create }.apply(whole, &path(args.array(1)?))?)?)
}

pub(super) fn strip_nulls(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    json(json::without_nulls(args.str(0)?)?)
}

pub(super) fn pretty(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    text(json::pretty(args.str(0)?)?)
}

/// Appends an SQL value as JSON. A JSON value keeps its text.
fn write(out: &mut String, datum: &Datum, context: &EvalContext<'_>) -> Result<(), SqlError> {
    match datum {
        Datum::Null => out.push_str("null"),
        Datum::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Datum::Json(value) => out.push_str(value),
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => out.push_str(&shown(datum, context)),
        Datum::Numeric(value) if value.is_finite() => out.push_str(&shown(datum, context)),
        Datum::Float4(value) if value.is_finite() => out.push_str(&shown(datum, context)),
        Datum::Float8(value) if value.is_finite() => out.push_str(&shown(datum, context)),
        Datum::Array(array) => {
            out.push('[');
            for (at, item) in array.items.iter().enumerate() {
                out.push_str(if at == 0 { "" } else { "," });
                out.extend(std::iter::repeat_n('[', array.boundaries(at)));
                write(out, &item.padded(&array.element), context)?;
                out.extend(std::iter::repeat_n(']', array.boundaries(at + 1)));
            }
            out.push(']');
        }
        Datum::Record(record) => {
            out.push('{');
            for (at, ((name, ty), value)) in record.ty.fields.iter().zip(&record.values).enumerate()
            {
                out.push_str(if at == 0 { "" } else { "," });
                quote(out, name);
                out.push(':');
                write(out, &value.padded(ty), context)?;
            }
            out.push('}');
        }
        // ISO 8601 has a T between date and time, where SQL has a blank.
        Datum::Compound(value) if value.oid == oid::HSTORE => write(
            out,
            &super::extensions::to_json(Args(std::slice::from_ref(datum)), context)?,
            context,
        )?,
        Datum::Date(_) => quote(out, &shown(datum, &iso(context))),
        Datum::Timestamp(_) | Datum::Timestamptz(_) => {
            let text = shown(datum, &iso(context)).replacen(' ', "T", 1);
            let full = match (datum, text.rfind(['+', '-'])) {
                (Datum::Timestamptz(_), Some(at)) if text.len() - at == 3 => text + ":00",
                _ => text, // an offset with minutes, or none
            };
            quote(out, &full);
        }
        _ => quote(out, &shown(datum, context)),
    }
    check_size(out.len())
}

/// Returns the same context with the default `DateStyle`, in which JSON contains dates.
fn iso<'a>(context: &EvalContext<'a>) -> EvalContext<'a> {
    let style = TextStyle { date: DateFormat::Iso, ..context.style };
    EvalContext { style, ..*context }
}

pub(super) fn to_json(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let mut out = String::new();
    write(&mut out, args.datum(0), context)?;
    work::charge_bytes(out.len());
    json(out)
}

pub(super) fn to_jsonb(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let mut out = String::new();
    write(&mut out, args.datum(0), context)?;
    work::charge_bytes(out.len());
    json(canonical(&out)?)
}

/// Returns an object whose keys and values alternate in the arguments.
fn object(args: Args<'_>, context: &EvalContext<'_>) -> Result<String, SqlError> {
    if !args.len().is_multiple_of(2) {
        return Err(invalid("argument list must have even number of elements")
            .hint("The arguments of this function must consist of alternating keys and values."));
    }
    let mut out = String::from("{");
    for (at, pair) in args.0.chunks_exact(2).enumerate() {
        if pair[0].is_null() {
            let message = format!("argument {}: key must not be null", at * 2 + 1);
            return Err(SqlError::new(SqlState::new("22004"), message));
        }
        out.push_str(if at == 0 { "" } else { ", " });
        quote(&mut out, &shown(&pair[0], context));
        out.push_str(" : ");
        write(&mut out, &pair[1], context)?;
    }
    out.push('}');
    Ok(out)
}

pub(super) fn build_object(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    json(object(args, context)?)
}

pub(super) fn build_object_b(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    json(canonical(&object(args, context)?)?)
}

fn array(args: Args<'_>, context: &EvalContext<'_>) -> Result<String, SqlError> {
    let mut out = String::from("[");
    for (at, item) in args.0.iter().enumerate() {
        out.push_str(if at == 0 { "" } else { ", " });
        write(&mut out, item, context)?;
    }
    out.push(']');
    Ok(out)
}

pub(super) fn build_array(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    json(array(args, context)?)
}

pub(super) fn build_array_b(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    json(canonical(&array(args, context)?)?)
}
