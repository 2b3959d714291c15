//! The RocksDB database of one shard.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, Error, ErrorKind, FlushOptions, WriteOptions,
};
use shardforge_core::base::id::ShardId;
use shardforge_core::base::limit;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::storage::port::{Family, StorageError, WriteBatch, WriteOp};
use shardforge_core::storage::versioned::{Cursor, Readable};

use super::cursor::{CursorScope, RocksCursor, Snapshot};
use super::memtables::Memtables;
use super::open_files::StoreDescriptors;
use super::options::{Shared, family_name};

/// A key greater than all keys of a family.
pub(super) fn past_all_keys() -> Vec<u8> {
    vec![0xff; limit::KEY_BYTES_MAX + 64]
}

/// An open database. Clones share it, and dropping the last one closes it.
#[derive(Clone)]
pub(super) struct RocksStore {
    id: ShardId,
    path: Arc<Path>,
    db: Arc<DB>,
    _descriptors: Option<Arc<StoreDescriptors>>,
    pub(super) memtables: Arc<Memtables>,
    /// The damage that has made a write fail. The store lacks that write, so it must not be read or flushed.
    broken: Arc<OnceLock<StorageError>>,
    /// Counts the verifications. One ends when the next begins.
    pub(super) verifications: Arc<AtomicU64>,
    pub(super) environment: rocksdb::Env,
    pub(super) is_encrypted: bool,
    /// The options of a table file with versions.
    pub(super) file_options: Arc<rocksdb::Options>,
    fills_cache: bool,
    /// The state that reads of this handle find. `None` means the present one.
    snapshot: Option<Arc<Snapshot>>,
}

/// Converts an error of RocksDB.
pub(super) fn explain(store: ShardId, error: &Error) -> StorageError {
    let text = error.to_string();
    match error.kind() {
        ErrorKind::Corruption => StorageError::Damaged { store, what: text },
        ErrorKind::Incomplete | ErrorKind::Busy | ErrorKind::TryAgain => StorageError::Stalled,
        _ if text.contains("No space left on device") => StorageError::DiskFull,
        _ => StorageError::Io(text),
    }
}

impl RocksStore {
    pub(super) fn open(shared: &Shared, path: &Path, id: ShardId) -> Result<Self, StorageError> {
        if super::manifest::is_damaged(path, shared.keys()) {
            let what = "Corruption: a record of the manifest has a wrong checksum".to_owned();
            return Err(StorageError::Damaged { store: id, what });
        }
        let families = Family::ALL.map(|f| {
            let mut options = shared.family(f);
            options.set_disable_auto_compactions(path.join(DAMAGED).exists());
            ColumnFamilyDescriptor::new(family_name(f), options)
        });
        let db = DB::open_cf_descriptors(&shared.database(), path, families)
            .map_err(|e| explain_open(id, &e))?;
        super::ingest::remove_file(path)?;
        let db = Arc::new(db);
        shared.memtables.add(id, &db);
        Ok(Self {
            id,
            path: path.into(),
            broken: Arc::default(),
            file_options: Arc::new(shared.table_file()),
            fills_cache: true,
            verifications: Arc::default(),
            _descriptors: Some(shared.open_files.add(&db)),
            db,
            memtables: Arc::clone(&shared.memtables),
            environment: shared.environment.clone(),
            is_encrypted: shared.is_encrypted(),
            snapshot: None,
        })
    }

    /// Creates a store whose writes fail.
    #[cfg(test)]
    pub(super) fn without_families(shared: &Shared, path: &Path, id: ShardId) -> Self {
        let mut options = rocksdb::Options::default();
        options.create_if_missing(true);
        Self {
            id,
            path: path.into(),
            broken: Arc::default(),
            file_options: Arc::new(shared.table_file()),
            fills_cache: true,
            verifications: Arc::default(),
            environment: shared.environment.clone(),
            is_encrypted: false,
            snapshot: None,
            memtables: Arc::clone(&shared.memtables),
            _descriptors: None,
            db: Arc::new(DB::open(&options, path).unwrap()),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn id(&self) -> ShardId {
        self.id
    }

    pub(super) fn db(&self) -> &DB {
        &self.db
    }

    /// Whether another thread still uses the database.
    pub(super) fn is_shared(&self) -> bool {
        1 < Arc::strong_count(&self.db)
    }

    /// Applies a batch. It is not durable before the next flush.
    pub(super) fn write(&self, batch: &WriteBatch) -> Result<(), StorageError> {
        // A write consumes the batch of RocksDB, so a second attempt must build it again.
        let build = || -> Result<rocksdb::WriteBatch, StorageError> {
            let mut out = rocksdb::WriteBatch::default();
            for op in &batch.ops {
                match op {
                    WriteOp::Put(f, key, value) => out.put_cf(self.family(*f)?, key, value),
                    WriteOp::Delete(f, key) => out.delete_cf(self.family(*f)?, key),
                    WriteOp::DeleteRange(f, span) if !span.is_empty() => {
                        out.delete_range_cf(self.family(*f)?, &span.start.0, &span.end.0);
                    }
                    WriteOp::DeleteRange(..) => {}
                    WriteOp::PutPacked(f, pairs) | WriteOp::Load(f, _, pairs) => {
                        let family = self.family(*f)?;
                        pairs.iter().for_each(|(key, value)| out.put_cf(family, key, value));
                    }
                }
            }
            Ok(out)
        };

        // The Raft log already makes the batch recoverable, so RocksDB needs no log of its own.
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        options.set_no_slowdown(true);
        let built = build()?;
        let bytes = built.size_in_bytes();
        match self.db.write_opt(built, &options) {
            // RocksDB has stopped writes for a while. A batch cannot be skipped, so wait.
            Err(error) if error.kind() == ErrorKind::Incomplete => {
                options.set_no_slowdown(false);
                self.db.write_opt(build()?, &options)
            }
            done => done,
        }
        .map_err(|e| explain(self.id, &e))?;
        self.memtables.count(bytes);
        Ok(())
    }

    /// Removes all pairs. Not durable before the next flush.
    pub(super) fn clear(&self) -> Result<(), StorageError> {
        let mut batch = rocksdb::WriteBatch::default();
        for family in Family::ALL {
            batch.delete_range_cf(self.family(family)?, Vec::new(), past_all_keys());
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_opt(batch, &options).map_err(|e| explain(self.id, &e))
    }

    /// Makes all earlier writes durable, in all families at once.
    pub(super) fn flush(&self) -> Result<(), StorageError> {
        let mut families = Vec::with_capacity(Family::ALL.len());
        for family in Family::ALL {
            families.push(self.family(family)?);
        }
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.db.flush_cfs_opt(&families, &options).map_err(|e| explain(self.id, &e))
    }

    /// Flushes the store, and creates a copy in a folder that does not exist. Opening the copy makes its name durable.
    pub(super) fn checkpoint(&self, folder: &Path) -> Result<(), StorageError> {
        self.flush()?;
        let copied = rocksdb::checkpoint::Checkpoint::new(&self.db)
            .and_then(|copy| copy.create_checkpoint(folder));
        copied.map_err(|error| explain(self.id, &error))
    }

    /// Returns the size of the files in bytes. Memtables do not count, because they are much larger than the
    /// files that they become.
    pub(super) fn bytes(&self) -> Result<u64, StorageError> {
        let size = |family| {
            let size =
                self.db.property_int_value_cf(self.family(family)?, "rocksdb.live-sst-files-size");
            size.map(Option::unwrap_or_default).map_err(|error| explain(self.id, &error))
        };
        Family::ALL.into_iter().map(size).sum()
    }

    /// Whether the store contains no pair.
    pub(super) fn is_empty(&self) -> Result<bool, StorageError> {
        for family in Family::ALL {
            let mut cursor = self.cursor(family);
            cursor.seek(&[]);
            if cursor.key().is_some() {
                return Ok(false);
            }
            cursor.status()?;
        }
        Ok(true)
    }

    pub(super) fn family(&self, family: Family) -> Result<&ColumnFamily, StorageError> {
        self.check_whole()?;
        self.db.cf_handle(family_name(family)).ok_or(StorageError::Missing)
    }

    pub(super) fn check_whole(&self) -> Result<(), StorageError> {
        self.broken.get().cloned().map_or(Ok(()), Err)
    }

    /// Notes that a write has failed because of damage. Returns whether it is the first.
    pub(super) fn mark_broken(&self, error: &StorageError) -> bool {
        let is_first = self.broken.set(error.clone()).is_ok();
        if is_first {
            self.memtables.remove(self.id);
            let _ = std::fs::write(self.path.join(DAMAGED), b"");
        }
        is_first
    }

    /// Returns a handle whose scans do not displace the content of the block cache.
    pub(super) fn uncached(self) -> Self {
        Self { fills_cache: false, ..self }
    }

    /// Returns a handle whose reads find the present state, whatever is written later.
    pub(super) fn pinned(&self) -> Self {
        Self { snapshot: Some(Arc::new(Snapshot::new(Arc::clone(&self.db)))), ..self.clone() }
    }

    fn cursor_in(&self, family: Family, scope: CursorScope) -> RocksCursor<'_> {
        let handle = self.family(family).ok();
        RocksCursor::new(self.id, &self.db, self.snapshot.as_deref(), handle, scope)
    }
}

impl Readable for RocksStore {
    type Cursor<'a> = RocksCursor<'a>;

    fn cursor(&self, family: Family) -> RocksCursor<'_> {
        self.cursor_in(family, CursorScope::All { fills_cache: self.fills_cache })
    }

    fn recent_cursor(&self, family: Family, after: Timestamp) -> impl Cursor {
        self.cursor_in(family, CursorScope::After(after))
    }

    fn point_cursor(&self, family: Family) -> RocksCursor<'_> {
        match family {
            Family::Data | Family::Index => self.cursor_in(family, CursorScope::OneKey),
            Family::Lock | Family::Meta => self.cursor(family),
        }
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let mut cursor = self.cursor(family);
        cursor.seek(key);
        cursor.status()?;
        Ok((cursor.key() == Some(key)).then(|| cursor.value()))
    }
}

/// A file in a store that must not be compacted. RocksDB refuses all writes once a compaction has met a damaged
/// block.
const DAMAGED: &str = "DAMAGED";

/// A changed byte in `CURRENT`, the manifest or a footer appears as a missing file or an unknown format.
pub(super) fn explain_open(store: ShardId, error: &Error) -> StorageError {
    let is_damage = matches!(
        error.kind(),
        ErrorKind::NotFound | ErrorKind::NotSupported | ErrorKind::InvalidArgument
    ) || error.as_ref().contains("No such file");
    if is_damage {
        StorageError::Damaged { store, what: error.to_string() }
    } else {
        explain(store, error)
    }
}
