//! Hash table with rows as keys, which grows without long pauses.
//!
//! An ordinary hash table or vector moves all its entries when it grows. With millions of rows this takes longer than
//! a time slice. So this table stores its entries in chunks that never move, in insertion order. The index over them
//! is divided into parts that grow one by one.

use std::hash::{Hash, Hasher};

use hashbrown::HashTable;

use shardforge_base::map::FixedHasher;
use shardforge_value::datum::Datum;
use shardforge_value::datum::Row;

/// Number of parts of a large table. A power of two.
const PARTS: usize = 64;
/// Number of entries at which the table is divided into parts.
const SMALL: usize = 1 << 14;
/// Number of entries in a chunk.
const CHUNK: usize = 1 << 12;

/// The hash of an entry and its position.
type HashAndIndex = (u64, usize);

/// Maps rows to values. Rows are compared as in GROUP BY: NULL equals NULL.
#[derive(Clone, Debug)]
pub(super) struct RowTable<V> {
    /// Rows and values. All chunks but the last contain [`CHUNK`] entries.
    chunks: Vec<Vec<(Row, V)>>,
    len: usize,
    /// One part, or [`PARTS`] parts.
    parts: Vec<HashTable<HashAndIndex>>,
}

impl<V> Default for RowTable<V> {
    fn default() -> Self {
        Self { chunks: Vec::new(), len: 0, parts: Vec::new() }
    }
}

fn hash_of(key: &[Datum]) -> u64 {
    let mut hasher = FixedHasher::default();
    key.hash(&mut hasher);
    hasher.finish()
}

impl<V> RowTable<V> {
    /// Returns the part for a hash. It uses the middle bits, because the parts use the lowest and the highest ones.
    fn part(&self, hash: u64) -> usize {
        (hash >> 32) as usize & (self.parts.len().max(1) - 1)
    }

    fn place(&self, key: &[Datum]) -> Option<usize> {
        let hash = hash_of(key);
        let part = self.parts.get(self.part(hash))?;
        let is_it = |(_, at): &HashAndIndex| self.chunks[at / CHUNK][at % CHUNK].0 == key;
        part.find(hash, is_it).map(|(_, at)| *at)
    }

    /// Returns the value of a row.
    pub(super) fn get(&self, key: &[Datum]) -> Option<&V> {
        let at = self.place(key)?;
        Some(&self.chunks[at / CHUNK][at % CHUNK].1)
    }

    /// Returns a mutable reference to the value of a row.
    pub(super) fn get_mut(&mut self, key: &[Datum]) -> Option<&mut V> {
        let at = self.place(key)?;
        Some(&mut self.chunks[at / CHUNK][at % CHUNK].1)
    }

    /// Adds a row. It must not be in the table.
    pub(super) fn insert_new(&mut self, key: Row, value: V) {
        let hash = hash_of(&key);
        if self.parts.is_empty() {
            self.parts.push(HashTable::new());
        }
        if self.parts.len() == 1 && SMALL <= self.len {
            self.divide();
        }
        let part = self.part(hash);
        self.parts[part].insert_unique(hash, (hash, self.len), |(hash, _)| *hash);
        if self.len.is_multiple_of(CHUNK) {
            self.chunks.push(Vec::new());
        }
        if let Some(last) = self.chunks.last_mut() {
            last.push((key, value));
        }
        self.len += 1;
    }

    /// Returns rows and values in insertion order.
    pub(super) fn into_entries(self) -> impl Iterator<Item = (Row, V)> {
        self.chunks.into_iter().flatten()
    }

    fn divide(&mut self) {
        let whole = std::mem::take(&mut self.parts);
        self.parts.resize_with(PARTS, HashTable::new);
        for (hash, at) in whole.into_iter().flatten() {
            let part = self.part(hash);
            self.parts[part].insert_unique(hash, (hash, at), |(hash, _)| *hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_divided_table_finds_all_rows() {
        let mut table = RowTable::default();
        let rows = i64::try_from(SMALL).unwrap() * 3;
        for number in 0..rows {
            assert!(table.get(&[Datum::Int8(number), Datum::Null]).is_none());
            table.insert_new(vec![Datum::Int8(number), Datum::Null], number);
        }
        assert_eq!(table.parts.len(), PARTS);
        for number in 0..rows {
            // Integers of different widths are equal.
            if let Ok(short) = i32::try_from(number) {
                assert_eq!(table.get(&[Datum::Int4(short), Datum::Null]), Some(&number));
            }
            *table.get_mut(&[Datum::Int8(number), Datum::Null]).unwrap() += 1;
        }
        assert_eq!(table.get(&[Datum::Int8(7), Datum::Null]), Some(&8));
        assert!(table.parts.iter().all(|part| part.len() < 3 * 3 * SMALL / PARTS));
        let values: Vec<i64> = table.into_entries().map(|(_, value)| value).collect();
        assert!(values.into_iter().eq(1..=rows), "entries keep their order");
    }
}
