//! The client's end of a session within the node.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

use futures_util::future::LocalBoxFuture;
use futures_util::task::AtomicWaker;

use crate::inbox::SessionHandle;
use crate::instance::{Entrance, Instance};
use crate::login::Identified;
use crate::ports::{ReplySink, UNSENT_BYTES_MAX};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_sql::context::services::{SessionLink, SessionOpener};
use shardforge_sql::protocol::{ClientReply, ClientRequest};

/// The replies that no call has taken yet.
#[derive(Default)]
struct Mailbox {
    replies: RefCell<VecDeque<ClientReply>>,
    bytes: Cell<usize>,
    is_closed: Cell<bool>,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

struct Sink(Rc<Mailbox>);

impl ReplySink for Sink {
    fn send(&self, replies: Vec<ClientReply>) {
        self.0
            .bytes
            .update(|bytes| bytes + replies.iter().map(ClientReply::size_bytes).sum::<usize>());
        self.0.replies.borrow_mut().extend(replies);
        self.0.reader.wake();
    }

    fn close(&self) {
        self.0.is_closed.set(true);
        self.0.reader.wake();
    }

    fn unsent_bytes(&self) -> usize {
        self.0.bytes.get()
    }

    fn drained(&self) -> LocalBoxFuture<'static, ()> {
        let mailbox = Rc::clone(&self.0);
        Box::pin(poll_fn(move |task| {
            mailbox.writer.register(task.waker());
            match mailbox.bytes.get() < UNSENT_BYTES_MAX || mailbox.is_closed.get() {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        }))
    }
}

/// A session. Dropping this ends it, and rolls its transaction back.
pub struct InternalSession {
    pub handle: SessionHandle,
    /// The process number, after the start-up.
    pub process: Cell<u32>,
    mailbox: Rc<Mailbox>,
}

impl InternalSession {
    /// Creates a session that waits for its start-up message.
    pub fn open(instance: &Rc<Instance>, caller: Identified) -> Self {
        let mailbox = Rc::new(Mailbox::default());
        let sink = Rc::new(Sink(Rc::clone(&mailbox)));
        let (handle, task) = instance.connect(Entrance::Call(caller), sink);
        instance.services.clock.spawn_detached(task);
        Self { handle, process: Cell::new(0), mailbox }
    }

    pub fn send(&self, requests: impl IntoIterator<Item = ClientRequest>) {
        requests.into_iter().for_each(|request| self.handle.request(request));
    }

    pub fn has_ended(&self) -> bool {
        self.mailbox.is_closed.get()
    }

    /// Returns the next reply, or `None` after the end of the session.
    pub fn poll_reply(&self, task: &Context<'_>) -> Poll<Option<ClientReply>> {
        let mailbox = &self.mailbox;
        let reply = mailbox.replies.borrow_mut().pop_front();
        match &reply {
            Some(reply) => mailbox.bytes.update(|bytes| bytes - reply.size_bytes()),
            None if self.has_ended() => {}
            None => {
                mailbox.reader.register(task.waker());
                mailbox.writer.wake();
                return Poll::Pending;
            }
        }
        Poll::Ready(reply)
    }
}

impl Drop for InternalSession {
    fn drop(&mut self) {
        self.mailbox.is_closed.set(true);
        self.mailbox.writer.wake();
        self.handle.disconnected();
    }
}

impl SessionLink for InternalSession {
    fn request(&self, request: ClientRequest) {
        self.handle.request(request);
    }

    fn poll_next(&mut self, task: &mut Context<'_>) -> Poll<Option<ClientReply>> {
        self.poll_reply(task)
    }
}

/// Returns the function with which subscriptions open their sessions.
pub(crate) fn opener(instance: Weak<Instance>) -> SessionOpener {
    Box::new(move |role, database, settings| {
        let instance = instance
            .upgrade()
            .ok_or_else(|| SqlError::new(sqlstate::ADMIN_SHUTDOWN, "the node has stopped"))?;
        let (mut caller, startup) = instance.job_login(role, database, settings)?;
        caller.refuses_routines = true; // until it acts as the owner of a table
        let internal_session = InternalSession::open(&instance, caller);
        internal_session.send([startup]);
        Ok(Box::new(internal_session))
    })
}
