//! Splits a shard, once the topology contains the split.
//!
//! 1. The leader retires the shard with a log entry.
//! 2. Each replica that has applied it copies its store for both children, and opens their Raft groups.
//! 3. When a majority has both children, the leader of the parent completes the split in the topology.
//! 4. Each node removes its replica of the parent. A member that lacks a child gets it like any new replica.
//!
//! Each step depends only on durable state, so it is repeated after any failure.
//!
//! # Invariants
//!
//! * A node never copies a store over a child that it has, or has had.

use std::rc::Rc;

use futures_util::future::join_all;

use super::effect::LogLevel;
use super::host::ShardHost;
use super::shared::Shared;
use super::wiring::store::OutboxStore;
use super::{new_shards, replicas, topology};
use shardforge_base::id::ShardId;
use shardforge_base::key::HashRange;
use shardforge_kv::knob;
use shardforge_kv::replica::machine::Retirement;
use shardforge_kv::replica::ports::StoreHandle;
use shardforge_kv::shard::map::Succession;
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::storage::port::{StorageEffect, StorageError};

/// Continues the split of a replica as soon as it has applied the retirement.
pub(super) fn watch(shared: &Rc<Shared>, host: &ShardHost) {
    let weak = Rc::downgrade(shared);
    host.machine.machine.on_retirement(Box::new(move || {
        if let Some(shared) = weak.upgrade() {
            shared.step.clone().spawn_detached(async move { check(&shared) });
        }
    }));
}

/// Continues the splits of this node's replicas.
pub(super) fn check(shared: &Rc<Shared>) {
    let topology = shared.topology();
    for host in shared.all_hosts() {
        let is_due =
            host.machine.machine.retirement().is_some() || topology.split_of(host.shard).is_some();
        if is_due && shared.replicas.are_open.get() && !host.moving.replace(true) {
            let shared = Rc::clone(shared);
            shared.step.clone().spawn_detached(async move {
                advance(&shared, &host).await;
                host.moving.set(false);
            });
        }
    }
}

/// Takes the steps that are possible now. The next check repeats those that fail.
async fn advance(shared: &Rc<Shared>, host: &Rc<ShardHost>) {
    let machine = &host.machine.machine;
    let split = shared.topology().split_of(host.shard);
    let is_running = || shared.topology().shards.contains_key(&host.shard);
    if let Some(split) = split.filter(|_| is_running() && machine.retirement().is_none()) {
        // The copies have to flush the store, and writers wait for them.
        if host.group.leads().is_some() && !host.store.condition.is_damaged() {
            host.flush().await;
            let resigned = host.replica.resign_for_split(shared.me());
            let limit = knob::split_retire_timeout();
            resigned.await;
            let _ = shared.step.timeout(limit, host.replica.retire(split)).await;
        } else {
            host.flush_wanted.set(true);
        }
    }
    if let Some(retirement) = machine.retirement() {
        host.replica.leadership_changed();
        create_children(shared, host, &retirement).await;
        if is_running() && host.group.leads().is_some() {
            complete(shared, &retirement).await;
        }
    }
    if shared.topology().split_of(host.shard).is_some() && !is_running() {
        replicas::discard_retired(shared, Rc::clone(host));
    }
}

async fn create_children(shared: &Rc<Shared>, parent: &ShardHost, retirement: &Retirement) {
    let is_missing =
        |child: ShardId| shared.host(child).is_none() && !shared.replicas.is_removed(child);

    // Create the missing children if this node is a member and the store of the parent is usable.
    let has_work = retirement.split.ids().into_iter().any(is_missing)
        && retirement.members.members.contains_key(&shared.me());
    if has_work && parent.store.condition.generation().is_some() {
        // The store of the parent must not be replaced during the copy.
        let _turn = parent.machine.replacing.lock().await;
        let creations = retirement.split.children.map(async |(child, hashes)| {
            if is_missing(child)
                && parent.store.condition.generation().is_some()
                && shared.replicas.begin(child)
            {
                match copy_store(shared, parent, retirement, child, hashes).await {
                    Ok(()) => open_child(shared, parent, retirement, child).await,
                    Err(error) => {
                        shardforge_kv::mark!(ChildCopyFailed, parent.shard);
                        shared.log(
                            LogLevel::Warn,
                            format!("{child}: cannot copy the store of {}: {error}", parent.shard),
                        );
                        replicas::drop_store(shared, child).await;
                    }
                }
                shared.replicas.end(child);
            }
        });
        join_all(creations).await;
    }

    // Route the requests of this node to the children.
    if let Some(source) = &*shared.txns.borrow() {
        source.router().cache().replace(Succession::Split(retirement.split));
    }
}

async fn copy_store(
    shared: &Shared,
    parent: &ShardHost,
    retirement: &Retirement,
    child: ShardId,
    hashes: HashRange,
) -> Result<(), StorageError> {
    let store =
        OutboxStore { outbox: shared.outbox.clone(), shard: child, condition: Rc::default() };
    store.perform(StorageEffect::Drop).await?;
    store.perform(|token, to| StorageEffect::Copy { token, from: parent.shard, to }).await?;
    shardforge_kv::mark!(ChildCopied, parent.shard);
    // A write of the parent may have failed before the copy.
    parent.store.condition.generation().ok_or(StorageError::Missing)?;
    store.open().await?;
    store.write(parent.machine.machine.bequest(retirement, hashes));
    store.flush().await
}

async fn open_child(
    shared: &Rc<Shared>,
    parent: &ShardHost,
    retirement: &Retirement,
    child: ShardId,
) {
    if let Some((host, term)) = new_shards::open(shared, child, retirement.first_members()).await {
        parent.replica.bequeath(retirement, &host.replica, term);
        if parent.group.leads().is_some() {
            host.group.campaign();
        }
        shared.log(LogLevel::Info, format!("{child}: replica created from {}", parent.shard));
    }
}

/// Completes a split in the topology, if a majority gets both children soon.
async fn complete(shared: &Rc<Shared>, Retirement { split, members, .. }: &Retirement) {
    if !new_shards::await_majority(shared, members, &split.ids()).await {
        return;
    }
    shardforge_kv::mark!(SplitCompleting, split.parent);
    let replace = |topology: &mut Topology| {
        topology.complete_split(*split);
        Ok(())
    };
    if topology::edit(shared, replace).await.is_ok() {
        let [low, high] = split.ids();
        shared.log(LogLevel::Info, format!("{} was split into {low} and {high}", split.parent));
    }
}
