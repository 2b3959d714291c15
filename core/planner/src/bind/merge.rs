//! Binds MERGE as an outer join of the source with the target.

use super::apply::apply_with;
use super::binder::{Binder, Clause, Typed};
use super::from::check_duplicates;
use super::insert::target_columns;
use super::names::Relation;
use super::row::only_if;
use super::scope::{ColumnOrigin, Presence, Scope};
use super::statement::{BoundJoin, BoundRoot};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

use super::target::{both, filtered, only};
use super::updatable::MERGE;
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
        let events =
            merge.clauses.iter().filter_map(event_of).fold(MERGE, |all, event| all | event);
        let target = self.target_table(&merge.table, events, true)?;
        self.target.is_merge = true;
        // The table below a view includes its descendants, but an action only has the columns of the table itself.
        let stored = self.names.scope().and_then(|scope| scope.catalog.table_by_oid(target.oid));
        let named = Rc::clone(stored.filter(|_| target.is_family()).unwrap_or(&target));
        let table = self.changed_rows(target, merge.only)?;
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
        let right = Box::new(self.merge_target(&table, merge, &mut target)?);
        self.level().scope.columns.extend_from_slice(&target.columns);
        let joined = self.level().scope.clone();
        let mut on =
            Some(self.within(Clause::JoinOn, |binder| binder.condition(&merge.on, "JOIN/ON"))?);
        self.detach(&mut on)?;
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
                (true, true) => joined.clone(),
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
        self.level().scope = joined;
        // The stamp of the row follows the plan's columns. Each version then has the table's columns, a marker and a stamp.
        let old_marker = plan.width() + 1 + table.columns.len();
        self.level().merged_versions = Some([old_marker, old_marker + 2 + table.columns.len()]);
        let (returning, fields) = self.returning_items(&table, &merge.returning, plan.width())?;
        Ok((BoundRoot::Merge(BoundJoin { table, plan, first }, actions, returning), fields))
    }

    fn check_merge_target(&mut self, merge: &MergeStatement) -> Result<(), SqlError> {
        if matches!(self.relation(&merge.table)?, Relation::Table(table) if table.materialized.is_some())
        {
            let message = format!("cannot execute MERGE on relation \"{}\"", merge.table.name());
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                .detail("This operation is not supported for materialized views."));
        }
        Ok(())
    }

    /// Returns the rows that the source can match. Each ends with its id, or with TRUE in a view with INSTEAD OF triggers.
    fn merge_target(
        &mut self,
        table: &Rc<TableDescriptor>,
        merge: &MergeStatement,
        scope: &mut Scope,
    ) -> Result<LogicalPlan, SqlError> {
        let rows = match self.target.instead.clone() {
            Some(view) => {
                let input = Box::new(self.user_view(&view, None, scope)?);
                let columns = (0..table.columns.len()).map(Expr::Column);
                let exprs = columns.chain([Expr::constant(Datum::Bool(true))]).collect();
                LogicalPlan::Project { input, exprs }
            }
            None => LogicalPlan::Scan {
                source: ScanSource::Table(Rc::clone(table)),
                row_ids: true,
                alias: merge.alias.as_ref().map(|alias| alias.text.as_str().into()),
            },
        };
        let shown =
            self.target.filter.take().or(only(table, merge.only && self.target.views.is_empty()));
        Ok(filtered(rows, both(self.protect_matched()?, shown)))
    }

    /// Binds `merge_action()`. The action follows from the versions that the row has.
    pub(super) fn action_name(&mut self, position: u32) -> Result<Typed, SqlError> {
        let Some(depth) = self.levels.iter().rposition(|level| level.merged_versions.is_some())
        else {
            let message =
                "MERGE_ACTION() can only be used in the RETURNING list of a MERGE command";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
        };
        let name = |text| Expr::constant(Datum::text(text));
        let markers = self.levels[depth].merged_versions.into_iter().flatten();
        let branches = markers.zip(["INSERT", "DELETE"]).map(|(marker, action)| {
            let expr = Box::new(self.found(depth, marker, DataType::Bool, position).expr);
            (Expr::IsNull { expr, negated: false }, name(action))
        });
        let otherwise = Some(Box::new(name("UPDATE")));
        let action = Expr::Case { operand: None, branches: branches.collect(), otherwise };
        Ok(Typed::new(action, DataType::Text, position))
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
        let values = match &clause.verb {
            MergeVerb::Nothing | MergeVerb::Delete => Vec::new(),
            MergeVerb::Update(assignments) => self.assignments(table, assignments)?,
            MergeVerb::Insert(insert) => {
                let row = match &insert.source {
                    InsertSource::Query(Query { body: SetBody::Values(rows), .. }) => self
                        .insert_values(table, &target_columns(table, self, insert)?, insert, rows)?
                        .concat(),
                    _ => self.defaults_row(table)?,
                };
                row.into_iter().enumerate().collect()
            }
        };
        Ok(MergeAction { matched: clause.has_target, condition, event: event_of(clause), values })
    }
}

/// Returns the event of triggers for the action of a clause, or `None` for DO NOTHING.
fn event_of(clause: &MergeClause) -> Option<u8> {
    match clause.verb {
        MergeVerb::Nothing => None,
        MergeVerb::Delete => Some(TriggerKind::DELETE),
        MergeVerb::Update(_) => Some(TriggerKind::UPDATE),
        MergeVerb::Insert(_) => Some(TriggerKind::INSERT),
    }
}
