//! What the SQL servers of all cells of a node share. With it, no limit, number or statistic depends on the cell of a session.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::column_cache::ColumnCache;
use super::file_space::FileSpace;
use super::telemetry::NodeCounters;
use super::vector_cache::VectorCache;
use crate::store::numbers::Numbers;
use shardforge_base::auth::origin::FailedLogins;
use shardforge_base::id::CellId;
use shardforge_base::sync::{SharedCounter, ShortLock};
use shardforge_base::time::{Mono, Wall};
use shardforge_kv::txn::notify::QueueUsage;
use shardforge_planner::catalog::statistics::StatisticsCache;

/// A session of any cell.
pub struct ListedSession {
    pub cell: CellId,
    /// The role that has logged in.
    pub role: u32,
    pub database: String,
    /// The notifications that wait for it, if it has listened.
    pub queue_usage: Option<QueueUsage>,
}

/// The sessions of a node that have completed their start-up.
#[derive(Default)]
pub struct SessionList {
    pub by_process: BTreeMap<u32, ListedSession>,
    pub next_count: u32,
    /// The ended process whose temporary objects are being dropped.
    pub swept: Option<u32>,
}

impl SessionList {
    pub fn count_in(&self, database: &str) -> usize {
        self.by_process.values().filter(|session| session.database == database).count()
    }
}

/// See the module.
#[derive(Default)]
pub struct CommonServices {
    /// When the node has begun to serve SQL.
    pub started: Wall,
    pub sessions: ShortLock<SessionList>,
    pub failed_logins: ShortLock<FailedLogins>,
    /// The newest version of the catalog that a cell has loaded.
    pub(super) catalog_version: ShortLock<u64>,
    pub numbers: Numbers,
    pub(super) rowids: SharedCounter,
    /// The time in the last number of a transaction, in microseconds.
    pub(super) numbered_at: ShortLock<i64>,
    pub statistics: StatisticsCache,
    pub counters: NodeCounters,
    pub columns: ShortLock<ColumnCache>,
    pub vectors: VectorCache,
    /// Memory that operators which can spill have reserved, in bytes.
    pub reserved_bytes: SharedCounter,
    pub temporary: FileSpace,
    /// The number of panics in statements, and the time of the last one.
    pub panics: ShortLock<(u64, Mono)>,
}

impl CommonServices {
    /// Creates the state of a node that begins to serve SQL.
    pub fn new(started: Wall) -> Arc<Self> {
        let new = Self { started, ..Self::default() };
        // A restored table has row ids that a node of the same id and incarnation has drawn, at an earlier time.
        new.rowids.set(started.unix_ms() << 18);
        Arc::new(new)
    }
}
