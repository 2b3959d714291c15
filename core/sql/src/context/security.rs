//! The security context: the roles, the search path and the restrictions with which code runs.
//!
//! The settings `role`, `session_authorization`, `is_superuser`, `search_path` and [`CONFINE_CODE`] show this value.
//! See `docs/decisions/1150-one-security-context.md`.
//!
//! # Invariants
//!
//! * Only a login creates a context. Each other one is derived from that of its caller, and keeps its restrictions.
//! * Deferred work keeps the context of the statement that has caused it.
//! * Confined code leaves no setting, seed, temporary object, cursor or descriptor that another role uses later.

use std::cell::Cell;
use std::rc::Rc;

use super::search_path;
use super::temporary::{NO_TEMPORARY, PG_TEMP, is_temporary};
use shardforge_base::auth::principal::Principal;
use shardforge_base::auth::privilege::EVERY_ROLE;
use shardforge_base::identifier::quote_ident;
use shardforge_base::rng::SeededRng;
use shardforge_kv::txn::advisory::Compartment;
use shardforge_planner::catalog::authorize::Authority;
use shardforge_planner::catalog::snapshot::{Catalog, DATABASE_OWNER};
use shardforge_value::expr::SessionInfo;

/// The parameter with which a client confines all code of its session.
pub const CONFINE_CODE: &str = "shardforge.confine_code";

/// The roles of a session.
#[derive(Clone, Debug, PartialEq)]
pub struct SessionRoles {
    pub login: Rc<Principal>,
    pub session: Rc<Principal>,
    /// The role of SET ROLE.
    pub current: Rc<Principal>,
}

impl SessionRoles {
    pub(super) fn of(login: Rc<Principal>) -> Self {
        Self { session: Rc::clone(&login), current: Rc::clone(&login), login }
    }
}

/// The rights of running code, and the schemas in which it finds names.
#[derive(Clone, Debug, PartialEq)]
pub struct SecurityContext {
    pub roles: SessionRoles,
    /// The role whose privileges apply: `current_user`.
    pub user: Rc<Principal>,
    /// The schemas of `path_text` for this role, without that of temporary objects.
    pub path: Rc<[String]>,
    path_text: Rc<str>,
    /// Whether the code runs with the privileges of an owner.
    has_fixed_role: bool,
    /// The role for which it does so, if that role has not called a routine of the owner. It receives the errors.
    pub caller: Option<u32>,
    /// Whether the role runs the statement of a confined superuser. That superuser, and not the role, may have chosen a call.
    pub(super) is_stand_in: bool,
    /// Each compartment has its own cursors, descriptors and advisory locks.
    pub compartment: Compartment,
    /// Whether the node runs its own statements with the rights of a superuser. They must call no routine.
    pub refuses_routines: bool,
    /// Set while a subscription applies changes: the role whose policies apply to the statements of its worker.
    pub applier: Option<u32>,
}

impl SecurityContext {
    /// Returns the context of a new session.
    pub(super) fn of_login(login: Rc<Principal>, path: &str) -> Self {
        Self {
            path: search_path_of(path, &login.name),
            path_text: path.into(),
            user: Rc::clone(&login),
            roles: SessionRoles::of(login),
            has_fixed_role: false,
            caller: None,
            is_stand_in: false,
            compartment: None,
            refuses_routines: false,
            applier: None,
        }
    }

    pub fn is_confined(&self) -> bool {
        self.compartment.is_some()
    }

    /// Returns the generator of `setseed` after a change of the role. Confined code must not choose another role's random numbers.
    pub fn inherited_seed(&self, before: &SessionInfo) -> Rc<Cell<Option<SeededRng>>> {
        if self.is_confined() { Rc::default() } else { Rc::clone(&before.seeded) }
    }

    /// Returns its memory in bytes, without that of the roles.
    pub fn size_bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&*self.path) + 2 * self.path_text.len()
    }

    /// Whether code may set `role` and `session_authorization`.
    pub(super) fn may_change_role(&self) -> bool {
        !self.has_fixed_role && !self.is_confined()
    }

    /// Returns the value of a parameter that shows a part of the context, or `None` for another one.
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        let word = |is_on| if is_on { "on" } else { "off" };
        let SessionRoles { session, current, .. } = &self.roles;
        Some(match name {
            "role" if current.oid == session.oid => "none",
            "role" => &current.name,
            "session_authorization" => &session.name,
            "is_superuser" => word(current.superuser),
            "search_path" => &self.path_text,
            CONFINE_CODE => word(self.is_confined()),
            _ => return None, // has its value in the settings
        })
    }

    /// Returns the context after SET, or `None` if the parameter is no part of it.
    pub(super) fn with_setting(&self, name: &str, value: &str) -> Option<Self> {
        match name {
            "search_path" => Some(self.clone().with_path(value)),
            CONFINE_CODE => {
                Some(Self { compartment: (value == "on").then_some(self.user.oid), ..self.clone() })
            }
            _ => None, // SET of a role uses `with_roles`
        }
    }

    /// Returns the context after SET ROLE or SET SESSION AUTHORIZATION.
    pub(super) fn with_roles(self, roles: &SessionRoles) -> Self {
        let compartment = self.compartment.and(Some(roles.current.oid));
        Self { roles: roles.clone(), compartment, ..self.with_user(Rc::clone(&roles.current)) }
    }

    /// Returns the context with a value of `search_path`.
    pub fn with_path(self, text: &str) -> Self {
        Self { path: search_path_of(text, &self.user.name), path_text: text.into(), ..self }
    }

    /// Returns the context that searches a schema before the others.
    pub fn with_first_schema(self, schema: &str) -> Self {
        let separator = if self.path.is_empty() { "" } else { ", " };
        let path_text = format!("{}{separator}{}", quote_ident(schema), self.path_text).into();
        let path = [schema.to_owned()].into_iter().chain(self.path.iter().cloned()).collect();
        Self { path, path_text, ..self }
    }

    /// Returns the context of code that runs as its owner. That code cannot change the role.
    pub fn with_owner(self, catalog: &Catalog, owner: u32) -> Self {
        let security = self.with_user(principal_of(catalog, owner));
        Self { has_fixed_role: true, is_stand_in: false, applier: None, ..security }
    }

    /// Returns the context confined to its role.
    pub fn confined(self) -> Self {
        Self { compartment: Some(self.user.oid), ..self }
    }

    /// Returns the context whose role runs the statement of a confined superuser.
    pub(super) fn standing_in(self) -> Self {
        Self { is_stand_in: true, ..self }
    }

    /// Returns the context for work that a statement with another context causes.
    pub(super) fn on_behalf_of(self, outer: &Self) -> Self {
        // A subscription commits without a role.
        let receiver =
            Some(outer.user.oid).filter(|oid| ![EVERY_ROLE, self.user.oid].contains(oid));
        Self { has_fixed_role: true, caller: outer.caller.or(receiver).or(self.caller), ..self }
    }

    /// Returns the context in which deferred work continues. Another search path alone does not fix its role.
    pub(super) fn resumed_in(self, outer: &Self) -> Self {
        let has_fixed_role =
            self.has_fixed_role || !outer.may_change_role() || self.roles != outer.roles;
        Self { has_fixed_role, ..self.on_behalf_of(outer) }
    }

    /// Returns the context without the schemas of other ordinary roles and without temporary objects. With them, a
    /// caller could choose what the names in an owner's code refer to.
    pub(super) fn with_trusted_path(self, catalog: &Catalog, database: u32) -> Self {
        let is_trusted = |name: &&String| {
            catalog.present().schema(database, name).is_some_and(|schema| {
                [self.user.oid, DATABASE_OWNER].contains(&schema.owner)
                    || Authority { catalog, database, role: schema.owner }.is_superuser()
            })
        };
        let schemas = self.path.iter().filter(|name| !is_temporary(name)).filter(is_trusted);
        let text =
            String::from_iter(schemas.clone().map(|name| format!("{}, ", quote_ident(name))));
        let path = schemas.cloned().chain([NO_TEMPORARY.to_owned()]).collect();
        Self { path, path_text: (text + PG_TEMP).into(), ..self }
    }

    fn with_user(mut self, user: Rc<Principal>) -> Self {
        if user.name != self.user.name && self.path_text.contains('$') {
            self.path = search_path_of(&self.path_text, &user.name);
        }
        Self { user, ..self }
    }
}

/// Returns the role with an OID. One that does not exist has no name and no attributes.
pub fn principal_of(catalog: &Catalog, role: u32) -> Rc<Principal> {
    let found = catalog.present().security.roles.get(&role).cloned();
    found.unwrap_or_else(|| Rc::new(Principal::plain(role, "")))
}

/// Returns the schemas in a value of `search_path`.
pub fn search_path_of(value: &str, user: &str) -> Rc<[String]> {
    let names = search_path::parse(value).unwrap_or_default().into_iter();
    names.map(|name| if name == "$user" { user.to_owned() } else { name }).collect()
}
