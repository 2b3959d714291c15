//! A cursor that skips the table files without recent versions. The crate `rocksdb` has no such option. The other half is `recent.cc`.

#![allow(unsafe_code)]

use std::ffi::{CStr, c_char};
use std::marker::PhantomData;
use std::ptr::NonNull;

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

/// Owns an iterator of a database that it borrows.
pub(super) struct RecentCursor<'a> {
    id: ShardId,
    inner: Option<NonNull<ffi::rocksdb_iterator_t>>,
    database: PhantomData<&'a DB>,
}

impl<'a> RecentCursor<'a> {
    pub(super) fn new(
        id: ShardId,
        database: &'a DB,
        family: Option<&'a ColumnFamily>,
        after: Timestamp,
    ) -> Self {
        // SAFETY: the handles outlive the cursor. The iterator copies the options, which have no pointers to bounds.
        let inner = family.and_then(|family| unsafe {
            let options = ffi::rocksdb_readoptions_create();
            shardforge_skip_older(options, after.0);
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
impl Cursor for RecentCursor<'_> {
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

impl Drop for RecentCursor<'_> {
    fn drop(&mut self) {
        // SAFETY: no other handle of the iterator exists.
        self.inner.inspect(|iterator| unsafe { ffi::rocksdb_iter_destroy(iterator.as_ptr()) });
    }
}
