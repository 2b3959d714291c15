//! Parses the assignments of SET.

use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use sqlparser::tokenizer::Token;

use crate::ast::{
    Assignment, ColumnPart, Expr, ExprKind, Name, Query, SelectItem, SetBody, TableAlias, TableRef,
};
use crate::cursor::Cursor;
use crate::error::syntax_error;

/// The alias of a subquery that computes several columns. Quoted names may be the same, but the subquery is the
/// only table of its FROM.
const ROW_ALIAS: &str = "row";

/// Parses `SET …`. `(a, b) = (1, 2)` becomes two assignments.
pub(super) fn assignments(cursor: &mut Cursor) -> Result<Vec<Assignment>, SqlError> {
    let mut all = Vec::new();
    cursor.expect("set")?;
    cursor.list(|cursor| match cursor.peek_is_open() {
        true => several(cursor).map(|several| all.extend(several)),
        false => one(cursor).map(|one| all.push(one)),
    })?;
    Ok(all)
}

/// Reads a column that gets a value, with its subscripts and fields.
pub(super) fn target(cursor: &mut Cursor) -> Result<(Name, Vec<ColumnPart>), SqlError> {
    let name = cursor.name()?;
    let mut parts = Vec::new();
    loop {
        if cursor.eat_token(&Token::Period) {
            parts.push(ColumnPart::Field(cursor.label()?));
        } else if cursor.eat_token(&Token::LBracket) {
            parts.push(match (bound(cursor)?, cursor.eat_token(&Token::Colon)) {
                (low, true) => ColumnPart::Slice(low, bound(cursor)?),
                (index, false) => ColumnPart::Index(index.ok_or_else(|| cursor.unexpected())?),
            });
            cursor.expect_token(&Token::RBracket)?;
        } else {
            return Ok((name, parts));
        }
    }
}

fn bound(cursor: &mut Cursor) -> Result<Option<Box<Expr>>, SqlError> {
    let is_given = !matches!(cursor.peek(), Some(Token::Colon | Token::RBracket));
    is_given.then(|| cursor.expr().map(Box::new)).transpose()
}

/// Parses `target = value`.
fn one(cursor: &mut Cursor) -> Result<Assignment, SqlError> {
    let (column, subscripts) = target(cursor)?;
    cursor.expect_token(&Token::Eq)?;
    Ok(Assignment { column, subscripts, value: cursor.expr()? })
}

/// Parses `(columns) = row` or `(columns) = (query)`.
fn several(cursor: &mut Cursor) -> Result<Vec<Assignment>, SqlError> {
    let columns = cursor.parens(target)?;
    cursor.expect_token(&Token::Eq)?;
    let start = cursor.index();
    let built = budget::built_bytes();
    let count = columns.len();
    let Expr { kind, position } = cursor.expr()?;
    // Each column gets a copy of the row. The binder recognizes the copies, so that a subquery runs once.
    let tokens = cursor.index() - start;
    let text_bytes = cursor.scan.bytes_of(start..cursor.index()).len();
    let bytes = (tokens + count) * size_of::<Expr>() + text_bytes + budget::built_bytes() - built;
    let fields = |kind| {
        let row = Expr { kind, position };
        let value = |number| {
            budget::build(bytes);
            let field = Name::new(&format!("f{number}"), true, position);
            Expr { kind: ExprKind::Field { operand: Box::new(row.clone()), field }, position }
        };
        Vec::from_iter((1..=count).map(value))
    };

    // A plain row gives each column its item. With a subquery or `*`, the columns select the fields f1, f2, etc.
    let values = match kind {
        ExprKind::Row(items) if items.iter().any(Expr::is_all_fields) => {
            fields(ExprKind::Row(items))
        }
        ExprKind::Row(items) if items.len() == count => items,
        ExprKind::ScalarQuery(query) if width(&query).is_none_or(|width| width == count) => {
            fields(ExprKind::ScalarQuery(Box::new(row_of(query, count))))
        }
        ExprKind::Row(_) | ExprKind::ScalarQuery(_) => {
            return Err(syntax_error(
                "number of columns does not match number of values",
                position,
            ));
        }
        _ => {
            let message =
                "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
        }
    };
    let pairs = columns.into_iter().zip(values);
    Ok(pairs
        .map(|((column, subscripts), value)| Assignment { column, subscripts, value })
        .collect())
}

/// Returns the number of columns of a query, or `None` if it has a star.
fn width(query: &Query) -> Option<usize> {
    match &query.body {
        SetBody::Select(select) => {
            let is_star = |item: &SelectItem| matches!(item, SelectItem::Star { .. });
            (!select.items.iter().any(is_star)).then_some(select.items.len())
        }
        SetBody::Values(rows) => rows.first().map(Vec::len),
        SetBody::Query(_) | SetBody::Operation(_) | SetBody::Change(_) => None,
    }
}

/// Returns the query `SELECT ROW(c1, c2, …) FROM (query) AS row(c1, c2, …)`.
fn row_of(query: Box<Query>, width: usize) -> Query {
    let name = |text: String| Name { text, position: 0 };
    let column = |at: usize| name(format!("c{at}"));
    let alias =
        TableAlias { name: name(ROW_ALIAS.to_owned()), columns: (0..width).map(column).collect() };
    let from = TableRef::Query { lateral: false, query, alias: Some(alias), position: 0 };
    let field = |at| Expr { kind: ExprKind::Column(vec![column(at)]), position: 0 };
    let expr = Expr { kind: ExprKind::Row((0..width).map(field).collect()), position: 0 };
    Query::selecting(SelectItem::Expr { expr, alias: None }, vec![from])
}
