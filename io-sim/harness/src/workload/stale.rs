//! Stale reads of the standard tables. Each must be consistent, and must equal a later read at the leaders as of the same
//! timestamp.

use std::collections::VecDeque;
use std::time::Duration;

use shardforge_core::base::error::SqlError;
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::bank::INITIAL;
use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// So many stale reads come between a read and its repetition.
const KEPT_READS: usize = 3;

/// Returns the money that no transfer explains, and a summary of the rows.
fn summary() -> String {
    format!(
        "(SELECT sum((balance - {INITIAL}) * id) FROM accounts) - (SELECT coalesce(sum(amount * (payee - payer)), 0) FROM transfers), \
         (SELECT count(*) FROM transfers), (SELECT sum(length(v)) FROM lists), (SELECT count(*) FROM slots)"
    )
}

/// A client that alternates between stale reads and their repetitions.
#[derive(Debug, Default)]
pub struct StaleReadClient {
    /// The results of earlier reads. The first value is the snapshot.
    earlier: VecDeque<Vec<Option<String>>>,
    is_repetition: bool,
    wrong: Option<String>,
}

impl Work for StaleReadClient {
    fn begin(&mut self, _: &mut Rng) -> bool {
        self.is_repetition = KEPT_READS < self.earlier.len() && !self.is_repetition;
        true
    }

    fn statement(&mut self, number: usize, rows: &Rows, _: &str) -> Option<String> {
        let row = rows.first().cloned().unwrap_or_default();
        match (number, self.is_repetition) {
            (0, false) => {
                let begin = "SET consistency_level = bounded_staleness; BEGIN READ ONLY";
                return Some(format!(
                    "{begin}; SELECT pg_export_snapshot(), {}; COMMIT",
                    summary()
                ));
            }
            (0, true) => {
                self.earlier.rotate_left(1);
                let snapshot = self.earlier.back()?[0].clone()?;
                return Some(format!(
                    "BEGIN; SET TRANSACTION SNAPSHOT '{snapshot}'; SELECT '{snapshot}', {}; COMMIT",
                    summary()
                ));
            }
            (_, true) if self.earlier.back() != Some(&row) => {
                self.wrong = Some(format!(
                    "a stale read returned {:?}, and the leaders {row:?}",
                    self.earlier.back()
                ));
            }
            (_, false) if row[1].as_deref() != Some("0") => {
                self.wrong = Some(format!("a stale read is not consistent: {row:?}"))
            }
            (_, false) => self.earlier.push_back(row),
            (_, true) => {}
        }
        None
    }

    fn end(&mut self, history: &mut History, _: Span, _: TxnOutcome) {
        if self.is_repetition {
            self.earlier.pop_back();
        }
        history.wrong_answers.extend(self.wrong.take());
    }

    fn allows(&self, error: &SqlError) -> bool {
        // The state may be older than the tables.
        error.state.as_str() == "42P01"
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(400))
    }
}
