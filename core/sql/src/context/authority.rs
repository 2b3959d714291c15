//! The role of a running statement, and the authorization of its plan.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use super::execution::ExecContext;
use super::security::SecurityContext;
use super::temporary::is_temporary;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::authorize::{Authority, Operation, Reach, Requirement};
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::plan::RowCheck;
use shardforge_value::functions::candidates;

/// Most roles for which a plan keeps its result.
const ROLES_MAX: usize = 16;

/// What a plan needs to run.
#[derive(Debug, Default)]
pub struct PlanAccess {
    pub requirements: BTreeSet<Requirement>,
    /// The plan depends on the policies of this role.
    pub role: Option<u32>,
    pub has_policies: bool,
    /// The tables that it changes through a view with `security_barrier`.
    pub barriers: Vec<u32>,
    /// The name of the first user's view that it uses.
    pub view: Option<String>,
    pub checks: Vec<RowCheck>,
    /// The number of its lists of assignments.
    pub updates: usize,
    /// The roles that were authorized with the catalog of the plan. Another catalog has another plan.
    authorized: RefCell<Vec<u32>>,
}

impl PlanAccess {
    pub fn is_for(&self, role: u32) -> bool {
        self.role.is_none_or(|plan_role| plan_role == role)
    }

    pub fn is_authorized(&self, role: u32) -> bool {
        !self.has_policies && self.authorized.borrow().contains(&role)
    }
}

/// Returns a search path without the schemas on which a role lacks USAGE.
pub fn usable_path(path: &Rc<[String]>, authority: Authority<'_>) -> Rc<[String]> {
    let is_usable = |name: &&String| {
        is_temporary(name)
            || authority.catalog.present().schema(authority.database, name).is_none_or(|schema| {
                // Every role may use a built-in schema until its privileges change.
                let stored = authority.catalog.present().security.access_controls.get(&(
                    schema.database,
                    schema.oid,
                    None,
                ));
                schema.oid < FIRST_USER_OID && stored.is_none()
                    || authority.authorize(Operation::Whole(privilege::USAGE), schema.oid).is_ok()
            })
    };
    if authority.is_superuser() || path.iter().all(|name| is_usable(&name)) {
        return Rc::clone(path);
    }
    path.iter().filter(is_usable).cloned().collect()
}

impl ExecContext {
    /// Returns the schemas in which the current role finds names.
    pub fn path(&self, catalog: &Catalog) -> &Rc<[String]> {
        self.usable_path
            .get_or_init(|| usable_path(&self.facts.search_path(), self.authority(catalog)))
    }

    pub fn authority<'a>(&self, catalog: &'a Catalog) -> Authority<'a> {
        Authority { catalog, database: self.facts.database.oid, role: self.facts.user.oid }
    }

    /// Authorizes the current role.
    pub fn authorize(
        &self,
        catalog: &Catalog,
        operation: Operation,
        oid: u32,
    ) -> Result<(), SqlError> {
        self.authority(catalog).authorize(operation, oid)?;
        self.open.note_permitted(self.facts.user.oid, operation, oid);
        Ok(())
    }

    /// Fails with 42501 unless the current role may call the only built-in function with this name.
    pub fn authorize_built_in(&self, name: &str) -> Result<(), SqlError> {
        let oid = candidates(name).first().map_or(u32::MAX, |function| function.oid);
        self.authority(&*self.catalog()?).authorize(Operation::Whole(privilege::EXECUTE), oid)
    }

    /// Fails with 42501 if the privileges of a built-in function were changed, and the current role may not call it.
    pub fn authorize_call(&self, catalog: &Catalog, function: u32) -> Result<(), SqlError> {
        let key = (self.facts.database.oid, function, None);
        if catalog.present().security.access_controls.get(&key).is_none() {
            return Ok(());
        }
        self.authority(catalog).authorize(Operation::Whole(privilege::EXECUTE), function)
    }

    /// Returns whether a relation stores temporary data. Fails with 0A000 if that belongs to another session.
    pub fn check_session(&self, catalog: &Catalog, oid: u32) -> Result<bool, SqlError> {
        match catalog.relation_by_oid(oid).filter(|relation| is_temporary(relation.schema())) {
            None | Some(Relation::View(_)) => Ok(false),
            Some(relation) if relation.schema() == self.facts.temporary.schema() => Ok(true),
            Some(_) => Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "cannot access temporary tables of other sessions",
            )),
        }
    }

    /// Fails with 42501 in confined code. Its temporary object could hide a table from another role of the session.
    pub fn authorize_temporary(&self) -> Result<(), SqlError> {
        if self.facts.is_confined() {
            return Err(
                self.denied("cannot create temporary table within security-restricted operation")
            );
        }
        Ok(())
    }

    /// Call this before a statement changes the catalog. The commit then checks the privileges again.
    pub fn note_definition(&self, catalog: &Rc<Catalog>) {
        self.open.note_definition(catalog, self.facts.database.oid, self.facts.user.oid);
    }

    /// The role whose privileges and policies apply to the plan of the statement.
    pub fn plan_role(&self) -> u32 {
        self.nesting.plan_role.unwrap_or(self.facts.user.oid)
    }

    pub fn denied(&self, message: impl Into<String>) -> SqlError {
        SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
    }

    /// Authorizes all operations of a plan that was made with this version of the catalog.
    pub fn authorize_plan(&self, access: &PlanAccess, version: u64) -> Result<(), SqlError> {
        // The plan caches the roles that were authorized. They count only for an unchanged catalog of its version.
        let role = self.plan_role();
        let mut is_shared =
            !self.open.has_own_catalog() && self.open.txn.catalog_version() == version;
        let is_known = is_shared && access.authorized.borrow().contains(&role);

        // Check each required privilege. A requirement can have its own role, such as the owner of a view.
        if !is_known && !access.requirements.is_empty() {
            let catalog = self.catalog()?;
            for needed in &access.requirements {
                if self.applier().is_some() {
                    self.check_applied(&catalog, needed.object)?;
                }
                let authority =
                    Authority { role: needed.role.unwrap_or(role), ..self.authority(&catalog) };
                match authority.authorize(needed.operation, needed.object) {
                    // No role has a privilege for this schema, and other sessions must not use it.
                    Err(_) if self.is_own_schema(&catalog, needed.object) => is_shared = false,
                    result => result
                        .map_err(|error| self.denied_view(access, &catalog).unwrap_or(error))?,
                }
                is_shared &= !self.check_session(&catalog, needed.object)?;
            }
            if !access.is_for(self.applier().unwrap_or(role)) {
                return Err(self.denied("the plan has the policies of another role"));
            }
            // Cache the result if it also holds for other sessions.
            if is_shared
                && access.is_for(role)
                && catalog.version() == version
                && access.authorized.borrow().len() < ROLES_MAX
            {
                access.authorized.borrow_mut().push(role);
            }
        }

        // These checks depend on settings of the session, so they are never cached.
        if let Some(name) = &access.view
            && self.settings().show("restrict_nonsystem_relation_kind")?.contains("view")
        {
            let message = format!("access to non-system view \"{name}\" is restricted");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        if access.has_policies && self.settings().show("row_security")? == "off" {
            return Err(self.affected_by_policy(access, &*self.catalog()?));
        }
        Ok(())
    }

    /// Returns the error for the outermost view that a plan may not use. It precedes those for the tables of the view.
    fn denied_view(&self, access: &PlanAccess, catalog: &Catalog) -> Option<SqlError> {
        let views = access
            .requirements
            .iter()
            .filter(|needed| catalog.view_by_oid(needed.object).is_some());
        let denied = views.filter_map(|needed| {
            let authority = Authority {
                role: needed.role.unwrap_or(self.plan_role()),
                ..self.authority(catalog)
            };
            Some((needed.object, authority.authorize(needed.operation, needed.object).err()?))
        });
        // A view is usually newer than those that it reads.
        denied.max_by_key(|(oid, _)| *oid).map(|(_, error)| error)
    }

    /// Returns the error for a plan with policies while `row_security` is off.
    fn affected_by_policy(&self, access: &PlanAccess, catalog: &Catalog) -> SqlError {
        let table = access.requirements.iter().find_map(|needed| {
            let role = needed.role.unwrap_or(self.plan_role());
            Authority { role, ..self.authority(catalog) }.policies(needed.object)?;
            catalog.table_by_oid(needed.object)
        });
        let name = table.map_or("", |table| table.name.as_str());
        let error = self.denied(format!(
            "query would be affected by row-level security policy for table \"{name}\""
        ));
        match table.is_some_and(|table| table.owner == self.plan_role()) {
            true => error.hint("To disable the policy for the table's owner, use ALTER TABLE NO FORCE ROW LEVEL SECURITY."),
            false => error,
        }
    }

    fn is_own_schema(&self, catalog: &Catalog, oid: u32) -> bool {
        let temporary_schema =
            catalog.schema(self.facts.database.oid, &self.facts.temporary.schema());
        temporary_schema.is_some_and(|schema| schema.oid == oid)
    }

    /// Returns the role whose policies apply, if this is a statement of a subscription's worker.
    pub fn applier(&self) -> Option<u32> {
        self.facts.applier.filter(|_| self.nesting.call.is_none())
    }

    /// Fails with 40001 if a subscription's worker uses a relation as another role than its owner. The worker has
    /// chosen the role with an earlier catalog.
    pub fn check_applied(&self, catalog: &Catalog, oid: u32) -> Result<(), SqlError> {
        let owner = catalog.table_by_oid(oid).map(|table| table.owner);
        let owner = owner.or_else(|| catalog.view_by_oid(oid).map(|view| view.owner));
        if owner.is_some_and(|owner| owner != self.facts.user.oid) {
            return Err(SqlError::serialization("a table of the subscription has a new owner"));
        }
        Ok(())
    }

    /// Returns a context for the maintenance of an object. Its code is confined to the owner.
    pub fn as_owner(&self, catalog: &Catalog, owner: u32) -> Self {
        self.for_owner(catalog, owner, true)
    }

    /// Returns a context for the action of a foreign key. It is confined if the statement is.
    pub fn for_action(&self, catalog: &Catalog, owner: u32) -> Self {
        self.for_owner(catalog, owner, self.facts.is_confined())
    }

    fn for_owner(&self, catalog: &Catalog, owner: u32, is_confined: bool) -> Self {
        let mut child = self.child(Rc::from([]));
        child.derive(|security| {
            let mut security = security.with_owner(catalog, owner).on_behalf_of(&self.facts);
            if !self.authority(catalog).reaches(owner, Reach::Privileges) {
                security = security.with_trusted_path(catalog, self.facts.database.oid);
            }
            if is_confined { security.confined() } else { security }
        });
        child
    }

    /// Returns a context for deferred work that has kept its security context. Returns `None` if this one has the same.
    pub fn resume(&self, kept: &SecurityContext) -> Option<Box<Self>> {
        if std::ptr::eq(kept, &*self.facts) || *kept == *self.facts {
            return None;
        }
        let mut child = Box::new(self.child(Rc::from([])));
        child.derive(|outer| kept.clone().resumed_in(&outer));
        Some(child)
    }
}
