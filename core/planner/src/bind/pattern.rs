//! Binds LIKE, ILIKE and SIMILAR TO.

use super::binder::{Binder, Typed};
use super::operator::is_textual;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, LikeKind};
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, FunctionId};
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType};

/// The OIDs of `similar_to_escape` with one and with two parameters.
const SIMILAR_TO_ESCAPE: [u32; 2] = [1987, 1986];

/// Returns the regular expression for a pattern of SIMILAR TO.
fn similar_to(pattern: Expr, escape: Option<Expr>) -> Expr {
    let id = SIMILAR_TO_ESCAPE[usize::from(escape.is_some())];
    match functions::by_id(FunctionId(id)) {
        Some(function) => {
            let args = std::iter::once(pattern).chain(escape).collect();
            Expr::call(function, args, DataType::Text)
        }
        None => pattern, // never: the table of functions contains it
    }
}

impl Binder<'_> {
    /// Binds `operand [NOT] LIKE pattern [ESCAPE escape]`, and the same for ILIKE and SIMILAR TO.
    pub(super) fn like(
        &mut self,
        kind: LikeKind,
        negated: bool,
        [operand, pattern]: [&ast::Expr; 2],
        escape: Option<&ast::Expr>,
        position: u32,
    ) -> Result<Expr, SqlError> {
        let value = self.expr(operand)?;
        let pattern = self.expr(pattern)?;
        let op = kind.operator(negated);

        // A user-defined operator replaces the built-in match.
        let is_plain = kind != LikeKind::SimilarTo && escape.is_none();
        let text = Typed::new(Expr::Column(0), DataType::Text, position);
        if self.implies_operator(op, [&value, if is_plain { &pattern } else { &text }], position) {
            let pattern =
                if is_plain { pattern } else { self.escaped_pattern(kind, pattern, escape)? };
            let test = self.implied_operator(op, [&value, &pattern], position)?;
            return test.map(|test| test.expr).ok_or_else(|| SqlError::unsupported("this pattern"));
        }
        if value.ty == DataType::Bytea && kind == LikeKind::Like {
            if let Some(escape) = escape {
                return Err(SqlError::unsupported("ESCAPE for bytea").at(escape.position));
            }
            return Ok(self.binary_typed(op, value, pattern, operand.position)?.expr);
        }

        // Match as text. A `citext` value ignores case.
        let value = self.textual(value)?;
        let pattern = self.textual(pattern)?;
        let ignores_case = value.ty.oid() == oid::CITEXT;
        self.trace_operator((position, None), op, value.ty.oid());
        let collation = self.common_collation([&value, &pattern])?;
        let pattern = self.coerce(pattern, &DataType::Text)?.expr;
        let escape = escape.map(|escape| self.text(escape)).transpose()?;
        let expr = Box::new(self.matched(value)?);

        // SIMILAR TO becomes a regular expression.
        if kind == LikeKind::SimilarTo {
            let pattern = Box::new(similar_to(pattern, escape));
            return self.collated_pattern(
                Expr::Regex { expr, pattern, negated, case_insensitive: ignores_case },
                &collation,
            );
        }
        let pattern = Box::new(pattern);
        let escape = escape.map(Box::new);
        let case_insensitive = ignores_case || kind == LikeKind::ILike;
        self.collated_pattern(
            Expr::Like { expr, pattern, escape, negated, case_insensitive },
            &collation,
        )
    }

    /// Returns the operand that an operator gets for SIMILAR TO, or for LIKE with ESCAPE.
    fn escaped_pattern(
        &mut self,
        kind: LikeKind,
        pattern: Typed,
        escape: Option<&ast::Expr>,
    ) -> Result<Typed, SqlError> {
        let name = if kind == LikeKind::SimilarTo { "similar_to_escape" } else { "like_escape" };
        let position = pattern.position;
        let escape = escape.map(|escape| self.expr(escape)).transpose()?;
        self.built_in_call(name, [pattern].into_iter().chain(escape).collect(), position)
    }

    /// Binds the escape character of a pattern.
    fn text(&mut self, expr: &ast::Expr) -> Result<Expr, SqlError> {
        let value = self.expr(expr).and_then(|value| self.textual(value))?;
        Ok(self.coerce(value, &DataType::Text)?.expr)
    }

    /// Returns an operand of a pattern match, cast to `text` unless it is a string already. Fails with 42883 without an implicit cast.
    fn textual(&mut self, value: Typed) -> Result<Typed, SqlError> {
        if !is_textual(&value.ty) {
            if self.cast_for(&value.ty, &DataType::Text, CastContext::Implicit).is_some() {
                return self.coerce(value, &DataType::Text);
            }
            let message = format!("operator does not exist: {} ~~ unknown", value.ty.base_name());
            return Err(SqlError::new(sqlstate::UNDEFINED_FUNCTION, message)
                .at(value.position)
                .hint(super::operator::NO_OPERATOR_HINT));
        }
        Ok(value)
    }
}
