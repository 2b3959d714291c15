//! Entry point of the parser: converts a query string to statements.

use std::ops::Range;

use crate::ast::Statement;
use crate::cursor::Cursor;
use crate::lexer::Scan;
use crate::limits;
use crate::{adapter, grammar::ddl, grammar::utility};
use shardforge_base::border::PanicSite;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};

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
    PanicSite::Parser.pass();
    limits::parse_tokens(text, statements)
}

fn statements(scan: &Scan<'_>) -> Result<Vec<Parsed>, SqlError> {
    limits::check_depth(&scan.tokens)?;
    let mut parsed = Vec::new();
    for tokens in scan.statements() {
        let (first, last) = (&scan.bytes[tokens.start], &scan.bytes[tokens.end - 1]);
        let range = first.start..last.end;
        let mut cursor = Cursor::new(scan, tokens);
        let statement = statement(&mut cursor)?;
        cursor.expect_end()?;
        parsed.push(Parsed { statement, range });
    }
    Ok(parsed)
}

/// Parses a single statement, for the extended protocol and PREPARE. Returns `None` if the text is empty.
///
/// # Errors
///
/// Those of [`parse`]; 42601 if there are several statements.
pub fn parse_one(text: &str) -> Result<Option<Parsed>, SqlError> {
    let mut parsed = parse(text)?;
    if 1 < parsed.len() {
        return Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            "cannot insert multiple commands into a prepared statement",
        ));
    }
    Ok(parsed.pop())
}

/// Parses one statement. The caller checks whether tokens are left.
pub(super) fn statement(cursor: &mut Cursor<'_>) -> Result<Statement, SqlError> {
    budget::step();
    let Some(word) = cursor.peek_word() else {
        // "(SELECT …)" is the only statement that does not begin with a word.
        return if cursor.peek_is_open() {
            adapter::statement(cursor)
        } else {
            Err(cursor.unexpected())
        };
    };
    match word.as_str() {
        "select" | "with" => match ddl::select_into(cursor)? {
            Some(statement) => Ok(statement),
            None => adapter::statement(cursor),
        },
        "values" | "table" | "insert" | "update" | "delete" => adapter::statement(cursor),
        "create" | "drop" | "alter" | "truncate" | "comment" => ddl::statement(cursor),
        "merge" => crate::grammar::merge::merge(cursor),
        "call" | "do" | "refresh" | "grant" | "revoke" | "reassign" => ddl::statement(cursor),
        _ => utility::statement(cursor, &word),
    }
}
