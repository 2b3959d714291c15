//! The keys that recent changes of the catalog have written. A node reads only these to update its snapshot.
//!
//! A change of the catalog is proposed only while its timestamp is the newest one that was granted. So the list is
//! complete up to each timestamp that a reader has.

use std::collections::VecDeque;

use super::error::ReplicaError;
use super::replica::Replica;
use super::request::{CommitBody, ShardResponse};
use crate::knob;
use shardforge_base::id::SYSTEM_SHARD;
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;

/// The changes that the leader of the system shard has proposed, oldest first.
#[derive(Debug, Default)]
pub(super) struct CatalogWrites {
    keys: VecDeque<(Timestamp, Key)>,
    /// Changes up to this timestamp may be missing.
    dropped: Timestamp,
}

impl CatalogWrites {
    /// Adds the first part of a change in the system shard.
    pub(super) fn add(&mut self, body: &CommitBody) {
        // The other parts may arrive after a reader has asked.
        if 1 < body.participants.iter().filter(|part| part.shard == SYSTEM_SHARD).count() {
            self.dropped = body.at;
        }
        for write in &body.writes {
            // A copy, because the key may be a slice of a large message.
            self.keys.push_back((body.at, Key::from(write.key.0.to_vec())));
            if knob::catalog_writes_max() < self.keys.len()
                && let Some((at, _)) = self.keys.pop_front()
            {
                self.dropped = self.dropped.max(at);
            }
        }
    }
}

impl Replica {
    /// Returns the keys that changes of the catalog may have written above `after` and up to `up_to`. Returns none if
    /// this leader does not have them all, or if they are many.
    pub(super) async fn catalog_writes(
        &self,
        after: Timestamp,
        up_to: Timestamp,
    ) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        self.confirm(self.enter().await?).await?;
        let leader = self.leader.borrow();
        let CatalogWrites { keys, dropped } = &leader.catalog_writes;
        let [first, end] = [after, up_to].map(|to| keys.partition_point(|(at, _)| *at <= to));
        let is_known = leader.began.max(*dropped) <= after
            && (first..=first + knob::catalog_keys_max()).contains(&end);
        let written = || keys.range(first..end).map(|(_, key)| key.clone()).collect();
        Ok(ShardResponse::Keys(is_known.then(written)))
    }
}
