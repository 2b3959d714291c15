//! The limit for the table files that the stores keep open.
//!
//! RocksDB has a limit for each database. So all of them get a lower one when the number of stores grows. The crate `rocksdb`
//! cannot change it in an open database.

#![allow(unsafe_code)]

use std::ffi::{CStr, CString};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr, DB};

use crate::machine::descriptors::Descriptors;

/// RocksDB subtracts this from `max_open_files` for its other files.
const OTHER_FILES: usize = 10;
/// RocksDB opens a database with at least this `max_open_files`.
const OPENING_MIN: usize = 20;

/// The open stores of a node, each with its value of `max_open_files`.
pub(super) struct OpenFiles {
    descriptors: Arc<Descriptors>,
    stores: Mutex<Vec<(Weak<DB>, usize)>>,
}

/// Reserves the descriptors of one store until it is dropped.
pub(super) struct StoreDescriptors(Arc<Descriptors>);

impl Drop for StoreDescriptors {
    fn drop(&mut self) {
        self.0.remove_store();
    }
}

impl OpenFiles {
    pub(super) fn new(descriptors: Arc<Descriptors>) -> Self {
        Self { descriptors, stores: Mutex::default() }
    }

    /// Returns the present value of `max_open_files`.
    pub(super) fn files_max(&self) -> usize {
        self.descriptors.table_files_max() + OTHER_FILES
    }

    /// Adds a store that was just opened, and gives all stores their new limit.
    pub(super) fn add(&self, db: &Arc<DB>) -> Arc<StoreDescriptors> {
        let mut stores = self.stores.lock().unwrap_or_else(PoisonError::into_inner);
        stores.push((Arc::downgrade(db), self.files_max().max(OPENING_MIN)));
        self.descriptors.add_store();
        let wanted = self.files_max();
        stores.retain_mut(|(db, files_max)| {
            let Some(db) = db.upgrade() else { return false };
            if std::mem::replace(files_max, wanted) != wanted {
                set_files_max(&db, wanted);
            }
            true
        });
        Arc::new(StoreDescriptors(Arc::clone(&self.descriptors)))
    }
}

fn set_files_max(db: &DB, files_max: usize) {
    let value = CString::new(files_max.to_string()).expect("a number has no zero byte");
    let mut error = std::ptr::null_mut();
    // SAFETY: the database is open, and both texts outlive the call. RocksDB passes the ownership of an error.
    unsafe {
        let keys = [c"max_open_files".as_ptr()];
        let values = [value.as_ptr()];
        ffi::rocksdb_set_db_options(db.as_raw_ptr(), 1, keys.as_ptr(), values.as_ptr(), &mut error);
        if !error.is_null() {
            let reason = CStr::from_ptr(error).to_string_lossy().into_owned();
            ffi::rocksdb_free(error.cast());
            tracing::warn!(reason, "cannot change the limit of a store's open files");
        }
    }
}

#[cfg(test)]
mod tests {
    use shardforge_core::base::id::ShardId;
    use shardforge_core::storage::port::{Family, WriteBatch};

    use super::super::options::{RocksConfig, Shared};
    use super::super::store::RocksStore;
    use super::*;
    use crate::disk::tests::TempDir;

    #[test]
    fn a_store_closes_table_files_when_further_stores_open() {
        let dir = TempDir::new("open-files");
        let descriptors = Arc::new(Descriptors::new(512, 0));
        let shared = Shared::new(RocksConfig { descriptors, ..RocksConfig::default() });
        let open = |id| RocksStore::open(&shared, &dir.path().join(format!("{id}")), ShardId(id));
        let first = open(0).unwrap();
        let data = first.family(Family::Data).unwrap();
        first.db().set_options_cf(data, &[("disable_auto_compactions", "true")]).unwrap();
        for key in 0..24 {
            let mut batch = WriteBatch::default();
            batch.put(Family::Data, vec![key; 16], "row");
            first.write(&batch).unwrap();
            first.flush().unwrap();
        }
        let open_tables = || {
            let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            let files = links.filter_map(|link| std::fs::read_link(link.path()).ok());
            let tables = files.filter(|file| file.extension().is_some_and(|end| end == "sst"));
            tables.filter(|file| file.starts_with(dir.path())).count()
        };
        assert_eq!(open_tables(), 24);
        let _others: Vec<_> = (1..12).map(|id| open(id).unwrap()).collect();
        // The first files stay open until a compaction removes them.
        assert!(open_tables() <= 8, "{}", open_tables());
    }
}
