//! Dispatches a statement by its first word.

use shardforge_base::budget;
use shardforge_base::error::SqlError;

use super::{ddl, dml, merge, query, utility};
use crate::ast::Statement;
use crate::cursor::Cursor;

/// Parses one statement. The caller checks whether tokens are left.
pub(crate) fn statement(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    budget::step();
    match cursor.keyword() {
        "select" | "with" | "values" | "table" | "" => query::statement(cursor),
        "insert" | "update" | "delete" => dml::statement(cursor),
        "merge" => merge::merge(cursor),
        "create" | "drop" | "alter" | "truncate" | "comment" | "call" | "do" | "refresh"
        | "grant" | "revoke" | "reassign" => ddl::statement(cursor),
        word => utility::statement(cursor, word),
    }
}
