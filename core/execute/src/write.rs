//! Writes the rows of a table and their index entries.
//!
//! Rows are buffered in the transaction. If this transaction has created or truncated the table, they are written as
//! a bulk load instead. Index entries are derived from rows only in this module.

mod conflicts;
mod convert;
pub mod encode;
mod entries;
mod large;
mod load;
mod publish;
mod routing;
mod stale;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;

use crate::bulk::BulkBatch;
use crate::foreign_key::check_early;
use crate::partition;
use crate::row_id::OldRow;
use crate::run::row_bytes;
use crate::{constraints, trigger};
use routing::Routing;
use shardforge_base::auth::privilege;
use shardforge_base::auth::privilege::Rights;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_base::id::TableId;
use shardforge_base::key::Key;
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;
use shardforge_kv::knob;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{CommandNumber, Locking, RowWrite, WriteKind};
use shardforge_parser::ast::TriggerKind;
use shardforge_planner::catalog::counters::RowEvent;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::context::address;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::references::{ReplacedRow, RowOrigin};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::{RowStamp, has_references};
use shardforge_value::datum::Datum;
use shardforge_value::expr::is_identical;
use stale::RemovedEntry;

/// Writes the rows of one table for one statement.
pub struct TableWriter<'a> {
    context: &'a ExecContext,
    /// The table, or the partition of the current row.
    access: Rc<TableAccess>,
    /// Set if the statement names a partitioned table.
    routing: Option<Box<Routing>>,
    is_bulk: bool,
    /// The stamp of new rows.
    first_stamp: RowStamp,
    /// The stamp of the row that was written last.
    pub(crate) last_stamp: RowStamp,
    /// Whether the table has foreign keys.
    refers: bool,
    /// Positions of the indexes in which the statement has locked or claimed the keys of new rows.
    locked: Vec<usize>,
    /// The new entries of exclusion constraints and deferrable keys, each with its table and the position of its index.
    new_entries: Vec<(Rc<TableAccess>, usize, Key)>,
    tags: Vec<u32>,
    /// The columns that the current UPDATE sets, if the table has triggers.
    assigned: Vec<usize>,
    /// Those that it sets to another expression than the column itself, if the table has domains.
    given: Vec<usize>,
    /// The number of writes that it has added to the unsent ones since it has last sent them.
    unsent: usize,
    bulk: BTreeMap<IndexId, BulkBatch>,
    /// The removed entries that may have had other keys. Their deletions are among the unsent writes.
    unconfirmed: Vec<RemovedEntry>,
    /// The locked rows that a trigger or a condition has skipped.
    unchanged: Vec<Key>,
    bytes: usize,
    /// For a writer of many new rows: how many batches in a row the shards have refused to append, by index.
    refusals: Option<BTreeMap<(TableId, IndexId), u32>>,
}

impl<'a> TableWriter<'a> {
    /// Creates a writer for new rows.
    pub fn new(context: &'a ExecContext, access: Rc<TableAccess>) -> Self {
        if context.nesting.allows_writes.get() {
            context.open.end_bulk_load(access.descriptor.id);
        }
        let routing = access.descriptor.has_parts().then(|| Routing::new(&access, context));
        let is_bulk = routing.is_none() && context.open.is_bulk(access.descriptor.id);
        let tags = tags_of(&access, context);
        let (unsent, bulk) = Default::default();
        let refers = !access.descriptor.foreign_keys.is_empty()
            && !context.is_replica(access.descriptor.owner)
            && !access.descriptor.skips_references;
        let locked = Vec::new();
        Self {
            context,
            access,
            routing,
            is_bulk,
            refers,
            locked,
            new_entries: Vec::new(),
            tags,
            unsent,
            bulk,
            unconfirmed: Vec::new(),
            unchanged: Vec::new(),
            bytes: 0,
            assigned: Vec::new(),
            given: Vec::new(),
            refusals: None,
            first_stamp: context.first_stamp(),
            last_stamp: RowStamp::default(),
        }
    }

    /// Creates a writer for the rows of INSERT or COPY.
    pub fn for_insert(context: &'a ExecContext, access: Rc<TableAccess>) -> Self {
        if context.open.is_bulk(access.descriptor.id)
            && constraints::checks_read_tables(&access, context)
        {
            context.open.end_bulk_load(access.descriptor.id);
        }
        Self::new(context, access)
    }

    /// Creates a writer for changes of existing rows.
    pub fn for_changes(context: &'a ExecContext, access: Rc<TableAccess>) -> Self {
        trigger::prepare(&access.descriptor, context);
        context.open.end_bulk_load(access.descriptor.id);
        Self::new(context, access)
    }

    /// Creates a writer for the entries of a new index that is not in a committed descriptor yet.
    pub fn for_new_index(context: &'a ExecContext, access: Rc<TableAccess>) -> Self {
        let (routing, locked, tags, unsent, bulk) = Default::default();
        let is_bulk = true;
        let refers = false;
        Self {
            context,
            access,
            routing,
            is_bulk,
            refers,
            locked,
            new_entries: Vec::new(),
            tags,
            unsent,
            bulk,
            unconfirmed: Vec::new(),
            unchanged: Vec::new(),
            bytes: 0,
            assigned: Vec::new(),
            given: Vec::new(),
            refusals: None,
            first_stamp: context.first_stamp(),
            last_stamp: RowStamp::default(),
        }
    }

    /// Use this if the keys of new rows in these indexes are locked or claimed, and conflict with no row.
    pub fn set_locked_keys(&mut self, indexes: &[usize]) {
        self.locked = indexes.to_vec();
    }

    /// Whether routines may read the rows so far while the next one is computed or checked.
    pub fn goes_row_by_row(&self) -> bool {
        self.context.nesting.goes_row_by_row.get()
            || self.routing.as_ref().is_some_and(|routing| routing.runs_routines)
            || !self.access.descriptor.triggers.is_empty()
            || constraints::checks_read_tables(&self.access, self.context)
    }

    /// Fires the BEFORE triggers of a new row and computes its columns. Returns false if the row must be skipped.
    pub async fn complete(&mut self, row: &mut [Datum]) -> Result<bool, SqlError> {
        if self.routing.is_some() {
            return Box::pin(self.complete_routed(row)).await;
        }
        if !self.access.descriptor.triggers.is_empty() && self.access.descriptor.parent.is_some() {
            return Box::pin(self.complete_entered(row)).await;
        }
        if !self.fire(TriggerKind::BEFORE | TriggerKind::INSERT, None, Some(row)).await? {
            return Ok(false);
        }
        constraints::compute(&self.access, self.context, row, None).await.map(|()| true)
    }

    /// The same for a changed row. `assigned` is as from `constraints::assigned_columns`.
    pub async fn complete_update(
        &mut self,
        old: &OldRow,
        row: &mut [Datum],
        assigned: impl Iterator<Item = (usize, bool)> + Clone,
    ) -> Result<bool, SqlError> {
        self.enter_holder(old)?;
        if self.converts() {
            return self.complete_converted(old, row, assigned.collect()).await;
        }
        if !self.access.descriptor.triggers.is_empty() {
            let columns = assigned.clone().map(|(at, _)| at);
            self.assigned = constraints::updated_columns(&self.access, self.context, columns)?;
            // A BEFORE trigger does not see the computed columns of the new row.
            let computed = &constraints::rules(&self.access, self.context)?.computed;
            computed.iter().for_each(|(at, _)| row[*at] = Datum::Null);
        }
        if !constraints::rules(&self.access, self.context)?.restricted.is_empty() {
            self.given = assigned.filter_map(|(at, is_given)| is_given.then_some(at)).collect();
        }
        if !self.is_first_change(old)
            || !self
                .fire(TriggerKind::BEFORE | TriggerKind::UPDATE, Some(&old.values), Some(row))
                .await?
            || self.routing.is_some() && !Box::pin(self.begin_move(old, row)).await?
        {
            self.skip(old);
            return Ok(false);
        }
        let update = Some((&old.values[..], &self.given[..]));
        constraints::compute(&self.access, self.context, row, update).await.map(|()| true)
    }

    /// Records that the statement leaves a locked row as it is.
    pub(crate) fn skip(&mut self, old: &OldRow) {
        self.unchanged.push(old.key.clone());
    }

    /// Runs or queues the row triggers of an event. A `kind` without BEFORE means AFTER. Returns false if a trigger has rejected the row.
    async fn fire(
        &self,
        kind: u8,
        old: Option<&[Datum]>,
        mut new: Option<&mut [Datum]>,
    ) -> Result<bool, SqlError> {
        if self.access.descriptor.triggers.is_empty() {
            return Ok(true);
        }
        if let Some(row) = new.as_deref_mut().filter(|_| kind & TriggerKind::BEFORE != 0) {
            let update = old.map(|old| (old, &self.given[..]));
            Box::pin(constraints::restrict_for_triggers(&self.access, self.context, row, update))
                .await?;
        }
        trigger::fire(
            &self.access.descriptor,
            kind | TriggerKind::ROW,
            &self.assigned,
            old,
            new,
            self.context,
        )
        .await
    }

    /// Keeps the old and the new row, in this order, for the transition tables of the table that the statement names.
    #[inline]
    fn capture(&self, event: u8, rows: [Option<&[Datum]>; 2]) -> Result<(), SqlError> {
        let named = &self.named().descriptor;
        if named.triggers.is_empty() {
            Ok(())
        } else {
            trigger::capture(named, event, rows, self.context)
        }
    }

    /// Queues the AFTER triggers of a row, which ends its change.
    async fn fire_after(
        &self,
        event: u8,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) -> Result<(), SqlError> {
        if !self.access.descriptor.triggers.is_empty() {
            self.fire(event, old, new.map(Vec::from).as_deref_mut()).await?;
        }
        self.context.references.borrow_mut().next_row();
        Ok(())
    }

    /// Of the parts of a statement with changes in WITH, only the first one changes a row.
    fn is_first_change(&self, old: &OldRow) -> bool {
        let mut replaced = self.context.nesting.replaced.borrow_mut();
        replaced.as_mut().is_none_or(|replaced| replaced.insert(old.key.clone()))
    }

    /// Fails if a routine of the statement has changed a row since the statement began.
    async fn check_unchanged(&self, old: &OldRow, verb: &str) -> Result<(), SqlError> {
        let context = self.context;
        let txn = &context.open.txn;
        let nesting = &context.nesting;
        if !nesting.has_nested_writes.get()
            || !txn.may_have_written_since(nesting.command.get(), &old.key)
        {
            return Ok(());
        }
        let locking = Locking { mode: LockMode::NoKeyExclusive, wait: context.facts.wait };
        let now =
            Box::pin(self.access.lock(txn, vec![old.key.clone()], locking, CommandNumber::NEWEST))
                .await?
                .pop()
                .flatten();
        if !Box::pin(self.has_values(now, old)).await? {
            // The first lock may have been lost with its leader.
            if !txn.has_written_locked(&old.key) {
                return Err(TxnError::Serialization("a row changed after its lock was lost").into());
            }
            let message = format!(
                "tuple to be {verb} was already modified by an operation triggered by the current command"
            );
            return Err(SqlError::new(sqlstate::TRIGGERED_DATA_CHANGE, message).hint("Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows."));
        }
        Ok(())
    }

    /// Checks the constraints that a row of INSERT or UPDATE must satisfy by itself.
    pub async fn check(&mut self, command: Rights, row: &[Datum]) -> Result<(), SqlError> {
        if self.routing.is_some() {
            Box::pin(self.enter_destination(row)).await?;
            if self.converts() {
                return self.check_converted(command, row).await;
            }
        }
        let named = self.routing.as_ref().map_or(&self.access, |routing| &routing.table);
        constraints::check_policies(named, self.context, command, true, row).await?;
        constraints::check(&self.access, self.context, command, row).await?;
        if named.descriptor.parent.is_some() || self.access.descriptor.partitioning.is_some() {
            Box::pin(partition::check_bound(&self.access, command, row, self.context)).await?;
        }
        Ok(())
    }

    /// Inserts a row.
    pub async fn insert(&mut self, row: &[Datum]) -> Result<(), SqlError> {
        self.check(privilege::INSERT, row).await?;
        self.capture(TriggerKind::INSERT, [None, Some(row)])?;
        if self.converts() {
            return self.insert_converted(row).await;
        }
        self.insert_checked(row).await
    }

    /// Inserts a row that has passed `check`. Records it for foreign keys and publications, and queues its AFTER triggers.
    async fn insert_checked(&mut self, row: &[Datum]) -> Result<(), SqlError> {
        if self.refers {
            self.context.references.borrow_mut().add(
                &self.access.descriptor,
                row,
                RowOrigin::Inserted,
            );
        }
        self.publish(None, Some(row)).await?;
        self.insert_unchecked(row).await?;
        self.fire_after(TriggerKind::INSERT, None, Some(row)).await
    }

    /// Inserts a row that may violate constraints, because they are not valid for all rows.
    pub async fn insert_unchecked(&mut self, row: &[Datum]) -> Result<(), SqlError> {
        let (key, hash) = self.new_key(row)?;
        let bytes = self.encode(self.first_stamp, row)?;
        self.context.open.count_rows(self.access.descriptor.oid, RowEvent::Inserted, 1);
        self.put_new(row, key, hash, bytes).await
    }

    /// Inserts a row of another table with the same columns. `old` is its encoding. `row` needs values only for the
    /// columns of keys ([`TableAccess::key_columns`]).
    pub async fn insert_again(&mut self, row: &[Datum], old: &[u8]) -> Result<(), SqlError> {
        let (key, hash) = self.new_key(row)?;
        let bytes = Bytes::copy_from_slice(old);
        self.put_new(row, key, hash, bytes).await
    }

    /// Returns the key of a new row and its routing hash. A table without a primary key gets a generated row id.
    fn new_key(&self, row: &[Datum]) -> Result<(Key, u16), SqlError> {
        self.access.row_key(row, || self.context.services.next_rowid())
    }

    /// Writes a new row with its large values and index entries. `bytes` is its encoding, and `hash` selects its shard.
    async fn put_new(
        &mut self,
        row: &[Datum],
        key: Key,
        hash: u16,
        bytes: Bytes,
    ) -> Result<(), SqlError> {
        let bytes = self.put_large(&key, hash, bytes)?;
        self.note_primary(row, &key);
        // The row comes first, so that a row with two duplicate keys is reported with its primary key.
        if self.is_bulk {
            self.bulk_put(0, IndexId(0), key.clone(), hash, bytes)?;
        } else {
            let tag = self.tags[0];
            // A generated row id is always new, so the key needs no check.
            let kind = match self.access.descriptor.hidden_rowid {
                true => WriteKind::Put(bytes),
                false => self.new_entry(0, bytes),
            };
            self.push(self.access.rows(), hash, key.clone(), kind, None, tag);
        }
        self.add_entries(row, &key).await?;
        self.flush_if_full().await
    }

    /// Replaces a row.
    pub async fn update(&mut self, old: &OldRow, new: &[Datum]) -> Result<(), SqlError> {
        if self.converts() {
            return self.update_converted(old, new).await;
        }
        if !self.new_entries.is_empty() {
            Box::pin(self.finish_row()).await?;
        }
        self.check(privilege::UPDATE, new).await?;

        // A row that now belongs to another partition moves there.
        if self.routing.is_some() && !partition::stores(&self.access.descriptor, &old.key) {
            return Box::pin(self.move_row(old, new)).await;
        }

        // Record the change for transition tables, publications and foreign keys.
        self.capture(TriggerKind::UPDATE, [Some(&old.values), Some(new)])?;
        self.check_unchanged(old, "updated").await?;
        self.publish(Some(old), Some(new)).await?;
        self.note_replaced(old, Some((&self.access.descriptor, new)))?;
        if self.refers {
            let origin = match old.version {
                Some(_) => RowOrigin::Stored(&old.values),
                None => RowOrigin::Rewritten,
            };
            self.context.references.borrow_mut().add(&self.access.descriptor, new, origin);
        }

        // Compute the new key and encode the row. Large values are stored separately.
        let context = self.context;
        let hidden = self.access.descriptor.hidden_rowid;
        let (key, hash) = if hidden {
            (old.key.clone(), self.access.hash_of(new, &old.key)?)
        } else {
            self.access.row_key(new, || context.services.next_rowid())?
        };
        let bytes = self.encode(old.stamp.updated(self.first_stamp), new)?;
        assert!(
            key == old.key || !has_references(&bytes),
            "a row got a new key without its large values"
        );
        self.remove_large(old, new)?;
        let bytes = self.put_large(&key, hash, bytes)?;

        // Overwrite the row in place. If its key has changed, remove it and insert it under the new key.
        if key == old.key {
            let tag = self.tags[0];
            let put = WriteKind::Put(bytes);
            self.push(self.access.rows(), hash, key.clone(), put, old.version, tag);
        } else {
            self.note_primary(new, &key);
            let old_hash = self.access.hash_of(&old.values, &old.key)?;
            let index_ref = self.access.rows();
            let tag = self.tags[0];
            self.push(
                index_ref,
                old_hash,
                old.key.clone(),
                WriteKind::Move(key.clone()),
                old.version,
                tag,
            );
            self.push(index_ref, hash, key.clone(), WriteKind::Insert(bytes), None, tag);
        }
        address::note_replaced(context, &old.key, Some(&key));

        // Update the indexes.
        self.move_entries(old, new, &key).await?;
        self.flush_if_full().await?;

        self.fire_after(TriggerKind::UPDATE, Some(&old.values), Some(new)).await
    }

    /// Deletes a row.
    /// Returns false if the row was skipped.
    pub async fn delete(&mut self, old: &OldRow) -> Result<bool, SqlError> {
        self.enter_holder(old)?;
        if self.converts() {
            return self.delete_converted(old).await;
        }
        if !self.is_first_change(old)
            || !self
                .fire(TriggerKind::BEFORE | TriggerKind::DELETE, Some(&old.values), None)
                .await?
        {
            self.skip(old);
            return Ok(false);
        }
        self.note_replaced(old, None)?;
        self.capture(TriggerKind::DELETE, [Some(&old.values), None])?;
        self.remove(old, WriteKind::Delete).await
    }

    /// Deletes a row whose BEFORE triggers have fired.
    /// `kind` is `Move` if the row goes to another partition. The result is always true, because AFTER triggers cannot reject a row.
    async fn remove(&mut self, old: &OldRow, kind: WriteKind) -> Result<bool, SqlError> {
        if !self.new_entries.is_empty() {
            Box::pin(self.finish_row()).await?;
        }
        self.check_unchanged(old, "deleted").await?;
        self.publish(Some(old), None).await?;
        let hash = self.access.hash_of(&old.values, &old.key)?;
        let index_ref = self.access.rows();
        let tag = self.tags[0];

        self.push(index_ref, hash, old.key.clone(), kind, old.version, tag);
        address::note_replaced(self.context, &old.key, None);
        self.remove_large(old, &[])?;
        self.remove_entries(old).await?;
        self.flush_if_full().await?;
        self.fire_after(TriggerKind::DELETE, Some(&old.values), None).await.map(|()| true)
    }

    /// Records a changed row for the foreign keys that refer to its table or to one above it. `new` has the table that stores it.
    fn note_replaced(
        &self,
        old: &OldRow,
        new: Option<(&TableDescriptor, &[Datum])>,
    ) -> Result<(), SqlError> {
        let stored_table = &self.access.descriptor;
        let catalog = self.context.catalog()?;

        // In the statistics, a row that moves to another partition counts as deleted.
        let event = if new.is_some_and(|(table, _)| table.oid == stored_table.oid) {
            RowEvent::Updated
        } else {
            RowEvent::Deleted
        };
        self.context.open.count_rows(stored_table.oid, event, 1);
        for table in catalog.ancestors(stored_table).filter(|table| {
            let mut keys = catalog.references_to(table.oid).iter();
            keys.any(|(child, _)| !self.context.is_replica(child.owner))
                && !stored_table.skips_references
        }) {
            let is_update = new.is_some();
            // For this ancestor, the new row exists only if it stays in one of the ancestor's partitions.
            let new =
                new.filter(|(part, _)| catalog.ancestors(part).any(|above| above.oid == table.oid));
            if is_update && new.is_none() && table.oid != stored_table.oid {
                return Err(routing::referenced_above(&table.name, &self.named().descriptor.name));
            }
            // Foreign keys refer to unique keys, so only a removed row or a changed unique key needs a check.
            let changes_key = |(part, new): (&TableDescriptor, &[Datum])| {
                let unique = table.indexes.iter().filter(|index| index.unique || index.primary);
                let mut keys = unique.flat_map(|index| index.ordinals(table));
                keys.any(|at| {
                    table
                        .ordinal_in(stored_table, at)
                        .zip(table.ordinal_in(part, at))
                        .is_none_or(|(was, at)| !is_identical(&old.values[was], &new[at]))
                })
            };
            if new.is_none_or(changes_key) {
                self.context.charge(2 * row_bytes(&old.values))?;
                let mut pending = self.context.references.borrow_mut();
                let row = ReplacedRow {
                    order: pending.order,
                    old: table.row_from(stored_table, &old.values),
                    new: new.map(|(part, row)| table.row_from(part, row)),
                };
                pending.replaced.entry(table.oid).or_default().push(row);
            }
        }
        Ok(())
    }

    /// Writes the rest, and checks the exclusion constraints that are not deferrable. Must be called at the end.
    pub async fn finish(&mut self) -> Result<(), SqlError> {
        self.flush().await?;
        if !self.unchanged.is_empty() {
            Box::pin(self.context.open.txn.leave_unchanged(std::mem::take(&mut self.unchanged)))
                .await;
        }
        if self.new_entries.is_empty() { Ok(()) } else { Box::pin(self.check_entries()).await }
    }

    /// Returns the error of a statement whose row has failed. The keys of its earlier rows may not be checked yet, and come first.
    pub(crate) async fn first_error(&mut self, error: SqlError) -> SqlError {
        let class = error.state.as_str().get(..2);
        let is_of_row = matches!(class, Some("0A" | "21" | "22" | "23" | "27" | "44" | "P0"));
        if !is_of_row || self.is_bulk {
            return error;
        }
        self.check_keys().await.err().unwrap_or(error)
    }

    /// Checks the keys of the rows so far, also those that the commit would check.
    async fn check_keys(&mut self) -> Result<(), SqlError> {
        self.finish().await?;
        let keys = self.context.open.txn.check_buffered_inserts().await;
        keys.map_err(|failure| self.context.write_error(failure))
    }

    async fn flush(&mut self) -> Result<(), SqlError> {
        if self.refusals.is_some() && knob::statement_flush_writes() < self.unsent {
            Box::pin(self.append()).await?;
        }
        self.flush_bulk().await?;
        self.flush_writes().await
    }

    /// Adds a write to the unsent ones. If `seen` is set, the commit fails unless the key still has this version.
    /// `tag` identifies the index in the error for a duplicate key.
    fn push(
        &mut self,
        index_ref: IndexRef,
        hash: u16,
        key: Key,
        kind: WriteKind,
        seen: Option<Timestamp>,
        tag: u32,
    ) {
        let body = match &kind {
            WriteKind::Insert(row) | WriteKind::InsertLocked(row) | WriteKind::Put(row) => {
                row.len()
            }
            WriteKind::Delete | WriteKind::Move(_) | WriteKind::Free => 0,
        };
        self.bytes += key.0.len() + body + 32;
        self.unsent += 1;
        self.context.open.unsent.writes.borrow_mut().push(RowWrite {
            index_ref,
            hash,
            key,
            kind,
            seen,
            tag,
        });
    }

    /// Passes the collected writes to the transaction if there are enough. Pauses if the statement has used up its
    /// time slice.
    async fn flush_if_full(&mut self) -> Result<(), SqlError> {
        work::charge(work::WRITE);
        self.context.pause_if_spent().await;
        // If many new values of foreign keys have accumulated, check them now. With changes in WITH, another part may still add their rows.
        if self.refers && !self.context.nesting.has_parts() {
            check_early(&self.access.descriptor, self.context).await?;
        }
        self.flush_batch().await
    }

    /// Sends the collected writes if they fill a batch. A writer of many new rows tries to append them to the shards.
    async fn flush_batch(&mut self) -> Result<(), SqlError> {
        if self.refusals.is_some() {
            return if self.is_batch_full() { Box::pin(self.append()).await } else { Ok(()) };
        }
        let limit =
            if self.is_bulk { knob::bulk_batch_bytes() } else { knob::statement_flush_bytes() };
        if self.bytes < limit && self.unsent < knob::statement_flush_writes() {
            return Ok(());
        }
        self.flush().await
    }

    async fn flush_writes(&mut self) -> Result<(), SqlError> {
        if !self.unconfirmed.is_empty() {
            Box::pin(self.confirm_removals()).await?;
        }
        if 0 < self.unsent {
            if !self.new_entries.is_empty() {
                Box::pin(self.send_keys_after_entries()).await?;
            }
            self.context.send_writes().await?;
            (self.unsent, self.bytes) = (0, 0);
        }
        Ok(())
    }
}

impl Drop for TableWriter<'_> {
    /// Discards unsent writes, so that no later statement sends them. They remain if the statement has failed before `finish`.
    fn drop(&mut self) {
        if 0 < self.unsent {
            self.context.discard_writes();
        }
    }
}

/// Returns the tags by which a duplicate key is traced to its index.
fn tags_of(access: &Rc<TableAccess>, context: &ExecContext) -> Vec<u32> {
    let mut keys = context.open.bulk_keys().borrow_mut();
    // Without a primary key, rows have unique generated keys. Their tag is never used.
    (0..access.descriptor.indexes.len().max(1))
        .map(|at| keys.tag(access, at, context.error_readers()))
        .collect()
}
