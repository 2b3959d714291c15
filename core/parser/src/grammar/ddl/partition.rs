//! Parses partition keys and bounds.

use crate::ast::{Expr, ExprKind, Name, PartitionBound};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};
use sqlparser::tokenizer::Token;

/// Parses what follows PARTITION BY.
pub(super) fn partition_key(cursor: &mut Cursor) -> Result<(Name, bool), SqlError> {
    if cursor.at_word("hash") {
        return Err(cursor
            .unsupported("PARTITION BY HASH")
            .hint("Omit it: every table is distributed by a hash."));
    }
    let is_list = cursor.eat("list");
    if !is_list && !cursor.eat("range") {
        let message = format!("unrecognized partitioning strategy \"{}\"", cursor.name()?);
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    let key = |cursor: &mut Cursor| match cursor.expr()? {
        _ if cursor.at_name() => Err(cursor.unsupported("an operator class in a partition key")),
        key => Ok(key),
    };
    match cursor.parens(key)?.as_slice() {
        [Expr { kind: ExprKind::Column(names), .. }] if names.len() == 1 => {
            Ok((names[0].clone(), is_list))
        }
        _ => Err(cursor.unsupported("a partition key other than one column")),
    }
}

/// Parses DEFAULT or FOR VALUES at the end of a statement.
pub(super) fn partition_bound(cursor: &mut Cursor) -> Result<PartitionBound<Box<Expr>>, SqlError> {
    let value = |cursor: &mut Cursor| cursor.expr().map(Box::new);
    let side = |cursor: &mut Cursor, word, unbounded| {
        cursor.expect(word)?;
        cursor.expect_token(&Token::LParen)?;
        let bound = (!cursor.eat(unbounded)).then(|| value(cursor)).transpose()?;
        if cursor.peek() == Some(&Token::Comma) {
            return Err(cursor.unsupported("a partition key other than one column"));
        }
        cursor.expect_token(&Token::RParen).map(|()| bound)
    };
    cursor.refuse(&["FOR VALUES WITH"])?;
    let bound = if cursor.eat("default") {
        PartitionBound::Default
    } else if cursor.eat_all(&["for", "values", "in"]) {
        PartitionBound::List(cursor.parens(value)?)
    } else if cursor.eat_all(&["for", "values"]) {
        PartitionBound::Range(side(cursor, "from", "minvalue")?, side(cursor, "to", "maxvalue")?)
    } else {
        return Err(cursor.unsupported("this clause of a partition"));
    };
    if cursor.at_end() { Ok(bound) } else { Err(cursor.unsupported("this clause of a partition")) }
}
