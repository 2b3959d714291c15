//! Parses CREATE TABLE AS.

use crate::ast::{CreateTableAs, Name, ObjectName, OnCommit, Query, SetBody, Statement};
use crate::cursor::Cursor;
use crate::grammar::query;

use shardforge_base::error::SqlError;

/// Parses the rest of CREATE TABLE after the name and before AS. `table` has the name and the properties of the table.
pub(super) fn query(
    cursor: &mut Cursor,
    (name, if_not_exists): (ObjectName, bool),
    columns: Vec<Name>,
    temporary: Option<OnCommit>,
) -> Result<Statement, SqlError> {
    cursor.expect("as")?;
    let query = match cursor.at_word("execute") {
        true => Query::of(SetBody::Change(Box::new(crate::grammar::statement(cursor)?))),
        false => query::query(cursor)?,
    };
    let with_data = !cursor.eat_all(&["with", "no", "data"]);
    if with_data {
        cursor.eat_all(&["with", "data"]);
    }
    let table = CreateTableAs { name, if_not_exists, columns, temporary, query, with_data };
    Ok(Statement::CreateTableAs(Box::new(table)))
}
