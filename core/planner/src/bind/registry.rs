//! Overload resolution for functions and operators.
//!
//! # Source
//!
//! PostgreSQL 15, chapters 10.2 and 10.3, and `func_select_candidate`.

use super::operator::without_catalog;
use crate::catalog::routine::RoutineDescriptor;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_value::functions::{self, FunctionDef};
use shardforge_value::types::compound::range::RangeFamily;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType, can_cast};
use std::rc::Rc;

/// An overload whose parameter list is expanded to a number of arguments.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) function: &'static FunctionDef,
    pub(super) args: Vec<DataType>,
    pub(super) returns: DataType,
    /// The user-defined routine that `function` calls.
    pub(super) routine: Option<Rc<RoutineDescriptor>>,
    /// The OID of the user-defined operator.
    pub(super) operator: Option<u32>,
    /// The positions in `args` that are the base types of domains. They are neither exact nor preferred.
    pub(super) domains: Vec<usize>,
}

/// The result of overload resolution.
#[derive(Debug)]
pub(super) enum Choice {
    One(Box<Candidate>),
    Ambiguous,
    Nothing,
}

/// Chooses the overload of operator `op` for these operand types. A prefix operator has one operand.
/// `exists` returns whether the function with an OID is available. That of an extension may not be.
pub(super) fn choose_operator(
    op: &str,
    types: &[DataType],
    exists: impl Fn(u32) -> bool,
) -> Choice {
    let mut candidates: Vec<_> = functions::operators(without_catalog(op))
        .iter()
        .filter(|def| def.function.args.len() == types.len() && exists(def.function.oid))
        .filter_map(|def| Candidate::new(def.function, def.function.args))
        .filter(|candidate| polymorphs_agree(&candidate.args, types))
        .collect();
    // An operand without a type is assumed to have the type of the other one.
    let assumed: Vec<DataType> = match types {
        [left, right] if *left == DataType::Unknown && *right != DataType::Unknown => {
            vec![right.clone(), right.clone()]
        }
        [left, right] if *right == DataType::Unknown && *left != DataType::Unknown => {
            vec![left.clone(), left.clone()]
        }
        _ => types.to_vec(),
    };
    // A literal beside an array or a range is assumed to be one too. Only `ltree[]` has such operators of its own.
    let general = if assumed[0].element().is_some() {
        Some(DataType::AnyArray)
    } else {
        assumed[0].range_kind().map(DataType::compound)
    };
    let is_general =
        |candidate: &Candidate| candidate.args.iter().all(|arg| Some(arg) == general.as_ref());
    let is_exact = |candidate: &Candidate| {
        candidate.args.iter().zip(types).any(|(arg, ty)| arg == ty && ty.oid() == oid::LTREE_ARRAY)
    };
    if types.contains(&DataType::Unknown)
        && candidates.iter().any(is_general)
        && !candidates.iter().any(is_exact)
    {
        candidates.retain(is_general);
    }
    choose(candidates, types, &assumed)
}

/// Whether the argument for `anyelement` has the element type of the argument for `anyarray`.
fn polymorphs_agree(args: &[DataType], types: &[DataType]) -> bool {
    let of = |wanted: &DataType| {
        let mut pairs = args.iter().zip(types).filter(|(arg, _)| *arg == wanted);
        pairs.next().map(|(_, ty)| ty)
    };
    if let Some(family) = family_of(args, types) {
        // A literal beside a range is a range.
        let agrees = |(arg, ty): (&DataType, &DataType)| match arg {
            DataType::AnyElement => {
                *ty != DataType::Unknown && can_cast(ty, &family.bound, CastContext::Implicit)
            }
            _ => ty.range_family().is_none_or(|other| other == family),
        };
        return args.iter().zip(types).all(agrees);
    }
    if let Some(held) = nested_element(args, types) {
        return args.iter().zip(types).all(|(arg, ty)| match arg {
            _ if *ty == DataType::Unknown => true,
            DataType::AnyArray => ty.is_nested(),
            DataType::AnyElement => ty.oid() == held.oid(),
            _ => true, // is independent of the array
        });
    }
    match (of(&DataType::AnyElement), of(&DataType::AnyArray).and_then(DataType::element)) {
        (Some(element), Some(held)) => !matches!(element, DataType::Array(_)) || *element == held,
        _ => true, // only one of the two, or an array without a type
    }
}

/// Returns the element type of an argument for `anyarray` whose elements are arrays.
fn nested_element(args: &[DataType], types: &[DataType]) -> Option<DataType> {
    types
        .iter()
        .zip(args)
        .find(|(ty, arg)| ty.is_nested() && **arg == DataType::AnyArray)?
        .0
        .element()
}

/// Returns the family of the first argument for `anyrange` or `anymultirange` that has a type.
fn family_of(args: &[DataType], types: &[DataType]) -> Option<RangeFamily> {
    let is_range = |arg: &DataType| matches!(arg.oid(), oid::ANYRANGE | oid::ANYMULTIRANGE);
    args.iter().zip(types).filter(|(arg, _)| is_range(arg)).find_map(|(_, ty)| ty.range_family())
}

/// Chooses the overload of function `name` for these argument types.
pub(super) fn choose_function(name: &str, types: &[DataType]) -> Choice {
    let candidates = functions::candidates(name)
        .iter()
        .filter_map(|def| spelled_out(def, types.len()))
        .collect();
    choose(candidates, types, types)
}

/// Returns a function as a candidate for `count` arguments, or `None` if it cannot take that many.
pub(super) fn spelled_out(def: &'static FunctionDef, count: usize) -> Option<Candidate> {
    match def.args.split_last() {
        Some((last, fixed)) if def.variadic && fixed.len() <= count => {
            let element = DataType::from_oid(*last, -1)?.element().map_or(*last, |ty| ty.oid());
            let mut oids = fixed.to_vec();
            oids.resize(count, element);
            Candidate::new(def, &oids)
        }
        _ if def.args.len() == count => Candidate::new(def, def.args),
        _ => None, // another number of arguments
    }
}

/// Whether a pseudo-type stands for the type of an argument. The range and `anycompatible` pseudo-types do not count.
pub(super) fn is_polymorphic(ty: &DataType) -> bool {
    matches!(
        ty,
        DataType::Any
            | DataType::AnyElement
            | DataType::AnyArray
            | DataType::AnyNonArray
            | DataType::AnyEnum
    )
}

/// Chooses the best candidate for arguments of `types`. `assumed` replaces `types` only in the test for an exact match.
/// For an operator, it gives an untyped operand the type of the other one.
pub(super) fn choose(
    mut candidates: Vec<Candidate>,
    types: &[DataType],
    assumed: &[DataType],
) -> Choice {
    // A candidate with exactly the assumed types wins.
    let exact = |candidate: &Candidate| {
        candidate.domains.is_empty()
            && candidate.args.iter().zip(assumed).all(|(arg, ty)| arg.oid() == ty.oid())
    };
    if let Some(at) = candidates.iter().position(exact) {
        return Choice::One(Box::new(candidates.swap_remove(at)));
    }

    // Keep the candidates to which all arguments can be cast implicitly.
    candidates.retain(|candidate| {
        let args = candidate.args.iter().zip(types);
        args.clone().all(|(arg, ty)| can_cast(ty, arg, CastContext::Implicit))
    });

    // Keep those with the most exact matches, and then those with the most preferred types.
    for round in [Round::Exact, Round::Preferred] {
        if candidates.len() <= 1 {
            break;
        }
        let score = |candidate: &Candidate| {
            let args = candidate.args.iter().zip(types).enumerate();
            args.filter(|(at, (arg, ty))| round.counts(arg, ty) && !candidate.domains.contains(at))
                .count()
        };
        let best = candidates.iter().map(score).max().unwrap_or(0);
        candidates.retain(|candidate| score(candidate) == best);
    }

    // Decide the untyped arguments by type category, and then by the type of the other arguments.
    if 1 < candidates.len() {
        by_category(&mut candidates, types);
    }
    if 1 < candidates.len() {
        by_known_type(&mut candidates, types);
    }
    match (candidates.pop(), candidates.is_empty()) {
        (Some(candidate), true) => Choice::One(Box::new(candidate)),
        (Some(_), false) => Choice::Ambiguous,
        (None, _) => Choice::Nothing,
    }
}

/// Which arguments count in favour of a candidate.
#[derive(Clone, Copy)]
enum Round {
    Exact,
    Preferred,
}

impl Round {
    fn counts(self, arg: &DataType, ty: &DataType) -> bool {
        if *ty == DataType::Unknown {
            return false;
        }
        let same = arg.oid() == ty.oid();
        match self {
            Self::Exact => same,
            Self::Preferred => same || (arg.is_preferred() && arg.category() == ty.category()),
        }
    }
}

/// Chooses a type category for each argument without a type, and keeps the candidates that accept it. The
/// category is string if a candidate accepts that, otherwise the one that all candidates have in common.
fn by_category(candidates: &mut Vec<Candidate>, types: &[DataType]) {
    for (at, ty) in types.iter().enumerate() {
        if *ty != DataType::Unknown {
            continue;
        }
        let mut categories = candidates.iter().map(|candidate| candidate.args[at].category());
        let first = categories.next().unwrap_or(b'S');
        let category = if first == b'S' || categories.clone().any(|other| other == b'S') {
            b'S'
        } else if categories.all(|other| other == first) {
            first
        } else {
            return;
        };
        candidates.retain(|candidate| candidate.args[at].category() == category);
        let is_preferred = |candidate: &Candidate| {
            candidate.args[at].is_preferred() && !candidate.domains.contains(&at)
        };
        if candidates.iter().any(is_preferred) {
            candidates.retain(is_preferred);
        }
    }
}

/// If all arguments with a type have the same one, keeps the candidates that accept it for the others, too.
fn by_known_type(candidates: &mut Vec<Candidate>, types: &[DataType]) {
    let mut known = types.iter().filter(|ty| **ty != DataType::Unknown);
    let Some(first) = known.next() else { return };
    if !types.contains(&DataType::Unknown) || known.any(|ty| ty.oid() != first.oid()) {
        return;
    }
    let accepts = |candidate: &Candidate| {
        candidate.args.iter().all(|arg| can_cast(first, arg, CastContext::Implicit))
    };
    if candidates.iter().filter(|candidate| accepts(candidate)).count() == 1 {
        candidates.retain(accepts);
    }
}

impl Candidate {
    /// Returns a candidate whose parameters have the types `oids`. Returns `None` if one of them or the result is no built-in type.
    pub(super) fn new(function: &'static FunctionDef, oids: &[u32]) -> Option<Self> {
        let mut args = Vec::with_capacity(oids.len());
        for oid in oids {
            args.push(DataType::from_oid(*oid, -1)?);
        }
        let returns = DataType::from_oid(function.returns, -1)?;
        Some(Self { function, args, returns, routine: None, operator: None, domains: Vec::new() })
    }

    /// Replaces pseudo-types in the parameters and in the result by the types of the arguments.
    ///
    /// # Errors
    ///
    /// 42704 if a type would be an array of arrays.
    pub(super) fn resolve_types(&mut self, types: &[DataType]) -> Result<(), SqlError> {
        let mut element = None;
        if let Some(family) = family_of(&self.args, types) {
            for ty in self.args.iter_mut().chain([&mut self.returns]) {
                match ty.oid() {
                    oid::ANYRANGE => *ty = family.range.clone(),
                    oid::ANYMULTIRANGE => *ty = family.multirange.clone(),
                    _ => {}
                }
            }
            element = Some(family.bound);
        }
        for (arg, ty) in self.args.iter().zip(types) {
            if *ty == DataType::Unknown {
                continue;
            }
            match arg {
                DataType::AnyElement | DataType::AnyNonArray | DataType::AnyEnum => {
                    element.get_or_insert(ty.without_modifier());
                }
                DataType::AnyArray => {
                    element = element.or_else(|| ty.element());
                }
                _ => {} // determines no type
            }
        }
        let nested = nested_element(&self.args, types);
        let is_flat = nested.is_none();
        let mut element = nested.or(element).unwrap_or(DataType::Text);
        // The length or scale of one argument applies neither to another one nor to a result of both.
        if 1 < self.args.iter().filter(|arg| is_polymorphic(arg)).count() {
            element = element.without_modifier();
        }
        let has_array =
            self.returns == DataType::AnyArray || self.args.contains(&DataType::AnyArray);
        if has_array && is_flat && matches!(element, DataType::Array(_)) {
            let message = format!("could not find array type for data type {}", element.name());
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        }
        // A literal in `vector @> '1 2'` has the form of the vector.
        let is_vector =
            |argument: &&DataType| matches!(argument, DataType::Int2Vector | DataType::OidVector);
        let vector = types.iter().find(is_vector).filter(|_| self.returns == DataType::Bool);
        for (arg, ty) in self.args.iter_mut().zip(types) {
            *arg = match arg {
                DataType::Any if *ty == DataType::Unknown => DataType::Text,
                DataType::Any => ty.clone(),
                DataType::AnyElement | DataType::AnyNonArray | DataType::AnyEnum => element.clone(),
                // The cast of an `int2vector` or an `oidvector` gives the value its lower bound.
                DataType::AnyArray if is_flat && let Some(element_type) = ty.element() => {
                    DataType::array_of(element_type)
                }
                DataType::AnyArray if let Some(vector_type) = vector => vector_type.clone(),
                DataType::AnyArray => DataType::array_of(element.clone()),
                _ => continue, // not a pseudo-type
            };
        }
        if is_polymorphic(&self.returns) {
            self.returns = match self.returns {
                DataType::AnyArray => DataType::array_of(element),
                _ => element,
            };
        }
        Ok(())
    }
}
