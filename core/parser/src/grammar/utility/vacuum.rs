//! Parses VACUUM, ANALYZE and REINDEX.

use sqlparser::tokenizer::Token;

use crate::ast::{Name, ObjectKind, ObjectName, ObjectStatement, Statement, Vacuum};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

/// Parses `VACUUM [FULL] [FREEZE] [VERBOSE] [ANALYZE] | (options) [tables]`.
pub(super) fn vacuum(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.expect("vacuum")?;
    let mut vacuum = Vacuum::default();
    if cursor.peek_is_open() {
        cursor.parens(|cursor| option(cursor, &mut vacuum, true))?;
    } else {
        vacuum.full = cursor.eat("full");
        cursor.eat("freeze");
        vacuum.verbose = cursor.eat("verbose");
        vacuum.analyze = cursor.eat("analyze") || cursor.eat("analyse");
    }
    vacuum.tables = tables(cursor)?;
    if !vacuum.analyze && vacuum.tables.iter().any(|table| !table.1.is_empty()) {
        return Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "ANALYZE option must be specified when a column list is provided",
        ));
    }
    Ok(Statement::Vacuum(vacuum))
}

/// Parses `ANALYZE [VERBOSE] | (options) [tables]`.
pub(super) fn analyze(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let mut vacuum = Vacuum { analyze: true, ..Vacuum::default() };
    if cursor.peek_is_open() {
        cursor.parens(|cursor| option(cursor, &mut vacuum, false))?;
    } else {
        vacuum.verbose = cursor.eat("verbose");
    }
    vacuum.tables = tables(cursor)?;
    Ok(Statement::Analyze(vacuum))
}

/// Parses `REINDEX [(options)] {INDEX | TABLE | SCHEMA | DATABASE | SYSTEM} [CONCURRENTLY] name`.
pub(super) fn reindex(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let mut concurrently = false;
    let mut verbose = false;
    let options = if cursor.peek_is_open() { cursor.parens(named_value)? } else { Vec::new() };
    for (Name { text, position }, value) in options {
        let wrong = |message: String| SqlError::new(sqlstate::SYNTAX_ERROR, message);
        let is_on = || match value.as_str() {
            "true" | "on" | "1" => Ok(true),
            "false" | "off" | "0" => Ok(false),
            _ => Err(wrong(format!("{text} requires a Boolean value"))),
        };
        match text.as_str() {
            "concurrently" => concurrently = is_on()?,
            "verbose" => verbose = is_on()?,
            "tablespace" if value == "pg_default" => {}
            "tablespace" => {
                return Err(SqlError::new(
                    sqlstate::UNDEFINED_OBJECT,
                    format!("tablespace \"{value}\" does not exist"),
                ));
            }
            _ => return Err(wrong(format!("unrecognized REINDEX option \"{text}\"")).at(position)),
        }
    }

    // SYSTEM is parsed as DATABASE with a flag.
    let is_system = cursor.at_word("system");
    let kind = cursor.choose(&[
        ("index", ObjectKind::Index),
        ("table", ObjectKind::Table),
        ("schema", ObjectKind::Schema),
        ("database", ObjectKind::Database),
        ("system", ObjectKind::Database),
    ])?;
    concurrently |= cursor.eat("concurrently");
    Ok(Statement::Object(
        ObjectStatement::Reindex {
            kind,
            name: cursor.object_name()?,
            concurrently,
            verbose,
            is_system,
        }
        .into(),
    ))
}

/// Parses `name [value]` in a list of options. The value is in lower case.
fn named_value(cursor: &mut Cursor) -> Result<(Name, String), SqlError> {
    let name = cursor.label()?;
    let has_value = !matches!(cursor.peek(), Some(Token::Comma | Token::RParen));
    Ok((
        name,
        if has_value { cursor.option_value()?.to_ascii_lowercase() } else { "true".to_owned() },
    ))
}

fn tables(cursor: &mut Cursor) -> Result<Vec<(ObjectName, Vec<Name>)>, SqlError> {
    if cursor.at_end() {
        return Ok(Vec::new());
    }
    cursor.list(|cursor| Ok((cursor.object_name()?, cursor.column_names()?)))
}

fn option(cursor: &mut Cursor, vacuum: &mut Vacuum, full: bool) -> Result<(), SqlError> {
    let position = cursor.position();
    let name = cursor.peek_word().ok_or_else(|| cursor.unexpected())?;
    cursor.skip(1);
    let on = match cursor.peek() {
        Some(Token::Comma | Token::RParen) | None => true,
        Some(_) => {
            !["false", "off", "0"].contains(&cursor.option_value()?.to_ascii_lowercase().as_str())
        }
    };
    match name.as_str() {
        "verbose" => vacuum.verbose = on,
        "skip_locked" => vacuum.skips_locked = on,
        "full" if full => vacuum.full = on,
        "analyze" if full => vacuum.analyze = on,
        "freeze"
        | "disable_page_skipping"
        | "index_cleanup"
        | "process_toast"
        | "truncate"
        | "parallel"
            if full => {}
        _ => {
            let verb = if full { "VACUUM" } else { "ANALYZE" };
            let message = format!("unrecognized {verb} option \"{name}\"");
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        }
    }
    Ok(())
}

/// Parses `CLUSTER [table [USING index]]` or `CLUSTER index ON table`.
pub(super) fn cluster(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    cursor.refuse(&["VERBOSE"])?;
    let mut index = (cursor.keyword_at(1) == "on").then(|| cursor.name()).transpose()?;
    let table = (index.is_some() && cursor.eat("on") || !cursor.at_end())
        .then(|| cursor.object_name())
        .transpose()?;
    if index.is_none() && cursor.eat("using") {
        index = Some(cursor.name()?);
    }
    Ok(Statement::Object(Box::new(ObjectStatement::Cluster(table, index))))
}
