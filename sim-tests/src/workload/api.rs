//! Clients that use the API: batches, streams, cursors and open transactions, with timeouts, slow readers and abandoned calls.
//!
//! Only 40003 counts as an unknown outcome here. So the checkers find a call that has committed in spite of another error.

use std::cell::RefCell;
use std::mem::take;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::api::message::{
    ApiAnswer, ApiCall, ApiRequest, ApiStatement, CallOptions, Ending, UNKNOWN_ID,
};
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::callers::{CallerScript, CallerStep, PlannedCall};
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows, World, decode_rows};

use super::driver::Work;
use crate::extra::Setting;
use crate::finding::{Oracle, Violation};
use crate::history::{Fate, History, Span};
use crate::insist::insist;

/// The table of [`Poster`]. It has no key, so a repeated write shows.
pub const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS postings (id bigint, amount int)";
/// Returns the batches that are incomplete or repeated.
pub const AUDIT: &str =
    "SELECT id, count(*) FROM postings GROUP BY id HAVING count(*) <> 2 OR sum(amount) <> 0";
const IDLE_MS_MAX: u64 = 2_000;
/// The rows of a stream that needs flow control.
const STREAM_ROWS: usize = 60;

/// Returns the time after which the nodes of a seed end an idle transaction.
pub fn idle_timeout(seed: u64) -> Duration {
    Duration::from_millis(Rng::stream(seed, "idle callers").between(50, IDLE_MS_MAX))
}

/// Checks that no session of the API remains after its callers have ended.
///
/// # Errors
///
/// [`Oracle::Liveness`] if one does.
pub fn check_idle(world: &mut World) -> Result<(), Violation> {
    world.run_for(Duration::from_millis(2 * IDLE_MS_MAX));
    let left = insist(
        world,
        &["SELECT state, query FROM pg_stat_activity WHERE application_name = 'api'".to_owned()],
    )?;
    if left.is_empty() {
        Ok(())
    } else {
        Err(Violation::new(Oracle::Liveness, format!("sessions of the API remain: {left:?}")))
    }
}

/// Sends the queries of another client as calls.
pub struct OverApi {
    script: Box<dyn ClientScript>,
    history: Rc<RefCell<History>>,
    rng: Rng,
    node: NodeId,
    /// The id of the open transaction, or empty.
    transaction: String,
    /// The query that is running.
    sql: String,
    /// Whether it tries to commit a transaction after an error of the node.
    commits_failure: bool,
    /// The earlier pages of a cursor.
    rows: Rows,
}

impl OverApi {
    /// Wraps the script of a client.
    pub fn boxed(
        setting: &Setting,
        client: usize,
        script: Box<dyn ClientScript>,
    ) -> Box<dyn CallerScript> {
        let (history, rng) =
            (Rc::clone(&setting.history), Rng::stream(setting.seed, &format!("caller {client}")));
        let (node, transaction, sql, commits_failure, rows) = Default::default();
        Box::new(Self { script, history, rng, node, transaction, sql, commits_failure, rows })
    }

    fn plan(&mut self, call: ApiCall) -> CallerStep {
        let rng = &mut self.rng;
        let mut rarely =
            |share, us| rng.chance(share).then(|| Duration::from_micros(rng.below(us)));
        let settings = vec![("application_name".to_owned(), "api".to_owned())];
        let options = CallOptions {
            transaction: self.transaction.clone(),
            settings,
            timeout: rarely(0.05, 8_000),
            ..CallOptions::default()
        };
        CallerStep::Call(Box::new(PlannedCall {
            node: self.node,
            request: ApiRequest {
                origin: Default::default(),
                credential: Default::default(),
                call,
                options,
            },
            timeout: rarely(0.01, 8_000).unwrap_or(Duration::from_secs(15)),
            reading: rarely(0.3, 200_000).unwrap_or_default(),
        }))
    }

    fn call_of(&mut self, sql: &str) -> ApiCall {
        match sql {
            "BEGIN" => ApiCall::Begin,
            "ROLLBACK" if !self.commits_failure => ApiCall::End(Ending::Rollback),
            "COMMIT" | "ROLLBACK" => ApiCall::End(Ending::Commit),
            _ if sql.starts_with("SELECT") && !sql.contains(';') && self.rng.chance(0.4) => {
                ApiCall::Stream(ApiStatement::plain(sql), self.rng.below(3) as u32)
            }
            _ => ApiCall::Run(sql.split(';').map(ApiStatement::plain).collect()),
        }
    }

    fn failed(&mut self, mut error: SqlError) -> Outcome {
        self.rows.clear();
        // These errors come from a statement, so its transaction has failed.
        self.commits_failure =
            matches!(&error.state.0, b"40001" | b"40P01") && self.rng.chance(0.5);
        if matches!(
            error.state,
            sqlstate::ADMIN_SHUTDOWN
                | sqlstate::CANNOT_CONNECT_NOW
                | sqlstate::OBJECT_IN_USE
                | UNKNOWN_ID
        ) {
            error.state = sqlstate::SERIALIZATION_FAILURE;
        }
        Outcome::Failed { error, in_block: !self.transaction.is_empty() }
    }
}

impl CallerScript for OverApi {
    fn next(
        &mut self,
        now: Mono,
        nodes: &[NodeId],
        answer: Option<Result<ApiAnswer, SqlError>>,
    ) -> CallerStep {
        if matches!(self.sql.as_str(), "COMMIT" | "ROLLBACK") {
            self.transaction.clear();
        }
        let outcome = match answer {
            None => Outcome::Connected,
            Some(Err(error)) => self.failed(error),
            Some(Ok(ApiAnswer { results, id, .. })) => {
                self.rows
                    .extend(results.iter().flat_map(|result| &result.rows).flat_map(decode_rows));
                if self.sql == "BEGIN" {
                    self.transaction = id;
                } else if self.sql == "ROLLBACK" && self.commits_failure {
                    self.history
                        .borrow_mut()
                        .wrong_answers
                        .push("a failed transaction was committed".to_owned());
                } else if !id.is_empty() {
                    let rows_max = self.rng.below(4) as u32;
                    return self.plan(ApiCall::Fetch(id, rows_max));
                }
                Outcome::Done {
                    rows: take(&mut self.rows),
                    tags: results.into_iter().map(|result| result.tag).collect(),
                }
            }
        };
        match self.script.next(now, outcome) {
            Next::Query(sql) => {
                if self.transaction.is_empty() {
                    self.node = nodes[self.rng.below(nodes.len() as u64) as usize];
                }
                let call = self.call_of(&sql);
                self.sql = sql;
                self.plan(call)
            }
            Next::Sleep(time) => CallerStep::Sleep(time),
            // The caller vanishes without a word.
            Next::Reconnect => {
                self.transaction.clear();
                CallerStep::Sleep(Duration::ZERO)
            }
            Next::Done => CallerStep::Done,
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Task {
    Post,
    Verify(Fate),
    Download,
}

/// Writes two rows with a batch. After an error it checks that they are missing. Sometimes it reads a large result.
#[derive(Debug)]
pub struct Poster {
    id: u64,
    task: Task,
    wrong: Option<String>,
}

impl Poster {
    /// Creates the client with this number.
    pub fn new(client: usize) -> Self {
        Self { id: client as u64 * 1_000_000, task: Task::Post, wrong: None }
    }
}

impl Work for Poster {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.task = match self.task {
            Task::Verify(fate) if fate == Fate::Aborted || rng.chance(0.1) => Task::Verify(fate),
            _ if rng.chance(0.05) => Task::Download,
            _ => Task::Post,
        };
        self.id += u64::from(matches!(self.task, Task::Post));
        true
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        let id = self.id;
        let is_right = match (self.task, step) {
            (Task::Post, 0) => {
                return Some(format!(
                    "INSERT INTO postings VALUES ({id}, 1); INSERT INTO postings VALUES ({id}, -1)"
                ));
            }
            (Task::Verify(_), 0) => {
                return Some(format!("SELECT amount FROM postings WHERE id = {id}"));
            }
            (Task::Download, 0) => {
                return Some(format!(
                    "SELECT g, repeat('x', 10000) FROM generate_series(1, {STREAM_ROWS}) g"
                ));
            }
            (Task::Post | Task::Verify(Fate::Unknown), _) => true,
            (Task::Verify(fate), _) => rows.len() == 2 * usize::from(fate == Fate::Committed),
            (Task::Download, _) => rows
                .iter()
                .map(|row| row[0].clone())
                .eq((1..=STREAM_ROWS).map(|n| Some(n.to_string()))),
        };
        self.wrong =
            (!is_right).then(|| format!("{:?} of batch {id} has {} rows", self.task, rows.len()));
        None
    }

    fn end(&mut self, history: &mut History, _: Span, fate: Fate) {
        history.wrong_answers.extend(self.wrong.take());
        self.task = match self.task {
            Task::Post => Task::Verify(fate),
            Task::Verify(_) if fate != Fate::Committed => self.task,
            Task::Verify(_) | Task::Download => Task::Post,
        };
    }
}
