//! Checks that old row versions remain for a transaction of the newest node, after the faults have ended.

use shardforge_core::base::error::sqlstate;
use shardforge_io_sim::{Outcome, World};

use super::dialogue::Dialogue;
use crate::finding::{Checker, Violation};
use crate::retry::retry;

const READ: &str = "SELECT count(*) FROM accounts";

/// Runs VACUUM between two reads of a transaction. No other transaction may be running.
///
/// # Errors
///
/// If the second read finds its versions removed.
pub fn check(world: &mut World) -> Result<(), Violation> {
    let Some(newest) = world.members().last().map(|host| host.id) else { return Ok(()) };
    let reader = Dialogue::open(world, newest);
    reader.send(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {READ}"));
    reader.receive(world);
    retry(world, &["VACUUM".to_owned()])?;
    reader.send(&format!("{READ}; COMMIT"));
    match reader.receive(world) {
        Some(Outcome::Failed { error, .. }) if error.state == sqlstate::SNAPSHOT_TOO_OLD => {
            let what = format!("VACUUM has removed versions that {newest} was reading");
            Err(Violation::new(Checker::AllowedErrors, what))
        }
        _ => Ok(()),
    }
}
