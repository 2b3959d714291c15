//! Checks at the end of a run that no lock remains, and that a deadlock is still broken.

use std::cell::RefCell;
use std::rc::Rc;

use shardforge_core::base::error::sqlstate;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome};

use crate::finding::{Checker, Violation};
use crate::retry::{LIVENESS_BOUND, retry, wait};
use crate::simulator::Simulator;
use crate::workload::bank::ACCOUNTS;

/// A client that locks its account and then the next one.
struct RingMember {
    account: u32,
    has_asked: bool,
    outcomes: Rc<RefCell<Vec<Outcome>>>,
}

impl ClientScript for RingMember {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        if std::mem::replace(&mut self.has_asked, true) {
            self.outcomes.borrow_mut().push(outcome);
            return Next::Done;
        }
        let [lock_own_account, next] = [self.account, (self.account + 1) % ACCOUNTS]
            .map(|id| format!("SELECT 1 FROM accounts WHERE id = {id} FOR UPDATE"));
        Next::Query(format!("BEGIN; {lock_own_account}; SELECT pg_sleep(0.1); {next}; ROLLBACK"))
    }
}

/// Locks all rows of the standard workloads. Then lets clients of all nodes wait for each other in a ring.
///
/// # Errors
///
/// [`Checker::Liveness`] if a row stays locked, or if the deadlock remains or has several victims.
pub fn check(world: &mut impl Simulator) -> Result<(), Violation> {
    retry(
        world,
        &["lists", "accounts", "slots"].map(|table| format!("SELECT 1 FROM {table} FOR UPDATE")),
    )?;
    let mut outcomes = ring(world);
    // A split on a slow store can stop its shard for longer than a drawn `request_timeout`. Another split may follow.
    let is_refused = |outcome: &Outcome| matches!(outcome, Outcome::Failed { error, .. } if error.state.as_str() == "57P03");
    let end = world.now() + LIVENESS_BOUND;
    while outcomes.iter().any(is_refused) && world.now() < end {
        retry(world, &["SELECT 1 FROM accounts FOR UPDATE".to_owned()])?;
        outcomes = ring(world);
    }
    let is_victim = |outcome: &&Outcome| matches!(outcome, Outcome::Failed { error, .. } if error.state == sqlstate::DEADLOCK_DETECTED);
    let victims = outcomes.iter().filter(is_victim).count();
    let done = outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Done { .. })).count();
    // There is no victim if one client was so late that the ring was never closed.
    match victims <= 1 && victims + done == ACCOUNTS as usize {
        true => Ok(()),
        false => {
            Err(Violation::new(Checker::Liveness, format!("a deadlock ended with {outcomes:?}")))
        }
    }
}

fn ring(world: &mut impl Simulator) -> Vec<Outcome> {
    let outcomes = Rc::new(RefCell::new(Vec::new()));
    for account in 0..ACCOUNTS {
        world.add_client(Box::new(RingMember {
            account,
            has_asked: false,
            outcomes: Rc::clone(&outcomes),
        }));
    }
    wait(world, |_| outcomes.borrow().len() == ACCOUNTS as usize);
    outcomes.take()
}
