//! Roles, privileges and policies as the catalog stores them.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::descriptor::FIRST_USER_OID;
use super::lookup::CatalogScope;
use super::objects::ViewDescriptor;
use super::snapshot::{Catalog, DATABASE_OWNER, Relation, UserType};
use super::system_table::{Descriptor, SystemTable};
use shardforge_base::auth::principal::{Principal, RoleGrant, SUPERUSER_OID};
use shardforge_base::auth::privilege;
use shardforge_base::auth::privilege::{AclItem, Rights, SecuredKind};
use shardforge_base::codec::is_default;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format;
use shardforge_base::format::Format;
use shardforge_base::key::Key;
use shardforge_base::shared_map::SharedMap;
use shardforge_value::functions::{self, FunctionId};

/// The `attnum` and the name of each system column of a table.
pub const SYSTEM_COLUMNS: [(i16, &str); 6] =
    [(-1, "ctid"), (-2, "xmin"), (-3, "cmin"), (-4, "xmax"), (-5, "cmax"), (-6, "tableoid")];

pub const READ_ALL_STATS: u32 = 3375;
pub const SIGNAL_BACKEND: u32 = 4200;
pub(super) const READ_ALL_DATA: u32 = 6181;
pub(super) const WRITE_ALL_DATA: u32 = 6182;
pub const MONITOR: u32 = 3373;

/// Roles that every cluster has. They are not stored.
const PREDEFINED_ROLES: &[(u32, &str)] = &[
    (MONITOR, "pg_monitor"),
    (3374, "pg_read_all_settings"),
    (READ_ALL_STATS, "pg_read_all_stats"),
    (3377, "pg_stat_scan_tables"),
    (SIGNAL_BACKEND, "pg_signal_backend"),
    (4544, "pg_checkpoint"),
    (4569, "pg_read_server_files"),
    (4570, "pg_write_server_files"),
    (4571, "pg_execute_server_program"),
    (DATABASE_OWNER, "pg_database_owner"),
    (READ_ALL_DATA, "pg_read_all_data"),
    (WRITE_ALL_DATA, "pg_write_all_data"),
];

/// The built-in functions that PUBLIC may not call, each with the role that may.
const RESTRICTED_FUNCTIONS: [(&str, u32); 9] = [
    ("pg_ls_waldir", MONITOR),
    ("pg_reload_conf", privilege::OWNER),
    ("pg_stat_reset", privilege::OWNER),
    ("pg_stat_statements_reset", privilege::OWNER),
    ("shardforge_check_replicas", privilege::OWNER),
    ("shardforge_check_table", privilege::OWNER),
    ("shardforge_export", privilege::OWNER),
    ("shardforge_export_changes", privilege::OWNER),
    ("shardforge_import", privilege::OWNER),
];

/// The database, the object, and for default privileges of a role their schema (zero for all) and kind.
pub type AccessControlKey = (u32, u32, Option<(u32, SecuredKind)>);

/// The privileges and policies of one object. Objects without changes have none.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessControl {
    /// What it protects.
    pub of: AccessControlKey,
    /// The lists by `attnum`. Zero is the whole object.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lists: BTreeMap<i16, Vec<AclItem>>,
    /// Policies apply.
    #[serde(default, skip_serializing_if = "is_default")]
    pub row_security: bool,
    /// They apply to the owner too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_forced: bool,
    /// The policies of a table.
    #[serde(default, skip_serializing_if = "is_default")]
    pub policies: Vec<RowPolicy>,
}

/// A row-level security policy.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RowPolicy {
    /// Its number.
    pub oid: u32,
    /// Unique within the table.
    pub name: String,
    /// The commands, as the privileges that they need.
    pub commands: Rights,
    /// AS RESTRICTIVE.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_restrictive: bool,
    /// The roles to which it applies.
    #[serde(default, skip_serializing_if = "is_default")]
    pub roles: Vec<u32>,
    /// For existing rows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub using: Option<PolicyCondition>,
    /// For new rows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub check: Option<PolicyCondition>,
}

/// A condition, stored as the view `SELECT true FROM table WHERE condition` without a schema. So it keeps its
/// meaning after a renaming and with any search path.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyCondition {
    /// The query.
    pub view: ViewDescriptor,
    /// It runs as a query for each row.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_subquery: bool,
}

impl RowPolicy {
    pub fn views(&self) -> impl Iterator<Item = &ViewDescriptor> {
        self.using.iter().chain(&self.check).map(|condition| &condition.view)
    }
}

impl Descriptor for AccessControl {
    const TABLE: SystemTable = SystemTable::AccessControls;
    const FORMAT: Format = format::PROTECTION;
    crate::named_codec!();

    fn key(&self) -> Key {
        let (database, object, defaults) = self.of;
        let (schema, kind) = defaults.map_or((0, 0), |(schema, kind)| (schema, kind as u32 + 1));
        Self::TABLE.key(&[database, object, schema, kind].map(u32::to_be_bytes).concat())
    }
}

/// The part of a catalog that decides on access.
#[derive(Clone, Debug)]
pub struct SecurityCatalog {
    pub roles: SharedMap<u32, Rc<Principal>>,
    pub access_controls: SharedMap<AccessControlKey, AccessControl>,
}

impl Default for SecurityCatalog {
    /// Has only the predefined roles.
    fn default() -> Self {
        let predefined = PREDEFINED_ROLES.iter().map(|(oid, name)| {
            let mut role = Principal::plain(*oid, name);
            let grant = |role| RoleGrant {
                role,
                grantor: SUPERUSER_OID,
                admin: false,
                inherit: None,
                set: true,
            };
            if *oid == MONITOR {
                role.options.member_of = [3374, READ_ALL_STATS, 3377].map(grant).into();
            }
            role
        });
        let mut roles = SharedMap::default();
        predefined.for_each(|role| roles.set(role.oid, Some(Rc::new(role))));
        Self { roles, access_controls: SharedMap::default() }
    }
}

impl SecurityCatalog {
    /// The condition of a policy, by the number of its view.
    pub fn condition(&self, oid: u32) -> Option<&ViewDescriptor> {
        self.access_controls
            .values()
            .flat_map(|access_control| &access_control.policies)
            .flat_map(RowPolicy::views)
            .find(|view| view.oid == oid)
    }
}

/// An object that has an owner.
pub struct Secured {
    pub of: AccessControlKey,
    pub kind: SecuredKind,
    pub word: &'static str,
    pub name: String,
    pub owner: u32,
}

impl Catalog {
    /// The role of this name.
    pub fn principal(&self, name: &str) -> Option<&Rc<Principal>> {
        self.principals().find(|role| role.name == name)
    }

    /// All roles.
    pub fn principals(&self) -> impl Iterator<Item = &Rc<Principal>> {
        self.security.roles.values()
    }

    /// Describes an object of a database, or any database.
    pub fn secured(&self, database: u32, oid: u32) -> Option<Secured> {
        let found = |of: u32, kind, word, name: &str, owner| {
            (of == database || of == oid).then(|| Secured {
                of: (of, oid, None),
                kind,
                word,
                name: name.to_owned(),
                owner,
            })
        };
        if let Some(relation) = self.relation_by_oid(oid) {
            let kind = if matches!(relation, Relation::Sequence(_)) {
                SecuredKind::Sequence
            } else {
                SecuredKind::Table
            };
            found(relation.database(), kind, kind_of(relation), relation.name(), relation.owner())
        } else if let Some(routine) = self.routine(oid) {
            found(
                routine.database,
                SecuredKind::Routine,
                routine.kind(),
                &routine.name,
                routine.owner,
            )
        } else if let Some(UserType { descriptor, .. }) = self.type_by_oid(oid) {
            found(
                if super::standard_domains::is_standard_domain(oid) {
                    database
                } else {
                    descriptor.database
                },
                SecuredKind::Type,
                "type",
                &descriptor.definition.name,
                descriptor.owner,
            )
        } else if let Some(descriptor) = self.databases().find(|descriptor| descriptor.oid == oid) {
            found(oid, SecuredKind::Database, "database", &descriptor.name, descriptor.owner)
        } else if let Some(function) = functions::by_id(FunctionId(oid)) {
            found(
                database,
                SecuredKind::Routine,
                function.aggregate().map_or("function", |_| "aggregate"),
                function.name,
                SUPERUSER_OID,
            )
            .filter(|_| CatalogScope { catalog: self, database, path: &[] }.has_built_in(oid, None))
        } else if let Some(schema) = self.schemas(database).find(|schema| schema.oid == oid) {
            found(database, SecuredKind::Schema, "schema", &schema.name, schema.owner)
        } else {
            // The remaining kinds have an owner, but no privileges.
            let object = self.summary(oid)?;
            found(object.database, SecuredKind::Routine, object.word, object.name, object.owner)
        }
    }

    /// The objects of a database and the database itself, without indexes.
    pub fn all_secured(&self, database: u32) -> impl Iterator<Item = Secured> {
        let oids = self
            .relations(database)
            .filter(|relation| relation.index().is_none())
            .map(Relation::oid)
            .chain(self.summaries(database).map(|summary| summary.address.oid()))
            .chain(self.types(database).map(|user_type| user_type.descriptor.definition.oid))
            .chain(self.schemas(database).map(|schema| schema.oid));
        oids.chain([database]).filter_map(move |oid| self.secured(database, oid))
    }

    /// The list of an object or of one of its columns.
    pub fn acl(&self, object: &Secured, column: i16) -> Vec<AclItem> {
        object.list(self.security.access_controls.get(&object.of), column)
    }
}

impl Secured {
    /// How a role is written in the lists of this object.
    pub fn stored(&self, role: u32) -> u32 {
        if role == self.owner { privilege::OWNER } else { role }
    }

    /// The role that an item of its lists names.
    pub fn role(&self, stored: u32) -> u32 {
        if stored == privilege::OWNER { self.owner } else { stored }
    }

    /// The stored list, or the default.
    pub fn list(&self, access_control: Option<&AccessControl>, column: i16) -> Vec<AclItem> {
        match access_control.and_then(|access_control| access_control.lists.get(&column)) {
            Some(list) => privilege::merged(list.iter().map(|item| AclItem {
                grantee: self.stored(item.grantee),
                grantor: self.stored(item.grantor),
                ..*item
            })),
            None if column != 0 || self.of.2.is_some_and(|(schema, _)| schema != 0) => Vec::new(),
            None if self.is_built_in_schema() => [
                self.kind.default_list(),
                vec![AclItem::from_owner(privilege::EVERY_ROLE, privilege::USAGE)],
            ]
            .concat(),
            None if let Some(role) = self.restricted_to() => privilege::merged(
                [privilege::OWNER, role]
                    .map(|grantee| AclItem::from_owner(grantee, privilege::EXECUTE)),
            ),
            None => self.kind.default_list(),
        }
    }

    /// Returns the role that may call a built-in function by default, unless every role may.
    pub fn restricted_to(&self) -> Option<u32> {
        if FIRST_USER_OID <= self.of.1 || self.kind != SecuredKind::Routine {
            return None;
        }
        RESTRICTED_FUNCTIONS.iter().find(|(name, _)| *name == self.name).map(|(_, role)| *role)
    }

    pub(crate) fn is_built_in_schema(&self) -> bool {
        self.kind == SecuredKind::Schema && self.of.2.is_none() && self.of.1 < FIRST_USER_OID
    }
}

/// Returns the word for a kind of relations in messages.
pub fn kind_of(relation: &Relation) -> &'static str {
    match relation {
        Relation::Table(table) if table.materialized.is_some() => "materialized view",
        Relation::Table(_) => "table",
        Relation::Index(..) => "index",
        Relation::Sequence(_) => "sequence",
        Relation::View(_) => "view",
    }
}

impl Catalog {
    /// The schema of a relation, a type or a [`super::defined::DefinedObject`].
    pub fn schema_of(&self, oid: u32) -> Option<&str> {
        self.relation_by_oid(oid)
            .map(Relation::schema)
            .or_else(|| Some(self.summary(oid)?.schema))
            .or_else(|| Some(&self.type_by_oid(oid)?.descriptor.definition.schema))
    }

    /// The `attnum` and the name of each column of a table or a view.
    pub fn column_names(&self, oid: u32) -> Vec<(i16, &str)> {
        match self.relation_by_oid(oid) {
            Some(Relation::Table(table)) => table
                .columns
                .iter()
                .map(|column| (column.id as i16 + 1, column.name.as_str()))
                .collect(),
            Some(Relation::View(view)) => {
                (1..).zip(view.columns.iter().map(|column| column.name.as_str())).collect()
            }
            _ => Vec::new(),
        }
    }

    /// As [`Self::column_names`], with the system columns of a table.
    pub fn all_column_names(&self, oid: u32) -> Vec<(i16, &str)> {
        let mut names = self.column_names(oid);
        names.extend(self.table_by_oid(oid).into_iter().flat_map(|_| SYSTEM_COLUMNS));
        names
    }

    /// The `attnum` of a column, or of a system column. Fails with 42703.
    pub fn column_number(&self, oid: u32, name: &str) -> Result<i16, SqlError> {
        let relation = self.relation_by_oid(oid).map_or("", Relation::name);
        self.all_column_names(oid)
            .into_iter()
            .find(|(_, column_name)| *column_name == name)
            .map(|(number, _)| number)
            .ok_or_else(|| {
                SqlError::new(
                    sqlstate::UNDEFINED_COLUMN,
                    format!("column \"{name}\" of relation \"{relation}\" does not exist"),
                )
            })
    }
}
