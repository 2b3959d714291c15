//! Binds UPDATE, DELETE and RETURNING.

use std::rc::Rc;

use super::apply::has_subquery;
use super::binder::{Binder, COMPUTED_BASE, Clause};
use super::from::check_duplicates;
use super::names::Relation;
use super::row::only_if;
use super::scope::{ColumnOrigin, Presence, Scope, ScopeColumn};
use super::statement::{BoundChange, BoundJoin, BoundModify, BoundRoot};
use super::target::only;
use super::target::{TargetPart, both, filtered};
use crate::catalog::descriptor::TableDescriptor;
use crate::plan::{Field, JoinType, LogicalPlan, RowOutput, ScanSource};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    self, Assignment, Delete, ExprKind, ObjectName, ReturnedVersion, Returning, TableAlias,
    TableRef, TriggerKind, Update,
};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

impl Binder<'_> {
    /// Binds an UPDATE.
    pub(super) fn update(&mut self, update: &Update) -> Result<(BoundRoot, Vec<Field>), SqlError> {
        // Find out whether the statement may read the target rows. Row security depends on that.
        let is_constant = |assignment: &Assignment| {
            assignment.subscripts.is_empty()
                && matches!(
                    assignment.value.kind,
                    ExprKind::Literal(_) | ExprKind::Param(_) | ExprKind::Default
                )
        };
        let reads = update.filter.is_some()
            || !update.returning.is_empty()
            || !update.from.is_empty()
            || !update.assignments.iter().all(is_constant);

        // Resolve the target, and join it with the tables of FROM.
        let table = self.target_table(&update.table, TriggerKind::UPDATE, reads)?;
        let table = self.changed_rows(table, update.only)?;
        self.target.filter =
            self.target.filter.take().or(only(&table, update.only && self.target.views.is_empty()));
        self.target.guard = self.protect_change(&table, privilege::UPDATE, reads)?;
        let joined = self.modify_scope(&table, update.alias.as_ref(), &update.from)?;
        let joined = self.current_of(update.current_of.as_ref(), &table, joined)?;

        // Bind SET and WHERE.
        let mut assignments = self.assignments(&table, &update.assignments)?;
        let mut new_values: Vec<&mut Expr> =
            assignments.iter_mut().map(|(_, value)| value).collect();
        let source =
            self.rows_to_change(&table, joined, update.filter.as_ref(), &mut new_values)?;

        // `ctid` is derived from the key. If the statement may change that, RETURNING cannot take it from the scan.
        if table.has_parts()
            || table.primary().into_iter().flat_map(|key| key.ordinals(&table)).any(|at| {
                !table.triggers.is_empty()
                    || table.columns[at].is_computed()
                    || assignments.iter().any(|(ordinal, _)| *ordinal == at)
            })
        {
            // The columns of the target come first. FROM can name its table again.
            let columns = &mut self.level().scope.columns;
            let target = columns.first().and_then(|column| column.table.clone());
            for column in columns.iter_mut().filter(|column| {
                column.table == target && matches!(column.origin, ColumnOrigin::Scan(_))
            }) {
                column.origin = ColumnOrigin::Row;
            }
        }
        self.target.updated =
            Some((self.levels.len() - 1, self.target.first + table.columns.len()));
        let (returning, fields) =
            self.returning_items(&table, &update.returning, source.width())?;
        self.target.updated = None;
        Ok((BoundRoot::Update { source, assignments, returning }, fields))
    }

    /// Binds a DELETE.
    pub(super) fn delete(&mut self, delete: &Delete) -> Result<(BoundRoot, Vec<Field>), SqlError> {
        let reads =
            delete.filter.is_some() || !delete.returning.is_empty() || !delete.using.is_empty();
        let table = self.target_table(&delete.table, TriggerKind::DELETE, reads)?;
        let table = self.changed_rows(table, delete.only)?;
        self.target.filter =
            self.target.filter.take().or(only(&table, delete.only && self.target.views.is_empty()));
        self.target.guard = self.protect_change(&table, privilege::DELETE, reads)?;
        let joined = self.modify_scope(&table, delete.alias.as_ref(), &delete.using)?;
        let joined = self.current_of(delete.current_of.as_ref(), &table, joined)?;
        let source = self.rows_to_change(&table, joined, delete.filter.as_ref(), &mut [])?;
        let (returning, fields) =
            self.returning_items(&table, &delete.returning, source.width())?;
        Ok((BoundRoot::Delete { source, returning }, fields))
    }

    /// Binds WHERE of an UPDATE or DELETE, and returns the source of the rows that the statement changes.
    ///
    /// `joined` is the result of [`Self::modify_scope`]. `new_values` are the values of SET. Their subqueries become part of the source.
    fn rows_to_change(
        &mut self,
        table: &Rc<TableDescriptor>,
        joined: Option<(LogicalPlan, usize)>,
        filter: Option<&ast::Expr>,
        new_values: &mut [&mut Expr],
    ) -> Result<BoundChange, SqlError> {
        let table = Rc::clone(table);

        // A plan that is already built gets the condition and the subqueries as further operators.
        if let Some((plan, first)) = joined {
            let plan = self.filter(plan, filter)?;
            let plan = self.apply_subqueries(plan, new_values);
            return Ok(BoundChange::Join(BoundJoin { table, plan, first }));
        }

        // Otherwise one scan of the table suffices. Its condition consists of the policies, the restriction of a view or of ONLY, and WHERE.
        let mut filter = both(
            both(self.target.guard.take(), self.target.filter.take()),
            self.where_clause(filter)?,
        );
        let values = new_values.iter_mut().map(|expr| &mut **expr).collect();
        // The scan applies a condition without subqueries, so all its rows need the values.
        let filter_with_subquery = filter.as_mut().filter(|filter| has_subquery(filter));
        let subqueries = self.subqueries_over(table.columns.len(), filter_with_subquery, values);
        let alias = self.level().scope.alias_of(&table.name);
        Ok(BoundChange::Scan(BoundModify { table, alias, subqueries, filter }))
    }

    /// Binds the condition of WHERE, if there is one.
    pub(super) fn where_clause(
        &mut self,
        filter: Option<&ast::Expr>,
    ) -> Result<Option<Expr>, SqlError> {
        match filter {
            Some(filter) => {
                Ok(Some(self.within(Clause::Where, |binder| binder.condition(filter, "WHERE"))?))
            }
            None => Ok(None),
        }
    }

    /// Returns the table that a statement changes, and sets `self.target`. `event` is the statement as a bit of [`TriggerKind`].
    /// `reads` is whether the statement may read the rows. Fails with 42809 or 42501 for a relation that cannot be changed.
    pub(super) fn target_table(
        &mut self,
        name: &ObjectName,
        event: u8,
        reads: bool,
    ) -> Result<Rc<TableDescriptor>, SqlError> {
        let table = match self.relation(name)? {
            Relation::Table(table) if table.materialized.is_some() => Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("cannot change materialized view \"{}\"", table.name),
            )),
            Relation::Table(table) => {
                self.bind_indexes(&table)?;
                self.target = TargetPart { oid: table.oid, ..TargetPart::default() };
                Ok(table)
            }
            Relation::Sequence(_) => Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("cannot change sequence \"{}\"", name.name()),
            )),
            Relation::View { name: view, .. } => {
                let message = format!("permission denied: \"{view}\" is a system catalog");
                let state = sqlstate::INSUFFICIENT_PRIVILEGE;
                Err(SqlError::new(state, message).at(name.position()))
            }
            Relation::UserView(view) => self.target_view(view, event, reads),
            Relation::Other(what, _) => {
                let message = format!("\"{}\" is {what}", name.name());
                let state = sqlstate::WRONG_OBJECT_TYPE;
                Err(SqlError::new(state, message).at(name.position()))
            }
        };
        if self.is_in_body() {
            self.target.former = Some(self.former_target(name));
        }
        table
    }

    /// Sets the scope of a statement that changes a table. With other tables, returns the join with them, and the
    /// position of the changed table's first column in its rows.
    fn modify_scope(
        &mut self,
        table: &Rc<TableDescriptor>,
        alias: Option<&TableAlias>,
        others: &[TableRef],
    ) -> Result<Option<(LogicalPlan, usize)>, SqlError> {
        if let Some(column) = alias.and_then(|alias| alias.columns.first()) {
            return Err(SqlError::unsupported("column aliases here").at(column.position));
        }
        let alias = alias.map(|alias| &alias.name);
        let mut scope = self.target_scope(table, alias, 0);

        // Build the scan of the target. Without other tables or a use of `ctid`, no plan is needed here.
        let target = match self.target.instead.clone() {
            Some(view) => self.user_view(&view, None, &mut scope)?,
            None if others.is_empty() && !self.is_addressed(&scope) => {
                scope.set_origin(ColumnOrigin::Scan(None));
                self.level().scope = scope;
                return Ok(None);
            }
            None => LogicalPlan::Scan {
                source: ScanSource::Table(Rc::clone(table)),
                row_ids: true,
                alias: scope.alias_of(&table.name),
            },
        };
        let target = filtered(target, both(self.target.guard.take(), self.target.filter.take()));
        let [other] = others else {
            scope.set_origin(ColumnOrigin::Scan(Some(table.columns.len())));
            // With several other tables the target comes first, because the conditions usually join each of them with it.
            // Their expressions must not refer to it, so its columns are hidden while they are bound.
            self.level().scope.columns = scope
                .columns
                .iter()
                .map(|column| ScopeColumn {
                    index: ScopeColumn::NOWHERE,
                    table_oid: 0,
                    ..column.unnamed()
                })
                .collect();
            let plan = self.join_items(Some(target), others, &|_| None)?;
            self.level().scope.columns.splice(..scope.columns.len(), scope.columns);
            return Ok(Some((plan, 0)));
        };

        // With one other table the target is the right side, so that its index can find the matching rows.
        let left = self.bind_from_items(std::slice::from_ref(other), &|_| None)?;
        let mut added = std::mem::take(&mut self.level().scope);
        check_duplicates(&scope, &added, other)?;
        let first = left.width();
        scope = self.target_scope(table, alias, first);
        self.target.first = first;
        scope.set_origin(ColumnOrigin::Scan(Some(first + table.columns.len())));
        scope.columns.append(&mut added.columns);
        self.level().scope = Scope { columns: scope.columns, locked: Vec::new() };
        let left = Box::new(left);
        let right = Box::new(target);
        let kind = JoinType::Inner;
        let on = None;
        let lateral = Vec::new();
        Ok(Some((LogicalPlan::Join { kind, left, right, on, lateral }, first)))
    }

    /// Adds `old` or `new` to the scope, for rows in which its columns begin at `first`. A table or a variable with that name hides it.
    fn add_version(
        &mut self,
        table: &Rc<TableDescriptor>,
        version: &ReturnedVersion,
        first: usize,
    ) -> Result<(), SqlError> {
        let name = &version.name;
        let is_taken = self.level().scope.has_table(None, &name.text);
        if !version.is_given && (is_taken || self.is_variable(std::slice::from_ref(name))) {
            return Ok(());
        } else if is_taken {
            let message = format!("table name \"{name}\" specified more than once");
            return Err(SqlError::new(sqlstate::DUPLICATE_ALIAS, message).at(name.position));
        }
        let mut scope = self.target_scope(table, Some(name), first);
        // Two columns follow those of the table: a marker that is null if this version does not exist, and the version's stamp.
        let marker = first + table.columns.len();
        scope.set_origin(ColumnOrigin::Version(marker + 1));
        let level = self.level();
        for column in scope.columns {
            if let Some(at) = column.index.checked_sub(COMPUTED_BASE)
                && column.index < ScopeColumn::NOWHERE
            {
                level.computed[at] = only_if(Expr::Column(marker), level.computed[at].clone());
            }
            // With `merged`, only a qualified name such as `old.a` finds the column.
            level.scope.columns.push(ScopeColumn {
                merged: true,
                presence: Presence::Marked(marker),
                ..column
            });
        }
        Ok(())
    }

    /// Binds RETURNING over the columns in scope, which are among the first `width`.
    /// The output also has the conditions of WITH CHECK OPTION. It is `None` if there are neither items nor such conditions.
    pub(super) fn returning_items(
        &mut self,
        table: &Rc<TableDescriptor>,
        Returning { items, versions }: &Returning,
        width: usize,
    ) -> Result<(Option<Box<RowOutput>>, Vec<Field>), SqlError> {
        if items.is_empty() && self.target.checks.is_empty() {
            return Ok((None, Vec::new()));
        }

        // Add the old and new versions of the row to the scope. Their columns follow the first `width`.
        for version in versions {
            // Column `width` is the stamp of the row. Each version then has the table's columns, a marker and its own stamp.
            self.add_version(
                table,
                version,
                width + 1 + usize::from(version.is_new) * (table.columns.len() + 2),
            )?;
        }
        self.level().returned = Some((self.target.first, width));

        // Bind the output values. Their subqueries are detached from the plan.
        let has_values = !items.is_empty();
        let items = self.items(items, Clause::Returning)?;
        let mut exprs = Vec::new();
        let mut fields = items.fields;
        for (value, field) in items.values.into_iter().zip(&mut fields) {
            let value = self.decided(value)?;
            field.ty = value.ty.clone();
            exprs.push(value.expr);
        }
        self.detach(&mut exprs)?;
        assert!(fields.iter().all(|field| field.ty != DataType::Unknown));
        let checks = std::mem::take(&mut self.target.checks);
        let first = self.target.first;
        let reads_versions =
            self.level().named.iter().any(|entry| (width..COMPUTED_BASE).contains(&entry.0))
                || !versions.is_empty();
        let output = RowOutput {
            versions: reads_versions.then_some(width),
            values: has_values.then_some(exprs),
            checks,
            table: Rc::clone(table),
            first,
        };
        Ok((Some(Box::new(output)), fields))
    }
}
