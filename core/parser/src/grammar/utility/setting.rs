//! Parses SET, RESET and SHOW.

use sqlparser::tokenizer::Token;

use super::transaction;
use crate::ast::{EarlierState, Setting, SettingScope, Statement};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;

/// Parses the rest of `SET TRANSACTION …`.
fn set_transaction(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let source = match cursor.eat("snapshot") {
        true => Some(EarlierState::Exported(cursor.string()?)),
        false => transaction::as_of(cursor)?,
    };
    Ok(match source {
        Some(source) => Statement::SetSnapshot { source, begin: None },
        None => Statement::SetTransaction(transaction::modes(cursor, false)?),
    })
}

/// Parses `SET …`.
pub(super) fn set(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.expect("set")?;
    if cursor.eat("transaction") {
        return set_transaction(cursor);
    }
    if cursor.eat_all(&["session", "characteristics", "as", "transaction"]) {
        return Ok(Statement::SetSessionTransaction(transaction::modes(cursor, false)?));
    }
    if cursor.eat("constraints") {
        return constraints(cursor);
    }
    let scope = if cursor.eat("local") {
        SettingScope::Local
    } else {
        if cursor.peek_word_at(1).is_some() {
            cursor.eat("session");
        }
        SettingScope::Session
    };

    // The special forms below become assignments to ordinary parameters.
    if cursor.eat_all(&["time", "zone"]) {
        let value = time_zone(cursor)?;
        return Ok(Statement::Set(Setting { name: "timezone".to_owned(), value, scope }));
    }
    for (word, name) in [("names", "client_encoding"), ("schema", "search_path")] {
        let quoted = matches!(
            cursor.peek_at(1),
            Some(Token::SingleQuotedString(_) | Token::EscapedStringLiteral(_))
        );
        if cursor.at_word(word) && (quoted || (word == "names" && cursor.peek_at(1).is_none())) {
            cursor.skip(1);
            let value = match (cursor.at_end(), name) {
                (true, _) => None,
                (false, "search_path") => Some(quote_ident(&cursor.string()?)),
                (false, _) => Some(cursor.string()?),
            };
            return Ok(Statement::Set(Setting { name: name.to_owned(), value, scope }));
        }
    }
    let is_session = cursor.eat_all(&["session", "authorization"]) || cursor.eat("authorization");
    if is_session || cursor.eat("role") {
        let _ = cursor.eat("to") || cursor.eat_token(&Token::Eq);
        let value = if cursor.eat("default") {
            None
        } else {
            Some(cursor.string().or_else(|_| cursor.name().map(|name| name.text))?)
        };
        let name = if is_session { "session_authorization" } else { "role" }.to_owned();
        return Ok(Statement::Set(Setting { name, value, scope }));
    }
    if cursor.eat_all(&["xml", "option"]) {
        let value =
            Some(cursor.choose(&["document", "content"].map(|word| (word, word)))?.to_owned());
        return Ok(Statement::Set(Setting { name: "xmloption".to_owned(), value, scope }));
    }

    // The general form is `name {= | TO} {DEFAULT | values}`. A list becomes one text.
    let name = parameter(cursor)?;
    cursor.refuse(&["FROM CURRENT"])?;
    if !cursor.eat_token(&Token::Eq) {
        cursor.expect("to")?;
    }
    let value = if cursor.eat("default") {
        None
    } else if name == "search_path" {
        Some(cursor.list(schema)?.join(", "))
    } else {
        Some(cursor.list(Cursor::option_value)?.join(", "))
    };
    Ok(Statement::Set(Setting { name, value, scope }))
}

/// Reads a schema of `SET search_path` and returns it with quotes if it needs them.
fn schema(cursor: &mut Cursor) -> Result<String, SqlError> {
    let is_word = cursor.peek_word().is_some();
    let name = cursor.option_value()?;
    Ok(quote_ident(&if is_word { name.to_lowercase() } else { name }))
}

/// Parses the rest of `SET CONSTRAINTS { ALL | names } { DEFERRED | IMMEDIATE }`.
fn constraints(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let names = if cursor.eat("all") { Vec::new() } else { cursor.list(Cursor::object_name)? };
    let deferred = cursor.eat("deferred");
    if !deferred {
        cursor.expect("immediate")?;
    }
    Ok(Statement::SetConstraints { names, deferred })
}

/// Parses the rest of `SET TIME ZONE INTERVAL '+05:30' HOUR TO MINUTE`. Returns the text from `INTERVAL` on.
fn interval(cursor: &mut Cursor) -> Result<String, SqlError> {
    if cursor.peek_is_open() {
        return Err(cursor.unsupported("the precision of an interval literal"));
    }
    let text = cursor.string()?;
    let fields = match (cursor.eat("hour"), cursor.eat_all(&["to", "minute"])) {
        (true, true) => " HOUR TO MINUTE",
        (true, false) => " HOUR",
        (false, false) if cursor.at_end() => "",
        (false, _) => {
            let message = "time zone interval must be HOUR or HOUR TO MINUTE";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(cursor.position()));
        }
    };
    Ok(format!("INTERVAL '{text}'{fields}"))
}

/// Reads the name of a parameter, possibly with a prefix as in `myapp.user`.
fn parameter(cursor: &mut Cursor) -> Result<String, SqlError> {
    let mut name = cursor.name()?.text;
    while cursor.eat_token(&Token::Period) {
        name.extend([".", &cursor.label()?.text]);
    }
    Ok(name.to_ascii_lowercase())
}

/// Parses `RESET name` and `RESET ALL`.
pub(super) fn reset(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.expect("reset")?;
    if cursor.eat("all") {
        return Ok(Statement::Reset(None));
    }
    Ok(Statement::Reset(Some(named(cursor)?)))
}

/// Parses `SHOW name` and `SHOW ALL`.
pub(super) fn show(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.expect("show")?;
    if cursor.eat("all") {
        return Ok(Statement::Show("all".to_owned()));
    }
    Ok(Statement::Show(named(cursor)?))
}

/// Reads the name of a parameter, or a phrase such as `TIME ZONE` that stands for one.
fn named(cursor: &mut Cursor) -> Result<String, SqlError> {
    if cursor.eat_all(&["time", "zone"]) {
        return Ok("timezone".to_owned());
    }
    if cursor.eat_all(&["transaction", "isolation", "level"]) {
        return Ok("transaction_isolation".to_owned());
    }
    if cursor.eat_all(&["session", "authorization"]) {
        return Ok("session_authorization".to_owned());
    }
    let name = parameter(cursor)?;
    Ok(name)
}

/// Parses the value of SET TIME ZONE. `None` is the default.
fn time_zone(cursor: &mut Cursor) -> Result<Option<String>, SqlError> {
    if cursor.eat("local") || cursor.eat("default") {
        Ok(None)
    } else if cursor.eat("interval") {
        interval(cursor).map(Some)
    } else {
        cursor.option_value().map(Some)
    }
}
