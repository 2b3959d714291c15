//! Connections to the other nodes: one stream for each address, opened when the first frame is sent.
//!
//! Each link begins with gRPC. It moves to the preferred [`Transport`] as soon as a handshake succeeds.
//!
//! # Invariants
//!
//! - Sending never waits. Each link has a queue that is bounded in frames and bytes. Frames that do not fit are
//!   dropped.
//! - When frames to a known node were lost, or may have been, the core gets `PeerMessageFailed`.
//! - After a failed connection attempt a link waits before the next one. The pause doubles up to [`PAUSE_MAX`].
//! - After a connection has become silent, the later ones use small packets. With a wrong MTU a network silently drops the large ones.
//! - The move to another transport loses no frame: it waits until the other node has taken all frames of the gRPC stream.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use hyper_util::rt::TokioIo;
use shardforge_core::base::id::NodeId;
use shardforge_core::base::limit;
use shardforge_core::node::input::{Input, PeerFrame};
use shardforge_proto::peer::{LZ4_HEADER, check_bounds, compressed, to_wire};
use shardforge_proto::v1;
use shardforge_proto::v1::peer_client::PeerClient;
use tokio::sync::{mpsc, oneshot};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

use super::direct::{self, DirectSender};
use super::identity::Identity;
use super::quic::{Quic, QuicSender};
use super::server::ENDED;
use crate::driver::PeerSender;
use crate::metrics::Metrics;
use crate::ports::{ByteStream, Completions, Network};
use crate::security::Fallible;
use crate::security::tls::PEER_PROTOCOL;
use crate::stream::Examined;

/// The most frames queued for one link.
const QUEUED_FRAMES_MAX: usize = 4_096;
/// The most bytes queued for one link.
const QUEUED_BYTES_MAX: usize = 2 * limit::PEER_FRAME_BYTES_MAX;
/// The shortest and the longest time limit for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// Time limit for a direct connection, with TLS and the preface. The link uses gRPC meanwhile.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Pause after the other node has rejected this node's frames. It ends early if that process ends.
const PAUSE_REFUSED: Duration = Duration::from_secs(5);
/// The first refusals of a process lead only to [`PAUSE_MAX`]. Its core ignores frames while it starts.
const QUICK_REFUSALS: u32 = 10;
/// Pause after a failed QUIC handshake, while the link uses gRPC.
const PAUSE_QUIC: Duration = Duration::from_secs(5);
/// The reason for the log after a timeout.
pub(super) const NO_ANSWER: &str = "it did not answer in time";
const PING_EVERY: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// How a node prefers to send its frames.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Transport {
    /// Each frame follows its length on a TCP connection. This needs the least processor time.
    #[default]
    Tcp,
    /// The links stay with gRPC, which also passes a proxy for HTTP/2.
    Grpc,
    /// QUIC, for networks that lose packets.
    Quic,
}

/// All links of a node.
pub struct Links<N> {
    network: N,
    compresses: bool,
    transport: Transport,
    quic: Option<Quic>,
    identity: Arc<Identity>,
    completions: Completions,
    metrics: Metrics,
    addresses: BTreeMap<NodeId, String>,
    links: BTreeMap<String, Link>,
}

struct Link {
    queue: mpsc::Sender<v1::Frame>,
    /// The node at this address. 0 while it is unknown.
    to: Arc<AtomicU32>,
    queued_bytes: Arc<AtomicUsize>,
}

impl<N: Network> Links<N> {
    /// Creates an empty set of links.
    pub fn new(
        network: N,
        identity: Arc<Identity>,
        completions: Completions,
        metrics: Metrics,
    ) -> Self {
        let addresses = BTreeMap::new();
        let links = BTreeMap::new();
        Self {
            network,
            identity,
            completions,
            metrics,
            addresses,
            links,
            compresses: false,
            transport: Transport::default(),
            quic: None,
        }
    }

    /// Sets whether large frames are compressed for the nodes that can read them.
    #[must_use]
    pub fn compressing(self, compresses: bool) -> Self {
        Self { compresses, ..self }
    }

    /// Sets the preferred transport, and the UDP port from which the links would use QUIC.
    #[must_use]
    pub fn upgrading(self, transport: Transport, quic: Option<Quic>) -> Self {
        Self { transport, quic, ..self }
    }

    /// Queues a frame for an address. Returns false if it was dropped.
    fn send_to(&mut self, address: &str, to: NodeId, frame: PeerFrame) -> bool {
        self.identity.learn(&frame);
        if let Err(error) = check_bounds(&frame.messages) {
            tracing::error!(%to, %error, "frame to a peer dropped");
            return false;
        }
        let bytes = frame.messages.iter().map(bytes::Bytes::len).sum::<usize>();
        let link = self.link(address, to);
        if QUEUED_BYTES_MAX < link.queued_bytes.load(Ordering::Relaxed) + bytes {
            return false;
        }
        link.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let queued = link.queue.try_send(to_wire(frame)).is_ok();
        if !queued {
            link.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        queued
    }

    fn link(&mut self, address: &str, to: NodeId) -> &Link {
        if !self.links.contains_key(address) {
            let (queue, frames) = mpsc::channel(QUEUED_FRAMES_MAX);
            let queued_bytes = Arc::new(AtomicUsize::new(0));
            let node = Arc::new(AtomicU32::new(to.0));
            let task = LinkTask {
                dialer: Dialer { network: self.network.clone(), was_silent: Arc::default() },
                compresses: self.compresses,
                transport: self.transport,
                quic: self.quic.clone(),
                address: address.to_owned(),
                to: Arc::clone(&node),
                queue: Queue {
                    frames: Arc::new(Mutex::new(frames)),
                    bytes: Arc::clone(&queued_bytes),
                    metrics: self.metrics.clone(),
                },
                completions: self.completions.clone(),
                metrics: self.metrics.clone(),
            };
            tokio::spawn(task.run());
            let link = Link { queue, to: node, queued_bytes };
            self.links.insert(address.to_owned(), link);
        }
        let link = &self.links[address];
        if to != NodeId(0) {
            link.to.store(to.0, Ordering::Relaxed);
        }
        link
    }

    fn lost(&self, to: NodeId) {
        self.metrics.peer_frames_lost.inc();
        if to != NodeId(0) {
            self.completions.send(Input::PeerMessageFailed(to));
        }
    }
}

impl<N: Network> PeerSender for Links<N> {
    fn send(&mut self, to: NodeId, frame: PeerFrame) {
        let sent = match self.addresses.get(&to).cloned() {
            Some(address) => self.send_to(&address, to, frame),
            None => false,
        };
        if !sent {
            self.lost(to);
        }
    }

    fn probe(&mut self, address: &str, frame: PeerFrame) {
        // If the probe is lost, the core sends another one.
        if !self.send_to(address, NodeId(0), frame) {
            self.lost(NodeId(0));
        }
    }

    fn peers_changed(&mut self, peers: Vec<(NodeId, String)>) {
        self.addresses = peers.into_iter().filter(|(_, address)| !address.is_empty()).collect();
        // Dropping a link's sender ends its task when the queue is empty.
        let kept: Vec<&String> = self.addresses.values().collect();
        self.links.retain(|address, _| kept.contains(&address));
    }
}

/// The receiving end of a link's queue, shared with the stream that sends its frames.
#[derive(Clone)]
struct Queue {
    frames: Arc<Mutex<mpsc::Receiver<v1::Frame>>>,
    bytes: Arc<AtomicUsize>,
    metrics: Metrics,
}

impl Queue {
    fn poll_next(&self, context: &mut std::task::Context<'_>) -> Poll<Option<v1::Frame>> {
        let mut frames = self.frames.lock().unwrap_or_else(PoisonError::into_inner);
        let frame = frames.poll_recv(context);
        if let Poll::Ready(Some(frame)) = &frame {
            self.taken(frame);
            self.metrics.peer_frames_sent.inc();
        }
        frame
    }

    /// Returns the frames as a stream. It ends when the link is no longer in use.
    fn stream(&self) -> impl Stream<Item = v1::Frame> + Unpin + Send + use<> {
        let queue = self.clone();
        stream::poll_fn(move |context| queue.poll_next(context))
    }

    fn taken(&self, frame: &v1::Frame) {
        let bytes = frame.messages.iter().map(bytes::Bytes::len).sum::<usize>();
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Drops all queued frames. Returns their number, and whether the link is still in use.
    fn clear(&self) -> (usize, bool) {
        let mut frames = self.frames.lock().unwrap_or_else(PoisonError::into_inner);
        let mut cleared = 0;
        loop {
            match frames.try_recv() {
                Ok(frame) => {
                    self.taken(&frame);
                    cleared += 1;
                }
                Err(mpsc::error::TryRecvError::Empty) => return (cleared, true),
                Err(mpsc::error::TryRecvError::Disconnected) => return (cleared, false),
            }
        }
    }
}

struct LinkTask<N> {
    dialer: Dialer<N>,
    compresses: bool,
    transport: Transport,
    quic: Option<Quic>,
    address: String,
    to: Arc<AtomicU32>,
    queue: Queue,
    completions: Completions,
    metrics: Metrics,
}

/// How a connection ended.
enum End {
    /// The connection failed, or could not be established.
    Broken(String),
    /// The other node rejected this node's frames.
    Refused(String),
    /// This node has ended the stream, and the other node has taken all its frames.
    Finished,
}

impl From<Status> for End {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::FailedPrecondition => Self::Refused(status.message().to_owned()),
            Code::Cancelled if status.message() == ENDED => Self::Finished,
            _ => Self::Broken(reason_of(&status)), // the other codes are failures of the connection
        }
    }
}

/// A running gRPC stream of frames.
struct Exchange {
    answers: Streaming<v1::Frame>,
    /// The IP address and the port that the host name has led to.
    remote: String,
    /// Whether the other node reads direct connections.
    offers_direct: bool,
    /// Dropping it ends the stream after the frames that it has taken.
    sending: oneshot::Sender<()>,
}

/// The connection to which a link moves.
enum Successor {
    Direct(DirectSender),
    Quic(QuicSender),
}

/// Calls a function when it is dropped.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

impl<N: Network> LinkTask<N> {
    fn to(&self) -> NodeId {
        NodeId(self.to.load(Ordering::Relaxed))
    }

    /// Returns the node for the log. That of an address of `--join` is not known yet.
    fn peer(&self) -> Option<impl tracing::Value> {
        Some(self.to()).filter(|peer| *peer != NodeId(0)).map(tracing::field::display)
    }

    async fn run(self) {
        let mut pause = PAUSE_MIN;
        let mut logged = String::new();
        let mut refusals = 0;
        let mut timeout = CONNECT_TIMEOUT;
        loop {
            let end = match self.connect(timeout).await {
                Ok(exchange) => {
                    timeout = CONNECT_TIMEOUT;
                    pause = PAUSE_MIN;
                    logged.clear();
                    self.carry(exchange).await
                }
                Err(reason) => {
                    timeout = next_connect_timeout(timeout, &reason);
                    End::Broken(reason)
                }
            };
            let is_refused = matches!(end, End::Refused(_));
            let reason = match end {
                End::Broken(reason) | End::Refused(reason) => reason,
                End::Finished => ENDED.to_owned(),
            };
            if !self.lose_queue() {
                return;
            }
            if reason == NO_ANSWER || reason.contains("timed out") {
                self.dialer.was_silent.store(true, Ordering::Relaxed);
            }
            if reason != logged {
                tracing::warn!(peer = self.peer(), address = self.address, reason, "link is down");
                logged = reason;
            }
            let time = if refusals < QUICK_REFUSALS { PAUSE_MAX } else { PAUSE_REFUSED };
            let is_still_there = is_refused && self.pause_after_refusal(time).await;
            refusals = if is_still_there { QUICK_REFUSALS.min(refusals + 1) } else { 0 };
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Keeps a stream without frames open for a time. Returns false as soon as the other process ends. The next process
    /// at the address must get frames at once: without them it may create a second cluster.
    async fn pause_after_refusal(&self, time: Duration) -> bool {
        let opened = open(self.dialer.clone(), &self.address, CONNECT_TIMEOUT).await;
        let Ok((channel, _)) = opened else { return false };
        let frames = stream::pending::<v1::Frame>().take_until(tokio::time::sleep(time));
        let Ok(response) = PeerClient::new(channel).exchange(frames).await else { return false };
        matches!(Self::end_of(response.into_inner()).await, End::Finished)
    }

    /// Sends frames until the connection ends: over gRPC, and over the preferred transport from its handshake on.
    async fn carry(&self, Exchange { answers, remote, offers_direct, sending }: Exchange) -> End {
        let handshake = async {
            match (self.transport, &self.quic) {
                (Transport::Tcp, _) if offers_direct => self.connect_directly().await,
                (Transport::Quic, Some(quic)) => {
                    // The handshake may fail for a long time.
                    let _up = self.count_as_up("grpc");
                    Some(Successor::Quic(self.await_handshake(quic, &remote).await))
                }
                _ => None, // the link stays with gRPC
            }
        };
        let mut ended = pin!(Self::end_of(answers));
        let successor = tokio::select! {
            biased;
            end = &mut ended => return end,
            successor = handshake => successor,
        };
        let Some(successor) = successor else {
            let _up = self.count_as_up("grpc");
            return ended.await;
        };
        drop(sending);
        match ended.await {
            End::Finished => {}
            end @ (End::Broken(_) | End::Refused(_)) => return end,
        }
        match successor {
            Successor::Direct(sender) => self.send_directly(sender).await,
            Successor::Quic(sender) => {
                let _up = self.count_as_up("quic");
                sender.send_all(self.frames()).await.into()
            }
        }
    }

    /// Returns the queued frames in the form for a direct connection or QUIC.
    fn frames(&self) -> impl Stream<Item = v1::Frame> + Unpin + Send + use<N> {
        let compresses = self.compresses;
        self.queue.stream().map(move |frame| if compresses { compressed(frame) } else { frame })
    }

    /// Sends frames over a direct connection, and over those that replace it.
    async fn send_directly(&self, mut sender: DirectSender) -> End {
        let _up = self.count_as_up("tcp");
        loop {
            let connect = || async {
                self.dialer.was_silent.store(true, Ordering::Relaxed);
                self.greet().await.ok()
            };
            sender = match sender.send_all(self.frames(), connect).await {
                Ok(replacement) => replacement,
                Err(status) => return status.into(),
            };
            tracing::warn!(peer = self.peer(), address = self.address, "silent link is replaced");
            if !self.lose_queue() {
                return End::Finished;
            }
        }
    }

    /// Opens a direct connection. The error is a sentence for the log.
    async fn greet(&self) -> Result<DirectSender, String> {
        let stream = self.dialer.dial(&self.address).await.map_err(|error| cause(&*error))?;
        DirectSender::greet(stream).await.map_err(|status| reason_of(&status))
    }

    /// Opens a direct connection. Logs the reason and returns `None` if that fails.
    async fn connect_directly(&self) -> Option<Successor> {
        let connected = tokio::time::timeout(DIRECT_TIMEOUT, self.greet()).await;
        connected
            .unwrap_or_else(|_| Err(NO_ANSWER.to_owned()))
            .inspect_err(|reason| {
                tracing::warn!(
                    peer = self.peer(),
                    address = self.address,
                    reason,
                    "link stays with gRPC"
                );
            })
            .map(Successor::Direct)
            .ok()
    }

    /// Repeats the QUIC handshake until it succeeds. An alarm is open from the first failure to the end of the wait.
    async fn await_handshake(&self, quic: &Quic, remote: &str) -> QuicSender {
        let report = |reason| {
            let address = self.address.clone();
            self.completions.send(Input::LinkFallbackChanged { address, reason });
        };
        let _alarm = OnDrop(|| report(None));
        loop {
            match QuicSender::connect(quic, &self.address, remote).await {
                Ok(sender) => return sender,
                Err(reason) => report(Some(reason.to_string())),
            }
            tokio::time::sleep(PAUSE_QUIC).await;
        }
    }

    /// Logs the link, and shows it in the metrics until the result is dropped.
    fn count_as_up(&self, transport: &str) -> OnDrop<impl FnMut()> {
        tracing::info!(peer = self.peer(), address = self.address, transport, "link is up");
        let labels = [("address", self.address.clone()), ("transport", transport.to_owned())];
        let links = self.metrics.peer_links.clone();
        links.get_or_create(&labels).inc();
        OnDrop(move || {
            let before = links.get_or_create(&labels).dec();
            if before == 1 {
                links.remove(&labels);
            }
        })
    }

    /// Drops the queue and reports the loss to the core. Returns whether the link is still in use.
    fn lose_queue(&self) -> bool {
        let (cleared, wanted) = self.queue.clear();
        self.metrics.peer_frames_lost.inc_by(cleared as u64);
        if self.to() != NodeId(0) {
            self.completions.send(Input::PeerMessageFailed(self.to()));
        }
        wanted
    }

    /// Starts the stream of frames. With TLS 1.3 only this call shows whether the certificate was accepted.
    async fn connect(&self, timeout: Duration) -> Result<Exchange, String> {
        let (channel, remote) = open(self.dialer.clone(), &self.address, timeout).await?;
        let mut client =
            PeerClient::new(channel).max_encoding_message_size(limit::PEER_FRAME_BYTES_MAX);
        let (sending, stopped) = oneshot::channel();
        let frames = self.queue.stream().take_until(stopped);
        let is_agreed = Arc::new(AtomicBool::new(false));
        let compresses = Arc::clone(&is_agreed);
        let frames =
            frames.map(
                move |frame| {
                    if compresses.load(Ordering::Relaxed) { compressed(frame) } else { frame }
                },
            );
        let response = client.exchange(frames).await.map_err(|status| reason_of(&status))?;
        is_agreed.store(
            self.compresses && response.metadata().contains_key(LZ4_HEADER),
            Ordering::Relaxed,
        );
        let offers_direct = response.metadata().contains_key(direct::HEADER);
        Ok(Exchange { answers: response.into_inner(), remote, offers_direct, sending })
    }

    async fn end_of(mut answers: Streaming<v1::Frame>) -> End {
        let ended = async {
            while answers.message().await?.is_some() {}
            Ok::<(), tonic::Status>(())
        };
        match ended.await {
            Ok(()) => End::Broken(ENDED.into()),
            Err(status) => status.into(),
        }
    }
}

/// Opens the connections of a link.
#[derive(Clone)]
struct Dialer<N> {
    network: N,
    /// Whether an earlier connection has got no answer.
    was_silent: Arc<AtomicBool>,
}

impl<N: Network> Dialer<N> {
    /// Connects to the peer port of a node, with TLS if the network has certificates.
    async fn dial(&self, address: &str) -> Fallible<Examined> {
        let stream = Box::new(match self.was_silent.load(Ordering::Relaxed) {
            true => self.network.connect_with_small_packets(address.to_owned()).await?,
            false => self.network.connect(address.to_owned()).await?,
        });
        let Some(tls) = self.network.tls() else { return Ok(Examined::new(stream, None)) };
        let (stream, peer) = tls.connect(stream, address, PEER_PROTOCOL).await?;
        Ok(Examined::new(stream, Some(peer)))
    }
}

/// Doubles a time limit that has passed, because the peer may be distant or slow. The short ones return after the longest:
/// TCP repeats its first packet in growing intervals, so a long attempt notices the end of a cut late.
fn next_connect_timeout(timeout: Duration, reason: &str) -> Duration {
    if reason == NO_ANSWER && timeout < CONNECT_TIMEOUT_MAX { 2 * timeout } else { CONNECT_TIMEOUT }
}

/// Opens a gRPC channel. Returns it with the IP address and the port of its other end, or a sentence for the log.
async fn open<N: Network>(
    dialer: Dialer<N>,
    address: &str,
    timeout: Duration,
) -> Result<(Channel, String), String> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| format!("{address} is not a valid address: {error}"))?
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);
    let target = address.to_owned();
    let remote = Arc::new(OnceLock::new());
    let reached = Arc::clone(&remote);
    let connector = tower::service_fn(move |_| {
        let dialer = dialer.clone();
        let target = target.clone();
        let reached = Arc::clone(&reached);
        async move {
            let stream = dialer.dial(&target).await?;
            reached.get_or_init(|| stream.peer_name());
            Fallible::Ok(TokioIo::new(stream))
        }
    });
    let connecting = endpoint.connect_with_connector(connector);
    match tokio::time::timeout(timeout, connecting).await {
        Ok(Ok(channel)) => Ok((channel, remote.get().cloned().unwrap_or_default())),
        Ok(Err(error)) => Err(cause(&error)),
        Err(_) => Err(NO_ANSWER.into()),
    }
}

/// Returns the innermost cause of an error. The message of tonic's own error is only "transport error".
fn cause(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}

/// The innermost cause of a failed call.
pub(super) fn reason_of(status: &tonic::Status) -> String {
    std::error::Error::source(status).map_or_else(|| status.message().to_owned(), cause)
}
