//! Removes a node from the cluster, or cancels its removal.
//!
//! The call only marks the node as leaving, and then watches. Placement moves the replicas, also if the called node
//! fails.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use super::super::shared::Shared;
use super::super::{moves, topology};
use super::call::{Reply, refused};
use shardforge_base::error::SqlError;
use shardforge_base::id::NodeId;
use shardforge_kv::shard::placement::NodeReports;
use shardforge_kv::shard::topology::{NodeState, ShardRecord, Topology};

const CHECK_EVERY: Duration = Duration::from_millis(100);
/// Shards that a message names.
const NAMED_MAX: usize = 8;

/// Removes the node with a machine number. The answer is its id, once it is removed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RemoveNode {
    /// The machine number.
    pub machine: u32,
    /// How long to wait. The removal continues after this time.
    pub timeout: Duration,
}

/// How far a removal is.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct RemovalProgress {
    /// The replicas that the node had when the call began.
    pub total: usize,
    /// Those that it still has.
    pub left: usize,
    /// Why the removal cannot continue at present.
    pub obstacle: Option<String>,
}

impl fmt::Display for RemovalProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const WIDTH: usize = 30;
        let moved = self.total.saturating_sub(self.left);
        let bar = "#".repeat(WIDTH * moved / self.total.max(1));
        write!(f, "[{bar:WIDTH$}] {moved} of {} replicas moved", self.total)?;
        self.obstacle.iter().try_for_each(|obstacle| write!(f, "; waiting: {obstacle}"))
    }
}

impl RemoveNode {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, reply| self.remove(shared, reply).await);
    }

    async fn remove(self, shared: &Rc<Shared>, reply: &Reply<Self>) -> Result<NodeId, SqlError> {
        let until = shared.step.now().mono + self.timeout.min(Duration::from_hours(24 * 365));
        // A node that takes over the name during the call is not removed.
        let node = named(&*topology::read(shared).await?, self.machine)?;
        if shared.topology().state(node) == Some(NodeState::Removed) {
            return Err(refused(format!("{node} is removed already")));
        }
        let mark = |topology: &mut Topology| {
            if topology.state(node) < Some(NodeState::Leaving) {
                let refusal = |why: String| refused(format!("cannot remove {node}: {why}"));
                let obstacle = obstacle(topology, &moves::reports(shared), node);
                topology.set_state(node, NodeState::Leaving);
                let remedy = "add a node to its region, or run `shardforge cluster unset-home`";
                super::home::check(topology).map_err(|why| refusal(format!("{why}; {remedy}")))?;
                obstacle.map_or(Ok(()), |why| Err(refusal(why)))?;
            }
            Ok(topology.shards_on(node).len())
        };
        let total = topology::edit(shared, mark).await?;
        let mut reported = None;
        while shared.step.now().mono < until {
            let topology = shared.topology();
            let (left, obstacle) = match topology.state(node) {
                Some(NodeState::Leaving) => (
                    topology.shards_on(node).len(),
                    obstacle(&topology, &moves::reports(shared), node),
                ),
                Some(NodeState::Stopping | NodeState::Removed) => (0, None),
                _ => return Err(refused(format!("the removal of {node} was cancelled"))),
            };
            let progress = RemovalProgress { total: total.max(left), left, obstacle };
            if reported.replace(progress.clone()).as_ref() != Some(&progress) {
                reply.progress(progress);
            }
            // A node cannot report its own end.
            let last = if node == shared.me() { NodeState::Stopping } else { NodeState::Removed };
            if Some(last) <= topology.state(node) {
                return Ok(node);
            }
            shared.step.sleep(CHECK_EVERY).await;
        }
        Err(refused(format!("{node} is still leaving; `shardforge status` shows its replicas")))
    }
}

fn named(topology: &Topology, machine: u32) -> Result<NodeId, SqlError> {
    topology.named(machine).ok_or_else(|| refused(format!("the cluster has no node {machine}")))
}

/// Returns why the replicas of a node cannot move to the other nodes.
fn obstacle(topology: &Topology, reports: &NodeReports, node: NodeId) -> Option<String> {
    let stuck = topology.shards.iter().filter(|(_, shard)| {
        shard.holders().contains(&node) && !shard.has_majority(|voter| reports.is_live(voter))
    });
    let stuck: Vec<String> = stuck.map(|(id, _)| id.to_string()).take(NAMED_MAX).collect();
    if !stuck.is_empty() {
        return Some(format!("these shards have no running majority: {}", stuck.join(", ")));
    }
    let copies = topology.data_shards().map(|(_, shard)| shard.target().all().len()).max();
    // Placement may not have followed a new factor yet.
    let copies = copies.unwrap_or(1).max(topology.in_state(NodeState::Active).count());
    let needed = copies.min(topology.voter_count());
    let others = topology.in_state(NodeState::Active).filter(|other| *other != node);
    let (live, silent): (Vec<_>, Vec<_>) = others.partition(|other| reports.is_live(*other));
    let lacks_target = |(_, shard): (_, &ShardRecord)| {
        let voters = &shard.target().voters;
        let is_taken = |other: &NodeId| voters.contains(other) || reports.full.contains(other);
        voters.contains(&node) && voters.len() <= needed && live.iter().all(is_taken)
    };
    if live.len() < needed {
        let down = silent.iter().map(|other| format!(", and {other} does not answer"));
        Some(format!(
            "each shard needs {needed} nodes, but only {} others are running{}; add a node, or lower the factor",
            live.len(),
            down.collect::<String>(),
        ))
    } else {
        let is_full = topology.data_shards().any(lacks_target);
        is_full.then(|| "the other nodes have too little disk space".to_owned())
    }
}

/// Cancels the removal of the node with a machine number. The answer is its id.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CancelRemoval(pub u32);

impl CancelRemoval {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        let cancel = move |topology: &mut Topology| {
            let node = named(topology, self.0)?;
            let address = |node: NodeId| &topology.nodes[&node].member.peer_addr;
            let heir = topology
                .members()
                .find(|(other, _)| *other != node && address(*other) == address(node));
            match (topology.state(node), heir.map(|(heir, _)| heir)) {
                (Some(NodeState::Stopping | NodeState::Removed), _) => {
                    return Err(refused(format!("{node} is removed already")));
                }
                (Some(NodeState::Leaving), Some(heir)) => {
                    return Err(refused(format!("{heir} has taken over the address of {node}")));
                }
                (Some(NodeState::Leaving), None) => topology.set_state(node, NodeState::Active),
                _ => {}
            }
            Ok(node)
        };
        reply.answer_later(shared, async move |shared, _| topology::edit(shared, cancel).await);
    }
}
