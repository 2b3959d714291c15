//! The keys that were lately written in the tables with cached column blocks or vector indexes. A reader fetches only their rows.

use crate::knob;
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;
use std::collections::BTreeMap;

const ENTRY_BYTES: usize = 80;

#[derive(Debug, Default)]
struct TableWrites {
    /// All writes above this timestamp are recorded.
    from: Timestamp,
    /// The newest write of each key.
    keys: BTreeMap<Key, Timestamp>,
    /// Whether a reader has asked for only the newest keys since keys were last dropped.
    is_followed: bool,
}

#[derive(Debug, Default)]
pub(super) struct RecentWrites {
    tables: BTreeMap<u64, TableWrites>,
    bytes: usize,
}

impl RecentWrites {
    /// Records a write if a reader has asked for its table. `None` stands for unknown keys.
    #[inline]
    pub(super) fn written(&mut self, table: u64, key: Option<&[u8]>, at: Timestamp) {
        let Some(TableWrites { from, keys, .. }) = self.tables.get_mut(&table) else { return };
        let Some(key) = key else {
            *from = at.max(*from);
            return;
        };
        let newest = keys.entry(key.to_vec().into()).or_insert_with(|| {
            self.bytes += key.len() + ENTRY_BYTES;
            at
        });
        *newest = at.max(*newest);
        if knob::recent_writes_bytes_max() < self.bytes {
            self.shrink();
        }
    }

    /// Keeps only the newer half of the keys of the followed tables.
    #[cold]
    fn shrink(&mut self) {
        self.tables.retain(|_, table_writes| std::mem::take(&mut table_writes.is_followed));
        self.bytes = self.tables.len() * ENTRY_BYTES;
        for TableWrites { from, keys, .. } in self.tables.values_mut() {
            let mut times = Vec::from_iter(keys.values().copied());
            times.sort_unstable();
            *from = times.get(times.len() / 2).copied().unwrap_or_default().max(*from);
            keys.retain(|_, at| *from < *at);
            self.bytes += keys.keys().map(|key| key.0.len() + ENTRY_BYTES).sum::<usize>();
        }
    }

    /// Returns the record of a table from `since` on, and begins one if there is none. `newest` is the table's last write.
    pub(super) fn of(
        &mut self,
        table: u64,
        newest: Timestamp,
        since: Option<Timestamp>,
    ) -> (Timestamp, Vec<(Key, Timestamp)>) {
        let table_writes = self.tables.entry(table).or_insert_with(|| {
            self.bytes += ENTRY_BYTES;
            TableWrites { from: newest, ..TableWrites::default() }
        });
        table_writes.is_followed |= since.is_some();
        if Some(newest) < since {
            return (table_writes.from, Vec::new());
        }
        let keys = table_writes.keys.iter().filter(|(_, at)| since <= Some(**at));
        (table_writes.from, keys.map(|(key, at)| (key.clone(), *at)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_that_follows_a_table_misses_no_key() {
        let mut all = RecentWrites::default();
        all.of(1, Timestamp::ZERO, None);
        for first in (1..60_000_u64).step_by(5_000) {
            (first..first + 5_000)
                .for_each(|at| all.written(1, Some(&at.to_be_bytes()), Timestamp(at)));
            let (from, keys) = all.of(1, Timestamp(first + 4_999), Some(Timestamp(first)));
            assert!(
                from.0 < first
                    && keys.len() == 5_000
                    && all.bytes <= knob::recent_writes_bytes_max()
            );
        }
    }
}
