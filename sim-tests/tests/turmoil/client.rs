//! A SQL client over simulated TCP: runs a client script over the simple query protocol.

use std::io;
use std::time::Duration;

use shardforge_core::base::time::Mono;
use shardforge_io_real::ports::Network;
use shardforge_io_sim::world::QUERY_PATIENCE;
use shardforge_io_sim::{ClientScript, Next, Outcome, Rows};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::backend::{self, Answer, Answers};
use crate::cluster::{HOSTS, SQL_PORT};
use crate::network::{Simulated, Stream};

/// Time for a connection and its login. A crashed host never answers.
const TIMEOUT: Duration = Duration::from_secs(4);

/// A connection that is ready for queries.
pub(crate) struct Client {
    stream: Stream,
    answers: Answers,
}

/// Returns the simulated time.
pub(crate) fn now() -> Mono {
    Mono::ZERO + turmoil::sim_elapsed().unwrap_or_default()
}

impl Client {
    /// Connects and waits for the first ReadyForQuery.
    pub(crate) async fn connect(host: &str) -> io::Result<Self> {
        let stream = Simulated.connect(format!("{host}:{SQL_PORT}")).await?;
        let mut client = Self { stream, answers: Answers::default() };
        match client.ask(&backend::startup()).await?.error {
            None => Ok(client),
            Some(error) => Err(io::Error::other(error)),
        }
    }

    /// Runs a query.
    pub(crate) async fn query(&mut self, sql: &str) -> io::Result<Answer> {
        self.ask(&backend::query(sql)).await
    }

    async fn ask(&mut self, message: &[u8]) -> io::Result<Answer> {
        self.stream.write_all(message).await?;
        let mut bytes = vec![0; 8 << 10];
        loop {
            let count = self.stream.read(&mut bytes).await?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if let Some(answer) = self.answers.feed(&bytes[..count]) {
                return Ok(answer);
            }
        }
    }
}

/// Runs a script to its end. Connects to the next node whenever a connection breaks.
pub(crate) async fn drive(mut script: impl ClientScript, first: usize) {
    let mut lost = false;
    for turn in first.. {
        let connecting = Client::connect(HOSTS[turn % HOSTS.len()]);
        let Ok(Ok(mut client)) = timeout(TIMEOUT, connecting).await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let greeting = if lost { Outcome::Lost } else { Outcome::Connected };
        match converse(&mut script, &mut client, greeting).await {
            End::Done => return,
            End::Lost => lost = true,
            End::Reconnect => lost = false,
        }
    }
}

enum End {
    Done,
    Lost,
    Reconnect,
}

async fn converse(script: &mut impl ClientScript, client: &mut Client, greeting: Outcome) -> End {
    let mut outcome = greeting;
    loop {
        outcome = match script.next(now(), outcome) {
            Next::Query(sql) => match timeout(QUERY_PATIENCE, client.query(&sql)).await {
                Ok(Ok(answer)) => answer.outcome(),
                Ok(Err(_)) | Err(_) => return End::Lost,
            },
            Next::Sleep(time) => {
                tokio::time::sleep(time).await;
                Outcome::Awake
            }
            Next::Reconnect => return End::Reconnect,
            Next::Done => return End::Done,
        };
    }
}

/// Runs a query on new connections until it succeeds. Returns its rows.
///
/// # Panics
///
/// Panics if it does not succeed within `limit`.
pub(crate) async fn retry(host: &str, sql: &str, limit: Duration) -> Rows {
    let began = tokio::time::Instant::now();
    let attempt = async || {
        let mut client = Client::connect(host).await.map_err(|error| error.to_string())?;
        let answer = client.query(sql).await.map_err(|error| error.to_string())?;
        answer.error.map_or(Ok(answer.rows), |error| Err(error.to_string()))
    };
    loop {
        match timeout(limit, attempt()).await {
            Ok(Ok(rows)) => return rows,
            other => assert!(began.elapsed() < limit, "{sql} on {host}: {other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
