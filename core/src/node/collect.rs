//! Removes old row versions from this node's stores.
//!
//! Each replica cleans its own store. What it removes is not replicated, only the threshold up to which it may.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::host::ShardHost;
use super::places::MissingPlaces;
use super::shared::Shared;
use crate::replica::request::Horizon;
use crate::storage::port::{Collection, StorageEffect, StorageEvent};
use crate::txn::error::TxnError;

/// Pause between two steps, so that flushes and snapshots do not wait.
const PAUSE: Duration = Duration::from_millis(5);

/// Starts the periodic work. At most one report and one removal for each store are in progress.
#[derive(Default)]
pub(super) struct Collector {
    reporting: Rc<Cell<bool>>,
    missing: Rc<MissingPlaces>,
}

impl Collector {
    /// Reports which versions this node needs, raises the thresholds of the shards that it leads, and cleans its
    /// stores.
    pub(super) fn check(&self, shared: &Rc<Shared>) {
        if !self.reporting.replace(true) {
            let (reporting, missing) = (Rc::clone(&self.reporting), Rc::clone(&self.missing));
            let reporter = Rc::clone(shared);
            shared.step.spawn_detached(async move {
                // After a failure, the next heartbeat leads to another attempt.
                let _ = report(&reporter, &missing).await;
                reporting.set(false);
            });
        }
        for host in shared.all_hosts() {
            if host.collecting.get() || host.store.condition.is_damaged() {
                continue;
            }
            if let Some(task) = next_task(&host) {
                host.collecting.set(true);
                shared.step.spawn_detached(clean(Rc::clone(shared), host, task));
            }
        }
    }
}

async fn report(shared: &Shared, missing: &MissingPlaces) -> Result<(), TxnError> {
    let Some(source) = shared.txns.borrow().clone() else { return Ok(()) };
    let Horizon { expired, unused, .. } = source.report_horizon().await?;
    let expired = if shared.recovery.needs_space.get() { unused } else { expired };
    for host in shared.all_hosts() {
        host.replica.expire(expired).await;
    }
    missing.check(shared, expired).await
}

fn next_task(host: &ShardHost) -> Option<Collection> {
    let machine = &host.machine.machine;
    machine.dead_versions().next_task(machine.threshold())
}

async fn clean(shared: Rc<Shared>, host: Rc<ShardHost>, first: Collection) {
    // RocksDB skips a deleted range in its files at once, but key by key in the same memtable.
    host.flush().await;
    let mut next = Some(first);
    while let Some(task) = next {
        if let Some(kept) = remove(&shared, &host, task.clone()).await {
            host.machine.machine.dead_versions().cleaned(&task, kept);
        }
        next = next_task(&host);
    }
    host.store.condition.has_garbage.set(true);
    host.collecting.set(false);
}

/// Removes old versions. Returns the number of those that remain, or `None` if the store could not be cleaned.
async fn remove(shared: &Shared, host: &ShardHost, mut task: Collection) -> Option<u64> {
    let (store, mut kept) = (host.shard, 0);
    loop {
        // A snapshot that is being installed may contain a tombstone and not yet the versions that it hides.
        if host.group.is_installing()
            || host.store.condition.is_damaged()
            || host.machine.machine.threshold() < task.threshold
        {
            return None;
        }
        let step = task.clone();
        let asked = shared.outbox.ask(|token| StorageEffect::Collect { token, store, task: step });
        let Ok(StorageEvent::Collected(_, Ok(collected))) = asked.await else { return None };
        kept += collected.kept;
        match collected.resume {
            Some(rest) => task.span = rest,
            None => return Some(kept),
        }
        shared.step.sleep(PAUSE).await;
    }
}
