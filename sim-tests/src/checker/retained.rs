//! Checks that old row versions remain for a transaction of the newest node, after the faults have ended.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::error::sqlstate;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome, World};

use crate::finding::{Checker, Violation};
use crate::retry::{retry, wait};

const READ: &str = "SELECT count(*) FROM accounts";

#[derive(Default)]
struct Dialogue {
    query: Option<String>,
    outcome: Option<Outcome>,
    is_over: bool,
}

/// A client that sends the queries of a dialogue.
struct Reader(Rc<RefCell<Dialogue>>);

impl ClientScript for Reader {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        let mut dialogue = self.0.borrow_mut();
        if !matches!(outcome, Outcome::Connected | Outcome::Awake) {
            dialogue.outcome = Some(outcome);
        }
        match dialogue.query.take() {
            _ if dialogue.is_over => Next::Done,
            Some(query) => Next::Query(query),
            None => Next::Sleep(Duration::from_millis(10)),
        }
    }
}

/// Runs VACUUM between two reads of a transaction. No other transaction may be running.
///
/// # Errors
///
/// If the second read finds its versions removed.
pub fn check(world: &mut World) -> Result<(), Violation> {
    let Some(newest) = world.members().last().map(|host| host.id) else { return Ok(()) };
    let dialogue = Rc::new(RefCell::new(Dialogue::default()));
    world.add_client_at(newest, &[], Box::new(Reader(Rc::clone(&dialogue))));
    let ask = |world: &mut World, query: String| {
        dialogue.borrow_mut().query = Some(query);
        wait(world, |_| dialogue.borrow().outcome.is_some());
        dialogue.borrow_mut().outcome.take()
    };
    ask(world, format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {READ}"));
    retry(world, &["VACUUM".to_owned()])?;
    let second = ask(world, format!("{READ}; COMMIT"));
    dialogue.borrow_mut().is_over = true;
    match second {
        Some(Outcome::Failed { error, .. }) if error.state == sqlstate::SNAPSHOT_TOO_OLD => {
            let what = format!("VACUUM has removed versions that {newest} was reading");
            Err(Violation::new(Checker::AllowedErrors, what))
        }
        _ => Ok(()),
    }
}
