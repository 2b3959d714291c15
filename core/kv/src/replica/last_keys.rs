//! The last key of each table or index that gets inserts. A key above it was never written, so its insert needs no read of the store.
//!
//! # Invariants
//!
//! * No version in the store has a key above a complete entry. That includes tombstones and provisional versions.
//! * An entry is complete after one search of the store. It follows all writes from before that search on.

use super::place::place_of;
use crate::knob;
use shardforge_base::map::FixedMap;

#[derive(Debug)]
struct LastKey {
    /// Empty if the table or index has no key.
    key: Vec<u8>,
    /// The stamp of the running search.
    search: Option<u64>,
}

/// The entries by their tables and indexes.
#[derive(Debug, Default)]
pub(super) struct LastKeys(FixedMap<u64, LastKey>);

impl LastKeys {
    /// Whether a key is above all keys of its table or index.
    pub(super) fn are_below(&self, key: &[u8]) -> bool {
        self.0.get(&place_of(key)).is_some_and(|last| last.search.is_none() && *last.key < *key)
    }

    /// Adds an entry for the table or index of a key. Returns false if it has one.
    pub(super) fn begin_search(&mut self, key: &[u8], stamp: u64) -> bool {
        if self.0.contains_key(&place_of(key)) {
            return false;
        }
        if knob::last_keys_max() <= self.0.len() {
            self.0.clear();
        }
        self.0.insert(place_of(key), LastKey { key: Vec::new(), search: Some(stamp) });
        true
    }

    /// Completes the entry that [`Self::begin_search`] has added for the same key and stamp.
    pub(super) fn end_search(&mut self, key: &[u8], stamp: u64, found: Option<&[u8]>) {
        found.inspect(|found| self.raise(found));
        if let Some(last) = self.0.get_mut(&place_of(key)) {
            last.search.take_if(|search| *search == stamp);
        }
    }

    /// Records that the store may have a version of a key.
    #[inline]
    pub(super) fn raise(&mut self, key: &[u8]) {
        if let Some(last) = self.0.get_mut(&place_of(key)).filter(|last| *last.key < *key) {
            key.clone_into(&mut last.key);
        }
    }
}
