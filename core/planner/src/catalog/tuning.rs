//! Settings that only tune the storage, the planner or the replication of PostgreSQL. They are stored and shown, and have no effect.
//! Only collations and `shard_key` have one, and UNLOGGED and REPLICA IDENTITY for publications.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::descriptor::TableDescriptor;
use super::snapshot::Catalog;
use super::stored::StoredSql;
use shardforge_base::codec::is_default;

/// Names and values, in the order in which they were set.
pub type StorageParameters = Vec<(String, String)>;

/// The settings of a table.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableTuning {
    /// `WITH (…)`
    #[serde(default, skip_serializing_if = "is_default")]
    pub parameters: StorageParameters,
    /// `UNLOGGED`
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_unlogged: bool,
    /// The OID of the index of CLUSTER ON. It may have been dropped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clustered: Option<u32>,
    /// `pg_class.relreplident` unless it is the default, with the OID of its index or 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replica: Option<(char, u32)>,
    /// `CREATE STATISTICS`
    #[serde(default, skip_serializing_if = "is_default")]
    pub statistics: Vec<StatisticsObject>,
}

/// The name of the storage parameter that chooses the shard key of a table.
pub const SHARD_KEY: &str = "shard_key";

impl TableTuning {
    /// Returns the name of the column in the parameter [`SHARD_KEY`].
    pub fn shard_key(&self) -> Option<&str> {
        self.parameters.iter().find(|(name, _)| name == SHARD_KEY).map(|(_, value)| value.as_str())
    }
}

/// The kinds of extended statistics, with their letters in `pg_statistic_ext`.
pub const STATISTICS_KINDS: [(&str, &str); 3] =
    [("ndistinct", "d"), ("dependencies", "f"), ("mcv", "m")];

/// Extended statistics.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StatisticsObject {
    /// Its number.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// Ids of its columns, in ascending order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<u16>,
    /// Which of [`STATISTICS_KINDS`] it has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kinds: [bool; 3],
    /// `SET STATISTICS`
    #[serde(default, skip_serializing_if = "is_default")]
    pub target: Option<i32>,
    /// Its expressions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expressions: Vec<StoredSql>,
    /// The OID of its schema, unless that follows its table.
    #[serde(default, skip_serializing_if = "is_default")]
    pub schema: Option<u32>,
    /// Its owner, unless that follows its table.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner: Option<u32>,
}

impl Catalog {
    /// Returns the statistics objects of a database, each with its table.
    pub fn statistics_objects(
        &self,
        database: u32,
    ) -> impl Iterator<Item = (&Rc<TableDescriptor>, &StatisticsObject)> {
        self.tables(database).flat_map(|table| {
            table.tuning.statistics.iter().map(move |statistics| (table, statistics))
        })
    }

    /// Returns the one with a name in a schema.
    pub fn statistics_named(
        &self,
        database: u32,
        schema: &str,
        name: &str,
    ) -> Option<(&Rc<TableDescriptor>, &StatisticsObject)> {
        self.statistics_objects(database).find(|(table, statistics)| {
            statistics.name == name && statistics.schema_in(table, self) == schema
        })
    }
}

impl StatisticsObject {
    /// Whether it names the column with an id.
    pub fn reads(&self, id: u16) -> bool {
        self.columns.contains(&id)
            || self.expressions.iter().flat_map(StoredSql::columns).any(|column_id| column_id == id)
    }

    /// Returns the name of its schema.
    pub fn schema_in(&self, table: &TableDescriptor, catalog: &Catalog) -> String {
        let schema = self
            .schema
            .and_then(|oid| catalog.schemas(table.database).find(|schema| schema.oid == oid));
        schema.as_ref().map_or(&table.schema, |schema| &schema.name).clone()
    }
}

/// The settings of a column. `None` stands for the default.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColumnTuning {
    /// `SET (…)`
    #[serde(default, skip_serializing_if = "is_default")]
    pub parameters: StorageParameters,
    /// `SET STATISTICS`
    #[serde(default, skip_serializing_if = "is_default")]
    pub statistics: Option<i32>,
    /// `pg_attribute.attstorage`
    #[serde(default, skip_serializing_if = "is_default")]
    pub storage: Option<char>,
    /// `pg_attribute.attcompression`
    #[serde(default, skip_serializing_if = "is_default")]
    pub compression: Option<char>,
    /// The OID of its collation.
    #[serde(default, skip_serializing_if = "is_default")]
    pub collation: Option<u32>,
}

impl ColumnTuning {
    /// Returns the settings that a copy of the column gets.
    pub fn inherited(&self) -> Self {
        Self { parameters: Vec::new(), statistics: None, ..*self }
    }
}

/// The settings of an index.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IndexTuning {
    /// `WITH (…)`
    #[serde(default, skip_serializing_if = "is_default")]
    pub parameters: StorageParameters,
    /// `SET STATISTICS`, by the position of the key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub statistics: BTreeMap<usize, i32>,
    /// The OIDs of the collations that differ from those of the columns, by the position of the key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub collations: BTreeMap<usize, u32>,
}
