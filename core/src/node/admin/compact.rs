//! Flushes the store of a shard and purges its log. Simulations and tests use it to force snapshots.

use std::rc::Rc;

use super::super::shared::Shared;
use super::call::{Reply, refused};
use shardforge_base::id::ShardId;

/// Requests a flush of this shard's store. The answer does not wait for the flush.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Compact(pub ShardId);

impl Compact {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        let answer = match shared.host(self.0) {
            Some(host) => {
                host.flush_wanted.set(true);
                Ok(())
            }
            None => Err(refused(format!("{} has no replica on this node", self.0))),
        };
        reply.answer(answer);
    }
}
