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

const KINDS: [Kind; 18] = [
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
    Kind {
        create: "CREATE TYPE needed AS RANGE (subtype = int)",
        remove: "DROP TYPE needed",
        refer: "CREATE TABLE dependent (a needed PRIMARY KEY); INSERT INTO dependent VALUES ('[1,3)')",
        release: "DROP TABLE dependent",
        find: "pg_type WHERE typname = 'needed'",
    },
    Kind {
        create: "CREATE COLLATION needed (provider = icu, locale = 'und-u-ks-level2', deterministic = false)",
        remove: "DROP COLLATION needed",
        refer: "CREATE TABLE dependent (a text COLLATE needed UNIQUE); INSERT INTO dependent VALUES ('a')",
        release: "DROP TABLE dependent",
        find: "pg_collation WHERE collname = 'needed'",
    },
    Kind {
        create: "CREATE TEXT SEARCH CONFIGURATION needed (COPY = english)",
        remove: "DROP TEXT SEARCH CONFIGURATION needed",
        refer: "CREATE VIEW dependent AS SELECT to_tsvector('needed', 'cats')",
        release: "DROP VIEW dependent",
        find: "pg_ts_config WHERE cfgname = 'needed'",
    },
    Kind {
        create: "CREATE TEXT SEARCH DICTIONARY needed (TEMPLATE = simple)",
        remove: "DROP TEXT SEARCH DICTIONARY needed",
        refer: "CREATE VIEW dependent AS SELECT ts_lexize('needed', 'cats')",
        release: "DROP VIEW dependent",
        find: "pg_ts_dict WHERE dictname = 'needed'",
    },
    Kind {
        create: "CREATE AGGREGATE needed(int) (sfunc = int4pl, stype = int)",
        remove: "DROP AGGREGATE needed(int)",
        refer: "CREATE VIEW dependent AS SELECT needed(1)",
        release: "DROP VIEW dependent",
        find: "pg_proc WHERE proname = 'needed'",
    },
    Kind {
        create: "CREATE OPERATOR ### (leftarg = int, rightarg = int, function = int4pl)",
        remove: "DROP OPERATOR ### (int, int)",
        refer: "CREATE VIEW dependent AS SELECT 1 ### 2",
        release: "DROP VIEW dependent",
        find: "pg_operator WHERE oprname = '###'",
    },
    Kind {
        create: "CREATE CAST (int AS date) WITH INOUT",
        remove: "DROP CAST (int AS date)",
        refer: "CREATE VIEW dependent AS SELECT 20000101::date",
        release: "DROP VIEW dependent",
        find: "pg_cast WHERE (castsource, casttarget) = (23, 1082)",
    },
    Kind {
        create: "CREATE TABLE needed (a int)",
        remove: "DROP TABLE needed",
        refer: "CREATE TABLE dependent () INHERITS (needed); INSERT INTO dependent VALUES (1); UPDATE needed SET a = 2",
        release: "DROP TABLE dependent",
        find: "pg_class WHERE relname = 'needed'",
    },
    Kind {
        create: "CREATE TYPE needed AS (a int)",
        remove: "DROP TYPE needed",
        refer: "CREATE TABLE dependent OF needed",
        release: "DROP TABLE dependent",
        find: "pg_type WHERE typname = 'needed'",
    },
    Kind {
        create: "CREATE FUNCTION needed() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END'",
        remove: "DROP FUNCTION needed()",
        refer: "CREATE VIEW dependent AS SELECT 1; CREATE TRIGGER own INSTEAD OF INSERT ON dependent FOR EACH ROW EXECUTE FUNCTION needed()",
        release: "DROP VIEW dependent",
        find: "pg_proc WHERE proname = 'needed'",
    },
    Kind {
        create: "CREATE FUNCTION needed(int) RETURNS int IMMUTABLE RETURN $1",
        remove: "DROP FUNCTION needed(int)",
        refer: "CREATE TABLE dependent (a int); CREATE STATISTICS own ON (needed(a)) FROM dependent",
        release: "DROP TABLE dependent",
        find: "pg_proc WHERE proname = 'needed'",
    },
    Kind {
        create: "CREATE TABLE needed (a int)",
        remove: "DROP TABLE needed",
        refer: "CREATE TABLE dependent (a needed[])",
        release: "DROP TABLE dependent",
        find: "pg_class WHERE relname = 'needed'",
    },
    Kind {
        create: "CREATE EXTENSION IF NOT EXISTS unaccent; CREATE TABLE needed (a int)",
        remove: "DROP TABLE needed",
        refer: "ALTER EXTENSION unaccent ADD TABLE needed; CREATE TABLE dependent ()",
        release: "ALTER EXTENSION unaccent DROP TABLE needed; DROP TABLE dependent",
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
            b"2BP01"
                | b"42704"
                | b"42883"
                | b"42P01"
                | b"42710"
                | b"42723"
                | b"42P07"
                | b"23505"
                | b"42846"
        )
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(300))
    }
}
