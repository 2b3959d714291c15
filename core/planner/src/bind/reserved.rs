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
use super::extension_operator::repeats_member;
use super::operator::without_catalog;
use super::registry::{Candidate, Choice, choose};
use super::routine::caller_for;
use crate::catalog::lookup::extension_of;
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
    for (name, list) in words.filter_map(|own| own.strip_suffix(')')?.split_once('(')) {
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
    let place = |at: usize| match call.args.get(at).map(|own| &own.kind) {
        Some(ExprKind::Named { name, .. }) => all.iter().position(|own| own.name == name.text),
        _ if at < all.len() => Some(at),
        _ => all.iter().position(|own| own.is_variadic && !call.variadic),
    };
    let places = (0..count).map(place).collect::<Option<Vec<_>>>()?;
    let is_complete =
        all.iter().enumerate().all(|(at, own)| own.has_default || places.contains(&at));
    let ty = |own: &ReservedParameter| match DataType::from_oid(own.ty, -1) {
        Some(ty) if own.is_variadic && call.variadic && !ty.is_pseudo() => {
            DataType::array_of(ty).oid()
        }
        _ => own.ty,
    };
    is_complete.then(|| places.into_iter().map(|at| ty(&all[at])).collect())
}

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

/// Whether a comparison or a pattern of PostgreSQL or of an extension hides a user's operator that is called by the name `op`.
pub(super) fn is_reserved_operator(op: &str, operator: &RoutineDescriptor) -> bool {
    let types = Vec::from_iter(operator.declared_oids());
    let extension =
        types.first().copied().and_then(extension_of).filter(|_| SIGNATURES.contains_key(op));
    has_reserved_signature(op, &types) || extension.is_some_and(|own| repeats_member(operator, own))
}

/// Whether PostgreSQL has a function, a comparison or a pattern operator with exactly these types.
pub(super) fn has_reserved_signature(name: &str, types: &[u32]) -> bool {
    let mut all = SIGNATURES.get(name).into_iter().flatten();
    all.any(|own| own.iter().map(|it| &it.ty).eq(types))
}

/// Returns the types to which PostgreSQL casts the operands of a comparison. Returns `None` if its operator is polymorphic.
pub(super) fn reserved_operands(op: &str, types: &[DataType; 2]) -> Option<Vec<DataType>> {
    let known = types.iter().find(|ty| **ty != DataType::Unknown).unwrap_or(&DataType::Text);
    let assumed =
        types.each_ref().map(|ty| if *ty == DataType::Unknown { known } else { ty }.clone());
    let (op, function) = (without_catalog(op), functions::by_id(caller_for('v'))?);
    if has_reserved_signature(op, &assumed.each_ref().map(DataType::oid)) {
        return Some(assumed.into());
    }
    let all = SIGNATURES
        .get(op)?
        .iter()
        .filter_map(|own| Candidate::new(function, &[own[0].ty, own[1].ty]));
    let Choice::One(own) = choose(all.collect(), types, &assumed) else { return None };
    own.args.iter().all(|ty| !ty.is_pseudo()).then_some(own.args)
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
        let is_visible = match DataType::from_sql_name(name, &[]) {
            Ok(ty) => self.sees_type(&call.name, &ty),
            Err(_) => call.name.schema().is_none_or(|own| own.text == "pg_catalog"),
        };
        if !is_visible || self.resolved_routine(&call.name).is_some() {
            return;
        }
        routines.retain(|own| {
            self.precedes(&own.schema, function.oid)
                || !has_reserved_signature(name, &Vec::from_iter(own.declared_oids()))
        });
        let missing = signatures
            .iter()
            .filter_map(|own| Candidate::new(function, &argument_types(own, call, types.len())?))
            .filter(|own| built_in.iter().all(|other| other.args != own.args));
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
