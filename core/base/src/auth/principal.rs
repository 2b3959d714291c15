//! Principals: roles that can log in and own objects.

use serde::{Deserialize, Serialize};

use super::scram::Verifier;
use crate::codec::is_default;

/// Name of the superuser that every new cluster has.
pub const SUPERUSER: &str = "postgres";
/// The superuser's object identifier, as in PostgreSQL.
pub const SUPERUSER_OID: u32 = 10;

/// A role.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Principal {
    /// Its object identifier.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// Whether it has all permissions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub superuser: bool,
    /// Whether it may connect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub login: bool,
    /// Whether it may create databases.
    #[serde(default, skip_serializing_if = "is_default")]
    pub create_database: bool,
    /// Whether it may create roles.
    #[serde(default, skip_serializing_if = "is_default")]
    pub create_role: bool,
    /// Checks its password. `None` if it has no password. It then cannot log in where one is required.
    #[serde(default, skip_serializing_if = "is_default")]
    pub verifier: Option<Verifier>,
    /// Its further attributes, and its memberships.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: RoleOptions,
}

impl Principal {
    /// Returns the superuser with the verifier that `init` has created.
    pub fn superuser(verifier: Option<Verifier>) -> Self {
        Self {
            oid: SUPERUSER_OID,
            name: SUPERUSER.to_owned(),
            superuser: true,
            login: true,
            create_database: true,
            create_role: true,
            options: RoleOptions {
                replication: true,
                bypasses_policies: true,
                ..RoleOptions::default()
            },
            verifier,
        }
    }

    /// A role without any attribute.
    pub fn plain(oid: u32, name: &str) -> Self {
        Self {
            oid,
            name: name.to_owned(),
            superuser: false,
            login: false,
            create_database: false,
            create_role: false,
            verifier: None,
            options: RoleOptions::default(),
        }
    }
}

/// Further attributes of a role.
#[derive(Clone, Debug, Default, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleOptions {
    /// NOINHERIT.
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_inherit: bool,
    /// REPLICATION. It permits nothing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replication: bool,
    /// BYPASSRLS.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bypasses_policies: bool,
    /// Most sessions on one node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub connection_limit: Option<u32>,
    /// When the password expires, as a `timestamptz`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub valid_until: Option<i64>,
    /// The roles that were granted to this one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub member_of: Vec<RoleGrant>,
}

/// A membership.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleGrant {
    /// The granted role.
    pub role: u32,
    /// The role that has granted it.
    pub grantor: u32,
    /// The member may grant it to others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub admin: bool,
    /// The member has its privileges. Without a value the member's attribute decides.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inherit: Option<bool>,
    /// The member may use SET ROLE.
    #[serde(default, skip_serializing_if = "is_default")]
    pub set: bool,
}
