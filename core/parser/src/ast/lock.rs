//! `LOCK TABLE`

use super::ObjectName;
pub use shardforge_base::table_lock::TableLockMode;

/// `LOCK [TABLE] [ONLY] tables [IN mode MODE] [NOWAIT]`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LockTables {
    /// The tables.
    pub tables: Vec<LockedRelation>,
    /// The mode.
    pub mode: TableLockMode,
    /// `NOWAIT`
    pub nowait: bool,
}

/// One table of a LOCK statement.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LockedRelation {
    /// Its name.
    pub name: ObjectName,
    /// `ONLY`
    pub only: bool,
}
