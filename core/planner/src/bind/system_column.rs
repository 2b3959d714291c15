//! Binds system columns.

use std::collections::BTreeSet;

use super::binder::{Binder, Typed};
use super::scope::{ColumnOrigin, ScopeColumn};
use crate::catalog::authorize::Operation;
use shardforge_base::auth::privilege;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::Name;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;

/// The `attnum` of `tableoid`.
const TABLE_OID: i16 = -6;

impl Binder<'_> {
    /// Returns the value of a system column of a table in level `depth`, or `None` if the name refers to none.
    pub(super) fn system_column(
        &mut self,
        depth: usize,
        names: &[Name],
        position: u32,
    ) -> Result<Option<Typed>, SqlError> {
        let Some((name, qualifiers)) = names.split_last() else { return Ok(None) };
        let number = match name.text.as_str() {
            "tableoid" => TABLE_OID,
            _ => return Ok(None),
        };
        let columns = &self.levels[depth].scope.columns;
        budget::search(columns.len());
        let mut found = columns.iter().filter(|own| {
            own.table_oid != 0
                && own.table.is_some()
                && !matches!(own.origin, ColumnOrigin::Derived | ColumnOrigin::View)
                && qualifiers
                    .iter()
                    .rev()
                    .zip([&own.table, &own.schema])
                    .all(|(given, own)| own.as_ref() == Some(&given.text))
        });
        let Some(first) = found.next().cloned() else { return Ok(None) };
        if !self.resolver.is_stored() && found.any(|other| other.table != first.table) {
            let message = format!("column reference \"{name}\" is ambiguous");
            return Err(SqlError::new(sqlstate::AMBIGUOUS_COLUMN, message).at(position));
        }
        self.require(first.table_oid, Operation::Column(privilege::SELECT, number));
        let value = self.table_oid(depth, &first, position);
        Ok(value
            .map(|expr| Typed::new(self.if_present(depth, &first, expr), DataType::Oid, position)))
    }

    /// Returns the OID of the table or partition that stores the row with the column `first`.
    fn table_oid(&mut self, depth: usize, first: &ScopeColumn, position: u32) -> Option<Expr> {
        let mut columns = self.levels[depth].scope.columns.iter();
        if let Some(own) =
            columns.find(|own| own.table.is_none() && own.schema == first.table).cloned()
        {
            return Some(self.found(depth, own.index, own.ty, position).expr);
        }
        let oid = Expr::Const(Datum::Oid(first.table_oid), DataType::Oid);
        let Some(catalog) = self.names.scope().map(|scope| scope.catalog) else { return Some(oid) };
        let Some(table) =
            catalog.table_by_oid(first.table_oid).filter(|own| own.partitioning.is_some())
        else {
            return Some(oid);
        };
        let mut args = vec![Expr::constant(Datum::Null); table.columns.len()];
        let keys = catalog.partition_tree(table).flat_map(|own| {
            own.partitioning
                .iter()
                .flat_map(|key| key.key.ordinals(own))
                .filter_map(|at| own.ordinal_in(table, at))
        });
        for at in BTreeSet::from_iter(keys) {
            let attnum = table.columns[at].id as i16 + 1;
            let mut columns = self.levels[depth].scope.columns.iter();
            let own = columns
                .find(|own| {
                    (own.table_oid, &own.table, own.attnum) == (table.oid, &first.table, attnum)
                })?
                .clone();
            self.note_column((table.oid, attnum));
            args[at] = self.found(depth, own.index, own.ty, position).expr;
        }
        args.insert(0, oid);
        Some(Expr::Call { function: FunctionId::PARTITION_OF, args, ty: DataType::Oid })
    }
}
