//! Parses an expression or the name of a type that is not part of a statement.

use super::ast::{Expr, TypeName};
use super::cursor::Cursor;
use super::limits;
use super::scan::Scan;
use crate::base::error::SqlError;

/// Parses an expression. Its positions refer to `text`.
///
/// # Errors
///
/// Those of [`super::parse`].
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
pub(crate) fn parse_type_name(text: &str) -> Result<TypeName, SqlError> {
    limits::check_bytes(text)?;
    super::type_name::parse_text(text, 0).map_err(SqlError::without_position)
}
