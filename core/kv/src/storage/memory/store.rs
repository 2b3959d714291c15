//! Store of one shard in memory. An undo log takes the place of unflushed memtables.

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;

use crate::storage::port::{Family, SnapshotPairs, StorageError, WriteBatch, WriteOp};
use crate::storage::versioned::{Cursor, Readable};
use shardforge_base::map::stable_hash;
use shardforge_base::rng::Rng;

type Map = BTreeMap<Bytes, Bytes>;
type Families = [Arc<Map>; 4];

/// The values that a batch has replaced. `None` if the key did not exist.
type Undo = Vec<(Family, Bytes, Option<Bytes>)>;

/// The store of one shard.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    families: Families,
    /// The replaced values of every batch since the last flush.
    undo: Vec<Undo>,
}

/// A snapshot of a store. Later writes do not change it.
#[derive(Clone, Debug)]
pub struct Pinned {
    families: Families,
}

impl MemoryStore {
    /// Applies a batch without making it durable.
    pub fn write(&mut self, batch: &WriteBatch) {
        if batch.is_load() {
            let (rows, position) = batch.ops.split_at(batch.ops.len() - 1);
            self.write_part(rows.iter());
            return self.write_part(position.iter());
        }
        self.write_part(batch.ops.iter());
    }

    fn write_part<'a>(&mut self, ops: impl Iterator<Item = &'a WriteOp>) {
        // Record the old value of each changed key, so that a simulated crash can undo the part.
        let mut undo = Undo::new();
        for op in ops {
            let map = Arc::make_mut(&mut self.families[family_of(op) as usize]);
            match op {
                WriteOp::Put(family, key, value) => {
                    undo.push((*family, key.clone(), map.insert(key.clone(), value.clone())));
                }
                WriteOp::Delete(family, key) => {
                    undo.push((*family, key.clone(), map.remove(key)));
                }
                WriteOp::PutPacked(family, pairs) | WriteOp::Load(family, _, pairs) => {
                    for (key, value) in pairs.iter() {
                        let key = pairs.share(key);
                        let value = pairs.share(value);
                        undo.push((*family, key.clone(), map.insert(key, value)));
                    }
                }
                WriteOp::DeleteRange(family, span) => {
                    if span.is_empty() {
                        continue;
                    }
                    let bounds = (Included(&span.start.0), Excluded(&span.end.0));
                    let keys: Vec<_> =
                        map.range::<Bytes, _>(bounds).map(|(k, _)| k.clone()).collect();
                    for key in keys {
                        let old = map.remove(&key);
                        undo.push((*family, key, old));
                    }
                }
            }
        }
        self.undo.push(undo);
    }

    /// Removes everything, as one batch.
    pub fn clear(&mut self) {
        let mut undo = Undo::new();
        for family in Family::ALL {
            let map = Arc::make_mut(&mut self.families[family as usize]);
            undo.extend(std::mem::take(map).into_iter().map(|(k, v)| (family, k, Some(v))));
        }
        self.undo.push(undo);
    }

    /// Makes everything durable.
    pub fn flush(&mut self) {
        self.undo.clear();
    }

    /// Makes the oldest `count` unflushed batches durable: those that existed when the flush began.
    pub fn flush_oldest(&mut self, count: usize) {
        self.undo.drain(..count.min(self.undo.len()));
    }

    /// Number of batches that a crash may undo.
    pub fn unflushed_count(&self) -> usize {
        self.undo.len()
    }

    /// Simulates a crash: returns to the state of the last flush, or to a later one, because a store may also
    /// flush by itself.
    pub fn crash(&mut self, rng: &mut Rng) {
        let unflushed = self.undo.len() as u64;
        let kept = if rng.chance(0.5) { 0 } else { rng.between(0, unflushed) };
        self.rewind(usize::try_from(kept).unwrap_or(0));
    }

    /// Undoes all unflushed batches except the first `kept` ones, which become durable.
    pub fn rewind(&mut self, kept: usize) {
        for undo in self.undo.drain(kept.min(self.undo.len())..).rev() {
            for (family, key, old) in undo.into_iter().rev() {
                let map = Arc::make_mut(&mut self.families[family as usize]);
                match old {
                    Some(value) => map.insert(key, value),
                    None => map.remove(&key),
                };
            }
        }
        self.undo.clear();
    }

    /// The durable pairs of a family, for the simulator's oracles.
    pub fn durable_pairs(&self, family: Family) -> Vec<(Bytes, Bytes)> {
        let mut pairs = Map::clone(&self.families[family as usize]);
        let changes = self.undo.iter().rev().flat_map(|undo| undo.iter().rev());
        for (_, key, old) in changes.filter(|(of, ..)| *of == family) {
            match old {
                Some(value) => pairs.insert(key.clone(), value.clone()),
                None => pairs.remove(key),
            };
        }
        pairs.into_iter().collect()
    }

    /// Returns the size of all keys and values in bytes.
    pub fn bytes(&self) -> u64 {
        let pairs = self.families.iter().flat_map(|map| map.iter());
        pairs.map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }

    /// Whether the store is empty.
    pub fn is_empty(&self) -> bool {
        self.families.iter().all(|map| map.is_empty())
    }

    /// Returns a snapshot of the current state.
    pub fn pin(&self) -> Pinned {
        Pinned { families: self.families.clone() }
    }

    /// Returns a checksum of all pairs of these families. Stores with equal content have equal checksums.
    pub fn checksum(&self, families: &[Family]) -> u64 {
        let mut sum = 0u64;
        for family in families {
            for (key, value) in self.families[*family as usize].iter() {
                let pair = stable_hash(key) ^ stable_hash(value).rotate_left(17);
                sum = sum.rotate_left(5) ^ pair.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            }
        }
        sum
    }
}

impl Pinned {
    /// Returns about `bytes_max` bytes of pairs beginning at `from`, and the position for the next call. A
    /// position is a family and a key. If there are no more pairs, none are returned.
    pub fn chunk(
        &self,
        from: &(Family, Bytes),
        bytes_max: usize,
    ) -> (SnapshotPairs, (Family, Bytes)) {
        let mut pairs = SnapshotPairs::new();
        let mut bytes = 0;
        for family in Family::ALL.into_iter().filter(|f| from.0 <= *f) {
            let start = if family == from.0 { from.1.clone() } else { Bytes::new() };
            let map = &self.families[family as usize];
            for (key, value) in map.range::<Bytes, _>((Included(&start), Unbounded)) {
                if bytes_max <= bytes && !pairs.is_empty() {
                    return (pairs, (family, key.clone()));
                }
                bytes += key.len() + value.len();
                pairs.push((family, key.clone(), value.clone()));
            }
        }
        // This key is after all others of the last family, because no key is that long.
        let end = Bytes::from(vec![0xff; shardforge_base::limit::KEY_BYTES_MAX + 64]);
        (pairs, (Family::Meta, end))
    }
}

fn family_of(op: &WriteOp) -> Family {
    match op {
        WriteOp::Put(family, ..)
        | WriteOp::Delete(family, _)
        | WriteOp::DeleteRange(family, _)
        | WriteOp::PutPacked(family, _)
        | WriteOp::Load(family, ..) => *family,
    }
}

/// A cursor over one family.
#[derive(Debug)]
pub struct MapCursor<'a> {
    map: &'a Map,
    at: Option<(&'a Bytes, &'a Bytes)>,
    /// The pairs after `at`. Set by the first step forward.
    rest: Option<Range<'a, Bytes, Bytes>>,
}

impl Readable for MemoryStore {
    type Cursor<'a> = MapCursor<'a>;
    fn cursor(&self, family: Family) -> MapCursor<'_> {
        MapCursor { map: &self.families[family as usize], at: None, rest: None }
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(self.families[family as usize].get(key).cloned())
    }
}

impl Readable for Pinned {
    type Cursor<'a> = MapCursor<'a>;
    fn cursor(&self, family: Family) -> MapCursor<'_> {
        MapCursor { map: &self.families[family as usize], at: None, rest: None }
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(self.families[family as usize].get(key).cloned())
    }
}

impl Cursor for MapCursor<'_> {
    fn seek(&mut self, key: &[u8]) {
        let mut rest = self.map.range::<[u8], _>((Included(key), Unbounded));
        self.at = rest.next();
        self.rest = Some(rest);
    }

    fn seek_for_prev(&mut self, key: &[u8]) {
        self.rest = None;
        self.at = self.map.range::<[u8], _>((Unbounded, Included(key))).next_back();
    }

    fn seek_to_last(&mut self) {
        self.rest = None;
        self.at = self.map.last_key_value();
    }

    fn next(&mut self) {
        if let Some((key, _)) = self.at {
            let after = || self.map.range::<Bytes, _>((Excluded(key), Unbounded));
            self.at = self.rest.get_or_insert_with(after).next();
        }
    }

    fn prev(&mut self) {
        if let Some((key, _)) = self.at {
            self.rest = None;
            self.at = self.map.range::<Bytes, _>((Unbounded, Excluded(key))).next_back();
        }
    }

    fn key(&self) -> Option<&[u8]> {
        self.at.map(|(key, _)| key.as_ref())
    }

    fn value(&self) -> Bytes {
        self.at.map(|(_, value)| value.clone()).unwrap_or_default()
    }

    fn status(&self) -> Result<(), StorageError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_base::key::{Key, Span};

    fn put(family: Family, key: &str, value: &str) -> WriteBatch {
        let mut batch = WriteBatch::default();
        batch.put(family, key.to_owned(), value.to_owned());
        batch
    }

    fn get(store: &MemoryStore, family: Family, key: &str) -> Option<String> {
        let found = store.get(family, key.as_bytes()).ok().flatten();
        found.map(|b| String::from_utf8_lossy(&b).into_owned())
    }

    #[test]
    fn a_crash_takes_back_whole_batches_down_to_the_last_flush() {
        let mut store = MemoryStore::default();
        store.write(&put(Family::Data, "a", "1"));
        store.flush();
        let mut both = put(Family::Data, "a", "2");
        both.put(Family::Meta, "applied", "2");
        store.write(&both);
        let mut delete = WriteBatch::default();
        let everything = Span { start: Key::MIN, end: Key::from(vec![0xff]) };
        delete.ops.push(WriteOp::DeleteRange(Family::Data, everything));
        store.write(&delete);
        assert_eq!(get(&store, Family::Data, "a"), None);
        let mut partly = store.clone();
        partly.rewind(1);
        assert_eq!(get(&partly, Family::Data, "a"), Some("2".into()));
        assert_eq!(get(&partly, Family::Meta, "applied"), Some("2".into()));
        store.rewind(0);
        assert_eq!(get(&store, Family::Data, "a"), Some("1".into()));
        assert_eq!(get(&store, Family::Meta, "applied"), None);
    }

    #[test]
    fn a_cursor_turns_round_anywhere() {
        let mut store = MemoryStore::default();
        for key in ["a", "b", "c", "d"] {
            store.write(&put(Family::Data, key, "1"));
        }
        let mut cursor = store.cursor(Family::Data);
        let mut way = Vec::new();
        cursor.seek(b"aa");
        for forward in [true, true, false, true, true, true] {
            way.push(cursor.key().map(<[u8]>::to_vec));
            if forward { cursor.next() } else { cursor.prev() }
        }
        let expected = ["b", "c", "d", "c", "d"].map(|key| Some(key.as_bytes().to_vec()));
        assert_eq!(way[..5], expected);
        assert_eq!((&way[5], cursor.key()), (&None, None), "past the end it stays there");
    }

    #[test]
    fn a_pinned_state_does_not_change_and_comes_in_chunks() {
        let mut store = MemoryStore::default();
        for i in 0..20 {
            store.write(&put(Family::ALL[i % 4], &format!("k{i}"), "value"));
        }
        let pinned = store.pin();
        store.clear();
        let mut at = (Family::Data, Bytes::new());
        let mut all = Vec::new();
        loop {
            let (pairs, next) = pinned.chunk(&at, 30);
            if pairs.is_empty() {
                break;
            }
            assert!(pairs.len() <= 5);
            all.extend(pairs);
            at = next;
        }
        assert_eq!(all.len(), 20);
        assert!(all.is_sorted());
        assert!(store.is_empty());
    }
}
