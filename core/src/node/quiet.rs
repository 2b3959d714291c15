//! Sends one message for all quiet groups that this node leads, instead of their heartbeats (see `raft::quiet`).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::message::PeerMessage;
use super::shared::Shared;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_kv::raft::next_heartbeat;

/// Runs until the node halts.
pub(super) async fn run(shared: Rc<Shared>) {
    let every = Duration::from_millis(2 * shared.config.heartbeat_interval_ms);
    loop {
        shared.step.sleep_until(next_heartbeat(shared.step.now().mono, every)).await;
        let topology = shared.topology();
        let is_on = !shared.draining.get();
        let mut lists = BTreeMap::<NodeId, Vec<(ShardId, u64)>>::new();
        for host in shared.hosts.borrow().values().filter(|host| host.shard != SYSTEM_SHARD) {
            let is_settled =
                || topology.shards.get(&host.shard).is_some_and(|record| record.moving.is_none());
            if let Some(term) =
                host.group.keep_quiet(is_on && host.replica.is_serving() && is_settled())
            {
                for node in host.group.members().membership.members.keys() {
                    lists.entry(*node).or_default().push((host.shard, term));
                }
            }
        }
        lists.remove(&shared.me());
        lists.into_iter().for_each(|(node, terms)| shared.send(node, &PeerMessage::Quiet(terms)));
    }
}

/// Handles the message of another node.
pub(super) fn receive(shared: &Shared, from: NodeId, terms: &[(ShardId, u64)]) {
    let hosts = shared.hosts.borrow();
    for (shard, term) in terms {
        hosts.get(shard).into_iter().for_each(|host| host.group.hear_quiet(from, *term));
    }
}
