//! Parses CREATE and ALTER for schemas, types and views.

use crate::ast::{
    AlterObject, CreateEnum, CreateExtension, CreateSchema, CreateView, LabelPlace, Name,
    ObjectChange, ObjectKind, ObjectName, ObjectStatement, RangeAttributes, Statement,
    StorageOption,
};
use crate::cursor::Cursor;
use crate::grammar::query;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use sqlparser::tokenizer::Token;
use std::collections::BTreeMap;

/// Parses the rest of a CREATE statement for one of these objects. Returns `None` and reads nothing for others.
pub(super) fn create(cursor: &mut Cursor) -> Result<Option<Statement>, SqlError> {
    if cursor.eat("schema") {
        return schema(cursor).map(Some);
    }
    if cursor.eat("type") {
        return enumeration(cursor).map(Some);
    }
    if cursor.eat("extension") {
        return extension(cursor).map(Some);
    }
    let start = cursor.index();
    let or_replace = cursor.eat_all(&["or", "replace"]);
    let temporary = super::create_table::temporary(cursor);
    let is_recursive = cursor.eat("recursive");
    if cursor.eat("view") {
        return view(cursor, or_replace, temporary, is_recursive).map(Some);
    }
    cursor.seek(start);
    Ok(None)
}

fn schema(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let if_not_exists = cursor.if_not_exists();
    let name = if cursor.at_word("authorization") { None } else { Some(cursor.name()?) };
    let owner = if cursor.eat("authorization") { Some(role(cursor)?) } else { None };
    let mut ranked = Vec::new();
    while cursor.at_word("create") || cursor.at_word("grant") {
        if if_not_exists {
            let message = "CREATE SCHEMA IF NOT EXISTS cannot include schema elements";
            return Err(
                SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(cursor.position())
            );
        }
        // An element may use those of an earlier kind.
        let kinds = ["sequence", "table", "view", "index", "trigger", "grant"];
        let modifiers =
            ["create", "or", "replace", "unique", "unlogged", "recursive", "constraint"];
        let ahead = (0..5).take_while(|at| modifiers.contains(&cursor.keyword_at(*at))).count();
        let Some(rank) = kinds.iter().position(|kind| *kind == cursor.keyword_at(ahead)) else {
            cursor.skip(ahead);
            return Err(cursor.unexpected());
        };
        ranked.push((rank, super::statement::statement(cursor)?));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let elements = ranked.into_iter().map(|(_, element)| element).collect();
    Ok(Statement::CreateSchema(CreateSchema { elements, name, if_not_exists, owner }))
}

/// Reads the name of a role, which may be `CURRENT_USER`.
pub(super) fn role(cursor: &mut Cursor) -> Result<Name, SqlError> {
    for word in ["current_user", "current_role", "session_user"] {
        if cursor.at_word(word) {
            let position = cursor.position();
            cursor.skip(1);
            return Ok(Name { text: word.to_owned(), position });
        }
    }
    cursor.unreserved_name()
}

fn enumeration(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let name = cursor.object_name()?;
    if cursor.scan.raw(cursor.index() + 1) == "(" && cursor.eat("as") {
        let fields = cursor.parens_or_empty(|cursor| {
            Ok((cursor.name()?, (cursor.type_name()?, cursor.collation()?)))
        })?;
        return Ok(Statement::Object(Box::new(ObjectStatement::CreateComposite(name, fields))));
    }
    if cursor.eat_all(&["as", "range"]) {
        return Ok(Statement::Object(Box::new(ObjectStatement::CreateRange(name, range(cursor)?))));
    }
    if !cursor.eat_all(&["as", "enum"]) {
        return Err(match cursor.at_end() || cursor.peek_is_open() {
            true => cursor
                .unsupported("a base type")
                .hint("Create a domain, an enum, a range or a composite type."),
            false => cursor.unexpected(),
        });
    }
    let labels = cursor.parens_or_empty(Cursor::string)?;
    Ok(Statement::CreateEnum(CreateEnum { name, labels }))
}

fn range(cursor: &mut Cursor) -> Result<RangeAttributes, SqlError> {
    let wrong = |message: &str| SqlError::new(sqlstate::SYNTAX_ERROR, message);
    let mut subtype = None;
    let mut names = BTreeMap::new();
    cursor.parens(|cursor| {
        let Name { text, position } = cursor.label()?;
        cursor.expect_token(&Token::Eq)?;
        let is_repeated = match text.as_str() {
            "subtype" => subtype.replace(cursor.type_name()?).is_some(),
            "subtype_opclass"
            | "collation"
            | "canonical"
            | "subtype_diff"
            | "multirange_type_name" => names.insert(text, cursor.function_name()?).is_some(),
            _ => return Err(wrong(&format!("type attribute \"{text}\" not recognized"))),
        };
        if is_repeated {
            Err(wrong("conflicting or redundant options").at(position))
        } else {
            Ok(())
        }
    })?;
    Ok(RangeAttributes {
        subtype: subtype.ok_or_else(|| wrong("type attribute \"subtype\" is required"))?,
        names,
    })
}

fn extension(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let if_not_exists = cursor.if_not_exists();
    let name = cursor.name()?;
    let mut schema = None;
    cursor.eat("with");
    while !cursor.at_end() {
        if cursor.eat("schema") {
            schema = Some(cursor.name()?);
        } else if cursor.eat("version") {
            cursor.option_value()?; // there is one version of each extension
        } else {
            cursor.expect("cascade")?; // no extension needs another one
        }
    }
    Ok(Statement::CreateExtension(CreateExtension { name, if_not_exists, schema }))
}

fn view(
    cursor: &mut Cursor,
    or_replace: bool,
    temporary: bool,
    is_recursive: bool,
) -> Result<Statement, SqlError> {
    let name = cursor.object_name()?;
    let columns =
        if is_recursive { cursor.parens(Cursor::name)? } else { cursor.column_names()? };
    let mut options = if cursor.eat("with") { cursor.storage_options()? } else { Vec::new() };
    cursor.expect("as")?;
    let (mut query, mut position) = query_text(cursor)?;
    if cursor.eat("with") {
        let level =
            if !cursor.eat("cascaded") && cursor.eat("local") { "local" } else { "cascaded" };
        cursor.expect("check")?;
        cursor.expect("option")?;
        options.push(StorageOption {
            name: Name::new("check_option", true, 0),
            value: Some(level.to_owned()),
        });
    }
    if is_recursive {
        let view_name = quote_ident(&name.name().text);
        let list =
            Vec::from_iter(columns.iter().map(|column| quote_ident(&column.text))).join(", ");
        let start = format!("WITH RECURSIVE {view_name}({list}) AS (");
        position = position.saturating_sub(start.chars().count() as u32).max(1);
        query = format!("{start}{query}) SELECT {list} FROM {view_name}");
    }
    let view = CreateView { name, columns, or_replace, temporary, options, query, position };
    Ok(Statement::CreateView(Box::new(view)))
}

/// Reads a query and returns its text and its position.
pub(super) fn query_text(cursor: &mut Cursor) -> Result<(String, u32), SqlError> {
    let start = cursor.index();
    let position = cursor.position();
    query::query(cursor)?;
    Ok((cursor.scan.text_of(start..cursor.index()).to_owned(), position))
}

/// Parses the rest of an ALTER statement for one of these objects. Returns `None` and reads nothing for others.
pub(super) fn alter(cursor: &mut Cursor) -> Result<Option<Statement>, SqlError> {
    let kind = match cursor.peek_word().as_deref() {
        Some("schema") => ObjectKind::Schema,
        Some("type") => ObjectKind::Type,
        Some("view") => {
            cursor.skip(1);
            return super::alter::alter_table(cursor, ObjectKind::View).map(Some);
        }
        Some("domain") => ObjectKind::Domain,
        _ => return Ok(None),
    };
    cursor.skip(1);

    let name = match kind {
        ObjectKind::Schema => ObjectName { parts: vec![cursor.name()?] },
        _ => cursor.object_name()?,
    };
    if let Some(statement) = super::alter_type::definition(cursor, kind, &name)? {
        return Ok(Some(Statement::Object(Box::new(statement))));
    }
    let change = change(cursor, kind)?;
    Ok(Some(Statement::AlterObject(AlterObject { kind, name, if_exists: false, change })))
}

pub(super) fn change(cursor: &mut Cursor, kind: ObjectKind) -> Result<ObjectChange, SqlError> {
    if cursor.eat_all(&["rename", "to"]) {
        return Ok(ObjectChange::Rename(cursor.name()?));
    }
    if cursor.eat_all(&["owner", "to"]) {
        return Ok(ObjectChange::Owner(role(cursor)?));
    }
    if kind != ObjectKind::Schema && cursor.eat_all(&["set", "schema"]) {
        return Ok(ObjectChange::Schema(cursor.name()?));
    }
    if kind == ObjectKind::Type && cursor.eat_all(&["add", "value"]) {
        let if_not_exists = cursor.if_not_exists();
        let label = cursor.string()?;
        let neighbour = if cursor.eat("before") {
            Some(LabelPlace { is_before: true, label: cursor.string()? })
        } else if cursor.eat("after") {
            Some(LabelPlace { is_before: false, label: cursor.string()? })
        } else {
            None
        };
        return Ok(ObjectChange::AddLabel { label, if_not_exists, neighbour });
    }
    if kind == ObjectKind::Type && cursor.eat_all(&["rename", "value"]) {
        let from = cursor.string()?;
        cursor.expect("to")?;
        return Ok(ObjectChange::RenameLabel { from, to: cursor.string()? });
    }
    Err(match cursor.peek_word() {
        Some(_) if kind == ObjectKind::Type && cursor.second_is_open() => {
            cursor.unsupported("a change of a base type").hint("It needs functions in C.")
        }
        Some(word) => cursor.unsupported(&format!("ALTER … {}", word.to_ascii_uppercase())),
        None => cursor.unexpected(),
    })
}
