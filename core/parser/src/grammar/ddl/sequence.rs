//! Parses CREATE SEQUENCE and the options of sequences.

use sqlparser::tokenizer::Token;

use crate::ast::{CreateSequence, SequenceOptions, Statement};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses the rest of `CREATE SEQUENCE`.
pub(super) fn create_sequence(
    cursor: &mut Cursor,
    is_temporary: bool,
    is_unlogged: bool,
) -> Result<Statement, SqlError> {
    let if_not_exists = cursor.if_not_exists();
    let name = cursor.object_name()?;
    let options = SequenceOptions {
        is_unlogged: Some(is_unlogged),
        ..options(cursor, |cursor| cursor.at_element_end())?
    };
    Ok(Statement::CreateSequence(Box::new(CreateSequence {
        name,
        is_temporary,
        if_not_exists,
        options,
    })))
}

/// Parses options until `is_end` returns true.
pub(super) fn options(
    cursor: &mut Cursor,
    is_end: impl Fn(&Cursor) -> bool,
) -> Result<SequenceOptions, SqlError> {
    let mut options = SequenceOptions::default();
    while !is_end(cursor) {
        option(cursor, &mut options)?;
    }
    Ok(options)
}

/// Parses `(options)` after `AS IDENTITY`. The parentheses may be missing.
pub(super) fn options_in_parentheses(
    cursor: &mut Cursor,
) -> Result<Box<SequenceOptions>, SqlError> {
    if !cursor.eat_token(&Token::LParen) {
        return Ok(Box::default());
    }
    let options = options(cursor, |cursor| cursor.peek() == Some(&Token::RParen))?;
    cursor.expect_token(&Token::RParen)?;
    Ok(Box::new(options))
}

/// Parses one option.
pub(super) fn option(cursor: &mut Cursor, options: &mut SequenceOptions) -> Result<(), SqlError> {
    if cursor.eat("as") {
        options.ty = Some(cursor.type_name()?);
    } else if cursor.eat("increment") {
        cursor.eat("by");
        options.increment = Some(cursor.integer()?);
    } else if cursor.eat("minvalue") {
        options.min = Some(Some(cursor.integer()?));
    } else if cursor.eat("maxvalue") {
        options.max = Some(Some(cursor.integer()?));
    } else if cursor.eat("start") {
        cursor.eat("with");
        options.start = Some(cursor.integer()?);
    } else if cursor.eat("restart") {
        let has_value = cursor.eat("with")
            || matches!(cursor.peek(), Some(Token::Number(..) | Token::Minus | Token::Plus));
        options.restart = Some(if has_value { Some(cursor.integer()?) } else { None });
    } else if cursor.eat("cache") {
        options.cache = Some(cursor.integer()?);
    } else if cursor.at_word("logged") || cursor.at_word("unlogged") {
        options.is_unlogged = Some(cursor.choose(&[("logged", false), ("unlogged", true)])?);
    } else if cursor.eat("cycle") {
        options.cycle = Some(true);
    } else if cursor.eat_all(&["no", "cycle"]) {
        options.cycle = Some(false);
    } else if cursor.eat_all(&["no", "minvalue"]) {
        options.min = Some(None);
    } else if cursor.eat_all(&["no", "maxvalue"]) {
        options.max = Some(None);
    } else if cursor.eat_all(&["owned", "by"]) {
        options.owned_by =
            Some(if cursor.eat("none") { None } else { Some(cursor.qualified_column()?) });
    } else if cursor.eat_all(&["sequence", "name"]) {
        options.name = Some(cursor.object_name()?);
    } else {
        return Err(cursor.unexpected());
    }
    Ok(())
}
