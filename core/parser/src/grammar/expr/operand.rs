//! Parses operands: columns, parentheses, rows, arrays, CASE and CAST, with their subscripts and fields.

use shardforge_base::error::SqlError;
use shardforge_base::keyword::KeywordCategory;
use sqlparser::tokenizer::Token;

use super::{call, literal};
use crate::ast::{CaseBranch, Expr, ExprKind, ObjectName, Query};
use crate::cursor::Cursor;
use crate::error::{syntax_error, too_many_dots};
use crate::grammar::query;

/// Parses an expression without operators.
pub(super) fn operand(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let is_enclosed = cursor.peek_is_open();
    let mut expr = match cursor.peek() {
        Some(Token::LParen) => parentheses(cursor)?,
        Some(Token::Word(_)) => word(cursor)?,
        _ => literal::constant(cursor)?,
    };
    if matches!(expr.kind, ExprKind::Row(_)) && cursor.at_word("overlaps") {
        return overlaps(cursor, expr);
    }
    if is_enclosed || matches!(expr.kind, ExprKind::Column(_) | ExprKind::Param(_)) {
        // The binder distinguishes `(a[1:2])[1]` from `a[1:2][1]` by the positions.
        let has_brackets = matches!(expr.kind, ExprKind::Subscript { .. } | ExprKind::Slice { .. });
        let position = expr.position.saturating_sub(u32::from(has_brackets));
        // Nothing follows `.*`, except outside of its parentheses.
        let mut is_complete = false;
        while matches!(cursor.peek(), Some(Token::LBracket | Token::Period)) && !is_complete {
            cursor.count_operator()?;
            expr = part(cursor, Box::new(expr), position)?;
            is_complete = expr.is_all_fields();
        }
    }
    Ok(expr)
}

/// Parses `.field`, `.*`, `[index]` or `[low:high]`.
fn part(cursor: &mut Cursor, operand: Box<Expr>, position: u32) -> Result<Expr, SqlError> {
    if cursor.eat_token(&Token::Period) {
        let star = cursor.position();
        if !cursor.eat_token(&Token::Mul) {
            return Ok(Expr {
                kind: ExprKind::Field { operand, field: cursor.label()? },
                position,
            });
        }
        return Ok(operand.all_fields(star));
    }
    let bound = |cursor: &mut Cursor, end: Token| {
        (cursor.peek() != Some(&end)).then(|| cursor.expr().map(Box::new)).transpose()
    };
    cursor.skip(1);
    let kind = match (bound(cursor, Token::Colon)?, cursor.eat_token(&Token::Colon)) {
        (Some(index), false) => ExprKind::Subscript { operand, index },
        (low, _) => ExprKind::Slice { operand, low, high: bound(cursor, Token::RBracket)? },
    };
    cursor.expect_token(&Token::RBracket).map(|()| Expr { kind, position })
}

/// The content of parentheses.
pub(super) enum Enclosed {
    Query(Box<Query>),
    /// One or more expressions.
    List(Vec<Expr>),
}

impl Enclosed {
    /// Returns the query of a list that only consists of a subquery. Other contents remain as they are.
    pub(super) fn or_inner_query(mut self) -> Self {
        if let Self::List(list) = &mut self
            && matches!(list.as_slice(), [Expr { kind: ExprKind::ScalarQuery(_), .. }])
            && let Some(Expr { kind: ExprKind::ScalarQuery(query), .. }) = list.pop()
        {
            return Self::Query(query);
        }
        self
    }
}

/// Parses a query or a list in parentheses. Both can begin with a subquery, and the token after it decides:
/// `((SELECT 1) + 2)`, `((SELECT 1) UNION SELECT 2)`.
pub(super) fn enclosed(cursor: &mut Cursor) -> Result<Enclosed, SqlError> {
    cursor.enclosed(|cursor| {
        if query::begins(cursor, 0) {
            return query::query(cursor).map(Box::new).map(Enclosed::Query);
        }
        let list = Enclosed::List(cursor.list(Cursor::expr)?);
        if !query::continues(cursor) {
            return Ok(list);
        }
        let Enclosed::Query(first) = list.or_inner_query() else { return Err(cursor.unexpected()) };
        query::continued(cursor, first).map(Enclosed::Query)
    })
}

fn parentheses(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let position = cursor.position();
    Ok(match enclosed(cursor)? {
        Enclosed::Query(query) => Expr { kind: ExprKind::ScalarQuery(query), position },
        Enclosed::List(mut items) if items.len() == 1 => items.remove(0),
        Enclosed::List(items) => Expr { position: items[0].position, kind: ExprKind::Row(items) },
    })
}

/// Parses an operand that begins with a word.
pub(super) fn word(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let position = cursor.position();
    let rest: fn(&mut Cursor) -> Result<ExprKind, SqlError> =
        match (cursor.keyword(), cursor.second_is_open()) {
            ("", _) => return named(cursor),
            ("null" | "true" | "false", _) => return literal::constant(cursor),
            ("default", _) => |_| Ok(ExprKind::Default),
            ("case", _) => case,
            ("cast", _) => |cursor| cursor.enclosed(cast),
            ("array", false) => array,
            ("array", true) => |cursor| query::subquery(cursor).map(ExprKind::ArrayQuery),
            ("exists", true) => |cursor| query::subquery(cursor).map(ExprKind::Exists),
            ("row", true) => |cursor| cursor.parens_or_empty(Cursor::expr).map(ExprKind::Row),
            _ if literal::at_standard_type(cursor) => return literal::of_standard_type(cursor),
            _ => return call::special(cursor)?.map_or_else(|| named(cursor), Ok),
        };
    cursor.skip(1);
    Ok(Expr { kind: rest(cursor)?, position })
}

/// Parses a column, a call or `type 'text'`.
fn named(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let is_function = cursor.category() == Some(KeywordCategory::TypeOrFunctionName);
    let mut parts = vec![cursor.unreserved_name()?];
    while matches!(cursor.peek(), Some(Token::Period)) && cursor.peek_at(1) != Some(&Token::Mul) {
        cursor.skip(1);
        parts.push(cursor.label()?);
    }
    let is_column = !cursor.peek_is_open() && !literal::at_string(cursor, 0);
    if 3 + usize::from(is_column) < parts.len() {
        return Err(too_many_dots(&parts));
    }
    match is_column {
        true if is_function => Err(cursor.unexpected()),
        true => Ok(Expr::column(parts)),
        false if literal::at_typed_string(cursor, 0) => {
            literal::of_type(cursor, ObjectName { parts })
        }
        false => call::call(cursor, ObjectName { parts }),
    }
}

fn cast(cursor: &mut Cursor) -> Result<ExprKind, SqlError> {
    let operand = Box::new(cursor.expr()?);
    cursor.expect("as")?;
    Ok(ExprKind::Cast { operand, ty: cursor.type_name()? })
}

fn case(cursor: &mut Cursor) -> Result<ExprKind, SqlError> {
    let operand = (!cursor.at_word("when")).then(|| cursor.expr().map(Box::new)).transpose()?;
    let mut branches = Vec::new();
    while branches.is_empty() || cursor.at_word("when") {
        cursor.expect("when")?;
        let when = cursor.expr()?;
        cursor.expect("then")?;
        branches.push(CaseBranch { when, then: cursor.expr()? });
    }
    let otherwise = cursor.expr_after("else")?.map(Box::new);
    cursor.expect("end").map(|()| ExprKind::Case { operand, branches, otherwise })
}

/// Parses `[elements]` after ARRAY. An element that is an array needs no ARRAY of its own.
fn array(cursor: &mut Cursor) -> Result<ExprKind, SqlError> {
    let element = |cursor: &mut Cursor| match cursor.peek() {
        Some(Token::LBracket) => {
            Ok(Expr { position: cursor.position(), kind: cursor.subtree(array)? })
        }
        _ => cursor.expr(),
    };
    cursor.expect_token(&Token::LBracket)?;
    let is_empty = cursor.peek() == Some(&Token::RBracket);
    let items = if is_empty { Vec::new() } else { cursor.list(element)? };
    cursor.expect_token(&Token::RBracket).map(|()| ExprKind::Array(items))
}

/// Parses `OVERLAPS (start, end)` after a row.
fn overlaps(cursor: &mut Cursor, left: Expr) -> Result<Expr, SqlError> {
    let position = cursor.position();
    let mut args = Vec::new();
    cursor.skip(1);
    for (side, row) in [("left", left), ("right", cursor.subtree(operand)?)] {
        match row.kind {
            ExprKind::Row(items) if items.len() == 2 => args.extend(items),
            _ => {
                let message =
                    format!("wrong number of parameters on {side} side of OVERLAPS expression");
                return Err(syntax_error(message, row.position));
            }
        }
    }
    Ok(call::named_call("overlaps", position, args))
}
