//! Runs the transactions of a workload in order and records the outcome of each.
//!
//! # Invariants
//!
//! * An outcome is `Aborted` only if the server reported it or COMMIT was never sent.
//! * An outcome is `Committed` only if the server acknowledged it.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::error::{ErrorFields, SqlError};
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows};

use super::rhythm::Rhythm;
use crate::history::{History, Span, TxnOutcome};

/// Probability that a client disconnects before a statement of a transaction.
const VANISH: f64 = 0.005;
/// Errors that a correct server may return for every workload, with or without faults.
const ALLOWED: [&str; 14] = [
    "25006", // read-only: the node reaches no majority
    "53000", // overload
    "53100", // disk full
    "40001", // serialization failure
    "40003", // statement completion unknown
    "40P01", // deadlock
    "55P03", // lock not available
    "57014", // canceled
    "57P01", // shutting down
    "57P03", // cannot connect now
    "08006", // connection failure
    "53300", // too many connections
    "25P02", // in failed transaction
    "72000", // snapshot too old: the transaction's node was declared dead
];

/// Whether an error is in [`ALLOWED`], or comes from a drawn count or shortage of memory. The budgets have other messages.
pub(crate) fn is_always_allowed(error: &SqlError) -> bool {
    ALLOWED.contains(&error.state.as_str())
        || error.message == "out of memory for the statement"
        || error.detail.as_ref().is_some_and(|detail| detail.contains("short of memory"))
}

/// The transactions of one client.
pub trait Work {
    /// Draws a transaction. Returns whether it is a single statement outside of a transaction block.
    fn begin(&mut self, rng: &mut Rng) -> bool;
    /// Returns the next statement. `number` statements came before it; `rows` and `tag` are the last one's
    /// result. `None`: commit.
    fn statement(&mut self, number: usize, rows: &Rows, tag: &str) -> Option<String>;
    /// Records the outcome of the transaction.
    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome);
    /// Returns whether this workload may receive an error that other workloads may not.
    fn allows(&self, _error: &SqlError) -> bool {
        false
    }
    /// Returns whether this workload must not receive an error that other workloads may.
    fn forbids(&self, _error: &SqlError) -> bool {
        false
    }
    /// Returns the statement with which the client continues a transaction after this error. `None`: it rolls back.
    fn recover(&mut self, _error: &SqlError) -> Option<String> {
        None
    }
    /// Returns after how long the client cancels the statement that it has just sent. `None`: it does not
    /// cancel.
    fn cancel_after(&self) -> Option<Duration> {
        None
    }
    /// Returns the longest pause between two transactions. `None`: the client draws one.
    fn pause_max(&self) -> Option<Duration> {
        None
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Stage {
    /// No transaction is open.
    Free,
    /// BEGIN was sent.
    Began,
    /// This many statements were sent.
    Ran(usize),
    /// COMMIT was sent, or a single statement outside of a transaction block.
    Committing,
    RollingBack,
}

/// A client that runs a workload. It stops between two transactions once `stop` is set.
pub struct Driver<W> {
    client: usize,
    rng: Rng,
    work: W,
    history: Rc<RefCell<History>>,
    stop: Rc<RefCell<bool>>,
    stage: Stage,
    began: Mono,
    single: bool,
    pause_us: u64,
    rhythm: Option<Rc<Rhythm>>,
}

impl<W: Work> Driver<W> {
    /// Creates a client with a random stream of its own.
    pub fn new(
        seed: u64,
        client: usize,
        work: W,
        history: Rc<RefCell<History>>,
        stop: Rc<RefCell<bool>>,
    ) -> Self {
        let mut rng = Rng::stream(seed, &format!("client {client}"));
        let drawn = Duration::from_micros([5_000, 20_000, 60_000][rng.below(3) as usize]);
        let pause_max = work.pause_max().unwrap_or(drawn);
        let pause_us = u64::try_from(pause_max.as_micros()).unwrap_or(u64::MAX);
        Self {
            client,
            rng,
            work,
            history,
            stop,
            stage: Stage::Free,
            began: Mono::ZERO,
            single: false,
            pause_us,
            rhythm: None,
        }
    }

    /// Makes the longest pause between two transactions 0.2 to 2 seconds, unless it is longer already.
    #[must_use]
    pub fn with_long_pauses(mut self) -> Self {
        let drawn_us = [200_000, 600_000, 2_000_000][self.rng.below(3) as usize];
        self.pause_us = self.pause_us.max(drawn_us);
        self
    }

    /// Lets the client begin transactions only in the bursts of a rhythm.
    #[must_use]
    pub fn with_rhythm(self, rhythm: Option<Rc<Rhythm>>) -> Self {
        Self { rhythm, ..self }
    }

    fn begin(&mut self, now: Mono) -> Next {
        match &self.rhythm {
            Some(_) if *self.stop.borrow() => return Next::Done,
            Some(rhythm) => {
                if let Some(time) = rhythm.admit(now) {
                    return Next::Sleep(time);
                }
            }
            None => {}
        }
        self.began = now;
        self.single = self.work.begin(&mut self.rng);
        if self.single
            && let Some(statement) = self.work.statement(0, &Rows::new(), "")
        {
            self.stage = Stage::Committing;
            return Next::Query(statement);
        }
        self.stage = Stage::Began;
        Next::Query("BEGIN".to_owned())
    }

    fn run(&mut self, now: Mono, number: usize, rows: &Rows, tag: &str) -> Next {
        if self.rng.chance(VANISH) {
            self.end(now, TxnOutcome::Aborted);
            return Next::Reconnect;
        }
        match self.work.statement(number, rows, tag) {
            Some(statement) => {
                self.stage = Stage::Ran(number + 1);
                Next::Query(statement)
            }
            None => {
                self.stage = Stage::Committing;
                Next::Query("COMMIT".to_owned())
            }
        }
    }

    fn end(&mut self, now: Mono, fate: TxnOutcome) {
        let ended = if fate == TxnOutcome::Unknown { Mono::MAX } else { now };
        let span = Span { client: self.client, began: self.began, ended };
        self.work.end(&mut self.history.borrow_mut(), span, fate);
        if fate == TxnOutcome::Committed {
            self.history.borrow_mut().acknowledged += 1;
        } else if let Some(rhythm) = &self.rhythm {
            rhythm.refund();
        }
        self.stage = Stage::Free;
    }

    fn pause(&mut self) -> Next {
        if *self.stop.borrow() {
            return Next::Done;
        }
        Next::Sleep(Duration::from_micros(self.rng.between(100, self.pause_us)))
    }

    fn failed(&mut self, now: Mono, error: &SqlError, in_block: bool) -> Next {
        let state = error.state.as_str();
        {
            let mut history = self.history.borrow_mut();
            *history.errors.entry(state.to_owned()).or_default() += 1;
            if self.work.forbids(error) || !is_always_allowed(error) && !self.work.allows(error) {
                let ErrorFields { message, detail, constraint, .. } = &**error;
                let what = format!("{message}, detail {detail:?}, constraint {constraint:?}");
                history.odd_errors.insert((state.to_owned(), what));
            }
        }
        if in_block
            && matches!(self.stage, Stage::Ran(_))
            && let Some(statement) = self.work.recover(error)
        {
            return Next::Query(statement);
        }
        let committing = self.stage == Stage::Committing;
        let unknown = state == "40003" || state == "08006" || state.starts_with("57P");
        let fate = if committing && unknown { TxnOutcome::Unknown } else { TxnOutcome::Aborted };
        if self.stage != Stage::RollingBack && self.stage != Stage::Free {
            self.end(now, fate);
        }
        if in_block {
            self.stage = Stage::RollingBack;
            return Next::Query("ROLLBACK".to_owned());
        }
        self.stage = Stage::Free;
        self.pause()
    }

    /// Ends the open transaction, because the connection was lost or is new.
    fn cut(&mut self, now: Mono) -> Next {
        match self.stage {
            Stage::Free | Stage::RollingBack => {}
            // A COMMIT that was sent may have taken effect.
            Stage::Committing => self.end(now, TxnOutcome::Unknown),
            Stage::Began | Stage::Ran(_) => self.end(now, TxnOutcome::Aborted),
        }
        self.stage = Stage::Free;
        self.pause()
    }

    fn done(&mut self, now: Mono, rows: &Rows, tag: &str) -> Next {
        match self.stage {
            Stage::Began => self.run(now, 0, &Rows::new(), ""),
            Stage::Ran(number) => self.run(now, number, rows, tag),
            // The server answers COMMIT in a failed block with ROLLBACK.
            Stage::Committing if tag == "ROLLBACK" => {
                self.end(now, TxnOutcome::Aborted);
                self.pause()
            }
            Stage::Committing => {
                if self.single {
                    let more = self.work.statement(1, rows, tag);
                    assert!(more.is_none(), "a single statement is followed by another");
                }
                self.end(now, TxnOutcome::Committed);
                self.pause()
            }
            Stage::RollingBack | Stage::Free => {
                self.stage = Stage::Free;
                self.pause()
            }
        }
    }
}

impl<W: Work> ClientScript for Driver<W> {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        match outcome {
            Outcome::Lost => self.cut(now),
            Outcome::Connected if self.stage == Stage::Free && !*self.stop.borrow() => {
                self.begin(now)
            }
            Outcome::Connected => self.cut(now),
            Outcome::Awake => self.begin(now),
            Outcome::Failed { error, in_block } => self.failed(now, &error, in_block),
            Outcome::Done { rows, tags } => {
                self.done(now, &rows, tags.last().map_or("", String::as_str))
            }
        }
    }
    fn cancel_after(&self) -> Option<Duration> {
        if matches!(self.stage, Stage::Ran(_)) { self.work.cancel_after() } else { None }
    }
}
