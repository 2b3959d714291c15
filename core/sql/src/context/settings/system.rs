//! The parameters that ALTER SYSTEM has set for new sessions.

use std::rc::Rc;

use super::{Scope, Settings, Values};
use crate::context::setting_table::find;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::snapshot::Catalog;

impl Values {
    /// Whether the parameter at a position has its value from ALTER SYSTEM.
    pub(super) fn is_of_system(&self, at: usize) -> bool {
        let is_shared = |value: &Rc<str>| self.of_system.iter().any(|own| Rc::ptr_eq(own, value));
        self.known[at].as_ref().is_some_and(is_shared)
    }
}

impl Settings {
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
