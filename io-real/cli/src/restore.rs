//! The commands `verify` and `restore`. A database or a table is restored into a temporary node, and copied from there with pg_dump.

use std::path::PathBuf;

use clap::Args;
use shardforge_core::base::conninfo::ConnectionInfo;
use shardforge_core::base::identifier::{escape_literal, quote_ident};
use shardforge_core::sql::store::history::LiveRows;
use tokio_postgres::Client;

use crate::backup::report;
use crate::data::{last_row, perform, texts};
use crate::dump::{self, OnError, connect};
use crate::exit::{Exit, fail};
use crate::reach::Reach;
use crate::scratch::Scratch;
use shardforge_io_real::backup::target::Target;
use shardforge_io_real::backup::timeline::Point;
use shardforge_io_real::backup::transfer;
use shardforge_io_real::security::Fallible;

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// A folder, or s3://bucket/prefix.
    target: String,
    /// A backup in the target. The default is the newest.
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// The file with the keys of an encrypted backup.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Reads the backups of the cluster with this number. The default is the owner of the target.
    #[arg(long, value_name = "CLUSTER")]
    of_cluster: Option<i64>,
}

impl Verify {
    async fn open(&self) -> Fallible<Target> {
        let target = Target::open(&self.target, false, self.key_file.as_deref())?;
        let target = target.of_cluster(self.of_cluster).await?;
        for cluster in target.skipped_clusters().await? {
            eprintln!(
                "shardforge: the target also has backups of another cluster: read them with --of-cluster {cluster}"
            );
        }
        Ok(target)
    }

    pub(crate) fn run(self) -> Exit {
        perform(async {
            let target = self.open().await?;
            if self.backup.is_some() || target.folders(&["changes"]).await?.is_empty() {
                return Ok(report(
                    "verified",
                    &target.point(self.backup.as_deref(), None).await?.chain[0],
                ));
            }
            target.chain(None).await?;
            let (intervals, problems) = target.intervals().await?;
            intervals.iter().for_each(|interval| {
                println!("shardforge verified from={} to={}", interval[0], interval[1])
            });
            Ok(problems.iter().fold(Exit::Ok, |_, problem| fail(Exit::Error, problem)))
        })
    }
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("part").multiple(true))]
pub(crate) struct Restore {
    #[command(flatten)]
    source: Verify,
    /// The state at a time with its zone, such as '2027-01-02 03:04:05+00'. The default is the newest.
    #[arg(long, value_name = "TIME", value_parser = unix_ms, conflicts_with = "backup")]
    as_of: Option<u64>,
    /// Restores only this database, into a cluster that may be in use. Needs pg_dump.
    #[arg(long, short = 'd', value_name = "NAME", group = "part")]
    database: Option<String>,
    /// Restores only this table of the database, into the present database with that name. Its schema is `public` unless it is named. Needs pg_dump.
    #[arg(long, value_name = "NAME", group = "part")]
    table: Option<String>,
    /// Another name for the database or the table.
    #[arg(long = "as", value_name = "NAME", requires = "part")]
    new_name: Option<String>,
    #[command(flatten)]
    cluster: Reach,
}

fn unix_ms(text: &str) -> Result<u64, &'static str> {
    let ms = text
        .parse::<jiff::Timestamp>()
        .ok()
        .and_then(|timestamp| timestamp.as_millisecond().try_into().ok());
    ms.filter(|ms| *ms < 1 << 45)
        .ok_or("write a time with its zone, such as '2027-01-02 03:04:05+00'")
}

/// The table `{}` with its partitions, and their indexes, sequences and statistics.
const PARTS: &str = "WITH t AS (SELECT {}::oid AS id UNION SELECT relid FROM pg_partition_tree({})) \
    SELECT oid::regclass::text, CASE WHEN relkind IN ('i', 'I') THEN 'INDEX' WHEN relkind = 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, relname, oid FROM pg_class \
    WHERE oid IN (SELECT id FROM t UNION SELECT indexrelid FROM pg_index, t WHERE indrelid = id) \
    OR relkind = 'S' AND oid IN (SELECT objid FROM pg_depend, t WHERE refobjid = id AND deptype IN ('a', 'i')) \
    UNION ALL SELECT format('%s.%I', stxnamespace::regnamespace, stxname), 'STATISTICS', stxname, oid FROM pg_statistic_ext, t WHERE stxrelid = id";

impl Restore {
    pub(crate) fn run(self) -> Exit {
        perform(async {
            let target = self.source.open().await?;
            let point = target.point(self.source.backup.as_deref(), self.as_of).await?;
            let problems = match (&self.table, &self.database) {
                (Some(table), _) => self.restore_table(table, &target, &point).await?,
                (None, Some(database)) => self.restore_database(database, &target, &point).await?,
                (None, None) => {
                    transfer::restore(&self.cluster.connect(None).await?, &target, &point, None)
                        .await
                        .map(|()| Vec::new())?
                }
            };
            println!("shardforge restored backup={} time={}", point.chain[0].folder, point.time());
            Ok(problems.iter().fold(Exit::Ok, |_, problem| {
                fail(Exit::Unhealthy, format!("all rows are restored, but not {problem}"))
            }))
        })
    }

    /// Returns a temporary node with the rows of a database or a table, and a session in that database.
    async fn load(
        &self,
        database: &str,
        table: Option<&str>,
        target: &Target,
        point: &Point,
    ) -> Fallible<(Scratch, Client)> {
        let scratch = Scratch::start(self.source.key_file.as_deref()).await?;
        transfer::restore(
            &connect(&scratch.info("postgres")?).await?,
            target,
            point,
            Some(LiveRows::within(database, table)),
        )
        .await?;
        let client = connect(&scratch.info(database)?).await.map_err(|_| {
            format!("the backup has no open database {database} at {}", point.time())
        })?;
        Ok((scratch, client))
    }

    async fn restore_database(
        &self,
        database: &str,
        target: &Target,
        point: &Point,
    ) -> Fallible<Vec<String>> {
        let cluster = self.cluster.connect(None).await?;
        let name = self.new_name.as_deref().unwrap_or(database);
        let [limit] = last_row(
            &cluster,
            &format!(
                "SELECT datconnlimit FROM pg_database WHERE datname = {}",
                escape_literal(name)
            ),
        )
        .await?;
        if limit == "0" {
            return Err(format!("the database {name} exists and is closed: if an interrupted restore has left it, it is incomplete, so drop it").into());
        } else if !limit.is_empty() {
            return Err(format!("the database {name} exists: choose another name with --as").into());
        }
        let (scratch, old) = self.load(database, None, target, point).await?;
        let mut problems = dump::create_database(&old, &cluster, name).await?;
        let copy = async {
            let client = dump::with_settings(self.cluster.connect(Some(name)).await?).await?;
            let owner = dump::database_owner(&old).await?;
            copy_database(&scratch.info(database)?, &client, &owner, &mut problems).await?;
            dump::open_database(&cluster, name, &owner).await
        };
        if let Err(error) = copy.await {
            cluster
                .batch_execute(&format!("DROP DATABASE {} WITH (FORCE)", quote_ident(name)))
                .await?;
            return Err(error);
        }
        Ok(problems)
    }

    async fn restore_table(
        &self,
        table: &str,
        target: &Target,
        point: &Point,
    ) -> Fallible<Vec<String>> {
        let client =
            dump::with_settings(self.cluster.connect(self.database.as_deref()).await?).await?;

        // Resolve the name of the table, and check that the name for the restored table is free.
        let parse = format!(
            "SELECT current_database(), coalesce(p[cardinality(p) - 1], 'public'), p[cardinality(p)] FROM parse_ident({}) p",
            escape_literal(table)
        );
        let [database, schema, old_name] = last_row(&client, &parse).await?;
        let name = self.new_name.as_deref().unwrap_or(&old_name);
        let find = |name| {
            format!(
                "SELECT oid, relkind FROM pg_class WHERE oid = to_regclass({})",
                escape_literal(&format!("{}.{}", quote_ident(&schema), quote_ident(name)))
            )
        };
        if name.contains('.') && self.new_name.is_some() {
            return Err("--as takes a name without a schema".into());
        } else if last_row(&client, &find(name)).await? != [""] {
            return Err(format!("{schema}.{name} exists: choose another name with --as").into());
        }

        // Restore the backup into a temporary node.
        let (scratch, old) = self.load(&database, Some(&old_name), target, point).await?;
        let [oid, kind] = last_row(&old, &find(&old_name)).await?;
        if kind != "r" && kind != "p" {
            return Err(format!(
                "the database {database} has no table {schema}.{old_name} at {}",
                point.time()
            )
            .into());
        }

        // There, detach the table from its parents and give it its new name.
        let mut links = detach(&old, &oid).await?;
        if name != old_name {
            // Its parents would show the rows twice.
            links.clear();
            rename(&old, &oid, [&old_name, name]).await?;
        }

        // Copy the definitions and the rows to the cluster in one transaction.
        let mut parts = texts::<2>(&old, &PARTS.replace("{}", &oid)).await?;
        parts.retain(|[_, kind]| kind == "TABLE" || kind == "SEQUENCE");
        let tables = Vec::from_iter(
            parts
                .iter()
                .filter(|part| part[1] == "TABLE")
                .map(|part| format!("--table={}", part[0])),
        );
        let flags = |sections: &[&'static str]| {
            Vec::from_iter(tables.iter().map(String::as_str).chain(sections.iter().copied()))
        };
        let source = scratch.info(&database)?;
        let mut problems = Vec::new();
        client.batch_execute("BEGIN ISOLATION LEVEL READ COMMITTED").await?;
        dump::copy(
            &source,
            &flags(&["--section=pre-data", "--section=data", "--no-publications"]),
            &client,
            &parts,
            OnError::Stop,
        )
        .await?;
        // The policies must commit together with the rows. A foreign key may fail.
        dump::copy(
            &source,
            &flags(&["--section=post-data", "--no-publications"]),
            &client,
            &[],
            OnError::RollBack(&mut problems),
        )
        .await?;

        // Attach the table to its parents again.
        for [statement, parent, owner] in links {
            // The owner of a parent can read the rows.
            let query = format!(
                "SELECT relowner::regrole FROM pg_class WHERE oid = to_regclass({})",
                escape_literal(&parent)
            );
            if last_row(&client, &query).await? != [owner] {
                problems.push(format!(
                    "the link to {}, which is missing or has another owner now",
                    parent.escape_debug()
                ));
                continue;
            }
            OnError::RollBack(&mut problems).run(&client, &statement).await?;
        }
        client.batch_execute("COMMIT").await?;
        Ok(problems)
    }
}

/// Copies a database into one that does not belong to its `owner` yet. The privileges precede the rows, whose checks need them.
async fn copy_database(
    source: &ConnectionInfo,
    client: &Client,
    owner: &str,
    problems: &mut Vec<String>,
) -> Fallible<()> {
    dump::copy(source, &["--section=pre-data"], client, &[], OnError::List(problems)).await?;
    let query = format!(
        "SELECT oid::regnamespace FROM pg_namespace WHERE nspowner = 'pg_database_owner'::regrole AND NOT has_schema_privilege({}, oid, 'USAGE')",
        escape_literal(owner)
    );
    let schemas = texts::<1>(client, &query).await?;
    for [schema] in &schemas {
        client
            .batch_execute(&format!("GRANT USAGE ON SCHEMA {schema} TO {}", quote_ident(owner)))
            .await?;
    }
    dump::copy(
        source,
        &["--section=data", "--section=post-data"],
        client,
        &[],
        OnError::List(problems),
    )
    .await?;
    for [schema] in &schemas {
        client
            .batch_execute(&format!("REVOKE USAGE ON SCHEMA {schema} FROM {}", quote_ident(owner)))
            .await?;
    }
    Ok(())
}

/// Separates a table from its parents. Returns the statements that undo this, each with the parent and its owner.
async fn detach(client: &Client, table: &str) -> Fallible<Vec<[String; 3]>> {
    let query = format!(
        "SELECT inhparent::regclass, inhrelid::regclass, pg_get_expr(relpartbound, oid), (SELECT p.relowner::regrole FROM pg_class p WHERE p.oid = inhparent) \
        FROM pg_inherits JOIN pg_class ON oid = inhrelid WHERE oid = {table}"
    );
    let mut links = Vec::new();
    for [parent, child, bound, owner] in texts(client, &query).await? {
        let (unlink, link) = match bound.is_empty() {
            true => (format!("{child} NO INHERIT {parent}"), format!("{child} INHERIT {parent}")),
            false => (
                format!("{parent} DETACH PARTITION {child}"),
                format!("{parent} ATTACH PARTITION {child} {bound}"),
            ),
        };
        client.batch_execute(&format!("ALTER TABLE {unlink}")).await?;
        links.push([format!("ALTER TABLE {link};"), parent, owner]);
    }
    Ok(links)
}

/// Renames a table with its parts.
async fn rename(client: &Client, table: &str, [old, new]: [&str; 2]) -> Fallible<()> {
    for [object, kind, name, oid] in texts(client, &PARTS.replace("{}", table)).await? {
        let name =
            name.strip_prefix(old).map_or(format!("{new}_{name}"), |rest| format!("{new}{rest}"));
        let name = if name.len() < 64 {
            name
        } else {
            format!("{}_{oid}", &name[..name.floor_char_boundary(50)])
        };
        client
            .batch_execute(&format!("ALTER {kind} {object} RENAME TO {}", quote_ident(&name)))
            .await?;
    }
    Ok(())
}
