//! Unique constraints of a transaction's writes, and the largest keys of its bulk loads.
//!
//! The shard does not check the keys of a bulk load. A key above all earlier keys of its index is new. Any other key
//! must be looked up.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::detail::ErrorReaders;
use super::wire::text_of;
use crate::store::table_access::TableAccess;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::key::Key;
use shardforge_planner::catalog::descriptor::IndexDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;

/// Maximum number of constraints in one transaction.
const CONSTRAINTS_MAX: usize = 100_000;

/// The constraint for each tag, and the largest bulk key of each index.
#[derive(Debug, Default)]
pub(crate) struct BulkKeys {
    constraints: Vec<(Rc<TableAccess>, usize, ErrorReaders)>,
    largest: BTreeMap<(TableId, IndexId), Key>,
}

impl BulkKeys {
    /// Returns the tag for an index, which is given by its position in `indexes`.
    pub(crate) fn tag(
        &mut self,
        access: &Rc<TableAccess>,
        index: usize,
        readers: ErrorReaders,
    ) -> u32 {
        // The transaction may have dropped, added or renamed an index meanwhile.
        let name = |access: &TableAccess| {
            access.descriptor.indexes.get(index).map(|index| index.name.clone())
        };
        let same = |(held, at, own): &(Rc<TableAccess>, usize, ErrorReaders)| {
            *at == index
                && held.descriptor.id == access.descriptor.id
                && *own == readers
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

    /// Whether all these keys are above all earlier keys of the index, so that they need no check. `keys` are the
    /// first and the last key of an ascending batch. If so, records the last one.
    pub(crate) fn are_larger(
        &mut self,
        table: TableId,
        index: IndexId,
        keys: (&Key, &Key),
    ) -> bool {
        let (first, last) = keys;
        let larger = self.largest.get(&(table, index)).is_none_or(|largest| largest < first);
        if larger {
            self.largest.insert((table, index), last.clone());
        }
        larger
    }

    /// Whether a key is above all earlier keys of the index. If so, records it.
    pub(crate) fn is_larger(&mut self, table: TableId, index: IndexId, key: &Key) -> bool {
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
    pub(crate) fn duplicate(&self, tag: u32, key: &Key, catalog: &Catalog) -> SqlError {
        let constraint = usize::try_from(tag).ok().and_then(|tag| self.constraints.get(tag));
        match constraint {
            Some((access, at, readers)) => duplicate_key(access, *at, key, |index| {
                readers.may_read_key(catalog, &access.descriptor, index)
            }),
            None => SqlError::new(
                sqlstate::UNIQUE_VIOLATION,
                "duplicate key value violates unique constraint",
            ),
        }
    }
}

/// Returns the error 23505 with PostgreSQL's message. It contains the key only if `may_show` returns true.
pub(crate) fn duplicate_key(
    access: &TableAccess,
    index: usize,
    key: &Key,
    may_show: impl FnOnce(&IndexDescriptor) -> bool,
) -> SqlError {
    let table = &access.descriptor;
    let Some(index) = table.indexes.get(index) else {
        let message = format!("duplicate row key in table \"{}\"", table.name);
        return SqlError::new(sqlstate::UNIQUE_VIOLATION, message);
    };
    let message = format!("duplicate key value violates unique constraint \"{}\"", index.name);
    let error =
        SqlError::new(sqlstate::UNIQUE_VIOLATION, message).constraint(&table.name, &index.name);
    match key_detail(access, index, key).filter(|_| may_show(index)) {
        Some(pair) => error.detail(format!("Key {pair} already exists.")),
        None => error,
    }
}

/// Returns the columns and values of a key in the form `(a, b)=(1, 2)`.
fn key_detail(access: &TableAccess, index: &IndexDescriptor, key: &Key) -> Option<String> {
    let values = access.key_values(index, key).ok()?;
    let (table, keys) = (&access.descriptor, index.columns.iter().take(values.len()));
    let names: Vec<_> = keys.clone().map(|key| index.key_name(table, key.column)).collect();
    let types = keys.map(|key| index.key_type(table, key.column));
    let mut texts: Vec<_> =
        values.iter().zip(types).map(|(value, ty)| text_of(value, ty)).collect();
    // A sort key does not contain its string.
    index.options.collation.rules.keys().for_each(|at| texts[*at] = "...".to_owned());
    Some(format!("({})=({})", names.join(", "), texts.join(", ")))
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
        let (table, index) = (TableId(1), IndexId(0));
        assert!(keys.are_larger(table, index, (&key(3), &key(5))));
        assert!(!keys.are_larger(table, index, (&key(5), &key(7))), "key 5 exists");
        assert!(!keys.is_larger(table, index, &key(4)));
        assert!(keys.are_larger(table, index, (&key(6), &key(7))));
        assert!(keys.are_larger(table, IndexId(1), (&key(1), &key(1))), "another index");
    }
}
