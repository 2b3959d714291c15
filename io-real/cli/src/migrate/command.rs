//! The flags and the steps of `migrate`.

use clap::Args;
use shardforge_core::base::conninfo::ConnectionInfo;
use shardforge_core::base::identifier::escape_literal;
use tokio_postgres::Client;

use super::cutover::is_read_only;
use super::follow::{FORWARD, Migration, until_signal};
use super::schema::{self, publish, tables};
use crate::data::{last_row, perform};
use crate::dump::{connect, has_database, with_settings};
use crate::exit::{Exit, fail};
use crate::explain::sentence;
use crate::reach::Reach;
use shardforge_io_real::security::Fallible;

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("step"))]
pub(crate) struct Migrate {
    /// The database in PostgreSQL 15 or later, as postgresql://user@host:5432/database. The nodes connect to it too. Its password may be in $SOURCE_PASSWORD.
    source: String,
    /// The database in the cluster, which is missing or empty [default: the name of the source]
    #[arg(long, short = 'd', value_name = "NAME")]
    database: Option<String>,
    /// Only reports what is not supported.
    #[arg(long, group = "step")]
    check: bool,
    /// Ends the migration: makes the source read-only, ends its sessions, and copies the last changes and the sequences.
    #[arg(long, group = "step")]
    cutover: bool,
    /// Gives the migration up, and removes its slot and its publication from the source.
    #[arg(long, group = "step")]
    abort: bool,
    /// Lets the source follow the cluster after the cutover. It logs in at this URL of the new database.
    #[arg(long, value_name = "URL", requires = "cutover", conflicts_with_all = ["check", "abort"])]
    way_back: Option<String>,
    /// Migrates without what is not supported.
    #[arg(long)]
    skip_unsupported: bool,
    #[command(flatten)]
    cluster: Reach,
}

const OBJECTS: &str = "SELECT count(*) FROM pg_class WHERE 16384 <= oid AND relnamespace::regnamespace::text !~ '^(pg_|information_schema$)'";

fn unreachable_source(reason: &str) -> String {
    let advice = if reason.contains("too many connections for database") {
        "a cutover may have closed it; to complete or abort that, first run ALTER DATABASE ... CONNECTION LIMIT -1 in another database of the source"
    } else {
        "check its URL and SOURCE_PASSWORD"
    };
    format!("cannot connect to the source ({reason}): {advice}")
}

async fn has_slot(source: &Client, name: &str) -> Fallible<bool> {
    Ok(last_row(
        source,
        &format!("SELECT 1 FROM pg_replication_slots WHERE slot_name = {}", escape_literal(name)),
    )
    .await?
        != [""])
}

impl Migrate {
    pub(crate) fn run(self) -> Exit {
        perform(async {
            let mut info = ConnectionInfo::parse(&self.source).map_err(|error| {
                format!("the source is invalid. {}", error.hint.as_deref().unwrap_or_default())
            })?;
            if let (None, Ok(password)) = (info.get("password"), std::env::var("SOURCE_PASSWORD")) {
                info.set("password", &password);
            }
            let source =
                connect(&info).await.map_err(|error| unreachable_source(&error.to_string()))?;
            // The name of the slot identifies the source: it contains the system identifier and the OID of the database.
            let [source_database, slot] = last_row(
                &source,
                "SELECT datname, format('shardforge_%s_%s', system_identifier, oid) \
                FROM pg_database, pg_control_system() WHERE datname = current_database()",
            )
            .await?;
            let name = self.database.as_deref().unwrap_or(&source_database);
            if self.check {
                return Ok(if schema::check(&info, &source, false).await? {
                    Exit::Ok
                } else {
                    Exit::Unhealthy
                });
            }
            // The slot of the cluster's subscription shows whether this migration is already running.
            let cluster = self.cluster.connect(None).await?;
            let [used] = last_row(
                &cluster,
                &format!(
                    "SELECT subslotname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid \
            WHERE subname = '{FORWARD}' AND datname = {}",
                    escape_literal(name)
                ),
            )
            .await?;
            // If it is not running, begin it, or remove what a failed beginning has left with --abort.
            if used != slot {
                if self.abort
                    && used.is_empty()
                    && !is_read_only(&source).await?
                    && !has_slot(&source, &slot).await?
                {
                    source.batch_execute(&format!("DROP PUBLICATION IF EXISTS {FORWARD}")).await?;
                    println!(
                        "shardforge found no running migration: the source has no slot and no publication of one now"
                    );
                    return Ok(Exit::Ok);
                } else if self.abort || !used.is_empty() {
                    return Err(format!(
                        "no migration from this source into the database {name} is running"
                    )
                    .into());
                } else if !self.begin(&info, [&source, &cluster], [name, &slot]).await? {
                    return Ok(fail(
                        Exit::Unhealthy,
                        "nothing was changed: remove the causes, or omit unsupported objects with --skip-unsupported",
                    ));
                }
            }
            self.proceed(&Migration { info, source, target: self.session(name).await? }, name).await
        })
    }

    async fn session(&self, database: &str) -> Fallible<Client> {
        with_settings(self.cluster.connect(Some(database)).await?).await
    }

    /// Checks the source, copies its schema, and subscribes to it. Returns `false` if the check has failed.
    async fn begin(
        &self,
        info: &ConnectionInfo,
        [source, cluster]: [&Client; 2],
        [name, slot]: [&str; 2],
    ) -> Fallible<bool> {
        // The target database must be empty, and the source must pass the check and have no other migration.
        if has_database(cluster, name).await? {
            let target = self.session(name).await?;
            if last_row(&target, OBJECTS).await? != ["0"] {
                let advice = if is_read_only(source).await? {
                    "the source is read-only, as after a complete cutover"
                } else {
                    "name a new one with --database, or drop it if an interrupted or aborted migration has left it"
                };
                return Err(format!(
                    "the database {name} is not empty, and follows no source: {advice}"
                )
                .into());
            }
            println!("note: the database {name} exists, so it keeps its own locale");
        }
        if has_slot(source, slot).await? {
            return Err(format!("the source has the slot {slot} of another migration: end that one with --abort, or drop the slot").into());
        } else if !schema::check(info, source, self.skip_unsupported).await? {
            return Ok(false);
        }

        // Copy the schema.
        schema::add_identities(source).await?;
        let problems = schema::copy(info, [source, cluster], name, self.session(name)).await?;
        if let Some(problem) = problems.first().filter(|_| !self.skip_unsupported) {
            return Err(format!("the cluster has refused {problem}").into());
        }

        // Publish the tables that exist on both sides.
        let target = self.session(name).await?;
        let present = tables(&target).await?;
        let mut listed = tables(source).await?;
        listed.retain(|name, _| present.contains_key(name));
        publish(source, FORWARD, &listed).await?;
        println!("shardforge copied the schema: tables={}", listed.len());

        // Subscribe to the publication. If that fails, remove it from the source again.
        let [is_forced] = last_row(
            &target,
            "SELECT EXISTS (SELECT FROM pg_class WHERE relforcerowsecurity)::text",
        )
        .await?;
        let subscribe = format!(
            "CREATE SUBSCRIPTION {FORWARD} CONNECTION {} PUBLICATION {FORWARD} WITH (slot_name = {}, run_as_owner = {is_forced})",
            escape_literal(&info.to_list()),
            escape_literal(slot)
        );
        if let Err(error) = target.batch_execute(&subscribe).await {
            source.batch_execute(&format!("DROP PUBLICATION {FORWARD}")).await?;
            return Err(format!(
                "{}; correct that, drop the database {name} in the cluster, and begin again",
                sentence(&error)
            )
            .into());
        }
        Ok(true)
    }

    async fn proceed(&self, migration: &Migration, name: &str) -> Fallible<Exit> {
        if self.abort {
            migration.abort().await?;
            println!(
                "shardforge aborted the migration: the copied roles and rows remain in the cluster, and the replica identities in the source"
            );
            return Ok(Exit::Ok);
        }

        // Wait for the first copy of all tables, and list the objects that the cluster lacks.
        migration.await_copies().await?;
        let objects = schema::inventory(&migration.source).await?;
        let missing = &objects - &schema::inventory(&migration.target).await?;
        missing.iter().take(100).for_each(|object| {
            println!("missing in the cluster: {}", object.replace(char::is_control, " "))
        });

        // Compare the rows. The comparison stops the subscription for a while, so resume it after an error.
        let is_equal = until_signal(migration.compare(self.session(name).await?)).await;
        if is_equal.is_err() {
            migration.resume("none").await?;
        }

        // The cutover needs equal rows. Other obstacles can be accepted with --skip-unsupported.
        if !is_equal? {
            return Ok(fail(
                Exit::Unhealthy,
                "the copy differs from the source: correct it, or begin again after --abort",
            ));
        } else if !(missing.is_empty() || self.skip_unsupported) {
            return Ok(fail(
                Exit::Unhealthy,
                "the copy lacks these objects: add them, or omit them with --skip-unsupported",
            ));
        } else if self.way_back.is_some()
            && !schema::check_way_back(&migration.source).await?
            && !self.skip_unsupported
        {
            return Ok(fail(
                Exit::Unhealthy,
                "give these tables a primary key on both sides, or accept that with --skip-unsupported",
            ));
        } else if self.cutover {
            let pause = migration.cut_over(self.way_back.as_deref(), &objects).await?;
            println!(
                "shardforge cut over: pause_ms={}; connect the application to the cluster now",
                pause.as_millis()
            );
        } else {
            println!(
                "shardforge follows the source: run this command again with --cutover to end the migration"
            );
        }
        Ok(Exit::Ok)
    }
}
