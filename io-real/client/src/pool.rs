//! The connections to one node, with its health and its circuit breaker.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::try_join_all;
use hyper_util::rt::TokioIo;
use shardforge_core::base::time::Mono;
use shardforge_core::recovery::breaker::CircuitBreaker;
use shardforge_proto::v1::database_service_client::DatabaseServiceClient;
use shardforge_proto::v1::{HeartbeatRequest, Node, TopologyRequest};
use tokio::time::{Instant, timeout};
use tonic::metadata::AsciiMetadataValue;
use tonic::service::interceptor::{InterceptedService, Interceptor};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::{ClientConfig, ClientError, Dialer};

/// The time for a connection, a heartbeat or a ping.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Adds the role and its password to each call.
#[derive(Clone)]
pub struct Authorization(AsciiMetadataValue);

impl Authorization {
    pub(crate) fn of(config: &ClientConfig) -> Self {
        let mut login: AsciiMetadataValue =
            config.authorization().parse().expect("Base64 is valid in a header");
        login.set_sensitive(true);
        Self(login)
    }
}

impl Interceptor for Authorization {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}

/// A connection to a node, with all calls of `DatabaseService`.
pub type Connection = DatabaseServiceClient<InterceptedService<Channel, Authorization>>;

pub(crate) fn connection(channel: Channel, login: Authorization) -> Connection {
    DatabaseServiceClient::with_interceptor(channel, login)
        .max_decoding_message_size(RESPONSE_BYTES_MAX)
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a connection that opens with its first call, and again after a failure. `None` if the address is malformed.
pub(crate) fn channel(address: &str, dialer: &Dialer) -> Option<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
    let dialer = Arc::clone(dialer);
    let address = address.to_owned();
    let connector = tower::service_fn(move |_| dialer(address.clone()).map_ok(TokioIo::new));
    let endpoint = endpoint.connect_timeout(PROBE_TIMEOUT).keep_alive_timeout(PROBE_TIMEOUT);
    Some(endpoint.http2_keep_alive_interval(PROBE_TIMEOUT).connect_with_connector_lazy(connector))
}

struct Health {
    /// The result of the last heartbeat.
    last: Result<(), ClientError>,
    breaker: CircuitBreaker,
}

/// Each running call holds a reference, so their count is the load of the node.
pub(crate) struct ConnectionPool {
    pub(crate) connections: [Connection; 2],
    health: Mutex<Health>,
    created: Instant,
}

impl ConnectionPool {
    /// Creates connections that open with their first call, and again after a failure.
    pub(crate) fn new(address: &str, config: &ClientConfig) -> Option<Arc<Self>> {
        let channels = [channel(address, &config.dialer)?, channel(address, &config.dialer)?];
        let connections = channels.map(|channel| connection(channel, Authorization::of(config)));
        let health = Health {
            last: Err(ClientError::Unavailable("no heartbeat yet".into())),
            breaker: CircuitBreaker::default(),
        };
        Some(Arc::new(Self { connections, health: Mutex::new(health), created: Instant::now() }))
    }

    /// Returns why the node gets no calls, if so.
    pub(crate) fn health(&self) -> Result<(), ClientError> {
        let health = locked(&self.health);
        health.last.clone()?;
        if health.breaker.is_open() {
            Err(ClientError::Unavailable("several calls have failed".into()))
        } else {
            Ok(())
        }
    }

    /// Counts the result of a call for the breaker.
    pub(crate) fn note(&self, failure: Option<&ClientError>) {
        let breaker = &mut locked(&self.health).breaker;
        match failure {
            None | Some(ClientError::Sql(_)) => breaker.succeeded(),
            Some(_) => breaker.failed(Mono::ZERO + self.created.elapsed()),
        }
    }

    /// Sends a heartbeat on each connection. That is also the probe of an open breaker.
    pub(crate) async fn check(&self) -> Result<(), ClientError> {
        let calls = self
            .connections
            .clone()
            .map(|mut connection| async move { connection.heartbeat(HeartbeatRequest {}).await });
        let last = match timeout(PROBE_TIMEOUT, try_join_all(calls)).await {
            Ok(Ok(answers)) if answers.iter().all(|answer| answer.get_ref().ready) => Ok(()),
            Ok(Err(status)) => Err(ClientError::from(status).without_commit()),
            Ok(Ok(_)) | Err(_) => Err(ClientError::Unavailable("the node is not ready".into())),
        };
        self.note(last.as_ref().err());
        locked(&self.health).last = last.clone();
        last
    }

    /// Returns the members of the cluster.
    pub(crate) async fn nodes(&self) -> Option<Vec<Node>> {
        let answer = timeout(
            PROBE_TIMEOUT,
            self.connections[0].clone().get_cluster_topology(TopologyRequest {}),
        )
        .await;
        Some(answer.ok()?.ok()?.into_inner().nodes)
    }
}
