//! Properties that only some data types have.

use super::DataType;
use super::geometry::format::is_geometric;
use super::type_table::oid;

/// The compound types that programs before cluster version 10 can store.
#[rustfmt::skip]
const EARLY_COMPOUNDS: &[u32] = &[
    oid::XML, oid::BIT, oid::VARBIT, oid::TSQUERY, oid::TSVECTOR, oid::REGCONFIG, oid::JSONPATH, oid::CITEXT,
    oid::HSTORE, oid::MONEY, oid::MACADDR, oid::TIMETZ, oid::INET, oid::CIDR, oid::ANYRANGE, oid::INT4RANGE,
    oid::INT8RANGE, oid::NUMRANGE, oid::TSRANGE, oid::TSTZRANGE, oid::DATERANGE,
];

/// The compound types that cluster version 10 has added, besides the geometric ones.
#[rustfmt::skip]
const LATER_COMPOUNDS: &[u32] = &[
    oid::REFCURSOR, oid::REGDICTIONARY, oid::LTREE, oid::LQUERY, oid::LTXTQUERY, oid::VECTOR, oid::TID, oid::XID8, oid::PG_LSN, oid::MACADDR8,
    oid::INT4MULTIRANGE, oid::INT8MULTIRANGE, oid::NUMMULTIRANGE, oid::TSMULTIRANGE, oid::TSTZMULTIRANGE, oid::DATEMULTIRANGE, oid::ANYMULTIRANGE,
    oid::ANYCOMPATIBLE, oid::ANYCOMPATIBLEARRAY, oid::ANYCOMPATIBLENONARRAY, oid::ANYCOMPATIBLERANGE, oid::ANYCOMPATIBLEMULTIRANGE,
];

impl DataType {
    /// Whether it is a built-in type that programs before cluster version 10 cannot store.
    pub fn is_new(&self) -> bool {
        match self {
            Self::Compound(ty) => !EARLY_COMPOUNDS.contains(&ty.oid),
            Self::Array(element) => element.is_new(),
            Self::Reg(_) => true,
            _ => false, // a user-defined type has its own descriptor
        }
    }

    /// As [`Self::is_new`], for cluster version 11.
    pub fn is_newest(&self) -> bool {
        match self {
            Self::Compound(ty) => {
                self.is_new() && !is_geometric(ty.oid) && !LATER_COMPOUNDS.contains(&ty.oid)
            }
            Self::Array(element) => element.is_newest(),
            _ => false,
        }
    }

    /// Whether it is a geometric type. Its operators `=` and `<` define no order.
    pub fn is_geometric(&self) -> bool {
        matches!(self, Self::Compound(ty) if is_geometric(ty.oid))
    }

    /// Whether values can be sorted, grouped and stored in a B-tree.
    pub fn is_sortable(&self) -> bool {
        match self {
            Self::Json => false,
            Self::Compound(ty) => {
                !is_geometric(ty.oid)
                    && !matches!(
                        ty.oid,
                        oid::XML
                            | oid::JSONPATH
                            | oid::PG_SNAPSHOT
                            | oid::TXID_SNAPSHOT
                            | oid::LQUERY
                            | oid::LTXTQUERY
                    )
            }
            Self::Array(element) => element.is_sortable(),
            Self::Row(row) => row.types().all(Self::is_sortable),
            _ => true, // has a default operator class
        }
    }

    /// Returns the type of `value[n]` for a geometric type with a fixed number of parts.
    pub fn geometric_part(&self) -> Option<Self> {
        match self.oid() {
            oid::POINT | oid::LINE => Some(Self::Float8),
            oid::LSEG | oid::BOX => Some(Self::compound(oid::POINT)),
            _ => None,
        }
    }

    /// `typdelim`: the character between two values in the text of an array.
    pub fn delimiter(&self) -> char {
        if self.element().as_ref().unwrap_or(self).oid() == oid::BOX { ';' } else { ',' }
    }
}
