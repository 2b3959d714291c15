//! Arrays with several dimensions. Their elements are stored in one list, and the last subscript changes fastest.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Arrays".

use super::DataType;
use super::bounds::check_array;
use crate::datum::{Array, Datum};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Maximum number of dimensions, as in PostgreSQL.
pub const DIMENSIONS_MAX: usize = 6;
pub(crate) const WRONG_COUNT: &str = "wrong number of array subscripts";
pub(crate) const REVERSED_BOUNDS: &str = "upper bound cannot be less than lower bound";

impl Array {
    /// An array with one dimension that begins at 1.
    pub fn flat(element: DataType, items: Vec<Datum>) -> Self {
        let (lengths, lows, bytes) = Default::default();
        Self { element, items, lengths, lows, bytes }
    }

    /// The memory of the elements.
    pub(crate) fn item_bytes(&self) -> usize {
        let mut bytes = self.bytes.0.load(Ordering::Relaxed);
        if bytes == 0 {
            bytes = self.items.iter().map(Datum::size_bytes).sum();
            self.bytes.0.store(bytes, Ordering::Relaxed);
        }
        bytes
    }

    /// The subscript after the end of the only dimension, if a further element can have it.
    pub fn next_subscript(&self) -> Option<i32> {
        let [low] = self.lower_bounds() else { return None };
        low.checked_add_unsigned(self.items.len() as u32).filter(|at| *at < i32::MAX)
    }

    /// Replaces an element, or adds one after the end of the only dimension, without a copy of the others. Returns false
    /// and changes nothing for other subscripts.
    ///
    /// # Errors
    ///
    /// 54000 if the array gets too large. It is unchanged then.
    pub fn set_element(&mut self, subscripts: &[Datum], new: &Datum) -> Result<bool, SqlError> {
        let place = self.place(subscripts, 1);
        let is_next = self.next_subscript().is_some_and(|at| subscripts == [Datum::Int4(at)]);
        if place.is_none() && !is_next {
            return Ok(false);
        }
        let old = place.map_or(0, |at| self.items[at].size_bytes());
        let bytes = self.item_bytes() - old + new.size_bytes();
        check_array(bytes)?;
        match place {
            Some(at) => self.items[at] = new.clone(),
            None => self.items.push(new.clone()),
        }
        *self.bytes.0.get_mut() = bytes;
        Ok(true)
    }

    /// The lower bound of each dimension.
    pub(crate) fn lower_bounds(&self) -> &[i32] {
        let count = self.lengths.len().max(usize::from(!self.items.is_empty()));
        if self.lows.is_empty() { &[1; DIMENSIONS_MAX][..count] } else { &self.lows[..] }
    }

    /// The first and the last subscript of each dimension.
    pub(crate) fn ends(&self) -> Vec<[i64; 2]> {
        let lows = self.lower_bounds().iter().map(|low| i64::from(*low));
        lows.zip(self.shape()).map(|(low, len)| [low, low + len as i64 - 1]).collect()
    }

    /// The first and the last subscript of a dimension, counted from 1.
    pub(crate) fn ends_of(&self, dimension: i64) -> Option<[i32; 2]> {
        Some(self.ends().get(usize::try_from(dimension - 1).ok()?)?.map(|end| end as i32))
    }

    /// The bounds as text, such as `[0:2][1:3]`.
    pub(crate) fn ends_text(&self) -> String {
        Vec::from_iter(self.ends().iter().map(|[low, high]| format!("[{low}:{high}]"))).concat()
    }

    /// Sets the lower bounds. Missing ones are 1. Fails with 54000 if a subscript would overflow.
    pub(crate) fn starting_at(mut self, lows: &[i32]) -> Result<Self, SqlError> {
        if lows.iter().all(|low| *low == 1) {
            return Ok(self);
        }
        let checked = |(at, len): (usize, usize)| {
            let low = lows.get(at).copied().unwrap_or(1);
            low.checked_add_unsigned(len as u32).map(|_| low).ok_or_else(|| {
                SqlError::new(
                    sqlstate::PROGRAM_LIMIT_EXCEEDED,
                    format!("array lower bound is too large: {low}"),
                )
            })
        };
        self.lows = self.shape().into_iter().enumerate().map(checked).collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// The length of each dimension. An empty array has no dimension.
    pub fn shape(&self) -> Vec<usize> {
        match self.items.len() {
            len @ 1.. if self.lengths.is_empty() => vec![len],
            _ => self.lengths.to_vec(),
        }
    }

    /// The length of a dimension, counted from 1.
    pub(crate) fn length(&self, dimension: i64) -> Option<usize> {
        self.shape().get(usize::try_from(dimension - 1).ok()?).copied()
    }

    /// An array of this shape. `None` if the number of elements does not fit.
    pub(crate) fn shaped(element: DataType, items: Vec<Datum>, shape: &[usize]) -> Option<Self> {
        let shape = if shape.len() < 2 || items.is_empty() { &[] } else { shape };
        let fits = shape.is_empty()
            || shape.len() <= DIMENSIONS_MAX && element_count(shape) == items.len();
        fits.then(|| Self { lengths: shape.into(), ..Self::flat(element, items) })
    }

    /// An array of the same shape with other elements.
    pub fn with_items(&self, element: DataType, items: Vec<Datum>) -> Datum {
        Datum::Array(Arc::new(Self {
            lengths: self.lengths.clone(),
            lows: self.lows.clone(),
            ..Self::flat(element, items)
        }))
    }

    /// The number of inner arrays that begin at an element. As many end before it.
    pub(crate) fn boundaries(&self, at: usize) -> usize {
        (1..self.lengths.len())
            .filter(|first| at.is_multiple_of(element_count(&self.lengths[*first..])))
            .count()
    }

    /// The element with these subscripts, if there is one for each dimension.
    pub(crate) fn element_at(&self, subscripts: &[Datum], base: i32) -> Option<&Datum> {
        self.items.get(self.place(subscripts, base)?)
    }

    /// The array with one element replaced. With one dimension it grows at either end.
    ///
    /// # Errors
    ///
    /// 22004 for a null subscript, 2202E for one that does not fit the dimensions, 54000 if the array gets too large.
    pub fn with_element(&self, subscripts: &[Datum], new: Datum) -> Result<Datum, SqlError> {
        if subscripts.len() < self.lengths.len() {
            return Err(wrong_subscript(WRONG_COUNT));
        }
        let bounds = Vec::from_iter(subscripts.iter().map(|at| [at.clone(), at.clone()]));
        self.with_slice(&bounds, &[new])
    }

    /// The array with the elements within inclusive bounds replaced. A bound that is no integer was omitted.
    pub(crate) fn with_slice(
        &self,
        bounds: &[[Datum; 2]],
        new: &[Datum],
    ) -> Result<Datum, SqlError> {
        let old = self.ends();
        let part = self.assigned_ends(bounds)?;
        let all = match (old.as_slice(), part.as_slice()) {
            ([], _) => part.clone(),
            ([a], [b]) => vec![[a[0].min(b[0]), a[1].max(b[1])]],
            _ if old.iter().zip(&part).all(|(a, b)| a[0] <= b[0] && b[1] <= a[1]) => old.clone(),
            _ => return Err(wrong_subscript("array subscript out of range")),
        };
        let shape = lengths(&all);
        check_array(element_count(&shape).saturating_mul(size_of::<Datum>()))?;
        if new.len() < element_count(&lengths(&part)) {
            return Err(wrong_subscript("source array too small"));
        }
        let mut items = vec![
            Datum::Null;
            old.first()
                .map_or(0, |old_bounds| (old_bounds[0] - all[0][0]) as usize)
        ];
        items.extend_from_slice(&self.items);
        items.resize(element_count(&shape), Datum::Null);
        places(&all, &part).into_iter().zip(new).for_each(|(at, new)| items[at] = new.clone());
        work::charge_bytes(size_of_val(items.as_slice()));
        check_array(items.iter().map(Datum::size_bytes).sum())?;
        bounded_array(
            self.element.clone(),
            items,
            &shape,
            &Vec::from_iter(all.iter().map(|dimension_bounds| dimension_bounds[0] as i32)),
        )
    }

    /// Completes the bounds of an assignment with those of the array.
    fn assigned_ends(&self, bounds: &[[Datum; 2]]) -> Result<Vec<[i64; 2]>, SqlError> {
        let old = self.ends();
        if bounds.as_flattened().iter().any(Datum::is_null) {
            let message = "array subscript in assignment must not be null";
            return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
        }
        if !old.is_empty() && old.len() < bounds.len() {
            return Err(wrong_subscript(WRONG_COUNT));
        }
        let end = |at: usize, side: usize| {
            bounds
                .get(at)
                .and_then(|given_bounds| given_bounds[side].as_i64())
                .or(old.get(at).map(|old_bounds| old_bounds[side]))
        };
        let both = |at: usize| {
            match (end(at, 0), end(at, 1)) {
(Some(low), Some(high)) if low <= high => Ok([low, high]),
(Some(_), Some(_)) => Err(wrong_subscript(REVERSED_BOUNDS)),
_ => Err(wrong_subscript("array slice subscript must provide both boundaries").detail("When assigning to a slice of an empty array value, slice boundaries must be fully specified.")),
}
        };
        (0..old.len().max(bounds.len())).map(both).collect()
    }

    fn place(&self, subscripts: &[Datum], base: i32) -> Option<usize> {
        let flat = [self.items.len()];
        let shape: &[usize] = if self.lengths.is_empty() { &flat } else { &self.lengths };
        let mut lows = self.lows.iter().copied();
        let at = shape.iter().zip(subscripts).try_fold(0, |at, (len, subscript)| {
            Some(
                at * len
                    + usize::try_from(subscript.as_i64()? - i64::from(lows.next().unwrap_or(base)))
                        .ok()
                        .filter(|offset| offset < len)?,
            )
        })?;
        (shape.len() == subscripts.len()).then_some(at)
    }

    /// The part within inclusive bounds. Dimensions without bounds stay whole. `None` if a bound is null.
    pub fn slice(&self, lows: &[Datum], highs: &[Datum]) -> Option<Self> {
        let all = self.ends();
        let mut part = all.clone();
        for (at, (low, high)) in lows.iter().zip(highs).enumerate() {
            let low = low.as_i64()?;
            let high = high.as_i64()?;
            if let Some(dimension_bounds) = part.get_mut(at) {
                *dimension_bounds = [dimension_bounds[0].max(low), dimension_bounds[1].min(high)];
            }
        }
        let places = if all.len() < lows.len() { Vec::new() } else { places(&all, &part) };
        work::charge_bytes(places.len() * size_of::<Datum>());
        let items = places.into_iter().filter_map(|at| self.items.get(at).cloned()).collect();
        Self::shaped(self.element.clone(), items, &lengths(&part))
    }
}

fn lengths(ends: &[[i64; 2]]) -> Vec<usize> {
    ends.iter().map(|[low, high]| (high - low + 1).max(0) as usize).collect()
}

/// The positions of the elements of a part, in an array with the bounds `all`.
fn places(all: &[[i64; 2]], part: &[[i64; 2]]) -> Vec<usize> {
    all.iter().zip(part).fold(vec![0], |outer: Vec<usize>, (&[first, last], &[low, high])| {
        let len = (last - first + 1) as usize;
        outer
            .into_iter()
            .flat_map(|at| {
                (low..=high).map(move |subscript| at * len + (subscript - first) as usize)
            })
            .collect()
    })
}

pub(crate) fn wrong_subscript(message: &str) -> SqlError {
    SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, message)
}

/// The number of elements of a shape.
pub(crate) fn element_count(shape: &[usize]) -> usize {
    shape.iter().fold(1, |count, len| count.saturating_mul(*len))
}

/// Like [`Array::shaped`] for a shape that fits the elements. Fails with 54000 if it has too many dimensions.
pub(crate) fn shaped_array(
    element: DataType,
    items: Vec<Datum>,
    shape: &[usize],
) -> Result<Datum, SqlError> {
    bounded_array(element, items, shape, &[])
}

/// Like [`shaped_array`], with lower bounds.
pub(crate) fn bounded_array(
    element: DataType,
    items: Vec<Datum>,
    shape: &[usize],
    lows: &[i32],
) -> Result<Datum, SqlError> {
    let array = Array::shaped(element, items, shape).ok_or_else(too_many_dimensions)?;
    Ok(Datum::Array(array.starting_at(lows)?.into()))
}

/// The error 54000 for more than [`DIMENSIONS_MAX`] dimensions.
pub fn too_many_dimensions() -> SqlError {
    SqlError::new(
        sqlstate::PROGRAM_LIMIT_EXCEEDED,
        format!(
            "number of array dimensions ({}) exceeds the maximum allowed ({DIMENSIONS_MAX})",
            DIMENSIONS_MAX + 1
        ),
    )
}

/// The type of [`stacked`].
pub fn stacked_type(ty: &DataType) -> DataType {
    if matches!(ty, DataType::Array(_)) { ty.clone() } else { DataType::array_of(ty.clone()) }
}

/// An array of values of a type. If they are arrays, it has one more dimension, and their shapes must be equal (2202E).
/// An `int2vector` or an `oidvector` becomes one element.
pub fn stacked(ty: &DataType, values: Vec<Datum>) -> Result<Datum, SqlError> {
    let DataType::Array(element) = ty else { return Ok(Datum::array(ty.clone(), values)) };
    let inner = values.first().map(Datum::shape).unwrap_or_default();
    let lows = values.first().map(Datum::lower_bounds).unwrap_or_default();
    if values.iter().any(|value| value.shape() != inner || value.lower_bounds() != lows) {
        let message =
            "multidimensional arrays must have array expressions with matching dimensions";
        return Err(SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, message));
    }
    let items =
        values.iter().filter(|value| !value.is_null()).flat_map(Datum::listed).cloned().collect();
    bounded_array(
        (**element).clone(),
        items,
        &[vec![values.len()], inner].concat(),
        &[&[1], lows].concat(),
    )
}

/// Like [`stacked`] for `array_agg`, which accepts no null or empty arrays.
pub(crate) fn accumulated(ty: &DataType, values: Vec<Datum>) -> Result<Datum, SqlError> {
    if matches!(ty, DataType::Array(_)) {
        if values.iter().any(Datum::is_null) {
            return Err(SqlError::new(
                sqlstate::NULL_VALUE_NOT_ALLOWED,
                "cannot accumulate null arrays",
            ));
        }
        if values.first().is_some_and(|first_array| first_array.listed().is_empty()) {
            return Err(wrong_subscript("cannot accumulate empty arrays"));
        }
    }
    stacked(ty, values)
}

impl Datum {
    /// The elements of an array, or else this one value.
    pub fn listed(&self) -> &[Self] {
        match self {
            Self::Array(array) => &array.items,
            one => std::slice::from_ref(one),
        }
    }

    /// The lower bounds of an array. Other values have none.
    pub(crate) fn lower_bounds(&self) -> &[i32] {
        if let Self::Array(array) = self { array.lower_bounds() } else { &[] }
    }

    /// The shape of an array. Other values have no dimension.
    pub(crate) fn shape(&self) -> Vec<usize> {
        match self {
            Self::Array(array) => array.shape(),
            _ => Vec::new(),
        }
    }
}
