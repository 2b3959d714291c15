//! One shard's replica on this node: its store, its state machine, its Raft group and the leader's part.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::effect::{HaltReason, LogLevel};
use super::identity::ClusterRecord;
use super::scrub::Scrubber;
use super::shared::Shared;
use super::wiring::condition::GuardedGroup;
use super::wiring::machine::ShardMachine;
use super::wiring::store::OutboxStore;
use shardforge_base::id::{Incarnation, SYSTEM_SHARD, ShardId};
use shardforge_kv::raft::message::StoredMembership;
use shardforge_kv::raft::{
    AppliedState, GroupConfig, LogBudget, Ports, RaftGroup, RecoveredLog, StateMachine,
};
use shardforge_kv::recovery::health::ReplicaHealth;
use shardforge_kv::replica::machine::Machine;
use shardforge_kv::replica::replica::{Replica, ReplicaConfig, ReplicaPorts};
use shardforge_kv::shard::topology::NodeState;
use shardforge_kv::txn::source::TxnSource;

use shardforge_kv::step::Mutex;
use shardforge_kv::storage::log::LogPosition;
use shardforge_kv::storage::port::StorageError;

/// One shard's replica on this node.
pub(super) struct ShardHost {
    pub(super) shard: ShardId,
    pub(super) group: RaftGroup,
    pub(super) replica: Rc<Replica>,
    pub(super) store: OutboxStore,
    pub(super) machine: Rc<ShardMachine>,
    /// Whether a flush is running.
    pub(super) flushing: Cell<bool>,
    /// Whether old row versions are being removed from the store.
    pub(super) collecting: Cell<bool>,
    /// Whether the store must be flushed soon, so that its log entries can be purged.
    pub(super) flush_wanted: Cell<bool>,
    /// A copy of the store is being fetched. The log is not purged meanwhile.
    pub(super) repairing: Cell<bool>,
    /// The repairs in a row whose source has not sent a chunk in time.
    pub(super) repair_timeouts: Cell<u32>,
    /// The unflushed bytes of the log when this process found the store detached.
    pub(super) log_at_detach: Cell<Option<usize>>,
    /// Whether a task changes the members of the group, or splits the shard.
    pub(super) moving: Cell<bool>,
    /// The last measured size of the store in bytes. `None` while it contains the rows of another shard.
    pub(super) bytes: Cell<Option<u64>>,
    /// The applied index at that time.
    pub(super) measured_at: Cell<u64>,
    /// The size at which no border for a split was found.
    pub(super) indivisible: Cell<Option<u64>>,
    /// The requests since the load was last measured.
    pub(super) requests: Cell<u32>,
    /// The highest of the recent numbers in a second.
    pub(super) requests_per_s: Cell<u32>,
}

/// Opens a shard's replica from its store and its recovered log, and adds it to the node. An incomplete store is cleared
/// and rebuilt from another replica. For `newborn` see [`GroupConfig::newborn`].
///
/// # Errors
///
/// If the store or the log is damaged and no other replica has the data.
pub(super) async fn open(
    shared: &Rc<Shared>,
    shard: ShardId,
    recovered: RecoveredLog,
    newborn: Option<Duration>,
) -> Result<Rc<ShardHost>, HaltReason> {
    let damaged = |reason: String| HaltReason::DataDirectory(format!("{shard}: {reason}"));
    let store = OutboxStore { outbox: shared.outbox.clone(), shard, condition: Rc::default() };
    store.condition.has_garbage.set(true);
    let has_peers = has_peers(shared, &recovered);
    store.condition.has_intact_peer.set(has_peers);

    // Load the store. A damaged one is detached if another replica can rebuild it.
    let pairs = match load(shared, &store, &recovered).await {
        Ok(pairs) => pairs,
        Err(StorageError::Damaged { what, .. }) if has_peers => {
            shardforge_kv::mark!(StoreUnusable, shard);
            store.condition.detach(what);
            Vec::new()
        }
        Err(StorageError::Damaged { what, .. }) => {
            return Err(damaged(format!(
                "{what}, and there is no other replica: restore a backup"
            )));
        }
        Err(error) => {
            return Err(HaltReason::Fenced(format!("cannot open the store of {shard}: {error}")));
        }
    };
    let machine = Machine::load(shard, &pairs).map_err(|error| damaged(error.to_string()))?;
    machine.dead_versions().clean_after(shared.config.versions_min);
    let flushed = Rc::new(RefCell::new(if store.condition.is_detached.get() {
        start_of_log(shared, &recovered)
    } else {
        machine.applied()
    }));
    let scrubber = Scrubber::new(shared);
    let replacing = Rc::new(Mutex::new(()));
    let pace = Rc::clone(&shared.snapshot_pace);
    let machine =
        Rc::new(ShardMachine { shard, machine, store, scrubber, pace, replacing, flushed });

    // Open the Raft group. After a start from an old disk, its log may lack acknowledged entries.
    let group = open_group(shared, &machine, recovered, newborn).map_err(damaged)?;
    if shared.disk_watch.borrow().is_recovering() && (newborn.is_some() || !group.is_trusted()) {
        group.distrust(shared.incarnation.get());
    }
    let Some(txns) = shared.txns.borrow().clone() else {
        return Err(damaged("opened before the node has a cluster".to_owned()));
    };

    // Create the replica, and add it to the node.
    let replica =
        Replica::new(replica_ports(shared, &machine, &group, &txns), replica_config(shared));
    let host = ShardHost::new(group, replica, machine);
    add(shared, &host);
    Ok(host)
}

fn add(shared: &Rc<Shared>, host: &Rc<ShardHost>) {
    shared.outbox.inspect(|inspector| inspector.loaded(host.shard));
    watch_backlog(host);
    super::split::watch(shared, host);
    watch_leader(shared, host);
    shared.hosts.borrow_mut().insert(host.shard, Rc::clone(host));
    let earlier = Incarnation(shared.incarnation.get().0.saturating_sub(1));
    host.replica.coordinator_dead(shared.me(), earlier);
    if host.shard == SYSTEM_SHARD {
        watch_verdicts(shared, host);
    }
    let verdicts = shared.host(SYSTEM_SHARD).map(|system| system.machine.machine.verdicts());
    for (node, incarnation) in verdicts.unwrap_or_default() {
        host.replica.coordinator_dead(node, incarnation);
    }
}

/// Whether another node has a replica of the shard, as far as the log shows.
fn has_peers(shared: &Shared, log: &RecoveredLog) -> bool {
    let first = shared.membership.borrow().cluster.as_ref().map_or(0, |of| of.voters.len());
    0 < log.record.since || 1 < log.members().map_or(first, |group| group.members.len())
}

fn replica_ports(
    shared: &Shared,
    of: &ShardMachine,
    group: &RaftGroup,
    txns: &TxnSource,
) -> ReplicaPorts {
    ReplicaPorts {
        machine: of.machine.clone(),
        consensus: Rc::new(GuardedGroup(group.clone(), Rc::clone(&of.store.condition))),
        store: Rc::new(of.store.clone()),
        clock: shared.step.clone(),
        cluster: txns.oracle().clone(),
    }
}

fn replica_config(shared: &Shared) -> ReplicaConfig {
    let nodes = match &shared.membership.borrow().cluster {
        Some(cluster) => cluster.members.keys().copied().collect(),
        None => vec![shared.me()],
    };
    ReplicaConfig {
        lease: shared.config.lease_reads,
        row_cache_bytes: shared.config.row_cache_bytes,
        nodes,
        versions_ttl: shared.config.versions_ttl,
        clocks: Rc::clone(&shared.recovery.clocks.peers),
    }
}

/// Opens a store and returns its meta family. An unusable store is emptied if the log has all entries.
async fn load(
    shared: &Shared,
    store: &OutboxStore,
    log: &RecoveredLog,
) -> Result<Vec<(Bytes, Bytes)>, StorageError> {
    let damaged = |what: String| StorageError::Damaged { store: store.shard, what };
    let loaded = async {
        let held = store.open().await?;
        let pairs = store.meta().await?;
        let applied =
            Machine::applied_of(&pairs).map_err(|error| damaged(error.to_string()))?.position;
        if !log.goes_on_after(applied.map(|last| last.index)) || held && applied.is_none() {
            return Err(damaged("the store lacks entries purged from the log".to_owned()));
        }
        Ok(pairs)
    };
    match loaded.await {
        Err(error @ StorageError::Damaged { .. }) if log.purged.is_none() => {
            shardforge_kv::mark!(StoreRebuilt, store.shard);
            shared.log(LogLevel::Warn, format!("{error}; rebuilding it from the log"));
            store.recreate().await.map(|()| Vec::new())
        }
        other => other,
    }
}

/// The state from which the Raft group of a detached store starts. Its members are those that are stored beside the
/// vote, or else those of `init`.
fn start_of_log(shared: &Shared, log: &RecoveredLog) -> AppliedState {
    if log.purged.is_none() {
        return AppliedState::default();
    }
    if let Some(StoredMembership { position, membership }) = log.record.members.clone() {
        let membership = StoredMembership { position: position.min(log.purged), membership };
        return AppliedState { position: log.purged, membership };
    }
    let members = shared
        .membership
        .borrow()
        .cluster
        .as_ref()
        .map(ClusterRecord::raft_members)
        .unwrap_or_default();
    let membership = shardforge_kv::raft::Membership {
        voters: vec![members.keys().copied().collect()],
        members,
    };
    AppliedState {
        position: log.purged,
        membership: StoredMembership { position: Some(LogPosition::default()), membership },
    }
}

fn open_group(
    shared: &Rc<Shared>,
    machine: &Rc<ShardMachine>,
    recovered: RecoveredLog,
    newborn: Option<Duration>,
) -> Result<RaftGroup, String> {
    let config = GroupConfig {
        election_timeout_ms: shared.config.election_timeout_ms,
        heartbeat_ms: shared.config.heartbeat_interval_ms,
        log_keep_entries: shared.config.log_keep_entries,
        log_budget: LogBudget {
            keep_bytes: shared.config.log_keep_bytes,
            memory_bytes: shared.config.log_memory_bytes,
            transfer_bytes: shared.config.log_transfer_bytes,
        },
        lease_reads: shared.config.lease_reads,
        newborn,
        timing: Rc::clone(&shared.delays.timing),
        ..GroupConfig::new(machine.shard, shared.me(), shared.incarnation.get())
    };
    let ports = Ports {
        log: Rc::new(shared.outbox.clone()),
        transport: Rc::new(shared.outbox.clone()),
        machine: machine.clone(),
    };
    RaftGroup::open(config, &shared.step, recovered, ports).map_err(|error| error.to_string())
}

/// Slows large writes down while the log in memory is over its limit, because a flush has not ended yet.
fn watch_backlog(host: &Rc<ShardHost>) {
    let weak = Rc::downgrade(host);
    let is_over = |host: Rc<ShardHost>| {
        host.flushing.get() && host.group.budget().memory_bytes < host.unflushed_bytes()
    };
    host.replica.watch_backlog(Box::new(move || weak.upgrade().is_some_and(is_over)));
}

/// Starts a task that reports each change of the leader or the term to the replica and to callers.
fn watch_leader(shared: &Rc<Shared>, host: &Rc<ShardHost>) {
    let mut watch = host.group.watch_leader();
    let weak = Rc::downgrade(host);
    let shared = Rc::clone(shared);
    let step = shared.step.clone();
    step.spawn_detached(async move {
        loop {
            let Some(host) = weak.upgrade() else { return };
            let state = *watch.borrow_and_update();
            host.replica.leadership_changed();
            if let Some(leader) = state.leader {
                shared.calls.leader_changed(host.shard, leader);
                // Otherwise the next request would still go to the old leader and wait for a timeout.
                if let Some(source) = &*shared.txns.borrow() {
                    source.router().cache().set_leader(host.shard, leader);
                }
            }
            if let (true, Some(leader)) = (state.serving, state.leader) {
                let shard = host.shard;
                let term = state.term;
                shardforge_kv::mark!(LeaderElected, shard);
                shared.log(LogLevel::Info, format!("{shard} is led by {leader} in term {term}"));
            }
            drop(host);
            if watch.changed().await.is_err() {
                return;
            }
        }
    });
}

/// Handles the decision that a node's incarnation is dead: releases its locks and transactions in all replicas of
/// this node.
fn watch_verdicts(shared: &Rc<Shared>, host: &Rc<ShardHost>) {
    let weak = Rc::downgrade(shared);
    host.machine.machine.on_verdict(Rc::new(move |node, incarnation| {
        let Some(shared) = weak.upgrade() else { return };
        // A node that starts or joins applies the verdicts of the past.
        let is_member =
            shared.topology().state(node).is_none_or(|state| state < NodeState::Stopping);
        if shared.serving.get() && is_member {
            shared.log(LogLevel::Warn, format!("{node} declared dead (incarnation {incarnation})"));
        }
        for host in shared.all_hosts() {
            host.replica.coordinator_dead(node, incarnation);
        }
    }));
}

impl ShardHost {
    fn new(group: RaftGroup, replica: Rc<Replica>, machine: Rc<ShardMachine>) -> Rc<Self> {
        Rc::new(Self {
            shard: machine.shard,
            store: machine.store.clone(),
            group,
            replica,
            machine,
            flushing: Cell::default(),
            collecting: Cell::default(),
            repairing: Cell::default(),
            repair_timeouts: Cell::default(),
            log_at_detach: Cell::default(),
            flush_wanted: Cell::default(),
            moving: Cell::default(),
            bytes: Cell::default(),
            measured_at: Cell::default(),
            indivisible: Cell::default(),
            requests: Cell::new(0),
            requests_per_s: Cell::new(0),
        })
    }

    /// Makes all entries that are applied now durable in the store, then lets the log purge them. Does nothing while
    /// an earlier flush is running.
    ///
    /// The flush first waits until these entries are durable in this node's own log. If the store were ahead of the
    /// log, a crash would leave a gap between them. The wait may be long on a leader with a slow disk, because the
    /// disks of the followers suffice to commit and apply an entry.
    pub(super) async fn flush(&self) {
        if self.repairing.get() || self.flushing.replace(true) {
            return;
        }
        let state = self.machine.applied();
        self.group.until_persisted(state.position).await;
        // The installation of a snapshot ends with its own flush.
        let is_current = || !self.store.condition.is_detached.get();
        if !self.group.is_installing()
            && is_current()
            && self.store.flush().await.is_ok()
            && is_current()
        {
            let mut flushed = self.machine.flushed.borrow_mut();
            // A snapshot with a later position may have been installed during the flush.
            if flushed.position < state.position {
                *flushed = state;
            }
            drop(flushed);
            shardforge_kv::mark!(StoreFlushed, self.shard);
            self.flush_wanted.set(false);
            self.group.trigger_snapshot();
        }
        self.flushing.set(false);
    }

    /// Returns the number of applied entries that the store would lose in a crash.
    pub(super) fn unflushed_entries(&self) -> u64 {
        let flushed = self.machine.flushed.borrow().position.map_or(0, |at| at.index);
        self.applied_index().saturating_sub(flushed)
    }

    /// Returns the size of the log entries that a restart would apply again.
    pub(super) fn unflushed_bytes(&self) -> usize {
        self.group.applied_bytes_after(self.machine.flushed.borrow().position)
    }

    /// Returns the index of the last applied entry. 0 if there is none.
    pub(super) fn applied_index(&self) -> u64 {
        self.group.applied().map_or(0, |at| at.index)
    }

    /// Returns the number of the group's members. A replica that is not among them yet has at least one peer.
    pub(super) fn members_len(&self) -> usize {
        let members = &self.group.members().membership.members;
        let is_member = members.contains_key(&self.group.config().node);
        if is_member { members.len() } else { members.len().max(2) }
    }

    /// What the other nodes receive about this replica.
    pub(super) fn health(&self) -> ReplicaHealth {
        let scrubber = &self.machine.scrubber;
        ReplicaHealth {
            is_damaged: self.store.condition.is_damaged(),
            is_trusted: self.group.is_whole(),
            is_scrubbing: scrubber.is_running(),
            checksum: scrubber.result.get(),
            led_term: self.group.leads().filter(|_| self.replica.is_serving()),
            bytes: self.bytes.get(),
            requests_per_s: self.requests_per_s.get(),
        }
    }
}
