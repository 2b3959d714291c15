//! A continuous backup. Its state at a past timestamp must equal a full backup at that timestamp, byte for byte.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::replication::subscriber::link::show_lsn;
use shardforge_core::sql::store::history::{DatedRow, LiveRows};
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows};

use super::backups::{exported, hex};
use crate::optional_workloads::Setting;
use crate::retry::LIVENESS_BOUND;

/// Creates the slot, unless it exists.
pub const SLOT: &str = "DO $$ BEGIN PERFORM shardforge_create_backup_slot('backup'); EXCEPTION WHEN duplicate_object THEN NULL; END $$";

/// The last statement.
#[derive(Clone, Copy, PartialEq)]
enum Step {
    Slot,
    Snapshot,
    Block,
    Commit,
}

/// A backup that is being read.
#[derive(Debug, Default)]
struct RunningBackup {
    /// Its timestamp.
    at: Timestamp,
    /// Whether it is a full one.
    is_full: bool,
    /// The rows so far.
    rows: Vec<(Bytes, Bytes)>,
}

/// Takes a full backup, and then changes. Some further full backups are compared with them.
pub struct ContinuousClient {
    setting: Setting,
    rng: Rng,
    step: Step,
    /// The running backup.
    running: RunningBackup,
    /// The first full backup and all changes up to `reached`.
    stored: Vec<DatedRow>,
    reached: Option<Timestamp>,
    expected: Option<(Timestamp, Vec<(Bytes, Bytes)>)>,
    /// The other clients have stopped, and this one ends at that time.
    deadline: Option<Mono>,
    /// Whether a full backup has ended after the faults.
    is_last: bool,
}

impl ContinuousClient {
    /// Creates the client.
    pub fn new(setting: &Setting) -> Self {
        let (running, stored, reached, expected, is_last, deadline) = Default::default();
        Self {
            setting: setting.clone(),
            rng: Rng::stream(setting.seed, "continuous backup"),
            step: Step::Slot,
            running,
            stored,
            reached,
            expected,
            is_last,
            deadline,
        }
    }

    fn report(&self, what: String) -> Next {
        self.setting.history.borrow_mut().wrong_answers.push(format!("continuous backup: {what}"));
        Next::Done
    }

    /// Stores the running backup. Fails with the first row that differs from a full one.
    fn store(&mut self) -> Result<(), String> {
        let RunningBackup { at, is_full, rows } = std::mem::take(&mut self.running);
        if is_full && self.reached.is_some() {
            (self.expected, self.is_last) = (Some((at, rows)), *self.setting.healed.borrow());
            return Ok(());
        }
        self.stored.extend(rows.into_iter().map(|(key, value)| {
            DatedRow::decode(key, value, is_full.then_some(at)).expect("the row is valid")
        }));
        self.reached = Some(at);
        let Some((at, expected)) = self.expected.take() else { return Ok(()) };
        let mut state =
            Vec::from_iter(self.stored.iter().filter(|row| row.committed <= at).cloned());
        let mut live = LiveRows::default();
        DatedRow::keep_newest(&mut state);
        let state = BTreeSet::from_iter(
            state
                .into_iter()
                .filter(|row| live.admit(row) == Ok(true))
                .map(|row| (row.key, row.value)),
        );
        let expected = BTreeSet::from_iter(expected);
        state.symmetric_difference(&expected).next().map_or(Ok(()), |row| {
            Err(format!(
                "at {at:?} the row {} is {}",
                hex(&row.0),
                if state.contains(row) { "wrong" } else { "missing" }
            ))
        })
    }

    fn continued(&mut self, rows: &Rows) -> Next {
        match self.step {
            Step::Slot => {
                self.step = Step::Snapshot;
                return Next::Query(
                    "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT pg_export_snapshot()"
                        .to_owned(),
                );
            }
            Step::Snapshot => {
                let at = rows[0][0]
                    .as_ref()
                    .and_then(|snapshot| u64::from_str_radix(snapshot, 16).ok())
                    .expect("a snapshot is a number");
                // The first backup is a full one. A later full one is sometimes taken for the comparison.
                let compares = self.expected.is_none()
                    && (*self.setting.healed.borrow() || self.rng.chance(0.1));
                let is_full = self.reached.is_none() || compares;
                self.step = Step::Block;
                self.running = RunningBackup { at: Timestamp(at), is_full, rows: Vec::new() };
            }
            Step::Block if let Some(block) = exported(rows) => self.running.rows.extend(block),
            Step::Block => {
                self.step = Step::Commit;
                return self
                    .store()
                    .map_or_else(|what| self.report(what), |()| Next::Query("COMMIT".to_owned()));
            }
            Step::Commit if self.is_last && self.expected.is_none() => return Next::Done,
            Step::Commit => return Next::Sleep(Duration::from_millis(self.rng.below(800))),
        }
        let last = hex(self.running.rows.last().map_or(&[], |row| &row.0));
        Next::Query(match self.reached.filter(|_| !self.running.is_full) {
            Some(after) => {
                format!("SELECT shardforge_export_changes('{}', '\\x{last}')", show_lsn(after.0))
            }
            None => format!("SELECT shardforge_export('\\x{last}')"),
        })
    }
}

impl ClientScript for ContinuousClient {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        if *self.setting.stop.borrow()
            && *self.deadline.get_or_insert(now + LIVENESS_BOUND / 2) < now
        {
            return Next::Done;
        }
        match outcome {
            Outcome::Done { rows, .. } => self.continued(&rows),
            Outcome::Failed { error, .. }
                if ["72", "42", "22"].contains(&&error.state.as_str()[..2]) =>
            {
                self.report(error.to_string())
            }
            Outcome::Failed { in_block: true, .. } => {
                self.step = Step::Commit;
                Next::Query("ROLLBACK".to_owned())
            }
            Outcome::Failed { .. } => Next::Sleep(Duration::from_millis(200)),
            Outcome::Connected | Outcome::Awake | Outcome::Lost => {
                self.step = Step::Slot;
                match self.reached.filter(|_| self.rng.chance(0.3)) {
                    Some(at) => Next::Query(format!(
                        "SELECT pg_replication_slot_advance('backup', '{}')",
                        show_lsn(at.0)
                    )),
                    None => self.continued(&Rows::new()),
                }
            }
        }
    }
}
