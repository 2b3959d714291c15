//! Parses the structure of a query: WITH, parentheses and set operations.

use shardforge_base::error::{SqlError, sqlstate};
use sqlparser::tokenizer::Token;

use super::clauses::clauses;
use super::select::{IntoClause, select, whole_table};
use crate::ast::{
    CreateTableAs, Cte, CycleClause, Expr, ExprKind, Literal, Query, SearchClause, SetBody,
    SetOperation, SetOperator, Statement,
};
use crate::cursor::Cursor;
use crate::grammar::{dml, merge};

/// Parses a query as a statement. With INTO it creates a table.
pub(crate) fn statement(cursor: &mut Cursor) -> Result<Statement, SqlError> {
    let mut into = IntoClause::Allowed;
    let query = any_query(cursor, &mut into, true)?;
    let IntoClause::Found(name, temporary, is_unlogged) = into else {
        return Ok(Statement::Query(Box::new(query)));
    };
    let if_not_exists = false;
    let columns = Vec::new();
    let with_data = true;
    let table = CreateTableAs {
        name,
        is_unlogged,
        options: Vec::new(),
        if_not_exists,
        columns,
        temporary,
        query,
        with_data,
    };
    Ok(Statement::CreateTableAs(Box::new(table)))
}

/// Parses a query, up to the first token that cannot belong to it.
pub(crate) fn query(cursor: &mut Cursor) -> Result<Query, SqlError> {
    any_query(cursor, &mut IntoClause::Refused, false)
}

/// Parses a query, INSERT, UPDATE or DELETE.
pub(crate) fn query_or_change(cursor: &mut Cursor) -> Result<Query, SqlError> {
    any_query(cursor, &mut IntoClause::Refused, true)
}

/// Parses a query in parentheses.
pub(crate) fn subquery(cursor: &mut Cursor) -> Result<Box<Query>, SqlError> {
    cursor.enclosed(query).map(Box::new)
}

/// Parses an expression of PL/pgSQL, which is a query without the word SELECT.
pub(crate) fn without_select(cursor: &mut Cursor) -> Result<Query, SqlError> {
    cursor.subtree(|cursor| {
        select(cursor, &mut IntoClause::Refused).and_then(|first| rest(cursor, first))
    })
}

/// Whether the word after the next `ahead` tokens begins a query. VALUES can also name a column or table.
pub(crate) fn begins(cursor: &Cursor, ahead: usize) -> bool {
    match cursor.keyword_at(ahead) {
        "values" => cursor.peek_at(ahead + 1) == Some(&Token::LParen),
        word => matches!(word, "select" | "with" | "table"),
    }
}

/// Whether the next word continues a query after its first operand.
pub(crate) fn continues(cursor: &Cursor) -> bool {
    matches!(
        cursor.keyword(),
        "union" | "intersect" | "except" | "order" | "limit" | "offset" | "fetch" | "for"
    )
}

/// Parses the rest of a query whose first operand has been read as a subquery.
pub(crate) fn continued(cursor: &mut Cursor, first: Box<Query>) -> Result<Box<Query>, SqlError> {
    rest(cursor, SetBody::Query(first)).map(Box::new)
}

fn any_query(
    cursor: &mut Cursor,
    into: &mut IntoClause,
    may_change: bool,
) -> Result<Query, SqlError> {
    cursor.subtree(|cursor| {
        let with = with(cursor)?;
        let query = match cursor.keyword() {
            "insert" | "update" | "delete" if may_change => {
                Query::of(SetBody::Change(Box::new(dml::statement(cursor)?)))
            }
            "merge" if may_change => {
                if with.iter().any(|cte| cte.recursive) {
                    return Err(SqlError::new(
                        sqlstate::SYNTAX_ERROR,
                        "WITH RECURSIVE is not supported for MERGE statement",
                    ));
                }
                if !matches!(into, IntoClause::Allowed) {
                    return Err(cursor.unsupported("MERGE in this place"));
                }
                Query::of(SetBody::Change(Box::new(merge::merge(cursor)?)))
            }
            _ => operand(cursor, into).and_then(|first| rest(cursor, first))?,
        };
        Ok(Query { with, ..query })
    })
}

fn with(cursor: &mut Cursor) -> Result<Vec<Cte>, SqlError> {
    if !cursor.eat("with") {
        return Ok(Vec::new());
    }
    let recursive =
        cursor.keyword_at(1) != "as" && !cursor.second_is_open() && cursor.eat("recursive");
    cursor.list(|cursor| {
        let name = cursor.name()?;
        let columns = cursor.column_names()?;
        cursor.expect("as")?;
        let is_materialized = if cursor.eat_all(&["not", "materialized"]) {
            Some(false)
        } else {
            cursor.eat("materialized").then_some(true)
        };
        let query = cursor.enclosed(query_or_change)?;
        let search = cursor.at_word("search").then(|| search(cursor)).transpose()?;
        let cycle = cursor.at_word("cycle").then(|| cycle(cursor)).transpose()?;
        Ok(Cte { name, columns, recursive, query, is_materialized, search, cycle })
    })
}

fn search(cursor: &mut Cursor) -> Result<Box<SearchClause>, SqlError> {
    let word = cursor.label()?;
    let is_breadth_first = cursor.choose(&[("breadth", true), ("depth", false)])?;
    cursor.expect("first")?;
    cursor.expect("by")?;
    let columns = cursor.list(Cursor::name)?;
    cursor.expect("set")?;
    Ok(Box::new(SearchClause { is_breadth_first, columns, sequence: cursor.name()?, word }))
}

fn cycle(cursor: &mut Cursor) -> Result<Box<CycleClause>, SqlError> {
    let word = cursor.label()?;
    let columns = cursor.list(Cursor::name)?;
    cursor.expect("set")?;
    let mark = cursor.name()?;
    let mut values = [true, false].map(|truth| Expr {
        kind: ExprKind::Literal(Literal::Bool(truth)),
        position: mark.position,
    });
    if cursor.at_word("to") {
        for (value, before) in values.iter_mut().zip(["to", "default"]) {
            cursor.expect(before)?;
            let unexpected = cursor.unexpected();
            *value = cursor.expr()?;
            if !value
                .parts()
                .iter()
                .all(|part| matches!(part.kind, ExprKind::Literal(_) | ExprKind::Cast { .. }))
            {
                return Err(unexpected);
            }
        }
    }
    cursor.expect("using")?;
    Ok(Box::new(CycleClause { columns, mark, values, path: cursor.name()?, word }))
}

/// Parses an operand of a set operation.
fn operand(cursor: &mut Cursor, into: &mut IntoClause) -> Result<SetBody, SqlError> {
    if cursor.eat("select") {
        select(cursor, into)
    } else if cursor.eat("values") {
        cursor.list(|cursor| cursor.parens(Cursor::expr)).map(SetBody::Values)
    } else if cursor.at_word("table") {
        whole_table(cursor)
    } else {
        cursor.enclosed(|cursor| any_query(cursor, into, false)).map(Box::new).map(SetBody::Query)
    }
}

/// Parses the set operations and the clauses after the first operand.
fn rest(cursor: &mut Cursor, first: SetBody) -> Result<Query, SqlError> {
    let mut query = Query::of(operations(cursor, first, false)?);
    clauses(cursor, &mut query).map(|()| query)
}

/// Parses set operations from left to right. INTERSECT has a higher precedence than UNION and EXCEPT.
fn operations(
    cursor: &mut Cursor,
    mut left: SetBody,
    only_intersect: bool,
) -> Result<SetBody, SqlError> {
    loop {
        let op = match cursor.keyword() {
            "intersect" => SetOperator::Intersect,
            "union" if !only_intersect => SetOperator::Union,
            "except" if !only_intersect => SetOperator::Except,
            _ => return Ok(left),
        };
        cursor.count_relation()?;
        cursor.skip(1);
        let all = !cursor.eat("distinct") && cursor.eat("all");
        let mut right = operand(cursor, &mut IntoClause::Refused)?;
        if op != SetOperator::Intersect {
            right = operations(cursor, right, true)?;
        }
        left = SetBody::Operation(Box::new(SetOperation { op, all, left, right }));
    }
}
