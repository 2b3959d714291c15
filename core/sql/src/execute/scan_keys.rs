//! Converts the values of a scan's conditions to keys and spans of an index.

use super::run::PlanState;
use shardforge_base::error::SqlError;
use shardforge_base::key::{Key, Span};
use shardforge_planner::catalog::descriptor::IndexDescriptor;
use shardforge_planner::plan::RangeBound;
use shardforge_value::codec::encode_key_column;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// The first byte of a key column with a value, and of one with NULL, in ascending order.
const TAGS: (u8, u8) = (0x01, 0x02);

/// Converts a value to a key of a column's type. Only integers need a conversion, because their widths may differ.
/// Returns `None` for NULL and for values that the column cannot contain.
pub(super) fn key_value(value: &Datum, ty: &DataType) -> Option<Datum> {
    match ty {
        _ if value.is_null() => None,
        DataType::Int2 => i16::try_from(value.as_i64()?).ok().map(Datum::Int2),
        DataType::Int4 => i32::try_from(value.as_i64()?).ok().map(Datum::Int4),
        DataType::Int8 => value.as_i64().map(Datum::Int8),
        _ => Some(value.clone()),
    }
}

/// Evaluates keys. Drops those with a NULL, because NULL equals nothing.
pub(super) async fn without_null(
    keys: &[Vec<Expr>],
    run: &PlanState,
) -> Result<Vec<Vec<Datum>>, SqlError> {
    let mut wanted = Vec::with_capacity(keys.len());
    for key in keys {
        let values = run.values(key, &[]).await?;
        if values.iter().all(|value| !value.is_null()) {
            wanted.push(values);
        }
    }
    Ok(wanted)
}

/// The end of a range, and whether the range includes it.
type KeyBound = Option<(Datum, bool)>;

pub(super) async fn bound(
    bound: Option<&RangeBound>,
    run: &PlanState,
) -> Result<KeyBound, SqlError> {
    match bound {
        None => Ok(None),
        Some(bound) => Ok(Some((run.value(&bound.value).await?, bound.inclusive))),
    }
}

/// Returns the span of keys that begin with `start` and whose next column is between the bounds. NULLs are excluded
/// if there is a bound or if `not_null` is set.
pub(super) fn range(
    index: &IndexDescriptor,
    at: usize,
    start: Vec<u8>,
    (low, high): (KeyBound, KeyBound),
    not_null: bool,
) -> Span {
    let Some(column) = index.columns.get(at) else {
        return Span::prefix(start.into());
    };
    if low.is_none() && high.is_none() && !not_null {
        return Span::prefix(start.into());
    }
    let descending = column.descending;
    let encoded = |value: &Datum| {
        let mut key = start.clone();
        encode_key_column(&mut key, value, descending);
        Key::from(key)
    };
    let tagged = |tag: u8| {
        let mut key = start.clone();
        key.push(tag);
        Key::from(key)
    };
    // If the column is descending, the span begins with the highest value.
    let (first, last) = if descending { (high, low) } else { (low, high) };
    let begin = match first {
        Some((value, true)) => encoded(&value),
        Some((value, false)) => after(encoded(&value)),
        None if descending => tagged(!TAGS.0),
        None => tagged(TAGS.0),
    };
    let end = match last {
        Some((value, true)) => after(encoded(&value)),
        Some((value, false)) => encoded(&value),
        None if descending => after(tagged(!TAGS.0)),
        None => tagged(TAGS.1),
    };
    Span { start: begin, end }
}

/// Returns the first key after all keys that begin with this one.
fn after(key: Key) -> Key {
    Span::prefix(key).end
}
