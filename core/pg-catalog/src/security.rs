//! System views of roles, privileges and policies, and the columns about them in other views.

use std::rc::Rc;

use crate::row_builder::RowBuilder;
use crate::rows::Source;
use crate::{definition, privileges};
use shardforge_base::auth::principal::{Principal, RoleGrant};
use shardforge_base::auth::privilege;
use shardforge_base::auth::privilege::{Rights, SecuredKind};
use shardforge_base::auth::scram;
use shardforge_base::work;
use shardforge_planner::catalog::authorize::{Operation, Reach};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::security::{PolicyCondition, RowPolicy, Secured};
use shardforge_planner::catalog::snapshot::{INFORMATION_SCHEMA, PUBLIC, Relation};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

impl RowBuilder {
    /// Sets those of the columns that the view has.
    fn each<const N: usize>(self, source: &Source<'_>, values: [(&str, Datum); N]) -> Row {
        values
            .into_iter()
            .filter(|(name, _)| position(source, name).is_some())
            .fold(self, |line, (name, value)| line.set(name, value))
            .done()
    }
}

impl Source<'_> {
    /// Whether the role owns an object, or may perform an operation on it.
    pub(crate) fn permits(&self, operation: Operation, oid: u32) -> bool {
        let authority = self.context.authority(&self.catalog);
        [Operation::Own, operation]
            .into_iter()
            .any(|sufficient_operation| authority.authorize(sufficient_operation, oid).is_ok())
    }

    /// Whether this view of `information_schema` shows a relation or its column to the role.
    pub(crate) fn shows(&self, oid: u32, column: Option<&str>) -> bool {
        let operation = match (self.view.name, column) {
            ("columns" | "key_column_usage", Some(name)) => {
                let columns = self.catalog.column_names(oid);
                work::charge_bytes(size_of_val(columns.as_slice()));
                let found = columns.iter().find(|(_, column_name)| *column_name == name);
                Operation::Column(privilege::OF_COLUMNS, found.map_or(0, |(number, _)| *number))
            }
            ("table_constraints" | "referential_constraints" | "triggers", _) => {
                Operation::AnyColumn(!privilege::SELECT)
            }
            ("constraint_column_usage", _) => Operation::Own,
            _ => Operation::AnyColumn(Rights::MAX),
        };
        self.permits(operation, oid)
    }
}

fn position(source: &Source<'_>, column: &str) -> Option<usize> {
    source.view.columns.iter().position(|(name, _)| *name == column)
}

fn yes(holds: bool) -> Datum {
    Datum::text(if holds { "YES" } else { "NO" })
}

pub(crate) fn roles(source: &Source<'_>) -> impl Iterator<Item = Row> {
    // The views of users have short column names, and list only the roles that can log in.
    let is_short = position(source, "usename").is_some();

    // Only superusers get the password verifiers, and only in two views.
    let shows_verifiers = matches!(source.view.name, "pg_authid" | "pg_shadow")
        && source.context.authority(&source.catalog).is_superuser();
    let password = move |role: &Principal| match &role.verifier {
        _ if !shows_verifiers => Datum::text("********"),
        Some(verifier) => Datum::text(&scram::to_text(verifier)),
        None => Datum::Null,
    };
    let settings = move |role: u32| {
        let role_settings = source
            .catalog
            .settings
            .values()
            .filter(|setting| (setting.role, setting.database) == (role, 0));
        let texts: Vec<_> = role_settings
            .map(|setting| Datum::text(&format!("{}={}", setting.name, setting.value)))
            .collect();
        if texts.is_empty() { Datum::Null } else { Datum::array(DataType::Text, texts) }
    };
    let line = move |role: &Rc<Principal>| {
        let options = &role.options;
        let name = |long, short| if is_short { short } else { long };
        source.line().each(
            source,
            [
                (name("oid", "usesysid"), Datum::Oid(role.oid)),
                (name("rolname", "usename"), Datum::text(&role.name)),
                (name("rolsuper", "usesuper"), Datum::Bool(role.superuser)),
                (name("rolcreatedb", "usecreatedb"), Datum::Bool(role.create_database)),
                (name("rolreplication", "userepl"), Datum::Bool(options.replication)),
                (name("rolbypassrls", "usebypassrls"), Datum::Bool(options.bypasses_policies)),
                (
                    name("rolvaliduntil", "valuntil"),
                    options.valid_until.map_or(Datum::Null, Datum::Timestamptz),
                ),
                (name("rolconfig", "useconfig"), settings(role.oid)),
                ("rolinherit", Datum::Bool(!options.no_inherit)),
                ("rolcreaterole", Datum::Bool(role.create_role)),
                ("rolcanlogin", Datum::Bool(role.login)),
                (
                    "rolconnlimit",
                    Datum::Int4(options.connection_limit.map_or(-1, u32::cast_signed)),
                ),
                (name("rolpassword", "passwd"), password(role)),
            ],
        )
    };
    source.catalog.principals().filter(move |role| role.login || !is_short).map(line)
}

pub(crate) fn enabled_roles(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let authority = source.context.authority(&source.catalog);
    let roles = source.catalog.security.roles.values();
    roles
        .filter(move |role| authority.reaches(role.oid, Reach::Privileges))
        .map(move |role| source.line().text("role_name", &role.name).done())
}

/// `pg_auth_members`
pub(crate) fn all_memberships(source: &Source<'_>) -> impl Iterator<Item = Row> {
    memberships(source, |_| true)
}

pub(crate) fn applicable_roles(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let authority = source.context.authority(&source.catalog);
    memberships(source, move |member| authority.reaches(member.oid, Reach::Privileges))
}

fn memberships(
    source: &Source<'_>,
    is_shown: impl Fn(&Principal) -> bool,
) -> impl Iterator<Item = Row> {
    let roles = &source.catalog.security.roles;
    let row = move |member: &Principal, grant: &RoleGrant| {
        Some(source.line().each(
            source,
            [
                ("roleid", Datum::Oid(grant.role)),
                ("member", Datum::Oid(member.oid)),
                ("grantor", Datum::Oid(grant.grantor)),
                ("admin_option", Datum::Bool(grant.admin)),
                ("grantee", Datum::text(&member.name)),
                ("role_name", Datum::text(&roles.get(&grant.role)?.name)),
                ("is_grantable", yes(grant.admin)),
            ],
        ))
    };
    let members = roles.values().filter(move |role| is_shown(role));
    members.flat_map(move |member| {
        member.options.member_of.iter().filter_map(move |grant| row(member, grant))
    })
}

/// `pg_default_acl`
pub(crate) fn default_privileges(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let access_controls = source.catalog.security.access_controls.values();
    access_controls
        .filter(move |access_control| access_control.of.0 == source.database)
        .zip(1 << 31..)
        .filter_map(move |(access_control, oid)| {
            let (schema, kind) = access_control.of.2?;
            let role = access_control.of.1;
            let row = source
                .line()
                .oid("oid", oid)
                .oid("defaclrole", role)
                .oid("defaclnamespace", schema)
                .text("defaclobjtype", ["r", "S", "f", "T", "n", "d"][kind as usize])
                .set(
                    "defaclacl",
                    privileges::shown(&source.catalog, role, access_control.lists.get(&0)?),
                );
            Some(row.done())
        })
}

/// `pg_policy` and `pg_policies`
pub(crate) fn policies(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let access_controls = source.catalog.security.access_controls.values();
    access_controls.filter(move |access_control| access_control.of.0 == source.database).flat_map(
        move |access_control| {
            access_control.policies.iter().filter_map(move |policy| {
                Some(policy_row(source, source.catalog.table_by_oid(access_control.of.1)?, policy))
            })
        },
    )
}

fn policy_row(source: &Source<'_>, table: &TableDescriptor, policy: &RowPolicy) -> Row {
    let text = |condition: &Option<PolicyCondition>| {
        condition.as_ref().map_or(Datum::Null, |PolicyCondition { view, .. }| {
            Datum::text(&definition::policy_condition(source.context, &source.catalog, table, view))
        })
    };
    let (_, letter, word) = privilege::each(policy.commands)
        .next()
        .filter(|_| policy.commands != Rights::MAX)
        .unwrap_or((0, '*', "ALL"));
    let name = |role: &u32| {
        Datum::text(source.catalog.security.roles.get(role).map_or("public", |role| &role.name))
    };

    let [using, check] = [&policy.using, &policy.check].map(text);

    // The list has the columns of both `pg_policy` and `pg_policies`.
    source.line().each(
        source,
        [
            ("oid", Datum::Oid(policy.oid)),
            ("polname", Datum::text(&policy.name)),
            ("polrelid", Datum::Oid(table.oid)),
            ("polcmd", Datum::text(&letter.to_string())),
            ("polpermissive", Datum::Bool(!policy.is_restrictive)),
            (
                "polroles",
                Datum::array(DataType::Oid, policy.roles.iter().copied().map(Datum::Oid).collect()),
            ),
            ("polqual", using.clone()),
            ("polwithcheck", check.clone()),
            ("schemaname", Datum::text(&table.schema)),
            ("tablename", Datum::text(&table.name)),
            ("policyname", Datum::text(&policy.name)),
            (
                "permissive",
                Datum::text(if policy.is_restrictive { "RESTRICTIVE" } else { "PERMISSIVE" }),
            ),
            ("roles", Datum::array(DataType::Name, policy.roles.iter().map(name).collect())),
            ("cmd", Datum::text(word)),
            ("qual", using),
            ("with_check", check),
        ],
    )
}

async fn grants(source: &Source<'_>, kind: SecuredKind, listed: Rights) -> Vec<Row> {
    let catalog = &source.catalog;
    let mut rows = Vec::new();
    let is_listed = |object: &Secured| {
        object.kind == kind
            && object.word != "materialized view"
            && catalog.takes_privileges(object.of.1)
    };
    for object in catalog.all_secured(source.database).filter(is_listed) {
        let role = |stored| {
            Datum::text(
                catalog
                    .security
                    .roles
                    .get(&object.role(stored))
                    .map_or("PUBLIC", |role| &role.name),
            )
        };
        // A grant is shown only if the role has the privileges of its grantee or its grantor.
        let is_ours = |stored| {
            source.context.authority(catalog).reaches(object.role(stored), Reach::Privileges)
        };
        for (number, column) in if listed == privilege::OF_COLUMNS {
            catalog.column_names(object.of.1)
        } else {
            vec![(0, "")]
        } {
            // A column also has the privileges of its table. Each privilege becomes one row.
            let items = [catalog.acl(&object, 0), catalog.acl(&object, number)].concat();
            source.context.tick(1 + items.len()).await;
            for item in privilege::merged(items)
                .into_iter()
                .filter(|item| is_ours(item.grantee) || is_ours(item.grantor))
            {
                rows.extend(privilege::each(item.rights & listed).map(|(bit, _, word)| {
                    source
                        .view
                        .columns
                        .iter()
                        .map(|(name, _)| match *name {
                            "grantor" => role(item.grantor),
                            "grantee" => role(item.grantee),
                            "privilege_type" => Datum::text(word),
                            "column_name" => Datum::text(column),
                            "is_grantable" => {
                                yes(item.options & bit != 0 || item.grantee == privilege::OWNER)
                            }
                            "with_hierarchy" => yes(bit == privilege::SELECT),
                            "specific_name" => {
                                Datum::text(&format!("{}_{}", object.name, object.of.1))
                            }
                            _ if name.ends_with("_catalog") => {
                                Datum::text(&source.context.facts.database.name)
                            }
                            _ if name.ends_with("_schema") => {
                                Datum::text(catalog.schema_of(object.of.1).unwrap_or_default())
                            }
                            _ => Datum::text(&object.name),
                        })
                        .collect()
                }));
                source.context.tick(source.view.columns.len()).await;
            }
        }
    }
    rows
}

/// Fills the columns for privileges and row-level security. Removes the rows of `information_schema` for relations
/// and columns that the role cannot use.
pub(crate) async fn complete(source: &Source<'_>, mut rows: Vec<Row>) -> Vec<Row> {
    let catalog = &source.catalog;
    let authority = source.context.authority(&source.catalog);

    // Find the relation of a row by the columns that hold its schema and its name.
    let at = |names: &[&str]| names.iter().find_map(|name| position(source, name));
    let names = at(&["table_schema", "schemaname", "event_object_schema", "sequence_schema"])
        .zip(at(&["table_name", "tablename", "event_object_table", "sequence_name"]));
    let relation = |row: &Row| {
        names
            .and_then(|(schema, name)| {
                catalog.relation(source.database, &[], row[schema].as_str(), row[name].as_str()?)
            })
            .map(Relation::oid)
    };

    // Remove the rows that the role may not see.
    if source.view.schema == INFORMATION_SCHEMA && !authority.is_superuser() {
        let column = at(&["column_name"]);
        for row in std::mem::take(&mut rows) {
            let name = column.and_then(|at| row[at].as_str());
            if relation(&row).is_none_or(|oid| source.shows(oid, name)) {
                rows.push(row);
            }
            source.context.tick(1).await;
        }
    }

    // Find the columns to fill, and those that identify the object of a row.
    let list = at(&["relacl", "attacl", "proacl", "typacl", "nspacl", "datacl"]);
    let enabled = at(&["relrowsecurity", "rowsecurity"]);
    let forced = at(&["relforcerowsecurity"]);
    let oid = at(&["oid", "attrelid"]);
    let column = at(&["attnum"]);
    let is_database = source.view.name == "pg_database";
    for row in rows.iter_mut().filter(|_| list.or(enabled).is_some()) {
        source.context.tick(1).await;
        let Some(oid) =
            oid.and_then(|at| row[at].as_i64()?.try_into().ok()).or_else(|| relation(row))
        else {
            continue;
        };
        let stored = catalog.security.access_controls.get(&(
            if is_database { oid } else { source.database },
            oid,
            None,
        ));
        let column = column.and_then(|at| row[at].as_i64()).unwrap_or(0) as i16;
        // The list of privileges is filled only if one is stored. The schema `public` always has one.
        if let Some(at) = list
            && (stored.is_some_and(|access_control| access_control.lists.contains_key(&column))
                || source.view.name == "pg_namespace" && oid == source.namespace(PUBLIC))
            && let Some(object) = catalog
                .secured(source.database, oid)
                .filter(|object| source.view.name != "pg_type" || object.kind == SecuredKind::Type)
        {
            row[at] = privileges::shown(catalog, object.owner, &catalog.acl(&object, column));
        }
        for (at, holds) in stored.iter().flat_map(|access_control| {
            enabled
                .zip(Some(access_control.row_security))
                .into_iter()
                .chain(forced.zip(Some(access_control.is_forced)))
        }) {
            row[at] = Datum::Bool(holds);
        }
    }
    rows
}

pub(crate) async fn table_privileges(source: &Source<'_>) -> Vec<Row> {
    grants(source, SecuredKind::Table, Rights::MAX).await
}

pub(crate) async fn column_privileges(source: &Source<'_>) -> Vec<Row> {
    grants(source, SecuredKind::Table, privilege::OF_COLUMNS).await
}

pub(crate) async fn routine_privileges(source: &Source<'_>) -> Vec<Row> {
    grants(source, SecuredKind::Routine, Rights::MAX).await
}
