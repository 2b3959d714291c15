//! Savepoints of an open transaction: what ROLLBACK TO restores beyond writes and locks.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::OpenTransaction;
use crate::context::notify::NotificationMark;
use crate::context::references::{ConstraintModes, ReferencesMark};
use crate::context::routine_state::RoutineSavepoint;
use crate::context::services::Services;
use crate::store::numbers::Restarted;
use crate::store::publish;
use crate::store::rows;
use shardforge_base::error::SqlError;
use shardforge_base::id::TableId;
use shardforge_base::table_lock::{TableLockMode, TableLockModes};
use shardforge_kv::txn::types::{Isolation, LockWait};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::system_table::Descriptor;

/// How long to wait for the lock on a descriptor. The transaction normally holds it.
const WAIT: LockWait = LockWait::Timeout(std::time::Duration::from_secs(10));

/// The state of a transaction when a savepoint was set.
#[derive(Debug)]
pub(super) struct SavedState {
    catalog_is_own: bool,
    changed_catalog: bool,
    new_tables: BTreeMap<TableId, bool>,
    /// The lowest accepted descriptor versions of the tables in `fenced`, by oid.
    fences: BTreeMap<u32, u32>,
    tables: Rc<[(TableId, TableLockModes)]>,
    new_sequences: BTreeSet<u32>,
    /// The number of changes of sequences.
    altered_sequences: usize,
    /// The number of dropped sequences.
    dropped_sequences: usize,
    restarted: BTreeMap<u32, Restarted>,
    notifications: NotificationMark,
    constraint_modes: ConstraintModes,
    deferred: ReferencesMark,
    routines: RoutineSavepoint,
}

/// A savepoint within a statement.
#[derive(Clone, Copy, Debug)]
pub struct InnerSavepoint {
    /// Its number in the transaction.
    pub number: usize,
    /// The number of saved states before it was set.
    states_before: usize,
}

impl OpenTransaction {
    /// Sets a savepoint. The others are addressed by their positions, from 0.
    ///
    /// A bulk load cannot be undone. So rows of tables that exist now are buffered from now on.
    pub fn set_savepoint(&self) {
        self.end_bulk_loads();
        let tables = self.table_uses();
        self.savepoints.borrow_mut().push(Rc::new(SavedState {
            tables,
            catalog_is_own: self.catalog_is_own.get(),
            changed_catalog: self.changed_catalog.get(),
            new_tables: self.new_tables.borrow().clone(),
            fences: self.fences(),
            new_sequences: self.new_sequences.borrow().clone(),
            altered_sequences: self.altered_sequences.borrow().len(),
            dropped_sequences: self.dropped_sequences.borrow().len(),
            restarted: self.restarted.borrow().clone(),
            notifications: self.notifications.borrow().mark(),
            routines: self.routines.borrow().savepoint(),
            constraint_modes: self.constraint_modes.borrow().clone(),
            deferred: self.deferred.borrow().mark(),
        }));
        self.txn.set_savepoint();
    }

    /// Sets a savepoint within a statement, which may have one that only covers writes.
    pub fn set_inner_savepoint(&self) -> InnerSavepoint {
        let number = self.txn.savepoint_count();
        let before = self.savepoints.borrow().len();
        self.set_savepoint();
        let mut savepoints = self.savepoints.borrow_mut();
        let state = Rc::clone(&savepoints[before]);
        savepoints.resize(number + 1, state);
        InnerSavepoint { number, states_before: before }
    }

    /// Removes a savepoint of [`Self::set_inner_savepoint`]. What was done since stays.
    pub fn release_inner_savepoint(&self, savepoint: InnerSavepoint) {
        self.release_savepoint(savepoint.number);
        self.savepoints.borrow_mut().truncate(savepoint.states_before);
    }

    /// Removes a savepoint and the later ones. What was done since stays.
    pub fn release_savepoint(&self, savepoint: usize) {
        self.savepoints.borrow_mut().truncate(savepoint);
        self.txn.release_savepoint(savepoint);
    }

    /// Restores the state at a savepoint, and removes the later savepoints. May be repeated.
    ///
    /// # Errors
    ///
    /// If the catalog cannot be read. The transaction cannot continue then.
    pub async fn roll_back_to(
        &self,
        savepoint: usize,
        services: &Services,
    ) -> Result<(), SqlError> {
        let Some(state) = self.savepoints.borrow().get(savepoint).cloned() else { return Ok(()) };
        self.savepoints.borrow_mut().truncate(savepoint + 1);
        self.above_awaited.borrow_mut().clear();
        self.txn.undo_writes(savepoint).await?;
        let has_own_catalog = self.catalog_is_own.replace(state.catalog_is_own);
        if has_own_catalog {
            self.outdate_catalog();
            self.drop_uncommitted_values(services, state.altered_sequences);
        }
        self.changed_catalog.set(state.changed_catalog);
        self.new_tables.borrow_mut().clone_from(&state.new_tables);
        self.new_sequences.borrow_mut().clone_from(&state.new_sequences);
        self.dropped_sequences.borrow_mut().truncate(state.dropped_sequences);
        self.restore_restarted(&state.restarted);
        self.routines.borrow_mut().roll_back(&state.routines);
        self.notifications.borrow_mut().rewind(state.notifications);
        self.constraint_modes.borrow_mut().clone_from(&state.constraint_modes);
        self.deferred.borrow_mut().rewind(&state.deferred);
        if self.fences() == state.fences
            || Box::pin(self.publish_undone(savepoint, &state, services)).await?
        {
            self.txn.release_locks(savepoint).await;
            self.txn.restore_table_uses(&self.with_sequences(&state.tables, services));
        } else {
            // The locks on the descriptors are still needed. These may be newer than the snapshot, which must stay.
            let _view = match self.isolation {
                Isolation::RepeatableRead => Some(self.txn.view_newest().await?.with_catalog()),
                Isolation::ReadCommitted | Isolation::Serializable => None,
            };
            self.replace_refused().await?;
        }
        if self.has_begun() && !self.catalog_is_own.get() {
            self.renew_catalog(services).await?;
        }
        Ok(())
    }

    /// Adds the sequences that the transaction has used or changed to earlier table locks. As in PostgreSQL, they stay locked.
    fn with_sequences(
        &self,
        earlier: &[(TableId, TableLockModes)],
        services: &Services,
    ) -> Vec<(TableId, TableLockModes)> {
        let mut all = BTreeMap::from_iter(earlier.iter().copied());
        let catalog = services.catalog.newest();
        for (id, modes) in self.txn.table_uses() {
            let is_sequence =
                catalog.as_ref().is_some_and(|all| all.sequence_by_oid(id.0).is_some());
            let draws = [TableLockMode::RowExclusive, TableLockMode::ShareRowExclusive];
            if is_sequence && draws.into_iter().any(|mode| modes.contains(mode)) {
                let kept = all.entry(id).or_default();
                *kept = kept.with(TableLockMode::RowExclusive);
            }
        }
        all.into_iter().collect()
    }

    /// Returns the tables that the transaction uses. Savepoints share a list that has not changed.
    fn table_uses(&self) -> Rc<[(TableId, TableLockModes)]> {
        let used: Rc<[_]> = self.txn.table_uses().into();
        let last = self.savepoints.borrow().last().map(|state| Rc::clone(&state.tables));
        last.filter(|last| *last == used).unwrap_or(used)
    }

    fn fences(&self) -> BTreeMap<u32, u32> {
        self.fenced.borrow().iter().map(|(oid, (_, version))| (*oid, *version)).collect()
    }

    /// Sequences keep the values that were drawn since the savepoint, unless they were restarted since.
    fn restore_restarted(&self, old: &BTreeMap<u32, Restarted>) {
        let mut restarted = self.restarted.borrow_mut();
        restarted.retain(|oid, now| old.get(oid).is_some_and(|old| old.is_same_restart(now)));
        for (oid, old) in old {
            restarted.entry(*oid).or_insert_with(|| old.clone());
        }
    }

    /// Publishes the descriptors that were fenced since a savepoint under later versions, in transactions of their own. The table
    /// locks keep other transactions waiting meanwhile. Returns `false` if this transaction must write the descriptors itself.
    async fn publish_undone(
        &self,
        savepoint: usize,
        state: &SavedState,
        services: &Services,
    ) -> Result<bool, SqlError> {
        let is_undone = |oid: &u32, version: &u32| state.fences.get(oid) != Some(version);
        let mut undone = self.fenced.borrow().clone();
        undone.retain(|oid, (_, version)| is_undone(oid, version));
        let keys = undone.values().map(|(old, _)| old.value.key()).collect();
        // At SERIALIZABLE the later descriptors would need a later snapshot.
        if self.isolation == Isolation::Serializable
            || !self.txn.release_descriptors(savepoint, keys).await
        {
            return Ok(false);
        }
        for (oid, (old, version)) in undone {
            if publish::publish(&services.catalog, &services.source, old.value.id, version)
                .await
                .is_err()
            {
                return Ok(false);
            }
            self.fenced.borrow_mut().remove(&oid);
        }
        self.renew_catalog(services).await?;
        self.renew_within_statement(services).await.map(|()| true)
    }

    /// Gives the tables whose shards refuse the restored descriptors a later version of them.
    pub(super) async fn replace_refused(&self) -> Result<(), SqlError> {
        let fenced: Vec<_> = self.fenced.borrow().values().cloned().collect();
        for (old, version) in fenced {
            let locked = rows::lock::<TableDescriptor>(&self.txn, old.value.key(), WAIT).await?;
            let Some(locked) = locked.filter(|locked| locked.value.version < version) else {
                continue;
            };
            publish::put(&self.txn, &locked, version).await?;
            self.changed_catalog.set(true);
            self.catalog_changed();
        }
        Ok(())
    }
}
