//! Functions that create JSON from SQL values.

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::work;

use super::hstore::hstore_to_json;
use super::json::json;
use super::registry::{FunctionDef, Outcome, invalid};
use super::string_format::shown;
use crate::codec::style::{DateFormat, TextStyle};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::bounds::check_size;
use crate::types::json::{canonical, quote};
use crate::types::type_table::oid;

functions!(
    #[sql(3153 array_to_json(ANYARRAY) -> JSON, Stable)]
    #[sql(3155 row_to_json(RECORD) -> JSON, Stable)]
    #[sql(3176 to_json(ANYELEMENT) -> JSON, Stable)]
    fn to_json(value: &Datum, context: &EvalContext<'_>) -> Outcome {
        let mut out = String::new();
        write(&mut out, value, context)?;
        work::charge_bytes(out.len());
        json(out)
    }

    #[sql(3787 to_jsonb(ANYELEMENT) -> JSONB, Stable)]
    fn to_jsonb(value: &Datum, context: &EvalContext<'_>) -> Outcome {
        let mut out = String::new();
        write(&mut out, value, context)?;
        work::charge_bytes(out.len());
        json(canonical(&out)?)
    }

    #[sql(3200 json_build_object(ANY) -> JSON, Stable, lax, variadic)]
    #[sql(3201 json_build_object() -> JSON, Stable, lax)]
    fn build_object(values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        json(object(values, context)?)
    }

    #[sql(3273 jsonb_build_object(ANY) -> JSONB, Stable, lax, variadic)]
    #[sql(3274 jsonb_build_object() -> JSONB, Stable, lax)]
    pub(super) fn build_object_b(values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        json(canonical(&object(values, context)?)?)
    }

    #[sql(3198 json_build_array(ANY) -> JSON, Stable, lax, variadic)]
    #[sql(3199 json_build_array() -> JSON, Stable, lax)]
    fn build_array(values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        json(array(values, context)?)
    }

    #[sql(3271 jsonb_build_array(ANY) -> JSONB, Stable, lax, variadic)]
    #[sql(3272 jsonb_build_array() -> JSONB, Stable, lax)]
    fn build_array_b(values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        json(canonical(&array(values, context)?)?)
    }

    /// `json_object` and `jsonb_object`.
    #[sql(3202 json_object(TEXT_ARRAY) -> JSON, Immutable)]
    #[sql(3203 json_object(TEXT_ARRAY, TEXT_ARRAY) -> JSON, Immutable)]
    #[sql(3263 jsonb_object(TEXT_ARRAY) -> JSONB, Immutable)]
    #[sql(3264 jsonb_object(TEXT_ARRAY, TEXT_ARRAY) -> JSONB, Immutable)]
    fn from_arrays(
        keys: &Array,
        values: &Datum,
        function: &FunctionDef,
        context: &EvalContext<'_>,
    ) -> Outcome {
        let keys = &keys.items;
        let pairs: Vec<_> = match values {
            Datum::Array(values) if values.items.len() == keys.len() => {
                keys.iter().zip(&values.items).flat_map(<[_; 2]>::from).cloned().collect()
            }
            Datum::Array(_) => {
                return Err(SqlError::new(
                    sqlstate::ARRAY_SUBSCRIPT_ERROR,
                    "mismatched array dimensions",
                ));
            }
            _ if keys.len().is_multiple_of(2) => keys.clone(),
            _ => {
                return Err(SqlError::new(
                    sqlstate::ARRAY_SUBSCRIPT_ERROR,
                    "array must have even number of elements",
                ));
            }
        };
        (if function.returns == oid::JSONB { build_object_b } else { build_object })(
            &pairs, context,
        )
    }
);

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
                write(out, item, context)?;
                out.extend(std::iter::repeat_n(']', array.boundaries(at + 1)));
            }
            out.push(']');
        }
        Datum::Record(record) => {
            out.push('{');
            for (at, ((name, _), value)) in record.ty.fields.iter().zip(&record.values).enumerate()
            {
                out.push_str(if at == 0 { "" } else { "," });
                quote(out, name);
                out.push(':');
                write(out, value, context)?;
            }
            out.push('}');
        }
        Datum::Compound(value) if value.oid == oid::HSTORE => {
            write(out, &hstore_to_json(value, context)?, context)?;
        }
        Datum::Date(_) => quote(out, &shown(datum, &iso(context))),

        // ISO 8601 has a T between date and time, where SQL has a blank.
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

/// Returns an object whose keys and values alternate in the arguments.
fn object(values: &[Datum], context: &EvalContext<'_>) -> Result<String, SqlError> {
    if !values.len().is_multiple_of(2) {
        return Err(invalid("argument list must have even number of elements")
            .hint("The arguments of this function must consist of alternating keys and values."));
    }
    let mut out = String::from("{");
    for (at, pair) in values.chunks_exact(2).enumerate() {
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

fn array(values: &[Datum], context: &EvalContext<'_>) -> Result<String, SqlError> {
    let mut out = String::from("[");
    for (at, item) in values.iter().enumerate() {
        out.push_str(if at == 0 { "" } else { ", " });
        write(&mut out, item, context)?;
    }
    out.push(']');
    Ok(out)
}
