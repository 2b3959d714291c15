//! Inbox of a session: a message queue, and signals that are processed before the queued messages.
//!
//! # Invariants
//!
//! * Only the session's task removes messages, and only its handle adds them.
//! * A cancel request is ignored if no statement runs or waits for its admission, as in PostgreSQL.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use shardforge_base::limit;
use shardforge_base::time::Mono;
use shardforge_base::trace::TraceParent;
use shardforge_kv::step::StepHandle;
use shardforge_sql::context::heap::HeapLimit;
use shardforge_sql::context::objects::SessionObjects;
use shardforge_sql::context::services::{Services, SessionSignal};
use shardforge_sql::protocol::ClientRequest;

/// Maximum number of queued messages. A client that exceeds it is disconnected.
const MESSAGES_MAX: usize = 1 << 20;
/// Maximum size of the queue in bytes: several messages of the largest size.
const BYTES_MAX: usize = 16 * limit::CLIENT_MESSAGE_BYTES_MAX;
/// Above this size the server should stop reading from the client.
const BYTES_WANTED: usize = 1 << 20;

/// Why a running statement must stop.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Signal {
    /// The client has requested it.
    Cancelled,
    /// The client has disconnected.
    Disconnected,
    /// The node is shutting down.
    Stopped,
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    queue: RefCell<VecDeque<ClientRequest>>,
    bytes: Cell<usize>,
    overflown: Cell<bool>,
    running: Cell<bool>,
    cancelled: Cell<bool>,
    /// The cancel request is for messages that the session has not begun to handle.
    is_cancel_early: Cell<bool>,
    disconnected: Cell<bool>,
    stopped: Cell<bool>,
    /// The client can go on while the node drains. A call of the API and a stream of changes cannot.
    pub(crate) outlasts_drain: Cell<bool>,
    /// The node drains. The session ends when it has been idle between two transactions for this time.
    idle_max: Cell<Option<Duration>>,
    /// Another session has ended this one. Further messages are dropped.
    terminated: Cell<bool>,
    /// The span of the running call of the API.
    pub(crate) trace_parent: Cell<Option<TraceParent>>,
    /// Stops a statement that holds too much memory.
    pub(crate) heap: HeapLimit,
    /// Those of the session, if its routines may catch a cancellation.
    pub(crate) objects: RefCell<Weak<SessionObjects>>,
    /// The deadline of the last statement whose routine has caught its timeout.
    pub(crate) caught_deadline: Cell<Option<Mono>>,
    waker: RefCell<Option<Waker>>,
}

/// The node's handle to a session.
#[derive(Clone, Debug)]
pub struct SessionHandle(pub(crate) Rc<Inbox>);

impl SessionHandle {
    pub(crate) fn new(services: &Services) -> Self {
        Self(Rc::new(Inbox { heap: HeapLimit::new(services), ..Inbox::default() }))
    }

    /// Adds a message from the client. Use `Instance::cancel` for cancel requests.
    #[inline]
    pub fn request(&self, request: ClientRequest) {
        self.0.push(request);
    }

    /// Reports that the client has disconnected. The running statement is aborted.
    pub fn disconnected(&self) {
        self.0.disconnected.set(true);
        self.0.wake();
    }

    /// Reports that the node is shutting down. The session finishes the running statement and ends when it is idle.
    pub fn stop(&self) {
        self.0.stopped.set(true);
        self.0.wake();
    }

    /// Reports that the node drains. The session ends when it has been idle between two transactions for `idle_max`.
    pub(crate) fn retire(&self, idle_max: Duration) {
        if !self.0.outlasts_drain.get() {
            return self.stop();
        }
        self.0.idle_max.set(Some(idle_max));
        self.0.wake();
    }

    /// Whether the server should continue to read from this client.
    pub fn wants_input(&self) -> bool {
        self.0.bytes.get() < BYTES_WANTED
    }

    /// Sets the span that the next statements continue.
    pub fn trace(&self, parent: Option<TraceParent>) {
        self.0.trace_parent.set(parent);
    }

    /// Cancels the running statement, or the one that waits for its admission.
    pub fn cancel(&self) {
        let is_early = !self.0.running.get() && !self.0.queue.borrow().is_empty();
        if self.0.running.get() || is_early {
            self.0.is_cancel_early.set(is_early);
            self.0.cancelled.set(true);
            self.0.wake();
        }
    }
}

impl Inbox {
    fn push(&self, request: ClientRequest) {
        if self.terminated.get() {
            return;
        }
        let mut queue = self.queue.borrow_mut();
        if MESSAGES_MAX <= queue.len() || BYTES_MAX <= self.bytes.get() {
            self.overflown.set(true);
        } else {
            self.bytes.set(self.bytes.get() + size_bytes(&request));
            queue.push_back(request);
        }
        drop(queue);
        self.wake();
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Removes and returns the next message, if there is one.
    pub(crate) fn try_next(&self) -> Option<ClientRequest> {
        let request = self.queue.borrow_mut().pop_front()?;
        self.bytes.set(self.bytes.get().saturating_sub(size_bytes(&request)));
        Some(request)
    }

    /// Puts a message back at the front of the queue.
    pub(crate) fn put_back(&self, request: ClientRequest) {
        self.bytes.set(self.bytes.get() + size_bytes(&request));
        self.queue.borrow_mut().push_front(request);
    }

    /// Returns the size of the queued messages.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Whether the next message is Sync.
    pub(crate) fn is_sync_next(&self) -> bool {
        matches!(self.queue.borrow().front(), Some(ClientRequest::Sync))
    }

    /// Calls `at` with the queued messages.
    pub(crate) fn look<T>(&self, at: impl FnOnce(&VecDeque<ClientRequest>) -> T) -> T {
        at(&self.queue.borrow())
    }

    /// Whether the client has exceeded the size of the queue.
    pub(crate) fn is_overflown(&self) -> bool {
        self.overflown.get()
    }

    /// Whether another session has ended this one.
    pub(crate) fn is_terminated(&self) -> bool {
        self.terminated.get()
    }

    pub(crate) fn is_disconnected(&self) -> bool {
        self.disconnected.get()
    }

    /// Waits for the next message. Returns a signal instead if the client has disconnected, or if the node is
    /// shutting down and the queue is empty.
    pub(crate) async fn next(&self) -> Result<ClientRequest, Signal> {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// As [`Self::next`]. With a clock the session is between two transactions, so [`SessionHandle::retire`] ends the wait too.
    pub(crate) async fn next_or_retire(
        &self,
        clock: Option<&StepHandle>,
    ) -> Result<ClientRequest, Signal> {
        let mut timer = None;
        poll_fn(|context| match (self.poll_next(context), clock.zip(self.idle_max.get())) {
            (Poll::Pending, Some((_, Duration::ZERO))) => Poll::Ready(Err(Signal::Stopped)),
            (Poll::Pending, Some((clock, idle_max))) => {
                let timer = timer.get_or_insert_with(|| Box::pin(clock.sleep(idle_max)));
                timer.as_mut().poll(context).map(|()| Err(Signal::Stopped))
            }
            (polled, _) => polled,
        })
        .await
    }

    #[inline]
    fn poll_next(&self, context: &Context<'_>) -> Poll<Result<ClientRequest, Signal>> {
        if self.disconnected.get() {
            return Poll::Ready(Err(Signal::Disconnected));
        }
        if let Some(request) = self.try_next() {
            return Poll::Ready(Ok(request));
        }
        if self.stopped.get() {
            return Poll::Ready(Err(Signal::Stopped));
        }
        self.is_cancel_early.set(false);
        self.watch(context.waker());
        Poll::Pending
    }

    /// Whether [`SessionHandle::retire`] was called.
    pub(crate) fn is_retiring(&self) -> bool {
        self.idle_max.get().is_some()
    }

    /// Registers the task to wake when a message or a signal arrives.
    pub(crate) fn watch(&self, waker: &Waker) {
        let mut held = self.waker.borrow_mut();
        if held.as_ref().is_none_or(|held| !held.will_wake(waker)) {
            *held = Some(waker.clone());
        }
    }

    /// Marks the start of a statement and drops the cancel requests for earlier ones.
    pub(crate) fn begin_running(&self) {
        self.running.set(true);
        self.heap.restart();
        self.cancelled.update(|is_set| is_set && self.is_cancel_early.get());
    }

    /// Marks the end of a statement.
    pub(crate) fn end_running(&self) {
        self.running.set(false);
        self.heap.restart();
    }

    /// Returns the reason why the running statement must stop, if there is one.
    pub(crate) fn signal(&self) -> Option<Signal> {
        if self.disconnected.get() {
            Some(Signal::Disconnected)
        } else if self.cancelled.replace(false) {
            Some(Signal::Cancelled)
        } else {
            None
        }
    }
}

#[inline]
fn size_bytes(request: &ClientRequest) -> usize {
    let held = match request {
        ClientRequest::Query(text)
        | ClientRequest::DescribeStatement(text)
        | ClientRequest::DescribePortal(text)
        | ClientRequest::Execute { portal: text, .. }
        | ClientRequest::CloseStatement(text)
        | ClientRequest::ClosePortal(text)
        | ClientRequest::CopyFail(text) => text.len(),
        ClientRequest::Parse { name, sql, parameter_types } => {
            name.len() + sql.len() + parameter_types.len() * 4
        }
        ClientRequest::Bind {
            portal,
            statement,
            parameter_formats,
            parameters,
            result_formats,
        } => {
            let values = parameters.iter().map(|value| 32 + value.as_ref().map_or(0, |v| v.len()));
            let formats = 2 * (parameter_formats.len() + result_formats.len());
            portal.len() + statement.len() + formats + values.sum::<usize>()
        }
        ClientRequest::CopyData(bytes) => bytes.len(),
        ClientRequest::EncodedText { request, sql } => size_bytes(request) + sql.len(),
        ClientRequest::FunctionCall { formats, arguments, .. } => {
            let values = arguments.iter().flatten().map(|value| value.len());
            2 * formats.len() + 32 * arguments.len() + values.sum::<usize>()
        }
        _ => 0, // all others are small
    };
    64 + held
}

impl SessionSignal for SessionHandle {
    fn interrupt(&self, terminate: bool) {
        self.cancel();
        if terminate {
            while self.0.try_next().is_some() {}
            self.0.terminated.set(true);
            self.stop();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_cancel_request_reaches_a_statement_that_waits_for_its_admission_and_no_later_one() {
        let handle = SessionHandle(Rc::default());
        let begin = |is_cancelled: bool| {
            handle.0.end_running();
            assert!(handle.0.next().now_or_never().is_none());
            handle.request(ClientRequest::Query("SELECT 1".to_owned()));
            if is_cancelled {
                handle.cancel();
            }
            assert!(handle.0.try_next().is_some());
            handle.0.begin_running();
        };
        handle.cancel();
        begin(false);
        assert_eq!(handle.0.signal(), None, "the session was idle");
        begin(true);
        assert_eq!(handle.0.signal(), Some(Signal::Cancelled));
        begin(true);
        begin(false);
        assert_eq!(handle.0.signal(), None, "the cancelled statement has ended by itself");
    }
}
