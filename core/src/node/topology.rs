//! This node's view of the topology, and changes of it.
//!
//! A node reads the topology from its own replica of the system shard. A node that lags behind also gets it from the
//! others, because it may lack the address of the leader that would update this replica. Only committed topologies are sent, so
//! the one with the highest revision is the newest.

use std::rc::Rc;
use std::time::Duration;

use super::admin::{self, refused};
use super::boot::meta;
use super::effect::{HaltReason, LogLevel};
use super::identity::KEY_VERSION;
use super::message::PeerMessage;
use super::shared::Shared;
use super::{moves, replicas};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::SYSTEM_SHARD;
use shardforge_kv::knob;
use shardforge_kv::replica::request::{RequestBody, ShardResponse};
use shardforge_kv::shard::topology::{NodeState, Topology};
use shardforge_kv::step::TaskHandle;
use shardforge_kv::storage::log::NODE;
use shardforge_kv::txn::error::TxnError;

/// Attempts of one change. Each one fails only if another change succeeds.
const TRIES_MAX: usize = 256;
const RETRY: Duration = Duration::from_millis(50);

/// Checks that this program supports a cluster version. The error is a sentence for the operator.
pub(super) fn check_version(shared: &Shared, version: ClusterVersion) -> Result<(), String> {
    let newest = shared.config.version_max;
    if version <= newest {
        return Ok(());
    }
    Err(format!("the cluster has version {version}, and this program supports only up to {newest}"))
}

/// Takes over the topology of the own replica of the system shard, if it is newer.
pub(super) fn follow_system_shard(shared: &Rc<Shared>) {
    if let Some(stored) = shared.host(SYSTEM_SHARD).and_then(|host| host.machine.machine.topology())
    {
        adopt(shared, stored);
    }
}

/// Takes over a committed topology, if it is newer.
pub(super) fn adopt(shared: &Rc<Shared>, topology: Rc<Topology>) {
    let Some(source) = shared.txns.borrow().clone() else { return };
    let old = shared.topology();
    if topology.revision <= old.revision && !old.nodes.is_empty() {
        return;
    }
    if let Err(reason) = check_version(shared, topology.version) {
        return shared.halt(HaltReason::DataDirectory(reason));
    }
    if shared.membership.borrow().version < topology.version {
        shared.membership.borrow_mut().version = topology.version;
        shared.outbox.append(NODE, [meta(KEY_VERSION, &topology.version)], None);
        shardforge_kv::mark!(VersionAdopted);
    }
    shared.topology.replace(Rc::clone(&topology));
    shared.recovery.clocks.peers.set_peers(topology.gateways().filter(|node| *node != shared.me()));
    source.router().cache().follow(&topology);
    if shared.membership.borrow_mut().follow(&topology, shared.step.now().mono) {
        shared.publish_addresses();
    }
    for (node, record) in topology.nodes.iter().filter(|_| old.revision + 1 == topology.revision) {
        if old.state(*node) != Some(record.state) {
            shared.log(LogLevel::Info, format!("{node} is {}", record.state));
        }
    }
    obey(shared, &topology);
}

/// Acts on this node's own state.
fn obey(shared: &Rc<Shared>, topology: &Topology) {
    let me = shared.me();
    let removed = || {
        HaltReason::Excluded(format!(
            "{me} was removed from its cluster; it can only join again with an empty data directory"
        ))
    };
    match topology.state(me) {
        Some(NodeState::Removed) => shared.halt(removed()),
        Some(NodeState::Stopping) => admin::stop(shared, removed()),
        // Two nodes with one name would use the same process numbers. The replicas may still be needed.
        _ if topology.is_replaced(me) => {
            if let Some(instance) = &*shared.instance.borrow() {
                instance.refuse(SqlError::new(sqlstate::ADMIN_SHUTDOWN, "this node was replaced"));
                instance.stop_sessions();
            }
        }
        _ => {}
    }
}

/// Stores `next` if it is the next revision. Returns the newest topology.
async fn exchange(shared: &Rc<Shared>, next: Option<Topology>) -> Result<Rc<Topology>, SqlError> {
    let source = shared.txns.borrow().clone().filter(|_| !shared.topology().nodes.is_empty());
    let source = source.ok_or_else(|| refused("this node does not belong to a cluster yet"))?;
    match source.ask(SYSTEM_SHARD, RequestBody::Topology(next.map(Box::new))).await? {
        ShardResponse::Topology(stored) => {
            stored.into_iter().for_each(|stored| adopt(shared, Rc::from(stored)));
            Ok(shared.topology())
        }
        _ => Err(TxnError::Unavailable("unexpected response from a shard".to_owned()).into()),
    }
}

/// Returns a topology that contains all changes before the call.
///
/// # Errors
///
/// If the system shard does not answer.
pub(super) async fn read(shared: &Rc<Shared>) -> Result<Rc<Topology>, SqlError> {
    exchange(shared, None).await
}

/// Changes the topology. `change` runs on the newest one until it changes nothing any more, so it must be idempotent.
///
/// # Errors
///
/// Those of `change`. If the system shard does not answer, the change may have happened.
pub(super) async fn edit<T>(
    shared: &Rc<Shared>,
    change: impl Fn(&mut Topology) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    let mut proposal = None;
    for _ in 0..TRIES_MAX {
        let present = exchange(shared, proposal).await?;
        let mut next = Topology::clone(&present);
        let result = change(&mut next)?;
        if next == *present {
            return Ok(result);
        }
        next.revision += 1;
        proposal = Some(next);
    }
    Err(SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, "the topology changes too often"))
}

/// Writes this node's addresses, region and zone to a topology. A node that starts without a region or a zone keeps its former one.
pub(super) fn describe(shared: &Shared, topology: &mut Topology) {
    if let Some(record) = topology.nodes.get_mut(&shared.me()) {
        record.member.clone_from(&shared.membership.borrow().my_member);
        if !shared.config.region.is_empty() {
            record.region.clone_from(&shared.config.region);
        }
        if !shared.config.zone.is_empty() {
            record.zone.clone_from(&shared.config.zone);
        }
    }
}

/// Returns when the cluster counts this node among those that run transactions. Before that, it may remove the row
/// versions that they need.
pub(super) async fn activate(shared: &Rc<Shared>) {
    let me = shared.me();
    while shared.topology().state(me).is_none_or(|state| state == NodeState::Joining) {
        let activated = edit(shared, |topology| {
            if topology.state(me) == Some(NodeState::Joining) {
                topology.set_state(me, NodeState::Active);
            }
            Ok(())
        });
        if activated.await.is_err() || shared.topology().state(me).is_none() {
            shared.step.sleep(RETRY).await;
        }
    }
}

/// Sends the topology to nodes that lag behind, measures the stores, keeps the own record up to date, and places
/// replicas. Runs until the node halts.
pub(super) async fn maintain(shared: Rc<Shared>) {
    let mut change = None::<TaskHandle<()>>;
    for round in 0..=u64::MAX {
        let earlier = shared.topology().revision;
        shared.step.sleep(knob::topology_round_every()).await;
        if round % knob::topology_measure_rounds() == 0 {
            replicas::measure(&shared, round % (16 * knob::topology_measure_rounds()) == 0).await;
        }
        let topology = shared.topology();
        for (node, _) in
            shared.membership.borrow().peers.iter().filter(|(_, peer)| peer.revision < earlier)
        {
            shared.send(*node, &PeerMessage::Topology(Box::new(Topology::clone(&topology))));
        }
        if shared.serving.get() && change.as_ref().is_none_or(|task| task.is_finished()) {
            change = Some(shared.step.spawn(update(Rc::clone(&shared))));
        }
    }
}

async fn update(shared: Rc<Shared>) {
    let change = |topology: &mut Topology| {
        describe(&shared, topology);
        moves::place(&shared, topology);
        Ok(())
    };
    let mut next = Topology::clone(&shared.topology());
    if change(&mut next).is_ok() && next != *shared.topology() {
        // The next round tries again.
        let _ = edit(&shared, change).await;
    }
}
