//! Chooses the home region of the cluster. The replicas and the leaders move afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::call::{Reply, refused};
use crate::node::shared::Shared;
use crate::node::topology;
use shardforge_base::id::NodeId;
use shardforge_kv::knob;
use shardforge_kv::shard::topology::{Home, NodeRecord, NodeState, Survival, Topology};

/// Rounds of the topology for which a new home waits. A node without `--region` never records one.
const REGION_ROUNDS_MAX: usize = 8;

/// Sets the home region, or removes it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SetHome(pub Option<Home>);

impl SetHome {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| {
            if self.0.is_some() {
                await_regions(shared).await;
            }
            topology::edit(shared, |topology| {
                topology.home.clone_from(&self.0);
                check(topology).map_err(refused)
            })
            .await
        });
    }
}

/// Waits until all nodes are active and have recorded their regions, or for a few rounds. A node does that soon after its start.
async fn await_regions(shared: &Shared) {
    for _ in 0..REGION_ROUNDS_MAX {
        let is_pending =
            |record: &NodeRecord| record.state == NodeState::Joining || record.region.is_empty();
        if !shared.topology().members().any(|(_, record)| is_pending(record)) {
            return;
        }
        shared.step.sleep(knob::topology_round_every()).await;
    }
}

/// Checks that the active nodes suffice for the home of a topology, if it has one. The error is a sentence for the operator.
pub(super) fn check(topology: &Topology) -> Result<(), String> {
    let Some(Home { region, survival }) = &topology.home else { return Ok(()) };
    let counts = count_by_region(topology, topology.in_state(NodeState::Active));
    let at_home = counts.get(region.as_str()).copied().filter(|_| !region.is_empty());
    let at_home = at_home.ok_or_else(|| format!("the home needs a node with --region {region}"))?;
    let voters = topology.voter_count();
    // No region may have half of the voters.
    let placeable: usize = counts.values().map(|count| (*count).min((voters - 1) / 2)).sum();
    match survival {
        Survival::Zone if at_home < voters => Err(format!(
            "the {voters} voters of a shard need as many nodes in {region}, and it has {at_home}"
        )),
        Survival::Region if placeable < voters => Err(format!(
            "to survive a region, {voters} voters need nodes in three or more regions, of which none has half of them"
        )),
        Survival::Zone | Survival::Region => Ok(()),
    }
}

/// Returns the text of an alarm if the voters of a shard are not where the home wants them. They replace dead nodes wherever they can.
pub(in crate::node) fn misplaced_voters(topology: &Topology) -> Option<String> {
    let home = topology.home.as_ref()?;
    let is_misplaced = |voters: &BTreeSet<NodeId>| match home.survival {
        Survival::Zone => voters.iter().any(|node| topology.is_away(*node)),
        Survival::Region => {
            let counts = count_by_region(topology, voters.iter().copied());
            counts.values().any(|count| voters.len() <= 2 * count)
        }
    };
    let (shard, _) =
        topology.shards.iter().find(|(_, record)| is_misplaced(&record.settled.voters))?;
    let flaw = match home.survival {
        Survival::Zone => "has a voter outside of the home region",
        Survival::Region => "would not survive the loss of a region",
    };
    let advice = check(topology).err();
    let advice = advice.as_deref().unwrap_or("wait for its move, or start the missing nodes");
    Some(format!("{shard} {flaw}: {advice}"))
}

fn count_by_region(
    topology: &Topology,
    nodes: impl Iterator<Item = NodeId>,
) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    nodes.for_each(|node| *counts.entry(topology.region(node)).or_default() += 1);
    counts
}
