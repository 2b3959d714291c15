//! Parses CREATE TABLE and table constraints.

use sqlparser::tokenizer::Token;

use super::partition::{partition_bound, partition_key};
use super::reference::references;
use super::{like, sequence, table_as, tuning};
use crate::ast::{
    CheckClause, ColumnConstraint, ColumnConstraintKind, ColumnDefinition, CreateTable, KeyOptions,
    Name, OnCommit, Statement, TableConstraint, TableConstraintKind,
};
use crate::ast::{ColumnSetting, PartitionOf};
use crate::cursor::Cursor;
use shardforge_base::error::{SqlError, sqlstate};

/// Reads `[GLOBAL | LOCAL] TEMPORARY` if it is next. Returns whether it was.
pub(crate) fn temporary(cursor: &mut Cursor) -> bool {
    let start = cursor.index();
    if !cursor.eat("global") {
        cursor.eat("local");
    }
    let found = cursor.eat("temporary") || cursor.eat("temp");
    if !found {
        cursor.seek(start);
    }
    found
}

/// Parses the rest of `CREATE TABLE`.
pub(super) fn create_table(
    cursor: &mut Cursor,
    temporary: bool,
    is_unlogged: bool,
) -> Result<Statement, SqlError> {
    let if_not_exists = cursor.if_not_exists();
    let name = cursor.object_name()?;
    let is_partition = cursor.eat_all(&["partition", "of"]);
    let temporary = temporary.then_some(OnCommit::PreserveRows);
    // Names without types are the columns of a query.
    let second = cursor.peek_at(2);
    let has_query = !cursor.peek_is_open()
        || matches!(cursor.peek_at(1), Some(Token::Word(_)))
            && matches!(second, Some(Token::Comma | Token::RParen));

    let mut table = CreateTable {
        name,
        if_not_exists,
        columns: Vec::new(),
        likes: Vec::new(),
        constraints: Vec::new(),
        options: Vec::new(),
        is_unlogged,
        of_type: None,
        column_options: Vec::new(),
        partition_key: None,
        partition_of: None,
        inherits: Vec::new(),
        temporary,
    };

    // The columns come from a parent, a composite type, a query, or a list that may be empty.
    if is_partition {
        let parent = cursor.object_name()?;
        column_options(cursor, &mut table)?;
        table.partition_of = Some(PartitionOf { table: parent, bound: partition_bound(cursor)? });
    } else if cursor.eat("of") {
        let name = cursor.object_name()?;
        table.of_type =
            Some(crate::ast::TypeName { name, modifiers: Vec::new(), array: false, position: 0 });
        column_options(cursor, &mut table)?;
    } else if has_query {
        let columns = cursor.column_names()?;
        while !cursor.at_word("as") && !cursor.at_word("partition") {
            table_suffix(cursor, &mut table)?;
        }
        return table_as::query(cursor, table, columns);
    } else if cursor.peek_at(1) == Some(&Token::RParen) {
        cursor.skip(2);
    } else {
        cursor.parens(|cursor| element(cursor, &mut table))?;
    }
    if !is_partition && table.of_type.is_none() && cursor.eat("inherits") {
        table.inherits = cursor.parens(Cursor::object_name)?;
    }

    // The remaining clauses may come in any order.
    while !cursor.at_element_end() {
        table_suffix(cursor, &mut table)?;
    }
    Ok(Statement::CreateTable(Box::new(table)))
}

/// Parses the constraints of a partition or of a typed table, if it has any.
fn column_options(cursor: &mut Cursor, table: &mut CreateTable) -> Result<(), SqlError> {
    if cursor.peek_is_open() {
        cursor.parens(|cursor| {
            if at_table_constraint(cursor) {
                return table_constraint(cursor)
                    .map(|constraint| table.constraints.push(constraint));
            }
            let name = cursor.name()?;
            cursor.eat_all(&["with", "options"]);
            // COLLATE has no effect here in PostgreSQL, either.
            column_constraints(cursor, &mut Vec::new())
                .map(|constraints| table.column_options.push((name, constraints)))
        })?;
    }
    Ok(())
}

/// Parses `ON COMMIT …`.
fn on_commit(
    cursor: &mut Cursor,
    temporary: Option<OnCommit>,
) -> Result<Option<OnCommit>, SqlError> {
    let position = cursor.position();
    let action = if cursor.eat_all(&["on", "commit", "preserve", "rows"]) {
        OnCommit::PreserveRows
    } else if cursor.eat_all(&["on", "commit", "delete", "rows"]) {
        OnCommit::DeleteRows
    } else if cursor.eat_all(&["on", "commit", "drop"]) {
        OnCommit::Drop
    } else {
        return Err(cursor.unexpected());
    };
    if temporary.is_none() {
        let message = "ON COMMIT can only be used on temporary tables";
        return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message).at(position));
    }
    Ok(Some(action))
}

fn table_suffix(cursor: &mut Cursor, table: &mut CreateTable) -> Result<(), SqlError> {
    if cursor.eat("with") {
        table.options = cursor.storage_options()?;
    } else if cursor.eat("tablespace") {
        tuning::tablespace(cursor)?;
    } else if cursor.eat("using") {
        tuning::access_method(cursor)?;
    } else if cursor.eat_all(&["partition", "by"]) {
        table.partition_key = Some(partition_key(cursor)?);
    } else if cursor.eat_all(&["without", "oids"]) {
        // Has no effect, because tables have no OIDs.
    } else if cursor.at_word("on") {
        table.temporary = on_commit(cursor, table.temporary)?;
    } else {
        return Err(cursor.unexpected());
    }
    Ok(())
}

fn element(cursor: &mut Cursor, table: &mut CreateTable) -> Result<(), SqlError> {
    if at_table_constraint(cursor) {
        table.constraints.push(table_constraint(cursor)?);
    } else if cursor.at_word("like") {
        table.likes.push(like::like(cursor, table.columns.len())?);
    } else {
        table.columns.push(column(cursor)?);
    }
    Ok(())
}

/// Whether a constraint is next. EXCLUDE can also name a column.
pub(super) fn at_table_constraint(cursor: &Cursor) -> bool {
    match cursor.keyword() {
        "exclude" => cursor.second_is_open() || cursor.keyword_at(1) == "using",
        word => matches!(word, "constraint" | "primary" | "unique" | "foreign" | "check"),
    }
}

/// Parses `[CONSTRAINT name] PRIMARY KEY | UNIQUE (columns)` or `CHECK (condition)`.
pub(super) fn table_constraint(cursor: &mut Cursor) -> Result<TableConstraint, SqlError> {
    let position = cursor.position();
    let name = if cursor.eat("constraint") { Some(cursor.name()?) } else { None };
    let mut key = KeyOptions::default();

    // FOREIGN KEY, CHECK and EXCLUDE return early. PRIMARY KEY and UNIQUE share the rest of their syntax.
    let kind = if cursor.eat_all(&["primary", "key"]) {
        TableConstraintKind::PrimaryKey
    } else if cursor.eat("unique") {
        key.nulls_equal = super::index::nulls_equal(cursor)?;
        TableConstraintKind::Unique
    } else if cursor.eat_all(&["foreign", "key"]) {
        let columns = cursor.parens(Cursor::name)?;
        let kind = TableConstraintKind::ForeignKey(Box::new(references(cursor, true)?));
        return Ok(TableConstraint { name, kind, key, columns, position });
    } else if cursor.eat("check") {
        let kind = TableConstraintKind::Check(Box::new(check(cursor)?));
        if super::reference::timing(cursor)?.is_some() {
            return Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "CHECK constraints cannot be marked DEFERRABLE",
            ));
        }
        return Ok(TableConstraint { name, kind, key, columns: Vec::new(), position });
    } else {
        let kind = TableConstraintKind::Exclude(Box::new(super::index::exclude(cursor)?));
        return Ok(TableConstraint { name, kind, key, columns: Vec::new(), position });
    };

    // The key uses an existing index, or lists its columns.
    if cursor.eat_all(&["using", "index"]) {
        key.index = Some(cursor.name()?);
        key.deferred = super::reference::timing(cursor)?;
        return Ok(TableConstraint { name, kind, key, columns: Vec::new(), position });
    }
    let columns = cursor.parens(Cursor::name)?;
    if cursor.eat("include") {
        key.include = cursor.parens(Cursor::name)?;
    }
    index_parameters(cursor, &mut key)?;
    Ok(TableConstraint { name, kind, key, columns, position })
}

/// Parses `WITH (…)`, `USING INDEX TABLESPACE name` and DEFERRABLE after a key.
pub(super) fn index_parameters(cursor: &mut Cursor, key: &mut KeyOptions) -> Result<(), SqlError> {
    if cursor.at_word("with") && cursor.peek_word_at(1).is_none() {
        cursor.skip(1);
        key.storage = cursor.storage_options()?;
    }
    if cursor.eat_all(&["using", "index", "tablespace"]) {
        tuning::tablespace(cursor)?;
    }
    key.deferred = super::reference::timing(cursor)?;
    Ok(())
}

/// Parses `(condition) [NO INHERIT] [NOT VALID]` after CHECK.
fn check(cursor: &mut Cursor) -> Result<CheckClause, SqlError> {
    cursor.expect_token(&Token::LParen)?;
    let condition = cursor.source_expr()?;
    cursor.expect_token(&Token::RParen)?;
    let mut clause = CheckClause { condition, no_inherit: false, not_valid: false };
    loop {
        if cursor.eat_all(&["no", "inherit"]) {
            clause.no_inherit = true;
        } else if cursor.eat_all(&["not", "valid"]) {
            clause.not_valid = true;
        } else {
            return Ok(clause);
        }
    }
}

/// Parses `ALWAYS` or `BY DEFAULT`. Returns whether it was ALWAYS.
pub(super) fn always(cursor: &mut Cursor) -> Result<bool, SqlError> {
    if cursor.eat_all(&["by", "default"]) {
        return Ok(false);
    }
    cursor.expect("always").map(|()| true)
}

/// Parses `… AS IDENTITY [(options)]` or `ALWAYS AS (…) STORED` after GENERATED.
fn generated(cursor: &mut Cursor) -> Result<ColumnConstraintKind, SqlError> {
    let position = cursor.position();
    let always = always(cursor)?;
    cursor.expect("as")?;
    if cursor.eat("identity") {
        let options = sequence::options_in_parentheses(cursor)?;
        return Ok(ColumnConstraintKind::Identity { always, options });
    }
    cursor.expect_token(&Token::LParen)?;
    let source = cursor.source_expr()?;
    cursor.expect_token(&Token::RParen)?;
    // A virtual column is stored too. Its expression is immutable, so the values are the same.
    let _ = cursor.eat("stored") || cursor.eat("virtual");
    if !always {
        let message = "for a generated column, GENERATED ALWAYS must be specified";
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
    }
    Ok(ColumnConstraintKind::Computed(source))
}

/// Parses the name, the type and the constraints of a column.
pub(super) fn column(cursor: &mut Cursor) -> Result<ColumnDefinition, SqlError> {
    let name = cursor.name()?;
    column_named(cursor, name)
}

/// Parses the type and the constraints of a column or domain.
pub(super) fn column_named(cursor: &mut Cursor, name: Name) -> Result<ColumnDefinition, SqlError> {
    let ty = cursor.type_name()?;
    let mut settings = Vec::new();
    if cursor.eat("compression") {
        settings.push(ColumnSetting::Compression(cursor.label()?));
    }
    Ok(ColumnDefinition {
        name,
        ty,
        constraints: column_constraints(cursor, &mut settings)?,
        settings,
    })
}

pub(super) fn column_constraints(
    cursor: &mut Cursor,
    settings: &mut Vec<ColumnSetting>,
) -> Result<Vec<ColumnConstraint>, SqlError> {
    let mut constraints = Vec::new();
    loop {
        settings.extend(cursor.collation()?.map(ColumnSetting::Collation));
        let position = cursor.position();
        let label = if cursor.eat("constraint") { Some(cursor.name()?) } else { None };
        match column_constraint(cursor)? {
            Some(kind) => constraints.push(ColumnConstraint { name: label, kind, position }),
            None if label.is_some() => return Err(cursor.unexpected()),
            None => break,
        }
    }
    Ok(constraints)
}

fn column_constraint(cursor: &mut Cursor) -> Result<Option<ColumnConstraintKind>, SqlError> {
    if !matches!(cursor.keyword_at(1), "deferrable" | "valid") && cursor.eat("not") {
        cursor.expect("null")?;
        return Ok(Some(ColumnConstraintKind::NotNull));
    }
    if cursor.eat("null") {
        return Ok(Some(ColumnConstraintKind::Null));
    }
    if cursor.eat("default") {
        return Ok(Some(ColumnConstraintKind::Default(cursor.default_expr()?)));
    }
    if cursor.eat_all(&["primary", "key"]) {
        let mut key = KeyOptions::default();
        index_parameters(cursor, &mut key)?;
        return Ok(Some(ColumnConstraintKind::PrimaryKey(key)));
    }
    if cursor.eat("unique") {
        let mut key =
            KeyOptions { nulls_equal: super::index::nulls_equal(cursor)?, ..KeyOptions::default() };
        index_parameters(cursor, &mut key)?;
        return Ok(Some(ColumnConstraintKind::Unique(key)));
    }
    if cursor.at_word("references") {
        let references = Box::new(references(cursor, false)?);
        return Ok(Some(ColumnConstraintKind::References(references)));
    }
    if cursor.eat("check") {
        return Ok(Some(ColumnConstraintKind::Check(check(cursor)?)));
    }
    if cursor.eat("generated") {
        return generated(cursor).map(Some);
    }
    Ok(None)
}
