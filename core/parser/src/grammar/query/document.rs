//! Parses `JSON_TABLE` and `XMLTABLE`.

use std::collections::BTreeSet;

use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use sqlparser::tokenizer::Token;

use super::from::alias;
use crate::ast::{
    DocumentColumn, DocumentTable, Expr, ExprKind, JsonBehavior, Literal, Name, TableAlias,
};
use crate::cursor::Cursor;
use crate::error::{syntax_error, unsupported};
use crate::grammar::expr::{json, xml};

/// Whether the next call is such a table. Without COLUMNS, `json_table` is the name of a routine.
pub(super) fn is_next(cursor: &Cursor) -> bool {
    let mut depth = usize::from(cursor.at_word("json_table"));
    let mut at = 2;
    while 0 < depth
        && let Some(token) = cursor.peek_at(at)
    {
        budget::step();
        match token {
            Token::LParen if depth == 1 && cursor.keyword_at(at - 1) == "columns" => return true,
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {} // a part of an argument
        }
        at += 1;
    }
    cursor.keyword() == "xmltable"
}

/// Parses the table with its alias.
pub(super) fn table(cursor: &mut Cursor, lateral: bool) -> Result<DocumentTable, SqlError> {
    let read = if cursor.at_word("xmltable") { xml_table } else { json_table };
    let default_alias = TableAlias { name: cursor.label()?, columns: Vec::new() };
    let table = cursor.enclosed(|cursor| read(cursor, default_alias))?;
    Ok(DocumentTable { alias: alias(cursor)?.unwrap_or(table.alias), lateral, ..table })
}

fn json_table(cursor: &mut Cursor, alias: TableAlias) -> Result<DocumentTable, SqlError> {
    let document = cursor.expr().and_then(|value| json::formatted(cursor, value))?;
    cursor.expect_token(&Token::Comma)?;
    let path = cursor.expr()?;
    let mut list = JsonColumns::default();
    if !matches!(path.kind, ExprKind::Literal(Literal::String(_))) {
        return Err(unsupported("a path of JSON_TABLE that is no string constant", path.position));
    }
    list.add_path(cursor, path, 0)?;
    let passing = json::passing(cursor)?;
    list.read(cursor)?;
    let raises = match (cursor.position(), json::behaviors(cursor)?) {
        (_, [None, None | Some(JsonBehavior::Empty("[]"))]) => false,
        (_, [None, Some(JsonBehavior::Error)]) => true,
        (position, _) => {
            return Err(syntax_error("invalid ON ERROR behavior".to_owned(), position));
        }
    };
    let paths = list.paths;
    let columns = list.columns.into_iter().flatten().collect();
    Ok(DocumentTable {
        is_xml: false,
        lateral: false,
        path_names: list.path_names,
        alias,
        document,
        passing,
        paths,
        columns,
        raises,
    })
}

#[derive(Default)]
struct JsonColumns {
    paths: Vec<(Expr, usize)>,
    path_names: Vec<Option<Name>>,
    /// The columns of each path.
    columns: Vec<Vec<DocumentColumn>>,
    names: BTreeSet<String>,
}

impl JsonColumns {
    fn name(&mut self, cursor: &mut Cursor) -> Result<Name, SqlError> {
        let name = cursor.name()?;
        if !self.names.insert(name.text.clone()) {
            let message = format!("duplicate JSON_TABLE column or path name: {name}");
            return Err(SqlError::new(sqlstate::DUPLICATE_ALIAS, message).at(name.position));
        }
        Ok(name)
    }

    fn add_path(&mut self, cursor: &mut Cursor, path: Expr, outer: usize) -> Result<(), SqlError> {
        self.paths.push((path, outer));
        self.columns.push(Vec::new());
        let name = cursor.eat("as").then(|| self.name(cursor)).transpose()?;
        self.path_names.push(name);
        Ok(())
    }

    /// Parses `COLUMNS (…)` of the last path.
    fn read(&mut self, cursor: &mut Cursor) -> Result<(), SqlError> {
        let level = self.paths.len() - 1;
        cursor.expect("columns")?;
        cursor.subtree(|cursor| cursor.parens(|cursor| self.item(cursor, level))).map(drop)
    }

    fn item(&mut self, cursor: &mut Cursor, level: usize) -> Result<(), SqlError> {
        let has_type = matches!(cursor.peek_at(1), Some(Token::Word(_)));
        if cursor.eat_all(&["nested", "path"]) || !has_type && cursor.eat("nested") {
            let path = string(cursor)?;
            self.add_path(cursor, path, level)?;
            return self.read(cursor);
        }
        let mut new_column = self.name(cursor).and_then(|name| column(cursor, name, level))?;
        if new_column.clauses.returning.is_some() {
            new_column.clauses.format = json::format(cursor)?;
            new_column.is_test = new_column.clauses.format.is_none() && cursor.eat("exists");
            new_column.path = cursor.eat("path").then(|| string(cursor)).transpose()?;
            if !new_column.is_test {
                json::wrapper(cursor, &mut new_column.clauses)?;
            }
            new_column.clauses.behaviors = json::behaviors(cursor)?;
        }
        self.columns[level].push(new_column);
        Ok(())
    }
}

fn string(cursor: &mut Cursor) -> Result<Expr, SqlError> {
    let position = cursor.position();
    Ok(Expr { kind: ExprKind::Literal(Literal::String(cursor.string()?)), position })
}

/// Parses a type or FOR ORDINALITY.
fn column(cursor: &mut Cursor, name: Name, level: usize) -> Result<DocumentColumn, SqlError> {
    let (path, is_test, is_required, clauses) = Default::default();
    let mut column = DocumentColumn { name, level, path, is_test, is_required, clauses };
    if !cursor.eat_all(&["for", "ordinality"]) {
        column.clauses.returning = Some(cursor.type_name()?);
    }
    Ok(column)
}

fn xml_table(cursor: &mut Cursor, alias: TableAlias) -> Result<DocumentTable, SqlError> {
    let mut passing = Vec::new();
    let mut names = BTreeSet::new();
    if cursor.second_is_open() && cursor.eat("xmlnamespaces") {
        passing = cursor.parens(|cursor| match cursor.at_word("default") {
            true => Err(SqlError::unsupported("DEFAULT namespace")),
            false => cursor.restricted_expr().and_then(|value| json::labeled(cursor, value)),
        })?;
        cursor.expect_token(&Token::Comma)?;
    }
    let [path, document] = xml::path_and_document(cursor)?;
    cursor.expect("columns")?;
    let paths = vec![(path, 0)];
    let columns = cursor.list(xml_column)?;
    if let Some(name) = columns
        .iter()
        .map(|column| &column.name)
        .find(|column_name| !names.insert(column_name.text.clone()))
    {
        return Err(syntax_error(format!("column name \"{name}\" is not unique"), name.position));
    }
    Ok(DocumentTable {
        is_xml: true,
        lateral: false,
        path_names: Vec::new(),
        alias,
        document,
        passing,
        paths,
        columns,
        raises: true,
    })
}

fn xml_column(cursor: &mut Cursor) -> Result<DocumentColumn, SqlError> {
    let mut new_column = cursor.name().and_then(|name| column(cursor, name, 0))?;
    let mut has_null = false;
    while new_column.clauses.returning.is_some() {
        if new_column.path.is_none() && cursor.eat("path") {
            new_column.path = Some(cursor.restricted_expr()?);
        } else if new_column.clauses.behaviors[0].is_none() && cursor.eat("default") {
            new_column.clauses.behaviors[0] =
                Some(JsonBehavior::Default(cursor.restricted_expr()?));
        } else if !has_null && matches!(cursor.keyword(), "not" | "null") {
            (new_column.is_required, has_null) = (cursor.eat("not"), true);
            cursor.expect("null")?;
        } else {
            break;
        }
    }
    Ok(new_column)
}
