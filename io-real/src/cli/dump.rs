//! Copies definitions and rows from another server with pg_dump. The variable `PG_DUMP` names that program.

use std::io::{BufRead, BufReader};
use std::pin::pin;
use std::process::{Command, Stdio};

use bytes::Bytes;
use futures_util::SinkExt;
use shardforge_core::base::conninfo::ConnectionInfo;
use shardforge_core::base::identifier::{escape_literal, quote_ident};
use shardforge_core::sql::replication::subscriber::link::EXCHANGE_SETTINGS;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls};

use super::data::{last_row, texts};
use super::explain::sentence;
use super::sql::split::{Piece, Splitter};
use crate::security::Fallible;
use crate::upstream::{for_client, log_in};

const PIECE_BYTES: usize = 256 << 10;

/// Opens a session at another server.
pub(super) async fn connect(info: &ConnectionInfo) -> Fallible<Client> {
    let (client, connection) = Config::new()
        .user("")
        .ssl_mode(SslMode::Disable)
        .connect_raw(for_client(log_in(info).await?), NoTls)
        .await?;
    tokio::spawn(connection);
    with_settings(client).await
}

/// Gives a session the settings with which two servers print equal values equally, and hide no row.
pub(super) async fn with_settings(client: Client) -> Fallible<Client> {
    let all = EXCHANGE_SETTINGS.iter().chain(&[
        ("default_transaction_read_only", "off"),
        ("row_security", "off"),
        ("role", "none"),
    ]);
    client
        .batch_execute(&String::from_iter(
            all.map(|(name, value)| format!("SET {name} = '{value}';")),
        ))
        .await?;
    Ok(client)
}

/// What happens after an error of a statement. An error of COPY always stops the copy.
pub(super) enum OnError<'a> {
    Stop,
    /// Adds a sentence to a list.
    List(&'a mut Vec<String>),
    /// The same within a transaction block.
    RollBack(&'a mut Vec<String>),
}

impl OnError<'_> {
    pub(super) async fn run(&mut self, client: &Client, statement: &str) -> Fallible<()> {
        let (list, in_block) = match self {
            Self::List(list) => (list, false),
            Self::RollBack(list) => (list, true),
            Self::Stop => return Ok(client.batch_execute(statement).await?),
        };
        let text =
            if in_block { &format!("SAVEPOINT s; {statement} RELEASE s") } else { statement };
        let Err(error) = client.batch_execute(text).await else { return Ok(()) };
        // The state of the cluster is no reason to omit an object.
        if error.code().is_none_or(|own| {
            ["08", "40", "53", "57"].iter().any(|class| own.code().starts_with(class))
        }) {
            return Err(error.into());
        }
        let start = Vec::from_iter(
            statement
                .split_whitespace()
                .take_while(|own| !["PASSWORD", "OPTIONS"].contains(own))
                .take(9),
        )
        .join(" ");
        let is_role = error.as_db_error().is_some_and(|own| own.message().starts_with("role "));
        if is_role && statement.contains(" OWNER TO ")
            || statement.starts_with("CREATE POLICY") && statement.contains(" AS RESTRICTIVE ")
        {
            return Err(format!(
                "`{start}` has failed, and access would be wider without it: {}",
                sentence(&error)
            )
            .into());
        }
        list.push(format!("`{:.100}`: {}", start.replace(char::is_control, " "), sentence(&error)));
        if in_block {
            client.batch_execute("ROLLBACK TO s").await?;
        }
        Ok(())
    }
}

/// Runs the output of pg_dump in a session.
pub(super) async fn copy(
    source: &ConnectionInfo,
    flags: &[&str],
    client: &Client,
    mut on_error: OnError<'_>,
) -> Fallible<()> {
    let (mut shown, mut command) = (
        source.clone(),
        Command::new(std::env::var_os("PG_DUMP").unwrap_or_else(|| "pg_dump".into())),
    );
    shown.set("password", "");
    command
        .env_clear()
        .envs(std::env::vars_os().filter(|own| !own.0.as_encoded_bytes().starts_with(b"PG")));
    command
        .env("PGUSER", "postgres")
        .env("PGOPTIONS", "-c standard_conforming_strings=on")
        .envs(source.get("password").map(|own| ("PGPASSWORD", own)));
    command
        .args([
            "--no-password",
            "--no-subscriptions",
            "--no-tablespaces",
            "--encoding=UTF8",
            "--dbname",
            &shown.to_list(),
        ])
        .args(flags);
    let mut process = command
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|_| "cannot run pg_dump: install PostgreSQL's client programs, or set PG_DUMP")?;
    let mut output = BufReader::new(process.stdout.take().ok_or("pg_dump has no output")?);
    let (mut splitter, mut line) = (Splitter::default(), String::new());
    while 0 < output.read_line(&mut line)? {
        for piece in splitter.feed(&std::mem::take(&mut line)) {
            match piece {
                Piece::Statement(text) if text.starts_with("COPY ") => {
                    copy_rows(&text, &mut output, client).await?
                }
                Piece::Statement(text) => on_error.run(client, &text).await?,
                Piece::Command(_) => {} // only restricts psql
            }
        }
    }
    if process.wait()?.success() && splitter.is_empty() {
        Ok(())
    } else {
        Err("pg_dump has failed: it must be at least as new as the server, and PG_DUMP names another one".into())
    }
}

async fn copy_rows(statement: &str, output: &mut impl BufRead, client: &Client) -> Fallible<()> {
    let (mut sink, mut piece) = (pin!(client.copy_in::<_, Bytes>(statement).await?), Vec::new());
    loop {
        let start = piece.len();
        if output.read_until(b'\n', &mut piece)? == 0 {
            return Err("the output of pg_dump ends within a table".into());
        } else if piece[start..] == *b"\\.\n" {
            sink.send(Bytes::from(piece).slice(..start)).await?;
            return Ok(sink.finish().await.map(drop)?);
        } else if PIECE_BYTES <= piece.len() {
            sink.send(std::mem::take(&mut piece).into()).await?;
        }
    }
}

pub(super) async fn has_database(client: &Client, name: &str) -> Fallible<bool> {
    Ok(last_row(
        client,
        &format!("SELECT 1 FROM pg_database WHERE datname = {}", escape_literal(name)),
    )
    .await?
        != [""])
}

/// Completes a statement with an element of `setconfig`, if there is one. Any role can choose that text.
pub(super) fn with_setting(statement: &str, setting: &str) -> String {
    let Some((name, value)) = setting.split_once('=') else { return statement.to_owned() };
    let element = |own: &str| {
        own.trim()
            .strip_prefix('"')
            .and_then(|own| own.strip_suffix('"'))
            .map_or(own.trim().to_ascii_lowercase(), |own| own.replace("\"\"", "\""))
    };
    let mut is_quoted = false;
    let parts = value.split(|own| {
        is_quoted ^= own == '"';
        own == ',' && !is_quoted
    });
    let values = if name == "search_path" {
        Vec::from_iter(parts.map(|own| escape_literal(&element(own)))).join(", ")
    } else {
        escape_literal(value)
    };
    format!("{statement} SET {} = {values}", quote_ident(name))
}

/// Gives a database the owner, the comment, the privileges and the settings of the database of a session. If it is missing, it is created with the same locale.
/// Returns a sentence for each that fails.
pub(super) async fn create_database(
    source: &Client,
    cluster: &Client,
    name: &str,
) -> Fallible<Vec<String>> {
    let (new, mut problems) = (escape_literal(&quote_ident(name)), Vec::new());
    let own = "WITH d AS (SELECT *, coalesce(to_jsonb(o) ->> 'datlocale', to_jsonb(o) ->> 'daticulocale') AS locale FROM pg_database o WHERE datname = current_database())";
    if !has_database(cluster, name).await? {
        let [statement] = last_row(source, &format!("{own} SELECT format('CREATE DATABASE %s TEMPLATE template0 ', {new}) || CASE datlocprovider \
            WHEN 'i' THEN format('LOCALE_PROVIDER icu ICU_LOCALE %L', locale) WHEN 'b' THEN format('LOCALE %L', 'C.UTF-8') \
            ELSE format('LC_COLLATE %L LC_CTYPE %L', datcollate, datctype) END FROM d")).await?;
        cluster.batch_execute(&statement).await?;
    }
    let queries = format!(
        "{own} SELECT format('REVOKE ALL ON DATABASE %s FROM PUBLIC', {new}) FROM d WHERE datacl IS NOT NULL; \
        {own} SELECT format('ALTER DATABASE %s OWNER TO %s', {new}, datdba::regrole) FROM d; \
        {own} SELECT format('COMMENT ON DATABASE %s IS %L', {new}, c) FROM d, shobj_description(d.oid, 'pg_database') c WHERE c IS NOT NULL; \
        {own} SELECT format('GRANT %s ON DATABASE %s TO %s%s', privilege_type, {new}, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, \
            CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END) FROM d, aclexplode(datacl); \
        {own} SELECT format('ALTER %sDATABASE %s', 'ROLE ' || nullif(setrole, 0)::regrole || ' IN ', {new}), s FROM d JOIN pg_db_role_setting ON setdatabase = d.oid, unnest(setconfig) s"
    );
    for [statement, setting] in texts(source, &queries).await? {
        OnError::List(&mut problems).run(cluster, &with_setting(&statement, &setting)).await?;
    }
    Ok(problems)
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_schema_of_a_path_becomes_a_constant() {
        assert_eq!(
            super::with_setting("A", r#"search_path="x,""Y", B;c"#),
            r#"A SET search_path = E'x,"Y', E'b;c'"#
        );
    }
}
