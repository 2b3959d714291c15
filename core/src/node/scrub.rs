//! Scrubbing: reads whole stores in the background, to find damage and replicas that differ.
//!
//! The leader appends a [`ScrubOrder`]. Each replica pins its store when it applies that entry, so all compute a checksum of
//! the same state. The checksums travel in the health reports.
//!
//! # Source
//!
//! CockroachDB's consistency checker.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;

use super::effect::Effect;
use super::host::ShardHost;
use super::shared::Shared;
use super::topology;
use super::wiring::store::OutboxStore;
use shardforge_base::error::SqlError;
use shardforge_base::id::{NodeId, ShardId, Token};
use shardforge_base::key::HashRange;
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::recovery::health::{HealthChecker, ReplicaHealth};
use shardforge_kv::replica::command::ScrubOrder;
use shardforge_kv::replica::request::RequestBody;
use shardforge_kv::step::{Mutex, StepHandle, TaskHandle};
use shardforge_kv::storage::garbage::RowChecksum;
use shardforge_kv::storage::port::{StorageEffect, StorageEvent};
use shardforge_kv::txn::source::TxnSource;

/// Time for a replica to begin a scrub that an operator waits for.
const BEGIN_WAIT: Duration = Duration::from_secs(5);
/// How often the check of a shard is repeated after a move, a split or another scrub.
const REPEATS_MAX: u32 = 8;
const NOT_CHECKED: &str = "was not checked: it is unreachable, behind, or was just replaced";
const INTERRUPTED: &str = "was not checked: other scrubs have interrupted this one";

/// The scrubs of one replica.
pub(super) struct Scrubber {
    step: StepHandle,
    pace: Rc<Mutex<()>>,
    task: RefCell<Option<TaskHandle<()>>>,
    opened: Mono,
    last: Cell<Option<Mono>>,
    /// The id and the checksum of the last scrub, once it has ended.
    pub(super) result: Cell<Option<(u64, u64)>>,
}

/// Releases its snapshot when it is dropped.
struct Pin(OutboxStore, Token);

impl Drop for Pin {
    fn drop(&mut self) {
        self.0.outbox.push(Effect::Storage(StorageEffect::ReleaseSnapshot(self.1)));
    }
}

impl Scrubber {
    pub(super) fn new(shared: &Shared) -> Rc<Self> {
        let (task, last, result) = Default::default();
        Rc::new(Self {
            step: shared.step.clone(),
            pace: Rc::clone(&shared.recovery.scrub_pace),
            opened: shared.step.now().mono,
            task,
            last,
            result,
        })
    }

    pub(super) fn is_running(&self) -> bool {
        self.task.borrow().as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Ends a running scrub and drops the last result.
    pub(super) fn reset(&self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
        self.result.set(None);
    }

    /// Pins the store and starts to read it. The checksum covers the versions of these hashes that the threshold keeps.
    pub(super) fn begin(
        self: &Rc<Self>,
        store: &OutboxStore,
        order: ScrubOrder,
        threshold: Timestamp,
        hashes: HashRange,
    ) {
        self.reset();
        shardforge_kv::mark!(ScrubBegun, store.shard);
        self.last.set(Some(self.step.now().mono));
        let mut pin = Pin(store.clone(), Token::default());
        let me = Rc::clone(self);
        // If this fails, the first read fails too.
        drop(store.outbox.ask(|token| {
            pin.1 = token;
            StorageEffect::OpenSnapshot(token, store.shard)
        }));
        let task = self.step.spawn(async move {
            let sum = me.read(pin, order.is_urgent, threshold, hashes).await;
            me.result.set(sum.map(|sum| (order.id, sum)));
        });
        *self.task.borrow_mut() = Some(task);
    }

    /// Returns the checksum of the pinned rows, or `None` if the store fails. Pauses before each chunk unless `is_urgent`.
    /// The node examines all errors of stores for damage, so they only end the scrub here.
    async fn read(
        &self,
        pin: Pin,
        is_urgent: bool,
        threshold: Timestamp,
        hashes: HashRange,
    ) -> Option<u64> {
        let store = pin.0.clone();
        let mut checksum = RowChecksum::default();
        loop {
            if !is_urgent {
                let _turn = self.pace.lock().await;
                self.step.sleep(knob::scrub_pause()).await;
            }
            let asked = store.outbox.ask(|token| StorageEffect::ReadSnapshotChunk {
                token,
                snapshot: pin.1,
                bytes_max: knob::scrub_chunk_bytes(),
            });
            let Ok(StorageEvent::SnapshotChunk(_, Ok(pairs))) = asked.await else { return None };
            if pairs.is_empty() {
                break;
            }
            checksum.add(&pairs, threshold, hashes);
        }
        drop(pin);
        store
            .perform(|token, store| StorageEffect::Verify { token, store, is_urgent })
            .await
            .ok()?;
        Some(checksum.sum())
    }
}

/// Orders a scrub if this node leads the shard and one is due.
pub(super) fn schedule(shared: &Shared, host: &ShardHost) {
    let scrubber = &host.machine.scrubber;
    let now = shared.step.now().mono;
    let every = shared.tuning.borrow().scrub_every;
    // An order ends the scrubs that are running, so the period begins after the slowest one.
    let is_awaited =
        shared.recovery.health.borrow().replicas(host.shard).any(|report| report.1.is_scrubbing);
    if scrubber.is_running() || is_awaited {
        scrubber.last.set(Some(now));
    }
    let due = scrubber
        .last
        .get()
        .map_or(scrubber.opened + every.min(knob::scrub_first_after()), |last| last + every);
    if every.is_zero() || now < due || !host.replica.is_serving() {
        return;
    }
    scrubber.last.set(Some(now));
    let replica = Rc::clone(&host.replica);
    let order = ScrubOrder { id: shared.step.random_u64(), is_urgent: false };
    shared.step.spawn_detached(async move { drop(replica.order_scrub(order).await) });
}

/// Compares the own checksum with the reported ones. A store that a majority contradicts is detached. Returns
/// whether all have reported and no checksum has a majority.
pub(super) fn compare(health: &HealthChecker, host: &ShardHost, voters: usize) -> bool {
    let Some((id, local_checksum)) = host.machine.scrubber.result.get() else { return false };
    let reported = health.replicas(host.shard).filter_map(|(_, replica)| replica.checksum);
    let sums: Vec<u64> =
        reported.filter(|(of, _)| *of == id).map(|(_, sum)| sum).chain([local_checksum]).collect();
    let common = majority(&sums, voters);
    if common.is_some_and(|common| common != local_checksum) {
        host.store.condition.detach("its rows differ from those of the other replicas");
    }
    common.is_none() && sums.len() == voters
}

fn majority(sums: &[u64], voters: usize) -> Option<u64> {
    sums.iter().copied().find(|sum| voters < 2 * sums.iter().filter(|other| *other == sum).count())
}

/// Scrubs all shards at full speed. Returns a sentence for each replica that is not intact.
pub(super) async fn check(shared: &Rc<Shared>) -> Result<Vec<String>, SqlError> {
    let mut problems = Vec::new();
    let Some(source) = shared.txns.borrow().clone() else { return Ok(problems) };
    let cache = source.router().cache();
    let mut open: VecDeque<_> = cache.map().shards().iter().map(|shard| (shard.id, 0)).collect();
    while let Some((shard, repeats)) = open.pop_front() {
        // A shard that was split or merged is replaced in the queue by its successors.
        let successors = cache.map().successors(shard);
        if successors[..] != [shard] {
            let is_new = |child: &ShardId| open.iter().all(|(other, _)| other != child);
            let children: Vec<ShardId> = successors.into_iter().filter(is_new).collect();
            open.extend(children.into_iter().map(|child| (child, repeats)));
            continue;
        }
        // Scrub all replicas of the shard. Repeat an interrupted scrub a limited number of times.
        let before = shared.topology().shards.get(&shard).cloned();
        let nodes = match &before {
            Some(record) => Vec::from_iter(record.settled.all()),
            None => cache.replicas(shard),
        };
        let found = check_shard(shared, &source, shard, &nodes).await?;
        if repeats < REPEATS_MAX && found.iter().any(|(_, what)| *what == INTERRUPTED) {
            open.push_back((shard, repeats + 1));
            continue;
        }
        if !found.is_empty() && found.iter().all(|(_, what)| *what == NOT_CHECKED) {
            // A move, a split or a merge may have removed the replica meanwhile.
            let now = topology::read(shared).await?;
            let is_changing = now.split_of(shard).is_some()
                || now.is_merging(shard)
                || now.shards.get(&shard).is_none_or(|record| {
                    record.moving.is_some() || Some(record) != before.as_ref()
                });
            if is_changing && repeats < REPEATS_MAX {
                open.push_back((shard, repeats + 1));
                continue;
            }
        }
        let describe = |(node, what)| format!("the replica of {shard} on {node} {what}");
        problems.extend(found.into_iter().map(describe));
    }
    Ok(problems)
}

/// Scrubs one shard. Returns the nodes whose replica is not intact, each with its problem.
async fn check_shard(
    shared: &Shared,
    source: &TxnSource,
    shard: ShardId,
    nodes: &[NodeId],
) -> Result<Vec<(NodeId, &'static str)>, SqlError> {
    let id = shared.step.random_u64();
    source.ask(shard, RequestBody::Scrub(ScrubOrder { id, is_urgent: true })).await?;
    let results = join_all(nodes.iter().map(|node| result_of(shared, *node, shard, id))).await;
    let sums: Vec<u64> = results.iter().flatten().copied().collect();
    let problems = nodes.iter().zip(results).filter_map(|(node, result)| match result {
        Ok(sum) if Some(sum) == majority(&sums, sums.len()) => None,
        Ok(_) => Some((*node, "differs from the others")),
        Err(what) => Some((*node, what)),
    });
    Ok(problems.collect())
}

/// Waits for the checksum that the replica on `node` reports for the scrub `id`.
/// The error is the reason why there is none, as the end of a sentence about the replica.
async fn result_of(
    shared: &Shared,
    node: NodeId,
    shard: ShardId,
    id: u64,
) -> Result<u64, &'static str> {
    let health = || {
        if node == shared.me() {
            return shared.host(shard).map(|host| host.health());
        }
        let reports = shared.recovery.health.borrow();
        reports.replicas(shard).find(|(of, _)| *of == node).map(|(_, replica)| replica)
    };
    let earlier = health().and_then(|replica| replica.checksum);
    let mut until = shared.step.now().mono + BEGIN_WAIT;
    let mut is_interrupted = false;
    loop {
        match health() {
            Some(ReplicaHealth { is_damaged: true, .. }) => return Err("is damaged"),
            Some(ReplicaHealth { checksum: Some((of, sum)), .. }) if of == id => return Ok(sum),
            // A later order ends this scrub. The scrubs that follow must not extend the wait.
            Some(ReplicaHealth { checksum: other @ Some(_), .. }) if other != earlier => {
                is_interrupted = true
            }
            Some(ReplicaHealth { is_scrubbing: true, .. }) if !is_interrupted => {
                until = shared.step.now().mono + BEGIN_WAIT
            }
            _ => {}
        }
        if until <= shared.step.now().mono {
            return Err(if is_interrupted { INTERRUPTED } else { NOT_CHECKED });
        }
        shared.step.sleep(knob::scrub_pause()).await;
    }
}
