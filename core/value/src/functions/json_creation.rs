//! Functions that create JSON from SQL values.

use super::hook::BindHook;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

use super::hstore::hstore_to_json;
use super::json::json;
use super::registry::{FunctionDef, Outcome, invalid};
use super::string_format::shown;
use crate::codec::style::{DateFormat, TextStyle};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::check_size;
use crate::types::json::{canonical, parts, quote};
use crate::types::type_table::oid;

functions!(
    #[sql(3153 array_to_json(ANYARRAY) -> JSON, Stable, bind(BindHook::JsonCasts))]
    #[sql(3155 row_to_json(RECORD) -> JSON, Stable, bind(BindHook::JsonCasts))]
    #[sql(3176 to_json(ANYELEMENT) -> JSON, Stable, bind(BindHook::JsonCasts))]
    #[sql(9662 json_scalar(ANY) -> JSON, Immutable, internal)]
    #[sql(9663 json_scalar(ANY) -> JSON, Stable, internal)]
    pub(super) fn to_json(value: &Datum, context: &EvalContext<'_>) -> Outcome {
        let mut out = String::new();
        write(&mut out, value, context)?;
        work::charge_bytes(out.len());
        json(out)
    }

    #[sql(3787 to_jsonb(ANYELEMENT) -> JSONB, Stable, bind(BindHook::JsonCasts))]
    fn to_jsonb(value: &Datum, context: &EvalContext<'_>) -> Outcome {
        let mut out = String::new();
        write(&mut out, value, context)?;
        work::charge_bytes(out.len());
        json(canonical(&out)?)
    }

    #[sql(3200 json_build_object(ANY) -> JSON, Stable, lax, variadic, bind(BindHook::JsonCasts))]
    #[sql(3201 json_build_object() -> JSON, Stable, lax)]
    fn build_object(values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        json(object("json", values, context)?)
    }

    #[sql(3273 jsonb_build_object(ANY) -> JSONB, Stable, lax, variadic, bind(BindHook::JsonCasts))]
    #[sql(3274 jsonb_build_object() -> JSONB, Stable, lax)]
    pub(super) fn build_object_b(values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        json(canonical(&object("jsonb", values, context)?)?)
    }

    #[sql(3198 json_build_array(ANY) -> JSON, Stable, lax, variadic, bind(BindHook::JsonCasts))]
    #[sql(3199 json_build_array() -> JSON, Stable, lax)]
    fn build_array(values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        json(array(values, context)?)
    }

    #[sql(3271 jsonb_build_array(ANY) -> JSONB, Stable, lax, variadic, bind(BindHook::JsonCasts))]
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
        let fail = |message| Err(SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, message));
        let pairs: Vec<_> = match (&keys.shape()[..], values) {
            ([count], Datum::Null) if count % 2 == 1 => {
                return fail("array must have even number of elements");
            }
            ([] | [_] | [_, 2], Datum::Null) => keys.items.clone(),
            ([_, _], Datum::Null) => return fail("array must have two columns"),
            (key_shape, _) if 1 < key_shape.len() || key_shape.len() != values.shape().len() => {
                return fail("wrong number of array subscripts");
            }
            (key_shape, _) if key_shape != values.shape() => {
                return fail("mismatched array dimensions");
            }
            _ => keys.items.iter().zip(values.listed()).flat_map(<[_; 2]>::from).cloned().collect(),
        };
        if pairs.iter().step_by(2).any(Datum::is_null) {
            return Err(SqlError::new(
                sqlstate::NULL_VALUE_NOT_ALLOWED,
                "null value not allowed for object key",
            ));
        }
        (if function.returns == oid::JSONB { build_object_b } else { build_object })(
            &pairs, context,
        )
    }

    /// With `is_pretty`, each entry of the first level has its own line.
    #[sql(3154 array_to_json(ANYARRAY, BOOL) -> JSON, Stable, bind(BindHook::JsonCasts))]
    #[sql(3156 row_to_json(RECORD, BOOL) -> JSON, Stable, bind(BindHook::JsonCasts))]
    fn to_lines(value: &Datum, is_pretty: bool, context: &EvalContext<'_>) -> Outcome {
        let compact = to_json(value, context)?;
        let text: &str = compact.get()?;
        let Some(entries) = parts(text).filter(|_| is_pretty) else { return Ok(compact.clone()) };
        let lines = entries.map(|(key, value)| {
            key.map_or_else(|| value.to_owned(), |key| format!("\"{}\":{value}", key.inner))
        });
        json([&text[..1], &Vec::from_iter(lines).join(",\n "), &text[text.len() - 1..]].concat())
    }
);

/// Appends an SQL value as JSON. A JSON value keeps its text.
fn write(out: &mut String, datum: &Datum, context: &EvalContext<'_>) -> Result<(), SqlError> {
    match datum {
        Datum::Null => out.push_str("null"),
        Datum::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Datum::Json(value) => out.push_str(value),
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => out.push_str(&shown(datum, context)?),
        Datum::Numeric(value) if value.is_finite() => out.push_str(&shown(datum, context)?),
        Datum::Float4(value) if value.is_finite() => out.push_str(&shown(datum, context)?),
        Datum::Float8(value) if value.is_finite() => out.push_str(&shown(datum, context)?),
        Datum::Array(array) => {
            out.push('[');
            // The elements are stored flat. Brackets open and close at the boundaries of the dimensions.
            for (at, item) in array.items.iter().enumerate() {
                out.push_str(if at == 0 { "" } else { "," });
                out.extend(std::iter::repeat_n('[', array.boundaries(at)));
                write_typed(out, item, &array.element, context)?;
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
                write_typed(out, value, ty, context)?;
            }
            out.push('}');
        }
        Datum::Compound(value) if value.oid == oid::HSTORE => {
            write(out, &hstore_to_json(value, context)?, context)?;
        }
        Datum::Compound(time) if time.oid == oid::TIMETZ && time.number(1) % 3_600 == 0 => {
            // JSON shows the minutes of an offset even if they are zero.
            quote(out, &(shown(datum, context)? + ":00"))
        }
        Datum::Date(_) => quote(out, &shown(datum, &iso(context))?),

        // ISO 8601 has a T between date and time, where SQL has a blank.
        Datum::Timestamp(_) | Datum::Timestamptz(_) => {
            let text = shown(datum, &iso(context))?.replacen(' ', "T", 1);
            let full = match (datum, text.rfind(['+', '-'])) {
                (Datum::Timestamptz(_), Some(at)) if text.len() - at == 3 => text + ":00",
                _ => text, // an offset with minutes, or none
            };
            quote(out, &full);
        }
        _ => quote(out, &shown(datum, context)?),
    }
    check_size(out.len())
}

/// Appends a field or an element. Only its type distinguishes a `regclass` from an `oid`.
fn write_typed(
    out: &mut String,
    datum: &Datum,
    ty: &DataType,
    context: &EvalContext<'_>,
) -> Result<(), SqlError> {
    match datum {
        Datum::Oid(_) => {
            write(out, &Datum::text(&datum.to_text(ty, &context.render_options())?), context)
        }
        _ => write(out, datum, context), // its own type determines its text
    }
}

/// Returns the same context with the default `DateStyle`, in which JSON contains dates.
fn iso<'a>(context: &EvalContext<'a>) -> EvalContext<'a> {
    let style = TextStyle { date: DateFormat::Iso, ..context.style };
    EvalContext { style, ..*context }
}

/// Returns an object whose keys and values alternate in the arguments.
/// `type_name` is `json` or `jsonb`. It only changes the texts of errors.
pub(super) fn object(
    type_name: &str,
    values: &[Datum],
    context: &EvalContext<'_>,
) -> Result<String, SqlError> {
    if !values.len().is_multiple_of(2) {
        return Err(invalid("argument list must have even number of elements")
            .hint(format!("The arguments of {type_name}_build_object() must consist of alternating keys and values.")));
    }
    let mut out = String::from("{");
    for (at, pair) in values.as_chunks::<2>().0.iter().enumerate() {
        out.push_str(if at == 0 { "" } else { ", " });
        // A key must be a scalar that is not null.
        let number = at * 2 + 1;
        let mut key = String::new();
        match &pair[0] {
            Datum::Null if type_name == "json" => {
                return Err(invalid(&format!("argument {number} cannot be null"))
                    .hint("Object keys should be text."));
            }
            Datum::Null => {
                return Err(invalid(&format!("argument {number}: key must not be null")));
            }
            Datum::Array(_) | Datum::Record(_) | Datum::Json(_) => {
                return Err(invalid("key value must be scalar, not array, composite, or json"));
            }
            scalar => write(&mut key, scalar, context)?,
        }
        // Quote a key that was not written as a string, such as a number.
        if key.starts_with('"') {
            out.push_str(&key)
        } else {
            quote(&mut out, &key)
        }
        out.push_str(" : ");
        write(&mut out, &pair[1], context)?;
    }
    out.push('}');
    Ok(out)
}

pub(super) fn array(values: &[Datum], context: &EvalContext<'_>) -> Result<String, SqlError> {
    let mut out = String::from("[");
    for (at, item) in values.iter().enumerate() {
        out.push_str(if at == 0 { "" } else { ", " });
        write(&mut out, item, context)?;
    }
    out.push(']');
    Ok(out)
}
