//! Settings that only tune the storage, the planner or the replication of PostgreSQL. They are stored and shown, and have no effect.
//! Only collations have one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::property::PropertyVisitor;
use super::stored::StoredSql;

/// Names and values, in the order in which they were set.
pub type StorageParameters = Vec<(String, String)>;

/// The settings of a table.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct TableTuning {
    /// `WITH (…)`
    pub parameters: StorageParameters,
    /// `UNLOGGED`
    pub is_unlogged: bool,
    /// The OID of the index of CLUSTER ON. It may have been dropped.
    pub clustered: Option<u32>,
    /// `pg_class.relreplident` unless it is the default, with the OID of its index or 0.
    pub replica: Option<(char, u32)>,
    /// `CREATE STATISTICS`
    pub statistics: Vec<StatisticsObject>,
}

/// The kinds of extended statistics, with their letters in `pg_statistic_ext`.
pub const STATISTICS_KINDS: [(&str, &str); 3] =
    [("ndistinct", "d"), ("dependencies", "f"), ("mcv", "m")];

/// Extended statistics. They have the schema and the owner of their table.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct StatisticsObject {
    /// Its number.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// Ids of its columns, in ascending order.
    pub columns: Vec<u16>,
    /// Which of [`STATISTICS_KINDS`] it has.
    pub kinds: [bool; 3],
    /// `SET STATISTICS`
    pub target: Option<i32>,
    /// Its expressions.
    #[serde(skip)]
    pub expressions: Vec<StoredSql>,
}

impl StatisticsObject {
    /// Whether it names the column with an id.
    pub fn reads(&self, id: u16) -> bool {
        self.columns.contains(&id)
            || self.expressions.iter().flat_map(StoredSql::columns).any(|own| own == id)
    }

    pub(super) fn properties(&mut self, at: usize, all: &mut PropertyVisitor) {
        let mut stored =
            Vec::from_iter(self.expressions.drain(..).map(|own| (own.text, own.resolved)));
        all.field("statistics expressions", at, &mut stored);
        self.expressions
            .extend(stored.into_iter().map(|(text, resolved)| StoredSql { text, resolved }));
    }
}

/// The settings of a column. `None` stands for the default.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ColumnTuning {
    /// `SET (…)`
    pub parameters: StorageParameters,
    /// `SET STATISTICS`
    pub statistics: Option<i32>,
    /// `pg_attribute.attstorage`
    pub storage: Option<char>,
    /// `pg_attribute.attcompression`
    pub compression: Option<char>,
    /// The OID of its collation.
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
pub struct IndexTuning {
    /// `WITH (…)`
    pub parameters: StorageParameters,
    /// `SET STATISTICS`, by the position of the key.
    pub statistics: BTreeMap<usize, i32>,
    /// The OIDs of the collations that differ from those of the columns, by the position of the key.
    pub collations: BTreeMap<usize, u32>,
}
