//! Row cache: the newest versions of keys that were recently written or read. It answers reads of frequently used
//! rows. It also saves a commit the store read that checks its rows. [`Ranges`] answer short scans.
//!
//! Every applied write updates its entry, so entries are always exact. The cache is divided into parts by the hash of
//! the keys. A full part drops the eighth of its entries that was unused for the longest time. So memory is limited
//! and nearly all used, and an eviction stops the node for one part only.
//!
//! The result of a store read is added only if its part has evicted nothing since the read began. Otherwise a newer write may
//! have been cached and evicted in the meantime.

use std::cell::Cell;
use std::hash::BuildHasher;

use bytes::Bytes;
use hashbrown::HashTable;
use smallvec::SmallVec;

use super::range_cache::Ranges;
use crate::knob;
use crate::mvcc::version::is_tombstone;
use crate::storage::port::Version;
use shardforge_base::key::Key;
use shardforge_base::map::HashKey;
use shardforge_base::timestamp::Timestamp;

/// Number of parts. Must be a power of two.
const PARTS: usize = 64;
/// Approximate memory of an entry beyond its key and value: its slot in the hash table and the allocator's overhead.
const ENTRY_BYTES: usize = 72;
/// An eviction frees one of so many shares of a part.
const SHARES: usize = 8;
/// Entries that have outlasted more evictions without a use count as equally old.
const AGE_MAX: u8 = 15;
/// Rows of a bulk load that are looked up together, so that their memory accesses overlap.
const LOADED_TOGETHER: usize = 32;

/// The newest version of a key, without its value.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct NewestVersion {
    /// The commit timestamp. `None` if the key was never written.
    pub at: Option<Timestamp>,
    /// Whether the version is a row, not a tombstone.
    pub live: bool,
}

/// An entry of the cache. Key and value share one block of memory.
#[derive(Debug)]
struct Known {
    /// The key's hash. It is stored because a growing table would otherwise have to read every block.
    hash: u64,
    /// The key, followed by the value if that is stored.
    bytes: Box<[u8]>,
    key_len: u32,
    at: Timestamp,
    written: bool,
    live: bool,
    has_value: bool,
    /// The number of evictions in its part since its last use.
    age: Cell<u8>,
}

/// The row cache. Only a leader uses it.
#[derive(Debug, Default)]
pub struct Newest {
    on: bool,
    /// Counts the events that can hide a write.
    evictions: u64,
    /// The count after the last of them that concerns all parts.
    all_evicted_at: u64,
    bytes_max: usize,
    parts: Vec<Part>,
    ranges: Ranges,
}

#[derive(Debug, Default)]
struct Part {
    entries: HashTable<Known>,
    bytes: usize,
    /// The value of `Newest::evictions` after the last eviction in this part.
    evicted_at: u64,
}

impl Newest {
    /// Clears the cache and enables it with about `bytes_max` bytes. Ranges take up to half of them.
    pub fn start(&mut self, bytes_max: usize) {
        self.stop();
        self.on = true;
        self.bytes_max = bytes_max;
        self.parts.resize_with(PARTS, Part::default);
        self.ranges.start(bytes_max / 2);
    }

    /// Returns the size limit of one part: its share of the memory that the ranges leave.
    fn part_bytes_max(&self) -> usize {
        let bytes_max =
            if self.bytes_max == 0 { knob::commit_cache_bytes() } else { self.bytes_max };
        bytes_max.saturating_sub(self.ranges.bytes()) / PARTS
    }

    /// Returns the memory of the entries and ranges, in bytes.
    pub fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.bytes).sum::<usize>() + self.ranges.bytes()
    }

    /// Returns the limit of [`Self::start`] or [`Self::resize`]. `None` before the first of these calls.
    pub fn bytes_max(&self) -> Option<usize> {
        Some(self.bytes_max).filter(|bytes| 0 < *bytes)
    }

    /// Changes the limit. Repeat the call until the entries are within a smaller one.
    pub fn resize(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        if !self.on {
            return;
        }
        self.ranges.resize(bytes_max / 2);
        let bytes_max = self.part_bytes_max();
        let large = self.parts.iter_mut().filter(|part| bytes_max < part.bytes);
        for part in large.take(knob::cache_shrunk_parts_max()) {
            self.evictions += 1;
            part.evict(bytes_max, self.evictions);
        }
    }

    /// Prevents that the results of reads which have already begun are added.
    fn outdate_reads(&mut self) {
        self.evictions += 1;
        self.all_evicted_at = self.evictions;
    }

    /// Clears the cache and disables it.
    pub fn stop(&mut self) {
        self.on = false;
        self.outdate_reads();
        self.parts = Vec::new();
        self.ranges.stop();
    }

    /// Returns all cached keys with their versions, for the simulator's checks.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], NewestVersion)> {
        let all = self.parts.iter().flat_map(|part| &part.entries);
        all.map(|known| (known.key(), known.version()))
    }

    /// Returns the cached ranges.
    pub fn ranges(&self) -> &Ranges {
        &self.ranges
    }

    /// Returns the cached ranges, to add the result of a scan.
    pub fn ranges_mut(&mut self) -> &mut Ranges {
        &mut self.ranges
    }

    fn known(&self, key: &[u8]) -> Option<&Known> {
        if !self.on {
            return None;
        }
        let hash = hash_of(key);
        self.parts.get(part_of(hash))?.known(hash, key).inspect(|known| known.age.set(0))
    }

    /// Returns the newest version of a key. Returns `None` if it is not cached.
    pub fn get(&self, key: &Key) -> Option<NewestVersion> {
        self.known(&key.0).map(Known::version)
    }

    /// Returns the newest versions of keys at or below `at`. Returns `None` if [`Self::version_or_absence`] does for one of
    /// them.
    pub fn versions(&mut self, keys: &[Key], at: Timestamp) -> Option<Vec<Option<Version>>> {
        keys.iter().map(|key| self.version_or_absence(key, at)).collect()
    }

    /// As [`Self::version`], but also answers for a key that the ranges show to be unwritten. That key gets an entry, because
    /// other writes may change the ranges before its commit.
    pub fn version_or_absence(&mut self, key: &Key, at: Timestamp) -> Option<Option<Version>> {
        self.version(key, at).or_else(|| {
            self.ranges.is_unwritten(&key.0).then(|| {
                self.offer(hash_of(&key.0), &key.0, NewestVersion::default(), None);
                None
            })
        })
    }

    /// Returns the newest version of a key at or below `at`; the inner `None` means that there is no version. Returns
    /// `None` if the cache cannot answer: the key or its value is not cached, or its newest version is above `at`.
    pub fn version(&self, key: &Key, at: Timestamp) -> Option<Option<Version>> {
        let known = self.known(&key.0)?;
        if !known.written {
            return Some(None);
        }
        let value = known.value().filter(|_| known.at <= at)?;
        Some(Some(Version { timestamp: known.at, value: Bytes::copy_from_slice(value) }))
    }

    /// Records an applied write.
    pub fn applied(&mut self, key: &Key, at: Timestamp, value: &Bytes) {
        if self.on {
            self.ranges.applied(&key.0, at, value);
            self.offer(hash_of(&key.0), &key.0, newest(at, value), Some(value));
        }
    }

    /// Removes a key, because its newest version was removed from the store. Results of reads that have already begun
    /// are not added any more.
    pub fn removed(&mut self, key: &Key) {
        if !self.on {
            return;
        }
        self.outdate_reads();
        self.ranges.removed(&key.0);
        let hash = hash_of(&key.0);
        if let Some(part) = self.parts.get_mut(part_of(hash)) {
            part.remove(hash, &key.0);
        }
    }

    /// Records applied rows of a bulk load. Updates the entries of cached keys. Adds the other rows only if `add` is
    /// set and there is free space, because a load would evict everything else. Results of reads that have already
    /// begun are not added any more.
    pub fn loaded<'a>(
        &mut self,
        rows: impl Iterator<Item = (&'a [u8], &'a [u8])>,
        at: Timestamp,
        add: bool,
    ) {
        if !self.on {
            return;
        }
        self.outdate_reads();
        let mut rows = rows.map(|(key, value)| (hash_of(key), key, value));
        loop {
            let group: SmallVec<_, LOADED_TOGETHER> = rows.by_ref().take(LOADED_TOGETHER).collect();
            if group.is_empty() {
                return;
            }
            // These lookups are independent, so the processor waits for their memory accesses at the same time.
            let known: SmallVec<bool, LOADED_TOGETHER> =
                group.iter().map(|(hash, key, _)| self.is_known(*hash, key)).collect();
            // A key that is not above all earlier ones of the group may occur twice, so it is looked up again.
            let mut before: &[u8] = &[];
            for ((hash, key, value), mut known) in group.into_iter().zip(known) {
                self.ranges.loaded(key);
                if key <= before {
                    known |= self.is_known(hash, key);
                }
                before = before.max(key);
                if known {
                    self.offer(hash, key, newest(at, value), Some(value));
                } else if add && self.has_space(hash) {
                    self.add(Known::new(hash, key, newest(at, value), Some(value)));
                }
            }
        }
    }

    fn is_known(&self, hash: u64, key: &[u8]) -> bool {
        self.parts.get(part_of(hash)).is_some_and(|part| part.known(hash, key).is_some())
    }

    /// Whether a row can be added without an eviction.
    fn has_space(&self, hash: u64) -> bool {
        let part = self.parts.get(part_of(hash));
        let full = self.part_bytes_max().saturating_sub(2 * knob::cache_value_bytes_max());
        part.is_some_and(|part| part.bytes < full)
    }

    /// Returns a stamp. To be taken before a store read and passed to [`Self::found`] with its result.
    pub fn stamp(&self) -> u64 {
        self.evictions
    }

    /// Adds the newest version of a key, read from the store. Does nothing if its part has evicted entries since
    /// `stamp` was taken.
    pub fn found(&mut self, stamp: u64, key: &Key, version: Option<&Version>) {
        let hash = hash_of(&key.0);
        let Some(part) = self.parts.get(part_of(hash)) else { return };
        if stamp < part.evicted_at.max(self.all_evicted_at) {
            return;
        }
        let newest = version.map_or_else(NewestVersion::default, |v| newest(v.timestamp, &v.value));
        self.offer(hash, &key.0, newest, version.map(|version| &*version.value));
    }

    fn offer(&mut self, hash: u64, key: &[u8], version: NewestVersion, value: Option<&[u8]>) {
        let Some(part) = self.parts.get_mut(part_of(hash)) else { return };
        part.offer(Known::new(hash, key, version, value));
        self.evict_if_full(hash);
    }

    /// Adds an entry for a key that is not cached.
    fn add(&mut self, known: Known) {
        let hash = known.hash;
        let Some(part) = self.parts.get_mut(part_of(hash)) else { return };
        part.add(known);
        self.evict_if_full(hash);
    }

    fn evict_if_full(&mut self, hash: u64) {
        let bytes_max = self.part_bytes_max();
        let Some(part) = self.parts.get_mut(part_of(hash)) else { return };
        if bytes_max < part.bytes {
            self.evictions += 1;
            part.evict(bytes_max, self.evictions);
        }
    }
}

impl Part {
    /// Drops the oldest entries until one share of `bytes_max` is free.
    #[cold]
    fn evict(&mut self, bytes_max: usize, evictions: u64) {
        let mut bytes_by_age = [0; AGE_MAX as usize + 1];
        for known in &self.entries {
            bytes_by_age[usize::from(known.age.get())] += known.size();
        }

        // The younger entries get their space first.
        let mut left_bytes = bytes_max - bytes_max / SHARES;
        let mut space_by_age = bytes_by_age.map(|bytes| {
            let space = bytes.min(left_bytes);
            left_bytes -= space;
            space
        });

        // A table doubles if it has many removed entries, so the others move to a new one.
        let entries = HashTable::with_capacity(self.entries.len());
        let full = std::mem::replace(self, Self { entries, bytes: 0, evicted_at: evictions });
        for known in full.entries {
            let space = &mut space_by_age[usize::from(known.age.get())];
            if let Some(rest) = space.checked_sub(known.size()) {
                *space = rest;
                known.age.update(|age| AGE_MAX.min(age + 1));
                self.add(known);
            }
        }
        self.entries.shrink_to(2 * self.entries.len(), |known| known.hash);
    }

    fn known(&self, hash: u64, key: &[u8]) -> Option<&Known> {
        self.entries.find(hash, |known| known.key() == key)
    }

    fn remove(&mut self, hash: u64, key: &[u8]) {
        if let Ok(entry) = self.entries.find_entry(hash, |known| known.key() == key) {
            self.bytes -= entry.remove().0.size();
        }
    }

    /// Adds an entry, unless the cached one is newer.
    fn offer(&mut self, offered: Known) {
        match self.entries.find_mut(offered.hash, |known| known.key() == offered.key()) {
            Some(held) if offered.version().at < held.version().at => {}
            Some(held) => {
                self.bytes = self.bytes - held.size() + offered.size();
                *held = offered;
            }
            None => self.add(offered),
        }
    }

    fn add(&mut self, known: Known) {
        self.bytes += known.size();
        self.entries.insert_unique(known.hash, known, |known| known.hash);
    }
}

/// Returns timestamp and kind of a written version.
fn newest(at: Timestamp, value: &[u8]) -> NewestVersion {
    NewestVersion { at: Some(at), live: !is_tombstone(value) }
}

fn hash_of(key: &[u8]) -> u64 {
    HashKey::default().hash_one(key)
}

/// Returns the part for a hash. The hash tables use the lowest bits and the top seven, so the part depends on others.
fn part_of(hash: u64) -> usize {
    (hash >> 40) as usize % PARTS
}

impl Known {
    fn new(hash: u64, key: &[u8], version: NewestVersion, value: Option<&[u8]>) -> Self {
        let value = value.filter(|value| value.len() <= knob::cache_value_bytes_max());
        let key_len = u32::try_from(key.len());
        assert!(key_len.is_ok(), "a key is longer than 4 GiB");
        let kept = value.unwrap_or_default();
        Self {
            hash,
            bytes: [key, kept].concat().into(),
            key_len: key_len.unwrap_or_default(),
            at: version.at.unwrap_or_default(),
            written: version.at.is_some(),
            live: version.live,
            has_value: value.is_some(),
            age: Cell::new(0),
        }
    }

    /// Returns its memory in bytes.
    fn size(&self) -> usize {
        ENTRY_BYTES + self.bytes.len()
    }

    fn key(&self) -> &[u8] {
        &self.bytes[..self.key_len as usize]
    }

    fn value(&self) -> Option<&[u8]> {
        self.has_value.then(|| &self.bytes[self.key_len as usize..])
    }

    fn version(&self) -> NewestVersion {
        NewestVersion { at: self.written.then_some(self.at), live: self.live }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIVE_BYTES: &[u8] = b"\0\0\0\0";
    const LIVE: Bytes = Bytes::from_static(LIVE_BYTES);

    fn key(number: usize) -> Key {
        Key(Bytes::from(number.to_be_bytes().to_vec()))
    }

    fn live(at: u64) -> NewestVersion {
        NewestVersion { at: Some(Timestamp(at)), live: true }
    }

    fn version(at: u64) -> Version {
        Version { timestamp: Timestamp(at), value: LIVE }
    }

    #[test]
    fn a_late_read_never_replaces_a_newer_write() {
        let mut cache = Newest::default();
        cache.start(0);
        let stamp = cache.stamp();
        cache.applied(&key(1), Timestamp(9), &LIVE);
        cache.found(stamp, &key(1), Some(&version(5)));
        assert_eq!(cache.get(&key(1)), Some(live(9)));
        // These writes evict the entry before the read returns. Its result must not be added.
        for number in 2..2 + 2 * knob::commit_cache_bytes() / ENTRY_BYTES {
            cache.applied(&key(number), Timestamp(1), &LIVE);
        }
        assert_eq!(cache.get(&key(1)), None);
        cache.found(stamp, &key(1), Some(&version(5)));
        assert_eq!(cache.get(&key(1)), None);
    }

    #[test]
    fn a_full_cache_stays_full_and_keeps_the_rows_in_use() {
        const BYTES_MAX: usize = 4 << 20;
        let mut cache = Newest::default();
        cache.start(BYTES_MAX);
        let is_cached = |cache: &Newest, number| cache.get(&key(number)).is_some();
        for number in 0..4 * BYTES_MAX / ENTRY_BYTES {
            cache.applied(&key(number), Timestamp(1), &LIVE);
            // The first eviction of a part cannot distinguish its entries.
            if 2 * BYTES_MAX / ENTRY_BYTES < number {
                assert!(BYTES_MAX / 100 * 87 < cache.bytes() && cache.bytes() <= BYTES_MAX);
                assert!(is_cached(&cache, 2 * BYTES_MAX / ENTRY_BYTES));
            }
        }
        assert!(!is_cached(&cache, 2 * BYTES_MAX / ENTRY_BYTES + 1));
    }

    #[test]
    fn an_eviction_outdates_only_the_reads_of_its_part() {
        let mut cache = Newest::default();
        cache.start(1 << 20);
        let is_in_first = |key: &Key| part_of(hash_of(&key.0)) == 0;
        let (crowd, others): (Vec<_>, Vec<_>) = (0..50_000).map(key).partition(is_in_first);
        let stamp = cache.stamp();
        crowd[1..].iter().for_each(|key| cache.applied(key, Timestamp(1), &LIVE));
        for (key, is_added) in [(&crowd[0], false), (&others[0], true)] {
            cache.found(stamp, key, None);
            assert_eq!(cache.get(key).is_some(), is_added);
        }
    }

    #[test]
    fn a_follower_caches_nothing() {
        let mut cache = Newest::default();
        cache.applied(&key(1), Timestamp(9), &Bytes::from_static(b"\x01\0\0\0"));
        assert_eq!(cache.get(&key(1)), None);
        cache.start(0);
        cache.applied(&key(1), Timestamp(9), &Bytes::from_static(b"\x01\0\0\0"));
        let gone = NewestVersion { at: Some(Timestamp(9)), live: false };
        assert_eq!(cache.get(&key(1)), Some(gone));
        cache.stop();
        assert_eq!(cache.get(&key(1)), None);
    }

    #[test]
    fn reads_are_answered_only_if_the_version_is_certain() {
        let mut cache = Newest::default();
        cache.start(0);
        cache.applied(&key(1), Timestamp(9), &LIVE);
        cache.found(cache.stamp(), &key(2), None);
        let mut at = |keys: &[Key], at| cache.versions(keys, Timestamp(at));
        assert_eq!(at(&[key(1), key(2)], 9), Some(vec![Some(version(9)), None]));
        assert_eq!(at(&[key(1)], 8), None, "the cache has no older versions");
        assert_eq!(at(&[key(1), key(3)], 9), None);
        let long = Bytes::from(vec![0; knob::cache_value_bytes_max() + 1]);
        cache.applied(&key(1), Timestamp(10), &long);
        assert_eq!(cache.versions(&[key(1)], Timestamp(10)), None, "long values are not stored");
        assert_eq!(cache.get(&key(1)), Some(live(10)));
    }

    #[test]
    fn a_key_above_the_last_one_needs_no_read() {
        let row = |number: u8| Key(Bytes::from(vec![0, 0, 0, 1, 0, 0, 0, 0, number]));
        let mut cache = Newest::default();
        cache.start(1 << 20);
        let ask =
            |cache: &mut Newest, number| cache.version_or_absence(&row(number), Timestamp::MAX);
        assert!(cache.ranges.last_keys.begin_search(&row(1).0, 7));
        cache.removed(&row(5));
        cache.ranges.last_keys.end_search(&row(1).0, 6, None);
        assert_eq!(ask(&mut cache, 9), None, "that search began before the entry");
        cache.ranges.last_keys.end_search(&row(1).0, 7, Some(&row(3).0));
        assert_eq!((ask(&mut cache, 5), ask(&mut cache, 6)), (None, Some(None)));
        load(&mut cache, &[row(8)], Timestamp(3), false);
        cache.applied(&row(10), Timestamp(4), &LIVE);
        let answers = [6, 8, 9, 11].map(|number| ask(&mut cache, number));
        assert_eq!(answers, [Some(None), None, None, Some(None)]);
    }

    fn load(cache: &mut Newest, keys: &[Key], at: Timestamp, add: bool) {
        cache.loaded(keys.iter().map(|key| (&*key.0, LIVE_BYTES)), at, add);
    }

    #[test]
    fn a_load_evicts_nothing_and_updates_cached_keys() {
        let mut cache = Newest::default();
        cache.start(0);
        cache.applied(&key(0), Timestamp(5), &LIVE);
        let keys: Vec<Key> = (1..4 * knob::commit_cache_bytes() / ENTRY_BYTES).map(key).collect();
        load(&mut cache, &keys, Timestamp(3), true);
        assert_eq!(cache.get(&key(0)), Some(live(5)), "evicted by a load");
        assert_eq!(cache.get(&key(1)), Some(live(3)), "there was free space");
        let missing = keys.iter().find(|key| cache.get(key).is_none());
        let missing = missing.expect("the cache is limited");
        let stamp = cache.stamp();
        let again = [key(0), missing.clone()];
        load(&mut cache, &again, Timestamp(7), true);
        assert_eq!(cache.get(&key(0)), Some(live(7)));
        assert_eq!(cache.get(missing), None);
        cache.found(stamp, missing, None);
        assert_eq!(cache.get(missing), None, "the read was pinned before the load");
    }
    #[test]
    fn the_limit_includes_values_that_grow() {
        let mut cache = Newest::default();
        cache.start(0);
        let keys = knob::commit_cache_bytes() / ENTRY_BYTES / 16;
        for (at, len) in
            [(1, 0), (2, knob::cache_value_bytes_max()), (3, knob::cache_value_bytes_max())]
        {
            let value = Bytes::from(vec![0; len]);
            (0..keys).for_each(|number| cache.applied(&key(number), Timestamp(at), &value));
        }
        let bytes: usize = cache.parts.iter().flat_map(|part| &part.entries).map(Known::size).sum();
        assert!(bytes <= knob::commit_cache_bytes(), "{bytes} bytes are kept");
    }

    #[test]
    fn a_smaller_limit_evicts_entries_without_further_writes() {
        let mut cache = Newest::default();
        cache.start(64 << 20);
        let value = Bytes::from(vec![0; 1_000]);
        (0..16_000).for_each(|number| cache.applied(&key(number), Timestamp(1), &value));
        assert!(16_000_000 < cache.bytes());
        let stamp = cache.stamp();
        (0..2 * PARTS / knob::cache_shrunk_parts_max()).for_each(|_| cache.resize(1 << 20));
        assert!(cache.bytes() < 2 << 20, "{} bytes are kept", cache.bytes());
        cache.found(stamp, &key(1), None);
        assert_eq!(cache.get(&key(1)), None, "the read began before the eviction");
    }

    #[test]
    fn a_load_without_add_updates_only_cached_keys() {
        let mut cache = Newest::default();
        cache.start(0);
        cache.found(cache.stamp(), &key(1), None);
        let stamp = cache.stamp();
        let rows = [key(1), key(2), key(1)];
        load(&mut cache, &rows, Timestamp(3), false);
        assert_eq!((cache.get(&key(1)), cache.get(&key(2))), (Some(live(3)), None));
        cache.found(stamp, &key(2), None);
        assert_eq!(cache.get(&key(2)), None, "the read was pinned before the load");
        let again = [key(2), key(2)];
        load(&mut cache, &again, Timestamp(4), true);
        let held: usize = cache.parts.iter().map(|part| part.entries.len()).sum();
        assert_eq!((cache.get(&key(2)), held), (Some(live(4)), 2), "each key once");
    }
}
