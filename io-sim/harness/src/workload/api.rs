//! Clients that use the API: batches, streams, cursors, exports, loads and open transactions, with timeouts, slow readers and abandoned calls.
//!
//! Only 40003 counts as an unknown outcome here. So the checkers find a call that has committed in spite of another error.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::mem::take;
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::api::bulk::{ApiLoad, LoadPiece, RowFormat, binary_header};
use shardforge_core::api::message::{
    ApiAnswer, ApiCall, ApiRequest, ApiResult, ApiStatement, CallOptions, Ending, UNKNOWN_ID,
};
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::callers::{CallerScript, CallerStep, PlannedCall};
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows, World, decode_rows};

use super::driver::Work;
use crate::finding::{Checker, Violation};
use crate::history::{History, Span, TxnOutcome};
use crate::optional_workloads::Setting;
use crate::retry::retry;

/// The table of [`ApiClient`]. It has no key, so a repeated write shows.
pub const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS postings (id bigint, amount int)";
/// Returns the batches that are incomplete or repeated.
pub const AUDIT: &str =
    "SELECT id, count(*) FROM postings GROUP BY id HAVING count(*) <> 2 OR sum(amount) <> 0";
/// [`ApiClient`] writes this before the id of a batch that is sent as a load.
const LOAD: &str = "LOAD ";
/// The start of the query that may be sent as an export.
const DOWNLOAD: &str = "SELECT g, repeat('x', 10000)";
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
/// [`Checker::Liveness`] if one does.
pub fn check_idle(world: &mut World) -> Result<(), Violation> {
    world.run_for(Duration::from_millis(2 * IDLE_MS_MAX));
    let left = retry(
        world,
        &["SELECT state, query FROM pg_stat_activity WHERE application_name = 'api'".to_owned()],
    )?;
    if left.is_empty() {
        Ok(())
    } else {
        Err(Violation::new(Checker::Liveness, format!("sessions of the API remain: {left:?}")))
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
    /// The pieces of the next call.
    pieces: VecDeque<LoadPiece>,
    /// Whether the running call is a load without its end.
    is_cut: bool,
    /// The format, if the running call is an export.
    export: Option<RowFormat>,
}

impl OverApi {
    /// Wraps the script of a client.
    pub fn boxed(
        setting: &Setting,
        client: usize,
        script: Box<dyn ClientScript>,
    ) -> Box<dyn CallerScript> {
        let history = Rc::clone(&setting.history);
        let rng = Rng::stream(setting.seed, &format!("caller {client}"));
        let (node, transaction, sql, commits_failure, rows, pieces, is_cut, export) =
            Default::default();
        Box::new(Self {
            script,
            history,
            rng,
            node,
            transaction,
            sql,
            commits_failure,
            rows,
            pieces,
            is_cut,
            export,
        })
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
            pieces: take(&mut self.pieces),
        }))
    }

    fn call_of(&mut self, sql: &str) -> ApiCall {
        (self.is_cut, self.export) = (false, None);
        match sql {
            _ if sql.starts_with(LOAD) => self.load(&sql[LOAD.len()..]),
            _ if sql.starts_with(DOWNLOAD) && self.rng.chance(0.6) => {
                let format = self.format();
                self.export = Some(format);
                ApiCall::Export(ApiStatement::plain(sql), format)
            }
            "BEGIN" => ApiCall::Begin,
            "ROLLBACK" if !self.commits_failure => ApiCall::End(Ending::Rollback),
            "COMMIT" | "ROLLBACK" => ApiCall::End(Ending::Commit),
            _ if sql.starts_with("SELECT") && !sql.contains(';') && self.rng.chance(0.4) => {
                ApiCall::Stream(ApiStatement::plain(sql), self.rng.below(3) as u32)
            }
            _ => ApiCall::Run(sql.split(';').map(ApiStatement::plain).collect()),
        }
    }

    fn format(&mut self) -> RowFormat {
        if self.rng.chance(0.5) { RowFormat::Binary } else { RowFormat::Csv }
    }

    /// Plans the load of a batch in pieces of random lengths. Some loads lack their end, and perhaps rows too.
    fn load(&mut self, id: &str) -> ApiCall {
        let format = self.format();
        let row = |amount: i32| match format {
            RowFormat::Csv => format!("{id},{amount}\n").into_bytes(),
            RowFormat::Binary => {
                let id_length = (id.len() as i32).to_be_bytes();
                let four = 4i32.to_be_bytes();
                [&[0u8, 2][..], &id_length, id.as_bytes(), &four, &amount.to_be_bytes()].concat()
            }
        };
        let header = match format {
            RowFormat::Csv => b"id,amount\n".to_vec(),
            RowFormat::Binary => binary_header(&[true, false]),
        };
        let length = self.rng.between(3, 40) as usize;
        for part in [header, row(1), row(-1)] {
            self.pieces
                .extend(part.chunks(length).map(|piece| LoadPiece::Rows(piece.to_vec().into())));
        }
        self.is_cut = self.rng.chance(0.2);
        match self.is_cut {
            true => self.pieces.truncate(self.pieces.len() - self.rng.below(3) as usize),
            false => self.pieces.push_back(LoadPiece::End),
        }
        ApiCall::Load(ApiLoad { table: "postings".to_owned(), columns: Vec::new(), format })
    }

    fn failed(&mut self, mut error: SqlError) -> Outcome {
        // A load without its end is absent, also if its answer was lost.
        if self.is_cut && error.state == sqlstate::STATEMENT_COMPLETION_UNKNOWN {
            error.state = sqlstate::QUERY_CANCELED;
        }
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

        // Convert the answer to an outcome for the script. An open cursor is first fetched to its end.
        let outcome = match answer {
            None => Outcome::Connected,
            Some(Err(error)) => self.failed(error),
            Some(Ok(ApiAnswer { results, id, .. })) => {
                self.rows.extend(rows_of(&results, self.export));
                if self.is_cut {
                    let wrong = "a load without its end was committed".to_owned();
                    self.history.borrow_mut().wrong_answers.push(wrong);
                } else if self.sql == "BEGIN" {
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

        // Convert the script's next step to a call. Outside of a transaction, any node can get it.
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

/// Returns the rows of an answer. Of an export it returns only the first column, which is an integer.
fn rows_of(results: &[ApiResult], export: Option<RowFormat>) -> Rows {
    let blocks = results.iter().flat_map(|result| &result.rows);
    let Some(format) = export else { return blocks.flat_map(decode_rows).collect() };
    let rows = blocks.flat_map(|block| {
        let starts = [&0].into_iter().chain(&block.ends);
        starts
            .zip(&block.ends)
            .map(move |(start, end)| &block.bytes[*start as usize..*end as usize])
    });
    let first = |row: &[u8]| match format {
        RowFormat::Csv => String::from_utf8_lossy(row).split(',').next().map(str::to_owned),
        RowFormat::Binary => Some(i32::from_be_bytes(*row.get(6..)?.first_chunk()?).to_string()),
    };
    rows.skip(usize::from(format == RowFormat::Csv)).map(|row| vec![first(row)]).collect()
}

#[derive(Clone, Copy, Debug)]
enum Task {
    Post,
    Verify(TxnOutcome),
    Download,
}

/// Writes two rows with a batch or a load. After an error it checks that they are missing. Sometimes it reads a large result.
#[derive(Debug)]
pub struct ApiClient {
    id: u64,
    task: Task,
    wrong: Option<String>,
}

impl ApiClient {
    /// Creates the client with this number.
    pub fn new(client: usize) -> Self {
        Self { id: client as u64 * 1_000_000, task: Task::Post, wrong: None }
    }
}

impl Work for ApiClient {
    fn begin(&mut self, rng: &mut Rng) -> bool {
        self.task = match self.task {
            Task::Verify(fate) if fate == TxnOutcome::Aborted || rng.chance(0.1) => {
                Task::Verify(fate)
            }
            _ if rng.chance(0.05) => Task::Download,
            _ => Task::Post,
        };
        self.id += u64::from(matches!(self.task, Task::Post));
        true
    }

    fn statement(&mut self, step: usize, rows: &Rows, _: &str) -> Option<String> {
        let id = self.id;
        let is_right = match (self.task, step) {
            (Task::Post, 0) if id.is_multiple_of(3) => return Some(format!("{LOAD}{id}")),
            (Task::Post, 0) => {
                return Some(format!(
                    "INSERT INTO postings VALUES ({id}, 1); INSERT INTO postings VALUES ({id}, -1)"
                ));
            }
            (Task::Verify(_), 0) => {
                return Some(format!("SELECT amount FROM postings WHERE id = {id}"));
            }
            (Task::Download, 0) => {
                return Some(format!("{DOWNLOAD} FROM generate_series(1, {STREAM_ROWS}) g"));
            }
            (Task::Post | Task::Verify(TxnOutcome::Unknown), _) => true,
            (Task::Verify(fate), _) => rows.len() == 2 * usize::from(fate == TxnOutcome::Committed),
            (Task::Download, _) => rows
                .iter()
                .map(|row| row[0].clone())
                .eq((1..=STREAM_ROWS).map(|n| Some(n.to_string()))),
        };
        self.wrong =
            (!is_right).then(|| format!("{:?} of batch {id} has {} rows", self.task, rows.len()));
        None
    }

    fn end(&mut self, history: &mut History, _: Span, fate: TxnOutcome) {
        history.wrong_answers.extend(self.wrong.take());
        self.task = match self.task {
            Task::Post => Task::Verify(fate),
            Task::Verify(_) if fate != TxnOutcome::Committed => self.task,
            Task::Verify(_) | Task::Download => Task::Post,
        };
    }
}
