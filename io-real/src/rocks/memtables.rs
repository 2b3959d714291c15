//! The limit for the memtables of all stores together.
//!
//! When they approach it, the store with the largest ones is flushed. RocksDB's `WriteBufferManager` would flush the
//! store that is being written, however little it holds. So it only counts here, and charges the block cache.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use rocksdb::{Cache, ColumnFamily, DB, FlushOptions, WriteBufferManager, properties};
use shardforge_core::base::id::ShardId;
use shardforge_core::storage::port::Family;

use super::options::family_name;

/// A smaller store is not flushed, even if the limit is too low for the number of stores.
const FLUSH_BYTES_MIN: usize = 128 << 10;
/// The sizes are compared so many times while the bytes of the limit are written.
const CHECKS: usize = 64;

/// An open store, and the size of its memtables when they are empty.
type Member = (Weak<DB>, usize);

/// The memtables of a node's stores. See the module.
pub(super) struct Memtables {
    bytes_max: usize,
    pub(super) manager: WriteBufferManager,
    /// Bytes written since the last check.
    written: AtomicUsize,
    members: Mutex<BTreeMap<ShardId, Member>>,
}

fn families(db: &DB) -> Vec<&ColumnFamily> {
    Family::ALL.into_iter().filter_map(|family| db.cf_handle(family_name(family))).collect()
}

/// The size of the memtables that take writes.
fn active_bytes(db: &DB) -> usize {
    let size = |family| db.property_int_value_cf(family, properties::CUR_SIZE_ACTIVE_MEM_TABLE);
    families(db).into_iter().filter_map(|family| size(family).ok()?).sum::<u64>() as usize
}

impl Memtables {
    pub(super) fn new(bytes_max: usize, cache: &Cache) -> Self {
        Self {
            bytes_max,
            // With a size of 0 it starts no flush.
            manager: WriteBufferManager::new_write_buffer_manager_with_cache(
                0,
                false,
                cache.clone(),
            ),
            written: AtomicUsize::new(0),
            members: Mutex::default(),
        }
    }

    /// The size of a memtable's bloom filter in the next store. An empty memtable has its filter already, and each
    /// further store leaves less of the limit to each. The filters of 200 stores take a tenth of it.
    pub(super) fn next_filter_bytes(&self) -> usize {
        self.bytes_max / 128 / (self.members().len() + 1)
    }

    /// Adds a store that was just opened.
    pub(super) fn add(&self, id: ShardId, db: &Arc<DB>) {
        // The size of a memtable includes its filter only after the first write. Rows and index entries have one each.
        let empty_bytes = active_bytes(db) + 2 * self.next_filter_bytes();
        self.members().insert(id, (Arc::downgrade(db), empty_bytes));
    }

    /// Starts no further flush of a store.
    pub(super) fn remove(&self, id: ShardId) {
        self.members().remove(&id);
    }

    /// Counts a write, and starts flushes until a quarter of the limit is free. Waits for them if earlier flushes
    /// lag far behind.
    pub(super) fn count(&self, bytes: usize) {
        if self.written.fetch_add(bytes, Ordering::Relaxed) + bytes < self.bytes_max / CHECKS {
            return;
        }
        self.written.store(0, Ordering::Relaxed);
        let open = |(db, empty): &Member| Some((db.upgrade()?, *empty));
        let stores: Vec<_> = self.members().values().filter_map(open).collect();
        let mut total = 0;
        let mut filled = Vec::new();
        for (db, empty) in &stores {
            let active = active_bytes(db);
            total += active;
            filled.push((active.saturating_sub(*empty), db));
        }
        filled.sort_by_key(|(bytes, _)| *bytes);
        while self.bytes_max / 4 * 3 < total
            && let Some((bytes, db)) = filled.pop_if(|(bytes, _)| FLUSH_BYTES_MIN <= *bytes)
        {
            let mut options = FlushOptions::default();
            options.set_wait(2 * self.bytes_max < self.manager.get_usage());
            // After a failure the store refuses writes, and they report the error.
            let _ = db.flush_cfs_opt(&families(db), &options);
            total -= bytes;
        }
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<ShardId, Member>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use shardforge_core::base::rng::Rng;
    use shardforge_core::storage::port::WriteBatch;

    use super::super::options::{RocksConfig, Shared};
    use super::super::store::RocksStore;
    use super::*;
    use crate::disk::tests::TempDir;

    const LIMIT: usize = 64 << 20;

    /// Writes `bytes` to the stores in turn, in rows of 1 KiB that cannot be compressed.
    fn write(stores: &[RocksStore], bytes: usize, rng: &mut Rng) {
        for store in stores.iter().cycle().take(bytes >> 10) {
            let row: Vec<u8> = (0..128).flat_map(|_| rng.next_u64().to_be_bytes()).collect();
            let mut batch = WriteBatch::default();
            batch.put(Family::Data, row[..16].to_vec(), row);
            batch.put(Family::Meta, "applied", "position");
            store.write(&batch).unwrap();
        }
    }

    /// The bytes of rows in each flush of the stores, from RocksDB's log. It is complete when they are closed.
    fn flushes(stores: Vec<RocksStore>) -> Vec<usize> {
        let paths: Vec<_> = stores.into_iter().map(|store| store.path().join("LOG")).collect();
        // RocksDB flushes what is left when a store is closed.
        let before_closing = |path| {
            let log = std::fs::read_to_string(path).unwrap();
            log.split_once("Shutdown: canceling").expect("the store is closed").0.to_owned()
        };
        let logs: String = paths.iter().map(before_closing).collect();
        let size = |line: &str| {
            let (_, rest) = line.split_once("[data] ")?.1.split_once("Level-0 flush table #")?;
            rest.split_once(": ")?.1.split_once(" bytes OK")?.0.parse().ok()
        };
        logs.lines().filter_map(size).collect()
    }

    #[test]
    fn only_large_memtables_are_flushed_and_the_limit_holds() {
        for (count, busy) in [(2, 2), (17, 17), (17, 1), (201, 201)] {
            let dir = TempDir::new("memtables");
            let mut rng = Rng::new(1);
            let shared =
                Shared::new(RocksConfig { write_buffer_bytes: LIMIT, ..RocksConfig::default() });
            let open =
                |id| RocksStore::open(&shared, &dir.path().join(format!("{id}")), ShardId(id));
            let stores: Vec<_> = (0..count).map(|id| open(id).unwrap()).collect();
            write(&stores, LIMIT / 2, &mut rng);
            write(&stores[..busy], LIMIT, &mut rng);
            let active: usize = stores.iter().map(|store| active_bytes(store.db())).sum();
            assert!(active < LIMIT, "{count} stores hold {active} bytes");
            let smallest = flushes(stores).into_iter().min().expect("nothing was flushed");
            assert!(LIMIT / 3 / (count as usize) < smallest, "{count} stores: {smallest} bytes");
        }
    }
}
