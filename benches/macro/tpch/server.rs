//! Measurements on one server. All times are in milliseconds.

use std::error::Error;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::pin::pin;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::SinkExt;
use tokio::time::timeout;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::queries::{Query, Row};
use super::tables::TABLES;
use crate::beside::probe::{Times, connect, probe};
use crate::compare::target::Target;
use crate::compare::tools::{self, Cell, Sizes};

/// How long the client waits beyond the `statement_timeout`.
const OVERTIME: Duration = Duration::from_secs(10);
const PROBE_EVERY: Duration = Duration::from_millis(10);
/// The size of a CopyData message.
const CHUNK_BYTES: usize = 64 * 1_024;

/// The result of a measurement: an error comes from the server, the connection, a file or a timeout.
pub type Fallible<T> = Result<T, Box<dyn Error>>;

/// Returns the message of an error with its cause or SQLSTATE.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    match (error.downcast_ref().and_then(tokio_postgres::Error::as_db_error), error.source()) {
        (Some(error), _) => format!("{} {}", error.code().code(), error.message()),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

/// A server with an open session for queries.
#[derive(Debug)]
pub struct Server {
    /// The address and login.
    pub target: Target,
    /// The main process, if it is visible on this machine.
    pub pid: Option<u32>,
    client: Client,
    limit: Duration,
}

fn ms_since(began: Instant) -> f64 {
    began.elapsed().as_secs_f64() * 1e3
}

impl Server {
    /// Opens the session, with `limit` as its `statement_timeout`.
    pub async fn open(target: Target, pid: Option<u32>, limit: Duration) -> Fallible<Self> {
        let client = connect(&target).await?;
        client.batch_execute(&format!("set statement_timeout = {}", limit.as_millis())).await?;
        Ok(Self { target, pid, client, limit })
    }

    /// Runs statements in a new session without a timeout. Returns the time of all of them.
    pub async fn execute(&self, statements: &[&str]) -> Fallible<f64> {
        let client = connect(&self.target).await?;
        let began = Instant::now();
        for statement in statements {
            client.batch_execute(statement).await?;
        }
        Ok(ms_since(began))
    }

    /// Replaces the tables with empty ones, commits, and copies the files into them. Returns the time of COPY.
    pub async fn load(&self, directory: &Path) -> Fallible<f64> {
        let client = connect(&self.target).await?;
        for table in &TABLES {
            client.batch_execute(&format!("drop table if exists {}", table.name)).await?;
            client.batch_execute(&table.definition()).await?;
        }
        let began = Instant::now();
        for table in &TABLES {
            let mut file = File::open(table.file(directory))?;
            let copy = format!("copy {} from stdin (delimiter '|')", table.name);
            let mut sink = pin!(client.copy_in(&copy).await?);
            let mut chunk = vec![0; CHUNK_BYTES];
            while let length @ 1.. = file.read(&mut chunk)? {
                sink.send(Bytes::copy_from_slice(&chunk[..length])).await?;
            }
            sink.finish().await?;
        }
        Ok(ms_since(began))
    }

    /// Returns the time and the rows of a query.
    pub async fn query(&self, sql: &str) -> Fallible<(f64, Vec<Row>)> {
        let began = Instant::now();
        let messages = timeout(self.limit + OVERTIME, self.client.simple_query(sql)).await??;
        let ms = ms_since(began);
        let rows = messages.iter().filter_map(|message| {
            let SimpleQueryMessage::Row(row) = message else { return None };
            Some((0..row.len()).map(|at| row.get(at).map(str::to_owned)).collect())
        });
        Ok((ms, rows.collect()))
    }

    /// Returns the time of DECLARE and FETCH 1 for a cursor over the largest table.
    pub async fn first_row(&self) -> Fallible<f64> {
        self.query("begin").await?;
        let fetched =
            self.query("declare c cursor for select * from lineitem; fetch 1 from c").await;
        self.query("rollback").await?;
        let (ms, rows) = fetched?;
        if rows.len() == 1 {
            Ok(ms)
        } else {
            Err(format!("{} rows instead of 1", rows.len()).into())
        }
    }

    /// Returns the latencies of `select 1` while another session repeats the queries for the duration `time`.
    pub async fn beside(&self, queries: &[Query], time: Duration) -> Fallible<Times> {
        let light = timeout(OVERTIME, connect(&self.target)).await??;
        let ended = std::cell::Cell::new(false);
        let probes = async {
            let times = probe(&light, PROBE_EVERY, time).await?;
            ended.set(true);
            Ok(times)
        };
        let stream = async {
            for query in queries.iter().cycle().take_while(|_| !ended.get()) {
                self.query(&query.sql).await?;
            }
            Fallible::Ok(())
        };
        Ok(tokio::try_join!(probes, stream)?.0)
    }

    /// Returns the transactions per second of TPC-B with 16 clients, while another session repeats the queries. It
    /// needs the tables of [`Self::pgbench_init`].
    pub async fn tpcb(&self, queries: &[Query], secs: u64) -> Fallible<f64> {
        let cell = Cell::Pgbench { protocol: "prepared".to_owned(), clients: 16, select: false };
        let sizes = Sizes { secs, scale: 0, tables: 0, rows: 0, tries_max: 10 };
        let target = self.target.clone();
        let pgbench =
            thread::spawn(move || tools::measure(&cell, &target, &sizes, "read committed"));
        for query in queries.iter().cycle().take_while(|_| !pgbench.is_finished()) {
            self.query(&query.sql).await?;
        }
        let measured = pgbench.join().map_err(|_| "the thread of pgbench has panicked")?;
        measured.error.map_or(Ok(measured.tps), |error| Err(error.into()))
    }

    /// Returns the time of `pgbench -i`. Dropping the tables of an earlier run is not included.
    pub async fn pgbench_init(&self, scale: u32) -> Fallible<f64> {
        for table in ["history", "accounts", "tellers", "branches"] {
            self.execute(&[&format!("drop table if exists pgbench_{table}")]).await?;
        }
        let sizes = Sizes { secs: 0, scale, tables: 0, rows: 0, tries_max: 0 };
        Ok(tools::prepare_pgbench(&self.target, &sizes, "read committed")? * 1e3)
    }
}
