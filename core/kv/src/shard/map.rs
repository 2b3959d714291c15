//! Shard map: divides the hashes into intervals, each owned by one shard.
//!
//! # Invariants
//!
//! * The intervals of the data shards cover every hash exactly once.
//! * Rows of system tables belong to `s0`, and `s0` owns nothing else.
//! * The interval of a shard never changes. A split or a merge retires shards, and creates new ones.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use super::merge::Merge;
use super::split::Split;
use shardforge_base::id::{Epoch, NodeId, SYSTEM_SHARD, ShardId};
use shardforge_base::key::HashRange;
use shardforge_base::routing::{IndexRef, Route};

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

/// A change that replaces shards by new ones.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Succession {
    /// One shard by two.
    Split(Split),
    /// Two shards by one.
    Merge(Merge),
}

/// Shards with their hashes, in the order of these.
pub type Intervals = SmallVec<(ShardId, HashRange), 2>;

impl Succession {
    /// Returns the retired shards.
    pub fn parents(&self) -> Intervals {
        match self {
            Self::Split(split) => SmallVec::from([(split.parent, split.hashes())]),
            Self::Merge(merge) => merge.parents.into(),
        }
    }

    /// Returns the new shards.
    pub fn children(&self) -> Intervals {
        match self {
            Self::Split(split) => split.children.into(),
            Self::Merge(merge) => SmallVec::from([(merge.child, merge.hashes())]),
        }
    }

    /// Returns the lowest new id. It is above the ids of all earlier shards.
    pub fn first_child(&self) -> ShardId {
        self.children()[0].0
    }
}

/// The system shard, the data shards in the order of their intervals, and the retired shards.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ShardMap {
    shards: Vec<ShardDescriptor>,
    retired: BTreeMap<ShardId, Succession>,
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

    /// Replaces shards by their children, which get the replicas of the first one. Returns `false` and does nothing unless
    /// the parents are neighbours in the map, and the children divide their hashes.
    pub fn replace(&mut self, succession: Succession) -> bool {
        let parents = succession.parents();
        let children = succession.children();
        let Some(at) = self.shards.iter().position(|shard| shard.id == parents[0].0) else {
            return false;
        };
        let present = self.shards[at..].iter().take(parents.len());
        let has_gap = |pair: &[(ShardId, HashRange)]| {
            let [(_, low), (_, high)] = [pair[0], pair[1]];
            HashRange { last: high.last, ..low }.divided(high.first) != Some([low, high])
        };
        if at == 0
            || !present.map(|shard| (shard.id, shard.hashes)).eq(parents.iter().copied())
            || children.windows(2).any(has_gap)
        {
            return false;
        }
        let replicas = self.shards[at].replicas.clone();
        let describe = |(id, hashes)| ShardDescriptor { id, hashes, replicas: replicas.clone() };
        self.shards.splice(at..at + parents.len(), children.into_iter().map(describe));
        self.retired.extend(parents.into_iter().map(|(id, _)| (id, succession)));
        true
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

    /// Whether a split or a merge has retired a shard.
    pub fn is_retired(&self, id: ShardId) -> bool {
        self.retired.contains_key(&id)
    }

    /// Returns the hashes of a shard, also of a retired one.
    pub fn hashes(&self, id: ShardId) -> Option<HashRange> {
        match self.retired.get(&id) {
            Some(end) => Some(end.parents().into_iter().find(|(parent, _)| *parent == id)?.1),
            None => Some(self.shard(id)?.hashes),
        }
    }

    /// Returns the shards that descend from a retired one, in the order of the map. They have its rows and its state of
    /// transactions. After a merge and a split, some of them may have none of its hashes.
    pub fn descendants(&self, id: ShardId) -> Intervals {
        let mut open = vec![id];
        let mut found = BTreeSet::new();
        while let Some(parent) = open.pop() {
            let children = self.retired.get(&parent).into_iter().flat_map(Succession::children);
            open.extend(children.map(|(child, _)| child).filter(|child| found.insert(*child)));
        }
        let present = self.shards.iter().filter(|shard| found.contains(&shard.id));
        present.map(|shard| (shard.id, shard.hashes)).collect()
    }

    /// Returns the descendants of a retired shard. Any other shard is its own successor.
    pub fn successors(&self, id: ShardId) -> SmallVec<ShardId, 1> {
        match self.is_retired(id) {
            true => self.descendants(id).into_iter().map(|(shard, _)| shard).collect(),
            false => SmallVec::from([id]),
        }
    }

    /// Whether two shards are the same, or one has taken over hashes of the other.
    pub fn are_related(&self, one: ShardId, other: ShardId) -> bool {
        let hashes = |id| self.hashes(id).filter(|_| id != SYSTEM_SHARD);
        one == other
            || (self.is_retired(one) || self.is_retired(other))
                && hashes(one).zip(hashes(other)).is_some_and(|(one, other)| one.overlaps(other))
    }

    /// Returns the shards that may have the rows of a request, in the order of the map.
    pub fn route(&self, index_ref: IndexRef, route: Route) -> SmallVec<ShardId, 1> {
        match route {
            Route::Hash(hash) => SmallVec::from([self.route_row(index_ref, hash)]),
            Route::Either([one, other]) => {
                let ascending = [one.min(other), one.max(other)];
                let mut shards =
                    SmallVec::from(ascending.map(|hash| self.route_row(index_ref, hash)));
                shards.dedup();
                shards
            }
            Route::All if index_ref.is_system() => SmallVec::from([SYSTEM_SHARD]),
            Route::All => self.shards[1..].iter().map(|shard| shard.id).collect(),
        }
    }

    /// Returns the shard of a table's row.
    pub fn route_row(&self, index_ref: IndexRef, hash: u16) -> ShardId {
        if index_ref.is_system() {
            return SYSTEM_SHARD;
        }
        let data = &self.shards[1..];
        data[data.partition_point(|shard| shard.hashes.last < hash)].id
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_base::id::{IndexId, TableId};

    fn index_ref(table: u32) -> IndexRef {
        IndexRef { table: TableId(table), version: 1, index: IndexId(0) }
    }

    fn split(map: &mut ShardMap, parent: u32, border: u16, child: u32) {
        let [low, high] = map.hashes(ShardId(parent)).unwrap().divided(border).unwrap();
        let children = [(ShardId(child), low), (ShardId(child + 1), high)];
        assert!(map.replace(Succession::Split(Split { parent: ShardId(parent), children })));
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
                assert_eq!(map.route(index_ref(100), Route::Hash(hash))[..], [owners[0].id]);
                owned[owners[0].id.0 as usize] += 1;
            }
            let least = owned[1..].iter().min();
            let most = owned[1..].iter().max();
            assert!(most.unwrap() - least.unwrap() <= 1, "{owned:?}");
        }
    }

    #[test]
    fn system_tables_route_to_s0_and_all_to_the_data_shards() {
        let map = ShardMap::initial(2, &[NodeId::machine(1)]);
        assert_eq!(map.route(index_ref(99), Route::All)[..], [SYSTEM_SHARD]);
        assert_eq!(map.route(index_ref(99), Route::Hash(7))[..], [SYSTEM_SHARD]);
        assert_eq!(map.route(index_ref(100), Route::All)[..], [ShardId(1), ShardId(2)]);
    }

    #[test]
    fn a_retired_shard_keeps_its_interval_and_has_successors() {
        let mut map = ShardMap::initial(2, &[NodeId::machine(1)]);
        split(&mut map, 1, 100, 3);
        split(&mut map, 3, 1, 5);
        assert_eq!(map.route(index_ref(100), Route::All)[..], [5, 6, 4, 2].map(ShardId));
        assert_eq!([0, 1, 99, 100].map(|hash| map.route_row(index_ref(100), hash).0), [5, 6, 6, 4]);
        assert_eq!(map.successors(ShardId(1))[..], [5, 6, 4].map(ShardId));
        assert_eq!(map.hashes(ShardId(1)), Some(HashRange { first: 0, last: 0x7fff }));
        let related = |id| {
            (0..=6).filter(|to| map.are_related(ShardId(id), ShardId(*to))).collect::<Vec<_>>()
        };
        assert_eq!([related(0), related(3), related(4)], [vec![0], vec![1, 3, 5, 6], vec![1, 4]]);
    }

    #[test]
    fn only_neighbours_merge_and_all_later_shards_descend_from_both() {
        let mut map = ShardMap::initial(3, &[NodeId::machine(1)]);
        let mut merge = |ids: [u32; 2]| {
            let parents = ids.map(|id| (ShardId(id), map.hashes(ShardId(id)).unwrap()));
            map.replace(Succession::Merge(Merge { parents, child: ShardId(4) }))
        };
        assert_eq!(
            [[1, 3], [2, 1], [0, 1], [1, 2], [2, 3]].map(&mut merge),
            [false, false, false, true, false]
        );
        split(&mut map, 4, 9, 5);
        assert_eq!(map.route(index_ref(100), Route::All)[..], [5, 6, 3].map(ShardId));
        assert_eq!(map.successors(ShardId(2))[..], [5, 6].map(ShardId));
        assert_eq!(
            [1, 3, 4, 5, 6].map(|id| map.are_related(ShardId(2), ShardId(id))),
            [false, false, true, false, true]
        );
    }

    #[test]
    fn a_gap_is_refused() {
        let children = [
            (ShardId(2), HashRange { first: 0, last: 5 }),
            (ShardId(3), HashRange { first: 7, last: u16::MAX }),
        ];
        assert!(
            !ShardMap::initial(1, &[])
                .replace(Succession::Split(Split { parent: ShardId(1), children }))
        );
    }
}
