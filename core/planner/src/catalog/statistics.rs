//! Statistics of tables, and a node's copy of them.
//!
//! They influence only plans, never results. So a node may use old or uncommitted ones.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::counters::{ChangeCounters, RowCounts, ScanCounters};
use super::descriptor::ColumnDescriptor;
use super::snapshot::Catalog;
use super::stored::StoredSql;
use super::system_table::{Descriptor, SystemTable};
use shardforge_base::codec::is_default;
use shardforge_base::format;
use shardforge_base::format::Format;
use shardforge_base::key::Key;
use shardforge_base::map::stable_hash;
use shardforge_base::sync::{SharedCounter, ShortLock};
use shardforge_base::time::{Mono, Wall};
use shardforge_base::timestamp::Timestamp;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// A relative change from which on cached plans are made again.
const SIGNIFICANT: f64 = 0.2;
/// Changed rows from which on a table is analyzed again: this number and [`SIGNIFICANT`] of its rows.
const CHANGES_MIN: f64 = 50.0;
/// The pause between two automatic analyses of a table grows up to this time.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The distribution of a column's values, as in `pg_stats`. Shares are fractions of all rows.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColumnStatistics {
    /// The id of the column, and the OID of the type that it had; or the result of [`expression_id`].
    pub column: (u16, u32),
    /// The share of NULL.
    pub null_share: f64,
    /// The average size of a value in bytes.
    pub width: f64,
    /// The number of distinct values without NULL.
    pub distinct: f64,
    /// The most common values with their shares.
    #[serde(default, skip_serializing_if = "is_default")]
    pub common: Vec<(Datum, f64)>,
    /// Ascending values that divide the others into groups of equal size.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bounds: Vec<Datum>,
    /// The correlation between the order of the values and that of the rows, from -1 to 1.
    pub correlation: f64,
}

/// What ANALYZE has found in a table.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableStatistics {
    /// The OID of the table.
    pub table: u32,
    /// The number of rows.
    pub rows: f64,
    /// The size of the rows without compression, in bytes.
    pub bytes: f64,
    /// The columns, followed by the expressions of indexes. Empty if the table has no rows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<ColumnStatistics>,
}

/// Identifies an expression of an index among the columns of statistics.
pub fn expression_id(stored: &StoredSql, ty: &DataType) -> (u16, u32) {
    let seed = stored.columns().fold(ty.oid(), |all, id| all.rotate_left(11) ^ u32::from(id));
    (u16::MAX, stable_hash(stored.text.as_bytes()) as u32 ^ seed)
}

impl TableStatistics {
    /// Returns the position of a column in `columns`, unless it is new or its type has changed.
    pub fn position(&self, column: &ColumnDescriptor) -> Option<usize> {
        self.columns
            .binary_search_by_key(&(column.id, column.ty.oid()), |column_statistics| {
                column_statistics.column
            })
            .ok()
    }

    fn is_similar(&self, other: &Self) -> bool {
        let near = |a: f64, b: f64| (a - b).abs() <= SIGNIFICANT * a.min(b);
        let share =
            |column: &ColumnStatistics| column.common.first().map_or(0.0, |(_, share)| *share);
        near(self.rows, other.rows)
            && self.columns.len() == other.columns.len()
            && self.columns.iter().zip(&other.columns).all(|(a, b)| {
                near(a.distinct, b.distinct)
                    && (a.null_share - b.null_share).abs() + (share(a) - share(b)).abs()
                        < SIGNIFICANT
            })
    }
}

impl Descriptor for TableStatistics {
    const TABLE: SystemTable = SystemTable::Statistics;
    const FORMAT: Format = format::STATISTICS;
    crate::named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key(&self.table.to_be_bytes())
    }
}

#[derive(Debug, Default)]
struct TableActivity {
    statistics: Option<Arc<TableStatistics>>,
    /// The timestamp at which they were computed, or stored by another node.
    at: Timestamp,
    /// Their stored size.
    bytes: usize,
    /// Rows that this node has changed since the last analysis, and how many of them are new.
    changed: f64,
    added: f64,
    pause: Duration,
    not_before: Mono,
    counters: ChangeCounters,
}

/// The statistics that all cells of a node plan with.
#[derive(Debug, Default)]
pub struct StatisticsCache {
    tables: ShortLock<BTreeMap<u32, TableActivity>>,
    /// By the OID of a table or an index.
    scans: ShortLock<BTreeMap<u32, Arc<ScanCounters>>>,
    epoch: SharedCounter,
    /// When the stored statistics were last read.
    pub loaded_at: ShortLock<Timestamp>,
}

impl StatisticsCache {
    /// Returns a number that changes when plans should be made again.
    pub fn epoch(&self) -> u64 {
        self.epoch.get()
    }

    pub fn analyzed(&self, table: u32) -> Option<Arc<TableStatistics>> {
        self.tables.lock().get(&table)?.statistics.clone()
    }

    /// Like [`Self::analyzed`], but has only a number of rows if most rows are newer than the analysis.
    pub fn current(&self, table: u32) -> Option<Arc<TableStatistics>> {
        let tables = self.tables.lock();
        let activity = tables.get(&table)?;
        let rows = activity.statistics.as_ref().map_or(0.0, |known| known.rows);
        if CHANGES_MIN + 2.0 * rows < activity.added {
            return Some(Arc::new(TableStatistics {
                table,
                rows: rows + activity.added,
                ..TableStatistics::default()
            }));
        }
        activity.statistics.clone()
    }

    /// Counts committed changes.
    pub fn count(&self, table: u32, [inserted, updated, deleted, truncated]: RowCounts) {
        let mut tables = self.tables.lock();
        let activity = tables.entry(table).or_default();
        let written = inserted + updated + deleted;
        activity.changed += (written + truncated).cast_signed() as f64;
        activity.added += (inserted.cast_signed() - (deleted + truncated).cast_signed()) as f64;
        activity.counters.inserted += inserted;
        activity.counters.updated += updated;
        activity.counters.deleted += deleted;
        activity.counters.since_analysis += written;
    }

    /// Counts an analysis by this node.
    pub fn count_analysis(&self, table: u32, is_automatic: bool, now: Wall) {
        let mut tables = self.tables.lock();
        let counters = &mut tables.entry(table).or_default().counters;
        let kind = if is_automatic { &mut counters.automatic } else { &mut counters.manual };
        *kind = (kind.0 + 1, Some(now));
    }

    /// Estimates the rows of a table: those of the last analysis, with this node's changes since then.
    pub fn live_rows(&self, table: u32) -> u64 {
        let rows = |activity: &TableActivity| {
            activity.statistics.as_ref().map_or(0.0, |statistics| statistics.rows) + activity.added
        };
        self.tables.lock().get(&table).map_or(0.0, rows) as u64
    }

    pub fn changes(&self, table: u32) -> ChangeCounters {
        self.tables.lock().get(&table).map(|activity| activity.counters).unwrap_or_default()
    }

    /// Returns the counters of a table's full scans, or those of an index.
    pub fn scans(&self, relation: u32) -> Arc<ScanCounters> {
        Arc::clone(self.scans.lock().entry(relation).or_default())
    }

    /// Sets the counters of a table or an index to zero.
    pub fn reset_counters(&self, relation: u32) {
        if let Some(scan_counters) = self.scans.lock().get(&relation) {
            scan_counters.scans.set(0);
            scan_counters.rows.set(0);
        }
        if let Some(activity) = self.tables.lock().get_mut(&relation) {
            activity.counters = ChangeCounters::default();
        }
    }

    /// Asks for an analysis if a scan has found far more rows than expected.
    pub fn observe(&self, table: u32, rows: f64) {
        if CHANGES_MIN + 2.0 * self.current(table).map_or(0.0, |known| known.rows) < rows {
            let mut tables = self.tables.lock();
            let activity = tables.entry(table).or_default();
            (activity.changed, activity.added) = (activity.changed + rows, activity.added + rows);
        }
    }

    /// Returns the stored size of the statistics of the tables whose OIDs pass a test.
    pub fn bytes_of(&self, is_counted: impl Fn(u32) -> bool) -> usize {
        self.tables
            .lock()
            .iter()
            .filter(|(oid, _)| is_counted(**oid))
            .map(|(_, table)| table.bytes)
            .sum()
    }

    /// Whether stored statistics of this version should replace those of the node, which may not be committed yet.
    pub fn lacks(&self, stored: &TableStatistics, version: Timestamp) -> bool {
        self.tables.lock().get(&stored.table).is_none_or(|activity| {
            activity.at < version && activity.statistics.as_deref() != Some(stored)
        })
    }

    /// Replaces the statistics of a table by those of the timestamp `at`.
    pub fn put(&self, new: TableStatistics, at: Timestamp) {
        let bytes = new.encode().len();
        let mut tables = self.tables.lock();
        let activity = tables.entry(new.table).or_default();
        // Small steps add up, so the order of magnitude counts too.
        if activity.statistics.as_ref().is_none_or(|old| {
            !old.is_similar(&new)
                || (old.rows as u64).checked_ilog2() != (new.rows as u64).checked_ilog2()
        }) {
            self.epoch.add(1);
        }
        (activity.statistics, activity.changed, activity.added) = (Some(Arc::new(new)), 0.0, 0.0);
        activity.counters.since_analysis = 0;
        activity.bytes = bytes;
        activity.at = at;
    }

    /// Returns a table that should be analyzed now. It is not returned again before a pause.
    pub fn take_due(&self, now: Mono) -> Option<u32> {
        let mut tables = self.tables.lock();
        let (table, activity) = tables.iter_mut().find(|(_, activity)| {
            activity.not_before <= now
                && CHANGES_MIN
                    + SIGNIFICANT * activity.statistics.as_ref().map_or(0.0, |known| known.rows)
                    < activity.changed
        })?;
        activity.pause = (4 * activity.pause).clamp(Duration::from_secs(4), PAUSE_MAX);
        activity.not_before = now + activity.pause;
        Some(*table)
    }

    /// Removes the tables that are not in a catalog, and returns the keys of their statistics.
    pub fn take_dropped(&self, catalog: &Catalog) -> Vec<Key> {
        // A plan may count for a table that is newer than the catalog.
        self.scans.lock().retain(|oid, counters| {
            1 < Arc::strong_count(counters) || catalog.relation_by_oid(*oid).is_some()
        });
        self.tables
            .lock()
            .extract_if(.., |oid, _| catalog.table_by_oid(*oid).is_none())
            .filter_map(|(_, activity)| Some(activity.statistics?.key()))
            .collect()
    }
}
