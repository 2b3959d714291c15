//! Long jobs on a whole store: the verification of its files, and compaction.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use rocksdb::{ColumnFamilyDescriptor, DB, ReadOptions};
use shardforge_core::storage::port::{Family, StorageError};

use super::RocksConfig;
use super::options::{Shared, family_name, options_in};
use super::store::{RocksStore, explain, explain_open};

/// All verifications together read this much in each pause: 5 MB/s.
const STEP_BYTES: usize = 128 << 10;
const PAUSE: Duration = Duration::from_millis(25);
static PACE: Mutex<()> = Mutex::new(());

/// Opens the files a second time and reads them. The running database has parts of them in its caches, and reads
/// its manifest only at the start.
pub(super) fn verify(store: RocksStore, is_urgent: bool) -> Result<(), StorageError> {
    let id = store.id();
    let verifications = Arc::clone(&store.verifications);

    // Number this verification. It ends early when a later one begins.
    let number = verifications.fetch_add(1, Ordering::Relaxed) + 1;
    let shared = Shared::new(RocksConfig { block_cache_bytes: 8 << 20, ..RocksConfig::default() });
    let families = Family::ALL
        .map(|family| ColumnFamilyDescriptor::new(family_name(family), shared.family(family)));
    // With the default options all files stay open, so compactions may remove them afterwards.
    store.db().disable_file_deletions().map_err(|error| explain(id, &error))?;
    let opened = DB::open_cf_descriptors_read_only(
        &options_in(&store.environment),
        store.path(),
        families,
        false,
    );
    store.db().enable_file_deletions().map_err(|error| explain(id, &error))?;
    drop(store);
    let copy = opened.map_err(|error| explain_open(id, &error))?;
    let mut bytes = 0;

    // Read every pair of each family. Pause between steps unless the verification is urgent.
    for family in Family::ALL {
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        let mut cursor = copy.raw_iterator_cf_opt(
            copy.cf_handle(family_name(family)).ok_or(StorageError::Missing)?,
            options,
        );
        cursor.seek_to_first();
        while let Some((key, value)) = cursor.item() {
            bytes += key.len() + value.len();
            if verifications.load(Ordering::Relaxed) != number {
                return Err(StorageError::Missing);
            }
            if STEP_BYTES <= bytes && !is_urgent {
                let _turn = PACE.lock();
                thread::sleep(PAUSE);
                bytes = 0;
            }
            cursor.next();
        }
        cursor.status().map_err(|error| explain(id, &error))?;
    }
    Ok(())
}

/// Moves all deletions down to the rows that they remove.
pub(super) fn compact(store: RocksStore) -> Result<(), StorageError> {
    store.flush()?;
    for family in [Family::Index, Family::Data] {
        store.db().compact_range_cf(store.family(family)?, None::<&[u8]>, None::<&[u8]>);
    }
    Ok(())
}
