//! Binds ON CONFLICT.
//!
//! # Source
//!
//! PostgreSQL 15: `infer_arbiter_indexes` and `transformOnConflictClause`.

use std::rc::Rc;

use super::apply::apply_with;
use super::binder::{Binder, Clause, Typed};
use super::collation::oid_of;
use super::comparable::comparable;
use super::scope::ColumnOrigin;
use crate::catalog::collation::DEFAULT_COLLATION;
use crate::catalog::operator_class::OperatorClass;

use super::statement::{BoundConflict, BoundConflictUpdate};

use crate::catalog::descriptor::{IndexColumn, IndexDescriptor, TableDescriptor};
use crate::catalog::index::BuildPhase;
use crate::catalog::index::FIRST_EXPRESSION;
use crate::catalog::stored::MentionKind;
use crate::plan::LogicalPlan;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast;
use shardforge_parser::ast::{ConflictTarget, ConflictUpdate, IndexElement, Name, OnConflict};
use shardforge_value::expr::Expr;

/// A key after ON CONFLICT.
struct WantedKey {
    value: Typed,
    collation: Option<u32>,
    class: Option<&'static OperatorClass>,
}

impl WantedKey {
    /// Whether the key of an index at a position has the collation and the operator class, as far as they are given.
    fn has_options_of(&self, table: &TableDescriptor, index: &IndexDescriptor, at: usize) -> bool {
        let collation =
            index.options.tuning.collations.get(&at).copied().or(oid_of(&self.value.collation));
        let has_class = |named: &OperatorClass| {
            index
                .class(table, at)
                .is_some_and(|class| (class.family, class.ty) == (named.family, named.ty))
        };
        self.collation.is_none_or(|wanted_collation| {
            wanted_collation == collation.unwrap_or(DEFAULT_COLLATION)
        }) && self.class.is_none_or(has_class)
    }
}

impl Binder<'_> {
    /// Returns the operator class of a key. The body of a routine keeps it in any schema.
    fn arbiter_class(&self, name: &ast::ObjectName) -> Result<&'static OperatorClass, SqlError> {
        let kept =
            OperatorClass::find("btree", &name.name().text).filter(|_| self.resolver.is_stored());
        kept.map_or_else(|| super::named_class("btree", name, self.names), Ok)
    }

    /// Returns the position of the index of ON CONSTRAINT. The body of a routine keeps that constraint under any name.
    fn named_arbiter(&mut self, table: &TableDescriptor, name: &Name) -> Result<usize, SqlError> {
        let mention = MentionKind::Constraint.at(name.position);
        let recorded = self.resolver.resolved().and_then(|resolved| resolved.object(&mention));
        let recorded = recorded.filter(|oid| table.indexes.iter().any(|index| index.oid == *oid));
        let is_named = |index: &IndexDescriptor| {
            index.constraint && recorded.map_or(index.name == name.text, |oid| oid == index.oid)
        };
        // A view has no constraints.
        let view = self.target.views.first().map(|outermost| &outermost.view.name);
        let Some(&at) = chosen(table, is_named).first().filter(|_| view.is_none()) else {
            let relation = view.unwrap_or(&table.name);
            let message = format!("constraint \"{name}\" for table \"{relation}\" does not exist");
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        };
        self.record_object(mention, table.indexes[at].oid);
        Ok(at)
    }

    /// Binds ON CONFLICT of an INSERT.
    pub(super) fn on_conflict(
        &mut self,
        table: &Rc<TableDescriptor>,
        alias: Option<&Name>,
        clause: &OnConflict,
    ) -> Result<BoundConflict, SqlError> {
        self.level().scope = self.target_scope(table, alias, 0);

        // Find the arbiters: the indexes whose conflicts the clause handles.
        let indexes = match &clause.target {
            ConflictTarget::Any if clause.update.is_some() => {
                let message =
                    "ON CONFLICT DO UPDATE requires inference specification or constraint name";
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message)
                    .at(clause.position)
                    .hint("For example, ON CONFLICT (column_name)."));
            }
            ConflictTarget::Any => table.enforced_indexes(),
            ConflictTarget::Keys(keys, predicate) => {
                self.indexes_on(table, keys, predicate.as_deref())?
            }
            ConflictTarget::Constraint(name) => vec![self.named_arbiter(table, name)?],
        };

        // As in PostgreSQL, a deferrable arbiter fails only when a row reaches it.
        let is_exclusion =
            |index: &IndexDescriptor| !index.unique && index.options.deferred.is_none();
        if clause.update.is_some() && indexes.iter().any(|at| is_exclusion(&table.indexes[*at])) {
            let message = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
        }

        // An explicit conflict target needs SELECT on the columns of its indexes.
        for at in indexes.iter().filter(|_| clause.target != ConflictTarget::Any) {
            table.indexes[*at]
                .ordinals(table)
                .for_each(|ordinal| self.require_column(table, ordinal, None, privilege::SELECT));
        }

        let update = match &clause.update {
            Some(update) => Some(self.conflict_update(table, update)?),
            None => None,
        };
        Ok(BoundConflict { indexes, takes_all: clause.target == ConflictTarget::Any, update })
    }

    /// Returns the positions of the unique indexes on exactly these columns, in any order.
    /// `predicate` is the WHERE of the conflict target, which a partial index needs. Fails with 42P10 if no index fits.
    fn indexes_on(
        &mut self,
        table: &Rc<TableDescriptor>,
        keys: &[IndexElement],
        predicate: Option<&ast::Expr>,
    ) -> Result<Vec<usize>, SqlError> {
        if let Some(key) = keys
            .iter()
            .find(|key| key.descending || key.nulls_first)
            .filter(|_| !self.resolver.is_stored())
        {
            let message = format!(
                "{} is not allowed in ON CONFLICT clause",
                if key.descending { "ASC/DESC" } else { "NULLS FIRST/LAST" }
            );
            return Err(
                SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message).at(key.value.position)
            );
        }

        // Bind the keys and the predicate in a form that can be compared with the definition of an index.
        let mut bind = |expr| {
            // As in the definition of an index, no routine is inlined and no name is a variable.
            let is_statement = std::mem::take(&mut self.is_statement);
            let bound = self.within(Clause::Where, |binder| binder.value(expr));
            self.is_statement = is_statement;
            bound.map(|value| Typed { expr: comparable(&value.expr), ..value })
        };
        let wanted = keys.iter().map(|key| bind(&key.value.expr)).collect::<Result<Vec<_>, _>>()?;
        let given = predicate.map(bind).transpose()?.map(|condition| condition.expr);
        given
            .iter()
            .flat_map(Expr::columns)
            .filter(|at| *at < table.columns.len())
            .for_each(|at| self.require_column(table, at, None, privilege::SELECT));
        let wanted = wanted.into_iter().zip(keys).map(|(value, key)| {
            let collation =
                key.collation.as_ref().map(|name| self.collation_named(name, &value.ty));
            let class = key.class.as_ref().map(|name| self.arbiter_class(name));
            Ok(WantedKey { collation: collation.transpose()?, class: class.transpose()?, value })
        });
        let wanted = wanted.collect::<Result<Vec<_>, SqlError>>()?;

        // An index fits if it has exactly the wanted keys, and the given predicate implies its own.
        let fits = |index: &IndexDescriptor| {
            let bound = index.options.bound.0.get();
            let key = |key: &IndexColumn| match bound.zip(key.column.checked_sub(FIRST_EXPRESSION))
            {
                Some((bound, at)) => comparable(&bound.expressions[usize::from(at)]),
                None => Expr::Column(key.column.into()),
            };
            let keys: Vec<_> = index.columns.iter().map(key).collect();
            let names = |wanted_key: &WantedKey, at: usize| {
                wanted_key.value.expr == keys[at]
                    || wanted_key.value.expr == Expr::Column(index.declared_at(table, at).into())
            };
            let is_implied = |needed: &Expr| {
                given.as_ref().is_some_and(|given| given.implies(&comparable(needed)))
            };
            index.is_key()
                && (0..keys.len()).all(|at| wanted.iter().any(|wanted_key| names(wanted_key, at)))
                && wanted.iter().all(|wanted_key| {
                    (0..keys.len()).any(|at| {
                        names(wanted_key, at) && wanted_key.has_options_of(table, index, at)
                    })
                })
                && bound.and_then(|bound| bound.predicate.as_ref()).is_none_or(is_implied)
        };
        let found = chosen(table, fits);
        // A dump creates a routine before the keys. Its statement finds them when it runs.
        if found.is_empty() && self.inlined.is_none() {
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT \
                           specification";
            return Err(SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message));
        }
        Ok(found)
    }

    /// Binds DO UPDATE over the existing row, followed by the row that was to be inserted.
    fn conflict_update(
        &mut self,
        table: &Rc<TableDescriptor>,
        update: &ConflictUpdate,
    ) -> Result<BoundConflictUpdate, SqlError> {
        // Require UPDATE, and check the policies on the existing row. The flag is true only for MERGE.
        self.protect_action(table, privilege::UPDATE, false)?;
        let width = table.columns.len();
        let mut excluded = self.target_scope(table, Some(&Name::new("excluded", true, 0)), width);
        excluded.columns.iter_mut().for_each(|column| column.origin = ColumnOrigin::View);
        self.level().scope.columns.append(&mut excluded.columns);
        let mut assignments = self.assignments(table, &update.assignments)?;
        let mut filter = self.where_clause(update.filter.as_ref())?;
        let values = assignments.iter_mut().map(|(_, value)| value).collect();
        let subqueries = self.subqueries_over(2 * width, filter.as_mut(), values);
        let views = self.target.conditions.clone();
        Ok(BoundConflictUpdate { views, subqueries, assignments, filter })
    }

    /// Returns the subqueries in a filter and in the values for the rows that pass it. These expressions then read the
    /// columns after the first `width`.
    pub(super) fn subqueries_over(
        &mut self,
        width: usize,
        filter: Option<&mut Expr>,
        values: Vec<&mut Expr>,
    ) -> Vec<crate::plan::Subquery<LogicalPlan>> {
        // Only the number of columns matters.
        let rows = LogicalPlan::Values { rows: Vec::new(), width };
        let pending = &mut self.level().subqueries;
        match apply_with(rows, pending, |applied| applied.place_filtered(filter, values)) {
            LogicalPlan::Apply { subqueries, .. } => subqueries,
            _ => Vec::new(), // no subqueries
        }
    }
}

impl TableDescriptor {
    /// Returns the positions of the indexes that refuse a row. A unique one that is being dropped still does.
    pub fn enforced_indexes(&self) -> Vec<usize> {
        let is_enforced = |index: &IndexDescriptor| match index.options.build {
            None => index.unique || index.constraint,
            Some(build) => {
                index.unique && build.phase == BuildPhase::Replaced && build.replaces.is_none()
            }
        };
        let indexes = self.indexes.iter().enumerate();
        indexes.filter(|(_, index)| is_enforced(index)).map(|(at, _)| at).collect()
    }
}

/// Returns the positions of the wanted indexes. Skips the invalid ones, whose build has not finished.
fn chosen(table: &TableDescriptor, is_wanted: impl Fn(&IndexDescriptor) -> bool) -> Vec<usize> {
    let indexes = table.indexes.iter().enumerate();
    indexes
        .filter(|(_, index)| index.options.build.is_none() && is_wanted(index))
        .map(|(at, _)| at)
        .collect()
}
