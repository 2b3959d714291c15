//! Bulk workload: statements that change all rows of a table, beside transfers between two rows and audits.
//!
//! All rows have the same `round`, and their amounts sum to zero. Audits check this in the table and through an index,
//! also in earlier states.

use std::time::Duration;

use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// More rows than the first batch of a scan, so that a statement changes them in portions.
const ROWS: u64 = 140;
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

/// Returns the statements that create and fill the table.
pub fn schema() -> Vec<String> {
    vec![format!(
        "CREATE TABLE IF NOT EXISTS bulk (id int PRIMARY KEY, round int, amount int); \
         CREATE INDEX IF NOT EXISTS bulk_amount ON bulk (amount); \
         INSERT INTO bulk SELECT g, 0, 0 FROM generate_series(1, {ROWS}) g ON CONFLICT DO NOTHING"
    )]
}

/// The ends of queries that read all rows: forward, backward and through the index.
pub const WAYS: [&str; 3] = ["", "ORDER BY id DESC LIMIT 999", "WHERE amount > -1000000"];

/// Returns a query that has a row if the table is wrong.
pub fn audit(way: &str) -> String {
    format!(
        "SELECT count(*), min(round), max(round), sum(amount) FROM (SELECT * FROM bulk {way}) b \
         HAVING count(*) <> {ROWS} OR min(round) <> max(round) OR sum(amount) <> 0"
    )
}

/// A client of the bulk workload.
#[derive(Debug, Default)]
pub struct BulkClient {
    statements: Vec<String>,
    found: Rows,
    reads_past: bool,
}

impl Work for BulkClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        let level = format!("SET TRANSACTION ISOLATION LEVEL {}", LEVELS[rng.below(3) as usize]);
        let audit = audit(WAYS[rng.below(3) as usize]);
        let sweep = "UPDATE bulk SET round = round + 1, amount = -amount".to_owned();
        let [from, to] = [-1, 1].map(|amount| {
            format!(
                "UPDATE bulk SET amount = amount + {amount} WHERE id = {} AND 0 <= round",
                rng.between(1, ROWS)
            )
        });
        let undone = ["SAVEPOINT s", "DELETE FROM bulk WHERE id % 2 = 0", "ROLLBACK TO s"]
            .map(str::to_owned);
        let choice = rng.below(10);
        self.reads_past = choice == 3;
        self.statements = match choice {
            0 => vec![sweep],
            1 => vec![level, sweep, audit],
            2 => [level, from].into_iter().chain(undone).chain([to]).collect(),
            3 => vec![
                format!("SET TRANSACTION AS OF SYSTEM TIME '-{} ms'", rng.between(1, 2_000)),
                audit,
            ],
            4..=6 => vec![level, from, to],
            _ => vec![audit],
        };
        self.statements.len() == 1
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        self.found.extend_from_slice(rows);
        self.statements.get(step).cloned()
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        let found = std::mem::take(&mut self.found);
        if fate == TxnOutcome::Committed && !found.is_empty() {
            history
                .wrong_answers
                .push(format!("{span:?}: {:?} returned {found:?}", self.statements));
        }
    }

    /// An earlier state may not have the table yet.
    fn allows(&self, error: &SqlError) -> bool {
        self.reads_past && error.state == sqlstate::UNDEFINED_TABLE
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(400))
    }
}
