//! SET ROLE, SET SESSION AUTHORIZATION, and the parameters for superusers. The roles are stored with the settings, so
//! a rollback restores them.

use std::rc::Rc;

use super::{Scope, Settings, SettingsView};
use crate::context::security::{CONFINE_CODE, SecurityContext, SessionRoles};
use crate::context::setting_table::{SETTINGS, find};
use shardforge_base::auth::principal::Principal;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::authorize::{Authority, Reach};
use shardforge_planner::catalog::snapshot::Catalog;

/// Whether a parameter names a role.
pub fn is_role(name: &str) -> bool {
    name.eq_ignore_ascii_case("role") || name.eq_ignore_ascii_case("session_authorization")
}

/// Whether only superusers may change a parameter.
pub fn is_for_superusers(name: &str) -> bool {
    find(name).is_some_and(|at| SETTINGS[at].context.starts_with("superuser"))
}

/// Fails with 42501 unless the role may set and reset a parameter.
pub fn authorize_change(name: &str, authority: Authority<'_>) -> Result<(), SqlError> {
    if !is_for_superusers(name) || authority.is_superuser() {
        return Ok(());
    }
    let message = format!("permission denied to set parameter \"{}\"", Settings::spelling(name));
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message))
}

impl Settings {
    pub fn security(&self) -> &SecurityContext {
        &self.now.security
    }

    pub fn roles(&self) -> &SessionRoles {
        &self.now.security.roles
    }

    /// Logs in for a job or a subscription. All its code is confined. The arguments are those of [`SecurityContext`].
    pub fn log_in_job(
        &mut self,
        login: Rc<Principal>,
        refuses_routines: bool,
        applier: Option<u32>,
    ) {
        if !self.security().is_confined() {
            self.force(CONFINE_CODE, "on");
        }
        let mut security = self.security().clone().with_roles(&SessionRoles::of(login));
        security.refuses_routines = refuses_routines;
        security.applier = applier;
        let security = Rc::new(security);
        self.store(Scope::Session, |values| values.security = Rc::clone(&security));
    }

    pub fn log_in(&mut self, login: Rc<Principal>) {
        self.store_roles(&SessionRoles::of(login), Scope::Session);
    }

    /// Applies a parameter that a client has sent at its start-up. Fails with 42501 if its role may not.
    pub fn start_up_by(
        &mut self,
        name: &str,
        value: &str,
        authority: Authority<'_>,
    ) -> Result<(), SqlError> {
        if name.eq_ignore_ascii_case("role") {
            self.set_role(name, Some(value), authority.catalog, Scope::Session, false)?;
            self.freeze_initial();
            return Ok(());
        }
        authorize_change(name, authority)?;
        self.start_up(name, value)
    }

    pub(super) fn store_roles(&mut self, roles: &SessionRoles, scope: Scope) {
        self.store(scope, |values| {
            values.security = Rc::new(SecurityContext::clone(&values.security).with_roles(roles));
        });
    }

    /// Sets or resets one of the two parameters. Fails with 42501 if the session may not become that role.
    pub fn set_role(
        &mut self,
        name: &str,
        value: Option<&str>,
        catalog: &Catalog,
        scope: Scope,
        in_block: bool,
    ) -> Result<(), SqlError> {
        let mut roles = self.roles().clone();
        let is_session = !name.eq_ignore_ascii_case("role");
        roles.current = Rc::clone(if is_session { &roles.login } else { &roles.session });
        // RESET ROLE returns to the role of the start-up.
        let initial = Rc::clone(&self.initial);
        let value = value.or_else(|| {
            (!is_session && roles.session.oid == roles.login.oid).then(|| initial.of("role"))
        });
        if let Some(value) = value.filter(|value| *value != "none") {
            let Some(wanted) = catalog.present().principal(value) else {
                let message = format!("role \"{value}\" does not exist");
                return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
            };
            let authority = Authority { catalog, database: 0, role: roles.current.oid };
            if !(if is_session {
                authority.has(|role| role.oid == wanted.oid)
            } else {
                authority.reaches(wanted.oid, Reach::SetRole)
            }) {
                let message =
                    format!("permission denied to set {} \"{value}\"", name.replace('_', " "));
                return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
            }
            roles.current = Rc::clone(wanted);
        }
        if is_session {
            roles.session = Rc::clone(&roles.current);
        }
        self.save_for_rollback(in_block);
        self.store_roles(&roles, scope);
        Ok(())
    }
}

impl SettingsView {
    /// Whether a name is a key of the configuration file.
    pub fn is_configured(&self, name: &str) -> bool {
        self.now.server.borrow().key(name).is_some()
    }

    /// As [`Self::show`]. A superuser also sees the keys of the configuration file.
    pub fn show_to(&self, name: &str, authority: Authority<'_>) -> Result<String, SqlError> {
        self.show(name).or_else(|error| {
            let server = self.now.server.borrow();
            let key = server.key(name).filter(|_| authority.is_superuser());
            key.map(|key| key.value.clone()).ok_or(error)
        })
    }

    pub fn with_role(
        &self,
        name: &str,
        value: Option<&str>,
        catalog: &Catalog,
    ) -> Result<Self, SqlError> {
        let mut settings = self.to_settings();
        settings.set_role(name, value, catalog, Scope::Session, false)?;
        Ok(settings.view(self.modes))
    }
}
