//! The one place that decides whether a role may do something with an object: `Authority::authorize`.
//!
//! # Invariants
//!
//! * An unknown role or object is denied.
//! * Roles, privileges and policies are those of `Catalog::present`, not those of the snapshot or of the login.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::descriptor::FIRST_USER_OID;
use super::security::{READ_ALL_DATA, RowPolicy, Secured, SecurityCatalog, WRITE_ALL_DATA};
use super::snapshot::{Catalog, DATABASE_OWNER};
use shardforge_base::auth::principal::{Principal, RoleGrant};
use shardforge_base::auth::privilege;
use shardforge_base::auth::privilege::{AclItem, Rights, SecuredKind};
use shardforge_base::error::{SqlError, sqlstate};

/// The system relations that only superusers may read.
const SECRET_VIEWS: [(u32, &str); 11] = [
    (1260, "table pg_authid"),
    (1418, "table pg_user_mapping"),
    (2613, "table pg_largeobject"),
    (2619, "table pg_statistic"),
    (3429, "table pg_statistic_ext_data"),
    (12005, "view pg_shadow"),
    (12110, "view pg_file_settings"),
    (12114, "view pg_hba_file_rules"),
    (12118, "view pg_ident_file_mappings"),
    (12130, "view pg_config"),
    (12332, "view pg_replication_origin_status"),
];

/// What a role wants to do. Any one privilege of a set is enough.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Operation {
    /// Use the whole object.
    Whole(Rights),
    /// Use it or any of its columns.
    AnyColumn(Rights),
    /// Use the column with this `attnum`.
    Column(Rights, i16),
    /// Change or drop the object.
    Own,
}

/// An operation of a plan.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct Requirement {
    /// The owner of the view that performs it. Otherwise it is the current role.
    pub role: Option<u32>,
    /// The object.
    pub object: u32,
    /// What is done.
    pub operation: Operation,
}

/// Which memberships count.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Reach {
    Privileges,
    SetRole,
    Any,
}

/// A role within a database.
#[derive(Clone, Copy)]
pub struct Authority<'a> {
    pub catalog: &'a Catalog,
    pub database: u32,
    pub role: u32,
}

impl<'a> Authority<'a> {
    /// Fails with 42501 unless the role may perform the operation on the object.
    pub fn authorize(self, operation: Operation, oid: u32) -> Result<(), SqlError> {
        if self.is_superuser() {
            return Ok(());
        }

        // With an older catalog, check the snapshot and then the present privileges.
        if let Some(catalog) = &self.catalog.present {
            let now = Self { catalog, ..self };
            return self
                .check_snapshot(operation, oid)
                .and_then(|()| now.authorize(operation, oid));
        }
        let message = match (self.catalog.secured(self.database, oid), operation) {
            (Some(object), _) if self.holds(operation, &object, |item| item.rights) => {
                return Ok(());
            }
            (Some(Secured { word, name, .. }), Operation::Own) => {
                format!("must be owner of {word} {name}")
            }
            (Some(Secured { word, name, .. }), _) => format!("permission denied for {word} {name}"),
            (None, _)
                if let Some((_, name)) =
                    SECRET_VIEWS.iter().find(|(view_oid, _)| *view_oid == oid) =>
            {
                format!("permission denied for {name}")
            }
            // A built-in object without an entry may be read, executed and used by every role.
            (
                None,
                Operation::Whole(rights)
                | Operation::AnyColumn(rights)
                | Operation::Column(rights, _),
            ) if oid < FIRST_USER_OID
                && rights & (privilege::SELECT | privilege::EXECUTE | privilege::USAGE) != 0 =>
            {
                return Ok(());
            }
            (None, _) => format!("permission denied for object {oid}"),
        };
        Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message))
    }

    /// Checks an access to an object of a catalog that is not the newest one.
    fn check_snapshot(self, operation: Operation, oid: u32) -> Result<(), SqlError> {
        let Some(catalog) = &self.catalog.then else {
            let has = |catalog: &Catalog| catalog.secured(self.database, oid).is_some();
            if has(self.catalog) && !has(self.catalog.present()) {
                let message = "An object was dropped after the snapshot of the transaction.";
                return Err(SqlError::serialization(message));
            }
            return Ok(());
        };
        let then = Self { catalog, ..self };
        if then.policies(oid) != self.policies(oid) {
            let message = "the row-level security policies have changed since that time";
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
        }
        then.authorize(operation, oid)
    }

    fn security(self) -> &'a SecurityCatalog {
        &self.catalog.present().security
    }

    /// Whether the role has a privilege, or its grant option, as `pick` chooses.
    pub fn holds(
        self,
        operation: Operation,
        object: &Secured,
        pick: fn(&AclItem) -> Rights,
    ) -> bool {
        let roles = self.roles(Reach::Privileges);
        let access_control = self.security().access_controls.get(&object.of);
        let (wanted, mut items) = match operation {
            Operation::Own => return roles.contains(&object.owner),
            Operation::Whole(wanted) => (wanted, Vec::new()),
            Operation::Column(wanted, column) => (wanted, object.list(access_control, column)),
            Operation::AnyColumn(wanted) => (
                wanted,
                access_control
                    .iter()
                    .flat_map(|access_control| access_control.lists.values())
                    .flatten()
                    .copied()
                    .collect(),
            ),
        };
        items.extend(object.list(access_control, 0));
        let (read, write) = match object.kind {
            SecuredKind::Table | SecuredKind::Sequence => {
                (privilege::SELECT, privilege::INSERT | privilege::UPDATE | privilege::DELETE)
            }
            SecuredKind::Schema => (privilege::USAGE, privilege::USAGE),
            SecuredKind::Routine
            | SecuredKind::Type
            | SecuredKind::Database
            | SecuredKind::LargeObject => (0, 0),
        };
        items.extend([
            AclItem::from_owner(READ_ALL_DATA, read),
            AclItem::from_owner(WRITE_ALL_DATA, write),
            AclItem { options: object.kind.all(), ..AclItem::from_owner(privilege::OWNER, 0) },
        ]);
        items
            .iter()
            .any(|item| pick(item) & wanted != 0 && roles.contains(&object.role(item.grantee)))
    }

    /// Whether the role is a superuser or has an attribute.
    pub fn has(self, attribute: impl Fn(&Principal) -> bool) -> bool {
        self.security().roles.get(&self.role).is_some_and(|role| role.superuser || attribute(role))
    }

    pub fn is_superuser(self) -> bool {
        self.has(|_| false)
    }

    /// Whether the role is a superuser, the other role or a member of it.
    pub fn reaches(self, other: u32, reach: Reach) -> bool {
        self.is_superuser() || self.roles(reach).contains(&other)
    }

    /// Whether the role has the admin option for another.
    pub fn administers(self, other: u32) -> bool {
        self.roles(Reach::Any)
            .iter()
            .filter_map(|oid| self.security().roles.get(oid))
            .flat_map(|role| &role.options.member_of)
            .any(|grant| grant.role == other && grant.admin)
    }

    /// The role, the roles that it is a member of, and PUBLIC. Empty for a dropped role.
    pub fn roles(self, reach: Reach) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        let mut open = vec![self.role];

        // Follow the memberships that count for `reach`, visiting each role once.
        while let Some(oid) = open.pop() {
            if oid == privilege::EVERY_ROLE {
                found.insert(oid);
            }
            let Some(role) = self.security().roles.get(&oid).filter(|_| found.insert(oid)) else {
                continue;
            };
            let counts = |grant: &&RoleGrant| match reach {
                Reach::Privileges => grant.inherit.unwrap_or(!role.options.no_inherit),
                Reach::SetRole => grant.set,
                Reach::Any => true,
            };
            open.extend(
                role.options
                    .member_of
                    .iter()
                    .filter(counts)
                    .map(|grant| grant.role)
                    .chain([privilege::EVERY_ROLE]),
            );
            // The owner of the database is implicitly a member of `pg_database_owner`.
            if (reach != Reach::Privileges || !role.options.no_inherit)
                && self
                    .catalog
                    .present()
                    .databases()
                    .any(|database| (database.oid, database.owner) == (self.database, oid))
            {
                open.push(DATABASE_OWNER);
            }
        }
        found
    }

    /// The policies of a table for this role. Nothing if row-level security does not apply to it.
    pub fn policies(self, table: u32) -> Option<Vec<&'a RowPolicy>> {
        let access_control = self
            .security()
            .access_controls
            .get(&(self.database, table, None))
            .filter(|access_control| access_control.row_security)?;
        // `authorize` would compare the policies of an earlier state, and so call this function again.
        let object = self.catalog.present().secured(self.database, table);
        let owns = |object: Secured| self.holds(Operation::Own, &object, |item| item.rights);
        if self.has(|role| role.options.bypasses_policies)
            || !access_control.is_forced && object.is_some_and(owns)
        {
            return None;
        }
        let roles = self.roles(Reach::Privileges);
        Some(
            access_control
                .policies
                .iter()
                .filter(|policy| policy.roles.iter().any(|role| roles.contains(role)))
                .collect(),
        )
    }

    /// Whether the role has lost an attribute, a membership or an admin option that it has in `before`.
    pub fn is_weaker_than(self, before: Self) -> bool {
        let attributes: [fn(&Principal) -> bool; 3] =
            [|role| role.superuser, |role| role.create_role, |role| role.create_database];
        let has_left = |reach| !before.roles(reach).is_subset(&self.roles(reach));
        let is_lost = |role: u32| before.administers(role) && !self.administers(role);
        !self.is_superuser()
            && (attributes
                .into_iter()
                .any(|attribute| before.has(attribute) && !self.has(attribute))
                || [Reach::Privileges, Reach::SetRole].into_iter().any(has_left)
                || before.roles(Reach::Any).into_iter().any(is_lost))
    }
}

impl Catalog {
    /// The catalog that decides on access: this one, unless its transaction has found a newer one.
    pub fn present(&self) -> &Self {
        self.present.as_deref().unwrap_or(self)
    }

    /// Returns this catalog with another result of [`Self::present`]. With `is_earlier`, both must permit an access.
    pub fn with_present(self: &Rc<Self>, present: Rc<Self>, is_earlier: bool) -> Self {
        let mut copy = Self::clone(self);
        copy.compiled.get_mut().clear();
        copy.then = is_earlier.then(|| Rc::clone(self.then.as_ref().unwrap_or(self)));
        (copy.present, copy.altered) = (Some(present), None);
        copy
    }
}
