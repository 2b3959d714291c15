//! Compares a finished plan with the privileges that the binder has requested for it.
//!
//! Only the binder can choose the role of a requirement, because views are expanded in the plan. This module makes
//! sure that an omission in the binder does not permit an access.
//!
//! # Invariants
//!
//! * Each scan, lock, written table and assigned column of a plan that runs has a requirement.

use shardforge_base::auth::privilege::{self, Rights};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::TriggerKind;
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::catalog::authorize::{Operation, Requirement};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::plan::{ChangeSource, PhysicalPlan, Plan, PlanRoot, Subquery, TableScan};
use shardforge_sql::context::authority::PlanAccess;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Adds a requirement for each column that a scan reads without one.
///
/// # Errors
///
/// 42501 if another access of the plan has no requirement.
pub(crate) fn complete(plan: &Plan, needs: &mut PlanAccess) -> Result<(), SqlError> {
    let roles = needs.requirements.iter().map(|needed| needed.role).collect();
    let mut coverage = Coverage { needs, roles };
    plan.ctes.iter().try_for_each(|cte| coverage.query(cte, None))?;
    plan.detached
        .iter()
        .flat_map(|all| all.iter())
        .try_for_each(|subquery| coverage.query(&subquery.plan, None))?;
    let mut roots = plan.changes.iter().map(|(_, root)| root).chain([&plan.root]);
    roots.try_for_each(|root| coverage.root(root))
}

struct Coverage<'a> {
    needs: &'a mut PlanAccess,
    /// The roles of all requirements.
    roles: BTreeSet<Option<u32>>,
}

impl Coverage<'_> {
    /// Checks that the reads, the target table and the assigned columns of a statement have requirements.
    fn root(&mut self, root: &PlanRoot) -> Result<(), SqlError> {
        let (query, subqueries) = parts_of(root);
        let is_join = !matches!(root, PlanRoot::Query(_) | PlanRoot::Insert(_));
        query.map(|query| self.query(query, root.target().filter(|_| is_join))).transpose()?;
        subqueries.iter().try_for_each(|subquery| self.query(&subquery.plan, None))?;
        let Some(table) = root.target() else { return Ok(()) };
        for (event, values) in root.events() {
            let command = match event {
                TriggerKind::INSERT => privilege::INSERT,
                TriggerKind::UPDATE => privilege::UPDATE,
                _ => privilege::DELETE, // a plan does not truncate
            };
            self.expect(table, Operation::AnyColumn(command), command)?;
            if command == privilege::UPDATE {
                self.needs.updates += 1;
                for (ordinal, _) in values {
                    self.expect(table, column(table, command, *ordinal), command)?;
                }
            }
        }
        Ok(())
    }

    /// `target` is the table whose rows the query finds for a change. Such a join carries all columns of its tables,
    /// and scans the target with the privilege to change it.
    fn query(
        &mut self,
        query: &PhysicalPlan,
        target: Option<&Rc<TableDescriptor>>,
    ) -> Result<(), SqlError> {
        let target = target.map(|table| table.oid);
        let mut open = vec![query];
        while let Some(node) = open.pop() {
            open.extend(node.inputs());
            match node {
                PhysicalPlan::Scan(scan) if scan.row_ids && Some(scan.table.oid) == target => {}
                PhysicalPlan::Scan(scan) => self.scan(scan, target.is_some())?,
                PhysicalPlan::Lock { tables, .. } => {
                    tables.iter().try_for_each(|locked| self.lock(&locked.table))?;
                }
                PhysicalPlan::ViewScan { schema, name, .. } => {
                    let oid = pg_catalog::view(schema, name).map_or(0, |view| view.oid);
                    if oid != 0 && !self.has(oid, Operation::AnyColumn(privilege::SELECT)) {
                        return Err(refused(name));
                    }
                }
                _ => {} // reads only its inputs
            }
        }
        Ok(())
    }

    /// Fails unless a scan has requirements. Adds the missing ones of its columns, for each role that reads the table.
    /// `is_carried` is set in the join of a change. That reads unused columns, too, so none is added.
    fn scan(&mut self, scan: &TableScan, is_carried: bool) -> Result<(), SqlError> {
        let table = &*scan.table;
        let reads = Operation::AnyColumn(privilege::SELECT);
        self.expect(table, reads, privilege::SELECT)?;
        // Policies and locks read columns that the statement does not receive.
        if is_carried || self.needs.has_policies || scan.row_ids {
            return Ok(());
        }
        let object = table.oid;
        for (ordinal, is_read) in scan.needed.iter().enumerate().take(table.columns.len()) {
            let operation = column(table, privilege::SELECT, ordinal);
            if !is_read || self.has(object, operation) {
                continue;
            }
            for &role in &self.roles {
                let requirements = &mut self.needs.requirements;
                if requirements.contains(&Requirement { role, object, operation: reads }) {
                    requirements.insert(Requirement { role, object, operation });
                }
            }
        }
        Ok(())
    }

    fn lock(&self, table: &TableDescriptor) -> Result<(), SqlError> {
        self.expect(table, Operation::AnyColumn(privilege::UPDATE), privilege::UPDATE)
    }

    /// Fails unless the operation is required, or its privilege for the whole table.
    fn expect(
        &self,
        table: &TableDescriptor,
        operation: Operation,
        command: Rights,
    ) -> Result<(), SqlError> {
        let oid = table.oid;
        match self.has(oid, operation) || self.has(oid, Operation::Whole(command)) {
            true => Ok(()),
            false => Err(refused(&table.name)),
        }
    }

    fn has(&self, object: u32, operation: Operation) -> bool {
        let mut roles = self.roles.iter();
        roles
            .any(|&role| self.needs.requirements.contains(&Requirement { role, object, operation }))
    }
}

/// Returns the query of a statement, and its other subqueries.
pub(crate) fn parts_of(root: &PlanRoot) -> (Option<&PhysicalPlan>, &[Subquery<PhysicalPlan>]) {
    let none: &[Subquery<PhysicalPlan>] = &[];
    match root {
        PlanRoot::Query(query) => (Some(query), none),
        PlanRoot::Insert(insert) => {
            let update = insert.conflict.as_ref().and_then(|on| on.update.as_ref());
            (Some(&insert.source), update.map_or(none, |update| &*update.subqueries))
        }
        PlanRoot::Update(update) => sources(&update.source),
        PlanRoot::Delete(delete) => sources(&delete.source),
        PlanRoot::Merge(merge) => (Some(&merge.source.plan), none),
    }
}

fn sources(source: &ChangeSource) -> (Option<&PhysicalPlan>, &[Subquery<PhysicalPlan>]) {
    match source {
        ChangeSource::Scan(source) => (None, &source.subqueries),
        ChangeSource::Join(source) => (Some(&source.plan), &[]),
    }
}

fn column(table: &TableDescriptor, command: Rights, ordinal: usize) -> Operation {
    Operation::Column(command, table.columns[ordinal].id as i16 + 1)
}

fn refused(name: &str) -> SqlError {
    let message = format!("permission denied for table {name}");
    SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
        .detail("The plan of the statement has an access for which no privilege was checked.")
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use shardforge_planner::bind::{Names, Relation};
    use shardforge_planner::catalog::descriptor::ColumnDescriptor;
    use shardforge_planner::optimize;
    use shardforge_value::types::DataType;

    /// Has the table `t (a, b)`, and keeps the requirements of a statement.
    #[derive(Default)]
    struct OneTable(RefCell<BTreeSet<Requirement>>);

    impl Names for OneTable {
        fn relation(&self, _: Option<&str>, _: &str) -> Option<Relation> {
            let mut table = TableDescriptor::new(20_000, 1, "public", "t", 10);
            table.columns.push(ColumnDescriptor::new(0, "a", DataType::Int4));
            table.columns.push(ColumnDescriptor::new(1, "b", DataType::Int4));
            Some(Relation::Table(Rc::new(table)))
        }

        fn has_schema(&self, _: &str) -> bool {
            true
        }

        fn database(&self) -> &str {
            "postgres"
        }

        fn require(&self, requirement: Requirement) {
            self.0.borrow_mut().insert(requirement);
        }
    }

    /// Returns the requirements of a statement if the binder omits one.
    fn without(sql: &str, operation: Operation) -> Result<Vec<Operation>, SqlError> {
        let names = OneTable::default();
        let parsed = shardforge_parser::parse_one(sql).unwrap().unwrap();
        let plan = optimize::plan(&parsed.statement, &[], &names).unwrap();
        let mut needs = PlanAccess::default();
        needs.requirements.extend(names.0.take());
        complete(&plan, &mut needs).unwrap();
        assert!(needs.requirements.remove(&Requirement { role: None, object: 20_000, operation }));
        complete(&plan, &mut needs)?;
        Ok(needs.requirements.iter().map(|needed| needed.operation).collect())
    }

    #[test]
    fn a_plan_with_an_access_that_has_no_requirement_is_refused() {
        for (sql, operation) in [
            ("select (select count(*) from t)", Operation::AnyColumn(privilege::SELECT)),
            ("select a from t for update", Operation::AnyColumn(privilege::UPDATE)),
            ("insert into t values (1)", Operation::AnyColumn(privilege::INSERT)),
            ("update t set b = 1", Operation::Column(privilege::UPDATE, 2)),
            ("update t set a = (select max(b) from t)", Operation::AnyColumn(privilege::SELECT)),
            ("with d as (delete from t) select 1", Operation::AnyColumn(privilege::DELETE)),
        ] {
            let state = without(sql, operation).unwrap_err().state;
            assert_eq!(state, sqlstate::INSUFFICIENT_PRIVILEGE, "{sql}");
        }
    }

    #[test]
    fn a_column_that_a_scan_reads_gets_a_requirement() {
        let [a, b] = [1, 2].map(|number| Operation::Column(privilege::SELECT, number));
        let operations = without("select b from t", b).unwrap();
        assert!(operations.contains(&b) && !operations.contains(&a));
    }
}
