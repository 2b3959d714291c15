//! CREATE, ALTER and DROP SUBSCRIPTION. The publisher's answers are awaited before the database is locked, except in DROP.

use crate::common::names::{self, notice};
use crate::publication::lock_database;
use shardforge_base::conninfo::ConnectionInfo;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{
    Name, StorageOption, SubscriptionAction as Action, SubscriptionStatement,
};
use shardforge_pg_catalog::replication::creation::check_name;
use shardforge_pg_catalog::replication::pgoutput::flag;
use shardforge_pg_catalog::replication::subscriber::link::{
    Link, in_time, literals, parse_lsn, session_name,
};
use shardforge_pg_catalog::replication::subscriber::mapping::target_table;
use shardforge_planner::catalog::authorize::Authority;
use shardforge_planner::catalog::descriptor::DatabaseDescriptor;
use shardforge_planner::catalog::subscription::Subscription;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;

/// The options that apply to one statement.
struct Steps {
    refreshes: bool,
    creates_slot: bool,
    copies: bool,
}

fn syntax(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, message)
}

fn invalid_value(option: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_PARAMETER_VALUE,
        format!("invalid value for parameter \"{option}\""),
    )
}

fn duplicate(name: &str) -> SqlError {
    SqlError::new(sqlstate::DUPLICATE_OBJECT, format!("subscription \"{name}\" already exists"))
}

pub(crate) async fn run(
    statement: &SubscriptionStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let name = &statement.name.text;
    let old = catalog.database(&context.facts.database.name).and_then(|database| {
        database.subscriptions.iter().find(|subscription| subscription.name == *name)
    });

    // Begin with a new subscription, or with a copy of the old one. DROP ends here.
    let mut new = match (&statement.action, old) {
        (Action::Create(_), Some(_)) => return Err(duplicate(name)),
        (Action::Create(_), None) => Subscription {
            oid: context.new_number().await?,
            name: name.clone(),
            owner: context.facts.user.oid,
            slot: Some(name.clone()),
            ..Subscription::default()
        },
        (action, None) => {
            let missing = SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("subscription \"{name}\" does not exist"),
            );
            return names::skip_or_fail(context, missing, *action == Action::Drop(true));
        }
        (Action::Drop(_), Some(old)) => return remove(old, context).await,
        (_, Some(old)) => old.clone(),
    };

    // Apply the action and the options.
    new.revision += 1;
    change(&mut new, statement, context)?;
    let steps = set_options(&mut new, statement)?;
    if new.slot.is_none() && (new.is_enabled || steps.creates_slot) {
        return Err(SqlError::new(
            if old.is_some() {
                sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE
            } else {
                sqlstate::SYNTAX_ERROR
            },
            "a subscription without a slot name cannot be enabled or create a slot",
        ));
    } else if steps.creates_slot {
        begin_irreversible("CREATE SUBSCRIPTION ... WITH (create_slot = true)", context)?;
    }

    // Fetch the tables from the publisher, and create the slot there.
    if steps.refreshes {
        let mut link = Link::upstream(&context.services, &new, true).await?;
        refresh(&mut new, &mut link, steps.copies, context).await?;
        if let Some(slot) = new.slot.as_ref().filter(|_| steps.creates_slot) {
            link.query(format!(
                "CREATE_REPLICATION_SLOT \"{slot}\" LOGICAL pgoutput (SNAPSHOT 'nothing')"
            ))
            .await?;
            notice(context, format!("created replication slot \"{slot}\" on publisher"));
            // The slot is not part of this transaction, so drop it if the subscription cannot be stored.
            let stored = store(old, Some(&new), context).await;
            if stored.is_err() {
                // Ignore a failure. The notice has named the slot.
                let _ = link.query(format!("DROP_REPLICATION_SLOT \"{slot}\"")).await;
            }
            return stored;
        }
    } else if old.is_none() {
        context.notice(
            NoticeSeverity::Warning,
            SqlError::new(
                sqlstate::WARNING,
                "the subscription has no tables until ALTER SUBSCRIPTION ... REFRESH PUBLICATION",
            ),
        );
    }
    store(old, Some(&new), context).await
}

/// Fails with 25001 unless the statement is a transaction of its own. A rollback cannot undo a change at the publisher.
fn begin_irreversible(what: &str, context: &ExecContext) -> Result<(), SqlError> {
    if !context.open.is_autocommit() || context.nesting.call.is_some() {
        return Err(SqlError::new(
            sqlstate::ACTIVE_SQL_TRANSACTION,
            format!("{what} cannot run inside a transaction block"),
        ));
    }
    context.facts.objects.cursor_uses.update(|count| count + 1);
    Ok(())
}

fn change(
    new: &mut Subscription,
    statement: &SubscriptionStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    match &statement.action {
        Action::Create(text) | Action::Connection(text) => {
            let info = ConnectionInfo::parse(text)?;
            // Without a host, the string can name only another database of this cluster.
            if info.get("host").is_none()
                && (info.get("port").or(info.get("user")).is_some()
                    || info
                        .get("dbname")
                        .is_none_or(|database_name| database_name == context.facts.database.name))
            {
                return Err(syntax("the connection string has no host")
                    .hint("For another database of this cluster, write only dbname."));
            }
            new.connection.clone_from(text);
        }
        Action::Set => new.publications.clear(),
        Action::Enable(is_on) => new.is_enabled = *is_on,
        Action::Rename(to) => new.name.clone_from(&to.text),
        Action::Owner(to) => {
            new.owner = checked_owner(names::role(context, &*context.catalog()?, to)?.oid, context)?
        }
        _ => {} // has only publications or options
    }

    // Add or remove the listed publications. At least one must remain.
    for Name { text, .. } in &statement.publications {
        match (new.publications.contains(text), statement.action == Action::Remove) {
            (true, true) => new.publications.retain(|publication| publication != text),
            (false, false) if new.publications.len() < limit::PUBLICATIONS_MAX => {
                new.publications.push(text.clone())
            }
            (false, false) => {
                return Err(SqlError::new(
                    sqlstate::PROGRAM_LIMIT_EXCEEDED,
                    "the subscription has too many publications",
                ));
            }
            (true, false) => {
                return Err(SqlError::new(
                    sqlstate::DUPLICATE_OBJECT,
                    format!("publication \"{text}\" is already in subscription \"{}\"", new.name),
                ));
            }
            (false, true) => {
                return Err(SqlError::new(
                    sqlstate::INVALID_OBJECT_DEFINITION,
                    format!("publication \"{text}\" is not in subscription \"{}\"", new.name),
                ));
            }
        }
    }
    if new.publications.is_empty() {
        return Err(SqlError::new(
            sqlstate::INVALID_OBJECT_DEFINITION,
            "cannot drop all the publications from a subscription",
        ));
    }
    Ok(())
}

fn checked_owner(role: u32, context: &ExecContext) -> Result<u32, SqlError> {
    let catalog = context.catalog()?;
    let authority = context.authority(&catalog);
    if authority.is_superuser() && (Authority { role, ..authority }).is_superuser() {
        Ok(role)
    } else {
        Err(context.denied("the owner of a subscription must be a superuser"))
    }
}

fn set_options(
    new: &mut Subscription,
    SubscriptionStatement { action, options, .. }: &SubscriptionStatement,
) -> Result<Steps, SqlError> {
    // The action decides which options are allowed.
    let creates = matches!(action, Action::Create(_));
    let lists = matches!(action, Action::Set | Action::Add | Action::Remove);
    let sets = creates || *action == Action::Options;
    let may_refresh = creates || lists || *action == Action::Refresh;
    let mut refreshes = may_refresh;
    let [mut enabled, mut creates_slot, mut copies] = [None; 3];
    for (at, StorageOption { name, value }) in options.iter().enumerate() {
        let name = name.text.as_str();
        let text = value.as_deref().unwrap_or_default();
        let is_on = flag(name, value.as_deref());
        let named = Some(text).filter(|text| !text.eq_ignore_ascii_case("none"));
        match name {
            _ if options[..at].iter().any(|earlier_option| earlier_option.name.text == name) => {
                return Err(syntax("conflicting or redundant options"));
            }
            "connect" if creates => refreshes = is_on?,
            "refresh" if lists => refreshes = is_on?,
            "enabled" if creates => enabled = Some(is_on?),
            "create_slot" if creates => creates_slot = Some(is_on?),
            "copy_data" if may_refresh => copies = Some(is_on?),
            "slot_name" if sets => new.slot = named.map(str::to_owned),
            "run_as_owner" if sets => new.runs_as_owner = is_on?,
            "binary" if sets => new.is_binary = is_on?,
            "disable_on_error" if sets => new.disables_on_error = is_on?,
            "stop_lsn" if sets => new.stop_lsn = named.map_or(Ok(0), parse_lsn)?,
            "lsn" if parse_lsn(text) == Ok(0) => return Err(invalid_value(name)),
            "lsn" if *action == Action::Skip => new.skip_lsn = named.map_or(Ok(0), parse_lsn)?,
            // Each commit is durable on a majority, which is more than any level asks for.
            "synchronous_commit"
                if sets
                    && (is_on.is_ok()
                        || ["local", "remote_write", "remote_apply"].contains(&text)) => {}
            "synchronous_commit" if sets => return Err(invalid_value(name)),
            "streaming" | "two_phase" if sets && is_on == Ok(false) => {}
            "streaming" | "two_phase" if sets => {
                return Err(SqlError::unsupported(format!("the option {name}"))
                    .hint("Omit it. A transaction is applied after its commit."));
            }
            _ => return Err(syntax(format!("unrecognized subscription parameter: \"{name}\""))),
        }
    }
    new.slot.as_deref().map_or(Ok(()), check_name)?;

    // In CREATE, `enabled` and `create_slot` have the value of `connect` by default.
    if creates && !refreshes && [enabled, creates_slot, copies].contains(&Some(true)) {
        return Err(syntax("connect = false excludes enabled, create_slot and copy_data"));
    } else if creates {
        new.is_enabled = enabled.unwrap_or(refreshes);
    }
    Ok(Steps {
        refreshes,
        creates_slot: creates && creates_slot.unwrap_or(refreshes),
        copies: copies.unwrap_or(true),
    })
}

/// Replaces the tables by those that the publications have now.
async fn refresh(
    new: &mut Subscription,
    link: &mut Link,
    copies: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let listed = literals(&new.publications);
    let found = link.rows::<2>(format!("SELECT pubname, current_setting('server_version_num')::int < 150000 FROM pg_publication WHERE pubname IN ({listed})")).await?;
    if found.iter().any(|row| row[1] == "t") {
        return Err(SqlError::unsupported("a publisher before PostgreSQL 15"));
    } else if let Some(name) =
        new.publications.iter().find(|name| found.iter().all(|row| row[0] != **name))
    {
        return Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("publication \"{name}\" does not exist on the publisher"),
        ));
    }
    let old = std::mem::take(&mut new.tables);
    let catalog = context.catalog()?;
    // A partition is omitted if another publication has one of its ancestors.
    let query = format!(
        "WITH t AS (SELECT DISTINCT schemaname, tablename, format('%I.%I', schemaname, tablename)::regclass AS id FROM pg_publication_tables WHERE pubname IN ({listed})) \
        SELECT schemaname, tablename FROM t WHERE id NOT IN (SELECT t.id FROM t, pg_partition_ancestors(t.id) a (id) WHERE a.id <> t.id AND a.id IN (SELECT id FROM t))"
    );
    for names in link.rows(query).await? {
        let oid = target_table(&catalog, context.facts.database.oid, &names)?.oid;
        new.tables
            .insert(oid, old.get(&oid).copied().unwrap_or(if copies { new.revision } else { 0 }));
        context.tick(1).await;
    }
    Ok(())
}

async fn remove(old: &Subscription, context: &ExecContext) -> Result<(), SqlError> {
    let Some(slot) = &old.slot else { return store(Some(old), None, context).await };
    begin_irreversible("DROP SUBSCRIPTION", context)?;
    let advised = |error: SqlError| {
        error.hint(
            "To keep the slot, use ALTER SUBSCRIPTION ... DISABLE and then SET (slot_name = NONE).",
        )
    };
    let mut link = Link::upstream(&context.services, old, true).await.map_err(advised)?;
    store(Some(old), None, context).await?;
    match in_time(&context.services, link.query(format!("DROP_REPLICATION_SLOT \"{slot}\" WAIT")))
        .await
    {
        Ok(()) => notice(context, format!("dropped replication slot \"{slot}\" on publisher")),
        Err(error) if error.state == sqlstate::UNDEFINED_OBJECT => {
            notice(context, error.message.clone())
        }
        Err(error) => return Err(advised(error)),
    }
    Ok(())
}

/// Replaces a definition, and ends the sessions of its worker.
async fn store(
    old: Option<&Subscription>,
    new: Option<&Subscription>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let locked = lock_database(context).await?;
    let mut database = (*locked.value).clone();
    let all = &mut database.subscriptions;
    if let Some(old) = old {
        all.remove(
            all.iter()
                .position(|subscription| subscription == old)
                .ok_or(TxnError::Serialization("the subscription was changed"))?,
        );
        let services = &context.services;
        let name = session_name(old);
        services
            .all_sessions()
            .await
            .iter()
            .filter(|session| session.application == name)
            .for_each(|session| services.interrupt(session, true));
    }
    if let Some(new) =
        new.filter(|new| all.iter().any(|subscription| subscription.name == new.name))
    {
        return Err(duplicate(&new.name));
    } else if limit::SUBSCRIPTIONS_MAX <= all.len() {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            "the database has too many subscriptions",
        ));
    }
    all.extend(new.cloned());
    rows::replace(&context.open.txn, &locked, &database).await?;
    context.open.catalog_changed();
    Ok(())
}

/// REASSIGN OWNED.
pub(crate) async fn reassign(from: &[u32], to: u32, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    for old in catalog
        .database(&context.facts.database.name)
        .iter()
        .flat_map(|database| &database.subscriptions)
        .filter(|subscription| from.contains(&subscription.owner))
    {
        store(
            Some(old),
            Some(&Subscription {
                owner: checked_owner(to, context)?,
                revision: old.revision + 1,
                ..old.clone()
            }),
            context,
        )
        .await?;
    }
    Ok(())
}

/// Fails with 55006 if a database has a subscription. Its DROP would leave a slot at the publisher.
pub(crate) fn check_none(database: &DatabaseDescriptor) -> Result<(), SqlError> {
    database.subscriptions.first().map_or(Ok(()), |subscription| {
        Err(SqlError::new(
            sqlstate::OBJECT_IN_USE,
            format!(
                "database \"{}\" is being used by subscription \"{}\"",
                database.name, subscription.name
            ),
        ))
    })
}
