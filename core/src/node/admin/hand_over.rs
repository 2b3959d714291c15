//! Transfers the leadership of a shard. Simulations use it to change a leader at a chosen step.

use std::rc::Rc;

use super::super::shared::Shared;
use super::super::{leaders, moves};
use super::call::{Reply, refused};
use shardforge_base::id::{NodeId, ShardId};

/// Asks the leader of this shard to pass its leadership and its locks to another voter. The answer does not wait for the election.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HandOver {
    /// The shard.
    pub shard: ShardId,
    /// The next leader. `None` stands for any voter.
    pub to: Option<NodeId>,
}

impl HandOver {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| {
            let impossible = || refused(format!("this node cannot hand over {}", self.shard));
            let host = shared.host(self.shard).ok_or_else(impossible)?;
            let mut voters = host.group.members().membership.voter_ids().into_iter();
            let is_wanted = |node: &NodeId| self.to.is_none_or(|to| to == *node);
            let to = voters
                .find(|to| is_wanted(to) && moves::is_fit(shared, &host, *to))
                .ok_or_else(impossible)?;
            leaders::hand_over(shared, &host, to, "an operator wants it").await;
            Ok(())
        });
    }
}
