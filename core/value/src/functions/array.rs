//! Array functions and operators.

use std::hash::{DefaultHasher, Hash, Hasher};

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::work;

use super::registry::beyond;
use super::registry::{Outcome, SetOutcome, int, text};
use super::series::column;
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, WorkBudget, check_array, check_size};
use crate::types::dimensions::{WRONG_COUNT, bounded_array, element_count, wrong_subscript};

/// Number of comparisons between two elements for one unit of work.
const COMPARISONS_PER_UNIT: usize = 8;

functions!(
    #[sql(2092 array_upper(ANYARRAY, INT4) -> INT4, Immutable)]
    fn upper_bound(array: &Array, dimension: i64) -> Outcome {
        Ok(array.ends_of(dimension).map_or(Datum::Null, |[_, high]| Datum::Int4(high)))
    }

    #[sql(2176 array_length(ANYARRAY, INT4) -> INT4, Immutable)]
    fn length(array: &Array, dimension: i64) -> Outcome {
        Ok(array.length(dimension).map_or(Datum::Null, int))
    }

    #[sql(2091 array_lower(ANYARRAY, INT4) -> INT4, Immutable)]
    fn lower_bound(array: &Array, dimension: i64) -> Outcome {
        Ok(array.ends_of(dimension).map_or(Datum::Null, |[low, _]| Datum::Int4(low)))
    }

    #[sql(748 array_ndims(ANYARRAY) -> INT4, Immutable)]
    fn dimensions(array: &Datum) -> Outcome {
        let empty = array.get::<&Array>()?.items.is_empty();
        Ok(if empty { Datum::Null } else { int(array.shape().len()) })
    }

    #[sql(3179 cardinality(ANYARRAY) -> INT4, Immutable)]
    fn cardinality(array: &Array) -> Outcome {
        Ok(int(array.items.len()))
    }

    #[sql(378 array_append(ANYARRAY, ANYELEMENT) -> ANYARRAY as "||", Immutable, lax)]
    fn append(array: &Datum, item: &Datum) -> Outcome {
        let element = element(array).unwrap_or_else(|| item.natural_type());
        joined(element, &[flat(array)?, std::slice::from_ref(item)], &[], array.lower_bounds())
    }

    #[sql(379 array_prepend(ANYELEMENT, ANYARRAY) -> ANYARRAY as "||", Immutable, lax)]
    fn prepend(item: &Datum, array: &Datum) -> Outcome {
        if array.lower_bounds() == [i32::MIN] {
            return Err(beyond("integer out of range"));
        }
        let element = element(array).unwrap_or_else(|| item.natural_type());
        joined(element, &[std::slice::from_ref(item), flat(array)?], &[], array.lower_bounds())
    }

    #[sql(383 array_cat(ANYARRAY, ANYARRAY) -> ANYARRAY as "||", Immutable, lax)]
    fn concat(left: &Datum, right: &Datum) -> Outcome {
        let Some(element) = element(left).or_else(|| element(right)) else {
            return Ok(Datum::Null);
        };
        let (outer, inner) =
            if left.shape().len() < right.shape().len() { (right, left) } else { (left, right) };
        let smaller = inner.shape();
        let mut shape = outer.shape();
        let lows = outer.lower_bounds();
        let inner_lows = inner.lower_bounds();
        // The first dimension grows: by one if `inner` is like one element of `outer`, or by its length if both have alike elements.
        match smaller.split_first() {
            None => {}
            Some(_) if smaller == shape[1..] && *inner_lows == lows[1..] => shape[0] += 1,
            Some((len, inner)) if *inner == shape[1..] && inner_lows[1..] == lows[1..] => {
                shape[0] += len
            }
            Some(_) => {
                return Err(SqlError::new(
                    sqlstate::ARRAY_SUBSCRIPT_ERROR,
                    "cannot concatenate incompatible arrays",
                ));
            }
        }
        joined(element, &[items(left), items(right)], &shape, lows)
    }

    #[sql(3277 array_position(ANYARRAY, ANYELEMENT) -> INT4, Immutable, lax)]
    fn position(array: &Datum, value: &Datum) -> Outcome {
        Ok(subscripts_of(array, value)?.next().transpose()?.map_or(Datum::Null, Datum::Int4))
    }

    #[sql(3167 array_remove(ANYARRAY, ANYELEMENT) -> ANYARRAY, Immutable, lax)]
    fn remove(whole: &Datum, value: &Datum) -> Outcome {
        if whole.is_null() {
            return Ok(Datum::Null);
        }
        let array = whole.get::<&Array>()?;
        if !array.lengths.is_empty() {
            return Err(SqlError::unsupported("removing elements from multidimensional arrays"));
        }
        let budget = WorkBudget::begin_reading(array.item_bytes());
        let mut kept = Vec::new();
        for item in &array.items {
            if !is_equal(item, value, &budget)? {
                kept.push(item.clone());
            }
        }
        bounded_array(array.element.clone(), kept, &[], &array.lows)
    }

    #[sql(384 array_to_string(ANYARRAY, TEXT, TEXT) -> TEXT, Stable, lax)]
    #[sql(395 array_to_string(ANYARRAY, TEXT) -> TEXT, Stable)]
    fn to_string(
        array: Option<&Array>,
        separator: Option<&str>,
        for_null: Option<&str>,
        context: &EvalContext<'_>,
    ) -> Outcome {
        let (Some(array), Some(separator)) = (array, separator) else { return Ok(Datum::Null) };
        let mut out = String::new();
        let mut first = true;
        for item in &array.items {
            let part = match (item.is_null(), for_null) {
                (true, None) => continue,
                (true, Some(word)) => word.to_owned(),
                (false, _) => item.to_text(&array.element, &context.render_options())?,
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

    #[sql(376 string_to_array(TEXT, TEXT, TEXT) -> TEXT_ARRAY, Immutable, lax)]
    #[sql(394 string_to_array(TEXT, TEXT) -> TEXT_ARRAY, Immutable, lax)]
    fn from_string(
        string: Option<&str>,
        separator: Option<&str>,
        null_word: Option<&str>,
    ) -> Outcome {
        let Some(string) = string else { return Ok(Datum::Null) };
        let mut items = ArrayBuilder::default();
        let mut push = |part: &str| {
            items.push(if Some(part) == null_word { Datum::Null } else { Datum::text(part) })
        };
        match separator {
            _ if string.is_empty() => {}
            None => string.chars().try_for_each(|c| push(c.encode_utf8(&mut [0; 4])))?,
            Some("") => push(string)?,
            Some(separator) => string.split(separator).try_for_each(push)?,
        }
        Ok(items.into_array(DataType::Text))
    }

    /// Whether every element of `part` is in `whole`. The result is false if `part` contains a null.
    #[sql(2748 arraycontains(ANYARRAY, ANYARRAY) -> BOOL as "@>", Immutable)]
    fn contains(whole: &Array, part: &Array) -> Outcome {
        Ok(Datum::Bool(!any_search(whole, part, false)?))
    }

    #[sql(2749 arraycontained(ANYARRAY, ANYARRAY) -> BOOL as "<@", Immutable)]
    fn contained(part: &Array, whole: &Array) -> Outcome {
        contains(whole, part)
    }

    #[sql(2747 arrayoverlap(ANYARRAY, ANYARRAY) -> BOOL as "&&", Immutable)]
    fn overlaps(left: &Array, right: &Array) -> Outcome {
        any_search(left, right, true).map(Datum::Bool)
    }

    #[sql(747 array_dims(ANYARRAY) -> TEXT, Immutable)]
    fn dims(array: &Array) -> Outcome {
        if array.items.is_empty() { Ok(Datum::Null) } else { text(array.ends_text()) }
    }

    /// `array_position(array, value, start)`
    #[sql(3278 array_position(ANYARRAY, ANYELEMENT, INT4) -> INT4, Immutable, lax)]
    fn position_from(array: &Datum, value: &Datum, start: &Datum) -> Outcome {
        if array.is_null() {
            return Ok(Datum::Null);
        }
        if start.is_null() {
            let message = "initial position must not be null";
            return Err(SqlError::new(SqlState::new("22004"), message));
        }
        let start = start.get::<i64>()?;
        Ok(subscripts_of(array, value)?
            .find(|found| !found.as_ref().is_ok_and(|at| i64::from(*at) < start))
            .transpose()?
            .map_or(Datum::Null, Datum::Int4))
    }

    #[sql(3279 array_positions(ANYARRAY, ANYELEMENT) -> INT4_ARRAY, Immutable, lax)]
    fn positions(array: &Datum, value: &Datum) -> Outcome {
        if array.is_null() {
            return Ok(Datum::Null);
        }
        let found = subscripts_of(array, value)?.map(|found| found.map(Datum::Int4));
        Ok(Datum::array(DataType::Int4, found.collect::<Result<_, SqlError>>()?))
    }

    #[sql(3168 array_replace(ANYARRAY, ANYELEMENT, ANYELEMENT) -> ANYARRAY, Immutable, lax)]
    fn replace(array: Option<&Array>, old: &Datum, new: &Datum) -> Outcome {
        let Some(array) = array else { return Ok(Datum::Null) };
        let mut items = ArrayBuilder::default();
        let budget = WorkBudget::begin_reading(array.item_bytes());
        for item in &array.items {
            items.push(if is_equal(item, old, &budget)? { new } else { item }.clone())?;
        }
        Ok(array.with_items(array.element.clone(), items.into_items()))
    }

    #[sql(1286 array_fill(ANYELEMENT, INT4_ARRAY, INT4_ARRAY) -> ANYARRAY, Immutable, lax)]
    #[sql(1193 array_fill(ANYELEMENT, INT4_ARRAY) -> ANYARRAY, Immutable, lax)]
    fn fill(value: &Datum, lengths: &Datum, lows: &[Datum]) -> Outcome {
        // `lows` is empty if the call omits the array of lower bounds. An `Option` would not distinguish that from a null.
        let shape = Vec::from_iter(
            dimension_list(lengths)?
                .into_iter()
                .map(|len| usize::try_from(len).unwrap_or(usize::MAX)),
        );
        let lows = lows.first().map(dimension_list).transpose()?;
        if lows.as_ref().is_some_and(|lows| lows.len() != shape.len()) {
            return Err(wrong_subscript(WRONG_COUNT)
                .detail("Low bound array has different size than dimensions array."));
        }
        let count = if shape.is_empty() { 0 } else { element_count(&shape) };
        check_array(count.saturating_mul(value.size_bytes()))?;
        bounded_array(
            value.natural_type(),
            vec![value.clone(); count],
            &shape,
            &lows.unwrap_or_default(),
        )
    }

    #[sql(6172 trim_array(ANYARRAY, INT4) -> ANYARRAY, Immutable)]
    fn trim(array: &Array, count: i64) -> Outcome {
        let len = array.length(1).unwrap_or(0);
        let low = array.ends().first().map_or(1, |bounds| bounds[0]);
        match usize::try_from(count).ok().and_then(|count| len.checked_sub(count)) {
            Some(kept) => Ok(array
                .slice(&[Datum::Int8(low)], &[Datum::Int8(low + kept as i64 - 1)])
                .map_or(Datum::Null, |part| Datum::Array(part.into()))),
            None => {
                let message = format!("number of elements to trim must be between 0 and {len}");
                Err(SqlError::new(SqlState::new("2202E"), message))
            }
        }
    }

    /// Returns the elements of an array. Null has none.
    #[sql(2331 unnest(ANYARRAY) -> ANYELEMENT, Immutable)]
    pub(super) fn unnest(array: &Datum) -> SetOutcome {
        let Datum::Array(array) = array.clone() else { return column(std::iter::empty()) };
        column((0..array.items.len()).map(move |at| array.items[at].clone()))
    }

    #[sql(6160 string_to_table(TEXT, TEXT) -> TEXT, Immutable, lax)]
    #[sql(6161 string_to_table(TEXT, TEXT, TEXT) -> TEXT, Immutable, lax)]
    fn string_to_table(
        string: Option<&str>,
        separator: Option<&str>,
        null_word: Option<&str>,
    ) -> SetOutcome {
        unnest(&from_string(string, separator, null_word)?)
    }

    #[sql(9212 _pg_expandarray(ANYARRAY) -> RECORD {x: ANYELEMENT, n: INT4}, Immutable)]
    fn numbered(array: &Array) -> SetOutcome {
        Ok(Box::new(
            array
                .items
                .clone()
                .into_iter()
                .zip(1..)
                .map(|(item, at)| Ok(vec![item, Datum::Int4(at)])),
        ))
    }

    /// The subscripts of `int2vector` and `oidvector` begin at 0.
    #[sql(9208 array_lower(INT2VECTOR, INT4) -> INT4, Immutable)]
    #[sql(9209 array_lower(OIDVECTOR, INT4) -> INT4, Immutable)]
    fn vector_lower(_vector: &Array, dimension: i64) -> Outcome {
        Ok(if dimension == 1 { Datum::Int4(0) } else { Datum::Null })
    }

    #[sql(9210 array_upper(INT2VECTOR, INT4) -> INT4, Immutable)]
    #[sql(9211 array_upper(OIDVECTOR, INT4) -> INT4, Immutable)]
    fn vector_upper(vector: &Array, dimension: i64) -> Outcome {
        Ok(if dimension == 1 { Datum::Int4(vector.items.len() as i32 - 1) } else { Datum::Null })
    }
);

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
fn joined(element: DataType, parts: &[&[Datum]], shape: &[usize], lows: &[i32]) -> Outcome {
    let sizes = parts.iter().flat_map(|part| part.iter()).map(Datum::size_bytes);
    check_array(sizes.sum())?;
    bounded_array(element, parts.concat(), shape, lows)
}

/// Whether an element equals a value. For types such as `jsonb`, each comparison reads the whole value.
fn is_equal(item: &Datum, value: &Datum, budget: &WorkBudget) -> Result<bool, SqlError> {
    budget.check(0).map(|()| item == value)
}

/// Returns the subscripts of the elements that equal a value.
fn subscripts_of(
    array: &Datum,
    value: &Datum,
) -> Result<impl Iterator<Item = Result<i32, SqlError>>, SqlError> {
    let low = match array.lower_bounds() {
        [] => 1,
        [low] => *low,
        _ => {
            return Err(SqlError::unsupported("searching for elements in multidimensional arrays"));
        }
    };
    let budget = WorkBudget::begin_reading(array.size_bytes());
    Ok(items(array).iter().zip(low..i32::MAX).filter_map(move |(item, at)| {
        is_equal(item, value, &budget).map(|is_found| is_found.then_some(at)).transpose()
    }))
}

/// Returns the lengths or the lower bounds for `array_fill`.
fn dimension_list(list: &Datum) -> Result<Vec<i32>, SqlError> {
    let null = |what: &str| {
        SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, format!("{what} cannot be null"))
    };
    let Datum::Array(list) = list else { return Err(null("dimension array or low bound array")) };
    if !list.lengths.is_empty() {
        return Err(wrong_subscript(WRONG_COUNT).detail("Dimension array must be one dimensional."));
    }
    list.items
        .iter()
        .map(|element| {
            element.as_i64().map(|number| number as i32).ok_or_else(|| null("dimension values"))
        })
        .collect()
}

/// Searches an array for each element of `wanted`. Returns whether one search has the result `outcome`.
fn any_search(array: &Array, wanted: &Array, outcome: bool) -> Result<bool, SqlError> {
    let finder = Finder::new(array, wanted);
    for item in &wanted.items {
        if finder.has(item)? == outcome {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Searches for elements in an array. Nulls are never found.
struct Finder<'a> {
    items: &'a [Datum],
    /// The elements in the order of their hashes, if there are many searches.
    /// A sort by value could read one long element again for each other element.
    sorted: Option<Vec<(u64, &'a Datum)>>,
    budget: WorkBudget,
}

impl<'a> Finder<'a> {
    /// Prepares to search for the elements of `wanted`. It sorts the elements only if that costs less than one scan for each search.
    fn new(array: &'a Array, wanted: &Array) -> Self {
        let items = array.items.as_slice();
        let searches = wanted.items.len();
        let levels = items.len().checked_ilog2().unwrap_or(0) as usize + 1;
        if searches <= levels {
            work::charge((items.len() * searches / COMPARISONS_PER_UNIT) as u64);
            let budget = WorkBudget::begin_reading(array.item_bytes());
            return Self { items, sorted: None, budget };
        }
        // Sorting and searching compare each element about as often as the number of elements has binary
        // digits.
        work::charge(((items.len() + searches) * levels / COMPARISONS_PER_UNIT) as u64);
        let mut sorted = Vec::from_iter(items.iter().map(|item| (hash_of(item), item)));
        sorted.sort_unstable_by_key(|entry| entry.0);
        let budget = WorkBudget::begin_reading(array.item_bytes() + wanted.item_bytes());
        Self { items, sorted: Some(sorted), budget }
    }

    fn has(&self, value: &Datum) -> Result<bool, SqlError> {
        if value.is_null() {
            return Ok(false);
        }
        let Some(sorted) = &self.sorted else { return self.is_among(value, self.items.iter()) };
        let hash = hash_of(value);
        let rest = &sorted[sorted.partition_point(|entry| entry.0 < hash)..];
        self.is_among(value, rest.iter().take_while(|entry| entry.0 == hash).map(|entry| entry.1))
    }

    fn is_among(
        &self,
        value: &Datum,
        items: impl Iterator<Item = &'a Datum>,
    ) -> Result<bool, SqlError> {
        for item in items {
            if is_equal(item, value, &self.budget)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn hash_of(value: &Datum) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The elements, for a function that accepts only one dimension.
fn flat(datum: &Datum) -> Result<&[Datum], SqlError> {
    if 1 < datum.shape().len() {
        let message = "argument must be empty or one-dimensional array";
        return Err(SqlError::new(sqlstate::DATA_EXCEPTION, message));
    }
    Ok(items(datum))
}
