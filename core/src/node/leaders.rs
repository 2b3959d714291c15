//! Finds the leaders of shards without a replica on this node, and moves leaders to the clients.
//!
//! A transaction is fastest if its node leads the system shard and the shards of its rows. So the system shard follows
//! the node that begins most transactions, and the other shards follow the system shard. If the cluster has a
//! home region, all leaders return to it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::effect::LogLevel;
use super::host::ShardHost;
use super::message::PeerMessage;
use super::moves::is_fit;
use super::shared::Shared;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::recovery::health::{HealthReport, SpaceLevel};

/// What this node has found out about leaders and load.
#[derive(Default)]
pub(super) struct Leaders {
    /// The newest reported term of each shard.
    terms: RefCell<BTreeMap<ShardId, u64>>,
    /// The start of the present window, and the number of transactions before it.
    window: Cell<(Mono, u64)>,
    /// Transactions in a second, in the last window.
    pub(super) rate: Cell<u64>,
    /// The node that should lead, and since when.
    centre: Cell<Option<(NodeId, Mono)>>,
}

/// Records the leaders in the report of a node, for shards without a replica here.
pub(super) fn learn(shared: &Shared, from: NodeId, report: &HealthReport) {
    let Some(source) = shared.txns.borrow().clone() else { return };
    for (shard, replica) in &report.replicas {
        let Some(term) = replica.led_term else { continue };
        let mut terms = shared.leaders.terms.borrow_mut();
        let known = terms.entry(*shard).or_default();
        let local_term = shared.host(*shard).map_or(0, |host| host.group.term());
        if local_term < term && *known <= term {
            *known = term;
            shared.calls.leader_changed(*shard, from);
            source.router().cache().set_leader(*shard, from);
        }
    }
}

/// Transfers the leadership of a shard together with its locks.
pub(super) async fn hand_over(shared: &Shared, host: &ShardHost, to: NodeId) {
    let Some((term, locks)) = host.replica.resign(to).await else { return };
    if host.group.leads() == Some(term) {
        if !locks.is_empty() {
            shared.send(to, &PeerMessage::Locks(host.shard, term, locks));
        }
        shared.log(LogLevel::Info, format!("{}: handing the leadership to {to}", host.shard));
        host.group.transfer_leader(to);
    }
}

/// Measures the load, and gives shards to the node that should lead them.
pub(super) fn check(shared: &Rc<Shared>) {
    let Some(source) = shared.txns.borrow().clone() else { return };
    let now = shared.step.now().mono;
    let leaders = &shared.leaders;
    let (began, before) = leaders.window.get();
    if knob::leader_rate_window() <= now.since(began) {
        let ms = u64::try_from(now.since(began).as_millis()).unwrap_or(u64::MAX);
        leaders.rate.set((source.begun() - before).saturating_mul(1_000) / ms);
        leaders.window.set((now, source.begun()));
    }
    let system = shared.host(SYSTEM_SHARD).filter(|_| !shared.draining.get());
    let centre = system.and_then(|system| centre(shared, &system));
    let since = leaders.centre.get().filter(|(known, _)| Some(*known) == centre).map(|(_, at)| at);
    leaders.centre.set(centre.map(|centre| (centre, since.unwrap_or(now))));
    let centre =
        centre.filter(|_| since.is_some_and(|at| knob::leader_move_after() <= now.since(at)));
    let is_away = shared.topology().is_away(shared.me());
    if centre.is_none() && !is_away {
        return;
    }
    for host in shared.all_hosts().into_iter().filter(|host| host.replica.is_serving()) {
        // A transfer just after an election would be one more interruption.
        if shared.recovery.elections.term_age(host.shard, now) < knob::leader_move_after() {
            continue;
        }
        let topology = shared.topology();
        let at_home = topology.gateways().filter(|node| is_away && !topology.is_away(*node));
        let Some(to) =
            centre.into_iter().chain(at_home).find(|node| can_lead(shared, &host, *node))
        else {
            continue;
        };
        let shared = Rc::clone(shared);
        shared.step.clone().spawn_detached(async move { hand_over(&shared, &host, to).await });
    }
}

/// Returns the other node that should lead the shards of this one because of its clients, if there is any.
fn centre(shared: &Shared, system: &ShardHost) -> Option<NodeId> {
    if !shared.tuning.borrow().placement.leaders_follow_clients {
        return None;
    }
    let topology = shared.topology();
    let is_near = |node: &NodeId| !topology.is_away(*node);
    if system.group.leads().is_none() {
        return system.group.leader().filter(|leader| *leader != shared.me()).filter(is_near);
    }
    let health = shared.recovery.health.borrow();
    let candidates =
        health.peers().filter(|(node, _)| is_near(node) && can_lead(shared, system, *node));
    let (node, busiest) =
        candidates.max_by_key(|(_, report)| report.connection.transactions_per_s)?;
    busiest.connection.has_the_clients_of(health.connection).then_some(node)
}

/// Whether a node is a healthy voter of a settled shard.
fn can_lead(shared: &Shared, host: &ShardHost, node: NodeId) -> bool {
    let topology = shared.topology();
    let health = shared.recovery.health.borrow();
    let record = topology.shards.get(&host.shard).filter(|record| record.moving.is_none());
    record.is_some_and(|record| record.settled.voters.contains(&node))
        && host.group.members().membership.voter_ids().contains(&node)
        && health.peer(node).is_some_and(|peer| !peer.was_slow && peer.space < SpaceLevel::Full)
        && is_fit(shared, host, node)
}
