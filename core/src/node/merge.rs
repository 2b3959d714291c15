//! Merges two shards, once the topology contains the proposal.
//!
//! 1. The upper shard moves to the nodes of the lower one, and gets the same leader.
//! 2. That leader freezes both with a log entry in each, and decides the merge in the topology.
//! 3. Each node with both frozen replicas copies their rows into a new store, and opens the Raft group of the child.
//! 4. When a majority has the child, its leader completes the merge. Each node then removes the parents.
//!
//! Any node cancels a merge that is not decided in time. The leader of a frozen shard then thaws it. Each step depends only on
//! durable state, so it is repeated after any failure.

use std::rc::Rc;

use super::effect::LogLevel;
use super::host::ShardHost;
use super::message::PeerMessage;
use super::shared::Shared;
use super::wiring::store::OutboxStore;
use super::{leaders, moves, new_shards, replicas, topology};
use shardforge_base::key::{HashRange, Key, Span};
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::replica::machine::{Freeze, Machine};
use shardforge_kv::replica::ports::StoreHandle;
use shardforge_kv::shard::merge::Merge;
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::storage::garbage::belongs_to;
use shardforge_kv::storage::port::{
    Family, ReadReply, ReadRequest, StorageError, WriteBatch, WriteOp,
};

/// The obstacle of a shard for which [`Machine::has_spills`] holds.
pub(super) const HAS_SPILLS: &str = "a large or prepared transaction has written there; its record remains for `storage.gc_ttl_sec` after its end, or until VACUUM";

/// The obstacle of two shards for which [`Machine::can_unite`] does not hold.
const HAS_OLD_INTENTS: &str = "one of them has an old transaction without an outcome";

type Parents = [Rc<ShardHost>; 2];

/// Since when the topology of this node has a proposed merge, and since when it has a frozen replica.
struct Waiting {
    merge: Merge,
    since: Mono,
    frozen_since: Option<Mono>,
}

/// The state of a proposed merge. The texts are reasons for the operator.
#[derive(Clone, Copy)]
enum Readiness {
    Ready,
    Impossible(&'static str),
    Waits(&'static str),
}

/// Continues the merges, unless a task does so already.
pub(super) fn check(shared: &Rc<Shared>) {
    if !shared.replicas.are_open.get()
        || open_merges(shared).is_empty()
        || shared.replicas.is_merging.replace(true)
    {
        return;
    }
    let shared = Rc::clone(shared);
    shared.step.clone().spawn_detached(async move {
        let mut waiting = None;
        while let merges = open_merges(&shared)
            && !merges.is_empty()
        {
            for merge in merges {
                advance(&shared, merge, &mut waiting).await;
            }
            shared.step.sleep(knob::merge_poll_every()).await;
        }
        shared.replicas.is_merging.set(false);
    });
}

/// Returns the running merge, and those that have retired or frozen a replica of this node.
fn open_merges(shared: &Shared) -> Vec<Merge> {
    let topology = shared.topology();
    let hosts = shared.hosts.borrow();
    let frozen = hosts.values().filter_map(|host| Some(host.machine.machine.frozen()?.merge));
    let has_parent = |merge: &Merge| merge.ids().iter().any(|id| hosts.contains_key(id));
    let decided = topology.merges.decided.iter().copied().filter(has_parent);
    let mut merges: Vec<Merge> = frozen.chain(decided).chain(topology.running_merge()).collect();
    merges.sort_by_key(|merge| merge.child);
    merges.dedup();
    merges
}

fn parents(shared: &Shared, merge: Merge) -> Option<Parents> {
    let [low, high] = merge.ids().map(|id| shared.host(id));
    Some([low?, high?])
}

fn freeze_of(host: &ShardHost, merge: Merge) -> Option<Rc<Freeze>> {
    host.machine.machine.frozen().filter(|freeze| freeze.merge == merge)
}

fn freezes([low, high]: &Parents, merge: Merge) -> Option<[Rc<Freeze>; 2]> {
    Some([freeze_of(low, merge)?, freeze_of(high, merge)?])
}

fn machines(parents: &Parents) -> [&Machine; 2] {
    parents.each_ref().map(|parent| &*parent.machine.machine)
}

async fn advance(shared: &Rc<Shared>, merge: Merge, waiting: &mut Option<Waiting>) {
    let topology = shared.topology();
    let local_parents = || merge.ids().into_iter().filter_map(|id| shared.host(id));
    if topology.merges.proposed == Some(merge) {
        let now = shared.step.now().mono;
        waiting.take_if(|waiting| waiting.merge != merge);
        let waiting = waiting.get_or_insert(Waiting { merge, since: now, frozen_since: None });
        if local_parents().any(|host| freeze_of(&host, merge).is_some()) {
            waiting.frozen_since.get_or_insert(now);
        }
        if let Some(outcome) = prepare(shared, &topology, waiting) {
            conclude(shared, merge, outcome).await;
        }
    } else if topology.merges.is_decided(merge) {
        create_child(shared, merge).await;
        if topology.running_merge() == Some(merge) {
            complete(shared, merge).await;
        } else {
            local_parents().for_each(|host| replicas::discard_retired(shared, host));
        }
    } else if topology.merges.is_cancelled(merge) {
        for host in local_parents().filter(|host| freeze_of(host, merge).is_some()) {
            // The next round tries again.
            let _ = shared.step.timeout(knob::merge_retry_after(), host.replica.thaw(merge)).await;
        }
    }
}

/// Works towards the decision. Returns the outcome once there is one: `Err` has the reason for a cancellation.
fn prepare(
    shared: &Rc<Shared>,
    topology: &Topology,
    waiting: &Waiting,
) -> Option<Result<(), &'static str>> {
    let merge = waiting.merge;
    let now = shared.step.now().mono;
    let mut patience = knob::merge_preparation_max() + knob::merge_freeze_max();
    let is_settled = |id| topology.shards.get(&id).is_some_and(|record| record.moving.is_none());
    let obstacle = match parents(shared, merge) {
        _ if !merge.ids().into_iter().all(is_settled) => {
            "their replicas have not moved to the same nodes in time"
        }
        Some(parents) if parents.iter().all(|parent| parent.group.leads().is_some()) => {
            patience = knob::merge_preparation_max();
            match freeze(shared, &parents, merge) {
                Readiness::Ready => return Some(Ok(())),
                Readiness::Impossible(obstacle) => return Some(Err(obstacle)),
                Readiness::Waits(obstacle) => obstacle,
            }
        }
        other => {
            other.into_iter().for_each(|parents| gather_leaders(shared, parents));
            "they have not had the same leader for long enough"
        }
    };
    let is_late = patience <= now.since(waiting.since)
        || waiting.frozen_since.is_some_and(|since| knob::merge_freeze_max() <= now.since(since));
    is_late.then_some(Err(obstacle))
}

fn gather_leaders(shared: &Rc<Shared>, [low, high]: Parents) {
    if let Some(to) = low.group.leader()
        && high.replica.is_serving()
        && moves::is_fit(shared, &high, to)
    {
        leaders::begin_hand_over(shared, high, to, "it leads the other shard of a merge");
    }
}

/// Freezes the parents, which this node leads.
fn freeze(shared: &Shared, parents: &Parents, merge: Merge) -> Readiness {
    if let Some([low, high]) = freezes(parents, merge) {
        let is_same = low.members.voters == high.members.voters
            && low.members.members.keys().eq(high.members.members.keys());
        return match Machine::can_unite(machines(parents)) {
            _ if !is_same => Readiness::Impossible("their members differ"),
            false => Readiness::Impossible(HAS_OLD_INTENTS),
            true => Readiness::Ready,
        };
    } else if machines(parents).iter().any(|machine| machine.has_spills()) {
        return Readiness::Impossible(HAS_SPILLS);
    } else if !Machine::can_unite(machines(parents)) {
        // A frozen shard could not apply the outcome.
        return Readiness::Waits(HAS_OLD_INTENTS);
    } else if parents.iter().any(|parent| parent.replica.has_inherited_locks()) {
        return Readiness::Waits(
            "a transaction holds locks from before their last split or change of the leader",
        );
    }
    let is_ready = |parent: &Rc<ShardHost>| {
        (parent.replica.is_serving() || freeze_of(parent, merge).is_some())
            && !parent.store.condition.is_damaged()
    };
    for parent in parents.iter().filter(|_| parents.iter().all(is_ready)) {
        let replica = Rc::clone(&parent.replica);
        let me = shared.me();
        // The next round tries again.
        shared.step.spawn_detached(async move { drop(replica.freeze(merge, me).await) });
    }
    Readiness::Waits("they have not stopped in time")
}

/// Decides or cancels a merge. The other nodes get the topology at once, because clients wait.
async fn conclude(shared: &Rc<Shared>, merge: Merge, outcome: Result<(), &str>) {
    shardforge_kv::mark!(MergeConcluding, merge.ids()[0]);
    let change = |topology: &mut Topology| {
        match outcome {
            Ok(()) => topology.merges.decide(merge),
            Err(obstacle) => topology.merges.cancel(merge, obstacle),
        }
        shardforge_kv::invariant!(topology.merges.proposed != Some(merge), "a merge has no end");
        Ok(())
    };
    if topology::edit(shared, change).await.is_err() {
        return shared.step.sleep(knob::merge_retry_after()).await;
    }
    let topology = shared.topology();
    let [low, high] = merge.ids();
    if let Err(obstacle) = outcome
        && topology.merges.is_cancelled(merge)
    {
        shared.log(LogLevel::Info, format!("{low} and {high} do not merge: {obstacle}"));
    }
    let message = PeerMessage::Topology(Box::new(Topology::clone(&topology)));
    shared.membership.borrow().peers.keys().for_each(|node| shared.send(*node, &message));
}

async fn create_child(shared: &Rc<Shared>, merge: Merge) {
    let child = merge.child;

    // The child needs usable local replicas of both parents.
    let is_missing = shared.host(child).is_none() && !shared.replicas.is_removed(child);
    let is_usable = |parents: &Parents| {
        parents.iter().all(|parent| parent.store.condition.generation().is_some())
    };
    let Some(parents) = parents(shared, merge).filter(|parents| is_missing && is_usable(parents))
    else {
        return;
    };

    // Keep the stores of the parents from being replaced. Then check again, because the locks may have waited.
    let turns =
        (parents[0].machine.replacing.lock().await, parents[1].machine.replacing.lock().await);
    let Some(freezes) = freezes(&parents, merge) else { return };
    let members = Freeze::first_members(&freezes);
    let is_wanted =
        members.membership.members.contains_key(&shared.me()) && shared.host(child).is_none();
    if !is_wanted || !is_usable(&parents) || !shared.replicas.begin(child) {
        return;
    }

    // Copy the rows of the parents, and open the child. After a failure, drop its store and wait before a retry.
    let filled = fill_store(shared, &parents, &freezes).await;
    drop(turns);
    if let Err(error) = filled {
        shared
            .log(LogLevel::Warn, format!("{child}: cannot copy the rows of its parents: {error}"));
        replicas::drop_store(shared, child).await;
        shared.step.sleep(knob::merge_retry_after()).await;
    } else if let Some((host, term)) = new_shards::open(shared, child, members).await {
        host.replica.succeed(parents.each_ref().map(|parent| &*parent.replica), term);
        // The leader of the first parent starts the election of the child.
        if parents[0].group.leads().is_some() {
            host.group.campaign();
        }
        let [low, high] = merge.ids();
        shared.log(LogLevel::Info, format!("{child}: replica created from {low} and {high}"));
    }
    shared.replicas.end(child);
}

/// Creates the store of the child, durably.
async fn fill_store(
    shared: &Shared,
    parents: &Parents,
    freezes: &[Rc<Freeze>; 2],
) -> Result<(), StorageError> {
    let merge = freezes[0].merge;
    let store =
        OutboxStore { outbox: shared.outbox.clone(), shard: merge.child, condition: Rc::default() };
    store.recreate().await?;
    for (parent, (_, hashes)) in parents.iter().zip(merge.parents) {
        for family in [Family::Data, Family::Index] {
            copy_versions(&parent.store, &store, family, hashes).await?;
        }
    }
    // A write of a parent may have failed before the copy.
    parents.iter().try_for_each(|parent| {
        parent.store.condition.generation().map(drop).ok_or(StorageError::Missing)
    })?;
    store.write(Machine::union(machines(parents), freezes));
    shardforge_kv::mark!(MergeCopied, merge.child);
    store.flush().await
}

async fn copy_versions(
    from: &OutboxStore,
    to: &OutboxStore,
    family: Family,
    hashes: HashRange,
) -> Result<(), StorageError> {
    let mut next = Some(Key::MIN);
    while let Some(start) = next {
        let span = Span { start, end: Key::from(vec![0xff; 8]) };
        let rows_max = knob::scan_rows_max();
        let bytes_max = knob::scan_bytes_max();
        let reply = from.read(ReadRequest::Scan { family, span, rows_max, bytes_max }).await?;
        let ReadReply::Pairs { pairs, resume } = reply else { return Err(StorageError::Missing) };
        let kept_pairs = pairs.into_iter().filter(|(key, value)| belongs_to(hashes, key, value));
        to.write(WriteBatch {
            ops: kept_pairs.map(|(key, value)| WriteOp::Put(family, key, value)).collect(),
        });
        next = resume.map(Key);
    }
    Ok(())
}

/// Completes a merge in the topology, if this node leads the child.
async fn complete(shared: &Rc<Shared>, merge: Merge) {
    let Some(child) = shared.host(merge.child).filter(|child| child.group.leads().is_some()) else {
        return;
    };
    let replace = |topology: &mut Topology| {
        topology.complete_merge(merge);
        Ok(())
    };
    if new_shards::await_majority(shared, &child.group.members().membership, &[merge.child]).await
        && topology::edit(shared, replace).await.is_ok()
    {
        shardforge_kv::mark!(MergeCompleted, merge.child);
        let [low, high] = merge.ids();
        shared.log(LogLevel::Info, format!("{low} and {high} were merged into {}", merge.child));
    }
}
