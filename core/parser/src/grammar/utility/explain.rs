//! Parses EXPLAIN.

use crate::ast::{Explain, ExplainFormat, ObjectStatement, Runner, Statement};
use crate::cursor::Cursor;
use crate::grammar;
use shardforge_base::error::{SqlError, sqlstate};

/// Parses `EXPLAIN [ANALYZE] [VERBOSE] | (options) statement`.
pub(super) fn explain(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.expect("explain")?;
    let mut explain = Explain {
        analyze: false,
        verbose: false,
        costs: true,
        timing: true,
        buffers: false,
        settings: false,
        wal: false,
        has_plan: true,
        summary: None,
        create: None,
        format: ExplainFormat::Text,
        statement: Statement::Checkpoint,
    };

    // A parenthesis opens the options unless a query begins in it.
    let options =
        cursor.peek_is_open() && cursor.peek_word_at(1).is_some_and(|word| !is_query_word(&word));
    if options {
        cursor.parens(|cursor| option(cursor, &mut explain))?;
    } else {
        explain.analyze = cursor.eat("analyze") || cursor.eat("analyse");
        explain.verbose = cursor.eat("verbose");
    }

    // Only some kinds of statements can be explained.
    match cursor.peek_word().as_deref() {
        Some(
            "select" | "with" | "values" | "table" | "insert" | "update" | "delete" | "merge"
            | "execute" | "declare",
        ) => {}
        None if cursor.peek_is_open() => {}
        Some("create" | "refresh") => {}
        _ => return Err(cursor.unexpected()),
    }
    let misplaced = cursor.unexpected();

    // For a statement that contains a query, explain the query. REFRESH has no plan to show.
    explain.statement = match grammar::statement(cursor)? {
        Statement::DeclareCursor(declare) => Statement::Query(declare.query),
        Statement::CreateTableAs(create) => {
            let source = create.source();
            explain.create = Some(Statement::CreateTableAs(create));
            source
        }
        Statement::Object(object_statement) => match &*object_statement {
            ObjectStatement::CreateMaterialized { view, .. } => {
                let query = crate::parse_query(&view.query)?;
                explain.create = Some(Statement::Object(object_statement));
                Statement::Query(query.into())
            }
            ObjectStatement::Refresh { .. } => {
                explain.has_plan = false;
                Statement::Query(crate::parse_query("SELECT")?.into())
            }
            _ => return Err(misplaced),
        },
        other if other.properties().runner == Runner::Schema => return Err(misplaced),
        other => other,
    };
    Ok(Statement::Explain(Box::new(explain)))
}

fn is_query_word(word: &str) -> bool {
    matches!(word, "select" | "with" | "values" | "table")
}

fn option(cursor: &mut Cursor, explain: &mut Explain) -> Result<(), SqlError> {
    let position = cursor.position();
    let name = cursor.peek_word().ok_or_else(|| cursor.unexpected())?;
    cursor.skip(1);
    let value = match cursor.peek() {
        Some(sqlparser::tokenizer::Token::Comma | sqlparser::tokenizer::Token::RParen) | None => {
            String::new()
        }
        Some(_) => cursor.option_value()?.to_ascii_lowercase(),
    };
    if name == "format" {
        explain.format = match value.as_str() {
            "text" => ExplainFormat::Text,
            "json" => ExplainFormat::Json,
            "xml" => ExplainFormat::Xml,
            "yaml" => ExplainFormat::Yaml,
            _ => {
                let message =
                    format!("unrecognized value for EXPLAIN option \"format\": \"{value}\"");
                return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message).at(position));
            }
        };
        return Ok(());
    }

    // All other options are Boolean. An option without a value is on.
    let on = match value.as_str() {
        "" | "true" | "on" | "1" => true,
        "false" | "off" | "0" => false,
        _ => {
            let message = format!("{name} requires a Boolean value");
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        }
    };
    match name.as_str() {
        "analyze" => explain.analyze = on,
        "verbose" => explain.verbose = on,
        "costs" => explain.costs = on,
        "timing" => explain.timing = on,
        "summary" => explain.summary = Some(on),
        "buffers" => explain.buffers = on,
        "settings" => explain.settings = on,
        "wal" => explain.wal = on,
        _ => {
            let message = format!("unrecognized EXPLAIN option \"{name}\"");
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        }
    }
    Ok(())
}
