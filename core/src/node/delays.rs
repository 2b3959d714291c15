//! Lets the timeouts of a node follow the measured delays of links and disks. See `docs/decisions/1260-measured-timeouts.md`.
//!
//! * The *round* of a peer is the time for an append to it: a round trip, and a sync there.
//! * The *quorum round* is the time in which a majority of each local group answers. It stretches leases and elections. So a
//!   slow minority delays no failover, and a slow leader loses its term to the others. The round trip to a leader counts too.
//! * The *request round* is the time for a request to the slowest leader. It lengthens the timeouts of the knobs.
//!
//! # Invariants
//!
//! * A promise to a leader is not longer than the one on the disk, until it has ended.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::boot::meta;
use super::effect::{Counted, Effect, MeasuredDelay};
use super::identity::KEY_PROMISE;
use super::links::{self, PeerRoute};
use super::shared::Shared;
use shardforge_base::id::NodeId;
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::raft::{GroupConfig, RaftTiming};
use shardforge_kv::recovery::health::{Connection, HealthChecker, HealthReport};
use shardforge_kv::storage::log::NODE;

/// The request round is a multiple of this. So the timeouts of a fast cluster are those of the knobs.
const ROUND_STEP_MS: u128 = 10;

/// The state of the timeouts.
#[derive(Default)]
pub(super) struct Delays {
    pub(super) timing: Rc<RaftTiming>,
    period_began: Cell<Mono>,
    /// When a lease has last needed more than half of the recorded promise.
    promise_needed_at: Cell<Mono>,
    is_recording: Cell<bool>,
}

impl Delays {
    /// Takes the promise that the disk records. The last process may have given it just before `now`.
    pub(super) fn begin(&self, now: Mono, recorded_promise: Duration) {
        self.timing.recorded_promise.set(recorded_promise);
        self.promise_needed_at.set(now);
    }
}

/// Chooses the routes, and adapts all timeouts. Call it with each heartbeat.
pub(super) fn adapt(shared: &Rc<Shared>) {
    end_period(shared);
    let round_trips = links::choose_routes(shared);
    let weight = |route| if route == PeerRoute::Missing { 2 } else { 1 };
    let cut_links = links::lasting_cuts(shared).into_iter().map(weight).sum();
    let mut health = shared.recovery.health.borrow_mut();
    let rounds = with_syncs(shared, &health, round_trips.clone());
    let quorum_round = time_for_quorum(shared, &rounds);

    // Leaders follow the distance alone.
    let mut distances = round_trips.clone();
    for (id, round_trip) in &mut distances {
        let distance = shared.membership.borrow().peers[id].link.lasting_distance();
        *round_trip = distance.unwrap_or(*round_trip);
    }
    // A node that has just started has no groups yet. It must not seem nearer than any quorum can be.
    let nearest = distances.values().min().copied().unwrap_or_default();
    distances.insert(shared.me(), nearest);
    health.connection = Connection {
        quorum_round,
        quorum_distance: time_for_quorum(shared, &distances),
        cut_links,
        transactions_per_s: shared.leaders.rate.get(),
        is_away: shared.topology().is_away(shared.me()),
    };

    // A request travels to a leader, which reads and then needs its quorum.
    let leaders = health.peers().filter(|(_, report)| is_leader(report));
    let service = leaders
        .map(|(_, report)| report.connection.quorum_round + report.read_delay)
        .fold(quorum_round + health.read_delay.expected(), Duration::max);
    let farthest = round_trips.values().max().copied().unwrap_or_default();
    let request_round_ms = (farthest + service).min(knob::round_max()).as_millis();
    shared.step.set_round_ms((request_round_ms - request_round_ms % ROUND_STEP_MS) as u32);
    let lossy_round_trip = round_trip_with_losses(shared, &health);
    drop(health);

    let configured = GroupConfig::lease_of(shared.config.election_timeout_ms);
    let lease = configured.max(knob::lease_rounds() * quorum_round.max(lossy_round_trip));
    shared.step.set_slowdown(configured, lease);
    shared.delays.timing.rounds.replace(rounds);
    record_promise(shared, lease);
}

fn is_leader(report: &HealthReport) -> bool {
    report.replicas.values().any(|replica| replica.led_term.is_some())
}

/// Returns the round trip to a quorum and to each leader, with repeated losses. These count in full, but only up to a limit. So a
/// leader with lossy links keeps its term, and a stalling one loses it.
fn round_trip_with_losses(shared: &Shared, health: &HealthChecker) -> Duration {
    let mut round_trips = BTreeMap::from([(shared.me(), Duration::ZERO)]);
    for (id, peer) in &shared.membership.borrow().peers {
        let limit = peer.link.distance().map(|distance| distance + knob::link_jitter_max());
        round_trips.extend(limit.map(|limit| (*id, peer.link.round_trip.repeated().min(limit))));
    }
    let leaders = health.peers().filter(|(_, report)| is_leader(report));
    let to_leaders = leaders.filter_map(|(id, _)| round_trips.get(&id).copied());
    to_leaders.fold(time_for_quorum(shared, &round_trips), Duration::max).min(knob::round_max())
}

/// Returns the connection for the reports. A node without a measured link must not attract the leaders.
pub(super) fn reported_connection(health: &HealthChecker) -> Connection {
    match health.connection.quorum_distance.is_zero() {
        true => Connection { quorum_distance: knob::round_max(), ..health.connection },
        false => health.connection,
    }
}

/// Ends the period of the estimates if it is over, and exports them.
fn end_period(shared: &Shared) {
    let now = shared.step.now().mono;
    if now.since(shared.delays.period_began.get()) < knob::delay_period() {
        return;
    }
    shared.delays.period_began.set(now);
    let export = |what, delay| shared.outbox.push(Effect::Count(Counted::Delay(what, delay)));
    for (id, peer) in &mut shared.membership.borrow_mut().peers {
        peer.link.round_trip.end_period();
        export(MeasuredDelay::Link(*id), peer.link.shown_round_trip());
    }
    let mut health = shared.recovery.health.borrow_mut();
    health.sync_delay.end_period();
    health.read_delay.end_period();
    health.stall_delay.end_period();
    export(MeasuredDelay::Sync, health.sync_delay.usual());
    export(MeasuredDelay::Read, health.read_delay.usual());
    let configured = Duration::from_millis(shared.config.election_timeout_ms);
    export(MeasuredDelay::ElectionTimeout, shared.step.stretched(configured));
}

/// Turns round trips into the rounds of those peers, and adds that of this node.
fn with_syncs(
    shared: &Shared,
    health: &HealthChecker,
    mut round_trips: BTreeMap<NodeId, Duration>,
) -> BTreeMap<NodeId, Duration> {
    for (peer, round_trip) in &mut round_trips {
        *round_trip += health.peer(*peer).map_or(Duration::ZERO, |report| report.sync_delay);
    }
    round_trips.insert(shared.me(), health.sync_delay.expected());
    round_trips
}

/// Returns the longest time that a local group needs for a quorum with this node. `rounds` has the nodes that answer.
fn time_for_quorum(shared: &Shared, rounds: &BTreeMap<NodeId, Duration>) -> Duration {
    let mut longest = rounds[&shared.me()];
    let mut of_voters = Vec::new();
    for host in shared.hosts.borrow().values() {
        for voters in &host.group.members().membership.voters {
            let others = voters.iter().filter(|voter| **voter != shared.me());
            of_voters.clear();
            of_voters.extend(others.filter_map(|voter| rounds.get(voter)));
            of_voters.sort_unstable();
            longest = of_voters.iter().take(voters.len() / 2).copied().fold(longest, Duration::max);
        }
    }
    longest.min(knob::round_max())
}

/// Keeps the recorded promise between the lease and its double. It is lowered only after all longer promises have ended.
fn record_promise(shared: &Rc<Shared>, lease: Duration) {
    let now = shared.step.now().mono;
    let delays = &shared.delays;
    let recorded = delays.timing.promise_max();
    let shortest = RaftTiming::default().promise_max();
    if recorded / 2 < lease {
        delays.promise_needed_at.set(now);
    }
    let mut wanted = shortest;
    while wanted < lease {
        wanted *= 2;
    }
    let is_needless = wanted < recorded && recorded <= now.since(delays.promise_needed_at.get());
    if !(recorded < wanted || is_needless) || delays.is_recording.replace(true) {
        return;
    }

    // Both values may be on the disk until the write is durable.
    let wanted = wanted.max(recorded / 2);
    delays.timing.recorded_promise.set(recorded.min(wanted));
    delays.promise_needed_at.set(now);
    let node = Rc::clone(shared);
    let on_durable = Box::new(move || {
        shardforge_kv::mark!(PromiseRecorded);
        node.delays.timing.recorded_promise.set(wanted);
        node.delays.is_recording.set(false);
    });
    shared.outbox.append(NODE, [meta(KEY_PROMISE, &wanted)], Some(on_durable));
}
