//! The system tables: the keys and the encoded rows of descriptors.
//!
//! A key consists of `table id u32be, index id 0 u32be` and a number (u32be) or a name. Every relation's name
//! has a row of its own, so two transactions that create the same name conflict.

use bytes::{BufMut, Bytes, BytesMut};

use super::descriptor::{DatabaseDescriptor, SequenceDescriptor, TableDescriptor};
use super::objects::{
    CommentDescriptor, DefaultSetting, ExtensionDescriptor, SchemaDescriptor, TableLineage,
    TypeDescriptor, ViewDescriptor,
};
use super::snapshot::Catalog;
use shardforge_base::auth::principal::Principal;
use shardforge_base::codec::{CodecError, from_named, to_named};
use shardforge_base::format::{self, ClusterVersion, Format};
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::IndexRef;

/// The system tables.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SystemTable {
    /// [`DatabaseDescriptor`] by name.
    Databases = 1,
    /// [`TableDescriptor`] by oid.
    Tables = 2,
    /// [`SequenceDescriptor`] by oid.
    Sequences = 3,
    /// The next value of a sequence, by oid.
    SequenceValues = 4,
    /// [`Principal`] by name.
    Principals = 5,
    /// Counters by name.
    Counters = 6,
    /// The oid of a relation by (database, schema, name).
    RelationNames = 7,
    /// [`SchemaDescriptor`] by (database, name).
    Schemas = 8,
    /// [`TypeDescriptor`] by (database, schema, name).
    Types = 9,
    /// [`ViewDescriptor`] by oid.
    Views = 10,
    /// [`CommentDescriptor`] by (class, object, part).
    Comments = 11,
    /// [`ExtensionDescriptor`] by (database, name).
    Extensions = 12,
    /// Transactions of PREPARE TRANSACTION by name.
    PreparedTransactions = 13,
    /// Functions and procedures, by database, schema, name and input types.
    Routines = 14,
    /// Defaults of settings, by role, database and name.
    DefaultSettings = 15,
    /// Privileges and policies.
    AccessControls = 16,
    /// Statistics of tables, by OID. They do not belong to a version of the catalog.
    Statistics = 17,
    /// [`TableLineage`] by OID.
    Lineage = 18,
    /// One row with all replication slots.
    Slots = 19,
    /// The positions of subscriptions, by OID.
    Subscriptions = 20,
    /// Operators, by database, schema, name and operand types.
    Operators = 21,
    /// Casts, by database, source type and target type.
    Casts = 22,
    /// Collations, by database, schema and name.
    Collations = 23,
    /// Text search configurations, by database, schema and name.
    TextConfigurations = 24,
    /// Text search dictionaries, by database, schema and name.
    TextDictionaries = 25,
    /// Publications, by database and name.
    Publications = 26,
}

/// The system tables of a snapshot. Most objects depend only on those of earlier tables.
pub const TABLES: [SystemTable; 19] = [
    SystemTable::Databases,
    SystemTable::Principals,
    SystemTable::AccessControls,
    SystemTable::Schemas,
    SystemTable::Types,
    SystemTable::Tables,
    SystemTable::Sequences,
    SystemTable::Views,
    SystemTable::Comments,
    SystemTable::Extensions,
    SystemTable::Routines,
    SystemTable::Operators,
    SystemTable::Casts,
    SystemTable::Collations,
    SystemTable::TextConfigurations,
    SystemTable::TextDictionaries,
    SystemTable::Publications,
    SystemTable::DefaultSettings,
    SystemTable::Lineage,
];

impl SystemTable {
    /// Returns the keys of all tables of a snapshot.
    pub fn definitions() -> Vec<(IndexRef, Span)> {
        TABLES.iter().map(|table| (table.index_ref(), table.span())).collect()
    }

    /// How requests address the table.
    pub fn index_ref(self) -> IndexRef {
        IndexRef { table: TableId(self as u32), version: 1, index: IndexId(0) }
    }

    /// The range of all its keys.
    pub fn span(self) -> Span {
        Span::prefix(self.key(&[]))
    }

    /// Returns the key of a row.
    pub fn key(self, rest: &[u8]) -> Key {
        let mut key = BytesMut::with_capacity(8 + rest.len());
        key.put_u32(self as u32);
        key.put_u32(0);
        key.put_slice(rest);
        Key(key.freeze())
    }

    /// Returns the key of a row that is identified by a name. A zero byte ends the name, and names contain
    /// none. No key is therefore a prefix of another; otherwise the store would mix up their versions.
    pub fn key_of_name(self, name: &str) -> Key {
        self.key(&[name.as_bytes(), &[0]].concat())
    }

    /// Returns the key of a row that is identified by a name in a database. The parts are a schema and the name of an
    /// object in it, or the name of a schema.
    pub(crate) fn key_in(self, database: u32, parts: &[&str]) -> Key {
        let mut rest = BytesMut::with_capacity(64);
        rest.put_u32(database);
        for part in parts {
            rest.put_slice(part.as_bytes());
            // Names contain no zero byte. Without it, the key of `t` would be a prefix of the key of `t_pkey`.
            rest.put_u8(0);
        }
        self.key(&rest)
    }
}

/// Returns the key of the row for a relation's name.
pub fn relation_key(database: u32, schema: &str, name: &str) -> Key {
    SystemTable::RelationNames.key_in(database, &[schema, name])
}

/// Returns the key of the row for a schema.
pub fn schema_key(database: u32, name: &str) -> Key {
    SystemTable::Schemas.key_in(database, &[name])
}

/// A descriptor that is stored as a row of a system table: a version byte, and MessagePack with the names of its fields.
pub trait Descriptor: Clone {
    /// The system table that contains it.
    const TABLE: SystemTable;
    /// The format of its row.
    const FORMAT: Format;
    /// The key of its row.
    fn key(&self) -> Key;

    /// Encodes it as a row.
    fn encode(&self) -> Bytes;

    /// Decodes a row. Never panics.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not a descriptor of this kind, or have an unknown field.
    fn decode(row: &[u8]) -> Result<Self, CodecError>;
}

/// Implements [`Descriptor::encode`] and [`Descriptor::decode`]. Each crate that calls a provided method would compile it again.
#[macro_export]
macro_rules! named_codec {
    () => {
        fn encode(&self) -> bytes::Bytes {
            shardforge_base::codec::to_named(Self::FORMAT, self)
        }

        fn decode(row: &[u8]) -> Result<Self, shardforge_base::codec::CodecError> {
            shardforge_base::codec::from_named(Self::FORMAT, row)
        }
    };
}

impl Catalog {
    /// Returns the name of a field in an uncommitted row that a cluster of `version` lacks, or `None` if it has all of them.
    pub fn unsupported_field(&self, version: ClusterVersion) -> Option<&'static str> {
        let source = self.source();
        let rows = source.uncommitted.iter().filter(|id| TABLES[id.0] == SystemTable::Tables);
        let mut tables = rows.filter_map(|id| TableDescriptor::decode(source.rows.get(id)?).ok());
        (version < ClusterVersion::TEST && tables.any(|table| table.upgrade_test))
            .then_some("upgrade_test")
    }
}

impl Descriptor for DatabaseDescriptor {
    const TABLE: SystemTable = SystemTable::Databases;
    const FORMAT: Format = format::DATABASE;
    named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key_of_name(&self.name)
    }
}

impl Descriptor for TableDescriptor {
    const TABLE: SystemTable = SystemTable::Tables;
    const FORMAT: Format = format::TABLE;

    fn encode(&self) -> Bytes {
        match self.converted_bounds(true) {
            Some(partitioning) => {
                let partitioning = Some(Box::new(partitioning));
                to_named(Self::FORMAT, &Self { partitioning, ..self.clone() })
            }
            None => to_named(Self::FORMAT, self),
        }
    }

    fn decode(row: &[u8]) -> Result<Self, CodecError> {
        let mut table: Self = from_named(Self::FORMAT, row)?;
        table.restore_bounds();
        Ok(table)
    }

    fn key(&self) -> Key {
        Self::TABLE.key(&self.oid.to_be_bytes())
    }
}

impl Descriptor for SequenceDescriptor {
    const TABLE: SystemTable = SystemTable::Sequences;
    const FORMAT: Format = format::SEQUENCE;
    named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key(&self.oid.to_be_bytes())
    }
}

impl Descriptor for SchemaDescriptor {
    const TABLE: SystemTable = SystemTable::Schemas;
    const FORMAT: Format = format::SCHEMA;
    named_codec!();

    fn key(&self) -> Key {
        schema_key(self.database, &self.name)
    }
}

impl Descriptor for TypeDescriptor {
    const TABLE: SystemTable = SystemTable::Types;
    const FORMAT: Format = format::TYPE;
    named_codec!();

    fn key(&self) -> Key {
        let names = [self.definition.schema.as_str(), self.definition.name.as_str()];
        Self::TABLE.key_in(self.database, &names)
    }
}

impl Descriptor for DefaultSetting {
    const TABLE: SystemTable = SystemTable::DefaultSettings;
    const FORMAT: Format = format::DEFAULT_SETTING;
    named_codec!();

    /// More specific defaults sort later.
    fn key(&self) -> Key {
        Self::TABLE.key_in(self.role, &[&self.database.to_string(), &self.name])
    }
}

impl Descriptor for TableLineage {
    const TABLE: SystemTable = SystemTable::Lineage;
    const FORMAT: Format = format::LINEAGE;
    named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key(&self.table.to_be_bytes())
    }
}

impl Descriptor for ViewDescriptor {
    const TABLE: SystemTable = SystemTable::Views;
    const FORMAT: Format = format::VIEW;
    named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key(&self.oid.to_be_bytes())
    }
}

impl Descriptor for CommentDescriptor {
    const TABLE: SystemTable = SystemTable::Comments;
    const FORMAT: Format = format::COMMENT;
    named_codec!();

    fn key(&self) -> Key {
        let parts = [self.class, self.object, self.part].map(u32::to_be_bytes);
        Self::TABLE.key(&parts.concat())
    }
}

impl Descriptor for ExtensionDescriptor {
    const TABLE: SystemTable = SystemTable::Extensions;
    const FORMAT: Format = format::EXTENSION;
    named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key_in(self.database, &[&self.name])
    }
}

impl Descriptor for Principal {
    const TABLE: SystemTable = SystemTable::Principals;
    const FORMAT: Format = format::ROLE;
    named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key_of_name(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_names_are_not_prefixes_of_each_other() {
        for table in [SystemTable::Databases, SystemTable::Principals] {
            let keys = ["app", "app_test"].map(|name| table.key_of_name(name));
            assert!(!keys[1].0.starts_with(&keys[0].0), "{table:?}");
        }
        let keys = ["t", "t_pkey"].map(|name| relation_key(5, "public", name));
        assert!(!keys[1].0.starts_with(&keys[0].0));
    }
}
