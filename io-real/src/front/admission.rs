//! What precedes a login: the limits of the SQL port, and the start of TLS.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use shardforge_core::base::limit;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::pgwire::LOGIN_DEADLINE;
use crate::ports::AnyStream;
use crate::security::Fallible;
use crate::security::tls::{Handshake, Tls};
use crate::strangers::Strangers;
use crate::stream::Examined;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const GSS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 48];
/// The first byte of a TLS handshake.
pub(crate) const TLS_RECORD: u8 = 22;

/// How clients are admitted.
#[derive(Clone)]
pub struct Admission {
    /// Most open connections, also of clients that have not logged in.
    pub connections_max: usize,
    /// Time for a client to log in.
    pub login_timeout: Duration,
    /// Largest message of a client.
    pub message_bytes_max: usize,
    /// The certificates.
    pub tls: Option<Arc<Tls>>,
    /// The connections without a login, of all ports.
    pub strangers: Strangers,
}

impl Admission {
    /// The default limits, for a number of connections.
    pub fn of(connections_max: usize) -> Self {
        Self {
            connections_max,
            login_timeout: LOGIN_DEADLINE,
            message_bytes_max: limit::CLIENT_MESSAGE_BYTES_MAX,
            tls: None,
            strangers: Strangers::default(),
        }
    }

    /// Starts TLS if the client asks for it. Reads no byte beyond the request, so no plain byte can pass as an
    /// encrypted one. Returns `None` if the client has left without a request.
    pub(super) async fn negotiate(&self, mut stream: AnyStream) -> Fallible<Option<Negotiated>> {
        let Some(tls) = &self.tls else {
            return Ok(Some(Negotiated { stream, received: BytesMut::new(), handshake: None }));
        };
        let mut first = [0; 8];
        if stream.read_exact(&mut first).await.is_err() {
            return Ok(None);
        }
        if first == GSS_REQUEST {
            stream.write_all(b"N").await?;
            stream.read_exact(&mut first).await?;
        }
        match first {
            SSL_REQUEST => stream.write_all(b"S").await?,
            [TLS_RECORD, ..] => {
                let mut examined = Examined::new(stream, None);
                examined.unread = Bytes::copy_from_slice(&first);
                stream = Box::new(examined);
            }
            _ => {
                return Ok(Some(Negotiated {
                    stream,
                    received: first[..].into(),
                    handshake: None,
                }));
            }
        }
        let (stream, handshake) = tls.accept_client(stream, first != SSL_REQUEST).await?;
        Ok(Some(Negotiated { stream, received: BytesMut::new(), handshake: Some(handshake) }))
    }
}

/// A connection before its start-up packet.
pub(super) struct Negotiated {
    pub(super) stream: AnyStream,
    /// The part of the packet that was already read.
    pub(super) received: BytesMut,
    /// `None` without TLS.
    pub(super) handshake: Option<Handshake>,
}
