//! Parses CREATE, ALTER and DROP STATISTICS.

use crate::ast::{Expr, ObjectKind, StatisticsAction, StatisticsStatement, TableRef};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

/// Parses such a statement, if one is next.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<StatisticsStatement>, SqlError> {
    let (skips, names, action) = if cursor.eat_all(&["create", "statistics"]) {
        (cursor.if_not_exists(), vec![cursor.object_name()?], definition(cursor)?)
    } else if cursor.eat_all(&["alter", "statistics"]) {
        (cursor.if_exists(), vec![cursor.object_name()?], change(cursor)?)
    } else if cursor.eat_all(&["drop", "statistics"]) {
        let parts = (cursor.if_exists(), cursor.list(Cursor::object_name)?, StatisticsAction::Drop);
        cursor.cascade(); // no object depends on them
        parts
    } else {
        return Ok(None);
    };
    Ok(Some(StatisticsStatement { names, skips, action }))
}

fn definition(cursor: &mut Cursor) -> Result<StatisticsAction, SqlError> {
    let kinds = cursor.column_names()?;
    cursor.expect("on")?;
    let columns = cursor.list(|cursor| {
        match cursor.peek_is_open() || matches!(cursor.scan.raw(cursor.index() + 1), "(" | ".") {
            true if cursor.peek_is_open() => cursor.enclosed(Cursor::source_expr),
            true => cursor.source_expr(),
            false => cursor.with_source(|cursor| Ok(Expr::column(vec![cursor.name()?]))),
        }
    })?;
    cursor.expect("from")?;
    let TableRef::Table { name, .. } = crate::grammar::query::table(cursor)? else {
        let message = "CREATE STATISTICS only supports relation names in the FROM clause";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    };
    Ok(StatisticsAction::Create(kinds, columns, name))
}

fn change(cursor: &mut Cursor) -> Result<StatisticsAction, SqlError> {
    if cursor.eat_all(&["set", "statistics"]) {
        return cursor.integer().map(StatisticsAction::Target);
    }
    super::object::change(cursor, ObjectKind::Table).map(StatisticsAction::Change)
}
