//! Ends a migration, and sets up the way back. All slow steps precede the pause of writes.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use futures_util::future::OptionFuture;
use shardforge_core::base::identifier::escape_literal;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;

use super::follow::{FORWARD, Migration, POLL_EVERY, until_signal};
use super::schema::{RELATIONS, inventory, publish, tables};
use crate::data::{last_row, texts};
use crate::explain::sentence;
use shardforge_io_real::security::Fallible;

/// The name of the publication in the cluster, and of the subscription in the source.
const BACK: &str = "shardforge_way_back";
/// The source accepts writes again if the cluster has not caught up in this time.
const PAUSE_MAX: Duration = Duration::from_secs(20);
const CLIENTS: &str = "pg_stat_activity WHERE datname = current_database() AND coalesce(backend_type, 'client backend') = 'client backend' AND usesysid IS NOT NULL AND pid <> pg_backend_pid()";

impl Migration {
    /// Returns the time without writes. `objects` are those that the source had before the comparison.
    pub(super) async fn cut_over(
        &self,
        way_back: Option<&str>,
        objects: &BTreeSet<String>,
    ) -> Fallible<Duration> {
        let slot = until_signal(self.prepare(way_back)).await?;

        // The pause begins. Keep the connection limit of the source, to restore it after a failure.
        let [limit] = last_row(
            &self.source,
            "SELECT datconnlimit FROM pg_database WHERE datname = current_database()",
        )
        .await?;
        let began = Instant::now();
        let [forward] = last_row(&self.target, &format!("SELECT quote_literal(subslotname) FROM pg_subscription JOIN pg_database d ON d.oid = subdbid \
            WHERE subname = '{FORWARD}' AND datname = current_database()")).await?;

        // Stop the writes and copy the last ones. If that fails, open the source for writes again.
        let drained = timeout(PAUSE_MAX, until_signal(self.drain(slot, objects))).await;
        if let Err(error) =
            drained.unwrap_or_else(|_| Err("the cluster has not caught up in time".into()))
        {
            let undone = timeout(PAUSE_MAX, set_access(&self.source, Some(limit.parse()?))).await;
            let state = if matches!(undone, Ok(Ok(()))) {
                "accepts writes again"
            } else {
                "may still be read-only, until --abort or another --cutover"
            };
            return Err(format!(
                "the cutover has failed, and the source {state}: {}",
                sentence(&*error)
            )
            .into());
        }

        // Remove the subscription with its slot and its publication, and enable the way back.
        let mut steps = vec![
            // The cluster may not be able to log in any more.
            (
                &self.target,
                "cluster",
                format!(
                    "ALTER SUBSCRIPTION {FORWARD} DISABLE; ALTER SUBSCRIPTION {FORWARD} SET (slot_name = NONE); DROP SUBSCRIPTION {FORWARD}"
                ),
            ),
            (
                &self.source,
                "source",
                format!(
                    "SELECT pg_terminate_backend(active_pid, 10000) FROM pg_replication_slots WHERE slot_name = {forward}; SELECT pg_drop_replication_slot({forward})"
                ),
            ),
            (&self.source, "source", format!("DROP PUBLICATION IF EXISTS {FORWARD}")),
        ];
        steps.extend(
            way_back.map(|_| (&self.source, "source", format!("ALTER SUBSCRIPTION {BACK} ENABLE"))),
        );

        // A failure is no longer undone. The error lists the statements that the operator must still run.
        for (at, (client, _, statement)) in steps.iter().enumerate() {
            if !matches!(timeout(PAUSE_MAX, client.batch_execute(statement)).await, Ok(Ok(()))) {
                let rest = Vec::from_iter(
                    steps[at..].iter().map(|step| format!("`{}` in the {}", step.2, step.1)),
                )
                .join(", then ");
                return Err(format!("the cluster has all rows and the source is read-only, but a last step has failed: run {rest}").into());
            }
        }
        Ok(began.elapsed())
    }

    /// Returns the slot of the way back.
    async fn prepare(&self, way_back: Option<&str>) -> Fallible<Option<String>> {
        self.target.batch_execute("ANALYZE").await?;
        self.refresh_views().await?;
        self.remove_way_back().await?;
        if last_row(&self.source, "SELECT count(subname) FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE subenabled AND datname = current_database()").await? != ["0"] {
            return Err("a subscription writes to the source: disable it first".into());
        }
        let slot =
            OptionFuture::from(way_back.map(|url| self.prepare_way_back(url))).await.transpose()?;
        self.catch_up().await.map(|()| slot)
    }

    /// Stops the writes of the source, and copies the last ones.
    async fn drain(&self, way_back: Option<String>, objects: &BTreeSet<String>) -> Fallible<()> {
        set_access(&self.source, None).await?;

        // Changes of the schema are not replicated, and a prepared transaction could still commit later.
        if inventory(&self.source).await? != *objects {
            return Err("its schema has changed: run the command again".into());
        }
        if last_row(
            &self.source,
            "SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()",
        )
        .await?
            != ["0"]
        {
            return Err("the source has prepared transactions".into());
        }
        self.catch_up().await?;

        // Replication does not include sequences, so copy their positions.
        let reads = texts::<1>(&self.source, &format!("SELECT format('SELECT %L, last_value, is_called FROM %1$s;', c.oid::regclass) FROM {RELATIONS} AND relkind = 'S'")).await?;
        let positions = texts::<3>(&self.source, &reads.concat().concat())
            .await?
            .into_iter()
            .map(|row| row.map(|text| escape_literal(&text)));
        self.target
            .batch_execute(&String::from_iter(positions.map(|[name, value, is_called]| {
                format!("SELECT setval(to_regclass({name}), {value}, {is_called});")
            })))
            .await?;
        if let Some(slot) = way_back {
            // The source has all that the slot has recorded so far.
            self.target
                .batch_execute(&format!(
                    "SELECT pg_replication_slot_advance('{slot}', pg_current_wal_lsn())"
                ))
                .await?;
        }
        Ok(())
    }

    /// Fills the materialized views that the source has filled. One may read another.
    async fn refresh_views(&self) -> Fallible<()> {
        let mut left = VecDeque::from(texts::<1>(&self.source, &format!("SELECT c.oid::regclass FROM {RELATIONS} AND relkind = 'm' AND relispopulated ORDER BY c.oid")).await?);
        let mut failures = 0;
        while let Some([name]) = left.pop_front() {
            match self.target.batch_execute(&format!("SET LOCAL row_security = on; SET LOCAL search_path = public; REFRESH MATERIALIZED VIEW {name}")).await {
                Ok(()) => failures = 0,
                Err(error) if left.len() <= failures => println!("note: a materialized view is not filled: {}", sentence(&error)),
                Err(_) => {
                    failures += 1;
                    left.push_back([name]);
                }
            }
        }
        Ok(())
    }

    /// Creates a disabled subscription in the source. Returns the name of its slot.
    async fn prepare_way_back(&self, url: &str) -> Fallible<String> {
        let [slot] = last_row(
            &self.target,
            &format!("SELECT '{BACK}_' || oid FROM pg_database WHERE datname = current_database()"),
        )
        .await?;
        publish(&self.target, BACK, &tables(&self.target).await?).await?;
        let subscribe = format!(
            "CREATE SUBSCRIPTION {BACK} CONNECTION {} PUBLICATION {BACK} WITH (copy_data = false, enabled = false, slot_name = {slot})",
            escape_literal(url)
        );
        self.source.batch_execute(&subscribe).await.map_err(|error| {
            format!("the source cannot subscribe to --way-back: {}", sentence(&error))
        })?;
        if last_row(&self.target, &format!("SELECT 1 FROM pg_replication_slots WHERE slot_name = '{slot}' AND database = current_database()")).await? == [""] {
            self.remove_way_back().await?;
            return Err("--way-back does not lead to the new database".into());
        }
        Ok(slot)
    }

    async fn remove_way_back(&self) -> Fallible<()> {
        self.source.batch_execute(&format!("DROP SUBSCRIPTION IF EXISTS {BACK}")).await?;
        Ok(self.target.batch_execute(&format!("DROP PUBLICATION IF EXISTS {BACK}")).await?)
    }

    pub(super) async fn abort(&self) -> Fallible<()> {
        if is_read_only(&self.source).await? {
            set_access(&self.source, Some(-1)).await?;
        }
        self.remove_way_back().await?;
        self.target.batch_execute(&format!("DROP SUBSCRIPTION {FORWARD}")).await?;
        Ok(self.source.batch_execute(&format!("DROP PUBLICATION IF EXISTS {FORWARD}")).await?)
    }
}

pub(super) async fn is_read_only(source: &Client) -> Fallible<bool> {
    Ok(last_row(
        source,
        "SELECT reset_val FROM pg_settings WHERE name = 'default_transaction_read_only'",
    )
    .await?
        == ["on"])
}

/// Opens the database with a limit of connections. Without one it admits only superusers, and makes them read-only. Ends all earlier sessions.
async fn set_access(source: &Client, limit: Option<i32>) -> Fallible<()> {
    let [name] = last_row(source, "SELECT quote_ident(current_database())").await?;
    let change = if limit.is_none() {
        "SET default_transaction_read_only = on"
    } else {
        "RESET default_transaction_read_only"
    };
    source
        .batch_execute(&format!(
            "ALTER DATABASE {name} {change}; ALTER DATABASE {name} CONNECTION LIMIT {}",
            limit.unwrap_or(0)
        ))
        .await?;
    let [changed] = last_row(source, "SELECT quote_literal(now())").await?;
    let began = Instant::now();
    while began.elapsed() < PAUSE_MAX {
        // A session that is logging in appears only after it has read its settings.
        sleep(POLL_EVERY).await;
        if last_row(source, &format!("SELECT count(pg_terminate_backend(pid)) FROM {CLIENTS} AND coalesce(backend_start <= {changed}, true)")).await? == ["0"] {
            return Ok(());
        }
    }
    Err("the sessions of the source do not end".into())
}
