//! Derives the collation of an expression from its operands.
//!
//! Only COLLATE introduces a collation, because columns have none. Comparisons and sorts replace a string with a
//! collation of ICU by its sort key. [`Binder::expr`] refuses such a string, so no other construct can ignore its
//! collation.
//!
//! # Source
//!
//! PostgreSQL 15, "Collation Support": the rules for explicit derivation.

use std::rc::Rc;

use super::binder::{Binder, Typed};
use super::operator::is_textual;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, Name};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;

/// The name in a COLLATE clause, with its position.
pub(super) type Collation = Option<Rc<Name>>;

/// The collations in which strings sort by their bytes.
const BYTE_ORDERS: [&str; 6] = ["default", "C", "POSIX", "C.UTF-8", "C.utf8", "ucs_basic"];

impl Typed {
    /// Returns the value with a collation, if its type can have one.
    pub(super) fn collated(self, collation: Collation) -> Self {
        let is_collatable = |_: &_| is_textual(self.ty.element().as_ref().unwrap_or(&self.ty));
        Self { collation: collation.filter(is_collatable), ..self }
    }

    /// Returns the collation, unless it is the order of bytes.
    fn locale(&self) -> Option<&Name> {
        self.collation.as_deref().filter(|name| !BYTE_ORDERS.contains(&name.text.as_str()))
    }

    /// Fails with 0A000 if the value has a collation of ICU.
    pub(super) fn check_byte_order(&self) -> Result<(), SqlError> {
        let Some(name) = self.locale() else { return Ok(()) };
        Err(SqlError::unsupported(format!("collation \"{}\"", name.text))
            .at(name.position)
            .hint("Use it on an item of ORDER BY or on an operand of a comparison."))
    }
}

impl Binder<'_> {
    /// Binds `operand COLLATE name`. Fails with 42804 if the operand's type has no collations.
    pub(super) fn collate(&mut self, operand: &ast::Expr, name: &Name) -> Result<Typed, SqlError> {
        let operand = self.collatable(operand)?;
        // A literal still gets its type from its context.
        let operand =
            if let Expr::Const(..) = operand.expr { operand } else { self.decided(operand)? };
        let value = operand.collated(Some(Rc::new(name.clone())));
        // Earlier programs stored definitions without this check.
        if value.collation.is_none() && !self.resolver.is_stored() {
            let message = format!("collations are not supported by type {}", value.ty.base_name());
            return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(name.position));
        }
        Ok(value)
    }

    /// Returns the collation of the operands that have one. Fails with 42P21 if two of them differ.
    pub(super) fn common_collation<'v>(
        &self,
        operands: impl IntoIterator<Item = &'v Typed>,
    ) -> Result<Collation, SqlError> {
        let mut operands = operands.into_iter();
        // Earlier programs stored definitions that mix collations. A collation of ICU has precedence in them.
        if self.resolver.is_stored() {
            return Ok(operands.find_map(|operand| operand.locale().and(operand.collation.clone())));
        }
        let mut names = operands.flat_map(|operand| &operand.collation);
        let Some(first) = names.next() else { return Ok(None) };
        let Some(second) = names.find(|name| name.text != first.text) else {
            return Ok(Some(Rc::clone(first)));
        };
        let message = format!(
            "collation mismatch between explicit collations \"{}\" and \"{}\"",
            first.text, second.text
        );
        Err(SqlError::new(sqlstate::COLLATION_MISMATCH, message).at(second.position))
    }

    /// Binds an item of ORDER BY, and returns its [sort key](Self::collation_key).
    pub(super) fn sort_value(&mut self, expr: &ast::Expr) -> Result<Typed, SqlError> {
        let value = self.collatable(expr)?;
        let value = self.decided(value)?;
        self.check_sortable(&value.ty, "ordering", expr.position)?;
        self.collation_key(value)
    }

    /// Returns the sort key of a string with a collation of ICU. Other values do not change.
    pub(super) fn collation_key(&mut self, value: Typed) -> Result<Typed, SqlError> {
        let Some(name) = value.locale() else { return Ok(value) };
        if !is_textual(&value.ty) {
            value.check_byte_order()?;
        }
        let (name, position) = (Expr::constant(Datum::text(&name.text)), value.position);
        let args = vec![self.coerce(value, &DataType::Text)?.expr, name];
        let key = Expr::Call { function: FunctionId::SORT_KEY, args, ty: DataType::Bytea };
        Ok(Typed::new(key, DataType::Bytea, position))
    }
}
