//! Syntax trees of the settings of tables and columns.

use super::{Name, StorageOption};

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
    Collation(Name),
    /// `SET (…)`
    Set(Vec<StorageOption>),
    /// `RESET (…)`
    Reset(Vec<StorageOption>),
}
