//! Measures the link to each other node, and passes messages through a third node while that link is cut.
//!
//! A node pings each peer with each heartbeat. Pings and their answers take only the direct link, so an answer shows that the
//! link works in both directions. Each health report lists the links that work. All other messages are unaware of their route.
//!
//! # Source
//!
//! Alfatafta et al., *Toward a Generic Fault Tolerance Technique for Partial Network Partitioning*, OSDI 2020.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use super::effect::{Effect, LogLevel};
use super::input::PeerFrame;
use super::membership::Peer;
use super::message::{PeerMessage, RelayedFrame};
use super::shared::Shared;
use super::{frame, peers};
use shardforge_base::id::{Incarnation, NodeId};
use shardforge_base::time::Mono;
use shardforge_kv::knob;
use shardforge_kv::recovery::delay::DelayEstimate;

/// The distance of a peer is the shortest of so many round trips.
const DISTANCE_SAMPLES: usize = 12;
/// Leaders follow the shortest of so many round trips.
const SAMPLES_MAX: usize = 32;

/// How messages reach a peer.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum PeerRoute {
    /// The direct link works, or has not been silent for long.
    #[default]
    Direct,
    /// This node passes the messages on.
    Through(NodeId),
    /// No route works. Messages still try the direct link.
    Missing,
}

/// The state of the link to a peer.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerLink {
    pub(super) round_trip: DelayEstimate,
    /// The last round trips, the newest first.
    samples: VecDeque<Duration>,
    pub(super) route: PeerRoute,
    /// The node that passes on copies of the small frames, because the last ping has no answer yet. Without them the
    /// heartbeats would pause until the link counts as cut, and this node would lose its locks.
    standby: Option<NodeId>,
    /// When the direct link was given up.
    cut_since: Option<Mono>,
    /// When the newest answered ping was sent.
    answered: Option<Mono>,
    /// The heartbeats of this node since that answer. Unlike the time, they do not count a pause of this process.
    silent_beats: u32,
}

impl PeerLink {
    /// Returns the round trip without losses and stalls, if the direct link is in use.
    pub(super) fn distance(&self) -> Option<Duration> {
        self.shortest_of(DISTANCE_SAMPLES)
    }

    /// As [`Self::distance`], over a longer time. Between machines that often stall, all of a few samples can be long by chance.
    /// A rise that such stalls cannot explain counts at once.
    pub(super) fn lasting_distance(&self) -> Option<Duration> {
        let beyond_stalls = self.distance()?.saturating_sub(knob::link_jitter_max());
        Some(self.shortest_of(SAMPLES_MAX)?.max(beyond_stalls))
    }

    fn shortest_of(&self, count: usize) -> Option<Duration> {
        self.samples.iter().take(count).min().copied().filter(|_| self.route == PeerRoute::Direct)
    }

    /// Returns the usual round trip, or the time without an answer if the link is cut.
    pub(super) fn shown_round_trip(&self) -> Duration {
        if self.is_cut() { self.silence() } else { self.round_trip.usual() }
    }

    /// Whether a ping was answered recently. A link stops being offered to others before its owner gives it up. So no
    /// node tries to reach a stopped one through a third.
    fn answers(&self) -> bool {
        self.answered.is_some() && self.silence() < knob::link_silence_max() / 2
    }

    fn is_cut(&self) -> bool {
        knob::link_silence_max() <= self.silence()
    }

    fn silence(&self) -> Duration {
        knob::health_every().saturating_mul(self.silent_beats)
    }
}

/// Sends a ping to a peer.
pub(super) fn ping(shared: &Shared, to: NodeId) {
    send_directly(shared, to, &PeerMessage::Ping(shared.incarnation.get(), shared.step.now().mono));
}

/// Answers a ping.
pub(super) fn answer(shared: &Shared, to: NodeId, incarnation: Incarnation, sent: Mono) {
    send_directly(shared, to, &PeerMessage::Pong(incarnation, sent));
}

/// Records the answer to a ping. An answer that a later one has overtaken does not count.
pub(super) fn answered(shared: &Shared, from: NodeId, incarnation: Incarnation, sent: Mono) {
    let now = shared.step.now().mono;
    let mut membership = shared.membership.borrow_mut();
    let Some(Peer { link, .. }) = membership.peers.get_mut(&from) else { return };
    if incarnation == shared.incarnation.get() && link.answered.is_none_or(|earlier| earlier < sent)
    {
        link.answered = Some(sent);
        link.silent_beats = 0;
        link.round_trip.record(now.since(sent));
        link.samples.truncate(SAMPLES_MAX - 1);
        link.samples.push_front(now.since(sent));
    }
}

fn send_directly(shared: &Shared, to: NodeId, message: &PeerMessage) {
    if relay_of(shared, to).or_else(|| standby_of(shared, to)).is_none() {
        return shared.send(to, message);
    }
    let frame = shared.frame(to, vec![message.encode()]);
    shared.outbox.push(Effect::SendPeerMessage { to, frame });
}

/// Returns the node that passes on the messages for a peer, if there is one.
pub(super) fn relay_of(shared: &Shared, to: NodeId) -> Option<NodeId> {
    match shared.membership.borrow().peers.get(&to)?.link.route {
        PeerRoute::Through(relay) => Some(relay),
        PeerRoute::Direct | PeerRoute::Missing => None,
    }
}

fn standby_of(shared: &Shared, to: NodeId) -> Option<NodeId> {
    shared.membership.borrow().peers.get(&to)?.link.standby
}

/// Returns the expected round trips of the direct links that work.
pub(super) fn working(shared: &Shared) -> BTreeMap<NodeId, Duration> {
    let membership = shared.membership.borrow();
    let answering = membership.peers.iter().filter(|(_, peer)| peer.link.answers());
    answering.map(|(id, peer)| (*id, peer.link.round_trip.expected())).collect()
}

/// Chooses the route to each peer, once for each heartbeat. Returns the expected round trip of each route that works.
pub(super) fn choose_routes(shared: &Shared) -> BTreeMap<NodeId, Duration> {
    let now = shared.step.now().mono;
    let direct = working(shared);
    let health = shared.recovery.health.borrow();
    let mut round_trips = direct.clone();
    for (id, peer) in &mut shared.membership.borrow_mut().peers {
        // The present relay stays while it works, because a change reorders messages.
        let detours =
            direct.iter().filter(|(relay, _)| *relay != id).filter_map(|(relay, first_leg)| {
                let second_leg = health.peer(*relay)?.links.get(id)?;
                Some((
                    peer.link.route != PeerRoute::Through(*relay),
                    *first_leg + *second_leg,
                    *relay,
                ))
            });
        let detour = (0 < peer.link.silent_beats).then(|| detours.min()).flatten();
        let route = match peer.link.is_cut().then_some(detour) {
            None => PeerRoute::Direct,
            Some(None) => PeerRoute::Missing,
            Some(Some((_, round_trip, relay))) => {
                round_trips.insert(*id, round_trip);
                PeerRoute::Through(relay)
            }
        };
        if let PeerRoute::Through(relay) = route
            && route != peer.link.route
        {
            shared.log(LogLevel::Info, format!("messages for {id} pass through {relay}"));
        }
        peer.link.route = route;
        peer.link.standby = detour.map(|(.., relay)| relay).filter(|_| route == PeerRoute::Direct);
        peer.link.silent_beats = peer.link.silent_beats.saturating_add(1);
        peer.link.cut_since =
            (route != PeerRoute::Direct).then(|| peer.link.cut_since.unwrap_or(now));
    }
    round_trips
}

/// Returns the routes to the running peers whose links have been cut for some time. A peer runs if another node reaches it.
pub(super) fn lasting_cuts(shared: &Shared) -> Vec<PeerRoute> {
    let now = shared.step.now().mono;
    let health = shared.recovery.health.borrow();
    let runs = |id: &NodeId| health.peers().any(|(_, report)| report.links.contains_key(id));
    let lasts = |since| knob::leader_move_after() <= now.since(since);
    let membership = shared.membership.borrow();
    let cut = membership
        .peers
        .iter()
        .filter(|(id, peer)| peer.link.cut_since.is_some_and(lasts) && runs(id));
    cut.map(|(_, peer)| peer.link.route).collect()
}

/// Turns the collected messages into frames, each for the first node of its route.
pub(super) fn flush(shared: &Shared) {
    while let Some((to, messages)) = shared.outbox.take_messages() {
        let relay = relay_of(shared, to);
        let standby = standby_of(shared, to);
        for messages in frame::split(messages) {
            let frame = shared.frame(to, messages);
            if let Some(relay) = relay {
                send_through(shared, relay, frame);
                continue;
            }
            // The receiver drops the later one of two frames with the same number.
            let is_small = |_: &NodeId| {
                frame.messages.iter().map(|message| message.len()).sum::<usize>()
                    <= knob::standby_bytes_max()
            };
            if let Some(standby) = standby.filter(is_small) {
                send_through(shared, standby, frame.clone());
            }
            shared.outbox.push(Effect::SendPeerMessage { to, frame });
        }
    }
}

fn send_through(shared: &Shared, relay: NodeId, PeerFrame { to, number, messages, .. }: PeerFrame) {
    shardforge_kv::mark!(FrameRelayed);
    let wrapped = PeerMessage::Relay(to, RelayedFrame { number, messages });
    let frame = shared.frame(relay, vec![wrapped.encode()]);
    shared.outbox.push(Effect::SendPeerMessage { to: relay, frame });
}

/// Passes a frame of one peer on to another one. A frame has at most one relay.
pub(super) fn pass_on(
    shared: &Shared,
    from: (NodeId, Incarnation),
    to: NodeId,
    frame: RelayedFrame,
) {
    if shared.membership.borrow().peers.contains_key(&to) {
        send_directly(shared, to, &PeerMessage::Relayed(from.0, from.1, frame));
    }
}

/// Handles a frame that a peer has passed on. Its messages cannot be relayed again.
pub(super) fn receive(
    shared: &Rc<Shared>,
    from: NodeId,
    incarnation: Incarnation,
    frame: RelayedFrame,
) {
    let RelayedFrame { number, messages } = frame;
    let envelope = shared.frame(NodeId::default(), Vec::new());
    let frame = PeerFrame { from, incarnation, to: shared.me(), number, messages, ..envelope };
    peers::receive(shared, frame, peers::Path::Relayed);
}

/// Returns the peers whose messages are lost with a frame to `node`.
pub(super) fn routed_over(shared: &Shared, node: NodeId) -> Vec<NodeId> {
    let membership = shared.membership.borrow();
    let relayed =
        membership.peers.iter().filter(|(_, peer)| peer.link.route == PeerRoute::Through(node));
    relayed.map(|(id, _)| *id).chain(relay_of(shared, node).is_none().then_some(node)).collect()
}
