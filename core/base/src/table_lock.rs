//! The eight modes of table locks, and their conflicts.
//!
//! # Source
//!
//! PostgreSQL's manual, "Explicit Locking", table "Conflicting Lock Modes".

use serde::{Deserialize, Serialize};

/// The mode of a table lock, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub enum TableLockMode {
    /// `ACCESS SHARE`, for SELECT.
    AccessShare,
    /// `ROW SHARE`, for SELECT FOR UPDATE and the checks of foreign keys.
    RowShare,
    /// `ROW EXCLUSIVE`, for INSERT, UPDATE, DELETE and MERGE.
    RowExclusive,
    /// `SHARE UPDATE EXCLUSIVE`, for maintenance and for changes that run beside writers.
    ShareUpdateExclusive,
    /// `SHARE`, for CREATE INDEX.
    Share,
    /// `SHARE ROW EXCLUSIVE`, for new triggers and foreign keys.
    ShareRowExclusive,
    /// `EXCLUSIVE`, for REFRESH MATERIALIZED VIEW CONCURRENTLY.
    Exclusive,
    /// `ACCESS EXCLUSIVE`, for all other schema changes.
    AccessExclusive,
}

impl TableLockMode {
    /// All modes, in ascending order.
    pub const ALL: [Self; 8] = [
        Self::AccessShare,
        Self::RowShare,
        Self::RowExclusive,
        Self::ShareUpdateExclusive,
        Self::Share,
        Self::ShareRowExclusive,
        Self::Exclusive,
        Self::AccessExclusive,
    ];

    /// Returns the modes that no other transaction can hold at the same time.
    pub fn conflicts(self) -> TableLockModes {
        // The lowest bit is ACCESS SHARE.
        TableLockModes(match self {
            Self::AccessShare => 0b1000_0000,
            Self::RowShare => 0b1100_0000,
            Self::RowExclusive => 0b1111_0000,
            Self::ShareUpdateExclusive => 0b1111_1000,
            Self::Share => 0b1110_1100,
            Self::ShareRowExclusive => 0b1111_1100,
            Self::Exclusive => 0b1111_1110,
            Self::AccessExclusive => 0b1111_1111,
        })
    }

    /// Whether it is one of the three modes of queries and writes. They do not conflict with each other.
    pub fn is_weak(self) -> bool {
        self <= Self::RowExclusive
    }

    /// Returns the first weak mode that conflicts with this one. The later weak modes conflict too.
    pub fn closes_from(self) -> Option<Self> {
        self.conflicts().iter().next().filter(|mode| mode.is_weak())
    }

    /// Returns its name in `pg_locks`.
    pub fn name(self) -> &'static str {
        match self {
            Self::AccessShare => "AccessShareLock",
            Self::RowShare => "RowShareLock",
            Self::RowExclusive => "RowExclusiveLock",
            Self::ShareUpdateExclusive => "ShareUpdateExclusiveLock",
            Self::Share => "ShareLock",
            Self::ShareRowExclusive => "ShareRowExclusiveLock",
            Self::Exclusive => "ExclusiveLock",
            Self::AccessExclusive => "AccessExclusiveLock",
        }
    }
}

/// A set of modes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct TableLockModes(u8);

impl TableLockModes {
    /// Returns this set with a further mode.
    pub fn with(self, mode: TableLockMode) -> Self {
        Self(self.0 | 1 << mode as u8)
    }

    /// Whether the set has a mode.
    pub fn contains(self, mode: TableLockMode) -> bool {
        self.with(mode) == self
    }

    /// Whether one of its modes conflicts with `mode`.
    pub fn excludes(self, mode: TableLockMode) -> bool {
        self.0 & mode.conflicts().0 != 0
    }

    /// Whether its modes exclude all that `mode` excludes.
    pub fn covers(self, mode: TableLockMode) -> bool {
        mode.conflicts().iter().all(|conflicting| self.excludes(conflicting))
    }

    /// Returns its modes in ascending order.
    pub fn iter(self) -> impl Iterator<Item = TableLockMode> {
        TableLockMode::ALL.into_iter().filter(move |mode| self.contains(*mode))
    }
}
