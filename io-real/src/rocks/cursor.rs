//! Cursors and snapshots over the C interface of RocksDB.
//!
//! The crate `rocksdb` has no snapshot that owns its database, and no cursor that skips the table files without recent
//! versions. The other half of that cursor is `recent.cc`.

#![allow(unsafe_code)]

use std::ffi::{CStr, c_char};
use std::marker::PhantomData;
use std::ptr::NonNull;
use std::sync::Arc;

use bytes::Bytes;
use rocksdb::{AsColumnFamilyRef, AsRawPtr, ColumnFamily, DB, Options};
use shardforge_core::base::id::ShardId;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::storage::port::StorageError;
use shardforge_core::storage::versioned::Cursor;

use librocksdb_sys as ffi;

unsafe extern "C" {
    fn shardforge_record_newest(options: *mut ffi::rocksdb_options_t);
    fn shardforge_skip_older(options: *mut ffi::rocksdb_readoptions_t, after: u64);
}

/// Lets each new file of a family with versions record its newest timestamp.
pub(super) fn record_newest(options: &mut Options) {
    // SAFETY: the handle is valid, and is borrowed exclusively.
    unsafe { shardforge_record_newest(options.as_raw_ptr()) }
}

/// The state of a database at one moment. Compactions keep it until this value is dropped.
pub(super) struct Snapshot {
    database: Arc<DB>,
    inner: *const ffi::rocksdb_snapshot_t,
}

// SAFETY: a snapshot never changes, and any thread may use or release it.
unsafe impl Send for Snapshot {}
unsafe impl Sync for Snapshot {}

impl Snapshot {
    pub(super) fn new(database: Arc<DB>) -> Self {
        // SAFETY: the database is open.
        let inner = unsafe { ffi::rocksdb_create_snapshot(database.as_raw_ptr()) };
        Self { database, inner }
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        // SAFETY: the database is still open, and no cursor borrows the snapshot.
        unsafe { ffi::rocksdb_release_snapshot(self.database.as_raw_ptr(), self.inner) }
    }
}

/// The pairs that a cursor must find.
#[derive(Clone, Copy)]
pub(super) enum CursorScope {
    /// All pairs.
    All { fills_cache: bool },
    /// The versions of the key of the last seek. Bloom filters exclude most files.
    OneKey,
    /// The versions that are stored above a timestamp.
    After(Timestamp),
}

/// Owns an iterator over one column family. `inner` is `None` if the family does not exist.
pub(super) struct RocksCursor<'a> {
    id: ShardId,
    inner: Option<NonNull<ffi::rocksdb_iterator_t>>,
    database: PhantomData<&'a DB>,
}

impl<'a> RocksCursor<'a> {
    /// Returns a cursor over a snapshot of the database, or else over its present state.
    pub(super) fn new(
        id: ShardId,
        database: &'a DB,
        snapshot: Option<&'a Snapshot>,
        family: Option<&'a ColumnFamily>,
        scope: CursorScope,
    ) -> Self {
        // SAFETY: the handles outlive the cursor. The iterator copies the options, which have no pointers to bounds.
        let inner = family.and_then(|family| unsafe {
            let options = ffi::rocksdb_readoptions_create();
            match scope {
                CursorScope::All { fills_cache } => {
                    ffi::rocksdb_readoptions_set_total_order_seek(options, 1);
                    ffi::rocksdb_readoptions_set_fill_cache(options, fills_cache.into());
                }
                CursorScope::OneKey => {
                    ffi::rocksdb_readoptions_set_prefix_same_as_start(options, 1)
                }
                CursorScope::After(after) => shardforge_skip_older(options, after.0),
            }
            if let Some(snapshot) = snapshot {
                ffi::rocksdb_readoptions_set_snapshot(options, snapshot.inner);
            }
            let inner =
                ffi::rocksdb_create_iterator_cf(database.as_raw_ptr(), options, family.inner());
            ffi::rocksdb_readoptions_destroy(options);
            NonNull::new(inner)
        });
        Self { id, inner, database: PhantomData }
    }

    /// Returns the iterator if it is at a pair.
    fn placed(&self) -> Option<*mut ffi::rocksdb_iterator_t> {
        // SAFETY: the iterator exists until the cursor is dropped.
        self.inner
            .map(NonNull::as_ptr)
            .filter(|iterator| unsafe { ffi::rocksdb_iter_valid(*iterator) } != 0)
    }

    fn part(
        &self,
        get: unsafe extern "C" fn(*const ffi::rocksdb_iterator_t, *mut usize) -> *const c_char,
    ) -> Option<&[u8]> {
        let mut length = 0;
        // SAFETY: the bytes remain until the iterator moves, which needs an exclusive borrow.
        unsafe {
            let start = get(self.placed()?, &raw mut length);
            Some(if length == 0 { &[] } else { std::slice::from_raw_parts(start.cast(), length) })
        }
    }
}

// SAFETY: each call gets an existing iterator, and the steps get one that is at a pair. RocksDB keeps no pointer to a key.
impl Cursor for RocksCursor<'_> {
    fn seek(&mut self, key: &[u8]) {
        self.inner.inspect(|iterator| unsafe {
            ffi::rocksdb_iter_seek(iterator.as_ptr(), key.as_ptr().cast(), key.len())
        });
    }
    fn seek_for_prev(&mut self, key: &[u8]) {
        self.inner.inspect(|iterator| unsafe {
            ffi::rocksdb_iter_seek_for_prev(iterator.as_ptr(), key.as_ptr().cast(), key.len())
        });
    }
    fn seek_to_last(&mut self) {
        self.inner.inspect(|iterator| unsafe { ffi::rocksdb_iter_seek_to_last(iterator.as_ptr()) });
    }
    fn next(&mut self) {
        self.placed().inspect(|iterator| unsafe { ffi::rocksdb_iter_next(*iterator) });
    }
    fn prev(&mut self) {
        self.placed().inspect(|iterator| unsafe { ffi::rocksdb_iter_prev(*iterator) });
    }
    fn key(&self) -> Option<&[u8]> {
        self.part(ffi::rocksdb_iter_key)
    }
    fn value(&self) -> Bytes {
        Bytes::copy_from_slice(self.part(ffi::rocksdb_iter_value).unwrap_or_default())
    }
    fn copy_value(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.part(ffi::rocksdb_iter_value).unwrap_or_default());
    }
    fn status(&self) -> Result<(), StorageError> {
        let mut error = std::ptr::null_mut();
        // SAFETY: an error is a string that the caller must free.
        let what = unsafe {
            ffi::rocksdb_iter_get_error(
                self.inner.ok_or(StorageError::Missing)?.as_ptr(),
                &raw mut error,
            );
            if error.is_null() {
                return Ok(());
            }
            let what = CStr::from_ptr(error).to_string_lossy().into_owned();
            ffi::rocksdb_free(error.cast());
            what
        };
        Err(if what.starts_with("Corruption") {
            StorageError::Damaged { store: self.id, what }
        } else {
            StorageError::Io(what)
        })
    }
}

impl Drop for RocksCursor<'_> {
    fn drop(&mut self) {
        // SAFETY: no other handle of the iterator exists.
        self.inner.inspect(|iterator| unsafe { ffi::rocksdb_iter_destroy(iterator.as_ptr()) });
    }
}
