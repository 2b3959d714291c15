//! Arrays with several dimensions. Their elements are stored in one list, and the last subscript changes fastest.
//! Each dimension begins at 1.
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

/// Maximum number of dimensions, as in PostgreSQL.
pub(crate) const DIMENSIONS_MAX: usize = 6;

impl Array {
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
        fits.then(|| Self { element, items, lengths: shape.into() })
    }

    /// An array of the same shape with other elements.
    pub(crate) fn with_items(&self, element: DataType, items: Vec<Datum>) -> Datum {
        Datum::Array(Arc::new(Self { element, items, lengths: self.lengths.clone() }))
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

    /// The array with one element replaced. With one dimension it grows at its end.
    pub fn with_element(&self, subscripts: &[Datum], new: Datum) -> Result<Datum, SqlError> {
        let at = match subscripts {
            [Datum::Int4(at @ 1..)] if self.lengths.is_empty() => *at as usize - 1,
            _ => self.place(subscripts, 1).ok_or_else(|| {
                SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, "array subscript out of range")
            })?,
        };
        check_array(at * size_of::<Datum>())?;
        let mut items = self.items.clone();
        items.resize(items.len().max(at + 1), Datum::Null);
        items[at] = new;
        work::charge_bytes(size_of_val(items.as_slice()));
        Ok(self.with_items(self.element.clone(), items))
    }

    fn place(&self, subscripts: &[Datum], base: i32) -> Option<usize> {
        let flat = [self.items.len()];
        let shape: &[usize] = if self.lengths.is_empty() { &flat } else { &self.lengths };
        let at = shape.iter().zip(subscripts).try_fold(0, |at, (len, subscript)| {
            Some(
                at * len
                    + usize::try_from(subscript.as_i64()? - i64::from(base))
                        .ok()
                        .filter(|own| own < len)?,
            )
        })?;
        (shape.len() == subscripts.len()).then_some(at)
    }

    /// The part within inclusive bounds. Dimensions without bounds stay whole. `None` if a bound is null.
    pub fn slice(&self, lows: &[Datum], highs: &[Datum]) -> Option<Self> {
        let (shape, mut lengths) = (self.shape(), Vec::new());
        let mut places = vec![0; usize::from(lows.len() <= shape.len())];
        for (at, len) in shape.into_iter().enumerate() {
            let low = lows.get(at).map_or(Some(1), Datum::as_i64)?.max(1) as usize - 1;
            let high =
                highs.get(at).map_or(Some(i64::MAX), Datum::as_i64)?.clamp(0, len as i64) as usize;
            places = places
                .into_iter()
                .flat_map(|outer| (low..high).map(move |own| outer * len + own))
                .collect();
            lengths.push(high.saturating_sub(low));
        }
        work::charge_bytes(places.len() * size_of::<Datum>());
        Self::shaped(
            self.element.clone(),
            places.into_iter().filter_map(|at| self.items.get(at).cloned()).collect(),
            &lengths,
        )
    }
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
    Array::shaped(element, items, shape)
        .map(|array| Datum::Array(array.into()))
        .ok_or_else(too_many_dimensions)
}

pub(crate) fn too_many_dimensions() -> SqlError {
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
    DataType::array_of(ty.element().unwrap_or_else(|| ty.clone()))
}

/// An array of values of a type. If they are arrays, it has one more dimension, and their shapes must be equal (2202E).
pub fn stacked(ty: &DataType, values: Vec<Datum>) -> Result<Datum, SqlError> {
    let Some(element) = ty.element() else { return Ok(Datum::array(ty.clone(), values)) };
    let inner = values.first().map(Datum::shape).unwrap_or_default();
    if values.iter().any(|value| value.shape() != inner) {
        let message =
            "multidimensional arrays must have array expressions with matching dimensions";
        return Err(SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, message));
    }
    let items =
        values.iter().filter(|value| !value.is_null()).flat_map(Datum::listed).cloned().collect();
    shaped_array(element, items, &[vec![values.len()], inner].concat())
}

impl Datum {
    /// The elements of an array, or else this one value.
    pub fn listed(&self) -> &[Self] {
        match self {
            Self::Array(array) => &array.items,
            one => std::slice::from_ref(one),
        }
    }

    /// The shape of an array. Other values have no dimension.
    pub(crate) fn shape(&self) -> Vec<usize> {
        match self {
            Self::Array(array) => array.shape(),
            _ => Vec::new(),
        }
    }
}
