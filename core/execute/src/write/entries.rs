//! Writes the index entries of new, changed and deleted rows.

use super::TableWriter;
use crate::constraints;
use crate::exclusion::note_entry;
use crate::row_id::OldRow;
use bytes::Bytes;
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_kv::txn::types::WriteKind;
use shardforge_kv::txn::types::{Found, LockWait};
use shardforge_planner::catalog::descriptor::IndexDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::{IndexEntry, TableAccess};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::is_identical;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Returns the estimated memory of an entry that awaits its check, in bytes.
pub(super) fn entry_bytes(key: &Key) -> usize {
    key.0.len() + 2 * size_of::<Key>()
}

/// Decodes the columns of a row that have the ordinals `wanted`, with their large values. The other columns are NULL.
async fn key_values(
    access: &TableAccess,
    wanted: &[usize],
    found: &mut Found,
    context: &ExecContext,
) -> Result<Row, SqlError> {
    let needed = Vec::from_iter((0..access.decoder.width()).map(|at| wanted.contains(&at)));
    crate::large::restore_one(access, found, (&needed, CommandNumber::NEWEST), context).await?;
    access.decode_some(&found.row, wanted)
}

impl TableWriter<'_> {
    /// Writes the entry of an existing row for a new index. `at` is the position of the index in `indexes`.
    pub async fn fill_entry(
        &mut self,
        at: usize,
        row: &[Datum],
        key: &Key,
    ) -> Result<(), SqlError> {
        let access = Rc::clone(&self.access);
        let index = &access.descriptor.indexes[at];
        if index.options.is_inverted {
            Box::pin(self.change_terms(at, None, Some((row, key)))).await?;
        }
        let Some(entry) = constraints::new_entry(&access, self.context, index, row, key).await?
        else {
            return Ok(());
        };
        self.bulk_put(at, index.id, entry.key, entry.hash, entry.row)?;
        self.flush_if_full().await
    }

    /// Writes the entries of locked rows for the index at a position, which other transactions maintain, too.
    ///
    /// # Errors
    ///
    /// 23505 for a duplicate. 55P03 if another transaction has locked a unique key; nothing is written then.
    pub async fn backfill(&mut self, at: usize, rows: Vec<Found>) -> Result<(), SqlError> {
        let access = Rc::clone(&self.access);
        let context = self.context;
        let index = &access.descriptor.indexes[at];
        let mut entries = Vec::new();
        let wanted = access.key_columns();

        // Compute the entries of the rows. The terms of an inverted index are written separately.
        for mut found in rows {
            let row = &key_values(&access, &wanted, &mut found, context).await?[..];
            if index.options.is_inverted {
                Box::pin(self.change_terms(at, None, Some((row, &found.key)))).await?;
            }
            entries.extend(constraints::new_entry(&access, context, index, row, &found.key).await?);
            context.tick(2).await;
        }

        // For a unique index, lock the keys without waiting, and read the entries that exist.
        let index_ref = access.index_ref(index.id);
        let keys: Vec<_> = entries
            .iter()
            .filter(|_| index.unique)
            .map(|entry| (entry.key.clone(), entry.hash))
            .collect();
        let mut stored = context
            .open
            .txn
            .get_routed(index_ref, &keys, LockMode::Exclusive, LockWait::No)
            .await?
            .into_iter();

        // Skip an entry that is already stored. An insert over a different entry fails as a duplicate.
        for entry in entries {
            let kind = match stored.next() {
                None => WriteKind::Put(entry.row),
                Some(None) => WriteKind::InsertLocked(entry.row),
                Some(Some(found)) if found.row == entry.row => continue,
                Some(Some(_)) => WriteKind::Insert(entry.row),
            };
            self.push(index_ref, entry.hash, entry.key, kind, None, self.tags[at]);
        }
        self.finish().await
    }

    /// Deletes the entries that a load has written for the rows with some keys. `loaded` finds the rows as the load did.
    ///
    /// # Errors
    ///
    /// 55P03 if another transaction has locked a unique key; nothing is written then.
    pub async fn remove_loaded(
        &mut self,
        at: usize,
        keys: Vec<Key>,
        loaded: &ExecContext,
    ) -> Result<(), SqlError> {
        let access = Rc::clone(&self.access);
        let context = self.context;
        let index = &access.descriptor.indexes[at];
        let wanted = access.key_columns();
        let keys = access.routed(keys)?;
        let rows =
            loaded.open.txn.get_routed(access.rows(), &keys, LockMode::None, LockWait::No).await?;
        let mut entries = Vec::new();
        for mut found in rows.into_iter().flatten() {
            let row = &key_values(&access, &wanted, &mut found, loaded).await?[..];
            if index.options.is_inverted {
                Box::pin(self.change_terms(at, Some((row, &found.key)), None)).await?;
            }
            let entry = constraints::entry(&access, context, index, row, &found.key).await?;
            entries.extend(entry.map(|entry| (entry.key, entry.hash)));
            context.tick(2).await;
        }
        if index.unique {
            let index_ref = access.index_ref(index.id);
            let txn = &context.open.txn;
            txn.get_routed(index_ref, &entries, LockMode::Exclusive, LockWait::No).await?;
        }
        entries.into_iter().for_each(|(key, hash)| self.remove_entry(at, key, hash));
        self.finish().await
    }

    pub(super) async fn add_entries(&mut self, row: &[Datum], key: &Key) -> Result<(), SqlError> {
        let access = Rc::clone(&self.access);
        for (at, index) in access.descriptor.indexes.iter().enumerate() {
            if index.primary || !index.options.takes_entries() {
                continue;
            } else if index.options.is_inverted {
                Box::pin(self.change_terms(at, None, Some((row, key)))).await?;
            }
            let Some(entry) =
                constraints::new_entry(&access, self.context, index, row, key).await?
            else {
                continue;
            };
            if index.options.is_checked_later() {
                self.note_inserted(at, &entry.key)?;
            }
            if self.is_bulk {
                self.bulk_put(at, index.id, entry.key, entry.hash, entry.row)?;
            } else {
                let index_ref = access.index_ref(index.id);
                let tag = self.tags[at];
                let insert = self.new_entry(at, entry.row);
                self.push(index_ref, entry.hash, entry.key, insert, None, tag);
            }
        }
        if !self.new_entries.is_empty() && self.goes_row_by_row() {
            Box::pin(self.finish_row()).await?;
        }
        Ok(())
    }

    /// Schedules the check of a new row's entry in the index at a position, unless ON CONFLICT has made it.
    fn note_inserted(&mut self, at: usize, key: &Key) -> Result<(), SqlError> {
        let context = self.context;
        if self.locked.contains(&at) && !context.nesting.has_nested_writes.get() {
            return Ok(());
        }
        // A rewrite of the table checks all entries itself.
        if context.open.is_new(self.access.descriptor.id) {
            note_entry(context, &self.access.descriptor.indexes[at], key.clone());
            return context.charge(entry_bytes(key));
        }
        self.note_unchecked(at, key)
    }

    fn note_unchecked(&mut self, at: usize, key: &Key) -> Result<(), SqlError> {
        self.new_entries.push((Rc::clone(&self.access), at, key.clone()));
        self.context.charge(entry_bytes(key))
    }

    /// Checks the rows so far, if the last one has a new entry of a constraint that is not deferrable. Call it before a row
    /// loses its entries, because an earlier row of the statement may conflict with them.
    pub(super) async fn finish_row(&mut self) -> Result<(), SqlError> {
        let mut last = self.new_entries.iter().rev().take(self.access.descriptor.indexes.len());
        let is_due =
            last.any(|(access, at, _)| access.descriptor.indexes[*at].options.deferred.is_none());
        if is_due { self.finish().await } else { Ok(()) }
    }

    /// Records the values of a new primary key that the error for a duplicate shows.
    #[inline]
    pub(super) fn note_primary(&self, row: &[Datum], key: &Key) {
        let table = &self.access.descriptor;
        if let Some(index) = table.primary().filter(|primary| !primary.has_exact_keys(table)) {
            let values = constraints::plain_keys(index, row);
            self.context.open.bulk_keys().borrow_mut().written.add(key, values);
        }
    }

    /// Returns the write for a new key of the index at this position.
    pub(super) fn new_entry(&self, at: usize, row: Bytes) -> WriteKind {
        let nesting = &self.context.nesting;
        let is_locked = self.locked.contains(&at) && self.access.descriptor.indexes[at].unique;
        match is_locked && !nesting.has_parts() && !nesting.has_nested_writes.get() {
            true => WriteKind::InsertLocked(row),
            false
                if self.access.descriptor.indexes[at].unique
                    || self.access.descriptor.indexes[at].primary =>
            {
                WriteKind::Insert(row)
            }
            // The entry contains the key of its row, which is checked.
            false => WriteKind::Put(row),
        }
    }

    pub(super) async fn move_entries(
        &mut self,
        old: &OldRow,
        new: &[Datum],
        key: &Key,
    ) -> Result<(), SqlError> {
        let access = Rc::clone(&self.access);
        for (at, index) in access.descriptor.indexes.iter().enumerate() {
            if index.primary {
                continue;
            } else if index.options.is_inverted {
                Box::pin(self.change_terms(at, Some((&old.values, &old.key)), Some((new, key))))
                    .await?;
            }
            let gone = self.old_entry(index, old).await?;
            let come = match index.options.takes_entries() {
                true => constraints::new_entry(&access, self.context, index, new, key).await?,
                false => None,
            };
            if gone
                .as_ref()
                .zip(come.as_ref())
                .is_some_and(|(gone, come)| gone.key == come.key && gone.row == come.row)
            {
                continue;
            }
            if index.options.calls_routines() {
                Box::pin(self.remove_computed(at, old, gone)).await?;
            } else if let Some(gone) = gone {
                self.remove_entry(at, gone.key, gone.hash);
            }
            let Some(come) = come else { continue };
            if index.options.is_checked_later() {
                self.note_unchecked(at, &come.key)?;
            }
            let index_ref = access.index_ref(index.id);
            let tag = self.tags[at];
            let kind =
                if index.unique { WriteKind::Insert(come.row) } else { WriteKind::Put(come.row) };
            self.push(index_ref, come.hash, come.key, kind, None, tag);
        }
        // A later row of the statement must not remove a conflict.
        if !self.new_entries.is_empty() {
            Box::pin(self.finish_row()).await?;
        }
        Ok(())
    }

    async fn old_entry(
        &self,
        index: &IndexDescriptor,
        old: &OldRow,
    ) -> Result<Option<IndexEntry>, SqlError> {
        constraints::entry(&self.access, self.context, index, &old.values, &old.key)
            .await
            .or_else(|error| none_if_invalid(index, error))
    }

    /// Deletes an index entry. It needs no check, because only a change of its row can change it.
    pub(super) fn remove_entry(&mut self, at: usize, key: Key, hash: u16) {
        let index = &self.access.descriptor.indexes[at];
        let kind = if index.unique { WriteKind::Free } else { WriteKind::Delete };
        self.push(self.access.index_ref(index.id), hash, key, kind, None, self.tags[at]);
    }

    pub(super) async fn remove_entries(&mut self, old: &OldRow) -> Result<(), SqlError> {
        let access = Rc::clone(&self.access);
        let row = (&old.values[..], &old.key);
        for (at, index) in
            access.descriptor.indexes.iter().enumerate().filter(|(_, index)| !index.primary)
        {
            if index.options.is_inverted {
                Box::pin(self.change_terms(at, Some(row), None)).await?;
            }
            let entry = self.old_entry(index, old).await?;
            if index.options.calls_routines() {
                Box::pin(self.remove_computed(at, old, entry)).await?;
            } else if let Some(entry) = entry {
                self.remove_entry(at, entry.key, entry.hash);
            }
        }
        Ok(())
    }

    /// Writes the difference between the entries of two rows in an inverted index.
    async fn change_terms(
        &mut self,
        at: usize,
        old: Option<(&[Datum], &Key)>,
        new: Option<(&[Datum], &Key)>,
    ) -> Result<(), SqlError> {
        let access = Rc::clone(&self.access);
        let context = self.context;
        let index = &access.descriptor.indexes[at];
        let same = old.zip(new).filter(|(old, new)| old.1 == new.1);
        if same.is_some_and(|(old, new)| {
            index.ordinals(&access.descriptor).all(|at| is_identical(&old.0[at], &new.0[at]))
        }) {
            return Ok(());
        }
        let mut terms = [BTreeSet::new(), BTreeSet::new()];
        if let Some((row, _)) = old {
            terms[0] = constraints::terms(&access, context, index, row)
                .await
                .or_else(|error| none_if_invalid(index, error))?;
        }
        if let Some((row, _)) = new.filter(|_| index.options.takes_entries()) {
            terms[1] = constraints::terms(&access, context, index, row).await?;
        }
        let keeps_common = same.is_some();
        for (side, (_, row_key)) in
            [old, new].into_iter().enumerate().filter_map(|(side, row)| Some((side, row?)))
        {
            for (key, term) in terms[side]
                .iter()
                .filter(|keyed_term| !(keeps_common && terms[1 - side].contains(keyed_term)))
            {
                let id = index.term_id();
                let tag = self.tags.get(at).copied().unwrap_or_default();
                let IndexEntry { key, hash, row } = access.term_entry(id, *key, term, row_key)?;
                match side {
                    0 => self.push(access.index_ref(id), hash, key, WriteKind::Delete, None, tag),
                    _ if self.is_bulk => self.bulk_put(at, id, key, hash, row)?,
                    _ => self.push(access.index_ref(id), hash, key, WriteKind::Put(row), None, tag),
                }
                context.tick(2).await;
                // Other entries of the row may be missing, so no constraint is checked yet.
                self.flush_batch().await?;
            }
        }
        Ok(())
    }
}

/// A row whose keys cannot be computed has no entry in an invalid index. It must be possible to change or delete it.
fn none_if_invalid<T: Default>(index: &IndexDescriptor, error: SqlError) -> Result<T, SqlError> {
    let is_of_value = matches!(&error.state.0, [b'2', b'2', ..] | b"54000" | b"P0001");
    if is_of_value && index.options.build.is_some() { Ok(T::default()) } else { Err(error) }
}
