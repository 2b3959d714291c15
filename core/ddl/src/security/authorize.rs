//! What each schema change needs. A statement that is not listed here is only for superusers.
//!
//! A missing object is left to the statement, which reports it. Objects that only the statement can find are authorized
//! there, with the functions at the end of this file.

use crate::common::{defined, names};
use crate::publication;
use crate::security::authorizer::{Authorizer, Permitted};
use crate::table::lock_table;
use shardforge_base::auth::privilege;
use shardforge_parser::ast::{
    AlterTableAction, CreateRole, Drop, ExtensionChange, GrantTarget, MemberChange, Name,
    ObjectKind, ObjectStatement, RenamedPart, RoutineName, SecurityStatement, Statement,
};
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::catalog::authorize::{Authority, Operation};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;

/// Fails with 42501 unless the current role may run the statement.
pub(crate) fn authorize(
    statement: &Statement,
    context: &ExecContext,
    catalog: &Catalog,
) -> Permitted {
    Authorizer { context, catalog }.statement(statement)
}

impl Authorizer<'_> {
    fn statement(&self, statement: &Statement) -> Permitted {
        match statement {
            Statement::CreateTable(create) if create.partition_of.is_some() => {
                create.partition_of.iter().try_for_each(|parent| self.ownership(&parent.table))
            }
            Statement::CreateTable(create) => create.likes.iter().try_for_each(|like| {
                self.need(
                    self.find(ObjectKind::Table, &like.source),
                    Operation::Whole(privilege::SELECT),
                )
            }),
            Statement::CreateIndex(create) => {
                self.ownership(&create.table).and_then(|()| self.create_beside(&create.table))
            }
            Statement::AlterTable(alter) => {
                self.ownership(&alter.name)?;
                alter.actions.iter().try_for_each(|action| match action {
                    AlterTableAction::Owner(to) => self.hand_over(&alter.name, to),
                    AlterTableAction::Schema(to) => self.create_in(to),
                    AlterTableAction::Attach(part, _) => self.ownership(part),
                    _ => Ok(()),
                })
            }
            Statement::Rename(rename) if rename.part == RenamedPart::Whole => {
                self.ownership(&rename.name).and_then(|()| self.create_beside(&rename.name))
            }
            Statement::Rename(rename) => self.ownership(&rename.name),
            Statement::AlterSequence(alter) => {
                self.ownership(&alter.name)?;
                self.owning_column(&alter.options)?;
                alter.owner.iter().try_for_each(|to| self.hand_over(&alter.name, to))
            }
            Statement::CreateSequence(create) => self.owning_column(&create.options),

            Statement::AlterObject(alter) => {
                self.own_object(alter.kind, &alter.name)?;
                self.change(&alter.change, self.find(alter.kind, &alter.name))
            }
            // The owner of a schema may also drop the objects in it.
            Statement::Drop(Drop { kind, names, .. }) => names.iter().try_for_each(|name| {
                if self.owns_schema_of(self.find(*kind, name)) {
                    Ok(())
                } else {
                    self.own_object(*kind, name)
                }
            }),
            Statement::Truncate { tables, .. } => tables.iter().try_for_each(|(name, _)| {
                self.relation(name, Operation::Whole(privilege::TRUNCATE))
            }),
            Statement::Lock(lock) => {
                let rights = lock_table::rights(lock.mode);
                lock.tables.iter().try_for_each(|table| {
                    self.need(self.find(ObjectKind::Table, &table.name), Operation::Whole(rights))
                })
            }
            // These statements check each of their objects when they run.
            Statement::Comment(_) | Statement::Vacuum(_) | Statement::Analyze(_) => Ok(()),
            Statement::Object(object_statement) => self.object(object_statement),
            _ => self.creation(statement),
        }
    }

    /// Statements that need no existing relation. Unknown ones are left to superusers.
    fn creation(&self, statement: &Statement) -> Permitted {
        match statement {
            Statement::CreateDatabase(create) => {
                self.attribute(|role| role.create_database, "create database")?;
                create
                    .options
                    .iter()
                    .filter(|option| option.name.text == "owner")
                    .filter_map(|option| option.value.as_ref())
                    .try_for_each(|owner| self.member(&Name::new(owner, true, 0)))
            }
            Statement::CreateRole(role) => self.role(role),
            Statement::CreateSchema(create) => {
                self.create_in_database()?;
                create.owner.iter().try_for_each(|owner| self.member(owner))
            }
            Statement::CreateExtension(create) => {
                if self
                    .catalog
                    .extensions(self.context.facts.database.oid)
                    .any(|extension| extension.name == create.name.text)
                {
                    return Ok(());
                }
                self.create_in_database()
            }
            Statement::CreateEnum(_) | Statement::CreateView(_) | Statement::CreateTableAs(_) => {
                Ok(())
            }
            _ => self.attribute(|_| false, "run this statement"),
        }
    }

    fn object(&self, statement: &ObjectStatement) -> Permitted {
        let routine = |name: &RoutineName| {
            defined::find(name, self.context, self.catalog).ok().map(|found| found.oid())
        };
        match statement {
            ObjectStatement::CreateRoutine(_)
            | ObjectStatement::DefineRoutine(_)
            | ObjectStatement::CreateDomain(..)
            | ObjectStatement::CreateRange(..)
            | ObjectStatement::CreateComposite(..)
            | ObjectStatement::CreateMaterialized { .. } => Ok(()),
            ObjectStatement::AlterDomain(name, _) | ObjectStatement::AlterComposite(name, _) => {
                self.own_object(ObjectKind::Type, name)
            }
            ObjectStatement::AlterRoutine(name, change) => {
                self.need(routine(name), Operation::Own)?;
                self.change(change, routine(name))
            }
            ObjectStatement::Linguistic(linguistic_statement)
                if statement.tag().starts_with("ALTER") =>
            {
                self.need(routine(&linguistic_statement.object), Operation::Own)
            }
            ObjectStatement::Linguistic(_) => Ok(()),
            ObjectStatement::ChangeRoutine(name, _) | ObjectStatement::ChangeOperator(name, _) => {
                self.need(routine(name), Operation::Own)
            }
            ObjectStatement::DropRoutines(names, _) => names.iter().try_for_each(|name| {
                self.need(
                    routine(name).filter(|oid| !self.owns_schema_of(Some(*oid))),
                    Operation::Own,
                )
            }),
            ObjectStatement::CreateTrigger(create) => self.trigger(create),
            ObjectStatement::DropTrigger(_, table, _)
            | ObjectStatement::RenameTrigger(_, table, _)
            | ObjectStatement::Refresh { name: table, .. } => self.ownership(table),
            ObjectStatement::AttachIndex(table, part) => {
                self.ownership(table).and_then(|()| self.ownership(part))
            }
            ObjectStatement::SetDefault { role: Some(role), .. } if self.is_current(role) => Ok(()),
            ObjectStatement::SetDefault { role: Some(role), .. } => self.manage(role, "alter role"),
            ObjectStatement::SetDefault { database: Some(database), .. } => {
                self.own_object(ObjectKind::Database, &names::single(&database.text))
            }
            ObjectStatement::SetDefault { .. } => {
                self.attribute(|_| false, "alter settings globally")
            }
            ObjectStatement::Publication(publication_statement) => {
                publication::authorize(publication_statement, self.catalog, self.context)
            }
            ObjectStatement::Subscription(_) => self.attribute(|_| false, "manage subscriptions"),
            ObjectStatement::AlterSystem(_) => self.attribute(|_| false, "run ALTER SYSTEM"),
            ObjectStatement::Do(_)
            | ObjectStatement::DropAbsent(_)
            | ObjectStatement::MoveAll(..) => Ok(()),
            // These are authorized when their object is found.
            ObjectStatement::Statistics(_)
            | ObjectStatement::Extension(_, ExtensionChange::Dependent(..)) => Ok(()),
            ObjectStatement::Extension(..) => {
                self.need(Some(self.context.facts.database.oid), Operation::Own)
            }
            ObjectStatement::Cluster(table, _) => {
                table.iter().try_for_each(|name| self.ownership(name))
            }
            ObjectStatement::Reindex {
                kind: ObjectKind::Table | ObjectKind::Index, name, ..
            } => self.ownership(name),
            ObjectStatement::Reindex { kind, name, .. } => self.own_object(*kind, name),
            ObjectStatement::Security(statement) => self.security(statement),
        }
    }

    fn trigger(&self, create: &shardforge_parser::ast::CreateTrigger) -> Permitted {
        for table in [&create.table].into_iter().chain(&create.referenced) {
            self.relation(table, Operation::Whole(privilege::TRIGGER))?;
        }
        let mut found = pg_catalog::scope(self.context, self.catalog)
            .routines(&create.function)
            .into_iter()
            .filter(|routine| routine.signature().next().is_none());
        found.try_for_each(|routine| {
            self.need(Some(routine.oid), Operation::Whole(privilege::EXECUTE))
        })
    }

    fn security(&self, statement: &SecurityStatement) -> Permitted {
        match statement {
            SecurityStatement::Privileges(change) => match &change.target {
                GrantTarget::Named(_)
                | GrantTarget::LargeObjects(_)
                | GrantTarget::Routines(_)
                | GrantTarget::InSchemas(..) => Ok(()),
                GrantTarget::Defaults(roles, _) => {
                    roles.iter().try_for_each(|role| self.member(role))
                }
            },
            SecurityStatement::Members(change) | SecurityStatement::Group(change) => {
                self.members(change)
            }
            // The owner of a large object is checked when its row is read.
            SecurityStatement::LargeObjectComment(..) => Ok(()),
            SecurityStatement::LargeObjectOwner(_, to) => self.member(to),
            SecurityStatement::Policies(table, _) => self.ownership(table),
            SecurityStatement::Reassign(from, to) => from
                .iter()
                .chain([to])
                .try_for_each(|role| self.member(role))
                .map_err(|_| self.context.denied("permission denied to reassign objects")),
            SecurityStatement::DropOwned(roles, _) => roles
                .iter()
                .try_for_each(|role| self.member(role))
                .map_err(|_| self.context.denied("permission denied to drop objects")),
            SecurityStatement::AlterDatabase(name, to, _) => {
                self.own_object(ObjectKind::Database, &names::single(&name.text))?;
                self.attribute(|role| to.is_none() || role.create_database, "rename database")
            }
            SecurityStatement::DatabaseOwner(name, to) => {
                self.own_object(ObjectKind::Database, &names::single(&name.text))?;
                self.member(to)?;
                self.attribute(|role| role.create_database, "change owner of database")
            }
        }
    }

    fn role(&self, role: &CreateRole) -> Permitted {
        let powers = [role.superuser, role.replication, role.bypasses_policies];
        let others = [role.login, role.create_database, role.create_role, role.inherit];
        let refusals = match role.alter {
            true => [
                "alter superuser roles or change superuser attribute",
                "alter replication roles or change replication attribute",
                "change bypassrls attribute",
            ],
            false => ["create superusers", "create replication users", "create bypassrls users"],
        };
        if let Some(at) =
            powers.iter().position(|given| given.is_some_and(|is_on| is_on || role.alter))
        {
            self.superuser(refusals[at])?;
        }
        let is_replication =
            self.find_role(&role.name).is_some_and(|principal| principal.options.replication);
        if role.alter && role.renamed.is_none() && is_replication {
            self.superuser(refusals[1])?;
        }
        let only_password = others == [None; 4]
            && role.connection_limit.is_none()
            && role.valid_until.is_none()
            && role.renamed.is_none();
        if !(role.alter && only_password && self.is_current(&role.name)) {
            self.manage(&role.name, if role.alter { "alter role" } else { "create role" })?;
        }
        role.grants.iter().try_for_each(|change| self.members(change))
    }

    fn members(&self, change: &MemberChange) -> Permitted {
        let grantor = change
            .grantor
            .as_ref()
            .filter(|_| change.is_grant)
            .and_then(|name| self.find_role(name));
        let may_grant = |role| {
            self.authority().administers(role)
                && grantor.as_ref().is_none_or(|grantor| {
                    Authority { role: grantor.oid, ..self.authority() }.administers(role)
                })
        };
        for name in &change.roles {
            match self.find_role(name) {
                Some(role) if !role.superuser && may_grant(role.oid) => {}
                Some(role) if role.superuser => self.superuser("alter superusers")?,
                _ => self.manage(name, "").map_err(|_| {
                    self.context.denied(format!("must have admin option on role \"{name}\""))
                })?,
            }
        }
        Ok(())
    }
}
