//! Removes the changes that all slots have confirmed, and ends the slots that were abandoned. The leader of the system shard does this.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;

use super::creation::set_recording;
use super::slots::{self, ReplicationSlots, SlotPhase};
use super::subscriber::progress;
use shardforge_base::error::SqlError;
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::services::Services;
use shardforge_sql::store::rows;

/// The state between two rounds. A new leader begins without it.
#[derive(Default)]
pub struct SlotUpkeep {
    /// For each database that has recorded: the position up to which its log is empty.
    trimmed: BTreeMap<u32, Timestamp>,
    /// Since when the session of a slot is missing, by the slot's turn.
    orphans: BTreeMap<u64, Mono>,
    /// A version of the catalog at which there was no slot and no subscription. The first of either changes the version.
    idle_at: Option<u64>,
}

impl SlotUpkeep {
    /// Starts a round, unless one is running or there is no work. A running round has taken the state.
    pub fn start(shared: &Rc<RefCell<Option<Self>>>, services: &Rc<Services>) {
        if services.source.is_oracle_remote() {
            services.replication_alarms.take();
            return;
        }
        let version = services.catalog.newest().map(|catalog| catalog.version());
        let Some(mut state) = shared.borrow_mut().take_if(|state| state.idle_at != version) else {
            return;
        };
        let shared = Rc::clone(shared);
        let task_services = Rc::clone(services);
        services.clock.spawn_detached(async move {
            // After a failure, the next round continues.
            let _ = task_services.contained(pin!(state.round(&task_services))).await;
            shared.replace(Some(state));
        });
    }

    async fn round(&mut self, services: &Services) -> Result<(), SqlError> {
        // Read the catalog, the slots and the progress of subscriptions from one snapshot.
        let (catalog, all, progress, now) = {
            let txn = slots::begin(services).await?;
            (
                services.catalog.of(&txn).await?,
                ReplicationSlots::read(&txn).await?,
                rows::load_all(&txn).await?,
                txn.read_timestamp(),
            )
        };
        let recording = || catalog.databases().filter(|database| database.records_changes);
        for database in recording()
            .map(|database| database.oid)
            .chain(all.0.values().map(|slot| slot.database))
            .filter(|oid| *oid != 0)
        {
            self.trimmed.entry(database).or_default();
        }

        // Drop the abandoned slots, and compute the alarms.
        self.drop_orphans(services, &catalog, &all).await?;
        services.replication_alarms.replace(
            [
                check_lag(services, &all, now).await?,
                progress::check(services, &catalog, progress).await?,
            ]
            .concat(),
        );

        // Remove the changes of each database that all its slots have confirmed.
        for (database, trimmed) in &mut self.trimmed {
            // A later slot begins after `now`.
            let needed = all.valid_in(*database).map(|slot| slot.confirmed).fold(now, Ord::min);
            while *trimmed < needed {
                *trimmed = trim(services, *database, [*trimmed, needed]).await?;
            }
        }
        self.trimmed.retain(|oid, _| recording().any(|database| database.oid == *oid));

        // Without slots, recording and subscriptions, no round is needed until the catalog changes.
        let is_idle = all.0.is_empty()
            && catalog
                .databases()
                .all(|database| !database.records_changes && database.subscriptions.is_empty());
        self.idle_at = is_idle.then(|| catalog.version());

        // Stop recording in the databases without a valid slot. Check this again in the transaction that stops it.
        for database in recording().filter(|database| all.valid_in(database.oid).next().is_none()) {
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
        let mut bound = all.0.values().filter(|slot| slot.needs_holder()).peekable();
        let sessions =
            if bound.peek().is_some() { services.all_sessions().await } else { Vec::new() };
        let now = services.clock.now().mono;
        let missing = bound.filter(|slot| slot.session(&sessions).is_none());
        self.orphans = missing
            .map(|slot| (slot.turn, self.orphans.get(&slot.turn).copied().unwrap_or(now)))
            .collect();
        for (name, slot) in &all.0 {
            let is_orphan = self
                .orphans
                .get(&slot.turn)
                .is_some_and(|since| knob::slot_orphan_time() <= now.since(*since));
            if is_orphan
                || slot.database != 0
                    && catalog.databases().all(|database| database.oid != slot.database)
            {
                ReplicationSlots::edit(services, |all, _| {
                    Ok((all.0.get(name) == Some(slot)).then(|| all.0.remove(name)))
                })
                .await?;
            }
        }
        Ok(())
    }
}

/// Marks the slots as lost that have not confirmed an old change. Returns an alarm for each that has used half of its time.
async fn check_lag(
    services: &Services,
    all: &ReplicationSlots,
    now: Timestamp,
) -> Result<Vec<String>, SqlError> {
    let lag_max = services.server.borrow().slot_lag_max;
    let history = services.source.clock_history().await?;
    let [oldest, late] = [lag_max, lag_max / 2].map(|age| history.expired_at(now, age));
    let mut alarms = Vec::new();
    for (name, slot) in &all.0 {
        // Find the first unconfirmed change, if it is older than half of the allowed lag.
        let first = match slot.phase {
            SlotPhase::Lost => {
                alarms.push(format!(
                    "replication slot {name} is lost: drop it, and let its consumer begin anew"
                ));
                None
            }
            SlotPhase::Starting => None,
            SlotPhase::Ready if late <= slot.confirmed => None,
            SlotPhase::Ready if slot.database == 0 => Some(slot.confirmed.next()),
            SlotPhase::Ready => slots::begin(services)
                .await?
                .recorded_commits(slot.database, [slot.confirmed, late])
                .await?
                .0
                .first()
                .map(|commit| commit.at),
        };
        let Some(first) = first else { continue };
        alarms.push(format!("replication slot {name} has used half of replication.max_slot_lag_sec: start its consumer, or drop it"));
        // Beyond the whole lag the slot is lost, unless it has confirmed the change meanwhile.
        if first <= oldest {
            let lose = |all: &mut ReplicationSlots, _| {
                Ok(all
                    .0
                    .get_mut(name)
                    .filter(|stored_slot| stored_slot.confirmed < first)
                    .map(|stored_slot| stored_slot.phase = SlotPhase::Lost))
            };
            ReplicationSlots::edit(services, lose).await?;
        }
    }
    Ok(alarms)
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
