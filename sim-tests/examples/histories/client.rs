//! Runs the scripts of simulated clients against real nodes.

use std::time::{Duration, Instant};

use shardforge_core::base::error::{SqlError, SqlState};
use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows};
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

/// A query without an answer in this time counts as lost.
const TIMEOUT: Duration = Duration::from_secs(15);
const CONNECTS_MAX: usize = 600;

/// The nodes, and what all their clients share.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) addresses: Vec<String>,
    pub(crate) isolation: String,
    pub(crate) began: Instant,
}

impl Target {
    /// Connects to the next node that accepts a connection.
    async fn connect(&self, node: &mut usize) -> Client {
        for _ in 0..CONNECTS_MAX {
            *node += 1;
            let url = format!(
                "postgresql://postgres@{}/postgres",
                self.addresses[*node % self.addresses.len()]
            );
            if let Ok(Ok((client, connection))) =
                timeout(TIMEOUT, tokio_postgres::connect(&url, NoTls)).await
            {
                tokio::task::spawn_local(connection);
                let set = format!("SET default_transaction_isolation = '{}'", self.isolation);
                if matches!(query(&client, &set).await, Outcome::Done { .. }) {
                    return client;
                }
            }
            sleep(Duration::from_millis(50)).await;
        }
        panic!("no node accepts connections")
    }

    /// Repeats a query until it succeeds.
    pub(crate) async fn retry(&self, sql: &str) -> Result<Rows, String> {
        let mut node = 0;
        let mut last = Outcome::Lost;
        for _ in 0..10 {
            last = query(&self.connect(&mut node).await, sql).await;
            if let Outcome::Done { rows, .. } = last {
                return Ok(rows);
            }
        }
        Err(format!("{sql}: {last:?}"))
    }

    /// Runs a script to its end.
    pub(crate) async fn run(self, mut node: usize, mut script: Box<dyn ClientScript>) {
        let mut client = self.connect(&mut node).await;
        let mut outcome = Outcome::Connected;
        loop {
            if outcome == Outcome::Lost {
                drop(client);
                client = self.connect(&mut node).await;
            }
            outcome = match script.next(Mono::ZERO + self.began.elapsed(), outcome) {
                Next::Query(sql) => query(&client, &sql).await,
                Next::Sleep(time) => {
                    sleep(time / 4).await;
                    Outcome::Awake
                }
                Next::Reconnect => Outcome::Lost,
                Next::Done => return,
            };
        }
    }
}

async fn query(client: &Client, sql: &str) -> Outcome {
    let messages = match timeout(TIMEOUT, client.simple_query(sql)).await {
        Ok(Ok(messages)) => messages,
        Ok(Err(error)) => {
            let Some(error) = error.as_db_error() else { return Outcome::Lost };
            let error = SqlError::new(SqlState::new(error.code().code()), error.message());
            // The driver does not show the state of the block. A needless ROLLBACK has no effect.
            return Outcome::Failed { error, in_block: true };
        }
        Err(_) => return Outcome::Lost,
    };
    let mut rows = Rows::new();
    let mut tags = Vec::new();
    for message in messages {
        match message {
            SimpleQueryMessage::Row(row) => {
                rows.push((0..row.len()).map(|at| row.get(at).map(str::to_owned)).collect())
            }
            // The driver returns only the number in a command tag.
            SimpleQueryMessage::CommandComplete(count) => {
                tags.push(format!("{} {count}", sql.split(' ').next().unwrap_or(sql)))
            }
            _ => {}
        }
    }
    Outcome::Done { rows, tags }
}
