//! Range cache: spans of keys of which all rows are cached with their newest versions. It answers short scans without
//! the store, which would have to skip old versions.
//!
//! The result of a scan becomes a `Leaf`. Leaves do not overlap. Every applied write updates the leaf that contains
//! its key. For a table without leaves, this costs a write one lookup in a small map.
//!
//! # Invariants
//!
//! * A leaf has the newest version of every live key in its range. The range is within one table or index. Scans
//!   below the timestamps of these versions are left to the store.
//! * The result of a scan is added only if nothing was written since the scan began.
//! * The memory used is counted and limited. Ranges that are not read are evicted first, by the clock algorithm with
//!   a second chance.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;
use smallvec::SmallVec;

use super::dead_ranges::DeadRanges;
use super::last_keys::LastKeys;
use super::leaf::Leaf;
pub use super::leaf::RowRef;
use super::place::place_of;
use crate::knob;
use crate::storage::port::Version;
use shardforge_base::key::{Key, Span};
use shardforge_base::map::FixedMap;
use shardforge_base::timestamp::Timestamp;

/// The first key of a leaf's range. Short keys are stored in the nodes of the tree.
type Start = SmallVec<u8, 24>;

/// The range cache of a leader.
#[derive(Debug, Default)]
pub struct Ranges {
    bytes_max: usize,
    bytes: usize,
    changes: u64,
    leaves: BTreeMap<Start, Leaf>,
    /// Number of leaves of each table or index.
    places: FixedMap<u64, usize>,
    /// Start of the leaf that the last eviction has looked at.
    hand: Start,
    pub(super) dead: DeadRanges,
    pub(super) last_keys: LastKeys,
}

/// The result of a scan.
#[derive(Debug)]
pub struct Piece<'a> {
    parts: SmallVec<(&'a Leaf, Range<usize>), 4>,
    reverse: bool,
    /// The rest of the span, if the scan stopped at its maximum of rows.
    pub resume: Option<Span>,
}

impl<'a> Piece<'a> {
    fn new(reverse: bool) -> Self {
        Self { parts: SmallVec::new(), reverse, resume: None }
    }

    /// Appends rows of a leaf. Returns `None` if the leaf has changed after `at`, so that only the store has the rows
    /// as of then.
    fn with(mut self, leaf: &'a Leaf, range: Range<usize>, at: Timestamp) -> Option<Self> {
        if !leaf.held_at(at, range.clone()) {
            return None;
        }
        leaf.read.set(true);
        self.parts.push((leaf, range));
        Some(self)
    }

    /// Returns the rows in scan order.
    pub fn rows(&self) -> impl Iterator<Item = RowRef<'a>> {
        let reverse = self.reverse;
        self.parts.iter().flat_map(move |(leaf, range)| {
            let Range { start, end } = *range;
            (start..end).map(move |at| leaf.row(if reverse { start + end - 1 - at } else { at }))
        })
    }

    /// Returns copies of the rows. They share one block of memory.
    pub fn to_rows(&self) -> Vec<(Bytes, Version)> {
        let mut count = 0;
        let mut bytes = 0;
        for row in self.rows() {
            count += 1;
            bytes += row.key.len() + row.value.len();
        }
        let mut block = Vec::with_capacity(bytes);
        for row in self.rows() {
            block.extend_from_slice(row.key);
            block.extend_from_slice(row.value);
        }
        let block = Bytes::from(block);
        let mut start = 0;
        let mut rows = Vec::with_capacity(count);
        for row in self.rows() {
            let middle = start + row.key.len();
            let end = middle + row.value.len();
            let key = block.slice(start..middle);
            let value = block.slice(middle..end);
            rows.push((key, Version { timestamp: row.at, value }));
            start = end;
        }
        rows
    }
}

impl Ranges {
    /// Changes the limit of the cache.
    pub fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.evict();
    }

    /// Clears the cache and enables it with `bytes_max` bytes.
    pub fn start(&mut self, bytes_max: usize) {
        self.stop();
        self.bytes_max = bytes_max;
    }

    /// Clears the cache and disables it.
    pub fn stop(&mut self) {
        *self = Self { changes: self.changes + 1, ..Self::default() };
    }

    /// Returns the spans of the leaves and of the deleted keys, for the simulator's checks.
    pub fn spans(&self) -> impl Iterator<Item = Span> {
        let leaves = self.leaves.iter().map(|(start, leaf)| (&start[..], &leaf.end[..]));
        leaves
            .chain(self.dead.ends())
            .map(|(start, end)| Span { start: kept(start), end: kept(end) })
    }

    /// Returns the memory in use, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns a stamp. To be taken before a scan of the store and passed to [`Self::found`] with its result.
    pub fn stamp(&self) -> u64 {
        self.changes
    }

    /// Returns the rows of a span as of `at`, at most `rows_max` of them. Returns `None` if they are not all cached.
    pub fn scan(
        &self,
        span: &Span,
        at: Timestamp,
        reverse: bool,
        rows_max: usize,
    ) -> Option<Piece<'_>> {
        if self.leaves.is_empty() || span.is_empty() || !is_of_one_place(span) {
            return None;
        }
        let rows_max = rows_max.clamp(1, knob::range_result_rows_max());
        if reverse { self.backward(span, at, rows_max) } else { self.forward(span, at, rows_max) }
    }

    fn forward(&self, span: &Span, at: Timestamp, rows_max: usize) -> Option<Piece<'_>> {
        let start = &*span.start.0;
        let end = &*span.end.0;
        let (first, _) = self.covering(start)?;
        let from = (Bound::Included(first), Bound::Unbounded);
        let mut leaves = self.leaves.range::<[u8], _>(from);
        let mut piece = Piece::new(false);
        let mut known = start;
        let mut left = rows_max;
        loop {
            // All rows up to `known` are in the piece. The scan goes on if the next leaf begins there.
            let next = leaves.next().filter(|(first, _)| 0 < left && &***first <= known);
            let Some((_, leaf)) = next else {
                piece.resume = Some(Span { start: kept(known), end: span.end.clone() });
                return (left == 0).then_some(piece);
            };
            let from = if known == start { leaf.position(start) } else { 0 };
            let to = if end < &*leaf.end { leaf.position(end) } else { leaf.len() };
            if left < to - from {
                let rest = kept(leaf.row(from + left).key);
                piece.resume = Some(Span { start: rest, end: span.end.clone() });
                return piece.with(leaf, from..from + left, at);
            }
            piece = piece.with(leaf, from..to, at)?;
            if end <= &*leaf.end {
                return Some(piece);
            }
            left -= to - from;
            known = &leaf.end;
        }
    }

    fn backward(&self, span: &Span, at: Timestamp, rows_max: usize) -> Option<Piece<'_>> {
        let start = &*span.start.0;
        let end = &*span.end.0;
        let before = (Bound::Unbounded, Bound::Excluded(end));
        let mut leaves = self.leaves.range::<[u8], _>(before);
        let mut piece = Piece::new(true);
        let mut known = end;
        let mut left = rows_max;
        loop {
            let next = leaves.next_back().filter(|(_, leaf)| 0 < left && known <= &*leaf.end);
            let Some((first, leaf)) = next else {
                piece.resume = Some(Span { start: span.start.clone(), end: kept(known) });
                return (left == 0).then_some(piece);
            };
            let from = if &**first < start { leaf.position(start) } else { 0 };
            let to = if known == end { leaf.position(end) } else { leaf.len() };
            if left < to - from {
                // The end of a span is excluded, so it must follow this key.
                let rest = kept(leaf.row(to - left - 1).key).successor();
                piece.resume = Some(Span { start: span.start.clone(), end: rest });
                return piece.with(leaf, to - left..to, at);
            }
            piece = piece.with(leaf, from..to, at)?;
            if &**first <= start {
                return Some(piece);
            }
            left -= to - from;
            known = first;
        }
    }

    /// Returns the leaf whose range contains a key, and the start of the range.
    fn covering(&self, key: &[u8]) -> Option<(&[u8], &Leaf)> {
        let up_to = (Bound::Unbounded, Bound::Included(key));
        let (start, leaf) = self.leaves.range::<[u8], _>(up_to).next_back()?;
        (key < &*leaf.end).then_some((&**start, leaf))
    }

    /// Whether the store certainly has no version of a key, not even a tombstone.
    pub(super) fn is_unwritten(&self, key: &[u8]) -> bool {
        self.last_keys.are_below(key)
            || self.places.contains_key(&place_of(key))
                && self.covering(key).is_some_and(|(_, leaf)| leaf.is_unwritten(key))
    }

    /// Records an applied write.
    pub fn applied(&mut self, key: &[u8], at: Timestamp, value: &[u8]) {
        self.changes += 1;
        self.dead.revive(key);
        self.last_keys.raise(key);
        if self.places.is_empty() || !self.places.contains_key(&place_of(key)) {
            return;
        }
        let up_to = (Bound::Unbounded, Bound::Included(key));
        let last = self.leaves.range_mut::<[u8], _>(up_to).next_back();
        let Some((start, leaf)) = last.filter(|(_, leaf)| key < &*leaf.end) else { return };
        let before = leaf.size();
        let certain = value.len() <= knob::range_value_bytes_max() && leaf.put(key, at, value);
        self.bytes = self.bytes - before + leaf.size();
        if !certain || leaf.is_large() {
            let start = start.clone();
            if let Some(leaf) = self.take(&start)
                && certain
            {
                self.add(start, leaf);
            }
        } else if leaf.len() == 0 {
            // A queue would otherwise leave a growing series of empty leaves.
            let start = start.clone();
            self.join_at(&start);
        }
        self.evict();
    }

    /// Removes the range that contains a key, because its newest version was removed from the store.
    pub fn removed(&mut self, key: &[u8]) {
        self.changes += 1;
        self.dead.revive(key);
        self.last_keys.raise(key);
        if let Some(start) = self.covering(key).map(|(start, _)| Start::from(start)) {
            self.take(&start);
        }
    }

    /// Removes all ranges of a key's table or index, because many of its rows were loaded at once.
    pub fn loaded(&mut self, key: &[u8]) {
        self.changes += 1;
        self.last_keys.raise(key);
        let place = place_of(key);
        self.dead.remove_prefix(&place.to_be_bytes());
        while self.places.contains_key(&place) {
            let taken = self.first_from(&place.to_be_bytes()).and_then(|start| self.take(&start));
            assert!(taken.is_some(), "more ranges of a table were counted than there are");
        }
    }

    /// Adds the result of a scan of the store: the newest versions of all keys in a span, including tombstones. Does
    /// nothing if a write was applied since `stamp` was taken.
    pub fn found(&mut self, stamp: u64, span: &Span, rows: &[(Bytes, Version)]) {
        let is_long =
            |(_, version): &(Bytes, Version)| knob::range_value_bytes_max() < version.value.len();
        if self.bytes_max == 0 || stamp != self.changes || span.is_empty() || !is_of_one_place(span)
        {
            return;
        }
        self.dead.found(span, rows);
        if knob::range_rows_max() < rows.len() || rows.iter().any(is_long) {
            return;
        }
        let start = &*span.start.0;
        let end = &*span.end.0;
        self.cut(start);
        self.cut(end);
        while let Some(known) = self.first_from(start).filter(|known| &**known < end) {
            self.take(&known);
        }
        self.add(Start::from(start), Leaf::of(Bytes::copy_from_slice(end), rows));
        self.join_at(end);
        self.join_at(start);
        self.evict();
    }

    fn first_from(&self, key: &[u8]) -> Option<Start> {
        let from = (Bound::Included(key), Bound::Unbounded);
        self.leaves.range::<[u8], _>(from).next().map(|(start, _)| start.clone())
    }

    /// Splits the leaf whose range contains a key, so that the second one begins at the key.
    fn cut(&mut self, key: &[u8]) {
        let Some((start, _)) = self.covering(key).filter(|(start, _)| *start < key) else { return };
        let start = Start::from(start);
        let Some(leaf) = self.take(&start) else { return };
        let (left, right) = leaf.cut(key);
        self.add(start, left);
        self.add(Start::from(key), right);
    }

    /// Joins the leaves that meet at a key, if they are small and belong to the same table or index.
    fn join_at(&mut self, key: &[u8]) {
        let before = (Bound::Unbounded, Bound::Excluded(key));
        let Some((start, left)) = self.leaves.range::<[u8], _>(before).next_back() else { return };
        let Some(right) = self.leaves.get(key).filter(|right| left.fits(right)) else { return };
        if &*left.end != key || place_of(start) != place_of(key) {
            return;
        }
        let start = start.clone();
        let both = left.joined(right);
        self.take(&start);
        self.take(key);
        self.add(start, both);
    }

    /// Adds a leaf. A large one is split into halves first.
    fn add(&mut self, start: Start, leaf: Leaf) {
        if leaf.is_large() {
            let middle = Start::from(leaf.row(leaf.len() / 2).key);
            let (left, right) = leaf.cut(&middle);
            self.add(start, left);
            self.add(middle, right);
            return;
        }
        self.bytes += leaf.size();
        *self.places.entry(place_of(&start)).or_default() += 1;
        self.leaves.insert(start, leaf);
    }

    fn take(&mut self, start: &[u8]) -> Option<Leaf> {
        let leaf = self.leaves.remove(start)?;
        self.bytes -= leaf.size();
        let place = place_of(start);
        if let Some(count) = self.places.get_mut(&place) {
            *count -= 1;
            if *count == 0 {
                self.places.remove(&place);
            }
        }
        Some(leaf)
    }

    /// Evicts leaves until the cache is within its limit.
    fn evict(&mut self) {
        let mut spared = 0;
        while self.bytes_max < self.bytes {
            let after = (Bound::Excluded(&*self.hand), Bound::Unbounded);
            let next = self.leaves.range::<[u8], _>(after).next();
            let Some((start, leaf)) = next.or_else(|| self.leaves.first_key_value()) else {
                return;
            };
            let spare = leaf.read.replace(false) && spared < knob::range_spared_max();
            let start = start.clone();
            if spare {
                spared += 1;
            } else {
                self.take(&start);
            }
            self.hand = start;
        }
    }
}

fn kept(key: &[u8]) -> Key {
    Key(Bytes::copy_from_slice(key))
}

/// Whether a span is within one table or index.
fn is_of_one_place(span: &Span) -> bool {
    let next = place_of(&span.start.0).checked_add(1);
    next.is_some_and(|next| *span.end.0 <= next.to_be_bytes()[..])
}

#[cfg(test)]
mod tests;
