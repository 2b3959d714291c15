//! Array functions.

use super::string_more::shown;
use super::{Args, Outcome, check_size, text};
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, check_array};
use crate::types::dimensions::shaped_array;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Number of comparisons between two elements for one unit of work.
const COMPARISONS_PER_UNIT: usize = 8;

fn int(value: usize) -> Datum {
    Datum::Int4(i32::try_from(value).unwrap_or(i32::MAX))
}

/// `array_length` and `array_upper`. Null for empty arrays and for dimensions other than 1.
pub(super) fn length(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(args.array(0)?.length(args.i64(1)?).map_or(Datum::Null, int))
}

pub(super) fn lower_bound(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(args.array(0)?.length(args.i64(1)?).map_or(Datum::Null, |_| int(1)))
}

pub(super) fn dimensions(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let empty = args.array(0)?.items.is_empty();
    Ok(if empty { Datum::Null } else { int(args.datum(0).shape().len()) })
}

pub(super) fn cardinality(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(int(args.array(0)?.items.len()))
}

fn items(datum: &Datum) -> &[Datum] {
    match datum {
        Datum::Array(array) => &array.items,
        _ => &[], // null counts as an empty array
    }
}

fn element(datum: &Datum) -> Option<DataType> {
    match datum {
        Datum::Array(array) => Some(array.element.clone()),
        _ => None, // null has no element type
    }
}

/// Returns an array with the elements of all parts, or an error if it takes too much memory.
fn joined(element: DataType, parts: &[&[Datum]], shape: &[usize]) -> Outcome {
    let sizes = parts.iter().flat_map(|part| part.iter()).map(Datum::size_bytes);
    check_array(sizes.sum())?;
    shaped_array(element, parts.concat(), shape)
}

pub(super) fn append(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (array, item) = (args.datum(0), args.datum(1));
    let element = element(array).unwrap_or_else(|| item.natural_type());
    joined(element, &[flat(array)?, std::slice::from_ref(item)], &[])
}

pub(super) fn prepend(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (item, array) = (args.datum(0), args.datum(1));
    let element = element(array).unwrap_or_else(|| item.natural_type());
    joined(element, &[std::slice::from_ref(item), flat(array)?], &[])
}

pub(super) fn concat(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (left, right) = (args.datum(0), args.datum(1));
    let Some(element) = element(left).or_else(|| element(right)) else { return Ok(Datum::Null) };
    let mut shapes = [left.shape(), right.shape()];
    shapes.sort_by_key(Vec::len);
    let [smaller, mut shape] = shapes;
    match smaller.split_first() {
        None => {}
        Some(_) if smaller == shape[1..] => shape[0] += 1,
        Some((len, inner)) if *inner == shape[1..] => shape[0] += len,
        Some(_) => {
            return Err(SqlError::new(
                sqlstate::ARRAY_SUBSCRIPT_ERROR,
                "cannot concatenate incompatible arrays",
            ));
        }
    }
    joined(element, &[items(left), items(right)], &shape)
}

pub(super) fn position(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    if args.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    let found = flat(args.datum(0))?.iter().position(|item| item == args.datum(1));
    Ok(found.map_or(Datum::Null, |at| int(at + 1)))
}

pub(super) fn remove(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    if args.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    let array = args.array(0)?;
    let kept = flat(args.datum(0))?.iter().filter(|item| *item != args.datum(1)).cloned().collect();
    Ok(Datum::array(array.element.clone(), kept))
}

pub(super) fn to_string(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    if args.datum(0).is_null() {
        return Ok(Datum::Null);
    }
    let Some(separator) = args.datum(1).as_str() else { return Ok(Datum::Null) };
    let for_null = args.datum(2).as_str();
    let mut out = String::new();
    let mut first = true;
    let array = args.array(0)?;
    for item in &array.items {
        let part = match (item.is_null(), for_null) {
            (true, None) => continue,
            (true, Some(word)) => word.to_owned(),
            (false, _) => shown(&item.padded(&array.element), context),
        };
        if !first {
            out.push_str(separator);
        }
        first = false;
        out.push_str(&part);
        check_size(out.len())?;
    }
    text(out)
}

pub(super) fn from_string(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let Some(string) = args.datum(0).as_str() else { return Ok(Datum::Null) };
    let null_word = args.datum(2).as_str();
    let mut items = ArrayBuilder::default();
    let mut push = |part: &str| {
        items.push(if Some(part) == null_word { Datum::Null } else { Datum::text(part) })
    };
    match args.datum(1).as_str() {
        _ if string.is_empty() => {}
        None => string.chars().try_for_each(|c| push(c.encode_utf8(&mut [0; 4])))?,
        Some("") => push(string)?,
        Some(separator) => string.split(separator).try_for_each(push)?,
    }
    Ok(items.into_array(DataType::Text))
}

/// Searches for elements in an array. Nulls are never found.
struct Finder<'a> {
    items: &'a [Datum],
    /// The elements in ascending order, if there are many searches.
    sorted: Option<Vec<&'a Datum>>,
}

impl<'a> Finder<'a> {
    fn new(array: &'a Array, searches: usize) -> Self {
        let items = array.items.as_slice();
        let levels = items.len().checked_ilog2().unwrap_or(0) as usize + 1;
        if searches <= levels {
            work::charge((items.len() * searches / COMPARISONS_PER_UNIT) as u64);
            return Self { items, sorted: None };
        }
        // Sorting and searching compare each element about as often as the number of elements has binary
        // digits.
        work::charge(((items.len() + searches) * levels / COMPARISONS_PER_UNIT) as u64);
        let mut sorted: Vec<&Datum> = items.iter().collect();
        sorted.sort_unstable();
        Self { items, sorted: Some(sorted) }
    }

    fn has(&self, item: &Datum) -> bool {
        let found = match &self.sorted {
            Some(sorted) => sorted.binary_search(&item).is_ok(),
            None => self.items.contains(item),
        };
        found && !item.is_null()
    }
}

/// Whether every element of `part` is in `whole`. The result is false if `part` contains a null.
fn contains(whole: &Array, part: &Array) -> Outcome {
    let finder = Finder::new(whole, part.items.len());
    Ok(Datum::Bool(part.items.iter().all(|item| finder.has(item))))
}

pub(super) fn contains_fn(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    contains(args.array(0)?, args.array(1)?)
}

pub(super) fn contained_fn(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    contains(args.array(1)?, args.array(0)?)
}

pub(super) fn overlaps(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (left, right) = (args.array(0)?, args.array(1)?);
    let finder = Finder::new(left, right.items.len());
    Ok(Datum::Bool(right.items.iter().any(|item| finder.has(item))))
}

/// `enum_range`: the values of an enumerated type between two of them. The binder adds an array of all values as the last
/// argument.
pub(super) fn enum_range(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (low, high) = (args.datum(0), args.datum(1));
    let Datum::Array(all) = args.datum(2) else { return Ok(Datum::Null) };
    let is_inside =
        |item: &&Datum| (low.is_null() || low <= *item) && (high.is_null() || *item <= high);
    Ok(Datum::array(all.element.clone(), all.items.iter().filter(is_inside).cloned().collect()))
}

/// The elements, for a function that accepts only one dimension.
pub(super) fn flat(datum: &Datum) -> Result<&[Datum], SqlError> {
    if 1 < datum.shape().len() {
        let message = "argument must be empty or one-dimensional array";
        return Err(SqlError::new(sqlstate::DATA_EXCEPTION, message));
    }
    Ok(items(datum))
}
