//! A client's socket, shared by the task that reads from it and the driver that writes to it.
//!
//! Both run on the same thread. The driver collects replies and writes them once for several turns. If the socket
//! does not take all bytes, the task writes the rest as soon as the socket is writable.
//!
//! # Invariants
//!
//! - Bytes are sent in the order in which they were appended.
//! - While more than [`UNSENT_BYTES_MAX`] bytes are unsent, nothing is read from the client. So a client that does
//!   not read its replies cannot send further requests.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use shardforge_core::sql::protocol::ScramVerifier;
use tokio::io::AsyncReadExt;

use crate::ports::ByteStream;

/// If more bytes of replies are unsent, the client is not read from.
pub(super) const UNSENT_BYTES_MAX: usize = 1 << 20;
/// Buffer space reserved for each read.
const READ_BYTES: usize = 8 << 10;
/// A larger buffer is freed when it is empty.
const KEEP_BYTES: usize = 256 << 10;

/// Progress of a client's login.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Login {
    /// The start-up packet is missing, or the session has not answered it.
    Undecided,
    /// The client must authenticate with SCRAM.
    Scram(ScramVerifier),
    /// Its proof is right. This last message of SCRAM is only sent if the session accepts the login, because it would confirm
    /// a guess after too many failures.
    Proved(Vec<u8>),
    /// The client is logged in.
    Done,
}

/// An event on a client's connection.
#[derive(Debug, Eq, PartialEq)]
pub enum Event {
    /// Bytes were received.
    Read,
    /// The client has closed its sending side. It may still read replies. Returned once.
    Finished,
    /// The connection broke.
    Ended,
    /// The socket took some unsent bytes. The value is the number that is left.
    Drained(usize),
    /// The unsent bytes have grown beyond [`UNSENT_BYTES_MAX`], and the socket takes none.
    Backlogged,
    /// The state of the login has changed.
    LoginChanged,
    /// The session has ended. Call [`Connection::finish`].
    Closed,
}

/// A client's socket with its unsent replies.
pub struct Connection {
    stream: RefCell<Box<dyn ByteStream>>,
    unsent: RefCell<BytesMut>,
    login: RefCell<Login>,
    login_changed: Cell<bool>,
    closing: Cell<bool>,
    /// The client has closed its sending side.
    finished: Cell<bool>,
    /// The last write did not send all bytes, so the task must go on writing. Otherwise the task must not write: the
    /// driver writes once for several turns.
    full: Cell<bool>,
    broken: Cell<bool>,
    /// The number of unsent bytes at the last poll that has sent none.
    backlog_bytes: Cell<usize>,
    waker: RefCell<Option<Waker>>,
}

impl Connection {
    /// Creates a connection for a new socket.
    pub fn new(stream: Box<dyn ByteStream>) -> Self {
        Self {
            stream: RefCell::new(stream),
            unsent: RefCell::new(BytesMut::new()),
            login: RefCell::new(Login::Undecided),
            login_changed: Cell::new(false),
            closing: Cell::new(false),
            finished: Cell::new(false),
            full: Cell::new(false),
            broken: Cell::new(false),
            backlog_bytes: Cell::new(0),
            waker: RefCell::new(None),
        }
    }

    /// Appends replies. [`Self::flush`] sends them.
    pub fn append(&self, write: impl FnOnce(&mut BytesMut)) {
        write(&mut self.unsent.borrow_mut());
    }

    /// The state of the login.
    pub fn login(&self) -> Login {
        self.login.borrow().clone()
    }

    /// Sets the state of the login and wakes the connection's task.
    pub fn set_login(&self, login: Login) {
        *self.login.borrow_mut() = login;
        self.login_changed.set(true);
        self.wake();
    }

    /// Marks the session as ended. The connection's task then calls [`Self::finish`].
    pub fn close(&self) {
        self.closing.set(true);
        self.wake();
    }

    /// Whether [`Self::close`] was called.
    pub fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// Whether the client has closed its sending side.
    pub fn is_finished(&self) -> bool {
        self.finished.get()
    }

    /// Whether the connection is broken. This also detects a reset while the client is not read from.
    pub fn is_broken(&self) -> bool {
        if self.stream.borrow().is_reset() {
            self.broken.set(true);
        }
        self.broken.get()
    }

    /// Drops the unsent bytes. The connection is broken afterwards.
    pub fn abandon(&self) {
        self.unsent.take();
        self.broken.set(true);
    }

    /// Number of unsent bytes.
    pub fn unsent_bytes(&self) -> usize {
        self.unsent.borrow().len()
    }

    /// Writes as many bytes as the socket takes without waiting. Returns their number.
    pub fn flush(&self) -> usize {
        if self.broken.get() || self.unsent.borrow().is_empty() {
            return 0;
        }
        // No waker is needed: if the socket is full, the connection's task polls it again.
        let sent = self.write_some(&mut Context::from_waker(Waker::noop()));
        if self.broken.get() || self.full.get() {
            self.wake();
        }
        sent
    }

    fn write_some(&self, context: &mut Context<'_>) -> usize {
        let mut unsent = self.unsent.borrow_mut();
        let mut sent = 0;
        while !unsent.is_empty() {
            let mut stream = self.stream.borrow_mut();
            match Pin::new(&mut **stream).poll_write(context, &unsent) {
                Poll::Ready(Ok(0)) | Poll::Ready(Err(_)) => {
                    self.broken.set(true);
                    unsent.clear();
                    break;
                }
                Poll::Ready(Ok(taken)) => {
                    sent += taken;
                    unsent.advance(taken);
                }
                Poll::Pending => break,
            }
        }
        // TLS takes more bytes than the socket does.
        let flushed = Pin::new(&mut **self.stream.borrow_mut()).poll_flush(context);
        self.broken.set(self.broken.get() || matches!(flushed, Poll::Ready(Err(_))));
        self.full.set(!unsent.is_empty() || flushed.is_pending());
        if unsent.is_empty() && KEEP_BYTES < unsent.capacity() {
            *unsent = BytesMut::new();
        }
        sent
    }

    fn wake(&self) {
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }

    /// Waits for the next event. If `reading`, received bytes are appended to `buffer`.
    pub async fn event(&self, buffer: &mut BytesMut, reading: bool) -> Event {
        std::future::poll_fn(|context| self.poll_event(context, buffer, reading)).await
    }

    fn poll_event(
        &self,
        context: &mut Context<'_>,
        buffer: &mut BytesMut,
        reading: bool,
    ) -> Poll<Event> {
        self.store_waker(context.waker());
        let held = UNSENT_BYTES_MAX < self.unsent_bytes();
        if (self.full.get() || held) && 0 < self.write_some(context) {
            return Poll::Ready(Event::Drained(self.unsent_bytes()));
        }
        if self.broken.get() {
            return Poll::Ready(Event::Ended);
        }
        if self.login_changed.take() {
            return Poll::Ready(Event::LoginChanged);
        }
        if self.closing.get() {
            return Poll::Ready(Event::Closed);
        }
        if self.backlog_bytes.replace(self.unsent_bytes()) < self.unsent_bytes() && held {
            return Poll::Ready(Event::Backlogged);
        }
        if !reading || held || self.finished.get() {
            return Poll::Pending;
        }
        self.poll_read(context, buffer)
    }

    fn poll_read(&self, context: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<Event> {
        buffer.reserve(READ_BYTES);
        let mut stream = self.stream.borrow_mut();
        let read = std::pin::pin!(stream.read_buf(buffer));
        match Future::poll(read, context) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Ok(0)) => {
                self.finished.set(true);
                Poll::Ready(Event::Finished)
            }
            Poll::Ready(Ok(_)) => Poll::Ready(Event::Read),
            Poll::Ready(Err(_)) => {
                self.broken.set(true);
                Poll::Ready(Event::Ended)
            }
        }
    }

    fn store_waker(&self, waker: &Waker) {
        let mut slot = self.waker.borrow_mut();
        if !slot.as_ref().is_some_and(|known| known.will_wake(waker)) {
            *slot = Some(waker.clone());
        }
    }

    /// Reads and drops bytes until the client has sent none for `pause`, or has closed its side.
    pub async fn discard_input(&self, pause: Duration) {
        let mut unread = BytesMut::new();
        while !self.finished.get() && !self.broken.get() {
            unread.clear();
            let read = std::future::poll_fn(|context| self.poll_read(context, &mut unread));
            if tokio::time::timeout(pause, read).await.is_err() {
                return;
            }
        }
    }

    /// Sends all unsent bytes and closes the connection. Gives up if the client takes no bytes for `time_limit`.
    ///
    /// The sending side is closed first, the socket only after the client has closed its side. Closing a socket with
    /// unread bytes would reset the connection, and the client could lose its last replies.
    pub async fn finish(&self, time_limit: Duration) {
        while !self.broken.get() && 0 < self.unsent_bytes() {
            let progress = std::future::poll_fn(|context| match self.write_some(context) {
                0 if !self.broken.get() => Poll::Pending,
                _ => Poll::Ready(()),
            });
            if tokio::time::timeout(time_limit, progress).await.is_err() {
                return;
            }
        }
        if self.broken.get() {
            return;
        }
        let closed = async {
            let shut_down: io::Result<()> = std::future::poll_fn(|context| {
                Pin::new(&mut **self.stream.borrow_mut()).poll_shutdown(context)
            })
            .await;
            let mut unread = BytesMut::new();
            while shut_down.is_ok() && !self.finished.get() && !self.broken.get() {
                unread.clear();
                std::future::poll_fn(|context| self.poll_read(context, &mut unread)).await;
            }
        };
        // All replies are sent, so the result does not matter.
        let _ = tokio::time::timeout(time_limit, closed).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};

    use super::*;
    use crate::testing::Pipe;

    fn pair(bytes_max: usize) -> (Connection, DuplexStream) {
        let (here, there) = duplex(bytes_max);
        (Connection::new(Box::new(Pipe(here))), there)
    }

    #[tokio::test]
    async fn bytes_that_a_full_socket_rejects_are_sent_later_and_in_order() {
        let (connection, mut client) = pair(4);
        connection.append(|out| out.extend_from_slice(b"0123456789"));
        assert_eq!(connection.flush(), 4);
        assert_eq!(connection.unsent_bytes(), 6);
        let reader = async {
            let mut got = vec![0; 10];
            client.read_exact(&mut got).await.map(|_| got)
        };
        let writer = async {
            let mut buffer = BytesMut::new();
            while 0 < connection.unsent_bytes() {
                let event = connection.event(&mut buffer, true).await;
                assert!(matches!(event, Event::Drained(_)), "{event:?}");
            }
        };
        let (got, ()) = tokio::join!(reader, writer);
        assert_eq!(got.ok().as_deref(), Some(&b"0123456789"[..]));
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_replies_is_not_read_from() {
        let (connection, mut client) = pair(4);
        connection.append(|out| out.resize(UNSENT_BYTES_MAX + 5, 0));
        assert_eq!(connection.flush(), 4);
        assert!(client.write_all(b"more").await.is_ok());
        let mut buffer = BytesMut::new();
        assert_eq!(connection.event(&mut buffer, true).await, Event::Backlogged);
        {
            let mut event = std::pin::pin!(connection.event(&mut buffer, true));
            let polled = event.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert_eq!(polled, Poll::Pending, "read although the client takes no answers");
            let mut sink = [0; 4];
            assert!(client.read_exact(&mut sink).await.is_ok());
            assert_eq!(event.await, Event::Drained(UNSENT_BYTES_MAX - 3));
        }
        assert_eq!(connection.event(&mut buffer, true).await, Event::Read);
        assert_eq!(&buffer[..], b"more");
    }

    #[tokio::test]
    async fn the_task_itself_writes_when_too_many_bytes_are_unsent() {
        let (connection, _client) = pair(2 * UNSENT_BYTES_MAX);
        let mut buffer = BytesMut::new();
        connection.append(|out| out.extend_from_slice(b"short"));
        let polled = std::pin::pin!(connection.event(&mut buffer, true))
            .poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(polled, Poll::Pending, "written before the driver's common write");
        // Otherwise no event would wake this task after the driver has written all bytes.
        connection.append(|out| out.resize(UNSENT_BYTES_MAX + 5, 0));
        let polled = std::pin::pin!(connection.event(&mut buffer, true))
            .poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(polled, Poll::Ready(Event::Drained(0)));
    }

    #[tokio::test]
    async fn the_last_replies_are_sent_before_the_connection_is_closed() {
        let (connection, mut client) = pair(4);
        connection.append(|out| out.extend_from_slice(b"farewell"));
        connection.flush();
        connection.close();
        assert!(client.write_all(b"more").await.is_ok());
        assert_eq!(connection.event(&mut BytesMut::new(), true).await, Event::Closed);
        let mut got = Vec::new();
        let reads = async {
            assert!(client.read_to_end(&mut got).await.is_ok());
            drop(client);
        };
        let finish = connection.finish(Duration::from_secs(60));
        tokio::join!(finish, reads);
        assert_eq!(got, b"farewell");
    }

    #[tokio::test]
    async fn a_client_that_takes_no_bytes_is_closed() {
        let (connection, _client) = pair(4);
        connection.append(|out| out.extend_from_slice(b"farewell"));
        connection.finish(Duration::from_millis(5)).await;
        assert_eq!(connection.unsent_bytes(), 4);
    }
}
