//! Server of the peer port: accepts streams from nodes and calls from operators.
//!
//! gRPC handlers run as separate tasks without access to the node. They pass frames and calls over bounded channels
//! to the node's thread. If these are full, HTTP/2 flow control stops the sender.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use shardforge_core::base::limit;
use shardforge_core::node::frame::frame_bytes;
use shardforge_core::node::input::PeerFrame;
use shardforge_proto::peer::{LZ4_HEADER, from_wire};
use shardforge_proto::v1;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::admin::{AdminCall, AdminService};
use super::identity::Identity;
use super::stream::{Remote, greet};
use crate::ports::{ByteStream, Listener};
use crate::security::tls::Tls;
use crate::stream::Examined;

/// The most received frames that wait for the node.
const INBOUND_FRAMES_MAX: usize = 64;
/// The most bytes of received frames that wait for the node. Further frames wait in their streams.
const INBOUND_BYTES_MAX: usize = 2 * limit::PEER_FRAME_BYTES_MAX;
/// The most established connections, and the most that have not sent the HTTP/2 preface yet.
const CONNECTIONS_MAX: usize = 256;
/// The most calls and streams of one connection.
const STREAMS_MAX: u32 = 64;
/// Flow-control window of a stream: enough for a few frames with log entries.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// A connection is pinged at this interval and closed if no answer arrives within the timeout.
const PING_EVERY: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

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
    identity: Arc<Identity>,
    inlet: Inlet,
    calls: mpsc::Sender<AdminCall>,
    /// The certificates. `None` means no TLS.
    pub tls: Option<Arc<Tls>>,
}

impl Server {
    /// Creates the services and the channels for what they receive.
    pub fn new(identity: Arc<Identity>) -> (Self, Inbound) {
        let (frames, inbound_frames) = mpsc::channel(INBOUND_FRAMES_MAX);
        let (calls, inbound_calls) = mpsc::channel(1);
        let inbound = Inbound { frames: Frames(inbound_frames), calls: inbound_calls };
        let inlet = Inlet { frames, permits: Arc::new(Semaphore::new(INBOUND_BYTES_MAX)) };
        (Self { identity, inlet, calls, tls: None }, inbound)
    }
}

/// Serves until `stop` completes.
pub async fn serve<L: Listener>(
    listener: L,
    server: Server,
    stop: impl Future<Output = ()> + Send,
) {
    let (accepted, incoming) = mpsc::channel(1);
    let accepting = tokio::spawn(accept(listener, server.tls, accepted));
    let peers = v1::peer_server::PeerServer::new(PeerService {
        identity: server.identity,
        inlet: server.inlet,
    })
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
    if let Err(error) = served {
        tracing::error!(%error, "peer port failed");
    }
}

type Accepted = mpsc::Sender<Result<Examined, std::io::Error>>;

async fn accept<L: Listener>(mut listener: L, tls: Option<Arc<Tls>>, accepted: Accepted) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut greetings = VecDeque::<(String, tokio::task::JoinHandle<()>)>::new();
    loop {
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let name = stream.peer_name();
        greetings.retain(|(_, task)| !task.is_finished());
        // The oldest one is closed, so that idle connections cannot keep a node out.
        if CONNECTIONS_MAX <= greetings.len()
            && let Some((peer, oldest)) = greetings.pop_front()
        {
            tracing::warn!(peer, "peer refused: too many new connections");
            oldest.abort();
        }
        let (accepted, permits, tls, peer) =
            (accepted.clone(), Arc::clone(&permits), tls.clone(), name.clone());
        let greeting = async move {
            let stream = greet(Box::new(stream), tls).await.and_then(|mut stream| {
                stream.permit =
                    Some(permits.try_acquire_owned().map_err(|_| "too many connections")?);
                Ok(stream)
            });
            match stream {
                // This fails if the server has stopped.
                Ok(stream) => drop(accepted.send(Ok(stream)).await),
                Err(reason) => tracing::warn!(peer, %reason, "peer connection closed"),
            }
        };
        greetings.push_back((name, tokio::spawn(greeting)));
    }
}

struct PeerService {
    identity: Arc<Identity>,
    inlet: Inlet,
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
        let sender = certified
            .map(|name| {
                name.strip_prefix("node/")
                    .and_then(|number| number.parse().ok())
                    .ok_or_else(|| Status::permission_denied("only nodes may send frames"))
            })
            .transpose()?;
        let (identity, inlet) = (Arc::clone(&self.identity), self.inlet.clone());
        // The response stream has one item, the status that ends the call. Frames are received while it is awaited.
        let receiving = async move {
            let status = receive(request.into_inner(), sender, &identity, &inlet).await;
            if status.code() != tonic::Code::Cancelled {
                tracing::warn!(peer = name, reason = status.message(), "peer stream closed");
            }
            Err(status)
        };
        let mut response = Response::<Outgoing>::new(Box::pin(stream::once(receiving)));
        response.metadata_mut().insert(LZ4_HEADER, 1.into());
        Ok(response)
    }
}

/// Receives frames until the stream ends or a frame is rejected. Returns the reason.
async fn receive(
    mut incoming: Streaming<v1::Frame>,
    sender: Option<u32>,
    identity: &Identity,
    inlet: &Inlet,
) -> Status {
    loop {
        let frame = match incoming.message().await {
            Ok(Some(frame)) => frame,
            Ok(None) => return Status::cancelled("the peer ended the stream"),
            Err(status) => return status,
        };
        let frame = match from_wire(frame) {
            Ok(frame) => frame,
            Err(error) => return Status::invalid_argument(error.to_string()),
        };
        if sender.is_some_and(|number| number != frame.from.machine_number()) {
            return Status::failed_precondition("the certificate belongs to another node");
        }
        if let Err(stranger) = identity.admit(&frame) {
            // The core stops if the frame shows that it was started with the wrong directory.
            inlet.send(frame).await;
            return Status::failed_precondition(stranger.to_string());
        }
        if !inlet.send(frame).await {
            return Status::unavailable("the node is shutting down");
        }
    }
}
