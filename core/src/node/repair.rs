//! Replaces a damaged store by a copy from another replica.
//!
//! The replica keeps its log and its vote, so the group loses no voter. Any intact replica can send the copy, because its
//! state is committed. The entries after the copy are then applied from the own log.
//!
//! # Invariants
//!
//! * The damaged files are removed only after a complete copy has been staged.
//! * The copy is not older than the flushed state, and not newer than the applied and durable end of the own log.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::effect::LogLevel;
use super::host::ShardHost;
use super::message::PeerMessage;
use super::shared::Shared;
use super::wiring::machine::ShardMachine;
use super::wiring::snapshot::Sink;
use shardforge_base::id::{Incarnation, NodeId, ShardId};
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::raft::{SnapshotError, SnapshotMeta, StateMachine};
use shardforge_kv::step::channel::{oneshot, watch};

/// Each timeout doubles the wait for a chunk, because the source may limit its rate. The longest wait is 192 seconds.
const DOUBLINGS_MAX: u32 = 6;
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Identifies a chunk of a copy.
#[derive(
    Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, serde::Serialize, serde::Deserialize,
)]
pub struct CopyPosition {
    /// The shard.
    pub shard: ShardId,
    /// The incarnation and the clock of the receiver when it began. Later copies have greater values.
    pub copy: (Incarnation, Mono),
    /// The number of the chunk.
    pub number: u32,
}

/// The position of a copy in the log with one of its chunks, or without one at its end.
pub type CopyChunk = (SnapshotMeta, Option<Bytes>);

/// The copies that this node sends and receives.
#[derive(Default)]
pub(super) struct Repairs {
    wanted: RefCell<BTreeMap<(NodeId, ShardId), watch::Sender<CopyPosition>>>,
    awaited: RefCell<BTreeMap<CopyPosition, oneshot::Sender<Option<CopyChunk>>>>,
}

/// Handles a request for a chunk.
pub(super) fn wanted(shared: &Rc<Shared>, from: NodeId, at: CopyPosition) {
    let mut wanted = shared.recovery.repairs.wanted.borrow_mut();
    if let Some(last) = wanted.get(&(from, at.shard)).filter(|last| at.copy <= last.borrow().copy) {
        last.send_if_modified(|last| {
            *last = at.max(*last);
            *last == at
        });
    } else if at.number == 0 {
        let (sender, requests) = watch::channel(at);
        wanted.insert((from, at.shard), sender);
        let sending = send_copy(Rc::clone(shared), from, at, requests);
        shared.step.spawn_detached(async {
            sending.await;
        });
    }
}

/// Sends a snapshot of the local store in chunks, each on request. `requests` holds the newest position that `to` has requested.
/// Refuses the requests if the snapshot cannot be read, and ends when they stop. The result is always `None`, and exists only for `?`.
async fn send_copy(
    shared: Rc<Shared>,
    to: NodeId,
    mut at: CopyPosition,
    mut requests: watch::Receiver<CopyPosition>,
) -> Option<()> {
    let mut snapshot = match shared.host(at.shard).filter(|host| !host.group.is_installing()) {
        Some(host) => host.machine.open_snapshot().await.ok(),
        None => None,
    };
    loop {
        let chunk = match &mut snapshot {
            Some(open) => {
                let read = open.source.next_chunk(knob::snapshot_chunk_bytes()).await;
                read.ok().map(|bytes| (open.meta.clone(), bytes))
            }
            None => None,
        };
        let message = match chunk {
            Some(chunk) => PeerMessage::CopyChunk(at, Box::new(chunk)),
            None => {
                snapshot = None;
                PeerMessage::CopyRefused(at)
            }
        };
        while *requests.borrow_and_update() == at {
            shared.send(to, &message);
            shared.step.timeout(knob::repair_wait_max(), requests.changed()).await.ok()?.ok()?;
        }
        at.number += 1;
    }
}

/// Handles the answer to a request for a chunk. `None` is a refusal.
pub(super) fn received(shared: &Shared, at: CopyPosition, chunk: Option<CopyChunk>) {
    if let Some(waiter) = shared.recovery.repairs.awaited.borrow_mut().remove(&at) {
        let _ = waiter.send(chunk);
    }
}

/// Starts a repair, unless one is running or no other replica is intact. Returns the source of the copy.
pub(super) fn start(shared: &Rc<Shared>, shard: ShardId) -> Option<NodeId> {
    let host = shared.host(shard).filter(|host| !host.repairing.get())?;
    let intact: Vec<NodeId> = shared
        .recovery
        .health
        .borrow()
        .replicas(shard)
        .filter(|(_, replica)| !replica.is_damaged)
        .map(|(node, _)| node)
        .collect();
    let source = *shared.rng.borrow_mut().pick(&intact)?;
    host.repairing.set(true);
    shardforge_kv::mark!(RepairBegun, shard, source);
    let repairing = Rc::clone(shared);
    shared.step.spawn_detached(async move {
        if let Err(SnapshotError(reason)) = repair(&repairing, &host, source).await {
            shardforge_kv::mark!(RepairFailed, shard, source);
            repairing.log(
                LogLevel::Warn,
                format!("{shard}: the copy from {source} was not used: {reason}"),
            );
        }
        host.repairing.set(false);
        host.replica.leadership_changed();
    });
    Some(source)
}

fn require(holds: bool, otherwise: &str) -> Result<(), SnapshotError> {
    if holds { Ok(()) } else { Err(SnapshotError(otherwise.to_owned())) }
}

/// Requests one chunk from `source` until it arrives. Fails after a number of requests that grows with earlier timeouts,
/// or if the source refuses it.
async fn fetch(
    shared: &Shared,
    host: &ShardHost,
    source: NodeId,
    at: CopyPosition,
) -> Result<CopyChunk, SnapshotError> {
    let awaited = &shared.recovery.repairs.awaited;
    for _ in 0..knob::repair_asks_first() << host.repair_timeouts.get().min(DOUBLINGS_MAX) {
        let (sender, chunk) = oneshot::channel();
        awaited.borrow_mut().insert(at, sender);
        shared.send(source, &PeerMessage::CopyWanted(at));
        if let Ok(Ok(chunk)) = shared.step.timeout(knob::repair_ask_again(), chunk).await {
            return chunk.ok_or_else(|| SnapshotError("the node cannot read its store".to_owned()));
        }
    }
    awaited.borrow_mut().remove(&at);
    host.repair_timeouts.update(|count| count.saturating_add(1));
    Err(SnapshotError("the node does not send it".to_owned()))
}

/// Stages a copy from `source`, replaces the store by it, and applies the later entries of the local log.
async fn repair(shared: &Shared, host: &ShardHost, source: NodeId) -> Result<(), SnapshotError> {
    let mut at = CopyPosition {
        shard: host.shard,
        copy: (shared.incarnation.get(), shared.step.now().mono),
        number: 0,
    };
    let (meta, mut chunk) = fetch(shared, host, source, at).await?;
    let last = meta.last;
    let machine = &host.machine;
    // Only the growth of the log counts, because a damaged store may have been unable to flush before.
    let before = host.unflushed_bytes();
    let check = || {
        require(
            host.store.condition.is_damaged() && !host.group.is_installing(),
            "the leader has sent a snapshot",
        )?;
        // The end of the repair lets the store flush, which shortens the log. A detached store cannot flush.
        let is_detached = host.store.condition.is_detached.get();
        require(
            is_detached || host.unflushed_bytes() < before + shared.config.log_transfer_bytes,
            "the log grows too fast",
        )?;
        require(machine.flushed.borrow().position <= last, "it is too old")
    };
    let mut sink = Sink::new(ShardMachine::clone(machine), meta);
    while let Some(bytes) = chunk {
        check()?;
        sink.stage(bytes).await?;
        at.number += 1;
        chunk = fetch(shared, host, source, at).await?.1;
    }
    let until = shared.step.now().mono + knob::repair_wait_max();
    while host.flushing.get() || host.group.applied().min(host.group.persisted()) < last {
        require(shared.step.now().mono < until, "the own log is behind it")?;
        shared.step.sleep(POLL_EVERY).await;
    }
    let _turn = machine.replacing.lock().await;
    check()?;
    shardforge_kv::mark!(RepairStaged, host.shard, source);
    sink.replace(&Cell::default()).await?;
    while machine.machine.applied().position < host.group.applied() {
        shared.step.pause().await;
        if let Some(end) = machine.busy() {
            let _ = end.await;
        }
        let entries = host
            .group
            .applied_after(machine.machine.applied().position, knob::repair_replay_bytes());
        require(!entries.is_empty(), "the entries after it are purged")?;
        machine.write(&entries);
        shardforge_kv::mark!(RepairReplayed, host.shard, source);
    }
    host.store.condition.repaired();
    host.repair_timeouts.set(0);
    shardforge_kv::mark!(RepairEnded, host.shard, source);
    Ok(())
}
