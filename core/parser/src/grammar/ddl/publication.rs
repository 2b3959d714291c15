//! Parses CREATE, ALTER and DROP PUBLICATION.

use crate::ast::{PublicationAction, PublicationStatement, PublicationTable};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses such a statement, if one is next.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<PublicationStatement>, SqlError> {
    let (names, tables, schemas, options) = Default::default();
    let mut publication = PublicationStatement {
        names,
        action: PublicationAction::Options,
        tables,
        schemas,
        options,
    };
    if cursor.eat_all(&["create", "publication"]) {
        publication.names.push(cursor.name()?);
        let has_all = cursor.eat_all(&["for", "all", "tables"]);
        publication.action = PublicationAction::Create(has_all);
        if !has_all && cursor.eat("for") {
            objects(cursor, &mut publication)?;
        }
        if cursor.eat("with") {
            publication.options = cursor.storage_options()?;
        }
    } else if cursor.eat_all(&["alter", "publication"]) {
        publication.names.push(cursor.name()?);
        publication.action = change(cursor, &mut publication)?;
    } else if cursor.eat_all(&["drop", "publication"]) {
        publication.action = PublicationAction::Drop(cursor.if_exists());
        publication.names = cursor.list(Cursor::name)?;
        cursor.cascade(); // no object depends on them
    } else {
        return Ok(None);
    }
    Ok(Some(publication))
}

fn change(
    cursor: &mut Cursor,
    publication: &mut PublicationStatement,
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
            publication.options = cursor.storage_options()?;
            return Ok(PublicationAction::Options);
        }
        PublicationAction::Set
    };
    objects(cursor, publication).map(|()| action)
}

/// Parses tables and schemas. A name without keywords has the kind of the one before it.
fn objects(cursor: &mut Cursor, publication: &mut PublicationStatement) -> Result<(), SqlError> {
    let mut is_table = None;
    let object = |cursor: &mut Cursor| {
        if cursor.eat("table") {
            is_table = Some(true);
        } else if cursor.eat_all(&["tables", "in", "schema"]) {
            is_table = Some(false);
        }
        if is_table.ok_or_else(|| cursor.unexpected())? {
            let (name, only) = super::alter::relation(cursor)?;
            let columns = cursor.column_names()?;
            let filter =
                cursor.eat("where").then(|| cursor.enclosed(Cursor::source_expr)).transpose()?;
            publication.tables.push(PublicationTable { name, only, columns, filter });
        } else {
            publication
                .schemas
                .push((!cursor.eat("current_schema")).then(|| cursor.name()).transpose()?);
        }
        Ok(())
    };
    cursor.list(object).map(drop)
}
