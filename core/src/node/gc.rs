//! Removes old row versions from this node's stores.
//!
//! Each replica cleans its own store. What it removes is not replicated, only the threshold up to which it may.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::dropped_tables::MissingPlaces;
use super::host::ShardHost;
use super::shared::Shared;
use shardforge_base::key::{HashRange, Key, Span};
use shardforge_kv::knob;
use shardforge_kv::replica::ports::StoreHandle;
use shardforge_kv::replica::request::Horizon;
use shardforge_kv::storage::port::{Collected, Family};
use shardforge_kv::storage::port::{Collection, StorageEffect, StorageEvent};
use shardforge_kv::txn::error::TxnError;

/// Starts the periodic work. At most one report and one removal for each store are in progress.
#[derive(Default)]
pub(super) struct Collector {
    reporting: Rc<Cell<bool>>,
    trimming: Rc<Cell<bool>>,
    missing: Rc<MissingPlaces>,
}

impl Collector {
    /// Reports which versions this node needs, raises the thresholds of the shards that it leads, and cleans its
    /// stores.
    pub(super) fn check(&self, shared: &Rc<Shared>) {
        if !self.reporting.replace(true) {
            let reporting = Rc::clone(&self.reporting);
            let missing = Rc::clone(&self.missing);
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
            if let Some(hashes) = host.machine.machine.untrimmed_hashes() {
                // One at a time, because each reads and writes a whole store.
                if !self.trimming.replace(true) {
                    host.collecting.set(true);
                    let trimming = Rc::clone(&self.trimming);
                    let trimmer = Rc::clone(shared);
                    shared.step.spawn_detached(async move {
                        trim(&trimmer, &host, hashes).await;
                        host.collecting.set(false);
                        trimming.set(false);
                    });
                }
            } else if let Some(task) = next_task(&host) {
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
    let mut store_bytes = None;
    while let Some(task) = next {
        if let Some(Collected { kept, kept_bytes, .. }) = remove(&shared, &host, task.clone()).await
        {
            host.machine.machine.dead_versions().cleaned(&task, kept);
            // Only VACUUM cleans all tables.
            if task.span.start == Key::MIN {
                *store_bytes.get_or_insert(0) += kept_bytes;
            }
        }
        next = next_task(&host);
    }
    let condition = &host.store.condition;
    condition.has_garbage.set(true);
    if store_bytes
        .is_some_and(|kept| kept / knob::gc_garbage_share() < condition.removed_bytes.get())
        && host.store.perform(StorageEffect::Compact).await.is_ok()
    {
        condition.removed_bytes.set(0);
    }
    host.collecting.set(false);
}

/// Removes the rows that a child has inherited for its sibling, and returns their space. After a failure the next check tries again.
async fn trim(shared: &Shared, host: &ShardHost, hashes: HashRange) {
    let generation = host.store.condition.generation();
    if clean_all(shared, host, hashes).await.is_some()
        && host.store.perform(StorageEffect::Compact).await.is_ok()
        && generation.is_some()
        && generation == host.store.condition.generation()
    {
        host.store.write(host.machine.machine.trimmed());
        shardforge_kv::mark!(ChildTrimmed, host.shard);
        host.flush_wanted.set(true);
    }
}

/// Removes the old versions of all tables, and all versions with other hashes. Returns the bytes that remain for each hash.
pub(super) async fn clean_all(
    shared: &Shared,
    host: &ShardHost,
    hashes: HashRange,
) -> Option<BTreeMap<u16, u64>> {
    let threshold = host.machine.machine.threshold();
    let mut sizes = BTreeMap::new();
    for family in [Family::Data, Family::Index] {
        let span = Span { start: Key::MIN, end: Key::from(vec![0xff; 8]) };
        let task = Collection { family, span, threshold, hashes: Some(hashes) };
        let collected = remove(shared, host, task).await?;
        add(&mut sizes, collected.bytes);
    }
    Some(sizes)
}

fn add(sizes: &mut BTreeMap<u16, u64>, more: BTreeMap<u16, u64>) {
    more.into_iter().for_each(|(hash, bytes)| *sizes.entry(hash).or_default() += bytes);
}

/// Removes old versions. Returns what remains, or `None` if the store could not be cleaned.
async fn remove(shared: &Shared, host: &ShardHost, mut task: Collection) -> Option<Collected> {
    let store = host.shard;
    let mut all = Collected::default();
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
        shardforge_kv::mark!(VersionsCollected, store);
        all.kept += collected.kept;
        all.kept_bytes += collected.kept_bytes;
        host.store.condition.removed_bytes.update(|bytes| bytes + collected.removed_bytes);
        add(&mut all.bytes, collected.bytes);
        match collected.resume {
            Some(rest) => task.span = rest,
            None => return Some(all),
        }
        shared.step.sleep(knob::gc_pause()).await;
    }
}
