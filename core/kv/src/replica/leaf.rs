//! A leaf of [`Ranges`](super::range_cache::Ranges): the newest versions of all live rows between two keys, in one block
//! of memory.
//!
//! # Invariants
//!
//! * `rows` is sorted by key. The bytes of the rows may be anywhere in `block`. Unused bytes are reclaimed when the
//!   block has to grow.
//! * Deleted keys are absent. `gone` is at or above the timestamp of every deletion.

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;

use crate::knob;
use crate::mvcc::version::is_tombstone;
use crate::storage::port::Version;
use shardforge_base::timestamp::Timestamp;

/// Approximate memory of a leaf beyond its rows: its entry in the tree and the allocator's overhead.
const LEAF_BYTES: usize = 192;

/// All live rows from the leaf's start key, which the tree stores, up to `end`.
#[derive(Debug, Default)]
pub(super) struct Leaf {
    pub(super) end: Bytes,
    rows: Vec<Row>,
    /// Keys and values. The value of a row follows its key.
    block: Vec<u8>,
    /// Number of bytes in the block that belong to rows.
    live: usize,
    gone: Timestamp,
    /// Whether the leaf was read since the cache last considered it for eviction.
    pub(super) read: Cell<bool>,
}

/// Position of a row in the block.
#[derive(Clone, Copy, Debug)]
struct Row {
    at: Timestamp,
    start: u32,
    key_len: u32,
    value_len: u32,
}

/// A cached row.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RowRef<'a> {
    /// The row's key, without timestamp.
    pub key: &'a [u8],
    /// The commit timestamp of its newest version.
    pub at: Timestamp,
    /// The version's encoded value.
    pub value: &'a [u8],
}

impl Leaf {
    /// Builds a leaf from the result of a scan in either direction. The result may contain tombstones.
    pub(super) fn of(end: Bytes, found: &[(Bytes, Version)]) -> Self {
        let mut leaf = Self { end, ..Self::default() };
        let mut count = 0;
        let mut bytes = 0;
        for (key, version) in found {
            if is_tombstone(&version.value) {
                leaf.gone = leaf.gone.max(version.timestamp);
            } else {
                count += 1;
                bytes += key.len() + version.value.len();
            }
        }
        leaf.rows.reserve_exact(count);
        leaf.block.reserve_exact(bytes);
        for (key, version) in found {
            if !is_tombstone(&version.value) {
                leaf.push(key, version.timestamp, &version.value);
            }
        }
        if 1 < count && leaf.row(count - 1).key < leaf.row(0).key {
            leaf.rows.reverse();
        }
        leaf
    }

    /// Returns a row by its index.
    pub(super) fn row(&self, number: usize) -> RowRef<'_> {
        let row = &self.rows[number];
        let bytes = &self.block[row.start as usize..][..row.len()];
        let (key, value) = bytes.split_at(row.key_len as usize);
        RowRef { key, at: row.at, value }
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the number of rows before a key.
    pub(super) fn position(&self, key: &[u8]) -> usize {
        let mut low = 0;
        let mut high = self.rows.len();
        while low < high {
            let middle = low.midpoint(high);
            if self.row(middle).key < key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Whether the rows of `range`, and no others between them, were the live rows at timestamp `at` too.
    pub(super) fn held_at(&self, at: Timestamp, range: Range<usize>) -> bool {
        self.gone <= at && self.rows[range].iter().all(|row| row.at <= at)
    }

    /// Whether a key of its range has neither a row nor a tombstone.
    pub(super) fn is_unwritten(&self, key: &[u8]) -> bool {
        let place = self.position(key);
        self.gone == Timestamp::ZERO && (place == self.len() || self.row(place).key != key)
    }

    /// Whether the leaf should be split.
    pub(super) fn is_large(&self) -> bool {
        1 < self.rows.len()
            && (knob::leaf_rows_max() < self.rows.len() || knob::leaf_bytes_max() < self.live)
    }

    /// Whether both leaves together are small enough for one leaf.
    pub(super) fn fits(&self, other: &Self) -> bool {
        self.rows.len() + other.rows.len() <= knob::leaf_rows_max()
            && self.live + other.live <= knob::leaf_bytes_max()
    }

    /// Returns the memory it uses, in bytes.
    pub(super) fn size(&self) -> usize {
        let ends = 2 * self.end.len();
        LEAF_BYTES + ends + self.block.capacity() + self.rows.capacity() * size_of::<Row>()
    }

    /// Applies a write. Returns `false` if the leaf's content is no longer certain; it must then be dropped.
    #[must_use]
    pub(super) fn put(&mut self, key: &[u8], at: Timestamp, value: &[u8]) -> bool {
        let place = self.position(key);
        let there = place < self.rows.len() && self.row(place).key == key;
        // Writes of a key arrive in timestamp order. Report failure for an older one, so that the leaf is dropped.
        let before = if there { self.rows[place].at } else { self.gone };
        if at <= before {
            return false;
        }
        if is_tombstone(value) {
            self.gone = self.gone.max(at);
            if there {
                self.live -= self.rows.remove(place).len();
            }
        } else if there {
            self.replace(place, key, at, value);
        } else {
            let row = self.append(key, at, value);
            self.rows.insert(place, row);
        }
        true
    }

    fn replace(&mut self, place: usize, key: &[u8], at: Timestamp, value: &[u8]) {
        let row = &mut self.rows[place];
        self.live -= row.len();
        if value.len() <= row.value_len as usize {
            let start = row.start as usize + key.len();
            self.block[start..start + value.len()].copy_from_slice(value);
            (row.at, row.value_len) = (at, value.len() as u32);
            self.live += row.len();
            return;
        }
        // `append` may compact the block. An empty row keeps it from copying the old bytes.
        (row.key_len, row.value_len) = (0, 0);
        self.rows[place] = self.append(key, at, value);
    }

    fn push(&mut self, key: &[u8], at: Timestamp, value: &[u8]) {
        let row = self.append(key, at, value);
        self.rows.push(row);
    }

    /// Appends a row's bytes to the block and returns their position.
    fn append(&mut self, key: &[u8], at: Timestamp, value: &[u8]) -> Row {
        let len = key.len() + value.len();
        if self.block.capacity() < self.block.len() + len {
            self.compact(len + self.live / 8 + knob::leaf_slack_bytes());
        }
        // A leaf has few and short rows, so positions fit in 32 bits.
        let start = self.block.len() as u32;
        self.block.extend_from_slice(key);
        self.block.extend_from_slice(value);
        self.live += len;
        Row { at, start, key_len: key.len() as u32, value_len: value.len() as u32 }
    }

    /// Moves the rows into a new block, in key order, with space for `more` bytes.
    fn compact(&mut self, more: usize) {
        let mut block = Vec::with_capacity(self.live + more);
        for row in &mut self.rows {
            let bytes = &self.block[row.start as usize..][..row.len()];
            row.start = block.len() as u32;
            block.extend_from_slice(bytes);
        }
        self.block = block;
    }

    /// Splits the leaf at a key.
    pub(super) fn cut(mut self, key: &[u8]) -> (Self, Self) {
        let place = self.position(key);
        let mut right = Self { end: std::mem::take(&mut self.end), ..Self::default() };
        right.take_rows(&self, place);
        self.rows.truncate(place);
        self.rows.shrink_to_fit();
        self.live -= right.live;
        self.compact(0);
        self.end = Bytes::copy_from_slice(key);
        (self, right)
    }

    /// Joins this leaf with the one that begins at its end.
    pub(super) fn joined(&self, next: &Self) -> Self {
        let mut both = Self { end: next.end.clone(), ..Self::default() };
        both.rows.reserve_exact(self.rows.len() + next.rows.len());
        both.block.reserve_exact(self.live + next.live);
        both.take_rows(self, 0);
        both.take_rows(next, 0);
        both
    }

    /// Appends the rows of another leaf from index `from` on, and merges `gone` and `read`.
    fn take_rows(&mut self, other: &Self, from: usize) {
        self.gone = self.gone.max(other.gone);
        self.read.set(self.read.get() || other.read.get());
        self.rows.reserve_exact(other.rows.len() - from);
        self.block.reserve_exact(other.rows[from..].iter().map(Row::len).sum());
        for number in from..other.rows.len() {
            let row = other.row(number);
            self.push(row.key, row.at, row.value);
        }
    }
}

impl Row {
    fn len(&self) -> usize {
        (self.key_len + self.value_len) as usize
    }
}
