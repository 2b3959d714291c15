//! Parses the expressions of SQL/JSON, as PostgreSQL 17 has them.

use shardforge_base::error::SqlError;
use sqlparser::tokenizer::Token;

use super::call::{arguments, call_clauses, expression, keyword_call};
use crate::ast::{
    Expr, ExprKind, FormClauses, FormKind, FunctionCall, JsonBehavior, Name, ObjectName, Query,
    SelectItem, TableAlias, TableRef,
};
use crate::cursor::Cursor;
use crate::grammar::query;

/// Parses a call after its name. One that is valid in PostgreSQL 15 remains an ordinary call.
pub(super) fn call(
    cursor: &mut Cursor,
    name: ObjectName,
    mut kind: FormKind,
) -> Result<Expr, SqlError> {
    let mut call = FunctionCall::plain(name, Vec::new());
    let mut clauses = FormClauses::default();
    cursor.expect_token(&Token::LParen)?;
    if kind == FormKind::JsonArray && query::begins(cursor, 0) {
        kind = FormKind::JsonArrayQuery;
        call.args.push(rows(cursor)?);
    } else if !cursor.at_word("returning") {
        arguments(cursor, &mut call)?;
        if cursor.eat_token(&Token::RParen) {
            return call_clauses(cursor, call).map(expression);
        }
        further_arguments(cursor, &mut call, kind)?;
    }
    let is_object = matches!(kind, FormKind::JsonObject | FormKind::JsonObjectAgg);
    if is_object || matches!(kind, FormKind::JsonArray | FormKind::JsonArrayAgg) {
        clauses.skips_nulls = either(cursor, ["absent", "null"], &["on", "null"]);
    }
    clauses.is_unique = (is_object || kind == FormKind::Json) && unique_keys(cursor);
    let has_type = !matches!(kind, FormKind::Json | FormKind::JsonScalar | FormKind::JsonExists);
    if has_type && cursor.eat("returning") {
        clauses.returning = Some(cursor.type_name()?);
        clauses.format = format(cursor)?;
    }
    if kind == FormKind::JsonQuery {
        wrapper(cursor, &mut clauses)?;
    }
    if has_path(kind) {
        clauses.behaviors = behaviors(cursor)?;
    }
    cursor.expect_token(&Token::RParen)?;
    Ok(kind.with(call_clauses(cursor, call)?, clauses))
}

fn has_path(kind: FormKind) -> bool {
    matches!(kind, FormKind::JsonExists | FormKind::JsonValue | FormKind::JsonQuery)
}

/// Continues a list of arguments at the first token that an ordinary call cannot have.
fn further_arguments(
    cursor: &mut Cursor,
    call: &mut FunctionCall,
    kind: FormKind,
) -> Result<(), SqlError> {
    let has_pairs = matches!(kind, FormKind::JsonObject | FormKind::JsonObjectAgg);
    let is_named = |arg: &Expr| matches!(arg.kind, ExprKind::Named { .. });
    if has_pairs && call.args.len() != 1 || call.args.iter().any(is_named) {
        return Err(cursor.unexpected());
    }
    while call.order_by.is_empty() {
        if !has_pairs || call.args.len().is_multiple_of(2) {
            let last = call.args.pop().map(|last| formatted(cursor, last)).transpose()?;
            call.args.extend(last);
            if !cursor.eat_token(&Token::Comma) {
                call.order_by = query::order_by(cursor)?;
                break;
            }
        } else if !cursor.eat("value") {
            cursor.expect_token(&Token::Colon)?;
        }
        call.args.push(cursor.expr()?);
    }
    if has_path(kind) {
        call.args.extend(passing(cursor)?);
    }
    Ok(())
}

/// Parses a query. Returns `ARRAY(SELECT q FROM (query) q)`.
fn rows(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let position = cursor.position();
    let query = Box::new(cursor.subtree(query::query)?);
    let name = Name::new("*JSON_ARRAY*", true, position);
    let item = SelectItem::Expr { expr: Expr::column(vec![name.clone()]), alias: None };
    let alias = Some(TableAlias { name, columns: Vec::new() });
    let from = vec![TableRef::Query { lateral: false, query, alias, position }];
    cursor.refuse(&["FORMAT"])?;
    Ok(Expr { kind: ExprKind::ArrayQuery(Box::new(Query::selecting(item, from))), position })
}

/// Reads one of two words if `rest` follows it. Returns whether it was the first.
fn either(cursor: &mut Cursor, words: [&str; 2], rest: &[&str]) -> Option<bool> {
    words.iter().position(|word| cursor.eat_all(&[&[*word][..], rest].concat())).map(|at| at == 0)
}

fn unique_keys(cursor: &mut Cursor) -> bool {
    let found = either(cursor, ["with", "without"], &["unique"]);
    let _ = found.is_some() && cursor.eat("keys");
    found == Some(true)
}

/// Parses `[FORMAT JSON [ENCODING UTF8]]`.
pub(crate) fn format(cursor: &mut Cursor) -> Result<Option<bool>, SqlError> {
    if !cursor.eat_all(&["format", "json"]) {
        return Ok(None);
    }
    let has_encoding = cursor.eat_all(&["encoding", "utf8"]);
    cursor.refuse(&["ENCODING"]).map(|()| Some(has_encoding))
}

/// Parses the optional format after a value.
pub(crate) fn formatted(cursor: &mut Cursor, value: Expr) -> Result<Expr, SqlError> {
    let format @ Some(_) = format(cursor)? else { return Ok(value) };
    let call = keyword_call("json", value.position, vec![value]);
    Ok(FormKind::JsonInput.with(call, FormClauses { format, ..FormClauses::default() }))
}

/// Parses `[PASSING value AS name, …]`.
pub(crate) fn passing(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    cursor.list_after(&["passing"], |cursor| {
        let value = cursor.expr().and_then(|value| formatted(cursor, value))?;
        labeled(cursor, value)
    })
}

/// Parses `AS name` after a value.
pub(crate) fn labeled(cursor: &mut Cursor, value: Expr) -> Result<Expr, SqlError> {
    cursor.expect("as")?;
    let position = value.position;
    let name = cursor.label()?;
    Ok(Expr { kind: ExprKind::Named { name, value: Box::new(value) }, position })
}

/// Parses the optional clauses WRAPPER and QUOTES.
pub(crate) fn wrapper(cursor: &mut Cursor, clauses: &mut FormClauses) -> Result<(), SqlError> {
    if let Some(wraps) = either(cursor, ["with", "without"], &[]) {
        let is_conditional = wraps && !cursor.eat("unconditional") && cursor.eat("conditional");
        clauses.wrapper = Some(i32::from(wraps) + i32::from(is_conditional));
        cursor.eat("array");
        cursor.expect("wrapper")?;
    }
    clauses.omits_quotes = either(cursor, ["omit", "keep"], &["quotes"]);
    let _ = clauses.omits_quotes.is_some() && cursor.eat_all(&["on", "scalar", "string"]);
    Ok(())
}

/// Parses `[… ON EMPTY] [… ON ERROR]`.
pub(crate) fn behaviors(cursor: &mut Cursor) -> Result<[Option<JsonBehavior>; 2], SqlError> {
    let mut all = [None, None];
    while all[1].is_none()
        && let Some(word) = cursor.peek_word()
    {
        let start = cursor.index();
        cursor.skip(1);
        let behavior = match &*word {
            "error" => JsonBehavior::Error,
            "null" => JsonBehavior::Null,
            "true" | "false" | "unknown" => JsonBehavior::Truth(word.parse().ok()),
            "empty" if !cursor.eat("array") && cursor.eat("object") => JsonBehavior::Empty("{}"),
            "empty" => JsonBehavior::Empty("[]"),
            "default" => JsonBehavior::Default(cursor.expr()?),
            _ => return Err(cursor.scan.unexpected(start)),
        };
        cursor.expect("on")?;
        let at: usize =
            cursor.choose(&[("empty", 0), ("error", 1)][usize::from(all[0].is_some())..])?;
        all[at] = Some(behavior);
    }
    Ok(all)
}

/// Parses `JSON …` or `DOCUMENT` after IS.
pub(super) fn test(cursor: &mut Cursor, operand: Expr) -> Expr {
    let call = keyword_call("is", operand.position, vec![operand]);
    if cursor.eat("document") {
        return FormKind::IsDocument.with(call, FormClauses::default());
    }
    cursor.skip(1);
    let word = ["value", "array", "object", "scalar"].into_iter().find(|word| cursor.eat(word));
    let clauses = FormClauses { is_unique: unique_keys(cursor), ..FormClauses::default() };
    FormKind::IsJson(word.unwrap_or("value")).with(call, clauses)
}
