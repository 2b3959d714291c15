//! Binds the defaults that become a part of another owner's expression: those of parameters and of domains.
//!
//! A default that can use the rights of its caller becomes a call of [`DEFAULT_CALL`]. So it keeps its owner, as the body
//! of a routine does. See `docs/decisions/1150-one-security-context.md`.

use super::names::Names;
use super::polymorphic::is_generic;
use super::routine::caller_for;
use super::stored::{StoredKind, bind_default, bind_stored};
use crate::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use crate::catalog::domain_default::default_of;
use crate::catalog::routine::RoutineParameter;
use crate::catalog::stored::StoredSql;
use shardforge_base::error::SqlError;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, Implementation};
use shardforge_value::types::DataType;

/// Takes the place of a routine's OID in the call of a default. It is the OID of `pg_attrdef`. The arguments are the OID of
/// a routine or domain, and the position of the parameter.
pub const DEFAULT_CALL: u32 = 2604;

/// Returns the default of a parameter and its type.
///
/// # Errors
///
/// Those of [`bind_default`].
pub fn bind_parameter_default(
    default: &StoredSql,
    parameter: &RoutineParameter,
    names: &dyn Names,
) -> Result<(Expr, DataType), SqlError> {
    if is_generic(&parameter.ty) {
        return bind_stored(default, StoredKind::Value(&DataType::Unknown), names);
    }
    Ok((bind_default(default, &parameter.ty, &parameter.name, names)?, parameter.ty.clone()))
}

/// Returns the default of a column. It keeps its owner if it is that of another role's domain.
///
/// # Errors
///
/// Those of [`bind_default`].
pub fn bind_column_default(
    default: &StoredSql,
    table: &TableDescriptor,
    column: &ColumnDescriptor,
    names: &dyn Names,
) -> Result<Expr, SqlError> {
    let bound = bind_default(default, &column.ty, &column.name, names)?;
    let foreign_domain = column.rules.domain.filter(|oid| {
        names.scope().is_some_and(|scope| {
            let domain = scope.catalog.type_by_oid(*oid);
            domain.is_some_and(|domain| domain.descriptor.owner != table.owner)
                && default_of(column.rules, scope.catalog).as_ref() == Some(default)
        })
    });
    Ok(match foreign_domain {
        Some(oid) => keep_owner(bound, &column.ty, oid, 0),
        None => bound,
    })
}

/// Returns a call for a default of the routine or domain `object`, or the default itself if it uses no rights.
pub(super) fn keep_owner(default: Expr, ty: &DataType, object: u32, position: usize) -> Expr {
    if !uses_rights(&default) {
        return default;
    }
    let volatility = match default.is_volatile() {
        true => 'v',
        false if default.is_indexable() => 'i',
        false => 's',
    };
    let args = [DEFAULT_CALL, object, position as u32].map(|oid| Expr::constant(Datum::Oid(oid)));
    Expr::Call { function: caller_for(volatility), args: args.into(), ty: ty.clone() }
}

/// Whether an expression calls a routine or a function of the session. Only these depend on the current role's privileges.
fn uses_rights(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |part| {
        found |= match part {
            Expr::Call { function, .. } => functions::by_id(*function).is_none_or(|def| {
                matches!(def.implementation, Implementation::Session | Implementation::SessionSet)
            }),
            Expr::Quantified { test, .. } => uses_rights(test),
            _ => false, // only its operands can call a function
        };
    });
    found
}
