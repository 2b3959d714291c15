//! Registers the tables that a transaction uses, and waits for their schema changes.
//!
//! At REPEATABLE READ, a reader keeps its snapshot after such a wait. A writer needs the new descriptor, so it moves to a later
//! timestamp. See `docs/decisions/0340-newest-privileges.md`.

use super::OpenTransaction;
use crate::context::services::Services;
use shardforge_base::error::SqlError;
use shardforge_base::id::TableId;
use shardforge_kv::replica::request::TableUse;
use shardforge_kv::txn::types::{Isolation, LockWait};
use shardforge_planner::catalog::snapshot::Catalog;

impl OpenTransaction {
    /// Registers the tables of a statement, so that schema changes wait for this transaction. If a schema change of
    /// one of them is in progress, returns this table; the statement must wait for it. A statement with `is_brief` is
    /// not registered if it is the only one of its transaction.
    pub fn use_tables(&self, tables: &[(TableId, TableUse)], is_brief: bool) -> Option<TableId> {
        if let Some(refused) = self.refused.borrow_mut().pop() {
            return Some(refused);
        }
        if self.authority.is_ahead()
            && let Some(late) = self.admit_late_tables(tables)
        {
            return Some(late);
        }
        let is_closed = |(table, what): &&(TableId, TableUse)| match self.autocommit && is_brief {
            true => self.txn.is_closed(*table, *what),
            false => !self.txn.use_table(*table, *what),
        };
        // A closed timestamp precedes the schema change, and the wait would need a majority.
        tables
            .iter()
            .find(|table_use| is_closed(table_use) && !self.txn.is_stale())
            .map(|(table, _)| *table)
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
        tables: &[(TableId, TableUse)],
        wait: LockWait,
        services: &Services,
    ) -> Result<(), SqlError> {
        // The first statement may take its snapshot after the wait.
        let has_snapshot = self.isolation == Isolation::RepeatableRead
            && !self.is_earlier()
            && (1 < self.statements.get() || self.read_only.get());
        let closed = tables.iter().filter(|(table, what)| self.txn.is_closed(*table, *what));
        for table in [first].into_iter().chain(closed.map(|(table, _)| *table)) {
            match has_snapshot {
                true => self.txn.await_opening(table, wait).await.map(drop)?,
                false => self.txn.await_table(table, wait).await?,
            }
        }
        if has_snapshot {
            // The lease of the catalog's version may be older than the schema change.
            self.set_present(services.catalog.refresh(&services.source).await?).await?;
            let catalog = self.catalog().await?;
            if self.written(tables).any(|id| is_outdated(&catalog, id)) {
                self.txn.renew_timestamp().await?;
            }
        }
        self.renew_catalog(services).await?;
        self.renew_authority(services).await.map(drop)
    }

    /// Prepares the use of tables that were created or altered after the snapshot. Returns one for which the transaction must move to
    /// a later timestamp.
    fn admit_late_tables(&self, tables: &[(TableId, TableUse)]) -> Option<TableId> {
        let catalog = self.held_catalog().filter(|_| !self.is_earlier())?;
        let mut late =
            tables.iter().map(|(id, _)| *id).filter(|id| catalog.table_of_rows(*id).is_none());
        let has_altered = tables.iter().any(|(id, _)| is_altered(&catalog, *id));
        late.find(|id| !self.txn.use_late_table(*id))
            .or_else(|| self.written(tables).find(|id| has_altered && is_outdated(&catalog, *id)))
    }

    /// Returns the tables that a statement writes. In a read-only transaction it fails before, unless they are its own.
    fn written(&self, tables: &[(TableId, TableUse)]) -> impl Iterator<Item = TableId> {
        let written =
            tables.iter().filter(|(_, what)| *what == TableUse::Write && !self.read_only.get());
        written.map(|(id, _)| *id)
    }
}

fn is_altered(catalog: &Catalog, id: TableId) -> bool {
    catalog.table_of_rows(id).is_some_and(|table| catalog.is_altered(table.oid))
}

/// Whether a table of the snapshot has a newer descriptor, or none any more.
fn is_outdated(catalog: &Catalog, id: TableId) -> bool {
    let version = |catalog: &Catalog| catalog.table_of_rows(id).map(|table| table.version);
    is_altered(catalog, id)
        || version(catalog).is_some_and(|old| version(catalog.present()) != Some(old))
}
