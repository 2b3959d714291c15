//! Parses DECLARE, FETCH, MOVE and CLOSE.
//!
//! # Source
//!
//! PostgreSQL 15, `gram.y`: `DeclareCursorStmt` and `FetchStmt`.

use sqlparser::tokenizer::Token;

use crate::ast::{DeclareCursor, Fetch, FetchDirection, Scroll, Statement};
use crate::cursor::Cursor;
use crate::grammar;
use shardforge_base::error::{SqlError, SqlState};

/// Parses a statement that begins with one of these words.
pub(super) fn statement(cursor: &mut Cursor, word: &str) -> Result<Statement, SqlError> {
    cursor.skip(1);
    match word {
        "declare" => declare(cursor),
        "close" if cursor.eat("all") => Ok(Statement::CloseCursor(None)),
        "close" => Ok(Statement::CloseCursor(Some(cursor.name()?))),
        _ => {
            let direction = direction(cursor)?;
            let name = cursor.name()?;
            Ok(Statement::Fetch(Fetch { name, direction, is_move: word == "move" }))
        }
    }
}

fn declare(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let name = cursor.name()?;
    let mut binary = false;
    let mut scroll = Scroll::Unspecified;

    // The options before the word CURSOR may come in any order.
    while !cursor.eat("cursor") {
        let position = cursor.position();
        let wanted = if cursor.eat_all(&["no", "scroll"]) {
            Scroll::No
        } else if cursor.eat("scroll") {
            Scroll::Yes
        } else {
            // All cursors read one snapshot, so they are insensitive to later changes.
            binary |= cursor.at_word("binary");
            if !["binary", "insensitive", "asensitive"].into_iter().any(|word| cursor.eat(word)) {
                return Err(cursor.unexpected());
            }
            continue;
        };
        if scroll != Scroll::Unspecified && scroll != wanted {
            let message = "cannot specify both SCROLL and NO SCROLL";
            return Err(SqlError::new(SqlState::new("42P11"), message).at(position));
        }
        scroll = wanted;
    }
    let hold = cursor.eat_all(&["with", "hold"]);
    if !hold {
        cursor.eat_all(&["without", "hold"]);
    }
    cursor.expect("for")?;

    // Only a query may follow. A statement that begins with WITH can still turn out to write.
    match cursor.peek_word().as_deref() {
        Some("select" | "with" | "values" | "table") => {}
        None if cursor.peek_is_open() => {}
        _ => return Err(cursor.unexpected()),
    }
    let Statement::Query(mut query) = grammar::statement(cursor)? else {
        return Err(cursor.unsupported("DECLARE CURSOR with a statement that writes"));
    };
    query.is_cursor = true;
    Ok(Statement::DeclareCursor(Box::new(DeclareCursor { name, binary, scroll, hold, query })))
}

/// Parses the part between FETCH and the name of the cursor.
fn direction(cursor: &mut Cursor) -> Result<FetchDirection, SqlError> {
    // A word alone is the name of a cursor.
    let word = if cursor.peek_at(1).is_some() { cursor.peek_word() } else { None };

    // All directions become a count of rows. A negative count goes backwards, or counts from the end.
    let direction = match word.as_deref() {
        Some("next") => FetchDirection::Forward(1),
        Some("prior") => FetchDirection::Forward(-1),
        Some("first") => FetchDirection::Absolute(1),
        Some("last") => FetchDirection::Absolute(-1),
        Some("all") => FetchDirection::Forward(i64::MAX),
        Some("absolute") => {
            cursor.skip(1);
            return finish(cursor, FetchDirection::Absolute);
        }
        Some("relative") => {
            cursor.skip(1);
            return finish(cursor, FetchDirection::Relative);
        }
        Some(word @ ("forward" | "backward")) => {
            cursor.skip(1);
            let sign = if word == "forward" { 1 } else { -1 };
            let count = if cursor.eat("all") { i64::MAX } else { count(cursor)?.unwrap_or(1) };
            skip_from(cursor);
            return Ok(FetchDirection::Forward(sign * count));
        }
        _ => {
            let count = count(cursor)?.unwrap_or(1);
            skip_from(cursor);
            return Ok(FetchDirection::Forward(count));
        }
    };
    cursor.skip(1);
    skip_from(cursor);
    Ok(direction)
}

fn finish(
    cursor: &mut Cursor,
    direction: fn(i64) -> FetchDirection,
) -> Result<FetchDirection, SqlError> {
    let Some(count) = count(cursor)? else { return Err(cursor.unexpected()) };
    skip_from(cursor);
    Ok(direction(count))
}

fn skip_from(cursor: &mut Cursor) {
    if !cursor.eat("from") {
        cursor.eat("in");
    }
}

/// Reads an integer with an optional sign. Returns `None` if there is no number.
fn count(cursor: &mut Cursor) -> Result<Option<i64>, SqlError> {
    if !matches!(cursor.peek(), Some(Token::Number(..) | Token::Minus | Token::Plus)) {
        return Ok(None);
    }
    let position = cursor.position();
    let text = cursor.option_value()?;
    let parsed = text.parse::<i32>();
    parsed.map(|count| Some(i64::from(count))).map_err(|_| {
        let message = format!("syntax error at or near \"{text}\"");
        SqlError::new(shardforge_base::error::sqlstate::SYNTAX_ERROR, message).at(position)
    })
}
