//! Two-phase commits: a transaction manager replaces some COMMITs of a client by PREPARE TRANSACTION.
//!
//! It commits the prepared transaction later, often at another node, or leaves it to a client that rolls it back. The
//! checkers of the client's workload see an ordinary commit or rollback.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::error::sqlstate;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows};

use crate::history::History;
use crate::optional_workloads::Setting;

/// Probability that a commit has two phases.
const TWO_PHASES: f64 = 0.1;
const PAUSE: Duration = Duration::from_millis(50);

enum Phase {
    /// The client's own statements run.
    Working,
    Preparing,
    /// The transaction must be committed. The value is whether an earlier attempt may have done so.
    Committing(bool),
}

/// A client whose commits may have two phases.
pub struct TwoPhaseClient {
    script: Box<dyn ClientScript>,
    client: usize,
    count: u64,
    rng: Rng,
    phase: Phase,
    history: Rc<RefCell<History>>,
    stop: Rc<RefCell<bool>>,
}

impl TwoPhaseClient {
    /// Wraps a client.
    pub fn new(setting: &Setting, client: usize, script: Box<dyn ClientScript>) -> Self {
        let rng = Rng::stream(setting.seed, &format!("manager {client}"));
        Self {
            script,
            client,
            count: 0,
            rng,
            phase: Phase::Working,
            history: Rc::clone(&setting.history),
            stop: Rc::clone(&setting.stop),
        }
    }

    fn gid(&self) -> String {
        format!("{}.{}", self.client, self.count)
    }

    fn report(&mut self, now: Mono, outcome: Outcome) -> Next {
        self.phase = Phase::Working;
        match self.script.next(now, outcome) {
            Next::Query(sql)
                if sql == "COMMIT" && !*self.stop.borrow() && self.rng.chance(TWO_PHASES) =>
            {
                (self.count, self.phase) = (self.count + 1, Phase::Preparing);
                Next::Query(format!("PREPARE TRANSACTION '{}'", self.gid()))
            }
            next => next,
        }
    }

    fn prepared(&mut self, now: Mono, outcome: Outcome) -> Next {
        let is_prepared = outcome == done("PREPARE TRANSACTION");
        if is_prepared && self.rng.chance(0.9) {
            self.phase = Phase::Committing(false);
            return match self.rng.chance(0.3) {
                true => Next::Reconnect,
                false => Next::Sleep(Duration::from_millis(self.rng.below(40))),
            };
        }
        self.history.borrow_mut().abandoned.insert(self.gid());
        self.report(now, if is_prepared { done("ROLLBACK") } else { outcome })
    }
}

fn done(tag: &str) -> Outcome {
    Outcome::Done { rows: Rows::new(), tags: vec![tag.to_owned()] }
}

impl ClientScript for TwoPhaseClient {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        let may_be_done = match self.phase {
            Phase::Working => return self.report(now, outcome),
            Phase::Preparing => return self.prepared(now, outcome),
            Phase::Committing(may_be_done) => may_be_done,
        };
        match outcome {
            Outcome::Done { .. } => self.report(now, done("COMMIT")),
            Outcome::Failed { ref error, .. } if error.state == sqlstate::UNDEFINED_OBJECT => {
                // Otherwise the client records the error as a violation.
                self.report(now, if may_be_done { done("COMMIT") } else { outcome })
            }
            Outcome::Failed { .. } | Outcome::Lost => {
                self.phase = Phase::Committing(true);
                Next::Sleep(PAUSE)
            }
            Outcome::Connected | Outcome::Awake => {
                Next::Query(format!("COMMIT PREPARED '{}'", self.gid()))
            }
        }
    }
}

/// A client that rolls back the prepared transactions that their managers have abandoned.
pub struct TwoPhaseRecoveryClient {
    /// The history, which contains their names.
    pub history: Rc<RefCell<History>>,
    /// Set when clients must stop.
    pub stop: Rc<RefCell<bool>>,
    /// The number of further rounds without a prepared transaction after that.
    pub rounds_left: u32,
}

impl ClientScript for TwoPhaseRecoveryClient {
    fn next(&mut self, _: Mono, outcome: Outcome) -> Next {
        match outcome {
            Outcome::Connected | Outcome::Awake => {
                Next::Query("SELECT gid FROM pg_prepared_xacts".to_owned())
            }
            Outcome::Done { rows, .. } => {
                let history = self.history.borrow();
                if let Some(gid) =
                    rows.iter().flatten().flatten().find(|gid| history.abandoned.contains(*gid))
                {
                    return Next::Query(format!("ROLLBACK PREPARED '{gid}'"));
                }
                self.rounds_left -= u32::from(rows.is_empty() && *self.stop.borrow());
                if self.rounds_left == 0 { Next::Done } else { Next::Sleep(PAUSE) }
            }
            Outcome::Failed { .. } | Outcome::Lost => Next::Sleep(PAUSE),
        }
    }
}
