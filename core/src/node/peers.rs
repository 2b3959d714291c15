//! Receives frames from other nodes: checks the sender and the receiver, and passes on the messages.

use std::rc::Rc;

use bytes::Bytes;
use futures_util::FutureExt;

use super::clocks;
use super::closing;
use super::effect::LogLevel;
use super::input::PeerFrame;
use super::message::{Hello, PeerMessage};
use super::shared::Shared;
use super::{
    admin, bootstrap, copied_directory, join, leaders, links, merge, old_disk, quiet, repair,
    replicas, topology,
};
use shardforge_base::format::PEER_MESSAGE;
use shardforge_base::id::{ClusterId, Incarnation, NodeId, SYSTEM_SHARD, ShardId};
use shardforge_kv::knob;
use shardforge_kv::raft::message::{RaftMessage, RaftRequest};
use shardforge_kv::recovery::health::HealthReport;
use shardforge_kv::shard::topology::{NodeState, Topology};

/// Upper bound for the size of [`PeerMessage::MarkWanted`].
const MARK_WANTED_BYTES_MAX: usize = 16;

/// How a frame has arrived.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Path {
    Direct,
    Relayed,
}

/// Processes a frame. Ignores it if it is a duplicate, for another node or from another cluster.
pub(super) fn receive(shared: &Rc<Shared>, frame: PeerFrame, path: Path) {
    if !shared.awake.get() {
        return;
    }
    let PeerFrame { protocol, cluster, from, incarnation, to, number, .. } = frame;
    if !PEER_MESSAGE.supports(protocol) {
        let ours = PEER_MESSAGE.version;
        let message = format!("{from} uses peer protocol {protocol}, this node {ours}");
        return shared.log(LogLevel::Warn, message);
    }
    if shared.membership.borrow().former_address.is_some() {
        return copied_directory::receive(shared, &frame);
    }
    let ours = shared.membership.borrow().cluster_id();
    let is_for_another_machine =
        to != NodeId::default() && to.machine_number() != shared.me().machine_number();
    if cluster != ours
        && cluster != ClusterId::default()
        && (ours != ClusterId::default() || shared.config.single_node || is_for_another_machine)
    {
        return bootstrap::handle_stranger(shared, &frame);
    }
    if is_for_another_machine {
        return shared.log(LogLevel::Warn, format!("{from} sent a frame for {to} to this node"));
    } else if to != NodeId::default() && to != shared.me() {
        return; // for the node that this one has replaced
    }
    let hello_only = cluster != ours || ours == ClusterId::default() || number == 0;

    // A node with an empty directory may have the name of a member.
    let is_applicant = cluster != ours && cluster == ClusterId::default();
    if !is_applicant && !note_frame(shared, from, incarnation, number) {
        return answer_outdated(shared, from, &frame.messages);
    }
    for bytes in frame.messages {
        match PeerMessage::decode(&bytes) {
            Ok(PeerMessage::Hello(hello)) => handle_hello(shared, from, &hello),
            Ok(PeerMessage::Found(record)) => bootstrap::handle_found(shared, from, *record),
            Ok(PeerMessage::JoinWanted(applicant)) => join::handle_wanted(shared, from, *applicant),
            Ok(PeerMessage::JoinAnswered(directory, answer)) => {
                join::handle_answer(shared, directory, answer);
            }
            // This node may lack the sender, or the sender may have removed it.
            Ok(PeerMessage::Topology(topology)) if cluster == ours => {
                topology::adopt(shared, Rc::from(topology));
                merge::check(shared);
            }
            Ok(_) if hello_only => {} // the other messages are valid within one cluster only
            Ok(
                PeerMessage::Ping(..)
                | PeerMessage::Pong(..)
                | PeerMessage::Relay(..)
                | PeerMessage::Relayed(..),
            ) if path == Path::Relayed => {} // only for a direct link
            Ok(message) => dispatch(shared, from, incarnation, message),
            Err(error) => {
                let message = format!("{from} sent an invalid message: {error}");
                shared.log(LogLevel::Warn, message);
            }
        }
    }
    let is_unchecked = !hello_only && !shared.disk_watch.borrow().has_checked(from);
    if is_unchecked && shared.membership.borrow().peers.contains_key(&from) {
        old_disk::exchange(shared, from);
    }
}

/// Records a frame of a member. Returns `false` for a duplicate, and for a frame of an earlier incarnation.
fn note_frame(shared: &Shared, from: NodeId, incarnation: Incarnation, number: u64) -> bool {
    let mut membership = shared.membership.borrow_mut();
    let Some(peer) = membership.peers.get_mut(&from) else { return true };
    if number != 0 && !peer.window.is_new(incarnation, number) {
        return false;
    }
    let has_returned = peer.breaker.is_open();
    peer.heard = Some(shared.step.now().mono);
    peer.breaker.succeeded();
    drop(membership);
    // So the next heartbeat already finds the link in order.
    if has_returned {
        links::ping(shared, from);
    }
    true
}

/// Answers the request for a mark in an outdated frame, because a node from an old disk repeats incarnations and numbers.
fn answer_outdated(shared: &Shared, from: NodeId, messages: &[Bytes]) {
    for bytes in messages.iter().filter(|bytes| bytes.len() <= MARK_WANTED_BYTES_MAX) {
        if let Ok(PeerMessage::MarkWanted { start }) = PeerMessage::decode(bytes) {
            return old_disk::answer(shared, from, start);
        }
    }
}

fn handle_hello(shared: &Rc<Shared>, from: NodeId, hello: &Hello) {
    let now = shared.step.now().mono;
    let changed = shared.membership.borrow_mut().handle_hello(now, from, hello);
    if changed {
        shared.publish_addresses();
    }
    if !hello.answer_wanted || hello.member.peer_addr == shared.config.peer_addr {
        return;
    }
    let membership = shared.membership.borrow();
    let answer = PeerMessage::Hello(membership.hello(false, shared.serving.get()));
    let is_peer = membership.peers.get(&from).is_some_and(|peer| peer.member == hello.member);
    let is_peer = is_peer && (membership.cluster.is_none() || !hello.empty);
    drop(membership);
    if is_peer {
        shared.send(from, &answer);
    } else if !hello.empty && shared.topology().state(from) == Some(NodeState::Removed) {
        let topology = Box::new(Topology::clone(&shared.topology()));
        shared.probe(&hello.member.peer_addr, &PeerMessage::Topology(topology));
    } else {
        shared.probe(&hello.member.peer_addr, &answer);
    }
}

fn handle_beat(shared: &Shared, from: NodeId, incarnation: Incarnation, report: HealthReport) {
    if let Some(peer) = shared.membership.borrow_mut().peers.get_mut(&from) {
        peer.revision = report.revision;
    }
    leaders::learn(shared, from, &report);
    shared.recovery.health.borrow_mut().reported(shared.step.now().mono, from, report);
    for host in shared.all_hosts() {
        host.replica.life_heard(from, incarnation);
    }
}

fn dispatch(shared: &Rc<Shared>, from: NodeId, incarnation: Incarnation, message: PeerMessage) {
    // Ignore messages from nodes that are not members.
    let is_member = shared.membership.borrow().peers.contains_key(&from);
    if !is_member {
        return;
    }
    if shared.disk_watch.borrow().has_forked() {
        return old_disk::answer_after_fork(shared, from, &message);
    }
    // So a new leader has the clocks of its voters before its first timestamp.
    if let PeerMessage::Raft(
        SYSTEM_SHARD,
        RaftMessage::Request { request: RaftRequest::Vote(_), .. },
    ) = &message
    {
        clocks::send(shared, from);
    }
    match message {
        PeerMessage::Hello(_)
        | PeerMessage::Found(_)
        | PeerMessage::JoinWanted(_)
        | PeerMessage::JoinAnswered(..)
        | PeerMessage::Topology(_) => {}
        PeerMessage::Ping(incarnation, sent) => links::answer(shared, from, incarnation, sent),
        PeerMessage::Pong(incarnation, sent) => links::answered(shared, from, incarnation, sent),
        PeerMessage::Relay(to, frame) => links::pass_on(shared, (from, incarnation), to, frame),
        PeerMessage::Relayed(from, incarnation, frame) => {
            links::receive(shared, from, incarnation, frame)
        }
        PeerMessage::MarkReached(mark) => old_disk::keep(shared, from, mark),
        PeerMessage::MarkWanted { start } => old_disk::answer(shared, from, start),
        PeerMessage::MarkKnown { start, mark, incarnation } => {
            old_disk::check(shared, from, start, mark, incarnation)
        }
        PeerMessage::Raft(..) | PeerMessage::Quiet(_)
            if !shared.disk_watch.borrow().admits(from) => {}
        PeerMessage::CreateReplica(order) => replicas::create(shared, from, order),
        PeerMessage::RemoveReplica(order) => replicas::remove(shared, from, order),
        PeerMessage::Locks(shard, term, locks) => {
            if let Some(host) = shared.host(shard) {
                host.replica.inherit(term, locks);
            }
        }
        PeerMessage::CopyWanted(at) => repair::wanted(shared, from, at),
        PeerMessage::CopyChunk(at, chunk) => repair::received(shared, at, Some(*chunk)),
        PeerMessage::CopyRefused(at) => repair::received(shared, at, None),
        PeerMessage::Raft(shard, message) if message.has_data() && is_full(shared, shard) => {}
        PeerMessage::Beat(report) => handle_beat(shared, from, incarnation, report),
        PeerMessage::Founded(id) => {
            let mut membership = shared.membership.borrow_mut();
            if membership.cluster_id() == id {
                membership.founded.insert(from);
            }
        }
        PeerMessage::Raft(shard, message) => match shared.host(shard) {
            Some(host) => host.group.receive(from, message),
            None => replicas::answer_without_replica(shared, from, shard, &message),
        },
        PeerMessage::Request { id, request } => shared.calls.serve(shared, from, id, request),
        PeerMessage::Response { id, result } => shared.calls.answered(from, id, result),
        PeerMessage::Forget { id } => shared.calls.forget(from, id),
        PeerMessage::StatusWanted { id } => {
            let status = admin::known_status(shared);
            shared.send(from, &PeerMessage::StatusKnown { id, status });
        }
        PeerMessage::StatusKnown { id, status } => shared.status_requests.answered(id, status),
        PeerMessage::AddressWanted { id } => {
            shared.send(from, &PeerMessage::AddressKnown(id, shared.config.api_addr.clone()))
        }
        PeerMessage::AddressKnown(id, at) => shared.address_requests.answered(id, (from, at)),
        PeerMessage::Clock(wall) => {
            shared.recovery.clocks.peers.record(from, wall, shared.step.now().mono)
        }
        PeerMessage::Quiet(terms) => quiet::receive(shared, from, &terms),
        PeerMessage::LeaderWanted(shard, to) => leaders::give(shared, shard, to),
        PeerMessage::Closed(report) => closing::receive(shared, from, *report),
        PeerMessage::SessionsWanted { id } => send_sessions(shared, from, id),
        PeerMessage::SessionsKnown { id, mut sessions } => {
            sessions.iter_mut().for_each(|session| session.received_from(from, incarnation));
            shared.session_requests.answered(id, sessions)
        }
        PeerMessage::Interrupt(interruption) => {
            if let Some(instance) = &*shared.instance.borrow() {
                shared.step.urgently(|| instance.services.interrupt_here(interruption));
            }
        }
    }
}

/// Sends the sessions of all cells to a node, unless a cell answers too late.
fn send_sessions(shared: &Rc<Shared>, to: NodeId, id: u64) {
    let node = Rc::clone(shared);
    let instance = shared.instance.borrow().clone();
    let mut answer = Box::pin(async move {
        let sessions = match instance {
            Some(instance) => node.step.timeout(knob::broadcast_wait(), instance.sessions()).await,
            None => Ok(Vec::new()),
        };
        if let Ok(sessions) = sessions {
            node.send(to, &PeerMessage::SessionsKnown { id, sessions });
        }
    });
    if shared.cells.has_others() || answer.as_mut().now_or_never().is_none() {
        shared.step.spawn_detached(answer);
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
    for node in links::routed_over(shared, node) {
        shared.all_hosts().iter().for_each(|host| host.group.peer_unreachable(node));
        shared.calls.unreachable(node);
    }
}
