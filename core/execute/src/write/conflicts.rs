//! Checks the new entries of exclusion constraints and deferrable keys.
//!
//! Each kind of constraint is checked for a whole batch of rows. PostgreSQL checks all constraints of one row before the next row.
//! So a violation is reported only after the other constraints are checked for the writes before it.

use super::TableWriter;
use super::entries::entry_bytes;
use crate::exclusion::{claim_deferred, first_violation, note_entry};
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::WriteKind;
use std::collections::{BTreeMap, BTreeSet};

impl TableWriter<'_> {
    /// Checks the new entries in the order of their rows. Those of deferrable constraints are left to the statement's end.
    pub(super) async fn check_entries(&mut self) -> Result<(), SqlError> {
        let context = self.context;
        let entries = std::mem::take(&mut self.new_entries);
        let mut by_index = BTreeMap::new();
        for (position, (access, at, _)) in entries.iter().enumerate() {
            let of_index = by_index.entry((access.descriptor.id, *at));
            of_index.or_insert((access, Vec::new())).1.push(position);
        }
        let mut first_error = None;
        // The entries before the first violation so far.
        let mut earlier_count = entries.len();
        for ((_, at), (access, positions)) in by_index {
            let index = &access.descriptor.indexes[at];
            let keys = Vec::from_iter(positions.iter().map(|position| &entries[*position].2));
            if index.options.deferred.is_none() {
                let bytes = keys.iter().map(|key| entry_bytes(key)).sum();
                let count = positions.partition_point(|position| *position < earlier_count);
                let violation = first_violation(access, index, keys, count, context).await?;
                if let Some((key, error)) = violation {
                    earlier_count = entries.iter().take_while(|entry| entry.2 != *key).count();
                    first_error = Some(error);
                }
                context.release(bytes);
            } else if first_error.is_none() {
                keys.iter().for_each(|key| note_entry(context, index, Key::clone(key)));
                let deferred = index.options.deferred;
                if context.open.constraint_modes().borrow().defers(index.oid, deferred) {
                    claim_deferred(access, index, keys, context).await?;
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Sends the collected writes if a unique key follows an entry that awaits its check. A conflict of that entry comes before a duplicate.
    pub(super) async fn send_keys_after_entries(&mut self) -> Result<(), SqlError> {
        let context = self.context;
        let txn = &context.open.txn;
        if !self.has_key_after_entry() {
            return Ok(());
        }
        txn.check_buffered_inserts().await.map_err(|error| context.write_error(error))?;
        txn.check_inserts_at_once();
        let writes = context.open.unsent.writes.take();
        let Err(mut error) = txn.write(writes.clone()).await else { return Ok(()) };
        let mut entries = std::mem::take(&mut self.new_entries);
        let TxnError::Duplicate { key, .. } = error.clone() else { return Err(error.into()) };

        // The buffer has the writes before a duplicate among them, and none after a duplicate of a stored key.
        let keys = writes.iter().map(|write| &write.key);
        let (buffered_keys, mut missing_keys): (BTreeSet<_>, BTreeSet<_>) =
            keys.partition(|key| txn.has_buffered(key));
        if !entries.iter().any(|(_, _, key)| buffered_keys.contains(key)) {
            let earlier = writes.iter().take_while(|write| write.key != key);
            match txn.write(earlier.clone().cloned().collect()).await {
                // These writes may have left the buffer by a spill.
                Ok(()) => earlier.for_each(|write| _ = missing_keys.remove(&write.key)),
                Err(earlier_error) => {
                    missing_keys.retain(|key| !txn.has_buffered(key));
                    error = earlier_error;
                }
            }
        }
        // A repeated row has the entry of its first copy.
        let mut kept_keys = BTreeSet::new();
        entries.retain(|(access, at, key)| {
            let is_immediate = access.descriptor.indexes[*at].options.deferred.is_none();
            is_immediate && !missing_keys.contains(key) && kept_keys.insert(key.clone())
        });
        self.new_entries = entries;
        self.check_entries().await?;
        Err(context.write_error(error))
    }

    fn has_key_after_entry(&self) -> bool {
        let mut entries = self.new_entries.iter();
        let first = entries
            .find(|(access, at, _)| access.descriptor.indexes[*at].options.deferred.is_none());
        let Some((_, _, first_key)) = first else { return false };
        let writes = self.context.open.unsent.writes.borrow();
        // An entry of an earlier batch comes before all.
        let start = writes.iter().position(|write| write.key == *first_key).unwrap_or(0);
        writes[start..].iter().any(|write| matches!(write.kind, WriteKind::Insert(_)))
    }
}
