//! Waits for the subscription of a migration, and compares the tables while the source is in use.

use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::OptionFuture;
use indicatif::ProgressBar;
use postgres_protocol::message::frontend;
use shardforge_core::base::conninfo::ConnectionInfo;
use shardforge_core::base::identifier::escape_literal;
use shardforge_core::replication::subscriber::link::text_values;
use tokio::io::AsyncWriteExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;

use super::schema::{RELATIONS, replication_session, tables};
use crate::data::last_row;
use crate::explain::sentence;
use crate::transfer::progress;
use shardforge_io_real::security::Fallible;
use shardforge_io_real::upstream::read_message;

/// The name of the publication in the source, and of the subscription in the cluster.
pub(super) const FORWARD: &str = "shardforge_migration";
pub(super) const POLL_EVERY: Duration = Duration::from_millis(50);
/// The command ends if an error of the subscription lasts so long.
const ERROR_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs work until it ends or a signal arrives. Later signals have no effect outside of this function.
pub(super) async fn until_signal<T>(work: impl Future<Output = Fallible<T>>) -> Fallible<T> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        result = work => return result,
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Err("the command was stopped".into())
}

/// Sessions in both databases.
pub(super) struct Migration {
    pub(super) info: ConnectionInfo,
    pub(super) source: Client,
    pub(super) target: Client,
}

impl Migration {
    /// Waits for a condition on the subscription's row. Passes its copied rows to a bar.
    async fn wait(&self, condition: &str, bar: ProgressBar) -> Fallible<()> {
        let query = format!(
            "SELECT {condition}, state, copied_rows, error FROM shardforge_subscriptions WHERE name = '{FORWARD}' AND database = current_database()"
        );
        let mut advanced = Instant::now();
        let mut most = 0;
        loop {
            let [holds, state, rows, error] = last_row(&self.target, &query).await?;
            let rows = rows.parse().unwrap_or(0);
            if holds == "t" {
                return Ok(());
            } else if ["", "disabled"].contains(&state.as_str())
                || ERROR_TIMEOUT < advanced.elapsed()
            {
                return Err(format!("the subscription {FORWARD} has stopped; remove the cause, and run this command again. {error}").into());
            } else if error.is_empty() || most < rows {
                (advanced, most) = (Instant::now(), rows.max(most));
            }
            bar.set_position(rows);
            sleep(POLL_EVERY).await;
        }
    }

    async fn reach(&self, position: &str) -> Fallible<()> {
        self.wait(&format!("{} <= applied_lsn", escape_literal(position)), ProgressBar::hidden())
            .await
    }

    /// Waits until all earlier commits of the source are applied.
    pub(super) async fn catch_up(&self) -> Fallible<()> {
        // The commit of a message also flushes the asynchronous commits before it.
        let [position] =
            last_row(&self.source, "SELECT pg_logical_emit_message(true, 'shardforge', '')")
                .await?;
        self.reach(&position).await
    }

    pub(super) async fn resume(&self, stop: &str) -> Fallible<()> {
        Ok(self.target.batch_execute(&format!("ALTER SUBSCRIPTION {FORWARD} SET (stop_lsn = {}); ALTER SUBSCRIPTION {FORWARD} ENABLE", escape_literal(stop))).await?)
    }

    pub(super) async fn await_copies(&self) -> Fallible<()> {
        // An interrupted comparison may have stopped it. A change of the subscription would repeat its running copies.
        if last_row(&self.target, &format!("SELECT state FROM shardforge_subscriptions WHERE name = '{FORWARD}' AND database = current_database()")).await? != ["copying"] {
            self.resume("none").await?;
        }
        let [rows] = last_row(
            &self.source,
            &format!(
                "SELECT sum(reltuples::int8) FROM {RELATIONS} AND relkind = 'r' AND 0 < reltuples"
            ),
        )
        .await?;
        self.wait("tables_to_copy = 0", progress(rows.parse().ok(), true)?).await?;
        println!("shardforge copied the rows");
        self.catch_up().await
    }

    /// Begins a transaction on each side. Both read the state at one position of the source.
    async fn begin_at_one_position(&self, observer: &Client) -> Fallible<()> {
        let mut exporter = replication_session(&self.info).await?;
        let mut query = BytesMut::new();
        frontend::query(
            &format!(
                "CREATE_REPLICATION_SLOT shardforge_compare_{} TEMPORARY LOGICAL pgoutput (SNAPSHOT 'export')",
                std::process::id()
            ),
            &mut query,
        )?;
        self.target.batch_execute(&format!("ALTER SUBSCRIPTION {FORWARD} DISABLE")).await?;
        exporter.write_all(&query).await?;
        exporter.flush().await?;
        let [_, position, snapshot] = loop {
            if let (b'D', body) = read_message(&mut exporter).await? {
                break text_values(&body)?;
            }
        };
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
        self.source
            .batch_execute(&format!(
                "{begin}; SET TRANSACTION SNAPSHOT {}",
                escape_literal(&snapshot)
            ))
            .await?;
        self.resume(&position).await?;
        self.reach(&position).await?;
        Ok(observer.batch_execute(&format!("{begin}; SELECT pg_export_snapshot()")).await?)
    }

    /// Prints each table whose checksums differ, and returns whether there is none. `observer` is a further session in the cluster.
    pub(super) async fn compare(&self, observer: Client) -> Fallible<bool> {
        // Take a snapshot of the same state on both sides. The subscription can then continue.
        self.begin_at_one_position(&observer).await?;
        self.resume("none").await?;
        let all = tables(&self.source).await?;
        let present = tables(&observer).await?;
        let mut differences = 0;
        let bar = progress(None, true)?;

        // Compute the row count and the checksum of each table on both sides at the same time.
        for (name, columns) in &all {
            let query = format!(
                "SELECT count(*), sum(('x' || left(md5(convert_to(ROW({columns})::text, 'UTF8')), 15))::bit(60)::int8), \
                EXISTS (SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid WHERE pubname = '{FORWARD}' AND prrelid = {}::regclass) FROM ONLY {name}",
                escape_literal(name)
            );
            let problem = match tokio::join!(
                last_row::<3>(&self.source, &query),
                OptionFuture::from(present.get(name).map(|_| last_row::<2>(&observer, &query)))
            ) {
                (Err(error), _) | (_, Some(Err(error))) => {
                    return Err(format!("cannot compare {name}: {}", sentence(&*error)).into());
                }
                (_, None) => continue, // the caller has reported it
                (Ok(theirs), _) if theirs[2] != "t" => {
                    format!("is not in the publication {FORWARD}")
                }
                (Ok(theirs), Some(Ok(ours))) if theirs[..2] != ours => format!(
                    "has another checksum, with {} rows in the source and {} in the cluster",
                    theirs[0], ours[0]
                ),
                (Ok([rows, ..]), _) => {
                    bar.inc(rows.parse()?);
                    continue;
                }
            };
            bar.suspend(|| {
                println!("difference: {} {problem}", name.replace(char::is_control, " "))
            });
            differences += 1;
        }
        bar.finish_and_clear();
        println!(
            "shardforge compared checksums: tables={} rows={} differences={differences}",
            all.len(),
            bar.position()
        );
        self.source.batch_execute("COMMIT").await?;
        Ok(differences == 0)
    }
}
