//! Sequence workload: buyers draw numbers on all nodes. An importer inserts rows with explicit numbers and then
//! moves the sequence past them with `setval`.
//!
//! The importer's numbers are so far ahead that no buyer reaches them before `setval`. So no number may be
//! drawn twice, and no insert may fail with a duplicate key.

use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Span, TxnOutcome};

/// Distance of the importer's numbers from the sequence. Buyers draw a few hundred numbers per second.
const AHEAD: i64 = 100_000;
/// The number of rows of one import.
const IMPORTED: i64 = 3;

/// Returns the statement that creates the table and its sequence.
pub fn schema() -> String {
    "CREATE TABLE IF NOT EXISTS tickets (id bigserial PRIMARY KEY, client int)".to_owned()
}

fn number(rows: &Rows) -> Option<i64> {
    rows.first()?.first()?.as_ref()?.parse().ok()
}

/// A client that draws numbers.
#[derive(Debug)]
pub struct SequenceClient {
    client: usize,
    inserts: bool,
    drawn: Vec<i64>,
    wanted: usize,
}

impl SequenceClient {
    /// Creates the workload of one client.
    pub fn new(client: usize) -> Self {
        Self { client, inserts: true, drawn: Vec::new(), wanted: 1 }
    }
}

impl Work for SequenceClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.drawn.clear();
        self.inserts = rng.chance(0.7);
        self.wanted = if rng.chance(0.7) { 1 } else { 3 };
        self.wanted == 1
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        self.drawn.extend(number(rows));
        if self.wanted <= step {
            return None;
        }
        Some(match self.inserts {
            true => format!("INSERT INTO tickets (client) VALUES ({}) RETURNING id", self.client),
            false => "SELECT nextval('tickets_id_seq')".to_owned(),
        })
    }

    /// Records all numbers that the server returned, because even an aborted transaction uses them up.
    fn end(&mut self, history: &mut History, span: Span, _: TxnOutcome) {
        history.numbers.drawn.extend(self.drawn.drain(..).map(|number| (number, span)));
    }
}

/// The client that imports rows.
#[derive(Debug, Default)]
pub struct SequenceImportClient {
    /// The last imported number, until `setval` has moved the sequence past it.
    imported: Option<i64>,
    next: i64,
}

impl Work for SequenceImportClient {
    fn begin(&mut self, _: &mut Rng) -> bool {
        self.imported.is_some()
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        match (self.imported, step) {
            (Some(last), 0) => Some(format!("SELECT setval('tickets_id_seq', {last})")),
            (None, 0) => Some("SELECT nextval('tickets_id_seq')".to_owned()),
            (None, 1) => {
                self.next = number(rows)? + AHEAD;
                let rows = (0..IMPORTED).map(|n| format!("({}, -1)", self.next + n));
                let rows: Vec<String> = rows.collect();
                Some(format!("INSERT INTO tickets VALUES {}", rows.join(", ")))
            }
            _ => None,
        }
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        match self.imported {
            Some(last) if fate == TxnOutcome::Committed => {
                history.numbers.set.push((last, span));
                self.imported = None;
            }
            // `setval` may have taken effect, and others may have drawn numbers since. Repeating it could move
            // the sequence back.
            Some(last) => self.imported = Some(last + AHEAD),
            // If the outcome is unknown, the rows may exist.
            None if fate != TxnOutcome::Aborted => self.imported = Some(self.next + IMPORTED - 1),
            None => {}
        }
    }

    fn pause_max(&self) -> Option<std::time::Duration> {
        Some(std::time::Duration::from_millis(1_500))
    }
}
