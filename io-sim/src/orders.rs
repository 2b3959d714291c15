//! Faults of rare messages: the orders to create and remove replicas, and the locks of a planned change of the leader.
//!
//! Faults at random times hardly ever hit these messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::node::message::{PeerMessage, ReplicaOrder};
use shardforge_core::storage::log::LogPosition;

use crate::fault::Fault;
use crate::world::{Event, World};

/// The number of old orders that are kept for each replica.
const KEPT_MAX: usize = 4;
/// The time for which a successor is cut off. The other voters elect a leader meanwhile.
const CUT_OFF: Duration = Duration::from_millis(1_000);

/// The orders that nodes have sent.
pub(crate) struct Orders {
    /// The byte that names each kind of these messages. Other messages need not be decoded.
    kinds: [u8; 3],
    /// The senders and the last orders of each replica.
    sent: BTreeMap<(NodeId, ShardId), Vec<(NodeId, Bytes)>>,
    /// The successors whose last change of the leader has failed. Their next locks are lost.
    cut_off: BTreeSet<(NodeId, ShardId)>,
}

impl Orders {
    pub(crate) fn new() -> Self {
        let shard = ShardId::default();
        let order = ReplicaOrder { shard, term: 0, membership: LogPosition::default() };
        let examples = [
            PeerMessage::CreateReplica(order),
            PeerMessage::RemoveReplica(order),
            PeerMessage::Locks(shard, 0, Vec::new()),
        ];
        let (sent, cut_off) = Default::default();
        Self { kinds: examples.map(|message| message.encode()[1]), sent, cut_off }
    }
}

impl World {
    /// Schedules the faults that a message causes. Returns `false` if the message is lost.
    pub(crate) fn disturb_order(&mut self, from: NodeId, to: NodeId, message: &Bytes) -> bool {
        if message.get(1).is_none_or(|kind| !self.orders.kinds.contains(kind)) {
            return true;
        }
        match PeerMessage::decode(message) {
            Ok(PeerMessage::CreateReplica(order) | PeerMessage::RemoveReplica(order)) => {
                self.repeat_orders((to, order.shard), (from, message.clone()));
                true
            }
            // A successor that was cut off still has the locks of the failed attempt.
            Ok(PeerMessage::Locks(shard, ..)) if self.orders.cut_off.remove(&(to, shard)) => false,
            Ok(PeerMessage::Locks(shard, ..)) if self.late_rng.chance(0.7) => {
                self.orders.cut_off.insert((to, shard));
                self.after(Duration::ZERO, Event::Fault(Fault::Partition(vec![to])));
                self.after(CUT_OFF, Event::Fault(Fault::Heal));
                true
            }
            _ => true,
        }
    }

    /// Lets the earlier orders of a replica arrive once more, after a new one.
    fn repeat_orders(&mut self, replica: (NodeId, ShardId), order: (NodeId, Bytes)) {
        let sent = self.orders.sent.entry(replica).or_default();
        if sent.contains(&order) {
            return;
        }
        let earlier = sent.clone();
        sent.insert(0, order);
        sent.truncate(KEPT_MAX);
        for (from, message) in earlier {
            let delay = Duration::from_millis(self.late_rng.between(1, 2_000));
            self.after(delay, Event::LateMessage(from, replica.0, message));
        }
    }
}
