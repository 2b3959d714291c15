//! The checks of ownership and privileges from which `authorize` and single statements are built.

use std::rc::Rc;

use crate::common::names;
use shardforge_base::auth::principal::Principal;
use shardforge_base::auth::privilege::{self, Rights};
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{
    CommentTarget, Name, ObjectChange, ObjectKind, ObjectName, SequenceOptions,
};
use shardforge_planner::catalog::authorize::{Authority, Operation, Reach};
use shardforge_planner::catalog::foreign_key::ForeignKeyDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;

/// Checks the current role against one snapshot of the catalog.
pub(crate) struct Authorizer<'a> {
    pub(crate) context: &'a ExecContext,
    pub(crate) catalog: &'a Catalog,
}

pub(crate) type Permitted = Result<(), SqlError>;

impl Authorizer<'_> {
    pub(crate) fn authority(&self) -> Authority<'_> {
        self.context.authority(self.catalog)
    }

    pub(crate) fn attribute(&self, has: impl Fn(&Principal) -> bool, what: &str) -> Permitted {
        if self.authority().has(has) {
            Ok(())
        } else {
            Err(self.context.denied(format!("permission denied to {what}")))
        }
    }

    pub(crate) fn superuser(&self, what: &str) -> Permitted {
        if self.authority().is_superuser() {
            Ok(())
        } else {
            Err(self.context.denied(format!("must be superuser to {what}")))
        }
    }

    pub(crate) fn find_role(&self, name: &Name) -> Option<Rc<Principal>> {
        names::role(self.context, self.catalog, name).ok()
    }

    pub(crate) fn is_current(&self, name: &Name) -> bool {
        self.find_role(name).is_some_and(|role| role.oid == self.context.facts.user.oid)
    }

    /// CREATEROLE is enough for a role that cannot become a superuser.
    pub(crate) fn manage(&self, name: &Name, what: &str) -> Permitted {
        let is_superuser = |role| Authority { role, ..self.authority() }.is_superuser();
        let is_mighty = self.find_role(name).is_some_and(|role| {
            Authority { role: role.oid, ..self.authority() }
                .roles(Reach::Any)
                .into_iter()
                .any(is_superuser)
        });
        self.attribute(|principal| principal.create_role && !is_mighty, what)
    }

    pub(crate) fn member(&self, name: &Name) -> Permitted {
        match self.find_role(name) {
            Some(role) if !self.authority().reaches(role.oid, Reach::SetRole) => {
                Err(self.context.denied(format!("must be member of role \"{name}\"")))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn find(&self, kind: ObjectKind, name: &ObjectName) -> Option<u32> {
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

    pub(crate) fn schema_of(&self, oid: Option<u32>) -> Option<&str> {
        self.catalog.schema_of(oid?)
    }

    pub(crate) fn owns_schema_of(&self, oid: Option<u32>) -> bool {
        self.schema_of(oid)
            .and_then(|name| self.catalog.schema(self.context.facts.database.oid, name))
            .is_some_and(|schema| self.authority().authorize(Operation::Own, schema.oid).is_ok())
    }

    pub(crate) fn in_schema_of(&self, oid: Option<u32>, rights: Rights) -> Permitted {
        self.schema_of(oid)
            .map_or(Ok(()), |schema| authorize_schema(self.context, self.catalog, schema, rights))
    }

    pub(crate) fn need(&self, oid: Option<u32>, operation: Operation) -> Permitted {
        self.in_schema_of(oid, privilege::USAGE)?;
        oid.map_or(Ok(()), |oid| self.context.authorize(self.catalog, operation, oid))
    }

    pub(crate) fn relation(&self, name: &ObjectName, operation: Operation) -> Permitted {
        let oid = self.find(ObjectKind::Table, name);
        self.need(oid, operation)?;
        oid.map_or(Ok(()), |oid| self.context.check_session(self.catalog, oid).map(drop))
    }

    pub(crate) fn ownership(&self, name: &ObjectName) -> Permitted {
        self.relation(name, Operation::Own)
    }

    pub(crate) fn own_object(&self, kind: ObjectKind, name: &ObjectName) -> Permitted {
        if kind == ObjectKind::Role {
            self.manage(name.name(), "drop role")
        } else {
            self.need(self.find(kind, name), Operation::Own)
        }
    }

    pub(crate) fn create_beside(&self, name: &ObjectName) -> Permitted {
        self.in_schema_of(self.find(ObjectKind::Table, name), privilege::CREATE)
    }

    pub(crate) fn create_in(&self, schema: &Name) -> Permitted {
        authorize_schema(self.context, self.catalog, &schema.text, privilege::CREATE)
    }

    pub(crate) fn create_in_database(&self) -> Permitted {
        self.context.authorize(
            self.catalog,
            Operation::Whole(privilege::CREATE),
            self.context.facts.database.oid,
        )
    }

    pub(crate) fn hand_over(&self, name: &ObjectName, to: &Name) -> Permitted {
        self.change(&ObjectChange::Owner(to.clone()), self.find(ObjectKind::Table, name))
    }

    pub(crate) fn change(&self, change: &ObjectChange, oid: Option<u32>) -> Permitted {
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

    pub(crate) fn owning_column(&self, options: &SequenceOptions) -> Permitted {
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
    Authorizer { context, catalog }.member(role)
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
    let permit = Authorizer { context, catalog };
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
