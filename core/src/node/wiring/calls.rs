//! Calls between nodes: requests to replicas on this or another node, and their answers.
//!
//! # Invariants
//!
//! * A call ends with its answer, with the loss of the called node, or when its caller drops it.
//! * The called node drops a request with its caller, unless the request is already being proposed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use super::super::message::PeerMessage;
use super::super::shared::Shared;
use super::inspected;
use crate::node::closing;
use crate::node::effect::{Counted, Effect};
use crate::node::membership::Peer;
use crate::node::moves;
use crate::node::{boot, overrides, scrub};
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::border::{Critical, callback, critical};
use shardforge_base::error::SqlError;
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_base::key::Span;
use shardforge_base::time::Mono;
use shardforge_execute::columnar::serve::serve_fragment;
use shardforge_kv::knob;
use shardforge_kv::recovery::error::DatabaseError;
use shardforge_kv::replica::error::ReplicaError;
use shardforge_kv::replica::range_cache::RowRef;
use shardforge_kv::replica::request::{
    BeatBody, KeyRead, RequestBody, RequestRank, ShardRequest, ShardResponse, SpanRead,
    StoredVersion,
};
use shardforge_kv::shard::placement::NodeReports;
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::step::channel::oneshot;
use shardforge_kv::step::{TaskClass, TaskHandle};
use shardforge_kv::storage::compute::WorkerRequest;
use shardforge_kv::storage::port::{StorageEffect, StorageError, StorageEvent};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::ports::{CallError, ShardCalls};
use shardforge_kv::txn::router::Repeat;
use shardforge_session::instance::is_process_of;
use shardforge_sql::context::activity::{InterruptOrder, SessionView};
use shardforge_sql::context::server::{KeyOverrides, NodeServices, SegmentFile};
use shardforge_sql::context::telemetry::StatementRecord;

/// The bits of the number of a request that are below the incarnation.
const COUNTER_BITS: u32 = 40;

type Answer = Result<ShardResponse, ReplicaError>;
type Served = BTreeMap<(NodeId, u64), TaskHandle<()>>;

/// A request that a peer has not answered yet.
struct Asked {
    to: NodeId,
    shard: ShardId,
    waiter: oneshot::Sender<Answer>,
}

/// Calls in progress, from and to this node.
#[derive(Default)]
pub(in super::super) struct PendingCalls {
    next: Cell<u64>,
    /// The number of requests that were sent to peers, without the periodic ones.
    pub(in super::super) sent: Cell<u64>,
    asked: RefCell<BTreeMap<u64, Asked>>,
    served: RefCell<Served>,
}

impl PendingCalls {
    /// Returns the number of calls in progress.
    pub(in super::super) fn count(&self) -> usize {
        self.asked.borrow().len() + self.served.borrow().len()
    }

    /// Returns a new number for a request. It contains the incarnation, because the answer to a request from before a
    /// restart may still arrive.
    pub(in super::super) fn number(&self, shared: &Shared) -> u64 {
        self.next.set(self.next.get() + 1);
        let restarts = shared.incarnation.get().0.saturating_sub(1);
        (restarts << COUNTER_BITS) ^ self.next.get()
    }

    /// Serves a peer's request.
    pub(in super::super) fn serve(
        &self,
        shared: &Rc<Shared>,
        from: NodeId,
        id: u64,
        request: ShardRequest,
    ) {
        // Waiting requests must not take the place of those that would end their waits.
        let rank = request.body.rank();
        let serving = match self.served.borrow().len() {
            count if count < knob::served_max() * rank as usize => begin(shared, Rc::new(request)),
            _ => Err(ReplicaError::NotReady), // too many
        };
        let serving = match serving {
            Ok(serving) => serving,
            Err(refusal) => {
                let result = Err(refusal);
                return shared.send(from, &PeerMessage::Response { id, result });
            }
        };
        let answering = Rc::clone(shared);
        let task = shared.step.spawn(async move {
            let result = serving.await.map(ShardResponse::within_message);
            answering.calls.served.borrow_mut().remove(&(from, id));
            answering.send(from, &PeerMessage::Response { id, result });
        });
        if rank != RequestRank::Vital {
            task.set_class(TaskClass::Running);
        }
        if !task.is_finished() {
            self.served.borrow_mut().insert((from, id), task);
        }
    }

    /// Stops serving a request whose caller has dropped it.
    pub(in super::super) fn forget(&self, from: NodeId, id: u64) {
        if let Some(task) = self.served.borrow_mut().remove(&(from, id)) {
            task.abort();
        }
    }

    /// Passes an answer to its caller. An answer without a caller is dropped.
    pub(in super::super) fn answered(&self, from: NodeId, id: u64, answer: Answer) {
        let mut asked = self.asked.borrow_mut();
        if asked.get(&id).is_some_and(|asked| asked.to == from)
            && let Some(asked) = asked.remove(&id)
        {
            // This fails if the caller was dropped in the same step.
            let _ = asked.waiter.send(answer);
        }
    }

    /// Ends all calls to a node that cannot be reached. They count as lost.
    pub(in super::super) fn unreachable(&self, node: NodeId) {
        self.asked.borrow_mut().retain(|_, asked| asked.to != node);
    }

    /// Ends the calls for a shard that were sent to another node than its new leader. They count as lost, because a
    /// stopped or isolated node never answers.
    pub(in super::super) fn leader_changed(&self, shard: ShardId, leader: NodeId) {
        let stays = |asked: &Asked| asked.shard != shard || asked.to == leader;
        self.asked.borrow_mut().retain(|_, asked| stays(asked));
    }

    /// Sends a heartbeat to the leader of the system shard. Does not wait for the answer. If this incarnation was
    /// declared dead, starts a new one.
    pub(in super::super) fn beat(&self, shared: &Rc<Shared>) {
        let Some(source) = shared.txns.borrow().clone() else { return };
        let node = shared.me();
        let incarnation = shared.incarnation.get();
        let body = BeatBody { node, incarnation };
        let now = shared.step.now().mono;
        let deadline = now + knob::heartbeat_timeout();
        let sender = Rc::clone(shared);
        shared.step.spawn_detached(async move {
            let body = RequestBody::Beat(body);
            // The next heartbeat replaces a lost one.
            let sent = source.router().send(SYSTEM_SHARD, body, Repeat::Freely, deadline).await;
            match sent {
                Ok(ShardResponse::Led(term)) => {
                    sender.recovery.leader_answered_at.set(Some(sender.step.now().mono));
                    source.report_advisory_locks(term, now);
                }
                Ok(ShardResponse::DeclaredDead) if incarnation == sender.incarnation.get() => {
                    boot::begin_incarnation(&sender);
                }
                Ok(_) | Err(_) => {}
            }
        });
    }
}

/// Starts to serve a request with a replica, the transactions or the SQL server of this node.
///
/// # Errors
///
/// [`ReplicaError::NotLeader`] if this node has no such replica.
fn begin(
    shared: &Shared,
    request: Rc<ShardRequest>,
) -> Result<LocalBoxFuture<'static, Answer>, ReplicaError> {
    if let RequestBody::Fragment(body) = &request.body {
        let instance = shared.instance.borrow().clone();
        let body = body.clone();
        let services = Rc::clone(&instance.ok_or(ReplicaError::NotReady)?.services);
        return Ok(Box::pin(async move {
            Ok(ShardResponse::Fragment(serve_fragment(&services, &body).await.map(Box::new)))
        }));
    }
    if let RequestBody::ReturnValues(sequence) = request.body {
        let instance = shared.instance.borrow().clone().ok_or(ReplicaError::NotReady)?;
        let unused = instance.services.common.numbers.surrender(sequence, shared.step.now().mono);
        return Ok(Box::pin(async move { Ok(ShardResponse::Returned(unused)) }));
    }
    if let Some(inspector) = shared.outbox.inspector.get()
        && let Some(host) = shared.host(request.shard)
    {
        let replica = Rc::clone(&host.replica);
        let serving = dispatch(shared, Rc::clone(&request))?;
        return Ok(inspected::serve(Rc::clone(inspector), replica, request, serving));
    }
    dispatch(shared, request)
}

fn dispatch(
    shared: &Shared,
    request: Rc<ShardRequest>,
) -> Result<LocalBoxFuture<'static, Answer>, ReplicaError> {
    let missing = ReplicaError::NotLeader { hint: None };
    if let RequestBody::CloseTable(body) = request.body {
        let source = shared.txns.borrow().clone().ok_or(missing)?;
        return Ok(Box::pin(async move { Ok(source.close_table(body).await) }));
    }
    if let RequestBody::RevokeCatalogLease = request.body {
        shared.txns.borrow().iter().for_each(|source| source.revoke_catalog_lease());
        return Ok(Box::pin(async { Ok(ShardResponse::Done) }));
    }
    let host = shared.host(request.shard).ok_or(missing)?;
    if let RequestBody::Stale(_) = request.body {
        return Ok(Box::pin(closing::serve(host, request)));
    }
    if host.store.condition.is_detached.get() && host.group.leads().is_some() {
        return Err(host.store.condition.refusal(host.shard).into());
    }
    host.requests.update(|count| count.wrapping_add(1));
    Ok(host.replica.clone().serve(request))
}

/// Returns this node, and all from which a message has arrived recently.
pub(in super::super) fn live_nodes(shared: &Shared) -> Vec<NodeId> {
    let now = shared.step.now().mono;
    let membership = shared.membership.borrow();
    let lives =
        |heard: Option<Mono>| heard.is_some_and(|at| now.since(at) < knob::node_silence_max());
    let peers = membership.peers.iter().filter(|(_, peer)| lives(peer.heard));
    peers.map(|(id, _)| *id).chain([shared.me()]).collect()
}

/// Sends requests to nodes.
pub(in super::super) struct NodeCalls(pub(in super::super) Weak<Shared>);

/// Removes a call when its caller drops it, and sends a message to the called node.
struct Guard {
    shared: Weak<Shared>,
    to: NodeId,
    id: u64,
}

impl Drop for Guard {
    fn drop(&mut self) {
        let Some(shared) = self.shared.upgrade() else { return };
        let unanswered = shared.calls.asked.borrow_mut().remove(&self.id).is_some();
        if unanswered {
            shared.send(self.to, &PeerMessage::Forget { id: self.id });
        }
    }
}

impl ShardCalls for NodeCalls {
    fn call(
        &self,
        to: NodeId,
        request: Rc<ShardRequest>,
    ) -> LocalBoxFuture<'static, Result<ShardResponse, CallError>> {
        let Some(shared) = self.0.upgrade() else {
            return Box::pin(async { Err(CallError::NotSent) });
        };
        if to == shared.me() {
            let serving = critical(|| begin(&shared, request)).map(Critical::new);
            return Box::pin(async move { serving?.await.map_err(CallError::Refused) });
        }
        let is_allowed = |peer: &mut Peer| peer.breaker.allows(shared.step.now().mono);
        if !shared.awake.get()
            || !shared.membership.borrow_mut().peers.get_mut(&to).is_some_and(is_allowed)
        {
            return Box::pin(async { Err(CallError::NotSent) });
        }
        let id = shared.calls.number(&shared);
        shared.outbox.inspect(|inspector| inspector.asked(shared.me(), id));
        shared.calls.sent.update(|count| count + u64::from(!request.body.is_periodic()));
        let (sender, receiver) = oneshot::channel();
        let asked = Asked { to, shard: request.shard, waiter: sender };
        shared.calls.asked.borrow_mut().insert(id, asked);
        let guard = Guard { shared: self.0.clone(), to, id };
        let request = Rc::unwrap_or_clone(request);
        critical(|| shared.send(to, &PeerMessage::Request { id, request }));
        Box::pin(async move {
            let _guard = guard;
            match receiver.await {
                Ok(answer) => answer.map_err(CallError::Refused),
                Err(_) => Err(CallError::Lost),
            }
        })
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.0.upgrade().map(|shared| live_nodes(&shared)).unwrap_or_default()
    }

    fn is_single_node(&self) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.membership.borrow().peers.is_empty())
    }

    fn try_call(&self, request: &ShardRequest) -> Option<Result<ShardResponse, ReplicaError>> {
        let shared = self.0.upgrade()?;
        let hosts = shared.hosts.borrow();
        let replica = &hosts.get(&request.shard)?.replica;
        critical(|| match shared.outbox.inspector.get() {
            None => replica.try_serve(request),
            Some(inspector) => inspected::try_serve(&**inspector, replica, request),
        })
    }

    fn try_read(&self, read: &KeyRead<'_>) -> Option<Option<StoredVersion>> {
        let shared = self.0.upgrade()?;
        let hosts = shared.hosts.borrow();
        let replica = &hosts.get(&read.shard)?.replica;
        critical(|| match shared.outbox.inspector.get() {
            None => replica.try_read(read),
            Some(inspector) => inspected::try_read(&**inspector, replica, read),
        })
    }

    fn try_scan(
        &self,
        read: &SpanRead<'_>,
        visit: &mut dyn FnMut(RowRef<'_>),
    ) -> Option<Option<Span>> {
        let shared = self.0.upgrade()?;
        let hosts = shared.hosts.borrow();
        let mut visit = |row: RowRef<'_>| callback(|| visit(row));
        let replica = &hosts.get(&read.shard)?.replica;
        critical(|| match shared.outbox.inspector.get() {
            None => replica.try_scan(read, &mut visit),
            Some(inspector) => inspected::try_scan(&**inspector, replica, read, &mut visit),
        })
    }
}

impl NodeServices for NodeCalls {
    fn check_replicas(&self) -> LocalBoxFuture<'static, Result<Vec<String>, SqlError>> {
        let shared = self.0.upgrade();
        Box::pin(Critical::new(async move { scrub::check(&shared.ok_or(TxnError::Ended)?).await }))
    }

    fn topology(&self) -> (Rc<Topology>, NodeReports) {
        let of = |shared: Rc<Shared>| (shared.topology(), moves::reports(&shared));
        self.0.upgrade().map(of).unwrap_or_default()
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.0.upgrade().map_or(ClusterVersion::FIRST, |shared| shared.topology().version)
    }

    fn alarms(&self) -> Vec<DatabaseError> {
        let Some(shared) = self.0.upgrade() else { return Vec::new() };
        shared.recovery.coordinator.borrow().alarms().cloned().collect()
    }

    fn log_segments(&self) -> Vec<SegmentFile> {
        self.0.upgrade().map(|shared| shared.segments.borrow().clone()).unwrap_or_default()
    }

    fn is_overridable(&self, key: &str) -> bool {
        overrides::is_overridable(key)
    }

    fn check_overrides(&self, new: &KeyOverrides) -> Result<(), String> {
        self.0.upgrade().map_or(Ok(()), |shared| overrides::check(&shared, new))
    }

    fn set_overrides(&self, new: KeyOverrides) {
        if let Some(shared) = self.0.upgrade() {
            critical(|| overrides::replace(&shared, new));
        }
    }

    fn other_sessions(&self) -> LocalBoxFuture<'static, Vec<SessionView>> {
        let shared = self.0.upgrade();
        let mut peers = self.nodes();
        Box::pin(Critical::new(async move {
            let Some(shared) = shared else {
                return Vec::new();
            };
            peers.retain(|node| *node != shared.me());
            let answers = shared
                .session_requests
                .ask(&shared, &peers, |id| PeerMessage::SessionsWanted { id })
                .await;
            answers.into_iter().flatten().collect()
        }))
    }

    fn interrupt_elsewhere(&self, interruption: InterruptOrder) {
        let Some(shared) = self.0.upgrade() else {
            return;
        };
        let has_process =
            |node: &NodeId| *node != shared.me() && is_process_of(interruption.process, *node);
        if let Some(node) = self.nodes().into_iter().find(has_process) {
            critical(|| shared.send(node, &PeerMessage::Interrupt(interruption)));
        }
    }

    fn audit(&self, record: AuditRecord) {
        if let Some(shared) = self.0.upgrade() {
            shared.outbox.push(Effect::Audit(Box::new(record)));
        }
    }

    fn observe(&self, record: StatementRecord) {
        if let Some(shared) = self.0.upgrade() {
            shared.outbox.push(Effect::Observed(Box::new(record)));
        }
    }

    fn login_failed(&self, record: Option<AuditRecord>) {
        let Some(shared) = self.0.upgrade() else { return };
        shared.outbox.push(Effect::Count(Counted::FailedLogin));
        if let Some(record) = record {
            self.audit(record);
        }
    }

    fn has_audit_backlog(&self) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.audit_backlog.get())
    }

    fn work(&self, request: WorkerRequest) -> LocalBoxFuture<'static, Result<Bytes, StorageError>> {
        let reply = self.0.upgrade().map(|shared| {
            critical(|| shared.outbox.ask(|token| StorageEffect::Work(token, request)))
        });
        Box::pin(async move {
            match reply.ok_or(StorageError::Missing)?.await {
                Ok(StorageEvent::Worked(_, result)) => result,
                Ok(_) | Err(_) => Err(StorageError::Missing),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_new_leader_ends_the_wait_for_the_old_one() {
        let calls = PendingCalls::default();
        let old = NodeId::machine(1);
        let new = NodeId::machine(2);
        let ask = |to, shard| {
            let (waiter, receiver) = oneshot::channel();
            let asked = Asked { to, shard, waiter };
            let id = calls.asked.borrow().len() as u64 + 1;
            calls.asked.borrow_mut().insert(id, asked);
            receiver
        };
        let stuck = ask(old, ShardId(1));
        let fine = ask(new, ShardId(1));
        let elsewhere = ask(old, ShardId(2));
        calls.leader_changed(ShardId(1), new);
        assert!(stuck.now_or_never().is_some_and(|answer| answer.is_err()), "it waits on");
        assert!(fine.now_or_never().is_none() && elsewhere.now_or_never().is_none());
    }
}
