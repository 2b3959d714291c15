//! The state of a session, and its main loop.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::{Future, pending, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;

use crate::by_name::ByName;
use crate::inbox::{Inbox, SessionHandle, Signal};
use crate::instance::{Entrance, Instance};
use crate::notify::too_slow;
use crate::observe::Observation;
use crate::ports::ReplySink;
use crate::prepared::{Portal, Prepared};
use crate::replies::Replies;
use crate::transaction::{Block, Transactions};
use shardforge_base::auth::principal::Principal;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit::STATEMENT_HEAP_MIN;
use shardforge_base::time::Mono;
use shardforge_kv::step::{Sleep, StepHandle, TaskClass, Yield};
use shardforge_kv::txn::advisory::AdvisoryLocks;
use shardforge_kv::txn::notify::Listener;
use shardforge_planner::catalog::descriptor::DatabaseDescriptor;
use shardforge_sql::context::activity::Activity;
use shardforge_sql::context::modes::Modes;
use shardforge_sql::context::objects::SessionObjects;
use shardforge_sql::context::services::Services;
use shardforge_sql::context::settings::Settings;
use shardforge_sql::context::temporary::TemporaryObjects;
use shardforge_sql::context::volatile::SequenceMemory;
use shardforge_sql::protocol::{ClientReply, ClientRequest, NoticeSeverity, TransactionStatus};
use shardforge_value::expr::SessionInfo;

/// Why a session ends.
#[derive(Debug)]
pub(crate) enum End {
    /// The client has disconnected. There is no last message.
    Quietly,
    /// A fatal error, which is sent to the client.
    Fatal(SqlError),
}

/// The result of handling a message. An error ends the session.
pub(crate) type Flow = Result<(), End>;

/// The timeout of a statement. The timer is created only if the statement has to wait.
pub(crate) struct Expiry {
    clock: StepHandle,
    at: Mono,
    /// The end of `transaction_timeout`. It ends the session, too.
    transaction: Option<Mono>,
    timer: Option<Sleep>,
}

impl Expiry {
    fn is_over(&self) -> bool {
        self.at <= self.clock.now().mono
    }

    fn error(&self) -> SqlError {
        if self.transaction == Some(self.at) { transaction_timed_out() } else { timed_out() }
    }

    /// Returns the timeout that remains after a routine has caught that of the statement.
    fn after_statement(self) -> Option<Self> {
        Some(Self { at: self.transaction?, timer: None, ..self })
    }

    fn timer(&mut self) -> Pin<&mut Sleep> {
        Pin::new(self.timer.get_or_insert_with(|| self.clock.sleep_until(self.at)))
    }
}

pub(crate) struct Session {
    pub(crate) instance: Rc<Instance>,
    pub(crate) services: Rc<Services>,
    /// Whether the session belongs to the API. Statements of the caller then arrive only with Parse.
    pub(crate) is_of_call: bool,
    /// Whether it continues a schema change without a client.
    pub(crate) is_job: bool,
    pub(crate) just_parsed: Option<super::describe::JustParsed>,
    pub(crate) handle: SessionHandle,
    pub(crate) inbox: Rc<Inbox>,
    pub(crate) replies: Replies,
    pub(crate) settings: Settings,
    pub(crate) user: Rc<Principal>,
    pub(crate) database: Rc<DatabaseDescriptor>,
    pub(crate) process: u32,
    pub(crate) transactions: Transactions,
    pub(crate) statements: ByName<Rc<Prepared>>,
    pub(crate) portals: ByName<Portal>,
    pub(crate) skip_to_sync: bool,
    /// The current attempt of a statement has sent notices.
    pub(crate) has_notices: bool,
    /// Whether the current message belongs to an extended batch. Its replies are then sent at the end of the batch,
    /// as in PostgreSQL.
    pub(crate) in_extended_batch: bool,
    pub(crate) statement_deadline: Option<Mono>,
    pub(crate) sequences: Rc<SequenceMemory>,
    pub(crate) temporary: Rc<TemporaryObjects>,
    pub(crate) advisory: Rc<AdvisoryLocks>,
    pub(crate) activity: Rc<Activity>,
    pub(crate) listener: Rc<Listener>,
    pub(crate) objects: Rc<SessionObjects>,
    pub(crate) observed: Observation,
    /// Set for a connection with `replication=database`.
    pub(crate) replication: Option<Box<super::replication::ReplicationState>>,
    info: RefCell<Option<Rc<SessionInfo>>>,
}

impl Session {
    pub(crate) fn new(
        instance: Rc<Instance>,
        handle: SessionHandle,
        sink: Rc<dyn ReplySink>,
    ) -> Self {
        let inbox = Rc::clone(&handle.0);

        // The user and the database are placeholders until the login.
        let no_user = Principal::plain(0, "");
        let stopping = handle.clone();
        let source = Rc::clone(&instance.services.source);
        let advisory = AdvisoryLocks::new(source, Box::new(move || stopping.stop()));
        let now = instance.services.clock.now().wall;
        let activity = Activity::new(Rc::clone(&advisory), now);
        let no_database = DatabaseDescriptor::default();
        let objects = Rc::new(SessionObjects::new(instance.services.config.heap.clone()));
        inbox.objects.replace(Rc::downgrade(&objects));
        Self {
            services: Rc::clone(&instance.services),
            instance,
            is_of_call: false,
            is_job: false,
            just_parsed: None,
            handle,
            inbox,
            replies: Replies::new(sink),
            settings: Settings::new(&no_user.name),
            user: Rc::new(no_user),
            database: Rc::new(no_database),
            process: 0,
            transactions: Transactions::new(Rc::clone(&activity)),
            statements: ByName::default(),
            portals: ByName::default(),
            skip_to_sync: false,
            has_notices: false,
            in_extended_batch: false,
            statement_deadline: None,
            sequences: Rc::default(),
            temporary: Rc::default(),
            advisory,
            activity,
            listener: Rc::default(),
            objects,
            observed: Observation::default(),
            replication: None,
            info: RefCell::default(),
        }
    }

    /// Runs the session until it ends.
    pub(crate) async fn run(mut self, entrance: Box<Entrance>) {
        let services = Rc::clone(&self.services);
        let sink = self.replies.sink();
        services.clock.set_class(TaskClass::Running);

        // Serve the client. A panic ends only this session.
        let steps =
            services.config.server.traced_per_million.map(|_| Rc::clone(&self.observed.steps));
        let served = {
            let work = pin!(self.start_and_serve(entrance));
            let mut work = pin!(services.contained(work));
            poll_fn(|task| {
                services.source.router().tracing(steps.as_ref(), || work.as_mut().poll(task))
            })
            .await
        };

        // After a panic, drop the plan cache, whose state is uncertain, and end with a fatal error.
        let end = served.unwrap_or_else(|| {
            self.instance.plans.take();
            self.replies.recover(sink);
            End::Fatal(panicked())
        });
        if let End::Fatal(error) = end {
            self.audit_error(&error);
            self.replies.push(ClientReply::Fatal(error));
        }

        // Release the portals, the transaction, the temporary tables and the locks of the session.
        self.portals.clear();
        self.objects.slots.take();
        self.transactions.abort(&services, Block::Idle).await;
        if self.temporary.in_use() {
            // Ignore a failure. The next session with this process number removes the tables.
            let _ = services.contained(Box::pin(self.drop_temporary()).as_mut()).await;
            self.transactions.abort(&services, Block::Idle).await;
        }
        self.objects.audit.end_period(&services);
        self.advisory.close();
        if self.process != 0 {
            services.notifier.leave(self.process);
            self.instance.deregister(self.process);
        }
        self.replies.close();
    }

    async fn start_and_serve(&mut self, entrance: Box<Entrance>) -> End {
        if let Err(end) = self.start_up(*entrance).await {
            return end;
        }
        self.services.clock.set_owner(self.user.oid);
        self.inbox.outlasts_drain.set(!self.is_of_call && self.replication.is_none());
        loop {
            if let Some(done) = self.run_batch_at_once() {
                if let Err(error) = done
                    && let Err(end) = self.fail(error).await
                {
                    return end;
                }
                self.ready();
                self.in_extended_batch = false;
                if self.replies.is_burst()
                    && let Err(end) = Box::pin(self.flush_and_wait()).await
                {
                    return end;
                }
                if self.must_queue() {
                    self.queue().await;
                }
                continue;
            }
            let request = match self.next_request().await {
                Ok(request) => request,
                Err(end) => return end,
            };
            if let Err(end) = self.handle(request).await {
                return end;
            }
        }
    }

    /// Waits for the next message. Sends the buffered replies first.
    pub(crate) async fn next_request(&mut self) -> Result<ClientRequest, End> {
        if self.inbox.is_overflown() {
            let message = "the client sent too many messages without waiting for replies";
            let error = SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message);
            return Err(End::Fatal(error));
        }
        if self.listener.is_full() {
            return Err(End::Fatal(too_slow()));
        }
        if let (false, Some(request)) = (self.inbox.is_disconnected(), self.inbox.try_next()) {
            if !self.just_parsed.as_mut().is_some_and(|parsed| parsed.delays_replies(&request))
                && self.replies.is_burst()
            {
                Box::pin(self.flush_and_wait()).await?;
            }
            if self.must_queue() {
                self.queue().await;
            }
            return Ok(request);
        }
        if !self.in_extended_batch {
            self.replies.flush();
        }
        if self.transactions.open.is_none() {
            self.services.clock.set_class(TaskClass::Starting);
        }
        let request = match self.unnamed_bytes() {
            ..=STATEMENT_HEAP_MIN => self.next_message_in_time().await,
            _ => Box::pin(self.next_message_holding()).await,
        };
        if request.is_ok()
            && (self.replies.is_blocked() || self.replies.is_burst() && self.just_parsed.is_none())
        {
            Box::pin(self.flush_and_wait()).await?;
        }
        request
    }

    /// Whether the next transaction of a pipeline queues for admission, like one whose message comes later.
    /// Statements that never wait would otherwise keep the node until the pipeline ends.
    #[inline]
    fn must_queue(&self) -> bool {
        self.transactions.open.is_none()
            && !self.in_extended_batch
            && self.services.clock.is_overloaded()
    }

    fn queue(&self) -> Yield {
        self.services.clock.set_class(TaskClass::Starting);
        self.services.clock.yield_now()
    }

    /// Sends the buffered replies between two messages. Waits while the client has too much unsent data.
    async fn flush_and_wait(&mut self) -> Flow {
        self.replies.flush();
        if !self.replies.is_blocked() {
            return Ok(());
        }
        let mut drained = self.replies.drained();
        let wait = poll_fn(|task| {
            self.inbox.watch(task.waker());
            if self.inbox.is_disconnected() {
                Poll::Ready(Err(End::Quietly))
            } else if self.inbox.is_terminated() {
                Poll::Ready(Err(self.end_of(Signal::Stopped)))
            } else if self.inbox.is_overflown() || self.listener.is_full() {
                Poll::Ready(Ok(())) // the next request ends the session
            } else {
                drained.as_mut().poll(task).map(Ok)
            }
        });
        match self.transaction_deadline().filter(|_| self.transactions.block != Block::Idle) {
            None => wait.await,
            Some(end) => {
                let waited = self.services.clock.timeout_at(end, wait).await;
                waited.unwrap_or_else(|_| Err(End::Fatal(transaction_timed_out())))
            }
        }
    }

    /// Waits for a message, at most as long as the session may be idle.
    pub(crate) async fn next_message_in_time(&mut self) -> Result<ClientRequest, End> {
        let limit = self.idle_limit().map(|limit| (self.services.clock.clone(), limit));
        let next = self.next_message(self.in_extended_batch);
        match limit {
            None => next.await,
            Some((clock, (at, error))) => {
                clock.timeout_at(at, next).await.unwrap_or(Err(End::Fatal(error)))
            }
        }
    }

    /// Returns until when the session may wait for a message, and the error after that time.
    fn idle_limit(&self) -> Option<(Mono, SqlError)> {
        let hot = self.settings.hot();
        let (limit, state, what) = match self.transactions.block {
            Block::Idle | Block::Implicit | Block::Batch => {
                (hot.idle_timeout, sqlstate::IDLE_SESSION_TIMEOUT, "idle-session timeout")
            }
            Block::Explicit | Block::Failed => (
                hot.idle_in_transaction_timeout,
                sqlstate::IDLE_IN_TRANSACTION_TIMEOUT,
                "idle-in-transaction timeout",
            ),
        };
        let at = (!limit.is_zero()).then(|| self.services.clock.now().mono + limit);
        let is_open = self.transactions.block != Block::Idle;
        if let Some(end) = self.transaction_deadline().filter(|_| is_open)
            && at.is_none_or(|at| end <= at)
        {
            return Some((end, transaction_timed_out()));
        }
        at.map(|at| (at, SqlError::new(state, format!("terminating connection due to {what}"))))
    }

    fn transaction_deadline(&self) -> Option<Mono> {
        let limit = self.settings.hot().transaction_timeout;
        (!limit.is_zero()).then(|| self.transactions.began + limit)
    }

    async fn handle(&mut self, mut request: ClientRequest) -> Flow {
        // After an error, the extended protocol skips all messages until Sync.
        if self.skip_to_sync && !matches!(request, ClientRequest::Sync | ClientRequest::Terminate) {
            return Ok(());
        }
        if self.settings.hot().style.encoding.converts() {
            request.decode_text(self.settings.hot().style.encoding);
        }
        // Flush does not end a batch.
        self.in_extended_batch = match request {
            ClientRequest::Flush => self.in_extended_batch,
            _ => is_batched(&request),
        };
        match request {
            ClientRequest::Query(sql) if self.replication.is_some() => {
                Box::pin(self.replication_query(&sql)).await
            }
            ClientRequest::Query(sql) => self.simple_query(&sql).await,
            ClientRequest::Parse { name, sql, parameter_types } => {
                let result = self.parse(name, sql, parameter_types).await;
                self.in_batch(result).await
            }
            ClientRequest::Bind {
                portal,
                statement,
                parameter_formats,
                parameters,
                result_formats,
            } => {
                let formats = (parameter_formats, result_formats);
                let result = self.bind(portal, &statement, parameters, formats).await;
                self.in_batch(result).await
            }
            ClientRequest::DescribeStatement(name) => {
                let result = self.describe_statement(&name);
                self.in_batch(result).await
            }
            ClientRequest::DescribePortal(name) => {
                let result = self.describe_portal(&name);
                self.in_batch(result).await
            }
            ClientRequest::Execute { portal, rows_max } => {
                // The next message determines whether the statement is a transaction of its own.
                if self.transactions.block == Block::Idle
                    && self.inbox.look(|queue| queue.is_empty())
                {
                    Box::pin(self.await_successor()).await?;
                }
                let result = self.execute_portal(&portal, rows_max).await;
                self.in_batch(result).await
            }
            ClientRequest::CloseStatement(_) | ClientRequest::ClosePortal(_) => {
                self.close_named(&request);
                Ok(())
            }
            ClientRequest::Flush => self.hold_parsed_tables().await.map(|()| self.replies.flush()),
            ClientRequest::Sync => self.sync().await,
            ClientRequest::EncodedText { sql, .. } => Box::pin(self.refuse_text(sql)).await,
            ClientRequest::FunctionCall { .. } => Box::pin(self.call_function(request)).await,
            ClientRequest::Apply(step) => Box::pin(self.apply_step(step)).await,
            // Messages of a COPY that has failed. PostgreSQL ignores them too.
            ClientRequest::CopyData(_) | ClientRequest::CopyDone | ClientRequest::CopyFail(_) => {
                Ok(())
            }
            ClientRequest::Terminate | ClientRequest::Cancel { .. } => Err(End::Quietly),
            ClientRequest::Startup { .. }
            | ClientRequest::Authenticated
            | ClientRequest::AuthenticationFailed => Err(violation("unexpected start-up message")),
            ClientRequest::ProtocolViolation(what) => Err(violation(&what)),
        }
    }

    /// Closes a prepared statement or a portal, if it exists.
    fn close_named(&mut self, request: &ClientRequest) {
        if let ClientRequest::CloseStatement(name) = request {
            self.statements.remove(name);
        } else if let ClientRequest::ClosePortal(name) = request {
            self.portals.remove(name);
        }
        self.replies.push(ClientReply::CloseComplete);
    }

    /// Fails a statement whose text is not valid in the encoding of the client.
    async fn refuse_text(&mut self, sql: bytes::Bytes) -> Flow {
        let is_batched = self.in_extended_batch;
        self.begin_running("");
        self.in_batch(self.settings.hot().style.encoding.decode(&sql).map(drop)).await?;
        if is_batched { Ok(()) } else { self.sync().await }
    }

    /// Runs a part of a statement. Fails if the client cancels it or disconnects, if the timeout expires, or if
    /// the statement holds too much memory.
    ///
    /// `work` is copied twice before it runs. Frequent callers pin a large future and pass the reference.
    pub(crate) fn guarded<T>(
        inbox: &Inbox,
        expiry: Option<Expiry>,
        work: impl Future<Output = Result<T, SqlError>>,
    ) -> impl Future<Output = Result<T, SqlError>> {
        Self::watched::<T, true>(inbox, expiry, work)
    }

    /// Waits for a signal or a timeout that interrupts a commit. The count of memory never does.
    pub(crate) async fn interruption(inbox: Rc<Inbox>, expiry: Option<Expiry>) -> SqlError {
        let Err(error) = Self::watched::<Infallible, false>(&inbox, expiry, pending()).await;
        error
    }

    async fn watched<T, const LIMITS_HEAP: bool>(
        inbox: &Inbox,
        expiry: Option<Expiry>,
        work: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        let mut work = pin!(work);
        let mut expiry = expiry;
        poll_fn(|context| {
            let over = expiry.take_if(|expiry| expiry.is_over());
            let handlers = match (inbox.signal(), over) {
                (None, None) => None,
                (signal, over) => Some(pass_to_routine(inbox, signal, over, &mut expiry)?),
            };
            let polled = if LIMITS_HEAP {
                inbox.heap.poll(context, || inbox.queued_bytes(), |task| work.as_mut().poll(task))
            } else {
                work.as_mut().poll(context)
            };
            if let Some(error) = handlers.and_then(|objects| objects.cancellation.take()) {
                return Poll::Ready(Err(error));
            }
            if polled.is_ready() {
                return polled;
            }
            if expiry.as_mut().is_some_and(|expiry| expiry.timer().poll(context).is_ready()) {
                context.waker().wake_by_ref();
            }
            inbox.watch(context.waker());
            Poll::Pending
        })
        .await
    }

    /// Parses a text. Stops if the statement is cancelled or its timeout expires.
    pub(crate) async fn parsed<T: Send + 'static>(
        &self,
        text: &str,
        parse: fn(&str) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let expiry = self.statement_deadline.and_then(|_| self.statement_expiry());
        self.inbox.heap.add_text(text);
        Self::guarded(&self.inbox, expiry, self.services.parsed(text, parse)).await
    }

    /// Returns the timeout of the running statement, if there is one.
    pub(crate) fn statement_expiry(&self) -> Option<Expiry> {
        let statement =
            self.statement_deadline.filter(|at| self.inbox.caught_deadline.get() != Some(*at));
        let transaction = self.transaction_deadline();
        let is_of_transaction = transaction.is_some_and(|end| statement.is_none_or(|at| end <= at));
        let at = if is_of_transaction { transaction? } else { statement? };
        let clock = self.services.clock.clone();
        Some(Expiry { clock, at, transaction, timer: None })
    }

    /// Starts the timeout of a statement and drops earlier cancel requests.
    pub(crate) fn begin_running(&mut self, sql: &str) {
        self.observe_start(sql);
        self.inbox.begin_running();
        if self.transactions.block == Block::Idle {
            self.transactions.began = self.services.clock.now().mono;
        }
        self.start_timeout();
    }

    /// Gives the next statement the whole of the present `statement_timeout`.
    #[inline]
    pub(crate) fn start_timeout(&mut self) {
        let limit = self.settings.hot().statement_timeout;
        self.statement_deadline =
            (!limit.is_zero()).then(|| self.services.clock.now().mono + limit);
    }

    pub(crate) fn end_running(&mut self) {
        self.inbox.end_running();
        self.statement_deadline = None;
        self.inbox.caught_deadline.set(None);
        self.services.clock.resume_foreground();
    }

    /// Returns the modes of a transaction that does not specify any.
    pub(crate) fn default_modes(&self) -> Modes {
        self.settings.hot().modes
    }

    /// Returns the session data for expressions.
    pub(crate) fn info(&self) -> Rc<SessionInfo> {
        let mut cached = self.info.borrow_mut();
        let roles = self.settings.roles();
        let former = cached.take_if(|info| {
            info.user != roles.current.name || info.session_user != roles.session.name
        });
        let info = cached.get_or_insert_with(|| {
            Rc::new(SessionInfo {
                user: roles.current.name.clone(),
                session_user: roles.session.name.clone(),
                database: self.database.name.clone(),
                backend_pid: i32::try_from(self.process).unwrap_or(0),
                seeded: former
                    .map(|former_info| self.settings.security().inherited_seed(&former_info))
                    .unwrap_or_default(),
            })
        });
        Rc::clone(info)
    }

    /// Returns the schemas in which unqualified names are searched.
    pub(crate) fn search_path(&self) -> Rc<[String]> {
        self.temporary.extend(&self.settings.security().path)
    }

    pub(crate) fn warn(&mut self, state: shardforge_base::error::SqlState, message: &str) {
        self.tell(NoticeSeverity::Warning, SqlError::new(state, message));
    }

    /// Sends a notice, unless the client has disabled notices of this severity.
    pub(crate) fn tell(&mut self, severity: NoticeSeverity, notice: SqlError) {
        if self.settings.hot().lowest_severity <= severity {
            self.replies.notice(severity, notice);
        }
    }

    /// Sends ReadyForQuery. Reports changed settings first.
    pub(crate) fn ready(&mut self) {
        self.add_notices();
        self.report_settings();
        let status = self.transactions.status();
        self.activity.end(status, self.services.clock.now().wall);
        if status == TransactionStatus::Idle && self.listener.is_listening() {
            self.send_notifications();
        }
        self.replies.ready(status);
    }

    pub(crate) fn report_settings(&mut self) {
        let Some(reports) = self.settings.take_reports() else {
            return;
        };
        for (name, value) in reports {
            if self.reported(name, &value) {
                let reply = ClientReply::ParameterStatus(name.to_owned(), value.to_string());
                self.replies.push(reply);
            }
        }
    }

    fn reported(&mut self, name: &'static str, value: &Rc<str>) -> bool {
        if name == "application_name" {
            self.instance.set_application(self.process, value);
        }
        self.settings.note_report(name, value)
    }
}

/// Whether the message belongs to an extended batch, so that its replies may wait for the end of the batch.
fn is_batched(request: &ClientRequest) -> bool {
    if let ClientRequest::EncodedText { request, .. } = request {
        return matches!(**request, ClientRequest::Parse { .. });
    }
    matches!(
        request,
        ClientRequest::Parse { .. }
            | ClientRequest::Bind { .. }
            | ClientRequest::DescribeStatement(_)
            | ClientRequest::DescribePortal(_)
            | ClientRequest::Execute { .. }
            | ClientRequest::CloseStatement(_)
            | ClientRequest::ClosePortal(_)
            | ClientRequest::Apply(_)
    )
}

pub(crate) fn violation(what: &str) -> End {
    End::Fatal(SqlError::new(sqlstate::PROTOCOL_VIOLATION, what))
}

/// The message of the panic is not sent, because it may contain values of other sessions.
fn panicked() -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, "terminating connection due to an internal error")
        .detail("The open transaction was rolled back. The log of the node has the cause.")
}

fn timed_out() -> SqlError {
    SqlError::new(sqlstate::QUERY_CANCELED, "canceling statement due to statement timeout")
}

fn transaction_timed_out() -> SqlError {
    let message = "terminating connection due to transaction timeout";
    SqlError::new(sqlstate::TRANSACTION_TIMEOUT, message)
}

/// Passes the error for a signal, or for a timeout that is `over`, to the innermost block of a routine that catches it. Returns
/// the objects in which that block finds it. `expiry` becomes the timeout that remains.
///
/// # Errors
///
/// That error, if no block catches it.
#[cold]
fn pass_to_routine(
    inbox: &Inbox,
    signal: Option<Signal>,
    over: Option<Expiry>,
    expiry: &mut Option<Expiry>,
) -> Result<Rc<SessionObjects>, SqlError> {
    let error = signal
        .map(stopped_by)
        .or_else(|| over.as_ref().map(Expiry::error))
        .unwrap_or_else(timed_out);
    let is_caught = |objects: &Rc<SessionObjects>| {
        0 < objects.cancel_handlers.get()
            && error.state == sqlstate::QUERY_CANCELED
            && !inbox.is_terminated()
    };
    let Some(objects) = inbox.objects.borrow().upgrade().filter(is_caught) else {
        return Err(error);
    };
    if let Some(over) = over {
        inbox.caught_deadline.set(Some(over.at));
        *expiry = over.after_statement();
    }
    objects.cancellation.replace(Some(error));
    Ok(objects)
}

fn stopped_by(signal: Signal) -> SqlError {
    match signal {
        Signal::Cancelled => {
            SqlError::new(sqlstate::QUERY_CANCELED, "canceling statement due to user request")
        }
        Signal::Disconnected | Signal::Stopped => {
            SqlError::new(sqlstate::CONNECTION_FAILURE, "connection to client lost")
        }
    }
}
