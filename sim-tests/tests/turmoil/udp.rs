//! Connects quinn to turmoil's UDP, and gives the hosts certificates.

use std::cell::RefCell;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use shardforge_core::base::rng::Rng;
use shardforge_io_real::metrics::Metrics;
use shardforge_io_real::peer::Quic;
use shardforge_io_real::ports::Network;
use shardforge_io_real::security::certificates::provide;
use shardforge_io_real::security::tls::{Tls, TlsFiles};
use tokio::sync::mpsc;
use turmoil::net::UdpSocket;

use crate::network::{Port, Simulated, Stream};

/// The most datagrams that wait for quinn.
const WAITING_MAX: usize = 1_024;

thread_local! {
    /// Set if the nodes of this thread's simulation use QUIC.
    pub(crate) static UDP: RefCell<Option<Udp>> = const { RefCell::new(None) };
}

/// What the hosts of a simulation with QUIC share.
pub(crate) struct Udp {
    certificates: PathBuf,
    rng: Rng,
    /// The share of the datagrams that are lost.
    pub(crate) loss: f64,
    /// Those of each node that has started.
    pub(crate) metrics: Vec<Metrics>,
}

impl Udp {
    /// Creates the state for one run. `name` distinguishes its folder of certificates from those of other tests.
    pub(crate) fn new(name: &str, seed: u64) -> Self {
        let folder = format!("shardforge-{name}-{}", std::process::id());
        let certificates = std::env::temp_dir().join(folder);
        Self { certificates, rng: Rng::stream(seed, "udp"), loss: 0.0, metrics: Vec::new() }
    }

    /// Loads the certificate of an identity.
    pub(crate) fn tls(&self, identity: &str) -> Arc<Tls> {
        Tls::load(TlsFiles::of(&self.certificates, identity)).unwrap()
    }
}

impl Drop for Udp {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.certificates);
    }
}

/// Returns the network and the UDP port of a node. It has neither TLS nor that port unless [`UDP`] is set.
pub(crate) async fn open(
    number: u32,
    port: u16,
    metrics: &Metrics,
) -> io::Result<(Secured, Option<Quic>)> {
    let tls = UDP.with_borrow_mut(|udp| {
        let udp = udp.as_mut()?;
        let identity = format!("node/{number}");
        provide(&udp.certificates, &identity, &[format!("n{number}")]).unwrap();
        udp.metrics.push(metrics.clone());
        Some(udp.tls(&identity))
    });
    let Some(tls) = tls else { return Ok((Secured(None), None)) };
    let socket = Arc::new(UdpSocket::bind(format!("0.0.0.0:{port}")).await?);
    let (arrived, waiting) = mpsc::channel(WAITING_MAX);
    let reading = Arc::clone(&socket);
    // turmoil's socket has no method that polls.
    tokio::spawn(async move {
        let mut bytes = [0; 2_048];
        while let Ok((count, from)) = reading.recv_from(&mut bytes).await {
            let _ = arrived.try_send((bytes[..count].to_vec(), from));
        }
    });
    let socket = Arc::new(Socket { socket, waiting: Mutex::new(waiting) });
    Ok((Secured(Some(Arc::clone(&tls))), Some(Quic::new(socket, tls)?)))
}

/// The simulated network with certificates.
#[derive(Clone)]
pub(crate) struct Secured(pub(crate) Option<Arc<Tls>>);

impl Network for Secured {
    type Stream = Stream;
    type Listener = Port;

    async fn listen(&self, address: &str) -> io::Result<Port> {
        Simulated.listen(address).await
    }

    async fn connect(&self, address: String) -> io::Result<Stream> {
        Simulated.connect(address).await
    }

    fn tls(&self) -> Option<Arc<Tls>> {
        self.0.clone()
    }
}

struct Socket {
    socket: Arc<UdpSocket>,
    waiting: Mutex<mpsc::Receiver<(Vec<u8>, SocketAddr)>>,
}

impl std::fmt::Debug for Socket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a socket of turmoil")
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if UDP.with_borrow_mut(|udp| udp.as_mut().is_some_and(|udp| udp.rng.chance(udp.loss))) {
            return Ok(());
        }
        self.socket.try_send_to(transmit.contents, transmit.destination).map(drop)
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let next = ready!(self.waiting.lock().unwrap().poll_recv(context));
        let (bytes, addr) = next.ok_or(io::ErrorKind::BrokenPipe)?;
        buffers[0][..bytes.len()].copy_from_slice(&bytes);
        metas[0] = RecvMeta { addr, len: bytes.len(), stride: bytes.len(), ..RecvMeta::default() };
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

/// turmoil's UDP has no send buffer that could be full.
#[derive(Debug)]
struct AlwaysWritable;

impl UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
