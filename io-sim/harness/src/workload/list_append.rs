//! List-append workload: transactions that append to lists and read them. Every read shows the order of all
//! earlier appends.
//!
//! Transactions have one to four operations on few keys. Single statements use the fast path, and some clients
//! disconnect within a transaction. Keys are replaced from time to time, because ever longer lists would slow
//! the run down without testing more.
//!
//! # Source
//!
//! Kingsbury and Alvaro, *Elle*, VLDB 2020: list-append.

use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{History, Op, Record, Span, TxnOutcome};

/// The number of keys in use at a time.
const KEYS: u32 = 8;
/// The same for seeds with more contention.
const HOT_KEYS: u32 = 3;
/// The number of transactions after which clients move on to new keys.
const GENERATION: usize = 160;
/// The number of key sets. The last one stays in use.
const GENERATIONS: u32 = 32;

/// The number of rows in the table. Their keys are 0 to `ROWS - 1`.
pub const ROWS: u32 = KEYS * GENERATIONS;

/// Returns the statements that create and fill the table.
pub fn schema() -> String {
    let rows: Vec<String> = (0..ROWS).map(|key| format!("({key}, '')")).collect();
    format!(
        "CREATE TABLE IF NOT EXISTS lists (k int PRIMARY KEY, v text NOT NULL); \
         INSERT INTO lists VALUES {}",
        rows.join(", ")
    )
}

#[derive(Clone, Copy, Debug)]
enum Plan {
    Append(u32, u64),
    Read(u32),
}

/// The form of the transactions. The same checker finds the anomalies of all forms.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Shape {
    /// One to four reads and appends.
    Random,
    /// Reads one key, and may replace its whole value by one that the client has computed.
    Register,
    /// Reads one key of a pair and writes the other.
    WriteSkew,
    /// Writes one key, or reads all keys.
    LongFork,
}

/// A client of the list-append workload.
#[derive(Debug)]
pub struct ListAppendClient {
    client: usize,
    keys: u32,
    shape: Shape,
    generation: u32,
    plan: Vec<Plan>,
    ops: Vec<Op>,
    next_element: u64,
}

impl ListAppendClient {
    /// Creates the workload of one client.
    pub fn new(seed: u64, client: usize) -> Self {
        let hot = Rng::stream(seed, "hot keys").chance(0.3);
        let keys = if hot { HOT_KEYS } else { KEYS };
        Self {
            client,
            keys,
            shape: Shape::Random,
            generation: 0,
            plan: Vec::new(),
            ops: Vec::new(),
            next_element: 0,
        }
    }

    /// Sets the form of the transactions.
    pub fn shaped(self, shape: Shape) -> Self {
        Self { shape, ..self }
    }

    fn append(&mut self, key: u32) -> Plan {
        self.next_element += 1;
        Plan::Append(key, (self.client as u64 + 1) * 1_000_000 + self.next_element)
    }

    /// Records the result of an operation.
    fn note(&mut self, number: usize, rows: &Rows, tag: &str) {
        let op = match self.plan[number] {
            Plan::Append(key, element) => {
                assert!(tag == "UPDATE 1", "an append to key {key} answered {tag}");
                Op::Append(key, element)
            }
            Plan::Read(key) => {
                let list = rows.first().and_then(|row| row.first()).cloned().flatten();
                let list = list.unwrap_or_default();
                let parsed = list.split(',').filter(|s| !s.is_empty()).map(|s| s.parse());
                Op::Read(key, parsed.map(|element| element.unwrap_or(u64::MAX)).collect())
            }
        };
        self.ops.push(op);
    }
}

impl Work for ListAppendClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.ops.clear();
        let first = self.generation * KEYS;
        let keys = self.keys;
        let draw = |rng: &mut Rng| (first + rng.below(u64::from(keys)) as u32, rng.chance(0.5));
        self.plan = if self.shape == Shape::Random {
            (0..rng.between(1, 4))
                .map(|_| match draw(rng) {
                    (key, true) => self.append(key),
                    (key, false) => Plan::Read(key),
                })
                .collect()
        } else {
            match (self.shape, draw(rng)) {
                (Shape::WriteSkew, (key, _)) => vec![Plan::Read(key ^ 1), self.append(key)],
                (Shape::LongFork, (key, true)) => vec![self.append(key)],
                (Shape::LongFork, (_, false)) => (first..first + keys).map(Plan::Read).collect(),
                (_, (key, true)) => vec![Plan::Read(key), self.append(key)],
                (_, (key, false)) => vec![Plan::Read(key)],
            }
        };
        self.plan.len() == 1 && rng.chance(0.7)
    }

    fn statement(&mut self, number: usize, rows: &Rows, tag: &str) -> Option<String> {
        if let Some(last) = number.checked_sub(1) {
            self.note(last, rows, tag);
        }
        Some(match self.plan.get(number)? {
            Plan::Append(key, element) if self.shape == Shape::Register => {
                let old = rows.iter().flatten().flatten().next().map_or("", String::as_str);
                format!("UPDATE lists SET v = '{old}{element},' WHERE k = {key}")
            }
            Plan::Append(key, element) => {
                format!("UPDATE lists SET v = v || '{element},' WHERE k = {key}")
            }
            Plan::Read(key) => format!("SELECT v FROM lists WHERE k = {key}"),
        })
    }

    fn end(&mut self, history: &mut History, span: Span, fate: TxnOutcome) {
        let ops = match fate {
            TxnOutcome::Committed => std::mem::take(&mut self.ops),
            // Record the planned appends: if the outcome is unknown, others may read them.
            TxnOutcome::Aborted | TxnOutcome::Unknown => {
                self.plan.iter().filter_map(append).collect()
            }
        };
        let Span { client, began, ended } = span;
        history.records.push(Record { client, began, ended, ops, fate });
        let generation = history.records.len() / GENERATION;
        self.generation = u32::try_from(generation).unwrap_or(u32::MAX).min(GENERATIONS - 1);
    }
}

fn append(plan: &Plan) -> Option<Op> {
    match plan {
        Plan::Append(key, element) => Some(Op::Append(*key, *element)),
        Plan::Read(_) => None,
    }
}
