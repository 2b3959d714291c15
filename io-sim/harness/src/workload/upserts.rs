//! Upsert workload: clients of all nodes count and claim with INSERT … ON CONFLICT, at all isolation levels.
//!
//! Counters are also removed, with their value. So inserts of a new row, updates of an existing one and deletes meet.

use shardforge_core::base::rng::Rng;
use shardforge_io_sim::Rows;

use super::driver::Work;
use crate::history::{Claim, Count, History, Span, TxnOutcome};

/// The number of tables with counters, and of counters in each.
const TABLES: u64 = 2;
const COUNTERS: u64 = 3;
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

/// Returns the statements that create the tables. One has a primary key, the other only a unique index.
pub fn schema() -> Vec<String> {
    [
        "CREATE TABLE IF NOT EXISTS counts0 (id int PRIMARY KEY, n bigint NOT NULL)",
        "CREATE TABLE IF NOT EXISTS counts1 (n bigint NOT NULL, id int UNIQUE)",
        "CREATE TABLE IF NOT EXISTS claims (id bigint PRIMARY KEY, client int NOT NULL)",
    ]
    .map(str::to_owned)
    .to_vec()
}

/// Returns the queries that read the counters, by table, and the one that reads the claims.
pub fn read_all() -> ([String; TABLES as usize], String) {
    let counts =
        [0, 1].map(|table| format!("SELECT {table} * {COUNTERS} + id, n FROM counts{table}"));
    (counts, "SELECT id, client FROM claims".to_owned())
}

/// What a transaction of an [`UpsertsClient`] does.
#[derive(Clone, Copy, Debug)]
enum Task {
    /// Increments counters of one table.
    Count,
    /// Removes a counter.
    Remove,
    /// Claims an item that has no owner yet.
    Claim,
}

/// A client that counts and claims.
#[derive(Debug)]
pub struct UpsertsClient {
    client: u64,
    task: Task,
    table: u64,
    /// The counters that the transaction changes.
    ids: Vec<u64>,
    /// The item to claim. All clients claim the same ones in the same order.
    item: u64,
    statements: Vec<String>,
    removed: i64,
    is_won: bool,
}

impl UpsertsClient {
    /// Creates the workload of one client.
    pub fn new(client: usize) -> Self {
        Self {
            client: client as u64,
            task: Task::Count,
            table: 0,
            ids: Vec::new(),
            item: 0,
            statements: Vec::new(),
            removed: 0,
            is_won: false,
        }
    }

    fn change(&self) -> String {
        let Self { table, ids, item, client, .. } = self;
        match self.task {
            Task::Count => {
                let rows: Vec<String> = ids.iter().map(|id| format!("({id}, 1)")).collect();
                format!(
                    "INSERT INTO counts{table} (id, n) VALUES {} \
                     ON CONFLICT (id) DO UPDATE SET n = counts{table}.n + excluded.n",
                    rows.join(", ")
                )
            }
            Task::Remove => format!("DELETE FROM counts{table} WHERE id = {} RETURNING n", ids[0]),
            Task::Claim => {
                format!("INSERT INTO claims VALUES ({item}, {client}) ON CONFLICT DO NOTHING")
            }
        }
    }
}

impl Work for UpsertsClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        (self.removed, self.is_won) = (0, false);
        self.task = match rng.below(10) {
            0 | 1 => Task::Remove,
            2 | 3 => Task::Claim,
            _ => Task::Count,
        };
        self.table = rng.below(TABLES);
        let first = rng.below(COUNTERS);
        let count = 1 + rng.below(COUNTERS);
        self.ids = (0..count).map(|n| (first + n) % COUNTERS).collect();
        if matches!(self.task, Task::Remove) {
            self.ids.truncate(1);
        }
        if matches!(self.task, Task::Claim) {
            self.item += 1;
        }
        // The value of a removed counter must arrive before the commit.
        let is_single = !matches!(self.task, Task::Remove) && rng.chance(0.4);
        let level = LEVELS[rng.below(3) as usize];
        self.statements = match is_single {
            true => vec![self.change()],
            false => vec![format!("SET TRANSACTION ISOLATION LEVEL {level}"), self.change()],
        };
        is_single
    }

    fn statement(&mut self, step: usize, rows: &Rows, tag: &str) -> Option<String> {
        if step == self.statements.len() {
            let number = rows.first().and_then(|row| row.first()?.as_ref()?.parse().ok());
            self.removed = number.unwrap_or(0);
            self.is_won = tag == "INSERT 0 1";
        }
        self.statements.get(step).cloned()
    }

    fn end(&mut self, history: &mut History, _: Span, fate: TxnOutcome) {
        if fate == TxnOutcome::Aborted {
            return;
        }
        let first = self.table * COUNTERS;
        let ids = self.ids.clone();
        let count = |amount| {
            let counter = move |id: &u64| first + id;
            ids.iter().map(move |id| Count { counter: counter(id), amount, fate })
        };
        match self.task {
            Task::Count => history.upserts.counts.extend(count(1)),
            Task::Remove => history.upserts.counts.extend(count(-self.removed)),
            Task::Claim => {
                let item = self.item;
                let client = self.client;
                let is_won = self.is_won;
                history.upserts.claims.push(Claim { item, client, is_won, fate });
            }
        }
    }
}
