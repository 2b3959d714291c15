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
use super::extension_operator::repeats_operator;
use super::operator::without_catalog;
use super::registry::{Candidate, Choice, choose};
use super::routine::caller_for;
use crate::catalog::lookup::extension_of;
use crate::catalog::operator::OperatorDescriptor;
use crate::catalog::routine::RoutineDescriptor;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{ExprKind, FunctionCall};
use shardforge_value::functions;
use shardforge_value::types::DataType;

const WORDS: &str = include_str!("reserved.txt");

/// A parameter of one of PostgreSQL's functions. The file has `[name:]oid`, followed by `?` for a default or by `*` for VARIADIC.
struct ReservedParameter {
    name: &'static str,
    /// For VARIADIC, the type of an element.
    ty: u32,
    has_default: bool,
    is_variadic: bool,
}

/// The parameters of each overload, by the name of the function or operator.
static SIGNATURES: LazyLock<BTreeMap<&str, Vec<Vec<ReservedParameter>>>> = LazyLock::new(|| {
    let parameter = |word: &'static str| {
        let (name, rest) = word.split_once(':').unwrap_or(("", word));
        let ty = rest.trim_end_matches(['?', '*']).parse().ok()?;
        Some(ReservedParameter {
            name,
            ty,
            has_default: rest.contains('?'),
            is_variadic: rest.contains('*'),
        })
    };
    let mut all = BTreeMap::<_, Vec<_>>::new();
    let words = WORDS.split_whitespace();
    for (name, list) in words.filter_map(|word| word.strip_suffix(')')?.split_once('(')) {
        all.entry(name).or_default().push(list.split(',').filter_map(parameter).collect());
    }
    all
});

/// Returns the types that an overload has for the `count` arguments of a call, or `None` if it cannot take them.
fn argument_types(
    all: &[ReservedParameter],
    call: &FunctionCall,
    count: usize,
) -> Option<Vec<u32>> {
    let place = |at: usize| match call.args.get(at).map(|argument| &argument.kind) {
        Some(ExprKind::Named { name, .. }) => {
            all.iter().position(|parameter| parameter.name == name.text)
        }
        _ if at < all.len() => Some(at),
        _ => all.iter().position(|parameter| parameter.is_variadic && !call.variadic),
    };
    let places = (0..count).map(place).collect::<Option<Vec<_>>>()?;
    let is_complete =
        all.iter().enumerate().all(|(at, parameter)| parameter.has_default || places.contains(&at));
    let ty = |parameter: &ReservedParameter| match DataType::from_oid(parameter.ty, -1) {
        Some(ty) if parameter.is_variadic && call.variadic && !ty.is_pseudo() => {
            DataType::array_of(ty).oid()
        }
        _ => parameter.ty,
    };
    is_complete.then(|| places.into_iter().map(|at| ty(&all[at])).collect())
}

static TYPES: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| WORDS.split_whitespace().filter(|word| !word.ends_with(')')).collect());

/// Whether `pg_catalog` has a type with this name in PostgreSQL. A domain could otherwise stand in for one that is missing here.
pub(super) fn is_reserved_type(name: &str) -> bool {
    TYPES.contains(name)
}

/// Whether `pg_catalog` has a function with this name, here or in PostgreSQL.
/// `SIGNATURES` also lists the functions named `citext`, but these belong to an extension.
pub(super) fn is_reserved_function(name: &str) -> bool {
    SIGNATURES.contains_key(name) && name != "citext"
        || functions::candidates(name).iter().any(|function| extension_of(function.oid).is_none())
}

/// Whether a comparison or a pattern of PostgreSQL or of an extension hides a user's operator that is called by the name `op`.
pub(super) fn is_reserved_operator(op: &str, operator: &OperatorDescriptor) -> bool {
    let types = Vec::from_iter(operator.declared_oids());
    let extension =
        types.first().copied().and_then(extension_of).filter(|_| SIGNATURES.contains_key(op));
    has_reserved_signature(op, &types)
        || extension.is_some_and(|extension| repeats_operator(operator, extension))
}

/// Whether PostgreSQL has a function, a comparison or a pattern operator with exactly these types.
pub(super) fn has_reserved_signature(name: &str, types: &[u32]) -> bool {
    let mut all = SIGNATURES.get(name).into_iter().flatten();
    all.any(|signature| signature.iter().map(|parameter| &parameter.ty).eq(types))
}

/// Returns the types to which PostgreSQL casts the operands of a comparison. Returns `None` if its operator is polymorphic.
pub(super) fn reserved_operands(op: &str, types: &[DataType; 2]) -> Option<Vec<DataType>> {
    let known = types.iter().find(|ty| **ty != DataType::Unknown).unwrap_or(&DataType::Text);
    let assumed =
        types.each_ref().map(|ty| if *ty == DataType::Unknown { known } else { ty }.clone());
    let op = without_catalog(op);
    // A candidate needs a function, but only its argument types are used here. The caller of volatile routines is a placeholder.
    let function = functions::by_id(caller_for('v'))?;
    if has_reserved_signature(op, &assumed.each_ref().map(DataType::oid)) {
        return Some(assumed.into());
    }
    let all = SIGNATURES
        .get(op)?
        .iter()
        .filter_map(|signature| Candidate::new(function, &[signature[0].ty, signature[1].ty]));
    let Choice::One(chosen) = choose(all.collect(), types, &assumed) else { return None };
    chosen.args.iter().all(|ty| !ty.is_pseudo()).then_some(chosen.args)
}

impl<'a> Binder<'a> {
    /// Returns the routines that a call may refer to. A call such as `TRIM(…)` or `COALESCE(…)` refers to none.
    pub(super) fn routines_for(
        &self,
        call: &FunctionCall,
    ) -> Result<Vec<&'a Rc<RoutineDescriptor>>, SqlError> {
        if call.is_keyword {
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
        args: &[Typed],
        types: &[DataType],
    ) {
        let name = call.name.name().text.as_str();
        let (Some(signatures), Some(function)) =
            (SIGNATURES.get(name), functions::by_id(caller_for('v')))
        else {
            return;
        };

        // Nothing changes if the call cannot refer to a built-in function, or is already resolved.
        let is_visible = match DataType::from_sql_name(name, &[]) {
            Ok(ty) => self.sees_type(&call.name, &ty),
            Err(_) => call.name.schema().is_none_or(|schema| schema.text == "pg_catalog"),
        };
        if !is_visible || self.resolved_routine(&call.name).is_some() {
            return;
        }

        // A reserved signature hides a routine with the same types, unless the routine's schema comes first.
        routines.retain(|routine| {
            self.precedes(&routine.schema, function.oid)
                || !has_reserved_signature(name, &Vec::from_iter(routine.declared_oids()))
        });

        // Resolve the call as if all functions of PostgreSQL existed. Remove the routines if none of them wins.
        let missing = signatures
            .iter()
            .filter_map(|signature| {
                Candidate::new(function, &argument_types(signature, call, types.len())?)
            })
            .filter(|candidate| built_in.iter().all(|other| other.args != candidate.args));
        let all = built_in.iter().cloned().chain(missing).collect();
        let is_lost = match self.choose_call(call, all, routines, args, types) {
            Choice::One(chosen) => chosen.routine.is_none(),
            // A routine can also win only because its rival is missing here.
            Choice::Ambiguous => matches!(
                self.choose_call(call, built_in.to_vec(), routines, args, types),
                Choice::One(_)
            ),
            Choice::Nothing => false,
        };
        if is_lost {
            routines.clear();
        }
    }
}
