//! The casts of users. See `docs/decisions/0901-aggregates-operators-casts.md`.

use shardforge_base::format::{self, Format};
use shardforge_base::key::Key;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::defined::DeclaredType;
use super::snapshot::Catalog;
use super::system_table::{Descriptor, SystemTable};
use shardforge_value::types::CastContext;

/// A cast between two types.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CastDescriptor {
    /// Its number.
    pub oid: u32,
    /// The OID of its database.
    pub database: u32,
    /// The OID of its owner.
    pub owner: u32,
    /// The type of the given values.
    pub source: DeclaredType,
    /// The type of the results.
    pub target: DeclaredType,
    /// How it converts a value.
    pub method: CastMethod,
    /// Where it applies.
    pub context: CastContext,
}

/// How a cast converts a value.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum CastMethod {
    /// WITH FUNCTION, and the OID of that function.
    Function(u32),
    /// WITHOUT FUNCTION: it reads the binary format of one type as that of the other.
    Binary,
    /// WITH INOUT: it converts the text of the value.
    Text,
}

impl CastDescriptor {
    /// Returns the OIDs of the declared source and target types.
    pub fn declared_oids(&self) -> [u32; 2] {
        [self.source.oid(), self.target.oid()]
    }
}

impl Descriptor for CastDescriptor {
    const TABLE: SystemTable = SystemTable::Casts;
    const FORMAT: Format = format::CAST;
    crate::named_codec!();

    fn key(&self) -> Key {
        Self::TABLE.key_in(self.database, &[&self.source.key(), &self.target.key()])
    }
}

impl Catalog {
    /// Returns the casts that the statements of a database can use.
    pub fn casts(&self, database: u32) -> impl Iterator<Item = &Rc<CastDescriptor>> {
        self.present().all_defined(database)
    }
}
