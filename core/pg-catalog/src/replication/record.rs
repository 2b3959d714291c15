//! The entries of a transaction in the change log. They describe their tables, so a reader needs no earlier catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use shardforge_base::codec::{CodecError, Reader, from_versioned, to_versioned};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::RECORDED_CHANGE;
use shardforge_value::codec::{FieldGaps, decode_field, encode_field};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::range_type::DefinedRange;
use shardforge_value::types::enums::EnumType;
use shardforge_value::types::record::RowType;

/// An entry of a recorded transaction.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum RecordedEntry {
    /// Describes a table for the entries after it.
    Table(RecordedTable),
    /// A change of one row.
    Row {
        /// The OID of its table.
        table: u32,
        /// Whether it is an update. Otherwise it has exactly one of the two rows.
        is_update: bool,
        /// The values of the replica identity before the change. An update that keeps its key has none.
        old: Option<RecordedRow>,
        /// The values after the change.
        new: Option<RecordedRow>,
    },
    /// The OIDs of emptied tables, and the flags of `pgoutput`.
    Truncate(Vec<u32>, u8),
}

impl RecordedEntry {
    pub fn encode(&self) -> Bytes {
        to_versioned(RECORDED_CHANGE, self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, SqlError> {
        from_versioned(RECORDED_CHANGE, bytes).map_err(damaged)
    }
}

pub(super) fn damaged(reason: impl std::fmt::Display) -> SqlError {
    SqlError::new(sqlstate::DATA_CORRUPTED, format!("change log: {reason}"))
}

/// One form of a changed row.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedRow {
    /// For each column 0 if it is null, or 1 and its value.
    values: Bytes,
    /// The positions of the publications whose row filters reject it.
    pub(super) rejected_by: Vec<usize>,
}

impl RecordedRow {
    /// Encodes the values of all columns.
    ///
    /// # Errors
    ///
    /// XX000 if a value does not have its type.
    pub fn new<'a>(
        values: impl Iterator<Item = (&'a DataType, &'a Datum)>,
        rejected_by: Vec<usize>,
    ) -> Result<Self, SqlError> {
        let mut out = Vec::with_capacity(128);
        for (ty, value) in values {
            out.push(u8::from(!value.is_null()));
            if !value.is_null() && !encode_field(&mut out, ty, value) {
                return Err(SqlError::new(
                    sqlstate::INTERNAL_ERROR,
                    "a published value has another type than its column",
                ));
            }
        }
        Ok(Self { values: out.into(), rejected_by })
    }

    pub(super) fn values(&self, types: &[DataType]) -> Result<Vec<Datum>, SqlError> {
        let reader = &mut Reader::new(&self.values);
        let value = |ty| if reader.u8()? == 0 { Ok(Datum::Null) } else { decode_field(reader, ty) };
        types.iter().map(value).collect::<Result<_, CodecError>>().map_err(damaged)
    }
}

/// A table at the time of a change.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedTable {
    /// Its OID.
    pub oid: u32,
    /// The types of its columns.
    pub types: Vec<RecordedType>,
    /// The tables under whose names its changes are published, by their levels above it.
    pub relations: BTreeMap<usize, RecordedRelation>,
    /// The publications that contain it.
    pub publications: Vec<RecordedPublication>,
}

/// The part of a publication that concerns one table.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedPublication {
    /// Its name.
    pub name: String,
    /// Whether it has inserts, updates, deletes and truncations.
    pub actions: [bool; 4],
    /// A key of [`RecordedTable::relations`].
    pub level: usize,
    /// The ordinals of the changed table that its column list omits.
    pub omitted: Vec<usize>,
}

/// A table as a consumer gets it.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedRelation {
    /// Its OID.
    pub oid: u32,
    /// Its schema and its name.
    pub names: [String; 2],
    /// `pg_class.relreplident`
    pub identity: u8,
    /// Its columns, without computed ones.
    pub columns: Vec<RecordedColumn>,
}

/// A column as a consumer gets it.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedColumn {
    /// Its name.
    pub name: String,
    /// Its ordinal in the changed table.
    pub ordinal: usize,
    /// Whether it belongs to the replica identity.
    pub is_key: bool,
    /// The OID and the modifier of its declared type.
    pub declared: (u32, i32),
}

/// A type with the definitions that its stored form omits.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum RecordedType {
    /// A type that needs no definition.
    BuiltIn(DataType),
    /// An array.
    Array(Box<Self>),
    /// An enumerated type.
    Enum(Box<EnumType>),
    /// The names and the bounds of a range type, and whether it is the multirange type.
    Range(Box<([EnumType; 2], Self)>, bool),
    /// The names, the fields and the dropped fields of a composite type.
    Row(Box<EnumType>, Vec<Self>, FieldGaps),
}

impl RecordedType {
    /// Converts a type. The recursion is as deep as that of its values.
    pub fn of(ty: &DataType) -> Self {
        match ty {
            DataType::Array(element) => Self::Array(Box::new(Self::of(element))),
            DataType::Enum(enum_type) => Self::Enum(Box::new((**enum_type).clone())),
            DataType::Range(range_type) => Self::Range(
                Box::new((range_type.names.clone(), Self::of(&range_type.bound))),
                range_type.is_multirange,
            ),
            DataType::Row(row_type) => {
                let schema = row_type.schema.clone();
                let name = row_type.name.clone();
                let names = EnumType {
                    array_oid: row_type.array_oid,
                    schema,
                    name,
                    ..EnumType::unresolved(row_type.oid)
                };
                Self::Row(
                    Box::new(names),
                    row_type.types().map(Self::of).collect(),
                    row_type.gaps.clone(),
                )
            }
            other => Self::BuiltIn(other.clone()),
        }
    }

    /// Returns a type that decodes and prints the same values.
    pub(super) fn restored(&self) -> DataType {
        match self {
            Self::BuiltIn(ty) => ty.clone(),
            Self::Array(element) => DataType::Array(Box::new(element.restored())),
            Self::Enum(enum_type) => DataType::Enum(Arc::new((**enum_type).clone())),
            &Self::Range(ref range, is_multirange) => DataType::Range(Arc::new(DefinedRange {
                names: range.0.clone(),
                bound: range.1.restored(),
                domain: None,
                is_multirange,
            })),
            Self::Row(names, fields, gaps) => {
                let fields = fields
                    .iter()
                    .map(|field_type| (String::new(), field_type.restored()))
                    .collect();
                let row = RowType::of_relation(names.oid, &names.schema, &names.name, fields);
                DataType::Row(Arc::new(RowType {
                    array_oid: names.array_oid,
                    gaps: gaps.clone(),
                    ..row
                }))
            }
        }
    }

    /// Returns its schema. That of a built-in type is empty.
    pub(super) fn schema(&self) -> &str {
        match self {
            Self::BuiltIn(_) => "",
            Self::Array(element) => element.schema(),
            Self::Enum(names) | Self::Row(names, ..) => &names.schema,
            Self::Range(range, is_multirange) => &range.0[usize::from(*is_multirange)].schema,
        }
    }
}
