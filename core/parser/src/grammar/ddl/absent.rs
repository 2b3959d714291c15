//! Statements for the kinds of objects that users cannot create.

use crate::ast::{DropAbsent, ObjectStatement};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;

const FOREIGN_DATA: &str = "Load the data with COPY or with `shardforge import`.";
const ORDER: &str = "Use an index on an expression.";

/// For each kind: the tag of its DROP statement, and the hint for the other statements.
const KINDS: [(&str, &str); 15] = [
    ("DROP ACCESS METHOD", "Use a built-in access method."),
    ("DROP CONVERSION", "Use the encoding UTF8."),
    ("DROP EVENT TRIGGER", "The audit log records schema changes."),
    ("DROP FOREIGN DATA WRAPPER", FOREIGN_DATA),
    ("DROP FOREIGN TABLE", FOREIGN_DATA),
    ("DROP LANGUAGE", "Use SQL or PL/pgSQL."),
    ("DROP OPERATOR CLASS", ORDER),
    ("DROP OPERATOR FAMILY", ORDER),
    ("DROP RULE", "Use a view or a trigger."),
    ("DROP SERVER", FOREIGN_DATA),
    ("DROP TABLESPACE", "The cluster places all data itself."),
    ("DROP TEXT SEARCH PARSER", "Use the default parser."),
    ("DROP TEXT SEARCH TEMPLATE", "Use a built-in template."),
    ("DROP TRANSFORM", "Use SQL or PL/pgSQL."),
    ("DROP USER MAPPING", FOREIGN_DATA),
];

/// Parses DROP for one of the kinds. Fails with 0A000 for CREATE, ALTER and COMMENT. Reads nothing of other statements.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<ObjectStatement>, SqlError> {
    let start = cursor.index();
    let eat = |cursor: &mut Cursor, words: &str| cursor.eat_all(&Vec::from_iter(words.split(' ')));
    let Some(verb) =
        ["CREATE", "ALTER", "DROP", "COMMENT ON"].into_iter().find(|words| eat(cursor, words))
    else {
        return Ok(None);
    };
    let position = cursor.position();
    while cursor.eat("procedural")
        || verb == "CREATE"
            && ["or replace", "default", "trusted"].iter().any(|words| eat(cursor, words))
    {}
    // A role can have the name `mapping`.
    let is_role = cursor.at_word("user") && !matches!(cursor.keyword_at(2), "for" | "if");
    let kind = |tag: &'static str| tag.trim_start_matches("DROP ");
    match KINDS.into_iter().find(|candidate| !is_role && eat(cursor, kind(candidate.0))) {
        Some((tag, _)) if verb == "DROP" && tag != "DROP TRANSFORM" => dropped(cursor, tag)
            .map(|drop_statement| Some(ObjectStatement::DropAbsent(drop_statement))),
        Some((tag, hint)) => {
            Err(SqlError::unsupported(format!("{verb} {}", kind(tag))).at(position).hint(hint))
        }
        None => {
            cursor.seek(start);
            Ok(None)
        }
    }
}

fn dropped(cursor: &mut Cursor, tag: &'static str) -> Result<DropAbsent, SqlError> {
    let if_exists = cursor.if_exists();
    if tag == "DROP USER MAPPING" {
        cursor.expect("for")?;
        cursor.label()?;
        cursor.expect("server")?;
    }
    let names = cursor.list(Cursor::object_name)?;
    let word = match tag {
        "DROP RULE" => Some("on"),
        _ => tag.starts_with("DROP OPERATOR").then_some("using"),
    };
    let within =
        word.map(|word| cursor.expect(word).and_then(|()| cursor.object_name())).transpose()?;
    cursor.cascade(); // nothing is dropped
    Ok(DropAbsent { tag, names, within, if_exists })
}
