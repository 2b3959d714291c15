//! Parses LISTEN, UNLISTEN and NOTIFY.

use sqlparser::tokenizer::Token;

use crate::ast::Statement;
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses a statement that begins with one of these words.
pub(super) fn statement(cursor: &mut Cursor, word: &str) -> Result<Statement, SqlError> {
    cursor.skip(1);
    match word {
        "listen" => Ok(Statement::Listen(cursor.name()?)),
        "unlisten" if cursor.eat_token(&Token::Mul) => Ok(Statement::Unlisten(None)),
        "unlisten" => Ok(Statement::Unlisten(Some(cursor.name()?))),
        _ => {
            let channel = cursor.name()?;
            let has_payload = cursor.eat_token(&Token::Comma);
            let payload = if has_payload { cursor.string()? } else { String::new() };
            Ok(Statement::Notify { channel, payload })
        }
    }
}
