//! A gateway's cached shard map and shard leaders.
//!
//! Both may be out of date. Each request contains the epoch from the map, and the shard checks it. A node that does
//! not lead the shard refuses the request.

use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;

use super::map::ShardMap;
use crate::base::id::{NodeId, ShardId};

/// The cached shard map and leaders.
#[derive(Debug, Default)]
pub struct ShardCache {
    map: RefCell<ShardMap>,
    leaders: RefCell<BTreeMap<ShardId, NodeId>>,
}

impl ShardCache {
    /// Creates a cache with a map and no leaders.
    pub fn new(map: ShardMap) -> Self {
        Self { map: RefCell::new(map), leaders: RefCell::default() }
    }

    /// Returns the map. Do not hold the reference over an `.await`.
    pub fn map(&self) -> Ref<'_, ShardMap> {
        self.map.borrow()
    }

    /// Replaces the replicas of each shard, and removes the cached leaders that are not among them.
    pub fn set_replicas(&self, replicas: impl Fn(ShardId) -> Vec<NodeId>) {
        self.leaders.borrow_mut().retain(|shard, leader| replicas(*shard).contains(leader));
        self.map.borrow_mut().set_replicas(replicas);
    }

    /// Whether there is no map yet. This is so before `init`.
    pub fn is_empty(&self) -> bool {
        self.map.borrow().shards().is_empty()
    }

    /// Returns the cached leader of a shard.
    pub fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.leaders.borrow().get(&shard).copied()
    }

    /// Caches the leader of a shard.
    pub fn set_leader(&self, shard: ShardId, leader: NodeId) {
        self.leaders.borrow_mut().insert(shard, leader);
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
        let (one, two) = (NodeId::machine(1), NodeId::machine(2));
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
