//! Parses CREATE INDEX.

use sqlparser::tokenizer::Token;

use crate::base::error::SqlError;
use crate::row::functions::quote_ident;
use crate::sql::parse::ast::{CreateIndex, Expr, IndexElement, KeyOptions, SourceExpr, Statement};
use crate::sql::parse::cursor::Cursor;

/// Parses the rest of `CREATE [UNIQUE] INDEX`.
pub(super) fn create_index(cursor: &mut Cursor<'_>, unique: bool) -> Result<Statement, SqlError> {
    let concurrently = cursor.eat("concurrently");
    let if_not_exists = cursor.if_not_exists();
    let name = if cursor.at_word("on") { None } else { Some(cursor.name()?) };
    cursor.expect("on")?;
    cursor.eat("only");
    let table = cursor.object_name()?;
    let method = cursor.eat("using").then(|| cursor.name()).transpose()?;
    let columns = cursor.parens(element)?;
    let mut index = CreateIndex {
        name,
        table,
        if_not_exists,
        unique,
        concurrently,
        columns,
        options: Vec::new(),
        method,
        key: KeyOptions::default(),
        predicate: None,
        tablespace: None,
    };
    while !cursor.at_end() {
        if cursor.eat("with") {
            index.options = cursor.storage_options()?;
        } else if cursor.eat("tablespace") {
            index.tablespace = Some(cursor.name()?);
        } else if cursor.eat("include") {
            index.key.include = cursor.parens(Cursor::name)?;
        } else if cursor.at_word("nulls") {
            index.key.nulls_equal = nulls_equal(cursor)?;
        } else {
            cursor.expect("where")?;
            index.predicate = Some(cursor.source_expr()?);
        }
    }
    Ok(Statement::CreateIndex(Box::new(index)))
}

/// Parses `NULLS [NOT] DISTINCT`, if it follows.
pub(super) fn nulls_equal(cursor: &mut Cursor<'_>) -> Result<bool, SqlError> {
    if !cursor.eat("nulls") {
        return Ok(false);
    }
    let not = cursor.eat("not");
    cursor.expect("distinct").map(|()| not)
}

/// Parses a key of an index.
pub(in crate::sql::parse) fn element(cursor: &mut Cursor<'_>) -> Result<IndexElement, SqlError> {
    let is_column =
        !cursor.peek_is_open() && !matches!(cursor.scan.raw(cursor.index + 1), "(" | ".");
    let value = if is_column {
        let name = cursor.name()?;
        SourceExpr { text: quote_ident(&name.text), expr: Expr::column(vec![name]) }
    } else {
        cursor.source_expr()?
    };
    cursor.collation()?;
    let has_class = matches!(cursor.peek(), Some(Token::Word(_)))
        && !["asc", "desc", "nulls"].iter().any(|word| cursor.at_word(word));
    let class = if has_class { cursor.object_name()?.parts.pop() } else { None };
    let descending = !cursor.eat("asc") && cursor.eat("desc");
    let nulls_first =
        cursor.eat_all(&["nulls", "first"]) || !cursor.eat_all(&["nulls", "last"]) && descending;
    Ok(IndexElement { value, class, descending, nulls_first })
}
