//! Parses operators. Their levels are in [`crate::precedence`].

use shardforge_base::error::SqlError;
use sqlparser::tokenizer::Token;

use super::call::named_call;
use super::operand::{Enclosed, enclosed, operand};
use crate::ast::{Expr, ExprKind, LikeKind};
use crate::cursor::Cursor;
use crate::error::error_near;
use crate::precedence::Precedence;

/// Parses an operand with the operators before it.
pub(crate) fn prefix(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let level = match (cursor.peek(), cursor.keyword()) {
        (Some(Token::Plus | Token::Minus), _) => Precedence::Sign,
        (Some(Token::CustomBinaryOperator(_) | Token::DoubleEq), _) => Precedence::Symbol,
        (_, "operator") if cursor.second_is_open() => Precedence::Symbol,
        (_, "not") if !cursor.is_restricted() => {
            cursor.skip(1);
            let operand = right(cursor, Precedence::Not)?;
            return Ok(Expr { position: operand.position, kind: ExprKind::Not(operand) });
        }
        _ => return operand(cursor),
    };
    let at = cursor.index();
    let position = cursor.position();
    let op = symbol(cursor)?;
    let operand = right(cursor, level)?;
    cursor.note_operation(at);
    Ok(Expr { kind: ExprKind::Unary { op, operand }, position })
}

/// Parses the operator after `left`, and its further operands.
pub(crate) fn infix(cursor: &mut Cursor, left: Expr, level: Precedence) -> Result<Expr, SqlError> {
    if matches!(level, Precedence::And | Precedence::Or) {
        return condition(cursor, left, level);
    }
    cursor.count_operator()?;
    let position = cursor.position();
    let operand = Box::new(left);
    let kind = match level {
        Precedence::Is => return test(cursor, operand),
        Precedence::Predicate => {
            let at = cursor.index();
            let kind = predicate(cursor, operand)?;
            cursor.note_operation(at);
            kind
        }
        Precedence::AtTimeZone => {
            cursor.skip(2);
            cursor.expect("zone")?;
            // `a AT TIME ZONE z` becomes `timezone(z, a)`.
            return Ok(named_call("timezone", position, vec![cursor.expr_above(level)?, *operand]));
        }
        Precedence::Collate => {
            cursor.skip(1);
            ExprKind::Collate { operand, collation: cursor.object_name()? }
        }
        Precedence::Cast => {
            cursor.skip(1);
            ExprKind::Cast { operand, ty: cursor.type_name()? }
        }
        // The operators of the remaining levels are symbols.
        _ => {
            let at = cursor.index();
            let op = symbol(cursor)?;
            let kind = match at_quantifier(cursor) {
                true => quantified(cursor, op, operand)?,
                false => ExprKind::Binary { op, left: operand, right: right(cursor, level)? },
            };
            cursor.note_operation(at);
            kind
        }
    };
    Ok(Expr { kind, position })
}

/// Parses the last operand of an operator.
fn right(cursor: &mut Cursor, level: Precedence) -> Result<Box<Expr>, SqlError> {
    let operand = cursor.expr_above(level)?;
    if !level.is_associative() && cursor.dialect.level(cursor.parser) == level {
        return Err(cursor.unexpected());
    }
    Ok(Box::new(operand))
}

/// Reads a symbol or `OPERATOR([schema.]symbol)`. Returns it with its schema.
fn symbol(cursor: &mut Cursor) -> Result<String, SqlError> {
    let plain = |cursor: &mut Cursor| {
        let text =
            match cursor.peek().filter(|token| Precedence::of_symbol(token) != Precedence::End) {
                None => return Err(cursor.unexpected()),
                Some(Token::Neq) => "<>",
                Some(_) => cursor.scan.raw(cursor.index()),
            };
        cursor.skip(1);
        Ok(text.to_owned())
    };
    if !cursor.eat("operator") {
        return plain(cursor);
    }
    cursor.enclosed(|cursor| {
        if cursor.at_name() {
            let schema = cursor.name()?;
            cursor.expect_token(&Token::Period)?;
            return plain(cursor).map(|symbol| format!("{schema}.{symbol}"));
        }
        plain(cursor)
    })
}

/// Parses AND or OR. A chain of one of them becomes one list.
fn condition(cursor: &mut Cursor, left: Expr, level: Precedence) -> Result<Expr, SqlError> {
    cursor.skip(1);
    let position = left.position;
    let mut items = match (left.kind, level) {
        (ExprKind::And(items), Precedence::And) | (ExprKind::Or(items), Precedence::Or) => items,
        (kind, _) => vec![Expr { kind, position }],
    };
    items.push(cursor.expr_above(level)?);
    let kind = if level == Precedence::And { ExprKind::And(items) } else { ExprKind::Or(items) };
    Ok(Expr { kind, position })
}

/// Parses `IS [NOT] …`, ISNULL or NOTNULL.
fn test(cursor: &mut Cursor, operand: Box<Expr>) -> Result<Expr, SqlError> {
    let word = cursor.keyword();
    let position = cursor.position();
    cursor.skip(1);
    let negated = word == "notnull" || word == "is" && cursor.eat("not");
    if word != "is" || cursor.eat("null") {
        return Ok(Expr {
            position: operand.position,
            kind: ExprKind::IsNull { operand, negated },
        });
    }
    if cursor.eat("distinct") {
        cursor.expect("from")?;
        let right = right(cursor, Precedence::Is)?;
        return Ok(Expr { kind: ExprKind::IsDistinct { left: operand, right, negated }, position });
    }
    let signed =
        |test| if negated { Expr { kind: ExprKind::Not(Box::new(test)), position } } else { test };
    if cursor.at_word("document") || cursor.at_word("json") {
        return Ok(signed(super::json::test(cursor, *operand)));
    }
    let form = super::call::normal_form(cursor);
    if form.is_some() || cursor.at_word("normalized") {
        cursor.expect("normalized")?;
        let call =
            named_call("is_normalized", position, [*operand].into_iter().chain(form).collect());
        return Ok(signed(call));
    }
    let value =
        cursor.choose(&[("true", Some(true)), ("false", Some(false)), ("unknown", None)])?;
    Ok(Expr { position: operand.position, kind: ExprKind::IsBool { operand, value, negated } })
}

/// Parses `[NOT]` with IN, BETWEEN, LIKE, ILIKE or SIMILAR TO.
fn predicate(cursor: &mut Cursor, operand: Box<Expr>) -> Result<ExprKind, SqlError> {
    let negated = cursor.eat("not");
    if cursor.eat("in") {
        return Ok(match enclosed(cursor)?.or_inner_query() {
            Enclosed::Query(query) => ExprKind::InQuery { operand, query, negated },
            Enclosed::List(list) => ExprKind::InList { operand, list, negated },
        });
    }
    if cursor.eat("between") {
        let is_symmetric = !cursor.eat("asymmetric") && cursor.eat("symmetric");
        let low = Box::new(cursor.restricted_expr()?);
        cursor.expect("and")?;
        return Ok(ExprKind::Between {
            is_symmetric,
            operand,
            low,
            high: right(cursor, Precedence::Predicate)?,
            negated,
        });
    }

    // The rest are pattern matches. LIKE and ILIKE can take ANY or ALL instead of one pattern.
    let kind = cursor.choose(&[
        ("like", LikeKind::Like),
        ("ilike", LikeKind::ILike),
        ("similar", LikeKind::SimilarTo),
    ])?;
    if kind == LikeKind::SimilarTo {
        cursor.expect("to")?;
    } else if at_quantifier(cursor) {
        return quantified(cursor, kind.operator(negated).to_owned(), operand);
    }
    let pattern = right(cursor, Precedence::Predicate)?;
    let escape = cursor.eat("escape").then(|| right(cursor, Precedence::Predicate)).transpose()?;
    Ok(ExprKind::Like { kind, operand, pattern, escape, negated })
}

fn at_quantifier(cursor: &Cursor) -> bool {
    matches!(cursor.keyword(), "any" | "some" | "all")
}

/// Parses ANY, SOME or ALL, with a query or an array.
fn quantified(cursor: &mut Cursor, op: String, left: Box<Expr>) -> Result<ExprKind, SqlError> {
    let all = cursor.at_word("all");
    cursor.skip(1);
    match enclosed(cursor)?.or_inner_query() {
        Enclosed::Query(query) => Ok(ExprKind::AnyAllQuery { op, all, left, query }),
        Enclosed::List(list) => match <[Expr; 1]>::try_from(list) {
            Ok([array]) => Ok(ExprKind::AnyAll { op, all, left, right: Box::new(array) }),
            Err(list) => Err(error_near(",", list[1].position)),
        },
    }
}
