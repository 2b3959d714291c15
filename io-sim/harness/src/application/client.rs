//! A client that repeats the scripts of an application.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::error::SqlError;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, TransactionStatus};
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows};

use super::anomaly::{Answer, Exchange, Pass, TxnOutcome};
use super::expression::{Variables, is_name_part};
use super::script::{Script, Step, brief};
use super::{Application, Experience, rehearsal};
use crate::finding::{Checker, Reporter};
use crate::optional_workloads::Setting;

/// Errors that no fault and no other client causes: wrong syntax, names or types, and unsupported features.
const MISTAKES: [&str; 8] =
    ["42601", "42703", "42702", "42803", "42804", "42883", "42P01", "0A000"];
/// The longest `\sleep`. The clients must end soon after the faults.
const SLEEP_MAX: Duration = Duration::from_secs(10);

pub(super) struct User {
    number: usize,
    scripts: Rc<[Script]>,
    script: usize,
    next: usize,
    run: u64,
    sent: Mono,
    rng: Rng,
    /// The shortest and the longest pause after a script.
    pub(super) pause_ms: (u64, u64),
    values: Variables,
    /// The names of the columns of the last result, and the number of rows before it.
    columns: (Vec<String>, usize),
    row_count: usize,
    in_block: bool,
    /// `in_block` when the present step began. A new connection does not change it.
    was_in_block: bool,
    seen: Rc<RefCell<Experience>>,
    stop: Rc<RefCell<bool>>,
}

impl User {
    pub(super) fn new(
        application: &Application,
        number: usize,
        setting: &Setting,
        seen: &Rc<RefCell<Experience>>,
    ) -> Self {
        let seed = setting.seed.cast_signed();
        let client = number as i64;
        let given =
            [("client_id", client), ("scale", 1), ("default_seed", seed), ("random_seed", seed)];
        let mut values: Variables =
            given.map(|(name, value)| (name.to_owned(), value.to_string())).into();
        values.extend(application.variables.iter().cloned());
        Self {
            number,
            scripts: application.scripts.as_slice().into(),
            script: 0,
            next: 0,
            run: number as u64 * 1_000_000,
            sent: Mono::ZERO,
            rng: Rng::stream(setting.seed, &format!("application {number}")),
            pause_ms: (5, 30),
            values,
            columns: (Vec::new(), 0),
            row_count: 0,
            in_block: false,
            was_in_block: false,
            seen: Rc::clone(seen),
            stop: Rc::clone(&setting.stop),
        }
    }

    /// Replaces each `:name` by the value of its variable. Casts such as `::int` and unknown names stay.
    fn substituted(&self, sql: &str) -> String {
        let mut parts = sql.split(':');
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (name, rest) = part.split_at(part.find(|c| !is_name_part(c)).unwrap_or(part.len()));
            match self.values.get(name).filter(|_| !out.ends_with(':')) {
                Some(value) => out.extend([value, rest]),
                None => out.extend([":", part]),
            }
        }
        out
    }

    /// Ends the simulation with a message about the present step.
    /// `lines_below` is the distance of the reported line from the first line of the step.
    fn abort(&self, checker: Checker, lines_below: usize, message: &str) -> Next {
        let script = &self.scripts[self.script];
        let line = script.steps[self.next - 1].0 + lines_below;
        Reporter::default().expect(false, checker, || script.source.mistake(line, message));
        Next::Done
    }

    fn begin_run(&mut self) {
        // A single script needs no random number.
        if 1 < self.scripts.len() {
            let mut ends = self.scripts.iter().scan(0, |sum, script| {
                *sum += u64::from(script.weight);
                Some(*sum)
            });
            let drawn = self.rng.below(ends.clone().last().unwrap_or(0));
            self.script = ends.position(|end| drawn < end).unwrap_or(0);
        }
        self.values.insert("run".to_owned(), self.run.to_string());
        let script = self.scripts[self.script].source.name.clone();
        let pass = Pass { client: self.number, script, exchanges: Vec::new() };
        self.seen.borrow_mut().journal.open.insert(self.number, pass);
    }

    fn end_run(&mut self) -> Next {
        (self.next, self.run) = (0, self.run + 1);
        self.seen.borrow_mut().journal.close(self.number);
        if *self.stop.borrow() {
            Next::Done
        } else {
            Next::Sleep(Duration::from_millis(self.rng.between(self.pause_ms.0, self.pause_ms.1)))
        }
    }

    /// Records a step that waits for its answer.
    fn record(&self, line: usize, sql: String, is_check: bool) {
        let sent = self.sent;
        let in_block = self.was_in_block;
        if let Some(pass) = self.seen.borrow_mut().journal.open.get_mut(&self.number) {
            pass.exchanges.push(Exchange { line, sql, is_check, in_block, sent, answer: None });
        }
    }

    /// Records the answer to the running statement. Returns its text, or `None` if no statement runs.
    fn answered(&self, at: Mono, text: String, fate: TxnOutcome) -> Option<String> {
        let mut seen = self.seen.borrow_mut();
        let last = seen.journal.open.get_mut(&self.number)?.exchanges.last_mut()?;
        last.answer.is_none().then(|| {
            last.answer = Some(Answer { at, text, fate });
            last.sql.clone()
        })
    }

    /// Records an error with the SQLSTATE `state`, and abandons the run of the script with ROLLBACK.
    /// After 40003 (completion unknown) or 08006 (connection lost), the statement may have committed.
    fn failed(&mut self, now: Mono, state: &str, message: &str) -> Next {
        let is_unknown = state == "40003" || state == "08006";
        let fate = if is_unknown { TxnOutcome::Unknown } else { TxnOutcome::Failed };
        let script = &self.scripts[self.script];
        if let (line, Step::Sleep(..)) = script.steps[self.next - 1] {
            self.record(line, "\\sleep".to_owned(), false);
        }
        self.answered(now, format!("{message} ({state})"), fate);
        let mut seen = self.seen.borrow_mut();
        if seen.first_error.is_none() {
            let message = format!(
                "{message} ({state})\nNo run of the script has reached its end. Compare this statement with the schema and its rows."
            );
            seen.first_error = Some(script.source.mistake(script.steps[self.next - 1].0, &message));
        }
        let (count, longest, _) =
            seen.errors.entry(state.to_owned()).or_insert((0, Duration::ZERO, message.to_owned()));
        (*count, *longest, self.next) = (*count + 1, now.since(self.sent).max(*longest), 0);
        Next::Query("ROLLBACK".to_owned())
    }

    /// Handles an error of the server. A mistake in the script ends the simulation, and any other error only this run.
    fn refused(&mut self, now: Mono, error: &SqlError) -> Next {
        if !MISTAKES.contains(&error.state.as_str()) || error.is_raised {
            return self.failed(now, error.state.as_str(), &error.message);
        }
        let sql = self.answered(now, String::new(), TxnOutcome::Failed).unwrap_or_default();
        let below = rehearsal::line_breaks_before(&sql, error).unwrap_or(0);
        self.abort(Checker::AllowedErrors, below, &rehearsal::advice(&sql, error))
    }

    /// Runs steps until one sends a statement or sleeps, or the script ends. `next` is 0 before a new run.
    fn proceed(&mut self, now: Mono) -> Next {
        if self.next == 0 {
            self.begin_run();
        }
        (self.sent, self.was_in_block) = (now, self.in_block);
        let scripts = Rc::clone(&self.scripts);
        while let Some((line, step)) = scripts[self.script].steps.get(self.next) {
            self.next += 1;
            match self.perform(*line, step) {
                Ok(None) => {}
                Ok(Some(next)) => return next,
                Err(message) => return self.abort(Checker::AllowedErrors, 0, &message),
            }
        }
        if self.in_block {
            let message = "the script ends inside a transaction; add COMMIT";
            self.next = scripts[self.script].steps.len();
            return self.abort(Checker::AllowedErrors, 0, message);
        }
        self.seen.borrow_mut().completed.push(now);
        self.end_run()
    }

    /// Runs one step. Returns `None` if the next step can follow at once. An error describes a mistake in the script.
    fn perform(&mut self, line: usize, step: &Step) -> Result<Option<Next>, String> {
        match step {
            Step::Set(name, value) => {
                let value = value.evaluate(&self.values, &mut self.rng)?;
                self.values.insert(name.clone(), value.to_string());
            }
            Step::Unless(condition, target) => {
                if !condition.evaluate(&self.values, &mut self.rng)?.is_true() {
                    self.next = *target;
                }
            }
            Step::Jump(target) => self.next = *target,
            Step::Sleep(count, unit_us) => {
                let count = count.evaluate(&self.values, &mut self.rng)?.int()?.max(0) as u64;
                let time = Duration::from_micros(count.saturating_mul(*unit_us));
                if SLEEP_MAX < time {
                    let most = SLEEP_MAX.as_secs();
                    return Err(format!(
                        "a client sleeps at most {most} s; for milliseconds add ms"
                    ));
                }
                return Ok(Some(Next::Sleep(time)));
            }
            Step::Check(sql) | Step::Query(sql, _) => {
                let sql = self.substituted(sql);
                self.record(line, sql.clone(), matches!(step, Step::Check(_)));
                (self.columns, self.row_count) = ((Vec::new(), 0), 0);
                return Ok(Some(Next::Query(sql)));
            }
        }
        Ok(None)
    }

    fn done(&mut self, now: Mono, rows: &Rows, tag: &str) -> Next {
        // Record a short form of the result for the journal.
        let rows = rows.get(self.columns.1..).unwrap_or_default();
        let cells = rows.last().into_iter().flatten().map(|cell| cell.as_deref().unwrap_or("NULL"));
        let named: Vec<(&String, &str)> = self.columns.0.iter().zip(cells).collect();
        let shown = named.iter().map(|(name, value)| match name.as_str() {
            "?column?" => (*value).to_owned(),
            name => format!("{name} = {value}"),
        });
        let text = match rows.len() {
            0 if self.columns.0.is_empty() => tag.to_owned(),
            1 => brief(&shown.collect::<Vec<_>>().join(", ")),
            count => format!("{count} rows"),
        };
        self.answered(
            now,
            text,
            if tag == "ROLLBACK" { TxnOutcome::Failed } else { TxnOutcome::Done },
        );

        // A check must return only true rows. A capture stores the last row in variables.
        let is_true =
            |row: &Vec<Option<String>>| matches!(row.first(), Some(Some(cell)) if cell == "t");
        match &self.scripts[self.script].steps[self.next - 1].1 {
            Step::Check(_) if rows.is_empty() || !rows.iter().all(is_true) => {
                let story = self.seen.borrow().journal.explain(self.number);
                let message = format!("this invariant does not hold\n{story}");
                return self.abort(Checker::Answers, 0, &message);
            }
            Step::Query(_, Some(capture)) if capture.needs_row && rows.len() != 1 => {
                let message =
                    format!("\\gset needs one row, but the query returned {}", rows.len());
                return self.failed(now, if rows.is_empty() { "P0002" } else { "P0003" }, &message);
            }
            Step::Query(_, Some(capture)) => {
                for (name, value) in named {
                    self.values.insert(format!("{}{name}", capture.prefix), value.to_owned());
                }
            }
            _ => {} // the result is not used
        }
        self.proceed(now)
    }
}

impl ClientScript for User {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        match outcome {
            Outcome::Awake => self.proceed(now),
            // No run is in progress: the client has just connected, or has sent the ROLLBACK after an error.
            _ if self.next == 0 => self.end_run(),
            Outcome::Connected | Outcome::Lost => {
                self.failed(now, "08006", "the connection was lost")
            }
            Outcome::Failed { error, .. } => self.refused(now, &error),
            Outcome::Done { rows, tags } => {
                self.done(now, &rows, tags.last().map_or("", String::as_str))
            }
        }
    }

    fn received(&mut self, reply: &ClientReply) -> Vec<ClientRequest> {
        match reply {
            ClientReply::RowDescription(fields) => {
                let names = fields.iter().map(|field| field.name.clone()).collect();
                self.columns = (names, self.row_count);
            }
            ClientReply::DataRows(rows) => self.row_count += rows.ends.len(),
            ClientReply::ReadyForQuery(status) => {
                self.in_block = *status != TransactionStatus::Idle;
            }
            _ => {} // the outcome contains the rest
        }
        rehearsal::refuse_copy(reply)
    }
}
