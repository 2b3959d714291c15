//! Removes the entries of indexes whose routines may be wrongly declared IMMUTABLE.
//!
//! A writer computes the old entry of a row again to delete it. Such a routine can give another key than the stored one, for
//! example in another time zone. So the writer reads the computed entry. If that is missing, it searches the index for the
//! stored one. No entry outlives its row then, and scans need no check.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::TableWriter;
use crate::constraints::plain_keys;
use crate::row_id::OldRow;
use shardforge_base::error::SqlError;
use shardforge_base::key::Span;
use shardforge_base::limit;
use shardforge_base::routing::Route;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::types::{ScanRequest, WriteKind};
use shardforge_planner::catalog::index::FIRST_EXPRESSION;
use shardforge_sql::store::table_access::{IndexEntry, TableAccess, corrupted};

/// The computed entry of a row that was deleted or updated.
pub(super) struct RemovedEntry {
    access: Rc<TableAccess>,
    /// The position of the index.
    at: usize,
    entry: IndexEntry,
    /// The bytes with which the stored key begins in any case.
    prefix: Vec<u8>,
    /// The number of writes that the transaction had when the entry was computed.
    write_count: u64,
}

impl TableWriter<'_> {
    /// Deletes the stored entry of a row in the index at a position. `computed` is the one that the row would get now.
    pub(super) async fn remove_computed(
        &mut self,
        at: usize,
        old: &OldRow,
        computed: Option<IndexEntry>,
    ) -> Result<(), SqlError> {
        let access = Rc::clone(&self.access);
        let index = &access.descriptor.indexes[at];
        // While an index is built, a row may have no entry.
        if index.options.build.is_some() || !index.options.has_entries() {
            computed.into_iter().for_each(|entry| self.remove_entry(at, entry.key, entry.hash));
            return Ok(());
        }

        // A predicate that is false now may have been true. An expression may fail for such a row, so only columns are used.
        let is_expected = computed.is_some();
        let entry = match computed {
            Some(entry) => entry,
            None if index.options.expressions.is_empty() => {
                let mut values = plain_keys(index, &old.values);
                index.collate(&mut values)?;
                // A key that is too long has no entry.
                let Ok(entry) = access.entry_of(index, values.iter(), &old.values, &old.key) else {
                    return Ok(());
                };
                entry
            }
            None => return Ok(()),
        };
        let is_plain = index.options.collation.rules.is_empty();
        let columns =
            index.columns.iter().take_while(|key| is_plain && key.column < FIRST_EXPRESSION);
        let values = Vec::from_iter(columns.map(|key| old.values[usize::from(key.column)].clone()));
        let removed = RemovedEntry {
            prefix: access.index_prefix(index, &values),
            access: Rc::clone(&access),
            at,
            entry,
            write_count: self.context.open.txn.write_count(),
        };

        // The key of a unique index can belong to another row, so it is read first. Other entries are read together.
        let is_confirmed = index.unique && self.missing(&[&removed]).await?.is_empty();
        if is_confirmed || !index.unique {
            self.remove_entry(at, removed.entry.key.clone(), removed.entry.hash);
        }
        if is_expected && !is_confirmed {
            self.unconfirmed.push(removed);
            if index.unique || self.goes_row_by_row() || self.context.nesting.has_parts() {
                self.confirm_removals().await?;
            }
        }
        Ok(())
    }

    /// Deletes the stored entries of the rows whose computed ones do not exist. Call this before the writes are sent.
    pub(super) async fn confirm_removals(&mut self) -> Result<(), SqlError> {
        let txn = &self.context.open.txn;
        let mut all = std::mem::take(&mut self.unconfirmed);
        // A search after a routine has sent the writes would take the new entries for old ones.
        all.retain(|removed| removed.write_count == txn.write_count());
        let index_of = |removed: &RemovedEntry| (removed.access.descriptor.id, removed.at);
        all.sort_by_key(index_of);
        for group in all.chunk_by(|first, second| index_of(first) == index_of(second)) {
            let missing = self.missing(&Vec::from_iter(group)).await?;
            if !missing.is_empty() {
                // At READ COMMITTED a locked row and its entries can be newer than the snapshot.
                let _view = txn.view_newest().await?;
                let missing = self.missing(&missing).await?;
                self.remove_stored(&missing).await?;
            }
        }
        Ok(())
    }

    /// Returns the entries that are not stored for their rows. All belong to one index, and there is at least one.
    async fn missing<'e>(
        &self,
        all: &[&'e RemovedEntry],
    ) -> Result<Vec<&'e RemovedEntry>, SqlError> {
        let access = &all[0].access;
        let index_ref = access.index_ref(access.descriptor.indexes[all[0].at].id);
        let keys = Vec::from_iter(
            all.iter().map(|removed| (removed.entry.key.clone(), removed.entry.hash)),
        );
        let wait = self.context.facts.wait;
        let found =
            self.context.open.txn.get_routed(index_ref, &keys, LockMode::None, wait).await?;
        let pairs = all.iter().copied().zip(found);
        let missing = pairs.filter(|(removed, found)| {
            found.as_ref().is_none_or(|found| found.row != removed.entry.row)
        });
        Ok(missing.map(|(removed, _)| removed).collect())
    }

    /// Searches one index for the stored entries of some rows, and deletes them before all unsent writes.
    async fn remove_stored(&mut self, all: &[&RemovedEntry]) -> Result<(), SqlError> {
        let Some(RemovedEntry { access, at, prefix, .. }) = all.first() else { return Ok(()) };
        let context = self.context;
        let index = &access.descriptor.indexes[*at];
        let shared = |other: &&RemovedEntry| {
            prefix.iter().zip(&other.prefix).take_while(|(a, b)| a == b).count()
        };
        let length = all.iter().map(shared).min().unwrap_or(0);
        let rows = BTreeSet::from_iter(all.iter().map(|removed| &removed.entry.row));
        let mut rest = Some(Span::prefix(prefix[..length].to_vec().into()));
        while let Some(span) = rest {
            let index_ref = access.index_ref(index.id);
            let request = ScanRequest {
                index_ref,
                route: Route::All,
                span,
                reverse: false,
                rows_max: limit::SCAN_ROWS_MAX,
            };
            let batch = context.open.txn.scan(request).await?;
            context.tick(batch.rows.len() + 1).await;
            for found in batch.rows.into_iter().filter(|found| rows.contains(&found.row)) {
                let hash = access.hash_of_entry(index, &found.key).map_err(corrupted)?;
                let kind = if index.unique { WriteKind::Free } else { WriteKind::Delete };
                self.push(index_ref, hash, found.key, kind, None, 0);
                context.open.unsent.writes.borrow_mut().rotate_right(1);
            }
            rest = batch.resume;
        }
        Ok(())
    }
}
