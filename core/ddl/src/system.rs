//! ALTER SYSTEM. Its values are stored like those of ALTER ROLE, for a role that does not exist.

use crate::database::remove_defaults;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::Setting;
use shardforge_planner::catalog::objects::DefaultSetting;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::Descriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::server::key_overrides;
use shardforge_sql::context::settings::Settings;
use shardforge_sql::store::rows;

/// Parameters that belong to one transaction, or that turn off the checks of constraints.
const OF_SESSIONS_ONLY: [&str; 4] = [
    "session_replication_role",
    "transaction_deferrable",
    "transaction_isolation",
    "transaction_read_only",
];

/// Names whose value has another way to be changed at run time.
const REPLACED: [(&str, &str); 5] = [
    ("max_connections", "sql.max_connections"),
    ("network.max_connections", "sql.max_connections"),
    ("replication.consistency_level", "consistency_level"),
    ("sql.default_isolation", "default_transaction_isolation"),
    ("replication.factor", "the command \"shardforge cluster set-factor\""),
];

/// Sets or removes one value, or removes all.
pub(crate) async fn alter(
    setting: Option<&Setting>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let name = setting.map(|setting| Settings::spelling(&setting.name).to_ascii_lowercase());
    let value = setting.and_then(|setting| setting.value.as_deref());
    name.as_ref().map(|name| check(name, value, &catalog, context)).transpose()?;
    context.open.change_catalog()?;
    if let Some((name, value)) = name.clone().zip(value) {
        let role = DefaultSetting::SYSTEM;
        let value = value.to_owned();
        let new = DefaultSetting { role, database: 0, name, value };
        let txn = &context.open.txn;
        let wait = context.facts.wait;
        rows::put(txn, DefaultSetting::TABLE, new.key(), new.encode(), wait).await?;
    } else {
        let is_named = |stored_setting: &DefaultSetting| {
            name.as_ref().is_none_or(|name| *name == stored_setting.name)
        };
        remove_defaults(context, &catalog, |stored_setting| {
            stored_setting.is_of_system() && is_named(stored_setting)
        })
        .await?;
    }
    context.open.catalog_changed();
    Ok(())
}

/// Fails with 42704 for an unknown name, 55P02 for one that ALTER SYSTEM cannot change, and 22023 for a wrong value.
fn check(
    name: &str,
    value: Option<&str>,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let refused = |why: &str| {
        let message = format!("parameter \"{name}\" cannot be changed by ALTER SYSTEM");
        Err(SqlError::new(sqlstate::CANT_CHANGE_RUNTIME_PARAM, message).detail(why))
    };
    if OF_SESSIONS_ONLY.contains(&name) {
        return refused("Only a session or a transaction can set it.");
    }
    if let Some((_, instead)) = REPLACED.iter().find(|(replaced_name, _)| *replaced_name == name) {
        return refused(&format!("Use {instead} instead."));
    }

    // A name without a dot is a setting of sessions.
    if !name.contains('.') {
        return Settings::new("").set_for_system(name, value);
    }

    // Any other name is a configuration key. Check its new value together with the other overrides.
    let node = &context.services.config.node_services;
    if node.is_overridable(name) {
        let mut all = key_overrides(catalog);
        all.remove(name);
        all.extend(value.map(|value| (name.to_owned(), value.to_owned())));
        let invalid = |why: String| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, why);
        return node.check_overrides(&all).map_err(invalid);
    }

    // The key cannot be overridden. Choose the reason for the error.
    let needs_restart = context.services.server.borrow().key(name).map(|key| key.needs_restart);
    match needs_restart {
        _ if name.starts_with("security.") => {
            refused("Only the configuration file of a node can set the keys of its security.")
        }
        Some(true) => refused("It needs a restart. Set it in the configuration file of each node."),
        Some(false) => refused("Set it in the configuration file of each node."),
        None => {
            let message = format!("unrecognized configuration parameter \"{name}\"");
            Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message))
        }
    }
}
