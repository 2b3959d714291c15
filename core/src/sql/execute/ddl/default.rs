//! The default of a column, a domain or a parameter.

use super::definition::resolve;
use crate::base::error::{SqlError, sqlstate};
use crate::row::datetime::Zone;
use crate::row::eval::{EvalContext, Expr as BoundExpr, const_fold};
use crate::row::types::DataType;
use crate::sql::bind::deparse::{Spelling, quoted};
use crate::sql::bind::{Definer, StoredKind, bind_default, define, print};
use crate::sql::catalog::descriptor::ColumnDescriptor;
use crate::sql::catalog::stored::StoredSql;
use crate::sql::execute::planned::PlanFacts;
use crate::sql::parse::ast::{Expr, ExprKind, Literal, SourceExpr};
use crate::sql::pg_catalog::spelling;
use crate::sql::statement::context::ExecContext;

/// Returns the default of a column, or `None` if it is NULL.
pub(super) async fn of_column(
    source: &SourceExpr,
    column: &ColumnDescriptor,
    context: &ExecContext,
) -> Result<Option<StoredSql>, SqlError> {
    // With a modifier, PostgreSQL stores the conversion of NULL.
    let has_modifier = matches!(column.ty, DataType::Varchar(Some(_)) | DataType::Char(Some(_)));
    if is_null(&source.expr) && !has_modifier {
        return Ok(None);
    }
    stored(source, column, context).await.map(Some)
}

/// Resolves a default. Its text has the form of `pg_get_expr` if that form has the same meaning.
pub(super) async fn stored(
    source: &SourceExpr,
    column: &ColumnDescriptor,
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
    let (written, (bound, ty)) = resolve(source, kind, context)?;
    let again = printed(expr, (&bound, &ty), spelling(context, &facts.catalog))
        .and_then(|text| define(&text, kind, Definer::new(&facts, context)).ok())
        .filter(|(_, (again, _))| comparable(again.clone()) == comparable(bound));
    let stored = again.map_or(written, |(stored, _)| stored);
    bind_default(&stored, &column.ty, &column.name, &facts).map_err(|mut error| {
        error.message = error.message.replace(" but expression ", " but default expression ");
        error
    })?;
    Ok(stored)
}

/// Whether an expression is NULL, perhaps with a cast.
fn is_null(expr: &Expr) -> bool {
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
        ExprKind::Function(call) if call.bare => Some(call.name.to_string().to_uppercase()),
        _ => print::printed(bound, &[], false, spelling).ok(), // has the form of its bound tree
    }
}

/// Computes the constant parts, and marks all casts as explicit ones. The mark only matters for types with a maximum
/// length.
fn comparable(mut expr: BoundExpr) -> BoundExpr {
    mark(&mut expr);
    const_fold(expr, &EvalContext::new(&Zone::default()))
}

fn mark(expr: &mut BoundExpr) {
    if let BoundExpr::Cast { to, explicit, .. } = expr
        && to.typmod() == -1
    {
        *explicit = true;
    }
    expr.children_mut().into_iter().for_each(mark);
}
