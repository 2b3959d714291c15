//! Replaced writes of a write buffer, and its undo log.
//!
//! A replaced write is kept for an open command that must find it, or for a savepoint that may restore it. The undo log
//! has the keys that were written since the savepoints. A write is logged only if it is the first one of its key since
//! the newest savepoint.

use super::{Buffer, Buffered, cost};
use crate::txn::types::CommandNumber;
use shardforge_base::key::Key;

/// A write in the undo log.
#[derive(Debug)]
pub(super) struct UndoEntry {
    pub(super) key: Key,
    pub(super) command: CommandNumber,
    /// The number of the write that it has replaced.
    pub(super) replaced: Option<CommandNumber>,
}

impl Buffer {
    /// Sets a savepoint. Savepoints are addressed by their position, from 0.
    pub(in crate::txn) fn set_savepoint(&mut self) {
        let number = self.commands.draw();
        self.commands.savepoints.push(number);
    }

    /// Restores the writes as they were at a savepoint. Removes the later savepoints.
    pub(in crate::txn) fn roll_back_to(&mut self, savepoint: usize) {
        let Some(start) = self.commands.savepoints.get(savepoint).copied() else { return };
        self.commands.savepoints.truncate(savepoint + 1);
        for UndoEntry { key, .. } in self.take_entries(start) {
            while let Some(undone) = self.writes.get(&key).filter(|write| start <= write.command) {
                self.bytes -= cost(&key, undone);
                match self.pop_replaced(&key) {
                    Some(old) => {
                        self.bytes += cost(&key, &old);
                        self.writes.insert(key.clone(), old)
                    }
                    None => self.writes.remove(&key),
                };
            }
        }
    }

    /// Removes a savepoint and the later ones. Their writes then belong to the savepoint before.
    pub(in crate::txn) fn release_savepoint(&mut self, savepoint: usize) {
        let Some(start) = self.commands.savepoints.get(savepoint).copied() else { return };
        self.commands.savepoints.truncate(savepoint);
        for entry in self.take_entries(start) {
            self.drop_unneeded(&entry.key);
            // A replaced write that is newer than the remaining savepoints has an entry before this one.
            if self.must_log(entry.replaced) {
                self.undo.push(entry);
            }
        }
    }

    pub(in crate::txn) fn end_command(&mut self, command: CommandNumber) {
        self.commands.end(command);
        if !self.replaced.is_empty() && self.commands.is_empty() {
            self.replaced.clear();
            self.replaced_bytes = 0;
        }
    }

    /// Whether a write must be logged that replaces one with this number, or none.
    pub(super) fn must_log(&self, replaced: Option<CommandNumber>) -> bool {
        let newest = self.commands.savepoints.last();
        newest.is_some_and(|newest| replaced.is_none_or(|replaced| replaced < *newest))
    }

    /// Drops the last replaced writes of a key, as far as no open command or savepoint needs them.
    pub(super) fn drop_unneeded(&mut self, key: &Key) {
        while let Some(last) = self.replaced.get(key).and_then(|writes| writes.last())
            && let Some(newest) = self.writes.get(key)
            && newest.command < self.commands.boundary_after(last.command)
        {
            self.pop_replaced(key);
        }
    }

    fn pop_replaced(&mut self, key: &Key) -> Option<Buffered> {
        let writes = self.replaced.get_mut(key)?;
        let last = writes.pop()?;
        if writes.is_empty() {
            self.replaced.remove(key);
        }
        self.replaced_bytes -= last.kept_bytes();
        Some(last)
    }

    /// Removes and returns the entries since a savepoint.
    fn take_entries(&mut self, start: CommandNumber) -> Vec<UndoEntry> {
        self.undo.split_off(self.undo.partition_point(|entry| entry.command < start))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::txn::error::TxnError;
    use crate::txn::types::{RowWrite, WriteKind};
    use shardforge_base::limit;
    use shardforge_base::routing::IndexRef;
    use shardforge_base::timestamp::Timestamp;

    fn put(buffer: &mut Buffer, key: u8, row: Option<Bytes>) -> Result<(), TxnError> {
        let kind = row.map_or(WriteKind::Delete, WriteKind::Put);
        let index_ref = IndexRef::default();
        let key = Key(vec![key].into());
        buffer.put(RowWrite { index_ref, hash: 0, key, kind, seen: None, tag: 0 }, None)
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
        Begin,
        End(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => (0u8..6, any::<Option<u8>>()).prop_map(|(key, row)| Step::Put(key, row)),
            2 => Just(Step::Set),
            1 => (0usize..4).prop_map(Step::RollBack),
            1 => (0usize..4).prop_map(Step::Release),
            2 => Just(Step::Begin),
            1 => (0usize..4).prop_map(Step::End),
        ]
    }

    proptest! {
        /// Compares savepoints and commands with copies of the whole buffer.
        #[test]
        fn savepoints_and_commands_keep_the_earlier_writes(steps in prop::collection::vec(step(), 0..60)) {
            let (mut buffer, mut copies) = (Buffer::default(), Vec::new());
            let mut open: Vec<(CommandNumber, _)> = Vec::new();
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
                        let start = buffer.commands.savepoints[at];
                        open.retain(|(command, _)| *command < start);
                        buffer.roll_back_to(at);
                        prop_assert_eq!(&copies[at], &(rows(&buffer), buffer.bytes));
                    }
                    Step::Release(at) if at < copies.len() => {
                        copies.truncate(at);
                        buffer.release_savepoint(at);
                    }
                    Step::Begin => open.push((buffer.commands.begin(Timestamp::ZERO), rows(&buffer))),
                    Step::End(at) if at < open.len() => buffer.end_command(open.remove(at).0),
                    Step::RollBack(_) | Step::Release(_) | Step::End(_) => {}
                }
                for (command, expected) in &open {
                    for key in 0..6 {
                        let found = buffer.as_of(&Key(vec![key].into()), *command);
                        prop_assert_eq!(found.map(|write| &write.row), expected.get(&key));
                    }
                }
                let kept: usize = buffer.replaced.values().flatten().map(Buffered::kept_bytes).sum();
                prop_assert_eq!(buffer.replaced_bytes, kept);
                prop_assert!(!copies.is_empty() || buffer.undo.is_empty());
                prop_assert!(buffer.undo.len() <= 6 * copies.len(), "one for each key");
                let shares = buffer.shares(&crate::shard::map::ShardMap::initial(1, &[]));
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
