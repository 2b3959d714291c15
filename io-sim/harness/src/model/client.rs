//! A client that runs generated transactions and records what it receives.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::error::SqlError;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::world::QUERY_PATIENCE;
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows};

use super::claims::{Received, Transcript};
use super::realm::Realm;
use super::state::{NO_COLUMN, Returned, Sentence, Verb};
use super::terms::{decode, one_of};
use super::transactions::{Agenda, EXPORT, Guarantee, roll_back_to};
use crate::history::{Span, TxnOutcome};
use crate::optional_workloads::Setting;
use crate::workload::driver::is_always_allowed;

/// The probabilities that a client disconnects before a statement, and that it cancels one.
const VANISH: f64 = 0.005;
const CANCEL: f64 = 0.01;

/// An open transaction.
struct Running {
    agenda: Agenda,
    /// The position of the current statement, and when it was sent.
    position: usize,
    sent: Mono,
    transcript: Transcript,
    /// The time of the snapshot that it has imported.
    snapshot: Option<Span>,
}

impl Running {
    fn current(&self) -> &Sentence {
        &self.agenda.sentences[self.position]
    }

    fn commits(&self) -> bool {
        self.position + 1 == self.agenda.sentences.len() && self.current().verb != Verb::RollBack
    }

    fn record(&mut self, received: Received) {
        self.transcript.steps.push((self.current().clone(), received));
    }

    fn has_savepoint(&self) -> bool {
        let count = |verb| self.transcript.steps.iter().filter(|step| step.0.verb == verb).count();
        count(Verb::Release) < count(Verb::Savepoint)
    }
}

pub(super) struct ModelClient {
    number: usize,
    realm: Rc<RefCell<Realm>>,
    setting: Setting,
    rng: Rng,
    /// Transactions that it runs instead of drawn ones. It repeats each until it commits.
    duties: Option<Vec<Agenda>>,
    running: Option<Running>,
    pause_us: u64,
    /// Whether it must still draw the settings of its connection.
    is_new: bool,
    cancel_after: Option<Duration>,
}

impl ModelClient {
    pub(super) fn new(
        number: usize,
        realm: &Rc<RefCell<Realm>>,
        setting: &Setting,
        duties: Option<Vec<Agenda>>,
    ) -> Self {
        let mut rng = Rng::new(realm.borrow_mut().rng.next_u64());
        let pause_us = match (setting.is_light, &setting.rhythm) {
            (true, _) => 600_000,
            (_, None) => 100_000,
            (_, Some(_)) => one_of(&mut rng, &[2_000, 10_000, 40_000]),
        };
        let realm = Rc::clone(realm);
        let setting = setting.clone();
        Self {
            number,
            realm,
            setting,
            rng,
            duties,
            running: None,
            is_new: true,
            pause_us,
            cancel_after: None,
        }
    }

    /// Starts the next duty or a drawn transaction. It may instead stop the client, set up a new connection, or wait for its turn.
    fn begin(&mut self, now: Mono) -> Next {
        if self.duties.as_ref().map_or(*self.setting.stop.borrow(), Vec::is_empty) {
            return Next::Done;
        }
        // Without timeouts, all clients would soon wait for one lasting transaction.
        if std::mem::take(&mut self.is_new) && self.duties.is_none() {
            let time = one_of(&mut self.rng, &[0, 20, 50, 300]);
            return Next::Query(format!("SET lock_timeout = {time}"));
        }
        if let Some(time) = self.setting.rhythm.as_ref().and_then(|rhythm| rhythm.admit(now)) {
            return Next::Sleep(time);
        }
        let mut agenda = match &self.duties {
            Some(duties) => duties[0].clone().without_timeout(),
            None => self.realm.borrow_mut().draw(*self.setting.healed.borrow()),
        };
        let guarantee = agenda.guarantee;
        let mut snapshot = None;
        if guarantee == Guarantee::Earlier
            && let Some((name, span)) = self.rng.pick(&self.realm.borrow().snapshots)
        {
            agenda.sentences[0].sql += &format!("; SET TRANSACTION SNAPSHOT '{name}'");
            snapshot = Some(*span);
        }
        let span = Span { client: self.number, began: now, ended: Mono::MAX };
        let transcript =
            Transcript { span, outcome: TxnOutcome::Unknown, guarantee, steps: Vec::new() };
        self.send(now, Running { agenda, position: 0, sent: now, transcript, snapshot })
    }

    /// Sends the current statement, or first takes the pause before it. A client without duties may disconnect or cancel at random.
    fn send(&mut self, now: Mono, mut running: Running) -> Next {
        if self.duties.is_none() && self.rng.chance(VANISH) {
            self.end(now, running, TxnOutcome::Aborted);
            return Next::Reconnect;
        }
        if self.duties.is_none() && self.rng.chance(CANCEL) {
            self.cancel_after = Some(Duration::from_micros(self.rng.below(5_000)));
        }
        let next = match running.agenda.pause.take_if(|(at, _)| *at == running.position) {
            Some((_, time)) => Next::Sleep(time),
            None => Next::Query(running.current().sql.clone()),
        };
        self.running = Some(Running { sent: now, ..running });
        next
    }

    fn pause(&mut self) -> Next {
        Next::Sleep(Duration::from_micros(self.rng.between(100, self.pause_us)))
    }

    /// Adds a transaction to the history, and returns a pause. `ended` is `Mono::MAX` if it may commit at any later time.
    /// A transaction with an imported snapshot is recorded at the time of the export.
    fn end(&mut self, ended: Mono, mut running: Running, outcome: TxnOutcome) -> Next {
        if outcome == TxnOutcome::Unknown {
            running.record(Received::Nothing);
        }
        if outcome == TxnOutcome::Committed {
            self.setting.history.borrow_mut().acknowledged += 1;
            self.duties.iter_mut().for_each(|duties| drop(duties.remove(0)));
        } else if let Some(rhythm) = &self.setting.rhythm {
            rhythm.refund();
        }
        let span = running.snapshot.unwrap_or(Span { ended, ..running.transcript.span });
        self.realm.borrow_mut().record(Transcript { span, outcome, ..running.transcript });
        self.pause()
    }

    /// Records the result of a statement, and sends the next one or ends the transaction. `tag` is a command tag such as `UPDATE 3`.
    fn done(&mut self, now: Mono, mut running: Running, rows: &Rows, tag: &str) -> Next {
        if running.current().sql == EXPORT {
            let span = Span { ended: now, ..running.transcript.span };
            self.realm.borrow_mut().snapshots.extend(rows[0][0].clone().map(|name| (name, span)));
            return self.end(now, running, TxnOutcome::Committed);
        }
        let is_last = running.position + 1 == running.agenda.sentences.len();
        if is_last && tag == "ROLLBACK" {
            return self.end(now, running, TxnOutcome::Aborted);
        }
        let numbers = |row: &Vec<Option<String>>| {
            Vec::from_iter(row.iter().map(|text| text.as_deref().map(decode)))
        };
        let mut rows = Vec::from_iter(rows.iter().map(numbers));
        if !running.current().is_ordered {
            rows.sort_unstable();
        }
        let count = tag.rsplit(' ').next().and_then(|last| last.parse().ok()).unwrap_or(0);
        running.record(Received::Rows(Returned { count, rows }));
        if is_last {
            return self.end(now, running, TxnOutcome::Committed);
        }
        running.position += 1;
        self.send(now, running)
    }

    /// Records an error. The transaction continues with ROLLBACK TO if it has a savepoint, and ends otherwise.
    /// `in_block` means that a transaction block is still open. After 40003 at the commit, the outcome is unknown.
    fn failed(
        &mut self,
        now: Mono,
        mut running: Running,
        error: &SqlError,
        in_block: bool,
    ) -> Next {
        let state = error.state.as_str();
        let verb = running.current().verb;
        *self.setting.history.borrow_mut().errors.entry(state.to_owned()).or_default() += 1;
        let what = format!("{}: {:.400}", error.message, running.current().sql);
        if is_refusal(state, verb) {
            running.record(Received::Refusal(state.to_owned()));
        } else if !is_transient(error, verb) {
            self.realm.borrow_mut().odd_error.get_or_insert(format!("{state} at {now}, {what}"));
        }
        self.realm.borrow_mut().last_error = what;
        let is_statement = matches!(verb, Verb::Read | Verb::Lock | Verb::Write | Verb::Define);
        if in_block && is_statement && running.has_savepoint() {
            running.agenda.sentences[running.position] = roll_back_to();
            return self.send(now, running);
        }
        let is_unknown = state == "40003" && running.commits();
        self.end(now, running, if is_unknown { TxnOutcome::Unknown } else { TxnOutcome::Aborted });
        match state {
            "25006" | "57P03" => Next::Reconnect, // another node may reach a majority
            _ if in_block => Next::Query("ROLLBACK".to_owned()),
            _ => self.pause(),
        }
    }
}

/// Whether the model must explain an error.
fn is_refusal(state: &str, verb: Verb) -> bool {
    match verb {
        Verb::Read => state == NO_COLUMN,
        Verb::Write | Verb::Commit => state.starts_with("23") || state == NO_COLUMN,
        Verb::Define => state.starts_with("23") || [NO_COLUMN, "42704", "42P07"].contains(&state),
        _ => false,
    }
}

/// Whether a fault or another transaction can cause an error.
fn is_transient(error: &SqlError, verb: Verb) -> bool {
    match error.state.as_str() {
        // The table has deferred checks or a running build.
        "55006" => matches!(verb, Verb::Define | Verb::Maintain),
        // An equal index of the partitioned table has adopted that of the partition, as in PostgreSQL.
        "2BP01" => verb == Verb::Maintain && error.message.contains("_1_o because index"),
        // The index was dropped during its build.
        "55000" => verb == Verb::Maintain,
        _ => is_always_allowed(error),
    }
}

impl ClientScript for ModelClient {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        self.cancel_after = None;
        self.is_new |= matches!(outcome, Outcome::Connected | Outcome::Lost);
        match (self.running.take(), outcome) {
            (None, Outcome::Connected | Outcome::Awake) => self.begin(now),
            (None, Outcome::Failed { .. }) => Next::Reconnect,
            (None, _) => self.pause(),
            (Some(running), Outcome::Awake) => self.send(now, running),
            (Some(running), Outcome::Done { rows, tags }) => {
                self.done(now, running, &rows, tags.last().map_or("", String::as_str))
            }
            (Some(running), Outcome::Failed { error, in_block }) => {
                self.failed(now, running, &error, in_block)
            }
            // A session that has ended takes no further timestamp. So its commit precedes all transactions that begin
            // from now on, even if it is applied later. After a timeout the session may still run.
            (Some(running), Outcome::Lost) if running.commits() => {
                let ended = if now < running.sent + QUERY_PATIENCE { now } else { Mono::MAX };
                self.end(ended, running, TxnOutcome::Unknown)
            }
            (Some(running), _) => self.end(now, running, TxnOutcome::Aborted),
        }
    }

    fn cancel_after(&self) -> Option<Duration> {
        self.cancel_after
    }
}
