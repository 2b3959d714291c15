//! Parses PREPARE, EXECUTE and DEALLOCATE.

use sqlparser::tokenizer::Token;

use crate::ast::{Prepare, Statement};
use crate::cursor::Cursor;
use crate::grammar;
use shardforge_base::error::SqlError;

/// Parses a statement that begins with one of these words.
pub(super) fn statement(cursor: &mut Cursor, word: &str) -> Result<Statement, SqlError> {
    cursor.skip(1);
    match word {
        "prepare" => {
            // TRANSACTION is the name of a statement if AS or a list of types follows it.
            if cursor.keyword_at(1) != "as" && !cursor.second_is_open() && cursor.eat("transaction")
            {
                return Ok(Statement::PrepareTransaction(cursor.string()?));
            }
            let name = cursor.name()?;
            let types =
                if cursor.peek_is_open() { cursor.parens(Cursor::type_name)? } else { Vec::new() };
            cursor.expect("as")?;
            match cursor.peek_word().as_deref() {
                Some(
                    "select" | "with" | "values" | "table" | "insert" | "update" | "delete"
                    | "merge",
                ) => {}
                None if cursor.peek_is_open() => {}
                _ => return Err(cursor.unexpected()),
            }
            let statement = grammar::statement(cursor)?;
            Ok(Statement::Prepare(Box::new(Prepare { name, types, statement })))
        }
        "execute" => {
            let name = cursor.name()?;
            let mut args = Vec::new();
            if cursor.eat_token(&Token::LParen) && !cursor.eat_token(&Token::RParen) {
                args = cursor.list(Cursor::expr)?;
                cursor.expect_token(&Token::RParen)?;
            }
            Ok(Statement::Execute { name, args })
        }
        _ => {
            // In DEALLOCATE, PREPARE is optional. As the last word, it is the name of the statement.
            if cursor.peek_at(1).is_some() {
                cursor.eat("prepare");
            }
            if cursor.eat("all") {
                return Ok(Statement::Deallocate(None));
            }
            Ok(Statement::Deallocate(Some(cursor.name()?)))
        }
    }
}
