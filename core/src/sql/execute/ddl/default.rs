//! The text of a column's default in the catalog.

use crate::base::error::{SqlError, sqlstate};
use crate::row::eval::Expr as BoundExpr;
use crate::row::types::DataType;
use crate::sql::bind::{bind_default, bind_new_default, deparse, print};
use crate::sql::catalog::descriptor::ColumnDescriptor;
use crate::sql::execute::planned::PlanFacts;
use crate::sql::parse::ast::{Expr, ExprKind, Literal};
use crate::sql::statement::context::ExecContext;

/// Returns the text of a column's default, or `None` if it is NULL.
pub(super) async fn text(
    expr: &Expr,
    column: &ColumnDescriptor,
    context: &ExecContext,
) -> Result<Option<String>, SqlError> {
    if let Some(position) = expr.subquery_position() {
        let message = "cannot use subquery in DEFAULT expression";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
    }
    if let Some(names) = expr.column_references().first() {
        let message = "cannot use column reference in DEFAULT expression";
        let position = names.first().map_or(expr.position, |name| name.position);
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
    }
    // With a modifier, PostgreSQL stores the conversion of NULL.
    let has_modifier = matches!(column.ty, DataType::Varchar(Some(_)) | DataType::Char(Some(_)));
    if is_null(expr) && !has_modifier {
        return Ok(None);
    }
    let facts = PlanFacts::of(context).await?;
    let bind = |text: &str| bind_default(text, &column.ty, &column.name, &facts);
    let text = match printed(expr, column, &facts)? {
        Some(text) => text,
        None => deparse::default_text(expr, &column.ty, &facts)?,
    };
    bind(&text).map_err(|mut error| {
        error.message = error.message.replace(" but expression ", " but default expression ");
        error.position = None;
        error
    })?;
    Ok(Some(text))
}

/// Whether an expression is NULL, perhaps with a cast.
fn is_null(expr: &Expr) -> bool {
    let mut expr = expr;
    while let ExprKind::Cast { operand, .. } = &expr.kind {
        expr = operand;
    }
    expr.kind == ExprKind::Literal(Literal::Null)
}

/// Returns the text of an expression that consists of several parts. Returns `None` for a single value, and if the text
/// would have another meaning.
fn printed(
    expr: &Expr,
    column: &ColumnDescriptor,
    facts: &PlanFacts,
) -> Result<Option<String>, SqlError> {
    let is_number =
        |expr: &Expr| matches!(expr.kind, ExprKind::Literal(Literal::Number(_) | Literal::Bool(_)));
    let is_single = match &expr.kind {
        // PostgreSQL prints a larger number as a string with its type.
        ExprKind::Literal(Literal::Number(text)) => {
            text.parse::<i64>().is_err() || text.parse::<i32>().is_ok()
        }
        ExprKind::Literal(_) => true,
        ExprKind::Unary { operand, .. } => is_number(operand),
        ExprKind::Function(call) => call.bare,
        _ => false, // several parts
    };
    if is_single {
        return Ok(None);
    }
    let bound = bind_new_default(expr, &column.ty, facts)?;
    // Relations and user-defined types are stored with their numbers.
    let mut has_numbers = false;
    bound.walk(&mut |part| {
        has_numbers |= match part {
            BoundExpr::Cast { to, .. } | BoundExpr::Const(_, to) => is_numbered(to),
            _ => false, // contains no type
        };
    });
    if has_numbers {
        return Ok(None);
    }
    let Ok(text) = print::printed(&bound, &[], false) else { return Ok(None) };
    let again = crate::sql::parse::parse_expression(&text)
        .and_then(|parsed| bind_new_default(&parsed, &column.ty, facts));
    Ok(again.is_ok_and(|again| comparable(again) == comparable(bound)).then_some(text))
}

fn is_numbered(ty: &DataType) -> bool {
    let element = ty.element();
    matches!(
        element.as_ref().unwrap_or(ty),
        DataType::Regclass
            | DataType::Regtype
            | DataType::Regproc
            | DataType::Regnamespace
            | DataType::Regrole
    )
}

/// Marks all casts as explicit ones. The difference only matters for types with a maximum length.
fn comparable(mut expr: BoundExpr) -> BoundExpr {
    mark(&mut expr);
    expr
}

fn mark(expr: &mut BoundExpr) {
    if let BoundExpr::Cast { to, explicit, .. } = expr
        && to.typmod() == -1
    {
        *explicit = true;
    }
    expr.children_mut().into_iter().for_each(mark);
}
