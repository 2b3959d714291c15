//! Splits a shard on the command of an operator.
//!
//! The call only adds the split to the topology, and then watches. The split continues also if the called node fails.

use std::rc::Rc;
use std::time::Duration;

use super::call::{Reply, refused};
use crate::node::shared::Shared;
use crate::node::{oversize, topology};
use shardforge_base::error::SqlError;
use shardforge_base::id::ShardId;
use shardforge_kv::knob;
use shardforge_kv::shard::split::Split;

const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Splits a shard. The answer follows when the children have replaced it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SplitShard {
    /// The shard.
    pub shard: ShardId,
    /// The lowest hash of the second child. The default is the middle of the shard's hashes.
    pub border: Option<u16>,
}

impl SplitShard {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| self.split(shared).await);
    }

    async fn split(self, shared: &Rc<Shared>) -> Result<Split, SqlError> {
        let Self { shard, border } = self;
        let before = topology::read(shared).await?;
        if let Some([low, high]) = before
            .split_of(shard)
            .filter(|_| !before.shards.contains_key(&shard))
            .map(|split| split.ids())
        {
            return Err(refused(format!("{shard} was split into {low} and {high} already")));
        }
        let split =
            topology::edit(shared, |topology| oversize::begin(shared, topology, shard, border))
                .await?;
        let until = shared.step.now().mono + knob::split_call_wait();
        while shared.topology().shards.contains_key(&shard) {
            if until <= shared.step.now().mono {
                return Err(refused(format!(
                    "{shard} is still being split; `shardforge status` shows its replicas"
                )));
            }
            shared.step.sleep(CHECK_EVERY).await;
        }
        Ok(split)
    }
}
