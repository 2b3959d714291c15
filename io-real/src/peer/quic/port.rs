//! The peer port on UDP: its limits, and the parts of a connection that are equal at both ends.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, AsyncUdpSocket, ClientConfig, Connection, ConnectionError, ConnectionId,
    ConnectionIdGenerator, Endpoint, EndpointConfig, Runtime, ServerConfig, TokioRuntime,
    TransportConfig, VarInt,
};
use rustix::net::sockopt;
use rustls::pki_types::CertificateDer;
use tonic::{Code, Status};

use crate::front::scram;
use crate::peer::server::CONNECTIONS_MAX;
use crate::security::Fallible;
use crate::security::tls::{CHECK_EVERY, Tls, Verified, explained};

/// The largest frame that is sent twice, with its length.
pub(super) const COPY_BYTES_MAX: usize = 8 << 10;
/// The most copies of one connection that are on their way.
pub(super) const COPIES_MAX: u32 = 256;
/// Time limit for a handshake, with the validation of the address and the receiver's confirmation.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Flow-control window of the ordered stream. It allows 80 MB/s at a round trip of 100 ms.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// Copies can be sent while the window of the ordered stream is full.
const CONNECTION_WINDOW_BYTES: u32 = STREAM_WINDOW_BYTES + COPIES_MAX * COPY_BYTES_MAX as u32;
/// A connection ends after this many milliseconds without a packet.
const IDLE_TIMEOUT_MS: u32 = 4_000;
const PING_EVERY: Duration = Duration::from_secs(1);
/// The round trip that is assumed before the first measurement.
const INITIAL_RTT: Duration = Duration::from_millis(100);
/// The sender adds this to each timeout for a lost packet. QUIC's default is 25 ms.
const ACK_DELAY_MAX: Duration = Duration::from_millis(5);
/// The most bytes that are kept for one connection whose handshake has not begun.
const EARLY_BYTES_MAX: u64 = 16 << 10;
/// The size that is requested for the socket's buffers. The kernel may grant less.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
const ID_BYTES: usize = 8;

/// A node's UDP port, for its own links and for those of other nodes. Clones share it.
#[derive(Clone)]
pub struct Quic {
    pub(super) endpoint: Endpoint,
    tls: Arc<Tls>,
    /// Each handshake uses a copy of it with the present certificates.
    server: ServerConfig,
}

impl Quic {
    /// Opens a UDP port of the operating system. See [`Self::new`].
    ///
    /// # Errors
    ///
    /// The port is in use, or the address is not one of this machine.
    pub fn bind(address: SocketAddr, tls: Arc<Tls>) -> io::Result<Self> {
        let socket = UdpSocket::bind(address)?;
        sockopt::set_socket_recv_buffer_size(&socket, SOCKET_BUFFER_BYTES)?;
        sockopt::set_socket_send_buffer_size(&socket, SOCKET_BUFFER_BYTES)?;
        Self::new(TokioRuntime.wrap_udp_socket(socket)?, tls)
    }

    /// Runs QUIC on a socket, in tasks of the current runtime.
    ///
    /// # Errors
    ///
    /// The socket has no address.
    pub fn new(socket: Arc<dyn AsyncUdpSocket>, tls: Arc<Tls>) -> io::Result<Self> {
        // With the same key a restarted node can reset the connections of its predecessor (RFC 9000, section 10.3).
        let mut config = EndpointConfig::new(Arc::new(tls.derived_key("QUIC stateless reset")));
        config.cid_generator(|| Box::new(RandomIds));
        let (crypto, _) = server_crypto(&tls).map_err(io::Error::other)?;
        let mut server = ServerConfig::with_crypto(crypto);
        server
            .transport_config(transport(1, COPIES_MAX))
            .migration(false)
            .max_incoming(CONNECTIONS_MAX)
            .incoming_buffer_size(EARLY_BYTES_MAX);
        let runtime = Arc::new(TokioRuntime);
        let endpoint =
            Endpoint::new_with_abstract_socket(config, Some(server.clone()), socket, runtime)?;
        Ok(Self { endpoint, tls, server })
    }

    /// Ends all connections, so that the other nodes need not wait for a timeout.
    pub fn close(&self) {
        self.endpoint.close(code_of(Code::Cancelled), b"the node is shutting down");
    }

    /// Returns the settings for accepting a connection, and the generation of their certificates.
    pub(super) fn server_config(&self) -> Fallible<(Arc<ServerConfig>, u64)> {
        let (crypto, generation) = server_crypto(&self.tls)?;
        let mut server = self.server.clone();
        server.crypto = crypto;
        Ok((Arc::new(server), generation))
    }

    /// Returns the settings for opening a connection, and the generation of their certificates.
    pub(super) fn client_config(&self) -> Fallible<(ClientConfig, u64)> {
        let (_, client, generation) = self.tls.for_quic();
        let crypto = QuicClientConfig::try_from(client)?;
        let mut client = ClientConfig::new(Arc::new(crypto));
        client.transport_config(transport(0, 1));
        Ok((client, generation))
    }

    /// Checks the certificate of the other end of a connection, as for TLS over TCP. It must be a node's.
    pub(super) fn verify(&self, connection: &Connection, generation: u64) -> Fallible<Verified> {
        let chain = connection.peer_identity().ok_or("no certificate")?;
        let chain = chain.downcast_ref::<Vec<CertificateDer<'static>>>().ok_or("no certificate")?;
        let peer = self.tls.verified_chain(chain, generation)?;
        if !peer.identity.starts_with("node/") {
            return Err(format!("{} is not a node", peer.identity).into());
        }
        Ok(peer)
    }
}

fn server_crypto(tls: &Tls) -> Fallible<(Arc<QuicServerConfig>, u64)> {
    let (server, _, generation) = tls.for_quic();
    Ok((Arc::new(QuicServerConfig::try_from(server)?), generation))
}

/// Returns the limits of a connection whose other end may open so many streams at a time.
fn transport(bidirectional: u32, unidirectional: u32) -> Arc<TransportConfig> {
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements.max_ack_delay(Some(ACK_DELAY_MAX));
    let mut config = TransportConfig::default();
    config
        .max_concurrent_bidi_streams(bidirectional.into())
        .max_concurrent_uni_streams(unidirectional.into())
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .receive_window(CONNECTION_WINDOW_BYTES.into())
        .send_window(CONNECTION_WINDOW_BYTES.into())
        .datagram_receive_buffer_size(None)
        .max_idle_timeout(Some(VarInt::from_u32(IDLE_TIMEOUT_MS).into()))
        .keep_alive_interval(Some(PING_EVERY))
        .initial_rtt(INITIAL_RTT)
        .ack_frequency_config(Some(acknowledgements));
    Arc::new(config)
}

/// Connection ids without a signature. quinn's default ignores the ids of an earlier process instead of resetting them.
struct RandomIds;

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = [0; ID_BYTES];
        scram::random(&mut id);
        ConnectionId::new(&id)
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

fn code_of(code: Code) -> VarInt {
    VarInt::from_u32(code as u32)
}

/// Ends a connection with a status.
pub(super) fn close(connection: &Connection, status: &Status) {
    connection.close(code_of(status.code()), status.message().as_bytes());
}

/// Returns the status with which the other end has closed a connection, or one for its failure.
pub(super) fn status_of(error: ConnectionError) -> Status {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            let code = i32::try_from(close.error_code.into_inner()).map(Code::from_i32);
            let message = match String::from_utf8_lossy(&close.reason) {
                reason if reason.is_empty() => "the peer closed the connection".into(),
                reason => reason,
            };
            // A connection that is dropped has the code 0.
            Status::new(
                code.ok().filter(|code| *code != Code::Ok).unwrap_or(Code::Cancelled),
                message,
            )
        }
        ConnectionError::LocallyClosed => Status::cancelled("the node is shutting down"),
        // The other kinds come from QUIC itself, and their texts name the cause.
        error => Status::unavailable(explained(error)),
    }
}

/// Returns the status for a failed read or write: that of the connection, if it has ended.
pub(super) fn failure(connection: &Connection, error: impl ToString) -> Status {
    connection.close_reason().map_or_else(|| Status::unavailable(error.to_string()), status_of)
}

/// Waits until a connection has ended or needs a new handshake.
pub(super) async fn watch(connection: &Connection, peer: &Verified) -> Result<Infallible, Status> {
    loop {
        peer.check().map_err(|error| Status::unavailable(error.to_string()))?;
        if let Ok(error) = tokio::time::timeout(CHECK_EVERY, connection.closed()).await {
            return Err(status_of(error));
        }
    }
}
