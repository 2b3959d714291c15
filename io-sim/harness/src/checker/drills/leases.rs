//! Drills in which an election follows soon after a leader is cut off. The checker of leases judges them.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_io_sim::parts::{AffectedLinks, MessageFault, MessageHarm};
use shardforge_io_sim::{Fault, World};

use super::{Drill, SECOND, Verdict, ask, draw_roles, harm, recover};
use crate::checker::progress::inject;

/// The leader of a quiet group has no lease, so a write comes first.
const WAKE: &str = "UPDATE drill SET n = n + 1 WHERE k BETWEEN 1 AND 8";

/// Restarts nodes with these election timeouts. Leaves their former ones in the map.
fn swap_timeouts(world: &mut World, timeouts: &mut BTreeMap<NodeId, u64>) -> Verdict {
    for (&id, ms) in &mut *timeouts {
        let Some(host) = world.host_mut(id) else { continue };
        std::mem::swap(&mut host.config.election_timeout_ms, ms);
        inject(world, Fault::Kill(id, Duration::ZERO));
    }
    world.run_for(SECOND);
    timeouts.keys().try_for_each(|id| recover(world, *id, "a change of its election timeout"))
}

/// A leader with a long election timeout is cut off from voters with a short one.
pub(super) fn uneven_timeouts(drill: Drill<'_>) -> Verdict {
    const HANDOVERS_MAX: usize = 6;
    let Drill { world, mut limits, shard, leader, .. } = drill;
    limits.0.retain(|name, _| !["election_timeout_ms", "quiet_after"].contains(name));
    world.limits = limits.of_machines();
    let timeout = |id| (id, if id == leader { 800 } else { 150 });
    let mut timeouts = world.members().iter().map(|host| timeout(host.id)).collect();
    swap_timeouts(world, &mut timeouts)?;
    for _ in 0..HANDOVERS_MAX {
        if world.leader_of(shard) != Some(leader) {
            inject(world, Fault::HandOver(shard));
            world.run_for(SECOND / 2);
        }
    }
    ask(world, leader, WAKE);
    inject(world, Fault::Partition(vec![leader]));
    world.run_for(SECOND);
    world.heal();
    swap_timeouts(world, &mut timeouts)
}

/// One follower already asks for votes when the others restart. They have just renewed the lease of their leader.
pub(super) fn restarted_voters(Drill { world, rng, mut limits, .. }: Drill<'_>) -> Verdict {
    limits.0.remove("quiet_after");
    world.limits = limits.of_machines();
    for _ in 0..3 {
        let Some((_, leader, candidate)) = draw_roles(world, rng) else { break };
        let mut voters = Vec::from_iter(world.members().iter().map(|host| host.id));
        voters.retain(|id| *id != leader && *id != candidate);
        ask(world, leader, WAKE);
        world.run_for(SECOND / 10);
        harm(world, MessageFault::on(AffectedLinks::Between(leader, candidate), MessageHarm::Lose));
        world.run_for(Duration::from_millis(rng.between(450, 800)));
        inject(world, Fault::Partition(vec![leader]));
        for &id in &voters {
            inject(world, Fault::Kill(id, Duration::ZERO));
        }
        world.run_for(SECOND / 3);
        world.heal();
        world.run_for(SECOND);
        voters.iter().try_for_each(|id| recover(world, *id, "a restart during an election"))?;
    }
    Ok(())
}
