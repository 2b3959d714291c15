//! Views as targets of INSERT, UPDATE and DELETE. A view must only select columns and rows of one table.

use super::binder::Binder;
use super::names::Relation;
use super::scope::Scope;
use super::table::relation_scope;
use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::objects::{ViewDescriptor, ViewTable};
use crate::plan::{LogicalPlan, ScanSource};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::Name;
use shardforge_value::expr::Expr;
use std::rc::Rc;

/// The part of its table that the target of the current statement shows.
#[derive(Default)]
pub(super) struct TargetPart {
    /// The view, and the table's ordinal for each of its columns.
    pub(super) view: Option<(Rc<ViewDescriptor>, Vec<usize>)>,
    /// The condition for its rows.
    pub(super) filter: Option<Expr>,
    /// The relation that the statement names.
    pub(super) oid: u32,
    /// The condition of the policies for existing rows.
    pub(super) guard: Option<Expr>,
}

pub(super) fn filtered(plan: LogicalPlan, filter: Option<Expr>) -> LogicalPlan {
    match filter {
        Some(predicate) => LogicalPlan::Filter { input: Box::new(plan), predicate },
        None => plan,
    }
}

pub(super) fn both(one: Option<Expr>, other: Option<Expr>) -> Option<Expr> {
    one.into_iter().chain(other).reduce(|one, other| Expr::And(vec![one, other]))
}

/// Returns the condition that ONLY adds. A partitioned table has no rows of its own.
pub(super) fn only(table: &TableDescriptor, is_given: bool) -> Option<Expr> {
    (is_given && table.partitioning.is_some())
        .then(|| Expr::constant(shardforge_value::datum::Datum::Bool(false)))
}

/// Returns the table of a plan that only scans and filters it.
pub(super) fn scanned(plan: &LogicalPlan) -> Option<&TableDescriptor> {
    match plan {
        LogicalPlan::Scan { source: ScanSource::Table(table), .. } => Some(table),
        LogicalPlan::Filter { input, .. } => scanned(input),
        _ => None,
    }
}

/// Gives the columns of an expression other numbers.
pub(super) fn moved(expr: &mut Expr, place: &dyn Fn(usize) -> usize) {
    match expr {
        Expr::Column(at) => *at = place(*at),
        _ => expr.children_mut().into_iter().for_each(|part| moved(part, place)),
    }
}

/// The table, the ordinals and the condition of a plan, if it only selects columns and rows.
fn selection(plan: LogicalPlan) -> Option<(Rc<TableDescriptor>, Vec<usize>, Option<Expr>)> {
    match plan {
        LogicalPlan::Scan { source: ScanSource::Table(table), .. } => {
            Some((Rc::clone(&table), (0..table.columns.len()).collect(), None))
        }
        LogicalPlan::Sort { input, .. } => selection(*input),
        LogicalPlan::Filter { input, mut predicate } => {
            let (table, ordinals, filter) = selection(*input)?;
            moved(&mut predicate, &|at| ordinals[at]);
            Some((table, ordinals, both(filter, Some(predicate))))
        }
        LogicalPlan::Project { input, exprs } => {
            let (table, ordinals, filter) = selection(*input)?;
            Some((
                table,
                exprs
                    .iter()
                    .map(|expr| {
                        if let Expr::Column(at) = expr { ordinals.get(*at).copied() } else { None }
                    })
                    .collect::<Option<_>>()?,
                filter,
            ))
        }
        _ => None,
    }
}

impl Binder<'_> {
    /// Makes a view the target, and returns its table.
    pub(super) fn target_view(
        &mut self,
        view: Rc<ViewDescriptor>,
    ) -> Result<Rc<TableDescriptor>, SqlError> {
        let Some((table, ordinals, filter)) = selection(self.user_view(&view, None)?)
            .filter(|(table, ..)| table.materialized.is_none() && self.is_chain(&view))
        else {
            let message = format!("cannot change rows of view \"{}\"", view.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .hint("Only views that select plain columns of one table can be changed."));
        };
        table.check_stored()?;
        self.target =
            TargetPart { oid: view.oid, guard: None, view: Some((view, ordinals)), filter };
        Ok(table)
    }

    /// The columns of the target.
    pub(super) fn target_scope(&self, table: &Rc<TableDescriptor>, alias: Option<&Name>) -> Scope {
        let scope = |relation, own: &str| {
            relation_scope(&relation, alias.map_or(own, |alias| &alias.text), alias.is_none())
        };
        let Some((view, ordinals)) = &self.target.view else {
            return scope(Relation::Table(Rc::clone(table)), &table.name);
        };
        let mut scope = scope(Relation::UserView(Rc::clone(view)), &view.name);
        scope.columns.iter_mut().zip(ordinals).for_each(|(column, at)| column.index = *at);
        scope
    }

    /// Whether a view and all views below it name one relation each.
    fn is_chain(&self, view: &ViewDescriptor) -> bool {
        let below = |table: &ViewTable| self.names.scope()?.catalog.view_by_oid(table.oid);
        matches!(&view.tables[..], [table] if below(table).is_none_or(|view| self.is_chain(view)))
    }
}

/// Whether INSERT, UPDATE and DELETE accept a view as their target.
pub fn is_updatable(view: &Rc<ViewDescriptor>, names: &dyn super::Names) -> bool {
    Binder::new(names, &[]).nested(|binder| binder.target_view(Rc::clone(view))).is_ok()
}

impl TargetPart {
    /// The table's ordinal for a column of the target.
    pub(super) fn ordinal(&self, table: &TableDescriptor, name: &str) -> Option<usize> {
        match &self.view {
            Some((view, ordinals)) => {
                Some(ordinals[view.columns.iter().position(|column| column.name == name)?])
            }
            None => table.ordinal(name),
        }
    }
}
