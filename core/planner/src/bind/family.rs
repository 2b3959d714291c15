//! Extends a table to its descendants by INHERITS. Only the privileges and policies of the named table apply.

use std::rc::Rc;

use super::binder::Binder;
use super::names::Relation;
use super::scope::Scope;
use super::table::relation_scope;
use crate::catalog::authorize::{Operation, Requirement};
use crate::catalog::descriptor::TableDescriptor;
use crate::plan::{LogicalPlan, ScanSource};
use shardforge_base::budget;
use shardforge_base::error::SqlError;

impl Binder<'_> {
    /// Returns the family of a table, or `None` if it has no children.
    /// A family is one descriptor for the rows of a table and of all its descendants. A definition gets `None`.
    pub(super) fn family(
        &self,
        table: &Rc<TableDescriptor>,
    ) -> Result<Option<Rc<TableDescriptor>>, SqlError> {
        let Some(scope) = self.names.scope().filter(|scope| {
            self.is_statement && scope.catalog.child_tables(table.oid).next().is_some()
        }) else {
            return Ok(None);
        };
        let members = Vec::from_iter(
            scope.catalog.descendants(table, scope.path).iter().map(|descendant| descendant.oid),
        );
        for oid in &members[1..] {
            budget::step();
            if let Some(Relation::Table(child)) = self.names.relation_by_oid(*oid) {
                self.bind_indexes(&child)?;
                // A child needs no privilege, but a temporary one must belong to the session.
                if child.schema.starts_with("pg_temp") {
                    let role = Some(child.owner);
                    let operation = Operation::Own;
                    self.names.require(Requirement { role, object: child.oid, operation });
                }
            }
        }
        Ok(Some(Rc::new(table.family(members))))
    }

    /// Lets the plan of a name in FROM read the descendants of its table, and adds their `tableoid` to the scope.
    pub(super) fn scan_descendants(
        &mut self,
        plan: &mut LogicalPlan,
        alias: &str,
    ) -> Result<(), SqlError> {
        let table = match plan {
            LogicalPlan::Filter { input, .. } => return self.scan_descendants(input, alias),
            LogicalPlan::Scan { source: ScanSource::Table(table), .. } if !table.is_family() => {
                table
            }
            _ => return Ok(()), // no table
        };
        let is_view =
            self.level().scope.columns.first().is_some_and(|column| column.table_oid != table.oid);
        let Some(family) = self.family(table)?.filter(|_| !is_view) else { return Ok(()) };
        self.level().scope.add_family(&family, alias);
        *table = family;
        Ok(())
    }

    /// Returns the table or family whose rows UPDATE, DELETE or MERGE changes. For a view, its query has decided that.
    pub(super) fn changed_rows(
        &self,
        table: Rc<TableDescriptor>,
        only: bool,
    ) -> Result<Rc<TableDescriptor>, SqlError> {
        if only || !self.target.views.is_empty() {
            return Ok(table);
        }
        Ok(self.family(&table)?.unwrap_or(table))
    }
}

impl Scope {
    /// Converts the scope of a table to that of its family.
    /// The last column of the family is `tableoid`. The row id for locks follows it.
    pub(super) fn add_family(&mut self, family: &Rc<TableDescriptor>, alias: &str) {
        self.columns.iter_mut().for_each(|column| column.is_required = false);
        self.columns.extend(
            relation_scope(&Relation::Table(Rc::clone(family)), alias, false).columns.pop(),
        );
        for locked in &mut self.locked {
            (locked.column, locked.table) = (family.columns.len(), Rc::clone(family));
        }
    }
}
