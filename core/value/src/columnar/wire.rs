//! The form in which fragments and their results travel between nodes.
//!
//! # Format
//!
//! A version byte and MessagePack with the names of all fields and variants. So a program refuses an expression of a newer
//! program, and does not take it for another one. Row types and the range types of users have no such form.

use std::sync::Arc;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::batch::{BatchBuilder, ColumnBatch};
use super::column::VectorData;
use super::join::{JoinSpec, JoinTable};
use super::stored::{StoredDatum, StoredVector};
use crate::datum::Datum;
use crate::expr::Expr;
use crate::types::DataType;
use crate::types::datetime::Zone;
use crate::types::enums::EnumType;
use shardforge_base::codec::{CodecError, split_version};
use shardforge_base::{format, limit, stack, work};

/// Encodes a fragment, a stage or a batch. Returns `None` if a part of it has no form for other nodes.
pub fn to_wire<T: Serialize>(value: &T) -> Option<Vec<u8>> {
    let mut out = vec![format::FRAGMENT.version];
    rmp_serde::encode::write_named(&mut out, value).ok()?;
    work::charge_bytes(out.len());
    Some(out)
}

/// Decodes the result of [`to_wire`].
///
/// # Errors
///
/// If the bytes have another version, or are not a value of this program.
///
/// # Panics
///
/// It may panic if the parts of a batch do not fit together. Call it within the border of a statement.
pub fn from_wire<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    work::charge_bytes(bytes.len());
    rmp_serde::from_slice(split_version(format::FRAGMENT, bytes)?.1)
        .map_err(|_| CodecError::Malformed("not a part of a fragment"))
}

/// A type with its definition. The stored form of a user's type has only its OID.
#[derive(Serialize, Deserialize)]
enum WireType {
    BuiltIn(DataType),
    Enum(Arc<EnumType>),
    EnumArray(Arc<EnumType>),
}

impl WireType {
    fn new<E: serde::ser::Error>(ty: &DataType) -> Result<Self, E> {
        match (ty, ty.innermost()) {
            (DataType::Enum(enum_type), _) => Ok(Self::Enum(Arc::clone(enum_type))),
            (_, DataType::Enum(enum_type)) if !ty.is_nested() => {
                Ok(Self::EnumArray(Arc::clone(enum_type)))
            }
            _ if DataType::from_oid(ty.oid(), ty.typmod()).as_ref() == Some(ty) => {
                Ok(Self::BuiltIn(ty.clone()))
            }
            _ => Err(E::custom("a type needs the catalog")),
        }
    }

    fn into_type(self) -> DataType {
        match self {
            Self::BuiltIn(ty) => ty,
            Self::Enum(enum_type) => DataType::Enum(enum_type),
            Self::EnumArray(enum_type) => DataType::array_of(DataType::Enum(enum_type)),
        }
    }
}

/// A value whose stored form is incomplete. Its fields have `#[serde(with = "crate::columnar::wire")]`.
pub(crate) trait WireForm: Sized {
    fn write<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error>;
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error>;
}

pub(crate) fn serialize<S: Serializer>(value: &impl WireForm, out: S) -> Result<S::Ok, S::Error> {
    value.write(out)
}

pub(crate) fn deserialize<'de, T: WireForm, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
    T::read(input)
}

impl WireForm for DataType {
    fn write<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        WireType::new::<S::Error>(self)?.serialize(out)
    }

    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        WireType::deserialize(input).map(WireType::into_type)
    }
}

impl WireForm for Vec<DataType> {
    fn write<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        self.iter().map(WireType::new).collect::<Result<Vec<_>, S::Error>>()?.serialize(out)
    }

    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Ok(Vec::deserialize(input)?.into_iter().map(WireType::into_type).collect())
    }
}

/// Values, and the types whose positions they contain.
#[derive(Serialize, Deserialize)]
struct WithTypes<T>(T, #[serde(with = "crate::columnar::wire")] Vec<DataType>);

impl WireForm for Datum {
    fn write<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut types = Vec::new();
        WithTypes(StoredDatum::new(self, &mut types), types).serialize(out)
    }

    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let WithTypes(value, types) = WithTypes::<StoredDatum>::deserialize(input)?;
        Ok(value.datum(&types))
    }
}

impl WireForm for Zone {
    fn write<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        self.name().serialize(out)
    }

    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Self::of_setting(&String::deserialize(input)?).map_err(D::Error::custom)
    }
}

impl Serialize for Expr {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, out)
    }
}

impl<'de> Deserialize<'de> for Expr {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        stack::check().map_err(D::Error::custom)?;
        Self::deserialize(input)
    }
}

impl ColumnBatch {
    /// Returns the size of the rows in bytes, if each had its own copy of the values that it shares.
    pub(super) fn unshared_bytes(&self) -> usize {
        let bytes = |at| match &self.vector(at).data {
            VectorData::Same(Datum::Null) => 0,
            VectorData::Same(value) => self.len * value.size_bytes(),
            VectorData::Words(..) => 8 * self.len,
            VectorData::Texts(ids, strings, _) => {
                let valid = ids.iter().filter(|id| (**id as usize) < strings.count());
                8 * self.len + valid.map(|id| strings.get(*id).len()).sum::<usize>()
            }
            VectorData::Datums(values, _) => values.iter().map(Datum::size_bytes).sum(),
        };
        self.len + (0..self.columns.len()).map(bytes).sum::<usize>()
    }
}

impl Serialize for ColumnBatch {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let mut types = Vec::new();
        WithTypes((self.len, self.stored_vectors(&mut types)), types).serialize(out)
    }
}

impl<'de> Deserialize<'de> for ColumnBatch {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let WithTypes((len, stored), types) =
            WithTypes::<(usize, Vec<StoredVector>)>::deserialize(input)?;
        // A row of NULLs takes no space in a message, but counts as one byte for its sender.
        if limit::SCAN_BYTES_MAX < len {
            return Err(D::Error::custom("too many rows"));
        }
        Ok(Self::of_stored(len, stored, &types))
    }
}

/// Only the rows travel. The receiver builds the table again.
impl Serialize for JoinTable {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        (&self.spec, self.input()).serialize(out)
    }
}

impl<'de> Deserialize<'de> for JoinTable {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let (spec, batch) = <(JoinSpec, ColumnBatch)>::deserialize(input)?;
        let mut rows = BatchBuilder::default();
        rows.append(&batch);
        Ok(Self::new(spec, rows))
    }
}
