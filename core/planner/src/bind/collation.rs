//! Derives the collation of an expression from its operands. The modules `collated` and `collated_call` apply it.
//!
//! # Source
//!
//! PostgreSQL 15, "Collation Support".

use std::rc::Rc;
use std::sync::Arc;

use super::binder::{Binder, Clause, Typed};
use super::names::Names;
use super::operator::is_textual;
use super::resolution::NameResolver;
use crate::catalog::collation::CollationDescriptor;
use crate::catalog::collation::{
    BUILT_IN_COLLATIONS, C_COLLATION, Collation, CollationDefinition, DEFAULT_COLLATION,
    Derivation, FIRST_LOCALE, built_in_collation,
};
use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::stored::{MentionKind, StoredSql};
use crate::plan::Field;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, ObjectName};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use shardforge_value::types::record::{RowType, TypeRules};

/// The OID that a routine gets for arguments whose collations conflict. No collation has it.
pub(super) const INDETERMINATE: u32 = u32::MAX;

const USE_COLLATE: &str = "Use the COLLATE clause to set the collation explicitly.";

/// Returns the collation of a column or domain.
#[inline]
pub(super) fn implicit(oid: Option<u32>) -> Collation {
    oid.filter(|oid| *oid != DEFAULT_COLLATION).map(|oid| Arc::new(Derivation::Implicit(oid)))
}

/// Returns the collation of a row with such fields.
pub(super) fn of_fields(all: impl Iterator<Item = Collation> + Clone) -> Collation {
    all.clone()
        .any(|collation| collation.is_some())
        .then(|| Arc::new(Derivation::Fields(all.collect())))
}

/// Returns the collation of a field of a row.
pub(super) fn of_field(row: &Collation, at: usize) -> Collation {
    if let Derivation::Fields(all) = row.as_deref()? { all.get(at)?.clone() } else { None }
}

/// Returns the collation that a column of a query has outside of it.
pub(super) fn outside(inner: &Collation) -> Collation {
    match **inner.as_ref()? {
        Derivation::Explicit(oid, _) => implicit(Some(oid)),
        Derivation::Conflict(both, _) => Some(Arc::new(Derivation::Conflict(both, 0))),
        Derivation::Implicit(_) | Derivation::Fields(_) => inner.clone(),
    }
}

/// Returns the OID of the collation of a string.
pub(super) fn oid_of(collation: &Collation) -> Option<u32> {
    match **collation.as_ref()? {
        Derivation::Implicit(oid) | Derivation::Explicit(oid, _) => Some(oid),
        Derivation::Conflict(..) => Some(INDETERMINATE),
        Derivation::Fields(_) => None,
    }
}

/// Returns a type, or that of its elements.
pub(super) fn scalar(ty: &DataType) -> &DataType {
    ty.innermost()
}

/// Whether values of a type get the collation of their database, unless they have their own.
pub fn takes_default_collation(ty: &DataType) -> bool {
    is_textual(scalar(ty)) && !matches!(scalar(ty), DataType::Name | DataType::InternalChar)
}

/// Fails with 42804 if a type has no collations.
pub fn check_collatable(ty: &DataType) -> Result<(), SqlError> {
    if is_textual(scalar(ty)) {
        return Ok(());
    }
    let message = format!("collations are not supported by type {}", ty.base_name());
    Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
}

/// Returns the OID of the collation that a COLLATE clause names for values of a type.
///
/// # Errors
///
/// 42804 if the type has none, 42704 if there is no such collation, and 42501 if its schema may not be used.
pub fn named_collation(
    name: &ObjectName,
    ty: &DataType,
    names: &dyn Names,
) -> Result<u32, SqlError> {
    check_collatable(ty)?;
    let Some(scope) = names.scope() else {
        return built_in_collation(&name.name().text)
            .ok_or_else(|| SqlError::unsupported("this collation here"));
    };
    let oid = scope.collation(name)?;
    scope
        .catalog
        .defined::<CollationDescriptor>(oid)
        .map_or(Ok(()), |collation| names.use_schema(&collation.schema))
        .map(|()| oid)
}

/// Returns the collation for a column that is made from a result, unless it is the default.
///
/// # Errors
///
/// 42P22 if the result has none.
pub fn column_collation(field: &Field) -> Result<Option<u32>, SqlError> {
    let oid = oid_of(&outside(&field.collation));
    if oid != Some(INDETERMINATE) {
        return Ok(oid);
    }
    let message = format!(
        "no collation was derived for column \"{}\" with collatable type {}",
        field.name,
        field.ty.base_name()
    );
    Err(SqlError::new(sqlstate::INDETERMINATE_COLLATION, message).hint(USE_COLLATE))
}

/// Returns the rules for the field of a record variable that holds a result.
pub fn variable_rules(field: &Field) -> TypeRules {
    TypeRules { collation: oid_of(&field.collation), ..field.rules }
}

/// Returns the collation of an expression in an index, unless it is the default.
///
/// # Errors
///
/// Those of the expression, and 42P22 if it has no collation.
pub fn key_collation(
    stored: &StoredSql,
    table: &Rc<TableDescriptor>,
    names: &dyn Names,
) -> Result<Option<u32>, SqlError> {
    let mut binder = Binder::new(names, &[]);
    let expr = shardforge_parser::parse_expression(&stored.text)?;
    binder.resolver = NameResolver::of(stored);
    let value = binder.over(&expr, Some(table), Clause::Where, |binder| binder.value(&expr))?;
    binder.locale(&value.collation, "index expression").map(|_| oid_of(&outside(&value.collation)))
}

impl Typed {
    /// Returns the value with a collation, if its type can have that one.
    #[inline]
    pub(super) fn collated(mut self, collation: Collation) -> Self {
        self.collation = collation.filter(|derivation| match **derivation {
            Derivation::Fields(_) => matches!(scalar(&self.ty), DataType::Row(_)),
            _ => is_textual(scalar(&self.ty)),
        });
        self
    }
}

impl<'a> Binder<'a> {
    /// Returns the collation that a stored text names. Returns `None` for another text.
    pub(super) fn stored_collation(&self, name: &ObjectName) -> Option<u32> {
        let NameResolver::Stored(resolved) = &self.resolver else { return None };
        let recorded = resolved.object(&MentionKind::Collation.at(name.position()));
        recorded.or_else(|| built_in_collation(&name.name().text))
    }

    /// Resolves the name of a collation for a type. A new definition records the result.
    pub(super) fn collation_named(
        &mut self,
        name: &ObjectName,
        ty: &DataType,
    ) -> Result<u32, SqlError> {
        let oid = self
            .stored_collation(name)
            .map_or_else(|| named_collation(name, ty, self.names), Ok)?;
        self.record_object(MentionKind::Collation.at(name.position()), oid);
        Ok(oid)
    }

    /// Binds `operand COLLATE name`.
    pub(super) fn collate(
        &mut self,
        operand: &ast::Expr,
        name: &ObjectName,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let operand = self.expr(operand)?;
        // A literal still gets its type from its context.
        let operand =
            if let Expr::Const(..) = operand.expr { operand } else { self.decided(operand)? };
        let oid = self.collation_named(name, &operand.ty).map_err(|error| error.at(position))?;
        Ok(operand.collated(Some(Arc::new(Derivation::Explicit(oid, position)))))
    }

    /// Gives a row of a named type the collations of that type's columns. Another row without any gets those of its domains.
    #[inline]
    pub(super) fn collate_row(&self, value: &mut Typed) {
        if let DataType::Row(row) = scalar(&value.ty)
            && (row.oid != 0 || value.collation.is_none() && !row.rules.is_empty())
        {
            value.collation = self.of_row_type(row);
        }
    }

    /// Gives a `name` the collation "C", unless that has the order of the default. The collation outlasts a cast to `text`.
    #[inline]
    pub(super) fn collate_name(&self, value: &mut Typed) {
        if self.default_collation.is_some()
            && value.collation.is_none()
            && value.ty == DataType::Name
        {
            value.collation = implicit(Some(C_COLLATION));
        }
    }

    /// Gives a variable of a routine its collation: its own, that of its type, or that of the call.
    pub(super) fn collate_variable(&self, mut value: Typed) -> Typed {
        if let DataType::Row(row) = scalar(&value.ty) {
            value.collation = of_fields(row.rules.iter().map(|rules| implicit(rules.collation)));
        }
        self.collate_row(&mut value);
        self.collate_domain(&mut value);
        let collation = implicit(value.rules.collation.take()).or(value.collation.take());
        value.collated(collation.or_else(|| implicit(self.names.parameter_collation())))
    }

    pub(super) fn of_row_type(&self, row: &RowType) -> Collation {
        let catalog = self.names.scope()?.catalog;
        of_fields((0..row.fields.len()).map(|at| implicit(catalog.field_collation(row, at))))
    }

    /// Gives a value the collation of its domain, unless that is the default or the value has an explicit one.
    pub(super) fn collate_domain(&self, value: &mut Typed) {
        let domain = value.rules.domain;
        if domain.is_some() && !matches!(value.collation.as_deref(), Some(Derivation::Explicit(..)))
        {
            let domain_collation = implicit(
                self.names.scope().and_then(|scope| scope.catalog.domain_collation(domain)),
            );
            value.collation = domain_collation.or(value.collation.take());
        }
    }

    /// Returns the collation of an operation on some values. Fails with 42P21 if two explicit ones differ.
    pub(super) fn common_collation<'v>(
        &self,
        operands: impl IntoIterator<Item = &'v Typed>,
    ) -> Result<Collation, SqlError> {
        let mut all = operands.into_iter().filter(|operand| operand.collation.is_some());
        all.try_fold(None, |common, operand| {
            self.merged(&common, &operand.collation, operand.position)
        })
    }

    /// Does the same for two collations. `position` is that of the second value.
    pub(super) fn merged(
        &self,
        one: &Collation,
        other: &Collation,
        position: u32,
    ) -> Result<Collation, SqlError> {
        use Derivation::{Conflict, Explicit, Fields, Implicit};
        let (Some(first), Some(second)) = (one, other) else {
            return Ok(one.as_ref().or(other.as_ref()).cloned());
        };
        budget::step();
        Ok(match (&**first, &**second) {
            (Fields(a), Fields(b)) => {
                let all = a.iter().zip(b).map(|(a, b)| self.merged(a, b, position));
                Some(Arc::new(Fields(all.collect::<Result<_, _>>()?)))
            }
            (Explicit(a, _), Explicit(b, at)) if a != b => {
                return Err(self.mismatch("explicit", [*a, *b]).at(*at));
            }
            (Implicit(a), Implicit(b)) if a != b => Some(Arc::new(Conflict([*a, *b], position))),
            (Explicit(..), _) | (_, Fields(_)) | (Conflict(..), Implicit(_)) => one.clone(),
            _ => other.clone(),
        })
    }

    /// Returns the name of a collation for a message, or the empty text without a catalog. `None` is the default collation.
    pub(super) fn collation_name(&self, oid: Option<u32>) -> &'a str {
        self.names.scope().map_or("", |scope| scope.catalog.collation_name(oid))
    }

    fn mismatch(&self, kind: &str, both: [u32; 2]) -> SqlError {
        let [one, other] = both.map(|oid| self.collation_name(Some(oid)));
        let message =
            format!("collation mismatch between {kind} collations \"{one}\" and \"{other}\"");
        SqlError::new(sqlstate::COLLATION_MISMATCH, message)
    }

    /// Fails with 42P21 if the collations in a key of a clause conflict.
    /// A conflict at position 0, such as one that `outside` returns, passes. It fails in `locale` if an operation needs the collation.
    pub(super) fn check_agreement(&self, collation: &Collation) -> Result<(), SqlError> {
        let Some(&Derivation::Conflict(both, position @ 1..)) = collation.as_deref() else {
            return Ok(());
        };
        let hint = "You can choose the collation by applying the COLLATE clause to one or both expressions.";
        Err(self.mismatch("implicit", both).at(position).hint(hint))
    }

    /// Whether a collation, or that of the database, can change an operation on some values.
    #[inline]
    pub(super) fn is_collated<'t>(
        &self,
        collation: &Collation,
        types: impl IntoIterator<Item = &'t DataType>,
    ) -> bool {
        // A `name` has the collation "C", which wins over the default.
        collation.is_some()
            || self.default_collation.is_some()
                && types.into_iter().all(|ty| *scalar(ty) != DataType::Name)
    }

    /// Returns the definition of the collation of a string. Fails with 42P22 if it has none for the operation `what`.
    /// Returns `None` for a built-in collation that sorts by bytes, such as "C", and for a default that does so.
    pub(super) fn locale(
        &self,
        collation: &Collation,
        what: &str,
    ) -> Result<Option<&'a CollationDefinition>, SqlError> {
        let oid = match oid_of(collation) {
            None | Some(DEFAULT_COLLATION) => return Ok(self.default_collation),
            Some(..FIRST_LOCALE) => return Ok(None),
            Some(oid) => oid,
        };
        let of_user = || Some(self.names.scope()?.catalog.collation(oid)?.1);
        BUILT_IN_COLLATIONS.get(&oid).map(|entry| &entry.1).or_else(of_user).map(Some).ok_or_else(
            || {
                let message = format!("could not determine which collation to use for {what}");
                SqlError::new(sqlstate::INDETERMINATE_COLLATION, message).hint(USE_COLLATE)
            },
        )
    }
}
