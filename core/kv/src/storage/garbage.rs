//! Removal of row versions that no reader needs any more.
//!
//! No transaction reads at or below a shard's threshold (see `replica::dead`). So a key needs only one version there:
//! the newest one, and not even this one if it is a tombstone. All stores remove the same versions with [`collect`], by
//! ordinary deletions.
//!
//! # Invariants
//!
//! * A tombstone is removed together with all older versions of its key. Otherwise one of them would be visible again.
//! * Versions above the threshold remain.
//!
//! # Source
//!
//! RocksDB's compaction filters are the usual way, for example in TiKV. They cannot remove tombstones, because the
//! versions of a key may be in different files. `docs/decisions/0170-old-versions.md` compares both.

use super::port::{
    Collected, Collection, Family, SnapshotPairs, StorageError, WriteBatch, WriteOp,
};
use super::versioned::{Cursor, Readable, current_version, physical_key, split_physical};
use crate::knob;
use bytes::Bytes;
use shardforge_base::codec::Reader;
use shardforge_base::key::HashRange;
use shardforge_base::key::{Key, Span};
use shardforge_base::map::stable_hash;
use shardforge_base::timestamp::Timestamp;

/// The bit in the first byte of a version that marks a deleted row. Stores interpret only this bit and the hash.
pub const TOMBSTONE: u8 = 1;

/// Decides about the versions of one key at or below the threshold, the newest one first.
#[derive(Clone, Copy, Debug, Default)]
struct KeyRule {
    /// Whether a version has been passed. It hides all older ones from every reader.
    hidden: bool,
}

impl KeyRule {
    /// Whether a version remains.
    fn keeps(&mut self, is_tombstone: bool) -> bool {
        !std::mem::replace(&mut self.hidden, true) && !is_tombstone
    }
}

/// Returns the hash in the header of a version (`mvcc::version`). All versions of a key have the same one. The keys of
/// table 0 have none, because they belong to every shard.
fn hash_of(key: &[u8], value: &[u8]) -> Option<u16> {
    let mut header = Reader::new(value.get(1..).filter(|_| !key.starts_with(&[0; 4]))?);
    header.varint().and_then(|_| header.u16()).ok()
}

/// Whether a version belongs to a shard with these hashes. After a split a store also contains those of the other child.
pub fn belongs_to(hashes: HashRange, key: &[u8], value: &[u8]) -> bool {
    hash_of(key, value).is_none_or(|hash| hashes.contains(hash))
}

/// Returns the deletions for a part of a span, and the rest of the span. The deletions must be written together, before
/// any other change of the store's content at or below the threshold.
///
/// # Errors
///
/// The error of the store.
pub fn collect(
    store: &impl Readable,
    task: &Collection,
) -> Result<(WriteBatch, Collected), StorageError> {
    let Collection { family, ref span, threshold, hashes } = *task;
    let mut batch = WriteBatch::default();
    let mut collected = Collected::default();
    let mut cursor = store.cursor(family);
    cursor.seek(&span.start.0);
    let mut passed = 0;
    let mut newer = 0;
    let mut removed = 0;
    let mut key = Vec::<u8>::new();
    let mut rule = KeyRule::default();
    while let Some((found, at)) = current_version(&cursor)? {
        if found != key {
            if *span.end.0 <= *found {
                break;
            }
            if knob::versions_collected_max() <= passed {
                let start = Key(Bytes::copy_from_slice(found));
                collected.resume = Some(Span { start, end: span.end.clone() });
                break;
            }
            key = found.to_vec();
            (rule, newer, removed) = (KeyRule::default(), 0, 0);
        }
        passed += 1;
        let value = cursor.value();
        let is_foreign = hashes.is_some_and(|hashes| !belongs_to(hashes, &key, &value));
        let is_tombstone = value.first().is_some_and(|flags| flags & TOMBSTONE != 0);
        let mut keep = || {
            collected.kept += 1;
            collected.kept_bytes += (key.len() + value.len()) as u64;
            if let Some(hash) = hashes.and_then(|_| hash_of(&key, &value)) {
                *collected.bytes.entry(hash).or_default() += (key.len() + value.len()) as u64;
            }
        };
        // Versions above the threshold stay. If a key has many of them, seek past the rest.
        if threshold < at && !is_foreign {
            keep();
            newer += 1;
            if newer == knob::collect_steps_before_seek() {
                cursor.seek(&physical_key(&key, threshold));
                continue;
            }
        } else if !is_foreign && rule.keeps(is_tombstone) {
            keep();
        } else if removed < knob::collect_deletions_max() {
            batch.delete(family, physical_key(&key, at));
            removed += 1;
            collected.removed_bytes += (key.len() + value.len()) as u64;
        } else {
            // Delete all further ones as one range.
            let mut end = physical_key(&key, Timestamp::ZERO);
            end.push(0);
            let rest = Span { start: physical_key(&key, at).into(), end: end.into() };
            cursor.seek(&rest.end.0);
            batch.ops.push(WriteOp::DeleteRange(family, rest));
            continue;
        }
        cursor.next();
    }
    Ok((batch, collected))
}

/// A checksum of the versions that [`collect`] keeps. Replicas agree on it, however far each has cleaned its store.
#[derive(Default)]
pub struct RowChecksum {
    sum: u64,
    key: Vec<u8>,
    rule: KeyRule,
}

impl RowChecksum {
    /// Adds the next pairs of a snapshot.
    pub fn add(&mut self, pairs: &SnapshotPairs, threshold: Timestamp, hashes: HashRange) {
        for (_, physical, value) in pairs
            .iter()
            .filter(|(family, ..)| matches!(family, Family::Data | Family::Index))
            .filter(|(_, key, value)| belongs_to(hashes, key, value))
        {
            let (key, at) = split_physical(physical).unwrap_or((physical, Timestamp::MAX));
            if key != self.key {
                key.clone_into(&mut self.key);
                self.rule = KeyRule::default();
            }
            if threshold < at
                || self.rule.keeps(value.first().is_some_and(|flags| flags & TOMBSTONE != 0))
            {
                self.sum = self.sum.wrapping_add(xxhash_rust::xxh3::xxh3_64_with_seed(
                    value,
                    stable_hash(physical),
                ));
            }
        }
    }

    /// The checksum so far.
    pub fn sum(&self) -> u64 {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::storage::memory::MemoryStore;
    use crate::storage::port::{Family, ReadReply, ReadRequest, Version};
    use crate::storage::versioned::answer;

    const LIVE: u8 = 0;

    /// The versions of each key: by timestamp, whether it is a tombstone.
    type Model = BTreeMap<u8, BTreeMap<u64, bool>>;

    fn everything() -> Span {
        Span { start: Key::MIN, end: Key::from(vec![0xff]) }
    }

    fn store(model: &Model) -> MemoryStore {
        let mut store = MemoryStore::default();
        let mut batch = WriteBatch::default();
        for (key, versions) in model {
            for (at, gone) in versions {
                let value = if *gone { TOMBSTONE } else { LIVE };
                batch.put(Family::Data, physical_key(&[*key], Timestamp(*at)), vec![value]);
            }
        }
        store.write(&batch);
        store
    }

    /// Removes old versions until nothing is left to do. Returns the number of deletions.
    fn clean(store: &mut MemoryStore, threshold: u64) -> usize {
        let mut span = everything();
        let mut deletions = 0;
        loop {
            let task = Collection {
                family: Family::Data,
                span,
                threshold: Timestamp(threshold),
                hashes: None,
            };
            let (batch, collected) = collect(store, &task).unwrap();
            store.write(&batch);
            deletions += batch.ops.len();
            match collected.resume {
                Some(rest) => span = rest,
                None => return deletions,
            }
        }
    }

    /// Returns the live rows that a reader at `at` finds.
    fn visible(store: &MemoryStore, at: u64) -> Vec<(Bytes, Version)> {
        let request = ReadRequest::ScanVersions {
            family: Family::Data,
            span: everything(),
            at: Timestamp(at),
            reverse: false,
            rows_max: usize::MAX,
            bytes_max: usize::MAX,
        };
        let Ok(ReadReply::VersionRows { mut rows, .. }) = answer(store, &request) else {
            panic!("a scan fails")
        };
        rows.retain(|(_, version)| version.value[0] == LIVE);
        rows
    }

    fn len(store: &MemoryStore) -> usize {
        let span = Span { start: Key::MIN, end: Key::from(vec![0xff; 9]) };
        let family = Family::Data;
        let rows_max = usize::MAX;
        let bytes_max = usize::MAX;
        match answer(store, &ReadRequest::Scan { family, span, rows_max, bytes_max }) {
            Ok(ReadReply::Pairs { pairs, .. }) => pairs.len(),
            other => panic!("{other:?}"),
        }
    }

    proptest! {
        /// Every reader above the threshold finds the same rows as before. Nothing is left that none of them finds.
        #[test]
        fn readers_above_the_threshold_notice_nothing(
            model in prop::collection::btree_map(
                1u8..9, prop::collection::btree_map(1u64..40, any::<bool>(), 1..24), 0..8),
            threshold in 0u64..42,
        ) {
            let before = store(&model);
            let mut after = before.clone();
            clean(&mut after, threshold);
            for at in threshold..42 {
                prop_assert_eq!(visible(&before, at), visible(&after, at), "at {}", at);
            }
            let old = |versions: &BTreeMap<u64, bool>| {
                let newest = versions.range(..=threshold).next_back();
                usize::from(newest.is_some_and(|(_, gone)| !gone))
            };
            let left: usize = model.values()
                .map(|versions| versions.range(threshold + 1..).count() + old(versions)).sum();
            prop_assert_eq!(len(&after), left);
        }
    }

    #[test]
    fn many_versions_of_a_key_are_deleted_as_a_range() {
        let versions: BTreeMap<u64, bool> = (1..=50_000).map(|at| (at, at == 50_000)).collect();
        let model = Model::from([(1, versions.clone()), (2, BTreeMap::from([(7, false)]))]);
        let mut deleted = store(&model);
        assert_eq!(clean(&mut deleted, 60_000), knob::collect_deletions_max() + 1);
        assert_eq!((len(&deleted), clean(&mut deleted, 60_000)), (1, 0));
        let mut replaced = store(&model);
        clean(&mut replaced, 49_990);
        assert_eq!(
            len(&replaced),
            12,
            "ten newer versions, the one that they replaced, and the other key"
        );
    }

    #[test]
    fn a_large_table_is_cleaned_in_steps() {
        let mut batch = WriteBatch::default();
        for number in 0..knob::versions_collected_max() as u32 {
            for at in [5, 6] {
                let key = physical_key(&number.to_be_bytes(), Timestamp(at));
                batch.put(Family::Data, key, vec![LIVE]);
            }
        }
        let mut store = MemoryStore::default();
        store.write(&batch);
        let task = Collection {
            family: Family::Data,
            span: everything(),
            threshold: Timestamp(6),
            hashes: None,
        };
        let (_, collected) = collect(&store, &task).unwrap();
        assert!(collected.resume.is_some());
        clean(&mut store, 6);
        assert_eq!(len(&store), knob::versions_collected_max());
    }

    #[cfg(planted)]
    #[test]
    fn planted_b40_makes_deleted_rows_visible() {
        let mut store = store(&Model::from([(1, BTreeMap::from([(5, false), (6, true)]))]));
        let task = Collection {
            family: Family::Data,
            span: everything(),
            threshold: Timestamp(9),
            hashes: None,
        };
        let (batch, _) = crate::probe::with_bug(40, || collect(&store, &task)).unwrap();
        store.write(&batch);
        assert_eq!(visible(&store, 10).len(), 1);
    }
}
