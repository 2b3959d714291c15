//! Assignments to elements of arrays and of `jsonb` values.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;

use super::registry::Outcome;
use crate::datum::{Array, Datum};
use crate::types::bounds::{Allowance, check_size};
use crate::types::dimensions::too_many_dimensions;
use crate::types::json::{Change, canonical, follow, parts};

functions!(
    /// The arguments are the old value, an empty array of the elements' type, and whether the value is `jsonb`. Each change follows
    /// as the number of its arguments, the new element and its subscripts.
    #[sql(9214 assign(ANYELEMENT, ANYARRAY, BOOL) -> ANYELEMENT, Immutable, lax, internal)]
    fn assign(old: &Datum, empty: &Array, is_json: bool, changes: &[Datum]) -> Outcome {
        let (mut value, mut at, allowance) = (old.clone(), 0, Allowance::begin());
        while let Some([new, subscripts @ ..]) = changes
            .get(at)
            .and_then(Datum::as_i64)
            .and_then(|count| changes.get(at + 1..=at + count as usize))
        {
            if subscripts.contains(&Datum::Null) {
                let message = "array subscript in assignment must not be null";
                return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
            }
            if limit::NESTING_MAX < subscripts.len() {
                return Err(too_many_dimensions());
            }
            allowance.check(0)?;
            value = match &value {
                _ if is_json => Datum::Json(
                    canonical(&with_member(
                        value.as_str(),
                        subscripts,
                        new.as_str().unwrap_or("null"),
                    )?)?
                    .into(),
                ),
                Datum::Array(array) => array.with_element(subscripts, new.clone())?,
                _ => empty.with_element(subscripts, new.clone())?,
            };
            at += 2 + subscripts.len();
        }
        Ok(value)
    }
);

/// Sets a member of a JSON value, and creates the objects and arrays on its path.
fn with_member(old: Option<&str>, path: &[Datum], new: &str) -> Result<String, SqlError> {
    let Some((step, rest)) = path.split_first() else { return Ok(new.to_owned()) };
    let (old, key) = match step.as_i64() {
        Some(at) => (old.unwrap_or("[]"), at.to_string()),
        None => (old.unwrap_or("{}"), step.as_str().unwrap_or_default().to_owned()),
    };
    let Some(count) = parts(old).map(|parts| parts.count() as i64) else {
        let message = "cannot replace existing key";
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    };
    let gap = key
        .parse::<i32>()
        .ok()
        .filter(|_| old.starts_with('['))
        .map_or(0, |at| (i64::from(at) - count).max(0) as usize);
    check_size(5 * gap)?;
    let value = "null,".repeat(gap) + &with_member(follow(old, &[&key]), rest, new)?;
    Change::Set { value: &value, create: true }.apply(old, &[Some(&key)])
}
