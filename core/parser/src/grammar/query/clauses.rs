//! Parses the clauses at the end of a query: ORDER BY, LIMIT, OFFSET, FETCH and row locks.

use shardforge_base::error::SqlError;
use sqlparser::tokenizer::Token;

use crate::ast::{LockStrength, LockWait, LockingClause, OrderItem, Query};
use crate::cursor::Cursor;
use crate::error::unsupported;
use crate::grammar::expr::number;
use crate::precedence::Precedence;

/// Parses the clauses that are next. Those after ORDER BY can have any order.
pub(super) fn clauses(cursor: &mut Cursor, query: &mut Query) -> Result<(), SqlError> {
    query.order_by = order_by(cursor)?;
    let mut has_limit = false;
    loop {
        match cursor.keyword() {
            "limit" | "fetch" if !has_limit => {
                has_limit = true;
                limit(cursor, query)?;
            }
            "offset" if query.offset.is_none() => {
                query.offset = cursor.expr_after("offset")?;
                let _ = cursor.eat("row") || cursor.eat("rows");
            }
            "for" if query.locking.is_empty() && cursor.eat_all(&["for", "read", "only"]) => {}
            "for" => query.locking.push(locking(cursor)?),
            _ => return Ok(()),
        }
    }
}

/// Parses `ORDER BY …`, if it is next.
pub(crate) fn order_by(cursor: &mut Cursor) -> Result<Vec<OrderItem>, SqlError> {
    cursor.list_after(&["order", "by"], |cursor| {
        let expr = cursor.expr()?;
        let descending = match cursor.eat("using") {
            true if cursor.eat_token(&Token::Lt) => false,
            true if cursor.eat_token(&Token::Gt) => true,
            true => return Err(cursor.unsupported("ORDER BY USING with this operator")),
            false => !cursor.eat("asc") && cursor.eat("desc"),
        };
        let nulls = cursor.eat("nulls").then(|| cursor.choose(&[("first", true), ("last", false)]));
        Ok(OrderItem { expr, descending, nulls_first: nulls.transpose()? })
    })
}

/// Parses `LIMIT count | ALL` or `FETCH FIRST [count] ROWS ONLY | WITH TIES`.
fn limit(cursor: &mut Cursor, query: &mut Query) -> Result<(), SqlError> {
    if cursor.eat("limit") {
        let position = cursor.position();
        query.limit = (!cursor.eat("all")).then(|| cursor.expr()).transpose()?;
        if cursor.peek() == Some(&Token::Comma) {
            return Err(
                unsupported("LIMIT #,#", position).hint("Use separate LIMIT and OFFSET clauses.")
            );
        }
        return Ok(());
    }
    cursor.expect("fetch")?;
    cursor.choose(&[("first", ()), ("next", ())])?;
    let has_count = !matches!(cursor.keyword(), "row" | "rows");
    query.limit = Some(if has_count { cursor.expr_above(Precedence::Cast)? } else { number(1, 0) });
    cursor.choose(&[("row", ()), ("rows", ())])?;
    query.with_ties = cursor.eat("with");
    cursor.expect(if query.with_ties { "ties" } else { "only" })
}

fn locking(cursor: &mut Cursor) -> Result<LockingClause, SqlError> {
    cursor.expect("for")?;
    let strength = if cursor.eat_all(&["no", "key"]) {
        cursor.expect("update").map(|()| LockStrength::NoKeyUpdate)
    } else if cursor.eat("key") {
        cursor.expect("share").map(|()| LockStrength::KeyShare)
    } else {
        cursor.choose(&[("update", LockStrength::Update), ("share", LockStrength::Share)])
    }?;
    let of = cursor.list_after(&["of"], Cursor::name)?;
    let wait = if cursor.eat("nowait") {
        LockWait::NoWait
    } else if cursor.eat_all(&["skip", "locked"]) {
        LockWait::SkipLocked
    } else {
        LockWait::Wait
    };
    Ok(LockingClause { strength, of, wait })
}
