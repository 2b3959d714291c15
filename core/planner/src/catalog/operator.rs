//! The operators of users. See `docs/decisions/0901-aggregates-operators-casts.md`.

use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::defined::DeclaredType;
use super::snapshot::Catalog;
use super::system_table::{Descriptor, SystemTable};
use shardforge_base::codec::is_default;
use shardforge_base::format::{self, Format};
use shardforge_base::key::Key;

/// An operator. It stands for a call of its function.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OperatorDescriptor {
    /// Its number.
    pub oid: u32,
    /// The OID of its database.
    pub database: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The OID of its owner.
    pub owner: u32,
    /// The left and the right operand. A prefix operator has only one.
    pub operands: Vec<DeclaredType>,
    /// Its result.
    pub result: DeclaredType,
    /// The OID of its function.
    pub function: u32,
    /// Its further attributes.
    pub hints: OperatorHints,
}

impl OperatorDescriptor {
    /// Returns the OIDs of the declared types of its operands, which distinguish operators of the same name.
    pub fn declared_oids(&self) -> impl Iterator<Item = u32> {
        self.operands.iter().map(DeclaredType::oid)
    }

    /// Returns these OIDs as `pg_operator` has them. The left one of a prefix operator is 0.
    pub fn left_and_right(&self) -> [u32; 2] {
        self.declared_oids().fold([0, 0], |[_, left], right| [left, right])
    }

    /// Returns the number of operands with a domain.
    pub fn count_domains(&self) -> usize {
        self.operands.iter().filter(|operand| operand.domain.is_some()).count()
    }
}

impl Descriptor for OperatorDescriptor {
    const TABLE: SystemTable = SystemTable::Operators;
    const FORMAT: Format = format::OPERATOR;
    crate::named_codec!();

    fn key(&self) -> Key {
        let types = Vec::from_iter(self.operands.iter().map(DeclaredType::key));
        Self::TABLE.key_in(self.database, &[&self.schema, &self.name, &types.join(",")])
    }
}

/// The attributes of an operator for PostgreSQL's optimizer. They are only shown.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OperatorHints {
    /// The symbols of COMMUTATOR and NEGATOR.
    #[serde(default, skip_serializing_if = "is_default")]
    pub related: [Option<String>; 2],
    /// The OIDs of RESTRICT and JOIN, or 0.
    pub estimators: [u32; 2],
    /// HASHES and MERGES
    #[serde(default, skip_serializing_if = "is_default")]
    pub joins: [bool; 2],
}

/// The OIDs and names of the functions for RESTRICT and JOIN.
#[rustfmt::skip]
pub const ESTIMATORS: [(u32, &str); 30] = [
    (101, "eqsel"), (102, "neqsel"), (103, "scalarltsel"), (104, "scalargtsel"), (105, "eqjoinsel"), (106, "neqjoinsel"),
    (107, "scalarltjoinsel"), (108, "scalargtjoinsel"), (139, "areasel"), (140, "areajoinsel"), (336, "scalarlesel"),
    (337, "scalargesel"), (386, "scalarlejoinsel"), (398, "scalargejoinsel"), (1302, "contsel"), (1303, "contjoinsel"),
    (1300, "positionsel"), (1301, "positionjoinsel"), (1814, "iclikesel"), (1816, "iclikejoinsel"), (1818, "regexeqsel"), (1819, "likesel"),
    (1822, "nlikesel"), (1824, "regexeqjoinsel"), (1825, "likejoinsel"), (1828, "nlikejoinsel"), (3817, "arraycontsel"),
    (3818, "arraycontjoinsel"), (5040, "matchingsel"), (5041, "matchingjoinsel"),
];

impl Catalog {
    /// Returns the operators that the statements of a database can use.
    pub fn operators(&self, database: u32) -> impl Iterator<Item = &Rc<OperatorDescriptor>> {
        self.present().all_defined(database)
    }

    /// Whether a database has a user-defined operator or cast.
    pub fn has_operators_or_casts(&self, database: u32) -> bool {
        let now = self.present();
        !now.operators.is_empty() && self.operators(database).next().is_some()
            || !now.casts.is_empty() && self.casts(database).next().is_some()
    }
}
