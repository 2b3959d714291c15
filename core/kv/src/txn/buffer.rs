//! Write buffer of a transaction: its uncommitted writes, in key order.
//!
//! # Invariants
//!
//! * The commit has one write for each key. A later write to the same key replaces the row and keeps the first
//!   expectation, because that describes the stored version.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use smallvec::SmallVec;

use super::command::Commands;
use super::error::TxnError;
use super::types::{CommandNumber, Found, RowWrite, WriteKind};
use crate::knob;
use crate::mvcc::version::RowSuccession;
use crate::replica::request::{Expect, ShardWrite};
use crate::replica::spill::MARKERS;
use crate::shard::map::ShardMap;
use shardforge_base::id::{IndexId, ShardId, TableId};
use shardforge_base::key::HashRange;
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::IndexRef;

mod layers;
mod undo;

pub(super) use layers::Layer;
use undo::UndoEntry;

/// Writes for which the first share reserves space.
const RESERVED_MAX: usize = 1_024;
/// Estimated overhead of a write in bytes, beyond its key and row.
const WRITE_BYTES: usize = 96;
/// Estimated size of an entry of the undo log in bytes.
const ENTRY_BYTES: usize = 48;

/// The stored row of which a write is a version.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Origin {
    /// That of its own key.
    Stored,
    /// That of another key.
    Moved(Box<Key>),
    /// None, because the transaction has inserted the row.
    New,
}

#[derive(Clone, Debug)]
pub(super) struct Buffered {
    pub(super) index_ref: IndexRef,
    pub(super) hash: u16,
    pub(super) row: Option<Bytes>,
    /// Which row this is, or which one was deleted.
    pub(super) origin: Origin,
    /// Whether the stored row of this key has left the table.
    pub(super) has_left: bool,
    /// Whether the row was changed under an exclusive lock.
    is_exclusive: bool,
    pub(super) expect: Expect,
    pub(super) tag: u32,
    pub(super) command: CommandNumber,
    /// Its position among the writes of the transaction.
    number: u32,
}

impl Buffered {
    fn row_bytes(&self) -> usize {
        self.row.as_ref().map_or(0, Bytes::len)
    }

    /// Returns the estimated size of a replaced write in bytes.
    fn kept_bytes(&self) -> usize {
        WRITE_BYTES + self.row_bytes()
    }
}

/// The buffered writes of a transaction.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    writes: BTreeMap<Key, Buffered>,
    bytes: usize,
    /// The earlier writes of keys that are still needed, the oldest one first.
    replaced: BTreeMap<Key, Vec<Buffered>>,
    replaced_bytes: usize,
    undo: Vec<UndoEntry>,
    pub(super) commands: Commands,
    /// The size of all that the last spill has left.
    bytes_after_spill: usize,
    /// The number of the last write.
    last_number: u32,
    /// The new key and the origin of the row that the last write has moved. Its insert is the next write.
    arriving: Option<Box<(Key, Origin)>>,
}

/// Writes of a transaction in one shard, and their tags. The first write requires a state of its key, if one does.
#[derive(Clone, Debug)]
pub(super) struct Share {
    pub(super) shard: ShardId,
    pub(super) writes: Vec<ShardWrite>,
    pub(super) tags: Vec<u32>,
}

impl Share {
    /// Returns the share that commits a marker.
    pub(super) fn of_marker(shard: ShardId, key: Key) -> Self {
        let index_ref = MARKERS;
        let expect = Expect::Any;
        let write = ShardWrite {
            index_ref,
            hash: 0,
            key,
            row: None,
            succession: RowSuccession::Same,
            expect,
        };
        Self { shard, writes: vec![write], tags: vec![0] }
    }

    /// Returns the size of the keys and the rows.
    pub(super) fn bytes(&self) -> usize {
        self.writes.iter().map(ShardWrite::bytes).sum()
    }

    /// Returns the writes for a child of the shard.
    pub(super) fn part_for(&self, shard: ShardId, hashes: HashRange) -> Self {
        let all = self.writes.iter().cloned().zip(self.tags.iter().copied());
        let (writes, tags) = all.filter(|(write, _)| hashes.contains(write.hash)).unzip();
        Self { shard, writes, tags }
    }
}

impl Buffer {
    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Returns the number of written keys.
    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    /// Returns the newest write of a key.
    pub(super) fn get(&self, key: &Key) -> Option<&Buffered> {
        self.writes.get(key)
    }

    /// Returns the last write of a key before a command.
    pub(super) fn as_of(&self, key: &Key, command: CommandNumber) -> Option<&Buffered> {
        let newest = self.writes.get(key)?;
        if newest.command < command { Some(newest) } else { self.replaced_before(key, command) }
    }

    fn replaced_before(&self, key: &Key, command: CommandNumber) -> Option<&Buffered> {
        let writes = self.replaced.get(key)?;
        writes[..writes.partition_point(|write| write.command < command)].last()
    }

    fn all_bytes(&self) -> usize {
        self.bytes + self.replaced_bytes + ENTRY_BYTES * self.undo.len()
    }

    /// Adds a write. `checked` is the state of the key that the check of an insert has found.
    ///
    /// # Errors
    ///
    /// [`TxnError::Duplicate`] if the transaction has inserted the key itself, and [`TxnError::TooLarge`].
    pub(super) fn put(&mut self, write: RowWrite, checked: Option<Expect>) -> Result<(), TxnError> {
        let RowWrite { index_ref, hash, key, kind, seen, tag } = write;
        let (origin, has_left) = self.origin_after(&key, &kind);
        let (row, insert) = match kind {
            WriteKind::Insert(row) | WriteKind::InsertLocked(row) => (Some(row), true),
            WriteKind::Put(row) => (Some(row), false),
            WriteKind::Delete | WriteKind::Move(_) | WriteKind::Free => (None, false),
        };
        if !self.replaced.is_empty() {
            self.drop_unneeded(&key);
        }
        let known = self.writes.get(&key);
        if insert && known.is_some_and(|known| known.row.is_some()) {
            return Err(TxnError::Duplicate { tag, key });
        }

        // The first write of a key determines which stored state the commit expects.
        let expect = match (known, checked, seen) {
            (Some(known), _, _) => known.expect,
            (None, Some(checked), _) => checked,
            (None, None, _) if insert => Expect::NotLive,
            (None, None, Some(seen)) => Expect::Seen(Some(seen)),
            (None, None, None) => Expect::Any,
        };
        let command = self.commands.current();
        let replaced = known.map(|known| known.command);
        let origin = origin.or_else(|| Some(known?.origin.clone())).unwrap_or(Origin::Stored);
        let has_left = has_left || known.is_some_and(|known| known.has_left);
        // A fence must also refuse the earlier write, whose descriptor may have lacked an index.
        let index_ref = known.map_or(index_ref, |known| known.index_ref);
        self.last_number = self.last_number.wrapping_add(1);
        let new = Buffered {
            number: self.last_number,
            index_ref,
            hash,
            row,
            origin,
            has_left,
            is_exclusive: known.is_some_and(|known| known.is_exclusive || known.row.is_none()),
            expect,
            tag,
            command,
        };

        // Check the limits before the write is added. A replaced write stays if a command or savepoint needs it.
        let bytes = self.bytes - known.map_or(0, |known| cost(&key, known)) + cost(&key, &new);
        let count = self.writes.len() + usize::from(known.is_none());
        let kept = known.filter(|known| self.commands.boundary_after(known.command) <= command);
        let replaced_bytes = self.replaced_bytes + kept.map_or(0, Buffered::kept_bytes);
        if limit::TXN_BYTES_MAX < bytes + replaced_bytes + ENTRY_BYTES * self.undo.len()
            || limit::TXN_WRITES_MAX < count
        {
            return Err(TxnError::TooLarge);
        }

        // Keep the replaced write and the undo entry, then add the new write.
        if let Some(kept) = kept {
            self.replaced.entry(key.clone()).or_default().push(kept.clone());
        }
        if self.must_log(replaced) {
            self.undo.push(UndoEntry { key: key.clone(), command, replaced });
        }
        (self.bytes, self.replaced_bytes) = (bytes, replaced_bytes);
        self.writes.insert(key, new);
        Ok(())
    }

    /// Records that the newest write of a key was made under an exclusive lock.
    pub(super) fn mark_exclusive(&mut self, key: &Key) {
        if let Some(write) = self.writes.get_mut(key) {
            write.is_exclusive = true;
        }
    }

    /// Returns the origin of an insert, and whether the write takes the stored row out of its table.
    #[inline]
    fn origin_after(&mut self, key: &Key, kind: &WriteKind) -> (Option<Origin>, bool) {
        match kind {
            WriteKind::Insert(_) | WriteKind::InsertLocked(_) => {
                let arriving = self.arriving.take().filter(|arriving| arriving.0 == *key);
                (Some(arriving.map_or(Origin::New, |arriving| arriving.1)), false)
            }
            WriteKind::Move(to) => {
                let origin =
                    self.writes.get(key).map_or(Origin::Stored, |known| known.origin.clone());
                let has_left = origin == Origin::Stored && to.0.is_empty();
                let origin = match origin {
                    Origin::Stored => Origin::Moved(Box::new(key.clone())),
                    Origin::Moved(first) if *first == *to => Origin::Stored,
                    Origin::Moved(_) | Origin::New => origin,
                };
                self.arriving = Some(Box::new((to.clone(), origin)));
                (None, has_left)
            }
            WriteKind::Put(_) | WriteKind::Delete | WriteKind::Free => (None, false),
        }
    }

    /// Returns the inserts whose keys are not checked yet, in their order and without their rows.
    pub(super) fn unchecked_inserts(&self) -> Vec<RowWrite> {
        let unchecked = self.writes.iter().filter(|(_, write)| write.expect == Expect::NotLive);
        let mut unchecked = Vec::from_iter(unchecked);
        unchecked.sort_unstable_by_key(|(_, write)| write.number);
        let inserts = unchecked.into_iter().map(|(key, &Buffered { index_ref, hash, tag, .. })| {
            let kind = WriteKind::Insert(Bytes::new());
            RowWrite { index_ref, hash, key: key.clone(), kind, seen: None, tag }
        });
        inserts.collect()
    }

    /// Whether there are writes in a span.
    pub(super) fn touches(&self, span: &Span) -> bool {
        let range = || (Bound::Included(&span.start), Bound::Excluded(&span.end));
        !self.writes.is_empty()
            && !span.is_empty()
            && self.writes.range::<Key, _>(range()).next().is_some()
    }

    /// Returns the written key of a span that has `skipped` others before it, in ascending or descending order.
    pub(super) fn nth_key(&self, span: &Span, reverse: bool, skipped: usize) -> Option<&Key> {
        let span = Some(span).filter(|span| !span.is_empty())?;
        let mut keys = self.writes.range::<Key, _>(&span.start..&span.end).map(|(key, _)| key);
        if reverse { keys.nth_back(skipped) } else { keys.nth(skipped) }
    }

    /// Returns the last writes before a command in a span, in key order.
    pub(super) fn within(&self, span: &Span, command: CommandNumber) -> Vec<(Key, Option<Bytes>)> {
        if self.writes.is_empty() || span.is_empty() {
            return Vec::new();
        }
        let range = (Bound::Included(&span.start), Bound::Excluded(&span.end));
        let writes = self.writes.range::<Key, _>(range);
        let found = writes.filter_map(|(key, newest)| {
            let write =
                if newest.command < command { newest } else { self.replaced_before(key, command)? };
            Some((key.clone(), write.row.clone()))
        });
        found.collect()
    }

    /// Returns all writes for the commit requests. Each request contains writes of one shard, at most about
    /// [`knob::commit_piece_bytes`].
    pub(super) fn shares(&self, map: &ShardMap) -> Vec<Share> {
        shares_of(&self.writes, map, knob::commit_piece_bytes())
    }

    /// Returns the table of each write.
    pub(super) fn tables(&self) -> impl Iterator<Item = TableId> {
        self.writes.values().map(|write| write.index_ref.table)
    }

    /// Returns the index of each write, also of those that a rollback can restore.
    pub(super) fn index_refs(&mut self) -> impl Iterator<Item = &mut IndexRef> {
        let all = self.writes.values_mut().chain(self.replaced.values_mut().flatten());
        all.map(|write| &mut write.index_ref)
    }
}

/// Divides writes into shares of one shard and about `share_bytes` each.
fn shares_of(all: &BTreeMap<Key, Buffered>, map: &ShardMap, share_bytes: usize) -> Vec<Share> {
    let mut shares: Vec<Share> = Vec::new();
    // The last share of each shard, and its size.
    // Each item is a shard, a position in `shares` and a number of bytes. The position is `usize::MAX` until there is a share.
    let mut open: SmallVec<(ShardId, usize, usize), 4> = SmallVec::new();
    let successors = successors_in(all);
    for (key, write) in all {
        let size = cost(key, write);
        let Buffered { index_ref, hash, expect, tag, .. } = *write;
        let row = write.row.clone();
        let succession = match successors.get(key) {
            Some(to) => RowSuccession::Moved(Box::new(Key::clone(to))),
            None if write.has_left => RowSuccession::Moved(Box::default()),
            None if index_ref.index != IndexId(0) => RowSuccession::Same,
            None if write.origin != Origin::Stored => RowSuccession::Replaced,
            None if write.is_exclusive && row.is_some() => RowSuccession::Exclusive,
            None => RowSuccession::Same,
        };
        let shard = map.route_row(index_ref, hash);
        let last = match open.iter().position(|(other, ..)| *other == shard) {
            Some(last) => last,
            None => {
                open.push((shard, usize::MAX, 0));
                open.len() - 1
            }
        };
        let (_, at, bytes) = &mut open[last];
        if *at == usize::MAX || share_bytes < *bytes + size {
            let reserved = if shares.is_empty() { all.len().min(RESERVED_MAX) } else { 0 };
            let writes = Vec::with_capacity(reserved);
            let tags = Vec::with_capacity(reserved);
            (*at, *bytes) = (shares.len(), 0);
            shares.push(Share { shard, writes, tags });
        }
        *bytes += size;
        let share = &mut shares[*at];
        share.writes.push(ShardWrite {
            index_ref,
            hash,
            key: key.clone(),
            row,
            succession,
            expect,
        });
        share.tags.push(tag);
    }
    for share in &mut shares {
        // The shard reads the newest version of the first key in any case, and that of others only if required.
        let first = share.writes.iter().position(|write| write.expect != Expect::Any);
        share.writes.swap(0, first.unwrap_or(0));
        share.tags.swap(0, first.unwrap_or(0));
    }
    shares
}

/// Returns the new key of each stored row that has moved, by its old one.
fn successors_in(all: &BTreeMap<Key, Buffered>) -> BTreeMap<&Key, &Key> {
    let mut successors = BTreeMap::new();
    for (key, write) in all {
        if let (Origin::Moved(from), Some(_)) = (&write.origin, &write.row) {
            successors.insert(&**from, key);
        }
    }
    successors
}

/// Returns the estimated size of a write in bytes.
fn cost(key: &Key, write: &Buffered) -> usize {
    key.0.len() + WRITE_BYTES + write.row_bytes()
}

/// Merges a transaction's own writes into the stored rows of a span. `rows` and the result are in scan order, `own`
/// is in key order.
pub(super) fn overlay(
    rows: Vec<Found>,
    own_writes: Vec<(Key, Option<Bytes>)>,
    reverse: bool,
) -> Vec<Found> {
    if own_writes.is_empty() {
        return rows;
    }
    let mut merged = Vec::with_capacity(rows.len() + own_writes.len());
    let mut own_writes = if reverse { own_writes.into_iter().rev().collect() } else { own_writes }
        .into_iter()
        .peekable();
    let before = |a: &Key, b: &Key| if reverse { b < a } else { a < b };
    let found = |(key, row): (Key, Option<Bytes>)| row.map(|row| Found { key, row, version: None });
    for row in rows {
        while let Some(write) = own_writes.next_if(|(key, _)| before(key, &row.key)) {
            merged.extend(found(write));
        }
        match own_writes.next_if(|(key, _)| *key == row.key) {
            Some(write) => merged.extend(found(write)),
            None => merged.push(row),
        }
    }
    merged.extend(own_writes.filter_map(found));
    merged
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use shardforge_base::timestamp::Timestamp;

    fn write(key: u8, kind: WriteKind, seen: Option<u64>) -> RowWrite {
        let key = Key(vec![key].into());
        let seen = seen.map(Timestamp);
        let index_ref =
            IndexRef { table: shardforge_base::id::TableId(20_000), ..IndexRef::default() };
        RowWrite { index_ref, hash: 0, key, kind, seen, tag: 7 }
    }

    #[test]
    fn the_first_expectation_of_a_key_stays() {
        let mut buffer = Buffer::default();
        let row = || WriteKind::Put("x".into());
        buffer.put(write(1, WriteKind::Delete, Some(5)), None).unwrap();
        buffer.put(write(1, WriteKind::Insert("y".into()), None), None).unwrap();
        buffer.put(write(0, row(), None), None).unwrap();
        let again = buffer.put(write(1, WriteKind::Insert("z".into()), None), None);
        assert!(matches!(again, Err(TxnError::Duplicate { tag: 7, .. })));
        buffer.put(RowWrite { hash: u16::MAX, ..write(2, row(), None) }, None).unwrap();
        let shares = buffer.shares(&ShardMap::initial(2, &[]));
        assert_eq!((shares[0].shard, shares[1].shard), (ShardId(1), ShardId(2)));
        let writes = &shares[0].writes;
        assert_eq!(writes[0].expect, Expect::Seen(Some(Timestamp(5))));
        assert_eq!(writes[0].row.as_deref(), Some(&b"y"[..]));
        assert_eq!(
            (writes[0].key.0[0], writes[1].key.0[0]),
            (1, 0),
            "the write with a requirement leads"
        );
        assert_eq!(writes[1].expect, Expect::Any);
        assert_eq!((writes.len(), shares[1].writes.len()), (2, 1));
    }

    #[test]
    fn the_size_limit_counts_replaced_rows_once() {
        let mut buffer = Buffer::default();
        let big = Bytes::from(vec![0; limit::TXN_BYTES_MAX / 2]);
        for _ in 0..9 {
            buffer.put(write(1, WriteKind::Put(big.clone()), None), None).unwrap();
        }
        let over = buffer.put(write(2, WriteKind::Put(big.clone()), None), None);
        assert_eq!(over, Err(TxnError::TooLarge));
        buffer.put(write(1, WriteKind::Delete, None), None).unwrap();
        buffer.put(write(2, WriteKind::Put(big), None), None).unwrap();
    }

    proptest! {
        /// Compares `overlay` with a map.
        #[test]
        fn own_writes_hide_what_is_stored(
            stored in prop::collection::btree_set(0u8..20, 0..10),
            buffered in prop::collection::btree_map(0u8..20, any::<bool>(), 0..10),
            reverse: bool,
        ) {
            let key = |n: u8| Key(vec![n].into());
            let found = |n: &u8| Found {
                key: key(*n), row: "old".into(), version: Some(Timestamp(1)) };
            let mut rows: Vec<Found> = stored.iter().map(found).collect();
            if reverse { rows.reverse(); }
            let writes: Vec<_> =
                buffered.iter().map(|(n, live)| (key(*n), live.then(|| "new".into()))).collect();
            let merged: Vec<(u8, bool)> = overlay(rows, writes, reverse)
                .into_iter().map(|f| (f.key.0[0], f.version.is_none())).collect();
            let mut expected: Vec<(u8, bool)> = (0..20).filter_map(|n| match buffered.get(&n) {
                Some(live) => live.then_some((n, true)),
                None => stored.contains(&n).then_some((n, false)),
            }).collect();
            if reverse { expected.reverse(); }
            prop_assert_eq!(merged, expected);
        }
    }
}
