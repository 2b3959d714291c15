//! Parses the statements of [`ObjectStatement`], and CALL.

use super::{create_table, object};
use crate::ast::{
    CreateRoutine, CreateTrigger, CreateView, DropOptions, FunctionTable, Name, ObjectKind,
    ObjectStatement, ParameterDefinition, ParameterMode, Query, RoutineName, RoutineOptions,
    SelectItem, Setting, SettingScope, Statement, TableRef, TriggerKind, TypeReference,
};
use crate::cursor::Cursor;
use crate::grammar::{expr, utility};
use shardforge_base::error::SqlError;
use sqlparser::tokenizer::Token;

/// Parses a statement. For other statements it returns `None` and does not move the cursor.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<ObjectStatement>, SqlError> {
    if cursor.eat("do") {
        return anonymous(cursor).map(Some);
    }
    let (start, verb) = (cursor.index(), cursor.peek_word().unwrap_or_default());
    cursor.skip(1);
    let or_replace = verb == "create" && cursor.eat_all(&["or", "replace"]);
    let kind = cursor.peek_word().unwrap_or_default();
    let is_procedure = kind == "procedure";
    cursor.skip(1);
    Ok(Some(match (verb.as_str(), kind.as_str()) {
        ("create", "function" | "procedure") => create(cursor, or_replace, is_procedure)?,
        ("alter", "function" | "procedure") => ObjectStatement::AlterRoutine(
            name(cursor, is_procedure)?,
            object::change(cursor, ObjectKind::View)?,
        ),
        ("drop", "function" | "procedure") => {
            let if_exists = cursor.if_exists();
            let names = cursor.list(|cursor| name(cursor, is_procedure))?;
            ObjectStatement::DropRoutines(
                names,
                DropOptions { if_exists, cascade: cursor.cascade() },
            )
        }
        ("create", "trigger") => trigger(cursor, or_replace)?,
        ("create", "constraint") => {
            return Err(cursor.unsupported("a constraint trigger").hint("Use an AFTER trigger."));
        }
        ("drop", "trigger") => {
            let (if_exists, name) = (cursor.if_exists(), cursor.name()?);
            cursor.expect("on")?;
            ObjectStatement::DropTrigger(
                name,
                cursor.object_name()?,
                DropOptions { if_exists, cascade: cursor.cascade() },
            )
        }
        ("create", "domain") => {
            let name = cursor.object_name()?;
            cursor.eat("as");
            ObjectStatement::CreateDomain(
                name,
                create_table::column_named(cursor, Name::new("value", false, 0))?,
            )
        }
        ("create", "materialized") => materialized(cursor)?,
        ("refresh", "materialized") => {
            cursor.expect("view")?;
            ObjectStatement::Refresh {
                concurrently: cursor.eat("concurrently"),
                name: cursor.object_name()?,
                with_data: with_data(cursor),
            }
        }
        ("alter", "system") => ObjectStatement::AlterSystem(setting(cursor)?),
        ("alter", "database" | "role" | "user")
            if matches!(cursor.peek_word_at(1).as_deref(), Some("set" | "reset" | "in")) =>
        {
            set_default(cursor, kind == "database")?
        }
        _ => {
            cursor.seek(start);
            return Ok(None);
        }
    }))
}

fn set_default(cursor: &mut Cursor, of_database: bool) -> Result<ObjectStatement, SqlError> {
    let role = (!of_database && !cursor.eat("all")).then(|| object::role(cursor)).transpose()?;
    let database =
        (of_database || cursor.eat_all(&["in", "database"])).then(|| cursor.name()).transpose()?;
    Ok(ObjectStatement::SetDefault { database, role, setting: setting(cursor)? })
}

/// Parses `SET …` or `RESET …`. Returns `None` for `RESET ALL`.
fn setting(cursor: &mut Cursor) -> Result<Option<Setting>, SqlError> {
    match utility::statement(cursor, if cursor.at_word("reset") { "reset" } else { "set" })? {
        Statement::Set(setting) if setting.scope == SettingScope::Session => Ok(Some(setting)),
        Statement::Reset(name) => {
            Ok(name.map(|name| Setting { name, value: None, scope: SettingScope::Session }))
        }
        _ => Err(cursor.unexpected()), // such as SET TRANSACTION
    }
}

fn with_data(cursor: &mut Cursor) -> bool {
    cursor.eat_all(&["with", "data"]) || !cursor.eat_all(&["with", "no", "data"])
}

fn materialized(cursor: &mut Cursor) -> Result<ObjectStatement, SqlError> {
    cursor.expect("view")?;
    let (if_not_exists, name) = (cursor.if_not_exists(), cursor.object_name()?);
    let columns = cursor.column_names()?;
    cursor.refuse(&["USING", "WITH", "TABLESPACE"])?;
    cursor.expect("as")?;
    let (query, position) = object::query_text(cursor)?;
    let view = CreateView {
        options: Vec::new(),
        name,
        columns,
        or_replace: false,
        temporary: false,
        query,
        position,
    };
    Ok(ObjectStatement::CreateMaterialized { view, if_not_exists, with_data: with_data(cursor) })
}

fn anonymous(cursor: &mut Cursor) -> Result<ObjectStatement, SqlError> {
    let language = |cursor: &mut Cursor| match cursor.eat("language") && !is_plpgsql(cursor)? {
        true => Err(cursor.unsupported("DO in the language SQL")),
        false => Ok(()),
    };
    language(cursor)?;
    let code = cursor.string()?;
    language(cursor)?;
    Ok(ObjectStatement::Do(code))
}

fn is_plpgsql(cursor: &mut Cursor) -> Result<bool, SqlError> {
    match cursor.option_value()?.to_ascii_lowercase().as_str() {
        "plpgsql" => Ok(true),
        "sql" => Ok(false),
        other => {
            Err(cursor.unsupported(&format!("language \"{other}\"")).hint("Use SQL or PL/pgSQL."))
        }
    }
}

pub(super) fn call(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let call = expr::table_call(cursor)?;
    let from = TableRef::Function(FunctionTable {
        calls: vec![call],
        ordinality: false,
        alias: None,
        types: Vec::new(),
    });
    Ok(Statement::Call(Box::new(Query::selecting(
        SelectItem::Star { table: None, position: 0 },
        vec![from],
    ))))
}

pub(super) fn name(cursor: &mut Cursor, is_procedure: bool) -> Result<RoutineName, SqlError> {
    let name = cursor.function_name()?;
    let parameters =
        cursor.peek_is_open().then(|| cursor.parens_or_empty(parameter)).transpose()?;
    Ok(RoutineName { is_procedure, name, parameters })
}

/// Parses the type of a parameter or variable.
pub(crate) fn type_reference(cursor: &mut Cursor) -> Result<TypeReference, SqlError> {
    let ty = cursor.type_name()?;
    if !cursor.eat_token(&Token::Mod) || cursor.eat("rowtype") {
        return Ok(TypeReference::Named(ty));
    }
    cursor.expect("type").map(|()| TypeReference::Of(ty.name))
}

fn mode(cursor: &mut Cursor) -> Option<ParameterMode> {
    if cursor.eat_all(&["in", "out"]) {
        return Some(ParameterMode::InOut);
    }
    [
        ("in", ParameterMode::In),
        ("out", ParameterMode::Out),
        ("inout", ParameterMode::InOut),
        ("variadic", ParameterMode::Variadic),
    ]
    .into_iter()
    .find(|(word, _)| cursor.eat(word))
    .map(|(_, mode)| mode)
}

fn parameter(cursor: &mut Cursor) -> Result<ParameterDefinition, SqlError> {
    let first_mode = mode(cursor);
    let start = cursor.index();
    let is_unnamed = type_reference(cursor).is_ok()
        && (matches!(cursor.peek(), Some(Token::Comma | Token::RParen | Token::Eq))
            || cursor.at_word("default"));
    cursor.seek(start);
    let name = if is_unnamed { String::new() } else { cursor.unreserved_name()?.text };
    let mode = first_mode.or_else(|| mode(cursor)).unwrap_or(ParameterMode::In);
    let ty = type_reference(cursor)?;
    let default = (cursor.eat("default") || cursor.eat_token(&Token::Eq))
        .then(|| cursor.source_expr())
        .transpose()?;
    Ok(ParameterDefinition { mode, name, ty, default })
}

fn create(
    cursor: &mut Cursor,
    or_replace: bool,
    is_procedure: bool,
) -> Result<ObjectStatement, SqlError> {
    let (name, mut parameters, mut returns) =
        (cursor.function_name()?, cursor.parens_or_empty(parameter)?, None);
    let mut options = RoutineOptions {
        is_procedure,
        volatility: 'v',
        parallel: 'u',
        ..RoutineOptions::default()
    };
    if !is_procedure && cursor.eat_all(&["returns", "table"]) {
        options.returns_set = true;
        parameters.extend(
            cursor
                .parens(parameter)?
                .into_iter()
                .map(|column| ParameterDefinition { mode: ParameterMode::Table, ..column }),
        );
    } else if !is_procedure
        && cursor.peek_word_at(1).as_deref() != Some("null")
        && cursor.eat("returns")
    {
        options.returns_set = cursor.eat("setof");
        returns = Some(type_reference(cursor)?);
    }
    while !cursor.at_end() {
        option(cursor, &mut options)?;
    }
    Ok(ObjectStatement::CreateRoutine(CreateRoutine {
        name,
        or_replace,
        parameters,
        returns,
        options,
    }))
}

fn option(cursor: &mut Cursor, options: &mut RoutineOptions) -> Result<(), SqlError> {
    if cursor.at_word("set") {
        return match utility::statement(cursor, "set")? {
            Statement::Set(setting) if setting.name == "search_path" => {
                options.search_path = setting.value;
                Ok(())
            }
            _ => Err(cursor.unsupported("a routine's setting other than search_path")),
        };
    }
    cursor.refuse(&["WINDOW", "SUPPORT", "TRANSFORM", "EXTERNAL", "RESET"])?;
    let (word, unexpected) = (cursor.peek_word().unwrap_or_default(), cursor.unexpected());
    cursor.skip(1);
    match word.as_str() {
        "language" => options.is_plpgsql = is_plpgsql(cursor)?,
        "as" if cursor.peek_at(1) == Some(&Token::Comma) => {
            return Err(cursor.unsupported("a routine in a library"));
        }
        "as" => options.body = cursor.string()?,
        "return" => options.body = format!("SELECT {}", cursor.source_expr()?.text),
        "immutable" => options.volatility = 'i',
        "stable" => options.volatility = 's',
        "volatile" => options.volatility = 'v',
        "strict" => options.strict = true,
        "returns" if cursor.eat_all(&["null", "on", "null", "input"]) => options.strict = true,
        "called" if cursor.eat_all(&["on", "null", "input"]) => options.strict = false,
        "security" if cursor.eat("definer") => options.security_definer = true,
        "security" => cursor.expect("invoker")?,
        "parallel" if cursor.eat("safe") => options.parallel = 's',
        "parallel" if cursor.eat("restricted") => options.parallel = 'r',
        "parallel" => cursor.expect("unsafe")?,
        // Hints for PostgreSQL's optimizer.
        "cost" | "rows" => drop(cursor.option_value()?),
        "not" => cursor.expect("leakproof")?,
        "leakproof" => {}
        "begin" => {
            return Err(cursor
                .unsupported("BEGIN ATOMIC")
                .hint("Write the body as a string after AS."));
        }
        _ => return Err(unexpected),
    }
    Ok(())
}

fn trigger(cursor: &mut Cursor, or_replace: bool) -> Result<ObjectStatement, SqlError> {
    let name = cursor.name()?;
    if cursor.at_word("instead") {
        return Err(cursor.unsupported("INSTEAD OF"));
    }
    let mut kind = if cursor.eat("before") {
        TriggerKind::BEFORE
    } else {
        cursor.expect("after").map(|()| 0)?
    };
    let mut columns = Vec::new();
    loop {
        let (event, _) = TriggerKind::EVENTS
            .into_iter()
            .find(|(_, word)| cursor.eat(word))
            .ok_or_else(|| cursor.unexpected())?;
        kind |= event;
        if event == TriggerKind::UPDATE && cursor.eat("of") {
            columns = cursor.list(Cursor::name)?;
        }
        if !cursor.eat("or") {
            break;
        }
    }
    cursor.expect("on")?;
    let table = cursor.object_name()?;
    if cursor.at_word("referencing") {
        return Err(cursor.unsupported("a transition table").hint("Use FOR EACH ROW."));
    }
    if cursor.eat("for") {
        cursor.eat("each");
        if !cursor.eat("statement") {
            cursor.expect("row")?;
            kind |= TriggerKind::ROW;
        }
    }
    let condition =
        if cursor.eat("when") { cursor.parens(Cursor::source_expr)?.pop() } else { None };
    cursor.expect("execute")?;
    if !cursor.eat("procedure") {
        cursor.expect("function")?;
    }
    let (function, arguments) =
        (cursor.function_name()?, cursor.parens_or_empty(Cursor::option_value)?);
    Ok(ObjectStatement::CreateTrigger(CreateTrigger {
        name,
        or_replace,
        kind: TriggerKind(kind),
        columns,
        table,
        condition,
        function,
        arguments,
    }))
}
