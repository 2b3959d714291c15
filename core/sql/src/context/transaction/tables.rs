//! Takes the table locks of statements, and updates the catalog after a wait.
//!
//! At REPEATABLE READ, a transaction keeps its snapshot after such a wait, and uses the newest descriptors with it.
//! See `docs/decisions/0340-newest-privileges.md`.

use std::rc::Rc;

use futures_util::future::LocalBoxFuture;

use super::OpenTransaction;
use crate::context::services::Services;
use shardforge_base::error::{ErrorCause, SqlError};
use shardforge_base::id::TableId;
use shardforge_base::table_lock::TableLockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{Isolation, LockWait};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::SystemTable;

const REPLACED: TxnError =
    TxnError::Serialization("a table was rewritten or truncated after the snapshot");

/// Whether the timestamp of a transaction is its snapshot already. As in PostgreSQL, some statements do not take the snapshot.
#[derive(Clone, Copy, Default, Eq, PartialEq)]
pub(super) enum SnapshotUse {
    #[default]
    Unused,
    /// Only such statements have run. The next one gets a new timestamp.
    Postponed,
    /// A plan has run.
    Used,
}

/// Returns a lock that a statement would have to wait for, if its binding has failed. The error may be gone after that wait.
pub fn closed_table(error: &SqlError, services: &Services) -> Option<(TableId, TableLockMode)> {
    let Some(ErrorCause::Unbound(locks)) = &error.cause else { return None };
    locks.iter().copied().find(|(table, mode)| services.source.has_closed(*table, *mode))
}

impl OpenTransaction {
    /// Registers the tables of a statement, so that schema changes wait for this transaction. If a schema change of
    /// one of them is in progress, returns this table; the statement must wait for it. A statement with `is_brief` is
    /// not registered if it is the only one of its transaction.
    pub fn use_tables(
        &self,
        tables: &[(TableId, TableLockMode)],
        is_brief: bool,
    ) -> Option<TableId> {
        self.snapshot_use.set(SnapshotUse::Used);
        if let Some(refused) = self.refused.borrow_mut().pop() {
            return Some(refused);
        }
        if self.authority.is_ahead()
            && let Some(late) =
                self.replaced_table(tables).or_else(|| self.admit_late_tables(tables))
        {
            return Some(late);
        }
        let is_brief = is_brief && self.autocommit && !self.txn.may_lock_objects();
        let is_closed = |(table, what): &&(TableId, TableLockMode)| match is_brief {
            true => self.txn.is_closed(*table, *what),
            false => !self.txn.use_table(*table, *what),
        };
        // A closed timestamp precedes the schema change, and the wait would need a majority.
        let closed = tables.iter().find(|table_use| is_closed(table_use) && !self.txn.is_stale());
        if closed.is_none() {
            self.above_awaited.borrow_mut().clear();
        }
        closed.map(|(table, _)| *table)
    }

    /// Returns the catalog with which a statement is planned. After a wait for a partition at REPEATABLE READ, scans read the partitions
    /// from before that wait, as in PostgreSQL. They so find a row of the snapshot that has left the default partition for a new one.
    #[inline]
    pub fn for_plans(&self, catalog: Rc<Catalog>) -> Rc<Catalog> {
        match &self.above_awaited.borrow()[..] {
            [] => catalog,
            earlier => Rc::new(catalog.with_earlier_partitions(earlier)),
        }
    }

    /// Records the tables above an `awaited` partition that a statement has locked before it. [`Self::for_plans`] reads them.
    fn note_above(&self, awaited: TableId, tables: &[(TableId, TableLockMode)]) {
        let Some(catalog) = self.held_catalog() else { return };
        let Some(part) = catalog.table_of_rows(awaited) else { return };
        let locked = || tables.iter().map(|(id, _)| *id).take_while(|id| *id != awaited);
        let mut known = self.above_awaited.borrow_mut();
        for table in catalog.ancestors(part).filter_map(|child| catalog.parent_of(child)) {
            if locked().any(|id| id == table.id) && known.iter().all(|old| old.oid != table.oid) {
                known.push(Rc::clone(table));
            }
        }
    }

    /// Whether the statement must wait for tables whose shards have refused an earlier attempt.
    pub fn has_refused_tables(&self) -> bool {
        !self.refused.borrow().is_empty()
    }

    /// Waits for the end of the schema changes of `first`, which [`Self::use_tables`] has returned, and of the other tables.
    /// Then reads the new catalog.
    ///
    /// # Errors
    ///
    /// 55P03 if the wait is over first, and 40001 if earlier reads are not valid any more.
    pub async fn await_tables(
        &self,
        first: TableId,
        tables: &[(TableId, TableLockMode)],
        wait: LockWait,
        services: &Services,
    ) -> Result<(), SqlError> {
        // The plan of an early statement may name a table that the newest one does not need.
        self.txn.refuse_early()?;
        let has_snapshot = self.keeps_snapshot();
        let mode = tables.iter().find(|(table, _)| *table == first);
        let mode = mode.map_or(TableLockMode::RowExclusive, |(_, mode)| *mode);
        if has_snapshot {
            self.note_above(first, tables);
            self.txn.take_table_lock(first, mode, wait).await?;
        } else {
            self.txn.await_table(first, mode, wait).await?;
        }
        // Open the other tables whose schema changes have ended. The new plan may not need those that are still locked.
        for &(table, mode) in tables {
            if self.txn.is_closed(table, mode) && !self.try_lock_table(table, mode).await? {
                break;
            }
        }
        self.see_newest_catalog(services).await?;

        // A write needs the new storage of its table, and so a later snapshot.
        match self.replaced_table(tables) {
            None => Ok(()),
            Some(table) if tables.contains(&(table, TableLockMode::AccessShare)) => {
                Err(REPLACED.into())
            }
            Some(_) => {
                self.txn.renew_timestamp().await?;
                self.renew_catalog(services).await
            }
        }
    }

    /// Waits for the schema change that [`closed_table`] finds, and reads the new catalog. The caller then plans again.
    ///
    /// # Errors
    ///
    /// `error` itself if there is no such change, and those of [`Self::await_tables`].
    pub async fn await_definitions(
        &self,
        error: SqlError,
        wait: LockWait,
        services: &Services,
    ) -> Result<(), SqlError> {
        let is_open = |(table, mode): &(TableId, TableLockMode)| !self.txn.is_closed(*table, *mode);
        match closed_table(&error, services).filter(|lock| !is_open(lock) && !self.txn.is_stale()) {
            Some(lock) => self.await_tables(lock.0, &[lock], wait, services).await,
            None => Err(error),
        }
    }

    /// Whether a wait for a table must not change the rows that the transaction reads.
    fn keeps_snapshot(&self) -> bool {
        self.isolation == Isolation::RepeatableRead
            && !self.is_earlier()
            && self.snapshot_use.get() == SnapshotUse::Used
    }

    /// Runs a schema change on the newest rows and definitions, and then returns to the snapshot of REPEATABLE READ.
    ///
    /// # Errors
    ///
    /// Those of `change`. 40001 if a locked table has other storage than in the snapshot, and earlier reads are not valid in a later one.
    pub async fn beside_snapshot<T>(
        &self,
        services: &Services,
        change: LocalBoxFuture<'_, Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        self.use_snapshot();
        if !self.keeps_snapshot() || self.read_only.get() || self.txn.is_stale() {
            return change.await;
        }
        let version = self.txn.catalog_version();
        let snapshot = self.catalog().await?.of_snapshot();
        let first_version =
            self.authority.before_changes.borrow_mut().get_or_insert(snapshot).version();

        let view = self.txn.view_newest().await?.with_catalog();
        self.renew_catalog(services).await?;
        let result = change.await;
        let has_moved = self.txn.catalog_version() != version;
        drop(view);
        if !has_moved {
            return result;
        }

        let newest = services.catalog.refresh(&services.source).await?;
        self.rebase(newest, services).await?;
        let value = result?;
        if first_version != version || self.has_replaced_tables().await? {
            self.txn.renew_timestamp().await?;
            self.renew_catalog(services).await?;
        }
        Ok(value)
    }

    /// Whether another transaction has given new storage to a table that this one has locked.
    async fn has_replaced_tables(&self) -> Result<bool, SqlError> {
        self.catalog().await?;
        let uses = self.txn.table_uses().into_iter();
        let strongest = uses.filter_map(|(id, modes)| Some((id, modes.iter().last()?)));
        Ok(self.replaced_table(&Vec::from_iter(strongest)).is_some())
    }

    /// Lets the next plans use the newest catalog. Call it after a lock from the system shard.
    ///
    /// # Errors
    ///
    /// 40001 if the transaction must move to a later timestamp, at which earlier reads are not valid.
    pub async fn see_newest_catalog(&self, services: &Services) -> Result<(), SqlError> {
        if self.keeps_snapshot() {
            self.set_present(services.catalog.refresh(&services.source).await?).await?;
        } else if !self.is_earlier() {
            self.txn.follow_catalog().await?;
        }
        self.renew_catalog(services).await?;
        self.renew_authority(services).await
    }

    /// Fixes the snapshot of a block, so that it also stays during a wait for a table.
    pub fn use_snapshot(&self) {
        if !self.autocommit {
            self.snapshot_use.set(SnapshotUse::Used);
        }
    }

    /// Lets the next statement take the snapshot, unless an earlier one has. Call it in a statement that reads no rows.
    pub fn postpone_snapshot(&self) {
        if self.snapshot_use.get() == SnapshotUse::Unused && !self.is_earlier() {
            self.snapshot_use.set(SnapshotUse::Postponed);
        }
    }

    /// Locks a relation in any mode until the transaction ends, for LOCK and for maintenance. The catalog may be newer afterwards.
    ///
    /// # Errors
    ///
    /// As [`Self::await_tables`].
    pub async fn lock_relation(
        &self,
        id: TableId,
        mode: TableLockMode,
        wait: LockWait,
        services: &Services,
    ) -> Result<(), SqlError> {
        self.postpone_snapshot();
        if self.is_new(id) || self.txn.is_stale() || mode.is_weak() && self.txn.use_table(id, mode)
        {
            return Ok(());
        }
        if mode < TableLockMode::Share {
            self.txn.take_table_lock(id, mode, wait).await?;
        } else {
            self.txn.begin_definitions(SystemTable::definitions).await?;
            if self.keeps_snapshot() {
                self.txn.take_table_lock(id, mode, wait).await?;
                self.txn.await_prepared(id, wait).await?;
            } else {
                self.txn.lock_tables(&[id], mode, wait).await?;
            }
        }
        self.see_newest_catalog(services).await
    }

    /// Locks a table that a running statement has reached. Returns `false` if the catalog has been renewed, so that the caller must
    /// look the table up and call this again. The statement keeps its snapshot.
    ///
    /// # Errors
    ///
    /// As [`Self::await_tables`].
    pub async fn lock_reached(
        &self,
        table: &TableDescriptor,
        mode: TableLockMode,
        wait: LockWait,
        services: &Services,
    ) -> Result<bool, SqlError> {
        if mode == TableLockMode::RowExclusive {
            self.end_bulk_load(table.id);
        }
        if self.is_new(table.id) || self.txn.table_modes(table.id).contains(mode) {
            return Ok(true);
        }
        if self.authority.is_ahead() && self.replaced_table(&[(table.id, mode)]).is_some() {
            return Err(REPLACED.into());
        }
        if self.txn.use_table(table.id, mode) {
            // A schema change may have begun and ended since the statement has got its catalog.
            let is_replaced = |newest: Rc<Catalog>| {
                self.txn.catalog_version() < newest.version()
                    && newest.table_by_oid(table.oid).is_none_or(|new| table.version < new.version)
            };
            if !services.catalog.newest().is_some_and(is_replaced) {
                self.admit_late_tables(&[(table.id, mode)]);
                return Ok(true);
            }
        } else {
            Box::pin(self.txn.take_table_lock(table.id, mode, wait)).await?;
        }
        Box::pin(self.renew_within_statement(services)).await?;
        self.admit_late_tables(&[(table.id, mode)]);
        Ok(false)
    }

    /// As [`Self::see_newest_catalog`], while a statement runs. The rows that it reads stay the same.
    pub(crate) async fn renew_within_statement(&self, services: &Services) -> Result<(), SqlError> {
        match self.isolation {
            Isolation::Serializable => {
                self.see_newest_catalog(services).await?;
                // The statement goes on, so a catalog with its transaction's own changes must be loaded now.
                self.catalog().await.map(drop)
            }
            Isolation::RepeatableRead | Isolation::ReadCommitted => {
                self.set_present(services.catalog.refresh(&services.source).await?).await
            }
        }
    }

    /// Locks a sequence for `nextval` or `setval`. Returns `false` if it is closed. A single statement only checks that.
    #[inline]
    pub(crate) fn use_sequence(&self, oid: u32) -> bool {
        match self.autocommit {
            true => !self.txn.is_closed(TableId(oid), TableLockMode::RowExclusive),
            false => self.txn.use_table(TableId(oid), TableLockMode::RowExclusive),
        }
    }

    /// Locks a table unless that needs a wait. Returns whether it has.
    pub async fn try_lock_table(
        &self,
        table: TableId,
        mode: TableLockMode,
    ) -> Result<bool, SqlError> {
        match self.txn.take_table_lock(table, mode, LockWait::No).await {
            Err(TxnError::LockTimeout) => Ok(false),
            other => Ok(other.map(|()| true)?),
        }
    }

    /// Returns a table that another transaction has given new storage after the snapshot of REPEATABLE READ, unless the statement
    /// only reads the old one. The new storage would show no rows, and the old one takes no writes or locks.
    fn replaced_table(&self, tables: &[(TableId, TableLockMode)]) -> Option<TableId> {
        let is_checked = self.isolation == Isolation::RepeatableRead && !self.is_earlier();
        let catalog = self.held_catalog().filter(|_| is_checked && self.authority.is_ahead())?;
        let snapshot = Rc::clone(&catalog).of_snapshot();
        let has_other = |table: &TableDescriptor, other: &Catalog| {
            other
                .table_by_oid(table.oid)
                .is_some_and(|same| same.id != table.id && !self.is_new(same.id))
        };
        let is_replaced = |(id, mode): &&(TableId, TableLockMode)| match snapshot.table_of_rows(*id)
        {
            Some(old) => TableLockMode::AccessShare < *mode && has_other(old, catalog.present()),
            None => {
                catalog.present().table_of_rows(*id).is_some_and(|new| has_other(new, &snapshot))
            }
        };
        tables.iter().filter(|(id, _)| !self.is_new(*id)).find(is_replaced).map(|(id, _)| *id)
    }

    /// Prepares the use of tables whose storage was created after the snapshot. Returns one for which the transaction must move to
    /// a later timestamp.
    fn admit_late_tables(&self, tables: &[(TableId, TableLockMode)]) -> Option<TableId> {
        let catalog =
            self.held_catalog().filter(|_| self.authority.is_ahead() && !self.is_earlier())?;
        let snapshot = Rc::clone(&catalog).of_snapshot();
        let is_late = |id: &TableId| {
            snapshot.table_of_rows(*id).is_none()
                && catalog.present().table_of_rows(*id).is_some()
                && !self.is_new(*id)
        };
        tables.iter().map(|(id, _)| *id).filter(is_late).find(|id| !self.txn.use_late_table(*id))
    }
}
