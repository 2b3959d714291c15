//! Sends the statements of a call to a session and collects the replies, with cancellation and flow control.

use std::future::poll_fn;
use std::mem::take;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;

use super::call::RunningCall;
use super::message::{ApiEvent, ApiResult, ApiStatement};
use super::server::cancelled;
use super::transfer::joined;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::time::Mono;
use shardforge_session::internal_session::InternalSession;
use shardforge_sql::protocol::{ClientReply, ClientRequest};

/// The results of a call that is not streamed.
const RESULT_BYTES_MAX: usize = 16 << 20;
/// Larger results count towards a budget of all calls. Smaller ones cost less than their session.
const FREE_BYTES: usize = 256 << 10;
/// A stream sends a part when it has this size.
const PART_BYTES: usize = 64 << 10;
/// The same for an export.
const BULK_PART_BYTES: usize = 256 << 10;
/// A stream waits while the shell has so many of its events.
const UNCONFIRMED_MAX: usize = 4;
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// A session ignores a cancel request between two messages, so it is repeated.
const CANCEL_EVERY: Duration = Duration::from_millis(5);

/// The result of a portal, and whether it may have more rows.
pub(super) type ResultPart = (ApiResult, bool);

impl RunningCall<'_> {
    /// Opens a session with the options of the call.
    pub(super) async fn open(&mut self) -> Result<InternalSession, SqlError> {
        let internal_session = InternalSession::open(self.instance, self.caller.clone());
        let database = Some(self.options.database.as_str()).filter(|name| !name.is_empty());
        internal_session.send([ClientRequest::Startup {
            user: self.caller.principal.name.clone(),
            database: database.unwrap_or("postgres").to_owned(),
            parameters: self.options.settings.clone(),
        }]);
        self.collect(&internal_session).await?;
        Ok(internal_session)
    }

    /// Runs a statement that begins or ends a transaction. Returns its tag.
    pub(super) async fn command(
        &mut self,
        internal_session: &InternalSession,
        sql: &str,
    ) -> Result<String, SqlError> {
        self.check_stop()?;
        internal_session.send([ClientRequest::Query(sql.to_owned())]);
        Ok(self.collect(internal_session).await?.0.tag)
    }

    /// Runs each statement with each of its sets of parameters.
    pub(super) async fn run_all(
        &mut self,
        internal_session: &InternalSession,
        statements: &[ApiStatement],
    ) -> Result<Vec<ApiResult>, SqlError> {
        let mut results = Vec::new();
        for statement in statements {
            for (number, values) in statement.parameter_sets.iter().enumerate() {
                let sql = (number == 0).then_some(statement.sql.as_str());
                results.push(self.start_portal(internal_session, sql, values, "", 0).await?.0);
                // Many short statements would keep other clients waiting.
                if results.len().is_multiple_of(8) {
                    self.instance.services.clock.pause().await;
                }
            }
        }
        self.instance.services.clock.resume_foreground();
        Ok(results)
    }

    /// Creates a portal and runs it. Without a text it uses the statement of the last portal.
    pub(super) async fn start_portal(
        &mut self,
        internal_session: &InternalSession,
        sql: Option<&str>,
        values: &[Option<Bytes>],
        portal: &str,
        rows_max: u32,
    ) -> Result<ResultPart, SqlError> {
        self.check_stop()?;
        let parse = |sql: &str| ClientRequest::Parse {
            name: String::new(),
            sql: sql.to_owned(),
            parameter_types: Vec::new(),
        };
        internal_session.send(sql.map(parse).into_iter().chain([ClientRequest::Bind {
            portal: portal.to_owned(),
            statement: String::new(),
            parameter_formats: Vec::new(),
            parameters: values.to_vec(),
            result_formats: Vec::new(),
        }]));
        self.run_portal(internal_session, portal, rows_max).await
    }

    pub(super) async fn run_portal(
        &mut self,
        internal_session: &InternalSession,
        portal: &str,
        rows_max: u32,
    ) -> Result<ResultPart, SqlError> {
        let execute = ClientRequest::Execute { portal: portal.to_owned(), rows_max };
        internal_session.send([
            ClientRequest::DescribePortal(portal.to_owned()),
            execute,
            ClientRequest::Sync,
        ]);
        self.collect(internal_session).await
    }

    pub(super) async fn close_portal(
        &mut self,
        internal_session: &InternalSession,
        portal: &str,
    ) -> Result<(), SqlError> {
        internal_session.send([ClientRequest::ClosePortal(portal.to_owned()), ClientRequest::Sync]);
        self.collect(internal_session).await.map(drop)
    }

    /// Fails if the call was cancelled, or its time is over.
    pub(super) fn check_stop(&self) -> Result<(), SqlError> {
        if self.deadline <= self.instance.services.clock.now().mono {
            self.control.stop.borrow_mut().get_or_insert_with(|| cancelled("statement timeout"));
        }
        self.control.stop.borrow().clone().map_or(Ok(()), Err)
    }

    /// Takes the replies up to ReadyForQuery. A cancelled statement that succeeds anyway is a success, because it may have committed.
    pub(super) async fn collect(
        &mut self,
        internal_session: &InternalSession,
    ) -> Result<ResultPart, SqlError> {
        internal_session.handle.trace(self.options.trace_parent);
        let mut result = ApiResult::default();
        let mut has_more = false;
        let mut failure = None;
        let mut is_loading = false;
        loop {
            let reply = self.next_reply(internal_session).await.unwrap_or_else(|| {
                ClientReply::Fatal(SqlError::new(
                    sqlstate::ADMIN_SHUTDOWN,
                    "the session of the transaction has ended",
                ))
            });
            self.bytes += match &reply {
                ClientReply::RowDescription(columns) => 128 * columns.len(),
                ClientReply::Notice(_, notice) => 256 + notice.size_bytes(),
                ClientReply::DataRows(_)
                | ClientReply::CopyData(_)
                | ClientReply::CommandComplete(_) => reply.size_bytes(),
                _ => 0, // not kept
            };
            match reply {
                ClientReply::BackendKeyData { process, .. } => {
                    internal_session.process.set(process)
                }
                ClientReply::RowDescription(columns) => result.columns = columns.to_vec(),
                ClientReply::DataRows(rows) => {
                    self.rows += rows.ends.len() as u64;
                    result.rows.push(rows);
                }
                ClientReply::CopyData(lines) => {
                    self.rows += lines.len() as u64;
                    result.rows.push(joined(&lines));
                }
                ClientReply::CopyInResponse(..) => {
                    let is_first = !std::mem::replace(&mut is_loading, true);
                    self.want_rows(internal_session, is_first.then(|| take(&mut result.columns)));
                }
                ClientReply::Notice(severity, notice) => result.notices.push((severity, notice)),
                ClientReply::CommandComplete(tag) => result.tag = tag,
                ClientReply::PortalSuspended => has_more = true,
                ClientReply::Error(error) if error.state == sqlstate::QUERY_CANCELED => {
                    failure = self.check_stop().err().or(Some(error));
                }
                ClientReply::Error(error) => failure = Some(error),
                // A session reports a statement without a block only after its commit.
                ClientReply::Fatal(_) if failure.is_none() && !result.tag.is_empty() => {
                    return Ok((result, has_more));
                }
                ClientReply::Fatal(error) => return Err(failure.unwrap_or(error)),
                ClientReply::ReadyForQuery(_) => {
                    self.has_failed_block |= failure.is_some();
                    return failure.map_or(Ok((result, has_more)), Err);
                }
                _ => {} // confirmations and settings
            }
            self.limit(&mut result);
        }
    }

    /// Sends a part of a stream if it is large enough. Stops another call if its results are too large.
    fn limit(&mut self, result: &mut ApiResult) {
        let part_bytes = if self.is_bulk { BULK_PART_BYTES } else { PART_BYTES };
        if self.is_streamed && part_bytes <= self.bytes {
            let columns = result.columns.clone();
            let rows = take(&mut result.rows);
            let notices = take(&mut result.notices);
            self.emit(ApiEvent::Part(ApiResult { columns, rows, tag: String::new(), notices }));
            (self.bytes, self.has_sent_rows) = (0, true);
        } else if RESULT_BYTES_MAX < self.bytes {
            let error =
                SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "the result is larger than 16 MiB");
            self.control.interrupt(error.hint("Request a stream."));
        } else if FREE_BYTES.max(self.reserved_bytes) < self.bytes {
            self.reserve();
        }
    }

    /// Accounts for the results so far. Stops the call if its role has too many.
    fn reserve(&mut self) {
        let role = self.caller.principal.oid;
        let more = self.bytes - self.reserved_bytes;
        if self.server.results.borrow_mut().take(role, more) {
            self.reserved_bytes = self.bytes;
        } else {
            let message = "too many large results of this role are being computed";
            let error = SqlError::new(sqlstate::OUT_OF_MEMORY, message);
            self.control.interrupt(error.hint("Request a stream, or make fewer calls at a time."));
        }
    }

    pub(super) fn emit(&mut self, event: ApiEvent) {
        self.control.unconfirmed.update(|count| count + 1);
        self.emitted = self.instance.services.clock.now().mono;
        (self.server.emit)(self.token, event);
    }

    /// Waits for a reply, and for a slow caller. Returns `None` if the session has ended.
    async fn next_reply(&mut self, internal_session: &InternalSession) -> Option<ClientReply> {
        let services = &self.instance.services;
        let control = self.control;
        let is_blocked = || UNCONFIRMED_MAX <= control.unconfirmed.get();
        loop {
            let now = services.clock.now().mono;
            let is_stopped = self.check_stop().is_err();
            let was_blocked = is_blocked();
            let is_up_to_caller = was_blocked || control.is_starved();
            // Find when to act without a reply: to repeat a cancellation, to end an idle call, or to report progress.
            let due = match (self.is_streamed, is_up_to_caller) {
                _ if is_stopped => now + CANCEL_EVERY,
                (true, true) => self.emitted + services.server.borrow().api_idle_timeout,
                (true, false) => self.emitted + PROGRESS_EVERY,
                (false, _) => Mono::MAX,
            };
            if is_stopped {
                services.clock.urgently(|| internal_session.handle.cancel());
            } else if due <= now {
                match was_blocked {
                    true => control.interrupt(cancelled("a caller that does not read")),
                    false if is_up_to_caller => {
                        control.interrupt(cancelled("a caller that does not send"))
                    }
                    false => self.emit(ApiEvent::Progress(now.since(self.began), self.rows)),
                }
                continue;
            }
            // Wait for a reply, or for a change of the state. No reply is taken while the caller is behind with reading.
            let next = poll_fn(|task| {
                control.waker.register(task.waker());
                match (control.stop.borrow().is_some(), is_blocked()) {
                    state if state != (is_stopped, was_blocked) => Poll::Ready(None),
                    (false, true) => Poll::Pending,
                    _ => internal_session.poll_reply(task).map(Some),
                }
            });
            let reply = match if is_stopped { due } else { due.min(self.deadline) } {
                Mono::MAX => next.await,
                until => services.clock.timeout_at(until, next).await.ok().flatten(),
            };
            if let Some(reply) = reply {
                return reply;
            }
        }
    }
}
