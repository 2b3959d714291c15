//! Parses COMMENT ON.

use crate::ast::{Comment, CommentTarget, ObjectKind, ObjectName, Statement};
use crate::cursor::Cursor;
use crate::error::unsupported;
use shardforge_base::error::SqlError;

/// Objects of PostgreSQL that are not supported.
const OTHERS: &[&str] = &["large", "publication", "subscription", "text"];

/// Parses the rest of `COMMENT ON object IS text`.
pub(super) fn comment(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.expect("on")?;
    let target = target(cursor)?;
    cursor.expect("is")?;
    let text = if cursor.eat("null") { None } else { Some(cursor.string()?) };
    Ok(Statement::Comment(Comment { target, text }))
}

/// Parses the kind and the name of an object.
pub(super) fn target(cursor: &mut Cursor) -> Result<CommentTarget, SqlError> {
    if let Some(kind) = super::linguistic::kind(cursor) {
        return super::linguistic::name(cursor, kind).map(CommentTarget::Routine);
    }
    let position = cursor.position();
    let word = cursor.peek_word().unwrap_or_default();

    // Most kinds are followed by a plain name. The other kinds parse their own syntax and return early.
    let kind = match word.as_str() {
        "table" => ObjectKind::Table,
        "index" => ObjectKind::Index,
        "sequence" => ObjectKind::Sequence,
        "view" => ObjectKind::View,
        "type" => ObjectKind::Type,
        "schema" => ObjectKind::Schema,
        "database" => ObjectKind::Database,
        "role" => ObjectKind::Role,
        "extension" => ObjectKind::Extension,
        "domain" => ObjectKind::Domain,
        "materialized" => {
            cursor.skip(1);
            ObjectKind::MaterializedView
        }
        "function" | "procedure" | "routine" | "aggregate" | "operator" | "cast" => {
            cursor.skip(1);
            return super::routine::name(cursor, &word).map(CommentTarget::Routine);
        }
        "trigger" | "policy" => {
            cursor.skip(1);
            let name = cursor.name()?;
            cursor.expect("on")?;
            let target =
                if word == "policy" { CommentTarget::Policy } else { CommentTarget::Trigger };
            return Ok(target(name, cursor.object_name()?));
        }
        "statistics" if cursor.eat("statistics") => {
            return cursor.object_name().map(CommentTarget::Statistics);
        }
        "column" => {
            cursor.skip(1);
            let mut table = cursor.qualified_column()?;
            return match table.parts.pop() {
                Some(column) if !table.parts.is_empty() => Ok(CommentTarget::Column(table, column)),
                _ => Err(cursor.unexpected()),
            };
        }
        "constraint" => {
            cursor.skip(1);
            let name = cursor.name()?;
            cursor.expect("on")?;
            if cursor.at_word("domain") && cursor.keyword_at(1) != "is" {
                cursor.skip(1);
                return Ok(CommentTarget::DomainConstraint(name, cursor.object_name()?));
            }
            return Ok(CommentTarget::Constraint(name, cursor.object_name()?));
        }
        word if !OTHERS.contains(&word) => return Err(cursor.unexpected()),
        _ => {
            let what = format!("COMMENT ON {}", word.to_ascii_uppercase());
            return Err(unsupported(&what, position));
        }
    };
    cursor.skip(1);
    let name = match kind {
        ObjectKind::Schema | ObjectKind::Database | ObjectKind::Role | ObjectKind::Extension => {
            ObjectName { parts: vec![cursor.name()?] }
        }
        _ => cursor.object_name()?,
    };
    Ok(CommentTarget::Object(kind, name))
}
