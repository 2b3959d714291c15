//! A confined superuser lends no rights to the code of an ordinary role.
//!
//! Such code is either called, or a part of a statement. Called code gets the context of its owner. A statement with such a
//! part is authorized for its caller, and then runs in that context as a whole. So no function has to ask whose code calls it.
//! The role of such a statement *stands in* for the superuser. It lends its own rights only to code that its objects use.
//! See `docs/decisions/1150-one-security-context.md`.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::authority::PlanAccess;
use super::execution::ExecContext;
use super::security::{SecurityContext, principal_of};
use shardforge_base::auth::privilege;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::authorize::{Authority, Operation, Requirement};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::plan::Plan;

impl ExecContext {
    /// Returns the role that runs the called code of an object: a routine, a domain or a table. Returns `None` if the code
    /// keeps this context.
    pub fn role_for_code(&self, catalog: &Catalog, object: u32, owner: u32) -> Option<u32> {
        if !self.facts.is_confined() {
            return None;
        }
        let user = self.facts.user.oid;
        let is_chosen =
            || owner == user || catalog.is_used_by(self.facts.database.oid, object, user);
        if self.facts.is_stand_in && is_chosen() {
            return Some(user);
        }
        self.role_for_owner(catalog, owner)
    }

    /// Returns the role that runs code of `owner` which a confined superuser may have chosen. Returns `None` if that is the
    /// current role.
    fn role_for_owner(&self, catalog: &Catalog, owner: u32) -> Option<u32> {
        if !self.withholds_rights(catalog) || self.is_trusted(catalog, owner) {
            return None;
        }
        // A stand-in can have chosen the code too, in the text of a query. So neither role may get the rights of the other.
        let role = if self.facts.is_stand_in { privilege::EVERY_ROLE } else { owner };
        (owner != self.facts.user.oid).then_some(role)
    }

    /// Whether the current role is a confined superuser, or stands in for one.
    fn withholds_rights(&self, catalog: &Catalog) -> bool {
        self.facts.is_stand_in || self.facts.is_confined() && self.authority(catalog).is_superuser()
    }

    /// Fails with 42501 in code that has only the rights of PUBLIC. PUBLIC can own nothing, and its OID also stands for all roles.
    pub fn require_role(&self) -> Result<(), SqlError> {
        if self.facts.user.oid != privilege::EVERY_ROLE {
            return Ok(());
        }
        let hint =
            "The statement contains code of several roles, and has only the rights of PUBLIC.";
        Err(self.denied("permission denied to define an object without a role").hint(hint))
    }

    fn is_trusted(&self, catalog: &Catalog, role: u32) -> bool {
        Authority { role, ..self.authority(catalog) }.is_superuser()
    }

    /// Returns the role that is responsible for the code that a write of a table runs. That is its owner. But in confined
    /// code a superuser does not answer for the partitions, children and partitioned tables of ordinary roles.
    pub fn code_owner(&self, catalog: &Catalog, table: &Rc<TableDescriptor>) -> u32 {
        if !self.facts.is_confined() || !self.is_trusted(catalog, table.owner) {
            return table.owner;
        }
        let below = catalog.partition_tree(table).map(|part| part.owner);
        let above = catalog.ancestors(table).map(|ancestor| ancestor.owner);
        let owners = below.chain(above).filter(|owner| !self.is_trusted(catalog, *owner));
        common_role(owners).unwrap_or(table.owner)
    }

    /// Returns the context that replaces this one for an authorized load of a table, if it needs one.
    pub fn for_table(
        self: &Rc<Self>,
        catalog: &Catalog,
        table: &Rc<TableDescriptor>,
    ) -> Option<Rc<Self>> {
        let role = self.role_for_owner(catalog, self.code_owner(catalog, table))?;
        Some(self.replaced_by(catalog, role))
    }

    /// Returns the context that replaces this one for an authorized plan, if it needs one.
    ///
    /// # Errors
    ///
    /// 42501 if the plan would let untrusted code use a privilege that its owner lacks.
    #[inline]
    pub fn for_plan(
        self: &Rc<Self>,
        plan: &Plan,
        access: &PlanAccess,
    ) -> Result<Option<Rc<Self>>, SqlError> {
        if !self.facts.is_confined() || access.requirements.is_empty() {
            return Ok(None);
        }
        self.for_confined_plan(plan, access)
    }

    fn for_confined_plan(
        self: &Rc<Self>,
        plan: &Plan,
        access: &PlanAccess,
    ) -> Result<Option<Rc<Self>>, SqlError> {
        let catalog = &*self.catalog()?;
        if !self.withholds_rights(catalog) {
            return Ok(None);
        }

        // The plan contains the code of its views, of the routines whose body or default it has, and of the written tables.
        let is_untrusted = |owner: &u32| !self.is_trusted(catalog, *owner);
        let objects = access.requirements.iter().map(|needed| needed.object);
        let views = objects.clone().filter_map(|oid| catalog.view_by_oid(oid));
        let routines = objects.filter_map(|oid| catalog.routine(oid));
        let routine_owners = routines.map(|routine| routine.owner).filter(is_untrusted);
        let view_owners = views.clone().map(|view| view.owner).filter(is_untrusted);
        let readers = BTreeSet::from_iter(view_owners.chain(routine_owners.clone()));
        let roots = plan.changes.iter().map(|(_, root)| root).chain([&plan.root]);
        let tables = roots.filter_map(|root| root.target());
        let writers = tables
            .filter(|table| catalog.view_by_oid(table.oid).is_none())
            .map(|table| self.code_owner(catalog, table))
            .filter(is_untrusted);
        let owner = common_role(writers.chain(readers.iter().copied()));
        let Some(role) = owner.and_then(|owner| self.role_for_owner(catalog, owner)) else {
            return Ok(None);
        };

        // Routines and `security_invoker` views read with the rights of their caller, and the plan does not record which
        // reads are theirs. So each owner that may have chosen a read needs all that a superuser permits in the plan.
        let reads_as_caller =
            routine_owners.count() != 0 || views.clone().any(|view| view.reader().is_none());
        for needed in &access.requirements {
            if needed.operation == Operation::Whole(privilege::EXECUTE) {
                self.authorize_owner(catalog, role, needed)?;
            }
            if reads_as_caller && needed.role.is_none_or(|role| self.is_trusted(catalog, role)) {
                for reader in &readers {
                    self.authorize_owner(catalog, *reader, needed)?;
                }
            }
        }
        Ok(Some(self.replaced_by(catalog, role)))
    }

    /// Fails with 42501 unless the owner of untrusted code meets a requirement without a policy.
    fn authorize_owner(
        &self,
        catalog: &Catalog,
        owner: u32,
        needed: &Requirement,
    ) -> Result<(), SqlError> {
        let authority = Authority { role: owner, ..self.authority(catalog) };
        let error = match authority.authorize(needed.operation, needed.object) {
            Err(error) => error,
            // The plan of a superuser has no policies.
            Ok(()) if authority.policies(needed.object).is_some() => {
                self.denied("query would bypass a row-level security policy")
            }
            Ok(()) => return Ok(()),
        };
        Err(error.hint(match owner {
            privilege::EVERY_ROLE => {
                "The statement contains code of several roles, and has only the rights of PUBLIC."
                    .to_owned()
            }
            _ => format!(
                "The statement contains code of role \"{}\", and has only the rights of that role.",
                principal_of(catalog, owner).name
            ),
        }))
    }

    /// Returns a context that runs the statement of this one, confined to a role.
    fn replaced_by(&self, catalog: &Catalog, role: u32) -> Rc<Self> {
        let mut context = self.as_owner(catalog, role);
        context.derive(SecurityContext::standing_in);
        context.parameters = Rc::clone(&self.parameters);
        context.nesting.is_read_only = self.nesting.is_read_only;
        context.nesting.allows_writes.set(self.nesting.allows_writes.get());
        Rc::new(context)
    }
}

/// Returns the role whose rights all owners have: the only owner, or else PUBLIC. Returns `None` without owners.
fn common_role(owners: impl Iterator<Item = u32>) -> Option<u32> {
    owners.reduce(|role, owner| if role == owner { role } else { privilege::EVERY_ROLE })
}
