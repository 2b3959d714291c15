//! Merges: their records in the topology.
//!
//! A merge is *proposed*, then *decided* or *cancelled*, and at last *complete*. Each step is a change of the topology, so a
//! merge is never both decided and cancelled.
//!
//! # Invariants
//!
//! * The id of a child identifies its merge. It is not used again after a cancellation.
//! * One merge runs at a time. Its parents do not split, and placement does not move them.

use serde::{Deserialize, Serialize};

use super::topology::{MoveReason, ShardRecord, Topology};
use shardforge_base::id::ShardId;
use shardforge_base::key::HashRange;

/// The most merges that a cluster performs. The topology keeps them all.
pub const MERGES_MAX: usize = 16_384;

/// Two neighbours and the shard that replaces them.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Merge {
    /// The shards that are retired with their hashes, the lower ones first.
    pub parents: [(ShardId, HashRange); 2],
    /// The new shard.
    pub child: ShardId,
}

impl Merge {
    /// Returns the hashes of the child.
    pub fn hashes(&self) -> HashRange {
        HashRange { first: self.parents[0].1.first, last: self.parents[1].1.last }
    }

    /// Returns the ids of the parents.
    pub fn ids(&self) -> [ShardId; 2] {
        self.parents.map(|(id, _)| id)
    }
}

/// The merges of a cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Merges {
    /// The child of the last merge that was proposed.
    pub last_child: ShardId,
    /// The merge that is neither decided nor cancelled.
    pub proposed: Option<Merge>,
    /// The decided merges in their order. The last one is complete when its parents are not among the shards.
    pub decided: Vec<Merge>,
    /// Why the last cancelled merge was cancelled.
    pub obstacle: String,
}

impl Merges {
    /// Whether a merge will never be decided. It is `false` for a merge that is newer than these records.
    pub fn is_cancelled(&self, merge: Merge) -> bool {
        merge.child <= self.last_child && self.proposed != Some(merge) && !self.is_decided(merge)
    }

    /// Whether the child has replaced the parents, or certainly will.
    pub fn is_decided(&self, merge: Merge) -> bool {
        self.decided.iter().rev().any(|other| *other == merge)
    }

    /// Decides a merge, if it is the proposed one.
    pub fn decide(&mut self, merge: Merge) {
        self.decided.extend(self.proposed.take_if(|proposed| *proposed == merge));
    }

    /// Cancels a merge, if it is the proposed one.
    pub fn cancel(&mut self, merge: Merge, why: &str) {
        if self.proposed.take_if(|proposed| *proposed == merge).is_some() {
            why.clone_into(&mut self.obstacle);
        }
    }
}

impl Topology {
    /// Returns the merge that is proposed, or decided and not complete.
    pub fn running_merge(&self) -> Option<Merge> {
        let last = self.merges.decided.last().copied();
        self.merges.proposed.or(last.filter(|merge| self.shards.contains_key(&merge.parents[0].0)))
    }

    /// Returns the record of a shard. For the child of the running merge, it is the one that the child will inherit.
    pub fn own_or_inherited_record(&self, shard: ShardId) -> Option<&ShardRecord> {
        let merge = self.merges.decided.last().filter(|merge| merge.child == shard);
        self.shards.get(&shard).or_else(|| self.shards.get(&merge?.ids()[0]))
    }

    /// Whether a shard is a parent of the running merge.
    pub fn is_merging(&self, shard: ShardId) -> bool {
        self.running_merge().is_some_and(|merge| merge.ids().contains(&shard))
    }

    /// Proposes the merge of two settled neighbours. The upper one moves to the nodes of the lower one.
    pub fn propose_merge(&mut self, parents: [(ShardId, HashRange); 2]) -> Merge {
        let merge = Merge { parents, child: self.unused_shard() };
        (self.merges.last_child, self.merges.proposed) = (merge.child, Some(merge));
        let [low, high] =
            merge.ids().map(|id| self.shards.get(&id).map(|record| record.settled.clone()));
        if let Some(replicas) = low.filter(|low| Some(low) != high.as_ref()) {
            self.begin_move(parents[1].0, replicas, MoveReason::Merge);
        }
        merge
    }

    /// Replaces the parents of a decided merge by its child, unless that is done already.
    pub fn complete_merge(&mut self, merge: Merge) {
        if let [Some(record), _] = merge.ids().map(|parent| self.shards.remove(&parent)) {
            self.shards.insert(merge.child, record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merge_is_decided_or_cancelled_and_its_id_is_not_used_again() {
        let [low, high] = HashRange::ALL.divided(7).unwrap();
        let parents = [(ShardId(1), low), (ShardId(2), high)];
        let shards = parents.map(|(id, _)| (id, ShardRecord::default())).into();
        let before = Topology { shards, ..Topology::default() };
        let mut topology = before.clone();
        let first = topology.propose_merge(parents);
        assert!(!before.merges.is_cancelled(first) && !topology.merges.is_cancelled(first));
        topology.merges.cancel(first, "late");
        let second = topology.propose_merge(parents);
        topology.merges.decide(first);
        topology.merges.decide(second);
        topology.merges.cancel(second, "late");
        assert_eq!([first, second].map(|merge| topology.merges.is_cancelled(merge)), [true, false]);
        assert_eq!(topology.running_merge(), Some(second));
        topology.complete_merge(second);
        assert!(topology.running_merge().is_none() && topology.shards.keys().eq(&[ShardId(4)]));
    }
}
