//! Derives the domain and the precision of an expression from those of its operands.
//!
//! See `docs/decisions/0930-domains-of-expressions.md`.
//!
//! # Invariants
//!
//! * A value gets rules only if they were applied to it, or if it is a null that the query has added.

use super::binder::{Binder, Typed};
use super::polymorphic::ActualDomains;
use super::registry::Candidate;
use super::types::restricted;
use crate::catalog::objects::{TypeRules, TypeShape};
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_value::functions::{BindHook, FunctionDef};
use shardforge_value::types::DataType;
use shardforge_value::types::dimensions::stacked_type;
use shardforge_value::types::type_table::oid;

impl Typed {
    /// Returns the value with the rules that it satisfies.
    #[inline]
    pub(super) fn ruled(mut self, rules: TypeRules) -> Self {
        self.rules = rules;
        self
    }

    /// Returns the OID of its domain, or else of its type.
    pub(super) fn declared_oid(&self) -> u32 {
        self.rules.domain.unwrap_or_else(|| self.ty.oid())
    }
}

/// Returns the rules that all values have.
pub(super) fn common_rules(values: &[Typed]) -> TypeRules {
    TypeRules::common(values.iter().map(|value| value.rules))
}

impl Binder<'_> {
    /// Returns the rules of the elements of an array. A domain over the whole array does not apply to them.
    pub(super) fn element_rules(&self, mut rules: TypeRules) -> TypeRules {
        while let Some(oid) = rules.domain {
            budget::step();
            let Some(known) = self.names.scope().and_then(|scope| scope.catalog.type_by_oid(oid))
            else {
                return TypeRules::default();
            };
            let defined_oid = known.descriptor.definition.oid;
            match &known.descriptor.shape {
                TypeShape::Domain(domain) if defined_oid == oid => rules = domain.rules,
                _ => return TypeRules::of_domain(Some(defined_oid)), // `oid` is that of its arrays
            }
        }
        rules
    }

    /// Returns the rules of an array of values that have a type and rules. Arrays become a further dimension.
    pub(super) fn array_rules(&self, ty: &DataType, rules: TypeRules) -> TypeRules {
        let rules = if let DataType::Array(_) = ty { self.element_rules(rules) } else { rules };
        let known = rules.domain.and_then(|oid| self.names.scope()?.catalog.type_by_oid(oid));
        TypeRules {
            domain: known.map(|user_type| user_type.descriptor.definition.array_oid),
            ..rules
        }
    }

    /// Returns the type and the rules of ARRAY for values with a type and rules. The values of a domain stay elements.
    pub(super) fn array_type(&self, ty: &DataType, rules: TypeRules) -> (DataType, TypeRules) {
        let domain_type = rules.domain.and_then(|oid| self.names.scope()?.catalog.type_by_oid(oid));
        let nests = domain_type
            .is_some_and(|user_type| Some(user_type.descriptor.definition.oid) == rules.domain)
            && matches!(ty, DataType::Array(_))
            && !ty.is_nested();
        if nests {
            (DataType::array_of(ty.clone()), self.array_rules(ty.innermost(), rules))
        } else {
            (stacked_type(ty), self.array_rules(ty, rules))
        }
    }

    /// Gives each polymorphic argument without a type the domain that the others have, as in `array_append(positives, '1')`.
    pub(super) fn with_common_domains(
        &mut self,
        candidate: &Candidate,
        args: Vec<Typed>,
    ) -> Result<Vec<Typed>, SqlError> {
        let declared = declared_types(candidate.function);
        let typed = declared.iter().zip(&args).filter(|(_, arg)| arg.ty != DataType::Unknown);
        let domains = ActualDomains::of(self, typed);
        let converted = |(at, arg): (usize, Typed)| {
            let domain = declared.get(at).and_then(|ty| domains.actual(ty));
            if domain.is_none() || arg.ty != DataType::Unknown {
                return Ok(arg);
            }
            let rules = TypeRules::of_domain(domain);
            let value = self.coerce(arg, &candidate.args[at])?;
            Ok(Typed { expr: restricted(value.expr, &value.ty, rules), rules, ..value })
        };
        args.into_iter().enumerate().map(converted).collect()
    }

    /// Returns the rules of the result of a built-in function. A polymorphic one returns its arguments or their elements.
    #[inline]
    pub(super) fn result_rules(&self, function: &FunctionDef, args: &[Typed]) -> TypeRules {
        match args.last().filter(|_| matches!(function.returns, oid::ANYELEMENT | oid::ANYARRAY)) {
            None => TypeRules::default(),
            Some(last) if function.hook == Some(BindHook::Stacked) => {
                self.array_rules(&last.ty, TypeRules::of_domain(last.rules.domain))
            }
            Some(_) => {
                let declared = declared_types(function);
                TypeRules::of_domain(
                    ActualDomains::of(self, declared.iter().zip(args))
                        .actual(&declared_type(function.returns)),
                )
            }
        }
    }
}

fn declared_types(function: &FunctionDef) -> Vec<DataType> {
    function.args.iter().copied().map(declared_type).collect()
}

fn declared_type(oid: u32) -> DataType {
    DataType::from_oid(oid, -1).unwrap_or(DataType::Any)
}
