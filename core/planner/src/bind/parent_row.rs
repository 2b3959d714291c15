//! Converts the row of a partition or a child table to the row type of a table above it. The cast is implicit, as in PostgreSQL.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::binder::{Binder, Typed};
use super::local::Locals;
use super::row::part;
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

impl Binder<'_> {
    /// Returns the position in `from` of each field of `to`, if these are the rows of a table and of one of its ancestors.
    #[cold]
    pub(super) fn inherited_fields(&self, from: &DataType, to: &DataType) -> Option<Vec<usize>> {
        let (DataType::Row(from), DataType::Row(to)) = (from, to) else { return None };
        let catalog = self.names.scope()?.catalog;
        let mut open = vec![catalog.table_by_oid(from.oid)?];
        let mut seen = BTreeSet::new();
        while !seen.contains(&to.oid) {
            budget::step();
            let next = open.pop()?;
            open.extend(catalog.parents(next).filter(|parent| seen.insert(parent.oid)));
        }
        budget::search(from.fields.len() * to.fields.len());
        to.fields
            .iter()
            .map(|(name, _)| from.fields.iter().position(|field| field.0 == *name))
            .collect()
    }

    /// Returns a row with the type of an ancestor of its table, or `None` if `to` is no such type.
    #[inline]
    pub(super) fn parent_row(&self, value: &Typed, to: &DataType) -> Option<Typed> {
        let (DataType::Row(_), DataType::Row(ty)) = (&value.ty, to) else { return None };
        let places = self.inherited_fields(&value.ty, to)?;
        let mut locals = Locals::default();
        let row = locals.once(value.clone());
        let items = places.into_iter().map(|at| part(&row, at, row.position).expr).collect();
        let otherwise = Some(Box::new(Expr::Row { ty: Arc::clone(ty), items, is_whole: true }));
        let is_null = Expr::IsNull { expr: Box::new(row.expr), negated: false };
        let branches = vec![(is_null, Expr::Const(Datum::Null, to.clone()))];
        let expr = Expr::Case { operand: None, branches, otherwise };
        Some(locals.around(Typed::new(expr, to.clone(), value.position)))
    }
}
