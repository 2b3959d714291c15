//! Undo log of a write buffer. It contains what the writes since a savepoint have replaced.
//!
//! Without a savepoint the log is empty. With several, a write is logged only if it is the first one of its key since
//! the newest savepoint.
//!
//! # Invariants
//!
//! * For each savepoint, undoing the entries since it in reverse order restores the buffer.

use super::{Buffer, Buffered, cost};
use crate::base::buggify::Faults;
use crate::base::key::Key;
use crate::bug;

/// Estimated overhead of an entry in bytes, beyond the replaced row.
const ENTRY_BYTES: usize = 48;

/// Keys, each with the write that was replaced.
type Replaced = Vec<(Key, Option<Box<Buffered>>)>;

#[derive(Debug)]
struct Entry {
    key: Key,
    /// The write that was replaced. `None` if the key had none.
    old: Option<Box<Buffered>>,
}

impl Entry {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.old.as_ref().map_or(0, |old| old.row_bytes())
    }
}

#[derive(Clone, Copy, Debug)]
struct Start {
    /// Savepoints are numbered from 1, in the order of their creation.
    number: u64,
    /// The length of the log when the savepoint was set.
    entries: usize,
}

#[derive(Debug, Default)]
pub(super) struct UndoLog {
    starts: Vec<Start>,
    entries: Vec<Entry>,
    pub(super) bytes: usize,
    last_number: u64,
}

impl UndoLog {
    /// Returns the number of the newest savepoint, or 0 if there is none.
    pub(super) fn number(&self) -> u64 {
        self.starts.last().map_or(0, |start| start.number)
    }

    /// Whether a write must be logged that replaces `known`.
    pub(super) fn needs(&self, known: Option<&Buffered>) -> bool {
        let number = self.number();
        number != 0 && known.is_none_or(|known| known.savepoint < number)
    }

    /// Returns the size of the log in bytes after a write that replaces `known`.
    pub(super) fn bytes_with(&self, known: Option<&Buffered>) -> usize {
        let added = match self.needs(known) {
            true => ENTRY_BYTES + known.map_or(0, Buffered::row_bytes),
            false => 0,
        };
        self.bytes + added
    }

    pub(super) fn push(&mut self, key: Key, old: Option<Buffered>) {
        let entry = Entry { key, old: old.map(Box::new) };
        self.bytes += entry.bytes();
        self.entries.push(entry);
    }

    /// Removes the entries of the selected keys. Returns those after each savepoint.
    pub(super) fn take(&mut self, is_selected: impl Fn(&Key) -> bool) -> Vec<Replaced> {
        let ends =
            self.starts.iter().skip(1).map(|start| start.entries).chain([self.entries.len()]);
        let ends: Vec<usize> = ends.collect();
        let (mut entries, mut all) = (std::mem::take(&mut self.entries).into_iter(), Vec::new());
        for (start, end) in self.starts.iter_mut().zip(ends) {
            let count = end - std::mem::replace(&mut start.entries, self.entries.len());
            let (taken, kept): (Vec<_>, Vec<_>) =
                entries.by_ref().take(count).partition(|entry| is_selected(&entry.key));
            self.entries.extend(kept);
            all.push(taken.into_iter().map(|entry| (entry.key, entry.old)).collect());
        }
        self.bytes = self.entries.iter().map(Entry::bytes).sum();
        all
    }

    /// Removes the entries that the remaining savepoints do not need, from position `from` on.
    fn compact(&mut self, from: usize) {
        let number = self.number();
        let since = self.entries.split_off(from.min(self.entries.len()));
        for entry in since {
            // A replaced write that is newer than the savepoint has an entry before this one.
            let is_needed = entry.old.as_ref().is_none_or(|old| old.savepoint < number);
            if number != 0 && is_needed {
                self.entries.push(entry);
            } else {
                self.bytes -= entry.bytes();
            }
        }
    }
}

impl Buffer {
    /// Sets a savepoint. Savepoints are addressed by their position, from 0.
    pub(in crate::txn) fn set_savepoint(&mut self) {
        let undo = &mut self.undo;
        undo.last_number += 1;
        undo.starts.push(Start { number: undo.last_number, entries: undo.entries.len() });
    }

    /// Restores the writes as they were at a savepoint. Removes the later savepoints.
    pub(in crate::txn) fn roll_back_to(&mut self, savepoint: usize, faults: &Faults) {
        let Some(start) = self.undo.starts.get(savepoint).copied() else { return };
        self.undo.starts.truncate(savepoint + 1);
        while start.entries < self.undo.entries.len()
            && let Some(entry) = self.undo.entries.pop()
        {
            self.undo.bytes -= entry.bytes();
            let Entry { key, old } = entry;
            // B25: an index entry survives ROLLBACK TO.
            if bug!(faults, 25, self.writes.get(&key).is_some_and(|w| w.place.index.0 != 0), false)
            {
                continue;
            }
            self.bytes += old.as_ref().map_or(0, |old| cost(&key, old));
            let new = match old {
                Some(old) => self.writes.insert(key.clone(), *old),
                None => self.writes.remove(&key),
            };
            self.bytes -= new.map_or(0, |new| cost(&key, &new));
        }
    }

    /// Removes a savepoint and the later ones. Their writes then belong to the savepoint before.
    pub(in crate::txn) fn release_savepoint(&mut self, savepoint: usize) {
        let Some(start) = self.undo.starts.get(savepoint).copied() else { return };
        self.undo.starts.truncate(savepoint);
        self.undo.compact(start.entries);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::base::id::ShardId;
    use crate::base::limit;
    use crate::shard::routing::IndexRef;
    use crate::txn::error::TxnError;
    use crate::txn::types::{RowWrite, WriteKind};

    fn put(buffer: &mut Buffer, key: u8, row: Option<Bytes>) -> Result<(), TxnError> {
        let kind = row.map_or(WriteKind::Delete, WriteKind::Put);
        let (place, key) = (IndexRef::default(), Key(vec![key].into()));
        buffer.put(RowWrite { place, hash: 0, key, kind, seen: None, tag: 0 }, ShardId(1), None)
    }

    fn rows(buffer: &Buffer) -> BTreeMap<u8, Option<Bytes>> {
        buffer.writes.iter().map(|(key, write)| (key.0[0], write.row.clone())).collect()
    }

    #[derive(Clone, Debug)]
    enum Step {
        Put(u8, Option<u8>),
        Set,
        RollBack(usize),
        Release(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => (0u8..6, any::<Option<u8>>()).prop_map(|(key, row)| Step::Put(key, row)),
            2 => Just(Step::Set),
            1 => (0usize..4).prop_map(Step::RollBack),
            1 => (0usize..4).prop_map(Step::Release),
        ]
    }

    proptest! {
        /// Compares savepoints with copies of the whole buffer.
        #[test]
        fn a_savepoint_restores_all_writes(steps in prop::collection::vec(step(), 0..60)) {
            let (mut buffer, mut copies) = (Buffer::default(), Vec::new());
            for step in steps {
                match step {
                    Step::Put(key, row) => {
                        let row = row.map(|row| vec![row; usize::from(row)].into());
                        put(&mut buffer, key, row).unwrap();
                    }
                    Step::Set => {
                        copies.push((rows(&buffer), buffer.bytes));
                        buffer.set_savepoint();
                    }
                    Step::RollBack(at) if at < copies.len() => {
                        copies.truncate(at + 1);
                        buffer.roll_back_to(at, &Faults::default());
                        prop_assert_eq!(&copies[at], &(rows(&buffer), buffer.bytes));
                    }
                    Step::Release(at) if at < copies.len() => {
                        copies.truncate(at);
                        buffer.release_savepoint(at);
                    }
                    Step::RollBack(_) | Step::Release(_) => {}
                }
                let logged: usize = buffer.undo.entries.iter().map(Entry::bytes).sum();
                prop_assert_eq!(buffer.undo.bytes, logged);
                prop_assert!(!copies.is_empty() || buffer.undo.entries.is_empty());
                prop_assert!(buffer.undo.entries.len() <= 6 * copies.len(), "one for each key");
                let shares = buffer.shares();
                let sent: usize = shares.iter().map(|share| share.writes.len()).sum();
                prop_assert_eq!(sent, buffer.writes.len());
            }
        }
    }

    #[test]
    fn the_size_limit_includes_replaced_rows() {
        let mut buffer = Buffer::default();
        let big = Some(Bytes::from(vec![0; limit::TXN_BYTES_MAX * 2 / 5]));
        put(&mut buffer, 1, big.clone()).unwrap();
        put(&mut buffer, 1, big.clone()).unwrap();
        buffer.set_savepoint();
        put(&mut buffer, 1, big.clone()).unwrap();
        put(&mut buffer, 1, big.clone()).unwrap();
        buffer.set_savepoint();
        assert_eq!(put(&mut buffer, 1, big.clone()), Err(TxnError::TooLarge));
        buffer.release_savepoint(0);
        put(&mut buffer, 1, big.clone()).unwrap();
        put(&mut buffer, 2, big).unwrap();
    }
}
