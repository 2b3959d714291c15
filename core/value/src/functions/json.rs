//! Functions and operators for `json` and `jsonb`.
//!
//! They copy parts of the text. Parts of a canonical text are canonical, too.

use std::borrow::Cow;
use std::collections::BTreeSet;

use shardforge_base::error::{SqlError, sqlstate};

use super::registry::{Outcome, int, invalid, text};
use crate::datum::{Array, Datum};
use crate::types::bounds::check_size;
use crate::types::json;
use crate::types::json::{
    Change, Entries, JsonKind, JsonLiteral, canonical, follow, kind, parts, without_nulls,
};

functions!(
    #[sql(3478 jsonb_object_field(JSONB, TEXT) -> JSONB as "->", Immutable)]
    #[sql(3947 json_object_field(JSON, TEXT) -> JSON as "->", Immutable)]
    #[sql(3949 json_array_element(JSON, INT4) -> JSON as "->", Immutable)]
    fn field(whole: &str, step: &Datum) -> Outcome {
        as_written(follow_step(whole, step)?)
    }

    #[sql(3214 jsonb_object_field_text(JSONB, TEXT) -> TEXT as "->>", Immutable)]
    #[sql(3948 json_object_field_text(JSON, TEXT) -> TEXT as "->>", Immutable)]
    #[sql(3950 json_array_element_text(JSON, INT4) -> TEXT as "->>", Immutable)]
    fn field_text(whole: &str, step: &Datum) -> Outcome {
        plain(follow_step(whole, step)?)
    }

    #[sql(3215 jsonb_array_element(JSONB, INT4) -> JSONB as "->", Immutable)]
    fn element_b(whole: &str, step: &Datum) -> Outcome {
        as_written(element(whole, step)?)
    }

    #[sql(3216 jsonb_array_element_text(JSONB, INT4) -> TEXT as "->>", Immutable)]
    fn element_text_b(whole: &str, step: &Datum) -> Outcome {
        plain(element(whole, step)?)
    }

    #[sql(3217 jsonb_extract_path(JSONB, TEXT_ARRAY) -> JSONB as "#>", Immutable, variadic)]
    #[sql(3951 json_extract_path(JSON, TEXT_ARRAY) -> JSON as "#>", Immutable, variadic)]
    fn at_path(whole: &str, steps: &[Datum]) -> Outcome {
        as_written(follow_path(whole, steps)?)
    }

    #[sql(3940 jsonb_extract_path_text(JSONB, TEXT_ARRAY) -> TEXT as "#>>", Immutable, variadic)]
    #[sql(3953 json_extract_path_text(JSON, TEXT_ARRAY) -> TEXT as "#>>", Immutable, variadic)]
    fn at_path_text(whole: &str, steps: &[Datum]) -> Outcome {
        plain(follow_path(whole, steps)?)
    }

    #[sql(3210 jsonb_typeof(JSONB) -> TEXT, Immutable)]
    #[sql(3968 json_typeof(JSON) -> TEXT, Immutable)]
    fn type_of(whole: &str) -> Outcome {
        text(kind(whole).name())
    }

    #[sql(3207 jsonb_array_length(JSONB) -> INT4, Immutable)]
    #[sql(3956 json_array_length(JSON) -> INT4, Immutable)]
    fn array_length(whole: &str) -> Outcome {
        match kind(whole) {
            JsonKind::Array => {
                let count = parts(whole).map_or(0, Iterator::count);
                Ok(int(count))
            }
            JsonKind::Object => Err(invalid("cannot get array length of a non-array")),
            _ => Err(invalid("cannot get array length of a scalar")),
        }
    }

    #[sql(4046 jsonb_contains(JSONB, JSONB) -> BOOL as "@>", Immutable)]
    fn contains(whole: &str, part: &str) -> Outcome {
        json::parse(whole, "json")?.contains(&json::parse(part, "json")?).map(Datum::Bool)
    }

    #[sql(4050 jsonb_contained(JSONB, JSONB) -> BOOL as "<@", Immutable)]
    fn contained(part: &str, whole: &str) -> Outcome {
        contains(whole, part)
    }

    #[sql(4047 jsonb_exists(JSONB, TEXT) -> BOOL as "?", Immutable)]
    fn exists(whole: &str, wanted: &str) -> Outcome {
        let mut found = false;
        visit_keys(whole, |key| {
            found = key == wanted;
            !found
        })?;
        Ok(Datum::Bool(found))
    }

    #[sql(4048 jsonb_exists_any(JSONB, TEXT_ARRAY) -> BOOL as "?|", Immutable)]
    fn exists_any(whole: &str, keys: &Array) -> Outcome {
        let wanted = strings(keys);
        let mut found = false;
        visit_keys(whole, |key| {
            found = wanted.contains(key);
            !found
        })?;
        Ok(Datum::Bool(found))
    }

    #[sql(4049 jsonb_exists_all(JSONB, TEXT_ARRAY) -> BOOL as "?&", Immutable)]
    fn exists_all(whole: &str, keys: &Array) -> Outcome {
        let mut missing = strings(keys);
        visit_keys(whole, |key| {
            missing.remove(key);
            !missing.is_empty()
        })?;
        Ok(Datum::Bool(missing.is_empty()))
    }

    #[sql(3301 jsonb_concat(JSONB, JSONB) -> JSONB as "||", Immutable)]
    fn concat(left: &str, right: &str) -> Outcome {
        let sides = [left, right];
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

    #[sql(3302 jsonb_delete(JSONB, TEXT) -> JSONB as "-", Immutable)]
    #[sql(3343 jsonb_delete(JSONB, TEXT_ARRAY) -> JSONB as "-", Immutable, variadic)]
    fn delete(whole: &str, keys: &[Datum]) -> Outcome {
        let keys: BTreeSet<&str> =
            keys.iter().flat_map(Datum::listed).filter_map(Datum::as_str).collect();
        retain(whole, |_, part| Ok(!key_of(part)?.is_some_and(|key| keys.contains(&*key))))
    }

    #[sql(3303 jsonb_delete(JSONB, INT4) -> JSONB as "-", Immutable)]
    fn delete_index(whole: &str, index: i64) -> Outcome {
        if kind(whole) == JsonKind::Object {
            return Err(invalid("cannot delete from object using integer index"));
        }
        let len = if index < 0 { parts(whole).map_or(0, Iterator::count) as i64 } else { 0 };
        retain(whole, |at, _| Ok(at as i64 != index + len))
    }

    #[sql(3304 jsonb_delete_path(JSONB, TEXT_ARRAY) -> JSONB as "#-", Immutable)]
    fn delete_path(whole: &str, steps: &Array) -> Outcome {
        if !matches!(kind(whole), JsonKind::Object | JsonKind::Array) {
            return Err(invalid("cannot delete path in scalar"));
        }
        json(Change::Delete.apply(whole, &path(steps))?)
    }

    #[sql(3305 jsonb_set(JSONB, TEXT_ARRAY, JSONB, BOOL) -> JSONB, Immutable,
        names(&["jsonb_in", "path", "replacement", "create_if_missing"]), defaults(&["true"]))]
    fn set(whole: &str, steps: &Array, value: &str, create: bool) -> Outcome {
        if !matches!(kind(whole), JsonKind::Object | JsonKind::Array) {
            return Err(invalid("cannot set path in scalar"));
        }
        json(canonical(&Change::Set { value, create }.apply(whole, &path(steps))?)?)
    }

    #[sql(3262 jsonb_strip_nulls(JSONB) -> JSONB, Immutable)]
    fn strip_nulls(whole: &str) -> Outcome {
        json(json::without_nulls(whole)?)
    }

    #[sql(3306 jsonb_pretty(JSONB) -> TEXT, Immutable)]
    fn pretty(whole: &str) -> Outcome {
        text(json::pretty(whole)?)
    }

    /// `json_strip_nulls`, whose result has no blanks.
    #[sql(3261 json_strip_nulls(JSON) -> JSON, Immutable)]
    fn strip_nulls_compact(whole: &str) -> Outcome {
        let mut value = without_nulls(whole)?;
        let mut is_quoted = false;
        let mut is_escaped = false;
        value.retain(|c| {
            is_quoted ^= c == '"' && !is_escaped;
            is_escaped = c == '\\' && !is_escaped;
            is_quoted || c != ' '
        });
        Ok(Datum::Json(value.into()))
    }

    #[sql(3579 jsonb_insert(JSONB, TEXT_ARRAY, JSONB, BOOL) -> JSONB, Immutable,
        names(&["jsonb_in", "path", "replacement", "insert_after"]), defaults(&["false"]))]
    fn insert(whole: &str, steps: &Array, new: &str, after: bool) -> Outcome {
        let path: Vec<_> =
            steps.items.iter().map(|step| step.as_str().unwrap_or_default()).collect();
        json::check_path(whole, path.iter().copied())?;
        let value = match (path.split_last(), follow(whole, &path)) {
            (Some((_, outer)), Some(_))
                if follow(whole, outer).map(kind) == Some(JsonKind::Object) =>
            {
                let message = "cannot replace existing key";
                return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
                    .hint("Try using the function jsonb_set to replace key value."));
            }
            // The text of two elements replaces one element.
            (_, Some(old)) if after => format!("{old}, {new}"),
            (_, Some(old)) => format!("{new}, {old}"),
            (_, None) => new.to_owned(),
        };
        set(whole, steps, &value, true)
    }

    #[sql(5054 jsonb_set_lax(JSONB, TEXT_ARRAY, JSONB, BOOL, TEXT) -> JSONB, Immutable, lax,
        names(&["jsonb_in", "path", "replacement", "create_if_missing", "null_value_treatment"]), defaults(&["true", "use_json_null"]))]
    fn set_lax(
        whole: Option<&str>,
        steps: Option<&Array>,
        value: Option<&str>,
        create: Option<bool>,
        treatment: Option<&str>,
    ) -> Outcome {
        let (Some(whole), Some(steps), Some(create)) = (whole, steps, create) else {
            return Ok(Datum::Null);
        };
        match (value, treatment) {
            (Some(value), Some(_)) => set(whole, steps, value, create),
            (_, Some("use_json_null")) => set(whole, steps, "null", create),
            (_, Some("delete_key")) => delete_path(whole, steps),
            (_, Some("return_target")) => as_written(Some(whole)),
            (_, Some("raise_exception")) => Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "JSON value must not be null")
                .detail("Exception was raised because null_value_treatment is \"raise_exception\".")
                .hint("To avoid, either change the null_value_treatment argument or ensure that an SQL NULL is not passed.")),
            _ => Err(invalid(r#"null_value_treatment must be "delete_key", "return_target", "use_json_null", or "raise_exception""#)),
        }
    }
);

pub(super) fn json(text: String) -> Outcome {
    check_size(text.len())?;
    Ok(Datum::Json(text.into()))
}

/// Returns the steps of a path. They may be null.
fn path(array: &Array) -> Vec<Option<&str>> {
    array.items.iter().map(Datum::as_str).collect()
}

fn follow_path<'a>(whole: &'a str, steps: &[Datum]) -> Result<Option<&'a str>, SqlError> {
    // The operators pass an array, and the functions a list of arguments.
    let steps: Option<Vec<&str>> =
        steps.iter().flat_map(Datum::listed).map(Datum::as_str).collect();
    json::check_path(whole, steps.iter().flatten().copied())?;
    Ok(steps.and_then(|steps| json::follow(whole, &steps)))
}

/// Returns the value for `json -> key` or `json -> index` with its original text.
fn follow_step<'a>(whole: &'a str, step: &Datum) -> Result<Option<&'a str>, SqlError> {
    Ok(match (kind(whole), step.as_i64()) {
        (JsonKind::Array, Some(index)) => json::follow(whole, &[&index.to_string()]),
        (JsonKind::Object, None) => json::follow(whole, &[step.get::<&str>()?]),
        _ => None, // a scalar, or a key for an array
    })
}

fn as_written(found: Option<&str>) -> Outcome {
    Ok(found.map_or(Datum::Null, |found| Datum::Json(found.into())))
}

/// Returns a JSON value as `->>` does: a string without its quotes and escapes, and null for a missing value or a JSON null.
fn plain(found: Option<&str>) -> Outcome {
    let Some(found) = found else { return Ok(Datum::Null) };
    if kind(found) == JsonKind::Null {
        return Ok(Datum::Null);
    }
    text(json::scalar_text(found)?.as_deref().unwrap_or(found))
}

/// Returns an element of a `jsonb`. A scalar is treated as an array with one element.
fn element<'a>(whole: &'a str, step: &Datum) -> Result<Option<&'a str>, SqlError> {
    match (kind(whole), step.get::<i64>()?) {
        (JsonKind::Array | JsonKind::Object, _) => follow_step(whole, step),
        (_, 0 | -1) => Ok(Some(whole)),
        _ => Ok(None), // there is only one element
    }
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

fn strings(array: &Array) -> BTreeSet<&str> {
    array.items.iter().filter_map(Datum::as_str).collect()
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
