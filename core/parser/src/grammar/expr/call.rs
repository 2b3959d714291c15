//! Parses calls, and the expressions with a syntax of their own that the tree represents as calls.

use shardforge_base::error::SqlError;
use sqlparser::tokenizer::Token;

use super::literal::number;
use super::window::over;
use super::{json, xml};
use crate::ast::{Expr, ExprKind, FormKind, FunctionCall, Literal, Name, ObjectName};
use crate::cursor::Cursor;
use crate::error::unsupported;
use crate::grammar::query::order_by;

/// Parses the arguments and the clauses after the name of a function.
pub(super) fn call(cursor: &mut Cursor, name: ObjectName) -> Result<Expr, SqlError> {
    if let Some(kind) = FormKind::of_json(&name) {
        return json::call(cursor, name, kind);
    }
    with_arguments(cursor, name).and_then(|call| call_clauses(cursor, call)).map(expression)
}

/// Parses the clauses after the arguments.
pub(super) fn call_clauses(
    cursor: &mut Cursor,
    mut call: FunctionCall,
) -> Result<FunctionCall, SqlError> {
    if cursor.eat_all(&["within", "group"]) {
        call.within_group = cursor.enclosed(|cursor| match cursor.at_word("order") {
            true => order_by(cursor),
            false => Err(cursor.unexpected()),
        })?;
    }
    if cursor.second_is_open() && cursor.eat("filter") {
        let condition =
            cursor.enclosed(|cursor| cursor.expect("where").and_then(|()| cursor.expr()))?;
        call.filter = Some(Box::new(condition));
    }
    cursor.refuse(&["IGNORE NULLS", "RESPECT NULLS OVER"])?;
    call.over = over(cursor)?.map(Box::new);
    Ok(call)
}

/// Parses a function in FROM or after CALL. No clause follows its arguments.
pub(crate) fn table_call(cursor: &mut Cursor) -> Result<FunctionCall, SqlError> {
    cursor.refuse(&["CAST"])?;
    let found = match special(cursor)? {
        Some(found) => found,
        None => cursor.function_name().and_then(|name| match FormKind::of_json(&name) {
            Some(kind) => json::call(cursor, name, kind),
            None => with_arguments(cursor, name).map(expression),
        })?,
    };
    match found.kind {
        ExprKind::Function(call)
            if !(call.bare || call.star || call.distinct) && call.order_by.is_empty() =>
        {
            Ok(call)
        }
        _ => Err(unsupported("this kind of call in FROM or CALL", found.position)),
    }
}

fn with_arguments(cursor: &mut Cursor, name: ObjectName) -> Result<FunctionCall, SqlError> {
    let mut call = FunctionCall::plain(name, Vec::new());
    cursor.enclosed(|cursor| arguments(cursor, &mut call))?;
    Ok(call)
}

/// Parses what an ordinary call has between its parentheses.
pub(super) fn arguments(cursor: &mut Cursor, call: &mut FunctionCall) -> Result<(), SqlError> {
    call.star = cursor.eat_token(&Token::Mul);
    if !call.star && cursor.peek() != Some(&Token::RParen) {
        call.distinct = !cursor.eat("all") && cursor.eat("distinct");
        loop {
            call.variadic = cursor.eat("variadic");
            call.args.push(argument(cursor)?);
            if call.variadic || !cursor.eat_token(&Token::Comma) {
                break;
            }
        }
        call.order_by = order_by(cursor)?;
    }
    Ok(())
}

fn at_named_argument(cursor: &Cursor) -> bool {
    matches!(cursor.peek_at(1), Some(Token::RArrow | Token::Assignment))
}

fn argument(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    if !at_named_argument(cursor) {
        return cursor.expr();
    }
    let name = cursor.unreserved_name()?;
    cursor.skip(1);
    Ok(Expr {
        position: name.position,
        kind: ExprKind::Named { name, value: Box::new(cursor.expr()?) },
    })
}

/// Parses a call with a syntax of its own. Returns `None` and reads nothing if the next keyword begins none.
pub(super) fn special(cursor: &mut Cursor) -> Result<Option<Expr>, SqlError> {
    let mut name = cursor.keyword();
    let position = cursor.position();

    // Choose the parser of the arguments. Forms that need more than that return early.
    let arguments = match (name, cursor.second_is_open()) {
        ("current_time" | "current_timestamp" | "localtime" | "localtimestamp", true) => {
            |cursor: &mut Cursor| Ok(vec![cursor.expr()?])
        }
        ("current_time" | "current_timestamp" | "localtime" | "localtimestamp", false)
        | ("current_schema", false)
        | ("current_catalog" | "current_date" | "current_role" | "current_user", _)
        | ("session_user" | "user", _) => {
            let call = FunctionCall::plain(ObjectName { parts: vec![cursor.label()?] }, Vec::new());
            return Ok(Some(expression(FunctionCall { bare: true, ..call })));
        }
        ("extract", true) => extract,
        ("coalesce" | "greatest" | "grouping" | "least" | "nullif", true) => {
            |cursor: &mut Cursor| cursor.list(Cursor::expr)
        }
        ("overlay", true) => return keywords_or_list(cursor, name, overlay).map(Some),
        ("normalize", true) => normalize,
        ("position", true) => position_of,
        ("substring", true) => return keywords_or_list(cursor, name, substring).map(Some),
        ("trim", true) => {
            name = match cursor.keyword_at(2) {
                "leading" => "ltrim",
                "trailing" => "rtrim",
                _ => "btrim",
            };
            trim
        }
        ("collation", _) if cursor.keyword_at(1) == "for" => {
            cursor.skip(2);
            return Ok(Some(named_call(
                "pg_collation_for",
                position,
                vec![cursor.enclosed(Cursor::expr)?],
            )));
        }
        ("xmlexists", true) => |cursor: &mut Cursor| xml::path_and_document(cursor).map(Vec::from),
        ("xmlconcat", true) => return xml::call(cursor, FormKind::XmlConcat).map(Some),
        ("xmlelement", true) => return xml::call(cursor, FormKind::XmlElement).map(Some),
        ("xmlforest", true) => return xml::call(cursor, FormKind::XmlForest).map(Some),
        ("xmlparse", true) => return xml::call(cursor, FormKind::XmlParse).map(Some),
        ("xmlpi", true) => return xml::call(cursor, FormKind::XmlPi).map(Some),
        ("xmlroot", true) => return xml::call(cursor, FormKind::XmlRoot).map(Some),
        ("xmlserialize", true) => return xml::call(cursor, FormKind::XmlSerialize).map(Some),
        ("treat" | "unique", true) => {
            return Err(cursor.unsupported(&name.to_ascii_uppercase()));
        }
        _ => return Ok(None),
    };
    cursor.skip(1);
    Ok(Some(named_call(name, position, cursor.enclosed(arguments)?)))
}

/// Parses `field FROM value`.
fn extract(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    let position = cursor.position();
    let field = if cursor.at_name() { cursor.name()?.text } else { cursor.string()? };
    let field =
        Expr { kind: ExprKind::Literal(Literal::String(field.to_ascii_lowercase())), position };
    cursor.expect("from")?;
    Ok(vec![field, cursor.expr()?])
}

/// Parses a call that has an ordinary list, or one argument and those that `further` reads.
fn keywords_or_list(
    cursor: &mut Cursor,
    name: &str,
    further: fn(&mut Cursor) -> Result<Vec<Expr>, SqlError>,
) -> Result<Expr, SqlError> {
    let mut call = keyword_call(name, cursor.position(), Vec::new());
    cursor.skip(1);
    cursor.enclosed(|cursor| {
        call.args = cursor.list(argument)?;
        let rest = if call.args.len() == 1 { further(cursor)? } else { Vec::new() };
        call.is_keyword = !rest.is_empty();
        call.args.extend(rest);
        Ok(())
    })?;
    Ok(expression(call))
}

/// Parses `PLACING new FROM start [FOR count]`, if it is next.
fn overlay(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    let mut args = Vec::new();
    if cursor.eat("placing") {
        args.push(cursor.expr()?);
        cursor.expect("from")?;
        args.push(cursor.expr()?);
        args.extend(cursor.expr_after("for")?);
    }
    Ok(args)
}

/// Parses `string [, form]`.
fn normalize(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    cursor.list(|cursor| normal_form(cursor).map_or_else(|| cursor.expr(), Ok))
}

/// Reads the name of a normal form of Unicode if it is next, as a string.
pub(super) fn normal_form(cursor: &mut Cursor) -> Option<Expr> {
    let position = cursor.position();
    let form = ["NFC", "NFD", "NFKC", "NFKD"].into_iter().find(|form| cursor.eat(form))?;
    Some(Expr { kind: ExprKind::Literal(Literal::String(form.into())), position })
}

/// Parses `part IN string`. The function takes the string first.
fn position_of(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    let part = cursor.restricted_expr()?;
    cursor.expect("in")?;
    Ok(vec![cursor.restricted_expr()?, part])
}

/// Parses `SIMILAR pattern ESCAPE character`, or `FROM start` and `FOR count` in any order.
fn substring(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    if let Some(pattern) = cursor.expr_after("similar")? {
        cursor.expect("escape")?;
        return Ok(vec![pattern, cursor.expr()?]);
    }
    Ok(match (cursor.expr_after("from")?, cursor.expr_after("for")?) {
        (None, Some(count)) => {
            let start = cursor.expr_after("from")?;
            vec![start.unwrap_or_else(|| number(1, count.position)), count]
        }
        (start, count) => start.into_iter().chain(count).collect(),
    })
}

/// Parses `[BOTH | LEADING | TRAILING] [[characters] FROM] string [, characters]`.
fn trim(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    let _ = cursor.eat("both") || cursor.eat("leading") || cursor.eat("trailing");
    let has_from = cursor.eat("from");
    let mut args = cursor.list(Cursor::expr)?;
    if !has_from && args.len() == 1 {
        args.splice(..0, cursor.list_after(&["from"], Cursor::expr)?);
    }
    Ok(args)
}

/// Returns a call without clauses.
pub(crate) fn named_call(name: &str, position: u32, args: Vec<Expr>) -> Expr {
    expression(keyword_call(name, position, args))
}

/// Returns a call without clauses whose name is a keyword.
pub(super) fn keyword_call(name: &str, position: u32, args: Vec<Expr>) -> FunctionCall {
    let name = ObjectName { parts: vec![Name::new(name, false, position)] };
    FunctionCall { is_keyword: true, ..FunctionCall::plain(name, args) }
}

pub(super) fn expression(call: FunctionCall) -> Expr {
    Expr { position: call.name.position(), kind: ExprKind::Function(call) }
}

/// Parses CAST in FROM, as a call that returns its argument.
pub(crate) fn table_cast(cursor: &mut Cursor) -> Result<FunctionCall, SqlError> {
    let position = cursor.position();
    Ok(keyword_call("coalesce", position, vec![super::operand::word(cursor)?]))
}
