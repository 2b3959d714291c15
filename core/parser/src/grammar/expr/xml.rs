//! Parses the expressions of SQL/XML.

use shardforge_base::error::SqlError;
use sqlparser::tokenizer::Token;

use super::call::keyword_call;
use super::json::labeled;
use super::operand::operand;
use crate::ast::{Expr, ExprKind, FormClauses, FormKind, Literal};
use crate::cursor::Cursor;

/// Parses a keyword such as XMLELEMENT with its arguments.
pub(super) fn call(cursor: &mut Cursor, kind: FormKind) -> Result<Expr, SqlError> {
    let name = cursor.keyword();
    let position = cursor.position();
    let literal = |value| Expr { kind: ExprKind::Literal(value), position };
    let mut args = Vec::new();
    let mut clauses = FormClauses::default();
    cursor.skip(2);

    // Each form becomes a plain list of arguments. Its names and keywords become literals.
    match kind {
        FormKind::XmlForest => args = cursor.list(attribute)?,
        FormKind::XmlElement | FormKind::XmlPi => {
            cursor.expect("name")?;
            args.push(literal(Literal::String(cursor.label()?.text)));
            let is_element = kind == FormKind::XmlElement;
            if is_element {
                args.push(Expr { kind: ExprKind::Row(attributes(cursor)?), position });
            }
            while (is_element || args.len() < 2) && cursor.eat_token(&Token::Comma) {
                args.push(cursor.expr()?);
            }
        }
        FormKind::XmlParse | FormKind::XmlSerialize => {
            let is_document = cursor.choose(&[("document", true), ("content", false)])?;
            args = vec![literal(Literal::Bool(is_document)), cursor.expr()?];
            if kind == FormKind::XmlSerialize {
                cursor.expect("as")?;
                clauses.returning = Some(cursor.type_name()?);
            } else if cursor.eat("preserve") || cursor.eat("strip") {
                // PostgreSQL returns the text unchanged with both words.
                cursor.expect("whitespace")?;
            }
        }
        FormKind::XmlRoot => {
            let no_value = |cursor: &mut Cursor| cursor.eat_all(&["no", "value"]);
            args.push(cursor.expr()?);
            cursor.expect_token(&Token::Comma)?;
            cursor.expect("version")?;
            args.push(if no_value(cursor) { literal(Literal::Null) } else { cursor.expr()? });
            if cursor.eat_token(&Token::Comma) {
                cursor.expect("standalone")?;
                let words = [("yes", "yes"), ("no", "no")];
                let word = if no_value(cursor) { "" } else { cursor.choose(&words)? };
                args.push(literal(Literal::String(word.into())));
            }
        }
        _ => args = cursor.list(Cursor::expr)?, // XMLCONCAT
    }
    cursor.expect_token(&Token::RParen)?;
    Ok(kind.with(keyword_call(name, position, args), clauses))
}

/// Parses `[, XMLATTRIBUTES (…)]`.
fn attributes(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    if cursor.keyword_at(1) != "xmlattributes" || !cursor.eat_token(&Token::Comma) {
        return Ok(Vec::new());
    }
    cursor.skip(1);
    cursor.parens(attribute)
}

fn attribute(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let value = cursor.expr()?;
    if cursor.at_word("as") { labeled(cursor, value) } else { Ok(value) }
}

/// Parses `path PASSING document`. BY REF and BY VALUE mean the same, because a value is its text.
pub(crate) fn path_and_document(cursor: &mut Cursor) -> Result<[Expr; 2], SqlError> {
    let by =
        |cursor: &mut Cursor| ["ref", "value"].iter().any(|word| cursor.eat_all(&["by", word]));
    let path = cursor.subtree(operand)?;
    cursor.expect("passing")?;
    by(cursor);
    let document = cursor.subtree(operand)?;
    by(cursor);
    Ok([path, document])
}
