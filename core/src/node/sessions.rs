//! SQL clients of one cell: passes their requests to the sessions, and the sessions' replies to the outbox.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Waker;

use futures_util::future::LocalBoxFuture;

use super::effect::{Counted, Effect};
use super::input::Input;
use super::outbox::Outbox;
use crate::api::message::ApiEvent;
use crate::api::server::ApiServer;
use shardforge_base::auth::origin::ClientOrigin;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::SessionId;
use shardforge_base::limit;
use shardforge_base::time::Mono;
use shardforge_kv::recovery::error::ErrorFamily;
use shardforge_kv::step::StepHandle;
use shardforge_session::SessionHandle;
use shardforge_session::instance::{Entrance, Instance};
use shardforge_session::ports::{ReplySink, UNSENT_BYTES_MAX};
use shardforge_sql::context::telemetry::Timed;
use shardforge_sql::protocol::{ClientReply, ClientRequest};

/// Flow control of one client.
#[derive(Default)]
struct Flow {
    /// Bytes of replies that the shell has not sent yet.
    unsent: Cell<usize>,
    /// Wakes the session when the shell has sent enough.
    waker: RefCell<Option<Waker>>,
}

/// Sends the replies of one session through the outbox.
struct Sink {
    outbox: Outbox,
    session: SessionId,
    flow: Rc<Flow>,
}

impl ReplySink for Sink {
    fn send(&self, replies: Vec<ClientReply>) {
        let bytes: usize = replies.iter().map(ClientReply::size_bytes).sum();
        self.flow.unsent.set(self.flow.unsent.get() + bytes);
        for reply in &replies {
            if let ClientReply::Error(error) | ClientReply::Fatal(error) = reply {
                self.outbox.push(Effect::Count(Counted::ClientError(ErrorFamily::of(error.state))));
            }
        }
        self.outbox.reply(self.session, replies);
    }

    fn close(&self) {
        self.outbox.close_client(self.session);
    }

    fn unsent_bytes(&self) -> usize {
        self.flow.unsent.get()
    }

    fn drained(&self) -> LocalBoxFuture<'static, ()> {
        let flow = Rc::clone(&self.flow);
        Box::pin(std::future::poll_fn(move |context| {
            if flow.unsent.get() < UNSENT_BYTES_MAX {
                return std::task::Poll::Ready(());
            }
            *flow.waker.borrow_mut() = Some(context.waker().clone());
            std::task::Poll::Pending
        }))
    }
}

/// Creates the API, whose events go to the outbox.
pub(super) fn api_server(outbox: Outbox) -> Rc<ApiServer> {
    ApiServer::new(move |token, event| {
        if let ApiEvent::Answer(Err(error)) = &event {
            outbox.push(Effect::Count(Counted::ClientError(ErrorFamily::of(error.state))));
        }
        outbox.push(Effect::AnswerApi(token, Box::new(event)));
    })
}

/// The SQL server of a cell. `None` while the node starts.
pub(super) type InstanceSlot = Rc<RefCell<Option<Rc<Instance>>>>;

/// All SQL clients of a cell.
pub(super) struct Sessions {
    outbox: Outbox,
    step: StepHandle,
    instance: InstanceSlot,
    clients: BTreeMap<SessionId, (SessionHandle, Rc<Flow>)>,
}

impl Sessions {
    pub(super) fn new(outbox: Outbox, step: StepHandle, instance: InstanceSlot) -> Self {
        Self { outbox, step, instance, clients: BTreeMap::new() }
    }

    /// Handles an input of a client. Panics for any other one.
    #[inline]
    pub(super) fn handle(&mut self, input: Input) {
        match input {
            Input::ClientConnected { session, origin } => self.connect(session, origin),
            Input::ClientRequested { session, request } => self.request(session, request),
            Input::ClientPipelined { session, requests } => {
                requests.into_iter().for_each(|request| self.request(session, request));
            }
            Input::ClientDrained { session, unsent_bytes } => {
                self.drained(session, unsent_bytes);
            }
            Input::ClientDisconnected { session } => self.disconnect(session),
            _ => unreachable!("only the storage cell handles this input"),
        }
    }

    /// See `Node::end_input`.
    #[inline]
    pub(super) fn end_input(
        &self,
        now: impl FnOnce() -> Mono,
        mut observe: impl FnMut(Timed, f64),
    ) {
        if let Some(instance) = &*self.instance.borrow()
            && !instance.services.telemetry.ended.borrow().is_empty()
        {
            let began = self.step.now().mono;
            instance.services.telemetry.count_ended(began, now().since(began), &mut observe);
        }
    }

    /// Creates a session for a new client. Refuses the client if there are too many, or if the node does not run SQL
    /// yet.
    fn connect(&mut self, session: SessionId, origin: ClientOrigin) {
        let refusal = if limit::CONNECTIONS_MAX <= self.clients.len() {
            Some((sqlstate::TOO_MANY_CONNECTIONS, "sorry, too many clients already"))
        } else if self.instance.borrow().is_none() {
            Some((sqlstate::CANNOT_CONNECT_NOW, "the database system is starting up"))
        } else {
            None
        };
        if let Some((state, message)) = refusal {
            let error = SqlError::new(state, message);
            self.outbox.reply(session, vec![ClientReply::Fatal(error)]);
            self.outbox.close_client(session);
            return;
        }
        let Some(instance) = self.instance.borrow().clone() else { return };
        let flow = Rc::new(Flow::default());
        let outbox = self.outbox.clone();
        let sink = Rc::new(Sink { outbox, session, flow: Rc::clone(&flow) });
        let (handle, task) = instance.connect(Entrance::Connection(origin), sink);
        self.step.spawn_detached(task);
        self.clients.insert(session, (handle, flow));
    }

    fn request(&self, session: SessionId, request: ClientRequest) {
        let instance = self.instance.borrow().clone();
        if let (Some((handle, _)), Some(instance)) = (self.clients.get(&session), instance) {
            // A cancelled statement ends at once, not after the time slices of all other long statements.
            match request {
                ClientRequest::Cancel { .. } => {
                    self.step.urgently(|| instance.request(handle, request));
                }
                _ => instance.request(handle, request),
            }
        }
    }

    pub(super) fn wants_input(&self, session: SessionId) -> bool {
        self.clients.get(&session).is_none_or(|(handle, _)| handle.wants_input())
    }

    fn drained(&self, session: SessionId, unsent_bytes: usize) {
        let Some((_, flow)) = self.clients.get(&session) else { return };
        flow.unsent.set(unsent_bytes);
        if unsent_bytes < UNSENT_BYTES_MAX
            && let Some(waker) = flow.waker.borrow_mut().take()
        {
            waker.wake();
        }
    }

    fn disconnect(&mut self, session: SessionId) {
        if let Some((handle, _)) = self.clients.remove(&session) {
            self.step.urgently(|| handle.disconnected());
        }
    }
}
