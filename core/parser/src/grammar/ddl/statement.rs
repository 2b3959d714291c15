//! Dispatches CREATE, DROP, ALTER and TRUNCATE by the kind of object.

use super::{alter, comment, create_table, index, object, role, routine, sequence};
use crate::ast::{CreateDatabase, Drop, ObjectKind, ObjectName, ObjectStatement, Statement};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

/// Parses a statement that begins with CREATE, DROP, ALTER, COMMENT or TRUNCATE.
pub(crate) fn statement(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    if cursor.eat("call") {
        routine::call(cursor)
    } else if let Some(statement) = super::absent::statement(cursor)? {
        Ok(Statement::Object(Box::new(statement)))
    } else if let Some(statement) = super::security::statement(cursor)? {
        Ok(Statement::Object(Box::new(ObjectStatement::Security(statement))))
    } else if let Some(statement) = super::subscription::statement(cursor)? {
        Ok(Statement::Object(Box::new(ObjectStatement::Subscription(statement))))
    } else if let Some(statement) = super::publication::statement(cursor)? {
        Ok(Statement::Object(Box::new(ObjectStatement::Publication(statement))))
    } else if let Some(statement) = super::statistics::statement(cursor)? {
        Ok(Statement::Object(Box::new(ObjectStatement::Statistics(statement))))
    } else if let Some(statement) = super::extension::statement(cursor)? {
        Ok(Statement::Object(Box::new(statement)))
    } else if let Some(statement) = super::linguistic::statement(cursor)? {
        Ok(Statement::Object(Box::new(statement)))
    } else if let Some(statement) = routine::statement(cursor)? {
        Ok(Statement::Object(Box::new(statement)))
    } else if cursor.eat("create") {
        create(cursor)
    } else if cursor.eat("drop") {
        drop_object(cursor)
    } else if cursor.eat("alter") {
        alter(cursor)
    } else if cursor.eat("comment") {
        comment::comment(cursor)
    } else {
        cursor.expect("truncate")?;
        truncate(cursor)
    }
}

fn create(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let start = cursor.index();
    let temporary = create_table::temporary(cursor);
    let is_unlogged = !temporary && cursor.eat("unlogged");
    if cursor.eat("table") {
        return create_table::create_table(cursor, temporary, is_unlogged);
    } else if cursor.eat("sequence") {
        return sequence::create_sequence(cursor, temporary, is_unlogged);
    }
    cursor.seek(start);
    if cursor.eat_all(&["unique", "index"]) {
        return index::create_index(cursor, true);
    }
    if cursor.eat("index") {
        return index::create_index(cursor, false);
    }
    if cursor.eat("database") {
        return create_database(cursor);
    }
    if cursor.eat("user") {
        return role::create_role(cursor, Some(true));
    }
    if cursor.eat("role") || cursor.eat("group") {
        return role::create_role(cursor, Some(false));
    }
    match object::create(cursor)? {
        Some(statement) => Ok(statement),
        None => Err(unknown_object(cursor, "CREATE")),
    }
}

/// Returns 0A000 for an object that PostgreSQL supports and ShardForge does not. Returns a syntax error for
/// any other word.
fn unknown_object(cursor: &Cursor, verb: &str) -> SqlError {
    const KNOWN: &[&str] = &[
        "aggregate",
        "cast",
        "default",
        "domain",
        "extension",
        "function",
        "global",
        "group",
        "large",
        "local",
        "materialized",
        "operator",
        "owned",
        "policy",
        "procedure",
        "recursive",
        "routine",
        "schema",
        "statistics",
        "temp",
        "temporary",
        "text",
        "trigger",
        "type",
        "unlogged",
        "view",
    ];
    match cursor.peek_word() {
        Some(word) if KNOWN.contains(&word.as_str()) => {
            cursor.unsupported(&format!("{verb} {}", word.to_ascii_uppercase()))
        }
        _ => cursor.unexpected(),
    }
}

fn create_database(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let if_not_exists = cursor.if_not_exists();
    let name = cursor.name()?;
    let options = super::security::database_options(cursor)?;
    Ok(Statement::CreateDatabase(CreateDatabase { name, if_not_exists, options }))
}

fn drop_object(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let kind = match cursor.peek_word().as_deref() {
        Some("table") => ObjectKind::Table,
        Some("index") => ObjectKind::Index,
        Some("sequence") => ObjectKind::Sequence,
        Some("database") => ObjectKind::Database,
        Some("user" | "role" | "group") => ObjectKind::Role,
        Some("schema") => ObjectKind::Schema,
        Some("type") => ObjectKind::Type,
        Some("view") => ObjectKind::View,
        Some("domain") => ObjectKind::Domain,
        Some("materialized") if cursor.peek_word_at(1).as_deref() == Some("view") => {
            cursor.skip(1);
            ObjectKind::MaterializedView
        }
        Some("extension") => ObjectKind::Extension,
        _ => return Err(unknown_object(cursor, "DROP")),
    };
    cursor.skip(1);
    let concurrently = kind == ObjectKind::Index && cursor.eat("concurrently");
    let if_exists = cursor.if_exists();

    // Databases, roles, schemas and extensions have unqualified names. For a database, `cascade` holds FORCE.
    let (names, cascade) = match kind {
        ObjectKind::Database => {
            let names = vec![ObjectName { parts: vec![cursor.name()?] }];
            let force = cursor.eat("with") || cursor.peek_is_open();
            if force {
                cursor.parens(|cursor| cursor.expect("force"))?;
            }
            (names, force)
        }
        ObjectKind::Role => (cursor.list(|c| Ok(ObjectName { parts: vec![c.name()?] }))?, false),
        ObjectKind::Schema | ObjectKind::Extension => {
            let names = cursor.list(|c| Ok(ObjectName { parts: vec![c.name()?] }))?;
            (names, cursor.cascade())
        }
        ObjectKind::Table
        | ObjectKind::Index
        | ObjectKind::Sequence
        | ObjectKind::Type
        | ObjectKind::Domain
        | ObjectKind::MaterializedView
        | ObjectKind::View => {
            let names = cursor.list(Cursor::object_name)?;
            (names, cursor.cascade())
        }
    };
    if concurrently && (cascade || 1 < names.len()) {
        let what = if cascade { "CASCADE" } else { "dropping multiple objects" };
        return Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("DROP INDEX CONCURRENTLY does not support {what}"),
        ));
    }
    Ok(Statement::Drop(Drop { concurrently, kind, names, if_exists, cascade }))
}

fn alter(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    if let Some(statement) = super::tuning::move_all(cursor)? {
        return Ok(Statement::Object(Box::new(statement)));
    }
    if cursor.eat("user")
        || cursor.eat("role")
        || cursor.keyword_at(2) == "rename" && cursor.eat("group")
    {
        return role::create_role(cursor, None);
    }
    if let Some(statement) = object::alter(cursor)? {
        return Ok(statement);
    }
    if cursor.eat("table") {
        return alter::alter_table(cursor, ObjectKind::Table);
    }
    if cursor.eat_all(&["materialized", "view"]) {
        return alter::alter_table(cursor, ObjectKind::MaterializedView);
    }
    if cursor.eat("index") {
        return alter::alter_index(cursor);
    }
    if cursor.eat("sequence") {
        return alter::alter_sequence(cursor);
    }
    Err(unknown_object(cursor, "ALTER"))
}

fn truncate(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.eat("table");
    let tables = cursor.list(alter::relation)?;
    let restart_identity = cursor.eat_all(&["restart", "identity"]);
    if !restart_identity {
        cursor.eat_all(&["continue", "identity"]);
    }
    let cascade = cursor.cascade();
    Ok(Statement::Truncate { tables, restart_identity, cascade })
}
