//! Functions that convert JSON to rows and records.

use std::collections::BTreeMap;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

use super::hook::BindHook;
use super::registry::{FunctionDef, Outcome, SetOutcome, invalid};
use crate::datum::{Array, Datum, Text};
use crate::expr::{EvalContext, cast};
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, InputSize};
use crate::types::dimensions::{DIMENSIONS_MAX, stacked, stacked_type, too_many_dimensions};
use crate::types::json::{JsonKind, OwnedParts, kind, parts, scalar_text};
use crate::types::record::Record;
use crate::types::type_table::oid;

functions!(
    /// The binder adds a third argument: an empty array whose elements have the type of the result.
    #[sql(3209 jsonb_populate_record(ANYELEMENT, JSONB) -> ANYELEMENT, Stable, lax, bind(BindHook::PopulateRecord))]
    #[sql(3960 json_populate_record(ANYELEMENT, JSON) -> ANYELEMENT, Stable, lax, bind(BindHook::PopulateRecord))]
    fn populate(
        base: &Datum,
        value: Option<&str>,
        empty: &Array,
        function: &FunctionDef,
        context: &EvalContext<'_>,
    ) -> Outcome {
        check_row_type(&empty.element, function)?;
        value.map_or_else(
            || Ok(base.clone()),
            |value| typed_object(value, &empty.element, base, context),
        )
    }

    #[sql(3475 jsonb_populate_recordset(ANYELEMENT, JSONB) -> ANYELEMENT, Stable, lax, bind(BindHook::PopulateRecord))]
    #[sql(3961 json_populate_recordset(ANYELEMENT, JSON) -> ANYELEMENT, Stable, lax, bind(BindHook::PopulateRecord))]
    fn populate_rows(
        base: &Datum,
        value: Option<&str>,
        empty: &Array,
        function: &FunctionDef,
        context: &EvalContext<'_>,
    ) -> SetOutcome {
        check_row_type(&empty.element, function)?;
        let value = value.unwrap_or("[]");
        let mut rows = ArrayBuilder::default();
        if kind(value) != JsonKind::Array {
            let message = "cannot call json_populate_recordset on a non-array";
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        for (_, part) in parts(value).into_iter().flatten() {
            rows.push(typed_object(part, &empty.element, base, context)?)?;
        }
        Ok(Box::new(rows.into_items().into_iter().map(|row| Ok(vec![row]))))
    }

    /// `json_each`, `jsonb_each` and their variants for text.
    #[sql(3208 jsonb_each(JSONB) -> RECORD {key: TEXT, value: JSONB}, Immutable)]
    #[sql(3932 jsonb_each_text(JSONB) -> RECORD {key: TEXT, value: TEXT}, Immutable)]
    #[sql(3958 json_each(JSON) -> RECORD {key: TEXT, value: JSON}, Immutable)]
    #[sql(3959 json_each_text(JSON) -> RECORD {key: TEXT, value: TEXT}, Immutable)]
    fn json_each(text: Text, function: &FunctionDef) -> SetOutcome {
        let name = function.name;
        let as_text = function.columns[1].1 == oid::TEXT;
        match kind(&text) {
            JsonKind::Object => {}
            _ if function.args == [oid::JSONB] => {
                return Err(invalid(&format!("cannot call {name} on a non-object")));
            }
            JsonKind::Array => return Err(invalid("cannot deconstruct an array as an object")),
            _ => return Err(invalid("cannot deconstruct a scalar")),
        }
        Ok(Box::new(OwnedParts::new(text).map(move |part| {
            let (key, value) = part?;
            Ok(vec![key.map_or(Datum::Null, |key| Datum::text(&key)), json_value(&value, as_text)?])
        })))
    }

    /// `json_array_elements`, `jsonb_array_elements` and their variants for text.
    #[sql(3219 jsonb_array_elements(JSONB) -> JSONB {value: JSONB}, Immutable)]
    #[sql(3465 jsonb_array_elements_text(JSONB) -> TEXT {value: TEXT}, Immutable)]
    #[sql(3955 json_array_elements(JSON) -> JSON {value: JSON}, Immutable)]
    #[sql(3969 json_array_elements_text(JSON) -> TEXT {value: TEXT}, Immutable)]
    fn json_elements(text: Text, function: &FunctionDef) -> SetOutcome {
        let name = function.name;
        let as_text = function.returns == oid::TEXT;
        match (kind(&text), function.args == [oid::JSONB]) {
            (JsonKind::Array, _) => {}
            (JsonKind::Object, true) => {
                return Err(invalid("cannot extract elements from an object"));
            }
            (_, true) => return Err(invalid("cannot extract elements from a scalar")),
            (JsonKind::Object, false) => {
                return Err(invalid(&format!("cannot call {name} on a non-array")));
            }
            (_, false) => return Err(invalid(&format!("cannot call {name} on a scalar"))),
        }
        Ok(Box::new(
            OwnedParts::new(text).map(move |part| Ok(vec![json_value(&part?.1, as_text)?])),
        ))
    }

    /// `json_to_record` and its relatives without a list of columns. With one, the binder calls another function.
    #[sql(3204 json_to_record(JSON) -> RECORD, Stable, bind(BindHook::ToRecord))]
    #[sql(3205 json_to_recordset(JSON) -> RECORD, Stable, bind(BindHook::ToRecords))]
    #[sql(3490 jsonb_to_record(JSONB) -> RECORD, Stable, bind(BindHook::ToRecord))]
    #[sql(3491 jsonb_to_recordset(JSONB) -> RECORD, Stable, bind(BindHook::ToRecords))]
    fn json_record() -> SetOutcome {
        let message = "function returning record called in context that cannot accept type record";
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
    }

    /// `json_object_keys` and `jsonb_object_keys`.
    #[sql(3931 jsonb_object_keys(JSONB) -> TEXT, Immutable)]
    #[sql(3957 json_object_keys(JSON) -> TEXT, Immutable)]
    fn json_keys(text: Text, function: &FunctionDef) -> SetOutcome {
        let name = function.name;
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
);

/// Converts a JSON value to a type. The fields of a row that the value lacks come from `base`.
/// `key` is the name of the value in its object. Only errors use it.
pub(super) fn typed(
    key: &str,
    value: &str,
    ty: &DataType,
    base: &Datum,
    context: &EvalContext<'_>,
) -> Outcome {
    work::charge(work::ROW);
    match (kind(value), ty) {
        (JsonKind::Null, _) => Ok(Datum::Null),
        (JsonKind::Object, DataType::Row(row)) => {
            // Fill the fields from the members of the same name.
            let mut values = match base {
                Datum::Record(base) => base.values.clone(),
                _ => vec![Datum::Null; row.fields.len()],
            };
            let members: BTreeMap<_, _> = parts(value)
                .into_iter()
                .flatten()
                .filter_map(|(key, member)| Some((key?.text()?, member)))
                .collect();
            let mut size = InputSize::default();
            for (at, ((name, ty), field)) in row.fields.iter().zip(&mut values).enumerate() {
                let Some(member) = members.get(name.as_str()) else { continue };
                let interval = match (ty, kind(member)) {
                    (DataType::Interval, JsonKind::String | JsonKind::Number) => {
                        let text = scalar_text(member)?;
                        row.interval_at(at, text.as_deref().unwrap_or(member), context.style)
                    }
                    _ => None, // has no fields, or is no such text
                };
                let given = interval.unwrap_or_else(|| typed(name, member, ty, field, context))?;
                *field = size.counted(given)?;
            }
            Ok(Record::datum(row, values))
        }
        (json_kind, DataType::Row(_)) if json_kind != JsonKind::String => {
            typed_object(value, ty, base, context)
        }
        (json_kind, DataType::Array(element)) if json_kind != JsonKind::String => {
            // The first element determines the number of dimensions.
            let depth = value
                .bytes()
                .filter(|byte| !byte.is_ascii_whitespace())
                .take_while(|byte| *byte == b'[')
                .count();
            typed_array(key, "", value, element, depth, context)
        }
        (_, DataType::Json | DataType::Jsonb) => {
            cast(&Datum::text(value), &DataType::Unknown, ty, false, context)
        }
        // Other values are converted from their text.
        _ => cast(
            &Datum::text(scalar_text(value)?.as_deref().unwrap_or(value)),
            &DataType::Unknown,
            ty,
            false,
            context,
        ),
    }
}

/// As [`typed`], for the object of a whole row.
fn typed_object(value: &str, ty: &DataType, base: &Datum, context: &EvalContext<'_>) -> Outcome {
    match kind(value) {
        JsonKind::Object => typed("", value, ty, base, context),
        JsonKind::Array => Err(invalid("cannot call populate_composite on an array")),
        _ => Err(invalid("cannot call populate_composite on a scalar")),
    }
}

/// Converts a value to an array with `depth` dimensions. The key and the subscripts of the value are for errors.
fn typed_array(
    key: &str,
    place: &str,
    value: &str,
    element: &DataType,
    depth: usize,
    context: &EvalContext<'_>,
) -> Outcome {
    let malformed = |message| SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message);
    if DIMENSIONS_MAX < depth {
        return Err(too_many_dimensions());
    }
    if kind(value) != JsonKind::Array {
        let what = if place.is_empty() { "value" } else { "array element " };
        return Err(malformed("expected JSON array")
            .hint(format!("See the {what}{place} of key \"{key}\".")));
    }
    let mut items = ArrayBuilder::default();
    for (at, (_, part)) in parts(value).into_iter().flatten().enumerate() {
        items.push(match depth {
            ..2 => typed(key, part, element, &Datum::Null, context)?,
            _ => typed_array(key, &format!("{place}[{at}]"), part, element, depth - 1, context)?,
        })?;
    }
    stacked(&if 1 < depth { stacked_type(element) } else { element.clone() }, items.into_items())
        .map_err(|_| {
            malformed("malformed JSON array")
                .detail("Multidimensional arrays must have sub-arrays with matching dimensions.")
        })
}

/// Fails if the fields of the result are unknown.
fn check_row_type(ty: &DataType, function: &FunctionDef) -> Result<(), SqlError> {
    if *ty != DataType::Record {
        return Ok(());
    }
    let message = format!("could not determine row type for result of {}", function.name);
    let hint = "Provide a non-null record argument, or call the function in the FROM clause using a column definition list.";
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).hint(hint))
}

/// Returns a JSON value, or its text.
fn json_value(part: &str, as_text: bool) -> Result<Datum, SqlError> {
    if !as_text {
        return Ok(Datum::Json(part.into()));
    }
    if kind(part) == JsonKind::Null {
        return Ok(Datum::Null);
    }
    Ok(Datum::text(scalar_text(part)?.as_deref().unwrap_or(part)))
}
