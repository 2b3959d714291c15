//! Parses the statements for collations and objects of text search.

use sqlparser::tokenizer::Token;

use crate::ast::{
    DropOptions, LinguisticAction, LinguisticOption, LinguisticStatement, MappingChange, Name,
    ObjectKind, ObjectName, ObjectStatement, RoutineKind, RoutineName,
};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

/// Reads the words for the kind of such an object, if they are next.
pub(super) fn kind(cursor: &mut Cursor) -> Option<RoutineKind> {
    if cursor.eat_all(&["text", "search", "configuration"]) {
        Some(RoutineKind::Configuration)
    } else if cursor.eat_all(&["text", "search", "dictionary"]) {
        Some(RoutineKind::Dictionary)
    } else {
        cursor.eat("collation").then_some(RoutineKind::Collation)
    }
}

pub(super) fn name(cursor: &mut Cursor, kind: RoutineKind) -> Result<RoutineName, SqlError> {
    Ok(RoutineName { kind, name: cursor.object_name()?, parameters: None })
}

/// Parses a statement. For other statements it returns `None` and does not move the cursor.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<ObjectStatement>, SqlError> {
    let start = cursor.index();
    let verb = cursor.keyword();
    cursor.skip(1);
    let (Some(kind), "create" | "alter" | "drop") = (kind(cursor), verb) else {
        cursor.seek(start);
        return Ok(None);
    };
    if verb == "drop" {
        let if_exists = cursor.if_exists();
        let names = cursor.list(|cursor| name(cursor, kind))?;
        return Ok(Some(ObjectStatement::DropRoutines(
            names,
            DropOptions { if_exists, cascade: cursor.cascade() },
        )));
    }
    let is_collation = kind == RoutineKind::Collation;

    // CREATE and ALTER name one object. The word after the name selects the action.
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
        _ if kind == RoutineKind::Dictionary => LinguisticAction::Options(cursor.parens(option)?),
        (_, "add" | "alter" | "drop") if !is_collation => mapping(cursor)?,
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

fn mapping(cursor: &mut Cursor) -> Result<LinguisticAction, SqlError> {
    let verb = cursor.keyword();
    cursor.skip(1);
    cursor.expect("mapping")?;
    let if_exists = verb == "drop" && cursor.if_exists();
    let is_for_all = verb == "alter" && cursor.at_word("replace");
    let classes = if is_for_all {
        Vec::new()
    } else {
        cursor.expect("for").and_then(|()| cursor.list(Cursor::name))?
    };
    if verb == "drop" {
        return Ok(LinguisticAction::Mapping(classes, MappingChange::Drop(if_exists)));
    }
    let old =
        (verb == "alter" && cursor.eat("replace")).then(|| cursor.object_name()).transpose()?;
    cursor.expect("with")?;
    let change = match old {
        Some(old) => MappingChange::Replace(old, cursor.object_name()?),
        None if verb == "add" => MappingChange::Add(cursor.list(Cursor::object_name)?),
        None => MappingChange::Set(cursor.list(Cursor::object_name)?),
    };
    Ok(LinguisticAction::Mapping(classes, change))
}
