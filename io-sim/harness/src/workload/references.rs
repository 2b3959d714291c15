//! Reference workload: clients of all nodes insert, change and delete rows that refer to others with foreign keys.
//!
//! They also give rows new primary keys, while others update the same rows. No update may miss such a row.

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// The number of referenced rows, and of codes that each of them takes in turn.
const PARENTS: u64 = 4;
const CODES: u64 = 2;
/// The rows of the table `movers`, which are more than the first batch of a scan, and how many of them get new keys.
const MOVERS: u64 = 150;
const MOVING: u64 = 4;
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

/// Returns the statements that create the tables. `kids` refers to the primary key, `pupils` to a unique column.
pub fn schema() -> Vec<String> {
    let movers = format!(
        "INSERT INTO movers SELECT i, i, 0 FROM generate_series(0, {MOVERS} - 1) i ON CONFLICT DO NOTHING"
    );
    [
        "CREATE TABLE IF NOT EXISTS movers (id bigint PRIMARY KEY, tag int, visits int)",
        &movers,
        "CREATE TABLE IF NOT EXISTS parents (id int PRIMARY KEY, code int NOT NULL UNIQUE)",
        "CREATE TABLE IF NOT EXISTS kids (id bigint PRIMARY KEY, parent int NOT NULL \
         REFERENCES parents ON DELETE CASCADE DEFERRABLE)",
        "CREATE TABLE IF NOT EXISTS pupils (parent int REFERENCES parents (code) ON UPDATE CASCADE, \
         id bigint PRIMARY KEY)",
        "CREATE INDEX IF NOT EXISTS pupils_parent ON pupils (parent)",
    ]
    .map(str::to_owned)
    .to_vec()
}

/// Returns the query for rows that refer to a missing row, and for missed rows of `movers`. It must return none.
pub fn orphans() -> String {
    format!(
        "SELECT 'kid', k.id, k.parent FROM kids k LEFT JOIN parents p ON p.id = k.parent \
         WHERE p.id IS NULL \
         UNION ALL SELECT 'pupil', k.id, k.parent FROM pupils k LEFT JOIN parents p ON p.code = k.parent \
         WHERE p.id IS NULL AND k.parent IS NOT NULL \
         UNION ALL SELECT 'movers', count(DISTINCT tag), min(visits) FROM movers \
         HAVING count(DISTINCT tag) <> {MOVERS} OR count(*) <> {MOVERS} \
         OR count(DISTINCT visits) FILTER (WHERE tag < {MOVING}) <> 1"
    )
}

/// A client that changes rows with references.
#[derive(Debug)]
pub struct ReferencesClient {
    client: u64,
    /// The number of rows that the client has inserted.
    count: u64,
    statements: Vec<String>,
    is_audit: bool,
    found: Rows,
}

impl ReferencesClient {
    /// Creates the workload of one client.
    pub fn new(client: usize) -> Self {
        let statements = Vec::new();
        let found = Rows::new();
        Self { client: client as u64, count: 0, statements, is_audit: false, found }
    }

    fn new_row(&mut self) -> u64 {
        self.count += 1;
        self.client * 1_000_000 + self.count
    }

    /// Adds a change that may violate a deferred key, and a repair behind a savepoint. An early check may pass before the repair is undone.
    fn undo_repair(&mut self, rng: &mut Rng) {
        let parent = rng.below(PARENTS);
        let kid = self.new_row();
        let repair = match rng.below(2) {
            0 => format!("DELETE FROM kids WHERE id = {kid}"),
            _ => format!(
                "INSERT INTO parents VALUES ({parent}, {}) ON CONFLICT DO NOTHING",
                parent * CODES
            ),
        };
        let insert = format!("INSERT INTO kids VALUES ({kid}, {parent})");
        self.statements.extend([insert, "SAVEPOINT s".to_owned(), repair]);
        for last in ["SET CONSTRAINTS ALL IMMEDIATE", "ROLLBACK TO s"] {
            self.statements.extend(rng.chance(0.7).then(|| last.to_owned()));
        }
    }

    fn change(&mut self, rng: &mut Rng) -> String {
        let parent = rng.below(PARENTS);
        let code = parent * CODES + rng.below(CODES);
        let old = self.client * 1_000_000 + rng.between(0, self.count);
        match rng.below(13) {
            0 | 1 => {
                format!("INSERT INTO parents VALUES ({parent}, {code}) ON CONFLICT DO NOTHING")
            }
            2 => format!("INSERT INTO kids VALUES ({}, {parent})", self.new_row()),
            3 => format!("INSERT INTO pupils VALUES ({code}, {})", self.new_row()),
            4 => format!("DELETE FROM parents WHERE id = {parent}"),
            5 => format!("UPDATE parents SET code = {code} WHERE id = {parent}"),
            6 => format!("DELETE FROM kids WHERE id <= {old} AND parent = {parent}"),
            7 => format!("DELETE FROM pupils WHERE parent = {code}"),
            8 => format!("UPDATE kids SET parent = {parent} WHERE id = {old}"),
            9 => format!("UPDATE kids SET id = {} WHERE id = {old}", self.new_row()),
            10 => {
                let tag = rng.below(MOVING);
                format!("UPDATE movers SET id = {} WHERE tag = {tag}", self.new_row())
            }
            11 => format!("UPDATE movers SET visits = visits + 1 WHERE tag < {MOVING}"),
            _ => format!("UPDATE pupils SET parent = {code} WHERE id = {old}"),
        }
    }
}

impl Work for ReferencesClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.found.clear();
        self.is_audit = rng.chance(0.15);
        if self.is_audit {
            self.statements = vec![orphans()];
            return true;
        }
        if rng.chance(0.4) {
            self.statements = vec![self.change(rng)];
            return true;
        }
        let level = LEVELS[rng.below(3) as usize];
        self.statements = vec![format!("SET TRANSACTION ISOLATION LEVEL {level}")];
        if rng.chance(0.3) {
            self.statements.push("SET CONSTRAINTS ALL DEFERRED".to_owned());
            if rng.chance(0.4) {
                self.undo_repair(rng);
                return false;
            }
        }
        for _ in 0..1 + rng.below(3) {
            let change = self.change(rng);
            self.statements.push(change);
        }
        false
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        if self.is_audit {
            self.found.clone_from(rows);
        }
        self.statements.get(step).cloned()
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        if self.is_audit && fate == TxnOutcome::Committed && !self.found.is_empty() {
            history.orphans.push(format!("{span:?}: {:?}", self.found));
        }
    }

    /// A referenced row may be missing, and a row to be deleted may be referenced.
    fn allows(&self, error: &SqlError) -> bool {
        error.state == sqlstate::FOREIGN_KEY_VIOLATION
    }
}
