//! Binds `JSON_TABLE` and `XMLTABLE`: a function finds the rows, and a projection computes their columns.

use std::collections::BTreeSet;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_parser::ast::{
    self, DocumentColumn, DocumentTable, ExprKind, FormKind, JsonBehavior, Literal,
};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{FormFunction, FunctionId};
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType, json};

use super::binder::{Binder, Clause, Typed, rename};
use super::coerce::cast_to;
use super::form::{flag, syntax, word};
use super::from::derived;
use super::scope::Scope;
use super::table_function::plain;
use crate::plan::{Field, LogicalPlan, SetCall};

impl Binder<'_> {
    /// Returns the plan of the table, and the values that it reads from the items to its left.
    pub(super) fn document_table(
        &mut self,
        table: &DocumentTable,
        left: &Scope,
    ) -> Result<(LogicalPlan, Vec<(usize, Expr)>), SqlError> {
        if limit::COLUMNS_MAX < table.columns.len().max(table.paths.len()) {
            let message =
                format!("functions in FROM can return at most {} columns", limit::COLUMNS_MAX);
            return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message));
        }
        self.level().scope = left.clone();
        let rows = |binder: &mut Self| {
            binder.without_sets("table functions", |binder| binder.document_rows(table))
        };
        let ((plan, mut fields), captures) =
            self.nested(|binder| binder.within(Clause::From, rows))?;
        rename(&mut fields, &table.alias.columns, &table.alias.name.text)?;
        self.level().scope = derived(&table.alias.name.text, &fields);
        Ok((plan, self.own_captures(captures, true)?))
    }

    fn document_rows(
        &mut self,
        table: &DocumentTable,
    ) -> Result<(LogicalPlan, Vec<Field>), SqlError> {
        // Bind the function that finds the rows.
        let mut call = if table.is_xml { self.xml_rows(table)? } else { self.json_rows(table)? };
        let input =
            self.apply_subqueries(LogicalPlan::one_row(), &mut Vec::from_iter(&mut call.args));
        let first = input.width();
        let input = Box::new(input);

        // Compute each column from those rows. A column without a type is FOR ORDINALITY.
        let mut exprs = Vec::new();
        let mut fields = Vec::new();
        let mut counted = BTreeSet::new();
        for (at, column) in table.columns.iter().enumerate() {
            let value = match &column.clauses.returning {
                Some(_) if table.is_xml => self.xml_column(column, first + at)?,
                Some(_) => self.json_column(column, first)?,
                None if counted.insert(column.level) => {
                    let at = if table.is_xml { at } else { 2 * column.level + 2 };
                    Typed::new(Expr::Column(first + at), DataType::Int4, 0)
                }
                None => {
                    return Err(syntax(
                        "only one FOR ORDINALITY column is allowed",
                        column.name.position,
                    ));
                }
            };
            let value = self.with_rules(value, column.clauses.returning.as_ref());
            exprs.push(value.expr);
            fields.push(Field {
                rules: value.rules,
                collation: value.collation,
                ..plain(&column.name.text, value.ty)
            });
        }
        let rows = LogicalPlan::Expand { input, calls: vec![call], ordinality: false };
        let input = Box::new(self.apply_subqueries(rows, &mut Vec::from_iter(&mut exprs)));
        Ok((LogicalPlan::Project { input, exprs }, fields))
    }

    /// Returns the call that finds the rows of `JSON_TABLE`. A row has the PASSING variables, then an item and its number for each path.
    fn json_rows(&mut self, table: &DocumentTable) -> Result<SetCall, SqlError> {
        let document = self.json_document(&table.document, &DataType::Jsonb)?.expr;
        let mut args = vec![document, self.json_variables(&table.passing)?, flag(table.raises)];
        // `outer` is the index of the path around a NESTED path.
        for (path, outer) in &table.paths {
            args.extend([self.json_path(path)?, Expr::constant(Datum::Int8(*outer as i64))]);
        }
        let function = Some(FunctionId(FormFunction::JsonTable as u32));
        Ok(SetCall { function, args, width: 1 + 2 * table.paths.len() })
    }

    /// Binds a column of `JSON_TABLE` as a query on the item of its path. The columns of `json_rows` begin at `first`.
    fn json_column(&mut self, column: &DocumentColumn, first: usize) -> Result<Typed, SqlError> {
        let clauses = &column.clauses;
        let position = column.name.position;
        let kind = column_form(column, &self.returned_type(clauses, DataType::Text)?);
        let member = implied_path(&column.name);
        let member = ast::Expr { kind: ExprKind::Literal(Literal::String(member)), position };
        let source = [first + 2 * column.level + 1, first].map(Expr::Column);
        self.json_query(kind, source, column.path.as_ref().unwrap_or(&member), clauses)
    }

    /// Returns the call that finds the rows of `XMLTABLE`. Its arguments are the path of the rows, the document, the namespaces,
    /// and a mode and a path for each column. A column without a type is FOR ORDINALITY.
    fn xml_rows(&mut self, table: &DocumentTable) -> Result<SetCall, SqlError> {
        let text = |binder: &mut Self, expr| binder.xml_argument(expr, &DataType::Text, "XMLTABLE");
        let mut items = Vec::new();
        let mut names = BTreeSet::new();
        for item in &table.passing {
            let ExprKind::Named { name, value } = &item.kind else { continue };
            if !names.insert(&name.text) {
                return Err(syntax(
                    format!("namespace name \"{name}\" is not unique"),
                    item.position,
                ));
            }
            items.extend([word(&name.text), text(self, &**value)?]);
        }
        let mut args = vec![
            text(self, &table.paths[0].0)?,
            self.xml_argument(&table.document, &DataType::compound(oid::XML), "XMLTABLE")?,
            Expr::Array { element: DataType::Text, items },
        ];
        for column in &table.columns {
            let mode = match self.returned_type(&column.clauses, DataType::Void)? {
                DataType::Void => "ordinality",
                ty if ty.oid() == oid::XML => "xml",
                ty if ty.category() == b'N' => "number",
                _ => "text",
            };
            let path = column.path.as_ref().map(|path| text(self, path)).transpose()?;
            args.extend([word(mode), path.unwrap_or_else(|| word(&column.name.text))]);
        }
        let function = Some(FunctionId(FormFunction::XmlTable as u32));
        Ok(SetCall { function, args, width: table.columns.len() })
    }

    /// Casts the text in column `at` to the type of a column of `XMLTABLE`, and applies its DEFAULT and NOT NULL.
    fn xml_column(&mut self, column: &DocumentColumn, at: usize) -> Result<Typed, SqlError> {
        let ty = self.returned_type(&column.clauses, DataType::Text)?;
        let found = Typed::new(Expr::Column(at), DataType::Text, 0);
        let mut choices = vec![cast_to(found, &ty, CastContext::Assignment)?.expr];
        if let Some(JsonBehavior::Default(expr)) = &column.clauses.behaviors[0] {
            choices.push(self.xml_argument(expr, &ty, "XMLTABLE")?);
        }
        if column.is_required {
            let message = format!("null is not allowed in column \"{}\"", column.name);
            choices.push(Expr::Error(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message)));
        }
        Ok(Typed::new(Expr::Coalesce(choices), ty, 0))
    }
}

/// Returns the form that computes a column of `JSON_TABLE` with a type.
pub(super) fn column_form(column: &DocumentColumn, ty: &DataType) -> FormKind {
    let clauses = &column.clauses;
    match ty {
        _ if column.is_test => FormKind::JsonExists,
        DataType::Json | DataType::Jsonb | DataType::Array(_) | DataType::Row(_) => {
            FormKind::JsonQuery
        }
        _ if clauses.format.or(clauses.omits_quotes).is_some() || clauses.wrapper.is_some() => {
            FormKind::JsonQuery
        }
        _ => FormKind::JsonValue,
    }
}

/// Returns the path of a column of `JSON_TABLE` that has none in the text.
pub(super) fn implied_path(column: &ast::Name) -> String {
    let mut path = String::from("$.");
    json::quote(&mut path, &column.text);
    path
}
