//! Binds the assignments of SET.

use super::assign_part::{changed, check_not_default};
use super::binder::{Binder, Clause, Typed};
use super::default_call::bind_column_default;
use super::row::field_named;
use crate::catalog::descriptor::{ColumnDescriptor, Generated, TableDescriptor};
use shardforge_base::auth::privilege;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast;
use shardforge_parser::ast::{Assignment, ExprKind};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

impl Binder<'_> {
    /// Binds assignments to columns of a table. Returns the ordinal and the new value of each.
    pub(super) fn assignments(
        &mut self,
        table: &TableDescriptor,
        assignments: &[Assignment],
    ) -> Result<Vec<(usize, Expr)>, SqlError> {
        let mut bound: Vec<(usize, Expr)> = Vec::with_capacity(assignments.len());
        let mut row = None;
        let mut subscripted = Vec::new();
        for assignment in assignments {
            // Resolve the column, and check that it can be assigned.
            let name = &assignment.column;
            let place = self.target.position(table, name)?;
            self.respell_assigned(name, place);
            let ordinal = self.target.ordinal(place, "update")?;
            let has_subscripts = !assignment.subscripts.is_empty();
            if has_subscripts && subscripted.contains(&name) {
                continue; // bound with the first assignment to the column
            }
            if bound.iter().any(|(known, _)| *known == ordinal) {
                let message = format!("multiple assignments to same column \"{name}\"");
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(name.position));
            }
            self.require_column(table, ordinal, Some(place), privilege::UPDATE);
            let column = &table.columns[ordinal];
            if has_subscripts || assignment.value.kind != ExprKind::Default {
                check_generated(column)?;
            }
            // The default of a target view replaces that of the column.
            let of_view = self
                .target
                .views
                .first()
                .map(|target_view| self.view_default(&target_view.view, place, column));
            let default = of_view.as_ref().unwrap_or(&column.default);
            let value = match (&assignment.value.kind, default) {
                _ if has_subscripts => {
                    subscripted.push(name);
                    budget::search(assignments.len());
                    let changes = assignments
                        .iter()
                        .filter(|change| change.column == *name && !change.subscripts.is_empty());
                    self.within(Clause::Update, |binder| {
                        binder.with_elements(table, ordinal, place, changes, &mut row)
                    })?
                }
                (ExprKind::Default, Some(text)) if !column.is_computed() => {
                    bind_column_default(text, table, column, self.names)?
                }

                (ExprKind::Default, _) => Expr::Const(Datum::Null, column.ty.clone()),
                _ => {
                    let value = self.within(Clause::Update, |binder| {
                        binder.assigned(&assignment.value, &mut row)
                    })?;
                    self.assign_column(value, column)?
                }
            };
            bound.push((ordinal, value));
            // In `SET (a, b) = (x, y)`, the row must have one field for each column.
            if let Some((source, Typed { ty: DataType::Row(row_type), .. })) = &row
                && matches!(source.kind, ExprKind::Row(_))
            {
                budget::search(assignments.len());
                if assignments
                    .iter()
                    .filter(|sibling| sibling.value.position == source.position)
                    .count()
                    != row_type.fields.len()
                {
                    return Err(wrong_count(source));
                }
            }
        }
        Ok(bound)
    }

    /// Binds an assigned value. In `(a, b) = (SELECT …)` each value is a field of one subquery or row, which `row` keeps.
    fn assigned<'e>(
        &mut self,
        value: &'e ast::Expr,
        row: &mut Option<(&'e ast::Expr, Typed)>,
    ) -> Result<Typed, SqlError> {
        if let ExprKind::Field { operand, field } = &value.kind
            && matches!(operand.kind, ExprKind::ScalarQuery(_) | ExprKind::Row(_))
            && field.position == operand.position
        {
            if row.as_ref().is_none_or(|(known, _)| *known != &**operand) {
                *row = Some((operand, self.expr(operand)?));
            }
            if let Some(value) = row.as_ref().and_then(|(_, row)| field_named(row, field)) {
                return Ok(value);
            }
            return Err(wrong_count(operand));
        }
        self.expr(value)
    }
}

/// Fails with 428C9 if only DEFAULT can be assigned to a column.
fn check_generated(column: &ColumnDescriptor) -> Result<(), SqlError> {
    let name = &column.name;
    let detail = match column.generated {
        None | Some(Generated::ByDefault) => return Ok(()),
        Some(Generated::Always) => {
            format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS.")
        }
        Some(Generated::Stored) => format!("Column \"{name}\" is a generated column."),
    };
    let message = format!("column \"{name}\" can only be updated to DEFAULT");
    Err(SqlError::new(sqlstate::GENERATED_ALWAYS, message).detail(detail))
}

impl Binder<'_> {
    /// Returns a column of the target with some elements replaced.
    /// `ordinal` is its position in the table, and `place` that in the target, which may be a view. `assigned` describes `row`.
    fn with_elements<'e>(
        &mut self,
        table: &TableDescriptor,
        ordinal: usize,
        place: usize,
        changes: impl Iterator<Item = &'e Assignment>,
        row: &mut Option<(&'e ast::Expr, Typed)>,
    ) -> Result<Expr, SqlError> {
        let column = &table.columns[ordinal];
        self.require_column(table, ordinal, Some(place), privilege::SELECT);
        let mut whole = changed(Expr::Column(self.target.first + ordinal), &column.ty);
        for change in changes {
            check_not_default(&change.column, &change.subscripts, &change.value)?;
            let value = self.assigned(&change.value, row)?;
            self.assign_part(&mut whole, column, &change.column, &change.subscripts, value)?;
        }
        Ok(whole)
    }
}

fn wrong_count(row: &ast::Expr) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, "number of columns does not match number of values")
        .at(row.position)
}
