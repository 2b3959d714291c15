//! Typed tables: a composite type defines their columns.

use crate::common::definition_size::DefinitionSize;
use crate::common::names;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned;
use shardforge_parser::ast::{AlterTableAction, ColumnChange, TypeName};
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::TypeShape;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;

/// Makes a table depend on a composite type, and returns the columns that the type defines.
pub(crate) async fn link(
    table: &mut TableDescriptor,
    name: &TypeName,
    context: &ExecContext,
) -> Result<Vec<ColumnDescriptor>, SqlError> {
    let ty = planned::data_type(name, context).await?;
    let known = names::find_type(context, &*context.open.catalog().await?, &name.name)?;
    let (DataType::Row(row), Some(TypeShape::Composite(..))) =
        (&ty, known.as_ref().map(|descriptor| &descriptor.shape))
    else {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("type {} is not a composite type", name.name),
        ));
    };
    table.of_type = Some(row.oid);
    names::hold_type(context, table.of_type).await?;
    let catalog = context.open.catalog().await?;
    columns_of(row, &catalog)
}

/// Returns a column for each field of a composite type.
pub(crate) fn columns_of(
    row: &RowType,
    catalog: &Catalog,
) -> Result<Vec<ColumnDescriptor>, SqlError> {
    let mut size = DefinitionSize::default();
    let mut columns = Vec::new();
    for ((name, ty), id) in row.fields.iter().zip(0..) {
        let mut column = ColumnDescriptor::new(id, name, ty.clone());
        column.rules = row.rules_at(columns.len());
        column.tuning.collation = catalog.field_collation(row, columns.len());
        column.reset_default(catalog);
        size.add_column(&column)?;
        columns.push(column);
    }
    Ok(columns)
}

/// ALTER TABLE … OF, or NOT OF without a name.
pub(crate) async fn alter(
    table: &mut TableDescriptor,
    name: Option<&TypeName>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Some(name) = name else {
        let message = format!("\"{}\" is not a typed table", table.name);
        return table
            .of_type
            .take()
            .map(drop)
            .ok_or_else(|| SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
    };
    if table.parent.is_some() || !table.inheritance.parents.is_empty() {
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, "typed tables cannot inherit"));
    }

    // The columns must equal the fields of the type, in the same order.
    let fields = link(table, name, context).await?;
    let same = table
        .columns
        .iter()
        .zip(&fields)
        .take_while(|(column, field)| {
            column.name == field.name
                && column.ty == field.ty
                && column.rules == field.rules
                && column.tuning.collation == field.tuning.collation
        })
        .count();

    // Report the first difference.
    let message = match (
        table.columns.get(same).map(|column| &column.name),
        fields.get(same).map(|field| &field.name),
    ) {
        (None, None) => return Ok(()),
        (None, Some(field)) => format!("table is missing column \"{field}\""),
        (Some(column), None) => format!("table has extra column \"{column}\""),
        (Some(column), Some(field)) if column != field => {
            format!("table has column \"{column}\" where type requires \"{field}\"")
        }
        (Some(column), Some(_)) => {
            format!("table \"{}\" has different type for column \"{column}\"", table.name)
        }
    };
    Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
}

/// Fails with 42809 if an action would make a table differ from its type.
pub(crate) fn check_action(
    table: &TableDescriptor,
    action: &AlterTableAction,
) -> Result<(), SqlError> {
    check_untyped(
        table,
        match action {
            AlterTableAction::AddColumn { .. } => "add column to",
            AlterTableAction::DropColumn { .. } => "drop column from",
            AlterTableAction::AlterColumn { change: ColumnChange::Type { .. }, .. } => {
                "alter column type of"
            }
            AlterTableAction::Inherit(..) => "change inheritance of",
            _ => return Ok(()), // keeps the columns
        },
    )
}

/// Fails with 42809 for a typed table. `what` is the refused change.
pub(crate) fn check_untyped(table: &TableDescriptor, what: &str) -> Result<(), SqlError> {
    table.of_type.map_or(Ok(()), |_| {
        Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("cannot {what} typed table")))
    })
}
