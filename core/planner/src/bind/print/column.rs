//! Prints columns, parameters, whole rows and fields with their present names.

use super::from::PrintedColumn;
use super::layout::{enclosed, unprintable};
use super::query::QueryPrinter;
use super::term::{PrintedTerm, TermResult, TermShape, of_type};
use super::trace::without_operands;
use crate::bind::binder::Typed;
use crate::bind::row::part;
use crate::bind::system_column::system_name;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{self, ExprKind, Name};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

impl QueryPrinter<'_, '_> {
    /// Prints what the binder has just returned for a name.
    pub(super) fn reference(&self, value: &Typed) -> TermResult {
        let term = self.named(&value.expr).ok_or_else(unprintable)?;
        Ok(PrintedTerm { value: without_operands(value), ..term })
    }

    /// The result has a type only if it is a parameter or a field of one.
    fn named(&self, value: &Expr) -> Option<PrintedTerm> {
        let untyped = |text, kind| Some(PrintedTerm::new(text, kind, of_type(&DataType::Unknown)));
        let system = system_name(value);
        if let Some(column) = self.column(system.map_or(value, |system_column| system_column.0)) {
            let name = system.map_or(column.name.as_str(), |system_column| system_column.1);
            let table = column.table.as_deref();
            let table = table.filter(|_| self.bare_depth != Some(self.binder.levels.len()));
            let parts = Vec::from_iter(table.into_iter().chain([name]).map(quote_ident));
            // The table for the VALUE of a domain has no name.
            let is_value = column.table.as_deref() == Some("");
            return untyped(
                parts.join("."),
                if is_value { TermShape::Closed } else { TermShape::Column(name.to_owned()) },
            );
        }
        match value {
            // The row of a table on the optional side of a join.
            Expr::Case { branches, .. } => self.named(&branches.first()?.1),
            Expr::Row { items, .. } => {
                let table = self.column(items.first()?)?.table.as_ref()?;
                untyped(quote_ident(table) + ".*", TermShape::WholeRow)
            }
            Expr::Param(at) => self.parameter(*at),
            Expr::Field { record, at } => field_at(&self.named(record)?, *at).ok(),
            _ => None, // no name refers to it
        }
    }

    /// Returns the column that an expression consists of.
    fn column(&self, value: &Expr) -> Option<&PrintedColumn> {
        let mut captures = self.binder.levels.iter().flat_map(|level| &level.captures);
        let value = match value {
            Expr::Param(slot) => &captures.find(|capture| capture.0 == *slot)?.1,
            _ => value,
        };
        let Expr::Column(at) = value else { return None };
        std::iter::successors(self.columns.get(*at), |column| self.columns.get(column.same?)).last()
    }

    /// Prints a parameter of a routine. Beside a table, its name follows that of the routine.
    fn parameter(&self, at: usize) -> Option<PrintedTerm> {
        let routine = &self.binder.inlined.as_ref()?.routine;
        let parameter = routine.inputs().nth(at)?;
        let text = match parameter.name.as_str() {
            "" => format!("${}", at + 1),
            name if self.tables.is_empty() => quote_ident(name),
            name => format!("{}.{}", quote_ident(&routine.name), quote_ident(name)),
        };
        Some(PrintedTerm::new(text, TermShape::Closed, of_type(&parameter.ty)))
    }

    /// Prints `(operand).field`, which is `node`. The field of a table's row is its column.
    pub(super) fn field(
        &mut self,
        node: &ast::Expr,
        operand: &ast::Expr,
        field: &Name,
        indent: usize,
    ) -> TermResult {
        if node.is_all_fields() && matches!(operand.kind, ExprKind::Column(_)) {
            return self.binder.expr(node).and_then(|value| self.reference(&value));
        }
        let row = self.term(operand, indent)?;
        match (&row.kind, &row.value.ty) {
            _ if node.is_all_fields() => Ok(row),
            (TermShape::WholeRow, _) => {
                self.binder.expr(node).and_then(|value| self.reference(&value))
            }
            // The parser has made this node of `(columns) = ROW(table.*)`.
            (TermShape::Row(all), DataType::Row(ty)) if field.position == operand.position => {
                let at = self.binder.field_position(ty, &field.text);
                at.and_then(|at| all.get(at).cloned()).ok_or_else(unprintable)
            }
            (_, DataType::Row(ty)) => {
                field_at(&row, self.binder.field_position(ty, &field.text).ok_or_else(unprintable)?)
            }
            _ => Err(unprintable()),
        }
    }

    /// Prints the items of a list, with the fields of each `value.*` in its place.
    pub(super) fn expanded(
        &mut self,
        items: &[ast::Expr],
        indent: usize,
    ) -> Result<Vec<PrintedTerm>, SqlError> {
        let mut all = Vec::new();
        for item in items {
            let row = self.term(item, indent)?;
            match &row.value.ty {
                DataType::Row(_)
                    if item.is_all_fields() && matches!(row.kind, TermShape::WholeRow) =>
                {
                    for (_, column) in self.binder.fields_of(item, false)? {
                        all.push(self.column_of_row(column)?);
                    }
                }
                DataType::Row(ty) if item.is_all_fields() => {
                    for (at, name) in self.binder.expanded_names(ty).iter().enumerate() {
                        all.extend(name.as_ref().map(|_| field_at(&row, at)).transpose()?);
                    }
                }
                _ => all.push(row),
            }
        }
        Ok(all)
    }

    /// Prints a field that a star stands for. That of a missing row of an outer join is null anyway.
    pub(super) fn column_of_row(&self, mut value: Typed) -> TermResult {
        crate::bind::comparable::simplify_field(&mut value.expr);
        self.reference(&value)
    }
}

fn field_at(row: &PrintedTerm, at: usize) -> TermResult {
    let DataType::Row(ty) = &row.value.ty else { return Err(unprintable()) };
    let name = quote_ident(&ty.fields.get(at).ok_or_else(unprintable)?.0);
    let is_chained = matches!(row.kind, TermShape::Field | TermShape::Subscript);
    let text = format!("{}.{name}", enclosed(row.text.clone(), !is_chained));
    Ok(PrintedTerm::new(text, TermShape::Field, part(&row.value, at, row.value.position)))
}
