//! Shard map: divides the hashes into intervals, each owned by one shard.
//!
//! # Invariants
//!
//! * The intervals of the data shards cover every hash exactly once.
//! * Rows of system tables belong to `s0`, and `s0` owns nothing else.
//! * The interval of a shard never changes. A split retires the shard, and creates two new ones.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::routing::{IndexRef, Route};
use super::split::Split;
use crate::base::id::{Epoch, NodeId, SYSTEM_SHARD, ShardId};
use crate::base::key::HashRange;

/// Maximum number of data shards.
pub const DATA_SHARDS_MAX: u32 = 1_024;
/// The epoch of every shard.
pub const FIRST_EPOCH: Epoch = Epoch(1);

/// A shard in the map.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ShardDescriptor {
    /// Its identifier.
    pub id: ShardId,
    /// The hashes of its rows. The system shard has all hashes of the system tables.
    pub hashes: HashRange,
    /// The nodes with a replica.
    pub replicas: Vec<NodeId>,
}

/// The system shard, the data shards in the order of their intervals, and the retired shards.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ShardMap {
    shards: Vec<ShardDescriptor>,
    retired: BTreeMap<ShardId, Split>,
    /// The number of data shards that `init` has created.
    initial: u32,
}

impl ShardMap {
    /// Creates the map of a new cluster: the system shard, and `data_shards` shards that divide the hashes evenly.
    ///
    /// # Panics
    ///
    /// If `data_shards` is 0 or above [`DATA_SHARDS_MAX`]. Callers check the configuration first.
    pub fn initial(data_shards: u32, replicas: &[NodeId]) -> Self {
        assert!((1..=DATA_SHARDS_MAX).contains(&data_shards), "{data_shards} data shards");
        let end = |number: u32| number * 0x1_0000 / data_shards;
        let describe = |id: u32| {
            let hashes = match id {
                0 => HashRange::ALL,
                _ => HashRange { first: end(id - 1) as u16, last: (end(id) - 1) as u16 },
            };
            ShardDescriptor { id: ShardId(id), hashes, replicas: replicas.to_vec() }
        };
        let shards = (0..=data_shards).map(describe).collect();
        Self { shards, retired: BTreeMap::new(), initial: data_shards }
    }

    /// Replaces a shard by its children, which get its replicas. Does nothing if the shard is not in the map.
    ///
    /// # Panics
    ///
    /// If the children do not divide the shard's interval.
    pub fn retire(&mut self, split: Split) {
        let Some(at) = self.shards.iter().position(|shard| shard.id == split.parent) else {
            return;
        };
        let ShardDescriptor { hashes, replicas, .. } = self.shards[at].clone();
        let parts = split.children.map(|(_, hashes)| hashes);
        assert!(0 < at && hashes.divided(parts[1].first) == Some(parts), "{split:?} of {hashes}");
        let children = split.children.map(|(id, hashes)| ShardDescriptor {
            id,
            hashes,
            replicas: replicas.clone(),
        });
        self.shards.splice(at..=at, children);
        self.retired.insert(split.parent, split);
    }

    /// Replaces the replicas of each shard for which `replicas` returns some.
    pub fn set_replicas(&mut self, replicas: impl Fn(ShardId) -> Option<Vec<NodeId>>) {
        for shard in &mut self.shards {
            replicas(shard.id).into_iter().for_each(|nodes| shard.replicas = nodes);
        }
    }

    /// Returns the shards that are not retired.
    pub fn shards(&self) -> &[ShardDescriptor] {
        &self.shards
    }

    /// Returns the shards that `init` has created. They may be retired.
    pub fn first_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..=self.initial).map(ShardId)
    }

    /// Returns a shard. Returns `None` if it is retired or unknown.
    pub fn shard(&self, id: ShardId) -> Option<&ShardDescriptor> {
        self.shards.iter().find(|shard| shard.id == id)
    }

    /// Returns the split that has retired a shard.
    pub fn split_of(&self, id: ShardId) -> Option<Split> {
        self.retired.get(&id).copied()
    }

    /// Returns the hashes of a shard, also of a retired one.
    pub fn hashes(&self, id: ShardId) -> Option<HashRange> {
        self.split_of(id).map(|split| split.hashes()).or_else(|| Some(self.shard(id)?.hashes))
    }

    /// Returns the shards that have the rows of a shard now, in the order of the map. An unknown shard is its own
    /// successor.
    pub fn successors(&self, id: ShardId) -> SmallVec<[ShardId; 1]> {
        let Some(split) = self.retired.get(&id) else { return SmallVec::from_buf([id]) };
        let inside = self.shards[1..].iter().filter(|shard| shard.hashes.overlaps(split.hashes()));
        inside.map(|shard| shard.id).collect()
    }

    /// Whether two shards are the same, or one descends from the other.
    pub fn are_related(&self, one: ShardId, other: ShardId) -> bool {
        let contains = |ancestor, id| {
            id != SYSTEM_SHARD
                && self.split_of(ancestor).is_some_and(|split| {
                    self.hashes(id).is_some_and(|hashes| hashes.overlaps(split.hashes()))
                })
        };
        one == other || contains(one, other) || contains(other, one)
    }

    /// Returns the shards that may have the rows of a request, in the order of the map.
    pub fn route(&self, place: IndexRef, route: Route) -> SmallVec<[ShardId; 1]> {
        match route {
            Route::Hash(hash) => SmallVec::from_buf([self.route_row(place, hash)]),
            Route::All if place.is_system() => SmallVec::from_buf([SYSTEM_SHARD]),
            Route::All => self.shards[1..].iter().map(|shard| shard.id).collect(),
        }
    }

    /// Returns the shard of a table's row.
    pub fn route_row(&self, place: IndexRef, hash: u16) -> ShardId {
        if place.is_system() {
            return SYSTEM_SHARD;
        }
        let data = &self.shards[1..];
        data[data.partition_point(|shard| shard.hashes.last < hash)].id
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{IndexId, TableId};

    fn place(table: u32) -> IndexRef {
        IndexRef { table: TableId(table), version: 1, index: IndexId(0) }
    }

    fn split(map: &mut ShardMap, parent: u32, border: u16, child: u32) {
        let [low, high] = map.hashes(ShardId(parent)).unwrap().divided(border).unwrap();
        let children = [(ShardId(child), low), (ShardId(child + 1), high)];
        map.retire(Split { parent: ShardId(parent), children });
    }

    #[test]
    fn every_hash_has_one_owner_and_the_split_is_even() {
        for count in [1, 2, 3, 16, 1_024] {
            let map = ShardMap::initial(count, &[NodeId::machine(1)]);
            let mut owned = vec![0u32; count as usize + 1];
            for hash in 0..=u16::MAX {
                let owners: Vec<_> =
                    map.shards()[1..].iter().filter(|s| s.hashes.contains(hash)).collect();
                assert_eq!(owners.len(), 1, "{hash}");
                assert_eq!(map.route(place(100), Route::Hash(hash))[..], [owners[0].id]);
                owned[owners[0].id.0 as usize] += 1;
            }
            let (least, most) = (owned[1..].iter().min(), owned[1..].iter().max());
            assert!(most.unwrap() - least.unwrap() <= 1, "{owned:?}");
        }
    }

    #[test]
    fn system_tables_route_to_s0_and_all_to_the_data_shards() {
        let map = ShardMap::initial(2, &[NodeId::machine(1)]);
        assert_eq!(map.route(place(99), Route::All)[..], [SYSTEM_SHARD]);
        assert_eq!(map.route(place(99), Route::Hash(7))[..], [SYSTEM_SHARD]);
        assert_eq!(map.route(place(100), Route::All)[..], [ShardId(1), ShardId(2)]);
    }

    #[test]
    fn a_retired_shard_keeps_its_interval_and_has_successors() {
        let mut map = ShardMap::initial(2, &[NodeId::machine(1)]);
        split(&mut map, 1, 100, 3);
        split(&mut map, 3, 1, 5);
        assert_eq!(map.route(place(100), Route::All)[..], [5, 6, 4, 2].map(ShardId));
        assert_eq!([0, 1, 99, 100].map(|hash| map.route_row(place(100), hash).0), [5, 6, 6, 4]);
        assert_eq!(map.successors(ShardId(1))[..], [5, 6, 4].map(ShardId));
        assert_eq!(map.hashes(ShardId(1)), Some(HashRange { first: 0, last: 0x7fff }));
        let related = |id| {
            (0..=6).filter(|to| map.are_related(ShardId(id), ShardId(*to))).collect::<Vec<_>>()
        };
        assert_eq!([related(0), related(3), related(4)], [vec![0], vec![1, 3, 5, 6], vec![1, 4]]);
    }

    #[test]
    #[should_panic(expected = "of 0 to 65535")]
    fn a_gap_is_refused() {
        let children = [
            (ShardId(2), HashRange { first: 0, last: 5 }),
            (ShardId(3), HashRange { first: 7, last: u16::MAX }),
        ];
        ShardMap::initial(1, &[]).retire(Split { parent: ShardId(1), children });
    }
}
