//! What precedes a login: the limits of the SQL port, the start of TLS, and the count of failed attempts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use shardforge_core::base::limit;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::pgwire::LOGIN_DEADLINE;
use crate::config::{host_of, is_loopback};
use crate::ports::AnyStream;
use crate::security::audit::AuditLog;
use crate::security::tls::{Handshake, Tls};
use crate::security::{Fallible, sha256};
use crate::stream::Examined;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const GSS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 48];
/// The first byte of a TLS handshake.
const TLS_RECORD: u8 = 22;
/// Failed logins are counted for this time.
const WINDOW: Duration = Duration::from_secs(60);
/// Failures in one window: of a user from one host, and of all users from it.
const FAILURES_MAX: [u32; 2] = [10, 100];
const COUNTERS_MAX: usize = 100_000;

/// How clients are admitted.
#[derive(Clone)]
pub struct Admission {
    /// Most open connections, also of clients that have not logged in.
    pub connections_max: usize,
    /// Time for a client to log in.
    pub login_timeout: Duration,
    /// Largest message of a client.
    pub message_bytes_max: usize,
    /// The certificates. With them, clients of other machines must use TLS.
    pub tls: Option<Arc<Tls>>,
    /// Clients of this machine must use TLS too.
    pub tls_on_loopback: bool,
    /// Where logins are recorded.
    pub audit: AuditLog,
    /// Limits the guessing of passwords.
    pub failures: RefCell<FailedLogins>,
}

impl Admission {
    /// The default limits, for a number of connections.
    pub fn of(connections_max: usize) -> Self {
        Self {
            connections_max,
            login_timeout: LOGIN_DEADLINE,
            message_bytes_max: limit::CLIENT_MESSAGE_BYTES_MAX,
            tls: None,
            tls_on_loopback: false,
            audit: AuditLog::default(),
            failures: RefCell::default(),
        }
    }

    pub(super) fn requires_tls(&self, address: &str) -> bool {
        self.tls.is_some() && (self.tls_on_loopback || !is_loopback(address))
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

/// Failed logins of the present window.
#[derive(Clone, Default)]
pub struct FailedLogins {
    counts: BTreeMap<String, u32>,
    since: Option<Instant>,
}

impl FailedLogins {
    fn keys(user: &str, address: &str) -> [String; 2] {
        let host = host_of(address);
        [sha256(format!("{host} {user}").as_bytes()), host.to_owned()]
    }

    pub(super) fn are_too_many(&mut self, user: &str, address: &str) -> bool {
        if self.since.take_if(|since| WINDOW <= since.elapsed()).is_some() {
            self.counts.clear();
        }
        Self::keys(user, address)
            .iter()
            .zip(FAILURES_MAX)
            .any(|(key, most)| self.counts.get(key).is_some_and(|count| most <= *count))
    }

    pub(super) fn count(&mut self, user: &str, address: &str) {
        self.since.get_or_insert_with(Instant::now);
        for key in Self::keys(user, address) {
            if self.counts.len() < COUNTERS_MAX || self.counts.contains_key(&key) {
                *self.counts.entry(key).or_default() += 1;
            }
        }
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
