//! Keeps the roles and privileges of an open transaction up to date, whatever its snapshot is.
//!
//! If the cluster has a newer catalog than the snapshot, that one decides on access (`Catalog::present`). Except at SERIALIZABLE,
//! it also describes the tables and types.
//! See `docs/decisions/0340-newest-privileges.md`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;

use futures_util::future::{Either, select};

use super::OpenTransaction;
use crate::context::services::Services;
use crate::store::load::{load_catalog, reload_catalog};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::types::Isolation;
use shardforge_planner::catalog::authorize::{Authority, Operation};
use shardforge_planner::catalog::snapshot::Catalog;

/// What a transaction keeps about privileges.
#[derive(Default)]
pub(super) struct HeldAuthority {
    /// The newest committed catalog, if the transaction reads an older one.
    present: RefCell<Option<Rc<Catalog>>>,
    /// The client has chosen the snapshot, or it is stale. Later tables do not exist in it.
    is_earlier: Cell<bool>,
    used: RefCell<Option<Box<UsedAuthority>>>,
    /// The catalog before the first schema change that has read newer rows than the snapshot.
    pub(super) before_changes: RefCell<Option<Rc<Catalog>>>,
    /// A newer catalog than that of the snapshot, if the transaction's own definitions may refer to its objects.
    base_of_changes: RefCell<Option<Rc<Catalog>>>,
}

/// What has permitted the changes of the catalog in a transaction.
struct UsedAuthority {
    /// The catalog before the first change.
    first: Rc<Catalog>,
    database: u32,
    roles: BTreeSet<u32>,
    /// The role, the operation and the object.
    operations: BTreeSet<(u32, Operation, u32)>,
}

impl HeldAuthority {
    pub(super) fn new(is_earlier: bool) -> Self {
        Self { is_earlier: Cell::new(is_earlier), ..Self::default() }
    }

    /// Whether a newer catalog than that of the snapshot decides on access.
    pub(super) fn is_ahead(&self) -> bool {
        self.present.borrow().is_some()
    }
}

impl OpenTransaction {
    /// Whether the privileges of this transaction are certain to be the newest ones.
    pub fn has_newest_authority(&self) -> bool {
        self.txn.leased_catalog_version() == Some(self.authority_version())
    }

    fn authority_version(&self) -> u64 {
        let present = self.authority.present.borrow().as_ref().map_or(0, |now| now.version());
        present.max(self.txn.catalog_version())
    }

    /// Makes the newest roles, privileges and routines apply.
    pub async fn renew_authority(&self, services: &Services) -> Result<(), SqlError> {
        if self.has_newest_authority() {
            Ok(())
        } else {
            Box::pin(self.load_authority(services)).await
        }
    }

    async fn load_authority(&self, services: &Services) -> Result<(), SqlError> {
        let version = self.authority_version();
        let present = match self.txn.is_stale() {
            true => newer_catalog_if_reachable(version, services).await?,
            false => newer_catalog(version, services).await?,
        };
        let Some(present) = present else { return Ok(()) };
        self.set_present(present).await
    }

    /// Makes a committed catalog decide on access, unless the transaction has one that is as new.
    pub(super) async fn set_present(&self, present: Rc<Catalog>) -> Result<(), SqlError> {
        if present.version() <= self.authority_version() {
            return Ok(());
        }
        let catalog = self.with_present(&self.catalog().await?, Rc::clone(&present)).await?;
        self.catalog.replace(Some(catalog));
        self.authority.present.replace(Some(present));
        Ok(())
    }

    /// Returns to the snapshot's version after a schema change that has used a `newest` catalog.
    pub(super) async fn rebase(
        &self,
        newest: Rc<Catalog>,
        services: &Services,
    ) -> Result<(), SqlError> {
        self.authority.base_of_changes.replace(Some(Rc::clone(&newest)));
        self.authority.present.replace(Some(newest));
        self.renew_catalog(services).await
    }

    /// Returns the catalog of the snapshot without the transaction's own changes, if these may refer to objects that it lacks.
    fn unchanged_snapshot(&self) -> Option<Rc<Catalog>> {
        self.authority.base_of_changes.borrow().as_ref()?;
        let before = self.authority.before_changes.borrow().clone();
        before.filter(|before| {
            self.catalog_is_own.get() && before.version() == self.txn.catalog_version()
        })
    }

    /// Reads the catalog of a transaction that has changed it.
    pub(super) async fn load_own_catalog(&self) -> Result<Rc<Catalog>, SqlError> {
        if let Some(snapshot) = self.unchanged_snapshot() {
            if !self.authority.is_ahead() {
                self.authority.present.replace(self.authority.base_of_changes.borrow().clone());
            }
            return self.with_authority(snapshot).await;
        }
        let outdated = self.outdated.take();
        // An earlier state keeps the number of the present version.
        let catalog = match self.is_earlier() {
            true => {
                load_catalog(&self.txn, self.txn.catalog_version(), outdated.as_deref()).await?
            }
            false => reload_catalog(&self.txn, outdated.as_deref()).await?,
        };
        self.with_authority(Rc::new(catalog)).await
    }

    /// Returns what the system views show of the transaction's catalog: the snapshot with its own changes. If these were made to
    /// newer definitions, the views show those too.
    pub fn shown_catalog(&self, catalog: Rc<Catalog>) -> Rc<Catalog> {
        if self.unchanged_snapshot().is_some() { catalog } else { catalog.of_snapshot() }
    }

    /// Prepares a catalog that was read at the timestamp of this transaction for its statements.
    pub(super) async fn with_authority(
        &self,
        catalog: Rc<Catalog>,
    ) -> Result<Rc<Catalog>, SqlError> {
        let is_overtaken = |present: &mut Rc<Catalog>| {
            present.version() <= catalog.version() && !self.authority.is_earlier.get()
        };
        self.authority.present.borrow_mut().take_if(is_overtaken);
        let Some(present) = self.authority.present.borrow().clone() else {
            return Ok(self.with_late_indexes(catalog));
        };
        Box::pin(self.with_present(&catalog, present)).await
    }

    /// Keeps scans from the indexes that this transaction has built from newer rows than those of its snapshot.
    fn with_late_indexes(&self, catalog: Rc<Catalog>) -> Rc<Catalog> {
        let before = self.authority.before_changes.borrow();
        let Some(before) = before.as_ref().filter(|_| self.catalog_is_own.get()) else {
            return catalog;
        };
        let tables = self.txn.table_uses();
        let old = Vec::from_iter(tables.iter().filter_map(|(id, _)| before.table_of_rows(*id)));
        Rc::new(catalog.with_late_indexes(&old))
    }

    async fn with_present(
        &self,
        catalog: &Rc<Catalog>,
        mut present: Rc<Catalog>,
    ) -> Result<Rc<Catalog>, SqlError> {
        let is_earlier = self.authority.is_earlier.get();
        let adopts = self.isolation != Isolation::Serializable && !is_earlier;
        if adopts || self.catalog_is_own.get() && !is_earlier {
            // The view also keeps the commit above the schema changes whose descriptors the transaction uses.
            let _view = self.txn.view_newest().await?;
            if self.catalog_is_own.get() {
                // Its own changes apply too.
                present =
                    Rc::new(load_catalog(&self.txn, present.version(), Some(&present)).await?);
            }
        }
        let catalog = Rc::new(Rc::clone(catalog).of_snapshot().with_present(present, is_earlier));
        if !adopts {
            return Ok(catalog);
        }
        let keeps_storage = self.isolation == Isolation::RepeatableRead;
        Ok(self
            .with_late_indexes(Rc::new(catalog.adopt_present(keeps_storage, |id| self.is_new(id)))))
    }

    /// Loads the catalog of an earlier state. Roles, privileges and policies remain those of the present.
    pub async fn load_earlier_catalog(&self) -> Result<(), SqlError> {
        self.authority.present.replace(Some(self.catalog().await?.of_snapshot()));
        self.authority.is_earlier.set(true);
        self.catalog_changed();
        self.catalog().await.map(drop)
    }

    /// Whether the transaction reads a state that its client has chosen, or a stale one.
    pub fn is_earlier(&self) -> bool {
        self.authority.is_earlier.get()
    }

    /// Records that a role begins to change the catalog.
    pub fn note_definition(&self, catalog: &Rc<Catalog>, database: u32, role: u32) {
        let mut used = self.authority.used.borrow_mut();
        let used = used.get_or_insert_with(|| {
            let (roles, operations) = Default::default();
            let first = Rc::clone(catalog);
            Box::new(UsedAuthority { first, database, roles, operations })
        });
        used.roles.insert(role);
    }

    /// Records a permitted operation, if the transaction has begun to change the catalog.
    pub fn note_permitted(&self, role: u32, operation: Operation, oid: u32) {
        if let Some(used) = &mut *self.authority.used.borrow_mut() {
            used.operations.insert((role, operation, oid));
        }
    }

    /// Fails with 0A000 if the transaction has written a descriptor that some nodes may be unable to read.
    async fn check_cluster_version(&self, services: &Services) -> Result<(), SqlError> {
        let version = services.config.node_services.cluster_version();
        if services.config.version_max <= version {
            return Ok(());
        }
        self.catalog_changed();
        if let Some(name) = self.catalog().await?.unsupported_field(version) {
            let message = "a definition of this transaction needs a newer cluster version";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                .detail(format!("It has the field \"{name}\"."))
                .hint("Run `shardforge cluster finalize`."));
        }
        Ok(())
    }

    /// Fails with 42501 if a role has lost a privilege with which it has changed the catalog.
    pub(super) async fn confirm_authority(&self, services: &Services) -> Result<(), SqlError> {
        self.check_cluster_version(services).await?;
        let Some(used) = self.authority.used.take() else { return Ok(()) };
        let first = used.first.present();
        let database = used.database;
        if used
            .roles
            .iter()
            .any(|&role| !Authority { catalog: first, database, role }.is_superuser())
        {
            self.confirm_quota(services).await?;
        }
        let Some(now) = newer_catalog(first.version(), services).await? else {
            return Ok(());
        };
        let both = |role| [first, &*now].map(|catalog| Authority { catalog, database, role });
        let is_revoked = |&(role, operation, oid): &(u32, Operation, u32)| {
            let permits = both(role).map(|authority| authority.authorize(operation, oid).is_ok());
            permits == [true, false] && now.secured(database, oid).is_some()
        };
        if used.roles.iter().map(|role| both(*role)).any(|[first, now]| now.is_weaker_than(first))
            || used.operations.iter().any(is_revoked)
        {
            let message =
                "permission denied to commit: the role has lost privileges during the transaction";
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
        }
        Ok(())
    }
}

/// Returns the newest committed catalog if it is newer than `version`.
async fn newer_catalog(version: u64, services: &Services) -> Result<Option<Rc<Catalog>>, SqlError> {
    let source = &services.source;
    let newest = source.oracle().catalog_version(source.deadline()).await?;
    if newest <= version {
        return Ok(None);
    }
    Ok(Some(match services.catalog.at(newest) {
        Some(catalog) => catalog,
        None => services.catalog.refresh(source).await?,
    }))
}

/// As [`newer_catalog`]. Without a majority, the newest catalog that this node has read counts.
async fn newer_catalog_if_reachable(
    version: u64,
    services: &Services,
) -> Result<Option<Rc<Catalog>>, SqlError> {
    match select(pin!(services.source.loss_of_majority()), pin!(newer_catalog(version, services)))
        .await
    {
        Either::Left(_) => {
            Ok(services.catalog.newest().filter(|newest| version < newest.version()))
        }
        Either::Right((newer, _)) => newer,
    }
}
