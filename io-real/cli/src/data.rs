//! The command `check`, and the superuser's session that it shares with backups and migrations.

use clap::Args;
use shardforge_core::api::program_sql::SESSION_SETTINGS;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::exit::{Exit, fail};
use crate::explain::sentence;
use crate::operator::block_on;
use crate::reach::{Login, Reach};
use shardforge_io_real::security::Fallible;

const OPTIONS: &str = "-c statement_timeout=0 -c transaction_timeout=0 -c idle_session_timeout=0 \
    -c idle_in_transaction_session_timeout=0 -c default_transaction_read_only=off";

impl Reach {
    /// Opens a superuser's session that reads the newest state, whatever the node's default is.
    pub(crate) async fn connect(&self, database: Option<&str>) -> Fallible<Client> {
        self.connect_with(database, "strong").await
    }

    pub(crate) async fn connect_with(
        &self,
        database: Option<&str>,
        consistency: &str,
    ) -> Fallible<Client> {
        let mut endpoint = self.sql(&Login::default())?;
        if let Some(database) = database {
            endpoint.config.dbname(database);
        }
        let fixed = SESSION_SETTINGS.map(|(name, value)| format!("-c {name}={value}")).join(" ");
        endpoint.config.options(format!("{OPTIONS} {fixed} -c consistency_level={consistency}"));
        let client = endpoint.connect().await?.0;
        if client.query_one("SHOW is_superuser", &[]).await?.try_get::<_, &str>(0)? != "on" {
            let role = endpoint.user();
            return Err(format!("the role {role} is no superuser: name one in --url").into());
        }
        Ok(client)
    }
}

/// Runs statements and returns the first values of each row, with the empty text for NULL.
pub(crate) async fn texts<const N: usize>(
    client: &Client,
    sql: &str,
) -> Fallible<Vec<[String; N]>> {
    let values = |message| match message {
        SimpleQueryMessage::Row(row) => Some(std::array::from_fn(|at| {
            row.try_get(at).ok().flatten().unwrap_or_default().to_owned()
        })),
        _ => None, // a description or a tag
    };
    Ok(client.simple_query(sql).await?.into_iter().filter_map(values).collect())
}

/// As [`texts`], for the last row. Its values are empty if there is none.
pub(crate) async fn last_row<const N: usize>(client: &Client, sql: &str) -> Fallible<[String; N]> {
    Ok(texts(client, sql).await?.pop().unwrap_or([const { String::new() }; N]))
}

/// Runs a command and prints its error as one sentence.
pub(crate) fn perform(command: impl Future<Output = Fallible<Exit>>) -> Exit {
    match block_on(command) {
        Ok(Ok(exit)) | Err(exit) => exit,
        Ok(Err(error)) => fail(Exit::Error, sentence(&*error)),
    }
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    #[command(flatten)]
    cluster: Reach,
}

const TABLES: &str =
    "SELECT oid, oid::regclass::text FROM pg_class WHERE relkind IN ('r', 'm') AND 16384 <= oid";

impl Check {
    pub(crate) fn run(self) -> Exit {
        perform(async {
            let client = self.cluster.connect(None).await?;
            // Check the replicas of the cluster.
            let found: Vec<String> =
                client.query_one("SELECT shardforge_check_replicas()", &[]).await?.try_get(0)?;
            found.iter().for_each(|problem| println!("{problem}"));
            let mut problems = found.len();
            let mut tables = 0;
            // Check each table of each database. A table that was dropped in the meantime is skipped.
            for row in
                client.query("SELECT datname FROM pg_database WHERE NOT datistemplate", &[]).await?
            {
                let database = row.try_get(0)?;
                let client = self.cluster.connect(Some(database)).await?;
                client.batch_execute("SET default_transaction_read_only = on").await?;
                for table in client.query(TABLES, &[]).await? {
                    let oid: u32 = table.try_get(0)?;
                    let name: &str = table.try_get(1)?;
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
