//! Clients drop objects while others create definitions that refer to them. Both wait for seconds before their commits.
//!
//! So their locks outlive leaders and nodes. No definition may refer to a missing object.

use std::time::Duration;

use shardforge_core::base::error::SqlError;
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// The longest time between a statement and its commit, in milliseconds.
const HOLD_MS_MAX: u64 = 2_500;

/// A kind of object, and a relation `dependent` that refers to it.
#[derive(Debug)]
struct Kind {
    create: &'static str,
    remove: &'static str,
    refer: &'static str,
    release: &'static str,
    /// The end of a query that has a row while the object exists.
    find: &'static str,
}

const KINDS: [Kind; 5] = [
    Kind {
        create: "CREATE ROLE needed",
        remove: "DROP ROLE needed",
        refer: "CREATE TABLE dependent (a int); ALTER TABLE dependent OWNER TO needed",
        release: "DROP TABLE dependent",
        find: "pg_roles WHERE rolname = 'needed'",
    },
    Kind {
        create: "CREATE FUNCTION needed() RETURNS int LANGUAGE sql AS 'SELECT 1'",
        remove: "DROP FUNCTION needed()",
        refer: "CREATE VIEW dependent AS SELECT needed()",
        release: "DROP VIEW dependent",
        find: "pg_proc WHERE proname = 'needed'",
    },
    Kind {
        create: "CREATE SEQUENCE needed",
        remove: "DROP SEQUENCE needed",
        refer: "CREATE TABLE dependent (a int DEFAULT nextval('needed'))",
        release: "DROP TABLE dependent",
        find: "pg_class WHERE relname = 'needed'",
    },
    Kind {
        create: "CREATE TYPE needed AS ENUM ('a')",
        remove: "DROP TYPE needed",
        refer: "CREATE TABLE dependent (a needed)",
        release: "DROP TABLE dependent",
        find: "pg_type WHERE typname = 'needed'",
    },
    Kind {
        create: "CREATE TABLE needed (a int)",
        remove: "DROP TABLE needed",
        refer: "CREATE VIEW dependent AS TABLE needed",
        release: "DROP VIEW dependent",
        find: "pg_class WHERE relname = 'needed'",
    },
];

/// A client that creates and drops either the object or its dependent.
#[derive(Debug)]
pub struct DependentsClient {
    kind: &'static Kind,
    refers: bool,
    hold_ms: u64,
    wrong: Option<String>,
}

impl DependentsClient {
    /// Returns the two clients of a seed.
    pub fn pair(seed: u64) -> [Self; 2] {
        let kind = &KINDS[Rng::stream(seed, "dependents").below(KINDS.len() as u64) as usize];
        [false, true].map(|refers| Self { kind, refers, hold_ms: 0, wrong: None })
    }
}

impl Work for DependentsClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.hold_ms = rng.below(HOLD_MS_MAX);
        false
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        let Kind { create, remove, refer, release, find } = self.kind;
        match step {
            0 => Some(format!(
                "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT EXISTS (SELECT 1 FROM {find}), \
                 EXISTS (SELECT 1 FROM pg_class WHERE relname = 'dependent')"
            )),
            1 => {
                let [exists, is_used] = [0, 1].map(|at| rows[0][at].as_deref() == Some("t"));
                self.wrong = (is_used && !exists).then(|| format!("{remove} has passed {refer}"));
                let hold = format!("SELECT pg_sleep({})", self.hold_ms as f64 / 1_000.0);
                match (self.refers, exists, is_used) {
                    (false, false, _) => Some((*create).to_owned()),
                    (false, true, false) => Some(format!("{remove}; {hold}")),
                    (true, true, false) => Some(format!("{refer}; {hold}")),
                    (true, _, true) => Some((*release).to_owned()),
                    (false, true, true) | (true, false, false) => None,
                }
            }
            _ => None,
        }
    }

    fn end(&mut self, history: &mut History, _: Span, _: TxnOutcome) {
        history.wrong_answers.extend(self.wrong.take());
    }

    /// The object has a dependent, is missing, or exists after a commit with an unknown result.
    fn allows(&self, error: &SqlError) -> bool {
        matches!(
            &error.state.0,
            b"2BP01" | b"42704" | b"42883" | b"42P01" | b"42710" | b"42723" | b"42P07"
        )
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(300))
    }
}
