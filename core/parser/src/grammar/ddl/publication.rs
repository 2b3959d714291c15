//! Parses CREATE, ALTER and DROP PUBLICATION.

use crate::ast::{PublicationAction, PublicationStatement, PublicationTable};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses such a statement, if one is next.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<PublicationStatement>, SqlError> {
    let (names, tables, schemas, options) = Default::default();
    let mut own = PublicationStatement {
        names,
        action: PublicationAction::Options,
        tables,
        schemas,
        options,
    };
    if cursor.eat_all(&["create", "publication"]) {
        own.names.push(cursor.name()?);
        let has_all = cursor.eat_all(&["for", "all", "tables"]);
        own.action = PublicationAction::Create(has_all);
        if !has_all && cursor.eat("for") {
            objects(cursor, &mut own)?;
        }
        if cursor.eat("with") {
            own.options = cursor.storage_options()?;
        }
    } else if cursor.eat_all(&["alter", "publication"]) {
        own.names.push(cursor.name()?);
        own.action = change(cursor, &mut own)?;
    } else if cursor.eat_all(&["drop", "publication"]) {
        own.action = PublicationAction::Drop(cursor.if_exists());
        own.names = cursor.list(Cursor::name)?;
        cursor.cascade(); // no object depends on them
    } else {
        return Ok(None);
    }
    Ok(Some(own))
}

fn change(
    cursor: &mut Cursor,
    own: &mut PublicationStatement,
) -> Result<PublicationAction, SqlError> {
    let action = if cursor.eat_all(&["rename", "to"]) {
        return cursor.name().map(PublicationAction::Rename);
    } else if cursor.eat_all(&["owner", "to"]) {
        return cursor.label().map(PublicationAction::Owner);
    } else if cursor.eat("add") {
        PublicationAction::Add
    } else if cursor.eat("drop") {
        PublicationAction::Remove
    } else {
        cursor.expect("set")?;
        if cursor.peek_is_open() {
            own.options = cursor.storage_options()?;
            return Ok(PublicationAction::Options);
        }
        PublicationAction::Set
    };
    objects(cursor, own).map(|()| action)
}

/// Parses tables and schemas. A name without keywords has the kind of the one before it.
fn objects(cursor: &mut Cursor, own: &mut PublicationStatement) -> Result<(), SqlError> {
    let mut is_table = None;
    let object = |cursor: &mut Cursor| {
        if cursor.eat("table") {
            is_table = Some(true);
        } else if cursor.eat_all(&["tables", "in", "schema"]) {
            is_table = Some(false);
        }
        if is_table.ok_or_else(|| cursor.unexpected())? {
            let ((name, only), columns) = (super::alter::relation(cursor)?, cursor.column_names()?);
            let filter =
                cursor.eat("where").then(|| cursor.enclosed(Cursor::source_expr)).transpose()?;
            own.tables.push(PublicationTable { name, only, columns, filter });
        } else {
            own.schemas.push((!cursor.eat("current_schema")).then(|| cursor.name()).transpose()?);
        }
        Ok(())
    };
    cursor.list(object).map(drop)
}
