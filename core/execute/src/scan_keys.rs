//! Converts the values of a scan's conditions to keys and spans of an index.

use crate::run::PlanState;
use shardforge_base::error::SqlError;
use shardforge_base::key::{Key, Span};
use shardforge_planner::catalog::descriptor::IndexColumn;
use shardforge_planner::plan::RangeBound;
use shardforge_value::codec::encode_key_column;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use smallvec::SmallVec;

/// The first byte of a key column with a value, and of one with NULL, in ascending order.
const TAGS: (u8, u8) = (0x01, 0x02);

/// Converts a value to a key of a column's type. Only integers need a conversion, because their widths may differ.
/// Returns `None` for NULL and for values that the column cannot contain.
pub(crate) fn key_value(value: &Datum, ty: &DataType) -> Option<Datum> {
    match ty {
        _ if value.is_null() => None,
        DataType::Int2 => i16::try_from(value.as_i64()?).ok().map(Datum::Int2),
        DataType::Int4 => i32::try_from(value.as_i64()?).ok().map(Datum::Int4),
        DataType::Int8 => value.as_i64().map(Datum::Int8),
        _ => Some(value.clone()),
    }
}

/// The end of a range in one or more columns, and whether the range includes it.
pub(crate) type KeyBound = Option<(SmallVec<Datum, 1>, bool)>;

/// Evaluates one end of a range. `None` is an open end. `tail` has values of the following key columns, which count up to the first NULL.
pub(crate) async fn bound(
    bound: Option<&RangeBound>,
    run: &PlanState,
) -> Result<KeyBound, SqlError> {
    let Some(bound) = bound else { return Ok(None) };
    let mut values = SmallVec::from([run.value(&bound.value).await?]);
    if !bound.tail.is_empty() {
        values.extend(
            run.values(&bound.tail, &[]).await?.into_iter().take_while(|value| !value.is_null()),
        );
    }
    Ok(Some((values, bound.inclusive)))
}

/// Returns the span of keys that begin with `start` and whose next column is between the bounds. NULLs are excluded
/// if there is a bound or if `not_null` is set.
pub(crate) fn range(
    next: Option<IndexColumn>,
    start: Vec<u8>,
    [low, high]: &[KeyBound; 2],
    not_null: bool,
) -> Span {
    let Some(column) = next else {
        return Span::prefix(start.into());
    };
    if low.is_none() && high.is_none() && !not_null {
        return Span::prefix(start.into());
    }
    let descending = column.descending;
    let encoded = |values: &[Datum]| {
        let mut key = start.clone();
        values.iter().for_each(|value| encode_key_column(&mut key, value, descending));
        Key::from(key)
    };
    let tagged = |tag: u8| {
        let mut key = start.clone();
        key.push(tag);
        Key::from(key)
    };
    // If the column is descending, the span begins with the highest value.
    let (first, last) = if descending { (high, low) } else { (low, high) };

    // The flag of a bound is set if it is inclusive. An open end uses the tags of keys to exclude NULL.
    let begin = match first {
        Some((value, true)) => encoded(value),
        Some((value, false)) => after(encoded(value)),
        None if descending => tagged(!TAGS.0),
        None => tagged(TAGS.0),
    };
    let end = match last {
        Some((value, true)) => after(encoded(value)),
        Some((value, false)) => encoded(value),
        None if descending => after(tagged(!TAGS.0)),
        None => tagged(TAGS.1),
    };
    Span { start: begin, end }
}

/// Returns the first key after all keys that begin with this one.
fn after(key: Key) -> Key {
    Span::prefix(key).end
}
