//! Workload whose session holds much memory: large prepared statements, many tokens, and a large unnamed statement.
//!
//! The client parses an INSERT, pauses, and then runs it. So the node may have released its plan in between.

use std::time::Duration;

use shardforge_core::base::error::SqlError;
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// The length of a literal that makes a statement large.
const LITERAL_BYTES: usize = 160 << 10;

/// Returns the statement that creates the table.
pub fn schema() -> String {
    "CREATE TABLE IF NOT EXISTS hoard (id int PRIMARY KEY, bytes int)".to_owned()
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Step {
    Parse,
    Bind,
    Prepare,
    Deallocate,
    Tokens,
    #[default]
    Count,
}

/// The only client of the table.
#[derive(Debug, Default)]
pub struct HoardClient {
    step: Step,
    /// The number of the last large statement.
    number: u64,
    is_parsed: bool,
    /// The inserts that are committed, and those that may be.
    committed: u64,
    unknown: u64,
    answer: Option<String>,
}

impl Work for HoardClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        let steps = [
            Step::Parse,
            Step::Parse,
            Step::Prepare,
            Step::Prepare,
            Step::Deallocate,
            Step::Tokens,
            Step::Count,
        ];
        self.step = match std::mem::take(&mut self.is_parsed) {
            true => Step::Bind,
            false => steps[rng.below(steps.len() as u64) as usize],
        };
        self.number += u64::from(self.step != Step::Bind);
        true
    }

    fn statement(&mut self, number: usize, rows: &Rows, _: &str) -> Option<String> {
        if 0 < number {
            self.answer = rows.first().and_then(|row| row.first()).cloned().flatten();
            return None;
        }
        let id = self.number;
        let length = || format!("length('{}')", "x".repeat(LITERAL_BYTES));
        Some(match self.step {
            Step::Parse => {
                format!("PARSE INSERT INTO hoard VALUES ({id}, {}) RETURNING id", length())
            }
            Step::Bind => "BIND".to_owned(),
            Step::Prepare => format!("PREPARE hoard_{id} AS SELECT {}", length()),
            Step::Deallocate => "DEALLOCATE ALL".to_owned(),
            Step::Tokens => format!("SELECT cardinality(ARRAY[0{}])", ",0".repeat(4_999)),
            Step::Count => format!("SELECT count(*) FROM hoard WHERE bytes = {LITERAL_BYTES}"),
        })
    }

    fn end(&mut self, history: &mut History, _: Span, fate: TxnOutcome) {
        let is_done = fate == TxnOutcome::Committed;
        let expected = match self.step {
            Step::Bind => {
                self.committed += u64::from(is_done);
                self.unknown += u64::from(fate == TxnOutcome::Unknown);
                self.number..=self.number
            }
            Step::Tokens => 5_000..=5_000,
            Step::Count => self.committed..=self.committed + self.unknown,
            Step::Parse | Step::Prepare | Step::Deallocate => {
                self.is_parsed = is_done && self.step == Step::Parse;
                return;
            }
        };
        let found = self.answer.take().and_then(|answer| answer.parse().ok());
        if is_done && !found.is_some_and(|found| expected.contains(&found)) {
            history
                .wrong_answers
                .push(format!("{:?} of the hoard gives {found:?}, not {expected:?}", self.step));
        }
    }

    /// A new connection has no unnamed statement.
    fn allows(&self, error: &SqlError) -> bool {
        error.state.as_str() == "53200"
            || error.state.as_str() == "26000" && self.step == Step::Bind
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(400))
    }
}
