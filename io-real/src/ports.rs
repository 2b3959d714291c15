//! Traits that the driver needs: a node, its stores, its log and a network. The driver does not depend on RocksDB,
//! files or sockets, so simulations can use their own implementations.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::sync::Arc;

use shardforge_core::base::id::SessionId;
use shardforge_core::base::time::{Deadline, Mono, Now};
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::Input;
use shardforge_core::sql::context::telemetry::StatementRecord;
use shardforge_core::storage::log::LogWrite;
use shardforge_core::storage::port::{StorageEffect, StorageEvent};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

use crate::clock::Clock;
use crate::metrics::Metrics;
use crate::security::tls::Tls;

/// Takes a statement for the logs and traces, and the time of its end. It must not wait.
pub type Observer = Box<dyn Fn(Box<StatementRecord>, Mono)>;

/// The core, as the driver uses it.
pub trait CoreNode {
    /// Processes one input and returns its effects. The borrow makes the caller drain them before the next input.
    fn handle(&mut self, now: Now, input: Input) -> impl Iterator<Item = Effect>;
    /// Measures the statements that the last input has ended.
    fn end_input(&self, _: &dyn Clock, _: &Metrics) {}
    /// When to give `Input::DeadlineReached` if no other input arrives before.
    fn deadline(&self) -> Option<Deadline>;
    /// Whether to give `Input::BackgroundTurn` after sockets and other threads have been polled.
    fn has_background(&self) -> bool {
        false
    }
    /// Returns the number of tasks that wait for the node's thread, and of large writes that wait for the storage.
    fn queue_lengths(&self) -> [usize; 2] {
        [0, 0]
    }
    /// Whether to read from a client. False while its session has too many requests waiting.
    fn wants_input(&self, _: SessionId) -> bool {
        true
    }
}

/// The stores of a node's shards.
pub trait Stores {
    /// Performs an effect. Appends answers that are ready at once to `ready`, in order. Other answers arrive later
    /// through the [`Completions`] that the stores were created with.
    fn perform(&mut self, effect: StorageEffect, ready: &mut VecDeque<StorageEvent>);
    /// Closes all files. No effect may follow.
    fn close(&mut self) {}
}

/// The files of a node's log.
pub trait LogDisk {
    /// Writes and syncs on another thread. `Input::LogPersisted` or `LogFailed` follows through [`Completions`].
    /// Appends that arrive while a sync runs share the next one.
    fn append(&mut self, ticket: u64, writes: Vec<LogWrite>);
    /// Removes or recycles segments after all earlier appends are durable.
    fn retire(&mut self, segments: Vec<u64>);
    /// Finishes all pending work and closes the files.
    fn close(&mut self) {}
}

/// Queue for answers from other threads to the driver. Cheap to clone.
///
/// The queue needs no bound of its own: each entry answers one request of the core, and the number of open requests
/// is bounded.
#[derive(Clone, Debug)]
pub struct Completions {
    sender: mpsc::UnboundedSender<Input>,
}

impl Completions {
    /// Creates a queue for one driver.
    pub fn channel() -> (Self, mpsc::UnboundedReceiver<Input>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self { sender }, receiver)
    }

    /// Queues an answer and wakes the driver. Answers to a driver that has ended are dropped.
    pub fn send(&self, input: Input) {
        // The driver ends first when the process stops.
        let _ = self.sender.send(input);
    }
}

/// A connection: a stream of bytes in both directions.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// The address of the other end, for the log.
    fn peer_name(&self) -> String;
    /// The address of this end, if the stream has one.
    fn local_name(&self) -> Option<String> {
        None
    }
    /// Whether the other end has reset the connection, checked without reading from it. A stream that cannot check
    /// returns false.
    fn is_reset(&self) -> bool {
        false
    }
}

/// A connection with or without TLS.
pub type AnyStream = Box<dyn ByteStream>;

/// Accepts connections.
pub trait Listener: Send + 'static {
    /// The type of the accepted connections.
    type Stream: ByteStream;
    /// Waits for the next connection. An error concerns a single connection, or lasts until file descriptors are free
    /// again.
    fn accept(&mut self) -> impl Future<Output = io::Result<Self::Stream>> + Send;
    /// Removes a connection from this thread's runtime, so that another thread can serve it. A simulated network cannot do that.
    fn detach(_: Self::Stream) -> io::Result<std::net::TcpStream> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// The bound address.
    fn local_addr(&self) -> io::Result<String>;
}

/// Creates listeners and connections: over TCP, or over a simulated network.
pub trait Network: Clone + Send + Sync + 'static {
    /// The type of accepted and of opened connections.
    type Stream: ByteStream;
    /// The type of the listeners.
    type Listener: Listener<Stream = Self::Stream>;
    /// Listens on `host:port`.
    fn listen(&self, address: &str) -> impl Future<Output = io::Result<Self::Listener>> + Send;
    /// Connects to `host:port`.
    fn connect(&self, address: String) -> impl Future<Output = io::Result<Self::Stream>> + Send;
    /// As [`Self::connect`], with packets that every network passes.
    fn connect_with_small_packets(
        &self,
        address: String,
    ) -> impl Future<Output = io::Result<Self::Stream>> + Send {
        self.connect(address)
    }
    /// The certificates for the peer port. `None` means no TLS.
    fn tls(&self) -> Option<Arc<Tls>> {
        None
    }
}
