//! Parses calls, and the expressions with a syntax of their own that the tree represents as calls.

use shardforge_base::error::SqlError;
use sqlparser::tokenizer::Token;

use super::literal::number;
use super::window::over;
use crate::ast::{Expr, ExprKind, FunctionCall, Literal, Name, ObjectName};
use crate::cursor::Cursor;
use crate::error::unsupported;
use crate::grammar::query::order_by;

/// Parses the arguments and the clauses after the name of a function.
pub(super) fn call(cursor: &mut Cursor, name: ObjectName) -> Result<Expr, SqlError> {
    let mut call = with_arguments(cursor, name)?;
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
    Ok(expression(call))
}

/// Parses a function in FROM or after CALL. No clause follows its arguments.
pub(crate) fn table_call(cursor: &mut Cursor) -> Result<FunctionCall, SqlError> {
    cursor.refuse(&["CAST"])?;
    let call = match special(cursor)? {
        Some(Expr { kind: ExprKind::Function(call), .. }) => call,
        _ => cursor.function_name().and_then(|name| with_arguments(cursor, name))?,
    };
    if call.bare || call.star || call.distinct || !call.order_by.is_empty() {
        return Err(unsupported("this kind of call in FROM or CALL", call.name.position()));
    }
    Ok(call)
}

fn with_arguments(cursor: &mut Cursor, name: ObjectName) -> Result<FunctionCall, SqlError> {
    let mut call = plain_call(name, Vec::new());
    cursor.enclosed(|cursor| {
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
        // Clauses of SQL/JSON, which later versions of PostgreSQL have.
        if cursor.peek() == Some(&Token::Colon) {
            return Err(cursor.unsupported("a pair of a key and a value"));
        }
        cursor.refuse(&["VALUE", "RETURNING", "PASSING", "COLUMNS", "NULL ON", "ABSENT ON"])
    })?;
    Ok(call)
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
    let (mut name, position) = (cursor.keyword(), cursor.position());
    let arguments = match (name, cursor.second_is_open()) {
        ("current_time" | "current_timestamp" | "localtime" | "localtimestamp", true) => {
            |cursor: &mut Cursor| Ok(vec![cursor.expr()?])
        }
        ("current_time" | "current_timestamp" | "localtime" | "localtimestamp", false)
        | ("current_schema", false)
        | ("current_catalog" | "current_date" | "current_role" | "current_user", _)
        | ("session_user" | "user", _) => {
            let call = plain_call(ObjectName { parts: vec![cursor.label()?] }, Vec::new());
            return Ok(Some(expression(FunctionCall { bare: true, ..call })));
        }
        ("extract", true) => extract,
        ("overlay", true) => overlay,
        ("normalize", true) => normalize,
        ("position", true) => position_of,
        ("substring", true) => substring,
        ("trim", true) => {
            name = match cursor.keyword_at(2) {
                "leading" => "ltrim",
                "trailing" => "rtrim",
                _ => "btrim",
            };
            trim
        }
        ("collation", _) if cursor.keyword_at(1) == "for" => {
            return Err(cursor.unsupported("COLLATION FOR"));
        }
        ("treat" | "unique" | "xmlelement" | "xmlexists" | "xmlforest" | "xmlparse", true)
        | ("xmlpi" | "xmlroot" | "xmlserialize" | "xmltable", true) => {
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

/// Parses `string PLACING new FROM start [FOR count]`, or a list.
fn overlay(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    let mut args = cursor.list(argument)?;
    if args.len() == 1 && cursor.eat("placing") {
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

/// Parses a string with `FROM start` and `FOR count` in any order, or a list.
fn substring(cursor: &mut Cursor) -> Result<Vec<Expr>, SqlError> {
    let mut args = cursor.list(argument)?;
    if args.len() == 1 {
        if let Some(pattern) = cursor.expr_after("similar")? {
            cursor.expect("escape")?;
            args.extend([pattern, cursor.expr()?]);
            return Ok(args);
        }
        match (cursor.expr_after("from")?, cursor.expr_after("for")?) {
            (None, Some(count)) => {
                let start = cursor.expr_after("from")?;
                args.extend([start.unwrap_or_else(|| number(1, count.position)), count]);
            }
            (start, count) => args.extend(start.into_iter().chain(count)),
        }
    }
    Ok(args)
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
    expression(plain_call(ObjectName { parts: vec![Name::new(name, false, position)] }, args))
}

fn plain_call(name: ObjectName, args: Vec<Expr>) -> FunctionCall {
    let (star, distinct, order_by, within_group, filter, over, bare) = Default::default();
    FunctionCall {
        name,
        args,
        variadic: false,
        star,
        distinct,
        order_by,
        within_group,
        filter,
        over,
        bare,
    }
}

fn expression(call: FunctionCall) -> Expr {
    Expr { position: call.name.position(), kind: ExprKind::Function(call) }
}

/// Parses CAST in FROM, as a call that returns its argument.
pub(crate) fn table_cast(cursor: &mut Cursor) -> Result<FunctionCall, SqlError> {
    let name = Name::new("coalesce", false, cursor.position());
    Ok(plain_call(ObjectName { parts: vec![name] }, vec![super::operand::word(cursor)?]))
}
