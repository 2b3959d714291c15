//! Parses CREATE INDEX.

use sqlparser::tokenizer::Token;

use crate::ast::{CreateIndex, Expr, IndexElement, KeyOptions, ObjectName, SourceExpr, Statement};
use crate::cursor::Cursor;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;

/// Parses the rest of `CREATE [UNIQUE] INDEX`.
pub(super) fn create_index(cursor: &mut Cursor, unique: bool) -> Result<Statement, SqlError> {
    let concurrently = cursor.eat("concurrently");
    let if_not_exists = cursor.if_not_exists();
    let name = if cursor.at_word("on") && !if_not_exists { None } else { Some(cursor.name()?) };
    cursor.expect("on")?;
    let (table, only) = super::alter::relation(cursor)?;
    let method = cursor.eat("using").then(|| cursor.name()).transpose()?;
    let columns = cursor.parens(element)?;
    let mut index = CreateIndex {
        only,
        name,
        table,
        if_not_exists,
        unique,
        concurrently,
        columns,
        method,
        key: KeyOptions::default(),
        predicate: None,
    };

    // The remaining clauses may come in any order.
    while !cursor.at_element_end() {
        if cursor.eat("with") {
            index.key.storage = cursor.storage_options()?;
        } else if cursor.eat("tablespace") {
            super::tuning::tablespace(cursor)?;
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
pub(super) fn nulls_equal(cursor: &mut Cursor) -> Result<bool, SqlError> {
    if !cursor.eat("nulls") {
        return Ok(false);
    }
    let not = cursor.eat("not");
    cursor.expect("distinct").map(|()| not)
}

/// Parses a key of an index.
pub(crate) fn element(cursor: &mut Cursor) -> Result<IndexElement, SqlError> {
    let start = cursor.index();

    // A key is a column unless it begins with a parenthesis, a call or a qualified name.
    let is_column =
        !cursor.peek_is_open() && !matches!(cursor.scan.raw(cursor.index() + 1), "(" | ".");
    let mut value = if is_column {
        let name = cursor.name()?;
        SourceExpr {
            text: quote_ident(&name.text),
            position: name.position,
            expr: Expr::column(vec![name]),
        }
    } else {
        cursor.source_expr()?
    };
    let mut collation = cursor.collation()?;
    let mut starts = [2, 4].into_iter().map(|length| cursor.index().saturating_sub(length));
    if let crate::ast::ExprKind::Collate { .. } = value.expr.kind
        && cursor.scan.raw(cursor.index() - 1) != ")"
        && let Some(end) = starts.find(|at| cursor.scan.raw(*at).eq_ignore_ascii_case("collate"))
    {
        // The expression has taken the clause.
        cursor.seek(start);
        value = cursor.within(crate::cursor::Visible::before(end), Cursor::source_expr)?;
        collation = cursor.collation()?;
    }

    // Any word that does not begin a later clause is the name of an operator class.
    let has_class = matches!(cursor.peek(), Some(Token::Word(_)))
        && !["asc", "desc", "nulls", "with"].iter().any(|word| cursor.at_word(word));
    let class = has_class.then(|| cursor.object_name()).transpose()?;
    let parameters =
        if has_class && cursor.peek_is_open() { cursor.storage_options()? } else { Vec::new() };

    // By default, NULLs come first only in descending order.
    let descending = !cursor.eat("asc") && cursor.eat("desc");
    let nulls_first =
        cursor.eat_all(&["nulls", "first"]) || !cursor.eat_all(&["nulls", "last"]) && descending;
    Ok(IndexElement { value, collation, class, parameters, descending, nulls_first })
}

/// Parses an exclusion constraint. The result names no table.
pub(super) fn exclude(cursor: &mut Cursor) -> Result<CreateIndex, SqlError> {
    cursor.expect("exclude")?;
    let method = cursor.eat("using").then(|| cursor.name()).transpose()?;
    let (columns, operators) = cursor
        .parens(|cursor| {
            let key = element(cursor)?;
            cursor.expect("with")?;
            let operator = super::define::any_operator(cursor)?.to_string();
            Ok((key, operator))
        })?
        .into_iter()
        .unzip();
    let include = if cursor.eat("include") { cursor.parens(Cursor::name)? } else { Vec::new() };
    let mut key = KeyOptions { include, operators, ..KeyOptions::default() };
    super::create_table::index_parameters(cursor, &mut key)?;
    let predicate =
        cursor.eat("where").then(|| cursor.enclosed(Cursor::source_expr)).transpose()?;
    key.deferred = key.deferred.or(super::reference::timing(cursor)?);
    let (name, if_not_exists, unique, concurrently) = Default::default();
    Ok(CreateIndex {
        only: false,
        name,
        table: ObjectName { parts: Vec::new() },
        if_not_exists,
        unique,
        concurrently,
        columns,
        method,
        key,
        predicate,
    })
}
