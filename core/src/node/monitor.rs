//! Examines the node four times a second, and performs the actions of its [`RecoveryCoordinator`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::cells::publish;
use super::clocks::{self, ClockWatch};
use super::config::Tuning;
use super::effect::{Counted, Effect, HaltReason, LogLevel};
use super::elections::{self, Elections};
use super::host::ShardHost;
use super::leaders::begin_hand_over;
use super::links::{self, PeerRoute};
use super::membership::Peer;
use super::message::PeerMessage;
use super::repair::Repairs;
use super::saturation;
use super::shared::Shared;
use super::{old_disk, repair, scrub};
use shardforge_base::id::NodeId;
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::recovery::coordinator::{RecoveryAction, RecoveryCoordinator};
use shardforge_kv::recovery::error::{Problem, RecoveryStrategy};
use shardforge_kv::recovery::health::{HealthChecker, HealthReport, SpaceLevel};
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::step::Mutex;
use shardforge_kv::storage::port::{StorageEffect, StorageError, StorageEvent};
use shardforge_session::majority::no_majority;

/// The alarm lasts so long after the last panic of a statement.
const PANIC_ALARM: std::time::Duration = std::time::Duration::from_secs(600);
/// How long the alarm for a shortage of memory outlasts it.
const MEMORY_ALARM: std::time::Duration = std::time::Duration::from_secs(30);

type Problems = BTreeMap<Problem, String>;

/// The state of failure detection and recovery.
pub(super) struct Recovery {
    pub(super) health: RefCell<HealthChecker>,
    pub(super) coordinator: RefCell<RecoveryCoordinator>,
    pub(super) repairs: Repairs,
    pub(super) clocks: ClockWatch,
    pub(super) elections: Elections,
    /// When the leader of the system shard has last answered a heartbeat.
    pub(super) leader_answered_at: Cell<Option<Mono>>,
    pub(super) scrub_pace: Rc<Mutex<()>>,
    /// Why the last configuration was refused.
    pub(super) refused_configuration: RefCell<Option<String>>,
    /// When the node was last short of memory, and the text of its alarm.
    shortage: RefCell<Option<(Mono, String)>>,
    /// Why QUIC fails, for each address whose link uses gRPC instead.
    fallbacks: RefCell<BTreeMap<String, String>>,
    /// The disk is nearly exhausted, and the other replicas can commit without this one.
    pub(super) drops_entries: Cell<bool>,
    /// Some replica's disk is full, or was so recently and has little space. So old versions are removed before their time.
    pub(super) needs_space: Cell<bool>,
    /// Until when little space counts as a full disk for `needs_space`.
    recovers_until: Cell<Mono>,
    /// Disk space is low, so the node moves the live entries out of the oldest segment of its log once.
    pub(super) shortens_log: Cell<bool>,
    is_reclaiming: Cell<bool>,
    /// Clients are refused because no majority is reachable.
    refuses_clients: Cell<bool>,
    /// The node has reported that it is not ready, because no statement can run.
    is_unready: Cell<bool>,
}

impl Recovery {
    pub(super) fn new() -> Self {
        let (
            health,
            coordinator,
            repairs,
            refused_configuration,
            drops_entries,
            needs_space,
            is_reclaiming,
        ) = Default::default();
        Self {
            health,
            coordinator,
            repairs,
            scrub_pace: Rc::new(Mutex::new(())),
            clocks: ClockWatch::default(),
            refused_configuration,
            drops_entries,
            needs_space,
            is_reclaiming,
            shortage: RefCell::default(),
            fallbacks: RefCell::default(),
            recovers_until: Cell::default(),
            shortens_log: Cell::new(false),
            refuses_clients: Cell::new(false),
            is_unready: Cell::new(false),
            elections: Elections::default(),
            leader_answered_at: Cell::new(None),
        }
    }

    /// Records why the link to an address cannot use QUIC. `None` removes the record.
    pub(super) fn set_fallback(&self, address: String, reason: Option<String>) {
        let mut fallbacks = self.fallbacks.borrow_mut();
        match reason {
            Some(reason) => fallbacks.insert(address, reason),
            None => fallbacks.remove(&address),
        };
    }
}

fn space_level(shared: &Shared) -> SpaceLevel {
    shared.recovery.health.borrow().space.level(shared.tuning.borrow().watermarks)
}

/// Finds the current problems and acts on them.
pub(super) fn tick(shared: &Rc<Shared>) {
    let now = shared.step.now().mono;
    let space = space_level(shared);
    let recovery = &shared.recovery;
    saturation::measure(shared);
    recovery.health.borrow_mut().tick(now, space);
    let topology = shared.topology();

    // Collect the present problems.
    let mut problems = Problems::new();
    problems.extend(
        recovery
            .refused_configuration
            .borrow()
            .clone()
            .map(|reason| (Problem::InvalidConfiguration, reason)),
    );
    if let Some(context) = super::admin::misplaced_voters(&topology) {
        problems.entry(Problem::InvalidConfiguration).or_insert(context);
    }
    examine_statements(shared, &mut problems);
    examine_memory(shared, &mut problems);
    examine_peers(shared, &topology, &mut problems);
    examine_speed(shared, &mut problems);
    examine_disks(shared, &topology, &mut problems);
    problems.extend(elections::examine(shared).map(|context| (Problem::Elections, context)));
    problems.extend(clocks::examine(shared));
    problems.extend(old_disk::examine(shared).map(|context| (Problem::OldDisk, context)));
    for host in shared.all_hosts() {
        examine_replica(shared, &host, host.members_len(), &mut problems);
        scrub::schedule(shared, &host);
    }
    update_service(shared, &problems);

    // The coordinator compares them with the earlier ones, and returns the alarms and the recovery actions.
    let actions = recovery.coordinator.borrow_mut().update(now, problems);
    for action in actions {
        match action {
            RecoveryAction::Raise(error) => {
                shared.log(LogLevel::Warn, format!("alarm: {error}"));
                shared.outbox.push(Effect::Count(Counted::Alarms(error.family(), 1)));
            }
            RecoveryAction::Clear(error) => {
                shared.log(LogLevel::Info, format!("resolved: {error}"));
                shared.outbox.push(Effect::Count(Counted::Alarms(error.family(), -1)));
            }
            RecoveryAction::Apply(strategy) => {
                if let Some((name, what)) = apply(shared, strategy) {
                    shared.log(LogLevel::Info, format!("recovery: {what}"));
                    shared.outbox.push(Effect::Count(Counted::Action(name)));
                }
            }
        }
    }
}

/// Sends a heartbeat with the report of this node to all others.
pub(super) fn send_report(shared: &Shared) {
    let peers: Vec<NodeId> = shared.membership.borrow().peers.keys().copied().collect();
    let heartbeat = PeerMessage::Beat(report(shared));
    for node in peers {
        shared.send(node, &heartbeat);
        links::ping(shared, node);
        clocks::send(shared, node);
        old_disk::exchange(shared, node);
    }
}

fn report(shared: &Shared) -> HealthReport {
    let health = shared.recovery.health.borrow();
    // A node that is shutting down offers no replicas.
    let replicas = shared
        .hosts
        .borrow()
        .values()
        .filter(|_| !shared.draining.get())
        .map(|host| (host.shard, host.health()))
        .collect();
    HealthReport {
        space: space_level(shared),
        delay: health.stall_delay.frequent(),
        was_slow: health.was_slow(shared.step.now().mono),
        replicas,
        sessions: sessions_if_ready(shared),
        load_percent: shared.leaders.load_percent.get(),
        revision: shared.topology().revision,
        version_max: shared.config.version_max,
        connection: super::delays::reported_connection(&health),
        links: links::working(shared),
        sync_delay: health.sync_delay.expected(),
        read_delay: health.read_delay.expected(),
    }
}

/// Returns the number of sessions, if the node accepts new clients and can serve them.
pub(super) fn sessions_if_ready(shared: &Shared) -> Option<u32> {
    let is_ready =
        shared.serving.get() && !shared.draining.get() && !shared.recovery.is_unready.get();
    let count = shared.instance.borrow().as_ref().filter(|_| is_ready)?.session_count();
    Some(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Refuses new clients while no majority is reachable, so that they try another node at once. Without a leader the
/// node only reports that it is not ready, because an election may end while a client waits.
fn update_service(shared: &Shared, problems: &Problems) {
    let has_begun = shared.serving.get()
        && !shared.draining.get()
        && !shared.topology().is_replaced(shared.me());
    let Some(instance) = shared.instance.borrow().clone().filter(|_| has_begun) else { return };
    let lacks_majority = problems.contains_key(&Problem::NoQuorum);
    match (shared.recovery.refuses_clients.replace(lacks_majority), lacks_majority) {
        (false, true) => instance.refuse(no_majority()),
        (true, false) => instance.accept(),
        (false, false) | (true, true) => {}
    }
    let is_unready = lacks_majority || problems.contains_key(&Problem::NoLeader);
    if shared.recovery.is_unready.replace(is_unready) != is_unready {
        publish::service(shared, !is_unready);
    }
}

fn examine_peers(shared: &Shared, topology: &Topology, problems: &mut Problems) {
    let now = shared.step.now().mono;

    // Count a silent peer as a failure of its circuit breaker, and report the problems of each link.
    for (id, peer) in &mut shared.membership.borrow_mut().peers {
        // A lost frame delays the later heartbeats by about a round.
        let round = shared.delays.timing.rounds.borrow().get(id).copied().unwrap_or_default();
        if peer.heard.is_none_or(|at| 2 * knob::health_every() + round < now.since(at)) {
            peer.breaker.failed(now);
        }
        let address = &peer.member.peer_addr;
        if let Some(reason) = shared.recovery.fallbacks.borrow().get(address) {
            let context = format!("the link to {id} uses gRPC, QUIC to {address} fails: {reason}");
            problems.insert(Problem::Fallback(*id), context);
        }
        problems.extend(link_problem(*id, peer));
    }

    // Check that each shard has a majority of reachable voters.
    let is_live = |node| !problems.contains_key(&Problem::Unreachable(node));
    if let (Some(source), Some(system)) =
        (&*shared.txns.borrow(), topology.shards.get(&SYSTEM_SHARD))
    {
        source.set_lacks_majority(!system.has_majority(is_live));
    }
    if !topology.shards.values().all(|shard| shard.has_majority(is_live)) {
        let remedy = "start the missing nodes, or check the network";
        let cause = no_majority().into_fields().message;
        problems.insert(Problem::NoQuorum, format!("{cause}: {remedy}"));
    }

    // A transaction begins with a request to the leader of the system shard.
    let is_silent = |at| knob::ready_silence_max() < now.since(at);
    let has_peers = !shared.membership.borrow().peers.is_empty();
    if has_peers && shared.recovery.leader_answered_at.get().is_some_and(is_silent) {
        let context = format!(
            "no leader of {SYSTEM_SHARD} answers: start the missing nodes, or check the network"
        );
        problems.insert(Problem::NoLeader, context);
    } else if let Some(shard) = shard_out_of_reach(shared, topology) {
        let context = format!("no route leads to the leader of {shard}: check the network");
        problems.insert(Problem::NoLeader, context);
    }
}

/// Returns a shard that no reachable node leads, if a running node is out of reach.
fn shard_out_of_reach(shared: &Shared, topology: &Topology) -> Option<ShardId> {
    if !links::lasting_cuts(shared).contains(&PeerRoute::Missing) {
        return None;
    }
    let health = shared.recovery.health.borrow();
    let membership = shared.membership.borrow();
    let is_reached = |node| {
        membership.peers.get(&node).is_some_and(|peer| peer.link.route != PeerRoute::Missing)
    };
    topology.shards.keys().copied().find(|shard| {
        shared.host(*shard).is_none_or(|host| host.group.leads().is_none())
            && !health
                .replicas(*shard)
                .any(|(node, replica)| replica.led_term.is_some() && is_reached(node))
    })
}

/// Returns the worst problem of the link to a peer.
fn link_problem(id: NodeId, peer: &Peer) -> Option<(Problem, String)> {
    let remedy = "check the network and the firewalls between the two";
    let round_trip = &peer.link.round_trip;
    Some(match peer.link.route {
        _ if peer.breaker.is_open() => (
            Problem::Unreachable(id),
            format!(
                "{id} does not answer, its circuit breaker is open: check that {id} runs, and {remedy}"
            ),
        ),
        PeerRoute::Missing => {
            (Problem::Unreachable(id), format!("{id} sends messages, but answers none: {remedy}"))
        }
        PeerRoute::Through(relay) => {
            (Problem::CutLink(id), format!("{id} is reached only through {relay}: {remedy}"))
        }
        PeerRoute::Direct if round_trip.lasts_above(knob::link_slow_above()) => {
            let ms = round_trip.usual().as_millis();
            let remedy = "check the link for loss or congestion, and both machines for load";
            (Problem::SlowLink(id), format!("a round trip to {id} takes {ms} ms: {remedy}"))
        }
        PeerRoute::Direct => return None,
    })
}

/// Reports whether this node is slow itself.
fn examine_speed(shared: &Shared, problems: &mut Problems) {
    let health = shared.recovery.health.borrow();
    for (what, delay) in [("read", &health.read_delay), ("sync", &health.sync_delay)] {
        if delay.lasts_above(knob::disk_slow_above()) {
            let ms = delay.usual().as_millis();
            let remedy = "check the disk's limits and its other users, or use a faster one";
            problems.insert(Problem::SlowDisk, format!("a {what} takes {ms} ms: {remedy}"));
        }
    }
    if health.is_slow() {
        problems.insert(
            Problem::Slow,
            format!(
                "this node waits {} ms for its disk or its processor: check the load of its machine",
                health.delay().as_millis()
            ),
        );
        if health.is_stalled() {
            problems
                .insert(Problem::DiskStalled, "the log has not been synced for 20 s".to_owned());
        }
    }
}

fn examine_statements(shared: &Shared, problems: &mut Problems) {
    let Some(instance) = &*shared.instance.borrow() else { return };
    let alarms = instance.services.replication_alarms.borrow();
    if !alarms.is_empty() {
        problems.insert(Problem::Replication, alarms[..alarms.len().min(5)].join("; "));
    }
    let alarms = instance.services.job_alarms.borrow();
    if !alarms.is_empty() {
        problems.insert(Problem::Job, alarms[..alarms.len().min(5)].join("; "));
    }
    let (count, last) = instance.services.common.panics.get();
    if 0 < count && shared.step.now().mono.since(last) < PANIC_ALARM {
        let context =
            format!("a statement has failed with an internal error, {count} since the start");
        problems.insert(Problem::StatementPanic, context);
    }
}

fn examine_memory(shared: &Shared, problems: &mut Problems) {
    let Some(heap) = &shared.config.heap else { return };
    let now = shared.step.now().mono;
    let mut shortage = shared.recovery.shortage.borrow_mut();
    if heap.free().is_short() {
        let holder = heap.roles().largest().map(|(role, bytes)| {
            format!("end sessions of the role \"{role}\", which holds {} MiB, or ", bytes >> 20)
        });
        let remedy = format!("{}raise cluster.memory_size", holder.unwrap_or_default());
        *shortage = Some((now, format!("this node is short of memory: {remedy}")));
    }
    shortage.take_if(|(last, _)| MEMORY_ALARM <= now.since(*last));
    problems.extend(shortage.iter().map(|(_, context)| (Problem::Memory, context.clone())));
}

fn examine_disks(shared: &Shared, topology: &Topology, problems: &mut Problems) {
    let health = shared.recovery.health.borrow();
    let local_level = space_level(shared);
    let free = health.space.available >> 20;
    let needed = health.space.needed(shared.tuning.borrow().watermarks.full).div_ceil(1 << 20);
    let figures = || format!("{} has {free} MiB free, writes need {needed} MiB", shared.me());

    // Report the space of this node.
    match local_level {
        SpaceLevel::Normal => None,
        SpaceLevel::Low => {
            problems.insert(Problem::DiskLow, format!("disk space is low: {}", figures()))
        }
        SpaceLevel::Full | SpaceLevel::Exhausted => {
            problems.insert(Problem::DiskFull, format!("disk full: {}", figures()))
        }
    };

    // New rows are refused if some disk is full and a shard has no majority of voters with space.
    let levels =
        health.peers().map(|(id, report)| (id, report.space)).chain([(shared.me(), local_level)]);
    let (full, others): (Vec<_>, Vec<_>) = levels
        .filter(|(id, _)| topology.shards.values().any(|shard| shard.target().voters.contains(id)))
        .partition(|(_, level)| SpaceLevel::Full <= *level);
    let has_space = |node| others.iter().any(|(id, _)| *id == node);
    let has_majority = topology.shards.values().all(|shard| shard.has_majority(has_space));
    let lack = (!has_majority && !full.is_empty()).then(|| {
        let each = full.iter().map(|(id, _)| {
            if *id == shared.me() { figures() } else { format!("{id} has too little space") }
        });
        each.collect::<Vec<_>>().join("; ")
    });
    problems.extend(
        lack.iter()
            .map(|reason| (Problem::WritesRefused, format!("new rows are refused: {reason}"))),
    );

    // Decide how to free space: by removing old versions early, shortening the log, or dropping entries.
    let now = shared.step.now().mono;
    let recovers_until = &shared.recovery.recovers_until;
    if !full.is_empty() {
        recovers_until.set(now + knob::space_recovery());
    }
    let is_low = !full.is_empty() || others.iter().any(|(_, level)| *level == SpaceLevel::Low);
    shared.recovery.needs_space.set(is_low && now < recovers_until.get());
    shared.recovery.shortens_log.set(SpaceLevel::Low <= local_level);
    shared.recovery.drops_entries.set(local_level == SpaceLevel::Exhausted && has_majority);
    if let Some(source) = &*shared.txns.borrow() {
        source.lack_of_space.replace(lack);
    }
}

/// Adds the problems of a local replica, and updates the condition of its store.
/// Halts the node if the store is detached (does not follow the log), and is the only replica or its log has grown too much.
fn examine_replica(shared: &Shared, host: &ShardHost, voters: usize, problems: &mut Problems) {
    let health = shared.recovery.health.borrow();
    let shard = host.shard;
    let condition = &host.store.condition;
    condition
        .has_intact_peer
        .set(1 + health.replicas(shard).filter(|(_, replica)| replica.is_damaged).count() < voters);
    if scrub::compare(&health, host, voters) {
        problems.insert(
            Problem::Diverged(shard),
            format!("the replicas of {shard} have different rows"),
        );
    }
    // After a start, the entries are applied only when the leader has named its commit index.
    let logged = || host.group.log_bytes_after(host.machine.flushed.borrow().position);
    let first = || host.log_at_detach.get().unwrap_or_else(logged);
    host.log_at_detach.set(condition.is_detached.get().then(first));
    if let Some(what) = &*condition.damage.borrow() {
        let hint = if condition.has_intact_peer.get() {
            ""
        } else {
            "; no replica is intact, restore a backup"
        };
        let context = format!("the store of {shard} is damaged: {what}{hint}");
        // The log of a detached store cannot be purged. If a repair is possible, only its growth in this process counts.
        let may_repair = condition.has_intact_peer.get();
        let before = host.log_at_detach.get().filter(|_| may_repair).unwrap_or(0);
        if condition.is_detached.get()
            && (voters == 1
                || before + 2 * shared.config.log_transfer_bytes < host.unflushed_bytes())
        {
            shared.halt(HaltReason::DataDirectory(context.clone()));
        }
        problems.insert(Problem::Damaged(shard), context);
    }
    if host.indivisible.get().is_some() {
        problems.insert(Problem::Indivisible(shard), format!("{shard} is too large, and cannot be split: nearly all its rows have the same sharding key"));
    }
    if let Some((_, reason)) = better_leader(shared, host) {
        problems.insert(Problem::UnfitLeader(shard), format!("the leader of {shard} {reason}"));
    }
}

/// Returns the voter that should lead the shard instead of this node, and the reason why this node should not.
/// The reason is the first that applies: a damaged store, shutting down, a full disk, being slow or badly connected.
/// Returns `None` if this node is not the leader, no reason applies, or no peer can take over.
fn better_leader(shared: &Shared, host: &ShardHost) -> Option<(NodeId, &'static str)> {
    let term = host.group.leads()?;
    let health = shared.recovery.health.borrow();
    let condition = &host.store.condition;
    let is_full = SpaceLevel::Full <= space_level(shared);
    let members = host.group.members();
    // During a change of members there are two sets of voters. The new leader must be in both.
    let is_voter = |id: &NodeId| members.membership.voters.iter().all(|set| set.contains(id));
    let lacks_route = || links::lasting_cuts(shared).contains(&PeerRoute::Missing);
    let topology = shared.topology();
    let target = topology.shards.get(&host.shard).map(|record| &record.target().voters);
    let candidates = health.peers().filter(|(id, _)| is_voter(id)).filter_map(|(id, peer)| {
        // The peer needs a complete log (`is_trusted`) and an intact store.
        peer.replicas
            .get(&host.shard)
            .filter(|replica| replica.is_trusted && !replica.is_damaged)?;
        // `true` means that the peer has disk space. Only damage moves the leadership to a peer with a full disk.
        let reason = match peer.space < SpaceLevel::Full {
            // `may_serve_in` is false only if the store was detached (stopped following the log), which also marks it as damaged.
            // A repair clears `is_damaged`, but a leader that has served in this term needs a new term to serve again.
            _ if condition.is_damaged() || !condition.may_serve_in(term) => "has a damaged store",
            true if shared.draining.get() => "is shutting down",
            // A replica that is about to move would hand the leadership back.
            true if target.is_some_and(|voters| !voters.contains(&id)) => return None,
            true if is_full => "has a full disk",
            true if health.is_slower_than(peer) && !peer.was_slow => "is slow",
            // A relay costs less than a slow leader.
            true if health.is_faster_than(peer) && !lacks_route() => return None,
            // The peer may have a cut link too, and then counts as slow.
            true if peer.connection.cut_links < health.connection.cut_links => "has a cut link",
            true if health.is_worse_connected_than(peer) && !peer.was_slow => {
                "is far from a majority"
            }
            _ => return None,
        };
        // The peer must have an entry of this term, and may lack only a few committed entries.
        let status = host.group.status();
        let matched = status.matching.get(&id).copied().flatten().filter(|at| at.term == term)?;
        (status.committed?.index <= matched.index + knob::successor_lag_max()).then_some((
            (peer.space, peer.connection.is_away, peer.was_slow),
            id,
            reason,
        ))
    });
    // Prefer the best space level, then the home region, then a peer that was not slow recently, then the lowest id.
    // All shards choose the same node, so their leaders stay together.
    candidates.min().map(|(_, id, reason)| (id, reason))
}

/// Transfers the leadership of a shard if a better leader exists. Returns that node.
pub(super) fn fail_over(shared: &Rc<Shared>, host: &Rc<ShardHost>) -> Option<NodeId> {
    let (to, reason) = better_leader(shared, host)?;
    if host.replica.is_serving() && !host.store.condition.is_damaged() {
        begin_hand_over(shared, Rc::clone(host), to, &format!("this node {reason}"));
    } else {
        host.group.transfer_leader(to);
    }
    Some(to)
}

/// Returns the name and a description of the action, if one has begun.
fn apply(shared: &Rc<Shared>, strategy: RecoveryStrategy) -> Option<(&'static str, String)> {
    match strategy {
        RecoveryStrategy::Failover(shard) => {
            let to = fail_over(shared, &shared.host(shard)?)?;
            Some(("failover", format!("transferring the leadership of {shard} to {to}")))
        }
        RecoveryStrategy::Restore(_) if space_level(shared) == SpaceLevel::Exhausted => None,
        RecoveryStrategy::Restore(shard) => {
            Some(("restore", format!("copying {shard} from {}", repair::start(shared, shard)?)))
        }
        RecoveryStrategy::Reclaim if !shared.recovery.needs_space.get() => None,
        RecoveryStrategy::Reclaim => {
            reclaim(shared).then(|| ("reclaim", "compacting the stores".to_owned()))
        }
        RecoveryStrategy::Stop => {
            shared
                .halt(HaltReason::Fenced("the disk has not completed a sync for 20 s".to_owned()));
            None
        }
        RecoveryStrategy::Wait => None,
    }
}

/// Flushes and compacts the stores from which rows were removed, one after the other.
/// The work runs in the background. Returns false if it is already running, or no intact store needs it.
fn reclaim(shared: &Rc<Shared>) -> bool {
    let mut hosts = shared.all_hosts();
    hosts.retain(|host| {
        host.store.condition.has_garbage.get() && !host.store.condition.is_damaged()
    });
    if hosts.is_empty() || shared.recovery.is_reclaiming.replace(true) {
        return false;
    }
    let reclaiming = Rc::clone(shared);
    shared.step.spawn_detached(async move {
        for host in hosts {
            host.store.condition.has_garbage.set(false);
            host.flush().await;
            if host.store.perform(StorageEffect::Compact).await.is_err() {
                host.store.condition.has_garbage.set(true);
            }
        }
        reclaiming.recovery.is_reclaiming.set(false);
    });
    true
}

/// Examines the error of a storage event. A failed write has no waiter that could handle it.
pub(super) fn storage_failed(shared: &Shared, event: &StorageEvent, error: &StorageError) {
    match (event, error) {
        (_, StorageError::Damaged { store, what }) => {
            let Some(host) = shared.host(*store) else { return };
            match event {
                StorageEvent::WriteFailed(..) => {
                    host.store.condition.detach(what);
                    host.replica.leadership_changed();
                }
                _ => host.store.condition.damaged(what),
            }
        }
        (StorageEvent::WriteFailed(shard, _), _) => {
            shared.halt(HaltReason::Fenced(format!("cannot write the store of {shard}: {error}")))
        }
        _ => {}
    }
}

/// Applies a changed configuration as a whole, with the values of ALTER SYSTEM, or keeps the running one.
pub(super) fn reconfigure(shared: &Shared, tuning: Result<Tuning, String>) {
    let overridden = tuning.and_then(|tuning| {
        tuning.validate()?;
        shared.configured.replace(tuning.clone());
        publish::settings(shared);
        tuning.overridden(&shared.overrides.borrow())
    });
    let refused = match overridden {
        Ok(tuning) => {
            if let Some(instance) = &*shared.instance.borrow() {
                instance.services.server.replace(tuning.sql.clone());
            }
            shared.snapshot_pace.bytes_per_s.set(tuning.snapshot_bytes_per_s);
            shared.tuning.replace(tuning);
            shared.outbox.push(Effect::Count(Counted::Action("reconfigure")));
            None
        }
        Err(reason) => Some(format!("the change was not applied: {reason}")),
    };
    shared.recovery.refused_configuration.replace(refused);
}
