//! What each schema change needs. A statement that is not listed here is only for superusers.
//!
//! A missing object is left to the statement, which reports it. Objects that only the statement can find are authorized
//! there, with the functions at the end of this file.

use std::rc::Rc;

use crate::names;
use shardforge_base::auth::principal::Principal;
use shardforge_base::auth::privilege;
use shardforge_base::auth::privilege::Rights;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{
    AlterTableAction, CommentTarget, CreateRole, Drop, ExtensionChange, GrantTarget, MemberChange,
    Name, ObjectChange, ObjectKind, ObjectName, ObjectStatement, RenamedPart, RoutineName,
    SecurityStatement, SequenceOptions, Statement,
};
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::catalog::authorize::{Authority, Operation, Reach};
use shardforge_planner::catalog::foreign_key::ForeignKeyDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;

struct Permit<'a> {
    context: &'a ExecContext,
    catalog: &'a Catalog,
}

type Permitted = Result<(), SqlError>;

/// Fails with 42501 unless the current role may run the statement.
pub(crate) fn authorize(
    statement: &Statement,
    context: &ExecContext,
    catalog: &Catalog,
) -> Permitted {
    Permit { context, catalog }.statement(statement)
}

impl Permit<'_> {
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
                let rights = super::lock_table::rights(lock.mode);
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
            super::defined::find(name, self.context, self.catalog).ok().map(|found| found.oid())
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
                super::publication::authorize(publication_statement, self.catalog, self.context)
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

    fn authority(&self) -> Authority<'_> {
        self.context.authority(self.catalog)
    }

    fn attribute(&self, has: impl Fn(&Principal) -> bool, what: &str) -> Permitted {
        if self.authority().has(has) {
            Ok(())
        } else {
            Err(self.context.denied(format!("permission denied to {what}")))
        }
    }

    fn superuser(&self, what: &str) -> Permitted {
        if self.authority().is_superuser() {
            Ok(())
        } else {
            Err(self.context.denied(format!("must be superuser to {what}")))
        }
    }

    fn find_role(&self, name: &Name) -> Option<Rc<Principal>> {
        names::role(self.context, self.catalog, name).ok()
    }

    fn is_current(&self, name: &Name) -> bool {
        self.find_role(name).is_some_and(|role| role.oid == self.context.facts.user.oid)
    }

    /// CREATEROLE is enough for a role that cannot become a superuser.
    fn manage(&self, name: &Name, what: &str) -> Permitted {
        let is_superuser = |role| Authority { role, ..self.authority() }.is_superuser();
        let is_mighty = self.find_role(name).is_some_and(|role| {
            Authority { role: role.oid, ..self.authority() }
                .roles(Reach::Any)
                .into_iter()
                .any(is_superuser)
        });
        self.attribute(|principal| principal.create_role && !is_mighty, what)
    }

    fn member(&self, name: &Name) -> Permitted {
        match self.find_role(name) {
            Some(role) if !self.authority().reaches(role.oid, Reach::SetRole) => {
                Err(self.context.denied(format!("must be member of role \"{name}\"")))
            }
            _ => Ok(()),
        }
    }

    fn find(&self, kind: ObjectKind, name: &ObjectName) -> Option<u32> {
        match kind {
            ObjectKind::Database => self.catalog.database(&name.name().text).map(|found| found.oid),
            ObjectKind::Schema => self
                .catalog
                .schema(self.context.facts.database.oid, &name.name().text)
                .map(|found| found.oid),
            ObjectKind::Type | ObjectKind::Domain => {
                names::find_type(self.context, self.catalog, name)
                    .ok()?
                    .map(|found| found.definition.oid)
            }
            ObjectKind::Extension => Some(self.context.facts.database.oid),
            ObjectKind::Role => None,
            ObjectKind::Table
            | ObjectKind::Index
            | ObjectKind::Sequence
            | ObjectKind::View
            | ObjectKind::MaterializedView => {
                names::find(self.context, self.catalog, name).ok()?.map(Relation::oid)
            }
        }
    }

    fn schema_of(&self, oid: Option<u32>) -> Option<&str> {
        self.catalog.schema_of(oid?)
    }

    fn owns_schema_of(&self, oid: Option<u32>) -> bool {
        self.schema_of(oid)
            .and_then(|name| self.catalog.schema(self.context.facts.database.oid, name))
            .is_some_and(|schema| self.authority().authorize(Operation::Own, schema.oid).is_ok())
    }

    fn in_schema_of(&self, oid: Option<u32>, rights: Rights) -> Permitted {
        self.schema_of(oid)
            .map_or(Ok(()), |schema| authorize_schema(self.context, self.catalog, schema, rights))
    }

    fn need(&self, oid: Option<u32>, operation: Operation) -> Permitted {
        self.in_schema_of(oid, privilege::USAGE)?;
        oid.map_or(Ok(()), |oid| self.context.authorize(self.catalog, operation, oid))
    }

    fn relation(&self, name: &ObjectName, operation: Operation) -> Permitted {
        let oid = self.find(ObjectKind::Table, name);
        self.need(oid, operation)?;
        oid.map_or(Ok(()), |oid| self.context.check_session(self.catalog, oid).map(drop))
    }

    fn ownership(&self, name: &ObjectName) -> Permitted {
        self.relation(name, Operation::Own)
    }

    fn own_object(&self, kind: ObjectKind, name: &ObjectName) -> Permitted {
        if kind == ObjectKind::Role {
            self.manage(name.name(), "drop role")
        } else {
            self.need(self.find(kind, name), Operation::Own)
        }
    }

    fn create_beside(&self, name: &ObjectName) -> Permitted {
        self.in_schema_of(self.find(ObjectKind::Table, name), privilege::CREATE)
    }

    fn create_in(&self, schema: &Name) -> Permitted {
        authorize_schema(self.context, self.catalog, &schema.text, privilege::CREATE)
    }

    fn create_in_database(&self) -> Permitted {
        self.context.authorize(
            self.catalog,
            Operation::Whole(privilege::CREATE),
            self.context.facts.database.oid,
        )
    }

    fn hand_over(&self, name: &ObjectName, to: &Name) -> Permitted {
        self.change(&ObjectChange::Owner(to.clone()), self.find(ObjectKind::Table, name))
    }

    fn change(&self, change: &ObjectChange, oid: Option<u32>) -> Permitted {
        match change {
            ObjectChange::Owner(to) => self.member(to),
            ObjectChange::Schema(to) => self.create_in(to),
            ObjectChange::Rename(_) if oid.is_some() && self.schema_of(oid).is_none() => {
                self.create_in_database()
            }
            ObjectChange::Rename(_) => self.in_schema_of(oid, privilege::CREATE),
            ObjectChange::AddLabel { .. } | ObjectChange::RenameLabel { .. } => Ok(()),
        }
    }

    fn owning_column(&self, options: &SequenceOptions) -> Permitted {
        match options.owned_by.iter().flatten().next().and_then(|column| column.parts.split_last())
        {
            Some((_, table @ [_, ..])) => self.ownership(&ObjectName { parts: table.to_vec() }),
            _ => Ok(()),
        }
    }
}

/// Authorizes USAGE or CREATE on a schema. The session's temporary schema needs neither.
pub(crate) fn authorize_schema(
    context: &ExecContext,
    catalog: &Catalog,
    name: &str,
    rights: Rights,
) -> Permitted {
    match catalog.schema(context.facts.database.oid, name) {
        Some(schema) if name != context.facts.temporary.schema() => {
            context.authorize(catalog, Operation::Whole(rights), schema.oid)
        }
        Some(_) if rights & privilege::CREATE != 0 => context.authorize_temporary(),
        _ => Ok(()),
    }
}

/// Authorizes a role as the new owner of an object.
pub(crate) fn authorize_owner(context: &ExecContext, catalog: &Catalog, role: &Name) -> Permitted {
    Permit { context, catalog }.member(role)
}

/// Authorizes a new foreign key of a table.
pub(crate) fn authorize_reference(
    context: &ExecContext,
    catalog: &Catalog,
    table: u32,
    key: &ForeignKeyDescriptor,
) -> Permitted {
    let Some(parent) = catalog.relation_by_oid(key.table).filter(|_| key.table != table) else {
        return Ok(());
    };
    authorize_schema(context, catalog, parent.schema(), privilege::USAGE)?;
    key.referenced.iter().try_for_each(|id| {
        context.authorize(
            catalog,
            Operation::Column(privilege::REFERENCES, *id as i16 + 1),
            key.table,
        )
    })
}

/// Authorizes COMMENT ON for the object that was found.
pub(crate) fn authorize_comment(
    context: &ExecContext,
    catalog: &Catalog,
    target: &CommentTarget,
    oid: u32,
) -> Permitted {
    let permit = Permit { context, catalog };
    match target {
        CommentTarget::Object(kind, name) => permit.own_object(*kind, name),
        CommentTarget::DomainConstraint(_, name) => permit.own_object(ObjectKind::Domain, name),
        CommentTarget::Routine(_) => permit.need(Some(oid), Operation::Own),
        CommentTarget::Column(name, _) if catalog.relation_by_oid(oid).is_none() => {
            permit.own_object(ObjectKind::Type, name)
        }
        CommentTarget::Column(table, _)
        | CommentTarget::Constraint(_, table)
        | CommentTarget::Policy(_, table)
        | CommentTarget::Trigger(_, table) => permit.ownership(table),
        CommentTarget::Statistics(_) => Ok(()), // authorized when it is found
    }
}
