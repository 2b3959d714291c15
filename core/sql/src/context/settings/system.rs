//! The values that the node, the cluster and ALTER SYSTEM give to new sessions.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::{Scope, Settings, Values};
use crate::context::server::ServerSettings;
use crate::context::setting_table::{SETTINGS, find};
use crate::context::setting_value::canonical;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::objects::DefaultSetting;
use shardforge_planner::catalog::snapshot::Catalog;

impl Values {
    /// Whether the parameter at a position has its value from ALTER SYSTEM.
    pub(super) fn is_of_system(&self, at: usize) -> bool {
        let is_shared = |value: &Rc<str>| {
            self.of_system.iter().any(|system_value| Rc::ptr_eq(system_value, value))
        };
        self.known[at].as_ref().is_some_and(is_shared)
    }
}

impl Settings {
    /// Takes the defaults of the node.
    pub fn use_server(&mut self, server: &Rc<RefCell<ServerSettings>>) {
        let server_settings = server.borrow();
        let has_tls =
            server_settings.key("security.tls_enabled").is_some_and(|key| key.value == "true");
        let address =
            server_settings.key("cluster.bind_address").and_then(|key| key.value.rsplit_once(':'));
        let texts = [
            ("listen_addresses", address.map(|(host, _)| host.to_owned())),
            ("port", address.map(|(_, port)| port.to_owned())),
            ("authentication_timeout", Some(server_settings.login_timeout.as_secs().to_string())),
            ("statement_timeout", Some(server_settings.statement_timeout.as_millis().to_string())),
            (
                "max_prepared_transactions",
                Some(server_settings.prepared_transactions_max.to_string()),
            ),
            (
                "log_min_duration_statement",
                server_settings.slow_statement_ms.map(|ms| ms.to_string()),
            ),
            (
                "consistency_level",
                server_settings.allows_stale.then(|| "bounded_staleness".to_owned()),
            ),
            (
                "max_connections",
                server_settings.key("sql.max_connections").map(|key| key.value.clone()),
            ),
            ("ssl", has_tls.then(|| "on".to_owned())),
        ];
        self.store(Scope::Session, |values| {
            values.server = Rc::clone(server);
            for (at, text) in
                texts.iter().filter_map(|(name, text)| Some((find(name)?, text.as_deref()?)))
            {
                values.known[at] = Some(text.into());
            }
        });
    }

    /// As SET or RESET, but also for the parameters that tune a whole server of PostgreSQL.
    pub fn set_for_system(&mut self, name: &str, value: Option<&str>) -> Result<(), SqlError> {
        match (find(name).map(|at| &SETTINGS[at]).filter(|row| row.has_flag("tuning")), value) {
            (Some(row), _) => canonical(row, row.default, value.unwrap_or(row.default))
                .map(|value| self.force(name, &value)),
            (None, Some(value)) => self.set(name, value, Scope::Session, false),
            (None, None) => self.reset(name, Scope::Session, false),
        }
    }

    /// Takes the isolation level of the configuration, or else that of the cluster. The node's own sessions are serializable.
    pub fn use_isolation(&mut self, catalog: &Catalog, is_client: bool) {
        const NAME: &str = "default_transaction_isolation";
        let is_stored = |setting: &&DefaultSetting| {
            setting.role == DefaultSetting::CLUSTER && setting.name == NAME
        };
        let stored =
            catalog.settings.values().find(is_stored).map(|setting| setting.value.as_str());
        let configured = self.now.server.borrow().default_isolation.clone();
        let level =
            configured.as_deref().or(stored).filter(|_| is_client).unwrap_or("serializable");
        if level != self.now.of(NAME) {
            self.force(NAME, level);
        }
    }

    /// Takes the values of ALTER SYSTEM. Call this before the defaults of the database and the role are applied.
    /// Returns the errors of the values that it has skipped.
    pub fn use_system(&mut self, catalog: &Catalog) -> Vec<SqlError> {
        let mut errors = Vec::new();
        for setting in catalog.settings.values().filter(|setting| setting.is_of_system()) {
            // A name that is no parameter is a key of the node's configuration.
            let Some(at) = find(&setting.name) else { continue };
            if let Err(error) = self.set_for_system(&setting.name, Some(&setting.value)) {
                errors.push(error);
                continue;
            }
            // `is_of_system` compares pointers, so the parameter and `of_system` must share one value.
            let value = self.now.known[at].clone();
            self.store(Scope::Session, |values| {
                values.known[at].clone_from(&value);
                values.of_system.extend(value.clone());
            });
        }
        errors
    }
}

impl super::SettingsView {
    /// Returns the value of a parameter whose unit is a millisecond.
    pub fn duration(&self, name: &str) -> Duration {
        Duration::from_millis(find(name).and_then(|at| self.value(at).parse().ok()).unwrap_or(0))
    }
}
