//! CREATE, ALTER and DROP DATABASE, DROP ROLE, and the default settings of both.

use std::rc::Rc;
use std::time::Duration;

use crate::common::{comment_rows, defined, drop, lock, names};
use crate::large_object::{Sweep, sweep, uses_of};
use crate::security::owned;
use crate::types::locale;
use crate::{subscription, template};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{
    CreateDatabase, Name, ObjectName, RoutineClause, Setting, SettingScope, StorageOption,
};
use shardforge_planner::catalog::descriptor::{DatabaseDescriptor, FIRST_USER_OID};
use shardforge_planner::catalog::objects::DefaultSetting;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::settings::Settings;
use shardforge_sql::context::settings::role::authorize_change;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;
use shardforge_sql::store::two_phase::PreparedTransaction;
use shardforge_value::codec::encoding::Encoding;

pub(crate) async fn create(create: &CreateDatabase, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let name = &create.name.text;
    if catalog.database(name).is_some() {
        let message = format!("database \"{name}\" already exists");
        let exists = SqlError::new(sqlstate::DUPLICATE_DATABASE, message);
        if !create.if_not_exists {
            return Err(exists);
        }
        let notice = SqlError::new(exists.state, format!("{}, skipping", exists.message));
        context.notice(NoticeSeverity::Notice, notice);
        return Ok(());
    }
    let owner = context.facts.user.oid;
    let mut database = DatabaseDescriptor { name: name.clone(), owner, ..Default::default() };

    // Hold the template. It supplies the locales that the options omit.
    let given = create.options.iter().find(|option| option.name.text == "template");
    let given = given.and_then(|option| option.value.as_deref()).filter(|name| *name != "default");
    let source = Box::pin(template::hold(given.unwrap_or("template1"), context)).await?;
    locale::set(&mut database, &create.options, source.as_deref())?;

    // Apply the other options.
    for option in &create.options {
        let value = option.value.as_deref().unwrap_or_default();
        match (option.name.text.as_str(), value) {
            ("owner", role)
                if role.eq_ignore_ascii_case("default") && catalog.principal(role).is_none() => {}
            // Both strategies give the same database.
            ("strategy", given)
                if matches!(&*given.to_ascii_lowercase(), "wal_log" | "file_copy" | "default") => {}
            ("owner", role) => match catalog.principal(role) {
                Some(principal) => database.owner = principal.oid,
                None => return Err(no_role(role)),
            },
            ("encoding", given) if is_utf8(given) => {}
            ("template", other) if other == given.unwrap_or("default") => {}
            ("template", _) => {
                return Err(SqlError::new(
                    sqlstate::SYNTAX_ERROR,
                    "conflicting or redundant options",
                ));
            }
            (name, _) if locale::OPTIONS.contains(&name) => {}
            _ => set_option(&mut database, option, "CREATE")?, // can also change later
        }
    }

    // Store an empty database, or copy the template.
    context.open.change_catalog()?;
    database.oid = context.new_number().await?;
    let Some(source) = source else { return insert(&database, context).await };
    Box::pin(template::copy(&source, database, context)).await
}

fn set_option(
    database: &mut DatabaseDescriptor,
    option: &StorageOption,
    verb: &str,
) -> Result<(), SqlError> {
    let given = option.value.as_deref().unwrap_or_default();
    match (option.name.text.as_str(), given.to_ascii_lowercase().as_str()) {
        ("connection_limit", "-1" | "default") => database.connection_limit = None,
        ("connection_limit", _) => {
            let limit = given.parse::<i32>().ok().and_then(|limit| limit.try_into().ok());
            let message = format!("invalid connection limit: {given}");
            database.connection_limit = Some(
                limit.ok_or_else(|| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message))?,
            );
        }
        ("allow_connections", "true" | "on" | "1" | "default") => database.is_closed = false,
        ("allow_connections", "false" | "off" | "0") => database.is_closed = true,
        ("tablespace", "pg_default" | "default") => {}
        ("is_template", "false" | "off" | "0" | "default") => database.is_template = false,
        ("is_template", "true" | "on" | "1") => database.is_template = true,
        (name, _) => {
            let what = format!("{verb} DATABASE … {} {given}", name.to_uppercase());
            let hint = match name {
                "oid" | "collation_version" => "Only pg_upgrade needs it. Leave it out.",
                "tablespace" => "The cluster places all data itself.",
                _ => {
                    "A database has the encoding UTF8. Clients can use others with client_encoding."
                }
            };
            return Err(SqlError::unsupported(what).at(option.name.position).hint(hint));
        }
    }
    Ok(())
}

/// Renames a database, or changes its options.
pub(crate) async fn alter(
    name: &Name,
    renamed: Option<&Name>,
    options: &[StorageOption],
    context: &ExecContext,
) -> Result<(), SqlError> {
    // A database with sessions cannot be renamed. Wait for them before the lock is taken.
    let is_used = renamed.is_some() && await_sessions(&name.text, false, context).await?;
    let Some(old) =
        lock::bind(context, |catalog| Ok(catalog.database(&name.text).cloned())).await?
    else {
        let message = format!("database \"{name}\" does not exist");
        return Err(SqlError::new(sqlstate::INVALID_CATALOG_NAME, message));
    };
    let mut new = DatabaseDescriptor::clone(&old.value);
    for option in options {
        match option.value {
            Some(_) => set_option(&mut new, option, "ALTER")?,
            // REFRESH COLLATION VERSION. Each index has its own version.
            None => names::notice(context, "version has not changed".to_owned()),
        }
    }
    let is_current = new.oid == context.facts.database.oid;
    match renamed {
        Some(_) if is_current => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "current database cannot be renamed",
        )),
        Some(to) => {
            check_unused(context, &new, is_used)?;
            check_no_prepared(context, &new.name).await?;
            // The name is the key of the row, so the row is replaced by a new one.
            insert(&DatabaseDescriptor { name: to.text.clone(), ..new }, context).await?;
            Ok(rows::delete(&context.open.txn, &old).await?)
        }
        None if is_current && new.is_closed => {
            let message = "cannot disallow connections for current database";
            Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message))
        }
        None => Ok(rows::replace(&context.open.txn, &old, &new).await?),
    }?;
    context.open.catalog_changed();
    Ok(())
}

pub(crate) async fn insert(
    database: &DatabaseDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let name = &database.name;
    let catalog = context.open.catalog().await?;
    let message = || format!("database \"{name}\" already exists");
    // These two always exist in PostgreSQL, and tools of administrators connect to one of them.
    if matches!(&**name, "template0" | "template1") && !context.authority(&catalog).is_superuser() {
        return Err(SqlError::new(sqlstate::DUPLICATE_DATABASE, message()));
    }
    match rows::insert_described(&context.open.txn, database).await {
        Err(TxnError::Duplicate { .. }) => {
            return Err(SqlError::new(sqlstate::DUPLICATE_DATABASE, message()));
        }
        other => other?,
    }
    context.open.catalog_changed();
    Ok(())
}

fn is_utf8(name: &str) -> bool {
    let found = name.parse().map_or_else(|_| Encoding::named(name), Encoding::numbered);
    found == Some(Encoding::UTF8) || name.eq_ignore_ascii_case("default")
}

pub(crate) async fn drop(
    name: &ObjectName,
    if_exists: bool,
    force: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let name = &name.name().text;
    if context.open.catalog().await?.database(name).is_some_and(|database| database.is_template) {
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, "cannot drop a template database"));
    }

    // Wait for the sessions of the database, or end them with FORCE. Then lock it.
    let is_used = await_sessions(name, force, context).await?;
    let find = |catalog: &Catalog| match catalog.database(name) {
        Some(database) => {
            check_unused(context, database, is_used)?;
            Ok(Some(Rc::clone(database)))
        }
        None => Ok(None),
    };
    let Some(locked) = lock::bind(context, find).await? else {
        let message = format!("database \"{name}\" does not exist");
        if if_exists {
            let notice = SqlError::new(sqlstate::SUCCESS, format!("{message}, skipping"));
            context.notice(NoticeSeverity::Notice, notice);
            return Ok(());
        }
        return Err(SqlError::new(sqlstate::INVALID_CATALOG_NAME, message));
    };

    // A subscription or a prepared transaction prevents the drop.
    subscription::check_none(&locked.value)?;
    check_no_prepared(context, &locked.value.name).await?;

    // Remove the large objects and the comments.
    Box::pin(sweep(locked.value.oid, Sweep::DropDatabase, context)).await?;
    let catalog = context.open.catalog().await?;
    Box::pin(comment_rows::remove_in(context, &catalog, locked.value.oid)).await?;
    // Indexes are removed with their table.
    let tables = catalog.tables(locked.value.oid).map(|table| table.oid);
    let tables = lock::fenced_tables(context, &Vec::from_iter(tables)).await?;
    drop::remove_tables(context, &tables).await?;
    let mut views = Vec::new();
    let mut sequences = Vec::new();
    for relation in catalog.relations(locked.value.oid) {
        match relation {
            Relation::Sequence(sequence) => sequences.push(sequence.oid),
            Relation::View(view) => views.push(view.oid),
            Relation::Table(_) | Relation::Index(..) => {}
        }
    }
    drop::remove_views(context, &views).await?;
    drop::remove_sequences(context, &sequences).await?;

    // Remove the other objects of the database from the catalog, and then the database itself.
    let txn = &context.open.txn;
    let wait = context.facts.wait;
    let oid = locked.value.oid;
    let types = Vec::from_iter(catalog.types(oid).map(|known| known.descriptor.key()));
    rows::remove_all(txn, SystemTable::Types, &types, wait).await?;
    Box::pin(defined::remove_all(&catalog, oid, context)).await?;
    let publications = Vec::from_iter(catalog.publications(oid).iter().map(|known| known.key()));
    rows::remove_all(txn, SystemTable::Publications, &publications, wait).await?;
    let extensions = Vec::from_iter(catalog.extensions(oid).map(|known| known.key()));
    rows::remove_all(txn, SystemTable::Extensions, &extensions, wait).await?;
    remove_defaults(context, &catalog, |setting| setting.database == oid).await?;
    let schemas = Vec::from_iter(catalog.schemas(oid).map(|known| known.key()));
    rows::remove_all(txn, SystemTable::Schemas, &schemas, wait).await?;
    rows::delete(txn, &locked).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Fails with 55006 if a prepared transaction belongs to the database.
pub(crate) async fn check_no_prepared(context: &ExecContext, name: &str) -> Result<(), SqlError> {
    let prepared: Vec<PreparedTransaction> = rows::load_all(&context.open.txn).await?;
    if prepared.iter().all(|prepared| prepared.database != name) {
        return Ok(());
    }
    let message = format!("database \"{name}\" is being accessed by other users");
    Err(SqlError::new(sqlstate::OBJECT_IN_USE, message).detail("A prepared transaction uses it."))
}

/// Fails with 55006 if a session uses the database.
fn check_unused(
    context: &ExecContext,
    database: &DatabaseDescriptor,
    is_used: bool,
) -> Result<(), SqlError> {
    if database.oid == context.facts.database.oid {
        let message = "cannot drop the currently open database";
        return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message));
    }
    let name = &database.name;
    if is_used || 0 < context.services.common.sessions.lock().count_in(name) {
        let message = format!("database \"{name}\" is being accessed by other users");
        return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message));
    }
    Ok(())
}

fn no_role(name: &str) -> SqlError {
    let message = format!("role \"{name}\" does not exist");
    SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
}

pub(crate) async fn drop_role(
    name: &ObjectName,
    if_exists: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let name = &name.name().text;

    // Built-in roles, the roles of this session and roles that are in use cannot be dropped.
    let find = |catalog: &Catalog| {
        let principal = catalog.principal(name);
        if principal.is_some_and(|role| role.oid < FIRST_USER_OID) {
            let message =
                format!("cannot drop role {name} because it is required by the database system");
            return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        if principal.is_some_and(|principal| {
            [context.facts.user.oid, context.facts.roles.session.oid].contains(&principal.oid)
        }) {
            return Err(SqlError::new(sqlstate::OBJECT_IN_USE, "current user cannot be dropped"));
        }
        principal.map(|role| owned::check_unused(catalog, role)).transpose()?;
        Ok(principal.map(Rc::clone))
    };
    let Some(locked) = lock::bind(context, find).await? else {
        if if_exists {
            let message = format!("role \"{name}\" does not exist, skipping");
            context.notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, message));
            return Ok(());
        }
        return Err(no_role(name));
    };

    // Wait for the transactions that hold the role, and check its uses again in the newest catalog.
    context.open.txn.lock_object(locked.value.oid, LockMode::Exclusive, context.facts.wait).await?;
    lock::see_dependents(context).await?;
    find(&*context.open.catalog().await?)?;
    owned::refuse_drop(&locked.value, &uses_of(locked.value.oid, context).await?)?;

    // Remove the role with its comments and default settings.
    comment_rows::remove_on_each(context, [locked.value.oid]).await?;
    rows::delete(&context.open.txn, &locked).await?;
    remove_defaults(context, &*context.open.catalog().await?, |setting| {
        setting.role == locked.value.oid
    })
    .await?;
    context.open.catalog_changed();
    Ok(())
}

/// Sets or removes a default of a setting, or all defaults, for a database, a role or both.
pub(crate) async fn set_default(
    database: Option<&Name>,
    role: Option<&Name>,
    clause: &RoutineClause,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let setting = match clause {
        RoutineClause::SetCurrent(name) => Some(&Setting {
            name: name.clone(),
            value: Some(context.settings().show(name)?),
            scope: SettingScope::Session,
        }),
        RoutineClause::Set(setting) => setting.as_ref(),
        _ => return Err(SqlError::unsupported("this default")), // not parsed
    };
    let catalog = context.open.catalog().await?;

    // The OID 0 stands for all roles, or for all databases.
    let role =
        role.map_or(Ok(0), |name| names::role(context, &catalog, name).map(|role| role.oid))?;
    let database = database.map_or(Ok(0), |name| {
        catalog.database(&name.text).map(|found| found.oid).ok_or_else(|| {
            SqlError::new(
                sqlstate::INVALID_CATALOG_NAME,
                format!("database \"{name}\" does not exist"),
            )
        })
    })?;
    let permit = |name: &str| authorize_change(name, context.authority(&catalog));
    setting.map(|setting| permit(&setting.name)).transpose()?;

    // Remove the old values, and then store the new one.
    context.open.change_catalog()?;
    remove_defaults(context, &catalog, |stored_setting| {
        // RESET ALL keeps what the role may not change.
        (stored_setting.role, stored_setting.database) == (role, database)
            && permit(&stored_setting.name).is_ok()
            && setting.is_none_or(|setting| setting.name == stored_setting.name)
    })
    .await?;
    if let Some(Setting { name, value: Some(value), .. }) = setting {
        // Check the value by applying it as a login would.
        let mut of_login = Settings::new("");
        of_login.use_server(&context.services.server);
        of_login.start_up(name, value)?;
        let new = DefaultSetting { role, database, name: name.clone(), value: value.clone() };
        rows::put(
            &context.open.txn,
            DefaultSetting::TABLE,
            new.key(),
            new.encode(),
            context.facts.wait,
        )
        .await?;
    }
    context.open.catalog_changed();
    Ok(())
}

pub(crate) async fn remove_defaults(
    context: &ExecContext,
    catalog: &Catalog,
    is_it: impl Fn(&&DefaultSetting) -> bool,
) -> Result<(), SqlError> {
    for setting in catalog.settings.values().filter(is_it) {
        rows::remove(&context.open.txn, DefaultSetting::TABLE, setting.key(), context.facts.wait)
            .await?;
    }
    Ok(())
}

/// Returns whether a session remains in a database. With `force` it ends them first.
async fn await_sessions(name: &str, force: bool, context: &ExecContext) -> Result<bool, SqlError> {
    if name == context.facts.database.name {
        return Ok(true);
    }
    context.interrupt(|session| force && session.database == name, true).await?;
    Ok(has_other_sessions(name, context).await)
}

/// Waits up to a second for the other sessions of a database, whose clients may just have left.
/// Returns whether one remains on any node.
pub(crate) async fn has_other_sessions(name: &str, context: &ExecContext) -> bool {
    let services = &context.services;
    let our_process = context.facts.info.backend_pid.cast_unsigned();
    let until = services.clock.now().mono + Duration::from_secs(1);
    while services
        .all_sessions()
        .await
        .iter()
        .any(|session| session.database == name && session.process != our_process)
    {
        if until <= services.clock.now().mono {
            return true;
        }
        services.clock.sleep(Duration::from_millis(10)).await;
    }
    false
}
