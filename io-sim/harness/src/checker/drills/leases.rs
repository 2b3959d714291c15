//! Drills in which an election follows soon after a leader is cut off. The checker of leases judges them.

use std::collections::BTreeMap;
use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD};
use shardforge_io_sim::conditions::{Conditions, LinkCondition};
use shardforge_io_sim::parts::{AffectedLinks, MessageFault, MessageHarm};
use shardforge_io_sim::{Fault, World};

use super::{Drill, SECOND, Verdict, ask, draw_roles, harm, recover};
use crate::checker::progress::inject;
use crate::finding::{Checker, Violation};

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

/// The followers of a distant leader no longer receive its messages. They restart, or their last answers come late. Its lease must end before their promises.
pub(super) fn distant_leader(Drill { world, rng, .. }: Drill<'_>) -> Verdict {
    /// The timeouts have followed a change of the distance after this time.
    const ADAPTED: Duration = Duration::from_secs(12);
    let former = world.conditions().clone();
    let one_way = Duration::from_millis(rng.between(60, 200));
    let link = LinkCondition { one_way, ..Default::default() };
    let mut conditions = Conditions::uniform(&world.ids(), link, Default::default());
    world.set_conditions(conditions.clone());
    world.run_for(ADAPTED);
    if let Some(leader) = world.leader_of(SYSTEM_SHARD) {
        let mut followers = world.ids();
        followers
            .retain(|id| *id != leader && super::replicas(world, *id).contains_key(&SYSTEM_SHARD));
        let do_restart = rng.chance(0.5);
        let answer_time = one_way * rng.between(3, 6) as u32;
        for &follower in &followers {
            conditions.links.entry((leader, follower)).or_default().is_cut = true;
            conditions.links.entry((follower, leader)).or_default().one_way = answer_time;
            if do_restart {
                inject(world, Fault::Kill(follower, Duration::ZERO));
            }
        }
        world.set_conditions(conditions);
        await_end_of_lease(world, leader, &followers)?;
    }
    world.set_conditions(former);
    world.run_for(ADAPTED);
    Ok(())
}

/// Runs until the leader of the system shard has no lease. Fails if all its followers are free to vote before that.
fn await_end_of_lease(world: &mut World, leader: NodeId, followers: &[NodeId]) -> Verdict {
    for _ in 0..1_000 {
        world.run_for(SECOND / 100);
        let at = |id: &NodeId| {
            let host = &world.hosts()[id];
            Some((host.node.as_ref()?, host.clock.now(world.now()).mono))
        };
        if !at(&leader).is_some_and(|(node, now)| node.reads_alone(SYSTEM_SHARD, now)) {
            break;
        }
        let may_vote = |id| at(id).is_some_and(|(node, now)| node.may_vote(SYSTEM_SHARD, now));
        if !followers.is_empty() && followers.iter().all(may_vote) {
            let what = format!("{leader} reads alone, and all its followers are free to vote");
            return Err(Violation::new(Checker::Lease, what));
        }
    }
    Ok(())
}
