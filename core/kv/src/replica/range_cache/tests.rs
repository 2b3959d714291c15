//! Tests of the range cache.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::mvcc::version::{VersionHeader, encode, is_tombstone, store_key};
use crate::replica::place::PLACE_BYTES;
use crate::storage::memory::MemoryStore;
use crate::storage::port::{Family, ReadReply, ReadRequest, WriteBatch};
use crate::storage::versioned::answer;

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
        let times = BTreeMap::new();
        let pinned = VecDeque::new();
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
        self.store.write(&batch);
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
        let span = Self::span(scan);
        let at = Timestamp(self.now - scan.ago);
        let Some(piece) = self.ranges.scan(&span, at, scan.reverse, scan.rows_max) else {
            return;
        };
        self.known += 1;
        let rows = piece.to_rows();
        assert!(rows.len() <= scan.rows_max, "more rows than were asked for");
        assert!(piece.resume.is_none() || rows.len() == scan.rows_max, "stopped too early");
        let covered = span.scanned(piece.resume.as_ref(), scan.reverse);
        let (mut expected, ..) = self.stored(&Scan { rows_max: usize::MAX, ..scan.clone() });
        expected.retain(|(key, version)| covered.contains(key) && !is_tombstone(&version.value));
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
    (0u16..1_000, len, ago, any::<bool>(), rows_max)
        .prop_map(|(from, len, ago, reverse, rows_max)| Scan { from, len, ago, reverse, rows_max })
}

fn any_step() -> impl Strategy<Value = Step> {
    let len = prop_oneof![
        8 => (0usize..60).prop_map(Some),
        3 => Just(None),
        1 => Just(Some(knob::range_value_bytes_max() + 1))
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
