//! Descriptors of databases, tables, indexes and sequences.
//!
//! Each descriptor is one MVCC row of a system table (`system_table.rs`). A
//! table has two numbers. Its `oid` identifies it in the catalog and never changes. Its `id` is the prefix of
//! its rows' keys; TRUNCATE and ADD PRIMARY KEY give the table a new one.
//!
//! # Invariants
//!
//! * The ordinal of a column is its position in `columns`. Plans, rows in memory and indexes use ordinals.
//! * The id of a column never changes and is never used again. It is the position of the value in stored rows, and
//!   `pg_attribute.attnum` is the id plus one. Columns are in the order of their ids. Every id below the largest one
//!   belongs to a column or to a dropped column.
//! * `indexes[0]` is the primary key (index id 0) if the rows are stored under one. Otherwise `hidden_rowid` is set.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::foreign_key::ForeignKeyDescriptor;
use super::index::IndexOptions;
use super::inheritance::Inheritance;
use super::objects::{MaterializedView, TypeRules};
use super::partition::{ParentTable, Partitioning};
use super::publication::PublicationEntry;
use super::routine::TriggerDescriptor;
use super::serial_routing::SerialRouting;
use super::stored::StoredSql;
use super::subscription::Subscription;
use super::tuning::{ColumnTuning, TableTuning};
use shardforge_base::codec::is_default;
use shardforge_base::error::{SqlError, SqlState};
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::time::Wall;
use shardforge_value::codec::FieldGaps;
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;

/// The first number for users' objects, as in PostgreSQL.
pub const FIRST_USER_OID: u32 = 16_384;

/// A database.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatabaseDescriptor {
    /// Its number.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// The role that owns it.
    pub owner: u32,
    /// `LC_COLLATE` and `LC_CTYPE` as they were given, unless they are the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub locales: [Option<String>; 2],
    /// Its default collation, unless that is the order of bytes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub collation: Option<super::collation::CollationDefinition>,
    /// Most sessions on one node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub connection_limit: Option<u32>,
    /// `ALLOW_CONNECTIONS false`
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_closed: bool,
    /// `IS_TEMPLATE`, which prevents its DROP.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_template: bool,
    /// Whether transactions record the changes of its published tables. It is set while a replication slot needs them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub records_changes: bool,
    /// Its subscriptions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub subscriptions: Vec<Subscription>,
}

/// A column of a table.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColumnDescriptor {
    /// Identifies the column in stored rows; never used twice in a table.
    pub id: u16,
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: DataType,
    /// Whether the column may contain NULL.
    #[serde(default, skip_serializing_if = "is_default")]
    pub nullable: bool,
    /// The default. For a column with [`Generated::Stored`], the expression that computes it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub default: Option<StoredSql>,
    /// `GENERATED …`, or `None` for an ordinary column.
    #[serde(default, skip_serializing_if = "is_default")]
    pub generated: Option<Generated>,
    /// The value in rows that were written before the column was added, in the encoding of `value::codec`. `None` stands
    /// for NULL.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missing: Option<Vec<u8>>,
    /// What the name of its type specifies beyond `ty`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rules: TypeRules,
    /// Its settings.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tuning: ColumnTuning,
    /// Set if its own default equals that of its domain. Without it, an equal default is a copy that follows the domain.
    #[serde(default, skip_serializing_if = "is_default")]
    pub repeats_default: bool,
}

impl ColumnDescriptor {
    /// Returns a nullable column without a default.
    pub fn new(id: u16, name: &str, ty: DataType) -> Self {
        let name = name.to_owned();
        Self {
            id,
            name,
            ty,
            nullable: true,
            default: None,
            generated: None,
            missing: None,
            rules: TypeRules::default(),
            tuning: ColumnTuning::default(),
            repeats_default: false,
        }
    }

    /// Returns the column as a partition has it.
    pub fn without_identity(&self) -> Self {
        match self.generated {
            Some(Generated::Always | Generated::ByDefault) => {
                Self { generated: None, default: None, ..self.clone() }
            }
            Some(Generated::Stored) | None => self.clone(),
        }
    }

    /// Returns the id of the index that stores its large values. They are removed like a dropped index when the column is gone.
    pub fn large_index(&self) -> IndexId {
        IndexId(0xffff_0000 | u32::from(self.id))
    }

    /// Returns the OID of the column's domain or other user-defined type.
    pub fn user_type(&self) -> Option<u32> {
        self.rules.domain.or(self.ty.user_oid())
    }

    /// Whether its value is computed from the other columns of the row.
    pub fn is_computed(&self) -> bool {
        self.generated == Some(Generated::Stored)
    }
}

/// How the values of a column with `GENERATED` are made.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Generated {
    /// `GENERATED ALWAYS AS IDENTITY`: from the sequence in the column's default.
    Always,
    /// `GENERATED BY DEFAULT AS IDENTITY`
    ByDefault,
    /// `GENERATED ALWAYS AS (…) STORED`
    Stored,
}

/// A column that was dropped. Rows that were written before contain its values.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DroppedColumn {
    /// Its id.
    pub id: u16,
    /// Its type.
    pub ty: DataType,
}

/// A CHECK constraint.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckDescriptor {
    /// Its number in `pg_constraint`.
    pub oid: u32,
    /// Its name, unique among the constraints of the table.
    pub name: String,
    /// The condition.
    pub expr: StoredSql,
    /// Ids of the columns in the condition, in the order of their first use.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<u16>,
    /// Whether all rows satisfy it. `NOT VALID` constraints are checked for new rows only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub valid: bool,
    /// `NO INHERIT`. A partitioned table cannot have such a constraint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_inherit: bool,
}

/// A key column of an index.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexColumn {
    /// Ordinal of the table's column.
    pub column: u16,
    /// Whether the largest value comes first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub descending: bool,
    /// Whether NULLs come first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub nulls_first: bool,
}

/// An index of a table. The primary key is an index, too.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexDescriptor {
    /// Identifies the index in keys: 0 for the primary key, a counter for an index that was created with its
    /// table, the oid for an index that was added later.
    pub id: IndexId,
    /// Its number in the catalog.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// Whether keys are unique (NULLs are distinct).
    #[serde(default, skip_serializing_if = "is_default")]
    pub unique: bool,
    /// Whether it is the primary key, and the rows are stored under it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary: bool,
    /// Whether the index belongs to a constraint (PRIMARY KEY, UNIQUE).
    #[serde(default, skip_serializing_if = "is_default")]
    pub constraint: bool,
    /// Its key columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<IndexColumn>,
    /// Its expressions, predicate and other options.
    #[serde(default, skip_serializing_if = "has_nothing_stored")]
    pub options: IndexOptions,
}

/// A table.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableDescriptor {
    /// Prefix of the keys of its rows.
    pub id: TableId,
    /// Its number in the catalog.
    pub oid: u32,
    /// Incremented with every change.
    pub version: u32,
    /// Number of its database.
    pub database: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The role that owns it.
    pub owner: u32,
    /// Its columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<ColumnDescriptor>,
    /// Its indexes, the primary key first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub indexes: Vec<IndexDescriptor>,
    /// Whether the table has no primary key. Its rows are then keyed by a hidden (node, counter).
    #[serde(default, skip_serializing_if = "is_default")]
    pub hidden_rowid: bool,
    /// Ordinals of the columns whose hash selects the shard of a row. Empty if the table has neither a stored primary key nor
    /// the parameter `shard_key`. The hidden key is hashed then.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shard_key: Vec<u16>,
    /// Set if the primary key took its values from a sequence when the storage was created.
    #[serde(default, skip_serializing_if = "is_default")]
    pub serial_routing: Option<SerialRouting>,
    /// Id for the next index that is created with the table.
    pub next_index: u32,
    /// Its CHECK constraints.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checks: Vec<CheckDescriptor>,
    /// Its dropped columns, in the order of their ids.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dropped: Vec<DroppedColumn>,
    /// Its references to other tables.
    #[serde(default, skip_serializing_if = "is_default")]
    pub foreign_keys: Vec<ForeignKeyDescriptor>,
    /// Its triggers, in the order of their names.
    #[serde(default, skip_serializing_if = "is_default")]
    pub triggers: Vec<TriggerDescriptor>,
    /// After DISABLE TRIGGER ALL: changes of its rows cause no checks and no actions of foreign keys.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skips_references: bool,
    /// The definition, if the table holds the rows of a materialized view.
    #[serde(default, skip_serializing_if = "is_default")]
    pub materialized: Option<MaterializedView>,
    /// Set for a partitioned table.
    #[serde(default, skip_serializing_if = "is_default")]
    pub partitioning: Option<Box<Partitioning>>,
    /// Set for a partition.
    #[serde(default, skip_serializing_if = "is_default")]
    pub parent: Option<ParentTable>,
    /// The link of a former partition between the two transactions of DETACH CONCURRENTLY.
    #[serde(default, skip_serializing_if = "is_default")]
    pub detaching: Option<Box<ParentTable>>,
    /// Its parents by INHERITS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inheritance: Inheritance,
    /// For a family, the OIDs of the tables that store its rows. The catalog contains no such descriptor.
    #[serde(skip)]
    pub members: Vec<u32>,
    /// Its settings.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tuning: TableTuning,
    /// For a typed table, the OID of the composite type that defines its columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub of_type: Option<u32>,
    /// The columns that were dropped while other objects had the type of its rows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gaps: FieldGaps,
    /// The statements that the cluster completes if their session is lost.
    #[serde(default, skip_serializing_if = "is_default")]
    pub jobs: Vec<TableJob>,
    /// Its entries in publications.
    #[serde(default, skip_serializing_if = "is_default")]
    pub published: Vec<PublicationEntry>,
    /// The field that `ClusterVersion::TEST` adds. `ALTER TABLE … SET (upgrade_test)` sets it, and it has no effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub upgrade_test: bool,
}

/// Whether the stored options of an index have their defaults.
fn has_nothing_stored(options: &IndexOptions) -> bool {
    *options == IndexOptions { is_late: options.is_late, ..IndexOptions::default() }
}

/// A running VALIDATE CONSTRAINT or REFRESH MATERIALIZED VIEW CONCURRENTLY.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableJob {
    /// The OID of the constraint or of the view.
    pub object: u32,
    /// The process number and the start of the session that does the work.
    pub session: (u32, Wall),
    /// How often the cluster has run it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub attempts: super::index::JobAttempts,
}

impl TableDescriptor {
    /// Returns an error whose fields name this table and its schema.
    pub fn violation(&self, state: SqlState, message: String) -> SqlError {
        SqlError::new(state, message).with(|fields| {
            (fields.schema, fields.table) = (Some(self.schema.clone()), Some(self.name.clone()))
        })
    }

    /// Returns the first version of a table without columns. Its rows are stored under its oid.
    pub fn new(oid: u32, database: u32, schema: &str, name: &str, owner: u32) -> Self {
        Self {
            id: TableId(oid),
            oid,
            version: 1,
            database,
            schema: schema.to_owned(),
            name: name.to_owned(),
            owner,
            columns: Vec::new(),
            indexes: Vec::new(),
            hidden_rowid: true,
            shard_key: Vec::new(),
            serial_routing: None,
            next_index: 1,
            checks: Vec::new(),
            dropped: Vec::new(),
            foreign_keys: Vec::new(),
            triggers: Vec::new(),
            skips_references: false,
            materialized: None,
            partitioning: None,
            parent: None,
            detaching: None,
            inheritance: Inheritance::default(),
            members: Vec::new(),
            tuning: TableTuning::default(),
            of_type: None,
            gaps: FieldGaps::default(),
            jobs: Vec::new(),
            published: Vec::new(),
            upgrade_test: false,
        }
    }

    /// Returns the ordinal of the shard key, if the parameter `shard_key` has chosen it.
    pub fn named_shard_key(&self) -> Option<u16> {
        self.tuning.shard_key().and(self.shard_key.first().copied())
    }

    /// Returns the id for a new column: the number of columns that the table has had.
    pub fn next_column(&self) -> u16 {
        u16::try_from(self.columns.len() + self.dropped.len()).unwrap_or(u16::MAX)
    }

    /// Returns the column with this id, or `None` if it was dropped.
    pub fn column_by_id(&self, id: u16) -> Option<&ColumnDescriptor> {
        self.columns.iter().find(|column| column.id == id)
    }

    /// Returns the ids under which it can have keys: those of its rows, indexes and large values.
    pub fn stored_indexes(&self) -> impl Iterator<Item = IndexId> {
        let large = self
            .columns
            .iter()
            .filter(|column| column.ty.may_be_large())
            .map(ColumnDescriptor::large_index);
        let both = self
            .indexes
            .iter()
            .filter(|index| index.options.is_inverted && index.options.has_entries());
        self.indexes
            .iter()
            .map(|index| index.id)
            .chain([IndexId(0)])
            .chain(large)
            .chain(both.map(IndexDescriptor::term_id))
    }

    /// Returns the names of its constraints.
    pub fn constraint_names(&self) -> impl Iterator<Item = &str> {
        let keys = self.indexes.iter().filter(|index| index.constraint).map(|index| &index.name);
        let checks = self.checks.iter().map(|check| &check.name);
        let references = self.foreign_keys.iter().map(|key| &key.name);
        keys.chain(checks).chain(references).map(String::as_str)
    }

    /// Returns the OIDs and names of its constraints that are NOT VALID.
    pub fn unvalidated(&self) -> impl Iterator<Item = (u32, &str)> {
        let checks =
            self.checks.iter().filter(|check| !check.valid).map(|check| (check.oid, &*check.name));
        checks.chain(
            self.foreign_keys
                .iter()
                .filter(|foreign_key| !foreign_key.valid)
                .map(|foreign_key| (foreign_key.oid, &*foreign_key.name)),
        )
    }

    /// Returns the jobs that still have work, each with the name of its constraint if it has one.
    pub fn open_jobs(&self) -> impl Iterator<Item = (TableJob, Option<&str>)> {
        self.jobs.iter().filter_map(|job| {
            let name = self.unvalidated().find(|(oid, _)| *oid == job.object).map(|(_, name)| name);
            (name.is_some() || job.object == self.oid).then_some((*job, name))
        })
    }

    /// Returns the index of its PRIMARY KEY constraint.
    pub fn declared_key(&self) -> Option<&IndexDescriptor> {
        self.indexes.iter().find(|index| index.is_declared_key())
    }

    /// Returns the primary key, if the rows are stored under one.
    pub fn primary(&self) -> Option<&IndexDescriptor> {
        self.indexes.first().filter(|index| index.primary)
    }

    /// Returns the ordinals of the columns to which a foreign key could refer. A column may occur several times.
    pub fn referable_columns(&self) -> impl Iterator<Item = usize> {
        let is_key = |index: &&IndexDescriptor| {
            index.is_key()
                && index.options.predicate.is_none()
                && index.options.expressions.is_empty()
        };
        self.indexes
            .iter()
            .filter(is_key)
            .flat_map(|index| &index.columns)
            .map(|key| usize::from(key.column))
    }

    /// Returns the ordinal of a column, or `None` if there is no column with this name.
    pub fn ordinal(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// Returns the type of the table's rows. It has the table's OID.
    pub fn row_type(&self) -> Arc<RowType> {
        let fields =
            self.columns.iter().map(|column| (column.name.clone(), column.ty.clone())).collect();
        let rules = TypeRules::of_fields(self.columns.iter().map(|column| column.rules));
        Arc::new(RowType {
            rules,
            gaps: self.gaps.clone(),
            ..RowType::of_relation(self.oid, &self.schema, &self.name, fields)
        })
    }
}

/// A sequence.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SequenceDescriptor {
    /// Its number.
    pub oid: u32,
    /// Number of its database.
    pub database: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The role that owns it.
    pub owner: u32,
    /// `int2`, `int4` or `int8`.
    pub ty: DataType,
    /// First value.
    pub start: i64,
    /// The former `start`, if ALTER SEQUENCE has changed that. A sequence that was never used still begins with it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub initial: Option<i64>,
    /// Difference between two consecutive values; not zero.
    pub increment: i64,
    /// Least value.
    pub min: i64,
    /// Largest value.
    pub max: i64,
    /// Number of values that a session may take at once.
    pub cache: i64,
    /// Whether the sequence starts again after its last value.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cycle: bool,
    /// (table oid, column id) of the column that owns the sequence. The sequence is dropped with it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owned_by: Option<(u32, u16)>,
    /// Incremented by `setval` and RESTART IDENTITY, which invalidates the values that nodes have reserved.
    pub sets: u32,
    /// `UNLOGGED`, which has no effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_unlogged: bool,
}
