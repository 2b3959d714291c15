//! Parses the statements for collations.

use sqlparser::tokenizer::Token;

use crate::ast::{
    DropOptions, LinguisticAction, LinguisticOption, LinguisticStatement, Name, ObjectKind,
    ObjectName, ObjectStatement, RoutineKind, RoutineName,
};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Reads the words for the kind of such an object, if they are next.
pub(super) fn kind(cursor: &mut Cursor) -> Option<RoutineKind> {
    cursor.eat("collation").then_some(RoutineKind::Collation)
}

pub(super) fn name(cursor: &mut Cursor, kind: RoutineKind) -> Result<RoutineName, SqlError> {
    Ok(RoutineName { kind, name: cursor.object_name()?, parameters: None })
}

/// Parses a statement. For other statements it returns `None` and does not move the cursor.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<ObjectStatement>, SqlError> {
    let (start, verb) = (cursor.index(), cursor.keyword());
    cursor.skip(1);
    let (Some(kind), "create" | "alter" | "drop") = (kind(cursor), verb) else {
        cursor.seek(start);
        return Ok(None);
    };
    if verb == "drop" {
        let (if_exists, names) = (cursor.if_exists(), cursor.list(|cursor| name(cursor, kind))?);
        return Ok(Some(ObjectStatement::DropRoutines(
            names,
            DropOptions { if_exists, cascade: cursor.cascade() },
        )));
    }
    let is_collation = kind == RoutineKind::Collation;
    let if_not_exists = verb == "create" && is_collation && cursor.if_not_exists();
    let object = name(cursor, kind)?;
    let action = match (verb, cursor.keyword()) {
        ("create", "from") if is_collation => LinguisticAction::Create(
            vec![(cursor.label()?, Some(cursor.object_name()?))],
            if_not_exists,
        ),
        ("create", _) => LinguisticAction::Create(cursor.parens(option)?, if_not_exists),
        (_, "rename" | "owner" | "set") => {
            return Ok(Some(ObjectStatement::AlterRoutine(
                object,
                super::object::change(cursor, ObjectKind::View)?,
            )));
        }
        _ if is_collation && cursor.eat_all(&["refresh", "version"]) => LinguisticAction::Refresh,
        _ => return Err(cursor.unexpected()),
    };
    Ok(Some(ObjectStatement::Linguistic(LinguisticStatement { object, action })))
}

fn option(cursor: &mut Cursor) -> Result<LinguisticOption, SqlError> {
    let key = cursor.label()?;
    if !cursor.eat_token(&Token::Eq) {
        return Ok((key, None));
    }
    let value = if cursor.peek_at(1) == Some(&Token::Period) {
        cursor.object_name()?
    } else if matches!(cursor.peek(), Some(Token::Word(_))) {
        ObjectName { parts: vec![cursor.label()?] }
    } else {
        ObjectName {
            parts: vec![Name { position: cursor.position(), text: cursor.option_value()? }],
        }
    };
    Ok((key, Some(value)))
}
