//! The keys that were lately written in the tables with cached column blocks. A reader of a block fetches only their rows.

use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;
use std::collections::BTreeMap;

/// The memory of all keys of a replica, in bytes. Above it the records are dropped, and readers fetch whole blocks once.
const BYTES_MAX: usize = 2 << 20;
const ENTRY_BYTES: usize = 80;

/// By table: a timestamp above which all writes are recorded, and the newest write of each key.
#[derive(Debug, Default)]
pub(super) struct RecentWrites {
    tables: BTreeMap<u64, (Timestamp, BTreeMap<Key, Timestamp>)>,
    bytes: usize,
}

impl RecentWrites {
    /// Records a write if a reader has asked for its table. `None` stands for unknown keys.
    #[inline]
    pub(super) fn written(&mut self, table: u64, key: Option<&[u8]>, at: Timestamp) {
        let Some((from, keys)) = self.tables.get_mut(&table) else { return };
        let Some(key) = key else {
            *from = at.max(*from);
            return;
        };
        let newest = keys.entry(key.to_vec().into()).or_insert_with(|| {
            self.bytes += key.len() + ENTRY_BYTES;
            at
        });
        *newest = at.max(*newest);
        if BYTES_MAX < self.bytes {
            *self = Self::default();
        }
    }

    /// Returns the record of a table, and begins one if there is none. `newest` is the table's last write.
    pub(super) fn of(
        &mut self,
        table: u64,
        newest: Timestamp,
    ) -> (Timestamp, Vec<(Key, Timestamp)>) {
        let (from, keys) = self.tables.entry(table).or_insert_with(|| {
            self.bytes += ENTRY_BYTES;
            (newest, BTreeMap::new())
        });
        (*from, keys.iter().map(|(key, at)| (key.clone(), *at)).collect())
    }
}
