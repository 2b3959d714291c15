//! Moves the leadership of a shard on the command of an operator.

use std::rc::Rc;
use std::time::Duration;

use super::call::{Reply, refused};
use crate::node::message::PeerMessage;
use crate::node::shared::Shared;
use crate::node::{leaders, topology};
use shardforge_base::error::SqlError;
use shardforge_base::id::{NodeId, ShardId};

const CHECK_EVERY: Duration = Duration::from_millis(20);
/// The request is repeated after so many checks, because the leader may have changed or the node may have lagged.
const CHECKS_PER_REQUEST: u32 = 100;
const CHECKS_MAX: u32 = 5 * CHECKS_PER_REQUEST;

/// Makes a voter the leader of a shard. The answer follows when it leads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LeadShard {
    /// The shard.
    pub shard: ShardId,
    /// The number of the node.
    pub machine: u32,
}

impl LeadShard {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| self.lead(shared).await);
    }

    async fn lead(self, shared: &Rc<Shared>) -> Result<(), SqlError> {
        let Self { shard, machine } = self;
        let refuse = |why: &str| refused(format!("n{machine} cannot lead {shard}: {why}"));
        let topology = topology::read(shared).await?;
        let record = topology.shards.get(&shard).ok_or_else(|| refuse("there is no such shard"))?;
        let to = topology.named(machine).ok_or_else(|| refuse("there is no such node"))?;
        if !record.settled.voters.contains(&to) {
            return Err(refuse("it is not one of its voters"));
        }
        if topology.is_away(to) {
            return Err(refuse("it is not in the home region"));
        }
        for check in 0..CHECKS_MAX {
            let known = known_leader(shared, shard);
            match known.filter(|_| check.is_multiple_of(CHECKS_PER_REQUEST)) {
                _ if known == Some(to) => return Ok(()),
                Some(leader) if leader == shared.me() => leaders::give(shared, shard, to),
                Some(leader) => shared.send(leader, &PeerMessage::LeaderWanted(shard, to)),
                None => {}
            }
            shared.step.sleep(CHECK_EVERY).await;
        }
        Err(refuse("it is down, slow or behind, or the replicas are moving"))
    }
}

fn known_leader(shared: &Shared, shard: ShardId) -> Option<NodeId> {
    match shared.host(shard) {
        Some(host) => host.group.leader(),
        None => shared.txns.borrow().as_ref()?.router().cache().leader(shard),
    }
}
