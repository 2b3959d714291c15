//! Server of the peer port: accepts streams from nodes and calls from operators.
//!
//! gRPC handlers run as separate tasks without access to the node. They pass frames and calls over bounded channels
//! to the node's thread. If these are full, flow control stops the sender. All transports share the limits for
//! connections ([`Gate`]) and the checks of frames ([`Reception`]).

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use prometheus_client::metrics::counter::Counter;
use shardforge_core::base::limit;
use shardforge_core::node::frame::frame_bytes;
use shardforge_core::node::input::PeerFrame;
use shardforge_proto::peer::{FrameError, LZ4_HEADER, from_wire};
use shardforge_proto::v1;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::admin::{AdminCall, AdminService};
use super::direct;
use super::identity::Identity;
use super::quic::{self, Quic};
use super::stream::{Greeted, Remote, greet};
use crate::metrics::Metrics;
use crate::ports::{ByteStream, Listener};
use crate::repeated;
use crate::security::Fallible;
use crate::security::tls::Tls;
use crate::strangers::{Port, Strangers, Visit};
use crate::stream::Examined;

/// The most received frames that wait for the node.
const INBOUND_FRAMES_MAX: usize = 64;
/// The most bytes of received frames that wait for the node. Further frames wait in their streams.
const INBOUND_BYTES_MAX: usize = 2 * limit::PEER_FRAME_BYTES_MAX;
/// The most established connections.
pub(super) const CONNECTIONS_MAX: usize = 256;
/// The most calls and streams of one connection.
const STREAMS_MAX: u32 = 64;
/// Flow-control window of a stream: enough for a few frames with log entries.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// A connection is pinged at this interval and closed if no answer arrives within the timeout.
const PING_EVERY: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The message with which a receiver confirms that it has taken all frames of a stream.
pub(super) const ENDED: &str = "the peer ended the stream";

/// Channels for everything that the port receives.
pub struct Inbound {
    /// Frames from accepted nodes.
    pub frames: Frames,
    /// Calls of operators.
    pub calls: mpsc::Receiver<AdminCall>,
}

/// A received frame with its share of [`INBOUND_BYTES_MAX`].
type Waiting = (PeerFrame, OwnedSemaphorePermit);

/// Received frames, in order.
pub struct Frames(mpsc::Receiver<Waiting>);

impl Frames {
    /// Waits for the next frame. Returns `None` after the server has stopped.
    pub async fn recv(&mut self) -> Option<PeerFrame> {
        self.0.recv().await.map(|(frame, _)| frame)
    }

    /// Number of frames that are waiting.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

/// Passes frames to the node's thread.
#[derive(Clone)]
struct Inlet {
    frames: mpsc::Sender<Waiting>,
    permits: Arc<Semaphore>,
}

impl Inlet {
    /// Waits until the frame fits into the limits. Returns false if the node has stopped.
    async fn send(&self, frame: PeerFrame) -> bool {
        let bytes = frame_bytes(&frame.messages).min(INBOUND_BYTES_MAX);
        let permits = Arc::clone(&self.permits);
        let Ok(permits) =
            permits.acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX)).await
        else {
            return false;
        };
        self.frames.send((frame, permits)).await.is_ok()
    }
}

/// The services of the peer port.
pub struct Server {
    peers: PeerService,
    calls: mpsc::Sender<AdminCall>,
    /// The same port on UDP. `None` means no QUIC.
    pub quic: Option<Quic>,
    /// The certificates. `None` means no TLS.
    pub tls: Option<Arc<Tls>>,
    /// Counts the connections that are in their handshake.
    pub strangers: Strangers,
}

impl Server {
    /// Creates the services and the channels for what they receive.
    pub fn new(identity: Arc<Identity>, metrics: &Metrics) -> (Self, Inbound) {
        let (frames, inbound_frames) = mpsc::channel(INBOUND_FRAMES_MAX);
        let (calls, inbound_calls) = mpsc::channel(1);
        let inbound = Inbound { frames: Frames(inbound_frames), calls: inbound_calls };
        let inlet = Inlet { frames, permits: Arc::new(Semaphore::new(INBOUND_BYTES_MAX)) };
        let peers = PeerService { identity, inlet, copies_used: metrics.peer_copies_used.clone() };
        (Self { peers, calls, quic: None, tls: None, strangers: Strangers::default() }, inbound)
    }
}

/// Serves until `stop` completes.
pub async fn serve<L: Listener>(
    listener: L,
    server: Server,
    stop: impl Future<Output = ()> + Send,
) {
    let (accepted, incoming) = mpsc::channel(1);
    let gate = Arc::new(Gate::new(server.strangers));
    let over_udp = server
        .quic
        .map(|port| tokio::spawn(quic::accept(port, Arc::clone(&gate), server.peers.clone())));
    let accepting =
        tokio::spawn(accept(listener, server.tls, gate, accepted, server.peers.clone()));
    let peers = v1::peer_server::PeerServer::new(server.peers)
        .max_decoding_message_size(limit::PEER_FRAME_BYTES_MAX)
        .max_encoding_message_size(limit::PEER_FRAME_BYTES_MAX);
    let admin = v1::admin_server::AdminServer::new(AdminService::new(server.calls));
    let served = tonic::transport::Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(PING_EVERY))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .add_service(peers)
        .add_service(admin)
        .serve_with_incoming_shutdown(ReceiverStream::new(incoming), stop)
        .await;
    accepting.abort();
    over_udp.iter().for_each(JoinHandle::abort);
    if let Err(error) = served {
        tracing::error!(%error, "peer port failed");
    }
}

type Accepted = mpsc::Sender<Result<Examined, std::io::Error>>;

async fn accept<L: Listener>(
    mut listener: L,
    tls: Option<Arc<Tls>>,
    gate: Arc<Gate>,
    accepted: Accepted,
    service: PeerService,
) {
    loop {
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                repeated::warn("cannot accept a peer connection", "", error);
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let accepted = accepted.clone();
        let service = service.clone();
        let name = stream.peer_name();
        let greeting = |visit: &Arc<Visit>| greet(Examined::metered(stream, visit), tls.clone());
        gate.admit(name.clone(), greeting, move |greeted, permit| async move {
            match greeted {
                Greeted::Grpc(mut stream) => {
                    stream.permit = Some(permit);
                    // This fails if the server has stopped.
                    drop(accepted.send(Ok(stream)).await);
                }
                Greeted::Direct(stream) => tokio::select! {
                    biased;
                    status = direct::receive(stream, &service) => log_end(&name, &status),
                    () = accepted.closed() => {}
                },
            }
        });
    }
}

/// Limits the handshakes and the established connections of all transports.
pub(super) struct Gate {
    permits: Arc<Semaphore>,
    strangers: Strangers,
}

impl Gate {
    fn new(strangers: Strangers) -> Self {
        Self { permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)), strangers }
    }

    /// Runs the handshake of a new connection in a task. `then` gets the connection and the permit that counts it.
    pub(super) fn admit<
        C: Send + 'static,
        H: Future<Output = Fallible<C>> + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    >(
        &self,
        peer: String,
        handshake: impl FnOnce(&Arc<Visit>) -> H,
        then: impl FnOnce(C, OwnedSemaphorePermit) -> F + Send + 'static,
    ) {
        let visit = self.strangers.enter(Port::Peer, &peer);
        let handshake = handshake(&visit);
        let permits = Arc::clone(&self.permits);
        let running_visit = Arc::clone(&visit);
        let greeting = async move {
            let admitted = handshake.await.and_then(|connection| {
                Ok((connection, permits.try_acquire_owned().map_err(|_| "too many connections")?))
            });
            running_visit.end();
            match admitted {
                Ok((connection, permit)) => drop(tokio::spawn(then(connection, permit))),
                Err(reason) => repeated::warn("peer connection closed", &peer, reason),
            }
        };
        visit.runs_in(tokio::spawn(greeting).abort_handle());
    }
}

/// Receives the frames of all nodes.
#[derive(Clone)]
pub(super) struct PeerService {
    identity: Arc<Identity>,
    inlet: Inlet,
    pub(super) copies_used: Counter,
}

impl PeerService {
    /// Returns the reception for the identity in a certificate, which is `None` without TLS. Fails unless it is a node's.
    pub(super) fn reception(&self, certified: Option<&str>) -> Result<Reception, Status> {
        let sender = certified
            .map(|name| {
                name.strip_prefix("node/")
                    .and_then(|number| number.parse().ok())
                    .ok_or_else(|| Status::permission_denied("only nodes may send frames"))
            })
            .transpose()?;
        Ok(Reception { sender, identity: Arc::clone(&self.identity), inlet: self.inlet.clone() })
    }
}

type Outgoing = Pin<Box<dyn Stream<Item = Result<v1::Frame, Status>> + Send>>;

#[tonic::async_trait]
impl v1::peer_server::Peer for PeerService {
    type ExchangeStream = Outgoing;

    async fn exchange(
        &self,
        request: Request<Streaming<v1::Frame>>,
    ) -> Result<Response<Outgoing>, Status> {
        let Remote { address: name, identity: certified } = Remote::of(&request);
        let reception = self.reception(certified.as_deref())?;
        // The response stream has one item, the status that ends the call. Frames are received while it is awaited.
        let receiving = async move {
            let Err(status) = receive(request.into_inner(), &reception).await;
            log_end(&name, &status);
            Err(status)
        };
        let mut response = Response::<Outgoing>::new(Box::pin(stream::once(receiving)));
        response.metadata_mut().insert(LZ4_HEADER, 1.into());
        response.metadata_mut().insert(direct::HEADER, 1.into());
        Ok(response)
    }
}

/// Receives frames until the stream ends or a frame is rejected. The error is the reason.
async fn receive(
    mut incoming: Streaming<v1::Frame>,
    reception: &Reception,
) -> Result<Infallible, Status> {
    loop {
        let frame = incoming.message().await?.ok_or_else(|| Status::cancelled(ENDED))?;
        reception.pass(from_wire(frame).map_err(invalid)?).await?;
    }
}

/// The status for bytes that are not a valid frame.
pub(super) fn invalid(error: FrameError) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Logs the end of a stream of frames, unless its sender has ended it.
pub(super) fn log_end(peer: &str, status: &Status) {
    if status.code() != tonic::Code::Cancelled {
        repeated::warn("peer stream closed", peer, status.message());
    }
}

/// Checks the frames of one connection, and passes them to the node.
pub(super) struct Reception {
    /// The number in the sender's certificate.
    sender: Option<u32>,
    identity: Arc<Identity>,
    inlet: Inlet,
}

impl Reception {
    /// Waits until the node's queue has taken a frame. After an error the connection must end.
    pub(super) async fn pass(&self, frame: PeerFrame) -> Result<(), Status> {
        if self.sender.is_some_and(|number| number != frame.from.machine_number()) {
            return Err(Status::failed_precondition("the certificate belongs to another node"));
        }
        if let Err(stranger) = self.identity.admit(&frame) {
            // The core stops if the frame shows that it was started with the wrong directory.
            self.inlet.send(frame).await;
            return Err(Status::failed_precondition(stranger.to_string()));
        }
        if !self.inlet.send(frame).await {
            return Err(Status::unavailable("the node is shutting down"));
        }
        Ok(())
    }
}
