//! State that the tasks of one node share.
//!
//! # Invariants
//!
//! * No part stays borrowed across an `await`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::admin::ClusterStatus;
use super::broadcast::Questions;
use super::cells::publish::PublishedState;
use super::config::{CoreConfig, Tuning};
use super::delays::Delays;
use super::effect::{Effect, HaltReason, LogLevel};
use super::host::ShardHost;
use super::input::PeerFrame;
use super::leaders::Leaders;
use super::membership::Membership;
use super::message::PeerMessage;
use super::monitor::Recovery;
use super::old_disk::DiskWatch;
use super::outbox::Outbox;
use super::replicas::LocalReplicas;
use super::salvage::Directory;
use super::sessions::InstanceSlot;
use super::wiring::calls::PendingCalls;
use super::wiring::pace::Pace;
use shardforge_base::format::PEER_MESSAGE;
use shardforge_base::id::{Incarnation, NodeId, ShardId};
use shardforge_base::rng::Rng;
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::step::StepHandle;
use shardforge_kv::step::cells::CellLinks;
use shardforge_kv::step::channel::oneshot;
use shardforge_kv::storage::log::{LogRecord, NODE};
use shardforge_kv::txn::source::TxnSource;
use shardforge_sql::context::activity::SessionView;
use shardforge_sql::context::server::{KeyOverrides, SegmentFile};

/// A node's shared state.
pub(super) struct Shared {
    /// Its generation changes once if the node joins under the name of another one.
    pub(super) id: Cell<NodeId>,
    pub(super) incarnation: Cell<Incarnation>,
    pub(super) config: CoreConfig,
    pub(super) outbox: Outbox,
    pub(super) step: StepHandle,
    pub(super) rng: RefCell<Rng>,
    pub(super) membership: RefCell<Membership>,
    pub(super) hosts: RefCell<BTreeMap<ShardId, Rc<ShardHost>>>,
    pub(super) calls: PendingCalls,
    pub(super) status_requests: Questions<ClusterStatus>,
    pub(super) session_requests: Questions<Vec<SessionView>>,
    pub(super) address_requests: Questions<(NodeId, String)>,
    /// Creates transactions. `None` until this node belongs to a cluster.
    pub(super) txns: RefCell<Option<Rc<TxnSource>>>,
    pub(super) instance: InstanceSlot,
    pub(super) cells: Rc<CellLinks>,
    pub(super) published: PublishedState,
    /// Whether this node may send messages: its incarnation is durable.
    pub(super) awake: Cell<bool>,
    /// Whether this node has begun to accept SQL.
    pub(super) serving: Cell<bool>,
    pub(super) draining: Cell<bool>,
    pub(super) halted: Cell<bool>,
    /// The value of the last `Input::AuditBacklogChanged`.
    pub(super) audit_backlog: Cell<bool>,
    /// The value of the last `Input::LogMeasured`.
    pub(super) segments: RefCell<Vec<SegmentFile>>,
    /// The current value of `config.tuning`, without the overrides.
    pub(super) configured: RefCell<Tuning>,
    /// The values of ALTER SYSTEM.
    pub(super) overrides: RefCell<KeyOverrides>,
    /// The settings in use: the configured ones with the overrides.
    pub(super) tuning: RefCell<Tuning>,
    pub(super) recovery: Recovery,
    pub(super) disk_watch: RefCell<DiskWatch>,
    /// The newest topology that this node has. Empty until it belongs to a cluster.
    pub(super) topology: RefCell<Rc<Topology>>,
    pub(super) replicas: LocalReplicas,
    pub(super) leaders: Leaders,
    pub(super) delays: Delays,
    /// Set instead of a start if the node is offline.
    pub(super) offline: RefCell<Option<Rc<Directory>>>,
    pub(super) snapshot_pace: Rc<Pace>,
}

impl Shared {
    /// Returns this node's id.
    pub(super) fn me(&self) -> NodeId {
        self.id.get()
    }

    /// Returns the newest topology that this node has.
    pub(super) fn topology(&self) -> Rc<Topology> {
        Rc::clone(&self.topology.borrow())
    }

    /// Appends records to the log, and waits until they are durable.
    pub(super) async fn persist(&self, group: ShardId, records: Vec<LogRecord>) {
        let (sender, durable) = oneshot::channel();
        // Both ends fail only if the node was dropped.
        self.outbox.append(group, records, Some(Box::new(move || sender.send(()).unwrap_or(()))));
        let _ = durable.await;
    }

    /// Sends a message to an address whose node is not a member.
    pub(super) fn probe(&self, address: &str, message: &PeerMessage) {
        let frame = self.frame(NodeId::default(), vec![message.encode()]);
        self.outbox.push(Effect::ProbePeer { address: address.to_owned(), frame });
    }

    /// Returns this node's replica of a shard, if it has one.
    pub(super) fn host(&self, shard: ShardId) -> Option<Rc<ShardHost>> {
        self.hosts.borrow().get(&shard).cloned()
    }

    /// Returns all replicas of this node.
    pub(super) fn all_hosts(&self) -> Vec<Rc<ShardHost>> {
        self.hosts.borrow().values().cloned().collect()
    }

    /// Sends a message with the next frame. Does nothing before this incarnation is durable.
    pub(super) fn send(&self, to: NodeId, message: &PeerMessage) {
        if self.awake.get() {
            self.outbox.send(to, message.encode());
        }
    }

    /// Creates a frame for a node. `to` is `NodeId::default()` if only the receiver's address is available.
    pub(super) fn frame(&self, to: NodeId, messages: Vec<bytes::Bytes>) -> PeerFrame {
        let mut membership = self.membership.borrow_mut();
        let cluster = membership.cluster_id();
        let number = membership.peers.get_mut(&to).map_or(0, |peer| {
            peer.sent += 1;
            peer.sent
        });
        PeerFrame {
            protocol: PEER_MESSAGE.version.into(),
            cluster,
            from: self.me(),
            incarnation: self.incarnation.get(),
            to,
            number,
            messages,
        }
    }

    /// Writes a message to the program's log.
    pub(super) fn log(&self, level: LogLevel, message: String) {
        self.outbox.log(level, message);
    }

    /// Stops the node. Later effects are not performed.
    pub(super) fn halt(&self, reason: HaltReason) {
        if !self.halted.replace(true) {
            self.outbox.push(Effect::Halt(reason));
        }
    }

    /// Passes the addresses of the other nodes to the shell. A member of a cluster also stores them.
    pub(super) fn publish_addresses(&self) {
        let mut membership = self.membership.borrow_mut();
        self.outbox.push(Effect::PeersChanged(membership.addresses()));
        if let Some(record) = membership.changed_peers() {
            self.outbox.append(NODE, [record], None);
        }
    }
}
