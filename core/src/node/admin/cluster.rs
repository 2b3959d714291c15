//! Changes of the cluster as a whole: its version, its replication factor, and the numbers of its nodes.

use std::rc::Rc;

use super::super::shared::Shared;
use super::super::{moves, topology};
use super::call::{Reply, refused};
use shardforge_base::error::SqlError;
use shardforge_base::format::ClusterVersion;
use shardforge_kv::shard::topology::{FACTOR_MAX, NodeState, Topology};

/// Raises the version of the cluster to the newest one of the called node. Older programs cannot return afterwards.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Finalize {
    /// The machine numbers of nodes that are lost. They begin to leave the cluster, unless they answer.
    pub without: Vec<u32>,
}

impl Finalize {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| {
            topology::edit(shared, |topology| self.apply(shared, topology)).await
        });
    }

    fn apply(&self, shared: &Shared, topology: &mut Topology) -> Result<ClusterVersion, SqlError> {
        let newest = shared.config.version_max;
        let health = shared.recovery.health.borrow();
        if let Some(number) = self.without.iter().find(|number| topology.named(**number).is_none())
        {
            return Err(refused(format!("the cluster has no node {number}")));
        }
        if newest <= topology.version {
            return Ok(topology.version);
        }

        // Every other member must support the version. A silent one that `--without` names begins to leave instead.
        let others = topology.members().filter(|(node, _)| *node != shared.me());
        let mut obstacles = Vec::new();
        for (node, state) in others.map(|(node, record)| (node, record.state)).collect::<Vec<_>>() {
            match health.peer(node).map(|report| report.version_max) {
                Some(version) if newest <= version => {}
                Some(_) if self.without.contains(&node.machine_number()) => {
                    obstacles.push(format!("{node} is running: upgrade or remove it"));
                }
                Some(version) => obstacles.push(format!("{node} supports only version {version}")),
                None if self.without.contains(&node.machine_number()) => {
                    topology.set_state(node, state.max(NodeState::Leaving));
                }
                None => {
                    obstacles.push(format!("{node} does not answer (use --without if it is lost)"))
                }
            }
        }

        // Raise the version only if there is no obstacle.
        if !obstacles.is_empty() {
            let obstacles = obstacles.join("; ");
            return Err(refused(format!("cannot finalize version {newest}: {obstacles}")));
        }
        topology.version = newest;
        shardforge_kv::mark!(VersionProposed);
        Ok(newest)
    }
}

/// Sets the number of voters of each shard. The answer does not wait for the moves.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SetFactor(pub u8);

impl SetFactor {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| {
            topology::edit(shared, |topology| self.apply(shared, topology)).await
        });
    }

    fn apply(self, shared: &Shared, topology: &mut Topology) -> Result<(), SqlError> {
        let Self(factor) = self;
        let reports = moves::reports(shared);
        if !(1..=FACTOR_MAX).contains(&factor) {
            return Err(refused(format!("the replication factor must be from 1 to {FACTOR_MAX}")));
        }
        let live =
            topology.in_state(NodeState::Active).filter(|node| reports.is_live(*node)).count();
        if topology.factor < factor && live < usize::from(factor) {
            return Err(refused(format!(
                "a factor of {factor} needs as many running nodes, and there are {live}"
            )));
        }
        topology.factor = factor;
        super::home::check(topology).map_err(refused)
    }
}

/// Returns a machine number that no node has had, and that no other call gets.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ReserveNumber;

impl ReserveNumber {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        let call = shared.step.random_u64();
        let reserve = move |topology: &mut Topology| {
            if topology.reserved.0 != call {
                let used = topology.nodes.keys().next_back().map_or(0, |id| id.machine_number());
                topology.reserved = (call, used.max(topology.reserved.1) + 1);
            }
            Ok(topology.reserved.1)
        };
        reply.answer_later(shared, async move |shared, _| topology::edit(shared, reserve).await);
    }
}
