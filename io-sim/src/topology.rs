//! Changes of a simulated cluster: machines come and go, lose their disks, and get newer programs.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::format::ClusterVersion;
use shardforge_core::base::id::NodeId;
use shardforge_core::base::id::ShardId;
use shardforge_core::base::key::HashRange;
use shardforge_core::node::admin::{
    CancelRemoval, Finalize, OperatorRequest, RemoveNode, SetFactor, SetHome,
};
use shardforge_core::node::admin::{LeadShard, MergeShards, SplitShard};
use shardforge_core::shard::topology::{Home, NodeState, Topology};
use shardforge_core::storage::memory::MemoryStores;

use crate::degradation::Degradations;
use crate::fault::Fault;
use crate::host::Host;
use crate::world::World;

/// A change of the cluster. A node is named by its machine.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// A new machine starts with the addresses of all others. Its place is a zone, or `region/zone`.
    Join(NodeId, String),
    /// An operator removes a node.
    Remove(NodeId),
    /// An operator cancels the removal of a node.
    Keep(NodeId),
    /// An operator sets the replication factor.
    Factor(u8),
    /// An operator sets the home region, or removes it.
    Home(Option<Home>),
    /// A machine loses its disk, and starts with an empty one after the given time.
    Destroy(NodeId, Duration),
    /// A machine restarts with a program that supports this cluster version.
    Install(NodeId, ClusterVersion),
    /// An operator finalizes the cluster's version.
    Finalize,
    /// An operator splits the data shard that has the first hash. The second one is the border, if it lies inside.
    Split(u16, u16),
    /// An operator merges the data shard that has this hash with its upper neighbour, or else with the lower one.
    Merge(u16),
    /// An operator makes a node the leader of a shard, or of a random one if that has ended.
    Lead(ShardId, NodeId),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join(id, _) => write!(f, "{id} joins"),
            Self::Remove(id) => write!(f, "an operator removes {id}"),
            Self::Keep(id) => write!(f, "an operator keeps {id}"),
            Self::Factor(factor) => write!(f, "an operator sets the factor to {factor}"),
            Self::Home(home) => write!(f, "an operator sets the home to {home:?}"),
            Self::Destroy(id, _) => write!(f, "{id} loses its disk"),
            Self::Install(id, version) => write!(f, "{id} gets the program for version {version}"),
            Self::Split(hash, _) => write!(f, "an operator splits the shard of hash {hash}"),
            Self::Merge(hash) => write!(f, "an operator merges the shard of hash {hash}"),
            Self::Lead(shard, id) => write!(f, "an operator gives {shard} to {id}"),
            Self::Finalize => write!(f, "an operator finalizes the version"),
        }
    }
}

impl World {
    /// Returns the newest topology that a running node has.
    pub fn topology(&self) -> Rc<Topology> {
        let known = self.hosts.values().filter_map(|host| Some(host.node.as_ref()?.topology()));
        known.max_by_key(|topology| (topology.revision, topology.nodes.len())).unwrap_or_default()
    }

    /// Returns the machines whose nodes are members.
    pub fn members(&self) -> Vec<&Host> {
        let topology = self.topology();
        let is_member = |host: &&Host| topology.state(host.member) != Some(NodeState::Removed);
        self.hosts.values().filter(is_member).collect()
    }

    /// Makes a change.
    pub fn change(&mut self, change: Change) {
        let timeout = Duration::from_secs(60);
        match change {
            Change::Join(id, place) => self.add_machine(id, &place),
            Change::Remove(id) => {
                self.ask_any(RemoveNode { machine: id.machine_number(), timeout })
            }
            Change::Keep(id) => self.ask_any(CancelRemoval(id.machine_number())),
            Change::Factor(factor) => self.ask_any(SetFactor(factor)),
            Change::Home(home) => self.ask_any(SetHome(home)),
            Change::Split(hash, border) => self.split(hash, border),
            Change::Merge(hash) => self.merge(hash),
            Change::Lead(shard, id) => {
                let shard = self.present(shard);
                self.ask_any(LeadShard { shard, machine: id.machine_number() });
            }
            Change::Finalize => self.ask_any(Finalize::default()),
            Change::Destroy(id, down) => self.destroy(id, down),
            Change::Install(id, version) => {
                if let Some(host) = self.hosts.get_mut(&id) {
                    host.config.version_max = version;
                    self.inject(Fault::Kill(id, Duration::from_millis(200)));
                }
            }
        }
    }

    /// Ends the process of a machine, and starts it again: offline for a recovery, or as usual.
    pub fn restart_as(&mut self, id: NodeId, is_offline: bool) {
        self.crash(id);
        if let Some(host) = self.hosts.get_mut(&id) {
            (host.config.is_offline, host.down_until) = (is_offline, self.now);
        }
        self.restart(id);
    }

    /// Sends a request to a random node that serves. Its answer does not matter.
    pub(crate) fn ask_any(&mut self, request: impl Into<OperatorRequest>) {
        let serving = self.hosts.values().filter(|host| host.serving);
        let serving: Vec<NodeId> = serving.map(|host| host.id).collect();
        if let Some(id) = self.net_rng.pick(&serving).copied() {
            self.operate(id, request);
        }
    }

    /// Returns a shard, or a random data shard if it was split or merged.
    pub(crate) fn present(&mut self, shard: ShardId) -> ShardId {
        let topology = self.topology();
        if topology.shards.contains_key(&shard) {
            return shard;
        }
        let all: Vec<ShardId> = topology.data_shards().map(|(shard, _)| shard).collect();
        self.net_rng.pick(&all).copied().unwrap_or(shard)
    }

    fn shard_of(&self, hash: u16) -> Option<(ShardId, HashRange)> {
        self.topology().data_shards().find_map(|(shard, _)| {
            let mut nodes = self.hosts.values().flat_map(|host| &host.node);
            Some((
                shard,
                nodes.find_map(|node| node.hashes(shard)).filter(|hashes| hashes.contains(hash))?,
            ))
        })
    }

    fn split(&mut self, hash: u16, border: u16) {
        if let Some((shard, hashes)) = self.shard_of(hash) {
            self.ask_any(SplitShard { shard, border: hashes.divided(border).map(|_| border) });
        }
    }

    fn merge(&mut self, hash: u16) {
        if let Some((shard, hashes)) = self.shard_of(hash)
            && let Some(beside) = hashes.last.checked_add(1).or(hashes.first.checked_sub(1))
            && let Some((neighbour, _)) = self.shard_of(beside)
        {
            self.ask_any(MergeShards([shard, neighbour]));
        }
    }

    fn add_machine(&mut self, id: NodeId, place: &str) {
        let Some(model) = self.hosts.values().next().filter(|_| !self.hosts.contains_key(&id))
        else {
            return;
        };
        let mut config = model.config.clone();
        let machine = id.machine_number();
        (config.peer_addr, config.sql_addr) =
            (format!("n{machine}:7432"), format!("n{machine}:5432"));
        let (region, zone) = place.split_once('/').unwrap_or(("", place));
        (config.region, config.zone) = (region.to_owned(), zone.to_owned());
        (config.single_node, config.version_max) = (false, ClusterVersion::TEST);
        config.join = self.hosts.values().map(|host| host.config.peer_addr.clone()).collect();
        let mut host = Host::new(id, config, model.clock.clone());
        (host.slowness, host.install_time) = (model.slowness, model.install_time);
        self.hosts.insert(id, host);
        self.clients.iter_mut().for_each(|client| client.targets.push_front(id));
        self.restart(id);
    }

    fn destroy(&mut self, id: NodeId, down: Duration) {
        self.crash(id);
        let join = self.hosts.values().map(|host| host.config.peer_addr.clone()).collect();
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let disk = std::mem::take(&mut host.disk);
        host.destroyed.push((host.member, disk.shadow().clone()));
        host.stores = MemoryStores::default();
        (host.degradations, host.exclusions) = (Degradations::default(), 0);
        (host.config.join, host.config.single_node) = (join, false);
        host.down_until = self.now + down;
        self.restart_after(id, down);
    }
}
