//! Chooses a node for each operation, and repeats the operation when that is safe.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::future::select_ok;
use shardforge_core::base::rng::Rng;
use shardforge_proto::v1::{self, Parameter, QueryOptions, ResultSet};
use tokio::time::{Instant, sleep, timeout_at};

use crate::pool::{ConnectionPool, locked};
use crate::{ClientConfig, ClientError, Connection};

const CHECK_EVERY: Duration = Duration::from_secs(1);
const DISCOVER_EVERY: Duration = Duration::from_secs(5);
/// The longest pause after the first failure. It doubles with each further one, up to 1.6 s.
const BACKOFF_MS: u64 = 100;
const DOUBLINGS_MAX: u32 = 4;

/// Whether an operation may be repeated after a lost answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Intent {
    /// It may, because it changes nothing.
    Read,
    /// It may not.
    Write,
}

/// The connections to a cluster. Its background tasks end after it is dropped.
pub struct ConnectionManager {
    config: ClientConfig,
    /// By address, each with the number of its node once the topology has named it.
    pools: Mutex<BTreeMap<String, (Arc<ConnectionPool>, u32)>>,
    rng: Mutex<Rng>,
}

impl ConnectionManager {
    /// Logs in at one of the addresses, and finds the other nodes.
    ///
    /// # Errors
    ///
    /// That of one address if none is ready or accepts the password.
    pub async fn connect(config: ClientConfig) -> Result<Arc<Self>, ClientError> {
        let manager = Arc::new(Self {
            rng: Mutex::new(Rng::new(config.seed)),
            config,
            pools: Mutex::default(),
        });
        let first: Vec<_> =
            manager.config.addresses.iter().filter_map(|address| manager.add(address, 0)).collect();
        if first.is_empty() {
            return Err(ClientError::Unavailable("no address has the form host:port".into()));
        }
        select_ok(first.iter().map(|pool| Box::pin(pool.check()))).await?;
        manager.discover().await;
        let weak = Arc::downgrade(&manager);
        tokio::spawn(async move {
            loop {
                sleep(DISCOVER_EVERY).await;
                let Some(manager) = weak.upgrade() else { return };
                manager.discover().await;
            }
        });
        Ok(manager)
    }

    /// Runs an operation on a healthy node. Repeats it after a conflict, or if its node was unavailable. The operation must
    /// commit at most once, with its last call.
    ///
    /// # Errors
    ///
    /// The first error that is not temporary, or the last one within [`ClientConfig::timeout`].
    pub async fn execute_with_retry<T, E, F>(
        &self,
        intent: Intent,
        operation: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, E>>,
        E: Into<ClientError>,
    {
        let deadline = Instant::now() + self.config.timeout;
        let mut failures = 0;
        loop {
            let attempt = async {
                let pool = self.choose()?;
                let connection = pool.connections[self.below(2) as usize].clone();
                let result = match timeout_at(deadline, operation(connection)).await {
                    Ok(result) => result.map_err(Into::into),
                    Err(_) => Err(ClientError::OutcomeUnknown("the time is over".into())),
                };
                pool.note(result.as_ref().err());
                result
            };
            let error = match attempt.await {
                Ok(answer) => return Ok(answer),
                Err(error) if intent == Intent::Read => error.without_commit(),
                Err(error) => error,
            };
            let pause =
                Duration::from_millis(self.below(BACKOFF_MS << failures.min(DOUBLINGS_MAX)));
            if !error.is_temporary() || deadline <= Instant::now() + pause {
                return Err(error);
            }
            failures += 1;
            sleep(pause).await;
        }
    }

    /// Runs a statement in a read-only transaction.
    ///
    /// # Errors
    ///
    /// As [`Self::execute_with_retry`].
    pub async fn query(
        &self,
        sql: &str,
        parameters: &[Parameter],
    ) -> Result<ResultSet, ClientError> {
        let options = QueryOptions { read_only: true, ..self.config.options.clone() };
        self.execute_with_retry(Intent::Read, |connection| {
            run(connection, sql, parameters, options.clone())
        })
        .await
    }

    /// Runs a statement that may write.
    ///
    /// # Errors
    ///
    /// As [`Self::execute_with_retry`].
    pub async fn execute(
        &self,
        sql: &str,
        parameters: &[Parameter],
    ) -> Result<ResultSet, ClientError> {
        self.execute_with_retry(Intent::Write, |connection| {
            run(connection, sql, parameters, self.config.options.clone())
        })
        .await
    }

    /// Runs a function in a transaction on one node, and commits. The function may be called several times.
    ///
    /// # Errors
    ///
    /// As [`Self::execute_with_retry`]. An error of the function rolls the transaction back.
    pub async fn transaction<T, F>(&self, body: impl Fn(Transaction) -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let body = &body;
        self.execute_with_retry(Intent::Write, |mut connection| async move {
            let request = v1::TransactionRequest {
                statements: Vec::new(),
                options: Some(self.config.options.clone()),
            };
            let begun = connection
                .begin_transaction(request)
                .await
                .map_err(|status| ClientError::from(status).without_commit())?;
            let transaction_id = begun.into_inner().transaction_id;
            let result =
                body(Transaction { connection: connection.clone(), id: transaction_id.clone() })
                    .await;
            if result.is_ok() {
                connection
                    .commit_transaction(v1::CommitRequest { transaction_id, ..Default::default() })
                    .await?;
            } else {
                // If this fails, the idle timeout of the node ends the transaction.
                let request = v1::RollbackRequest { transaction_id, ..Default::default() };
                let _ = tokio::time::timeout(CHECK_EVERY, connection.rollback_transaction(request))
                    .await;
            }
            result
        })
        .await
    }

    fn below(&self, bound: u64) -> u64 {
        locked(&self.rng).below(bound)
    }

    /// The load balancer: returns the less busy of two random healthy nodes.
    fn choose(&self) -> Result<Arc<ConnectionPool>, ClientError> {
        let pools = locked(&self.pools);
        let mut reason = ClientError::Unavailable("there is no address".into());
        let all = pools.values().map(|(pool, _)| pool);
        let healthy: Vec<_> =
            all.filter(|pool| pool.health().map_err(|error| reason = error).is_ok()).collect();
        let drawn = (0..2)
            .filter_map(|_| healthy.get(self.below(healthy.len().max(1) as u64) as usize).copied());
        drawn.min_by_key(|pool| Arc::strong_count(pool)).cloned().ok_or(reason)
    }

    /// Returns the pool of an address. A new one gets a health checker.
    fn add(&self, address: &str, node: u32) -> Option<Arc<ConnectionPool>> {
        let mut pools = locked(&self.pools);
        let create = || {
            ConnectionPool::new(address, &self.config)
                .inspect(|pool| drop(tokio::spawn(check_health(Arc::downgrade(pool)))))
        };
        let pool = pools.remove(address).map(|(pool, _)| pool).or_else(create)?;
        pools.insert(address.to_owned(), (Arc::clone(&pool), node));
        Some(pool)
    }

    /// Follows the topology. A member that does not answer has no address there, and keeps its pool.
    async fn discover(&self) -> Option<()> {
        let nodes = self.choose().ok()?.nodes().await?;
        locked(&self.pools).retain(|address, (_, id)| {
            let is_current = |node: &v1::Node| {
                node.node_id == *id && ["", address].contains(&node.api_address.as_str())
            };
            self.config.addresses.contains(address) || nodes.iter().any(is_current)
        });
        // A loopback address of another machine would lead to a different server.
        let is_remote = !self.config.addresses.iter().any(|address| is_local(address));
        for node in nodes.iter().filter(|node| {
            !(node.api_address.is_empty() || is_remote && is_local(&node.api_address))
        }) {
            self.add(&node.api_address, node.node_id);
        }
        Some(())
    }
}

fn is_local(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<std::net::SocketAddr>().is_ok_and(|socket_address| {
            socket_address.ip().is_loopback() || socket_address.ip().is_unspecified()
        })
}

/// The health checker of a pool.
async fn check_health(pool: Weak<ConnectionPool>) {
    while let Some(pool) = pool.upgrade() {
        // The pool keeps the result.
        let _ = pool.check().await;
        drop(pool);
        sleep(CHECK_EVERY).await;
    }
}

async fn run(
    mut connection: Connection,
    sql: &str,
    parameters: &[Parameter],
    options: QueryOptions,
) -> Result<ResultSet, ClientError> {
    let statement = v1::Statement {
        sql: sql.to_owned(),
        parameters: parameters.to_vec(),
        parameter_sets: Vec::new(),
    };
    let request = v1::BatchRequest {
        query_id: String::new(),
        statements: vec![statement],
        options: Some(options),
    };
    Ok(connection.execute_batch(request).await?.into_inner().results.pop().unwrap_or_default())
}

/// An open transaction of [`ConnectionManager::transaction`].
pub struct Transaction {
    connection: Connection,
    id: String,
}

impl Transaction {
    /// Runs a statement.
    ///
    /// # Errors
    ///
    /// Those of the statement. Return them from the function, so that the transaction is repeated or rolled back.
    pub async fn execute(
        &mut self,
        sql: &str,
        parameters: &[Parameter],
    ) -> Result<ResultSet, ClientError> {
        let options = QueryOptions { transaction_id: self.id.clone(), ..QueryOptions::default() };
        run(self.connection.clone(), sql, parameters, options)
            .await
            .map_err(ClientError::without_commit)
    }
}
