//! The differences between a bound expression and its text.
//!
//! A plan has no node for COLLATE or for a system column. So a binder for printing makes calls that stand for them.

use std::borrow::Cow;

use super::binder::Typed;
use super::collation::scalar;
use super::operator::is_textual;
use shardforge_base::error::SqlError;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, BindHook, FunctionId};
use shardforge_value::types::DataType;

/// Returns a value with a COLLATE clause, if its type has collations or is still unknown.
pub(super) fn with_collate(value: Typed, oid: u32) -> Typed {
    if value.ty != DataType::Unknown && !is_textual(scalar(&value.ty)) {
        return value;
    }
    let args = vec![value.expr, Expr::constant(Datum::Oid(oid))];
    Typed {
        expr: Expr::Call { function: FunctionId::COLLATE, args, ty: value.ty.clone() },
        ..value
    }
}

/// Returns the operand of [`with_collate`] and the OID of the collation.
pub(super) fn collated_operand(expr: &Expr) -> Option<(&Expr, u32)> {
    let Expr::Call { function: FunctionId::COLLATE, args, .. } = expr else { return None };
    let [value, Expr::Const(Datum::Oid(oid), _)] = &args[..] else { return None };
    Some((value, *oid))
}

/// Applies a cast inside of the COLLATE clause of a value, as PostgreSQL does. Returns `None` if it has no such clause.
#[cold]
pub(super) fn cast_within_collate(
    value: &Typed,
    cast: impl FnOnce(Typed) -> Result<Typed, SqlError>,
) -> Option<Result<Typed, SqlError>> {
    let (operand, oid) = collated_operand(&value.expr)?;
    Some(cast(Typed { expr: operand.clone(), ..value.clone() }).map(|own| with_collate(own, oid)))
}

/// Returns the call for a system column. `first` is the first column of its table.
pub(super) fn system_column(first: Expr, name: &str, ty: &DataType) -> Expr {
    let args = vec![first, Expr::constant(Datum::text(name))];
    Expr::Call { function: FunctionId::SYSTEM_COLUMN, args, ty: ty.clone() }
}

/// Returns the first two arguments of [`system_column`].
pub(super) fn system_name(expr: &Expr) -> Option<(&Expr, &str)> {
    let Expr::Call { function: FunctionId::SYSTEM_COLUMN, args, .. } = expr else { return None };
    let [first, Expr::Const(name, _)] = &args[..] else { return None };
    Some((first, name.as_str()?))
}

/// Removes an implicit cast between dates and timestamps. PostgreSQL has operators for these pairs.
pub(super) fn compared(operand: &Expr) -> &Expr {
    match operand {
        Expr::Cast {
            expr,
            from: DataType::Date | DataType::Timestamp,
            to: DataType::Timestamp | DataType::Timestamptz,
            explicit: false,
            ..
        }
        | Expr::Cast { expr, from: DataType::Name, to: DataType::Text, explicit: false, .. } => {
            expr
        }
        _ => operand,
    }
}

/// Whether the binder gives a function an argument that a text cannot have.
pub(super) fn has_added_argument(function: FunctionId) -> bool {
    let hook = functions::by_id(function).and_then(|def| def.hook);
    matches!(hook, Some(BindHook::PopulateRecord | BindHook::EnumRange | BindHook::CollationName))
}

pub(super) fn is_now(expr: &Expr) -> bool {
    let Expr::Call { function, .. } = expr else { return false };
    functions::by_id(*function).is_some_and(|def| def.name == "now")
}

/// Returns the arguments of a call without the casts that [`BindHook::CastToText`] has added.
pub(super) fn written_arguments(function: FunctionId, args: &[Expr]) -> Cow<'_, [Expr]> {
    let Some(def) = functions::by_id(function).filter(|def| def.hook == Some(BindHook::CastToText))
    else {
        return args.into();
    };
    let written = |(arg, ty): (&Expr, &u32)| match arg {
        Expr::Cast { expr, .. } if *ty != DataType::Text.oid() => (**expr).clone(),
        _ => arg.clone(), // was text before
    };
    args.iter().zip(def.args).map(written).collect()
}
