//! Starts the session cells, and keeps their copies of the node's state current.
//!
//! # Invariants
//!
//! * A change of the topology or of [`NodeCondition`] leaves with the effects of its input. So a task that continues after an
//!   answer of the storage cell finds a state that is at least as new as that answer.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;

use super::proxy::NodeProxy;
use crate::node::effect::{Effect, LogLevel};
use crate::node::identity::ClusterRecord;
use crate::node::moves;
use crate::node::outbox::Outbox;
use crate::node::shared::Shared;
use crate::node::wiring::calls::{NodeCalls, live_nodes};
use shardforge_base::id::{Incarnation, NodeId};
use shardforge_kv::recovery::error::DatabaseError;
use shardforge_kv::shard::cache::ShardCache;
use shardforge_kv::shard::map::ShardMap;
use shardforge_kv::shard::placement::NodeReports;
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::step::cells::CellLinks;
use shardforge_kv::step::{StepHandle, TaskClass};
use shardforge_kv::txn::oracle::OracleClient;
use shardforge_kv::txn::ports::ShardCalls;
use shardforge_kv::txn::router::Router;
use shardforge_kv::txn::source::{TxnConfig, TxnSource};
use shardforge_session::instance::Instance;
use shardforge_sql::context::common::CommonServices;
use shardforge_sql::context::server::{NodeServices, SegmentFile};
use shardforge_sql::context::services::InstanceConfig;

/// The facts about a node on which the outcome of a statement depends.
#[derive(Clone, Default, PartialEq)]
pub(super) struct NodeCondition {
    incarnation: Incarnation,
    lacks_majority: bool,
    round_ms: u32,
    lack_of_space: Option<String>,
    pub(super) has_audit_backlog: bool,
    pub(super) is_single_node: bool,
    /// The nodes that may run transactions.
    pub(super) nodes: Vec<NodeId>,
}

/// What only system views show. A session cell has the state of the last heartbeat.
#[derive(Default)]
pub(super) struct NodeOverview {
    pub(super) reports: NodeReports,
    pub(super) alarms: Vec<DatabaseError>,
    pub(super) segments: Vec<SegmentFile>,
}

/// What the storage cell has last sent.
#[derive(Default)]
pub(in crate::node) struct PublishedState {
    condition: RefCell<NodeCondition>,
    topology: RefCell<Rc<Topology>>,
    is_sending_overview: Cell<bool>,
}

/// Creates the source of transactions in each cell. Returns that of the storage cell.
pub(in crate::node) fn start_transactions(shared: &Rc<Shared>, map: ShardMap) -> Rc<TxnSource> {
    let node = shared.me();
    let incarnation = shared.incarnation.get();
    let common = Arc::default();
    let config = TxnConfig { spill_bytes: shared.config.spill_bytes, ..TxnConfig::default() };
    let create = move |calls: Rc<dyn ShardCalls>,
                       cells: &Rc<CellLinks>,
                       step: &StepHandle,
                       outbox: &Outbox| {
        let router = Router::new(node, calls, step.clone(), Rc::new(ShardCache::new(map)));
        let router = Rc::new(router);
        let oracle = OracleClient::new(Rc::clone(&router), Arc::clone(&common));
        let source =
            TxnSource::new(node, incarnation, router, oracle, config, Rc::clone(cells), common);
        if let Some(inspector) = outbox.inspector.get() {
            source.inspector.get_or_init(|| Rc::clone(inspector));
        }
        source
    };
    let create_there = create.clone();
    shared.cells.broadcast(move |proxy: Rc<NodeProxy>| {
        proxy.source.replace(Some(create_there(
            proxy.calls.clone(),
            &proxy.cells,
            &proxy.step,
            &proxy.outbox,
        )));
    });
    create(Rc::new(NodeCalls(Rc::downgrade(shared))), &shared.cells, &shared.step, &shared.outbox)
}

/// Creates the SQL server of each cell. Returns that of the storage cell.
pub(in crate::node) fn start_sql(
    shared: &Rc<Shared>,
    source: Rc<TxnSource>,
    record: &ClusterRecord,
) -> Rc<Instance> {
    let ClusterRecord { id: cluster, secret: cluster_secret, .. } = *record;
    let node = shared.me();
    let incarnation = shared.incarnation.get();
    let core = shared.config.clone();
    let server = shared.tuning.borrow().sql.clone();
    let common = CommonServices::new(shared.step.now().wall);

    // The cells share one configuration. Only the seed and the access to the node differ.
    let config = move |seed: u64, node_services: Rc<dyn NodeServices>| InstanceConfig {
        node,
        incarnation,
        insecure: core.insecure,
        tls_rule: core.tls_rule,
        secret: core.secret,
        cluster,
        cluster_secret,
        seed,
        contains_panics: core.contains_panics,
        heap: core.heap,
        row_cache_bytes: core.row_cache_bytes,
        server,
        version_max: core.version_max,
        node_services,
        common,
    };

    // Send the settings to the session cells, then let each create its server.
    settings(shared);
    for cell in shared.cells.others() {
        let config = config.clone();
        let seed = shared.rng.borrow_mut().next_u64();
        shared.cells.send(cell, move |proxy: Rc<NodeProxy>| {
            let create = |source| {
                Instance::new(config(seed, proxy.calls.clone()), source, proxy.step.clone())
            };
            proxy.instance.replace(proxy.source.borrow().clone().map(create));
        });
    }
    let seed = shared.rng.borrow_mut().next_u64();
    Instance::new(
        config(seed, Rc::new(NodeCalls(Rc::downgrade(shared)))),
        source,
        shared.step.clone(),
    )
}

/// Sends the configured settings.
pub(in crate::node) fn settings(shared: &Shared) {
    let configured = shared.configured.borrow().clone();
    shared.cells.broadcast(move |proxy: Rc<NodeProxy>| {
        proxy.calls.configured.replace(configured);
        proxy.apply_settings();
    });
}

/// Turns the messages for the session cells into effects.
#[inline]
pub(in crate::node) fn flush(shared: &Shared) {
    if shared.cells.has_others() {
        changes(shared);
        shared.outbox.flush_cells(&shared.cells);
    }
}

/// Reports whether the node accepts SQL, after the messages that make its cells do so.
pub(in crate::node) fn service(shared: &Shared, is_serving: bool) {
    flush(shared);
    shared.outbox.push(Effect::ServiceChanged(is_serving));
}

/// Sends what an input has changed in the topology, the leaders and the condition of the node.
fn changes(shared: &Shared) {
    let Some(source) = &*shared.txns.borrow() else { return };
    let cache = source.router().cache();

    // Send the topology if it was replaced.
    if !Rc::ptr_eq(&shared.published.topology.replace(shared.topology()), &shared.topology()) {
        let topology = Topology::clone(&shared.topology());
        shared.cells.broadcast(move |proxy: Rc<NodeProxy>| {
            proxy
                .source
                .borrow()
                .iter()
                .for_each(|cell_source| cell_source.router().cache().follow(&topology));
            proxy.calls.topology.replace(Rc::new(topology));
        });
    }

    // Send the leaders if one has changed.
    if cache.take_change() {
        let leaders = Arc::new(cache.leaders());
        shared.cells.broadcast(move |cell_source: Rc<TxnSource>| {
            leaders
                .iter()
                .for_each(|(shard, node)| cell_source.router().cache().set_leader(*shard, *node));
        });
    }

    // Send the condition of the node if it differs from the last one.
    let condition = NodeCondition {
        incarnation: shared.incarnation.get(),
        lacks_majority: source.lacks_majority(),
        round_ms: shared.step.round_ms(),
        lack_of_space: source.lack_of_space.borrow().clone(),
        has_audit_backlog: shared.audit_backlog.get(),
        is_single_node: shared.membership.borrow().peers.is_empty(),
        nodes: live_nodes(shared),
    };
    if condition != *shared.published.condition.borrow() {
        shared.published.condition.replace(condition.clone());
        shared.cells.broadcast(move |proxy: Rc<NodeProxy>| {
            if let Some(source) = &*proxy.source.borrow() {
                source.begin_life(condition.incarnation);
                source.set_lacks_majority(condition.lacks_majority);
                source.lack_of_space.replace(condition.lack_of_space.clone());
            }
            proxy.step.set_round_ms(condition.round_ms);
            proxy.calls.condition.replace(condition);
        });
    }
}

/// Sends the overview, unless a cell has not taken the last one. Logs the notifications that their listeners may have missed.
pub(in crate::node) fn overview(shared: &Rc<Shared>) {
    if !shared.cells.has_others() || shared.published.is_sending_overview.replace(true) {
        return;
    }
    let calls = NodeCalls(Rc::downgrade(shared));
    let node = Rc::clone(shared);
    let alarms = calls.alarms();
    let segments = calls.log_segments();
    let overview = Arc::new(NodeOverview { reports: moves::reports(shared), alarms, segments });
    // A cell may have dropped a leader after a timeout, although this cell has kept it.
    shared.txns.borrow().iter().for_each(|source| source.router().cache().note_change());
    let take = move |proxy: Rc<NodeProxy>| async move {
        proxy.calls.overview.replace(overview);
        let instance = proxy.instance.borrow();
        Vec::from_iter(
            instance.iter().flat_map(|instance| instance.services.notifier.take_reports()),
        )
    };
    let asked = join_all(
        shared.cells.others().map(|to| shared.cells.ask(to, TaskClass::System, take.clone())),
    );
    shared.step.spawn_detached(async move {
        asked.await.into_iter().flatten().for_each(|report| node.log(LogLevel::Warn, report));
        node.published.is_sending_overview.set(false);
    });
}
