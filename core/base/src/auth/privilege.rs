//! Privileges as bits, and the lists that grant them.
//!
//! # Source
//!
//! PostgreSQL 15, section 5.7.

use crate::privilege::NAMES;

/// A set of privileges.
pub type Rights = u16;

pub const INSERT: Rights = 1 << 0;
pub const SELECT: Rights = 1 << 1;
pub const UPDATE: Rights = 1 << 2;
pub const DELETE: Rights = 1 << 3;
pub const TRUNCATE: Rights = 1 << 4;
pub const REFERENCES: Rights = 1 << 5;
pub const TRIGGER: Rights = 1 << 6;
pub const EXECUTE: Rights = 1 << 7;
pub const USAGE: Rights = 1 << 8;
pub const CREATE: Rights = 1 << 9;
pub const TEMPORARY: Rights = 1 << 10;
pub const CONNECT: Rights = 1 << 11;
pub const OF_COLUMNS: Rights = INSERT | SELECT | UPDATE | REFERENCES;

/// The grantee `PUBLIC`.
pub const EVERY_ROLE: u32 = 0;
/// Stands for the owner of the object, so that a change of the owner changes no list.
pub const OWNER: u32 = u32::MAX;

/// The privilege with this keyword.
pub fn named(word: &str) -> Option<Rights> {
    let word = if word.eq_ignore_ascii_case("temp") { "TEMPORARY" } else { word };
    NAMES.iter().position(|(_, name)| name.eq_ignore_ascii_case(word)).map(|at| 1 << at)
}

/// The members of a set: bit, letter and keyword.
pub fn each(rights: Rights) -> impl Iterator<Item = (Rights, char, &'static str)> {
    (0..)
        .zip(NAMES)
        .map(|(at, (letter, word))| (1 << at, letter, word))
        .filter(move |(bit, ..)| rights & bit != 0)
}

/// Objects with the same privileges.
#[derive(
    Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, serde::Serialize, serde::Deserialize,
)]
pub enum SecuredKind {
    /// Tables and views.
    Table,
    /// Sequences.
    Sequence,
    /// Functions and procedures.
    Routine,
    /// Types and domains.
    Type,
    /// Schemas.
    Schema,
    /// Databases.
    Database,
    /// Large objects.
    LargeObject,
}

impl SecuredKind {
    /// What ALL PRIVILEGES means.
    pub fn all(self) -> Rights {
        match self {
            Self::Table => OF_COLUMNS | DELETE | TRUNCATE | TRIGGER,
            Self::Sequence => SELECT | UPDATE | USAGE,
            Self::Routine => EXECUTE,
            Self::LargeObject => SELECT | UPDATE,
            Self::Type => USAGE,
            Self::Schema => USAGE | CREATE,
            Self::Database => CREATE | TEMPORARY | CONNECT,
        }
    }

    /// The list of a new object.
    pub fn default_list(self) -> Vec<AclItem> {
        let public = match self {
            Self::Routine | Self::Type | Self::Database => self.all() & !CREATE,
            Self::Table | Self::Sequence | Self::Schema | Self::LargeObject => 0,
        };
        merged([AclItem::from_owner(EVERY_ROLE, public), AclItem::from_owner(OWNER, self.all())])
    }
}

/// What one role has granted to another.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct AclItem {
    /// The role that has the privileges.
    pub grantee: u32,
    /// The role that has granted them.
    pub grantor: u32,
    /// The privileges.
    pub rights: Rights,
    /// Those that the grantee may grant to others.
    pub options: Rights,
}

impl AclItem {
    pub fn from_owner(grantee: u32, rights: Rights) -> Self {
        Self { grantee, grantor: OWNER, rights, options: 0 }
    }
}

/// Joins items of the same roles and drops empty ones.
pub fn merged(items: impl IntoIterator<Item = AclItem>) -> Vec<AclItem> {
    let mut list: Vec<AclItem> = Vec::new();
    for item in items.into_iter().filter(|item| item.rights != 0) {
        match list.iter_mut().find(|old| (old.grantee, old.grantor) == (item.grantee, item.grantor))
        {
            Some(old) => {
                (old.rights, old.options) = (old.rights | item.rights, old.options | item.options)
            }
            None => list.push(item),
        }
    }
    list
}
