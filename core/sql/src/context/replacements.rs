//! The updates and deletions of a transaction in the tables whose rows it identifies by `ctid` or by a cursor.

use std::collections::{BTreeMap, BTreeSet};

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_base::work;
use shardforge_kv::txn::types::CommandNumber;

/// The memory from which on no further change is recorded, in bytes.
const BYTES_MAX: usize = 128 << 20;
/// Estimated memory of a change in bytes, beyond its keys.
const ENTRY_BYTES: usize = 200;

/// The changes of one transaction. They have ascending numbers, which a rollback does not make free.
#[derive(Default)]
pub struct Replacements {
    /// The ids of the tables, as their keys begin.
    tables: BTreeSet<[u8; 4]>,
    /// By the old key and the number: the command of the write, and the new key unless the row was deleted.
    changes: BTreeMap<(Key, u64), (CommandNumber, Option<Key>)>,
    /// The keys of `changes`, in the order of their numbers.
    log: Vec<(Key, u64)>,
    /// The number of the next change.
    pub next: u64,
    bytes: usize,
}

impl Replacements {
    /// Begins to record the changes of the table with whose id a key begins.
    pub fn watch(&mut self, key: &[u8]) {
        self.tables.extend(key.first_chunk::<4>());
    }

    /// Records a change if its table is watched.
    pub fn note(&mut self, old: &Key, new: Option<&Key>, command: CommandNumber) {
        if BYTES_MAX < self.bytes
            || !old.0.first_chunk::<4>().is_some_and(|id| self.tables.contains(id))
        {
            return;
        }
        // A copy does not keep a whole batch of rows in memory.
        let copy = |key: &Key| Key::from(key.0.to_vec());
        let place = (copy(old), self.next);
        self.changes.insert(place.clone(), (command, new.map(copy)));
        self.log.push(place);
        self.bytes += ENTRY_BYTES + old.0.len() + new.map_or(0, |key| key.0.len());
        self.next += 1;
    }

    /// Removes the changes from a number on.
    pub fn roll_back(&mut self, first: u64) {
        while let Some(place) = self.log.pop_if(|place| first <= place.1) {
            self.changes.remove(&place);
        }
    }

    /// Fails with 53200 if a change may be missing.
    fn check_complete(&self) -> Result<(), SqlError> {
        if BYTES_MAX < self.bytes {
            let detail =
                "The transaction has changed too many rows to find them by ctid or by a cursor.";
            return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory").detail(detail));
        }
        Ok(())
    }

    /// Returns the number of the last change of a key that a command finds.
    pub fn last_before(&self, key: &Key, command: CommandNumber) -> Result<Option<u64>, SqlError> {
        self.check_complete()?;
        let mut all = self
            .changes
            .range((key.clone(), 0)..(key.clone(), u64::MAX))
            .inspect(|_| work::charge(work::COMPARISON));
        Ok(all.rfind(|(_, change)| change.0 < command).map(|(place, _)| place.1))
    }

    /// Whether a change of a key is recorded from the number `first` on.
    pub(super) fn has_changed(&self, key: Key, first: u64) -> bool {
        self.changes.range((key.clone(), first)..(key, u64::MAX)).next().is_some()
    }

    /// Returns the present key of the row that had a key before the change `first`. Returns `None` if it was deleted.
    pub fn follow(&self, mut key: Key, mut first: u64) -> Result<Option<Key>, SqlError> {
        self.check_complete()?;
        while let Some((place, (_, new))) =
            self.changes.range((key.clone(), first)..(key.clone(), u64::MAX)).next()
        {
            work::charge(work::COMPARISON);
            let Some(new) = new else { return Ok(None) };
            (key, first) = (new.clone(), place.1 + 1);
        }
        Ok(Some(key))
    }
}
