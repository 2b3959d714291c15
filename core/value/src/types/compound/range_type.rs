//! Range and multirange types that users define.
//!
//! A value does not contain its type. It has the OID of `anyrange` or `anymultirange`, and the parts of a built-in one.

use std::sync::Arc;

use super::multirange::{self, RangeSet};
use super::range::{self, RangeFamily};
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::enums::EnumType;
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, sqlstate};

/// A user-defined range type, or the type of its multiranges.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct DefinedRange {
    /// The numbers and names of the range type and of the multirange type.
    pub names: [EnumType; 2],
    /// The type of the bounds. It contains no range and no row.
    pub bound: DataType,
    /// The OID of their domain.
    pub domain: Option<u32>,
    /// Whether this is the second of the two types.
    pub is_multirange: bool,
}

impl DefinedRange {
    /// Returns the numbers and names of this type.
    pub fn identity(&self) -> &EnumType {
        &self.names[usize::from(self.is_multirange)]
    }

    /// Returns the range type or the multirange type.
    pub fn member(&self, is_multirange: bool) -> DataType {
        DataType::Range(Arc::new(Self { is_multirange, ..self.clone() }))
    }

    pub(super) fn family(&self) -> RangeFamily {
        RangeFamily {
            bound: self.bound.clone(),
            range: self.member(false),
            multirange: self.member(true),
        }
    }

    /// Returns the OID in the values of this type.
    pub(crate) fn value_oid(&self) -> u32 {
        if self.is_multirange { oid::ANYMULTIRANGE } else { oid::ANYRANGE }
    }

    /// Returns the types of the parts of a value.
    pub(crate) fn parts(&self) -> Vec<DataType> {
        if self.is_multirange {
            vec![DataType::array_of(self.member(false))]
        } else {
            range::parts(self.bound.clone())
        }
    }

    /// Returns the bounds of all ranges in a value.
    pub fn bounds(&self, value: &super::Compound) -> Vec<Datum> {
        let ranges = match value.parts.first().filter(|_| self.is_multirange) {
            Some(all) => Vec::from_iter(all.listed().iter().filter_map(|element| {
                let Datum::Compound(compound) = element else { return None };
                Some(range::RangeValue::of(compound))
            })),
            None => vec![range::RangeValue::of(value)],
        };
        let all = ranges.into_iter().flat_map(|range| [range.low.value(), range.high.value()]);
        all.filter(|bound| !bound.is_null()).collect()
    }

    /// Converts the binary format of the protocol to a value.
    pub(crate) fn receive(&self, bytes: &[u8]) -> Result<Datum, SqlError> {
        multirange::receive(&self.member(self.is_multirange), bytes).ok_or_else(|| {
            SqlError::new(sqlstate::INVALID_BINARY_REPRESENTATION, "incorrect binary data format")
        })?
    }

    /// Returns the result of a constructor: a range of bounds and flags, or a multirange of ranges.
    ///
    /// # Errors
    ///
    /// 22000 if the bounds are in the wrong order, 22004 if one of several ranges is null.
    pub fn construct(&self, args: &[Datum]) -> Result<Datum, SqlError> {
        match args {
            [low, high, flags @ ..] => {
                range::with_flags(self.value_oid(), [low, high], flags.first())
            }
            [Datum::Null] => Ok(Datum::Null),
            [Datum::Array(all)] => RangeSet::of_members(oid::ANYRANGE, &all.items),
            _ => RangeSet::of_members(oid::ANYRANGE, args),
        }
    }
}
