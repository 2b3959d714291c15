//! Chooses the home region of the cluster. The replicas and the leaders move afterwards.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::call::{Reply, refused};
use crate::node::shared::Shared;
use crate::node::topology;
use shardforge_base::error::SqlError;
use shardforge_kv::shard::topology::{Home, NodeState, Survival, Topology};

/// Sets the home region, or removes it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SetHome(pub Option<Home>);

impl SetHome {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| {
            topology::edit(shared, |topology| {
                self.0.as_ref().map(|home| check(home, topology)).transpose()?;
                topology.home.clone_from(&self.0);
                Ok(())
            })
            .await
        });
    }
}

/// Fails with 55000 if the active nodes do not suffice for a home.
fn check(Home { region, survival }: &Home, topology: &Topology) -> Result<(), SqlError> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for node in topology.in_state(NodeState::Active) {
        *counts.entry(topology.region(node)).or_default() += 1;
    }
    let at_home = counts.get(region.as_str()).copied().filter(|_| !region.is_empty());
    let at_home =
        at_home.ok_or_else(|| refused(format!("no node was started with --region {region}")))?;
    let factor = usize::from(topology.factor);
    let voters = topology.voters_for(*survival);
    // No region may have half of the voters.
    let placeable: usize =
        counts.values().map(|count| (voters - 1).div_euclid(2).min(*count)).sum();
    match survival {
        Survival::Zone if at_home < factor => Err(refused(format!(
            "the {factor} voters of a shard need as many nodes in {region}, and it has {at_home}"
        ))),
        Survival::Region if placeable < voters => Err(refused(format!(
            "to survive a region, {voters} voters need nodes in three or more regions, of which none has half of them"
        ))),
        Survival::Zone | Survival::Region => Ok(()),
    }
}
