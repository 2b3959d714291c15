//! The internal functions for SQL/JSON.
//!
//! # Source
//!
//! PostgreSQL 17, manual, "JSON Functions and Operators".

use std::collections::BTreeSet;

use shardforge_base::error::{SqlError, SqlState, sqlstate};

use super::json::json;
use super::json_creation::{array, object};
use super::json_path::Selection;
use super::json_path_run::{PathRun, caught};
use super::json_rows::typed;
use super::registry::{Outcome, SetOutcome, int};
use crate::datum::{Array, Datum, Row};
use crate::expr::{EvalContext, cast};
use crate::types::DataType;
use crate::types::bounds::{WorkBudget, check_array, check_size};
use crate::types::json::path::{JsonPath, parse};
use crate::types::json::{JsonKind, canonical, check, kind, parts, scalar_text};
use crate::types::record::Record;

const NO_SCALAR: &str = "JSON path expression in JSON_VALUE must return single scalar item";
const NO_WRAPPER: &str =
    "JSON path expression in JSON_QUERY must return single item when no wrapper is requested";

functions!(
    #[sql(9660 is_json(TEXT, TEXT, BOOL) -> BOOL, Immutable, internal)]
    fn is_json(text: &str, wanted: &str, is_unique: bool) -> Outcome {
        // `wanted` is the word after IS JSON: `value`, `scalar`, `array` or `object`. `is_unique` stands for WITH UNIQUE KEYS.
        let found = if is_scalar(text) { "scalar" } else { kind(text).name() };
        let keys =
            |()| if is_unique { check_keys(text, true, WorkBudget::begin()) } else { Ok(()) };
        let is_valid = caught(check(text).and_then(keys))?.is_some();
        Ok(Datum::Bool(is_valid && ["value", found].contains(&wanted)))
    }

    #[sql(9661 json(JSON) -> JSON, Immutable, internal)]
    fn unique(value: &Datum) -> Outcome {
        check_keys(value.get()?, true, WorkBudget::begin()).map(|()| value.clone())
    }

    /// JSON_OBJECT and JSON_ARRAY.
    #[sql(9664 json_build(BOOL, BOOL, BOOL, ANY) -> JSON, Immutable, lax, internal)]
    #[sql(9665 json_build(BOOL, BOOL, BOOL, ANY) -> JSON, Stable, lax, internal)]
    fn build(
        is_object: bool,
        skips_nulls: bool,
        is_unique: bool,
        values: &[Datum],
        context: &EvalContext<'_>,
    ) -> Outcome {
        // `skips_nulls` stands for ABSENT ON NULL, and `is_unique` for WITH UNIQUE KEYS. The keys and values of an object alternate.
        if is_object && values.iter().step_by(2).any(Datum::is_null) {
            let message = "null value not allowed for object key";
            return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
        }
        if is_unique {
            check_keys(&object("json", values, context)?, false, WorkBudget::begin())?;
        }
        let entries = values.chunks(1 + usize::from(is_object));
        let kept = entries.filter(|entry| !(skips_nulls && entry.iter().any(Datum::is_null)));
        let kept = Vec::from_iter(kept.flatten().cloned());
        json(if is_object { object("json", &kept, context)? } else { array(&kept, context)? })
    }

    /// Computes an aggregate from a record for each of its rows.
    #[sql(9668 json_collect(BOOL, BOOL, BOOL, ANYARRAY) -> JSON, Stable, internal)]
    fn collect(
        is_object: bool,
        skips_nulls: bool,
        is_unique: bool,
        rows: &Array,
        context: &EvalContext<'_>,
    ) -> Outcome {
        let mut values = Vec::new();
        for row in &rows.items {
            if let Datum::Record(row) = row {
                values.extend_from_slice(&row.values);
            }
        }
        let built = build(is_object, skips_nulls, is_unique, &values, context)?;
        let text: &str = built.get()?;
        // The aggregates have their own layout: blanks inside braces, and line breaks between elements that are arrays or rows.
        if values.is_empty() {
            return Ok(Datum::Null);
        } else if is_object {
            return json(format!("{{ {} }}", &text[1..text.len() - 1]));
        } else if !values.iter().any(|value| matches!(value, Datum::Array(_) | Datum::Record(_))) {
            return Ok(built);
        }
        let mut out = String::from("[");
        for (_, item) in parts(text).into_iter().flatten() {
            let separator = if item == "null" { ", " } else { ", \n " };
            out.extend([if out.len() == 1 { "" } else { separator }, item]);
        }
        json(out + "]")
    }

    /// JSON_EXISTS, JSON_VALUE and JSON_QUERY. The `mode` is `exists`, `value`, or for the quotes of a query `keep` or `omit`.
    /// Returns a record with the element type of `empty`. Its fields are 0 for ON EMPTY or 1 for ON ERROR, and the value.
    #[sql(9666 json_query(JSONB, TEXT, JSONB, BOOL, TEXT, INT4, BOOL, ANYARRAY) -> RECORD, Immutable, internal)]
    #[sql(9667 json_query(JSONB, TEXT, JSONB, BOOL, TEXT, INT4, BOOL, ANYARRAY) -> RECORD, Stable, internal)]
    fn query(
        found: Selection,
        mode: &str,
        wrapper: i64,
        needs_item: bool,
        empty: &Array,
        context: &EvalContext<'_>,
    ) -> Outcome {
        // `needs_item` stands for ERROR ON EMPTY. `found.is_silent` is false for ERROR ON ERROR.
        // `wrapper` is the least number of items that are wrapped in an array, or 0 for no wrapper.
        let DataType::Row(row) = &empty.element else { return Ok(Datum::Null) };
        let result = |behavior, value| Ok(Record::datum(row, vec![behavior, value]));
        let is_decided = found.error.is_none() || !found.is_strict && !found.values.is_empty();
        let value = match found.error {
            _ if mode == "exists" && is_decided => Ok(Datum::Bool(!found.values.is_empty())),
            Some(error) => Err(error),
            None if !found.values.is_empty() => single(found.values, wrapper, mode)
                .and_then(|item| converted(&item, mode, &row.fields[1].1, context)),
            None if needs_item => {
                return fail("22035", "no SQL/JSON item found for specified path");
            }
            None => return result(int(0), Datum::Null),
        };
        match if found.is_silent { caught(value)? } else { Some(value?) } {
            Some(value) => result(Datum::Null, value),
            None => result(int(1), Datum::Null),
        }
    }

    /// The last arguments are each path and the index of the path around it. A row has the variables, and the item and
    /// its number for each path.
    #[sql(9669 json_table(JSONB, JSONB, BOOL, ANY) -> RECORD, Stable, internal)]
    fn table(
        document: &str,
        variables: &Datum,
        raises: bool,
        paths: &[Datum],
        context: &EvalContext<'_>,
    ) -> SetOutcome {
        let budget = WorkBudget::begin();
        let mut levels = Vec::<(_, Vec<_>)>::new();
        for (at, pair) in paths.as_chunks::<2>().0.iter().enumerate() {
            if let Some(outer) = levels.get_mut(pair[1].get::<u32>()? as usize) {
                outer.1.push(at);
            }
            levels.push((parse(pair[0].get()?)?, Vec::new()));
        }
        let mut row = vec![Datum::Null; 1 + paths.len()];
        let mut rows = Vec::new();
        row[0] = variables.clone();
        TableRun { levels, raises, budget, context }.add(0, document, &mut row, &mut rows)?;
        Ok(Box::new(rows.into_iter().map(Ok)))
    }
);

fn fail<T>(state: &str, message: &str) -> Result<T, SqlError> {
    Err(SqlError::new(SqlState::new(state), message))
}

fn is_scalar(text: &str) -> bool {
    !matches!(kind(text), JsonKind::Array | JsonKind::Object)
}

/// Fails with 22030 if an object in a valid text has a key twice.
/// With `descends`, it also checks nested values. Otherwise the message names the key.
fn check_keys(text: &str, descends: bool, budget: WorkBudget) -> Result<(), SqlError> {
    let mut keys = BTreeSet::new();
    for (key, value) in parts(text).into_iter().flatten() {
        budget.spend(1)?;
        if key.is_some_and(|key| !keys.insert(key.text().unwrap_or(key.inner.into()))) {
            let shown = key.filter(|_| !descends).map(|key| format!(": \"{}\"", key.inner));
            let message = format!("duplicate JSON object key value{}", shown.unwrap_or_default());
            return fail("22030", &message);
        }
        if descends {
            check_keys(value, true, budget)?;
        }
    }
    Ok(())
}

/// Returns the only item, or an array if there are at least `wrapper` items.
fn single(mut items: Vec<String>, wrapper: i64, mode: &str) -> Result<String, SqlError> {
    if (1..=items.len() as i64).contains(&wrapper) {
        check_size(items.iter().map(String::len).sum())?;
        return canonical(&format!("[{}]", items.join(", ")));
    }
    let only = items.pop().filter(|_| items.is_empty());
    only.map_or_else(|| fail("22034", if mode == "value" { NO_SCALAR } else { NO_WRAPPER }), Ok)
}

/// Converts a JSON item to `ty`. `mode` is `value` for JSON_VALUE, and `keep` or `omit` for JSON_QUERY with KEEP or OMIT QUOTES.
fn converted(item: &str, mode: &str, ty: &DataType, context: &EvalContext<'_>) -> Outcome {
    let read = |text: &str| cast(&Datum::text(text), &DataType::Unknown, ty, false, context);
    match (mode, kind(item), ty) {
        ("value", ..) if !is_scalar(item) => fail("2203F", NO_SCALAR),
        ("value", JsonKind::Null, _) => Ok(Datum::Null),
        ("value" | "keep", _, DataType::Json | DataType::Jsonb) => Ok(Datum::Json(item.into())),
        ("value", JsonKind::Bool, _) => read(&item[..1]),
        ("keep", JsonKind::Array | JsonKind::Object, _) => {
            typed("", item, ty, &Datum::Null, context)
        }
        ("keep", ..) => read(item),
        _ => read(scalar_text(item)?.as_deref().unwrap_or(item)), // without quotes
    }
}

struct TableRun<'a> {
    /// Each path with the indexes of those within it.
    levels: Vec<(JsonPath, Vec<usize>)>,
    raises: bool,
    budget: WorkBudget,
    context: &'a EvalContext<'a>,
}

impl TableRun<'_> {
    /// Adds the rows of a path. An item has the rows of all its nested paths, or else one row.
    /// `at` is the index of the path, and `root` the JSON text that it reads. `row` holds the current items of the paths around it.
    fn add(
        &self,
        at: usize,
        root: &str,
        row: &mut Row,
        rows: &mut Vec<Row>,
    ) -> Result<(), SqlError> {
        shardforge_base::stack::check()?;
        self.budget.spend(1)?;
        let (path, nested) = &self.levels[at];
        let mut items = Vec::new();
        let outcome = PathRun::new(path, root, row[0].get()?, Some(self.context)).all(&mut items);
        if outcome.is_err() {
            return if self.raises { outcome } else { caught(outcome).map(drop) };
        }
        for (number, item) in items.iter().enumerate() {
            (row[2 * at + 1], row[2 * at + 2]) =
                (Datum::Json(item.as_str().into()), int(number + 1));
            let before = rows.len();
            nested.iter().try_for_each(|inner| self.add(*inner, item, row, rows))?;
            if rows.len() == before {
                check_array(before * size_of_val(&row[..]))?;
                rows.push(row.clone());
            }
        }
        row[2 * at + 1..][..2].fill(Datum::Null);
        Ok(())
    }
}
