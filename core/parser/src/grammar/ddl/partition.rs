//! Parses partition keys and bounds.

use crate::ast::{Expr, ExprKind, PartitionBound, WrittenBound};
use crate::ast::{IndexElement, Literal, PartitionStrategy, RangeEnd};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

/// Parses what follows PARTITION BY.
pub(super) fn partition_key(
    cursor: &mut Cursor,
) -> Result<(PartitionStrategy, Vec<IndexElement>), SqlError> {
    let name = cursor.name()?;
    let all = [PartitionStrategy::Range, PartitionStrategy::List, PartitionStrategy::Hash];
    let Some(strategy) = all.into_iter().find(|strategy| strategy.word() == name.text) else {
        let message = format!("unrecognized partitioning strategy \"{name}\"");
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    };
    let key = |cursor: &mut Cursor| match super::index::element(cursor)? {
        key if key.descending || key.nulls_first || !key.parameters.is_empty() => {
            Err(cursor.unexpected())
        }
        key => Ok(key),
    };
    Ok((strategy, cursor.parens(key)?))
}

/// Parses DEFAULT or FOR VALUES.
pub(super) fn partition_bound(cursor: &mut Cursor) -> Result<WrittenBound, SqlError> {
    let ahead = if cursor.at_word("for") { 2 } else { 0 };
    let position = cursor.scan.position(cursor.index() + ahead);
    let mut places = Vec::new();
    Ok(WrittenBound { keys: keys(cursor, &mut places)?, position, places })
}

fn keys(cursor: &mut Cursor, places: &mut Vec<u32>) -> Result<PartitionBound<Box<Expr>>, SqlError> {
    let value = |cursor: &mut Cursor| cursor.expr().map(Box::new);
    let mut end = |cursor: &mut Cursor| {
        places.push(cursor.position());
        if cursor.eat("minvalue") {
            Ok(RangeEnd::Min)
        } else if cursor.eat("maxvalue") {
            Ok(RangeEnd::Max)
        } else {
            value(cursor).map(RangeEnd::Value)
        }
    };
    if cursor.eat("default") {
        return Ok(PartitionBound::Default);
    }
    cursor.expect("for")?;
    cursor.expect("values")?;
    if cursor.eat("in") {
        let all = cursor.parens(value)?;
        places.extend(all.iter().map(|bound_value| bound_value.position));
        return Ok(PartitionBound::List(all));
    } else if cursor.eat("with") {
        return hash_bound(cursor);
    }
    cursor.expect("from")?;
    let low = cursor.parens(&mut end)?;
    cursor.expect("to")?;
    Ok(PartitionBound::Range(low, cursor.parens(end)?))
}

fn hash_bound(cursor: &mut Cursor) -> Result<PartitionBound<Box<Expr>>, SqlError> {
    let all = cursor.parens(|cursor| Ok((cursor.name()?, cursor.expr()?)))?;
    let number = |word: &str| match &all.iter().find(|(name, _)| name.text == word)?.1.kind {
        ExprKind::Literal(Literal::Number(digits)) => digits.parse().ok(),
        _ => None,
    };
    match (number("modulus"), number("remainder"), all.len()) {
        (Some(modulus), Some(remainder), 2) => Ok(PartitionBound::Hash(modulus, remainder)),
        _ => Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            "modulus and remainder for hash partition must be specified once",
        )),
    }
}
