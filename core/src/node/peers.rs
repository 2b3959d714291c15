//! Receives frames from other nodes: checks the sender and the receiver, and passes on the messages.

use std::rc::Rc;

use super::effect::LogLevel;
use super::input::PeerFrame;
use super::message::{Hello, PeerMessage};
use super::shared::Shared;
use super::{admin, found, repair};
use crate::base::format::PEER_MESSAGE;
use crate::base::id::{ClusterId, Incarnation, NodeId, SYSTEM_SHARD, ShardId};

/// Processes a frame. Ignores it if it is a duplicate, for another node or from another cluster.
pub(super) fn receive(shared: &Rc<Shared>, frame: PeerFrame) {
    if !shared.awake.get() {
        return;
    }
    let PeerFrame { protocol, cluster, from, incarnation, to, number, messages } = frame;
    if !PEER_MESSAGE.supports(protocol) {
        let ours = PEER_MESSAGE.version;
        let message = format!("{from} uses peer protocol {protocol}, this node {ours}");
        return shared.log(LogLevel::Warn, message);
    }
    if to != NodeId::default() && to != shared.me {
        return shared.log(LogLevel::Warn, format!("{from} sent a frame for {to} to this node"));
    }
    let ours = shared.membership.borrow().cluster_id();
    let hello_only = cluster != ours || ours == ClusterId::default() || number == 0;
    if cluster != ours && cluster != ClusterId::default() && ours != ClusterId::default() {
        return shared.log(LogLevel::Warn, format!("{from} belongs to another cluster: {cluster}"));
    }
    let now = shared.step.now().mono;
    if let Some(peer) = shared.membership.borrow_mut().peers.get_mut(&from) {
        // Skip duplicates and delayed frames of an earlier incarnation.
        if number != 0 && !peer.window.is_new(incarnation, number) {
            return;
        }
        peer.heard = Some(now);
        peer.breaker.succeeded();
    }
    for bytes in messages {
        match PeerMessage::decode(&bytes) {
            Ok(PeerMessage::Hello(hello)) => handle_hello(shared, from, &hello),
            Ok(PeerMessage::Found(record)) => found::handle_found(shared, from, *record),
            Ok(_) if hello_only => {} // the other messages are valid within one cluster only
            Ok(message) => dispatch(shared, from, incarnation, message),
            Err(error) => {
                let message = format!("{from} sent an invalid message: {error}");
                shared.log(LogLevel::Warn, message);
            }
        }
    }
}

fn handle_hello(shared: &Rc<Shared>, from: NodeId, hello: &Hello) {
    let now = shared.step.now().mono;
    let changed = shared.membership.borrow_mut().handle_hello(now, from, hello);
    if changed {
        shared.publish_addresses();
    }
    if hello.answer_wanted && from != shared.me {
        let answer = shared.membership.borrow().hello(false);
        shared.send(from, &PeerMessage::Hello(answer));
    }
}

fn dispatch(shared: &Rc<Shared>, from: NodeId, incarnation: Incarnation, message: PeerMessage) {
    let is_member = shared.membership.borrow().peers.contains_key(&from);
    if !is_member {
        return;
    }
    match message {
        PeerMessage::Hello(_) | PeerMessage::Found(_) => {}
        PeerMessage::CopyWanted(at) => repair::wanted(shared, from, at),
        PeerMessage::CopyChunk(at, chunk) => repair::received(shared, at, *chunk),
        PeerMessage::Raft(shard, message) if message.has_data() && is_full(shared, shard) => {}
        PeerMessage::Beat(report) => {
            shared.recovery.health.borrow_mut().reported(shared.step.now().mono, from, report);
            for host in shared.all_hosts() {
                host.replica.life_heard(from, incarnation);
            }
        }
        PeerMessage::Founded(id) => {
            let mut membership = shared.membership.borrow_mut();
            if membership.cluster_id() == id {
                membership.founded.insert(from);
            }
        }
        PeerMessage::Raft(shard, message) => {
            if let Some(host) = shared.host(shard) {
                host.group.receive(from, message);
            }
        }
        PeerMessage::Request { id, request } => shared.calls.serve(shared, from, id, request),
        PeerMessage::Response { id, result } => shared.calls.answered(from, id, result),
        PeerMessage::Forget { id } => shared.calls.forget(from, id),
        PeerMessage::StatusWanted { id } => {
            let status = admin::known_status(shared);
            shared.send(from, &PeerMessage::StatusKnown { id, status });
        }
        PeerMessage::StatusKnown { id, status } => shared.status_requests.answered(id, status),
    }
}

/// Whether a replica has no space for further entries: on the disk, or in memory while its store lags behind.
fn is_full(shared: &Shared, shard: ShardId) -> bool {
    let lags = || {
        let host = shared.host(shard);
        host.is_some_and(|host| host.group.budget().memory_bytes < host.group.unapplied_bytes())
    };
    (shared.recovery.drops_entries.get() && shard != SYSTEM_SHARD)
        || (shared.outbox.is_congested() && lags())
}

/// Handles the loss of a frame to `node`: its Raft groups and the callers that wait for answers are notified.
pub(super) fn unreachable(shared: &Rc<Shared>, node: NodeId) {
    for host in shared.all_hosts() {
        host.group.peer_unreachable(node);
    }
    shared.calls.unreachable(node);
}
