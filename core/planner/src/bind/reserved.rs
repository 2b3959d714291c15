//! Keeps routines from taking the calls that PostgreSQL gives to a function of `pg_catalog`.
//!
//! Some of these functions are missing here, and others are casts or have a more general signature. So a role with CREATE on a
//! schema in the search path could otherwise run its code in the statements of other roles.
//!
//! # Source
//!
//! `pg_proc` and `pg_type` of PostgreSQL 15. `scripts/reserved-signatures.sh` writes `reserved.txt` from them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::LazyLock;

use super::binder::{Binder, Typed};
use super::operator::has_no_overloads;
use super::registry::{Candidate, Choice};
use super::routine::caller_for;
use crate::catalog::lookup::extension_of;
use crate::catalog::routine::RoutineDescriptor;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{ExprKind, FunctionCall};
use shardforge_value::functions;
use shardforge_value::types::DataType;

const WORDS: &str = include_str!("reserved.txt");

/// The OIDs of the parameters of each overload, by the name of the function.
static SIGNATURES: LazyLock<BTreeMap<&str, Vec<Vec<u32>>>> = LazyLock::new(|| {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    let words = WORDS.split_whitespace();
    for (name, types) in words.filter_map(|own| own.strip_suffix(')')?.split_once('(')) {
        all.entry(name).or_default().push(types.split(',').flat_map(str::parse).collect());
    }
    all
});

static TYPES: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| WORDS.split_whitespace().filter(|own| !own.ends_with(')')).collect());

/// Whether `pg_catalog` has a type with this name in PostgreSQL. A domain could otherwise stand in for one that is missing here.
pub(super) fn is_reserved_type(name: &str) -> bool {
    TYPES.contains(name)
}

/// Whether `pg_catalog` has a function with this name, here or in PostgreSQL.
pub(super) fn is_reserved_function(name: &str) -> bool {
    SIGNATURES.contains_key(name) && name != "citext"
        || functions::candidates(name).iter().any(|own| extension_of(own.oid).is_none())
}

/// Whether a comparison or a pattern of PostgreSQL hides a user's operator that is called by the name `op`.
pub(super) fn is_reserved_operator(op: &str, operator: &RoutineDescriptor) -> bool {
    let is_same = |types: &Vec<u32>| operator.declared_oids().eq(types.iter().copied());
    SIGNATURES.get(op).is_some_and(|all| all.iter().any(is_same))
}

/// Whether PostgreSQL would choose a user's operator for these types, although a built-in comparison or pattern takes them here.
pub fn is_passed_over(operator: &RoutineDescriptor) -> bool {
    let [left, right] = Vec::from_iter(operator.signature())[..] else { return false };
    has_no_overloads(&operator.name, &[left.clone(), right.clone()])
        && operator.count_domains() == 0
        // An extension has these operators itself.
        && !(extension_of(left.oid()).is_some() && (right == left || *right == DataType::Text))
        && left.user_oid().or(right.user_oid()).is_none()
        && !is_reserved_operator(&operator.name, operator)
}

impl<'a> Binder<'a> {
    /// Returns the routines that a call may refer to. A call such as `TRIM(…)` or `COALESCE(…)` refers to none, unless an
    /// earlier program has stored it so.
    pub(super) fn routines_for(
        &self,
        call: &FunctionCall,
    ) -> Result<Vec<&'a Rc<RoutineDescriptor>>, SqlError> {
        if call.is_keyword && self.resolved_routine(&call.name).is_none() {
            return Ok(Vec::new());
        }
        self.routines_named(&call.name)
    }

    /// Removes the routines that lose a call against the functions of PostgreSQL. `built_in` are the candidates that exist here.
    pub(super) fn remove_reserved(
        &self,
        call: &FunctionCall,
        built_in: &[Candidate],
        routines: &mut Vec<&Rc<RoutineDescriptor>>,
        (args, types): (&[Typed], &[DataType]),
    ) {
        let name = call.name.name().text.as_str();
        let (Some(signatures), Some(function)) =
            (SIGNATURES.get(name), functions::by_id(caller_for('v')))
        else {
            return;
        };
        let is_visible = match DataType::from_sql_name(name, &[]) {
            Ok(ty) => self.sees_type(&call.name, &ty),
            Err(_) => call.name.schema().is_none_or(|own| own.text == "pg_catalog"),
        };
        if !is_visible
            || call.variadic
            || self.resolved_routine(&call.name).is_some()
            || call.args.iter().any(|own| matches!(own.kind, ExprKind::Named { .. }))
        {
            return;
        }
        routines.retain(|own| {
            self.precedes_built_ins(&own.schema)
                || !signatures.iter().any(|other| own.declared_oids().eq(other.iter().copied()))
        });
        let missing = signatures
            .iter()
            .filter(|own| own.len() == types.len())
            .filter_map(|own| Candidate::new(function, own))
            .filter(|own| built_in.iter().all(|other| other.args != own.args));
        let all = built_in.iter().cloned().chain(missing).collect();
        let is_lost = match self.choose_call(call, all, routines, (args, types)) {
            Choice::One(chosen) => chosen.routine.is_none(),
            // A routine can also win only because its rival is missing here.
            Choice::Ambiguous => matches!(
                self.choose_call(call, built_in.to_vec(), routines, (args, types)),
                Choice::One(_)
            ),
            Choice::Nothing => false,
        };
        if is_lost {
            routines.clear();
        }
    }
}
