//! The beginning of a connection on the peer port: TLS, then the preface of HTTP/2 or of direct frames.
//!
//! Only connections that complete both are served.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncReadExt;
use tonic::Request;
use tonic::transport::server::Connected;

use super::direct;
use crate::ports::{AnyStream, ByteStream};
use crate::security::Fallible;
use crate::security::certificates::OPERATOR;
use crate::security::tls::Tls;
use crate::stream::Examined;

/// The first bytes of each HTTP/2 client (RFC 9113, section 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Time limit for the handshake and the preface.
const PREFACE_DEADLINE: Duration = Duration::from_secs(10);

/// The sender of a gRPC call.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    pub(super) address: String,
    /// `None` without TLS.
    pub(super) identity: Option<String>,
}

impl Remote {
    pub(super) fn of<T>(request: &Request<T>) -> Self {
        let unknown = || Self { address: String::new(), identity: Some(String::new()) };
        request.extensions().get().cloned().unwrap_or_else(unknown)
    }
}

impl Connected for Examined {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        Remote {
            address: self.peer_name(),
            identity: self.peer.as_ref().map(|peer| peer.identity.clone()),
        }
    }
}

/// A connection after its preface.
pub(super) enum Greeted {
    /// The gRPC server reads the preface again.
    Grpc(Examined),
    Direct(Examined),
}

/// Performs the handshake and checks the preface. The error is a sentence for the log.
pub(super) async fn greet(stream: AnyStream, tls: Option<Arc<Tls>>) -> Fallible<Greeted> {
    let greeting = async {
        let mut stream = match tls {
            None => Examined::new(stream, None),
            Some(tls) => {
                let (stream, peer) = tls.accept_peer(stream).await?;
                if peer.identity != OPERATOR && !peer.identity.starts_with("node/") {
                    return Err(
                        format!("{} is neither a node nor the operator", peer.identity).into()
                    );
                }
                Examined::new(stream, Some(peer))
            }
        };
        let mut preface = [0; PREFACE.len()];
        stream
            .read_exact(&mut preface)
            .await
            .map_err(|error| format!("closed before the HTTP/2 preface: {error}"))?;
        if preface == *direct::PREFACE {
            return Ok(Greeted::Direct(stream));
        } else if preface != *PREFACE {
            return Err("not an HTTP/2 connection".into());
        }
        stream.unread = Bytes::from_static(PREFACE);
        Ok(Greeted::Grpc(stream))
    };
    tokio::time::timeout(PREFACE_DEADLINE, greeting)
        .await
        .map_err(|_| "no HTTP/2 preface in time")?
}
