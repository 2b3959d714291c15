//! Parses the settings of tables and columns.

use sqlparser::tokenizer::Token;

use crate::ast::{ColumnSetting, ObjectStatement, TableSetting};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

/// Reads the name of a tablespace. Only the default one exists.
pub(crate) fn tablespace(cursor: &mut Cursor) -> Result<(), SqlError> {
    sole_name(cursor, "tablespace", "pg_default")
}

/// Does the same for the access method of a table.
pub(super) fn access_method(cursor: &mut Cursor) -> Result<(), SqlError> {
    sole_name(cursor, "access method", "heap")
}

fn sole_name(cursor: &mut Cursor, kind: &str, known: &str) -> Result<(), SqlError> {
    match cursor.name()? {
        name if name.text == known => Ok(()),
        name => Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("{kind} \"{name}\" does not exist"),
        )),
    }
}

/// Reads an action of ALTER TABLE that sets what every table has. Returns whether one was next.
pub(super) fn fixed_setting(cursor: &mut Cursor) -> Result<bool, SqlError> {
    if cursor.eat_all(&["set", "tablespace"]) {
        tablespace(cursor).map(|()| true)
    } else if cursor.eat_all(&["set", "access", "method"]) {
        access_method(cursor).map(|()| true)
    } else {
        Ok(cursor.eat_all(&["set", "without", "oids"]))
    }
}

/// Parses an action of ALTER TABLE that changes a setting, if one is next.
pub(super) fn table_setting(cursor: &mut Cursor) -> Result<Option<TableSetting>, SqlError> {
    let number = 1 + usize::from(cursor.keyword_at(1) == "column");
    Ok(Some(if cursor.eat_all(&["cluster", "on"]) {
        TableSetting::Cluster(Some(cursor.name()?))
    } else if cursor.eat_all(&["set", "without", "cluster"]) {
        TableSetting::Cluster(None)
    } else if cursor.eat_all(&["replica", "identity", "using", "index"]) {
        TableSetting::Replica('i', Some(cursor.name()?))
    } else if cursor.eat_all(&["replica", "identity"]) {
        TableSetting::Replica(
            cursor.choose(&[("default", 'd'), ("full", 'f'), ("nothing", 'n')])?,
            None,
        )
    } else if cursor.eat_all(&["set", "logged"]) {
        TableSetting::Unlogged(false)
    } else if cursor.eat_all(&["set", "unlogged"]) {
        TableSetting::Unlogged(true)
    } else if cursor.at_word("alter") && matches!(cursor.peek_at(number), Some(Token::Number(..))) {
        cursor.skip(number);
        let key = cursor.integer()?;
        cursor.expect("set")?;
        cursor.expect("statistics")?;
        TableSetting::KeyStatistics(key, cursor.integer()?)
    } else {
        return Ok(None);
    }))
}

/// Does the same after ALTER COLUMN and its name.
pub(super) fn column_setting(cursor: &mut Cursor) -> Result<Option<ColumnSetting>, SqlError> {
    Ok(Some(if cursor.eat_all(&["set", "statistics"]) {
        ColumnSetting::Statistics(cursor.integer()?)
    } else if cursor.eat_all(&["set", "storage"]) {
        ColumnSetting::Storage(cursor.name()?)
    } else if cursor.eat_all(&["set", "compression"]) {
        ColumnSetting::Compression(cursor.label()?)
    } else if cursor.second_is_open() && cursor.eat("set") {
        ColumnSetting::Set(cursor.storage_options()?)
    } else if cursor.eat("reset") {
        ColumnSetting::Reset(cursor.storage_options()?)
    } else {
        return Ok(None);
    }))
}

/// Parses `kind ALL IN TABLESPACE …` after ALTER, if it is next.
pub(super) fn move_all(cursor: &mut Cursor) -> Result<Option<ObjectStatement>, SqlError> {
    let words = |tag: &'static str| {
        Vec::from_iter(tag.split(' ').skip(1).chain(["all", "in", "tablespace"]))
    };
    let Some(tag) = ["ALTER TABLE", "ALTER INDEX", "ALTER MATERIALIZED VIEW"]
        .into_iter()
        .find(|command_tag| cursor.eat_all(&words(command_tag)))
    else {
        return Ok(None);
    };
    tablespace(cursor)?;
    let owners = cursor.list_after(&["owned", "by"], super::object::role)?;
    cursor.expect("set")?;
    cursor.expect("tablespace")?;
    tablespace(cursor)?;
    cursor.eat("nowait"); // nothing moves, so nothing waits
    Ok(Some(ObjectStatement::MoveAll(tag, owners)))
}
