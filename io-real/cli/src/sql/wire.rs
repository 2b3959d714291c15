//! One session in PostgreSQL's simple query protocol, with calls that block until an answer or Ctrl-C.
//!
//! `tokio_postgres` performs the login. Its results lack the types of columns, the command tags and the state of the
//! transaction, so the later messages are decoded with `pgwire`.

use std::cell::RefCell;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use pgwire::messages::response::TransactionStatus;
use pgwire::messages::terminate::Terminate;
use pgwire::messages::{DecodeContext, Message, PgWireBackendMessage as Backend};
use shardforge_client::Socket;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_postgres::{CancelToken, Config, NoTls};

use crate::endpoint::{Endpoint, LoginError, Obstacle};

const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);
const READ_BYTES: usize = 64 << 10;
/// Received bytes that are not decoded yet. It is more than the largest row of a node.
const HELD_BYTES_MAX: usize = 256 << 20;

/// Runs futures until Ctrl-C.
pub(super) struct Waiter {
    interrupts: RefCell<Signal>,
    runtime: Runtime,
}

impl Waiter {
    pub(super) fn new() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let interrupts = runtime.block_on(async { signal(SignalKind::interrupt()) })?;
        Ok(Self { interrupts: RefCell::new(interrupts), runtime })
    }

    /// Returns the result of a future. Returns `None` after a SIGINT, also for one that came before the call.
    pub(super) fn wait<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let interrupts = &mut *self.interrupts.borrow_mut();
        self.runtime.block_on(async {
            // The runtime notices signals and new bytes only when it has nothing to run.
            yield_now().await;
            tokio::select! {
                biased;
                _ = interrupts.recv() => None,
                result = future => Some(result),
            }
        })
    }
}

/// The connection has ended, or was given up.
#[derive(Debug)]
pub(super) struct Lost;

/// Cancels the running statement at the first Ctrl-C.
struct Canceller {
    waiter: Rc<Waiter>,
    endpoint: Endpoint,
    address: String,
    token: CancelToken,
    is_sent: bool,
}

impl Canceller {
    /// Waits for an operation. Gives it up at the second Ctrl-C, or if the node takes no request to cancel.
    fn drive<T>(&mut self, operation: impl Future<Output = io::Result<T>>) -> Result<T, Lost> {
        let mut operation = pin!(operation);
        if let Some(result) = self.waiter.wait(&mut operation) {
            return result.map_err(|_| Lost);
        } else if std::mem::replace(&mut self.is_sent, true) {
            return Err(Lost);
        }
        let request = async {
            let mut stream = self.endpoint.dial(&self.address).await.ok()?;
            self.token.cancel_query_raw(&mut stream, NoTls).await.ok()?;
            eprintln!("Cancel request sent. Another Ctrl-C closes the connection.");
            // The node closes this connection after the request, which then cannot hit a later statement.
            _ = stream.read(&mut [0]).await;
            Some(())
        };
        let sent = self.waiter.wait(async { timeout(CANCEL_TIMEOUT, request).await });
        sent.and_then(Result::ok).flatten().ok_or(Lost)?;
        self.waiter.wait(operation).and_then(Result::ok).ok_or(Lost)
    }
}

/// A session at a node.
pub(super) struct Wire {
    reader: ReadHalf<Box<dyn Socket>>,
    writer: WriteHalf<Box<dyn Socket>>,
    held: BytesMut,
    canceller: Canceller,
    /// The index of its address in the endpoint.
    pub(super) at: usize,
    /// The state after the last statement.
    pub(super) status: TransactionStatus,
}

impl Wire {
    /// Logs in at the first node that accepts, beginning with the address at index `first`.
    pub(super) fn open(
        waiter: &Rc<Waiter>,
        endpoint: &Endpoint,
        first: usize,
    ) -> Result<Self, LoginError> {
        let log_in = async |config: &Config, mut stream: Box<dyn Socket>| {
            // The connection is never polled, so it sends nothing after the login.
            let token = config.connect_raw(&mut stream, NoTls).await?.0.cancel_token();
            Ok((stream, token))
        };
        let interrupted = || LoginError {
            sentence: "the login was interrupted".to_owned(),
            obstacle: Obstacle::Settings,
        };
        let ((stream, token), at) =
            waiter.wait(endpoint.log_in(first, log_in)).ok_or_else(interrupted)??;
        let (reader, writer) = tokio::io::split(stream);
        let canceller = Canceller {
            waiter: Rc::clone(waiter),
            endpoint: endpoint.clone(),
            address: endpoint.addresses[at].clone(),
            token,
            is_sent: false,
        };
        let held = BytesMut::new();
        let status = TransactionStatus::Idle;
        Ok(Self { reader, writer, held, canceller, at, status })
    }

    /// Whether Ctrl-C was pressed since the last [`Self::is_open`].
    pub(super) fn is_cancelled(&self) -> bool {
        self.canceller.is_sent
    }

    /// Prepares for a statement. Returns `false` if the node has closed the connection since the last one.
    pub(super) fn is_open(&mut self) -> bool {
        self.canceller.is_sent = false;
        while self.held.len() < HELD_BYTES_MAX {
            self.held.reserve(READ_BYTES);
            match self.reader.read_buf(&mut self.held).now_or_never() {
                Some(Ok(0) | Err(_)) => return false,
                Some(Ok(_)) => {}
                None => break,
            }
        }
        true
    }

    /// Sends a message. It reads meanwhile, because a node that cannot write may stop reading.
    pub(super) fn send(&mut self, message: &impl Message) -> Result<(), Lost> {
        let mut bytes = BytesMut::new();
        message.encode(&mut bytes).map_err(|_| Lost)?;
        let Self { reader, writer, held, canceller, .. } = self;
        let written = async {
            writer.write_all(&bytes).await?;
            writer.flush().await
        };
        let read = async {
            while held.len() < HELD_BYTES_MAX && 0 < reader.read_buf(held).await? {}
            pending::<io::Result<()>>().await
        };
        canceller.drive(async {
            tokio::select! {
                biased;
                result = written => result,
                result = read => result,
            }
        })
    }

    /// Returns the next message that has arrived already.
    pub(super) fn arrived(&mut self) -> Result<Option<Backend>, Lost> {
        let message = Backend::decode(&mut self.held, &DecodeContext::default());
        let message = message.map_err(|_| Lost)?;
        if let Some(Backend::ReadyForQuery(ready)) = &message {
            self.status = ready.status;
        }
        Ok(message)
    }

    /// Waits for the next message. A statement may take any time; TCP's probes detect a node that is gone.
    pub(super) fn receive(&mut self) -> Result<Backend, Lost> {
        while self.held.len() < HELD_BYTES_MAX {
            if let Some(message) = self.arrived()? {
                return Ok(message);
            }
            self.held.reserve(READ_BYTES);
            if self.canceller.drive(self.reader.read_buf(&mut self.held))? == 0 {
                break;
            }
        }
        Err(Lost)
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        let mut bytes = BytesMut::new();
        // The node also ends the session without this message.
        if Terminate::new().encode(&mut bytes).is_ok() {
            _ = self.writer.write_all(&bytes).now_or_never();
            _ = self.writer.shutdown().now_or_never();
        }
    }
}

/// Returns the values of a row in text format. `None` if the row is malformed.
pub(super) fn values(mut bytes: &[u8]) -> Option<Vec<Option<String>>> {
    let mut row = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk() {
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (value, rest) = rest.split_at_checked(length.unwrap_or(0))?;
        row.push(length.map(|_| String::from_utf8_lossy(value).into_owned()));
        bytes = rest;
    }
    Some(row)
}
