//! Chooses the replica that continues each shard. It is a pure function of the survivors' inventories.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::inventory::{Inventory, Remains};
use shardforge_base::id::{ClusterId, NodeId, SYSTEM_SHARD, ShardId};
use shardforge_base::key::HashRange;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::shard::map::{DATA_SHARDS_MAX, ShardDescriptor, ShardMap, Succession};

use shardforge_kv::shard::topology::{NodeState, Replicas, ShardRecord, Topology};
use shardforge_kv::storage::log::LogPosition;

/// The acknowledged writes that a shard may lose.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Loss {
    /// None, because a majority of its voters has survived.
    Nothing,
    /// Those after the end of the surviving log. The value is the newest write in that log, if it has one.
    After(Option<Timestamp>),
    /// All, because no replica has survived.
    Everything,
}

/// The future of one shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ShardSalvage {
    /// The shard.
    pub shard: ShardId,
    /// Its hashes.
    pub hashes: HashRange,
    /// The node that keeps its replica.
    pub node: NodeId,
    /// What it may lose.
    pub loss: Loss,
    /// The end of that replica's log.
    pub(super) last: Option<LogPosition>,
}

/// The cluster after a recovery.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SalvagePlan {
    /// The new id of the cluster.
    pub cluster: ClusterId,
    /// The members that are removed for ever.
    pub lost: Vec<NodeId>,
    /// The system shard, and the data shards in the order of their hashes.
    pub shards: Vec<ShardSalvage>,
    pub(super) topology: Topology,
    /// Above all terms of the survivors.
    pub(super) term: u64,
    /// Above all their timestamps.
    pub(super) at: Timestamp,
}

struct Survivors<'a> {
    all: BTreeMap<NodeId, &'a Inventory>,
    /// The node with the longest log of the system shard.
    system: NodeId,
    /// The splits and merges, by their first child.
    history: BTreeMap<ShardId, Succession>,
}

impl SalvagePlan {
    /// Computes the plan for the inventories of all surviving nodes, in any order.
    ///
    /// # Errors
    ///
    /// A sentence for the operator if the nodes cannot form a cluster, or need no recovery.
    pub fn of(inventories: &[Inventory]) -> Result<Self, String> {
        // Choose a replica for each shard, starting from the topology of the longest system shard.
        let mut survivors = Survivors::new(inventories)?;
        let system = survivors.all[&survivors.system];
        let first = ShardMap::initial(system.first_shards.clamp(1, DATA_SHARDS_MAX), &[]);
        let mut topology = system.topology.clone();
        let shards = survivors.cover(&first, &mut topology);
        if shards.iter().all(|shard| shard.loss == Loss::Nothing) {
            return Err(
                "these nodes have a majority of every shard, so they need no recovery: start them"
                    .to_owned(),
            );
        }

        // Remove the lost nodes, and make the survivors active.
        let lost: Vec<NodeId> = topology
            .members()
            .map(|(id, _)| id)
            .filter(|id| !survivors.all.contains_key(id))
            .collect();
        lost.iter().for_each(|node| topology.set_state(*node, NodeState::Removed));
        for (node, inventory) in &survivors.all {
            topology.nodes.entry(*node).or_default().state = NodeState::Active;
            topology.version = topology.version.max(inventory.version);
        }

        // Each shard continues with its chosen replica as the only voter.
        let record = |shard: &ShardSalvage| {
            let settled = Replicas { voters: [shard.node].into(), ..Replicas::default() };
            (shard.shard, ShardRecord { settled, moving: None })
        };
        topology.shards = shards.iter().map(record).collect();
        topology.revision += 1;

        // The new term and timestamp exceed all known ones. The cluster id is a hash, so all nodes compute the same.
        let term = inventories.iter().map(|inventory| inventory.term).max().unwrap_or(0);
        let newest = inventories.iter().map(|inventory| inventory.newest).max().unwrap_or_default();
        let all = postcard::to_vec(&survivors.all).map_err(|error| error.to_string())?;
        Ok(Self {
            cluster: ClusterId(xxhash_rust::xxh3::xxh3_128(&all)),
            lost,
            shards,
            topology,
            term: term.saturating_add(1),
            at: Timestamp::from_unix_ms(newest.unix_ms() + knob::oracle_ahead_ms()),
        })
    }
}

impl<'a> Survivors<'a> {
    fn new(inventories: &'a [Inventory]) -> Result<Self, String> {
        // The inventories must come from different nodes of one cluster.
        let mut machines = BTreeSet::new();
        for Inventory { node, cluster, .. } in inventories {
            if *cluster != inventories[0].cluster {
                return Err(format!(
                    "{node} and {} belong to different clusters",
                    inventories[0].node
                ));
            } else if !machines.insert(node.machine_number()) {
                return Err(format!("there are two inventories of node {}", node.machine_number()));
            }
        }

        // The longest replica of the system shard provides the topology.
        let all = inventories.iter().map(|inventory| (inventory.node, inventory)).collect();
        let mut survivors = Self { all, system: NodeId::default(), history: BTreeMap::new() };
        let system = survivors.longest(SYSTEM_SHARD);
        survivors.system =
            system.ok_or("no replica of the system shard is left: restore a backup")?.0;
        let topology = &survivors.all[&survivors.system].topology;
        if let Some(node) =
            survivors.all.keys().find(|node| topology.state(**node) == Some(NodeState::Removed))
        {
            return Err(format!("{node} was removed from the cluster before: leave it out"));
        }

        // Collect the splits and merges from the topology and from the surviving replicas.
        let remains = || inventories.iter().flat_map(|inventory| inventory.replicas.values());
        let splits =
            topology.splits.iter().copied().chain(remains().filter_map(|remains| remains.split));
        // A child exists only if its merge was decided.
        let frozen = remains()
            .filter_map(|remains| remains.merge)
            .filter(|merge| survivors.longest(merge.child).is_some());
        let merges = topology.merges.decided.iter().copied().chain(frozen);
        let all = splits.map(Succession::Split).chain(merges.map(Succession::Merge));
        survivors.history = all.map(|succession| (succession.first_child(), succession)).collect();
        Ok(survivors)
    }

    fn longest(&self, shard: ShardId) -> Option<(NodeId, &'a Remains)> {
        let held = self
            .all
            .iter()
            .filter_map(|(node, inventory)| Some((*node, inventory.replicas.get(&shard)?)));
        held.min_by_key(|(_, remains)| Reverse(remains.last))
    }

    /// Returns the shards that continue those of `init`, and writes their history to a topology. A parent is only used if a part
    /// of its hashes has no newer replica. Each round removes a part of the history, so this ends also for a forged inventory.
    fn cover(&mut self, first: &ShardMap, topology: &mut Topology) -> Vec<ShardSalvage> {
        // Replay the history. Undo the latest step whose parent has survived and covers a lost shard, then repeat.
        let mut undone = Vec::new();
        let (map, mut history) = loop {
            let mut map = first.clone();
            let history: Vec<Succession> =
                self.history.values().copied().filter(|next| map.replace(*next)).collect();
            let lost = Vec::from_iter(
                map.shards().iter().filter(|shard| self.longest(shard.id).is_none()),
            );
            let helps = |(parent, hashes): (ShardId, HashRange)| {
                self.longest(parent).is_some()
                    && lost.iter().any(|shard| shard.hashes.overlaps(hashes))
            };
            match history.iter().rfind(|step| step.parents().into_iter().any(helps)) {
                Some(step) => undone.extend(self.history.remove(&step.first_child())),
                None => break (map, history),
            }
        };

        // Choose the replica of each shard in the resulting map.
        undone.retain(|step| step.parents().iter().any(|(parent, _)| map.shard(*parent).is_some()));
        let salvage = |shard: &ShardDescriptor| {
            let mut shard_salvage = self.salvage(shard.id, shard.hashes);
            let is_revived =
                undone.iter().flat_map(Succession::parents).any(|(id, _)| id == shard.id);
            if let Some((_, remains)) = self.longest(shard.id).filter(|_| is_revived) {
                // The children may have had later writes on the lost nodes.
                shard_salvage.loss = Loss::After(remains.written);
            }
            shard_salvage
        };
        let shards = map.shards().iter().map(salvage).collect();
        // A split runs again, and a merge is cancelled.
        history.extend(undone.into_iter().filter(|step| matches!(step, Succession::Split(_))));

        // Write the remaining history to the topology.
        history.sort_by_key(Succession::first_child);
        let Topology { splits, merges, .. } = topology;
        (*splits, merges.proposed, merges.decided) = Default::default();
        for step in history {
            match step {
                Succession::Split(split) => splits.push(split),
                Succession::Merge(merge) => {
                    merges.last_child = merges.last_child.max(merge.child);
                    merges.decided.push(merge);
                }
            }
        }
        shards
    }

    fn salvage(&self, shard: ShardId, hashes: HashRange) -> ShardSalvage {
        let Some((node, longest)) = self.longest(shard) else {
            return ShardSalvage {
                shard,
                hashes,
                node: self.system,
                loss: Loss::Everything,
                last: None,
            };
        };
        let is_whole = |voter: &&NodeId| {
            let remains = self.all.get(*voter).and_then(|inventory| inventory.replicas.get(&shard));
            remains.is_some_and(|remains| remains.is_whole)
        };
        let is_majority =
            |set: &BTreeSet<NodeId>| set.len() < 2 * set.iter().filter(is_whole).count();
        // A recovery that was interrupted has changed the voters of the replica, but not yet the topology.
        let recorded =
            self.all[&self.system].topology.shards.get(&shard).map(|record| &record.settled.voters);
        let loss = match !longest.voters.is_empty()
            && longest.voters.iter().chain(recorded).all(is_majority)
        {
            true => Loss::Nothing,
            false => Loss::After(longest.written),
        };
        ShardSalvage { shard, hashes, node, loss, last: Some(longest.last) }
    }
}
