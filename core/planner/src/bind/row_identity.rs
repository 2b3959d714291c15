//! Binds the clauses that need the ids of rows: the query of a cursor, WHERE CURRENT OF and TABLESAMPLE.

use super::binder::{Binder, Clause, Typed};
use super::coerce::cast_to;
use super::scope::ColumnOrigin;
use super::select::Items;
use super::target::filtered;
use crate::catalog::descriptor::TableDescriptor;
use crate::plan::{Field, LogicalPlan};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, Distinct, ExprKind, Name, Query, Select, TableRef};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions::FunctionId;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType};

impl Binder<'_> {
    /// Returns the OID of the first table in scope and the position of its row id. Returns `None` if it is no table, or if
    /// the statement must be bound again to get the id.
    fn first_row_id(&mut self) -> Option<(u32, usize)> {
        let first = self.level().scope.columns.first()?.clone();
        let ColumnOrigin::Scan(id) = first.origin else { return None };
        self.addressed.extend(first.table);
        Some((first.table_oid, id?))
    }

    /// Adds the ids of the locked rows to the result of a cursor, or else that of the row of its only table.
    pub(super) fn add_row_ids(&mut self, select: &Select, items: &mut Items) {
        let mut ids = Vec::from_iter(
            self.level().scope.locked.iter().map(|locked| (locked.table.oid, locked.column)),
        );
        let column = if ids.is_empty() { Field::ROW_ID } else { Field::LOCKED_ROW_ID };
        if let ([], [TableRef::Table { .. }], Distinct::No) =
            (&ids[..], &select.from[..], &select.distinct)
        {
            ids.extend(self.first_row_id());
        }
        for (table_oid, at) in ids {
            items.values.push(Typed::new(Expr::Column(at), DataType::Bytea, 0));
            items.fields.push(Field {
                collation: None,
                name: String::new(),
                ty: DataType::Bytea,
                table_oid,
                column,
                rules: Default::default(),
            });
        }
    }

    /// Restricts the rows of UPDATE or DELETE to the current row of a cursor, if the statement names one.
    /// `joined` and the result are the plan that finds the rows, and the position of the table's first column in them.
    pub(super) fn current_of(
        &mut self,
        cursor: Option<&Name>,
        table: &TableDescriptor,
        joined: Option<(LogicalPlan, usize)>,
    ) -> Result<Option<(LogicalPlan, usize)>, SqlError> {
        let Some(cursor) = cursor else { return Ok(joined) };
        if !self.target.views.is_empty() || self.target.instead.is_some() {
            return Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "WHERE CURRENT OF on a view is not implemented",
            ));
        }
        if !self.is_statement || table.columns.is_empty() {
            return Err(SqlError::unsupported("WHERE CURRENT OF in this place"));
        }
        // Called for its effect: it requests the row id, so the statement is bound again with it.
        self.first_row_id();
        let Some((plan, first)) = joined else { return Ok(None) };

        // If the name is that of a `refcursor` variable, its value names the cursor.
        let mut name = Expr::constant(Datum::text(&cursor.text));
        if self.names.variable(std::slice::from_ref(cursor)).is_some() {
            let variable = ast::Expr {
                kind: ExprKind::Column(vec![cursor.clone()]),
                position: cursor.position,
            };
            let scope = std::mem::take(&mut self.level().scope);
            let value = self.expr(&variable)?;
            self.level().scope = scope;
            if value.ty.oid() == oid::REFCURSOR {
                name = cast_to(value, &DataType::Text, CastContext::Explicit)?.expr;
            }
        }

        // Keep only the row whose address is that of the cursor's current row.
        let call = |function, args| Expr::Call { function, args, ty: DataType::compound(oid::TID) };
        let table_oid = Expr::constant(Datum::Oid(table.oid));
        let id = Expr::Column(first + table.columns.len());
        let address = call(
            FunctionId::ROW_ADDRESS,
            vec![table_oid.clone(), id, Expr::constant(Datum::Bool(false))],
        );
        let condition = Expr::compare(
            CompareOp::Eq,
            address,
            call(FunctionId::CURRENT_OF, vec![name, table_oid]),
        );
        Ok(Some((filtered(plan, Some(condition)), first)))
    }

    /// Keeps each row of the table in scope with the probability of TABLESAMPLE.
    /// `query.sample` has the percentage, and then the seed of REPEATABLE if there is one. Neither can read the table's columns.
    pub(super) fn sampled(
        &mut self,
        plan: LogicalPlan,
        query: &Query,
    ) -> Result<LogicalPlan, SqlError> {
        let scope = std::mem::take(&mut self.level().scope);
        let has_seed = 1 < query.sample.len();
        if !scope.columns.iter().any(|column| matches!(column.origin, ColumnOrigin::Scan(_))) {
            let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        let mut args = Vec::new();
        for arg in &query.sample {
            let value = self.within(Clause::Where, |binder| binder.expr(arg))?;
            args.push(self.coerce(value, &DataType::Float8)?.expr);
        }
        self.level().scope = scope;
        if has_seed {
            args.push(
                self.first_row_id()
                    .map_or(Expr::Const(Datum::Null, DataType::Bytea), |(_, at)| Expr::Column(at)),
            );
        }
        let mut predicate = Expr::Call {
            function: FunctionId::SAMPLES[usize::from(has_seed)],
            args,
            ty: DataType::Bool,
        };
        let width = plan.width();
        let input = Box::new(self.apply_subqueries(plan, &mut [&mut predicate]));
        Ok(LogicalPlan::Filter { input, predicate }.trimmed(width))
    }
}
