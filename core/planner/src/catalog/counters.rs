//! What the sessions of one node have done with tables and indexes, for `pg_stat_user_tables` and its relatives.
//!
//! A plan keeps the counters of its scans (`TableAccess::scans`), so a statement does not look them up.

use shardforge_base::sync::SharedCounter;
use shardforge_base::time::Wall;

/// The full scans of a table, or the searches in an index.
#[derive(Debug, Default)]
pub struct ScanCounters {
    pub scans: SharedCounter,
    /// The rows that they have found, before any filter.
    pub rows: SharedCounter,
}

impl ScanCounters {
    #[inline]
    pub fn add(&self, scans: usize, rows: usize) {
        self.scans.add(scans as u64);
        self.rows.add(rows as u64);
    }
}

/// What happens to a row.
#[derive(Clone, Copy, Debug)]
pub enum RowEvent {
    Inserted,
    Updated,
    Deleted,
    /// The number of such rows is an estimate.
    Truncated,
}

/// Numbers of rows, in the order of [`RowEvent`].
pub type RowCounts = [u64; 4];

/// The committed changes of a table and its analyses.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangeCounters {
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
    /// The sum of these three since the last analysis.
    pub since_analysis: u64,
    /// The number of ANALYZE statements, and the time of the last one.
    pub manual: (u64, Option<Wall>),
    /// The same for the analyses in the background.
    pub automatic: (u64, Option<Wall>),
}
