//! The statistics of a node's statements and databases, and the records for its logs and traces.
//!
//! The time does not advance within an input, so a short statement would take none. Its duration is therefore counted after the
//! input, when the shell has measured that (`Telemetry::count_ended`).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use shardforge_base::error::SqlState;
use shardforge_base::map::stable_hash;
use shardforge_base::sync::ShortLock;
use shardforge_base::time::{Mono, Now, Wall};
use shardforge_base::trace::{TraceParent, TracedStep};
use shardforge_parser::fingerprint;

/// With more statements, the tenth that has not run for the longest time is removed.
const STATEMENTS_MAX: usize = 5_000;

/// A statement that is logged or traced. It contains no literal, parameter, row or error message.
#[derive(Clone, Debug)]
pub struct StatementRecord {
    /// Its text without literals. Empty after a syntax error.
    pub query: String,
    /// The current role.
    pub user: String,
    /// The database.
    pub database: String,
    /// The client's `host:port`.
    pub client: String,
    /// The process number of the session.
    pub process: u32,
    /// Its start.
    pub began: Now,
    /// The time until the last input that it has needed.
    pub duration: Duration,
    /// The rows that it has returned or changed.
    pub rows: u64,
    /// Its error.
    pub state: Option<SqlState>,
    /// How often the node has repeated its transaction.
    pub retries: u8,
    /// Whether it has reached `log_min_duration_statement`.
    pub is_slow: bool,
    /// Set if it ends a notable transaction: `aborted`, `retried`, `slow`, `prepared` or `finished`, and its duration.
    pub transaction: Option<(&'static str, Duration)>,
    /// Set if it is traced: the client's span, and the steps.
    pub trace: Option<(Option<TraceParent>, Vec<TracedStep>)>,
}

/// A duration for a histogram.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Timed {
    /// Of a successful statement.
    Statement,
    /// Of a commit with writes.
    Commit,
}

/// The executions of a statement. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Executions {
    pub calls: u64,
    pub rows: u64,
    pub total: f64,
    pub squares: f64,
    pub min: f64,
    pub max: f64,
    /// The time of the last one.
    used: Mono,
}

/// A row of `pg_stat_statements`.
#[derive(Debug)]
pub struct StatementCounters {
    /// The OIDs of the role and the database.
    pub owner: (u32, u32),
    pub query: String,
    pub executions: ShortLock<Executions>,
}

/// A row of `pg_stat_database`.
#[derive(Clone, Copy, Debug, Default)]
pub struct DatabaseCounters {
    pub commits: u64,
    pub rollbacks: u64,
    pub deadlocks: u64,
    pub sessions: u64,
    /// Rows that were returned, inserted, updated and deleted.
    pub rows: [u64; 4],
    /// The time of the last `pg_stat_reset`.
    pub reset: Option<Wall>,
}

/// The id of a statement in the statistics and in the logs.
pub fn query_id(query: &str) -> i64 {
    stable_hash(query.as_bytes()).cast_signed()
}

type Statements = BTreeMap<(i64, (u32, u32)), Arc<StatementCounters>>;
/// A statement with its duration so far and its rows. Without a statement it is a commit.
type Ended = (Option<Arc<StatementCounters>>, Duration, u64);

/// The counters of all cells of a node.
#[derive(Default)]
pub struct NodeCounters {
    pub statements: ShortLock<Statements>,
    pub databases: ShortLock<BTreeMap<u32, Arc<ShortLock<DatabaseCounters>>>>,
}

impl NodeCounters {
    /// Returns the counters of a statement.
    pub fn of_statement(&self, owner: (u32, u32), sql: &str, now: Mono) -> Arc<StatementCounters> {
        let query = fingerprint(sql);
        let mut all = self.statements.lock();
        let key = (query_id(&query), owner);
        if STATEMENTS_MAX <= all.len() && !all.contains_key(&key) {
            let mut ages = Vec::from_iter(
                all.iter().map(|(key, counters)| (counters.executions.lock().used, *key)),
            );
            for (_, key) in ages.select_nth_unstable(STATEMENTS_MAX / 10).0 {
                all.remove(key);
            }
        }
        let new = || {
            Arc::new(StatementCounters {
                owner,
                query,
                executions: ShortLock::new(Executions { used: now, ..Executions::default() }),
            })
        };
        Arc::clone(all.entry(key).or_insert_with(new))
    }
}

/// What a cell has not counted yet.
#[derive(Default)]
pub struct Telemetry {
    /// What has ended in this input.
    pub ended: RefCell<Vec<Ended>>,
}

impl Telemetry {
    /// Counts what has ended in an input. `now` is its start, and they share the time that it `took`.
    pub fn count_ended(&self, now: Mono, took: Duration, observe: &mut dyn FnMut(Timed, f64)) {
        let mut ended = self.ended.borrow_mut();
        let share = took.as_secs_f64() / ended.len() as f64;
        while let Some((statement, before, rows)) = ended.pop() {
            let seconds = before.as_secs_f64() + share;
            observe(if statement.is_some() { Timed::Statement } else { Timed::Commit }, seconds);
            let Some(statement) = statement else { continue };
            let executions = &mut *statement.executions.lock();
            let ms = 1_000.0 * seconds;
            (executions.min, executions.max) = (
                if executions.calls == 0 { ms } else { executions.min.min(ms) },
                executions.max.max(ms),
            );
            (executions.calls, executions.rows, executions.total, executions.squares) = (
                executions.calls + 1,
                executions.rows + rows,
                executions.total + ms,
                executions.squares + ms * ms,
            );
            executions.used = now;
        }
    }
}
