//! Timestamp cache: up to which timestamp each key was read, so that later writes get a higher timestamp.
//!
//! The cache is volatile and has a fixed size. When entries are removed, they are joined to one entry that
//! counts as a read of all keys. So a small cache refuses more writes, but never accepts a wrong one. An entry
//! contains the reading transaction, because a transaction may write a key that it alone has read.
//!
//! # Source
//!
//! CockroachDB's timestamp cache. It is a skiplist of intervals. This one has a hash table of single keys and a few
//! spans for each table, because nearly all reads are of single keys.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::place::PLACE_BYTES;
use super::reservation::{ReadTarget, Reservations};
use crate::knob;
use shardforge_base::id::TxnId;
use shardforge_base::key::{Key, Span};
use shardforge_base::map::KeyedMap;
use shardforge_base::timestamp::Timestamp;

/// The reads of a key or span.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Reads {
    newest: Timestamp,
    /// The transaction that first read at `newest`. `None` if entries of several readers were joined, or if the read
    /// must restrict its own transaction too.
    reader: Option<TxnId>,
    /// An upper bound of the timestamps at which other transactions than `reader` have read.
    others: Timestamp,
}

impl Reads {
    fn raise(&mut self, at: Timestamp, reader: Option<TxnId>) {
        if reader.is_some() && self.reader == reader {
            self.newest = self.newest.max(at);
        } else if self.newest < at {
            self.others = self.newest;
            self.newest = at;
            self.reader = reader;
        } else {
            self.others = self.others.max(at);
        }
    }

    fn add(&mut self, other: Self) {
        self.raise(other.newest, other.reader);
        self.others = self.others.max(other.others);
    }

    fn by_others_than(&self, writer: TxnId) -> Timestamp {
        if self.reader == Some(writer) { self.others } else { self.newest }
    }
}

#[derive(Debug, Default)]
struct Generation {
    points: KeyedMap<u64, Reads>,
    /// The reads of all these keys.
    all: Reads,
}

#[derive(Clone, Debug)]
struct SpanReads {
    /// The number of the mark that may still shrink the span, or [`SETTLED`].
    number: u64,
    span: Span,
    reads: Reads,
}

/// The number of an entry that no mark can shrink. Only such an entry may cover several reads: a mark
/// that shrank it would drop the protection of the others.
const SETTLED: u64 = 0;

/// Identifies a raised span, so that [`TsCache::shrink`] can reduce it to the part that was read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SpanMark {
    place: u64,
    number: u64,
}

/// The timestamp cache of a leader.
#[derive(Debug, Default)]
pub struct TsCache {
    /// The reads whose keys are not stored. The newest reader is kept. Otherwise a transaction that reads more than the
    /// cache holds would push its own commit, in each attempt.
    removed: Reads,
    young: Generation,
    old: Generation,
    /// The keys in the large requests of each transaction, since the young generation began.
    bulk: BTreeMap<TxnId, usize>,
    spans: BTreeMap<u64, Vec<SpanReads>>,
    next: u64,
    pub(super) reservations: Reservations,
}

/// Key of the list of spans that extend over several tables or indexes. Every lookup searches this list.
const WIDE: u64 = u64::MAX;

impl TsCache {
    /// Creates an empty cache. All keys count as read at `low_water`.
    pub fn new(low_water: Timestamp) -> Self {
        let removed = Reads { newest: low_water, reader: None, others: low_water };
        Self { removed, ..Self::default() }
    }

    /// Returns the timestamp at which all keys count as read for all transactions. Writes must be above it.
    pub fn low_water(&self) -> Timestamp {
        self.removed.others
    }

    /// Records a read of a key at `at`. To be called before the read. Without a reader, the entry restricts all
    /// transactions.
    pub fn raise(&mut self, key: &Key, at: Timestamp, reader: Option<TxnId>) {
        self.reservations.record_read(ReadTarget::Key(key), at, reader);
        if at < self.low_water() {
            return;
        }
        let hash = xxh3_64(key.as_ref());
        self.young.all.raise(at, reader);
        self.young.points.entry(hash).or_default().raise(at, reader);
        if knob::tscache_points_max() <= self.young.points.len() {
            std::mem::swap(&mut self.young, &mut self.old);
            self.removed.add(std::mem::take(&mut self.young.all));
            self.young.points.clear();
            self.bulk.clear();
        }
    }

    /// Like [`Self::raise`], for the keys of one request. Very many keys of a transaction become spans. Otherwise they
    /// would displace the entries of all other transactions.
    pub fn raise_keys<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a Key> + Clone,
        at: Timestamp,
        reader: TxnId,
    ) {
        let count = keys.clone().count();
        // The large requests of one transaction may fill a quarter of a generation.
        if count < knob::keys_read_max()
            || self.count_bulk(reader, count) <= knob::tscache_points_max() / 4
        {
            return keys.for_each(|key| self.raise(key, at, Some(reader)));
        }
        let mut keys: Vec<&Key> = keys.collect();
        keys.sort_unstable();
        for keys in keys.chunk_by(|one, other| place_bytes(&one.0) == place_bytes(&other.0)) {
            let end = Span::point(keys[keys.len() - 1].clone()).end;
            self.raise_span(&Span { start: keys[0].clone(), end }, at, Some(reader));
        }
    }

    fn count_bulk(&mut self, reader: TxnId, keys: usize) -> usize {
        if knob::tscache_bulk_readers_max() <= self.bulk.len() {
            self.bulk.clear();
        }
        let count = self.bulk.entry(reader).or_default();
        *count += keys;
        *count
    }

    /// Like [`Self::raise`], for a span.
    pub fn raise_span(&mut self, span: &Span, at: Timestamp, reader: Option<TxnId>) -> SpanMark {
        self.reservations.record_read(ReadTarget::Span(span), at, reader);
        let place = place_of(span);
        self.next += 1;
        let mark = SpanMark { place, number: self.next };
        if at < self.low_water() || span.is_empty() {
            return mark;
        }
        let mut reads = Reads::default();
        reads.raise(at, reader);
        let list = self.spans.entry(place).or_default();
        list.push(SpanReads { number: mark.number, span: span.clone(), reads });
        if knob::tscache_spans_max() <= list.len() {
            join(list, self.removed.others);
        }
        if knob::tscache_places_max() < self.spans.len() {
            self.remove_oldest_place();
        }
        mark
    }

    /// Reduces a raised span to the part that was read, and uses up the mark. Does nothing if the span was joined
    /// with others since.
    ///
    /// # Panics
    ///
    /// If `covered` is not within the raised span.
    pub fn shrink(&mut self, mark: SpanMark, covered: Span) {
        let Some(list) = self.spans.get_mut(&mark.place) else { return };
        let Some(at) = list.iter().position(|entry| entry.number == mark.number) else { return };
        let entry = &mut list[at];
        assert!(
            entry.span.start <= covered.start && covered.end <= entry.span.end,
            "a span was shrunk to more than it was"
        );
        entry.span = covered;
        entry.number = SETTLED;
        if list[at].span.is_empty() || join_with_previous(list, at) {
            list.remove(at);
        }
    }

    /// Returns the newest timestamp at which transactions other than `writer` have read a key. It is at least
    /// `low_water`.
    pub fn newest_read(&self, key: &Key, writer: TxnId) -> Timestamp {
        let hash = xxh3_64(key.as_ref());
        let mut newest = self.removed.by_others_than(writer);
        for generation in [&self.young, &self.old] {
            if let Some(reads) = generation.points.get(&hash) {
                newest = newest.max(reads.by_others_than(writer));
            }
        }
        if self.spans.is_empty() {
            return newest;
        }
        for place in [place_bytes(key.as_ref()), WIDE] {
            for entry in self.spans.get(&place).into_iter().flatten() {
                if entry.span.contains(key.as_ref()) {
                    newest = newest.max(entry.reads.by_others_than(writer));
                }
            }
        }
        // The spans may have been joined, and then contain keys that were not read.
        let reserved = self.reservations.newest_read(key, writer);
        reserved.map_or(newest, |reserved| newest.min(reserved.max(self.low_water())))
    }

    /// Removes the spans of the table or index that was read least recently.
    fn remove_oldest_place(&mut self) {
        let newest = |list: &Vec<SpanReads>| list.iter().map(|e| e.reads.newest).max();
        let oldest = self.spans.iter().map(|(place, list)| (newest(list), *place)).min();
        for entry in oldest.and_then(|(_, place)| self.spans.remove(&place)).unwrap_or_default() {
            self.removed.add(entry.reads);
        }
    }
}

/// Extends the entry before `at` by the one at `at`, if a scan has continued there. Returns false if the entries are
/// not neighbours, or if the earlier one may still be shrunk.
fn join_with_previous(list: &mut [SpanReads], at: usize) -> bool {
    let Some(before) = at.checked_sub(1) else { return false };
    let (left, right) = list.split_at_mut(at);
    let left = &mut left[before];
    let right = &right[0];
    let goes_on = left.reads == right.reads && left.span.end == right.span.start;
    if left.number != SETTLED || !goes_on {
        return false;
    }
    left.span.end = right.span.end.clone();
    true
}

/// Shortens a full list. Removes entries at or below `low_water`. If the list is still half full, joins all entries
/// into one.
fn join(list: &mut Vec<SpanReads>, low_water: Timestamp) {
    list.retain(|entry| low_water < entry.reads.newest);
    if list.len() < knob::tscache_spans_max() / 2 {
        return;
    }
    let Some(mut all) = list.pop() else { return };
    all.number = SETTLED;
    for entry in list.drain(..) {
        all.span.start = all.span.start.min(entry.span.start);
        all.span.end = all.span.end.max(entry.span.end);
        // The newest reader is kept. Otherwise its own refresh of many spans would push its commit again and again.
        all.reads.add(entry.reads);
    }
    list.push(all);
}

/// Returns the table and index identifiers at the start of a physical key, as a number.
fn place_bytes(key: &[u8]) -> u64 {
    let mut head = [0; PLACE_BYTES];
    let len = key.len().min(PLACE_BYTES);
    head[..len].copy_from_slice(&key[..len]);
    u64::from_be_bytes(head)
}

fn place_of(span: &Span) -> u64 {
    let place = place_bytes(span.start.as_ref());
    let inside = PLACE_BYTES <= span.start.0.len()
        && place.checked_add(1).is_some_and(|next| span.end.as_ref() <= &next.to_be_bytes()[..]);
    if inside { place } else { WIDE }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn txn(number: u64) -> TxnId {
        TxnId { number, ..TxnId::default() }
    }

    #[test]
    fn very_many_keys_restrict_other_writers_and_not_their_reader() {
        let key =
            |table: u32, number: u32| Key([table, 0, number].map(u32::to_be_bytes).concat().into());
        let keys: Vec<Key> =
            (0..200_000).rev().map(|number| key(100 + 2 * (number % 2), number)).collect();
        let mut cache = TsCache::new(Timestamp(1));
        for request in keys.chunks(1_024) {
            cache.raise_keys(request.iter(), Timestamp(5), txn(1));
            cache.raise(&key(200, 0), Timestamp(9), Some(txn(3)));
        }
        assert!(keys.iter().all(|key| cache.newest_read(key, txn(2)) == Timestamp(5)));
        assert_eq!(cache.newest_read(&keys[150_000], txn(1)), Timestamp(1));
        assert_eq!(cache.newest_read(&key(101, 7), txn(2)), Timestamp(1));
    }

    fn key(number: u8) -> Key {
        Key(vec![0, 0, 0, 100, 0, 0, 0, 0, number].into())
    }

    fn span(from: u8, to: u8) -> Span {
        Span { start: key(from), end: key(to) }
    }

    proptest! {
        /// The cache never returns a lower timestamp than a list of all reads by other transactions.
        #[test]
        fn every_read_restricts_other_transactions(
            reads in prop::collection::vec((0u8..20, 0u8..8, 1u64..50, 0u64..4), 0..200),
            low in 0u64..20,
        ) {
            let mut cache = TsCache::new(Timestamp(low));
            let mut model: Vec<(Span, u64, u64)> = Vec::new();
            for (from, len, at, reader) in reads {
                let (at, reader) = (at, reader + 1);
                if len == 0 {
                    cache.raise(&key(from), Timestamp(at), Some(txn(reader)));
                    model.push((Span::point(key(from)), at, reader));
                } else {
                    let mark =
                        cache.raise_span(&span(from, 255), Timestamp(at), Some(txn(reader)));
                    cache.shrink(mark, span(from, from + len));
                    model.push((span(from, from + len), at, reader));
                }
            }
            for number in 0..40 {
                let found = |mine: &dyn Fn(u64) -> bool| {
                    let hits = model.iter().filter(|(s, _, r)| {
                        s.contains(key(number).as_ref()) && mine(*r)
                    });
                    hits.map(|(_, at, _)| *at).max().unwrap_or(0).max(low)
                };
                for writer in 1..6 {
                    let newest = cache.newest_read(&key(number), txn(writer)).0;
                    prop_assert!(found(&|reader| reader != writer) <= newest);
                }
            }
        }
    }

    /// A step of the property test below.
    #[derive(Clone, Debug)]
    enum Step {
        /// Begins a scan of the keys from..to.
        Scan { from: u8, to: u8, at: u64, reader: Option<u64> },
        /// Ends one of the scans that run, after this many keys.
        Stop { which: prop::sample::Index, keys: u8 },
    }

    fn step() -> impl Strategy<Value = Step> {
        let reader = prop_oneof![9 => (1u64..4).prop_map(Some), 1 => Just(None)];
        let scan = (0u8..30, 1u8..30, 1u64..4, reader)
            .prop_map(|(from, len, at, reader)| Step::Scan { from, to: from + len, at, reader });
        let stop = (any::<prop::sample::Index>(), 0u8..30)
            .prop_map(|(which, keys)| Step::Stop { which, keys });
        prop_oneof![1 => scan, 1 => stop]
    }

    proptest! {
        /// Scans of several readers run at once, end in any order, and some never end. Every key that
        /// one of them covers stays protected against all other transactions.
        #[test]
        fn a_finished_scan_keeps_the_reads_of_other_scans(
            steps in prop::collection::vec(step(), 0..200),
        ) {
            let mut cache = TsCache::default();
            let mut reads: Vec<(u8, u8, u64, Option<u64>)> = Vec::new();
            let mut running = Vec::new();
            for (done, step) in (1..).zip(&steps) {
                match step {
                    Step::Scan { from, to, at, reader } => {
                        let (from, to, at, reader) = (*from, *to, *at, *reader);
                        let span = span(from, to);
                        let mark = cache.raise_span(&span, Timestamp(at), reader.map(txn));
                        running.push((reads.len(), mark));
                        reads.push((from, to, at, reader));
                    }
                    Step::Stop { which, keys } if !running.is_empty() => {
                        let (number, mark) = running.swap_remove(which.index(running.len()));
                        let (from, to, ..) = &mut reads[number];
                        *to = (*from + *keys).min(*to);
                        cache.shrink(mark, span(*from, *to));
                    }
                    Step::Stop { .. } => {}
                }
                // Lost entries do not come back, so it is enough to check now and then.
                if done % 20 != 0 && done != steps.len() {
                    continue;
                }
                for number in 0..60 {
                    for writer in 1..5 {
                        let blocking = reads.iter().filter(|(from, to, _, reader)| {
                            (*from..*to).contains(&number) && *reader != Some(writer)
                        });
                        let least = blocking.map(|(_, _, at, _)| *at).max().unwrap_or(0);
                        let newest = cache.newest_read(&key(number), txn(writer)).0;
                        prop_assert!(least <= newest, "key {number}, writer {writer}");
                    }
                }
            }
        }
    }

    #[test]
    fn own_reads_do_not_stop_a_writer() {
        let mut cache = TsCache::new(Timestamp(1));
        cache.raise(&key(1), Timestamp(10), Some(txn(1)));
        cache.raise_span(&span(0, 9), Timestamp(12), Some(txn(1)));
        assert_eq!(cache.newest_read(&key(1), txn(1)), Timestamp(1));
        assert_eq!(cache.newest_read(&key(1), txn(2)), Timestamp(12));
        cache.raise(&key(1), Timestamp(11), Some(txn(2)));
        assert_eq!(cache.newest_read(&key(1), txn(1)), Timestamp(11));
        cache.raise(&key(1), Timestamp(13), None);
        assert_eq!(cache.newest_read(&key(1), txn(1)), Timestamp(13));
    }

    #[test]
    fn a_shrunk_span_allows_writes_after_its_end() {
        let mut cache = TsCache::default();
        let mark = cache.raise_span(&span(0, 200), Timestamp(5), Some(txn(1)));
        cache.shrink(mark, span(0, 10));
        let mark = cache.raise_span(&span(10, 200), Timestamp(5), Some(txn(1)));
        cache.shrink(mark, span(10, 20));
        assert_eq!(cache.newest_read(&key(19), txn(2)), Timestamp(5));
        assert_eq!(cache.newest_read(&key(20), txn(2)), Timestamp(0));
        assert_eq!(
            cache.spans.values().map(Vec::len).sum::<usize>(),
            1,
            "the pieces of a scan are joined"
        );
    }

    #[test]
    fn removed_entries_restrict_other_writers_and_not_their_reader() {
        let mut cache = TsCache::default();
        for number in 0..3 * knob::tscache_points_max() as u64 {
            let key = Key(number.to_be_bytes().to_vec().into());
            cache.raise(&key, Timestamp(number + 1), Some(txn(1)));
            assert!(
                cache.young.points.len() + cache.old.points.len() <= 2 * knob::tscache_points_max()
            );
        }
        let first = Key(0u64.to_be_bytes().to_vec().into());
        assert!(Timestamp(1) <= cache.newest_read(&first, txn(2)));
        for table in 0..2 * knob::tscache_places_max() as u64 {
            let start = Key(table.to_be_bytes().to_vec().into());
            let end = Key([&table.to_be_bytes()[..], &[9]].concat().into());
            cache.raise_span(&Span { start, end }, Timestamp(table + 1), Some(txn(1)));
            assert!(cache.spans.len() <= knob::tscache_places_max() + 1);
        }
        assert!(Timestamp(knob::tscache_places_max() as u64) <= cache.newest_read(&first, txn(2)));
        assert_eq!(cache.newest_read(&first, txn(1)), Timestamp::ZERO);
    }
}
