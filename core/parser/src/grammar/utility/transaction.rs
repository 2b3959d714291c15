//! Parses BEGIN, COMMIT, ROLLBACK, savepoints and transaction modes.

use sqlparser::tokenizer::Token;

use crate::ast::{EarlierState, IsolationLevel, Name, Statement, TransactionModes};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses a statement that begins or ends a transaction, or concerns a savepoint.
pub(super) fn statement(cursor: &mut Cursor, word: &str) -> Result<Statement, SqlError> {
    cursor.skip(1);
    match word {
        "start" => {
            cursor.expect("transaction")?;
            begin(cursor, true)
        }
        "begin" => {
            block_word(cursor);
            begin(cursor, false)
        }
        "commit" | "end" => {
            if word == "commit" && cursor.eat("prepared") {
                return Ok(Statement::FinishPrepared { gid: cursor.string()?, commit: true });
            }
            block_word(cursor);
            Ok(Statement::Commit { chain: chain(cursor)? })
        }
        "savepoint" => Ok(Statement::Savepoint(cursor.name()?)),
        "release" => Ok(Statement::Release(savepoint(cursor)?)),
        _ => {
            if word == "rollback" && cursor.eat("prepared") {
                return Ok(Statement::FinishPrepared { gid: cursor.string()?, commit: false });
            }
            block_word(cursor);
            if word == "rollback" && cursor.eat("to") {
                return Ok(Statement::RollbackTo(savepoint(cursor)?));
            }
            Ok(Statement::Rollback { chain: chain(cursor)? })
        }
    }
}

fn begin(cursor: &mut Cursor, start: bool) -> Result<Statement, SqlError> {
    let modes = modes(cursor, true)?;
    Ok(match as_of(cursor)? {
        Some(source) => Statement::SetSnapshot { source, begin: Some(modes) },
        None => Statement::Begin { modes, start },
    })
}

/// Parses `[AS OF SYSTEM TIME 'time']`.
pub(super) fn as_of(cursor: &mut Cursor) -> Result<Option<EarlierState>, SqlError> {
    let is_present = cursor.eat_all(&["as", "of", "system", "time"]);
    is_present.then(|| cursor.string().map(EarlierState::Time)).transpose()
}

/// Reads `[SAVEPOINT] name`.
fn savepoint(cursor: &mut Cursor) -> Result<Name, SqlError> {
    if cursor.peek_at(1).is_some() {
        cursor.eat("savepoint");
    }
    cursor.name()
}

fn block_word(cursor: &mut Cursor) {
    if !cursor.eat("work") {
        cursor.eat("transaction");
    }
}

/// Parses `[AND [NO] CHAIN]`.
fn chain(cursor: &mut Cursor) -> Result<bool, SqlError> {
    if !cursor.eat("and") {
        return Ok(false);
    }
    let chain = !cursor.eat("no");
    cursor.expect("chain")?;
    Ok(chain)
}

/// Parses transaction modes such as `ISOLATION LEVEL …, READ ONLY, DEFERRABLE`. The commas are optional. At
/// least one mode is required unless `optional` is true.
pub(super) fn modes(cursor: &mut Cursor, optional: bool) -> Result<TransactionModes, SqlError> {
    let mut modes = TransactionModes::default();
    if optional && (cursor.at_end() || cursor.at_word("as")) {
        return Ok(modes);
    }
    loop {
        if cursor.eat_all(&["isolation", "level"]) {
            modes.isolation = Some(level(cursor)?);
        } else if cursor.eat_all(&["read", "only"]) {
            modes.read_only = Some(true);
        } else if cursor.eat_all(&["read", "write"]) {
            modes.read_only = Some(false);
        } else if cursor.eat("deferrable") {
            modes.deferrable = Some(true);
        } else if cursor.eat_all(&["not", "deferrable"]) {
            modes.deferrable = Some(false);
        } else {
            return Err(cursor.unexpected());
        }
        if !cursor.eat_token(&Token::Comma) && (cursor.at_end() || cursor.at_word("as")) {
            return Ok(modes);
        }
    }
}

fn level(cursor: &mut Cursor) -> Result<IsolationLevel, SqlError> {
    if cursor.eat("serializable") {
        Ok(IsolationLevel::Serializable)
    } else if cursor.eat_all(&["repeatable", "read"]) {
        Ok(IsolationLevel::RepeatableRead)
    } else if cursor.eat_all(&["read", "committed"]) {
        Ok(IsolationLevel::ReadCommitted)
    } else if cursor.eat_all(&["read", "uncommitted"]) {
        Ok(IsolationLevel::ReadUncommitted)
    } else {
        Err(cursor.unexpected())
    }
}
