//! Checks and copies the roles and the schema of the source.

use std::collections::{BTreeMap, BTreeSet};

use shardforge_client::Socket;
use shardforge_core::base::conninfo::ConnectionInfo;
use shardforge_core::replication::subscriber::link::EXCHANGE_SETTINGS;
use tokio_postgres::Client;

use crate::data::{last_row, texts};
use crate::dump::{self, OnError, connect, with_setting};
use crate::explain::sentence;
use crate::scratch::Scratch;
use shardforge_io_real::security::Fallible;
use shardforge_io_real::upstream::log_in;

/// The relations of users.
pub(super) const RELATIONS: &str = "pg_class c WHERE 16384 <= c.oid AND relnamespace::regnamespace::text !~ '^(pg_|information_schema$)'";
/// The condition for a table in which a publication would make UPDATE and DELETE fail.
const LACKS_IDENTITY: &str = "relkind = 'r' AND relpersistence = 'p' AND relreplident <> 'f' AND pg_get_replica_identity_index(c.oid) IS NULL";

/// The condition for a membership of PostgreSQL 16 that allows less than one of PostgreSQL 15.
const IS_NARROW: &str = "coalesce(to_jsonb(m) ->> 'set_option' = 'false', false)";

/// The condition for a membership in a predefined role that PostgreSQL 15 lacks.
const IS_NEWER: &str = "pg_get_userbyid(roleid) IN ('pg_create_subscription', 'pg_use_reserved_connections', 'pg_maintain', 'pg_signal_autovacuum_worker')";

/// The tables whose indexes, statistics or partition keys call a function or an operator of an ordinary role. PostgreSQL may
/// run that code as the role that reads the table.
const WITH_FOREIGN_CODE: &str = "SELECT coalesce(indrelid, stxrelid, partrelid) FROM pg_depend \
    LEFT JOIN pg_index ON classid = 'pg_class'::regclass AND indexrelid = objid \
    LEFT JOIN pg_statistic_ext s ON classid = 'pg_statistic_ext'::regclass AND s.oid = objid \
    LEFT JOIN pg_partitioned_table ON classid = 'pg_class'::regclass AND partrelid = objid AND objsubid = 0 \
    WHERE (refclassid, refobjid) IN (SELECT 'pg_proc'::regclass, p.oid FROM pg_proc p JOIN pg_roles r ON r.oid = proowner WHERE NOT rolsuper AND rolname <> current_user \
        UNION ALL SELECT 'pg_operator'::regclass, o.oid FROM pg_operator o JOIN pg_roles r ON r.oid = oprowner WHERE NOT rolsuper AND rolname <> current_user)";

/// Returns the tables, their columns, the indexes and the sequences, and whether there are large objects.
pub(super) async fn inventory(client: &Client) -> Fallible<BTreeSet<String>> {
    let relations = format!(
        "(SELECT oid, relkind, (SELECT nspname FROM pg_namespace n WHERE n.oid = relnamespace) || '.' || relname AS name FROM {RELATIONS}) c"
    );
    let queries = format!(
        "SELECT 'relation ' || name FROM {relations} WHERE relkind IN ('r', 'i', 'S') AND oid NOT IN (SELECT indexrelid FROM pg_index WHERE NOT indisvalid); \
        SELECT format('column %s.%s', name, attname) FROM {relations} JOIN pg_attribute ON attrelid = c.oid WHERE relkind = 'r' AND 0 < attnum AND NOT attisdropped; \
        SELECT 'the content of large objects' FROM pg_largeobject_metadata LIMIT 1"
    );
    Ok(texts::<1>(client, &queries).await?.into_iter().flatten().collect())
}

/// Returns the tables that can be published, with the list of the columns of each.
pub(super) async fn tables(client: &Client) -> Fallible<BTreeMap<String, String>> {
    let query = format!(
        "SELECT (SELECT nspname FROM pg_namespace n WHERE n.oid = relnamespace), relname, (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute \
        WHERE attrelid = c.oid AND 0 < attnum AND NOT attisdropped) FROM {RELATIONS} AND relkind = 'r' AND relpersistence = 'p'"
    );
    // The two servers have different keywords.
    let quoted = |name: String| format!("\"{}\"", name.replace('"', "\"\""));
    Ok(texts(client, &query)
        .await?
        .into_iter()
        .map(|[schema, name, columns]| (format!("{}.{}", quoted(schema), quoted(name)), columns))
        .collect())
}

/// Creates or replaces a publication.
pub(super) async fn publish(
    client: &Client,
    name: &str,
    tables: &BTreeMap<String, String>,
) -> Fallible<()> {
    let list = Vec::from_iter(tables.keys().map(|table| format!("TABLE ONLY {table}"))).join(", ");
    Ok(client
        .batch_execute(&format!(
            "DROP PUBLICATION IF EXISTS {name}; CREATE PUBLICATION {name} {} {list}",
            if list.is_empty() { "" } else { "FOR" }
        ))
        .await?)
}

/// Prints what prevents a migration, and what it changes. Returns whether it can begin. The schema is tried on a temporary node.
pub(super) async fn check(info: &ConnectionInfo, source: &Client, skips: bool) -> Fallible<bool> {
    // Each query returns findings of one kind: an obstacle, an unsupported object or a note.
    let queries = format!(
        "SELECT 'obstacle', 'the source is older than PostgreSQL 15' WHERE current_setting('server_version_num')::int < 150000; \
        SELECT 'obstacle', 'the source needs wal_level = logical, and a restart' WHERE current_setting('wal_level') <> 'logical'; \
        SELECT 'obstacle', 'the source is a standby' WHERE pg_is_in_recovery(); \
        SELECT 'obstacle', 'the source needs two free replication slots' FROM pg_replication_slots HAVING current_setting('max_replication_slots')::int < count(*) + 2; \
        SELECT 'obstacle', 'the role must own the database' FROM pg_database WHERE datname = current_database() AND NOT pg_has_role(datdba, 'USAGE'); \
        SELECT 'obstacle', format('the role must own %s, and needs BYPASSRLS if that forces row-level security', c.oid::regclass) \
            FROM {RELATIONS} AND relkind = 'r' AND (NOT pg_has_role(relowner, 'USAGE') OR row_security_active(c.oid)); \
        SELECT 'unsupported', format('the rows of the unlogged table %s', c.oid::regclass) FROM {RELATIONS} AND relkind = 'r' AND relpersistence = 'u'; \
        SELECT 'unsupported', 'large objects, which PostgreSQL does not replicate' FROM pg_largeobject_metadata LIMIT 1; \
        SELECT 'unsupported', format('%s has an index or a key with code of another role, which the source may run with the rights of %I: connect as its owner, or skip this if you trust it', \
            c.oid::regclass, current_user) FROM {RELATIONS} AND c.oid IN ({WITH_FOREIGN_CODE}); \
        SELECT 'note', format('%s is no member of %s in the cluster, where it would get more rights', member::regrole, roleid::regrole) FROM pg_auth_members m WHERE {IS_NARROW}; \
        SELECT 'note', format('%s is no member of %s in the cluster, which lacks that role', member::regrole, roleid::regrole) FROM pg_auth_members WHERE {IS_NEWER}; \
        SELECT 'note', format('%s has no replica identity, and gets REPLICA IDENTITY FULL in the source', c.oid::regclass) FROM {RELATIONS} AND {LACKS_IDENTITY}; \
        SELECT 'note', format('the role %I is copied without a password: set one before the cutover', rolname) FROM {} WHERE rolcanlogin AND rolname <> 'postgres' AND rolpassword !~ '^SCRAM-'",
        roles_view(source).await?
    );
    let mut found = texts::<2>(source, &queries).await?;
    if let Err(error) = replication_session(info).await {
        found.push([
            "obstacle".to_owned(),
            format!("the role cannot open a replication connection: {error}"),
        ]);
    }

    // Copy the schema to a temporary node. Each statement that fails there is an unsupported object.
    let scratch = Scratch::start(None).await?;
    let tried = copy(
        info,
        [source, &connect(&scratch.info("postgres")?).await?],
        "trial",
        connect(&scratch.info("trial")?),
    )
    .await;
    match tried {
        Ok(problems) => {
            found.extend(problems.into_iter().map(|problem| ["unsupported".to_owned(), problem]))
        }
        Err(error) => found.push(["obstacle".to_owned(), sentence(&*error)]),
    }

    // Print the findings and their counts.
    found
        .iter()
        .for_each(|[kind, text]| println!("{kind}: {}", text.replace(char::is_control, " ")));
    let [obstacles, unsupported] = ["obstacle", "unsupported"]
        .map(|kind| found.iter().filter(|finding| finding[0] == kind).count());
    println!("shardforge checked the source: obstacles={obstacles} unsupported={unsupported}");
    Ok(obstacles == 0 && (skips || unsupported == 0))
}

/// Prints each table in which the source could not apply an UPDATE or a DELETE. Returns whether there is none.
pub(super) async fn check_way_back(source: &Client) -> Fallible<bool> {
    let query = format!(
        "SELECT c.oid::regclass FROM {RELATIONS} AND relkind = 'r' AND relreplident = 'f' \
        AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)"
    );
    let mut is_possible = true;
    for [name] in texts(source, &query).await? {
        if let Err(error) =
            source.batch_execute(&format!("SELECT DISTINCT 1, * FROM ONLY {name} LIMIT 0")).await
        {
            let text = format!(
                "an UPDATE or DELETE of {name} would stop the way back: {}",
                sentence(&error)
            );
            println!("unsupported: {}", text.replace(char::is_control, " "));
            is_possible = false;
        }
    }
    Ok(is_possible)
}

/// Opens a replication connection.
pub(super) async fn replication_session(info: &ConnectionInfo) -> Fallible<Box<dyn Socket>> {
    let mut info = info.clone();
    info.set("replication", "database");
    info.add_options(&EXCHANGE_SETTINGS);
    log_in(&info).await
}

/// Gives each table without a key an identity. The application waits behind its lock for at most two seconds.
pub(super) async fn add_identities(source: &Client) -> Fallible<()> {
    for [name] in
        texts(source, &format!("SELECT c.oid::regclass FROM {RELATIONS} AND {LACKS_IDENTITY}"))
            .await?
    {
        let altered = source
            .batch_execute(&format!(
                "SET LOCAL lock_timeout = '2s'; ALTER TABLE {name} REPLICA IDENTITY FULL"
            ))
            .await;
        altered.map_err(|error| {
            format!("cannot set the replica identity of {name}: {}", sentence(&error))
        })?;
    }
    Ok(())
}

async fn roles_view(source: &Client) -> Fallible<&'static str> {
    Ok(if last_row(source, "SELECT has_table_privilege('pg_authid', 'SELECT')").await? == ["t"] {
        "pg_authid"
    } else {
        "pg_roles"
    })
}

/// Creates the missing roles, the database and its objects. Returns a sentence for each statement that fails.
pub(super) async fn copy(
    info: &ConnectionInfo,
    [source, cluster]: [&Client; 2],
    name: &str,
    session: impl Future<Output = Fallible<Client>>,
) -> Fallible<Vec<String>> {
    // Let the source generate the statements for its roles, their memberships and their settings.
    let words = [
        ("super", "SUPERUSER"),
        ("inherit", "INHERIT"),
        ("createrole", "CREATEROLE"),
        ("createdb", "CREATEDB"),
        ("canlogin", "LOGIN"),
        ("replication", "REPLICATION"),
        ("bypassrls", "BYPASSRLS"),
    ];
    let words = words
        .map(|(column, word)| format!("CASE WHEN rol{column} THEN '{word}' ELSE 'NO{word}' END"))
        .join(", ");
    let queries = format!(
        "SELECT rolname, concat_ws(' ', 'CREATE ROLE', quote_ident(rolname), {words}, 'CONNECTION LIMIT', rolconnlimit, 'VALID UNTIL ' || quote_literal(rolvaliduntil), \
            'PASSWORD ' || quote_literal(substring(rolpassword FROM '^SCRAM-.*'))) FROM {}; \
        SELECT pg_get_userbyid(member), format('GRANT %s TO %s%s', roleid::regrole, member::regrole, CASE WHEN admin_option THEN ' WITH ADMIN OPTION' END) FROM pg_auth_members m \
            WHERE NOT {IS_NARROW} AND NOT {IS_NEWER}; \
        SELECT pg_get_userbyid(setrole), format('ALTER ROLE %s', setrole::regrole), s FROM pg_db_role_setting, unnest(setconfig) s WHERE setdatabase = 0 AND setrole <> 0",
        roles_view(source).await?
    );

    // Run them only for the roles that the cluster lacks.
    let present =
        BTreeSet::from_iter(texts::<1>(cluster, "SELECT rolname FROM pg_roles").await?.concat());
    let mut problems = Vec::new();
    for [role, statement, setting] in texts(source, &queries).await? {
        if !present.contains(&role) && !role.starts_with("pg_") {
            OnError::List(&mut problems).run(cluster, &with_setting(&statement, &setting)).await?;
        } else if statement.starts_with("CREATE") && role != "postgres" && !role.starts_with("pg_")
        {
            println!(
                "note: the role {} exists in the cluster, so it keeps its own attributes, password and memberships",
                role.escape_debug()
            );
        }
    }

    // Create the database, copy its schema, and then open it for connections.
    problems.extend(dump::create_database(source, cluster, name).await?);
    dump::copy(
        info,
        &["--schema-only", "--no-publications"],
        &session.await?,
        &[],
        OnError::List(&mut problems),
    )
    .await?;
    dump::open_database(cluster, name, &dump::database_owner(source).await?).await?;
    Ok(problems)
}
