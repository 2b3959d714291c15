//! Finds the leaders of shards without a replica on this node, and moves leaders to the clients.
//!
//! A transaction is fastest if its node leads the system shard and the shards of its rows. So the system shard follows
//! the node that begins most transactions, and the other shards follow the system shard while its leader has time for them
//! (`shard::balance`). If the cluster has a home region, all leaders return to it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::effect::LogLevel;
use super::host::ShardHost;
use super::message::PeerMessage;
use super::moves::{self, is_fit};
use super::saturation::Saturation;
use super::shared::Shared;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::recovery::health::{HealthReport, ReplicaHealth, SpaceLevel};
use shardforge_kv::shard::balance::{Balance, LedShard, NodeLoad, OVERLOAD};

/// A shard is busy if it causes more than one part in so many of the load at which a node is overloaded.
const BUSY_SHARE: u64 = 8;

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
    /// The shards for which the centre has lately had no time, and when that was last so.
    kept_at: RefCell<BTreeMap<ShardId, Mono>>,
    /// The last value of `Input::LoadMeasured`.
    pub(super) load_percent: Cell<u8>,
    /// What the overloads of all leaders have shown.
    pub(super) saturation: RefCell<Saturation>,
    /// The start of the overload, or the time at which it was last relieved.
    overloaded_since: Cell<Option<Mono>>,
    /// The shard that has overloaded this node and could not be given away, until `oversize` takes it.
    pub(super) too_busy: Cell<Option<ShardId>>,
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

/// Transfers the leadership of a shard together with its locks. `reason` is a sentence for the log.
pub(super) async fn hand_over(shared: &Shared, host: &ShardHost, to: NodeId, reason: &str) {
    let Some((term, locks)) = host.replica.resign(to).await else { return };
    if host.group.leads() == Some(term) {
        if !locks.is_empty() {
            shared.send(to, &PeerMessage::Locks(host.shard, term, locks));
        }
        let shard = host.shard;
        shared.log(LogLevel::Info, format!("{shard}: handing the leadership to {to}: {reason}"));
        host.group.transfer_leader(to);
    }
}

/// Measures the load, and gives shards to the nodes that should lead them.
pub(super) fn check(shared: &Rc<Shared>) {
    let Some(source) = shared.txns.borrow().clone() else { return };
    measure(shared, source.begun());
    let system = shared.host(SYSTEM_SHARD).filter(|_| !shared.draining.get());
    let centre = lasting_centre(shared, system.and_then(|system| centre(shared, &system)));
    let is_overloaded = has_lasting_overload(shared);
    let is_away = shared.topology().is_away(shared.me());
    if centre.is_none() && !is_overloaded && !is_away {
        return;
    }
    let nodes = node_loads(shared);
    let shards = led_shards(shared, is_overloaded && !is_away);
    let balance = Balance::new(shared.me(), &nodes, &shards);
    let too_busy = balance.too_busy().filter(|_| !is_away);
    let to_home = |led: &LedShard| {
        let to = centre.filter(|centre| led.successors.contains(centre));
        Some((led.shard, to.or(led.successors.first().copied())?))
    };
    let (moves, reason): (Vec<_>, _) = match centre {
        _ if is_away => (shards.iter().filter_map(to_home).collect(), "it is in the home region"),
        Some(centre) if !is_overloaded => {
            let fitting = balance.gathered(centre);
            let reason = match shards.iter().any(|led| led.shard == SYSTEM_SHARD) {
                true => "it begins more transactions",
                false => "it leads s0, and has time",
            };
            (lasting_moves(shared, centre, &shards, fitting), reason)
        }
        _ => (balance.spread(), "this node is overloaded"),
    };
    if is_overloaded {
        shared.leaders.too_busy.set(too_busy.filter(|_| moves.is_empty()));
    }
    for (shard, to) in moves {
        if let Some(host) = shared.host(shard) {
            begin_hand_over(shared, host, to, reason);
        }
    }
}

/// Hands a shard to another node for an operator, if this node leads it and the other one can.
pub(super) fn give(shared: &Rc<Shared>, shard: ShardId, to: NodeId) {
    let is_possible =
        |host: &Rc<ShardHost>| host.replica.is_serving() && can_lead(shared, host, to);
    if let Some(host) = shared.host(shard).filter(is_possible) {
        begin_hand_over(shared, host, to, "an operator wants it");
    }
}

/// Runs [`hand_over`] as a task.
pub(super) fn begin_hand_over(shared: &Rc<Shared>, host: Rc<ShardHost>, to: NodeId, reason: &str) {
    let shared = Rc::clone(shared);
    let reason = reason.to_owned();
    shared.step.clone().spawn_detached(async move { hand_over(&shared, &host, to, &reason).await });
}

/// Ends the window of the rates if it is over. `begun` is the number of all transactions of this node.
fn measure(shared: &Shared, begun: u64) {
    let now = shared.step.now().mono;
    let (began, before) = shared.leaders.window.get();
    if now.since(began) < knob::leader_rate_window() {
        return;
    }
    let ms = u64::try_from(now.since(began).as_millis()).unwrap_or(u64::MAX);
    let rate = |count: u64| count.saturating_mul(1_000) / ms;
    shared.leaders.rate.set(rate(begun - before));
    shared.leaders.window.set((now, begun));
    for host in shared.hosts.borrow().values() {
        // A rate falls slowly. Otherwise a shard could move because of one calm second.
        let present = u32::try_from(rate(host.requests.take().into())).unwrap_or(u32::MAX);
        host.requests_per_s.update(|earlier| present.max(earlier - earlier.div_ceil(8)));
    }
}

/// Returns the centre if it has been the same for long enough.
fn lasting_centre(shared: &Shared, centre: Option<NodeId>) -> Option<NodeId> {
    let now = shared.step.now().mono;
    let known = &shared.leaders.centre;
    let since = known.get().filter(|(node, _)| Some(*node) == centre).map(|(_, at)| at);
    known.set(centre.map(|centre| (centre, since.unwrap_or(now))));
    centre.filter(|_| since.is_some_and(|at| knob::leader_move_after() <= now.since(at)))
}

/// Returns the moves for which the centre has had time for long enough. So a short pause of the load moves no shard.
fn lasting_moves(
    shared: &Shared,
    centre: NodeId,
    shards: &[LedShard],
    mut moves: Vec<(ShardId, NodeId)>,
) -> Vec<(ShardId, NodeId)> {
    let now = shared.step.now().mono;
    let mut kept_at = shared.leaders.kept_at.borrow_mut();
    kept_at.retain(|_, at| now.since(*at) < knob::leader_move_after());
    let movable = shards.iter().filter(|led| led.successors.contains(&centre));
    let kept = movable.filter(|led| !moves.contains(&(led.shard, centre)));
    kept_at.extend(kept.map(|led| (led.shard, now)));
    moves.retain(|(shard, _)| !kept_at.contains_key(shard));
    moves
}

/// Whether the node has been overloaded for long enough. That time then begins again, so that the reports show the moves.
fn has_lasting_overload(shared: &Shared) -> bool {
    let now = shared.step.now().mono;
    let leaders = &shared.leaders;
    let is_on = shared.tuning.borrow().placement.leaders_follow_clients;
    let is_overloaded = is_on && OVERLOAD < u64::from(leaders.load_percent.get());
    let since = leaders.overloaded_since.take().filter(|_| is_overloaded).unwrap_or(now);
    let has_lasted = knob::leader_spread_after() <= now.since(since);
    leaders.overloaded_since.set((is_overloaded && !has_lasted).then_some(since));
    has_lasted
}

/// Returns the data shards that cause a notable load. It divides the load of all nodes by the requests of the shards.
pub(super) fn busy_shards(shared: &Shared) -> BTreeSet<ShardId> {
    let load: u64 = node_loads(shared).values().map(|load| load.percent).sum();
    let rates = moves::reports(shared).requests_per_s;
    let requests = rates.values().copied().map(u64::from).sum::<u64>().max(1);
    let is_busy = |(shard, rate): &(ShardId, u32)| {
        *shard != SYSTEM_SHARD && OVERLOAD / BUSY_SHARE < load * u64::from(*rate) / requests
    };
    rates.into_iter().filter(is_busy).map(|(shard, _)| shard).collect()
}

fn led_requests(replica: &ReplicaHealth) -> u64 {
    replica.led_term.map_or(0, |_| replica.requests_per_s.into())
}

/// Returns the load that a peer has reported.
pub(super) fn peer_load(report: &HealthReport) -> NodeLoad {
    NodeLoad {
        percent: report.load_percent.into(),
        transactions_per_s: report.connection.transactions_per_s,
        requests_per_s: report.replicas.values().map(led_requests).sum(),
    }
}

/// Returns the load of this node.
pub(super) fn local_load(shared: &Shared) -> NodeLoad {
    NodeLoad {
        percent: shared.leaders.load_percent.get().into(),
        transactions_per_s: shared.leaders.rate.get(),
        requests_per_s: shared.all_hosts().iter().map(|host| led_requests(&host.health())).sum(),
    }
}

fn node_loads(shared: &Shared) -> BTreeMap<NodeId, NodeLoad> {
    let local = (shared.me(), local_load(shared));
    let health = shared.recovery.health.borrow();
    health.peers().map(|(id, report)| (id, peer_load(report))).chain([local]).collect()
}

/// Returns the shards that this node leads. Their successors are at home, if the cluster has one.
fn led_shards(shared: &Shared, keeps_system: bool) -> Vec<LedShard> {
    let now = shared.step.now().mono;
    let topology = shared.topology();
    let describe = |host: Rc<ShardHost>| {
        // A transfer just after an election would be one more interruption.
        let is_settled =
            knob::leader_move_after() <= shared.recovery.elections.term_age(host.shard, now);
        let may_move = is_settled && !(keeps_system && host.shard == SYSTEM_SHARD);
        let voters = host.group.members().membership.voter_ids().into_iter();
        let successors = voters
            .filter(|node| may_move && !topology.is_away(*node) && can_lead(shared, &host, *node));
        LedShard {
            shard: host.shard,
            requests_per_s: host.requests_per_s.get().into(),
            successors: successors.collect(),
        }
    };
    shared.all_hosts().into_iter().filter(|host| host.replica.is_serving()).map(describe).collect()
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
