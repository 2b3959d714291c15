//! Syntax trees of the settings of tables and columns.

use super::{Name, ObjectChange, ObjectName, StorageOption};

/// An action of ALTER TABLE that changes a setting.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum TableSetting {
    /// `CLUSTER ON index` or `SET WITHOUT CLUSTER`
    Cluster(Option<Name>),
    /// `REPLICA IDENTITY`: its letter in `pg_class`, and its index.
    Replica(char, Option<Name>),
    /// `SET UNLOGGED` (true) or `SET LOGGED`
    Unlogged(bool),
    /// `ALTER COLUMN number SET STATISTICS target` of an index
    KeyStatistics(i64, i64),
}

/// A setting of a column.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ColumnSetting {
    /// `SET STATISTICS`
    Statistics(i64),
    /// `SET STORAGE`
    Storage(Name),
    /// `[SET] COMPRESSION`
    Compression(Name),
    /// `COLLATE`
    Collation(super::ObjectName),
    /// `SET (…)`
    Set(Vec<StorageOption>),
    /// `RESET (…)`
    Reset(Vec<StorageOption>),
}

/// CREATE, ALTER or DROP STATISTICS.
#[derive(Clone, Debug, PartialEq)]
pub struct StatisticsStatement {
    /// The objects. Only DROP has several.
    pub names: Vec<ObjectName>,
    /// `IF [NOT] EXISTS`
    pub skips: bool,
    /// What happens to them.
    pub action: StatisticsAction,
}

/// What a statement does with extended statistics.
#[derive(Clone, Debug, PartialEq)]
pub enum StatisticsAction {
    /// CREATE, with the kinds, the columns and the table.
    Create(Vec<Name>, Vec<super::SourceExpr>, ObjectName),
    /// `SET STATISTICS`
    Target(i64),
    /// Another form of ALTER.
    Change(ObjectChange),
    /// DROP
    Drop,
}
