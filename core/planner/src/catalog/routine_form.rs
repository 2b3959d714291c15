//! The forms of routines. An aggregate is a routine that has the OIDs of functions in place of code.
//!
//! See `docs/decisions/0901-aggregates-operators-casts.md`.

use serde::{Deserialize, Serialize};
use shardforge_base::codec::is_default;

/// What a routine is.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum RoutineForm {
    /// A function or procedure.
    #[default]
    Code,
    /// An aggregate, and its steps for moving frames. These are only shown.
    Aggregate(Box<AggregateSteps>, Option<Box<AggregateSteps>>),
    /// A function that creates a value of a range or multirange type. It is a part of the range type.
    Constructor,
}

/// How an aggregate is computed.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AggregateSteps {
    /// OID of SFUNC.
    pub transition: u32,
    /// OID of STYPE.
    pub state: u32,
    /// OID of the user-defined type in STYPE.
    #[serde(default, skip_serializing_if = "is_default")]
    pub state_uses: Option<u32>,
    /// INITCOND
    #[serde(default, skip_serializing_if = "is_default")]
    pub initial: Option<String>,
    /// OID of FINALFUNC.
    #[serde(default, skip_serializing_if = "is_default")]
    pub finish: Option<u32>,
    /// FINALFUNC_EXTRA
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_extra: bool,
    /// OID of COMBINEFUNC, or of MINVFUNC for moving frames. It is only shown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shortcut: Option<u32>,
    /// The letter for FINALFUNC_MODIFY, and SSPACE. They are only shown.
    pub hints: (char, i32),
    /// Its further clauses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub clauses: AggregateClauses,
}

/// Further clauses of an aggregate.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AggregateClauses {
    /// For an ordered-set aggregate, the number of its parameters before ORDER BY.
    #[serde(default, skip_serializing_if = "is_default")]
    pub direct: Option<usize>,
    /// HYPOTHETICAL
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_hypothetical: bool,
    /// The OID of STYPE, if that is a domain.
    #[serde(default, skip_serializing_if = "is_default")]
    pub state_domain: Option<u32>,
    /// OID of SORTOP. It is only shown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sort_operator: Option<u32>,
}

impl RoutineForm {
    /// Whether the routine is an aggregate.
    pub fn is_aggregate(&self) -> bool {
        matches!(self, Self::Aggregate(..))
    }

    /// Returns the number of the direct arguments of an ordered-set aggregate.
    pub fn direct(&self) -> Option<usize> {
        if let Self::Aggregate(steps, _) = self { steps.clauses.direct } else { None }
    }
}
