//! Clients use what an operator relies on: ALTER SYSTEM, the lineage of tables, and the counters of rows.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::error::SqlError;
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// A key that nodes apply while they run. All values are so high that other workloads do not notice them.
const KEY: &str = "sql.max_prepared_transactions";
const FIRST_VALUE: u64 = 1_000;
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// Returns the statements that create the tables.
pub fn schema() -> Vec<String> {
    ["CREATE TABLE original (a int, unused int)", "CREATE TABLE counted (a int)"]
        .map(str::to_owned)
        .into()
}

fn text(rows: &Rows, column: usize) -> &str {
    rows.first().and_then(|row| row[column].as_deref()).unwrap_or_default()
}

/// The values that ALTER SYSTEM has set. They ascend, and 0 is none.
#[derive(Debug, Default)]
struct Overrides {
    sent: u64,
    acknowledged: u64,
    /// Such a value may take effect after a later one.
    unknown: BTreeSet<u64>,
}

/// A client that either raises a value with ALTER SYSTEM, or reloads and reads it.
#[derive(Debug, Default)]
pub struct AlterSystemClient {
    overrides: Rc<RefCell<Overrides>>,
    writes: bool,
    /// The acknowledged value at the beginning of the transaction.
    least: u64,
    wrong: Option<String>,
}

impl AlterSystemClient {
    /// Returns one writer and two readers.
    pub fn team() -> [Self; 3] {
        let overrides = Rc::default();
        [true, false, false].map(|writes| Self {
            overrides: Rc::clone(&overrides),
            writes,
            ..Self::default()
        })
    }
}

impl Work for AlterSystemClient {
    fn begin(&mut self, _: &mut Rng) -> bool {
        self.least = self.overrides.borrow().acknowledged;
        self.writes
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        let mut overrides = self.overrides.borrow_mut();
        match (self.writes, step) {
            (true, 0) => {
                overrides.sent = FIRST_VALUE.max(overrides.sent + 1);
                Some(format!("ALTER SYSTEM SET {KEY} = {}", overrides.sent))
            }
            (true, _) => None,
            (false, 0) => Some("SELECT pg_reload_conf()".to_owned()),
            (false, 1) => Some(format!(
                "SELECT setting FROM pg_settings WHERE name = '{KEY}' AND source = 'ALTER SYSTEM'"
            )),
            (false, _) => {
                let value = text(rows, 0).parse().unwrap_or(0);
                let least = self.least;
                if !(least..=overrides.sent).contains(&value) && !overrides.unknown.contains(&value)
                {
                    self.wrong = Some(format!("{KEY} is {value} after {least} was acknowledged"));
                }
                None
            }
        }
    }

    fn end(&mut self, history: &mut History, _: Span, fate: TxnOutcome) {
        let overrides = &mut *self.overrides.borrow_mut();
        match (self.writes, fate) {
            (true, TxnOutcome::Committed) => overrides.acknowledged = overrides.sent,
            (true, TxnOutcome::Unknown) => drop(overrides.unknown.insert(overrides.sent)),
            _ => history.wrong_answers.extend(self.wrong.take()),
        }
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(PAUSE_MAX)
    }
}

/// A client that copies a table, drops the copy, and renames the copied column. The lineage must agree with the catalog.
#[derive(Debug, Default)]
pub struct LineageClient {
    renames: bool,
    wrong: Option<String>,
}

impl Work for LineageClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.renames = rng.chance(0.3);
        false
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        match step {
            0 => Some(
                "SELECT (SELECT attname FROM pg_attribute WHERE attrelid = 'original'::regclass AND attnum = 1), \
                 EXISTS (SELECT 1 FROM pg_class WHERE relname = 'copied'), \
                 (SELECT string_agg(source_column, ',') FROM shardforge_lineage WHERE source_name = 'original')"
                    .to_owned(),
            ),
            1 => {
                let column = text(rows, 0);
                let exists = text(rows, 1) == "t";
                let sources = text(rows, 2);
                if sources != if exists { column } else { "" } {
                    self.wrong = Some(format!("the column, its copy and its lineage differ: {rows:?}"));
                }
                let other = if column == "a" { "b" } else { "a" };
                Some(match (self.renames, exists) {
                    (true, _) => format!("ALTER TABLE original RENAME {column} TO {other}"),
                    (false, true) => "DROP TABLE copied".to_owned(),
                    (false, false) => format!("CREATE TABLE copied AS SELECT {column} FROM original"),
                })
            }
            _ => None,
        }
    }

    fn end(&mut self, history: &mut History, _: Span, _: TxnOutcome) {
        history.wrong_answers.extend(self.wrong.take());
    }

    /// Another client has changed the tables since the first statement.
    fn allows(&self, error: &SqlError) -> bool {
        matches!(&error.state.0, b"42P01" | b"42P07" | b"23505" | b"42703")
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(PAUSE_MAX)
    }
}

/// The only client that inserts into a table. The counter of its node must grow by the rows that it commits.
#[derive(Debug, Default)]
pub struct TableCountersClient {
    /// The session and the counter that the next transaction must find in it.
    expected: Option<(String, u64)>,
    /// A commit has had an unknown outcome, so its rows may be counted later.
    is_uncertain: bool,
    rows: u64,
    inserted: u64,
    wrong: Option<String>,
}

impl Work for TableCountersClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        (self.rows, self.inserted) = (rng.between(1, 5), 0);
        false
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        match step {
            0 => Some(
                "SELECT pg_backend_pid() || ' ' || pg_postmaster_start_time(), n_tup_ins \
                 FROM pg_stat_user_tables WHERE relname = 'counted'"
                    .to_owned(),
            ),
            1 => {
                let found = (text(rows, 0).to_owned(), text(rows, 1).parse().unwrap_or(0));
                if let Some((session, count)) = self.expected.replace(found.clone())
                    && session == found.0
                    && (found.1 < count || count < found.1 && !self.is_uncertain)
                {
                    self.wrong = Some(format!("n_tup_ins is {} instead of {count}", found.1));
                }
                self.inserted = self.rows;
                Some(format!("INSERT INTO counted SELECT generate_series(1, {})", self.rows))
            }
            _ => None,
        }
    }

    fn end(&mut self, history: &mut History, _: Span, fate: TxnOutcome) {
        self.is_uncertain |= fate == TxnOutcome::Unknown;
        if let (Some((_, count)), TxnOutcome::Committed) = (&mut self.expected, fate) {
            *count += self.inserted;
        }
        history.wrong_answers.extend(self.wrong.take());
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(PAUSE_MAX)
    }
}
