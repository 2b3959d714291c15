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

use super::leaf::Leaf;
pub use super::leaf::RowRef;
use crate::storage::port::Version;
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::map::FixedMap;
use shardforge_base::timestamp::Timestamp;

/// A range with a longer value is not cached.
const VALUE_BYTES_MAX: usize = 4 << 10;
/// Rows of one result. Even the longest ones fit into the size limit of a scan.
const ROWS_MAX: usize = limit::SCAN_BYTES_MAX / VALUE_BYTES_MAX;
/// The result of a longer scan is not cached, because such scans are seldom repeated.
const CACHED_ROWS_MAX: usize = 256;
/// Leaves that an eviction skips because they were read recently. Then it evicts one all the same.
const SPARED_MAX: usize = 16;
/// Length of the table and index identifiers at the start of a key.
const PLACE_BYTES: usize = 8;

/// The first key of a leaf's range. Short keys are stored in the nodes of the tree.
type Start = SmallVec<[u8; 24]>;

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
}

/// The result of a scan.
#[derive(Debug)]
pub struct Piece<'a> {
    parts: SmallVec<[(&'a Leaf, Range<usize>); 4]>,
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
        let (mut count, mut bytes) = (0, 0);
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
        let (mut start, mut rows) = (0, Vec::with_capacity(count));
        for row in self.rows() {
            let middle = start + row.key.len();
            let end = middle + row.value.len();
            let (key, value) = (block.slice(start..middle), block.slice(middle..end));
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
        let rows_max = rows_max.clamp(1, ROWS_MAX);
        if reverse { self.backward(span, at, rows_max) } else { self.forward(span, at, rows_max) }
    }

    fn forward(&self, span: &Span, at: Timestamp, rows_max: usize) -> Option<Piece<'_>> {
        let (start, end) = (&*span.start.0, &*span.end.0);
        let (first, _) = self.covering(start)?;
        let from = (Bound::Included(first), Bound::Unbounded);
        let mut leaves = self.leaves.range::<[u8], _>(from);
        let (mut piece, mut known, mut left) = (Piece::new(false), start, rows_max);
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
        let (start, end) = (&*span.start.0, &*span.end.0);
        let before = (Bound::Unbounded, Bound::Excluded(end));
        let mut leaves = self.leaves.range::<[u8], _>(before);
        let (mut piece, mut known, mut left) = (Piece::new(true), end, rows_max);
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

    /// Records an applied write.
    pub fn applied(&mut self, key: &[u8], at: Timestamp, value: &[u8]) {
        self.changes += 1;
        if self.places.is_empty() || !self.places.contains_key(&place_of(key)) {
            return;
        }
        let up_to = (Bound::Unbounded, Bound::Included(key));
        let last = self.leaves.range_mut::<[u8], _>(up_to).next_back();
        let Some((start, leaf)) = last.filter(|(_, leaf)| key < &*leaf.end) else { return };
        let before = leaf.size();
        let certain = value.len() <= VALUE_BYTES_MAX && leaf.put(key, at, value);
        self.bytes = self.bytes - before + leaf.size();
        if !certain || leaf.is_large() {
            let start = start.clone();
            if let Some(leaf) = self.take(&start)
                && certain
            {
                self.add(start, leaf);
            }
        }
        self.evict();
    }

    /// Removes the range that contains a key, because its newest version was removed from the store.
    pub fn removed(&mut self, key: &[u8]) {
        self.changes += 1;
        if let Some(start) = self.covering(key).map(|(start, _)| Start::from_slice(start)) {
            self.take(&start);
        }
    }

    /// Removes all ranges of a key's table or index, because many of its rows were loaded at once.
    pub fn loaded(&mut self, key: &[u8]) {
        self.changes += 1;
        let place = place_of(key);
        while self.places.contains_key(&place) {
            let taken = self.first_from(&place.to_be_bytes()).and_then(|start| self.take(&start));
            assert!(taken.is_some(), "more ranges of a table were counted than there are");
        }
    }

    /// Adds the result of a scan of the store: the newest versions of all keys in a span, including tombstones. Does
    /// nothing if a write was applied since `stamp` was taken.
    pub fn found(&mut self, stamp: u64, span: &Span, rows: &[(Bytes, Version)]) {
        let is_long = |(_, version): &(Bytes, Version)| VALUE_BYTES_MAX < version.value.len();
        if self.bytes_max == 0
            || stamp != self.changes
            || CACHED_ROWS_MAX < rows.len()
            || span.is_empty()
            || !is_of_one_place(span)
            || rows.iter().any(is_long)
        {
            return;
        }
        let (start, end) = (&*span.start.0, &*span.end.0);
        self.cut(start);
        self.cut(end);
        while let Some(known) = self.first_from(start).filter(|known| &**known < end) {
            self.take(&known);
        }
        self.add(Start::from_slice(start), Leaf::of(Bytes::copy_from_slice(end), rows));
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
        let start = Start::from_slice(start);
        let Some(leaf) = self.take(&start) else { return };
        let (left, right) = leaf.cut(key);
        self.add(start, left);
        self.add(Start::from_slice(key), right);
    }

    /// Joins the leaves that meet at a key, if they are small and belong to the same table or index.
    fn join_at(&mut self, key: &[u8]) {
        let before = (Bound::Unbounded, Bound::Excluded(key));
        let Some((start, left)) = self.leaves.range::<[u8], _>(before).next_back() else { return };
        let Some(right) = self.leaves.get(key).filter(|right| left.fits(right)) else { return };
        if &*left.end != key || place_of(start) != place_of(key) {
            return;
        }
        let (start, both) = (start.clone(), left.joined(right));
        self.take(&start);
        self.take(key);
        self.add(start, both);
    }

    /// Adds a leaf. A large one is split into halves first.
    fn add(&mut self, start: Start, leaf: Leaf) {
        if leaf.is_large() {
            let middle = Start::from_slice(leaf.row(leaf.len() / 2).key);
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
            let spare = leaf.read.replace(false) && spared < SPARED_MAX;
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

/// Returns the table and index identifiers at the start of a key, as a number. Shorter keys get the highest number.
fn place_of(key: &[u8]) -> u64 {
    key.first_chunk::<PLACE_BYTES>().map_or(u64::MAX, |head| u64::from_be_bytes(*head))
}

/// Whether a span is within one table or index.
fn is_of_one_place(span: &Span) -> bool {
    let next = place_of(&span.start.0).checked_add(1);
    next.is_some_and(|next| *span.end.0 <= next.to_be_bytes()[..])
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;
    use crate::mvcc::version::{VersionHeader, encode, is_tombstone, store_key};
    use crate::storage::memory::MemoryStore;
    use crate::storage::port::{Family, ReadReply, ReadRequest, WriteBatch};
    use crate::storage::versioned::answer;
    use shardforge_base::buggify::Faults;

    /// Returns a key. The numbers from 500 on belong to a second table.
    fn key(number: u16) -> Key {
        let table = [0, 0, 0, 1, 0, 0, 0, (number / 500) as u8];
        [&table[..], &number.to_be_bytes()].concat().into()
    }

    /// A scan of `len` keys as of `ago` timestamps before the newest one.
    #[derive(Clone, Debug)]
    struct Scan {
        from: u16,
        len: u16,
        ago: u64,
        reverse: bool,
        rows_max: usize,
    }

    #[derive(Clone, Debug)]
    enum Step {
        /// Writes a value of this length, or deletes the key if there is none. The timestamp is a little below the
        /// newest one.
        Write(u16, Option<usize>, u64),
        Load(u16),
        Scan(Scan),
        /// Begins a scan of the store. Its result is added to the cache by a later `Answer`.
        Pin(Scan),
        Answer,
    }

    /// The result of a scan of the store that is not added to the cache yet.
    struct Pinned {
        stamp: u64,
        covered: Span,
        rows: Vec<(Bytes, Version)>,
    }

    struct Shard {
        store: MemoryStore,
        ranges: Ranges,
        now: u64,
        times: BTreeMap<u16, u64>,
        pinned: VecDeque<Pinned>,
        known: usize,
    }

    impl Shard {
        fn new(bytes_max: usize) -> Self {
            let mut ranges = Ranges::default();
            ranges.start(bytes_max);
            let (times, pinned) = (BTreeMap::new(), VecDeque::new());
            Self { store: MemoryStore::default(), ranges, now: 100, times, pinned, known: 0 }
        }

        fn store(&mut self, number: u16, len: Option<usize>, early: u64) -> (Timestamp, Bytes) {
            self.now += 2;
            let before = self.times.get(&number).copied().unwrap_or_default();
            let at = (self.now - early).max(before + 1);
            self.times.insert(number, at);
            let header = VersionHeader { tombstone: len.is_none(), ..VersionHeader::default() };
            let value = encode(header, &vec![at as u8; len.unwrap_or_default()]);
            let mut batch = WriteBatch::default();
            batch.put(Family::Data, store_key(&key(number).0, Timestamp(at)), value.clone());
            self.store.write(&batch, &Faults::default());
            (Timestamp(at), value)
        }

        fn span(scan: &Scan) -> Span {
            // The end is a key or the end of a table.
            let end = scan.from.saturating_add(scan.len).min(scan.from / 500 * 500 + 500);
            let is_last = end.is_multiple_of(500);
            let end = if is_last { Key(key(end).0.slice(..PLACE_BYTES)) } else { key(end) };
            Span { start: key(scan.from), end }
        }

        /// Scans the store.
        fn stored(&self, scan: &Scan) -> (Vec<(Bytes, Version)>, Option<Span>, bool) {
            let request = ReadRequest::ScanVersions {
                family: Family::Data,
                span: Self::span(scan),
                at: Timestamp(self.now - scan.ago),
                reverse: scan.reverse,
                rows_max: scan.rows_max,
                bytes_max: usize::MAX,
            };
            match answer(&self.store, &request) {
                Ok(ReadReply::VersionRows { rows, resume, newest }) => (rows, resume, newest),
                other => panic!("{other:?}"),
            }
        }

        fn step(&mut self, step: Step) {
            match step {
                Step::Write(number, len, early) => {
                    let (at, value) = self.store(number, len, early);
                    self.ranges.applied(&key(number).0, at, &value);
                }
                Step::Load(number) => {
                    self.store(number, Some(1), 0);
                    self.ranges.loaded(&key(number).0);
                }
                Step::Pin(scan) => {
                    let (rows, rest, newest) = self.stored(&scan);
                    if newest {
                        let covered = Self::span(&scan).scanned(rest.as_ref(), scan.reverse);
                        let stamp = self.ranges.stamp();
                        self.pinned.push_back(Pinned { stamp, covered, rows });
                    }
                }
                Step::Answer => {
                    if let Some(Pinned { stamp, covered, rows }) = self.pinned.pop_front() {
                        self.ranges.found(stamp, &covered, &rows);
                    }
                }
                Step::Scan(scan) => self.compare(&scan),
            }
            self.check();
        }

        /// Compares the result of the cache, if it has one, with the store.
        fn compare(&mut self, scan: &Scan) {
            let (span, at) = (Self::span(scan), Timestamp(self.now - scan.ago));
            let Some(piece) = self.ranges.scan(&span, at, scan.reverse, scan.rows_max) else {
                return;
            };
            self.known += 1;
            let rows = piece.to_rows();
            assert!(rows.len() <= scan.rows_max, "more rows than were asked for");
            assert!(piece.resume.is_none() || rows.len() == scan.rows_max, "stopped too early");
            let covered = span.scanned(piece.resume.as_ref(), scan.reverse);
            let (mut expected, ..) = self.stored(&Scan { rows_max: usize::MAX, ..scan.clone() });
            expected
                .retain(|(key, version)| covered.contains(key) && !is_tombstone(&version.value));
            assert_eq!(rows, expected);
        }

        fn check(&self) {
            let Ranges { leaves, places, bytes, bytes_max, .. } = &self.ranges;
            assert!(bytes <= bytes_max);
            assert_eq!(*bytes, leaves.values().map(Leaf::size).sum::<usize>());
            assert_eq!(leaves.len(), places.values().sum::<usize>());
            let ends = leaves.values().zip(leaves.keys().skip(1));
            assert!(ends.into_iter().all(|(leaf, next)| *leaf.end <= **next), "leaves overlap");
        }
    }

    fn any_scan() -> impl Strategy<Value = Scan> {
        let ago = prop_oneof![4 => Just(0), 1 => 0u64..40];
        let len = prop_oneof![3 => 1u16..40, 1 => 1u16..500];
        let rows_max = prop_oneof![2 => Just(300usize), 1 => 1usize..60];
        (0u16..1_000, len, ago, any::<bool>(), rows_max).prop_map(
            |(from, len, ago, reverse, rows_max)| Scan { from, len, ago, reverse, rows_max },
        )
    }

    fn any_step() -> impl Strategy<Value = Step> {
        let len = prop_oneof![
            8 => (0usize..60).prop_map(Some),
            3 => Just(None),
            1 => Just(Some(VALUE_BYTES_MAX + 1))
        ];
        prop_oneof![
            8 => (0u16..1_000, len, 0u64..8).prop_map(|(k, len, early)| Step::Write(k, len, early)),
            1 => (0u16..1_000).prop_map(Step::Load),
            12 => any_scan().prop_map(Step::Scan),
            6 => any_scan().prop_map(Step::Pin),
            8 => Just(Step::Answer),
        ]
    }

    proptest! {
        /// After any sequence of writes, scans and evictions, the cache returns the same rows as the store.
        #[test]
        fn the_cache_agrees_with_the_store(
            bytes_max in 2_000usize..60_000,
            rows in prop::collection::vec((0u16..1_000, 0usize..60), 0..700),
            steps in prop::collection::vec(any_step(), 0..200),
        ) {
            let mut shard = Shard::new(bytes_max);
            for (number, len) in rows {
                shard.store(number, Some(len), 0);
            }
            steps.into_iter().for_each(|step| shard.step(step));
        }
    }

    #[test]
    fn a_scanned_span_is_cached_until_its_table_is_loaded() {
        let mut shard = Shard::new(1 << 20);
        (0..900).for_each(|number| drop(shard.store(number, Some(20), 0)));
        let scan = |from, len| Scan { from, len, ago: 0, reverse: false, rows_max: 300 };
        for from in (0..500).step_by(90) {
            shard.step(Step::Pin(scan(from, 100)));
            shard.step(Step::Answer);
        }
        assert!(shard.ranges.leaves.len() < 5, "small leaves are joined");
        for from in 0..400 {
            shard.step(Step::Write(from, Some(usize::from(from) % 50), 0));
            shard.step(Step::Write(from + 1, None, 0));
            shard.step(Step::Scan(scan(from, 100)));
            // The deleted row existed at this timestamp, so only the store can answer.
            shard.step(Step::Scan(Scan { ago: 1, ..scan(from, 100) }));
        }
        assert_eq!(shard.known, 400);
        shard.step(Step::Load(7));
        assert_eq!((shard.ranges.leaves.len(), shard.ranges.bytes()), (0, 0));
    }
}
