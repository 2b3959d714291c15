//! Returns what a client needs to choose a node: the members with their addresses, and the shards with their leaders.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::super::message::PeerMessage;
use super::super::moves;
use super::super::shared::Shared;
use super::call::Reply;
use shardforge_base::id::{ClusterId, Incarnation, NodeId};
use shardforge_kv::knob;
use shardforge_kv::shard::map::ShardDescriptor;
use shardforge_kv::shard::topology::Topology;

/// Requests the identity of this node. No other node is asked.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct GetPulse;

/// The answer to [`GetPulse`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Pulse {
    /// The node.
    pub node: NodeId,
    /// It grows with each start.
    pub incarnation: Incarnation,
    /// The revision of the node's topology.
    pub revision: u64,
}

impl GetPulse {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        let node = shared.me();
        let incarnation = shared.incarnation.get();
        reply.answer(Ok(Pulse { node, incarnation, revision: shared.topology().revision }));
    }
}

/// Requests the nodes and shards.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct GetLayout;

/// The answer to [`GetLayout`], as far as the called node has it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClusterLayout {
    /// The cluster.
    pub cluster: ClusterId,
    /// The members.
    pub topology: Topology,
    /// The API addresses of the nodes that have answered.
    pub api_addresses: BTreeMap<NodeId, String>,
    /// The shards and their leaders.
    pub shards: Vec<(ShardDescriptor, Option<NodeId>)>,
}

impl GetLayout {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async |shared, _| {
            let topology = Topology::clone(&shared.topology());
            let mut silence = moves::reports(shared).silence;
            silence.retain(|node, time| *node != shared.me() && *time < knob::live_silence_max());
            let peers = Vec::from_iter(silence.into_keys());
            let others = shared
                .address_requests
                .ask(shared, &peers, |id| PeerMessage::AddressWanted { id })
                .await;
            let api_addresses =
                others.into_iter().chain([(shared.me(), shared.config.api_addr.clone())]).collect();
            let mut shards = Vec::new();
            if let Some(source) = &*shared.txns.borrow() {
                let cache = source.router().cache();
                shards.extend(
                    cache
                        .map()
                        .shards()
                        .iter()
                        .map(|shard| (shard.clone(), cache.leader(shard.id))),
                );
            }
            let cluster = shared.membership.borrow().cluster_id();
            Ok(Box::new(ClusterLayout { cluster, topology, api_addresses, shards }))
        });
    }
}
