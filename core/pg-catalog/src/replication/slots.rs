//! The replication slots of the cluster. One row of a system table has all of them, and each change is a transaction of its own.
//!
//! # Invariants
//!
//! * The change log of a database has all transactions after the confirmed position of each slot that is not lost.
//! * A session changes a slot only while the slot has its turn. So a session that was taken for dead cannot move the slot.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::codec::is_default;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::Format;
use shardforge_base::key::Key;
use shardforge_base::time::Wall;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::replica::history::KEPT_HISTORY;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{Isolation, LockWait, TxnOptions};
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};
use shardforge_sql::context::activity::SessionView;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::services::Services;
use shardforge_sql::store::rows;

/// The phase of a slot.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum SlotPhase {
    /// It waits for the writers that do not record.
    Starting,
    /// It can be read.
    Ready,
    /// Its changes were removed, because it has lagged for too long.
    Lost,
}

/// A replication slot.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplicationSlot {
    /// The OID of its database. It is 0 for the slot of a backup, which keeps the old row versions of all databases.
    pub database: u32,
    /// Its consumer has all transactions up to this position.
    pub confirmed: Timestamp,
    /// Its phase.
    pub phase: SlotPhase,
    /// Whether it ends with its session.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_temporary: bool,
    /// The process number and the start of the session that uses it. That session may be gone.
    #[serde(default, skip_serializing_if = "is_default")]
    pub holder: Option<(u32, Wall)>,
    /// A random number that identifies this use.
    pub turn: u64,
}

impl ReplicationSlot {
    /// Returns the session that uses it, if that is among the given ones.
    pub fn session<'a>(&self, all: &'a [SessionView]) -> Option<&'a SessionView> {
        all.iter().find(|session| self.holder == Some((session.process, session.connected)))
    }

    pub(super) fn needs_holder(&self) -> bool {
        self.is_temporary || self.phase == SlotPhase::Starting
    }
}

/// All slots by their names.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ReplicationSlots(pub BTreeMap<String, ReplicationSlot>);

impl Descriptor for ReplicationSlots {
    const TABLE: SystemTable = SystemTable::Slots;
    const FORMAT: Format = shardforge_base::format::SLOTS;
    shardforge_planner::named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key_of_name("")
    }
}

/// Begins a transaction that belongs to no session.
pub async fn begin(services: &Services) -> Result<Transaction, TxnError> {
    let txn = services
        .source
        .begin(TxnOptions { isolation: Isolation::ReadCommitted, ..TxnOptions::default() });
    txn.begin_statement().await?;
    Ok(txn)
}

impl ReplicationSlots {
    pub async fn read(txn: &Transaction) -> Result<Self, TxnError> {
        Ok(rows::find(txn, Self::default().key(), LockMode::None).await?.unwrap_or_default())
    }

    /// Returns the slots that need the changes of a database.
    pub(super) fn valid_in(&self, database: u32) -> impl Iterator<Item = &ReplicationSlot> {
        self.0
            .values()
            .filter(move |slot| slot.database == database && slot.phase != SlotPhase::Lost)
    }

    /// Locks the row and changes it. `edit` gets a timestamp that is newer than the lock.
    pub(super) async fn edit_in<T>(
        txn: &Transaction,
        edit: impl Fn(&mut Self, Timestamp) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let old = rows::lock::<Self>(
            txn,
            Self::default().key(),
            LockWait::Timeout(knob::request_timeout()),
        )
        .await?;
        let mut new =
            old.as_ref().map(|stored_row| (*stored_row.value).clone()).unwrap_or_default();
        let kept = |all: &Self| all.valid_in(0).map(|slot| slot.confirmed.0.to_be_bytes()).min();
        let before = kept(&new);
        let result = edit(&mut new, txn.begin_statement().await?)?;
        if !new.0.is_empty() && old.as_ref().is_none_or(|stored_row| stored_row.value.0.is_empty())
        {
            // This starts the upkeep.
            txn.changes_catalog();
        }
        match kept(&new) {
            same if same == before => {}
            Some(at) => {
                rows::put(txn, Self::TABLE, KEPT_HISTORY, at.to_vec().into(), LockWait::Forever)
                    .await?
            }
            None => drop(rows::remove(txn, Self::TABLE, KEPT_HISTORY, LockWait::Forever).await?),
        }
        match old {
            Some(old) => rows::replace(txn, &old, &new).await?,
            None => rows::insert_described(txn, &new).await?,
        }
        Ok(result)
    }

    /// Commits a change. It may be applied twice.
    pub(super) async fn edit<T>(
        services: &Services,
        edit: impl Fn(&mut Self, Timestamp) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        commit(services, async |txn| Self::edit_in(txn, &edit).await).await
    }
}

/// Runs work in a transaction. Repeats it after a conflict or an unknown outcome.
pub async fn commit<T>(
    services: &Services,
    work: impl AsyncFn(&Transaction) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    let attempt = async || -> Result<T, SqlError> {
        let txn = begin(services).await?;
        let result = work(&txn).await?;
        txn.commit().await?;
        Ok(result)
    };
    for _ in 1..knob::slot_attempts_max() {
        match Box::pin(attempt()).await {
            Err(error) if error.state.as_str().starts_with("40") => {
                services.clock.sleep(knob::slot_wait()).await
            }
            done => return done,
        }
    }
    Box::pin(attempt()).await
}

/// As [`commit`], and waits for a majority for some minutes. The work is dropped after that.
pub async fn commit_when_available(
    services: &Services,
    work: impl AsyncFn(&Transaction) -> Result<(), SqlError>,
) {
    const TRIES_MAX: usize = 100;
    for _ in 0..TRIES_MAX {
        if commit(services, &work).await.is_ok() {
            return;
        }
        services.clock.sleep(knob::build_check_every()).await;
    }
}

/// The use of a slot by a session. Dropping it starts to release the slot.
pub struct SlotHold {
    pub(super) services: Rc<Services>,
    pub(super) name: String,
    pub(super) turn: u64,
    /// False after the release, and for a further use of a temporary slot.
    is_owner: bool,
}

/// Authorizes the use of a slot and records it. Returns the value for [`ReplicationSlot::holder`].
pub(super) fn authorize(
    context: &ExecContext,
    action: &'static str,
    name: &str,
) -> Result<Option<(u32, Wall)>, SqlError> {
    if !context.authority(&*context.catalog()?).has(|role| role.options.replication) {
        return Err(
            context.denied("must be superuser or replication role to use replication slots")
        );
    }
    context.audit(
        "replication",
        AuditRecord { action, object: format!("slot {name:.64}"), ..AuditRecord::default() },
    );
    let process = context.facts.info.backend_pid.cast_unsigned();
    Ok(context
        .services
        .clients
        .borrow()
        .get(&process)
        .map(|client| (process, client.activity.connected)))
}

impl SlotHold {
    pub(super) fn new(services: &Rc<Services>, name: &str) -> Self {
        Self {
            services: Rc::clone(services),
            name: name.to_owned(),
            turn: services.random(),
            is_owner: true,
        }
    }

    /// Takes a slot for an action. Its last session may still be ending, so this waits briefly even without `waits`.
    ///
    /// # Errors
    ///
    /// 42501; 42704 if there is no such slot; 55006 if another session uses it.
    pub async fn acquire(
        context: &ExecContext,
        action: &'static str,
        name: &str,
        waits: bool,
    ) -> Result<Self, SqlError> {
        let me = authorize(context, action, name)?;
        let services = &context.services;
        let missing = || {
            SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("replication slot \"{name}\" does not exist"),
            )
        };
        let mut process = 0;
        for _ in 0..if waits { u32::MAX } else { knob::slot_attempts_max() } {
            let seen = ReplicationSlots::read(&begin(services).await?)
                .await?
                .0
                .remove(name)
                .ok_or_else(missing)?;
            // A slot without a database exports the changes of a backup, which needs its own privilege.
            if seen.database == 0 {
                context.authorize_built_in("shardforge_export_changes")?;
            }
            process = seen.holder.map_or(0, |holder| holder.0);
            // Wait while another session that still exists holds the slot.
            if ![None, me].contains(&seen.holder)
                && seen.session(&services.all_sessions().await).is_some()
            {
                services.clock.sleep(knob::slot_wait()).await;
                continue;
            }
            let mut hold = Self::new(services, name);
            // The session holds its own temporary slot already.
            if seen.holder == me && seen.is_temporary {
                (hold.turn, hold.is_owner) = (seen.turn, false);
                return Ok(hold);
            }
            // Take the slot unless another session has taken it since it was read.
            let take = |all: &mut ReplicationSlots, _| {
                let slot =
                    all.0.get_mut(name).filter(|slot| [seen.turn, hold.turn].contains(&slot.turn));
                Ok(slot.map(|slot| (slot.holder, slot.turn) = (me, hold.turn)).is_some())
            };
            if ReplicationSlots::edit(services, take).await? {
                return Ok(hold);
            }
        }
        Err(SqlError::new(
            sqlstate::OBJECT_IN_USE,
            format!("replication slot \"{name}\" is active for PID {process}"),
        ))
    }

    /// Returns the slot. Fails with 55006 if this use has ended, and with 55000 if the slot is lost.
    pub(super) fn find<'a>(
        &self,
        all: &'a mut ReplicationSlots,
    ) -> Result<&'a mut ReplicationSlot, SqlError> {
        let name = &self.name;
        match all.0.get_mut(name).filter(|slot| slot.turn == self.turn) {
            None => Err(SqlError::new(
                sqlstate::OBJECT_IN_USE,
                format!("replication slot \"{name}\" was taken by another session"),
            )),
            Some(slot) if slot.phase == SlotPhase::Lost => Err(SqlError::new(
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                format!("can no longer get changes from replication slot \"{name}\""),
            )
            .detail("An unconfirmed change became older than replication.max_slot_lag_sec.")
            .hint("Drop the slot, and copy the tables again.")),
            Some(slot) => Ok(slot),
        }
    }

    /// Moves the slot forward, at most to the present. Returns its position.
    pub async fn confirm(&self, position: Timestamp) -> Result<Timestamp, SqlError> {
        let advance = |all: &mut ReplicationSlots, now| {
            let slot = self.find(all)?;
            slot.confirmed = position.min(now).max(slot.confirmed);
            Ok(slot.confirmed)
        };
        ReplicationSlots::edit(&self.services, advance).await
    }

    /// Ends the use. With `drops` it removes the slot.
    pub async fn release(mut self, drops: bool) -> Result<(), SqlError> {
        if drops || self.is_owner {
            release(&self.services, &self.name, self.turn, drops).await?;
        }
        self.is_owner = false;
        Ok(())
    }
}

async fn release(services: &Services, name: &str, turn: u64, drops: bool) -> Result<(), SqlError> {
    let free = |all: &mut ReplicationSlots, _| {
        if let Some(slot) = all.0.get_mut(name).filter(|slot| slot.turn == turn) {
            slot.holder = None;
            if drops || slot.needs_holder() {
                all.0.remove(name);
            }
        }
        Ok(())
    };
    ReplicationSlots::edit(services, free).await
}

impl Drop for SlotHold {
    fn drop(&mut self) {
        if self.is_owner {
            let services = Rc::clone(&self.services);
            let name = self.name.clone();
            let turn = self.turn;
            self.services.clock.spawn_detached(async move {
                // Ignore a failure. The slot is free when its session has ended.
                let _ = release(&services, &name, turn, false).await;
            });
        }
    }
}
