//! INSERT … ON CONFLICT.
//!
//! The rows are processed in their order. The keys of a row in the unique indexes are locked if they have no row, so that no
//! other transaction can insert them. An existing row is locked only for DO UPDATE; DO NOTHING just waits for its writer.
//! All these requests return the newest versions. So at READ COMMITTED a row that another session has inserted meanwhile is
//! updated or skipped, and never a duplicate.
//!
//! # Invariants
//!
//! * A batch tries the locks of all its rows at once. It waits only for its first row, and has no new lock meanwhile.
//! * A key that gets no row keeps no lock.
//!
//! # Source
//!
//! PostgreSQL 15: `ExecOnConflictUpdate` and "speculative insertion". It inserts a row first and removes it again if
//! there is another one.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use crate::build::build;
use crate::constraints::assigned_columns;
use crate::dml::{Changed, hiding_view, key_columns};
use crate::exclusion::{WAITS_MAX, is_excluded};
use crate::partition::{changed_in_use, is_within, moved_by_conflict};
use crate::row_id::{OldRow, changed_too_often};
use crate::run::{BATCH_BYTES_MAX, PlanState, row_bytes};
use crate::stored_row::decoded;
use crate::subquery::Subqueries;
use crate::write::TableWriter;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::key::Key;
use shardforge_base::limit;
use shardforge_base::routing::Route;
use shardforge_kv::replica::request::{LockMode, LockTarget};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::keys::RoutedKey;
use shardforge_kv::txn::ordered_locks::{KeyLock, LockOutcome, LockScope};
use shardforge_kv::txn::types::{CommandNumber, Found, Isolation, LockWait, Locking};
use shardforge_planner::plan::{ConflictPlan, ConflictUpdatePlan, InsertPlan, RowOutput};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::{Datum, Row};

/// Estimated memory of a written key in bytes, beyond its content.
const KEY_BYTES: usize = 64;

const NOT_IN_SNAPSHOT: TxnError =
    TxnError::Serialization("a row changed after the snapshot of the transaction");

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
        if let Err(error) = upsert.add(rows, returning, &mut changed).await {
            return Err(Box::pin(upsert.writer.first_error(error)).await);
        }
    }
    upsert.writer.finish().await?;
    Ok(changed)
}

/// The row that prevents an insert.
type Existing = Rc<OldRow>;

/// Locks that were just taken, each with the mode that the transaction had before.
type NewLocks = Vec<(Key, LockMode)>;

/// A row that is proposed for insertion.
struct Proposal {
    row: Row,
    /// Its keys in the unique indexes, with the positions of these.
    keys: Vec<(usize, KeyLock)>,
}

/// What the locks of a proposed row have found.
#[derive(Default)]
struct Lookup {
    /// The outcomes of its first keys. Only the last one can have a row.
    outcomes: Vec<LockOutcome>,
    /// That row, if it is locked for DO UPDATE.
    existing: Option<Existing>,
    /// Whether that row was deleted before DO UPDATE got its lock, at REPEATABLE READ.
    has_lost_row: bool,
    locks: NewLocks,
}

impl Lookup {
    /// Returns the number of the key that has a row, and its entry.
    fn taken(&self) -> Option<(usize, &Found)> {
        Some((self.outcomes.len().checked_sub(1)?, self.outcomes.last()?.found()?))
    }
}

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
    /// The columns of keys that DO UPDATE or its triggers can change.
    key_columns: Vec<usize>,
    /// Keys that the statement has written, and whether they have a row now.
    written_keys: BTreeMap<Key, bool>,
}

impl<'a> Upsert<'a> {
    fn new(plan: &'a ConflictPlan, access: Rc<TableAccess>, run: &'a PlanState) -> Self {
        let mut writer = TableWriter::for_changes(&run.context, Rc::clone(&access));
        let (indexes, exclusions): (Vec<usize>, _) =
            plan.indexes.iter().partition(|at| access.descriptor.indexes[**at].unique);
        writer.set_locked_keys(&plan.indexes);
        writer.refuse_moves();
        let update = plan.update.as_ref();
        // As in PostgreSQL, the mode depends on the columns of SET and not on their values.
        let assignments = update.map_or(&[][..], |update| &update.assignments);
        let key_columns =
            update.map(|_| key_columns(&access, assignments, &run.context)).unwrap_or_default();
        let changes_key = assignments.iter().any(|(at, _)| key_columns.contains(at));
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
            key_columns,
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
            if rows.peek().is_some() {
                // These rows lock their other unique keys before the next one waits.
                self.writer.finish().await?;
            }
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
            true => table.enforced_indexes(),
            false => self
                .plan
                .indexes
                .iter()
                .map(copy)
                .collect::<Option<_>>()
                .ok_or_else(|| changed_in_use(&self.run.context))?,
        };
        self.writer.set_locked_keys(&all);
        (self.indexes, self.exclusions) = all.into_iter().partition(|at| table.indexes[*at].unique);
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
        // The error of a row comes after the waits and errors of the rows before it.
        let mut proposals = VecDeque::with_capacity(rows.len());
        let mut failure = Ok(());
        for row in rows {
            match self.propose(row).await {
                Ok(proposal) => proposals.push_back(proposal),
                Err(error) => {
                    failure = Err(error);
                    break;
                }
            }
        }

        // Each round locks and writes the rows up to the first one that must wait.
        let mut waits = 0;
        let mut goes_singly = !self.exclusions.is_empty();
        let is_fixed = self.run.context.open.isolation == Isolation::RepeatableRead;
        while !proposals.is_empty() {
            let count = if goes_singly { 1 } else { proposals.len() };
            let mut lookups = match self.look_up(&proposals.make_contiguous()[..count]).await {
                // The row that fails may be a later one.
                Err(error)
                    if error.state == sqlstate::SERIALIZATION_FAILURE && 1 < count && is_fixed =>
                {
                    goes_singly = true;
                    continue;
                }
                lookups => lookups?,
            };
            let mut is_skipped = false;
            if let Some(lookup) = lookups
                .first_mut()
                .filter(|first| !self.exclusions.is_empty() && first.taken().is_none())
            {
                match Box::pin(self.is_excluded(&proposals[0].row, &mut lookup.locks)).await? {
                    Some(is_excluded) => is_skipped = is_excluded,
                    None => lookups.clear(),
                }
            }
            waits = if lookups.is_empty() { waits + 1 } else { 0 };
            if WAITS_MAX < waits {
                return Err(changed_too_often());
            }
            let mut unused = NewLocks::new();
            for (proposal, lookup) in proposals.drain(..lookups.len()).zip(lookups) {
                let written =
                    if is_skipped { None } else { self.add_row(proposal, &lookup).await? };
                // DO UPDATE keeps the lock of a row that it does not change.
                if written.is_none() && lookup.existing.is_none() {
                    unused.extend(lookup.locks);
                }
                let Some((mut row, old)) = written else { continue };
                // `RETURNING xmax` reads this further column, which is true for an updated row.
                row.extend(returning.map(|_| Datum::Bool(old.is_some())));
                let old = old.as_ref().map(|old_row| (&old_row.values[..], old_row.stamp));
                changed.add(returning, &row, (old, Some(self.writer.last_stamp)), self.run).await?;
            }
            unused.retain(|(key, _)| !self.written_keys.contains_key(key));
            self.unlock(unused).await;
            if !proposals.is_empty() {
                // These rows lock their other unique keys before the next one waits.
                self.writer.finish().await?;
            }
        }
        failure
    }

    /// Checks a row, and computes its keys.
    async fn propose(&mut self, row: Row) -> Result<Proposal, SqlError> {
        self.writer.check(privilege::INSERT, &row).await?;
        let mut keys = Vec::with_capacity(self.indexes.len());
        for at in &self.indexes {
            let Some((key, hash)) = self.key(*at, &row).await? else { continue };
            let index_ref = self.access.index_ref(self.access.descriptor.indexes[*at].id);
            let target = LockTarget::Vacancy;
            keys.push((*at, KeyLock { index_ref, key, hash, mode: LockMode::Exclusive, target }));
        }
        Ok(Proposal { row, keys })
    }

    /// Inserts a row or updates the existing one. Returns the written row, if there is one, and the one that it replaces.
    async fn add_row(
        &mut self,
        proposal: Proposal,
        lookup: &Lookup,
    ) -> Result<Option<(Row, Option<Existing>)>, SqlError> {
        if lookup.has_lost_row {
            return Err(NOT_IN_SNAPSHOT.into());
        }
        let Proposal { row, keys } = proposal;
        for (number, (_, lock)) in keys.iter().enumerate() {
            // A key without a row is no conflict. `found` is `None` if this statement has written the row, and for DO NOTHING.
            let found = match self.written_keys.get(&lock.key) {
                Some(true) => None,
                None if lookup.taken().is_some_and(|(taken, _)| taken == number) => {
                    lookup.existing.as_ref()
                }
                Some(false) | None => continue,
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
        self.writer.insert(&row).await?;
        self.note(&row, true).await?;
        Ok(Some((row, None)))
    }

    /// Whether a row would violate one of the exclusion constraints. Returns `None` after a wait, without the `locks`.
    async fn is_excluded(
        &mut self,
        row: &Row,
        locks: &mut NewLocks,
    ) -> Result<Option<bool>, SqlError> {
        self.writer.finish().await?; // the earlier rows of the statement count, too
        let table = &self.access.descriptor;
        let context = &self.run.context;
        let converted_row =
            self.writer.converts().then(|| table.row_from(&self.named.descriptor, row));
        for at in &self.exclusions {
            let index = &table.indexes[*at];
            if index.options.deferred.is_some() {
                return Err(SqlError::new(
                    sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters",
                ));
            }
            let values = super::constraints::keys(
                &self.access,
                context,
                index,
                converted_row.as_ref().unwrap_or(row),
            )
            .await?;
            if let Some(values) = values.filter(|all| !all.iter().any(Datum::is_null)) {
                let result = is_excluded(&self.access, index, values, locks, context).await?;
                if result != Some(false) {
                    return Ok(result);
                }
            }
        }
        Ok(Some(false))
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
            self.writer.skip(old);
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
        let table = &self.named.descriptor;
        if table.parent.is_some()
            && !table.has_parts()
            && !Box::pin(is_within(table, &new, &self.run.context)).await?
        {
            return Err(moved_by_conflict());
        }
        if self.lock != LockMode::Exclusive
            && self.key_columns.iter().any(|at| old.values[*at] != new[*at])
        {
            let context = &self.run.context;
            let locking = Locking { mode: LockMode::Exclusive, wait: context.facts.wait };
            let keys = vec![old.key.clone()];
            Box::pin(self.access.lock(&context.open.txn, keys, locking, CommandNumber::NEWEST))
                .await?;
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

    /// Takes the locks of the first rows, and returns what they have found. The result is empty if the first row must be
    /// looked up again after a wait.
    async fn look_up(&self, proposals: &[Proposal]) -> Result<Vec<Lookup>, SqlError> {
        let txn = &self.run.context.open.txn;
        let read_at = txn.read_timestamp();
        let mut lookups = self.lock_keys(proposals).await?;

        // An entry of a unique index does not show that its row is being written, so DO NOTHING asks for that row too.
        let mut rows = Vec::new();
        let mut places = Vec::new();
        for (place, (proposal, lookup)) in proposals.iter().zip(&lookups).enumerate() {
            let Some((number, entry)) = lookup.taken() else { continue };
            let (at, lock) = &proposal.keys[number];
            let index = &self.access.descriptor.indexes[*at];
            let (mode, target) = match self.plan.update {
                _ if self.written_keys.contains_key(&lock.key) => continue,
                Some(_) => (self.lock, LockTarget::Key),
                None if index.primary => continue,
                None => (lock.mode, lock.target),
            };
            let (key, hash) =
                self.access.routed(vec![self.access.row_of_unique(index, entry)])?.swap_remove(0);
            rows.push(KeyLock { index_ref: self.access.rows(), key, hash, mode, target });
            places.push(place);
        }
        let may_wait =
            places.first() == Some(&0) && lookups.iter().all(|lookup| lookup.locks.is_empty());
        let mut locked = self.lock(&rows, may_wait).await?;
        if locked.is_empty() && places.first() == Some(&0) {
            self.unlock(Vec::from_iter(
                lookups.iter_mut().flat_map(|lookup| lookup.locks.drain(..)),
            ))
            .await;
            lookups.truncate(1);
            locked = self.lock(&rows[..1], true).await?;
        }

        // The usable rows end before one that is busy or has lost its key.
        let mut count =
            places.get(locked.len()).map_or(lookups.len(), |place| lookups.len().min(*place));
        for ((outcome, new_lock), (place, lock)) in
            locked.into_iter().zip(places.into_iter().zip(&rows))
        {
            let lookup = &mut lookups[place];
            lookup.locks.extend(new_lock);
            if place < count && !self.adopt(&proposals[place], lookup, lock, outcome).await? {
                count = place;
            }
        }
        let mut surplus = Vec::from_iter(lookups.drain(count..).flat_map(|lookup| lookup.locks));
        surplus.retain(|lock| !lookups.iter().any(|lookup| lookup.locks.contains(lock)));
        self.unlock(surplus).await;

        for (proposal, lookup) in proposals.iter().zip(&lookups) {
            for ((at, lock), outcome) in proposal.keys.iter().zip(&lookup.outcomes) {
                // The lock of a row has returned a later version than that of its primary key.
                if lookup.existing.is_none() || !self.access.descriptor.indexes[*at].primary {
                    self.check_visible(outcome)?;
                    txn.record_outcome(lock, outcome, read_at).await?;
                }
            }
        }
        Ok(lookups)
    }

    /// Locks the keys of the first rows, unless they have a row. The result is empty after a wait for a later key of the first row.
    async fn lock_keys(&self, proposals: &[Proposal]) -> Result<Vec<Lookup>, SqlError> {
        let keys = proposals.iter().flat_map(|proposal| &proposal.keys);
        let keys = Vec::from_iter(keys.map(|(_, lock)| lock.clone()));
        let mut locked = self.lock(&keys, true).await?.into_iter();
        let mut lookups = Vec::with_capacity(proposals.len());
        for proposal in proposals {
            let mut lookup = Lookup::default();
            for (outcome, new_lock) in locked.by_ref().take(proposal.keys.len()) {
                lookup.locks.extend(new_lock);
                if lookup.taken().is_none() {
                    lookup.outcomes.push(outcome);
                }
            }
            let Some((_, busy)) =
                proposal.keys.get(lookup.outcomes.len()).filter(|_| lookup.taken().is_none())
            else {
                lookups.push(lookup);
                continue;
            };
            lookup.locks.retain(|lock| !lookups.iter().any(|earlier| earlier.locks.contains(lock)));
            self.unlock(lookup.locks).await;
            if lookups.is_empty() {
                let awaited = self.lock(std::slice::from_ref(busy), true).await?;
                self.unlock(awaited.into_iter().filter_map(|(_, new_lock)| new_lock).collect())
                    .await;
            }
            break;
        }
        Ok(lookups)
    }

    /// Returns the outcomes of the first locks. One that is taken comes with its key and its earlier mode.
    async fn lock(
        &self,
        locks: &[KeyLock],
        may_wait: bool,
    ) -> Result<Vec<(LockOutcome, Option<(Key, LockMode)>)>, SqlError> {
        if locks.is_empty() {
            return Ok(Vec::new());
        }
        let txn = &self.run.context.open.txn;
        let modes = Vec::from_iter(locks.iter().map(|lock| txn.held_mode(&lock.key)));
        let wait = if may_wait { self.run.context.facts.wait } else { LockWait::No };
        let scope = LockScope { command: CommandNumber::NEWEST, since: None, wait };
        let outcomes = match txn.lock_in_order(locks, scope).await {
            Err(TxnError::LockTimeout) if !may_wait => Vec::new(),
            outcomes => outcomes.map_err(|failure| self.run.context.write_error(failure))?,
        };
        let with_lock = |(outcome, (lock, mode)): (LockOutcome, (&KeyLock, LockMode))| {
            (outcome, (txn.held_mode(&lock.key) != mode).then(|| (lock.key.clone(), mode)))
        };
        Ok(outcomes.into_iter().zip(locks.iter().zip(modes)).map(with_lock).collect())
    }

    async fn unlock(&self, locks: NewLocks) {
        if !locks.is_empty() {
            Box::pin(self.run.context.open.txn.unlock(locks)).await;
        }
    }

    /// Adds the newest version of the conflicting row to a lookup. Returns `false` if it no longer has the key.
    async fn adopt(
        &self,
        proposal: &Proposal,
        lookup: &mut Lookup,
        lock: &KeyLock,
        outcome: LockOutcome,
    ) -> Result<bool, SqlError> {
        let context = &self.run.context;
        let txn = &context.open.txn;
        let is_update = self.plan.update.is_some();
        let Some(found) = outcome.found().cloned() else {
            // The error comes in the turn of this row. A further lookup would find its key free.
            lookup.has_lost_row = is_update && context.open.isolation == Isolation::RepeatableRead;
            return Ok(lookup.has_lost_row);
        };
        let (at, wanted) = &proposal.keys[lookup.outcomes.len() - 1];
        if !is_update {
            if found.version <= Some(txn.read_timestamp()) {
                return Ok(true);
            }
            let route = Route::Hash(wanted.hash);
            let entry =
                txn.await_writer(wanted.index_ref, route, wanted.key.clone(), LockWait::No).await;
            let has_key =
                entry.is_ok_and(|entry| entry.as_ref() == lookup.taken().map(|(_, entry)| entry));
            return if has_key { self.check_visible(&outcome).map(|()| true) } else { Ok(false) };
        }
        self.check_visible(&outcome)?;
        let row = decoded(self.row_form(), found, CommandNumber::NEWEST, context).await?;
        let has_key = self.key(*at, &row.values).await?.is_some_and(|(key, _)| key == wanted.key);
        if has_key {
            txn.record_outcome(lock, &outcome, txn.read_timestamp()).await?;
            lookup.existing = Some(Rc::new(row));
        }
        Ok(has_key)
    }

    /// Fails with 40001 at REPEATABLE READ if a lock has found a row that is later than the snapshot.
    fn check_visible(&self, outcome: &LockOutcome) -> Result<(), SqlError> {
        let open = &self.run.context.open;
        let is_later =
            outcome.found().is_some_and(|found| Some(open.txn.read_timestamp()) < found.version);
        if is_later && open.isolation == Isolation::RepeatableRead {
            Err(NOT_IN_SNAPSHOT.into())
        } else {
            Ok(())
        }
    }
}
