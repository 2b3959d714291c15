//! Properties that only some data types have.

use super::DataType;
use super::geometry::format::is_geometric;
use super::type_table::oid;

impl DataType {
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
