//! Workload with long computations beside short statements, which must not wait for them. Some statements have
//! a timeout, some are cancelled by their client.
//!
//! Auditors read a whole table and then write a row that others are reading. This pushes their commit to a
//! later timestamp, so that the transaction must verify that its reads are still valid there.

use std::time::Duration;

use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use super::list_append;
use crate::history::{History, Span, TxnOutcome};

/// The maximum number of rows that a statement generates.
const ROWS_MAX: u64 = 200_000;

/// The number of rows in the table that auditors read.
const WIDE_ROWS: u64 = 20_000;

/// Returns the statements that create and fill the tables.
pub fn schema() -> Vec<String> {
    let rows = format!("SELECT n, 0 FROM generate_series(1, {WIDE_ROWS}) AS n");
    // Each table is created and filled in one transaction, so that a repeated attempt starts from nothing.
    vec![
        "DROP TABLE IF EXISTS audits; CREATE TABLE audits (id int PRIMARY KEY, count bigint); \
         INSERT INTO audits VALUES (1, 0)"
            .to_owned(),
        format!(
            "DROP TABLE IF EXISTS wide; CREATE TABLE wide (id int PRIMARY KEY, v int); \
             INSERT INTO wide {rows}"
        ),
    ]
}

/// A client that reads the whole table.
#[derive(Debug, Default)]
pub struct HeavyReadClient {
    writes: bool,
    counted: Option<String>,
}

impl Work for HeavyReadClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.writes = rng.chance(0.1);
        self.counted = None;
        !self.writes
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        match (self.writes, step) {
            (false, 0) => Some("SELECT count FROM audits WHERE id = 1".to_owned()),
            (true, 0) => Some("SELECT count(*) FROM wide".to_owned()),
            (true, 1) => {
                self.counted = rows.first().and_then(|row| row.first()).cloned().flatten();
                Some("UPDATE audits SET count = count + 1 WHERE id = 1".to_owned())
            }
            _ => None,
        }
    }

    fn end(&mut self, history: &mut History, _: Span, fate: TxnOutcome) {
        let expected = WIDE_ROWS.to_string();
        if self.writes && fate == TxnOutcome::Committed && self.counted.as_ref() != Some(&expected)
        {
            history.wrong_answers.push(format!("{:?} rows, not {expected}", self.counted));
        }
    }
}

/// A client that runs long computations.
#[derive(Debug, Default)]
pub struct HeavyComputeClient {
    statement: String,
    expected: String,
    timeout_ms: u64,
    cancel_after: Option<Duration>,
    answer: Option<String>,
}

impl Work for HeavyComputeClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        let count = rng.between(ROWS_MAX / 100, ROWS_MAX);
        let rows = u64::from(list_append::ROWS);
        (self.statement, self.expected) = match rng.below(4) {
            0 => {
                let query = format!("SELECT count(*) FROM generate_series(1, {count})");
                (query, count.to_string())
            }
            1 => {
                let query = "SELECT count(*) FROM lists a, lists b WHERE a.k + b.k >= 0";
                (query.to_owned(), (rows * rows).to_string())
            }
            2 => {
                let last = count.max(1_000) - 1;
                let count = count.max(1_000);
                let order = "ORDER BY n % 1000 DESC, n DESC";
                let series = format!("generate_series(1, {count}) AS n");
                (format!("SELECT n FROM {series} {order} OFFSET {last}"), "1000".to_owned())
            }
            _ => {
                let weeks = count / 7;
                let series = format!("generate_series(1, {}) AS n", weeks * 7);
                (format!("SELECT sum(n % 7) FROM {series}"), (weeks * 21).to_string())
            }
        };
        self.timeout_ms = if rng.chance(0.6) { 0 } else { rng.between(1, 50) };
        self.cancel_after = rng.chance(0.3).then(|| Duration::from_millis(rng.between(1, 50)));
        self.answer = None;
        false
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        match step {
            0 => Some(format!("SET LOCAL statement_timeout = {}", self.timeout_ms)),
            1 => Some(self.statement.clone()),
            _ => {
                self.answer = rows.first().and_then(|row| row.first()).cloned().flatten();
                None
            }
        }
    }

    fn end(&mut self, history: &mut History, _: Span, fate: TxnOutcome) {
        if fate == TxnOutcome::Committed && self.answer.as_ref() != Some(&self.expected) {
            let Self { statement, expected, answer, .. } = self;
            history.wrong_answers.push(format!("{statement} gave {answer:?}, not {expected}"));
        }
    }

    fn cancel_after(&self) -> Option<Duration> {
        self.cancel_after
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(2_000))
    }
}
