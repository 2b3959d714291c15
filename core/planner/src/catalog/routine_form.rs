//! Aggregates, operators and casts. Each is a routine that has the OIDs of functions in place of code.
//!
//! See `docs/decisions/0901-aggregates-operators-casts.md`.

use super::collation::CollationDefinition;
use serde::{Deserialize, Serialize};
use shardforge_base::codec::is_default;
use shardforge_parser::ast::RoutineKind;
use shardforge_value::types::CastContext;

/// What a routine is.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum RoutineForm {
    /// A function or procedure.
    #[default]
    Code,
    /// An aggregate, and its steps for moving frames. These are only shown.
    Aggregate(Box<AggregateSteps>, Option<Box<AggregateSteps>>),
    /// An operator, with its function.
    Operator(u32, Box<OperatorHints>),
    /// A cast from the type of the first parameter to that of the second. Without a function it converts the text.
    Cast(Option<u32>, CastContext),
    /// A function that creates a value of a range or multirange type. It is a part of the range type.
    Constructor,
    /// A collation. It has no parameters.
    Collation(Box<CollationDefinition>),
    /// A text search configuration.
    Configuration(super::text_search::StoredMapping),
    /// A text search dictionary: the OID of its template, and the names and values of its options.
    Dictionary(u32, Vec<(String, String)>),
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

impl RoutineForm {
    /// Whether the routine is an aggregate.
    pub fn is_aggregate(&self) -> bool {
        matches!(self, Self::Aggregate(..))
    }

    /// Returns the number of the direct arguments of an ordered-set aggregate.
    pub fn direct(&self) -> Option<usize> {
        if let Self::Aggregate(steps, _) = self { steps.clauses.direct } else { None }
    }

    /// Returns the kind of a collation or of an object of text search.
    pub fn linguistic_kind(&self) -> Option<RoutineKind> {
        match self {
            Self::Collation(_) => Some(RoutineKind::Collation),
            Self::Configuration(_) => Some(RoutineKind::Configuration),
            Self::Dictionary(..) => Some(RoutineKind::Dictionary),
            _ => None,
        }
    }

    /// Whether a call can name the routine. It then has a row in `pg_proc`.
    pub fn is_callable(&self) -> bool {
        matches!(self, Self::Code | Self::Constructor | Self::Aggregate(..))
    }

    /// Returns the OID of the system table that lists the routine.
    pub fn class(&self) -> u32 {
        match self {
            Self::Code | Self::Constructor | Self::Aggregate(..) => 1255,
            Self::Operator(..) => 2617,
            Self::Cast(..) => 2605,
            Self::Collation(_) => 3456,
            Self::Configuration(_) => 3602,
            Self::Dictionary(..) => 3600,
        }
    }

    /// Returns the OIDs of the user-defined objects in it.
    pub fn uses(&self) -> Vec<u32> {
        self.parts().filter(|oid| super::descriptor::FIRST_USER_OID <= *oid).collect()
    }

    /// Returns the OIDs of all objects in it.
    pub fn parts(&self) -> impl Iterator<Item = u32> {
        let all = match self {
            Self::Code | Self::Constructor | Self::Collation(_) => Vec::new(),
            Self::Dictionary(template, _) => vec![Some(*template)],
            Self::Configuration(all) => all.values().flatten().copied().map(Some).collect(),
            Self::Aggregate(plain, moving) => moving
                .iter()
                .chain([plain])
                .flat_map(|steps| {
                    [
                        Some(steps.transition),
                        steps.state_uses,
                        steps.finish,
                        steps.shortcut,
                        steps.clauses.sort_operator,
                    ]
                })
                .collect(),
            Self::Operator(function, _) => vec![Some(*function)],
            Self::Cast(function, _) => vec![*function],
        };
        all.into_iter().flatten()
    }
}
