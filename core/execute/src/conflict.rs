//! INSERT … ON CONFLICT.
//!
//! The rows are processed in batches. A batch first reads the keys of the unique indexes without locks. Keys without a
//! row are then locked, so that no other transaction can insert them, and DO UPDATE locks the existing rows. All locks
//! return the newest versions. If they differ from what was read, the batch looks again: at READ COMMITTED with locks
//! only, at the other levels at a later timestamp. So at READ COMMITTED a row that another session has inserted
//! meanwhile is updated or skipped, and never a duplicate.
//!
//! # Source
//!
//! PostgreSQL 15: `ExecOnConflictUpdate` and "speculative insertion". It inserts a row first and removes it again if
//! there is another one.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::build::build;
use crate::constraints::assigned_columns;
use crate::dml::{Changed, hiding_view, key_columns};
use crate::partition::changed_in_use;
use crate::row_id::{LOOKS_MAX, OldRow, changed_too_often};
use crate::run::{BATCH_BYTES_MAX, PlanState, row_bytes};
use crate::stored_row::decoded;
use crate::subquery::Subqueries;
use crate::write::TableWriter;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_base::limit;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::keys::RoutedKey;
use shardforge_kv::txn::types::{CommandNumber, Isolation, Locking};
use shardforge_planner::plan::{ConflictPlan, ConflictUpdatePlan, InsertPlan, RowOutput};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::{Datum, Row};

/// Estimated memory of a written key in bytes, beyond its content.
const KEY_BYTES: usize = 64;

/// Inserts the rows of a plan, except duplicates.
pub(crate) async fn insert(
    plan: &InsertPlan,
    conflict: &ConflictPlan,
    access: Rc<TableAccess>,
    run: &PlanState,
) -> Result<Changed, SqlError> {
    let mut upsert = Upsert::new(conflict, access, run);
    let mut changed = Changed::default();
    let returning = plan.returning.as_deref();
    let mut source = build(&plan.source);
    while let Some(rows) = source.next(run).await? {
        upsert.add(rows, returning, &mut changed).await?;
    }
    upsert.writer.finish().await?;
    Ok(changed)
}

/// The row that prevents an insert.
type Existing = Rc<OldRow>;

/// Keys by the position of their index.
type Wanted = BTreeMap<usize, BTreeMap<Key, u16>>;

/// A running INSERT … ON CONFLICT.
struct Upsert<'a> {
    plan: &'a ConflictPlan,
    /// The table that the statement names.
    named: Rc<TableAccess>,
    /// The table or partition of the current batch, and the positions of its indexes whose duplicates are handled.
    access: Rc<TableAccess>,
    indexes: Vec<usize>,
    /// The same for exclusion constraints.
    exclusions: Vec<usize>,
    run: &'a PlanState,
    writer: TableWriter<'a>,
    subqueries: Subqueries,
    /// The lock for rows to be updated. A change of a key needs a stronger one.
    lock: LockMode,
    /// Keys that the statement has written, and whether they have a row now.
    written_keys: BTreeMap<Key, bool>,
}

impl<'a> Upsert<'a> {
    fn new(plan: &'a ConflictPlan, access: Rc<TableAccess>, run: &'a PlanState) -> Self {
        let mut writer = TableWriter::for_changes(&run.context, Rc::clone(&access));
        let (indexes, exclusions): (Vec<usize>, _) =
            plan.indexes.iter().partition(|at| access.descriptor.indexes[**at].unique);
        writer.set_locked_keys(&indexes);
        writer.refuse_moves();
        let update = plan.update.as_ref();
        let changes_key = update.is_some_and(|update| {
            !key_columns(&access, &update.assignments, &run.context).is_empty()
        });
        let lock = if changes_key { LockMode::Exclusive } else { LockMode::NoKeyExclusive };
        let subqueries =
            update.map(|update| Subqueries::new(&update.subqueries)).unwrap_or_default();
        Self {
            plan,
            named: Rc::clone(&access),
            indexes,
            exclusions,
            access,
            run,
            writer,
            subqueries,
            lock,
            written_keys: BTreeMap::new(),
        }
    }

    /// Fires the BEFORE triggers of proposed rows, and processes the rows in batches. All rows of a batch belong to one partition.
    async fn add(
        &mut self,
        rows: Vec<Row>,
        returning: Option<&RowOutput>,
        changed: &mut Changed,
    ) -> Result<(), SqlError> {
        let mut rows = rows.into_iter().peekable();
        while rows.peek().is_some() {
            let count = if self.writer.goes_row_by_row() { 1 } else { limit::KEYS_READ_MAX };
            let mut batch = Vec::new();
            let mut bytes = 0;
            for mut row in rows.by_ref().take(count) {
                if self.writer.complete(&mut row).await? {
                    if !Rc::ptr_eq(self.writer.current(), &self.access) {
                        let part = Rc::clone(self.writer.current());
                        Box::pin(self.add_batch(std::mem::take(&mut batch), returning, changed))
                            .await?;
                        self.enter(part)?;
                    }
                    bytes += row_bytes(&row);
                    batch.push(row);
                }
                if BATCH_BYTES_MAX < bytes {
                    break;
                }
            }
            self.add_batch(batch, returning, changed).await?;
        }
        Ok(())
    }

    /// Returns a table whose rows have the columns in the order of the statement.
    fn row_form(&self) -> &Rc<TableAccess> {
        if self.writer.converts() { &self.named } else { &self.access }
    }

    /// Turns to another partition.
    fn enter(&mut self, part: Rc<TableAccess>) -> Result<(), SqlError> {
        let catalog = self.run.context.catalog()?;
        let table = &part.descriptor;
        let copy = |at: &usize| catalog.index_in(table, self.named.descriptor.indexes[*at].oid);
        // A clause that names no index also covers those that only the partition has. Otherwise use its copies of the named indexes.
        let all: Vec<usize> = match self.plan.takes_all {
            true => (0..table.indexes.len())
                .filter(|at| {
                    let index = &table.indexes[*at];
                    (index.unique || index.constraint && index.options.deferred.is_none())
                        && index.options.build.is_none()
                })
                .collect(),
            false => self
                .plan
                .indexes
                .iter()
                .map(copy)
                .collect::<Option<_>>()
                .ok_or_else(changed_in_use)?,
        };
        (self.indexes, self.exclusions) = all.into_iter().partition(|at| table.indexes[*at].unique);
        self.writer.set_locked_keys(&self.indexes);
        self.access = part;
        Ok(())
    }

    /// Inserts, updates or skips each of some rows of one partition. Adds the written ones to `changed`.
    async fn add_batch(
        &mut self,
        rows: Vec<Row>,
        returning: Option<&RowOutput>,
        changed: &mut Changed,
    ) -> Result<(), SqlError> {
        if self.plan.update.is_none() && self.run.context.nesting.has_nested_writes.get() {
            // A routine may have deleted these rows.
            self.writer.finish().await?;
            self.written_keys.clear();
        }
        let mut wanted = Wanted::new();
        for row in &rows {
            self.writer.check(privilege::INSERT, row).await?;
            for at in &self.indexes {
                if let Some((key, hash)) = self.key(*at, row).await?
                    && !self.written_keys.contains_key(&key)
                {
                    wanted.entry(*at).or_default().insert(key, hash);
                }
            }
        }
        let existing = self.existing(&wanted).await?;
        for row in rows {
            if let Some((mut row, old)) = self.add_row(row, &existing).await? {
                // `RETURNING xmax` reads this further column, which is true for an updated row.
                row.extend(returning.map(|_| Datum::Bool(old.is_some())));
                let old = old.as_ref().map(|old_row| (&old_row.values[..], old_row.stamp));
                changed.add(returning, &row, (old, Some(self.writer.last_stamp)), self.run).await?;
            }
        }
        Ok(())
    }

    /// Inserts a row or updates the existing one. Returns the written row, if there is one, and the one that it replaces.
    async fn add_row(
        &mut self,
        row: Row,
        existing: &BTreeMap<Key, Option<Existing>>,
    ) -> Result<Option<(Row, Option<Existing>)>, SqlError> {
        for at in &self.indexes {
            let Some((key, _)) = self.key(*at, &row).await? else { continue };
            // A key without a row is no conflict. `found` is `None` if this statement has written the row, and for DO NOTHING.
            let found = match (self.written_keys.get(&key), existing.get(&key)) {
                (Some(false), _) | (None, None) => continue,
                (Some(true), _) => None,
                (None, Some(found)) => found.as_ref(),
            };
            return match (&self.plan.update, found) {
                (None, _) => Ok(None),
                (Some(update), Some(old)) if self.is_older(old).await? => {
                    Ok(self.update(update, old, &row).await?.map(|new| (new, Some(Rc::clone(old)))))
                }
                (Some(_), _) => {
                    let message = "ON CONFLICT DO UPDATE command cannot affect row a second time";
                    Err(SqlError::new(sqlstate::CARDINALITY_VIOLATION, message).hint(
                        "Ensure that no rows proposed for insertion within the same command have \
                         duplicate constrained values.",
                    ))
                }
            };
        }
        if !self.exclusions.is_empty() && Box::pin(self.is_excluded(&row)).await? {
            return Ok(None);
        }
        self.writer.insert(&row).await?;
        self.note(&row, true).await?;
        Ok(Some((row, None)))
    }

    /// Whether a row would violate one of the exclusion constraints.
    async fn is_excluded(&mut self, row: &Row) -> Result<bool, SqlError> {
        self.writer.finish().await?; // the earlier rows of the statement count, too
        let table = &self.access.descriptor;
        let context = &self.run.context;
        let converted_row =
            self.writer.converts().then(|| table.row_from(&self.named.descriptor, row));
        for at in &self.exclusions {
            let index = &table.indexes[*at];
            let values = super::constraints::keys(
                &self.access,
                context,
                index,
                converted_row.as_ref().unwrap_or(row),
            )
            .await?;
            if let Some(values) = values.filter(|all| !all.iter().any(Datum::is_null))
                && super::exclusion::is_excluded(&self.access, index, &values, context).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a row was written before the statement began, and not by one of its routines or of its changes in WITH.
    async fn is_older(&self, row: &OldRow) -> Result<bool, SqlError> {
        let context = &self.run.context;
        let command = self.run.command;
        if !context.nesting.has_nested_writes.get() && !context.nesting.has_parts()
            || !context.open.txn.may_have_written_since(command, &row.key)
        {
            return Ok(true);
        }
        // The row is locked already. This call reads it without the writes of this statement.
        // Unlike a plain read, it also finds a version that was committed after the snapshot.
        let locking = Locking { mode: self.lock, wait: context.facts.wait };
        let then =
            Box::pin(self.access.lock(&context.open.txn, vec![row.key.clone()], locking, command))
                .await?;
        let Some(Some(then)) = then.first() else { return Ok(false) };
        // All writes of this transaction have the same version, so the values must be compared, too.
        Ok(then.has_version(row.version)
            && Box::pin(decoded(self.row_form(), then.clone(), command, context)).await?.values
                == row.values)
    }

    /// Performs DO UPDATE on the locked row `old`. `excluded` is the row that was proposed for insertion.
    /// Returns the new row, or `None` if the WHERE condition or the writer skips it.
    async fn update(
        &mut self,
        update: &ConflictUpdatePlan,
        old: &OldRow,
        excluded: &Row,
    ) -> Result<Option<Row>, SqlError> {
        // `false` selects the policies for the old row.
        super::constraints::check_policies(
            &self.named,
            &self.run.context,
            privilege::UPDATE,
            false,
            &old.values,
        )
        .await?;
        if let Some(view) = hiding_view(&update.views, &old.values, self.run).await? {
            let message = format!("conflicting row is not visible through view \"{view}\"");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        let mut wide: Row = old.values.iter().chain(excluded).cloned().collect();
        self.subqueries.append(&mut wide, self.run).await?;
        if !self.run.passes(update.filter.as_ref(), &wide).await? {
            return Ok(None);
        }
        let mut new = old.values.clone();
        self.run.assign(&update.assignments, &wide, &mut new).await?;
        if !self
            .writer
            .complete_update(old, &mut new, assigned_columns(&update.assignments, 0))
            .await?
        {
            return Ok(None);
        }

        self.writer.update(old, &new).await?;
        self.note(&old.values, false).await?;
        self.note(&new, true).await?;
        Ok(Some(new))
    }

    /// Records that the statement has written the keys of a row, and whether they have a row now.
    async fn note(&mut self, row: &Row, is_live: bool) -> Result<(), SqlError> {
        for at in &self.indexes {
            if let Some((key, _)) = self.key(*at, row).await? {
                let bytes = key.0.len() + KEY_BYTES;
                if self.written_keys.insert(key, is_live).is_none() {
                    self.run.context.charge(bytes)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the key of a row in the index at this position.
    async fn key(&self, at: usize, row: &Row) -> Result<Option<RoutedKey>, SqlError> {
        let index = &self.access.descriptor.indexes[at];
        let converted_row = self
            .writer
            .converts()
            .then(|| self.access.descriptor.row_from(&self.named.descriptor, row));
        let row = converted_row.as_ref().unwrap_or(row);
        let values = super::constraints::keys(&self.access, &self.run.context, index, row).await?;
        Ok(values.and_then(|values| self.access.unique_key(index, &values)))
    }

    /// Returns the keys that have a row, with the row if it will be updated. Locks the rows to be updated, and the other
    /// keys.
    async fn existing(&self, wanted: &Wanted) -> Result<BTreeMap<Key, Option<Existing>>, SqlError> {
        let mut changed = BTreeSet::new();
        for _ in 0..LOOKS_MAX {
            let mark = self.run.context.open.txn.mark_reads();
            let keys = self.taken_keys(wanted, &changed).await?;
            if let Some(keys) = keys
                && let Some(rows) = self.lock_rows(keys, &mut changed).await?
            {
                return Ok(rows);
            }
            if self.run.context.open.isolation != Isolation::ReadCommitted {
                self.run.context.open.txn.look_again(mark).await?;
            }
        }
        Err(changed_too_often())
    }

    /// Returns the keys that have a row, with the key of the row and the position of the index. Locks the others. `changed`
    /// are keys whose rows have changed since the statement began. Returns `None` if a key has got a row that the
    /// transaction does not see.
    async fn taken_keys(
        &self,
        wanted: &Wanted,
        changed: &BTreeSet<Key>,
    ) -> Result<Option<BTreeMap<Key, (usize, Key)>>, SqlError> {
        let open = &self.run.context.open;
        let wait = self.run.context.facts.wait;
        let mut taken = BTreeMap::new();
        for (at, keys) in wanted {
            let index = &self.access.descriptor.indexes[*at];
            let index_ref = self.access.index_ref(index.id);
            let routed = keys.iter().map(|(key, hash)| (key.clone(), *hash));
            let (mut free, read): (Vec<RoutedKey>, Vec<_>) =
                routed.partition(|(key, _)| changed.contains(key));
            let found = open.txn.get_routed(index_ref, &read, LockMode::None, wait).await?;
            for (key, found) in read.into_iter().zip(found) {
                match found {
                    Some(found) => {
                        taken.insert(key.0, (*at, self.access.row_of_unique(index, &found)));
                    }
                    None => free.push(key),
                }
            }
            let found = open.txn.get_routed(index_ref, &free, LockMode::Exclusive, wait).await?;
            for ((key, _), found) in free.into_iter().zip(found) {
                let Some(found) = found else { continue };
                if !self.is_visible(found.version) {
                    return Ok(None);
                }
                taken.insert(key, (*at, self.access.row_of_unique(index, &found)));
            }
        }
        Ok(Some(taken))
    }

    /// Locks the rows that DO UPDATE changes. Returns `None` if a row has changed and no longer has its key, or if the
    /// transaction does not see its newest version.
    async fn lock_rows(
        &self,
        taken: BTreeMap<Key, (usize, Key)>,
        changed: &mut BTreeSet<Key>,
    ) -> Result<Option<BTreeMap<Key, Option<Existing>>>, SqlError> {
        // DO NOTHING needs no locks.
        if self.plan.update.is_none() || taken.is_empty() {
            return Ok(Some(taken.into_keys().map(|key| (key, None)).collect()));
        }
        let rows: Vec<Key> = taken.values().map(|(_, row)| row.clone()).collect();
        let locking = Locking { mode: self.lock, wait: self.run.context.facts.wait };
        let newest = self
            .access
            .lock(&self.run.context.open.txn, rows, locking, CommandNumber::NEWEST)
            .await?;

        // Each locked row must still be visible and have its key. Add the other keys to `changed`.
        let mut existing = BTreeMap::new();
        let mut is_same = true;
        for ((key, (at, _)), found) in taken.into_iter().zip(newest) {
            let row = match found {
                Some(found) if self.is_visible(found.version) => {
                    let row =
                        decoded(self.row_form(), found, CommandNumber::NEWEST, &self.run.context)
                            .await?;
                    let has_key =
                        self.key(at, &row.values).await?.is_some_and(|(now, _)| now == key);
                    has_key.then_some(row)
                }
                _ => None, // deleted, or not visible
            };
            match row {
                Some(row) => {
                    existing.insert(key, Some(Rc::new(row)));
                }
                None => {
                    changed.insert(key);
                    is_same = false;
                }
            }
        }
        Ok(is_same.then_some(existing))
    }

    /// Whether the transaction may use this version of a row. At READ COMMITTED it uses the newest one.
    fn is_visible(&self, version: Option<Timestamp>) -> bool {
        let open = &self.run.context.open;
        open.isolation == Isolation::ReadCommitted
            || version.is_none_or(|version| version <= open.txn.read_timestamp())
    }
}
