//! Merges two shards on the command of an operator.
//!
//! The call only proposes the merge in the topology, and then watches. The merge continues also if the called node fails.

use std::rc::Rc;
use std::time::Duration;

use super::call::{Reply, refused};
use crate::node::shared::Shared;
use crate::node::{moves, topology, undersize};
use shardforge_base::error::SqlError;
use shardforge_base::id::ShardId;
use shardforge_kv::knob;
use shardforge_kv::shard::merge::Merge;

const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Merges two shards with adjacent hashes. The answer follows when the child has replaced them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MergeShards(pub [ShardId; 2]);

impl MergeShards {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| self.merge(shared).await);
    }

    async fn merge(self, shared: &Rc<Shared>) -> Result<Merge, SqlError> {
        let Self(shards) = self;
        let began = shared.step.now().mono;
        let waited = || shared.step.now().mono.since(began);
        let before = topology::read(shared).await?;
        let exist = shards.iter().all(|shard| before.shards.contains_key(shard));
        while exist
            && undersize::size(&moves::reports(shared), shards).is_none()
            && waited() < knob::merge_measure_wait()
        {
            shared.step.sleep(CHECK_EVERY).await;
        }
        let merge =
            topology::edit(shared, |topology| undersize::propose(shared, topology, shards)).await?;
        while shared.topology().running_merge() == Some(merge) {
            if knob::merge_call_wait() <= waited() {
                let [low, high] = merge.ids();
                return Err(refused(format!(
                    "{low} and {high} are still merging; `shardforge status` shows their replicas"
                )));
            }
            shared.step.sleep(CHECK_EVERY).await;
        }
        let merges = &shared.topology().merges;
        if merges.is_decided(merge) {
            Ok(merge)
        } else {
            Err(undersize::cannot_merge(shards, &merges.obstacle))
        }
    }
}
