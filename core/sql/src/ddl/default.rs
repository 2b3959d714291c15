//! The default of a column, a domain or a parameter.

use super::definition::{NewTable, is_same, resolve_with};
use crate::context::execution::ExecContext;
use crate::context::wire::text_of;
use crate::execute::planned::PlanFacts;
use crate::pg_catalog::spelling;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Expr, ExprKind, Literal, SourceExpr};
use shardforge_planner::bind::deparse::{Spelling, quoted};
use shardforge_planner::bind::{Definer, StoredKind, define, define_into, print};
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr as BoundExpr;
use shardforge_value::types::DataType;
use shardforge_value::types::precision::TimePrecision;

/// Returns the default of a column, or `None` if it is NULL. `table` is needed while it is being created.
pub(super) async fn of_column(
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
        && let Some(value) = interval(&source.expr, (&column.ty, precision), context)?
    {
        let text = quoted(&text_of(&value, &column.ty));
        return Ok(Some(format!("{text}::interval{}", precision.suffix()).as_str().into()));
    }
    stored(source, column, table, context).await.map(Some)
}

/// Resolves a default. Its text has the form of `pg_get_expr` if that form has the same meaning.
pub(super) async fn stored(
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
    let (facts, kind) = (PlanFacts::of(context).await?, StoredKind::Value(&column.ty));
    let literals = NewTable::of(table, context)?;
    let (written, (bound, ty)) = resolve_with(source, kind, &literals)?;
    // The bound form contains the present defaults of a routine's parameters.
    let mut routines = written.uses().filter_map(|oid| facts.catalog.routine(oid));
    let has_defaults = routines.any(|own| own.parameters.iter().any(|own| own.default.is_some()));
    drop(routines);
    let again = printed(expr, (&bound, &ty), spelling(context, &facts.catalog))
        .filter(|_| !has_defaults)
        .and_then(|text| define(&text, kind, Definer::new(&facts, &literals)).ok())
        .filter(|(_, (again, _))| is_same(again, &bound));
    let mut stored = again.map_or(written, |(stored, _)| stored);
    // The cast to the column's type reads further literals, such as the fields of a row.
    let assigned = StoredKind::Default(&column.ty, &column.name);
    define_into(&mut stored, assigned, Definer::new(&facts, &literals)).map_err(|mut error| {
        error.message = error.message.replace(" but expression ", " but default expression ");
        error.without_position()
    })?;
    Ok(stored)
}

/// Whether an expression is NULL, perhaps with a cast.
pub(super) fn is_null(expr: &Expr) -> bool {
    let mut expr = expr;
    while let ExprKind::Cast { operand, .. } = &expr.kind {
        expr = operand;
    }
    expr.kind == ExprKind::Literal(Literal::Null)
}

/// Returns the text that PostgreSQL shows for a default, or `None` if it is shown as it is written.
fn printed(
    expr: &Expr,
    (bound, ty): (&BoundExpr, &DataType),
    spelling: Spelling<'_>,
) -> Option<String> {
    match &expr.kind {
        // PostgreSQL prints a larger integer as a string with its type.
        ExprKind::Literal(Literal::Number(digits)) if *ty != DataType::Int8 => Some(digits.clone()),
        ExprKind::Unary { op, operand }
            if op == "-"
                && let ExprKind::Literal(Literal::Number(digits)) = &operand.kind =>
        {
            Some(format!("'-{digits}'::{}", spelling.type_name(ty)))
        }
        ExprKind::Literal(Literal::String(text)) => {
            Some(format!("{}::{}", quoted(text), spelling.type_name(ty)))
        }
        ExprKind::Cast { operand, ty: name }
            if *ty == DataType::Interval
                && 1 < name.modifiers.len()
                && matches!(operand.kind, ExprKind::Literal(_)) =>
        {
            None
        }
        ExprKind::Function(call) if call.bare => Some(call.name.to_string().to_uppercase()),
        _ => print::printed(bound, &[], false, spelling).ok(), // has the form of its bound tree
    }
}

/// Returns the value of a string for an interval with fields. Returns `None` for other expressions and types.
pub(super) fn interval(
    expr: &Expr,
    (ty, precision): (&DataType, TimePrecision),
    context: &ExecContext,
) -> Result<Option<Datum>, SqlError> {
    let ExprKind::Literal(Literal::String(text)) = &expr.kind else { return Ok(None) };
    precision.read(ty, text, context.facts.style.interval).transpose()
}
