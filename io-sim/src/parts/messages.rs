//! Faults of single messages, chosen by their kind, their shard and their link.
//!
//! The other messages of a frame are not affected. A delayed message therefore travels with a later frame. It is lost if the
//! receiver would have dropped its own frame by then: after a restart of the sender, or outside the replay window.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::node::frame::REPLAY_WINDOW_FRAMES;
use shardforge_core::node::input::PeerFrame;
use shardforge_core::node::message::PeerMessage;
use shardforge_core::raft::message::RaftMessage;

use super::{PartFault, PeerMessageKind};
use crate::world::{Event, World};

/// The links on which messages are harmed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AffectedLinks {
    /// All links.
    All,
    /// Those from this node.
    From(NodeId),
    /// Those to this node.
    To(NodeId),
    /// Those from and to this node.
    Around(NodeId),
    /// Both directions between two nodes. The other nodes reach both.
    Between(NodeId, NodeId),
}

/// What happens to a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MessageHarm {
    /// It is lost.
    Lose,
    /// Its connection breaks, and the sender gets a report of that. Half of these messages arrive.
    Reset,
    /// It arrives when the fault ends.
    Hold,
    /// It arrives later, by up to the duration of the fault.
    Delay,
    /// It arrives, and a copy of it is delayed.
    Duplicate,
}

/// A fault of the messages that meet all its conditions. `None` is no condition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MessageFault {
    /// Their kind.
    pub kind: Option<PeerMessageKind>,
    /// Their shard.
    pub shard: Option<ShardId>,
    /// Whether only replies are affected.
    pub only_replies: bool,
    /// Whether the messages of Raft groups are spared. The shards then work, and only their callers are affected.
    pub spares_raft: bool,
    /// Their links.
    pub links: AffectedLinks,
    /// The percentage of these messages that is harmed.
    pub percent: u64,
    /// What happens to them.
    pub harm: MessageHarm,
}

/// What a message is about.
#[derive(Clone, Copy, Default)]
struct Subject {
    kind: Option<PeerMessageKind>,
    shard: Option<ShardId>,
    is_reply: bool,
    is_raft: bool,
}

impl MessageFault {
    /// Returns a fault of all messages on these links.
    pub fn on(links: AffectedLinks, harm: MessageHarm) -> Self {
        Self {
            kind: None,
            shard: None,
            only_replies: false,
            spares_raft: false,
            links,
            percent: 100,
            harm,
        }
    }

    /// Returns the loss of all messages of a shard.
    pub fn stop(shard: ShardId) -> Self {
        Self { shard: Some(shard), ..Self::on(AffectedLinks::All, MessageHarm::Lose) }
    }

    /// Returns the loss of a shard's replies to its callers. It still performs their requests.
    pub fn mute(shard: ShardId) -> Self {
        Self { only_replies: true, spares_raft: true, ..Self::stop(shard) }
    }

    fn affects(&self, from: NodeId, to: NodeId, subject: Subject) -> bool {
        let is_on_link = match self.links {
            AffectedLinks::All => true,
            AffectedLinks::From(id) => id == from,
            AffectedLinks::To(id) => id == to,
            AffectedLinks::Around(id) => id == from || id == to,
            AffectedLinks::Between(a, b) => (a, b) == (from, to) || (b, a) == (from, to),
        };
        is_on_link
            && (self.kind.is_none() || self.kind == subject.kind)
            && (self.shard.is_none() || self.shard == subject.shard)
            && (!self.only_replies || subject.is_reply)
            && !(self.spares_raft && subject.is_raft)
    }
}

/// The messages that faults have to follow.
#[derive(Default)]
pub(crate) struct Traffic {
    /// Requests without a reply: by their sender, their Raft group if they have one, and their number.
    asked: BTreeMap<(NodeId, Option<ShardId>, u64), Subject>,
    /// Delayed messages that wait for the next frame of their link, each with the header of its own frame.
    due: BTreeMap<(NodeId, NodeId), Vec<PeerFrame>>,
}

impl Traffic {
    /// Lets the next frame of the same link carry the messages of this one.
    pub(crate) fn add_due(&mut self, late: PeerFrame) {
        self.due.entry((late.from, late.to)).or_default().push(late);
    }

    fn subject(&mut self, from: NodeId, to: NodeId, bytes: &[u8]) -> Subject {
        let Ok(message) = PeerMessage::decode(bytes) else { return Subject::default() };
        let kind = PeerMessageKind::of(&message);
        let (group, number, shard) = match message {
            PeerMessage::Raft(
                group,
                RaftMessage::Request { id, .. } | RaftMessage::Reply { id, .. },
            ) => (Some(group), id.number, Some(group)),
            PeerMessage::Request { id, request } => (None, id, Some(request.shard)),
            PeerMessage::Response { id, .. } => (None, id, None),
            // The others count as replies too, so that each fault of their kind affects them.
            _ => return Subject { kind, shard: None, is_reply: true, is_raft: false },
        };
        let subject = Subject { kind, shard, is_reply: false, is_raft: group.is_some() };
        if kind.is_some() {
            self.asked.insert((from, group, number), subject);
            return subject;
        }
        Subject { is_reply: true, ..self.asked.remove(&(to, group, number)).unwrap_or(subject) }
    }
}

impl World {
    /// Applies the active faults to the messages of a frame. Returns the delay of what is left, or `None` if nothing is.
    pub(crate) fn harm_messages(
        &mut self,
        from: NodeId,
        to: NodeId,
        frame: &mut PeerFrame,
    ) -> Option<Duration> {
        if self.parts.active.iter().any(|active| matches!(active.fault, PartFault::Messages(_))) {
            let messages = std::mem::take(&mut frame.messages);
            let mut kept = Vec::new();
            let is_alone = messages.len() == 1;
            for message in messages {
                let (is_sent, delay) = self.fate(from, to, frame.to, &message);
                if is_alone && !is_sent {
                    frame.messages.push(message);
                    return delay;
                }
                if let Some(delay) = delay {
                    let late = PeerFrame { messages: vec![message.clone()], ..*frame };
                    self.after(delay, Event::MessageDue(late));
                }
                kept.extend(is_sent.then_some(message));
            }
            frame.messages = Some(kept).filter(|kept| !kept.is_empty())?;
        }
        for late in self.parts.traffic.due.remove(&(frame.from, frame.to)).into_iter().flatten() {
            let is_in_window = 0 < late.number && frame.number < late.number + REPLAY_WINDOW_FRAMES;
            if late.incarnation == frame.incarnation && is_in_window {
                frame.messages.extend(late.messages);
            }
        }
        Some(Duration::ZERO)
    }

    /// Returns whether a message for a machine and its node is sent now, and after which delay it is sent later.
    fn fate(
        &mut self,
        from: NodeId,
        to: NodeId,
        node: NodeId,
        message: &[u8],
    ) -> (bool, Option<Duration>) {
        let parts = &mut self.parts;
        let subject = parts.traffic.subject(from, to, message);
        let found = parts.active.iter().enumerate().find_map(|(at, active)| {
            let PartFault::Messages(fault) = active.fault else { return None };
            let is_hit = fault.affects(from, to, subject) && parts.rng.below(100) < fault.percent;
            is_hit.then_some((at, fault.harm, active.lasts))
        });
        let Some((at, harm, lasts)) = found else { return (true, None) };
        let left = self.begin_part(at);
        let delay = lasts * self.parts.rng.below(1_000) as u32 / 1_000;
        match harm {
            MessageHarm::Lose => (false, None),
            MessageHarm::Hold => (false, Some(left)),
            MessageHarm::Delay => (false, Some(delay)),
            MessageHarm::Duplicate => (true, Some(delay)),
            MessageHarm::Reset => {
                let latency = self.net.latency(&mut self.parts.rng);
                self.after(latency, Event::Reset(from, self.hosts[&from].life, node));
                (self.parts.rng.chance(0.5), None)
            }
        }
    }
}
