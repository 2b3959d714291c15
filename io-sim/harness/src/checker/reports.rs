//! Checks what an operator gets from a cluster whose replicas are equal: the result of a scrub, and the status.

use shardforge_core::base::rng::Rng;
use shardforge_core::node::admin::{CallEvent, GetStatus, OperatorCall};
use shardforge_io_sim::World;
use shardforge_io_sim::parts::one_of;

use crate::finding::{Checker, Violation};
use crate::retry::{retry, wait};

/// The share of the seeds with this check. A scrub reads all stores.
const SHARE: f64 = 0.3;

/// Scrubs all replicas, and requests the status from a random member.
///
/// # Errors
///
/// [`Checker::Answers`] if the scrub reports a problem, or if the status lacks a member.
pub fn check(seed: u64, world: &mut World) -> Result<(), Violation> {
    let mut rng = Rng::stream(seed, "reports");
    if !rng.chance(SHARE) {
        return Ok(());
    }
    let problems = retry(world, &["SELECT unnest(shardforge_check_replicas())".to_owned()])?;
    if !problems.is_empty() {
        let what = format!("a scrub of equal replicas reports {problems:?}");
        return Err(Violation::new(Checker::Answers, what));
    }
    let members = Vec::from_iter(world.members().iter().map(|host| (host.id, host.member)));
    let (asked, _) = one_of(&mut rng, &members);
    let token = world.operate(asked, GetStatus);
    wait(world, |world| world.hosts()[&asked].answers.contains_key(&token));
    match world.hosts()[&asked].answers.get(&token).cloned().and_then(GetStatus::unpack) {
        Some(CallEvent::Answer(Ok(status)))
            if members.iter().all(|(_, id)| status.nodes.iter().any(|node| node.id == *id)) =>
        {
            Ok(())
        }
        other => Err(Violation::new(Checker::Answers, format!("{asked} has the status {other:?}"))),
    }
}
