//! Binds COLLATE with a collation other than C. It is allowed on an item of ORDER BY and on an operand of a comparison.

use super::binder::Binder;
use crate::base::error::SqlError;
use crate::row::datum::Datum;
use crate::row::eval::Expr;
use crate::row::functions::FunctionId;
use crate::row::types::DataType;
use crate::sql::parse::ast;
use crate::sql::parse::ast::ExprKind;

/// The operand and the name of the collation, if an expression is such a COLLATE.
pub(super) fn collated(expr: &ast::Expr) -> Option<(&ast::Expr, &str)> {
    let ExprKind::Collate { operand, collation } = &expr.kind else { return None };
    let name = collation.name().text.as_str();
    (!["default", "C", "POSIX", "C.UTF-8", "C.utf8", "ucs_basic"].contains(&name))
        .then_some((operand, name))
}

impl Binder<'_> {
    /// Binds a string and converts it to its sort key.
    pub(super) fn collation_key(&mut self, expr: &ast::Expr, name: &str) -> Result<Expr, SqlError> {
        let value = self.expr(
            collated(expr).filter(|(_, own)| *own == name).map_or(expr, |(operand, _)| operand),
        )?;
        Ok(Expr::Call {
            function: FunctionId::SORT_KEY,
            args: vec![
                self.coerce(value, &DataType::Text)?.expr,
                Expr::constant(Datum::text(name)),
            ],
            ty: DataType::Bytea,
        })
    }
}
