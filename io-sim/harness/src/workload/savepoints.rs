//! Savepoint workload: clients write something wrong, and roll back to a savepoint.
//!
//! Each client wraps another workload. Between two statements of its transactions it sets a savepoint, writes to the
//! same table, possibly with a nested savepoint and an error, and rolls back. So the checkers of the other workload
//! must accept all results. A further client does the same with schema changes.

use std::ops::Range;
use std::time::Duration;

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use super::schema;
use crate::history::{History, Span, TxnOutcome};

/// The tables of this workload.
pub const TABLES: Range<u32> = 20..21;
/// The ids and values of rows that are written wrongly. Other clients use smaller numbers.
const WRONG: u64 = 1_000_000_000_000;
const BACK: &str = "ROLLBACK TO SAVEPOINT s";

/// Returns the statements that create the tables and their indexes.
pub fn schema() -> Vec<String> {
    let index = |(column, name): (&str, String)| {
        format!("CREATE INDEX IF NOT EXISTS {name} ON small{} ({column})", TABLES.start)
    };
    let indexes = ["b", "c"].into_iter().zip(schema::indexes(TABLES.start)).map(index);
    [schema::create(TABLES.start)].into_iter().chain(indexes).collect()
}

/// A client that runs another workload, and writes and undoes something else in between.
#[derive(Debug)]
pub struct SavepointsClient<W> {
    inner: W,
    rng: Rng,
    client: u64,
    count: u64,
    is_single: bool,
    /// The number of statements of the other workload that were sent.
    sent: usize,
    /// The result of its last statement.
    result: (Rows, String),
    /// The statements until its next one, in reverse order.
    undone: Vec<String>,
    is_undoing: bool,
    /// The savepoints that are set at present and will be rolled back or released.
    savepoints: usize,
}

impl<W> SavepointsClient<W> {
    /// Wraps the workload of one client.
    pub fn new(seed: u64, client: usize, inner: W) -> Self {
        Self {
            inner,
            rng: Rng::stream(seed, &format!("savepoints of client {client}")),
            client: client as u64 + 1,
            count: 0,
            is_single: false,
            sent: 0,
            result: Default::default(),
            undone: Vec::new(),
            is_undoing: false,
            savepoints: 0,
        }
    }

    fn wrong_write(&mut self) -> String {
        let table = TABLES.start;
        let c = self.rng.below(4);
        self.count += 1;
        let number = WRONG * self.client + self.count;
        match self.rng.below(5) {
            0 => format!("DELETE FROM small{table} WHERE c = {c}"),
            1 => format!("UPDATE small{table} SET b = b + {WRONG} WHERE c = {c}"),
            // The second row fails with a duplicate key, after the first one was written.
            2 => format!("INSERT INTO small{table} VALUES ({number}, 1, 1), ({number}, 2, 2)"),
            _ => format!("INSERT INTO small{table} VALUES ({number}, {number}, {c})"),
        }
    }

    /// Returns statements without an effect. Both savepoints have the same name.
    fn draw_undone(&mut self) -> Vec<String> {
        let set = "SAVEPOINT s".to_owned();
        let back = BACK.to_owned();
        let mut undone = vec![set.clone(), self.wrong_write()];
        if self.rng.chance(0.4) {
            undone.extend([set, self.wrong_write()]);
            if self.rng.chance(0.5) {
                undone.extend([back.clone(), self.wrong_write()]);
            }
            undone.push("RELEASE s".to_owned());
        }
        undone.push(back);
        if self.rng.chance(0.5) {
            undone.push("RELEASE SAVEPOINT s".to_owned());
        }
        undone
    }
}

impl<W: Work> Work for SavepointsClient<W> {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        (self.sent, self.is_undoing) = (0, false);
        self.undone.clear();
        self.is_single = self.inner.begin(rng);
        self.is_single
    }

    fn statement(&mut self, _: usize, rows: &Rows, tag: &str) -> Option<String> {
        if !self.is_undoing {
            self.result = (rows.clone(), tag.to_owned());
            if !self.is_single && self.rng.chance(0.4) {
                self.undone = self.draw_undone();
                self.undone.reverse();
                self.savepoints = 0;
            }
        }
        if let Some(next) = self.undone.pop() {
            self.is_undoing = true;
            match next.split(' ').next() {
                Some("SAVEPOINT") => self.savepoints += 1,
                Some("RELEASE") => self.savepoints -= 1,
                _ => {} // sets and removes no savepoint
            }
            return Some(next);
        }
        self.is_undoing = false;
        self.sent += 1;
        let (rows, tag) = &self.result;
        self.inner.statement(self.sent - 1, rows, tag)
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        self.inner.end(history, span, fate);
    }

    fn allows(&self, error: &SqlError) -> bool {
        self.is_undoing && error.state == sqlstate::UNIQUE_VIOLATION || self.inner.allows(error)
    }

    /// Continues after a duplicate key: returns to the last savepoint, then to the one before it.
    fn recover(&mut self, error: &SqlError) -> Option<String> {
        if !self.is_undoing || error.state != sqlstate::UNIQUE_VIOLATION {
            return None;
        }
        self.undone.clear();
        if 1 < self.savepoints {
            self.undone = vec![BACK.to_owned(), "RELEASE s".to_owned()];
        }
        Some(BACK.to_owned())
    }
}

/// A client that changes the schema of the table, and rolls back to a savepoint.
#[derive(Debug, Default)]
pub struct SchemaSavepointsClient {
    statements: Vec<String>,
}

impl Work for SchemaSavepointsClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        let table = format!("small{}", TABLES.start);
        let change = match rng.below(4) {
            0 => format!("TRUNCATE {table}"),
            1 => format!("DROP TABLE {table}"),
            // Fails if two rows have the same value.
            2 => format!("CREATE UNIQUE INDEX {table}_undone ON {table} (c)"),
            _ => format!("CREATE INDEX {table}_undone ON {table} (c, b)"),
        };
        self.statements = vec!["SAVEPOINT s".to_owned(), change, BACK.to_owned()];
        if rng.chance(0.3) {
            self.statements.push("ROLLBACK".to_owned());
        }
        false
    }

    fn statement(&mut self, step: usize, _: &Rows, _: &str) -> Option<String> {
        self.statements.get(step).cloned()
    }

    fn end(&mut self, _: &mut History, _: Span, _: TxnOutcome) {}

    fn allows(&self, error: &SqlError) -> bool {
        error.state == sqlstate::UNIQUE_VIOLATION
    }

    fn recover(&mut self, error: &SqlError) -> Option<String> {
        (error.state == sqlstate::UNIQUE_VIOLATION).then(|| BACK.to_owned())
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(900))
    }
}
