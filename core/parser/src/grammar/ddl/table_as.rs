//! Parses CREATE TABLE AS.

use crate::ast::{CreateTable, CreateTableAs, Name, Query, SetBody, Statement};
use crate::cursor::Cursor;
use crate::grammar::query;

use shardforge_base::error::SqlError;

/// Parses the rest of CREATE TABLE after the name and before AS. `table` has the name and the properties of the table.
pub(super) fn query(
    cursor: &mut Cursor,
    table: CreateTable,
    columns: Vec<Name>,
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
    let CreateTable { name, if_not_exists, temporary, is_unlogged, options, .. } = table;
    let table = CreateTableAs {
        name,
        is_unlogged,
        options,
        if_not_exists,
        columns,
        temporary,
        query,
        with_data,
    };
    Ok(Statement::CreateTableAs(Box::new(table)))
}
