//! The node as a session cell sees it. Calls go to the storage cell, and questions that cannot wait use a copy of its state.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use super::publish::{NodeCondition, NodeOverview};
use crate::node::config::Tuning;
use crate::node::outbox::Outbox;
use crate::node::overrides;
use crate::node::sessions::InstanceSlot;
use crate::node::shared::Shared;
use crate::node::wiring::calls::NodeCalls;
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::error::SqlError;
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::{NodeId, STORAGE_CELL};
use shardforge_kv::recovery::error::DatabaseError;
use shardforge_kv::replica::request::{RequestRank, ShardRequest, ShardResponse};
use shardforge_kv::shard::placement::NodeReports;
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::step::cells::CellLinks;
use shardforge_kv::step::{StepHandle, TaskClass};
use shardforge_kv::storage::compute::WorkerRequest;
use shardforge_kv::storage::port::StorageError;
use shardforge_kv::txn::ports::{CallError, ShardCalls};
use shardforge_kv::txn::source::TxnSource;
use shardforge_sql::context::activity::{InterruptOrder, SessionView};
use shardforge_sql::context::server::{KeyOverrides, NodeServices, SegmentFile};
use shardforge_sql::context::telemetry::StatementRecord;

/// The parts of a session cell. It receives the messages of `publish`.
pub(super) struct NodeProxy {
    pub(super) cells: Rc<CellLinks>,
    pub(super) step: StepHandle,
    pub(super) outbox: Outbox,
    pub(super) calls: Rc<StorageCalls>,
    pub(super) source: RefCell<Option<Rc<TxnSource>>>,
    pub(super) instance: InstanceSlot,
}

/// Sends calls to the storage cell, and has the copy of its state.
pub(super) struct StorageCalls {
    cells: Rc<CellLinks>,
    proxy: Weak<NodeProxy>,
    pub(super) condition: RefCell<NodeCondition>,
    pub(super) overview: RefCell<Arc<NodeOverview>>,
    pub(super) topology: RefCell<Rc<Topology>>,
    /// The settings without the values of ALTER SYSTEM.
    pub(super) configured: RefCell<Tuning>,
    overrides: RefCell<KeyOverrides>,
}

impl NodeProxy {
    pub(super) fn new(cells: Rc<CellLinks>, step: StepHandle) -> Rc<Self> {
        let proxy = Rc::new_cyclic(|me| {
            let (condition, overview, topology, configured, overrides) = Default::default();
            let calls = StorageCalls {
                cells: Rc::clone(&cells),
                proxy: me.clone(),
                condition,
                overview,
                topology,
                configured,
                overrides,
            };
            let (outbox, source, instance) = Default::default();
            Self { cells, step, outbox, calls: Rc::new(calls), source, instance }
        });
        proxy.cells.register(&proxy);
        proxy
    }

    /// Gives the sessions the configured settings with the overrides. The storage cell raises an alarm if these contradict each other.
    pub(super) fn apply_settings(&self) {
        let tuning =
            self.calls.configured.borrow().clone().overridden(&self.calls.overrides.borrow());
        if let (Ok(tuning), Some(instance)) = (tuning, &*self.instance.borrow()) {
            instance.services.server.replace(tuning.sql);
        }
    }
}

impl StorageCalls {
    fn send(&self, work: impl FnOnce(NodeCalls) + Send + 'static) {
        self.cells.send(STORAGE_CELL, |node: Rc<Shared>| work(NodeCalls(Rc::downgrade(&node))));
    }

    fn ask<R: Send + 'static>(
        &self,
        begin: impl FnOnce(NodeCalls) -> LocalBoxFuture<'static, R> + Send + 'static,
    ) -> LocalBoxFuture<'static, R> {
        let begin = |node: Rc<Shared>| begin(NodeCalls(Rc::downgrade(&node)));
        Box::pin(self.cells.ask(STORAGE_CELL, TaskClass::Running, begin))
    }
}

impl ShardCalls for StorageCalls {
    fn call(
        &self,
        to: NodeId,
        request: Rc<ShardRequest>,
    ) -> LocalBoxFuture<'static, Result<ShardResponse, CallError>> {
        let is_vital = request.body.rank() == RequestRank::Vital;
        let class = if is_vital { TaskClass::System } else { TaskClass::Running };
        let request = Rc::unwrap_or_clone(request);
        Box::pin(self.cells.ask(STORAGE_CELL, class, move |node: Rc<Shared>| async move {
            let calls = NodeCalls(Rc::downgrade(&node));
            match (to == node.me()).then(|| calls.try_call(&request)).flatten() {
                Some(answer) => answer.map_err(CallError::Refused),
                None => calls.call(to, Rc::new(request)).await,
            }
        }))
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.condition.borrow().nodes.clone()
    }

    fn is_single_node(&self) -> bool {
        self.condition.borrow().is_single_node
    }
}

impl NodeServices for StorageCalls {
    fn check_replicas(&self) -> LocalBoxFuture<'static, Result<Vec<String>, SqlError>> {
        self.ask(|node| node.check_replicas())
    }

    fn topology(&self) -> (Rc<Topology>, NodeReports) {
        (Rc::clone(&self.topology.borrow()), self.overview.borrow().reports.clone())
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.topology.borrow().version
    }

    fn alarms(&self) -> Vec<DatabaseError> {
        self.overview.borrow().alarms.clone()
    }

    fn log_segments(&self) -> Vec<SegmentFile> {
        self.overview.borrow().segments.clone()
    }

    fn is_overridable(&self, key: &str) -> bool {
        overrides::is_overridable(key)
    }

    fn check_overrides(&self, new: &KeyOverrides) -> Result<(), String> {
        self.configured.borrow().clone().overridden(new).map(drop)
    }

    fn set_overrides(&self, new: KeyOverrides) {
        if self.overrides.replace(new.clone()) != new {
            self.proxy.upgrade().inspect(|proxy| proxy.apply_settings());
        }
    }

    fn other_sessions(&self) -> LocalBoxFuture<'static, Vec<SessionView>> {
        self.ask(|node| node.other_sessions())
    }

    fn interrupt_elsewhere(&self, interruption: InterruptOrder) {
        self.send(move |node| node.interrupt_elsewhere(interruption));
    }

    fn audit(&self, record: AuditRecord) {
        self.send(|node| node.audit(record));
    }

    fn observe(&self, record: StatementRecord) {
        self.send(|node| node.observe(record));
    }

    fn login_failed(&self, record: Option<AuditRecord>) {
        self.send(|node| node.login_failed(record));
    }

    fn has_audit_backlog(&self) -> bool {
        self.condition.borrow().has_audit_backlog
    }

    fn work(&self, request: WorkerRequest) -> LocalBoxFuture<'static, Result<Bytes, StorageError>> {
        self.ask(|node| node.work(request))
    }
}
