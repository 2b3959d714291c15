//! What precedes a login: the limits of the ports for clients, and the start of TLS.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::limit;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use super::pgwire::LOGIN_DEADLINE;
use crate::machine::descriptors::Descriptors;
use crate::machine::memory::MemoryUse;
use crate::ports::AnyStream;
use crate::security::Fallible;
use crate::security::tls::{Handshake, Tls};
use crate::strangers::{Port, Strangers, Visit};
use crate::stream::Examined;

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
const GSS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 48];
/// The first byte of a TLS handshake.
pub(crate) const TLS_RECORD: u8 = 22;

/// A port waits for a free descriptor in steps of this time, and at most so long in each period.
const WAIT_STEP: Duration = Duration::from_millis(2);
const WAIT_MAX: Duration = Duration::from_secs(3);
const WAIT_PERIOD: Duration = Duration::from_secs(30);

/// The time for which a port may leave new connections in the queue of the system.
///
/// It suffices for the burst of logins after a failover. A flood of silent connections uses it up, so it cannot block the port.
#[derive(Default)]
pub(crate) struct WaitBudget {
    period_began: Option<Instant>,
    used: Duration,
}

impl WaitBudget {
    /// Waits for one step. Returns `false` at once if no time is left.
    async fn wait(&mut self) -> bool {
        let began = Instant::now();
        if self.period_began.is_none_or(|since| WAIT_PERIOD <= began - since) {
            *self = Self { period_began: Some(began), used: Duration::ZERO };
        }
        let has_time = self.used < WAIT_MAX;
        if has_time {
            tokio::time::sleep(WAIT_STEP).await;
            self.used += began.elapsed();
        } else {
            // The time returns only after the flood.
            self.period_began = Some(began);
        }
        has_time
    }
}

/// How clients are admitted.
#[derive(Clone)]
pub struct Admission {
    /// Limits the number of connections.
    pub descriptors: Arc<Descriptors>,
    /// Limits the buffers of the connections.
    pub memory: Arc<MemoryUse>,
    /// Unsent responses of the API above which the slowest readers are disconnected.
    pub unsent_bytes_max: usize,
    /// Time for a client to log in.
    pub login_timeout: Duration,
    /// Largest message of a client.
    pub message_bytes_max: usize,
    /// The certificates.
    pub tls: Option<Arc<Tls>>,
    /// The connections without a login, of all ports.
    pub strangers: Strangers,
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            descriptors: Arc::default(),
            memory: Arc::default(),
            unsent_bytes_max: 512 << 20,
            login_timeout: LOGIN_DEADLINE,
            message_bytes_max: limit::CLIENT_MESSAGE_BYTES_MAX,
            tls: None,
            strangers: Strangers::default(),
        }
    }
}

impl Admission {
    /// Whether a port with so many open connections has no descriptor for a further login.
    pub(crate) fn is_full(&self, port: Port, open: usize) -> bool {
        self.logins_max(port) <= open.saturating_sub(self.strangers.count(port))
    }

    /// Counts a new connection of a port that has `open` ones. A full port accepts it too, so that the client gets an error.
    ///
    /// Without a free descriptor it waits for the running logins within the budget of the port, and else displaces one of them.
    pub(crate) async fn enter(
        &self,
        port: Port,
        open: impl Fn() -> usize,
        address: &str,
        wait_budget: &mut WaitBudget,
    ) -> Arc<Visit> {
        let spare = self.descriptors.strangers_max();
        let lacks_descriptor =
            || spare <= self.strangers.count(port) && self.logins_max(port) + spare <= open();
        while lacks_descriptor() && wait_budget.wait().await {}
        let is_surplus = self.is_full(port, open());
        if lacks_descriptor() {
            self.strangers.displace(port);
            // The displaced connection frees its file descriptor.
            tokio::task::yield_now().await;
        }
        let visit = self.strangers.enter(port, address);
        visit.is_surplus.store(is_surplus, Ordering::Relaxed);
        visit
    }

    fn logins_max(&self, port: Port) -> usize {
        if port == Port::Api { self.descriptors.api_max() } else { self.descriptors.sql_max() }
    }

    /// Fails with 53300 if the node has no descriptor for a login.
    pub(crate) fn check_login(&self, visit: &Visit) -> Result<(), SqlError> {
        if visit.is_surplus.load(Ordering::Relaxed) {
            let error =
                SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, "sorry, too many clients already");
            return Err(error.detail("The node has no file descriptor for a further client."));
        }
        Ok(())
    }

    /// Fails with 53200 if the node is too short of memory for buffers of this size, whose role holds `role_bytes` in all.
    pub(crate) fn check_memory(&self, bytes: usize, role_bytes: usize) -> Result<(), SqlError> {
        if bytes <= limit::HELD_BYTES_MIN || self.memory.free().allows(bytes, role_bytes) {
            return Ok(());
        }
        Err(SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory")
            .detail("The node is near cluster.memory_size."))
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
