//! Parses ALTER EXTENSION and DEPENDS ON EXTENSION.

use crate::ast::{CommentTarget, ExtensionChange, ObjectKind, ObjectStatement};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Parses such a statement. Reads nothing of other statements.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<ObjectStatement>, SqlError> {
    let start = cursor.index();
    if cursor.eat_all(&["alter", "extension"]) {
        return Ok(Some(ObjectStatement::Extension(cursor.name()?, change(cursor)?)));
    } else if cursor.eat("alter")
        && let Some((tag, object)) = dependent(cursor)
    {
        let depends = !cursor.eat("no");
        if cursor.eat_all(&["depends", "on", "extension"]) {
            return Ok(Some(ObjectStatement::Extension(
                cursor.name()?,
                ExtensionChange::Dependent(tag, object, depends),
            )));
        }
    }
    cursor.seek(start);
    Ok(None)
}

fn change(cursor: &mut Cursor) -> Result<ExtensionChange, SqlError> {
    let adds = cursor.eat("add");
    if adds || cursor.eat("drop") {
        return super::comment::target(cursor).map(|member| ExtensionChange::Member(member, adds));
    }
    if cursor.eat_all(&["set", "schema"]) {
        return cursor.name().map(ExtensionChange::Schema);
    }
    cursor.expect("update")?;
    cursor.eat("to").then(|| cursor.option_value()).transpose().map(ExtensionChange::Update)
}

/// Parses the kind and the name of an object that can depend on an extension. Returns the command tag with them.
fn dependent(cursor: &mut Cursor) -> Option<(&'static str, CommentTarget)> {
    let word = cursor.keyword();
    cursor.label().ok()?;
    Some(match word {
        "function" | "procedure" | "routine" => {
            let name = super::routine::name(cursor, word).ok()?;
            (name.kind.words()[1], CommentTarget::Routine(name))
        }
        "index" => {
            ("ALTER INDEX", CommentTarget::Object(ObjectKind::Index, cursor.object_name().ok()?))
        }
        "materialized" if cursor.eat("view") => (
            "ALTER MATERIALIZED VIEW",
            CommentTarget::Object(ObjectKind::MaterializedView, cursor.object_name().ok()?),
        ),
        "trigger" => {
            let name = cursor.name().ok().filter(|_| cursor.eat("on"))?;
            ("ALTER TRIGGER", CommentTarget::Trigger(name, cursor.object_name().ok()?))
        }
        _ => return None,
    })
}
