//! Clients that repeat one query at a steady pace.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome, World};

/// The results of all clients of a group.
#[derive(Debug, Default)]
pub struct PollResults {
    /// The number of queries that have succeeded.
    pub successes: u64,
    /// The message of the last error.
    pub last_error: Option<String>,
}

/// Starts clients at a node. Each pauses after each answer. They end when the results are dropped.
pub fn start(
    world: &mut World,
    node: NodeId,
    clients: usize,
    query: &str,
    pause: Duration,
) -> Rc<RefCell<PollResults>> {
    let results = Rc::default();
    for _ in 0..clients {
        let poller = Poller { query: query.to_owned(), pause, results: Rc::downgrade(&results) };
        world.add_client_at(node, &[], Box::new(poller));
    }
    results
}

struct Poller {
    query: String,
    pause: Duration,
    results: Weak<RefCell<PollResults>>,
}

impl ClientScript for Poller {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        let Some(results) = self.results.upgrade() else { return Next::Done };
        match outcome {
            Outcome::Connected | Outcome::Awake | Outcome::Lost => {
                return Next::Query(self.query.clone());
            }
            Outcome::Done { .. } => results.borrow_mut().successes += 1,
            Outcome::Failed { error, .. } => {
                results.borrow_mut().last_error = Some(error.message.clone())
            }
        }
        Next::Sleep(self.pause)
    }
}
