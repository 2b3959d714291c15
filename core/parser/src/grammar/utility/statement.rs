//! Dispatches utility statements by their first word.

use super::{copy, explain, lock, notify, prepared, setting, sql_cursor, transaction, vacuum};
use crate::ast::DiscardTarget::{All, Plans, Sequences, Temporary};
use crate::ast::Statement;
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses the statement that begins with `word`.
pub(crate) fn statement(cursor: &mut Cursor, word: &str) -> Result<Statement, SqlError> {
    match word {
        "begin" | "start" | "commit" | "end" | "rollback" | "abort" | "savepoint" | "release" => {
            transaction::statement(cursor, word)
        }
        "set" => setting::set(cursor),
        "reset" => setting::reset(cursor),
        "show" => setting::show(cursor),
        "copy" => copy::copy(cursor),
        "explain" => explain::explain(cursor),
        "vacuum" => vacuum::vacuum(cursor),
        "analyze" | "analyse" => vacuum::analyze(cursor),
        "prepare" | "execute" | "deallocate" => prepared::statement(cursor, word),
        "declare" | "fetch" | "move" | "close" => sql_cursor::statement(cursor, word),
        "discard" => {
            cursor.skip(1);
            let words = [
                ("all", All),
                ("plans", Plans),
                ("sequences", Sequences),
                ("temp", Temporary),
                ("temporary", Temporary),
            ];
            cursor.choose(&words).map(Statement::Discard)
        }
        "reindex" => vacuum::reindex(cursor),
        "lock" => lock::lock(cursor),
        "checkpoint" => {
            cursor.skip(1);
            Ok(Statement::Checkpoint)
        }
        "listen" | "unlisten" | "notify" => notify::statement(cursor, word),
        "cluster" => vacuum::cluster(cursor),
        "import" | "load" | "security" => Err(cursor.unsupported(&word.to_ascii_uppercase())),
        _ => Err(cursor.unexpected()),
    }
}
