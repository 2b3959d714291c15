//! The newest catalog snapshot that this node has read, shared by its sessions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;

use crate::store::load::load_catalog;
use shardforge_base::id::TableId;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::step::ambient::pause_if_spent;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::ports::TableDefinitions;
use shardforge_kv::txn::source::TxnSource;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{Isolation, TxnOptions};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::index::BuildPhase;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::update::RowChanges;

/// Holds the newest snapshot that was read.
#[derive(Debug, Default)]
pub struct CatalogCache {
    newest: RefCell<Option<Rc<Catalog>>>,
    /// The highest version that was cached.
    version: Cell<u64>,
    /// The last snapshot of a stale transaction. It may be older than the newest one for a long time.
    stale: RefCell<Option<Rc<Catalog>>>,
}

impl CatalogCache {
    /// Returns the cached snapshot if it has exactly this version.
    pub fn at(&self, version: u64) -> Option<Rc<Catalog>> {
        let newest = self.newest.borrow();
        newest.as_ref().filter(|catalog| catalog.version() == version).map(Rc::clone)
    }

    /// Returns the cached snapshot, whatever its version is.
    pub fn newest(&self) -> Option<Rc<Catalog>> {
        self.newest.borrow().clone()
    }

    /// Returns the snapshot at the transaction's timestamp. Reads the catalog through the transaction if the
    /// cached snapshot has another version. The transaction must not have changed the catalog.
    ///
    /// # Errors
    ///
    /// Those of the reads.
    pub async fn of(&self, txn: &Transaction) -> Result<Rc<Catalog>, TxnError> {
        let version = txn.catalog_version();
        if let Some(catalog) = self.at(version) {
            return Ok(catalog);
        }
        if let Some(catalog) =
            self.stale.borrow().as_ref().filter(|catalog| catalog.version() == version)
        {
            return Ok(Rc::clone(catalog));
        }
        let catalog = Rc::new(load_catalog(txn, version, self.newest().as_deref()).await?);
        if txn.is_stale() {
            self.stale.replace(Some(Rc::clone(&catalog)));
        }
        self.offer(&catalog);
        Ok(catalog)
    }

    /// Returns the current snapshot. Without a lease for the cached one, it starts a transaction to find the version.
    ///
    /// # Errors
    ///
    /// Those of the reads.
    pub async fn refresh(&self, source: &Rc<TxnSource>) -> Result<Rc<Catalog>, TxnError> {
        if let Some(catalog) = source.leased_catalog_version().and_then(|newest| self.at(newest)) {
            return Ok(catalog);
        }
        let isolation = Isolation::Serializable;
        let options = TxnOptions { isolation, read_only: true, autocommit: true, replays: 0 };
        let txn = source.begin(options);
        txn.begin_statement().await?;
        let catalog = self.of(&txn).await?;
        txn.commit().await?;
        Ok(catalog)
    }

    /// Loads the schema changes that were acknowledged, if the cluster answers. It needs no request while the node has a lease
    /// for the cached version.
    pub async fn follow(&self, source: &Rc<TxnSource>) {
        if source.leased_catalog_version().is_none_or(|newest| self.version.get() < newest)
            && !source.lacks_majority()
        {
            // Ignore a failure. A stale read can do with the cached snapshot, and any other statement fails later.
            let _ = Box::pin(self.refresh(source)).await;
        }
    }

    /// Caches the result of a schema change that this cell has committed at `at`, if it has the version that was replaced.
    pub async fn adopt(&self, replaced: u64, at: Timestamp, changes: RowChanges) {
        let Some(before) = self.at(replaced) else { return };
        let before = Catalog::clone(&before);
        // After a failure the next statement reads the rows, and reports the error.
        if let Ok(after) =
            before.changed(replaced + 1, at, changes, Vec::new(), pause_if_spent).await
        {
            self.offer(&Rc::new(after));
        }
    }

    /// Drops the cached snapshot. An older one does not take its place.
    pub fn clear(&self) {
        self.newest.take();
        self.stale.take();
    }

    /// Caches a snapshot if it is newer than the cached one.
    fn offer(&self, catalog: &Rc<Catalog>) {
        let mut newest = self.newest.borrow_mut();
        if self.version.get() + u64::from(newest.is_some()) <= catalog.version() {
            self.version.set(catalog.version());
            *newest = Some(Rc::clone(catalog));
        }
    }
}

impl TableDefinitions for CatalogCache {
    fn are_kept<'a>(
        &'a self,
        tables: &'a BTreeSet<TableId>,
        locked: &'a [TableId],
        [before, after]: &'a [Transaction; 2],
    ) -> LocalBoxFuture<'a, Result<bool, TxnError>> {
        Box::pin(async move {
            let cached = self.at(before.catalog_version());
            let after = self.of(after).await?;
            let before = match cached {
                Some(catalog) => catalog,
                None => self.of(before).await?,
            };
            // The keys of a new partition have belonged to the default one. Each search for them has used that.
            let has_unused_default = |old: &TableDescriptor| {
                let default = old.routing().and_then(|routing| routing.default_part());
                let default = default.and_then(|oid| before.table_by_oid(oid));
                default.is_some_and(|part| !tables.contains(&part.id) && !locked.contains(&part.id))
            };
            let may_miss_rows = |old: &Rc<TableDescriptor>| {
                after.table_of_rows(old.id).is_some_and(|new| {
                    old.partitions() != new.partitions()
                        && !(new.has_gained_partitions(old) && has_unused_default(old))
                })
            };
            if locked.iter().filter_map(|id| before.table_of_rows(*id)).any(may_miss_rows) {
                return Ok(false);
            }
            // An online build replaces the storage of its index before any query reads it.
            let is_unread = |index: &IndexDescriptor| {
                index.options.build.is_some_and(|build| {
                    matches!(build.phase, BuildPhase::DeleteOnly | BuildPhase::WriteOnly)
                })
            };
            Ok(tables.iter().filter_map(|id| before.table_of_rows(*id)).all(|old| {
                after.table_of_rows(old.id).is_some_and(|new| {
                    let has_index = |id| new.indexes.iter().any(|new_index| new_index.id == id);
                    old.dropped.len() == new.dropped.len()
                        && old.indexes.iter().all(|index| is_unread(index) || has_index(index.id))
                })
            }))
        })
    }
}
