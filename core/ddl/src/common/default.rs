//! The default of a column, a domain or a parameter.

use crate::common::definition::{NewTable, resolve_with};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{Expr, ExprKind, Literal, SourceExpr};
use shardforge_pg_catalog::spelling;
use shardforge_planner::bind::deparse::quoted;
use shardforge_planner::bind::{Definer, StoredKind, define, define_into, printed_expression};
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::wire::text_of;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::precision::TimePrecision;

/// Returns the default of a column, or `None` if it is NULL. `table` is needed while it is being created.
pub(crate) async fn of_column(
    source: &SourceExpr,
    column: &ColumnDescriptor,
    table: Option<&TableDescriptor>,
    context: &ExecContext,
) -> Result<Option<StoredSql>, SqlError> {
    // With a modifier, PostgreSQL stores the conversion of NULL. A stored NULL also hides the default of a domain.
    let has_modifier = matches!(column.ty, DataType::Varchar(Some(_)) | DataType::Char(Some(_)));
    if is_null(&source.expr) && !has_modifier && column.rules.domain.is_none() {
        return Ok(None);
    }
    if let Some(precision) = context.open.catalog().await?.precision_of(column.rules)
        && let Some(value) = interval(&source.expr, &column.ty, precision, context)?
    {
        let text = quoted(&text_of(&value, &column.ty));
        return Ok(Some(format!("{text}::interval{}", precision.suffix()).as_str().into()));
    }
    stored(source, column, table, context).await.map(Some)
}

/// Resolves a default. Its text has the form of `pg_get_expr` if that form has the same meaning.
pub(crate) async fn stored(
    source: &SourceExpr,
    column: &ColumnDescriptor,
    table: Option<&TableDescriptor>,
    context: &ExecContext,
) -> Result<StoredSql, SqlError> {
    let expr = &source.expr;
    if let Some(position) = expr.subquery_position() {
        let message = "cannot use subquery in DEFAULT expression";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
    }
    if let Some(names) = expr.column_references().first() {
        let message = "cannot use column reference in DEFAULT expression";
        let position = names.first().map_or(expr.position, |name| name.position);
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
    }
    let facts = PlanFacts::of(context).await?;
    let kind = StoredKind::Value(&column.ty);
    let literals = NewTable::of(table, context)?;
    let (written, _) = resolve_with(source, kind, &literals)?;
    let definer = Definer::new(&facts, &literals);
    let again =
        printed_expression(&written, kind, false, spelling(context, &facts.catalog), definer)
            .and_then(|printed| define(&printed.text, kind, definer).ok());
    let mut stored = again.map_or(written, |(stored, _)| stored);
    // The cast to the column's type reads further literals, such as the fields of a row.
    let assigned = StoredKind::Default(&column.ty, &column.name);
    define_into(&mut stored, assigned, definer).map_err(SqlError::without_position)?;
    Ok(stored)
}

/// Whether an expression is NULL, perhaps with a cast.
pub(crate) fn is_null(expr: &Expr) -> bool {
    let mut expr = expr;
    while let ExprKind::Cast { operand, .. } = &expr.kind {
        expr = operand;
    }
    expr.kind == ExprKind::Literal(Literal::Null)
}

/// Returns the value of a string for an interval with fields. Returns `None` for other expressions and types.
pub(crate) fn interval(
    expr: &Expr,
    ty: &DataType,
    precision: TimePrecision,
    context: &ExecContext,
) -> Result<Option<Datum>, SqlError> {
    let ExprKind::Literal(Literal::String(text)) = &expr.kind else { return Ok(None) };
    precision.read(ty, text, context.facts.style.interval).transpose()
}
