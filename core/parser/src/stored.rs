//! Parses an expression or the name of a type that is not part of a statement.

use crate::ast::{Expr, TypeName};
use crate::cursor::Cursor;
use crate::lexer::Scan;
use crate::limits;
use shardforge_base::error::SqlError;

/// Parses an expression. Its positions refer to `text`.
///
/// # Errors
///
/// Those of [`crate::parse`].
pub fn parse_expression(text: &str) -> Result<Expr, SqlError> {
    limits::parse_tokens(text, expression)
}

fn expression(scan: &Scan<'_>) -> Result<Expr, SqlError> {
    limits::check_depth(&scan.tokens)?;
    let mut cursor = Cursor::new(scan, 0..scan.tokens.len());
    let expr = cursor.expr()?;
    cursor.expect_end()?;
    Ok(expr)
}

/// Parses the name of a type.
pub fn parse_type_name(text: &str) -> Result<TypeName, SqlError> {
    limits::check_bytes(text)?;
    crate::grammar::type_name::parse_text(text, 0).map_err(SqlError::without_position)
}
