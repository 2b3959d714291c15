//! The stored position of a subscription.
//!
//! # Invariants
//!
//! * A transaction that applies changes also writes the position. So each change is applied once.
//! * It commits only if its worker was the last one to start, and if the definition has not changed since.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use crate::replication::slots;
use shardforge_base::codec::is_default;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::Format;
use shardforge_base::identifier::quote_ident;
use shardforge_base::key::Key;
use shardforge_kv::knob;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{LockWait, WriteKind};
use shardforge_planner::catalog::authorize::{Authority, Reach};
use shardforge_planner::catalog::descriptor::{DatabaseDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::subscription::Subscription;
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};
use shardforge_sql::context::services::Services;
use shardforge_sql::store::rows;

/// A subscription is disabled after so many attempts in a row that have ended without a result.
pub(super) const ATTEMPTS_MAX: u8 = 5;

/// What a subscription has applied. Positions are LSNs of the publisher, and times are those of `timestamptz`.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SubscriptionProgress {
    /// The OID of the subscription.
    pub oid: u32,
    /// The revision of its definition that the last worker has used.
    pub revision: u64,
    /// A random number that identifies that worker.
    pub turn: u64,
    /// All commits before this position are applied.
    pub position: u64,
    /// The publisher's time at that position, and this cluster's time when it was stored.
    #[serde(default, skip_serializing_if = "is_default")]
    pub times: Option<[i64; 2]>,
    /// The tables that wait for their first copy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub uncopied: BTreeSet<u32>,
    /// The tables whose copies are ahead of the stream, with the positions of their snapshots.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copied: BTreeMap<u32, u64>,
    /// The rows that the last copies have received.
    pub copied_rows: u64,
    /// The updates and deletions that have found no row.
    pub missing_rows: u64,
    /// The numbers of errors in the stream and in copies.
    pub error_counts: [u64; 2],
    /// Why the subscription does not advance.
    #[serde(default, skip_serializing_if = "is_default")]
    pub error: Option<String>,
    /// The commit position of the transaction at which the stream has last failed. Those up to it are applied one by one.
    pub failed_at: u64,
    /// The workers that have failed since one has stored a later position or a copy.
    pub failures: u32,
    /// The workers that have begun to write rows since the last commit of rows, and have ended by a crash or a panic or still run.
    pub attempts: u8,
}

impl Descriptor for SubscriptionProgress {
    const TABLE: SystemTable = SystemTable::Subscriptions;
    const FORMAT: Format = shardforge_base::format::SUBSCRIPTION;
    shardforge_planner::named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key(&self.oid.to_be_bytes())
    }
}

/// Returns the error 40001, which ends a worker that is no longer the current one.
pub(super) fn replaced() -> SqlError {
    SqlError::serialization("the subscription has another definition or another worker")
}

impl SubscriptionProgress {
    /// Returns the progress for the present definition of its subscription, which ALTER SUBSCRIPTION may have changed.
    pub fn for_definition(mut self, subscription: &Subscription) -> Self {
        // Each table has the revision that has requested its copy. Requests since the last worker's revision are new.
        let requested =
            subscription.tables.iter().filter(|(_, revision)| self.revision < **revision);
        self.uncopied.extend(requested.map(|(oid, _)| *oid));
        // A table no longer waits if it was removed, or added again without a copy, which revision 0 stands for.
        self.uncopied
            .retain(|oid| subscription.tables.get(oid).is_some_and(|revision| 0 < *revision));
        // A new definition may have removed the cause of the crashes.
        let attempts = if self.revision == subscription.revision { self.attempts } else { 0 };
        Self { oid: subscription.oid, revision: subscription.revision, attempts, ..self }
    }

    /// Replaces the stored progress by the result of `edit`, and returns that. Locks the definition and the progress.
    /// Fails with 40001 if the definition has another revision than `self`, or if `edit` returns `None`.
    pub(super) async fn edit(
        &self,
        txn: &Transaction,
        database: &DatabaseDescriptor,
        edit: impl Fn(Self) -> Option<Self>,
    ) -> Result<Self, SqlError> {
        let newest =
            rows::find::<DatabaseDescriptor>(txn, database.key(), LockMode::Shared).await?;
        newest
            .iter()
            .flat_map(|newest_database| &newest_database.subscriptions)
            .find(|subscription| {
                (subscription.oid, subscription.revision) == (self.oid, self.revision)
            })
            .ok_or_else(replaced)?;
        let old =
            rows::lock::<Self>(txn, self.key(), LockWait::Timeout(knob::request_timeout())).await?;
        let new =
            edit(old.as_ref().map(|stored_row| (*stored_row.value).clone()).unwrap_or_default())
                .ok_or_else(replaced)?;
        let kind = if old.is_some() {
            WriteKind::Put(new.encode())
        } else {
            WriteKind::Insert(new.encode())
        };
        rows::write(txn, Self::TABLE, self.key(), kind, old.and_then(|stored_row| stored_row.seen))
            .await?;
        Ok(new)
    }
}

/// Writes an encoded progress in the transaction of a worker. Fails with 40001 if another worker has started.
pub async fn advance(
    encoded: &[u8],
    txn: &Transaction,
    database: &DatabaseDescriptor,
) -> Result<(), SqlError> {
    let new = SubscriptionProgress::decode(encoded).map_err(|_| {
        SqlError::new(sqlstate::INVALID_BINARY_REPRESENTATION, "invalid position of a subscription")
    })?;
    let replace = |old: SubscriptionProgress| {
        let attempts = old.attempts.min(new.attempts);
        (old.turn == new.turn).then(|| SubscriptionProgress { attempts, ..new.clone() })
    };
    new.edit(txn, database, replace).await.map(drop)
}

/// Removes the positions of dropped subscriptions. Returns an alarm for each subscription that an error has stopped.
pub(in crate::replication) async fn check(
    services: &Services,
    catalog: &Catalog,
    all: Vec<SubscriptionProgress>,
) -> Result<Vec<String>, SqlError> {
    let mut alarms = Vec::new();
    for progress in all {
        match catalog.databases().find_map(|database| {
            Some((
                database,
                database
                    .subscriptions
                    .iter()
                    .find(|subscription| subscription.oid == progress.oid)?,
            ))
        }) {
            Some((database, subscription))
                if progress.error.is_some()
                    && (subscription.is_enabled
                        || subscription.disables_on_error
                        || ATTEMPTS_MAX <= progress.attempts) =>
            {
                alarms.push(format!(
                    "subscription {} has stopped in database {}: see shardforge_subscriptions",
                    quote_ident(&subscription.name),
                    quote_ident(&database.name)
                ))
            }
            Some(_) => {}
            None => drop(
                slots::commit(services, async |txn| {
                    Ok(rows::remove(txn, SystemTable::Subscriptions, progress.key(), LockWait::No)
                        .await?)
                })
                .await?,
            ),
        }
    }
    Ok(alarms)
}

/// One run of a subscription. It ends with its first error.
pub(super) struct Worker {
    pub(super) services: Rc<Services>,
    pub(super) database: Rc<DatabaseDescriptor>,
    pub(super) subscription: Subscription,
    /// What its next commit stores.
    pub(super) progress: RefCell<SubscriptionProgress>,
    /// Whether it has begun to count its attempt.
    is_counted: Cell<bool>,
}

impl Worker {
    pub(super) fn new(
        services: &Rc<Services>,
        database: &Rc<DatabaseDescriptor>,
        subscription: &Subscription,
    ) -> Self {
        Self {
            services: Rc::clone(services),
            database: Rc::clone(database),
            subscription: subscription.clone(),
            progress: RefCell::default(),
            is_counted: Cell::new(false),
        }
    }

    /// Stores that this worker begins to write rows, and so to run the code of their tables. Only the first call does that.
    pub(super) async fn begin_attempt(&self) -> Result<(), SqlError> {
        if self.is_counted.replace(true) {
            return Ok(());
        }
        let new = self.update(|progress| progress.attempts += 1);
        let count = |old: SubscriptionProgress| {
            // An earlier worker may have subtracted its attempt meanwhile.
            let attempts = new.attempts.min(old.attempts.saturating_add(1));
            (old.turn == new.turn).then_some(SubscriptionProgress { attempts, ..old })
        };
        slots::commit(&self.services, async |txn| new.edit(txn, &self.database, count).await)
            .await
            .map(drop)
    }

    /// Keeps the attempt of this worker counted: [`Self::refund_attempt`] then does nothing.
    pub(super) fn keep_attempt(&self) {
        self.is_counted.set(false);
    }

    /// Subtracts the attempt of a worker that has ended without a crash. It does so even if a later worker has started.
    pub(super) async fn refund_attempt(&self) {
        if !self.is_counted.take() {
            return;
        }
        let key = self.progress.borrow().key();
        slots::commit_when_available(&self.services, async |txn| {
            let wait = LockWait::Timeout(knob::request_timeout());
            if let Some(old) = rows::lock::<SubscriptionProgress>(txn, key.clone(), wait).await?
                && let Some(attempts) = old.value.attempts.checked_sub(1)
            {
                rows::replace(
                    txn,
                    &old,
                    &SubscriptionProgress { attempts, ..(*old.value).clone() },
                )
                .await?;
            }
            Ok(())
        })
        .await;
    }

    /// Fails with 42501 if the checks and triggers of a partition would run with rights that its owner lacks.
    pub(super) fn check_partitions(
        &self,
        catalog: &Catalog,
        table: &Rc<TableDescriptor>,
    ) -> Result<(), SqlError> {
        let is_trusted = |role| {
            Authority { catalog, database: table.database, role }
                .reaches(table.owner, Reach::Privileges)
        };
        let Some(other) = catalog
            .partition_tree(table)
            .into_iter()
            .find(|partition| !is_trusted(partition.owner))
        else {
            return Ok(());
        };
        Err(SqlError::new(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("partition {} has another owner than table {}", other.name, table.name),
        )
        .hint("Give both the same owner."))
    }

    /// Changes the progress, and returns a copy.
    pub(super) fn update(
        &self,
        change: impl FnOnce(&mut SubscriptionProgress),
    ) -> SubscriptionProgress {
        change(&mut self.progress.borrow_mut());
        self.progress.borrow().clone()
    }
}
