//! The entry points: statements of a client, and texts that the catalog stores.

use std::ops::Range;

use shardforge_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::ast::{Expr, Query, Statement, TypeName};
use crate::cursor::{Cursor, Visible, parse_text};
use crate::error::syntax_error;
use crate::grammar;

/// A statement and the range of its text.
#[derive(Clone, Debug, PartialEq)]
pub struct Parsed {
    /// The statement. Its positions refer to the whole query string.
    pub statement: Statement,
    /// The byte range of its text in the query string, without the semicolon.
    pub range: Range<usize>,
}

/// Parses the statements of a query string. An empty string has none.
///
/// # Errors
///
/// 42601 for syntax errors and 0A000 for PostgreSQL features that are not supported, both with a position.
/// 54000 for texts that are too long, and 54001 for statements that nest too deeply.
pub fn parse(text: &str) -> Result<Vec<Parsed>, SqlError> {
    parse_text(text, statements)
}

/// Parses a single statement, for the extended protocol and PREPARE. Returns `None` if the text is empty.
///
/// # Errors
///
/// Those of [`parse`]; 42601 if there are several statements.
pub fn parse_one(text: &str) -> Result<Option<Parsed>, SqlError> {
    let mut parsed = parse(text)?;
    if 1 < parsed.len() {
        return Err(syntax_error("cannot insert multiple commands into a prepared statement", 0));
    }
    Ok(parsed.pop())
}

/// Parses the stored query of a view or policy. Its positions refer to `text`.
///
/// # Errors
///
/// Those of [`parse`].
pub fn parse_query(text: &str) -> Result<Query, SqlError> {
    parse_text(text, grammar::query::query)
}

/// Parses a stored expression. Its positions refer to `text`.
///
/// # Errors
///
/// Those of [`parse`].
pub fn parse_expression(text: &str) -> Result<Expr, SqlError> {
    parse_text(text, |cursor| cursor.expr())
}

/// Parses the name of a type, such as the input of `regtype`.
///
/// # Errors
///
/// Those of [`parse`], without a position. The result has no positions either.
pub fn parse_type_name(text: &str) -> Result<TypeName, SqlError> {
    let parsed = parse_text(text, |cursor| cursor.type_name());
    let mut ty = parsed.map_err(SqlError::without_position)?;
    ty.name.parts.iter_mut().for_each(|part| part.position = 0);
    Ok(TypeName { position: 0, ..ty })
}

/// Parses statements between semicolons.
pub(crate) fn statements(cursor: &mut Cursor) -> Result<Vec<Parsed>, SqlError> {
    let mut parsed = Vec::new();
    while !cursor.at_end() {
        if cursor.eat_token(&Token::SemiColon) {
            continue;
        }
        let start = cursor.index();
        let end = statement_end(cursor);
        let statement = cursor.within(Visible::before(end), grammar::statement)?;
        parsed.push(Parsed { statement, range: cursor.scan.bytes_of(start..end) });
    }
    Ok(parsed)
}

/// Returns the index of the token after the next statement. A body with BEGIN ATOMIC contains semicolons.
pub(crate) fn statement_end(cursor: &Cursor) -> usize {
    let start = cursor.index();
    let count = cursor.scan.places.len();
    let is_end = |at: &usize| matches!(cursor.parser.token_at(*at).token, Token::SemiColon);
    let mut end = (start..count).find(is_end).unwrap_or(count);
    let is = |at: usize, word: &str| cursor.scan.raw(at).eq_ignore_ascii_case(word);
    if is(start, "create")
        && let Some(body) = (start..end).find(|at| is(*at, "begin") && is(at + 1, "atomic"))
    {
        let last =
            (body + 2..count).find(|at| is(*at, "end") && (*at == body + 2 || is(at - 1, ";")));
        end = last.map_or(end, |at| at + 1);
    }
    end
}
