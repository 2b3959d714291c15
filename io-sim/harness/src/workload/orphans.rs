//! One client removes a referenced row and waits for seconds before its commit. Another one keeps trying to refer to that row.
//!
//! So the lock of the removal outlives leaders, splits and merges. If it is lost, at most one of the two clients may commit.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// The query for rows that refer to a missing row. It must return none.
pub const AUDIT: &str =
    "SELECT 'ward', keeper FROM wards WHERE keeper NOT IN (SELECT id FROM keepers)";
/// The longest time between the removal and its commit, in milliseconds.
const HOLD_MS_MAX: u64 = 4_000;

/// Returns the statements that create the tables.
pub fn schema() -> Vec<String> {
    [
        "CREATE TABLE IF NOT EXISTS keepers (id int PRIMARY KEY)",
        "CREATE TABLE IF NOT EXISTS wards (keeper int REFERENCES keepers)",
    ]
    .map(str::to_owned)
    .to_vec()
}

/// Returns the two clients.
pub fn pair() -> (OrphanDeleteClient, OrphanInsertClient) {
    let removed = Rc::new(Cell::new(0));
    (
        OrphanDeleteClient { removed: Rc::clone(&removed), ..OrphanDeleteClient::default() },
        OrphanInsertClient(removed),
    )
}

/// The client that inserts a row in one transaction and removes it in the next.
#[derive(Debug, Default)]
pub struct OrphanDeleteClient {
    /// The last row whose DELETE has returned.
    removed: Rc<Cell<u64>>,
    id: u64,
    inserts: bool,
    hold_ms: u64,
}

impl Work for OrphanDeleteClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.inserts = !self.inserts;
        self.id += u64::from(self.inserts);
        self.hold_ms = rng.below(HOLD_MS_MAX);
        self.inserts
    }

    fn statement(&mut self, step: usize, _: &Rows, _: &str) -> Option<String> {
        match (self.inserts, step) {
            (true, 0) => Some(format!("INSERT INTO keepers VALUES ({})", self.id)),
            (false, 0) => Some(format!(
                "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; DELETE FROM keepers WHERE id = {}",
                self.id
            )),
            (false, 1) => {
                self.removed.set(self.id);
                Some(format!("SELECT pg_sleep({})", self.hold_ms as f64 / 1_000.0))
            }
            _ => None,
        }
    }

    fn end(&mut self, _: &mut History, _: Span, _: TxnOutcome) {}
}

/// The client that refers to the last removed row.
#[derive(Debug)]
pub struct OrphanInsertClient(Rc<Cell<u64>>);

impl Work for OrphanInsertClient {
    fn begin(&mut self, _: &mut Rng) -> bool {
        false
    }

    fn statement(&mut self, step: usize, _: &Rows, _: &str) -> Option<String> {
        let settings =
            "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '200ms'";
        (step == 0).then(|| format!("{settings}; INSERT INTO wards VALUES ({})", self.0.get()))
    }

    fn end(&mut self, _: &mut History, _: Span, _: TxnOutcome) {}

    fn allows(&self, error: &SqlError) -> bool {
        error.state == sqlstate::FOREIGN_KEY_VIOLATION
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(200))
    }
}
