//! Creates and removes this node's replicas on the orders of their shards' leaders.
//!
//! # Invariants
//!
//! * A replica exists from the moment its vote is durable until its tombstone is durable. Its store may outlive it.
//! * The vote of a node in a group never falls, also across a removal and a creation.
//! * An order is only obeyed if its membership is newer than the one for which the replica was last created or removed.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use super::boot::RecoveredGroups;
use super::effect::LogLevel;
use super::host::{self, ShardHost};
use super::identity::Identity;
use super::message::{PeerMessage, ReplicaOrder};
use super::shared::Shared;
use super::wiring::store::OutboxStore;
use shardforge_base::id::{NodeId, ShardId};
use shardforge_kv::raft::message::{LogEnd, RaftMessage, RaftReply, RaftRequest, RequestId};
use shardforge_kv::raft::{Ballot, RecoveredLog, ReplicaRecord};
use shardforge_kv::storage::log::LogRecord;
use shardforge_kv::storage::port::{StorageEffect, StorageEvent};

const POLL_EVERY: Duration = Duration::from_millis(10);

/// The replicas that this node has removed, and the changes in progress.
#[derive(Default)]
pub(super) struct LocalReplicas {
    /// Whether the replicas of the last start are open. Before that, orders are ignored.
    pub(super) are_open: Cell<bool>,
    /// Whether this node is adding another one to the topology.
    pub(super) is_admitting: Cell<bool>,
    /// Whether a task continues the merges.
    pub(super) is_merging: Cell<bool>,
    /// The last vote of each removed replica, and the index of the membership that has excluded it.
    tombstones: RefCell<BTreeMap<ShardId, (Ballot, u64)>>,
    /// The shards whose replica is being created or removed.
    changing: RefCell<BTreeSet<ShardId>>,
    /// Those among them whose store was damaged when its removal began.
    pub(super) damaged: RefCell<BTreeSet<ShardId>>,
}

impl LocalReplicas {
    /// Whether this node has removed its replica of a shard.
    pub(super) fn is_removed(&self, shard: ShardId) -> bool {
        self.tombstones.borrow().contains_key(&shard)
    }

    /// Whether an order may be obeyed now. If so, others for the shard are ignored until it is done.
    pub(super) fn begin(&self, shard: ShardId) -> bool {
        self.are_open.get() && self.changing.borrow_mut().insert(shard)
    }

    /// Ends what [`Self::begin`] has allowed.
    pub(super) fn end(&self, shard: ShardId) {
        self.changing.borrow_mut().remove(&shard);
        self.damaged.borrow_mut().remove(&shard);
    }
}

/// Returns the records that remove a replica.
pub(super) fn tombstone(ballot: Ballot, since: u64) -> Vec<LogRecord> {
    let record = ReplicaRecord { since, is_removed: true, ..ReplicaRecord::default() };
    vec![LogRecord::GroupRemoved, LogRecord::Vote(record.with_vote(ballot))]
}

/// Returns the recovered groups that have a replica. Completes the removal of the others.
pub(super) fn without_removed(
    shared: &Shared,
    mut groups: RecoveredGroups,
    stores: &[ShardId],
) -> RecoveredGroups {
    groups.retain(|shard, group| {
        let vote = group.vote.as_deref().and_then(|vote| ReplicaRecord::from_vote(vote).ok());
        let Some((ballot, record)) = vote.filter(|(_, record)| record.is_removed) else {
            return true;
        };
        shared.replicas.tombstones.borrow_mut().insert(*shard, (ballot, record.since));
        // A crash may have kept the tombstone in the vote file only.
        if !group.entries.is_empty() || group.purged.is_some() {
            shared.outbox.append(*shard, tombstone(ballot, record.since), None);
        }
        if stores.contains(shard) {
            shardforge_kv::mark!(StoreLeftOver, *shard);
            let outbox = shared.outbox.clone();
            let shard = *shard;
            let remove = move || drop(outbox.ask(|token| StorageEffect::Drop(token, shard)));
            shared.outbox.append(shard, [], Some(Box::new(remove)));
        }
        false
    });
    groups
}

/// Removes the stores of children whose creation was not completed before the last stop.
pub(super) fn drop_unfinished(
    shared: &Shared,
    identity: &Identity,
    groups: &RecoveredGroups,
    stores: &[ShardId],
) {
    let Some(cluster) = &identity.cluster else { return };
    for shard in stores
        .iter()
        .copied()
        .filter(|shard| cluster.data_shards < shard.0 && !shared.replicas.is_removed(*shard))
    {
        if groups.get(&shard).is_none_or(|group| group.vote.is_none()) {
            shardforge_kv::mark!(ChildLeftOver, shard);
            drop(shared.outbox.ask(|token| StorageEffect::Drop(token, shard)));
        }
    }
}

/// Creates an empty replica, unless this node has one. It votes only after it has caught up with a leader.
pub(super) fn create(shared: &Rc<Shared>, leader: NodeId, order: ReplicaOrder) {
    let ReplicaOrder { shard, term, membership } = order;
    let last = shared.replicas.tombstones.borrow().get(&shard).copied();
    let is_late = last.is_some_and(|(_, since)| membership.index <= since);
    let topology = shared.topology();
    // The replica of the parent is about to create this one, without a transfer of its rows.
    let is_expected = topology.history().iter().any(|succession| {
        succession.children().iter().any(|(child, _)| *child == shard)
            && succession.parents().iter().all(|(parent, _)| shared.host(*parent).is_some())
    });
    let is_possible = topology.shards.contains_key(&shard) && !is_expected && 0 < membership.index;
    if is_late || !is_possible || shared.host(shard).is_some() || !shared.replicas.begin(shard) {
        return;
    }
    let shared = Rc::clone(shared);
    shared.step.clone().spawn_detached(async move {
        // The removed replica may have begun an election that the leader has not noticed. Its reply then ends the leader's term.
        let kept = last.map(|(vote, _)| vote).filter(|vote| term < vote.term);
        let ballot = kept.unwrap_or(Ballot { term, node: leader, committed: true });
        let since_term = membership.term;
        let record =
            ReplicaRecord { since: membership.index, since_term, ..ReplicaRecord::default() };
        let suspect = LogRecord::Suspect { damaged: false, vote_lost: false, lost_to: None };
        let vote = LogRecord::Vote(record.with_vote(ballot));
        drop_store(&shared, shard).await;
        shardforge_kv::mark!(ReplicaCreating, shard, leader);
        shared.persist(shard, vec![LogRecord::GroupRemoved, vote, suspect]).await;
        shared.replicas.tombstones.borrow_mut().remove(&shard);
        shardforge_kv::mark!(ReplicaCreated, shard, leader);
        let log = RecoveredLog { vote: Some(ballot), suspect: true, record, ..Default::default() };
        match host::open(&shared, shard, log, None).await {
            Ok(_) => shared.log(LogLevel::Info, format!("{shard}: replica created")),
            Err(reason) => shared.halt(reason),
        }
        shared.replicas.end(shard);
    });
}

/// Reports an empty log if this node has never had the replica. A voter that has missed a split gets the children only
/// from their leaders. After a torn log these cannot be elected before all voters have replied (see `raft::survey`).
/// The child of a merge needs the reply before it is among the shards, because its leader completes the merge.
pub(super) fn answer_without_replica(
    shared: &Shared,
    to: NodeId,
    shard: ShardId,
    message: &RaftMessage,
) {
    let LocalReplicas { are_open, changing, .. } = &shared.replicas;
    if let RaftMessage::Request { id, request: RaftRequest::LogEnd } = *message
        && are_open.get()
        && !changing.borrow().contains(&shard)
        && !shared.replicas.is_removed(shard)
        && shared
            .topology()
            .own_or_inherited_record(shard)
            .is_some_and(|record| record.settled.voters.contains(&shared.me()))
    {
        report_empty_log(shared, to, shard, id);
    }
}

/// Answers a request for the end of a log as if the log had no entry.
pub(super) fn report_empty_log(shared: &Shared, to: NodeId, shard: ShardId, id: RequestId) {
    let term = shared.host(shard).map_or(0, |host| host.group.term());
    let incarnation = shared.incarnation.get().0;
    let reply = RaftReply::LogEnd(LogEnd { incarnation, term, leads: false, last_log: None });
    shared.send(to, &PeerMessage::Raft(shard, RaftMessage::Reply { id, reply, promise_ms: 0 }));
}

/// Removes a replica whose group has excluded it.
pub(super) fn remove(shared: &Rc<Shared>, leader: NodeId, order: ReplicaOrder) {
    let ReplicaOrder { shard, term, membership } = order;
    let host = shared.host(shard).filter(|host| host.group.is_excluded_at(membership));
    if let Some(host) = host {
        discard(shared, host, Ballot { term, node: leader, committed: true }, membership.index);
    }
}

/// Removes the replica of a shard that its children have replaced.
pub(super) fn discard_retired(shared: &Rc<Shared>, host: Rc<ShardHost>) {
    discard(shared, host, Ballot { term: 0, node: NodeId::default(), committed: false }, u64::MAX);
}

/// Removes a replica. Its tombstone keeps at least this vote, and refuses the orders up to the index `since`.
fn discard(shared: &Rc<Shared>, host: Rc<ShardHost>, least: Ballot, since: u64) {
    let shard = host.shard;
    if !shared.replicas.begin(shard) {
        return;
    }
    shared.hosts.borrow_mut().remove(&shard);
    if host.store.condition.is_damaged() {
        shared.replicas.damaged.borrow_mut().insert(shard);
    }
    let shared = Rc::clone(shared);
    shared.step.clone().spawn_detached(async move {
        quiesce(&shared, &host).await;
        let ballot =
            host.group.retire().await.filter(|ballot| least.term < ballot.term).unwrap_or(least);
        drop(host);
        shardforge_kv::mark!(TombstoneWritten, shard);
        shared.persist(shard, tombstone(ballot, since)).await;
        shared.replicas.tombstones.borrow_mut().insert(shard, (ballot, since));
        shardforge_kv::mark!(TombstoneDurable, shard);
        drop_store(&shared, shard).await;
        shared.log(LogLevel::Info, format!("{shard}: replica removed"));
        shared.replicas.end(shard);
    });
}

/// Returns when no task uses the store of a replica any more. Each of them ends by itself, and none starts again.
async fn quiesce(shared: &Shared, host: &ShardHost) {
    loop {
        // A repair or a snapshot that ends attaches the store again.
        host.store.condition.detach("the replica is being removed");
        host.replica.leadership_changed();
        host.machine.scrubber.reset();
        let is_used = host.flushing.get() || host.collecting.get() || host.repairing.get();
        if !is_used && !host.group.is_installing() {
            return;
        }
        shared.step.sleep(POLL_EVERY).await;
    }
}

/// Removes the files of a store.
pub(super) async fn drop_store(shared: &Shared, shard: ShardId) {
    let store = OutboxStore { outbox: shared.outbox.clone(), shard, condition: Rc::default() };
    if let Err(error) = store.perform(StorageEffect::Drop).await {
        shared.log(LogLevel::Warn, format!("{shard}: cannot remove the store: {error}"));
    }
}

/// Measures the stores of the replicas that have changed, or of all, one after the other.
pub(super) async fn measure(shared: &Shared, all: bool) {
    for host in shared.all_hosts() {
        let is_due =
            all || host.bytes.get().is_none() || host.measured_at.get() != host.applied_index();
        if host.machine.machine.untrimmed_hashes().is_some() {
            host.bytes.set(None);
        } else if is_due {
            host.measured_at.set(host.applied_index());
            let measured = shared.outbox.ask(|token| StorageEffect::Measure(token, host.shard));
            if let Ok(StorageEvent::Measured(_, Ok(bytes))) = measured.await {
                host.bytes.set(Some(bytes));
            }
        }
    }
}
