//! Buffer for rows of a bulk load.

use std::collections::BTreeMap;

use bytes::Bytes;

use shardforge_base::key::Key;

/// Buffered rows of one index. Each key occurs once.
#[derive(Debug, Default)]
pub(crate) struct BulkBatch {
    /// The rows up to the first one that was out of order. In most loads these are all rows.
    ascending: Vec<BulkEntry>,
    /// The other rows.
    others: BTreeMap<Key, (u16, Bytes)>,
    /// Rows whose keys cannot repeat, in any order.
    unchecked: Vec<BulkEntry>,
}

/// A key, its routing hash and its row.
pub(crate) type BulkEntry = (Key, u16, Bytes);

impl BulkBatch {
    /// Adds a row whose key cannot repeat.
    pub(crate) fn push(&mut self, entry: BulkEntry) {
        self.unchecked.push(entry);
    }

    /// Adds a row. Returns the key as an error if it exists already.
    pub(crate) fn put(&mut self, key: Key, hash: u16, row: Bytes) -> Result<(), Key> {
        if self.others.is_empty() && self.ascending.last().is_none_or(|(last, ..)| *last < key) {
            self.ascending.push((key, hash, row));
            return Ok(());
        }
        let known = self.ascending.binary_search_by(|(held, ..)| held.cmp(&key)).is_ok();
        if known || self.others.contains_key(&key) {
            return Err(key);
        }
        self.others.insert(key, (hash, row));
        Ok(())
    }

    /// Returns all rows in ascending order of their keys.
    pub(crate) fn into_sorted(self) -> Vec<BulkEntry> {
        let mut rows = self.ascending;
        if !self.others.is_empty() || !self.unchecked.is_empty() {
            rows.extend(self.unchecked);
            rows.extend(self.others.into_iter().map(|(key, (hash, row))| (key, hash, row)));
            rows.sort_by(|(a, ..), (b, ..)| a.cmp(b));
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> Key {
        Key(Bytes::copy_from_slice(&[number]))
    }

    fn entry(number: u8) -> BulkEntry {
        (key(number), u16::from(number), Bytes::new())
    }

    #[test]
    fn rows_are_sorted_and_duplicates_refused() {
        for order in [[1, 2, 3, 4], [4, 3, 2, 1], [1, 3, 2, 4], [2, 4, 1, 3]] {
            let mut batch = BulkBatch::default();
            for (at, number) in order.into_iter().enumerate() {
                let (key, hash, row) = entry(number);
                assert_eq!(batch.put(key, hash, row.clone()), Ok(()));
                for again in &order[..=at] {
                    assert_eq!(batch.put(entry(*again).0, 9, row.clone()), Err(entry(*again).0));
                }
            }
            assert_eq!(batch.into_sorted(), (1..=4).map(entry).collect::<Vec<_>>());
        }
    }
}
