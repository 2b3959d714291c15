//! The receiving end of links over QUIC.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::BytesMut;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use prometheus_client::metrics::counter::Counter;
use quinn::{Connection, Incoming, RecvStream};
use shardforge_core::base::id::{Incarnation, NodeId};
use shardforge_core::node::frame::REPLAY_WINDOW_FRAMES;
use shardforge_core::node::input::PeerFrame;
use shardforge_proto::peer::take_prefixed;
use tonic::Status;

use super::port::{COPY_BYTES_MAX, HANDSHAKE_TIMEOUT, Quic, close, failure, status_of, watch};
use crate::peer::server::{CONNECTIONS_MAX, ENDED, Gate, PeerService, Reception, invalid, log_end};
use crate::security::Fallible;
use crate::security::tls::{Verified, explained};

/// The most connections of the port. This includes the node's own links, and closed connections that quinn keeps for
/// a few round trips.
const OPEN_MAX: usize = 4 * CONNECTIONS_MAX;

/// Accepts connections until the port is closed.
pub(in crate::peer) async fn accept(quic: Quic, gate: Arc<Gate>, service: PeerService) {
    while let Some(incoming) = quic.endpoint.accept().await {
        if !incoming.remote_address_validated() {
            // A forged address gets one small packet, and causes neither state nor a signature (RFC 9000, section 8.1.2).
            let _ = incoming.retry();
        } else if OPEN_MAX <= quic.endpoint.open_connections() {
            incoming.refuse();
        } else {
            let name = incoming.remote_address().to_string();
            let handshake = greet(quic.clone(), incoming, service.clone());
            gate.admit(
                name.clone(),
                |_| handshake,
                move |receiver, permit| async move {
                    log_end(&name, &receiver.run().await);
                    drop(permit);
                },
            );
        }
    }
}

/// Performs the handshake and checks the certificate. The error is a sentence for the log.
async fn greet(quic: Quic, incoming: Incoming, service: PeerService) -> Fallible<QuicReceiver> {
    let (config, generation) = quic.server_config()?;
    let connecting = incoming.accept_with(config).map_err(explained)?;
    let connection = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting)
        .await
        .map_err(|_| "no QUIC handshake in time")?
        .map_err(explained)?;
    let peer = quic
        .verify(&connection, generation)
        .inspect_err(|reason| close(&connection, &Status::permission_denied(reason.to_string())))?;
    let reception = service.reception(Some(&peer.identity))?;
    let position = Mutex::default();
    let copies_used = service.copies_used;
    Ok(QuicReceiver { connection, peer, reception, position, copies_used })
}

/// The place of a frame among those of its sender.
#[derive(Clone, Copy, Default)]
struct Position {
    /// Each incarnation numbers the frames for each receiver separately.
    series: (Incarnation, NodeId),
    number: u64,
}

impl Position {
    fn of(frame: &PeerFrame) -> Self {
        Self { series: (frame.incarnation, frame.to), number: frame.number }
    }

    /// Whether a copy is after this position, and so near that all frames between them remain in the replay window.
    fn may_be_overtaken_by(self, copy: Self) -> bool {
        let lead = copy.number.saturating_sub(self.number);
        self.series == copy.series && (1..=REPLAY_WINDOW_FRAMES).contains(&lead)
    }
}

/// The connection of a node whose certificate was accepted.
struct QuicReceiver {
    connection: Connection,
    peer: Verified,
    reception: Reception,
    /// The last numbered frame of the ordered stream that the node has got.
    position: Mutex<Position>,
    copies_used: Counter,
}

impl QuicReceiver {
    /// Receives frames until the connection ends or a frame is rejected. Returns the reason.
    async fn run(self) -> Status {
        let Err(status) = tokio::try_join!(
            biased;
            self.receive_ordered(),
            self.receive_copies(),
            watch(&self.connection, &self.peer),
        );
        close(&self.connection, &status);
        status
    }

    async fn receive_ordered(&self) -> Result<Infallible, Status> {
        // This empty stream confirms the certificate.
        drop(self.connection.open_uni().await.map_err(status_of)?);
        let (_unused, mut stream) = self.connection.accept_bi().await.map_err(status_of)?;
        let mut received = BytesMut::new();
        loop {
            while let Some(frame) = take_prefixed(&mut received).map_err(invalid)? {
                let position = Position::of(&frame);
                self.pass(frame).await?;
                if position.number != 0 {
                    *self.position.lock().unwrap_or_else(PoisonError::into_inner) = position;
                }
            }
            let chunk = stream.read_chunk(usize::MAX, true).await;
            match chunk.map_err(|error| failure(&self.connection, error))? {
                Some(chunk) => received.extend_from_slice(&chunk.bytes),
                None if received.is_empty() => return Err(Status::cancelled(ENDED)),
                None => return Err(Status::invalid_argument("the stream ends within a frame")),
            }
        }
    }

    async fn receive_copies(&self) -> Result<Infallible, Status> {
        // The connection limits the number of open streams.
        let mut open = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(received) = open.next() => received?,
                stream = self.connection.accept_uni() => {
                    open.push(self.receive_copy(stream.map_err(status_of)?));
                }
            }
        }
    }

    async fn receive_copy(&self, mut stream: RecvStream) -> Result<(), Status> {
        let bytes = stream.read_to_end(COPY_BYTES_MAX).await;
        let bytes = bytes.map_err(|error| failure(&self.connection, error))?;
        let mut received = BytesMut::from(bytes::Bytes::from(bytes));
        let frame = take_prefixed(&mut received).map_err(invalid)?.filter(|_| received.is_empty());
        let frame = frame.ok_or_else(|| Status::invalid_argument("a copy must be one frame"))?;
        let position = *self.position.lock().unwrap_or_else(PoisonError::into_inner);
        if position.may_be_overtaken_by(Position::of(&frame)) {
            self.copies_used.inc();
            self.pass(frame).await?;
        }
        Ok(())
    }

    async fn pass(&self, frame: PeerFrame) -> Result<(), Status> {
        self.peer.check().map_err(|error| Status::unavailable(error.to_string()))?;
        self.reception.pass(frame).await
    }
}
