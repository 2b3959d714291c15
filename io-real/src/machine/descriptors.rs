//! Divides the file descriptors of a node among its own work, its stores and its clients.
//!
//! The clients get what the others leave, because a store that cannot open a file stops the node. The division follows the
//! number of stores.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use std::{fs, io, thread};

use prometheus_client::metrics::gauge::Gauge;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use shardforge_core::base::limit;

/// The descriptors of a store without its table files: the folders, the lock, the manifest and the logs.
const STORE_FILES: usize = 10;
/// The table files that a store keeps open.
const TABLE_FILES_MIN: usize = 2;
const TABLE_FILES_MAX: usize = 512;
/// With fewer, the reads of a full shard often have to open a file.
const TABLE_FILES_WANTED: usize = 32;
/// A split opens two stores before it closes one.
const SPARE_STORES: usize = 2;
/// So many clients can connect even if the limit is too low for the stores. An operator must be able to.
const CLIENTS_MIN: usize = 10;
/// The API gets one of so many parts of the clients' descriptors.
const API_PARTS: usize = 5;
const COUNT_EVERY: Duration = Duration::from_secs(5);

/// Allows the process as many open files as the system does. Returns that number.
pub fn raise_limit() -> usize {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, the lower limit applies.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |count| count as usize)
}

/// The limit of a node's file descriptors, and the number of its stores. The default has no limit.
#[derive(Debug)]
pub struct Descriptors {
    limit: usize,
    open_stores: AtomicUsize,
    /// The stores that the start is going to open. 0 once it has.
    expected_stores: AtomicUsize,
}

impl Default for Descriptors {
    fn default() -> Self {
        Self::new(usize::MAX, 0)
    }
}

impl Descriptors {
    /// Creates the division of a limit for a node that is about to open its stores.
    pub fn new(limit: usize, expected_stores: usize) -> Self {
        Self { limit, open_stores: AtomicUsize::new(0), expected_stores: expected_stores.into() }
    }

    /// Returns the number of descriptors that the process may have.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the lowest power of two with which the present stores and so many SQL clients lack nothing.
    pub fn needed_limit(&self, sql_clients: usize) -> usize {
        let is_enough = |limit: &usize| {
            let division = Self::new(*limit, self.stores());
            TABLE_FILES_WANTED <= division.table_files_max() && sql_clients <= division.sql_max()
        };
        (10..32).map(|bits| 1 << bits).find(is_enough).unwrap_or(usize::MAX)
    }

    /// Returns the most SQL connections with a login.
    pub fn sql_max(&self) -> usize {
        (self.clients_max() - self.clients_max() / API_PARTS).min(limit::CONNECTIONS_MAX)
    }

    /// Returns the most connections of the API with a login.
    pub fn api_max(&self) -> usize {
        (self.clients_max() / API_PARTS).min(limit::CONNECTIONS_MAX / (API_PARTS - 1))
    }

    /// Returns the connections without a login that a full port still accepts.
    pub fn strangers_max(&self) -> usize {
        (self.limit / 128).clamp(4, 64)
    }

    /// Returns the table files that each store keeps open. It is a power of two, so that it seldom changes.
    pub fn table_files_max(&self) -> usize {
        let share = self.shared() / 2 / (self.stores() + SPARE_STORES);
        1 << share.saturating_sub(STORE_FILES).clamp(TABLE_FILES_MIN, TABLE_FILES_MAX).ilog2()
    }

    /// Counts a store that is open now.
    pub fn add_store(&self) {
        if self.expected_stores.load(Relaxed) <= self.open_stores.fetch_add(1, Relaxed) + 1 {
            self.expected_stores.store(0, Relaxed);
        }
    }

    /// Reverts a call of [`Self::add_store`].
    pub fn remove_store(&self) {
        self.open_stores.fetch_sub(1, Relaxed);
    }

    fn stores(&self) -> usize {
        self.open_stores.load(Relaxed).max(self.expected_stores.load(Relaxed))
    }

    /// Returns the descriptors of stores and clients. The others are for the log, peers, strangers, compactions and temporary files.
    fn shared(&self) -> usize {
        self.limit.saturating_sub(64 + self.limit / 8)
    }

    fn clients_max(&self) -> usize {
        let reserved = (self.stores() + SPARE_STORES) * (STORE_FILES + self.table_files_max());
        self.shared().saturating_sub(reserved).max(CLIENTS_MIN)
    }
}

/// Starts a thread that counts the open descriptors until the process ends.
///
/// # Errors
///
/// If the thread cannot be created.
pub fn watch_count(shown: Gauge) -> io::Result<()> {
    let watch = move || {
        loop {
            if let Ok(entries) = fs::read_dir("/proc/self/fd") {
                shown.set(entries.count() as i64);
            }
            thread::sleep(COUNT_EVERY);
        }
    };
    thread::Builder::new().name("descriptors".into()).spawn(watch).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_and_clients_fit_into_the_limit_while_shards_split() {
        for (limit, stores_max) in [(1_024, 65), (20_000, 1_025), (524_288, 1_025)] {
            let descriptors = Descriptors::new(limit, 2);
            for stores in 1..=stores_max {
                descriptors.add_store();
                let files = stores * (STORE_FILES + descriptors.table_files_max());
                let clients = descriptors.sql_max() + descriptors.api_max();
                assert!(files + clients + 10 * descriptors.strangers_max() < limit, "{stores}");
            }
        }
    }
}
