//! Functions and operators of the extension `hstore`.
//!
//! PostgreSQL numbers the functions of an extension when it installs them. Here their OIDs are fixed.

use std::collections::BTreeSet;

use super::hook::BindHook;
use crate::codec::text::parse_text;
use crate::types::dimensions::shaped_array;
use crate::types::json;
use crate::types::record::Record;
use shardforge_base::error::{SqlError, sqlstate};

use super::array::unnest;
use super::json_creation::build_object_b;
use super::registry::{Outcome, SetOutcome};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, InputSize, check_array, check_size, collect_parts};
use crate::types::compound::Compound;
use crate::types::compound::hstore::{datum, get, pairs};

functions!(
    #[sql(14213 hstore(RECORD) -> HSTORE, Immutable, lax, bind(BindHook::RowFields))]
    fn of_row(row: &Datum, sample: Option<&Array>, context: &EvalContext<'_>) -> Outcome {
        // The binder adds `sample`, an empty array of the row's type. It supplies the names of the fields if the row is null.
        let (ty, values) = match (row, sample.map(|sample| &sample.element)) {
            (Datum::Record(record), _) => (&record.ty, &record.values[..]),
            (_, Some(DataType::Row(ty))) => (ty, &[][..]),
            _ => return Ok(Datum::Null), // has no known fields
        };
        let keys = ty.fields.iter().map(|(name, _)| Datum::text(name)).collect();
        let values = collect_parts(ty.types().enumerate().map(|(at, ty)| match values.get(at) {
            None | Some(Datum::Null) => Ok(Datum::Null),
            Some(value) => Ok(Datum::text(&value.to_text(ty, &context.render_options())?)),
        }))?;
        hstore(&[keys, values].map(|elements| Datum::array(DataType::Text, elements)))
    }

    #[sql(14210 hstore(TEXT, TEXT) -> HSTORE, Immutable, lax)]
    #[sql(14234 tconvert(TEXT, TEXT) -> HSTORE, Immutable, lax)]
    #[sql(14211 hstore(TEXT_ARRAY, TEXT_ARRAY) -> HSTORE, Immutable, lax)]
    #[sql(14212 hstore(TEXT_ARRAY) -> HSTORE, Immutable)]
    fn hstore(given: &[Datum]) -> Outcome {
        let Some(first) = given.first().filter(|first| !first.is_null()) else {
            return Ok(Datum::Null);
        };
        let keys = first.listed();
        let values = given.get(1).unwrap_or(&Datum::Null).listed();
        let wrong = |message: &str| Err(SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, message));
        let pairs: Vec<_> = match given {
            // A single array can have two dimensions. Two arrays can have only one each.
            _ if given.iter().any(|argument| 3 < argument.shape().len() + given.len()) => {
                return wrong("wrong number of array subscripts");
            }
            [_] if first.shape().get(1).is_some_and(|len| *len != 2) => {
                return wrong("array must have two columns");
            }
            [_] if keys.len() % 2 == 1 => return wrong("array must have even number of elements"),
            [_] => keys.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect(),
            // `listed` turns a null array into one null. `cycle` repeats it for each key.
            [_, second] if second.is_null() || keys.len() == values.len() => {
                keys.iter().cloned().zip(values.iter().cloned().cycle()).collect()
            }
            _ => return wrong("arrays must have same bounds"),
        };
        if pairs.iter().any(|(key, _)| key.is_null()) {
            return Err(SqlError::new(
                sqlstate::NULL_VALUE_NOT_ALLOWED,
                "null value not allowed for hstore key",
            ));
        }
        Ok(datum(pairs))
    }

    #[sql(14214 fetchval(HSTORE, TEXT) -> TEXT as "->", Immutable)]
    fn fetchval(map: &Compound, key: &Datum) -> Outcome {
        Ok(get(map, key).cloned().unwrap_or(Datum::Null))
    }

    #[sql(14215 exist(HSTORE, TEXT) -> BOOL as "?", Immutable)]
    #[sql(14235 isexists(HSTORE, TEXT) -> BOOL, Immutable)]
    #[sql(14216 exists_any(HSTORE, TEXT_ARRAY) -> BOOL as "?|", Immutable)]
    fn exists_any(map: &Compound, keys: &Datum) -> Outcome {
        Ok(Datum::Bool(keys.listed().iter().any(|key| get(map, key).is_some())))
    }

    #[sql(14217 exists_all(HSTORE, TEXT_ARRAY) -> BOOL as "?&", Immutable)]
    fn exists_all(map: &Compound, keys: &Datum) -> Outcome {
        Ok(Datum::Bool(keys.listed().iter().all(|key| key.is_null() || get(map, key).is_some())))
    }

    #[sql(14218 defined(HSTORE, TEXT) -> BOOL, Immutable)]
    #[sql(14236 isdefined(HSTORE, TEXT) -> BOOL, Immutable)]
    fn defined(map: &Compound, key: &Datum) -> Outcome {
        Ok(Datum::Bool(!fetchval(map, key)?.is_null()))
    }

    #[sql(14219 hs_contains(HSTORE, HSTORE) -> BOOL as "@>", Immutable)]
    fn contains(outer: &Compound, inner: &Compound) -> Outcome {
        Ok(Datum::Bool(pairs(inner).all(|(key, value)| get(outer, &key) == Some(&value))))
    }

    #[sql(14221 hs_concat(HSTORE, HSTORE) -> HSTORE as "||", Immutable)]
    fn hs_concat(left: &Compound, right: &Compound) -> Outcome {
        // `datum` keeps the first pair with each key, so the values of `right` replace those of `left`.
        let all = datum(pairs(right).chain(pairs(left)).collect());
        check_array(all.size_bytes())?;
        Ok(all)
    }

    #[sql(14230 each(HSTORE) -> RECORD {key: TEXT, value: TEXT}, Immutable)]
    fn each(map: &Compound) -> SetOutcome {
        let rows: Vec<_> = pairs(map).map(|(key, value)| Ok(vec![key, value])).collect();
        Ok(Box::new(rows.into_iter()))
    }

    #[sql(14231 hstore_to_json(HSTORE) -> JSON, Immutable)]
    #[sql(14232 hstore_to_jsonb(HSTORE) -> JSONB, Immutable)]
    pub(super) fn hstore_to_json(map: &Compound, context: &EvalContext<'_>) -> Outcome {
        let all: Vec<_> = pairs(map).flat_map(<[Datum; 2]>::from).collect();
        build_object_b(&all, context)
    }

    /// Converts the values `t` and `f` to booleans, and those that look like numbers to numbers.
    #[sql(14237 hstore_to_json_loose(HSTORE) -> JSON, Immutable)]
    fn to_json_loose(map: &Compound) -> Outcome {
        let mut out = String::from("{");
        for (key, value) in pairs(map) {
            out.push_str(if 1 < out.len() { ", " } else { "" });
            json::quote(&mut out, key.get()?);
            out.push_str(": ");
            match value.as_str() {
                None => out.push_str("null"),
                Some("t") => out.push_str("true"),
                Some("f") => out.push_str("false"),
                Some(number)
                    if number.bytes().all(|byte| b"0123456789+-.eE".contains(&byte))
                        && json::check(number).is_ok() =>
                {
                    out.push_str(number)
                }
                Some(string) => json::quote(&mut out, string),
            }
            check_size(out.len())?;
        }
        Ok(Datum::Json((out + "}").into()))
    }

    #[sql(14238 hstore_to_jsonb_loose(HSTORE) -> JSONB, Immutable)]
    fn to_jsonb_loose(map: &Compound) -> Outcome {
        Ok(Datum::Json(json::canonical(to_json_loose(map)?.get()?)?.into()))
    }

    #[sql(14239 hstore_to_array(HSTORE) -> TEXT_ARRAY as "%%", Immutable)]
    fn to_array(map: &Compound) -> Outcome {
        Ok(Datum::array(DataType::Text, pairs(map).flat_map(<[Datum; 2]>::from).collect()))
    }

    #[sql(14240 hstore_to_matrix(HSTORE) -> TEXT_ARRAY as "%#", Immutable)]
    fn to_matrix(map: &Compound) -> Outcome {
        shaped_array(
            DataType::Text,
            pairs(map).flat_map(<[Datum; 2]>::from).collect(),
            &[map.items(0).len(), 2],
        )
    }

    #[sql(14241 populate_record(ANYELEMENT, HSTORE) -> ANYELEMENT as "#=", Stable, lax, bind(BindHook::PopulateRecord))]
    fn populate_record(
        base: &Datum,
        map: Option<&Compound>,
        sample: Option<&Array>,
        context: &EvalContext<'_>,
    ) -> Outcome {
        // The binder adds `sample`, an empty array of the result's type. It supplies the fields if `base` is null.
        let (ty, mut values) = match (base, sample.map(|sample| &sample.element)) {
            (Datum::Record(record), _) => (&record.ty, record.values.clone()),
            (_, Some(DataType::Row(ty))) => (ty, vec![Datum::Null; ty.fields.len()]),
            _ => {
                return Err(SqlError::new(
                    sqlstate::DATATYPE_MISMATCH,
                    "first argument must be a rowtype",
                ));
            }
        };
        let (Some(map), mut size) = (map, InputSize::default()) else { return Ok(base.clone()) };
        for (at, ((name, field), value)) in ty.fields.iter().zip(&mut values).enumerate() {
            if let Some(given) = get(map, &Datum::text(name)) {
                *value = size.counted(given.as_str().map_or(Ok(Datum::Null), |text| {
                    // This is `None` unless the field has a type like `INTERVAL DAY`, which changes how the text is read.
                    let interval = ty.interval_at(at, text, context.style);
                    interval.unwrap_or_else(|| parse_text(field, text, &context.moment()))
                })?)?;
            }
        }
        Ok(Record::datum(ty, values))
    }

    #[sql(14233 slice_array(HSTORE, TEXT_ARRAY) -> TEXT_ARRAY as "->", Immutable)]
    fn slice_array(map: &Compound, keys: &Array) -> Outcome {
        let mut values = ArrayBuilder::default();
        for key in &keys.items {
            values.push(get(map, key).cloned().unwrap_or(Datum::Null))?;
        }
        Ok(keys.with_items(DataType::Text, values.into_items()))
    }

    #[sql(14220 hs_contained(HSTORE, HSTORE) -> BOOL as "<@", Immutable)]
    fn contained(inner: &Compound, outer: &Compound) -> Outcome {
        contains(outer, inner)
    }

    #[sql(14222 delete(HSTORE, TEXT) -> HSTORE as "-", Immutable)]
    #[sql(14223 delete(HSTORE, TEXT_ARRAY) -> HSTORE as "-", Immutable)]
    #[sql(14224 delete(HSTORE, HSTORE) -> HSTORE as "-", Immutable)]
    fn delete(map: &Compound, named: &Datum) -> Outcome {
        select(map, named, false)
    }

    #[sql(14225 slice(HSTORE, TEXT_ARRAY) -> HSTORE, Immutable)]
    fn slice(map: &Compound, named: &Datum) -> Outcome {
        select(map, named, true)
    }

    #[sql(14226 akeys(HSTORE) -> TEXT_ARRAY, Immutable)]
    fn akeys(map: &Compound) -> Outcome {
        Ok(map.parts[0].clone())
    }

    #[sql(14227 avals(HSTORE) -> TEXT_ARRAY, Immutable)]
    fn avals(map: &Compound) -> Outcome {
        Ok(map.parts[1].clone())
    }

    #[sql(14228 skeys(HSTORE) -> TEXT, Immutable)]
    fn skeys(map: &Compound) -> SetOutcome {
        unnest(&map.parts[0])
    }

    #[sql(14229 svals(HSTORE) -> TEXT, Immutable)]
    fn svals(map: &Compound) -> SetOutcome {
        unnest(&map.parts[1])
    }
);

/// Keeps the pairs that the second argument names, or the others.
fn select(map: &Compound, named: &Datum, keeps_named: bool) -> Outcome {
    let keys: BTreeSet<_> = named.listed().iter().collect();
    let is_named = |(key, value): &(Datum, Datum)| match named {
        Datum::Compound(other) => get(other, key) == Some(value),
        _ => keys.contains(key),
    };
    Ok(datum(pairs(map).filter(|pair| is_named(pair) == keeps_named).collect()))
}
