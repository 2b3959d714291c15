//! The cache of what the executor derives from one catalog: parsed and planned routines, and the codecs of tables.

use std::any::Any;
use std::collections::BTreeMap;
use std::rc::Rc;

use shardforge_base::limit;

/// Entries by the OIDs of routine and table. Routine 0 is the codec of the table.
#[derive(Clone, Debug, Default)]
pub struct CompiledCache {
    entries: BTreeMap<(u32, u32), Rc<dyn Any>>,
    bytes: usize,
}

impl CompiledCache {
    /// Returns an entry, if it is cached.
    #[inline]
    pub fn get(&self, key: &(u32, u32)) -> Option<&Rc<dyn Any>> {
        self.entries.get(key)
    }

    /// Adds an entry. One that can be much larger than its descriptor also needs [`Self::charge`].
    pub fn insert(&mut self, key: (u32, u32), entry: Rc<dyn Any>) {
        self.entries.insert(key, entry);
    }

    /// Counts the memory of a new entry, or of a new plan within one. Drops all entries if they take too much.
    pub fn charge(&mut self, bytes: usize) {
        if limit::COMPILED_BYTES_MAX < self.bytes + bytes {
            self.clear();
        }
        self.bytes += bytes;
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}
