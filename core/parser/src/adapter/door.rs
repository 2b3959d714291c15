//! Entry points of the adapter: runs sqlparser over the remaining tokens and converts its errors to
//! PostgreSQL's.

use sqlparser::ast as sp;
use sqlparser::dialect::{Dialect as _, Precedence};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::dialect::Grammar;
use super::lower::Lower;
use super::rewrite::{Rewritten, overriding};
use crate::ast::{Assignment, Expr, Query, SelectItem, Statement, TableRef};
use crate::cursor::Cursor;
use crate::error::{too_complex, unsupported};
use shardforge_base::error::SqlError;
use shardforge_base::{budget, limit};

/// Recursion limit of sqlparser, which counts a level for each query, body, table factor and expression. The
/// nesting of brackets is checked earlier, so this is only a second safeguard.
const RECURSION_MAX: usize = 3 * limit::NESTING_MAX;

/// sqlparser looks at fewer tokens after a part to find its end.
const LOOKAHEAD_TOKENS: usize = 8;

/// Parses a query, INSERT, UPDATE or DELETE.
pub(crate) fn statement(cursor: &mut Cursor<'_>) -> Result<Statement, SqlError> {
    let position = cursor.position();
    let tokens = cursor.rest();
    let parsed = run(cursor, |parser| parser.parse_statement())?;
    let lower = Lower { scan: cursor.scan };
    match parsed {
        sp::Statement::Query(query) => Ok(Statement::Query(Box::new(lower.query(*query)?))),
        sp::Statement::Insert(insert) => {
            let mut statement = lower.insert(insert, position)?;
            if let Statement::Insert(insert) = &mut statement {
                insert.overriding = (0..tokens.len()).find_map(|at| overriding(tokens, at));
            }
            Ok(statement)
        }
        sp::Statement::Update(update) => lower.update(update, position),
        sp::Statement::Delete(delete) => lower.delete(delete, position),
        // The caller has checked the first word. No other statement begins with it.
        _ => Err(unsupported("this statement", position)),
    }
}

/// Parses a query, up to the first token that cannot belong to it.
pub(crate) fn query(cursor: &mut Cursor<'_>) -> Result<Query, SqlError> {
    let parsed = run(cursor, |parser| parser.parse_query())?;
    Lower { scan: cursor.scan }.query(*parsed)
}

/// Parses an expression, up to the first token that cannot belong to it.
pub(crate) fn expression(cursor: &mut Cursor<'_>) -> Result<Expr, SqlError> {
    let parsed = run_part(cursor, |parser| parser.parse_expr())?;
    Lower { scan: cursor.scan }.expr(parsed)
}

/// Parses the default of a column. As in PostgreSQL's `b_expr`, `IS`, `NOT NULL`, `AND` and `OR` end it
/// unless they are in parentheses.
pub(crate) fn default_expression(cursor: &mut Cursor<'_>) -> Result<Expr, SqlError> {
    let least = Grammar.prec_value(Precedence::Is);
    let parsed = run_part(cursor, |parser| parser.parse_subexpr(least))?;
    Lower { scan: cursor.scan }.expr(parsed)
}

/// As [`run`], for a part of which a statement may have many. sqlparser needs a copy of its tokens, so it gets the next
/// few, and twice as many if the part may reach beyond them.
fn run_part<T>(
    cursor: &mut Cursor<'_>,
    parse: impl Fn(&mut Parser<'_>) -> Result<T, ParserError>,
) -> Result<T, SqlError> {
    let mut wanted = 2 * LOOKAHEAD_TOKENS;
    loop {
        let (len, is_complete) = window(cursor.rest(), wanted);
        let mut part = Cursor::new(cursor.scan, cursor.index..cursor.index + len);
        let parsed = run(&mut part, &parse);
        if is_complete || parsed.is_ok() && part.index + LOOKAHEAD_TOKENS <= part.end {
            cursor.index = part.index;
            return parsed;
        }
        wanted = 2 * len;
    }
}

/// Returns the length of at least `wanted` tokens that do not end within brackets, and whether no part can be longer.
fn window(tokens: &[TokenWithSpan], wanted: usize) -> (usize, bool) {
    let mut depth = 0_usize;
    for (at, token) in tokens.iter().enumerate() {
        match token.token {
            _ if depth == 0 && wanted <= at => return (at, false),
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket if depth == 0 => return (at + 1, true),
            Token::RParen | Token::RBracket => depth -= 1,
            _ => {} // no bracket
        }
    }
    (tokens.len(), true)
}

fn run<T>(
    cursor: &mut Cursor<'_>,
    parse: impl FnOnce(&mut Parser<'_>) -> Result<T, ParserError>,
) -> Result<T, SqlError> {
    let dialect = Grammar;
    budget::steps(cursor.rest().len());
    let mut written = Rewritten::new(cursor.rest())
        .map_err(|wrong| cursor.scan.unexpected((cursor.index + wrong).min(cursor.end)))?;
    let mut parser = Parser::new(&dialect)
        .with_recursion_limit(RECURSION_MAX)
        .with_tokens_with_locations(std::mem::take(&mut written.tokens));
    let parsed = parse(&mut parser);
    let read = written.before(parser.index());
    match parsed {
        Ok(parsed) => {
            cursor.index = (cursor.index + read).min(cursor.end);
            Ok(parsed)
        }
        Err(ParserError::RecursionLimitExceeded) => Err(too_complex(cursor.position())),
        Err(ParserError::ParserError(message) | ParserError::TokenizerError(message)) => {
            let index = match column(&message) {
                Some(0) => cursor.end,
                Some(position) => cursor.scan.index_at(position).unwrap_or(cursor.end),
                None => (cursor.index + read).min(cursor.end),
            };
            if 0 < index && cursor.scan.raw(index - 1).eq_ignore_ascii_case("symmetric") {
                return Err(unsupported("BETWEEN SYMMETRIC", cursor.scan.position(index - 1)));
            }
            Err(cursor.scan.unexpected(index))
        }
    }
}

/// Returns the column at the end of sqlparser's error message. It is a character position, because all tokens
/// are on line 1. 0 stands for the end of the tokens.
fn column(message: &str) -> Option<u32> {
    const MARK: &str = ", Column: ";
    let at = message.rfind(MARK)?;
    message[at + MARK.len()..].trim().parse().ok()
}

/// Parses an item of FROM.
pub(crate) fn table(cursor: &mut Cursor<'_>) -> Result<TableRef, SqlError> {
    let parsed = run(cursor, |parser| parser.parse_table_and_joins())?;
    Lower { scan: cursor.scan }.table_with_joins(parsed)
}

/// Parses the list after SET.
pub(crate) fn assignments(cursor: &mut Cursor<'_>) -> Result<Vec<Assignment>, SqlError> {
    let parsed = run_part(cursor, |parser| parser.parse_comma_separated(Parser::parse_assignment))?;
    Lower { scan: cursor.scan }.assignments(parsed, 0)
}

/// Parses a select list.
pub(crate) fn select_items(cursor: &mut Cursor<'_>) -> Result<Vec<SelectItem>, SqlError> {
    let parsed = run(cursor, |parser| parser.parse_projection())?;
    Lower { scan: cursor.scan }.select_items(parsed)
}
