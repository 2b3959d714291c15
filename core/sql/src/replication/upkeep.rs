//! Removes the changes that all slots have confirmed, and ends the slots that were abandoned. The leader of the system shard does this.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;

use super::creation::set_recording;
use super::slots::{self, ReplicationSlots, SlotPhase};
use crate::context::services::Services;
use shardforge_base::error::SqlError;
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_planner::catalog::snapshot::Catalog;

/// The state between two rounds. A new leader begins without it.
#[derive(Default)]
pub(crate) struct SlotUpkeep {
    /// For each database that has recorded: the position up to which its log is empty.
    trimmed: BTreeMap<u32, Timestamp>,
    /// Since when the session of a slot is missing, by the slot's turn.
    orphans: BTreeMap<u64, Mono>,
}

impl SlotUpkeep {
    /// Starts a round, unless one is running or no database records. A running round has taken the state.
    pub(crate) fn start(shared: &Rc<RefCell<Option<Self>>>, services: &Rc<Services>) {
        let records = services
            .catalog
            .newest()
            .is_some_and(|all| all.databases().any(|own| own.records_changes));
        let is_due = |own: &mut Self| {
            (records || !own.trimmed.is_empty()) && !services.source.is_oracle_remote()
        };
        let Some(mut state) = shared.borrow_mut().take_if(is_due) else { return };
        let (shared, own) = (Rc::clone(shared), Rc::clone(services));
        services.clock.spawn_detached(async move {
            // After a failure, the next round continues.
            let _ = own.contained(pin!(state.round(&own))).await;
            shared.replace(Some(state));
        });
    }

    async fn round(&mut self, services: &Services) -> Result<(), SqlError> {
        let (catalog, all, now) = {
            let txn = slots::begin(services).await?;
            (
                services.catalog.of(&txn).await?,
                ReplicationSlots::read(&txn).await?,
                txn.read_timestamp(),
            )
        };
        let recording = || catalog.databases().filter(|own| own.records_changes);
        for database in recording().map(|own| own.oid).chain(all.0.values().map(|own| own.database))
        {
            self.trimmed.entry(database).or_default();
        }
        self.drop_orphans(services, &catalog, &all).await?;
        invalidate_lagging(services, &all, now).await?;
        for (database, trimmed) in &mut self.trimmed {
            // A later slot begins after `now`.
            let needed = all.valid_in(*database).map(|own| own.confirmed).fold(now, Ord::min);
            while *trimmed < needed {
                *trimmed = trim(services, *database, [*trimmed, needed]).await?;
            }
        }
        self.trimmed.retain(|oid, _| recording().any(|own| own.oid == *oid));
        for database in recording().filter(|own| all.valid_in(own.oid).next().is_none()) {
            let txn = slots::begin(services).await?;
            set_recording(&txn, database, false, LockWait::No).await?;
            if ReplicationSlots::edit_in(&txn, |all, _| {
                Ok(all.valid_in(database.oid).next().is_none())
            })
            .await?
            {
                txn.commit().await?;
            }
        }
        Ok(())
    }

    /// Drops the slots of dropped databases, and those that have outlived the session that they need.
    async fn drop_orphans(
        &mut self,
        services: &Services,
        catalog: &Catalog,
        all: &ReplicationSlots,
    ) -> Result<(), SqlError> {
        let mut bound = all.0.values().filter(|own| own.needs_holder()).peekable();
        let sessions =
            if bound.peek().is_some() { services.all_sessions().await } else { Vec::new() };
        let (now, missing) =
            (services.clock.now().mono, bound.filter(|own| own.session(&sessions).is_none()));
        self.orphans = missing
            .map(|own| (own.turn, self.orphans.get(&own.turn).copied().unwrap_or(now)))
            .collect();
        for (name, slot) in &all.0 {
            let is_orphan = self
                .orphans
                .get(&slot.turn)
                .is_some_and(|since| knob::slot_orphan_time() <= now.since(*since));
            if is_orphan || catalog.databases().all(|own| own.oid != slot.database) {
                ReplicationSlots::edit(services, |all, _| {
                    Ok((all.0.get(name) == Some(slot)).then(|| all.0.remove(name)))
                })
                .await?;
            }
        }
        Ok(())
    }
}

/// Marks the slots as lost that have not confirmed an old change.
async fn invalidate_lagging(
    services: &Services,
    all: &ReplicationSlots,
    now: Timestamp,
) -> Result<(), SqlError> {
    let lag_ms = services.server.borrow().slot_lag_max.as_millis() as u64;
    let oldest = Timestamp::from_unix_ms(now.unix_ms().saturating_sub(lag_ms));
    for (name, slot) in
        all.0.iter().filter(|(_, own)| own.phase == SlotPhase::Ready && own.confirmed < oldest)
    {
        let (old, _) = slots::begin(services)
            .await?
            .recorded_commits(slot.database, [slot.confirmed, oldest])
            .await?;
        let Some(last) = old.last() else { continue };
        let lose = |all: &mut ReplicationSlots, _| {
            Ok(all
                .0
                .get_mut(name)
                .filter(|own| own.confirmed < last.at)
                .map(|own| own.phase = SlotPhase::Lost))
        };
        ReplicationSlots::edit(services, lose).await?;
    }
    Ok(())
}

/// Removes the first transactions between two positions. Returns the position that it has reached.
async fn trim(
    services: &Services,
    database: u32,
    between: [Timestamp; 2],
) -> Result<Timestamp, TxnError> {
    let txn = slots::begin(services).await?;
    let (commits, reached) = txn.recorded_commits(database, between).await?;
    for commit in &commits {
        txn.remove_recorded(commit).await?;
    }
    txn.commit().await.map(|_| reached)
}
