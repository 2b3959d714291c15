//! Copies definitions and rows from another server with pg_dump. The variable `PG_DUMP` names that program.

use std::io::{BufRead, BufReader};
use std::pin::pin;
use std::process::{Command, Stdio};

use bytes::Bytes;
use futures_util::SinkExt;
use shardforge_core::api::program_sql::SESSION_SETTINGS;
use shardforge_core::base::conninfo::ConnectionInfo;
use shardforge_core::base::identifier::{escape_literal, quote_ident};
use shardforge_core::replication::subscriber::link::EXCHANGE_SETTINGS;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls};

use crate::data::{last_row, texts};
use crate::explain::sentence;
use crate::sql::split::{Piece, Splitter};
use shardforge_io_real::security::Fallible;
use shardforge_io_real::upstream::{for_client, log_in};

const PIECE_BYTES: usize = 256 << 10;
/// A table is in this schema during its load, if its owner may not use its own one.
const LOAD_SCHEMA: &str = "shardforge_restore";

/// Opens a session at another server.
pub(crate) async fn connect(info: &ConnectionInfo) -> Fallible<Client> {
    let (client, connection) = Config::new()
        .user("")
        .ssl_mode(SslMode::Disable)
        .connect_raw(for_client(log_in(info).await?), NoTls)
        .await?;
    tokio::spawn(connection);
    with_settings(client).await
}

/// Gives a session the settings with which two servers print equal values equally, and hide no row.
pub(crate) async fn with_settings(client: Client) -> Fallible<Client> {
    let all = EXCHANGE_SETTINGS.iter().chain(&SESSION_SETTINGS).chain(&[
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
pub(crate) enum OnError<'a> {
    Stop,
    /// Adds a sentence to a list.
    List(&'a mut Vec<String>),
    /// The same within a transaction block.
    RollBack(&'a mut Vec<String>),
}

impl OnError<'_> {
    pub(crate) async fn run(&mut self, client: &Client, statement: &str) -> Fallible<()> {
        let (list, in_block) = match self {
            Self::List(list) => (list, false),
            Self::RollBack(list) => (list, true),
            Self::Stop => return Ok(client.batch_execute(statement).await?),
        };

        // In a transaction block, a savepoint keeps an error from aborting the whole transaction.
        let text =
            if in_block { &format!("SAVEPOINT s; {statement} RELEASE s") } else { statement };
        let Err(error) = client.batch_execute(text).await else { return Ok(()) };
        // The state of the cluster is no reason to omit an object.
        if error.code().is_none_or(|state| {
            ["08", "40", "53", "57"].iter().any(|class| state.code().starts_with(class))
        }) {
            return Err(error.into());
        }

        // Messages quote only the first words of the statement, and never its password or its options.
        let start = Vec::from_iter(
            statement
                .split_whitespace()
                .take_while(|word| !["PASSWORD", "OPTIONS"].contains(word))
                .take(9),
        )
        .join(" ");

        // A missing owner or a missing restrictive policy would widen access, so these errors end the copy.
        let is_role =
            error.as_db_error().is_some_and(|db_error| db_error.message().starts_with("role "));
        if is_role && statement.contains(" OWNER TO ")
            || statement.starts_with("CREATE POLICY") && statement.contains(" AS RESTRICTIVE ")
        {
            return Err(format!(
                "`{start}` has failed, and access would be wider without it: {}",
                sentence(&error)
            )
            .into());
        }

        // Record any other error, and continue.
        list.push(format!("`{:.100}`: {}", start.replace(char::is_control, " "), sentence(&error)));
        if in_block {
            client.batch_execute("ROLLBACK TO s").await?;
        }
        Ok(())
    }
}

/// Runs the output of pg_dump in a session. The relations in `created`, each a name and a kind, get no default privileges.
pub(crate) async fn copy(
    source: &ConnectionInfo,
    flags: &[&str],
    client: &Client,
    mut created: &[[String; 2]],
    mut on_error: OnError<'_>,
) -> Fallible<()> {
    let mut shown = source.clone();
    let mut command = Command::new(std::env::var_os("PG_DUMP").unwrap_or_else(|| "pg_dump".into()));
    shown.set("password", "");
    command.env_clear().envs(
        std::env::vars_os().filter(|variable| !variable.0.as_encoded_bytes().starts_with(b"PG")),
    );
    command
        .env("PGUSER", "postgres")
        .env("PGOPTIONS", "-c standard_conforming_strings=on")
        .envs(source.get("password").map(|password| ("PGPASSWORD", password)));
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
    let mut splitter = Splitter::default();
    let mut line = String::new();
    let mut routine = String::new();
    while 0 < output.read_line(&mut line)? {
        for piece in splitter.feed(&std::mem::take(&mut line)) {
            match piece {
                Piece::Statement(text) if text.starts_with("COPY ") => {
                    load_as_owner(&text, &mut output, client).await?
                }
                // The next statement sets its owner. Without that, SECURITY DEFINER would run it as a superuser.
                Piece::Statement(text)
                    if starts_with_any(&text, &["CREATE FUNCTION ", "CREATE PROCEDURE "]) =>
                {
                    routine += &text
                }
                Piece::Statement(text) => {
                    // pg_dump writes the privileges after all relations.
                    if starts_with_any(&text, &["GRANT ", "REVOKE ", "SET SESSION AUTHORIZATION "])
                    {
                        reset_privileges(client, std::mem::take(&mut created)).await?;
                    }
                    on_error.run(client, &(std::mem::take(&mut routine) + &text)).await?
                }
                Piece::Command(_) => {} // only restricts psql
            }
        }
    }
    if process.wait()?.success() && splitter.is_empty() && routine.is_empty() {
        reset_privileges(client, created).await
    } else {
        Err("pg_dump has failed: it must be at least as new as the server, and PG_DUMP names another one".into())
    }
}

fn starts_with_any(statement: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| statement.starts_with(start))
}

/// Leaves all privileges of relations to their owners, and none to others. The statements of pg_dump assume that state.
async fn reset_privileges(client: &Client, relations: &[[String; 2]]) -> Fallible<()> {
    for [name, kind] in relations {
        let query = format!(
            "SELECT relowner::regrole, (SELECT string_agg(DISTINCT ', ' || grantee::regrole::text, '') FROM aclexplode(relacl) WHERE grantee <> 0) \
            FROM pg_class WHERE oid = {}::regclass AND relacl IS NOT NULL",
            escape_literal(name)
        );
        for [owner, grantees] in texts(client, &query).await? {
            client.batch_execute(&format!("REVOKE ALL ON {kind} {name} FROM PUBLIC{grantees}; GRANT ALL ON {kind} {name} TO {owner}")).await?;
        }
    }
    Ok(())
}

/// Runs a COPY as the owner of its table, because checks and generated columns are that role's code.
async fn load_as_owner(
    statement: &str,
    output: &mut impl BufRead,
    client: &Client,
) -> Fallible<()> {
    // The name of the table ends at the first space outside of quotes.
    let mut is_quoted = false;
    let parts = statement["COPY ".len()..].split_once(|character| {
        is_quoted ^= character == '"';
        character == ' ' && !is_quoted
    });
    let (table, rest) = parts.ok_or("pg_dump has written an invalid COPY")?;
    let query = format!(
        "SELECT relowner::regrole, pg_get_userbyid(relowner), relnamespace::regnamespace, quote_ident(relname), has_table_privilege(relowner, oid, 'INSERT'), \
        has_schema_privilege(relowner, relnamespace, 'USAGE') FROM pg_class WHERE oid = {}::regclass",
        escape_literal(table)
    );
    let [owner, owner_name, schema, name, may_insert, may_use_schema] =
        last_row(client, &query).await?;

    // Give the owner the privileges that it lacks, only for the load. `after` takes them back.
    let mut target = table.to_owned();
    let mut before = String::new();
    let mut after = "RESET SESSION AUTHORIZATION;".to_owned();

    // If the owner cannot use the schema, move the table to a temporary one.
    if may_use_schema != "t" {
        target = format!("{LOAD_SCHEMA}.{name}");
        before += &format!(
            "CREATE SCHEMA {LOAD_SCHEMA}; GRANT USAGE ON SCHEMA {LOAD_SCHEMA} TO {owner}; ALTER TABLE {table} SET SCHEMA {LOAD_SCHEMA};"
        );
        after += &format!("ALTER TABLE {target} SET SCHEMA {schema}; DROP SCHEMA {LOAD_SCHEMA};");
    }
    if may_insert != "t" {
        before += &format!("GRANT INSERT ON {target} TO {owner};");
        after += &format!("REVOKE INSERT ON {table} FROM {owner};");
    }
    client
        .batch_execute(&format!(
            "{before} SET SESSION AUTHORIZATION {}",
            escape_literal(&owner_name)
        ))
        .await?;
    copy_rows(&format!("COPY {target} {rest}"), output, client).await?;
    Ok(client.batch_execute(&after).await?)
}

async fn copy_rows(statement: &str, output: &mut impl BufRead, client: &Client) -> Fallible<()> {
    let mut sink = pin!(client.copy_in::<_, Bytes>(statement).await?);
    let mut piece = Vec::new();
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

pub(crate) async fn has_database(client: &Client, name: &str) -> Fallible<bool> {
    Ok(last_row(
        client,
        &format!("SELECT 1 FROM pg_database WHERE datname = {}", escape_literal(name)),
    )
    .await?
        != [""])
}

/// Completes a statement with an element of `setconfig`, if there is one. Any role can choose that text.
pub(crate) fn with_setting(statement: &str, setting: &str) -> String {
    let Some((name, value)) = setting.split_once('=') else { return statement.to_owned() };
    let element = |part: &str| {
        part.trim()
            .strip_prefix('"')
            .and_then(|opened| opened.strip_suffix('"'))
            .map_or(part.trim().to_ascii_lowercase(), |unquoted| unquoted.replace("\"\"", "\""))
    };
    let mut is_quoted = false;
    let parts = value.split(|character| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    });
    let values = if name == "search_path" {
        Vec::from_iter(parts.map(|part| escape_literal(&element(part)))).join(", ")
    } else {
        escape_literal(value)
    };
    format!("{statement} SET {} = {values}", quote_ident(name))
}

/// Gives a database the comment, the privileges and the settings of the database of a session. If it is missing, it is created with the same locale.
/// A new one admits only superusers until [`open_database`]. Returns a sentence for each that fails.
pub(crate) async fn create_database(
    source: &Client,
    cluster: &Client,
    name: &str,
) -> Fallible<Vec<String>> {
    let new = escape_literal(&quote_ident(name));
    let mut problems = Vec::new();
    let with_clause = "WITH d AS (SELECT *, coalesce(to_jsonb(o) ->> 'datlocale', to_jsonb(o) ->> 'daticulocale') AS locale FROM pg_database o WHERE datname = current_database())";
    if !has_database(cluster, name).await? {
        let [statement] = last_row(source, &format!("{with_clause} SELECT format('CREATE DATABASE %s TEMPLATE template0 CONNECTION LIMIT 0 ', {new}) || CASE datlocprovider \
            WHEN 'i' THEN format('LOCALE_PROVIDER icu ICU_LOCALE %L', locale) WHEN 'b' THEN format('LOCALE %L', 'C.UTF-8') \
            ELSE format('LC_COLLATE %L LC_CTYPE %L', datcollate, datctype) END FROM d")).await?;
        cluster.batch_execute(&statement).await?;
    }
    let queries = format!(
        "{with_clause} SELECT format('REVOKE ALL ON DATABASE %s FROM PUBLIC', {new}) FROM d WHERE datacl IS NOT NULL; \
        {with_clause} SELECT format('COMMENT ON DATABASE %s IS %L', {new}, c) FROM d, shobj_description(d.oid, 'pg_database') c WHERE c IS NOT NULL; \
        {with_clause} SELECT format('GRANT %s ON DATABASE %s TO %s%s', privilege_type, {new}, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, \
            CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END) FROM d, aclexplode(datacl); \
        {with_clause} SELECT format('ALTER %sDATABASE %s', 'ROLE ' || nullif(setrole, 0)::regrole || ' IN ', {new}), s FROM d JOIN pg_db_role_setting ON setdatabase = d.oid, unnest(setconfig) s"
    );
    for [statement, setting] in texts(source, &queries).await? {
        OnError::List(&mut problems).run(cluster, &with_setting(&statement, &setting)).await?;
    }
    Ok(problems)
}

/// Returns the name of the owner of a session's database.
pub(crate) async fn database_owner(client: &Client) -> Fallible<String> {
    let [owner] = last_row(
        client,
        "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = current_database()",
    )
    .await?;
    Ok(owner)
}

/// Gives a complete database its owner, and admits all roles if it is closed. An earlier owner could replace objects during the copy.
pub(crate) async fn open_database(cluster: &Client, name: &str, owner: &str) -> Fallible<()> {
    let alter = format!("ALTER DATABASE {}", quote_ident(name));
    cluster.batch_execute(&format!("{alter} OWNER TO {}", quote_ident(owner))).await?;
    let limit =
        format!("SELECT datconnlimit FROM pg_database WHERE datname = {}", escape_literal(name));
    if last_row(cluster, &limit).await? == ["0"] {
        cluster.batch_execute(&format!("{alter} CONNECTION LIMIT -1")).await?;
    }
    Ok(())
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
