//! Writes many new rows: as a bulk load into a new table, or as appended batches into an existing one.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::TableWriter;
use crate::bulk::BulkEntry;
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::Key;
use shardforge_kv::knob;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::types::BulkRow;

/// Size of an appended batch, in bytes.
const APPEND_BYTES: usize = 1 << 20;
/// Refusals in a row after which the keys of an index count as scattered among existing ones.
const REFUSALS_MAX: u32 = 2;

impl TableWriter<'_> {
    /// Declares that the writer only inserts, possibly many rows.
    pub fn for_many_rows(mut self) -> Self {
        let table = &self.access.descriptor;
        let is_plain = !self.goes_row_by_row()
            && !table.indexes.iter().any(|index| index.options.is_checked_later());
        self.refusals = (is_plain && !self.is_bulk).then(BTreeMap::new);
        self
    }

    pub(super) fn is_batch_full(&self) -> bool {
        APPEND_BYTES.min(self.context.services.source.spill_bytes()) <= self.bytes
    }

    pub(super) async fn append(&mut self) -> Result<(), SqlError> {
        let context = self.context;
        let capacity = self.unsent;
        let mut others = context.open.unsent.writes.replace(Vec::with_capacity(capacity));
        // A routine may have failed to send an earlier part of the writes.
        self.flush_writes().await?;
        while let Some(index) = others.first().map(|write| write.index_ref) {
            let mut index_writes = others;
            others = index_writes.extract_if(.., |write| write.index_ref != index).collect();
            let refusals = self
                .refusals
                .get_or_insert_default()
                .entry((index.table, index.index))
                .or_default();
            // Each appended batch waits for the disk, and a partition may get only a few of the rows.
            if *refusals < REFUSALS_MAX
                && (self.routing.is_none() || knob::statement_flush_writes() <= index_writes.len())
            {
                index_writes = self
                    .context
                    .open
                    .txn
                    .append(index_writes)
                    .await
                    .map_err(|error| context.write_error(error))?;
                *refusals = if index_writes.is_empty() { 0 } else { *refusals + 1 };
            }
            let mut remaining_writes = index_writes.into_iter();
            while 0 < remaining_writes.len() {
                let writes =
                    remaining_writes.by_ref().take(knob::statement_flush_writes()).collect();
                context.open.txn.write(writes).await.map_err(|error| context.write_error(error))?;
                self.context.tick(knob::statement_flush_writes()).await;
            }
        }
        Ok(())
    }

    pub(super) fn bulk_put(
        &mut self,
        at: usize,
        index: IndexId,
        key: Key,
        hash: u16,
        row: Bytes,
    ) -> Result<(), SqlError> {
        self.bytes += key.0.len() + row.len() + 64;
        let batch = self.bulk.entry(index).or_default();
        if !self.access.is_unique(index) {
            batch.push((key, hash, row));
            return Ok(());
        }
        let put = batch.put(key, hash, row);
        put.map_err(|key| self.duplicate(at, &key))
    }

    pub(super) async fn flush_bulk(&mut self) -> Result<(), SqlError> {
        if self.bulk.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        let bulk = std::mem::take(&mut self.bulk);
        let mut batches = Vec::with_capacity(bulk.len());
        for (index, batch) in bulk {
            let batch = batch.into_sorted();
            self.context.tick(batch.len()).await;
            batches.push((index, batch));
        }
        self.check_bulk(&batches).await?;
        let mut rows = Vec::with_capacity(batches.iter().map(|(_, batch)| batch.len()).sum());
        for (index, batch) in batches {
            let index_ref = self.access.index_ref(index);
            rows.extend(batch.into_iter().map(|(key, hash, row)| BulkRow {
                index_ref,
                hash,
                key,
                row,
            }));
        }
        // Rows of a table without an index are never looked up one by one.
        let add_to_cache = !self.access.descriptor.indexes.is_empty() && !self.tags.is_empty(); // a new index has no tags
        Ok(self.context.open.txn.ingest(rows.into_iter(), add_to_cache).await?)
    }

    /// Checks for duplicates among the stored rows. Keys above all earlier ones need no check.
    async fn check_bulk(&self, batches: &[(IndexId, Vec<BulkEntry>)]) -> Result<(), SqlError> {
        let table = self.access.descriptor.id;

        // Collect the keys of unique indexes that are not above all earlier keys.
        let mut doubtful: BTreeMap<IndexId, Vec<(Key, u16)>> = BTreeMap::new();
        {
            let mut keys = self.context.open.bulk_keys().borrow_mut();
            for (index, batch) in batches.iter().filter(|(index, _)| self.access.is_unique(*index))
            {
                let (Some((first, ..)), Some((last, ..))) = (batch.first(), batch.last()) else {
                    continue;
                };
                if keys.are_larger(table, *index, first, last) {
                    continue;
                }
                for (key, hash, _) in batch {
                    if !keys.is_larger(table, *index, key) {
                        doubtful.entry(*index).or_default().push((key.clone(), *hash));
                    }
                }
            }
        }

        // Read these keys. Any stored row among them is a duplicate.
        for (index, keys) in doubtful {
            let found = self
                .context
                .open
                .txn
                .get_routed(
                    self.access.index_ref(index),
                    &keys,
                    LockMode::None,
                    self.context.facts.wait,
                )
                .await?;
            if let Some(found) = found.into_iter().flatten().next() {
                let indexes = &self.access.descriptor.indexes;
                let at = indexes.iter().position(|candidate| candidate.id == index);
                return Err(self.duplicate(at.unwrap_or(usize::MAX), &found.key));
            }
        }
        Ok(())
    }
}

impl TableWriter<'_> {
    /// Returns the error 23505 for the index at this position.
    fn duplicate(&self, at: usize, key: &Key) -> SqlError {
        let table = &self.access.descriptor;
        let mut keys = self.context.open.bulk_keys().borrow_mut();
        // A new index has no tags. PostgreSQL shows the earlier one of its two rows.
        if self.tags.is_empty() {
            keys.written.prefer_first(key);
        }
        keys.duplicate_key(&self.access, at, key, |index| self.context.may_show_key(table, index))
    }
}
