//! Conversions from JSON to rows, and less common functions for JSON.

use super::SetRows;
use super::registry::{Args, Outcome};
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::bounds::ArrayBuilder;
use crate::types::dimensions::{DIMENSIONS_MAX, stacked, stacked_type, too_many_dimensions};
use crate::types::record::Record;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use std::collections::BTreeMap;

use crate::expr::{EvalContext, cast};
use crate::types::json::{JsonKind, follow, kind, parts, scalar_text, without_nulls};

/// Converts a JSON value to a type. The fields of a row that the value lacks come from `base`.
fn typed(value: &str, ty: &DataType, base: &Datum, context: &EvalContext<'_>) -> Outcome {
    work::charge(work::ROW);
    match (kind(value), ty) {
        (JsonKind::Null, _) => Ok(Datum::Null),
        (JsonKind::Object, DataType::Row(row)) => {
            let mut values = match base {
                Datum::Record(base) => base.values.clone(),
                _ => vec![Datum::Null; row.fields.len()],
            };
            let members: BTreeMap<_, _> = parts(value)
                .into_iter()
                .flatten()
                .filter_map(|(key, member)| Some((key?.text()?, member)))
                .collect();
            for ((name, ty), field) in row.fields.iter().zip(&mut values) {
                if let Some(member) = members.get(name.as_str()) {
                    *field = typed(member, ty, field, context)?;
                }
            }
            Ok(Record::datum(row, values))
        }
        (JsonKind::Array, DataType::Array(element)) => typed_array(value, element, 1, context),
        (_, DataType::Json | DataType::Jsonb) => {
            cast(&Datum::text(value), &DataType::Unknown, ty, false, context)
        }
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
    if kind(value) != JsonKind::Object {
        let message = format!("cannot convert a JSON {} to a record", kind(value).name());
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    typed(value, ty, base, context)
}

fn typed_array(
    value: &str,
    element: &DataType,
    depth: usize,
    context: &EvalContext<'_>,
) -> Outcome {
    if DIMENSIONS_MAX < depth {
        return Err(too_many_dimensions());
    }
    let (is_nested, mut items) = (
        parts(value).into_iter().flatten().all(|(_, part)| kind(part) == JsonKind::Array),
        ArrayBuilder::default(),
    );
    for (_, part) in parts(value).into_iter().flatten() {
        items.push(if is_nested {
            typed_array(part, element, depth + 1, context)
        } else {
            typed(part, element, &Datum::Null, context)
        }?)?;
    }
    stacked(&if is_nested { stacked_type(element) } else { element.clone() }, items.into_items())
}

/// The binder adds a third argument: an empty array whose elements have the type of the result.
pub(super) fn populate(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    args.datum(1).as_str().map_or_else(
        || Ok(args.datum(0).clone()),
        |value| typed_object(value, &args.array(2)?.element, args.datum(0), context),
    )
}

pub(super) fn populate_rows(
    args: Args<'_>,
    context: &EvalContext<'_>,
) -> Result<SetRows, SqlError> {
    let (value, mut rows) = (args.datum(1).as_str().unwrap_or("[]"), ArrayBuilder::default());
    if kind(value) != JsonKind::Array {
        let message = "cannot call json_populate_recordset on a non-array";
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    for (_, part) in parts(value).into_iter().flatten() {
        rows.push(typed_object(part, &args.array(2)?.element, args.datum(0), context)?)?;
    }
    Ok(Box::new(rows.into_items().into_iter().map(|row| Ok(vec![row]))))
}

/// `json_object` and `jsonb_object`.
pub(super) fn object<const BINARY: bool>(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let keys = &args.array(0)?.items;
    let pairs: Vec<_> = match args.datum(1) {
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
    (if BINARY { super::json::build_object_b } else { super::json::build_object })(
        Args(&pairs),
        context,
    )
}

/// `json_strip_nulls`, whose result has no blanks.
pub(super) fn strip_nulls(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (mut value, mut is_quoted, mut is_escaped) = (without_nulls(args.str(0)?)?, false, false);
    value.retain(|c| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_quoted || c != ' '
    });
    Ok(Datum::Json(value.into()))
}

pub(super) fn insert(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let (whole, new) = (args.str(0)?, args.str(2)?);
    let path: Vec<_> =
        args.array(1)?.items.iter().map(|step| step.as_str().unwrap_or_default()).collect();
    let value = match (path.split_last(), follow(whole, &path)) {
        (Some((_, outer)), Some(_)) if follow(whole, outer).map(kind) == Some(JsonKind::Object) => {
            let message = "cannot replace existing key";
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
                .hint("Try using the function jsonb_set to replace key value."));
        }
        // The text of two elements replaces one element.
        (_, Some(old)) if args.bool(3)? => format!("{old}, {new}"),
        (_, Some(old)) => format!("{new}, {old}"),
        (_, None) => new.to_owned(),
    };
    super::json::set(
        Args(&[args.datum(0).clone(), args.datum(1).clone(), Datum::text(&value)]),
        context,
    )
}
