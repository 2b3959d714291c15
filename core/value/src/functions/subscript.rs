//! Assignments to parts of arrays, records, geometric, `hstore` and `jsonb` values.

use crate::types::record::Record;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;

use super::registry::Outcome;
use crate::datum::Datum;
use crate::types::bounds::{ArrayBuilder, WorkBudget, check_array, check_size};
use crate::types::compound::{Compound, hstore};
use crate::types::dimensions::too_many_dimensions;
use crate::types::geometry::shape::Figure;
use crate::types::json::{Change, canonical, follow, parts};

functions!(
    #[sql(9570 nest(ANYARRAY) -> ANYARRAY, Immutable, lax, internal)]
    fn nest(empty: &Datum, items: &[Datum]) -> Outcome {
        // `ARRAY[a, b]` for a domain over an array: the items stay elements, and add no dimension. `empty` supplies their type.
        let Datum::Array(empty) = empty else { return Ok(Datum::Null) };
        let mut all = ArrayBuilder::default();
        items.iter().try_for_each(|element| all.push(element.clone()))?;
        Ok(all.into_array(empty.element.clone()))
    }

    /// Each change consists of the length of its path, the new part, and the path.
    #[sql(9214 assign(ANYELEMENT) -> ANYELEMENT, Immutable, lax, internal)]
    fn assign(old: &Datum, changes: &[Datum]) -> Outcome {
        let mut value = old.clone();
        let mut rest = changes;
        let budget = WorkBudget::begin();
        while let [Datum::Int4(count), new, after @ ..] = rest {
            budget.check(0)?;
            let (path, later) = after.split_at(*count as usize);
            (value, rest) = (with_part(&value, path, new)?, later);
        }
        Ok(value)
    }
);

/// Replaces a part of a value. The nesting of its type limits the recursion. The steps of a path are:
///
/// * a record of nulls, and the position of a field;
/// * an empty array, whether the part is a slice, the number of dimensions, and a subscript or two bounds for each;
/// * `true`, and a key of an `hstore`;
/// * an `int2`, and the subscript of a geometric value;
/// * all subscripts of a `jsonb` value.
pub fn with_part(old: &Datum, path: &[Datum], new: &Datum) -> Outcome {
    match path {
        [] => Ok(new.clone()),
        [Datum::Record(nulls), Datum::Int4(at), rest @ ..] => {
            // A null record or array is replaced by the empty value from the path.
            let mut values =
                if let Datum::Record(record) = old { record } else { nulls }.values.clone();
            values[*at as usize] = with_part(&values[*at as usize], rest, new)?;
            Ok(Record::datum(&nulls.ty, values))
        }
        [Datum::Array(empty), Datum::Bool(is_slice), Datum::Int4(count), rest @ ..] => {
            let array = if let Datum::Array(old_array) = old { old_array } else { empty };
            match (*is_slice, new) {
                (true, Datum::Null) => Ok(Datum::Array(array.clone())),
                (true, _) => array.with_slice(rest.as_chunks::<2>().0, new.listed()),
                (false, _) => {
                    let (subscripts, rest) = rest.split_at(*count as usize);
                    let element = array.element_at(subscripts, 1).unwrap_or(&Datum::Null);
                    array.with_element(subscripts, with_part(element, rest, new)?)
                }
            }
        }
        [Datum::Int2(_), at] => with_coordinates(old, at, new),
        [Datum::Bool(true), Datum::Null] => {
            let message = "hstore subscript in assignment must not be null";
            Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message))
        }
        [Datum::Bool(true), key] => {
            // The first pair with a key remains.
            let former = old.get::<&Compound>().into_iter().flat_map(hstore::pairs);
            let all =
                hstore::datum([(key.clone(), new.clone())].into_iter().chain(former).collect());
            check_array(all.size_bytes()).map(|()| all)
        }
        _ if path.iter().any(Datum::is_null) => {
            let message = "jsonb subscript in assignment must not be null";
            Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message))
        }
        _ if limit::NESTING_MAX < path.len() => Err(too_many_dimensions()),
        _ => {
            // The remaining paths are subscripts of `jsonb`.
            let budget = WorkBudget::begin_reading(2 * old.size_bytes());
            let text = with_member(1, old.as_str(), path, new.as_str().unwrap_or("null"), &budget)?;
            Ok(Datum::Json(canonical(&text)?.into()))
        }
    }
}

/// Replaces a number or a point of a geometric value. As in PostgreSQL, nothing changes if the old or the new value is null.
fn with_coordinates(old: &Datum, at: &Datum, new: &Datum) -> Outcome {
    let Some(at) = at.as_i64() else {
        let message = "array subscript in assignment must not be null";
        return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
    };
    let (Datum::Compound(figure), false) = (old, new.is_null()) else { return Ok(old.clone()) };
    usize::try_from(at).ok().and_then(|at| Figure::with_part(figure, at, new)).ok_or_else(|| {
        SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, "array subscript out of range")
    })
}

/// Sets a member of a JSON value, and creates the objects and arrays on its path.
/// `old` is `None` if the value is missing. `level` is the position of the first step in the whole path, for errors.
fn with_member(
    level: usize,
    old: Option<&str>,
    path: &[Datum],
    new: &str,
    budget: &WorkBudget,
) -> Result<String, SqlError> {
    let Some((step, rest)) = path.split_first() else { return Ok(new.to_owned()) };
    // Each level reads the text of the deeper levels again.
    budget.check(0)?;
    let (old, key) = match step.as_i64() {
        Some(at) => (old.unwrap_or("[]"), at.to_string()),
        None => (old.unwrap_or("{}"), step.as_str().unwrap_or_default().to_owned()),
    };
    let Some(count) = parts(old).map(|parts| parts.count() as i64) else {
        let message = "cannot replace existing key";
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
            .detail("The path assumes key is a composite object, but it is a scalar value."));
    };
    if old.starts_with('[') && key.parse::<i64>().is_ok_and(|at| at < -count) {
        let message = format!("path element at position {level} is out of range: {key}");
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    // A subscript beyond the end of an array fills the elements before it with nulls.
    let gap = key
        .parse::<i32>()
        .ok()
        .filter(|_| old.starts_with('['))
        .map_or(0, |at| (i64::from(at) - count).max(0) as usize);
    check_size(5 * gap)?;
    let member = with_member(level + 1, follow(old, &[&key]), rest, new, budget)?;
    let value = "null,".repeat(gap) + &member;
    Change::Set { value: &value, create: true }.apply(old, &[Some(&key)])
}
