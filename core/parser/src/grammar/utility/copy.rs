//! Parses COPY, with the current and the old syntax of its options.

use sqlparser::tokenizer::Token;

use crate::ast::{Copy, CopyFormat, CopyOptions, CopySource, Statement};
use crate::ast::{CopyForce, Name};
use crate::cursor::Cursor;
use crate::grammar::query;
use shardforge_base::error::{SqlError, sqlstate};

/// The options in the text. Their defaults depend on the format.
#[derive(Default)]
struct Written {
    format: Option<CopyFormat>,
    delimiter: Option<String>,
    null: Option<String>,
    header: bool,
    quote: Option<String>,
    escape: Option<String>,
    freeze: bool,
    checks_header: bool,
    encoding: Option<Name>,
    forced: Vec<(CopyForce, Vec<Name>)>,
    /// The names of the options so far.
    names: Vec<String>,
}

impl Written {
    /// Records an option. Fails if it was given before.
    fn note(&mut self, name: &str, position: u32) -> Result<(), SqlError> {
        if self.names.iter().any(|earlier_name| earlier_name == name) {
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "conflicting or redundant options")
                .at(position));
        }
        self.names.push(name.to_owned());
        Ok(())
    }
}

fn refused(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

/// Parses `COPY …`.
pub(super) fn copy(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    cursor.expect("copy")?;

    // The old syntax allows BINARY before the table.
    let is_binary = cursor.at_word("binary") && cursor.peek_word_at(1).is_some();
    if is_binary {
        cursor.skip(1);
    }
    let source = source(cursor)?;
    let from_stdin = if !matches!(source, CopySource::Query(_)) && cursor.eat("from") {
        endpoint(cursor, "stdin")?;
        true
    } else {
        cursor.expect("to")?;
        endpoint(cursor, "stdout")?;
        false
    };

    // Parse the options, in parentheses or in the old syntax.
    let format = is_binary.then_some(CopyFormat::Binary);
    let mut written = Written { format, ..Written::default() };
    if let Some(first) = cursor.peek() {
        let old_delimiters = matches!(first, Token::Word(word)
            if word.value.eq_ignore_ascii_case("using"));
        if old_delimiters {
            cursor.skip(1);
            cursor.expect("delimiters")?;
            written.delimiter = Some(cursor.string()?);
        }
        cursor.eat("with");
        if cursor.peek_is_open() {
            cursor.parens(|cursor| new_option(cursor, &mut written))?;
        } else {
            while !cursor.at_end() && !cursor.at_word("where") {
                old_option(cursor, &mut written)?;
            }
        }
    }

    // Check the clauses against the direction and the format.
    if cursor.at_word("where") && !from_stdin {
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "WHERE clause not allowed with COPY TO")
            .at(cursor.position()));
    }
    let filter = cursor.expr_after("where")?;
    let forced = std::mem::take(&mut written.forced);
    let options = complete_options(written, from_stdin)?;
    for (kind, _) in &forced {
        if options.format != CopyFormat::Csv {
            return Err(refused(format!("COPY {} available only in CSV mode", kind.words())));
        } else if from_stdin == (*kind == CopyForce::Quote) {
            let direction = if from_stdin { "TO" } else { "FROM" };
            return Err(refused(format!(
                "COPY {} only available using COPY {direction}",
                kind.words()
            )));
        }
    }
    Ok(Statement::Copy(Box::new(Copy { filter, forced, source, from_stdin, options })))
}

fn source(cursor: &mut Cursor) -> Result<CopySource, SqlError> {
    if cursor.eat_token(&Token::LParen) {
        let query = query::query_or_change(cursor)?;
        cursor.expect_token(&Token::RParen)?;
        return Ok(CopySource::Query(Box::new(query)));
    }
    let name = cursor.object_name()?;
    let columns = cursor.column_names()?;
    Ok(CopySource::Table { name, columns })
}

fn endpoint(cursor: &mut Cursor, wanted: &str) -> Result<(), SqlError> {
    if cursor.eat("stdin") || cursor.eat("stdout") {
        return Ok(());
    }
    match cursor.peek() {
        Some(Token::SingleQuotedString(_)) => {
            Err(cursor.unsupported("COPY with a server's file").hint("Use \\copy of psql."))
        }
        Some(Token::Word(word)) if word.value.eq_ignore_ascii_case("program") => {
            Err(cursor.unsupported("COPY PROGRAM").hint("Use \\copy of psql."))
        }
        _ => {
            assert!(wanted == "stdin" || wanted == "stdout", "unknown endpoint {wanted}");
            Err(cursor.unexpected())
        }
    }
}

/// Parses an option in `WITH (…)`.
fn new_option(cursor: &mut Cursor, written: &mut Written) -> Result<(), SqlError> {
    let position = cursor.position();
    let name = cursor.peek_word().ok_or_else(|| cursor.unexpected())?;
    cursor.skip(1);
    written.note(&name, position)?;
    match name.as_str() {
        "format" => {
            let format = cursor.option_value()?;
            written.format = Some(match format.to_ascii_lowercase().as_str() {
                "text" => CopyFormat::Text,
                "csv" => CopyFormat::Csv,
                "binary" => CopyFormat::Binary,
                _ => {
                    let message = format!("COPY format \"{format}\" not recognized");
                    return Err(
                        SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message).at(position)
                    );
                }
            });
        }
        "freeze" => written.freeze = boolean(cursor, "freeze")?,
        "header" => {
            written.checks_header =
                cursor.eat("match") || cursor.eat_token(&Token::SingleQuotedString("match".into()));
            written.header = written.checks_header || boolean(cursor, "header")?;
        }
        "delimiter" => written.delimiter = Some(cursor.string()?),
        "null" => written.null = Some(cursor.string()?),
        "quote" => written.quote = Some(cursor.string()?),
        "escape" => written.escape = Some(cursor.string()?),
        "encoding" => written.encoding = Some(Name::new(&cursor.option_value()?, true, position)),
        "force_quote" if cursor.eat_token(&Token::Mul) => {
            written.forced.push((CopyForce::Quote, Vec::new()))
        }
        "force_quote" => written.forced.push((CopyForce::Quote, cursor.parens(Cursor::name)?)),
        "force_not_null" => written.forced.push((CopyForce::NotNull, cursor.parens(Cursor::name)?)),
        "force_null" => written.forced.push((CopyForce::Null, cursor.parens(Cursor::name)?)),
        "default" | "on_error" => {
            return Err(SqlError::unsupported(format!(
                "COPY option {}",
                name.to_ascii_uppercase()
            ))
            .at(position));
        }
        _ => {
            let message = format!("option \"{name}\" not recognized");
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        }
    }
    Ok(())
}

/// Reads `[true | false | on | off | 1 | 0]`. No value means true.
fn boolean(cursor: &mut Cursor, option: &str) -> Result<bool, SqlError> {
    if matches!(cursor.peek(), Some(Token::Comma | Token::RParen) | None) {
        return Ok(true);
    }
    let position = cursor.position();
    let value = cursor.option_value()?.to_ascii_lowercase();
    match value.as_str() {
        "true" | "on" | "1" => Ok(true),
        "false" | "off" | "0" => Ok(false),
        _ => {
            Err(SqlError::new(sqlstate::SYNTAX_ERROR, format!("{option} requires a Boolean value"))
                .at(position))
        }
    }
}

/// Parses an option in the syntax of PostgreSQL versions before 9.0.
fn old_option(cursor: &mut Cursor, written: &mut Written) -> Result<(), SqlError> {
    let name = cursor.peek_word().ok_or_else(|| cursor.unexpected())?;
    let position = cursor.position();

    // The FORCE options consist of several words.
    for kind in [CopyForce::Quote, CopyForce::NotNull, CopyForce::Null] {
        if cursor.eat_all(&Vec::from_iter(kind.words().split(' '))) {
            let takes_all = kind == CopyForce::Quote && cursor.eat_token(&Token::Mul);
            written
                .forced
                .push((kind, if takes_all { Vec::new() } else { cursor.list(Cursor::name)? }));
            return written.note(kind.words(), position);
        }
    }

    // CSV and BINARY both set the format, so they conflict with each other.
    written.note(if name == "csv" || name == "binary" { "format" } else { &name }, position)?;
    match name.as_str() {
        "csv" => written.format = Some(CopyFormat::Csv),
        "freeze" => written.freeze = true,
        "header" => written.header = true,
        "delimiter" | "null" | "quote" | "escape" => {
            cursor.skip(1);
            cursor.eat("as");
            let value = Some(cursor.string()?);
            match name.as_str() {
                "delimiter" => written.delimiter = value,
                "null" => written.null = value,
                "quote" => written.quote = value,
                _ => written.escape = value,
            }
            return Ok(());
        }
        "encoding" => {
            cursor.skip(1);
            written.encoding = Some(Name::new(&cursor.string()?, true, position));
            return Ok(());
        }
        "binary" => written.format = Some(CopyFormat::Binary),
        _ => return Err(cursor.unexpected()),
    }
    cursor.skip(1);
    Ok(())
}

/// Adds the defaults of the format. Returns an error if options contradict each other.
fn complete_options(written: Written, from_stdin: bool) -> Result<CopyOptions, SqlError> {
    let invalid = |message: &str| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
    let format = written.format.unwrap_or(CopyFormat::Text);
    let csv = format == CopyFormat::Csv;
    if format == CopyFormat::Binary {
        let given = [(written.delimiter.is_some(), "DELIMITER"), (written.null.is_some(), "NULL")];
        if let Some((_, option)) = given.into_iter().find(|(given, _)| *given) {
            let message = format!("cannot specify {option} in BINARY mode");
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }
        if written.header {
            let message = "cannot specify HEADER in BINARY mode";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
    }
    let one = |text: Option<String>, default: u8, name: &str| match text {
        None => Ok(default),
        Some(text) if text.len() == 1 => Ok(text.as_bytes()[0]),
        Some(_) => Err(refused(format!("COPY {name} must be a single one-byte character"))),
    };
    if !csv && (written.quote.is_some() || written.escape.is_some()) {
        let name = if written.quote.is_some() { "quote" } else { "escape" };
        return Err(refused(format!("COPY {name} available only in CSV mode")));
    } else if written.checks_header && !from_stdin {
        return Err(refused("cannot use \"match\" with HEADER in COPY TO"));
    }
    let delimiter = one(written.delimiter, if csv { b',' } else { b'\t' }, "delimiter")?;
    if delimiter == b'\n' || delimiter == b'\r' {
        return Err(invalid("COPY delimiter cannot be newline or carriage return"));
    }
    if !csv && b"\\.abcdefghijklmnopqrstuvwxyz0123456789".contains(&delimiter) {
        let shown = char::from(delimiter);
        return Err(invalid(&format!("COPY delimiter cannot be \"{shown}\"")));
    }
    let null = written.null.unwrap_or_else(|| if csv { String::new() } else { "\\N".to_owned() });
    if null.contains(['\n', '\r']) {
        return Err(invalid("COPY null representation cannot use newline or carriage return"));
    }
    if null.as_bytes().contains(&delimiter) {
        return Err(refused("COPY delimiter must not appear in the NULL specification"));
    }
    let quote = one(written.quote, b'"', "quote")?;
    if csv && quote == delimiter {
        return Err(invalid("COPY delimiter and quote must be different"));
    }
    if csv && null.as_bytes().contains(&quote) {
        return Err(refused("CSV quote character must not appear in the NULL specification"));
    }
    let escape = one(written.escape, quote, "escape")?;
    Ok(CopyOptions {
        format,
        delimiter,
        null,
        header: written.header,
        quote,
        escape,
        freeze: written.freeze,
        checks_header: written.checks_header,
        encoding: written.encoding,
        forced: Default::default(),
    })
}
