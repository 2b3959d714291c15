//! Syntax trees of statements for privileges, memberships, ownership and policies.

use super::{Name, ObjectName, RoutineName, SourceExpr, StorageOption};
use shardforge_base::auth::privilege::{Rights, SecuredKind};

/// The objects of GRANT or REVOKE.
#[derive(Clone, Debug, PartialEq)]
pub enum GrantTarget {
    /// By their names.
    Named(Vec<ObjectName>),
    /// Large objects by their OIDs.
    LargeObjects(Vec<u32>),
    /// By their signatures.
    Routines(Vec<RoutineName>),
    /// All objects in these schemas. For routines, only those of this kind, unless it is `routine`.
    InSchemas(Vec<Name>, String),
    /// Objects that these roles create later in these schemas.
    Defaults(Vec<Name>, Vec<Name>),
}

/// GRANT or REVOKE of privileges.
#[derive(Clone, Debug, PartialEq)]
pub struct PrivilegeChange {
    /// Otherwise it is REVOKE.
    pub is_grant: bool,
    /// Each privilege with its columns. No privilege means ALL.
    pub rights: Vec<(Option<Rights>, Vec<Name>)>,
    /// The kind of the objects.
    pub kind: SecuredKind,
    /// The objects.
    pub target: GrantTarget,
    /// The roles.
    pub grantees: Vec<Name>,
    /// WITH GRANT OPTION, or GRANT OPTION FOR.
    pub option: bool,
    /// CASCADE.
    pub cascade: bool,
    /// GRANTED BY.
    pub grantor: Option<Name>,
    /// ON DOMAIN.
    pub is_of_domains: bool,
}

/// GRANT or REVOKE of roles.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MemberChange {
    /// Otherwise it is REVOKE.
    pub is_grant: bool,
    /// The granted roles.
    pub roles: Vec<Name>,
    /// Their members.
    pub members: Vec<Name>,
    /// New values of ADMIN, INHERIT and SET.
    pub options: [Option<bool>; 3],
    /// GRANTED BY.
    pub grantor: Option<Name>,
}

/// The properties of a policy that cannot be altered.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct NewPolicy {
    /// The commands to which it applies.
    pub commands: Rights,
    /// AS RESTRICTIVE.
    pub is_restrictive: bool,
}

/// CREATE POLICY or ALTER POLICY.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyDefinition {
    /// What only CREATE POLICY can set.
    pub new: Option<NewPolicy>,
    /// RENAME TO.
    pub renamed: Option<Name>,
    /// TO.
    pub roles: Vec<Name>,
    /// USING and WITH CHECK.
    pub conditions: [Option<SourceExpr>; 2],
}

/// A change of row-level security.
#[derive(Clone, Debug, PartialEq)]
pub enum PolicyChange {
    /// ENABLE or DISABLE.
    Enable(bool),
    /// FORCE or NO FORCE.
    Force(bool),
    /// A new or changed policy.
    Define(Name, Box<PolicyDefinition>),
    /// DROP POLICY, with IF EXISTS.
    Drop(Name, bool),
}

/// A statement that changes what roles may do.
#[derive(Clone, Debug, PartialEq)]
pub enum SecurityStatement {
    /// Privileges.
    Privileges(PrivilegeChange),
    /// Memberships.
    Members(MemberChange),
    /// The same with ALTER GROUP.
    Group(MemberChange),
    /// The policies of a table.
    Policies(ObjectName, Vec<PolicyChange>),
    /// REASSIGN OWNED BY these roles TO that one.
    Reassign(Vec<Name>, Name),
    /// DROP OWNED, with CASCADE.
    DropOwned(Vec<Name>, bool),
    /// ALTER LARGE OBJECT … OWNER TO.
    LargeObjectOwner(u32, Name),
    /// COMMENT ON LARGE OBJECT. An empty text removes the comment.
    LargeObjectComment(u32, String),
    /// ALTER DATABASE … OWNER TO.
    DatabaseOwner(Name, Name),
    /// ALTER DATABASE with a new name, or with options.
    AlterDatabase(Name, Option<Name>, Vec<StorageOption>),
}

impl SecurityStatement {
    pub fn tag(&self) -> &'static str {
        match self {
            Self::Privileges(PrivilegeChange { target: GrantTarget::Defaults(..), .. }) => {
                "ALTER DEFAULT PRIVILEGES"
            }
            Self::Privileges(change) if change.is_grant => "GRANT",
            Self::Privileges(_) => "REVOKE",
            Self::Members(change) if change.is_grant => "GRANT ROLE",
            Self::Members(_) => "REVOKE ROLE",
            Self::Policies(_, changes) => match changes.first() {
                Some(PolicyChange::Define(_, policy)) if policy.new.is_some() => "CREATE POLICY",
                Some(PolicyChange::Define(..)) => "ALTER POLICY",
                Some(PolicyChange::Drop(..)) => "DROP POLICY",
                _ => "ALTER TABLE",
            },
            Self::LargeObjectOwner(..) => "ALTER LARGE OBJECT",
            Self::LargeObjectComment(..) => "COMMENT",
            Self::Group(_) => "ALTER ROLE",
            Self::Reassign(..) => "REASSIGN OWNED",
            Self::DropOwned(..) => "DROP OWNED",
            Self::DatabaseOwner(..) | Self::AlterDatabase(..) => "ALTER DATABASE",
        }
    }
}
