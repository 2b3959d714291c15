//! Connects the shell's network interface to turmoil's TCP, and traces all transferred bytes.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use shardforge_core::base::map::stable_hash;
use shardforge_io_real::ports::{ByteStream, Listener, Network};
use shardforge_io_sim::trace::Trace;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

use crate::client::now;
use crate::recovery::new_trace;

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::default();
    /// The connections of a host, while it crashes.
    static CRASHING: RefCell<Option<Vec<TcpStream>>> = const { RefCell::new(None) };
}

/// Hash and number of all reads and writes of a run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Traced {
    pub(crate) hash: u64,
    pub(crate) count: u64,
}

/// Starts this thread's trace. It keeps its lines if `SIM_TRACE` names a directory for them.
pub(crate) fn begin() {
    TRACE.set(new_trace());
}

/// Ends this thread's trace and returns it.
pub(crate) fn take() -> Trace {
    TRACE.take()
}

/// Ends this thread's trace and writes its lines to the `SIM_TRACE` directory.
pub(crate) fn end(seed: u64, test: &str) -> Traced {
    let trace = take();
    if let Some(folder) = std::env::var_os("SIM_TRACE") {
        let path = std::path::Path::new(&folder).join(format!("{test}-{seed}.trace"));
        std::fs::write(path, trace.lines().join("\n")).expect("SIM_TRACE is a folder");
    }
    Traced { hash: trace.hash(), count: trace.count() }
}

/// Returns the command that repeats a failed run.
pub(crate) fn replay(seed: u64, test: &str) -> String {
    format!("replay: SIM_SEED={seed} cargo test -p sim-tests --test turmoil {test}\n")
}

/// The simulated network of the current host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Simulated;

/// A simulated connection.
pub(crate) struct Stream(Option<TcpStream>);

impl Stream {
    fn inner(&mut self) -> Pin<&mut TcpStream> {
        Pin::new(self.0.as_mut().expect("only `drop` takes it"))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        CRASHING.with_borrow_mut(|all| all.iter_mut().for_each(|all| all.extend(self.0.take())));
    }
}

/// Runs the crash of a host, which must have a [`Closer`].
///
/// tokio drops the tasks in an order that depends on their ids, and all threads of the process share the counter for them.
/// So the connections are collected first.
pub(crate) fn crash(crash: impl FnOnce()) {
    CRASHING.set(Some(Vec::new()));
    crash();
    assert!(CRASHING.take().is_none(), "the host has no closer");
}

/// Closes the collected connections in the order of their addresses. It belongs to the first task of a host, which turmoil drops after
/// those of tokio's runtime.
pub(crate) struct Closer;

impl Drop for Closer {
    fn drop(&mut self) {
        let mut all = CRASHING.take().unwrap_or_default();
        all.sort_by_key(|stream| (stream.local_addr().ok(), stream.peer_addr().ok()));
    }
}

/// A simulated listening port.
pub(crate) struct Port(TcpListener);

impl Network for Simulated {
    type Stream = Stream;
    type Listener = Port;

    async fn listen(&self, address: &str) -> io::Result<Port> {
        TcpListener::bind(address).await.map(Port)
    }

    async fn connect(&self, address: String) -> io::Result<Stream> {
        TcpStream::connect(address).await.map(|stream| Stream(Some(stream)))
    }
}

impl Listener for Port {
    type Stream = Stream;

    async fn accept(&mut self) -> io::Result<Stream> {
        self.0.accept().await.map(|(stream, _)| Stream(Some(stream)))
    }

    fn local_addr(&self) -> io::Result<String> {
        self.0.local_addr().map(|address| address.to_string())
    }
}

impl ByteStream for Stream {
    fn peer_name(&self) -> String {
        let address = self.0.as_ref().and_then(|stream| stream.peer_addr().ok());
        address.map_or_else(|| "unknown".into(), |address| address.to_string())
    }
}

impl Stream {
    fn note(&mut self, way: char, bytes: &[u8]) {
        let (Ok(here), Ok(there)) = (self.inner().local_addr(), self.inner().peer_addr()) else {
            return;
        };
        let count = bytes.len();
        let hash = stable_hash(bytes);
        TRACE.with_borrow_mut(|trace| {
            trace.note(now(), format_args!("{here} {way} {there} {count} {hash:016x}"));
        });
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = self.inner().poll_read(context, buffer);
        if read.is_ready() {
            self.note('<', &buffer.filled()[before..]);
        }
        read
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.inner().poll_write(context, bytes);
        if let Poll::Ready(Ok(count)) = &written {
            self.note('>', &bytes[..*count]);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_shutdown(context)
    }
}
