//! The commands `backup`, `restore`, `verify` and `check`. They connect as a superuser, like psql.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use tokio_postgres::Client;

use super::exit::{Exit, fail};
use super::explain::sentence;
use super::operator::block_on;
use super::reach::{Login, Reach};
use crate::backup::target::{Manifest, Target};
use crate::backup::transfer;
use crate::security::Fallible;

const OPTIONS: &str = "-c statement_timeout=0 -c transaction_timeout=0 -c idle_session_timeout=0 \
    -c idle_in_transaction_session_timeout=0 -c search_path=pg_catalog \
    -c standard_conforming_strings=on";

impl Reach {
    /// Opens a superuser's session that reads the newest state, whatever the node's default is.
    async fn connect(&self, database: Option<&str>) -> Fallible<Client> {
        self.connect_with(database, "strong").await
    }

    async fn connect_with(&self, database: Option<&str>, consistency: &str) -> Fallible<Client> {
        let mut endpoint = self.sql(&Login::default())?;
        if let Some(database) = database {
            endpoint.config.dbname(database);
        }
        endpoint.config.options(format!("{OPTIONS} -c consistency_level={consistency}"));
        let client = endpoint.connect().await?.0;
        if client.query_one("SHOW is_superuser", &[]).await?.try_get::<_, &str>(0)? != "on" {
            let role = endpoint.user();
            return Err(format!("the role {role} is no superuser: name one in --url").into());
        }
        Ok(client)
    }
}

/// Runs a command and prints its error as one sentence.
pub(super) fn perform(command: impl Future<Output = Fallible<Exit>>) -> Exit {
    match block_on(command) {
        Ok(Ok(exit)) | Err(exit) => exit,
        Ok(Err(error)) => fail(Exit::Error, sentence(&*error)),
    }
}

fn report(what: &str, Manifest { folder, snapshot, rows, bytes, .. }: &Manifest) -> Exit {
    println!("shardforge {what} backup={folder} snapshot={snapshot} rows={rows} bytes={bytes}");
    Exit::Ok
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Extent {
    /// All rows.
    Full,
    /// The differences from the newest backup in the target.
    Incremental,
}

#[derive(Debug, Args)]
pub(super) struct Backup {
    /// What is copied.
    extent: Extent,
    /// A folder, or s3://bucket/prefix.
    target: String,
    #[command(flatten)]
    cluster: Reach,
    /// The file with the keys of an encrypted backup.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Allows a backup without --key-file of a node that encrypts its files.
    #[arg(long, conflicts_with = "key_file")]
    unencrypted: bool,
    /// Reads a consistent state of some seconds ago. That also works without a majority.
    #[arg(long)]
    stale: bool,
}

impl Backup {
    pub(super) fn run(self) -> Exit {
        perform(async {
            let consistency = if self.stale { "bounded_staleness" } else { "strong" };
            let (client, target) = (
                self.cluster.connect_with(None, consistency).await?,
                Target::open(
                    &self.target,
                    matches!(self.extent, Extent::Full),
                    self.key_file.as_deref(),
                )?,
            );
            let key_path: String =
                client.query_one("SHOW security.encryption_key_path", &[]).await?.try_get(0)?;
            if !key_path.is_empty() && self.key_file.is_none() && !self.unencrypted {
                return Err("the node encrypts its files: use --key-file or --unencrypted".into());
            }
            rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
            let base = match self.extent {
                Extent::Full => Vec::new(),
                Extent::Incremental => target.chain(None).await?,
            };
            Ok(report("wrote", &transfer::backup(&client, &target, &base).await?))
        })
    }
}

#[derive(Debug, Args)]
pub(super) struct Verify {
    /// A folder, or s3://bucket/prefix.
    target: String,
    /// A backup in the target. The default is the newest.
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// The file with the keys of an encrypted backup.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl Verify {
    async fn open(&self) -> Fallible<(Target, Vec<Manifest>)> {
        let target = Target::open(&self.target, false, self.key_file.as_deref())?;
        let chain = target.chain(self.backup.as_deref()).await?;
        Ok((target, chain))
    }

    pub(super) fn run(self) -> Exit {
        perform(async {
            let (target, chain) = self.open().await?;
            target.verify(&chain).await?;
            Ok(report("verified", &chain[0]))
        })
    }
}

#[derive(Debug, Args)]
pub(super) struct Restore {
    #[command(flatten)]
    source: Verify,
    #[command(flatten)]
    cluster: Reach,
}

impl Restore {
    pub(super) fn run(self) -> Exit {
        perform(async {
            let (target, chain) = self.source.open().await?;
            transfer::restore(&self.cluster.connect(None).await?, &target, &chain).await?;
            Ok(report("restored", &chain[0]))
        })
    }
}

#[derive(Debug, Args)]
pub(super) struct Check {
    #[command(flatten)]
    cluster: Reach,
}

const TABLES: &str =
    "SELECT oid, oid::regclass::text FROM pg_class WHERE relkind IN ('r', 'm') AND 16384 <= oid";

impl Check {
    pub(super) fn run(self) -> Exit {
        perform(async {
            let client = self.cluster.connect(None).await?;
            let found: Vec<String> =
                client.query_one("SELECT shardforge_check_replicas()", &[]).await?.try_get(0)?;
            found.iter().for_each(|problem| println!("{problem}"));
            let (mut problems, mut tables) = (found.len(), 0);
            for row in
                client.query("SELECT datname FROM pg_database WHERE NOT datistemplate", &[]).await?
            {
                let database = row.try_get(0)?;
                let client = self.cluster.connect(Some(database)).await?;
                client.batch_execute("SET default_transaction_read_only = on").await?;
                for table in client.query(TABLES, &[]).await? {
                    let (oid, name): (u32, &str) = (table.try_get(0)?, table.try_get(1)?);
                    let found: Vec<String> = match client
                        .query_one("SELECT shardforge_check_table($1::oid)", &[&oid])
                        .await
                    {
                        Ok(row) => row.try_get(0)?,
                        Err(error) => match error.as_db_error() {
                            Some(dropped) if dropped.code().code() == "42P01" => continue,
                            Some(error) => vec![error.message().to_owned()],
                            None => return Err(error.into()),
                        },
                    };
                    found.iter().for_each(|problem| println!("{database}.{name}: {problem}"));
                    (problems, tables) = (problems + found.len(), tables + 1);
                }
            }
            println!("shardforge checked tables={tables} problems={problems}");
            Ok(if problems == 0 { Exit::Ok } else { Exit::Unhealthy })
        })
    }
}
