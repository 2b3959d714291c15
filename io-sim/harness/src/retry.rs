//! Queries that are repeated until they succeed. They create the schemas, and read the final state of a run.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows};

use crate::finding::{Checker, Violation};
use crate::simulator::Simulator;

/// After the faults have ended, clients must be answered and replicas must converge within this time.
pub const LIVENESS_BOUND: Duration = Duration::from_secs(20);
/// Placeholder for the number of the attempt. An insert whose answer was lost needs another key when it is
/// repeated.
pub(crate) const ATTEMPT: &str = "{attempt}";

/// The state of a list of queries.
#[derive(Default)]
struct Progress {
    rows: Option<Rows>,
    last_error: String,
}

/// A client that runs queries in order, repeats each until it succeeds, and keeps the rows of the last one.
struct RetryClient {
    database: &'static str,
    queries: Vec<String>,
    at: usize,
    attempt: u64,
    progress: Rc<RefCell<Progress>>,
}

impl ClientScript for RetryClient {
    fn database(&self) -> String {
        self.database.to_owned()
    }

    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        match outcome {
            Outcome::Done { rows, .. } => {
                self.at += 1;
                if self.at == self.queries.len() {
                    self.progress.borrow_mut().rows = Some(rows);
                    return Next::Done;
                }
            }
            Outcome::Failed { error, .. } => {
                self.progress.borrow_mut().last_error = format!(
                    "{} ({}) {}",
                    error.message,
                    error.state.as_str(),
                    error.detail.as_deref().unwrap_or("")
                );
                return Next::Sleep(Duration::from_millis(100));
            }
            Outcome::Connected | Outcome::Awake | Outcome::Lost => {}
        }
        self.attempt += 1;
        Next::Query(self.queries[self.at].replace(ATTEMPT, &self.attempt.to_string()))
    }
}

/// Runs queries in order and repeats each until it succeeds. Returns the rows of the last one.
///
/// # Errors
///
/// [`Checker::Liveness`] if that takes longer than [`LIVENESS_BOUND`].
pub fn retry(world: &mut impl Simulator, queries: &[String]) -> Result<Rows, Violation> {
    retry_in(world, "postgres", queries)
}

/// As [`retry`], in another database.
pub(crate) fn retry_in(
    world: &mut impl Simulator,
    database: &'static str,
    queries: &[String],
) -> Result<Rows, Violation> {
    if queries.is_empty() {
        return Ok(Rows::new());
    }
    let progress = Rc::new(RefCell::new(Progress::default()));
    let script = RetryClient {
        database,
        queries: queries.to_vec(),
        at: 0,
        attempt: 0,
        progress: Rc::clone(&progress),
    };
    world.add_client(Box::new(script));
    wait(world, |_| progress.borrow().rows.is_some());
    let Progress { rows, last_error } = progress.take();
    rows.ok_or_else(|| {
        let what = format!("not answered: {}; last error: {last_error}", queries.join("; "));
        Violation::new(Checker::Liveness, what)
    })
}

/// Runs the world until `holds` returns true. Returns false if that takes longer than [`LIVENESS_BOUND`].
pub(crate) fn wait<S: Simulator>(world: &mut S, holds: impl Fn(&S) -> bool) -> bool {
    let until = world.now() + LIVENESS_BOUND + world.extra_patience();
    while !holds(world) {
        if until <= world.now() {
            return false;
        }
        world.run_for(Duration::from_millis(50));
    }
    true
}
