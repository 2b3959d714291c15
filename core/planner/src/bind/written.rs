//! The differences between a bound expression and its text.
//!
//! A plan has no node for COLLATE, for a system column or for the keywords of a call. So a binder for printing makes calls that stand for them.

use std::borrow::Cow;

use super::binder::Typed;
use super::collation::scalar;
use super::extension_operator::type_oid;
use super::operator::is_textual;
use crate::catalog::lookup::extension_of;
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

/// Returns the operand of a COLLATE clause and the OID of the collation.
pub fn collated_operand(expr: &Expr) -> Option<(&Expr, u32)> {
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

/// Marks a call that was written with keywords, such as `TRIM(BOTH FROM x)`.
pub(super) fn with_keywords(value: Typed) -> Typed {
    if keyword_parts(&value.expr).is_none() {
        return value;
    }
    let (args, ty) = (vec![value.expr], value.ty.clone());
    Typed { expr: Expr::Call { function: FunctionId::KEYWORDS, args, ty }, ..value }
}

/// Returns the text of such a call: pairs of words and the argument after them.
pub(super) fn keyword_parts(call: &Expr) -> Option<Vec<(&'static str, Option<&Expr>)>> {
    let Expr::Call { function, args, .. } = call else { return None };
    let def = functions::by_id(*function)?;
    let has_pattern = def.args.get(1) == Some(&DataType::Text.oid());
    let (words, end): (&[&str], _) = match (def.name, args.len()) {
        ("btrim", 1) => (&["TRIM(BOTH FROM "], ")"),
        ("ltrim", 1) => (&["TRIM(LEADING FROM "], ")"),
        ("rtrim", 1) => (&["TRIM(TRAILING FROM "], ")"),
        ("btrim", 2) => (&["TRIM(BOTH ", " FROM "], ")"),
        ("ltrim", 2) => (&["TRIM(LEADING ", " FROM "], ")"),
        ("rtrim", 2) => (&["TRIM(TRAILING ", " FROM "], ")"),
        ("position", 2) => (&["POSITION((", ") IN ("], "))"),
        ("substring", 3) if has_pattern => (&["SUBSTRING(", " SIMILAR ", " ESCAPE "], ")"),
        ("substring", 2 | 3) if !has_pattern => (&["SUBSTRING(", " FROM ", " FOR "], ")"),
        ("overlay", 3 | 4) => (&["OVERLAY(", " PLACING ", " FROM ", " FOR "], ")"),
        _ => return None,
    };
    let mut args = Vec::from_iter(args.iter().map(|arg| match arg {
        Expr::Cast { expr, explicit: false, .. } => Some(&**expr),
        _ => Some(arg),
    }));
    if def.name == "position" || def.name.ends_with("trim") {
        args.reverse();
    }
    Some(words.iter().copied().zip(args).chain([(end, None)]).collect())
}

/// Returns the values after WHEN for the comparisons of `CASE operand`, or `None` if one of them needs its operator.
pub(super) fn case_values(tests: &[Expr]) -> Option<Vec<Expr>> {
    let value = |test: &Expr| match test {
        Expr::Compare { left, right, .. } if type_oid(left).and_then(extension_of).is_none() => {
            Some(compared(right).clone())
        }
        _ => None,
    };
    tests.iter().map(value).collect()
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
