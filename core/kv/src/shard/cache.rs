//! A gateway's cached shard map and shard leaders.
//!
//! Both may be out of date. A retired shard refuses a request and names its children. A node that does
//! not lead the shard refuses it too.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;

use super::map::{ShardMap, Succession};
use super::topology::{ShardRecord, Topology};
use shardforge_base::id::{NodeId, ShardId};

/// The cached shard map and leaders.
#[derive(Debug)]
pub struct ShardCache {
    map: RefCell<ShardMap>,
    leaders: RefCell<BTreeMap<ShardId, NodeId>>,
    has_new_leader: Cell<bool>,
    regions: RefCell<BTreeMap<NodeId, String>>,
}

impl ShardCache {
    /// Creates a cache with a map and no leaders.
    pub fn new(map: ShardMap) -> Self {
        Self {
            map: RefCell::new(map),
            leaders: RefCell::default(),
            has_new_leader: Cell::new(false),
            regions: RefCell::default(),
        }
    }

    /// Returns the map. Do not hold the reference over an `.await`.
    pub fn map(&self) -> Ref<'_, ShardMap> {
        self.map.borrow()
    }

    /// Takes over the history and the replicas of a topology. Removes the cached leaders that have no replica.
    pub fn follow(&self, topology: &Topology) {
        topology.history().into_iter().for_each(|succession| self.replace(succession));
        let holders = |shard: ShardId| {
            let merge = topology.running_merge().filter(|merge| merge.child == shard);
            topology
                .shards
                .get(&merge.map_or(shard, |merge| merge.parents[0].0))
                .map(ShardRecord::holders)
        };
        self.leaders
            .borrow_mut()
            .retain(|shard, leader| holders(*shard).is_none_or(|nodes| nodes.contains(leader)));
        self.map.borrow_mut().set_replicas(|shard| holders(shard).map(Vec::from_iter));
        self.regions
            .replace(topology.members().map(|(id, record)| (id, record.region.clone())).collect());
    }

    /// Whether the cluster has more than one node.
    #[inline]
    pub fn has_peers(&self) -> bool {
        1 < self.regions.borrow().len()
    }

    /// Whether two nodes are in one region.
    pub fn are_near(&self, node: NodeId, other: NodeId) -> bool {
        let regions = self.regions.borrow();
        regions.get(&node) == regions.get(&other)
    }

    /// Replaces retired shards by their children. The leader of a parent is their probable first one.
    pub fn replace(&self, succession: Succession) {
        let parents = succession.parents();
        if self.map().is_retired(parents[0].0) || !self.map.borrow_mut().replace(succession) {
            return;
        }
        let mut leaders = self.leaders.borrow_mut();
        for (parent, _) in parents {
            let Some(leader) = leaders.remove(&parent) else { continue };
            for (child, _) in succession.children() {
                leaders.entry(child).or_insert(leader);
            }
        }
    }

    /// Returns the cached leader of a shard.
    pub fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.leaders.borrow().get(&shard).copied()
    }

    /// Caches the leader of a shard.
    pub fn set_leader(&self, shard: ShardId, leader: NodeId) {
        if self.leaders.borrow_mut().insert(shard, leader) != Some(leader) {
            self.note_change();
        }
    }

    /// Makes the next [`Self::take_change`] return `true`.
    pub fn note_change(&self) {
        self.has_new_leader.set(true);
    }

    /// Whether [`Self::set_leader`] has changed a leader since the last call.
    pub fn take_change(&self) -> bool {
        self.has_new_leader.take()
    }

    /// Returns all cached leaders.
    pub fn leaders(&self) -> BTreeMap<ShardId, NodeId> {
        self.leaders.borrow().clone()
    }

    /// Removes the cached leader of a shard, if it is still `leader`.
    pub fn forget_leader(&self, shard: ShardId, leader: NodeId) {
        let mut leaders = self.leaders.borrow_mut();
        if leaders.get(&shard) == Some(&leader) {
            leaders.remove(&shard);
        }
    }

    /// Returns the nodes with a replica of a shard, according to the map.
    pub fn replicas(&self, shard: ShardId) -> Vec<NodeId> {
        self.map.borrow().shard(shard).map(|s| s.replicas.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cached_leader_is_removed() {
        let one = NodeId::machine(1);
        let two = NodeId::machine(2);
        let cache = ShardCache::new(ShardMap::initial(1, &[one, two]));
        cache.set_leader(ShardId(1), two);
        cache.forget_leader(ShardId(1), one);
        assert_eq!(cache.leader(ShardId(1)), Some(two));
        cache.forget_leader(ShardId(1), two);
        assert_eq!(cache.leader(ShardId(1)), None);
        assert_eq!(cache.replicas(ShardId(1)), [one, two]);
        assert!(cache.replicas(ShardId(9)).is_empty());
    }
}
