//! Binds COLLATE with a collation other than C. It is allowed on an item of ORDER BY and on an operand of a comparison.

use super::binder::Binder;
use shardforge_base::error::SqlError;
use shardforge_parser::ast;
use shardforge_parser::ast::ExprKind;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;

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
