//! The system tables: the keys and the encoded rows of descriptors.
//!
//! A key consists of `table id u32be, index id 0 u32be` and a number (u32be) or a name. Every relation's name
//! has a row of its own, so two transactions that create the same name conflict.

use super::objects::{TypeRules, TypeShape};
use bytes::{BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;
use shardforge_value::types::DataType;

use super::descriptor::{DatabaseDescriptor, SequenceDescriptor, TableDescriptor};
use super::first_table;
use super::index::IndexOptions;
use super::inline_partition::InlinePartitions;
use super::objects::{
    CommentDescriptor, DefaultSetting, ExtensionDescriptor, SchemaDescriptor, TableLineage,
    TypeDescriptor, ViewDescriptor,
};
use super::partition::Partitioning;
use super::property::PropertyVisitor;
use super::stored::Resolutions;
use super::stored::{decode_resolved, resolutions};
use shardforge_base::auth::principal::Principal;
use shardforge_base::codec::{
    CodecError, from_postcard, from_versioned, split_version, to_versioned,
};
use shardforge_base::format::{self, Format};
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
    Protections = 16,
    /// Statistics of tables, by OID. They do not belong to a version of the catalog.
    Statistics = 17,
    /// [`TableLineage`] by OID.
    Lineage = 18,
    /// One row with all replication slots, and one with the oldest position of those of backups.
    Slots = 19,
    /// The positions of subscriptions, by OID.
    Subscriptions = 20,
}

/// The system tables of a snapshot. Most objects depend only on those of earlier tables.
pub const TABLES: [SystemTable; 13] = [
    SystemTable::Databases,
    SystemTable::Principals,
    SystemTable::Protections,
    SystemTable::Schemas,
    SystemTable::Types,
    SystemTable::Tables,
    SystemTable::Sequences,
    SystemTable::Views,
    SystemTable::Comments,
    SystemTable::Extensions,
    SystemTable::Routines,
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

/// A descriptor that is stored as a row of a system table.
pub trait Described: Clone + Serialize + DeserializeOwned {
    /// The system table that contains it.
    const TABLE: SystemTable;
    /// The format of its row.
    const FORMAT: Format;
    /// The key of its row.
    fn key(&self) -> Key;

    /// Lists the fields that are stored under a name.
    fn properties(&mut self, _all: &mut PropertyVisitor) {}

    /// Whether it uses a data type in a way that programs before cluster version 10 would misread.
    fn has_new_types(&self) -> bool {
        self.has_type(DataType::is_new)
    }

    /// Whether it contains a data type that passes a test.
    fn has_type(&self, _test: fn(&DataType) -> bool) -> bool {
        false
    }

    /// Encodes it as a row.
    fn encode(&self) -> Bytes {
        let mut all = PropertyVisitor::default();
        self.clone().properties(&mut all);
        all.feature("types", self.has_new_types());
        all.feature("newest types", self.has_type(DataType::is_newest));
        all.feature("nested array type", self.has_type(DataType::is_nested));
        all.join(self.encode_fields())
    }

    /// Encodes it without its properties.
    fn encode_fields(&self) -> Bytes {
        to_versioned(Self::FORMAT, self)
    }

    /// Decodes a row. Never panics.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not a descriptor of this kind.
    fn decode(row: &[u8]) -> Result<Self, CodecError> {
        let Some((mut all, fields)) = PropertyVisitor::split(row)? else {
            return Self::decode_fields(row);
        };
        let mut descriptor = Self::decode_fields(&fields)?;
        descriptor.properties(&mut all);
        all.feature("types", true);
        all.feature("newest types", true);
        all.feature("nested array type", true);
        all.finish().map(|()| descriptor)
    }

    /// Decodes the result of [`Self::encode_fields`].
    ///
    /// # Errors
    ///
    /// As [`Self::decode`].
    fn decode_fields(row: &[u8]) -> Result<Self, CodecError> {
        from_versioned(Self::FORMAT, row)
    }
}

impl Described for DatabaseDescriptor {
    const TABLE: SystemTable = SystemTable::Databases;
    const FORMAT: Format = format::DATABASE;

    fn properties(&mut self, all: &mut PropertyVisitor) {
        all.field("locales", 0, &mut self.locales);
        all.field("default collation", 0, &mut self.collation);
        all.field("connection limit", 0, &mut self.connection_limit);
        all.field("closed", 0, &mut self.is_closed);
        all.field("template", 0, &mut self.is_template);
        all.field("publications", 0, &mut self.publications);
        all.field("subscriptions", 0, &mut self.subscriptions);
        all.field("records changes", 0, &mut self.records_changes);
    }

    fn key(&self) -> Key {
        Self::TABLE.key_of_name(&self.name)
    }
}

impl Described for TableDescriptor {
    const TABLE: SystemTable = SystemTable::Tables;
    const FORMAT: Format = format::TABLE;

    fn has_new_types(&self) -> bool {
        let mut keys = self
            .indexes
            .iter()
            .filter(|index| index.unique || index.constraint)
            .flat_map(|index| index.columns.iter().map(|key| index.key_type(self, key.column)));
        keys.any(|ty| *ty == DataType::Jsonb) || self.has_type(DataType::is_new)
    }

    fn has_type(&self, test: fn(&DataType) -> bool) -> bool {
        let computed = self.indexes.iter().flat_map(|index| &index.options.expressions);
        self.columns.iter().any(|own| test(&own.ty))
            || self.dropped.iter().any(|own| test(&own.ty))
            || computed.map(|(_, ty)| ty).any(test)
    }

    fn key(&self) -> Key {
        Self::TABLE.key(&self.oid.to_be_bytes())
    }

    fn properties(&mut self, all: &mut PropertyVisitor) {
        super::stored::HasStoredSql::text_properties(self, all);
        all.field("skips references", 0, &mut self.skips_references);
        self.triggers.iter_mut().enumerate().for_each(|(at, own)| own.properties(at, all));
        all.field("tuning", 0, &mut self.tuning);
        self.tuning.statistics.iter_mut().enumerate().for_each(|(at, own)| own.properties(at, all));
        all.field("of type", 0, &mut self.of_type);
        all.field("published", 0, &mut self.published);
        all.field("dropped fields", 0, &mut self.gaps);
        all.feature("interval fields", self.columns.iter().any(|own| own.rules.has_fields()));
        for (at, column) in self.columns.iter_mut().enumerate() {
            all.field("column tuning", at, &mut column.tuning);
            all.field("repeats default", at, &mut column.repeats_default);
        }
        all.feature("vector index", self.indexes.iter().any(|own| own.options.is_approximate()));
        all.field("inheritance", 0, &mut self.inheritance);
        all.feature(
            "exclusion of overlaps",
            self.indexes.iter().any(|own| own.excludes_shapes(self)),
        );
        all.feature("compound partition key", self.restore_bounds());
        self.parent.iter_mut().for_each(|link| all.field("reordered", 0, &mut link.is_reordered));
        all.feature("deferrable primary key", self.declared_key().is_some_and(|key| !key.unique));
        let key = self.partitioning.iter_mut().map(|own| &mut own.key);
        for (at, index) in self.indexes.iter_mut().chain(key).enumerate() {
            all.field("index tuning", at, &mut index.options.tuning);
            all.field("class parameters", at, &mut index.options.class_parameters);
            all.field("revised", at, &mut index.options.is_revised[0]);
            all.field("revised again", at, &mut index.options.is_revised[1]);
            all.field("revised case", at, &mut index.options.is_revised[2]);
            all.field("omits weights", at, &mut index.options.omits_weights);
            all.field("index collation", at, &mut index.options.collation);
            if let Some(build) = &mut index.options.build {
                all.field("build attempts", at, &mut build.attempts);
            }
        }
        for (at, job) in self.jobs.iter_mut().enumerate() {
            all.field("job attempts", at, &mut job.attempts);
        }
    }

    fn decode_fields(row: &[u8]) -> Result<Self, CodecError> {
        match split_version(Self::FORMAT, row)? {
            (1, table) => first_table::decode(table),
            (2, table) => from_postcard(table),
            (7, parts) => {
                let (flags, jobs, rest): (Vec<_>, _, Vec<u8>) = from_postcard(parts)?;
                let mut table = Self { jobs, ..Self::decode_fields(&[&[6], &rest[..]].concat())? };
                for (index, own) in table.indexes.iter_mut().zip(flags) {
                    (index.options.is_covering, index.options.is_adopted_key) = own;
                }
                Ok(table)
            }
            (6, parts) => {
                type StoredKey = (Box<Partitioning>, IndexOptions, Vec<Resolutions>);
                let (key, parent, rest): (Option<StoredKey>, _, Vec<u8>) = from_postcard(parts)?;
                let partitioning = key.map(|(mut own, mut options, all)| {
                    options
                        .stored_mut()
                        .zip(all)
                        .for_each(|(text, resolved)| *text.resolved = resolved);
                    own.key.options = options;
                    own
                });
                Ok(Self {
                    partitioning,
                    parent,
                    ..Self::decode_fields(&[&[5], &rest[..]].concat())?
                })
            }
            (5, parts) => {
                let (states, rest): (Vec<_>, Vec<u8>) = from_postcard(parts)?;
                let mut table = Self::decode_fields(&[&[4], &rest[..]].concat())?;
                table.indexes.iter_mut().zip(states).for_each(|(index, state)| {
                    (index.options.is_inverted, index.options.build) = state
                });
                Ok(table)
            }
            (version, parts) => {
                decode_resolved(parts, 3 < version, |parts: (Self, Vec<_>, Vec<_>, _, _)| {
                    let (mut table, rules, options, triggers, (materialized, partitioning)) = parts;
                    table
                        .columns
                        .iter_mut()
                        .zip(rules)
                        .for_each(|(column, rules)| column.rules = rules);
                    table
                        .indexes
                        .iter_mut()
                        .zip(options)
                        .for_each(|(index, options)| index.options = options);
                    let partitioning =
                        Option::map(partitioning, |own: InlinePartitions| own.partitioning(&table));
                    Self { triggers, partitioning, materialized, ..table }
                })
            }
        }
    }

    /// The fields of each version follow those of the version before. Versions 5 to 7 contain the version before. A table has the
    /// oldest version that can describe it, so that the previous program can read it.
    fn encode_fields(&self) -> Bytes {
        let rules: Vec<_> = self.columns.iter().map(|column| column.rules).collect();
        let options: Vec<_> = self.indexes.iter().map(|index| &index.options).collect();
        let kinds = (&self.materialized, InlinePartitions::of(self));
        let states: Vec<_> = options.iter().map(|own| (own.is_inverted, own.build)).collect();
        let flags = Vec::from_iter(options.iter().map(|own| (own.is_covering, own.is_adopted_key)));
        let fourth = to_versioned(
            Format { version: 4, ..Self::FORMAT },
            &(self, rules, options, &self.triggers, kinds, resolutions(self)),
        );
        let fifth =
            || to_versioned(Format { version: 5, ..Self::FORMAT }, &(&states, &fourth[1..]));
        let converted = self.converted_bounds(true);
        let key = converted.as_ref().or(self.routing()).map(|own| {
            (
                own,
                &own.key.options,
                Vec::from_iter(own.key.options.stored().map(|text| &text.resolved)),
            )
        });
        let sixth = || {
            to_versioned(
                Format { version: 6, ..Self::FORMAT },
                &(&key, &self.parent, &fifth()[1..]),
            )
        };
        if !self.jobs.is_empty() || flags.iter().any(|own| *own != (false, false)) {
            to_versioned(Self::FORMAT, &(flags, &self.jobs, &sixth()[1..]))
        } else if key.is_some() || self.parent.is_some() {
            sixth()
        } else if states.iter().any(|state| *state != (false, None)) {
            fifth()
        } else {
            fourth
        }
    }
}

impl Described for SequenceDescriptor {
    const TABLE: SystemTable = SystemTable::Sequences;
    const FORMAT: Format = format::SEQUENCE;

    fn properties(&mut self, all: &mut PropertyVisitor) {
        all.field("unlogged", 0, &mut self.is_unlogged);
    }
    fn key(&self) -> Key {
        Self::TABLE.key(&self.oid.to_be_bytes())
    }

    fn encode_fields(&self) -> Bytes {
        to_versioned(Self::FORMAT, &(self, self.sets))
    }

    fn decode_fields(row: &[u8]) -> Result<Self, CodecError> {
        match split_version(Self::FORMAT, row)? {
            (1, sequence) => from_postcard(sequence),
            (_, sequence_and_sets) => {
                let (sequence, sets): (Self, u32) = from_postcard(sequence_and_sets)?;
                Ok(Self { sets, ..sequence })
            }
        }
    }
}

impl Described for SchemaDescriptor {
    const TABLE: SystemTable = SystemTable::Schemas;
    const FORMAT: Format = format::SCHEMA;
    fn key(&self) -> Key {
        schema_key(self.database, &self.name)
    }
}

impl Described for TypeDescriptor {
    const TABLE: SystemTable = SystemTable::Types;
    const FORMAT: Format = format::TYPE;

    fn properties(&mut self, all: &mut PropertyVisitor) {
        super::stored::HasStoredSql::text_properties(self, all);
        if let TypeShape::Domain(own) = &mut self.shape {
            all.field("collation", 0, &mut own.collation);
            all.feature("interval fields", own.rules.has_fields());
        }
        if let TypeShape::Range(own) = &mut self.shape {
            all.field("domain of bounds", 0, &mut own.domain);
        }
        all.field("field rules", 0, &mut self.field_rules);
        for (at, own) in self.field_rules.iter_mut().enumerate() {
            all.field("field collation", at, &mut own.collation);
        }
        all.field("dropped fields", 0, &mut self.gaps);
        all.feature("interval fields", self.field_rules.iter().any(TypeRules::has_fields));
        all.feature("range type", matches!(self.shape, TypeShape::Range(_)));
    }

    fn has_type(&self, test: fn(&DataType) -> bool) -> bool {
        match &self.shape {
            TypeShape::Enum | TypeShape::Range(_) => false,
            TypeShape::Domain(domain) => test(&domain.base),
            TypeShape::Composite(fields) => fields.iter().any(|(_, ty)| test(ty)),
        }
    }

    fn key(&self) -> Key {
        let names = [self.definition.schema.as_str(), self.definition.name.as_str()];
        Self::TABLE.key_in(self.database, &names)
    }

    fn encode_fields(&self) -> Bytes {
        to_versioned(Self::FORMAT, &(self, &self.shape, resolutions(self)))
    }

    fn decode_fields(row: &[u8]) -> Result<Self, CodecError> {
        match split_version(Self::FORMAT, row)? {
            (1, ty) => from_postcard(ty),
            (version, parts) => {
                decode_resolved(parts, 2 < version, |(ty, shape)| Self { shape, ..ty })
            }
        }
    }
}

impl Described for DefaultSetting {
    const TABLE: SystemTable = SystemTable::DefaultSettings;
    const FORMAT: Format = format::DEFAULT_SETTING;

    /// More specific defaults sort later.
    fn key(&self) -> Key {
        Self::TABLE.key_in(self.role, &[&self.database.to_string(), &self.name])
    }
}

impl Described for TableLineage {
    const TABLE: SystemTable = SystemTable::Lineage;
    const FORMAT: Format = format::LINEAGE;
    fn key(&self) -> Key {
        Self::TABLE.key(&self.table.to_be_bytes())
    }
}

impl Described for ViewDescriptor {
    const TABLE: SystemTable = SystemTable::Views;
    const FORMAT: Format = format::VIEW;

    fn has_type(&self, test: fn(&DataType) -> bool) -> bool {
        self.columns.iter().any(|own| test(&own.ty))
    }

    fn properties(&mut self, all: &mut PropertyVisitor) {
        super::stored::HasStoredSql::text_properties(self, all);
        self.settings.properties(all);
    }
    fn key(&self) -> Key {
        Self::TABLE.key(&self.oid.to_be_bytes())
    }

    fn encode_fields(&self) -> Bytes {
        to_versioned(Self::FORMAT, &(self, resolutions(self)))
    }

    fn decode_fields(row: &[u8]) -> Result<Self, CodecError> {
        let (version, parts) = split_version(Self::FORMAT, row)?;
        decode_resolved(parts, 1 < version, |own: Self| own)
    }
}

impl Described for CommentDescriptor {
    const TABLE: SystemTable = SystemTable::Comments;
    const FORMAT: Format = format::COMMENT;
    fn key(&self) -> Key {
        let parts = [self.class, self.object, self.part].map(u32::to_be_bytes);
        Self::TABLE.key(&parts.concat())
    }
}

impl Described for ExtensionDescriptor {
    const TABLE: SystemTable = SystemTable::Extensions;
    const FORMAT: Format = format::EXTENSION;

    fn properties(&mut self, all: &mut PropertyVisitor) {
        all.field("dependents", 0, &mut self.dependents);
        all.field("members", 0, &mut self.members);
    }

    fn key(&self) -> Key {
        Self::TABLE.key_in(self.database, &[&self.name])
    }
}

impl Described for Principal {
    const TABLE: SystemTable = SystemTable::Principals;
    const FORMAT: Format = format::ROLE;
    fn key(&self) -> Key {
        Self::TABLE.key_of_name(&self.name)
    }

    fn encode_fields(&self) -> Bytes {
        to_versioned(Self::FORMAT, &(self, &self.options))
    }

    fn decode_fields(row: &[u8]) -> Result<Self, CodecError> {
        match split_version(Self::FORMAT, row)? {
            (1, role) => from_postcard(role),
            (_, parts) => from_postcard(parts).map(|(role, options)| Self { options, ..role }),
        }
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
