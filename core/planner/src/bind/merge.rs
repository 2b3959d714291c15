//! Binds MERGE as an outer join of the source with the target.

use super::apply::apply_with;
use super::binder::{Binder, Clause};
use super::from::check_duplicates;
use super::insert::target_columns;
use super::names::Relation;
use super::row::only_if;
use super::scope::{ColumnOrigin, Presence};
use super::statement::{BoundJoin, BoundRoot};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

use super::target::filtered;
use crate::catalog::descriptor::TableDescriptor;
use crate::plan::{Field, JoinType, LogicalPlan, MergeAction, ScanSource};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    InsertSource, MergeClause, MergeStatement, MergeVerb, Query, SetBody, TriggerKind,
};
use std::rc::Rc;

impl Binder<'_> {
    pub(super) fn merge_statement(
        &mut self,
        merge: &MergeStatement,
    ) -> Result<(BoundRoot, Vec<Field>), SqlError> {
        self.check_merge_target(merge)?;
        let named = self.target_table(&merge.table, TriggerKind::UPDATE, true)?;
        let table = self.changed_rows(Rc::clone(&named), merge.only)?;
        let mut left = self.bind_from_items(std::slice::from_ref(&merge.source), &|_| None)?;
        // The column at this position is null for a row without a source.
        let marker = merge.clauses.iter().any(|clause| !clause.has_source).then(|| left.width());
        if let Some(width) = marker {
            let exprs = (0..width).map(Expr::Column).chain([Expr::constant(Datum::Bool(true))]);
            left = LogicalPlan::Project { input: Box::new(left), exprs: exprs.collect() };
            self.level()
                .scope
                .columns
                .iter_mut()
                .filter(|column| column.presence == Presence::Always)
                .for_each(|column| column.presence = Presence::Marked(width));
        }

        // Join the source with the target, whose columns follow those of the source.
        let first = left.width();
        let source = self.level().scope.clone();
        let mut target = self.target_scope(&table, merge.alias.as_ref(), first);
        check_duplicates(&target, &source, &merge.source)?;
        self.target.first = first;
        target.set_origin(ColumnOrigin::Merged(first + table.columns.len()));
        self.level().scope.columns.extend_from_slice(&target.columns);
        let both = self.level().scope.clone();
        let mut on =
            Some(self.within(Clause::JoinOn, |binder| binder.condition(&merge.on, "JOIN/ON"))?);
        self.detach(&mut on)?;
        let right = Box::new(LogicalPlan::Scan {
            source: ScanSource::Table(Rc::clone(&table)),
            row_ids: true,
            alias: merge.alias.as_ref().map(|alias| alias.text.as_str().into()),
        });
        let right = Box::new(filtered(
            filtered(*right, super::target::only(&table, merge.only)),
            self.protect_scan(&Relation::Table(Rc::clone(&table)), false)?,
        ));
        let plan = LogicalPlan::Join {
            kind: if marker.is_some() { JoinType::Full } else { JoinType::Left },
            left: Box::new(left),
            right,
            on,
            lateral: Vec::new(),
        };

        // Bind each WHEN clause. Its scope has only the sides that have a row in its case.
        let mut actions = Vec::new();
        for clause in &merge.clauses {
            self.level().scope = match (clause.has_source, clause.has_target) {
                (true, true) => both.clone(),
                (true, false) => source.clone(),
                (false, _) => target.clone(),
            };
            let mut action = self.merge_action(&named, clause, !merge.returning.is_empty())?;
            if let Some(at) = marker {
                let applies =
                    Expr::IsNull { expr: Box::new(Expr::Column(at)), negated: clause.has_source };
                action.condition = [applies].into_iter().chain(action.condition).reduce(only_if);
            }
            actions.push(action);
        }

        // Add the subqueries of the actions to the plan.
        let plan = apply_with(plan, &mut self.level().subqueries, |applied| {
            for MergeAction { condition, values, .. } in &mut actions {
                let exprs = condition.iter_mut().chain(values.iter_mut().map(|(_, value)| value));
                exprs.for_each(|expr| applied.place_part(expr, true));
            }
        });
        self.level().scope = both;
        let (returning, fields) = self.returning_items(&table, &merge.returning, plan.width())?;
        Ok((BoundRoot::Merge(BoundJoin { table, plan, first }, actions, returning), fields))
    }

    fn check_merge_target(&mut self, merge: &MergeStatement) -> Result<(), SqlError> {
        let kind = match self.relation(&merge.table)? {
            Relation::UserView(_) => Some("views"),
            Relation::Table(table) => table.materialized.as_ref().map(|_| "materialized views"),
            _ => None, // refused below
        };
        if let Some(kind) = kind {
            let message = format!("cannot execute MERGE on relation \"{}\"", merge.table.name());
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                .detail(format!("This operation is not supported for {kind}.")));
        }
        Ok(())
    }

    /// Binds one WHEN clause. `returns` is whether MERGE has RETURNING, so that the policies for SELECT apply to an inserted row.
    fn merge_action(
        &mut self,
        table: &Rc<TableDescriptor>,
        clause: &MergeClause,
        returns: bool,
    ) -> Result<MergeAction, SqlError> {
        let condition = self.where_clause(clause.condition.as_ref())?;
        // Require the privilege, and add the checks of the policies. `true` marks them as checks of a matched row.
        match clause.verb {
            MergeVerb::Nothing => {}
            MergeVerb::Delete => self.protect_action(table, privilege::DELETE, true)?,
            MergeVerb::Update(_) => self.protect_action(table, privilege::UPDATE, true)?,
            MergeVerb::Insert(_) => drop(self.protect_change(table, privilege::INSERT, returns)?),
        }
        let (event, values) = match &clause.verb {
            MergeVerb::Nothing => (None, Vec::new()),
            MergeVerb::Delete => (Some(TriggerKind::DELETE), Vec::new()),
            MergeVerb::Update(assignments) => {
                (Some(TriggerKind::UPDATE), self.assignments(table, assignments)?)
            }
            MergeVerb::Insert(insert) => {
                let row = match &insert.source {
                    InsertSource::Query(Query { body: SetBody::Values(rows), .. }) => self
                        .insert_values(table, &target_columns(table, self, insert)?, insert, rows)?
                        .concat(),
                    _ => self.defaults_row(table)?,
                };
                (Some(TriggerKind::INSERT), row.into_iter().enumerate().collect())
            }
        };
        Ok(MergeAction { matched: clause.has_target, condition, event, values })
    }
}
