//! Measures the link to each other node, and passes messages through a third node while that link is cut.
//!
//! A node pings each peer with each heartbeat. Pings and their answers take only the direct link, so an answer shows that the
//! link works in both directions. Each health report lists the links that work. All other messages are unaware of their route.
//!
//! # Source
//!
//! Alfatafta et al., *Toward a Generic Fault Tolerance Technique for Partial Network Partitioning*, OSDI 2020.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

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

/// How messages reach a peer.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Route {
    /// The direct link works, or has not been silent for long.
    #[default]
    Direct,
    /// This node passes the messages on.
    Through(NodeId),
    /// No route works. Messages still try the direct link.
    Missing,
}

/// What this node knows about its link to a peer.
#[derive(Clone, Debug, Default)]
pub(super) struct Link {
    pub(super) round_trip: DelayEstimate,
    pub(super) route: Route,
    /// When the direct link was given up.
    pub(super) cut_since: Option<Mono>,
    /// When the newest answered ping was sent, and when its answer has arrived.
    answered: Option<(Mono, Mono)>,
}

impl Peer {
    /// Whether a ping was answered recently. A link stops being offered to others before its owner gives it up. So no
    /// node tries to reach a stopped one through a third.
    fn answers(&self, now: Mono) -> bool {
        self.link.answered.is_some_and(|(_, at)| now.since(at) < knob::link_silence_max() / 2)
    }

    fn is_cut(&self, now: Mono) -> bool {
        knob::link_silence_max()
            <= now.since(self.link.answered.map_or(self.known_since, |it| it.1))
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
    if incarnation == shared.incarnation.get() && link.answered.is_none_or(|it| it.0 < sent) {
        link.answered = Some((sent, now));
        link.round_trip.record(now.since(sent));
    }
}

fn send_directly(shared: &Shared, to: NodeId, message: &PeerMessage) {
    if relay_of(shared, to).is_none() {
        return shared.send(to, message);
    }
    let frame = shared.frame(to, vec![message.encode()]);
    shared.outbox.push(Effect::SendPeerMessage { to, frame });
}

/// Returns the node that passes on the messages for a peer, if there is one.
pub(super) fn relay_of(shared: &Shared, to: NodeId) -> Option<NodeId> {
    match shared.membership.borrow().peers.get(&to)?.link.route {
        Route::Through(relay) => Some(relay),
        Route::Direct | Route::Missing => None,
    }
}

/// Returns the expected round trips of the direct links that work.
pub(super) fn working(shared: &Shared) -> BTreeMap<NodeId, Duration> {
    let now = shared.step.now().mono;
    let membership = shared.membership.borrow();
    let answering = membership.peers.iter().filter(|(_, peer)| peer.answers(now));
    answering.map(|(id, peer)| (*id, peer.link.round_trip.expected())).collect()
}

/// Chooses the route to each peer. Returns the expected round trip of each route that works.
pub(super) fn choose_routes(shared: &Shared) -> BTreeMap<NodeId, Duration> {
    let now = shared.step.now().mono;
    let direct = working(shared);
    let health = shared.recovery.health.borrow();
    let mut round_trips = direct.clone();
    for (id, peer) in &mut shared.membership.borrow_mut().peers {
        // The present relay stays while it works, because a change reorders messages.
        let detours = direct.iter().filter_map(|(relay, first_leg)| {
            let second_leg = health.peer(*relay)?.links.get(id)?;
            Some((peer.link.route != Route::Through(*relay), *first_leg + *second_leg, *relay))
        });
        let route = match peer.is_cut(now).then(|| detours.min()) {
            None => Route::Direct,
            Some(None) => Route::Missing,
            Some(Some((_, round_trip, relay))) => {
                round_trips.insert(*id, round_trip);
                Route::Through(relay)
            }
        };
        if let Route::Through(relay) = route
            && route != peer.link.route
        {
            shared.log(LogLevel::Info, format!("messages for {id} pass through {relay}"));
        }
        peer.link.route = route;
        peer.link.cut_since = (route != Route::Direct).then(|| peer.link.cut_since.unwrap_or(now));
    }
    round_trips
}

/// Turns the collected messages into frames, each for the first node of its route.
pub(super) fn flush(shared: &Shared) {
    while let Some((to, messages)) = shared.outbox.take_messages() {
        let relay = relay_of(shared, to);
        for messages in frame::split(messages) {
            let frame = shared.frame(to, messages);
            shared.outbox.push(match relay {
                None => Effect::SendPeerMessage { to, frame },
                Some(relay) => {
                    shardforge_kv::mark!(FrameRelayed);
                    let PeerFrame { number, messages, .. } = frame;
                    let wrapped = PeerMessage::Relay(to, RelayedFrame { number, messages });
                    let frame = shared.frame(relay, vec![wrapped.encode()]);
                    Effect::SendPeerMessage { to: relay, frame }
                }
            });
        }
    }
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
    let envelope = shared.frame(NodeId::default(), Vec::<Bytes>::new());
    let frame = PeerFrame { from, incarnation, to: shared.me(), number, messages, ..envelope };
    peers::receive(shared, frame, peers::Path::Relayed);
}

/// Returns the peers whose messages are lost with a frame to `node`.
pub(super) fn routed_over(shared: &Shared, node: NodeId) -> Vec<NodeId> {
    let membership = shared.membership.borrow();
    let relayed =
        membership.peers.iter().filter(|(_, peer)| peer.link.route == Route::Through(node));
    relayed.map(|(id, _)| *id).chain(relay_of(shared, node).is_none().then_some(node)).collect()
}
