//! Finds the types for which the polymorphic parameters of a function stand in a call.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Polymorphic Types".

use std::sync::Arc;

use super::binder::{Binder, Typed};
use super::types::common;
use crate::catalog::objects::TypeRules;
use crate::catalog::routine::RoutineDescriptor;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_value::functions::FunctionDef;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::range::RangeFamily;
use shardforge_value::types::record::RowType;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, can_cast};

#[derive(Clone, Copy, PartialEq)]
enum Shape {
    Element,
    NonArray,
    Enum,
    Array,
    Range,
    Multirange,
}

/// Returns the family of a polymorphic type, which is 0 for `anyelement` and 1 for `anycompatible`, and its shape.
fn family(ty: &DataType) -> Option<(usize, Shape)> {
    Some(match ty.oid() {
        oid::ANYELEMENT => (0, Shape::Element),
        oid::ANYNONARRAY => (0, Shape::NonArray),
        oid::ANYENUM => (0, Shape::Enum),
        oid::ANYARRAY => (0, Shape::Array),
        oid::ANYRANGE => (0, Shape::Range),
        oid::ANYMULTIRANGE => (0, Shape::Multirange),
        oid::ANYCOMPATIBLE => (1, Shape::Element),
        oid::ANYCOMPATIBLENONARRAY => (1, Shape::NonArray),
        oid::ANYCOMPATIBLEARRAY => (1, Shape::Array),
        oid::ANYCOMPATIBLERANGE => (1, Shape::Range),
        oid::ANYCOMPATIBLEMULTIRANGE => (1, Shape::Multirange),
        _ => return None,
    })
}

/// Whether a type is polymorphic.
pub fn is_generic(ty: &DataType) -> bool {
    family(ty).is_some()
}

/// Checks that the inputs of a routine determine a type. `what` is its purpose.
///
/// # Errors
///
/// 42P13 if they do not.
pub fn check_determined(
    ty: &DataType,
    routine: &RoutineDescriptor,
    what: &str,
) -> Result<(), SqlError> {
    let Some((group, shape)) = family(ty) else { return Ok(()) };
    let is_range = |shape| matches!(shape, Shape::Range | Shape::Multirange);
    if routine.signature().filter_map(family).any(|input_family| {
        input_family.0 == group && (!is_range(shape) || is_range(input_family.1))
    }) {
        return Ok(());
    }
    let needed = match (group, shape) {
        (0, Shape::Range | Shape::Multirange) => "anyrange or anymultirange",
        (_, Shape::Range | Shape::Multirange) => "anycompatiblerange or anycompatiblemultirange",
        (0, _) => "anyelement, anyarray, anynonarray, anyenum, anyrange, or anymultirange",
        _ => {
            "anycompatible, anycompatiblearray, anycompatiblenonarray, anycompatiblerange, or anycompatiblemultirange"
        }
    };
    Err(SqlError::new(
        sqlstate::INVALID_FUNCTION_DEFINITION,
        format!("cannot determine {what} data type"),
    )
    .detail(format!("A result of type {ty} requires at least one input of type {needed}.")))
}

/// For both families, the domain of the element type and that of the array type.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct ActualDomains([[Option<u32>; 2]; 2]);

impl ActualDomains {
    /// Derives them from the declared type and the value of each argument. Arguments with different domains have their base type.
    pub(super) fn of<'v>(
        binder: &Binder<'_>,
        args: impl Iterator<Item = (&'v DataType, &'v Typed)> + Clone,
    ) -> Self {
        Self([0, 1].map(|group| {
            let mut element = &DataType::Unknown;
            let has_nested = args.clone().any(|(declared, arg)| {
                arg.ty.is_nested() && family(declared) == Some((group, Shape::Array))
            });
            let rules = TypeRules::common(args.clone().filter_map(|(declared, arg)| {
                Some(
                    match family(declared).filter(|declared_family| declared_family.0 == group)?.1 {
                        Shape::Element | Shape::NonArray => {
                            element = if has_nested { arg.ty.innermost() } else { &arg.ty };
                            arg.rules
                        }
                        Shape::Array => binder.element_rules(arg.rules),
                        Shape::Enum | Shape::Range | Shape::Multirange => TypeRules::default(),
                    },
                )
            }));
            [rules.domain, binder.array_rules(element, rules).domain]
        }))
    }

    /// Returns the domain for which a polymorphic type stands.
    pub(super) fn actual(&self, ty: &DataType) -> Option<u32> {
        match family(ty)? {
            (group, Shape::Element | Shape::NonArray) => self.0[group][0],
            (group, Shape::Array) => self.0[group][1],
            (_, Shape::Enum | Shape::Range | Shape::Multirange) => None,
        }
    }
}

/// The element type and the range type of both families.
#[derive(Default)]
pub(super) struct ActualTypes {
    elements: [Option<DataType>; 2],
    ranges: [Option<RangeFamily>; 2],
    /// Whether an argument is an array of arrays.
    has_nested: [bool; 2],
    pub(super) domains: ActualDomains,
}

impl ActualTypes {
    /// Returns the rules of a parameter or result that is declared with a type and a domain.
    pub(super) fn rules(&self, ty: &DataType, domain: Option<u32>) -> TypeRules {
        TypeRules::of_domain(domain.or_else(|| self.domains.actual(ty)))
    }

    /// Derives the types from the `declared` parameter type and the `given` type of each argument.
    /// Returns `None` if the arguments do not fit together.
    pub(super) fn of(declared: &[DataType], given: &[DataType]) -> Option<Self> {
        // Collect the element type that each typed argument implies, by family of polymorphic types.
        let mut found = Self::default();
        let mut elements = [Vec::new(), Vec::new()];
        for (declared, ty) in declared.iter().zip(given).filter(|(_, ty)| **ty != DataType::Unknown)
        {
            let Some((group, shape)) = family(declared) else { continue };
            let element = match shape {
                Shape::Array => {
                    found.has_nested[group] |= ty.is_nested();
                    ty.element()?
                }
                Shape::Range | Shape::Multirange => {
                    let range_family = found.ranges[group].get_or_insert(ty.range_family()?);
                    (ty == if shape == Shape::Range {
                        &range_family.range
                    } else {
                        &range_family.multirange
                    })
                    .then(|| range_family.bound.clone())?
                }
                Shape::Element | Shape::NonArray | Shape::Enum => ty.clone(),
            };
            elements[group].push(element.without_modifier());
        }
        if elements[0].iter().any(|ty| ty.oid() != elements[0][0].oid()) {
            return None;
        }
        found.elements = [elements[0].first().cloned(), Some(common(elements[1].iter()).ok()?)];

        // Check the restrictions of the enum, non-array and range parameters.
        let fits = |(group, shape): (usize, Shape)| match (shape, &found.elements[group]) {
            (Shape::Enum, ty) => matches!(ty, Some(DataType::Enum(_))),
            (Shape::NonArray, ty) => !matches!(ty, Some(DataType::Array(_))),
            (Shape::Range | Shape::Multirange, ty) => found.ranges[group]
                .as_ref()
                .is_none_or(|range_family| Some(&range_family.bound) == ty.as_ref()),
            (Shape::Element | Shape::Array, _) => true,
        };
        declared.iter().filter_map(family).all(fits).then_some(found)
    }

    /// Returns the type for which a declared one stands. Fails with 42804 if no argument has a type.
    pub(super) fn actual(&self, ty: &DataType) -> Result<DataType, SqlError> {
        // Resolve a row type field by field.
        if let DataType::Row(row) = ty
            && row.types().any(is_generic)
        {
            let fields = row.fields.iter().map(|(name, ty)| Ok((name.clone(), self.actual(ty)?)));
            let fields = fields.collect::<Result<_, SqlError>>()?;
            let all = row.fields.iter().enumerate();
            let rules = TypeRules::of_fields(
                all.map(|(at, (_, ty))| self.rules(ty, row.rules_at(at).domain)),
            );
            return Ok(DataType::Row(Arc::new(RowType { rules, ..RowType::new(fields) })));
        }
        let Some((group, shape)) = family(ty) else { return Ok(ty.clone()) };
        let unknown = |name: &str| {
            SqlError::new(
                sqlstate::DATATYPE_MISMATCH,
                format!(
                    "could not determine polymorphic type{name} because input has type unknown"
                ),
            )
        };
        match (shape, self.elements[group].clone().ok_or_else(|| unknown(""))?) {
            (Shape::Range | Shape::Multirange, _) => self.ranges[group]
                .clone()
                .map(|range_family| {
                    if shape == Shape::Range { range_family.range } else { range_family.multirange }
                })
                .ok_or_else(|| unknown(&format!(" {ty}"))),
            (Shape::Array, element @ DataType::Array(_)) if !self.has_nested[group] => {
                Err(SqlError::new(
                    sqlstate::UNDEFINED_OBJECT,
                    format!("could not find array type for data type {element}"),
                ))
            }
            (Shape::Array, element) => Ok(DataType::array_of(element)),
            (Shape::Element | Shape::NonArray | Shape::Enum, element) => Ok(element),
        }
    }
}

impl Binder<'_> {
    /// Gives the elements and arrays that a built-in function combines one element type. Fails with 42883 if there is none.
    pub(super) fn unify_elements(
        &mut self,
        function: &FunctionDef,
        args: Vec<Typed>,
        position: u32,
    ) -> Result<Vec<Typed>, SqlError> {
        let element = |(declared, arg): (&u32, &Typed)| match *declared {
            oid::ANYARRAY => arg.ty.element(),
            oid::ANYELEMENT => Some(arg.ty.clone()).filter(|ty| *ty != DataType::Unknown),
            _ => None, // not polymorphic
        };

        // No cast is needed if the element types are equal or all text. Rows and arrays are left unchanged.
        let types = Vec::from_iter(function.args.iter().zip(&args).filter_map(element));
        let is_text = |ty: &DataType| matches!(ty, DataType::Text | DataType::Varchar(_));
        let is_nested =
            |ty: &DataType| matches!(ty, DataType::Row(_) | DataType::Record | DataType::Array(_));
        if types.iter().all(|ty| ty.oid() == types[0].oid())
            || types.iter().all(is_text)
            || types.iter().any(is_nested)
        {
            return Ok(args);
        }

        // Find the common element type, and cast the arguments that have another.
        let ty = match common(types.iter()) {
            Ok(ty) => ty,
            Err(_) if types.iter().all(|ty| can_cast(ty, &types[0], CastContext::Implicit)) => {
                types[0].without_modifier()
            }
            Err(_) => {
                return Err(super::call::no_function(
                    function.name,
                    &super::call::types_of(&args),
                    position,
                ));
            }
        };
        let cast = |(declared, arg): (&u32, Typed)| match element((declared, &arg)) {
            Some(element_type) if element_type.oid() != ty.oid() && *declared == oid::ANYARRAY => {
                self.coerce(arg, &DataType::array_of(ty.clone()))
            }
            Some(element_type) if element_type.oid() != ty.oid() => self.coerce(arg, &ty),
            _ => Ok(arg),
        };
        function.args.iter().zip(args).map(cast).collect()
    }
}
