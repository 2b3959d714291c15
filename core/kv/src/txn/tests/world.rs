//! One node with a system shard and data shards, and a network with faults.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use crate::replica::machine::Machine;
use crate::replica::ports::OtherShards;
use crate::replica::replica::{Replica, ReplicaConfig, ReplicaPorts};
use crate::replica::request::{LockMode, RequestBody, ShardRequest, ShardResponse};
use crate::replica::testing::{NODE, Sim, SimGroup, SimStore};
use crate::shard::cache::ShardCache;
use crate::shard::map::ShardMap;
use crate::step::cells::CellLinks;
use crate::txn::error::TxnError;
use crate::txn::oracle::OracleClient;
use crate::txn::ports::{CallError, ShardCalls};
use crate::txn::router::Router;
use crate::txn::source::{TxnConfig, TxnSource};
use crate::txn::transaction::Transaction;
use crate::txn::types::{Found, GetRequest, LockWait};
use shardforge_base::id::{Incarnation, IndexId, NodeId, ShardId, TableId};
use shardforge_base::key::Key;
use shardforge_base::routing::{IndexRef, Route};

/// The user table of the tests.
pub(super) const TABLE: TableId = TableId(100);
/// A system table.
pub(super) const SYSTEM_TABLE: TableId = TableId(50);

pub(super) struct Host {
    pub(super) group: Rc<SimGroup>,
    pub(super) store: Rc<SimStore>,
    pub(super) replica: Rc<Replica>,
}

/// The network's fault rates.
#[derive(Clone, Copy)]
pub(super) struct NetworkFaults {
    pub(super) loss: f64,
    pub(super) repeat: f64,
}

pub(super) struct World {
    pub(super) sim: Rc<Sim>,
    pub(super) hosts: Vec<Host>,
    pub(super) source: Rc<TxnSource>,
    pub(super) calls: Rc<Calls>,
}

/// Delivers requests to the node itself, with delays, losses and repetitions.
pub(super) struct Calls {
    sim: Rc<Sim>,
    hosts: RefCell<Vec<Weak<Replica>>>,
    source: RefCell<Weak<TxnSource>>,
    pub(super) network_faults: Cell<NetworkFaults>,
    /// The messages of the commit protocol that were sent, if they are recorded.
    pub(super) commit_messages: RefCell<Option<Vec<String>>>,
    /// Reports of outcomes are lost.
    pub(super) loses_reports: Cell<bool>,
}

/// Returns the description of a message of the commit protocol.
fn commit_message(request: &ShardRequest) -> Option<String> {
    let what = match &request.body {
        RequestBody::Commit(body) if body.participants.is_empty() => "commit",
        RequestBody::Commit(_) => "prepare",
        RequestBody::Resolve(_) => "is it prepared?",
        RequestBody::Settle(body) if body.committed => "committed",
        RequestBody::Settle(_) => "aborted",
        RequestBody::Refresh(_) => "refresh",
        _ => return None, // not part of a commit
    };
    Some(format!("to {}: {what}", request.shard))
}

impl ShardCalls for Calls {
    fn call(
        &self,
        _: NodeId,
        request: Rc<ShardRequest>,
    ) -> LocalBoxFuture<'static, Result<ShardResponse, CallError>> {
        if let RequestBody::RevokeCatalogLease = request.body {
            self.source.borrow().upgrade().inspect(|source| source.revoke_catalog_lease());
            return Box::pin(async { Ok(ShardResponse::Done) });
        }
        if let RequestBody::CloseTable(body) = request.body {
            let source = self.source.borrow().upgrade();
            return Box::pin(async move {
                match source {
                    Some(source) => Ok(source.close_table(body).await),
                    None => Err(CallError::NotSent),
                }
            });
        }
        if self.loses_reports.get() && matches!(request.body, RequestBody::Settle(_)) {
            return Box::pin(std::future::pending());
        }
        if let Some(messages) = &mut *self.commit_messages.borrow_mut() {
            messages.extend(commit_message(&request));
        }
        let host = self.hosts.borrow()[request.shard.0 as usize].upgrade();
        let Some(replica) = host else { return Box::pin(async { Err(CallError::NotSent) }) };
        let sim = Rc::clone(&self.sim);
        let network_faults = self.network_faults.get();
        if sim.chance(network_faults.repeat) {
            let again = replica.clone().serve(request.clone());
            let late = sim.below(60_000);
            let sleep = sim.sleep(Duration::from_micros(late));
            sim.start(async move {
                sleep.await;
                let _ = again.await;
            });
        }
        let timestamp = matches!(request.body, RequestBody::Timestamp(_));
        let loss = if timestamp { 0.0 } else { network_faults.loss };
        Box::pin(async move {
            sim.lag().await;
            if sim.chance(loss) {
                sim.lag().await;
                return Err(CallError::Lost);
            }
            let answer = replica.serve(request).await;
            sim.lag().await;
            if sim.chance(loss) {
                return Err(CallError::Lost);
            }
            answer.map_err(CallError::Refused)
        })
    }

    fn nodes(&self) -> Vec<NodeId> {
        vec![NODE]
    }
}

struct Cluster(RefCell<Option<Rc<OracleClient>>>);

impl OtherShards for Cluster {
    fn recall_leases(
        &self,
        epoch: u64,
    ) -> LocalBoxFuture<'static, Result<shardforge_base::timestamp::Timestamp, ()>> {
        match &*self.0.borrow() {
            Some(oracle) => oracle.recall_leases(epoch),
            None => Box::pin(async { Err(()) }),
        }
    }

    fn revoke_lease_of(&self, node: NodeId) -> LocalBoxFuture<'static, bool> {
        match &*self.0.borrow() {
            Some(oracle) => oracle.revoke_lease_of(node),
            None => Box::pin(async { false }),
        }
    }

    fn ask(
        &self,
        shard: ShardId,
        body: RequestBody,
    ) -> LocalBoxFuture<'static, Result<ShardResponse, ()>> {
        match &*self.0.borrow() {
            Some(oracle) => oracle.ask(shard, body),
            None => Box::pin(async { Err(()) }),
        }
    }
}

impl World {
    pub(super) fn new(seed: u64, data_shards: u32) -> Self {
        let sim = Sim::new(seed);
        let network_faults = Cell::new(NetworkFaults { loss: 0.0, repeat: 0.0 });
        let hosts = RefCell::default();
        let source = RefCell::default();
        let commit_messages = RefCell::default();
        let loses_reports = Cell::default();
        let calls = Calls {
            sim: Rc::clone(&sim),
            hosts,
            source,
            network_faults,
            commit_messages,
            loses_reports,
        };
        let calls = Rc::new(calls);
        let cache = Rc::new(ShardCache::new(ShardMap::initial(data_shards, &[NODE])));
        let router = Rc::new(Router::new(NODE, calls.clone(), sim.clock(), cache));
        let common = Arc::default();
        let oracle = OracleClient::new(Rc::clone(&router), Arc::clone(&common));
        let cluster = Rc::new(Cluster(RefCell::new(Some(Rc::clone(&oracle)))));
        let mut hosts = Vec::new();
        for number in 0..=data_shards {
            let store = SimStore::new(&sim);
            let machine = Machine::load(ShardId(number), &[]).unwrap();
            let group = SimGroup::new(&sim, &machine, &store);
            let ports = ReplicaPorts {
                machine,
                consensus: group.clone(),
                store: store.clone(),
                clock: sim.clock(),
                cluster: cluster.clone(),
            };
            let nodes = vec![NODE];
            let config = ReplicaConfig { nodes, ..ReplicaConfig::default() };
            let replica = Replica::new(ports, config);
            group.serve_with(&replica);
            calls.hosts.borrow_mut().push(Rc::downgrade(&replica));
            hosts.push(Host { group, store, replica });
        }
        let config = TxnConfig::default();
        let cells = CellLinks::new(Default::default(), 1, sim.clock());
        let source = TxnSource::new(NODE, Incarnation(1), router, oracle, config, cells, common);
        *calls.source.borrow_mut() = Rc::downgrade(&source);
        Self { sim, hosts, source, calls }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.sim.finish();
    }
}

/// Returns the hash of a test key. The upper half of the keys is in the second shard, if there is one.
pub(super) fn hash_of(number: u8) -> u16 {
    u16::from(number) << 12
}

pub(super) fn index_ref(table: TableId, version: u32) -> IndexRef {
    IndexRef { table, version, index: IndexId(0) }
}

pub(super) fn key(table: TableId, number: u8) -> Key {
    let mut bytes = table.0.to_be_bytes().to_vec();
    bytes.extend_from_slice(&[0, 0, 0, 0, number]);
    bytes.into()
}

/// Reads a key of [`TABLE`] and waits up to three seconds for its lock.
pub(super) async fn get(
    txn: &Transaction,
    number: u8,
    lock: LockMode,
) -> Result<Option<Found>, TxnError> {
    let request = GetRequest {
        index_ref: index_ref(TABLE, 1),
        route: Route::Hash(hash_of(number)),
        keys: vec![key(TABLE, number)],
        lock,
        wait: LockWait::Timeout(Duration::from_secs(3)),
    };
    Ok(txn.get(request).await?.remove(0))
}
