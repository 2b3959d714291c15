//! Hashes of keys, and a table that numbers the distinct keys.
//!
//! Equal values have equal hashes in all representations of a vector.

use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::Arc;

use super::batch::{BatchBuilder, ColumnBatch};
use super::column::{Vector, VectorData};
use super::word::{WordKind, float_rank};
use crate::datum::{Datum, date_to_timestamp};
use shardforge_base::map::HashKey;
use shardforge_base::work;

const NULL_CODE: u64 = 0x9e37_79b9_7f4a_7c15;
/// The number of parts into which an operator divides rows that do not fit into memory.
pub const PARTITIONS: usize = 16;
/// Marks a key that is not in a table.
pub(super) const ABSENT: u32 = u32::MAX;

#[inline]
fn text_code(text: &[u8]) -> u64 {
    HashKey::default().hash_bytes(text)
}

#[inline]
fn word_code(kind: WordKind, mut word: i64) -> u64 {
    (match kind {
        WordKind::Date => date_to_timestamp(word as i32),
        WordKind::Float4 => float_rank(f32::from_bits(word as u32).into()),
        WordKind::Float8 => float_rank(f64::from_bits(word as u64)),
        WordKind::Decimal(mut scale) => {
            while 0 < scale && word % 10 == 0 {
                (word, scale) = (word / 10, scale - 1);
            }
            word ^ i64::from(scale) << 56
        }
        _ => word,
    }) as u64
}

fn datum_code(value: &Datum) -> u64 {
    let word = match value {
        Datum::Null => return NULL_CODE,
        Datum::Text(text) | Datum::Char(text, _) => return text_code(text.as_bytes()),
        Datum::Oid(oid) => return (*oid).into(),
        Datum::Numeric(number) => WordKind::of(&Datum::Numeric(number.trim_scale())),
        _ => WordKind::of(value),
    };
    word.map_or_else(|| HashKey::default().hash_one(value), |(kind, word)| word_code(kind, word))
}

/// Returns a hash for each of `len` rows.
pub(super) fn key_hashes(keys: &[Arc<Vector>], len: usize) -> Vec<u64> {
    range_hashes(keys, 0..len)
}

/// Returns a hash for each of some rows.
pub(super) fn range_hashes(keys: &[Arc<Vector>], rows: Range<usize>) -> Vec<u64> {
    // Combines the hash of each row with the code of its value in one key column.
    fn mix(hashes: &mut [u64], rows: Range<usize>, key: &Vector, code: impl Fn(usize) -> u64) {
        let secret = HashKey::default();
        for (row, hash) in rows.zip(hashes) {
            *hash = secret.hash_one(*hash ^ if key.nulls.get(row) { NULL_CODE } else { code(row) });
        }
    }
    let len = rows.len();
    let mut hashes = vec![0; len];
    work::charge(len as u64 / 8);
    for key in keys {
        let rows = rows.clone();
        match &key.data {
            VectorData::Words(WordKind::Int4 | WordKind::Int8, words) => {
                mix(&mut hashes, rows, key, |row| words[row] as u64)
            }
            VectorData::Words(kind, words) => {
                mix(&mut hashes, rows, key, |row| word_code(*kind, words[row]))
            }
            // With fewer distinct strings than rows, compute the code of each string only once.
            VectorData::Texts(ids, strings, _) if strings.count() < len => {
                let codes: Vec<u64> = (0..strings.count() as u32)
                    .map(|id| text_code(strings.get(id).as_bytes()))
                    .collect();
                mix(&mut hashes, rows, key, |row| codes[ids[row] as usize]);
            }
            VectorData::Texts(ids, strings, _) => {
                mix(&mut hashes, rows, key, |row| text_code(strings.get(ids[row]).as_bytes()))
            }
            VectorData::Datums(values, _) => {
                mix(&mut hashes, rows, key, |row| datum_code(&values[row]))
            }
            VectorData::Same(value) => {
                let code = datum_code(value);
                mix(&mut hashes, rows, key, |_| code);
            }
        }
    }
    hashes
}

/// Divides a batch by the hash of its last `keys` columns. Each `level` below 8 uses other bits of the hash.
pub fn partition_batch(batch: &ColumnBatch, keys: usize, level: u32) -> Vec<ColumnBatch> {
    let mut parts = vec![Vec::new(); PARTITIONS];
    for (row, hash) in key_hashes(&batch.keys(keys), batch.len).into_iter().enumerate() {
        parts[(hash >> (32 + level * PARTITIONS.ilog2())) as usize % PARTITIONS].push(row as u32);
    }
    parts.into_iter().map(|rows| batch.subset(rows)).collect()
}

/// Numbers distinct keys in the order of their arrival. NULL equals NULL.
#[derive(Debug, Default)]
pub struct KeyTable {
    pub(super) keys: BatchBuilder,
    /// Open addressing with linear probing: a part of the hash, and the key's number.
    slots: Vec<(u32, u32)>,
    /// Whether the table accepts no new keys.
    pub is_closed: bool,
}

impl KeyTable {
    /// Returns the number of each row's key, or [`ABSENT`] for a new key in a closed table.
    pub(super) fn numbers(&mut self, keys: &[Arc<Vector>], len: usize) -> Vec<u32> {
        if keys.is_empty() {
            self.keys.len = 1;
            return vec![0; len];
        }
        let hashes = key_hashes(keys, len);
        self.reserve(if self.is_closed { 0 } else { len });
        let mask = self.slots.len() - 1;
        let number_of = |(row, hash): (usize, u64)| {
            let mut at = hash as usize & mask;
            loop {
                let (part, number) = self.slots[at];
                if number == ABSENT {
                    if !self.is_closed {
                        self.slots[at] = (hash as u32, self.keys.len as u32);
                        self.keys.push(keys, row);
                    }
                    return self.slots[at].1;
                }
                if part == hash as u32
                    && keys.iter().zip(&self.keys.vectors).all(|(key, stored_key)| {
                        key.compare(row, stored_key, number as usize).is_eq()
                    })
                {
                    return number;
                }
                at = (at + 1) & mask;
            }
        };
        hashes.into_iter().enumerate().map(number_of).collect()
    }

    fn reserve(&mut self, more: usize) {
        let size = ((self.keys.len + more) * 4 / 3 + 1).next_power_of_two();
        if size <= self.slots.len() {
            return;
        }
        for slot in std::mem::replace(&mut self.slots, vec![(0, ABSENT); size])
            .into_iter()
            .filter(|slot| slot.1 != ABSENT)
        {
            let mut at = slot.0 as usize & (size - 1);
            while self.slots[at].1 != ABSENT {
                at = (at + 1) & (size - 1);
            }
            self.slots[at] = slot;
        }
    }

    /// Returns the first row of each new key, and the rows that a closed table has refused. The key is the last `keys`
    /// columns.
    pub fn first_rows(&mut self, batch: &ColumnBatch, keys: usize) -> (ColumnBatch, ColumnBatch) {
        let mut next = self.keys.len as u32;
        let mut first = Vec::new();
        let mut refused = Vec::new();
        for (row, number) in (0..).zip(self.numbers(&batch.keys(keys), batch.len)) {
            if number == ABSENT {
                refused.push(row);
            } else if number == next {
                first.push(row);
                next += 1;
            }
        }
        (batch.subset(first), batch.subset(refused))
    }

    /// Returns its memory in bytes.
    pub fn size_bytes(&self) -> usize {
        self.keys.size_bytes() + size_of_val(self.slots.as_slice())
    }
}
