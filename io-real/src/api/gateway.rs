//! Passes calls from the thread of the API to the node, and their events back.
//!
//! The queues need no bounds of their own. Connections and their streams are limited, and the core stops a stream after a few
//! unconfirmed events.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use prometheus_client::registry::Registry;
use shardforge_core::api::bulk::LoadPiece;
use shardforge_core::api::message::{
    ApiAnswer, ApiCall, ApiEvent, ApiRequest, CallOptions, Clearance, Ending,
};
use shardforge_core::auth::origin::ClientOrigin;
use shardforge_core::auth::token::{Credential, TOKEN_SECONDS};
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::id::Token;
use shardforge_core::base::trace::TraceParent;
use shardforge_core::node::admin::{CallEvent, OperatorCall, OperatorEvent, OperatorRequest};
use shardforge_core::node::input::Input;
use shardforge_proto::api::encoding::Compression;
use shardforge_proto::api::footprint::COPIES;
use shardforge_proto::api::request::{self, Checked};
use shardforge_proto::api::result::{ValueStyle, result_sets};
use shardforge_proto::v1::admin_event::Event;
use shardforge_proto::v1::admin_request::Call;
use shardforge_proto::{admin, v1};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use super::guard::FREE_BYTES;
use super::history::History;
use super::link::Link;
use super::uploads::{Reservation, UploadBudget};
use crate::front::pgwire::Admission;

/// The small bodies that may be arriving without a reservation, on connections that have had a login.
const FREE_BODIES_MAX: usize = 1_024;

/// The settings of the API port that the SQL port does not have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ApiSettings {
    /// The web pages that may call it, such as `https://shop.example`.
    pub origins: Vec<String>,
    /// The names under which it is reached without TLS, apart from `localhost` and addresses.
    pub hosts: Vec<String>,
    /// The level of gzip. `None` if responses are not compressed.
    pub compression: Option<u32>,
}

/// Work for the node's thread.
pub(crate) enum Errand {
    Call(Token, Box<ApiRequest>, mpsc::UnboundedSender<ApiEvent>),
    Operate(OperatorRequest, oneshot::Sender<mpsc::UnboundedReceiver<OperatorEvent>>),
    Give(Input),
}

/// What all connections share.
pub(crate) struct Gateway {
    pub(super) settings: ApiSettings,
    pub(super) admission: Admission,
    pub(super) registry: Registry,
    pub(super) history: Arc<History>,
    pub(super) serving: watch::Receiver<bool>,
    /// Becomes true when the node takes no further calls.
    pub(super) stop: watch::Receiver<bool>,
    pub(super) free_bodies: Arc<Semaphore>,
    uploads: Arc<UploadBudget>,
    errands: mpsc::UnboundedSender<Errand>,
    tokens: AtomicU64,
}

impl Gateway {
    pub(crate) fn new(
        settings: ApiSettings,
        admission: Admission,
        registry: Registry,
        history: Arc<History>,
        [serving, stop]: [watch::Receiver<bool>; 2],
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<Errand>) {
        let (errands, inbox) = mpsc::unbounded_channel();
        (
            Arc::new(Self {
                settings,
                admission,
                registry,
                history,
                serving,
                stop,
                free_bodies: Arc::new(Semaphore::new(FREE_BODIES_MAX)),
                uploads: Arc::default(),
                errands,
                tokens: AtomicU64::new(0),
            }),
            inbox,
        )
    }

    /// Fails with 57P01 if the node takes no further calls.
    fn begin(&self, errand: Errand) -> Result<(), SqlError> {
        match !*self.stop.borrow() && self.errands.send(errand).is_ok() {
            true => Ok(()),
            false => {
                Err(SqlError::new(sqlstate::ADMIN_SHUTDOWN, "the database system is shutting down"))
            }
        }
    }
}

pub(super) fn unanswered() -> SqlError {
    SqlError::new(sqlstate::STATEMENT_COMPLETION_UNKNOWN, "the node has stopped during the call")
}

/// The sender of one request.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) gateway: Arc<Gateway>,
    pub(super) link: Arc<Link>,
    pub(super) origin: Arc<ClientOrigin>,
    pub(super) credential: Credential,
    pub(super) trace_parent: Option<TraceParent>,
    /// The deadline of gRPC.
    pub(super) timeout: Option<Duration>,
    /// Covers a large request.
    pub(super) memory: Option<Arc<Reservation>>,
}

impl Caller {
    /// Starts a call. Dropping its events cancels it.
    pub(super) fn start(&self, checked: Checked) -> Result<Events, SqlError> {
        let (call, mut options) = checked?;
        if !self.link.visit.is_over() {
            self.gateway.admission.check_login(&self.link.visit)?;
        }
        // The login of a new connection is a call of its own. So a long first call does not count as a stranger's.
        if !self.link.visit.is_over() && !matches!(call, ApiCall::Login | ApiCall::Authorize(..)) {
            let login = ApiCall::Authorize(Clearance::Any, "");
            let mut events = self.start(Ok((login, CallOptions::default())))?;
            events.postponed = Some(Box::new((self.clone(), call, options)));
            return Ok(events);
        }
        options.trace_parent = self.trace_parent;
        options.timeout = options.timeout.into_iter().chain(self.timeout).min();
        let request = ApiRequest {
            origin: (*self.origin).clone(),
            credential: self.credential.clone(),
            call,
            options,
        };
        let token = Token(self.gateway.tokens.fetch_add(1, Ordering::Relaxed));
        let (sender, events) = mpsc::unbounded_channel();
        self.gateway.begin(Errand::Call(token, Box::new(request), sender))?;
        self.link.state().calls += 1;
        Ok(Events {
            errands: self.gateway.errands.clone(),
            link: Arc::clone(&self.link),
            token,
            events,
            is_answered: false,
            postponed: None,
            _memory: self.memory.clone(),
        })
    }

    /// Performs a call that is not streamed.
    pub(super) async fn call(&self, checked: Checked) -> Result<ApiAnswer, SqlError> {
        match self.start(checked)?.next().await {
            Some(ApiEvent::Answer(answer)) => answer,
            _ => Err(unanswered()), // only streams have other events
        }
    }

    /// Performs a call without options.
    pub(super) async fn ask(&self, call: ApiCall) -> Result<ApiAnswer, SqlError> {
        self.call(Ok((call, CallOptions::default()))).await
    }

    /// Checks the credential and the right to connect. Returns the role's means to receive a large request.
    pub(super) async fn identify(&self) -> Result<Reservation, SqlError> {
        let oid = self.ask(ApiCall::Authorize(Clearance::Connect, "a large request")).await?.id;
        Ok(self.gateway.uploads.open(oid.parse().map_err(|_| unanswered())?))
    }

    /// Sets the memory of the request. More than a small amount needs a login, and counts for the role until the end of the call.
    pub(super) async fn reserve(&mut self, bytes: usize) -> Result<(), SqlError> {
        if COPIES * FREE_BYTES < bytes {
            let memory = match self.memory.take() {
                Some(memory) => memory,
                None => Arc::new(self.identify().await?),
            };
            let role_bytes = self.memory.insert(memory).others_bytes() + bytes;
            self.gateway.admission.check_memory(bytes, role_bytes)?;
        }
        self.memory.as_ref().map_or(Ok(()), |memory| memory.resize(bytes.max(COPIES * FREE_BYTES)))
    }

    /// Decompresses a body. The largest possible result is reserved first.
    pub(super) async fn expand(
        &mut self,
        compression: Compression,
        body: &[u8],
    ) -> Result<Bytes, SqlError> {
        let bytes_max = self.gateway.admission.message_bytes_max;
        self.reserve(body.len() + bytes_max).await?;
        let plain = compression.decompress(body, bytes_max)?;
        self.reserve(COPIES * plain.len()).await.map(|()| plain)
    }

    pub(super) async fn log_in(&self) -> Result<v1::LoginResponse, SqlError> {
        Ok(v1::LoginResponse {
            token: self.ask(ApiCall::Login).await?.id,
            expires_in_seconds: TOKEN_SECONDS as u32,
        })
    }

    /// Performs an operator's call, if the role may.
    pub(super) async fn operate<C: OperatorCall>(&self, call: C) -> Result<C::Answer, SqlError> {
        match C::unpack(self.last_event(call.into()).await?) {
            Some(CallEvent::Answer(answer)) => answer,
            Some(CallEvent::Progress(_)) | None => Err(unanswered()),
        }
    }

    /// As [`Self::operate`], for a call that the peer port has too. Returns the message of its answer.
    pub(super) async fn relay(&self, call: Call) -> Result<Event, SqlError> {
        let request = admin::request_from_wire(call.clone())?;
        admin::event_to_wire(&call, self.last_event(request).await?)
    }

    async fn last_event(&self, request: OperatorRequest) -> Result<OperatorEvent, SqlError> {
        let (sender, events) = oneshot::channel();
        if let Some(clearance) = request.clearance() {
            self.ask(ApiCall::Authorize(clearance, request.name())).await?;
        }
        self.gateway.begin(Errand::Operate(request, sender))?;
        let mut events = events.await.map_err(|_| unanswered())?;
        loop {
            let event = events.recv().await.ok_or_else(unanswered)?;
            if event.is_answer() {
                return Ok(event);
            }
        }
    }

    /// Begins a transaction and runs its first statements. If one fails, no transaction remains.
    pub(super) async fn begin(
        &self,
        request: v1::TransactionRequest,
        style: ValueStyle,
    ) -> Result<v1::TransactionResponse, SqlError> {
        let statements = request::statements(request.statements)?;
        let options = request::new_transaction(request.options)?;
        let timeout = options.timeout;
        let mut results = Vec::new();
        let transaction_id = self.call(Ok((ApiCall::Begin, options))).await?.id;
        if !statements.is_empty() {
            let options = CallOptions {
                transaction: transaction_id.clone(),
                timeout,
                ..CallOptions::default()
            };
            let answer = self.call(Ok((ApiCall::Run(statements), options))).await;
            if answer.is_err() {
                // After a failure of the rollback, the idle timeout ends the transaction.
                let _ = self.call(request::end(transaction_id.clone(), Ending::Rollback)).await;
            }
            results = result_sets(answer?.results, style);
        }
        Ok(v1::TransactionResponse { transaction_id, results })
    }
}

/// The events of a call. The last one is its answer.
pub(super) struct Events {
    errands: mpsc::UnboundedSender<Errand>,
    link: Arc<Link>,
    token: Token,
    events: mpsc::UnboundedReceiver<ApiEvent>,
    is_answered: bool,
    /// The call that starts after this login.
    postponed: Option<Box<(Caller, ApiCall, CallOptions)>>,
    _memory: Option<Arc<Reservation>>,
}

impl Events {
    /// Passes a piece to a load.
    pub(super) fn feed(&self, piece: LoadPiece) {
        // If the node has stopped, the next event reports it.
        let _ = self.errands.send(Errand::Give(Input::ApiFed(self.token, piece)));
    }
}

impl Stream for Events {
    type Item = ApiEvent;

    fn poll_next(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<ApiEvent>> {
        if self.is_answered {
            return Poll::Ready(None);
        }
        let event = ready!(self.events.poll_recv(task))
            .unwrap_or_else(|| ApiEvent::Answer(Err(unanswered())));
        self.is_answered = matches!(event, ApiEvent::Answer(_));
        if matches!(event, ApiEvent::Answer(Ok(_))) {
            self.link.visit.end();
            if let Some(postponed) = self.postponed.take() {
                let (caller, call, options) = *postponed;
                match caller.start(Ok((call, options))) {
                    Ok(events) => *self = events,
                    Err(error) => return Poll::Ready(Some(ApiEvent::Answer(Err(error)))),
                }
                return self.poll_next(task);
            }
        }
        if !self.is_answered {
            // If the node has stopped, the next event reports it.
            let _ = self.errands.send(Errand::Give(Input::ApiDrained(self.token)));
        }
        Poll::Ready(Some(event))
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.link.state().calls -= 1;
        if !self.is_answered {
            // This fails if the node has stopped.
            let _ = self.errands.send(Errand::Give(Input::ApiAbandoned(self.token)));
        }
    }
}
