//! The target of INSERT, UPDATE, DELETE and MERGE: a table, and the views through which the statement names it.

use super::binder::{Binder, COMPUTED_BASE};
use super::names::Relation;
use super::scope::{ColumnOrigin, Scope, ScopeColumn};
use super::table::relation_scope;
use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::objects::ViewDescriptor;
use crate::plan::{LogicalPlan, ScanSource};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::Name;
use shardforge_value::expr::Expr;
use std::rc::Rc;

/// The part of its table that the target of the current statement shows.
#[derive(Default)]
pub(super) struct TargetPart {
    /// The views above the table, beginning with the one that the statement names.
    pub(super) views: Vec<TargetView>,
    /// The view for which the table stands, if INSTEAD OF triggers make the change.
    pub(super) instead: Option<Rc<ViewDescriptor>>,
    /// The names and conditions of the views, beginning with the innermost one. All must show an existing row.
    pub(super) conditions: Vec<(String, Expr)>,
    /// Those of them that must show a new row.
    pub(super) checks: Vec<(String, Expr)>,
    /// The position of the table's first column in the rows that the statement finds.
    pub(super) first: usize,
    /// The condition for its rows.
    pub(super) filter: Option<Expr>,
    /// The relation that the statement names.
    pub(super) oid: u32,
    /// The condition of the policies for existing rows.
    pub(super) guard: Option<Expr>,
    /// The rules of the columns of an INSERT, while its query is bound.
    pub(super) inserted: Vec<shardforge_value::types::record::TypeRules>,
    /// Its names in a resolved body.
    pub(super) former: Option<Box<super::routine_body::FormerTarget>>,
    /// While RETURNING of an UPDATE is bound: its level, and the position of the id of the row.
    pub(super) updated: Option<(usize, usize)>,
    /// Whether the statement is a MERGE.
    pub(super) is_merge: bool,
}

/// A view that only selects from one relation.
pub(super) struct TargetView {
    pub(super) view: Rc<ViewDescriptor>,
    /// The OID of that relation.
    pub(super) relation: u32,
    /// Its columns, over a row of the table.
    pub(super) values: Vec<Expr>,
    /// For each column, its position in the relation below, unless it is computed.
    pub(super) below: Vec<Option<usize>>,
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
/// `is_given` is whether the statement has ONLY. The result is FALSE for a partitioned table with it, and otherwise `None`.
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

impl Binder<'_> {
    /// Returns the columns of the target, for rows in which those of the table begin at `first`.
    pub(super) fn target_scope(
        &mut self,
        table: &Rc<TableDescriptor>,
        alias: Option<&Name>,
        first: usize,
    ) -> Scope {
        // The names are those of the outermost view, or else of the table.
        let outermost = self.target.views.first();
        let (relation, name) =
            match outermost.map(|target_view| &target_view.view).or(self.target.instead.as_ref()) {
                Some(view) => (Relation::UserView(Rc::clone(view)), &view.name),
                None => (Relation::Table(Rc::clone(table)), &table.name),
            };
        let name = self.target.former.as_ref().map_or(name, |former| &former.name.name().text);
        let mut scope =
            relation_scope(&relation, alias.map_or(name, |alias| &alias.text), alias.is_none());
        super::from::shift(&mut scope, first);

        // A table without columns still needs an entry that identifies it.
        if scope.columns.is_empty() && matches!(relation, Relation::Table(_)) {
            let entry = ScopeColumn::of_empty(alias.map_or(name, |alias| &alias.text));
            scope.columns.push(ScopeColumn {
                table_oid: table.oid,
                origin: ColumnOrigin::Row,
                ..entry
            });
        }

        // Map each column of the view to a column of the table, or to a computed value.
        for (column, mut value) in scope
            .columns
            .iter_mut()
            .zip(outermost.map(|target_view| target_view.values.clone()).unwrap_or_default())
        {
            if let Expr::Column(at) = value {
                column.rules = table.columns[at].rules;
            }
            moved(&mut value, &|at| first + at);
            let computed = &mut self.level().computed;
            column.index = if let Expr::Column(at) = value {
                at
            } else {
                computed.push(value);
                COMPUTED_BASE + computed.len() - 1
            };
        }
        self.restore_target(&mut scope, alias);
        scope
    }
}

impl TargetView {
    /// Returns the error for a value in a column that the view computes.
    pub(super) fn not_updatable(&self, at: usize, verb: &str) -> SqlError {
        let message = format!(
            "cannot {verb} column \"{}\" of view \"{}\"",
            self.view.columns[at].name, self.view.name
        );
        let which = match self.values[at] {
            Expr::Error(_) => "refer to system columns",
            _ => "are not columns of their base relation",
        };
        SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .detail(format!("View columns that {which} are not updatable."))
    }
}

impl TargetPart {
    /// Returns the position of a column in the relation that the statement names.
    pub(super) fn position(&self, table: &TableDescriptor, name: &Name) -> Result<usize, SqlError> {
        let (at, relation) = match self.views.first() {
            Some(target_view) => (
                target_view.view.columns.iter().position(|column| column.name == name.text),
                &target_view.view.name,
            ),
            None => (table.ordinal(&name.text), &table.name),
        };
        let former = self.former.as_ref().and_then(|former| former.positions.as_ref());
        former.map_or(at, |all| all.get(&name.text).copied()).ok_or_else(|| {
            let message = format!("column \"{name}\" of relation \"{relation}\" does not exist");
            SqlError::new(sqlstate::UNDEFINED_COLUMN, message).at(name.position)
        })
    }

    /// Returns the table's ordinal for such a position. Fails with 0A000 for a computed column. `verb` is for the message.
    pub(super) fn ordinal(&self, position: usize, verb: &str) -> Result<usize, SqlError> {
        let verb = if self.is_merge { "merge into" } else { verb };
        self.views.iter().try_fold(position, |at, target_view| {
            target_view.below[at].ok_or_else(|| target_view.not_updatable(at, verb))
        })
    }
}
