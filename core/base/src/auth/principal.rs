//! Principals: roles that can log in and own objects.

use serde::{Deserialize, Serialize};

use super::scram::Verifier;

/// Name of the superuser that every new cluster has.
pub const SUPERUSER: &str = "postgres";
/// The superuser's object identifier, as in PostgreSQL.
pub const SUPERUSER_OID: u32 = 10;

/// A role.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Principal {
    /// Its object identifier.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// Whether it has all permissions.
    pub superuser: bool,
    /// Whether it may connect.
    pub login: bool,
    /// Whether it may create databases.
    pub create_database: bool,
    /// Whether it may create roles.
    pub create_role: bool,
    /// Checks its password. `None` if it has no password. It then cannot log in where one is required.
    pub verifier: Option<Verifier>,
    /// What version 2 of the format adds.
    #[serde(skip)]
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
pub struct RoleOptions {
    /// NOINHERIT.
    pub no_inherit: bool,
    /// REPLICATION. It permits nothing.
    pub replication: bool,
    /// BYPASSRLS.
    pub bypasses_policies: bool,
    /// Most sessions on one node.
    pub connection_limit: Option<u32>,
    /// When the password expires, as a `timestamptz`.
    pub valid_until: Option<i64>,
    /// The roles that were granted to this one.
    pub member_of: Vec<RoleGrant>,
}

/// A membership.
#[derive(Clone, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct RoleGrant {
    /// The granted role.
    pub role: u32,
    /// The role that has granted it.
    pub grantor: u32,
    /// The member may grant it to others.
    pub admin: bool,
    /// The member has its privileges. Without a value the member's attribute decides.
    pub inherit: Option<bool>,
    /// The member may use SET ROLE.
    pub set: bool,
}
