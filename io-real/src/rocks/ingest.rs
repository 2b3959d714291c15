//! Writes the rows of large loads as table files, past the memtable.
//!
//! The rows are durable in the log of a majority already, so each replica makes its own files. A store is flushed before it
//! gets one. After a crash it therefore repeats only the entries of these loads, which write the same versions again.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use rocksdb::{IngestExternalFileOptions, SstFileWriter};
use shardforge_core::base::id::ShardId;
use shardforge_core::storage::packed::PackedPairs;
use shardforge_core::storage::port::{Family, StorageError, WriteBatch, WriteOp};

use super::store::{RocksStore, explain};
use crate::workers::explain_io;

/// Fewer bytes are not worth the syncs of a file.
const FILE_BYTES_MIN: usize = 4 << 20;
/// The name of the file in the store's folder while it is written.
const FILE: &str = "LOAD";

/// Ingests the rows of each family that gets enough of them, and removes them from their batches.
///
/// # Errors
///
/// A store and its error. After a full disk or damage the rows stay in their batches, whose writer handles both.
pub(super) fn ingest(
    batches: &mut [(RocksStore, Arc<WriteBatch>)],
) -> Result<(), (ShardId, StorageError)> {
    let mut loads = BTreeMap::new();
    for (store, batch) in batches.iter() {
        for op in &batch.ops {
            if let WriteOp::Load(family, _, rows) = op {
                loads
                    .entry((store.id(), *family))
                    .or_insert_with(|| (store.clone(), Vec::new()))
                    .1
                    .push(rows.clone());
            }
        }
    }
    loads.retain(|_, (_, rows)| FILE_BYTES_MIN <= rows.iter().map(PackedPairs::len).sum());
    for ((id, family), (store, rows)) in loads {
        match add_file(&store, family, &rows).and(remove_file(store.path())) {
            Ok(()) => {}
            Err(StorageError::DiskFull | StorageError::Damaged { .. } | StorageError::Stalled) => {
                continue;
            }
            Err(error) => return Err((id, error)),
        }
        for (_, batch) in batches.iter_mut().filter(|(batch_store, _)| batch_store.id() == id) {
            Arc::make_mut(batch).ops.retain(
                |op| !matches!(op, WriteOp::Load(load_family, ..) if *load_family == family),
            );
        }
    }
    Ok(())
}

fn add_file(store: &RocksStore, family: Family, rows: &[PackedPairs]) -> Result<(), StorageError> {
    let mut pairs = Vec::from_iter(rows.iter().flat_map(PackedPairs::iter));
    pairs.sort_by_key(|(key, _)| *key);
    let path = store.path().join(FILE);
    let handle = store.family(family)?;
    remove_file(store.path())?;
    store.flush()?;
    let write = || {
        let mut file = SstFileWriter::create(&store.file_options);
        file.open(&path)?;
        // A request that was repeated has the same keys again.
        for (key, value) in pairs.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::last) {
            file.put(key, value)?;
        }
        file.finish()?;
        let mut options = IngestExternalFileOptions::default();
        // RocksDB opens a linked file for writing to sync it. An encrypted file must be written only once.
        options.set_move_files(!store.is_encrypted);
        store.db().ingest_external_file_cf_opts(handle, &options, vec![&path])
    };
    write().map_err(|error| explain(store.id(), &error))
}

/// Removes the name of the last file. It may be a second link to a file of the store, so it must never be written again.
pub(super) fn remove_file(folder: &Path) -> Result<(), StorageError> {
    match fs::remove_file(folder.join(FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(explain_io(&error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use shardforge_core::base::timestamp::Timestamp;
    use shardforge_core::mvcc::load::{self, LoadPacker};
    use shardforge_core::storage::memory::MemoryStore;
    use shardforge_core::storage::port::ReadRequest;
    use shardforge_core::storage::versioned::answer;

    use super::super::options::{RocksConfig, Shared};
    use super::*;
    use crate::disk::tests::TempDir;
    use crate::security::encryption::DataKeys;

    const ROW: &[u8; 8] = b"readable";

    fn batch(step: usize) -> WriteBatch {
        let mut packer = LoadPacker::new(Timestamp(5));
        (0..9_000_u32)
            .rev()
            .step_by(step)
            .for_each(|key| packer.put(&key.to_be_bytes(), step as u32, 0, &ROW.repeat(100)));
        let rows = packer.take();
        let mut batch =
            WriteBatch { ops: vec![WriteOp::Load(Family::Data, load::span(&rows).into(), rows)] };
        batch.put(Family::Meta, "applied", "after");
        batch
    }

    #[test]
    fn overlapping_loads_become_a_file_after_all_earlier_writes() {
        for is_encrypted in [false, true] {
            let dir = TempDir::new("ingest");
            let [data, key, copy] = ["data", "key", "copy"].map(|name| dir.path().join(name));
            fs::create_dir_all(data.join("cluster/security/keys")).unwrap();
            fs::write(&key, "ab".repeat(32)).unwrap();
            fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
            let keys = DataKeys::open(&data, is_encrypted.then_some(&*key), true).unwrap();
            let shared = Shared::new(RocksConfig { keys, ..RocksConfig::default() });
            let store = RocksStore::open(&shared, &data.join("1"), ShardId(1)).unwrap();
            let mut earlier = WriteBatch::default();
            let mut model = MemoryStore::default();
            earlier.put(Family::Meta, "applied", "before");
            store.write(&earlier).unwrap();
            let mut batches = [2, 3].map(|step| (store.clone(), Arc::new(batch(step))));
            batches.iter().for_each(|(_, batch)| model.write(batch));
            model.write(&earlier);
            ingest(&mut batches).unwrap();
            assert!(batches.iter().all(|(_, batch)| batch.ops.len() == 1));

            // The copy has what a crash would leave.
            fs::create_dir(&copy).unwrap();
            let mut is_readable = false;
            for file in fs::read_dir(store.path()).unwrap().flatten() {
                let Ok(bytes) = fs::read(file.path()) else { continue };
                is_readable |= bytes.windows(ROW.len()).any(|window| window == ROW);
                fs::write(copy.join(file.file_name()), bytes).unwrap();
            }
            assert_ne!(is_readable, is_encrypted);
            let crashed = RocksStore::open(&shared, &copy, ShardId(2)).unwrap();
            let keys = Vec::from_iter((0..9_000_u32).map(|key| key.to_be_bytes().to_vec().into()));
            for request in [
                ReadRequest::VersionsAt { family: Family::Data, keys, at: Timestamp::MAX },
                ReadRequest::Get { family: Family::Meta, key: "applied".into() },
            ] {
                assert!(answer(&crashed, &request) == answer(&model, &request));
            }
        }
    }
}
