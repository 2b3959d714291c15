//! `LOCK TABLE`

use super::ObjectName;

/// `LOCK [TABLE] [ONLY] tables [IN mode MODE] [NOWAIT]`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LockTables {
    /// The tables.
    pub tables: Vec<LockTarget>,
    /// The mode.
    pub mode: TableLockMode,
    /// `NOWAIT`
    pub nowait: bool,
}

/// One table of a LOCK statement.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LockTarget {
    /// Its name.
    pub name: ObjectName,
    /// `ONLY`
    pub only: bool,
}

/// The mode of a table lock, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TableLockMode {
    /// `ACCESS SHARE`, as taken by SELECT.
    AccessShare,
    /// `ROW SHARE`, as taken by SELECT FOR UPDATE.
    RowShare,
    /// `ROW EXCLUSIVE`, as taken by INSERT, UPDATE and DELETE.
    RowExclusive,
    /// `SHARE UPDATE EXCLUSIVE`
    ShareUpdateExclusive,
    /// `SHARE`
    Share,
    /// `SHARE ROW EXCLUSIVE`
    ShareRowExclusive,
    /// `EXCLUSIVE`
    Exclusive,
    /// `ACCESS EXCLUSIVE`, the default.
    AccessExclusive,
}
