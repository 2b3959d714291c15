//! Binds system columns.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::binder::{Binder, Typed};
use super::coerce::cast_to;
use super::scope::{ColumnOrigin, Scope, ScopeColumn};
use crate::catalog::authorize::Operation;
use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::snapshot::Catalog;
use crate::plan::{LogicalPlan, ScanSource};
use shardforge_base::auth::privilege;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::Name;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType};

/// The `attnum` of each system column.
const CTID: i16 = -1;
const XMIN: i16 = -2;
const CMIN: i16 = -3;
const XMAX: i16 = -4;
const CMAX: i16 = -5;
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
        let Some(number) = self.system_number(name, qualifiers.is_empty()) else {
            return Ok(None);
        };

        // Find the one table that the qualifiers refer to. Subqueries and views have no system columns.
        let columns = &self.levels[depth].scope.columns;
        budget::search(columns.len());
        let mut found = columns.iter().filter(|column| {
            column.table_oid != 0
                && column.table.is_some()
                && !matches!(column.origin, ColumnOrigin::Derived | ColumnOrigin::View)
                && !(qualifiers.is_empty() && matches!(column.origin, ColumnOrigin::Version(_)))
                && qualifiers
                    .iter()
                    .rev()
                    .zip([&column.table, &column.schema])
                    .all(|(given, qualifier)| qualifier.as_ref() == Some(&given.text))
        });
        let Some(first) = found.next().cloned() else { return Ok(None) };
        if !self.resolver.is_stored() && found.any(|other| other.table != first.table) {
            let message = format!("column reference \"{name}\" is ambiguous");
            return Err(SqlError::new(sqlstate::AMBIGUOUS_COLUMN, message).at(position));
        }
        self.require(first.table_oid, Operation::Column(privilege::SELECT, number));
        if self.trace.is_some() {
            return Ok(Some(self.printed_system_column(depth, &first, number, name)));
        }

        // The value depends on the system column and on the origin of the table's rows.
        let tid = DataType::compound(oid::TID);
        if number == XMIN
            && let Some(expr) = self.stamp(depth, &first, position)
        {
            return Ok(Some(Typed::new(expr, DataType::Xid, position)));
        }
        let (expr, ty) = match (number, first.origin) {
            (TABLE_OID, _) => {
                let Some(value) = self.table_oid(depth, &first, position) else { return Ok(None) };
                (value, DataType::Oid)
            }
            (CTID, ColumnOrigin::Scan(Some(id))) => {
                let args = vec![
                    Expr::constant(Datum::Oid(first.table_oid)),
                    self.found(depth, id, DataType::Bytea, position).expr,
                    Expr::constant(Datum::Bool(self.target.updated == Some((depth, id)))),
                ];
                (Expr::Call { function: FunctionId::ROW_ADDRESS, args, ty: tid.clone() }, tid)
            }
            // A change through a view fails only if it reads this column.
            (CTID, ColumnOrigin::Row) if self.views.within.is_some() => {
                (Expr::Error(SqlError::unsupported("system column \"ctid\" in this place")), tid)
            }
            // The statement is bound again. Until then only the type matters.
            (CTID, ColumnOrigin::Scan(None)) => {
                self.addressed.extend(first.table);
                (Expr::Const(Datum::Null, tid.clone()), tid)
            }
            (CMIN | CMAX, _) => {
                let error = SqlError::unsupported(format!("system column \"{name}\""));
                return Err(error.hint("Use xmin, which changes with each update.").at(position));
            }
            (XMAX, ColumnOrigin::Inserted(existed)) => {
                (self.locker(depth, existed)?, DataType::Xid)
            }
            _ => {
                let what = format!("system column \"{name}\" in this place");
                return Err(SqlError::unsupported(what).at(position));
            }
        };
        Ok(Some(Typed::new(expr, ty, position)))
    }

    /// Returns a system column of the table with the column `first`, in the form for printing.
    fn printed_system_column(
        &mut self,
        depth: usize,
        first: &ScopeColumn,
        number: i16,
        name: &Name,
    ) -> Typed {
        let ty = match number {
            TABLE_OID => DataType::Oid,
            CTID => DataType::compound(oid::TID),
            _ => DataType::Xid,
        };
        let first = self.found(depth, first.index, first.ty.clone(), name.position).expr;
        let args = vec![first, Expr::constant(Datum::text(&name.text))];
        Typed::new(
            Expr::Call { function: FunctionId::SYSTEM_COLUMN, args, ty: ty.clone() },
            ty,
            name.position,
        )
    }

    /// Returns the `attnum` of the system column with a name. `is_bare` means that no table precedes the name.
    /// Returns `None` for other names. A variable of a routine hides a bare `xmin`, `cmin` or `cmax`.
    fn system_number(&self, name: &Name, is_bare: bool) -> Option<i16> {
        Some(match name.text.as_str() {
            "tableoid" => TABLE_OID,
            "ctid" => CTID,
            "xmax" => XMAX,
            "xmin" | "cmin" | "cmax" if is_bare && self.is_variable(std::slice::from_ref(name)) => {
                return None;
            }
            "xmin" => XMIN,
            "cmin" if !self.resolver.is_stored() => CMIN,
            "cmax" if !self.resolver.is_stored() => CMAX,
            _ => return None,
        })
    }

    /// Whether the text belongs to a routine that has a variable with this name.
    pub(super) fn is_variable(&self, names: &[Name]) -> bool {
        self.views.within.is_none()
            && self
                .inlined
                .as_ref()
                .map_or_else(|| self.names.variable(names), |call| call.variable(names))
                .is_some()
    }

    /// Returns `xmin` of the row with the column `first`, or `None` if the row has no stamp.
    fn stamp(&mut self, depth: usize, first: &ScopeColumn, position: u32) -> Option<Expr> {
        let at = match (self.levels[depth].returned, first.origin) {
            (Some((target, at)), _) if target == first.index => at,
            (
                _,
                ColumnOrigin::Scan(Some(at)) | ColumnOrigin::Version(at) | ColumnOrigin::Merged(at),
            ) => at,
            // The next two cases are as for `ctid`.
            (_, ColumnOrigin::Scan(None)) => {
                self.addressed.extend(first.table.clone());
                return Some(Expr::Const(Datum::Null, DataType::Xid));
            }
            (_, ColumnOrigin::Row) if self.views.within.is_some() => {
                return Some(Expr::Error(SqlError::unsupported(
                    "system column \"xmin\" in this place",
                )));
            }
            _ => return None,
        };
        let args = vec![self.found(depth, at, DataType::Bytea, position).expr];
        Some(Expr::Call { function: FunctionId::ROW_STAMP, args, ty: DataType::Xid })
    }

    /// Returns `xmax` of the row that an INSERT returns: 0 for a new row, and the own transaction after DO UPDATE.
    /// `existed` is the position of the column that is true for an updated row. It is `None` without DO UPDATE.
    fn locker(&mut self, depth: usize, existed: Option<usize>) -> Result<Expr, SqlError> {
        let none = Expr::Const(Datum::Oid(0), DataType::Xid);
        let Some(existed) = existed else { return Ok(none) };
        let number = |value| Typed::new(Expr::constant(Datum::Int8(value)), DataType::Int8, 0);
        // `txid_current() % 4294967295 + 1` fits the 32 bits of `xid` and is never 0.
        let transaction_id = self.built_in_call("txid_current", Vec::new(), 0)?;
        let wrapped_id = self.binary_typed("%", transaction_id, number(u32::MAX.into()), 0)?;
        let nonzero_id = cast_to(
            self.binary_typed("+", wrapped_id, number(1), 0)?,
            &DataType::Text,
            CastContext::Explicit,
        )?;
        let branches = vec![(
            self.found(depth, existed, DataType::Bool, 0).expr,
            cast_to(nonzero_id, &DataType::Xid, CastContext::Explicit)?.expr,
        )];
        Ok(Expr::Case { operand: None, branches, otherwise: Some(Box::new(none)) })
    }

    /// Whether the statement reads `ctid` of the table with these columns.
    pub(super) fn is_addressed(&self, scope: &Scope) -> bool {
        scope
            .columns
            .first()
            .and_then(|column| column.table.as_ref())
            .is_some_and(|name| self.addressed.contains(name))
    }

    /// Gives the table in scope its `ctid`, if the plan scans it.
    pub(super) fn address_scan(&mut self, plan: &mut LogicalPlan) {
        match plan {
            LogicalPlan::Filter { input, .. } => self.address_scan(input),
            LogicalPlan::Scan { source: ScanSource::Table(table), row_ids, .. } => {
                *row_ids |= self.levels.last().is_some_and(|level| self.is_addressed(&level.scope));
                self.level()
                    .scope
                    .set_origin(ColumnOrigin::Scan(row_ids.then_some(table.columns.len())));
            }
            _ => {} // no table
        }
    }

    /// Returns the OID of the table or partition that stores the row with the column `first`.
    /// Returns `None` as [`Self::destination`] does.
    fn table_oid(&mut self, depth: usize, first: &ScopeColumn, position: u32) -> Option<Expr> {
        // A table with descendants has a hidden column with the OID.
        let mut columns = self.levels[depth].scope.columns.iter();
        if let Some(oid_column) =
            columns.find(|column| column.table.is_none() && column.schema == first.table).cloned()
        {
            let value = self.found(depth, oid_column.index, oid_column.ty, position).expr;
            return Some(self.if_present(depth, first, value));
        }

        // For a table without partitions, the OID is a constant.
        let catalog = self.names.scope().map(|scope| scope.catalog);
        let table = catalog.and_then(|catalog| catalog.table_by_oid(first.table_oid));
        let Some((catalog, table)) = catalog.zip(table.filter(|table| table.routing().is_some()))
        else {
            return Some(self.if_present(
                depth,
                first,
                Expr::constant(Datum::Oid(first.table_oid)),
            ));
        };

        // A row of an old snapshot can be outside the present bounds of its partition, so only its id shows where it is.
        let is_written = self.levels[depth].returned.is_some_and(|(at, _)| at == first.index);
        match first.origin {
            ColumnOrigin::Scan(Some(id)) | ColumnOrigin::Merged(id) if !is_written => {
                let args = vec![self.found(depth, id, DataType::Bytea, position).expr];
                Some(Expr::Call { function: FunctionId::ROW_TABLE, args, ty: DataType::Oid })
            }
            // As for `ctid`.
            ColumnOrigin::Scan(None) if !is_written => {
                self.addressed.extend(first.table.clone());
                Some(Expr::Const(Datum::Null, DataType::Oid))
            }
            // The statement writes this row.
            _ => {
                let value = self.destination(depth, first, table, catalog, position)?;
                Some(self.if_present(depth, first, value))
            }
        }
    }

    /// Returns the OID of the partition whose bounds contain the row with the column `first`.
    /// Returns `None` if a column of a partition key is not in the scope.
    fn destination(
        &mut self,
        depth: usize,
        first: &ScopeColumn,
        table: &Rc<TableDescriptor>,
        catalog: &Catalog,
        position: u32,
    ) -> Option<Expr> {
        // Only the columns of the partition keys are read. The other ones are null.
        let mut args = vec![Expr::constant(Datum::Null); table.columns.len()];
        let keys = catalog.partition_tree(table).flat_map(|member| {
            member
                .partitioning
                .iter()
                .flat_map(|key| key.key.ordinals(member))
                .filter_map(|at| member.ordinal_in(table, at))
        });
        for at in BTreeSet::from_iter(keys) {
            let attnum = table.columns[at].id as i16 + 1;
            let mut columns = self.levels[depth].scope.columns.iter();
            let key_column = columns
                .find(|column| {
                    (column.table_oid, &column.table, column.attnum)
                        == (table.oid, &first.table, attnum)
                })?
                .clone();
            self.note_column(table.oid, attnum);
            args[at] = self.found(depth, key_column.index, key_column.ty, position).expr;
        }
        args.insert(0, Expr::constant(Datum::Oid(table.oid)));
        Some(Expr::Call { function: FunctionId::PARTITION_OF, args, ty: DataType::Oid })
    }
}

/// Returns the first column of the table and the name of a system column in the form for printing.
pub(super) fn system_name(expr: &Expr) -> Option<(&Expr, &str)> {
    let Expr::Call { function: FunctionId::SYSTEM_COLUMN, args, .. } = expr else { return None };
    let [first, Expr::Const(name, _)] = &args[..] else { return None };
    Some((first, name.as_str()?))
}
