//! Workload with rows of up to the maximum size. Log entries, frames and snapshot chunks get large, too.

use std::time::Duration;

use shardforge_core::base::limit;
use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use super::schema::by_id;
use crate::history::{History, Observation, Row, RowChange, Span, TxnOutcome};

/// The table's number in the history.
pub const TABLE: u32 = 1_000;
/// Space for the header, the key and the other columns.
const OVERHEAD: u64 = 1_024;
/// The maximum number of bytes that one client writes, because the simulator copies each byte about a dozen
/// times.
const BYTES_MAX: u64 = 40 << 20;
/// The number of rows of one client.
const ROWS: u64 = 4;

/// Returns the statement that creates the table.
pub fn schema() -> String {
    "CREATE TABLE IF NOT EXISTS large (id bigint PRIMARY KEY, v text)".to_owned()
}

/// Returns a query for all rows: id, length of the value, and the code of the letter that it repeats.
pub fn read_all() -> String {
    "SELECT id, length(v), ascii(v) FROM large ORDER BY id".to_owned()
}

#[derive(Clone, Copy, Debug)]
enum Task {
    /// Writes a row with this id: inserts it if the last value is true, otherwise updates it.
    Write(u64, Row, bool),
    Read,
}

/// A client of this workload.
#[derive(Debug)]
pub struct LargeClient {
    client: usize,
    task: Task,
    /// Ids of this client's rows, except those whose last change has an unknown outcome.
    row_ids: Vec<u64>,
    count: u64,
    written: u64,
    read: Rows,
}

impl LargeClient {
    /// Creates the workload of one client.
    pub fn new(client: usize) -> Self {
        Self {
            client,
            task: Task::Read,
            row_ids: Vec::new(),
            count: 0,
            written: 0,
            read: Rows::new(),
        }
    }
}

impl Work for LargeClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        // 1 KiB to 8 MiB. Each power of two is equally likely.
        let largest = limit::ROW_BYTES_MAX as u64 - OVERHEAD;
        let size = (rng.between(512, 1_024) << rng.between(1, 13)).min(largest);
        let row = Row { b: size, c: rng.between(97, 122) };
        self.task = if rng.chance(0.3) || BYTES_MAX < self.written + size {
            Task::Read
        } else if (self.row_ids.len() as u64) < ROWS {
            self.count += 1;
            Task::Write((self.client as u64 + 1) * 1_000 + self.count, row, true)
        } else {
            let id = rng.pick(&self.row_ids).copied().unwrap_or_default();
            Task::Write(id, row, false)
        };
        true
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        if 0 < step {
            self.read.clone_from(rows);
            return None;
        }
        Some(match self.task {
            Task::Read => read_all(),
            Task::Write(id, Row { b, c }, true) => {
                format!("INSERT INTO large VALUES ({id}, repeat(chr({c}), {b}))")
            }
            Task::Write(id, Row { b, c }, false) => {
                format!("UPDATE large SET v = repeat(chr({c}), {b}) WHERE id = {id}")
            }
        })
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        match self.task {
            Task::Read if fate == TxnOutcome::Committed => match by_id(&self.read) {
                Ok(rows) => {
                    history.tables.observations.push(Observation {
                        table: TABLE,
                        span,
                        only: None,
                        rows,
                    });
                }
                Err(what) => history.tables.disagreements.push(what),
            },
            Task::Write(id, row, _) if fate != TxnOutcome::Aborted => {
                self.written += row.b;
                self.row_ids.retain(|row_id| *row_id != id);
                if fate == TxnOutcome::Committed {
                    self.row_ids.push(id);
                }
                let change = RowChange { table: TABLE, id, row: Some(row), span, fate };
                history.tables.changes.push(change);
            }
            Task::Read | Task::Write(..) => {}
        }
    }

    fn pause_max(&self) -> Option<Duration> {
        Some(Duration::from_millis(1_500))
    }
}
