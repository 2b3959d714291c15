//! Parses the statements of [`ObjectStatement`], and CALL.

use super::{create_table, object};
use crate::ast::{
    CreateRoutine, CreateTrigger, CreateView, DropOptions, FunctionTable, Name, ObjectKind,
    ObjectStatement, ParameterDefinition, ParameterMode, Query, RoutineClause, RoutineKind,
    RoutineName, RoutineOptions, SelectItem, Setting, SettingScope, Statement, TableRef,
    TriggerKind, TypeReference,
};
use crate::cursor::{Cursor, Visible};
use crate::error::syntax_error;
use crate::grammar::{expr, utility};
use shardforge_base::error::{SqlError, sqlstate};
use sqlparser::tokenizer::Token;
use std::mem::discriminant;

/// Parses a statement. For other statements it returns `None` and does not move the cursor.
pub(super) fn statement(cursor: &mut Cursor) -> Result<Option<ObjectStatement>, SqlError> {
    if cursor.eat("do") {
        return anonymous(cursor).map(Some);
    }
    let start = cursor.index();
    let verb = cursor.peek_word().unwrap_or_default();
    cursor.skip(1);
    let or_replace = verb == "create" && cursor.eat_all(&["or", "replace"]);
    let kind = cursor.peek_word().unwrap_or_default();
    let is_procedure = kind == "procedure";
    cursor.skip(1);
    Ok(Some(match (verb.as_str(), kind.as_str()) {
        ("create", "function" | "procedure") => create(cursor, or_replace, is_procedure)?,
        ("create", "aggregate" | "operator" | "cast") => {
            super::define::create(cursor, &kind, or_replace)?
        }
        ("alter", "function" | "procedure" | "routine" | "aggregate" | "operator") => {
            alter(cursor, &kind)?
        }
        ("drop", "function" | "procedure" | "routine" | "aggregate" | "operator" | "cast") => {
            let if_exists = cursor.if_exists();
            let names = cursor.list(|cursor| name(cursor, &kind))?;
            ObjectStatement::DropRoutines(
                names,
                DropOptions { if_exists, cascade: cursor.cascade() },
            )
        }
        ("create", "trigger") => trigger(cursor, or_replace, false)?,
        ("create", "constraint") if cursor.eat("trigger") => trigger(cursor, or_replace, true)?,
        ("alter", "trigger") => super::trigger::rename(cursor)?,
        ("drop", "trigger") => {
            let if_exists = cursor.if_exists();
            let name = cursor.name()?;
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
    Ok(ObjectStatement::SetDefault { database, role, setting: set_clause(cursor)?, of_database })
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
    let if_not_exists = cursor.if_not_exists();
    let name = cursor.object_name()?;
    let columns = cursor.column_names()?;
    if cursor.eat("using") {
        super::tuning::access_method(cursor)?;
    }
    let options = if cursor.eat("with") { cursor.storage_options()? } else { Vec::new() };
    if cursor.eat("tablespace") {
        super::tuning::tablespace(cursor)?;
    }
    cursor.expect("as")?;
    let (query, position) = object::query_text(cursor)?;
    let view =
        CreateView { options, name, columns, or_replace: false, temporary: false, query, position };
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
        lateral: false,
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

pub(super) fn name(cursor: &mut Cursor, word: &str) -> Result<RoutineName, SqlError> {
    let kind = match word {
        "function" => RoutineKind::Function,
        "procedure" => RoutineKind::Procedure,
        "routine" => RoutineKind::Routine,
        _ => return super::define::name(cursor, word),
    };
    let name = cursor.function_name()?;
    let parameters =
        cursor.peek_is_open().then(|| cursor.parens_or_empty(parameter)).transpose()?;
    Ok(RoutineName { kind, name, parameters })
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

pub(super) fn parameter(cursor: &mut Cursor) -> Result<ParameterDefinition, SqlError> {
    let first_mode = mode(cursor);
    let start = cursor.index();
    let is_unnamed = type_reference(cursor).is_ok()
        && (matches!(cursor.peek(), Some(Token::Comma | Token::RParen | Token::Eq))
            || matches!(cursor.keyword(), "default" | "order"));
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
    let name = cursor.function_name()?;
    let mut parameters = cursor.parens_or_empty(parameter)?;
    let mut returns = None;
    let mut options = RoutineOptions {
        is_procedure,
        volatility: 'v',
        parallel: 'u',
        ..RoutineOptions::default()
    };

    // The columns of RETURNS TABLE become parameters. RETURNS NULL ON NULL INPUT is a clause, not a result type.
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
    let (clauses, is_standard, body_offset) = Default::default();
    let mut create = CreateRoutine {
        name,
        or_replace,
        parameters,
        returns,
        options,
        clauses,
        is_standard,
        body_offset,
    };
    body_and_clauses(cursor, &mut create).map(|()| ObjectStatement::CreateRoutine(create))
}

fn invalid(message: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_FUNCTION_DEFINITION, message)
}

fn body_and_clauses(cursor: &mut Cursor, create: &mut CreateRoutine) -> Result<(), SqlError> {
    let options = &mut create.options;
    let mut bodies = 0;
    let mut has_language = false;

    // The language, the body and the other clauses may come in any order.
    while !cursor.at_end() {
        if cursor.eat("language") {
            (options.is_plpgsql, has_language) = (is_plpgsql(cursor)?, true);
        } else if cursor.eat("as") {
            let raw = cursor.scan.raw(cursor.index());
            let position = cursor.position();
            options.body = cursor.string()?;
            create.body_offset = raw.find(&options.body).map(|at| position + at as u32 - 1);
            if cursor.peek() == Some(&Token::Comma) {
                return Err(cursor
                    .unsupported("a routine in a library")
                    .hint("Use SQL or PL/pgSQL."));
            }
            bodies += 1;
        } else if cursor.at_word("return") || cursor.at_word("begin") {
            let start = cursor.index();
            let position = cursor.position();
            standard_body(cursor)?;
            options.body = cursor.scan.text_of(start..cursor.index()).to_owned();
            (create.is_standard, create.body_offset) = (true, Some(position - 1));
            bodies += 1;
        } else {
            clause(cursor, options.is_procedure, &mut create.clauses)?;
        }
    }

    // There must be exactly one body. Only a body in the syntax of the SQL standard needs no language.
    Err(invalid(match bodies {
        _ if !has_language && !create.is_standard => "no language specified",
        0 => "no function body specified",
        1 if create.is_standard && options.is_plpgsql => {
            "inline SQL function body only valid for language SQL"
        }
        1 => return Ok(()),
        _ => "duplicate function body specified",
    }))
}

/// Parses `RETURN value` or `BEGIN ATOMIC … END`.
pub(crate) fn standard_body(cursor: &mut Cursor) -> Result<Vec<Statement>, SqlError> {
    let one = |cursor: &mut Cursor| match cursor.expr_after("return")? {
        Some(expr) => Ok(Statement::Query(Box::new(Query::selecting(
            SelectItem::Expr { expr, alias: None },
            Vec::new(),
        )))),
        None if cursor.peek_is_open()
            || matches!(
                cursor.keyword(),
                "select" | "with" | "values" | "table" | "insert" | "update" | "delete" | "merge"
            ) =>
        {
            crate::grammar::statement(cursor)
        }
        None => Err(cursor.unsupported("this statement in an unquoted SQL function body")),
    };
    if !cursor.eat("begin") {
        return Ok(vec![one(cursor)?]);
    }
    cursor.expect("atomic")?;
    let mut all = Vec::new();
    while !cursor.eat("end") {
        let count = (0..)
            .take_while(|at| cursor.peek_at(*at).is_some_and(|token| *token != Token::SemiColon))
            .count();
        if 0 < count {
            all.push(cursor.within(Visible::before(cursor.index() + count), one)?);
        }
        cursor.expect_token(&Token::SemiColon)?;
    }
    Ok(all)
}

fn alter(cursor: &mut Cursor, word: &str) -> Result<ObjectStatement, SqlError> {
    let name = name(cursor, word)?;
    let mut clauses = Vec::new();
    if word == "operator" && cursor.second_is_open() && cursor.eat("set") {
        return Ok(ObjectStatement::ChangeOperator(name, cursor.parens(super::define::estimator)?));
    } else if word == "operator" && cursor.at_word("rename") {
        return Err(cursor.unexpected());
    }
    if matches!(word, "aggregate" | "operator")
        || matches!(
            (cursor.keyword(), cursor.keyword_at(1)),
            ("rename" | "owner", _) | ("set", "schema")
        )
    {
        return Ok(ObjectStatement::AlterRoutine(name, object::change(cursor, ObjectKind::View)?));
    }
    while clauses.is_empty() || !cursor.eat("restrict") && !cursor.at_end() {
        clause(cursor, word == "procedure", &mut clauses)?;
    }
    Ok(ObjectStatement::ChangeRoutine(name, clauses))
}

fn set_clause(cursor: &mut Cursor) -> Result<RoutineClause, SqlError> {
    let start = cursor.index();
    if cursor.eat("set")
        && let Ok(name) = cursor.object_name()
        && cursor.eat_all(&["from", "current"])
    {
        return Ok(RoutineClause::SetCurrent(name.to_string().to_ascii_lowercase()));
    }
    cursor.seek(start);
    setting(cursor).map(RoutineClause::Set)
}

/// Parses a clause, and adds it to `all`.
fn clause(
    cursor: &mut Cursor,
    is_procedure: bool,
    all: &mut Vec<RoutineClause>,
) -> Result<(), SqlError> {
    if cursor.at_word("set") || cursor.at_word("reset") {
        return set_clause(cursor).map(|clause| all.push(clause));
    }
    cursor
        .refuse(&["WINDOW", "SUPPORT", "TRANSFORM"])
        .map_err(|error| error.hint("It needs a function in C."))?;
    cursor.eat("external");
    let word = cursor.keyword();
    let position = cursor.position();
    let unexpected = cursor.unexpected();
    cursor.skip(1);
    let new = match word {
        "immutable" => RoutineClause::Volatility('i'),
        "stable" => RoutineClause::Volatility('s'),
        "volatile" => RoutineClause::Volatility('v'),
        "strict" => RoutineClause::Strict(true),
        "returns" if cursor.eat_all(&["null", "on", "null", "input"]) => {
            RoutineClause::Strict(true)
        }
        "called" if cursor.eat_all(&["on", "null", "input"]) => RoutineClause::Strict(false),
        "security" => {
            RoutineClause::Definer(cursor.choose(&[("definer", true), ("invoker", false)])?)
        }
        "parallel" => RoutineClause::Parallel(cursor.choose(&[
            ("safe", 's'),
            ("restricted", 'r'),
            ("unsafe", 'u'),
        ])?),
        "cost" => RoutineClause::Cost(cursor.option_value()?.parse().map_err(|_| unexpected)?),
        "rows" => RoutineClause::Rows(cursor.option_value()?.parse().map_err(|_| unexpected)?),
        "not" if cursor.eat("leakproof") => RoutineClause::Leakproof(false),
        "leakproof" => RoutineClause::Leakproof(true),
        _ => return Err(unexpected),
    };

    // Of these clauses, a procedure accepts only SECURITY. No clause may be repeated.
    if is_procedure && word != "security" {
        return Err(invalid("invalid attribute in procedure definition").at(position));
    }
    if all.iter().any(|old| discriminant(old) == discriminant(&new)) {
        return Err(syntax_error("conflicting or redundant options", position));
    }
    all.push(new);
    Ok(())
}

fn trigger(
    cursor: &mut Cursor,
    or_replace: bool,
    is_constraint: bool,
) -> Result<ObjectStatement, SqlError> {
    let name = cursor.name()?;

    // The timing and the events are bits of `kind`. AFTER has no bit.
    let mut kind = if cursor.eat_all(&["instead", "of"]) {
        TriggerKind::INSTEAD
    } else if cursor.eat("before") {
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
        if kind & event != 0 {
            return Err(syntax_error("duplicate trigger events specified", cursor.position()));
        }
        kind |= event;
        if event == TriggerKind::UPDATE && cursor.eat("of") {
            columns = cursor.list(Cursor::name)?;
        }
        if !cursor.eat("or") {
            break;
        }
    }

    // Parse the table, and the clauses that restrict when the trigger fires.
    cursor.expect("on")?;
    let table = cursor.object_name()?;
    let referenced =
        (is_constraint && cursor.eat("from")).then(|| cursor.object_name()).transpose()?;
    let clauses = super::trigger::clauses(cursor, is_constraint)?;
    if cursor.eat("for") {
        cursor.eat("each");
        if !cursor.eat("statement") {
            cursor.expect("row")?;
            kind |= TriggerKind::ROW;
        }
    }
    let condition =
        if cursor.eat("when") { cursor.parens(Cursor::source_expr)?.pop() } else { None };

    // Parse the call. PROCEDURE is an old synonym of FUNCTION here.
    cursor.expect("execute")?;
    if !cursor.eat("procedure") {
        cursor.expect("function")?;
    }
    let function = cursor.function_name()?;
    let arguments = cursor.parens_or_empty(Cursor::option_value)?;
    Ok(ObjectStatement::CreateTrigger(CreateTrigger {
        name,
        or_replace,
        kind: TriggerKind(kind),
        columns,
        table,
        condition,
        function,
        arguments,
        clauses,
        referenced,
    }))
}
