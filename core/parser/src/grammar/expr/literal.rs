//! Parses constants, parameters, and strings after the name of a type.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use sqlparser::tokenizer::Token;

use crate::ast::{Expr, ExprKind, Literal, Name, ObjectName, TypeName};
use crate::cursor::Cursor;
use crate::error::{error_near, scan_error};
use crate::grammar::type_name::{interval_fields, modifiers};
use crate::lexer::string_of;

/// Parses a constant or a parameter.
pub(super) fn constant(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let position = cursor.position();
    let of = |literal| Expr { kind: ExprKind::Literal(literal), position };
    let typed = |ty, text| {
        let name = ObjectName { parts: vec![Name::new(ty, false, position)] };
        cast(
            of(Literal::String(text)),
            TypeName { name, modifiers: Vec::new(), array: false, position },
        )
    };
    let expr = match cursor.peek() {
        Some(Token::Number(digits, false)) => of(Literal::Number(digits.replace('_', ""))),
        Some(Token::Placeholder(name)) => parameter(name, position)?,
        Some(Token::HexStringLiteral(digits))
            if cursor.scan.raw(cursor.index()).starts_with('0') =>
        {
            let value = u128::from_str_radix(&digits.replace('_', ""), 16);
            number(value.map_err(|_| cursor.unexpected())?, position)
        }
        Some(Token::HexStringLiteral(digits)) => typed("bit", format!("x{digits}")),
        Some(Token::SingleQuotedByteStringLiteral(digits)) => typed("bit", digits.clone()),
        Some(Token::NationalStringLiteral(text)) => typed("bpchar", text.clone()),
        _ => match cursor.keyword() {
            "null" => of(Literal::Null),
            word @ ("true" | "false") => of(Literal::Bool(word == "true")),
            _ => return cursor.string().map(Literal::String).map(of),
        },
    };
    cursor.skip(1);
    Ok(expr)
}

/// Returns an integer constant.
pub(crate) fn number(value: u128, position: u32) -> Expr {
    Expr { kind: ExprKind::Literal(Literal::Number(value.to_string())), position }
}

fn parameter(name: &str, position: u32) -> Result<Expr, SqlError> {
    let digits = name.strip_prefix('$').unwrap_or_default();
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(match digits.starts_with(|c: char| c.is_ascii_digit()) {
            true => scan_error("trailing junk after parameter", name, position),
            false => error_near(name, position),
        });
    }
    match digits.parse::<u32>() {
        Ok(number) if 0 < number && number as usize <= limit::PARAMETERS_MAX => {
            Ok(Expr { kind: ExprKind::Param(number), position })
        }
        _ => {
            let message = format!("there is no parameter {name}");
            Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, message).at(position))
        }
    }
}

/// Whether a string follows the next `ahead` tokens. A parameter counts too, because the plan cache turns `date '…'` into
/// `date $1`.
pub(super) fn at_string(cursor: &Cursor, ahead: usize) -> bool {
    cursor
        .peek_at(ahead)
        .is_some_and(|token| matches!(token, Token::Placeholder(_)) || string_of(token).is_some())
}

/// Whether `[(n [, n])] 'text'` follows the next `ahead` tokens.
pub(super) fn at_typed_string(cursor: &Cursor, ahead: usize) -> bool {
    let at = |count| cursor.peek_at(ahead + count);
    let ends_at = |count| at(count) == Some(&Token::RParen) && at_string(cursor, ahead + count + 1);
    match (at(0), at(1)) {
        (Some(Token::LParen), Some(Token::Number(..))) => {
            ends_at(2) || at(2) == Some(&Token::Comma) && ends_at(4)
        }
        _ => at_string(cursor, ahead),
    }
}

/// Whether the next keyword begins the type of a string. Otherwise it names a column or function.
pub(super) fn at_standard_type(cursor: &Cursor) -> bool {
    match (cursor.keyword(), cursor.keyword_at(1)) {
        ("double", "precision")
        | ("char" | "character" | "nchar" | "bit", "varying")
        | ("national", "char" | "character") => true,
        ("time" | "timestamp", "with" | "without") => cursor.keyword_at(2) == "time",
        ("time" | "timestamp", _) if cursor.second_is_open() && cursor.keyword_at(5) == "time" => {
            true
        }
        _ => cursor.at_name() && at_typed_string(cursor, 1),
    }
}

/// Parses a string after a type that begins with a keyword.
pub(super) fn of_standard_type(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let mut ty = cursor.type_name()?;
    // In a cast, CHAR and BIT have the length 1. A literal keeps its own.
    if cursor.scan.raw(cursor.index() - 1) != ")"
        && matches!(&*ty.name.name().text, "bpchar" | "bit")
    {
        ty.modifiers.clear();
    }
    let value = string(cursor)?;
    if ty.name.name().text == "interval"
        && ty.modifiers.is_empty()
        && matches!(value.kind, ExprKind::Literal(_))
    {
        ty.modifiers = interval_fields(cursor)?;
    }
    Ok(cast(value, ty))
}

/// Parses the modifiers and the string after the name of a type.
pub(super) fn of_type(cursor: &mut Cursor, name: ObjectName) -> Result<Expr, SqlError> {
    let ty =
        TypeName { position: name.position(), name, modifiers: modifiers(cursor)?, array: false };
    Ok(cast(string(cursor)?, ty))
}

fn string(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    if at_string(cursor, 0) { constant(cursor) } else { Err(cursor.unexpected()) }
}

fn cast(value: Expr, ty: TypeName) -> Expr {
    Expr { position: value.position, kind: ExprKind::Cast { operand: Box::new(value), ty } }
}
