//! Unique constraints of a transaction's writes, and the largest keys of its bulk loads.
//!
//! The shard does not check the keys of a bulk load. A key above all earlier keys of its index is new. Any other key
//! must be looked up.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::detail::ErrorReaders;
use super::wire::text_of;
use super::written_keys::KeyValueLog;
use crate::store::table_access::TableAccess;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::identifier::quote_ident;
use shardforge_base::key::Key;
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::datum::Datum;

/// Maximum number of constraints in one transaction.
const CONSTRAINTS_MAX: usize = 100_000;

/// The constraint for each tag, and the largest bulk key of each index.
#[derive(Debug, Default)]
pub struct BulkKeys {
    constraints: Vec<(Rc<TableAccess>, usize, ErrorReaders)>,
    largest: BTreeMap<(TableId, IndexId), Key>,
    pub written: KeyValueLog,
}

impl BulkKeys {
    /// Returns the tag for an index, which is given by its position in `indexes`.
    pub fn tag(&mut self, access: &Rc<TableAccess>, index: usize, readers: ErrorReaders) -> u32 {
        // The transaction may have dropped, added or renamed an index meanwhile.
        let name = |access: &TableAccess| {
            access.descriptor.indexes.get(index).map(|index| index.name.clone())
        };
        let same = |(held, at, held_readers): &(Rc<TableAccess>, usize, ErrorReaders)| {
            *at == index
                && held.descriptor.id == access.descriptor.id
                && *held_readers == readers
                && (held.descriptor.version == access.descriptor.version
                    || name(held) == name(access))
        };
        let known = self.constraints.iter().rposition(same);
        let at = known.unwrap_or_else(|| {
            let next = self.constraints.len();
            if next < CONSTRAINTS_MAX {
                self.constraints.push((Rc::clone(access), index, readers));
            }
            next
        });
        u32::try_from(at).unwrap_or(u32::MAX)
    }

    /// Whether all these keys are above all earlier keys of the index, so that they need no check. The keys are an
    /// ascending batch from `first` to `last`. If so, records the last one.
    pub fn are_larger(&mut self, table: TableId, index: IndexId, first: &Key, last: &Key) -> bool {
        let larger = self.largest.get(&(table, index)).is_none_or(|largest| largest < first);
        if larger {
            self.largest.insert((table, index), last.clone());
        }
        larger
    }

    /// Whether a key is above all earlier keys of the index. If so, records it.
    pub fn is_larger(&mut self, table: TableId, index: IndexId, key: &Key) -> bool {
        match self.largest.get_mut(&(table, index)) {
            Some(largest) if *key <= *largest => false,
            Some(largest) => {
                *largest = key.clone();
                true
            }
            None => {
                self.largest.insert((table, index), key.clone());
                true
            }
        }
    }

    /// Returns the error for a duplicate key that a shard has reported.
    pub fn duplicate(&self, tag: u32, key: &Key, catalog: &Catalog) -> SqlError {
        let constraint = usize::try_from(tag).ok().and_then(|tag| self.constraints.get(tag));
        match constraint {
            Some((access, at, readers)) => self.duplicate_key(access, *at, key, |index| {
                readers.may_read_key(catalog, &access.descriptor, index)
            }),
            None => SqlError::new(
                sqlstate::UNIQUE_VIOLATION,
                "duplicate key value violates unique constraint",
            ),
        }
    }

    /// Returns the error 23505 with PostgreSQL's message. It contains the key only if `may_show` returns true.
    pub fn duplicate_key(
        &self,
        access: &TableAccess,
        index: usize,
        key: &Key,
        may_show: impl FnOnce(&IndexDescriptor) -> bool,
    ) -> SqlError {
        let table = &access.descriptor;
        let Some(index) = table.indexes.get(index) else {
            let message = format!("duplicate row key in table \"{}\"", table.name);
            return table.violation(sqlstate::UNIQUE_VIOLATION, message);
        };
        let message = format!("duplicate key value violates unique constraint \"{}\"", index.name);
        let error = table
            .violation(sqlstate::UNIQUE_VIOLATION, message)
            .constraint(&table.name, &index.name);
        match self.key_detail(access, index, key).filter(|_| may_show(index)) {
            Some(pair) => error.detail(format!("Key {pair} already exists.")),
            None => error,
        }
    }

    fn key_detail(
        &self,
        access: &TableAccess,
        index: &IndexDescriptor,
        key: &Key,
    ) -> Option<String> {
        if let Some(values) = self.written.get(key) {
            return Some(shown_key(&access.descriptor, index, values));
        }
        // A sort key does not contain its string.
        let mut values = access.key_values(index, key).ok()?;
        index.options.collation.rules.keys().for_each(|at| values[*at] = Datum::text("..."));
        Some(shown_key(&access.descriptor, index, &values))
    }
}

/// Returns the columns and values of a key in the form `(a, b)=(1, 2)`.
pub fn shown_key(table: &TableDescriptor, index: &IndexDescriptor, values: &[Datum]) -> String {
    let keys = index.columns.iter().map(|key| key.column);
    let name = |key: u16| match table.columns.get(usize::from(key)) {
        Some(column) => quote_ident(&column.name),
        None => index.key_name(table, key),
    };
    let names = Vec::from_iter(index.declared_keys(table).map(name));
    let texts = keys.zip(values).map(|(key, value)| text_of(value, index.key_type(table, key)));
    format!("({})=({})", names.join(", "), Vec::from_iter(texts).join(", "))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn key(number: u8) -> Key {
        Key(Bytes::copy_from_slice(&[number]))
    }

    #[test]
    fn only_keys_above_all_earlier_ones_need_no_check() {
        let mut keys = BulkKeys::default();
        let table = TableId(1);
        let index = IndexId(0);
        assert!(keys.are_larger(table, index, &key(3), &key(5)));
        assert!(!keys.are_larger(table, index, &key(5), &key(7)), "key 5 exists");
        assert!(!keys.is_larger(table, index, &key(4)));
        assert!(keys.are_larger(table, index, &key(6), &key(7)));
        assert!(keys.are_larger(table, IndexId(1), &key(1), &key(1)), "another index");
    }
}
