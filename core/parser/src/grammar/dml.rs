//! Parses INSERT, UPDATE and DELETE.

use shardforge_base::error::SqlError;
use sqlparser::tokenizer::Token;

use super::assignment::{self, assignments};
use super::{ddl, query};
use crate::ast::{
    ConflictTarget, ConflictUpdate, Delete, Expr, Insert, InsertSource, Name, OnConflict,
    Overriding, Statement, TableAlias, Update,
};
use crate::cursor::Cursor;

/// Parses a statement that begins with one of these words.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    Ok(if cursor.eat("insert") {
        Statement::Insert(Box::new(insert(cursor)?))
    } else if cursor.eat("update") {
        Statement::Update(Box::new(update(cursor)?))
    } else {
        cursor.expect("delete")?;
        Statement::Delete(Box::new(delete(cursor)?))
    })
}

fn insert(cursor: &mut Cursor) -> Result<Insert, SqlError> {
    cursor.expect("into")?;
    let table = cursor.object_name()?;
    let alias = cursor.eat("as").then(|| cursor.name()).transpose()?;
    let has_columns =
        cursor.peek_is_open() && !cursor.second_is_open() && !query::begins(cursor, 1);
    let columns = if has_columns { cursor.parens(assignment::target)? } else { Vec::new() };
    let (columns, parts): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
    let overriding = overriding(cursor)?;
    let source = match !has_columns && cursor.eat("default") {
        true => cursor.expect("values").map(|()| InsertSource::Defaults)?,
        false => InsertSource::Query(query::query(cursor)?),
    };
    let conflict = cursor.at_word("on").then(|| on_conflict(cursor)).transpose()?;
    let returning = query::returning(cursor)?;
    Ok(Insert { table, alias, columns, parts, overriding, source, conflict, returning })
}

/// Parses `OVERRIDING SYSTEM | USER VALUE`, if it is next.
pub(super) fn overriding(cursor: &mut Cursor) -> Result<Option<Overriding>, SqlError> {
    if !cursor.eat("overriding") {
        return Ok(None);
    }
    let kind = cursor.choose(&[("system", Overriding::System), ("user", Overriding::User)])?;
    cursor.expect("value").map(|()| Some(kind))
}

fn on_conflict(cursor: &mut Cursor) -> Result<OnConflict, SqlError> {
    let position = cursor.position();
    cursor.expect("on")?;
    cursor.expect("conflict")?;
    let target = if cursor.eat_all(&["on", "constraint"]) {
        ConflictTarget::Constraint(cursor.name()?)
    } else if cursor.peek() == Some(&Token::LParen) {
        let keys = cursor.parens(ddl::index_element)?;
        ConflictTarget::Keys(keys, cursor.expr_after("where")?.map(Box::new))
    } else {
        ConflictTarget::Any
    };
    cursor.refuse(&["DO SELECT"])?;
    cursor.expect("do")?;
    let mut update = None;
    if !cursor.eat("nothing") {
        cursor.expect("update")?;
        update = Some(ConflictUpdate {
            assignments: assignments(cursor)?,
            filter: cursor.expr_after("where")?,
        });
    }
    Ok(OnConflict { target, update, position })
}

fn update(cursor: &mut Cursor) -> Result<Update, SqlError> {
    let (table, only) = query::relation(cursor)?;
    let alias = alias(cursor)?;
    let assignments = assignments(cursor)?;
    let from = cursor.list_after(&["from"], query::table)?;
    let (filter, current_of) = filter(cursor)?;
    Ok(Update {
        only,
        table,
        alias,
        assignments,
        from,
        current_of,
        filter,
        returning: query::returning(cursor)?,
    })
}

fn delete(cursor: &mut Cursor) -> Result<Delete, SqlError> {
    cursor.expect("from")?;
    let (table, only) = query::relation(cursor)?;
    let alias = alias(cursor)?;
    let using = cursor.list_after(&["using"], query::table)?;
    let (filter, current_of) = filter(cursor)?;
    Ok(Delete {
        only,
        table,
        alias,
        using,
        current_of,
        filter,
        returning: query::returning(cursor)?,
    })
}

/// Parses the alias of the table that a statement changes, if it is next. SET is an alias only after AS.
pub(super) fn alias(cursor: &mut Cursor) -> Result<Option<TableAlias>, SqlError> {
    let has_alias = cursor.eat("as") || cursor.at_name() && !cursor.at_word("set");
    has_alias.then(|| Ok(TableAlias { name: cursor.name()?, columns: Vec::new() })).transpose()
}

/// Parses WHERE, if it is next. Returns its condition or its cursor.
fn filter(cursor: &mut Cursor) -> Result<(Option<Expr>, Option<Name>), SqlError> {
    if cursor.eat_all(&["where", "current", "of"]) {
        return Ok((None, Some(cursor.name()?)));
    }
    Ok((cursor.expr_after("where")?, None))
}
