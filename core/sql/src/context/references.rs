//! Changes of rows that foreign keys must check: at the end of the statement, or of the transaction if the constraint
//! is deferred.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::security::SecurityContext;
use shardforge_base::key::Key;
use shardforge_kv::knob;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::foreign_key::ForeignKeyDescriptor;
use shardforge_value::codec::encode_key_column;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::are_identical;

/// Identifies a foreign key: the number of its table, and its own.
pub type ForeignKeyId = (u32, u32);

/// The place of a changed row among those whose checks, actions and triggers are queued.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct ChangeOrder {
    /// The number of the action that has changed the row, from 1. It is 0 for the statement itself. For a deferred check it
    /// is the number of deferred triggers before it.
    pub cause: u32,
    /// The number of rows that were changed earlier.
    pub row: u32,
}

/// Values of the columns of one foreign key, each once.
#[derive(Clone, Debug, Default)]
pub struct KeyValues {
    rows: Vec<(ChangeOrder, Row)>,
    encoded: BTreeSet<Vec<u8>>,
}

impl KeyValues {
    /// Adds the values of a row, unless they are there already. Returns whether they are new.
    pub fn add(&mut self, order: ChangeOrder, values: Row) -> bool {
        let is_new = self.encoded.insert(encoded(&values));
        if is_new {
            self.rows.push((order, values));
        }
        is_new
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Keeps the values that were added first.
    fn truncate(&mut self, count: usize) {
        for (_, values) in self.rows.drain(count.min(self.rows.len())..) {
            self.encoded.remove(&encoded(&values));
        }
    }

    /// Returns the places of the rows in ascending order, and their values.
    pub fn into_sorted(mut self) -> (Vec<ChangeOrder>, Vec<Row>) {
        self.rows.sort_unstable_by_key(|row| row.0);
        self.rows.into_iter().unzip()
    }
}

/// Returns a text that two lists of values of the same types share if they are equal.
pub fn encoded(values: &[Datum]) -> Vec<u8> {
    let mut key = Vec::with_capacity(16 * values.len());
    values.iter().for_each(|value| encode_key_column(&mut key, value, false));
    key
}

/// A row that was deleted or updated.
#[derive(Clone, Debug)]
pub struct ReplacedRow {
    pub order: ChangeOrder,
    pub old: Row,
    /// `None` if it was deleted.
    pub new: Option<Row>,
}

/// What a written row replaces.
#[derive(Clone, Copy, Debug)]
pub enum RowOrigin<'a> {
    /// No row.
    Inserted,
    /// A committed row with these values. Its unchanged references need no check.
    Stored(&'a [Datum]),
    /// A row that the transaction has written. As in PostgreSQL, all its references are checked and locked.
    Rewritten,
}

/// The entries of one index that await their check.
#[derive(Clone, Debug)]
pub struct NewEntries {
    pub keys: BTreeSet<Key>,
    /// That of the first writer. The check computes the expressions of the index with it.
    pub security: Rc<SecurityContext>,
}

/// What the foreign keys of a statement or transaction still have to check.
#[derive(Clone, Debug, Default)]
pub struct PendingReferences {
    /// New values of foreign keys. A row with this key must exist.
    pub added: BTreeMap<ForeignKeyId, KeyValues>,
    /// Values of keys that were removed. No row may refer to them. They are in the order of the foreign key's columns.
    pub removed: BTreeMap<ForeignKeyId, KeyValues>,
    /// New entries of exclusion constraints and deferrable keys, by the OID of the index.
    pub entries: BTreeMap<u32, NewEntries>,
    /// Replaced rows of tables with references, by the number of the table.
    pub replaced: BTreeMap<u32, Vec<ReplacedRow>>,
    /// The place of the row that is being changed.
    pub order: ChangeOrder,
    /// The number of values in `added` that an early check has found missing. They delay the next one.
    pub missing_count: usize,
    count: usize,
}

/// The number of added and of removed values of each foreign key at a savepoint, and the indexes with new entries.
#[derive(Debug)]
pub struct ReferencesMark([BTreeMap<ForeignKeyId, usize>; 2], BTreeSet<u32>);

impl PendingReferences {
    pub fn mark(&self) -> ReferencesMark {
        let counts = |all: &BTreeMap<ForeignKeyId, KeyValues>| {
            all.iter().map(|(id, values)| (*id, values.rows.len())).collect()
        };
        ReferencesMark(
            [counts(&self.added), counts(&self.removed)],
            self.entries.keys().copied().collect(),
        )
    }

    /// Removes the checks that were queued after a mark.
    pub fn rewind(&mut self, mark: &ReferencesMark) {
        // The table of another index may lose its lock. An undone entry of these indexes just passes its check.
        self.entries.retain(|index, _| mark.1.contains(index));
        for (all, counts) in [&mut self.added, &mut self.removed].into_iter().zip(&mark.0) {
            all.retain(|id, values| counts.get(id).map(|count| values.truncate(*count)).is_some());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.added.is_empty()
            && self.entries.is_empty()
            && self.removed.is_empty()
            && self.replaced.is_empty()
    }

    /// Returns the keys of an index that await their check, so that a writer can add some.
    pub fn keys_of(&mut self, index: u32, security: Rc<SecurityContext>) -> &mut BTreeSet<Key> {
        &mut self
            .entries
            .entry(index)
            .or_insert(NewEntries { keys: BTreeSet::new(), security })
            .keys
    }

    /// Records the references of a row that is written.
    pub fn add(&mut self, table: &TableDescriptor, row: &[Datum], origin: RowOrigin<'_>) {
        for key in &table.foreign_keys {
            let values = values_of(table, key, row);
            let is_kept = matches!(origin, RowOrigin::Stored(old) if are_identical(&values_of(table, key, old), &values));
            if !is_kept && !values.iter().all(Datum::is_null) {
                self.added.entry((table.oid, key.oid)).or_default().add(self.order, values);
                self.count += 1;
            } else if matches!(origin, RowOrigin::Inserted) {
                // A check of nulls cannot fail. But it waits for the referenced table, and a deferred one prevents schema changes.
                self.added.entry((table.oid, key.oid)).or_default();
            }
        }
    }

    /// Ends the change of a row. Later events come after all of its own.
    pub fn next_row(&mut self) {
        self.order.row = self.order.row.saturating_add(1);
    }

    /// Returns the new values if there are so many that they should be checked now. Those of keys that refer to a written
    /// table remain, because a later row of the statement may be the referenced one.
    pub fn take_early(
        &mut self,
        table: &TableDescriptor,
        is_written: impl Fn(u32) -> bool,
    ) -> BTreeMap<ForeignKeyId, KeyValues> {
        if self.count < knob::references_checked_early() + self.missing_count {
            return BTreeMap::new();
        }
        (self.count, self.missing_count) = (0, 0);
        let is_own = |id: &ForeignKeyId| {
            let key = table.foreign_keys.iter().find(|key| (table.oid, key.oid) == *id);
            key.is_none_or(|key| is_written(key.table))
        };
        let (postponed, others) =
            std::mem::take(&mut self.added).into_iter().partition(|(id, _)| is_own(id));
        self.added = postponed;
        others
    }
}

/// Returns the values of a foreign key's columns in a row of its table.
pub fn values_of(table: &TableDescriptor, key: &ForeignKeyDescriptor, row: &[Datum]) -> Row {
    let value = |id: &u16| {
        let at = table.columns.iter().position(|column| column.id == *id);
        at.and_then(|at| row.get(at)).cloned().unwrap_or(Datum::Null)
    };
    key.columns.iter().map(value).collect()
}

/// Which foreign keys SET CONSTRAINTS has deferred in a transaction.
#[derive(Clone, Debug, Default)]
pub struct ConstraintModes {
    all: Option<bool>,
    /// By the number of the constraint.
    single: BTreeMap<u32, bool>,
}

impl ConstraintModes {
    /// Whether the check of a foreign key waits for the end of the transaction.
    pub fn is_deferred(&self, key: &ForeignKeyDescriptor) -> bool {
        self.defers(key.oid, key.deferrable.then_some(key.deferred))
    }

    /// Whether a constraint is deferred now. `initially` is `None` if it is not deferrable.
    pub fn defers(&self, oid: u32, initially: Option<bool>) -> bool {
        initially.is_some_and(|initially| {
            self.single.get(&oid).copied().or(self.all).unwrap_or(initially)
        })
    }

    /// Sets the mode of all deferrable constraints.
    pub fn set_all(&mut self, deferred: bool) {
        *self = Self { all: Some(deferred), single: BTreeMap::new() };
    }

    /// Sets the mode of one constraint.
    pub fn set(&mut self, oid: u32, deferred: bool) {
        self.single.insert(oid, deferred);
    }
}
