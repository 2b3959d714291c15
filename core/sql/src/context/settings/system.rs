//! The values that the cluster and ALTER SYSTEM give to new sessions.

use std::rc::Rc;

use super::{Scope, Settings, Values};
use crate::context::setting_table::find;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::objects::DefaultSetting;
use shardforge_planner::catalog::snapshot::Catalog;

impl Values {
    /// Whether the parameter at a position has its value from ALTER SYSTEM.
    pub(super) fn is_of_system(&self, at: usize) -> bool {
        let is_shared = |value: &Rc<str>| self.of_system.iter().any(|own| Rc::ptr_eq(own, value));
        self.known[at].as_ref().is_some_and(is_shared)
    }
}

impl Settings {
    /// Takes the isolation level of the configuration, or else that of the cluster. The node's own sessions are serializable.
    pub(crate) fn use_isolation(&mut self, catalog: &Catalog, is_client: bool) {
        const NAME: &str = "default_transaction_isolation";
        let is_stored =
            |own: &&DefaultSetting| own.role == DefaultSetting::CLUSTER && own.name == NAME;
        let stored = catalog.settings.values().find(is_stored).map(|own| own.value.as_str());
        let configured = self.now.server.borrow().default_isolation.clone();
        let level =
            configured.as_deref().or(stored).filter(|_| is_client).unwrap_or("serializable");
        if level != self.now.of(NAME) {
            self.force(NAME, level);
        }
    }

    /// Takes the values of ALTER SYSTEM. Call this before the defaults of the database and the role are applied.
    pub(crate) fn use_system(&mut self, catalog: &Catalog) -> Result<(), SqlError> {
        for own in catalog.settings.values().filter(|own| own.is_of_system()) {
            // The others are keys of the configuration.
            let Some(at) = find(&own.name) else { continue };
            self.set(&own.name, &own.value, Scope::Session, false)?;
            let value = self.now.known[at].clone();
            self.store(Scope::Session, |values| {
                values.known[at].clone_from(&value);
                values.of_system.extend(value.clone());
            });
        }
        Ok(())
    }
}
