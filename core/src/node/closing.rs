//! Closes timestamps in the shards that this node leads, and exchanges with the other nodes what their replicas can read.

use std::rc::Rc;

use futures_util::future::join_all;
use shardforge_kv::replica::replica::Replica;

use super::host::ShardHost;
use super::message::{ClosedReport, PeerMessage};
use super::shared::Shared;
use shardforge_base::id::NodeId;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::replica::error::ReplicaError;
use shardforge_kv::replica::request::{ShardRequest, ShardResponse};
use shardforge_kv::txn::source::TxnSource;
use shardforge_kv::txn::stale::ReadableShards;

/// Runs until the node halts. The only node of a cluster closes nothing, because it always has a majority.
pub(super) async fn run(shared: Rc<Shared>) {
    loop {
        shared.step.sleep(knob::close_every()).await;
        let peers: Vec<NodeId> = shared.membership.borrow().peers.keys().copied().collect();
        let Some(source) = shared.txns.borrow().clone() else { continue };
        if !peers.is_empty() {
            let report = PeerMessage::Closed(Box::new(close(&shared, &source).await));
            peers.into_iter().for_each(|node| shared.send(node, &report));
        }
    }
}

async fn close(shared: &Shared, source: &TxnSource) -> ClosedReport {
    let at = if source.lacks_majority() { None } else { source.next_closed().await };
    let closing = shared.all_hosts().into_iter().map(async |host| {
        let index = host.replica.close(at?).await?;
        note_closed(shared, &host.replica, at?, index);
        Some((host.shard, index))
    });
    let indexes = join_all(closing).await.into_iter().flatten().collect();
    ClosedReport { at: at.unwrap_or_default(), indexes, readable: choose_snapshot(shared, source) }
}

fn note_closed(shared: &Shared, replica: &Replica, at: Timestamp, index: u64) {
    replica.note_closed(at, index);
    if let Some(inspector) = shared.outbox.inspector.get() {
        inspector.closed(replica, at, index);
    }
}

/// Handles the report of another node.
pub(super) fn receive(
    shared: &Shared,
    from: NodeId,
    ClosedReport { at, indexes, readable }: ClosedReport,
) {
    let Some(source) = shared.txns.borrow().clone() else { return };
    for (shard, index) in &indexes {
        shared
            .host(*shard)
            .into_iter()
            .for_each(|host| note_closed(shared, &host.replica, at, *index));
    }
    source.note_readable(from, readable);
    if !indexes.is_empty() {
        choose_snapshot(shared, &source);
    }
}

/// Updates the timestamp of stale transactions. Returns what the own replicas can read.
fn choose_snapshot(shared: &Shared, source: &TxnSource) -> ReadableShards {
    let usable =
        shared.all_hosts().into_iter().filter(|host| host.store.condition.generation().is_some());
    let readable: ReadableShards = usable
        .map(|host| (host.shard, host.replica.readable()))
        .filter(|(_, range)| !range.is_empty())
        .collect();
    source.note_readable(shared.me(), readable.clone());
    source.choose_snapshot();
    readable
}

/// Serves a stale read, unless the content of the store is replaced meanwhile.
pub(super) async fn serve(
    host: Rc<ShardHost>,
    request: Rc<ShardRequest>,
) -> Result<ShardResponse, ReplicaError> {
    let before = host.store.condition.generation().ok_or(ReplicaError::NotReady)?;
    let answer = Rc::clone(&host.replica).serve(request).await;
    if host.store.condition.generation() == Some(before) {
        answer
    } else {
        Err(ReplicaError::NotReady)
    }
}
