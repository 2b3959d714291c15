//! Collects the privileges that a statement needs, and adds the conditions of row-level security.
//!
//! # Invariants
//!
//! * The condition of the policies is the first one of its scan, and it is never NULL. So no expression of the statement
//!   is evaluated for a hidden row.

use std::rc::Rc;

use super::binder::Binder;
use super::names::Relation;
use crate::catalog::authorize::{Authority, Operation, Requirement};
use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::lookup::CatalogScope;
use crate::catalog::objects::{ViewDescriptor, ViewTable};
use crate::catalog::security::PolicyCondition;
use crate::plan::{LogicalPlan, RowCheck};
use shardforge_base::auth::privilege;
use shardforge_base::auth::privilege::Rights;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::ObjectName;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;

/// What a row must meet. The condition of a restrictive policy has its name. Empty without row-level security.
type Conditions = Vec<(Option<String>, Expr)>;

impl Binder<'_> {
    /// The owner of the view that is being bound. The condition of a policy has none. That of a materialized view is
    /// the owner of its table.
    fn view_owner(&self) -> Option<u32> {
        let view = self.views.within.as_ref().filter(|view| !view.schema.is_empty())?;
        let table = self.names.scope().and_then(|scope| scope.catalog.table_by_oid(view.oid));
        table.map(|table| table.owner).or(view.reader())
    }

    /// Notes a privilege to check before the statement runs. Within a view, the role is that of `view_owner`.
    /// Does nothing in a definition, or for OID 0, which stands for no object.
    pub(super) fn require(&self, object: u32, operation: Operation) {
        if self.is_statement && object != 0 {
            self.names.require(Requirement { role: self.view_owner(), object, operation });
        }
    }

    /// A name needs USAGE on its schema, in a statement and in a new definition. A stored definition needs none.
    pub(super) fn require_schema(&self, name: &ObjectName, schema: &str) -> Result<(), SqlError> {
        if self.resolver.is_stored() {
            return Ok(());
        }
        self.names.use_schema(schema).map_err(|error| error.at(name.position()))
    }

    /// Requires EXECUTE on a built-in function whose privileges were changed. One that is restricted by default checks each call itself.
    pub(super) fn require_function(&self, oid: u32) -> Result<(), SqlError> {
        let is_protected = |scope: CatalogScope<'_>| {
            scope
                .catalog
                .present()
                .security
                .access_controls
                .get(&(scope.database, oid, None))
                .is_some()
        };
        if self.names.scope().is_some_and(is_protected) {
            self.names.use_function(oid)
        } else {
            Ok(())
        }
    }

    /// Requires the privileges to read a relation. Returns the condition for its visible rows.
    pub(super) fn protect_scan(
        &mut self,
        relation: &Relation,
        is_locked: bool,
    ) -> Result<Option<Expr>, SqlError> {
        // A view without a schema is the condition of a policy.
        if matches!(relation, Relation::UserView(view) if view.schema.is_empty()) {
            return Ok(None);
        }
        let commands = privilege::SELECT | if is_locked { privilege::UPDATE } else { 0 };
        privilege::each(commands)
            .for_each(|(bit, ..)| self.require(relation.oid(), Operation::AnyColumn(bit)));
        self.policies(relation.oid(), self.view_owner(), commands, 0).map(joined)
    }

    /// Requires a privilege on the target, and on the relations below it if it is a view. Returns the table with the
    /// role whose policies apply.
    /// `None` stands for the current role.
    fn require_target(&self, command: Rights) -> (u32, Option<u32>) {
        let mut object = self.target.oid;
        let mut role = None;
        self.require(object, Operation::AnyColumn(command));
        for target_view in &self.target.views {
            (object, role) = (target_view.relation, target_view.view.reader());
            self.names.require(Requirement {
                role,
                object,
                operation: Operation::AnyColumn(command),
            });
        }
        (object, role)
    }

    /// Requires the privilege to read the target of a MERGE. Returns the condition for its visible rows.
    pub(super) fn protect_matched(&mut self) -> Result<Option<Expr>, SqlError> {
        let (target, role) = self.require_target(privilege::SELECT);
        self.policies(target, role, privilege::SELECT, 0).map(joined)
    }

    /// Requires a privilege on a column of the target. `place` is its position in the named relation, if the statement
    /// names it. A view can show one column twice, with different privileges.
    pub(super) fn require_column(
        &self,
        table: &TableDescriptor,
        ordinal: usize,
        mut place: Option<usize>,
        command: Rights,
    ) {
        let mut role = None;
        for target_view in &self.target.views {
            let at = place.or_else(|| {
                target_view.values.iter().position(|value| *value == Expr::Column(ordinal))
            });
            place = at.and_then(|at| target_view.below[at]);
            let operation = at
                .map_or(Operation::Whole(command), |at| Operation::Column(command, at as i16 + 1));
            self.names.require(Requirement { role, object: target_view.view.oid, operation });
            role = target_view.view.reader();
        }
        let attnum = table.columns[ordinal].id as i16 + 1;
        self.trace_column(table.oid, attnum);
        let operation = Operation::Column(command, attnum);
        self.names.require(Requirement { role, object: table.oid, operation });
    }

    /// Requires the privilege for a change, and notes the checks of its rows. Returns the condition for existing rows.
    /// The policies for SELECT apply too if the statement may read the target.
    pub(super) fn protect_change(
        &mut self,
        table: &TableDescriptor,
        command: Rights,
        reads: bool,
    ) -> Result<Option<Expr>, SqlError> {
        self.protect_new_rows(table, command, reads).map(joined)
    }

    /// As `protect_change`, but returns the conditions for the existing rows one by one. INSERT has none.
    fn protect_new_rows(
        &mut self,
        table: &TableDescriptor,
        command: Rights,
        reads: bool,
    ) -> Result<Conditions, SqlError> {
        let (target, role) = self.require_target(command);
        let visible = if reads { privilege::SELECT } else { 0 };
        if command != privilege::DELETE {
            for (policy, condition) in self.policies(target, role, visible | command, command)? {
                let table = table.oid;
                let is_new = true;
                let is_matched = false;
                self.names.note_policies(Some(RowCheck {
                    table,
                    command,
                    is_new,
                    condition,
                    policy,
                    is_matched,
                }));
            }
        }
        if command == privilege::INSERT {
            Ok(Vec::new())
        } else {
            self.policies(target, role, visible | command, 0)
        }
    }

    /// As `protect_change`, for ON CONFLICT and MERGE. They fail for an existing row that they may not change, and do not skip it.
    /// `is_matched` is true for MERGE.
    pub(super) fn protect_action(
        &mut self,
        table: &TableDescriptor,
        command: Rights,
        is_matched: bool,
    ) -> Result<(), SqlError> {
        for (policy, condition) in self.protect_new_rows(table, command, true)? {
            let table = table.oid;
            let is_new = false;
            self.names.note_policies(Some(RowCheck {
                table,
                command,
                is_new,
                condition,
                policy,
                is_matched,
            }));
        }
        Ok(())
    }

    /// Returns the conditions that the policies of a table set for `role`, or for the current role with `None`.
    /// For each command one permissive policy and all restrictive ones must hold.
    /// The command `checked` uses WITH CHECK if the policy has it. With 0, all commands use USING.
    fn policies(
        &mut self,
        table: u32,
        role: Option<u32>,
        commands: Rights,
        checked: Rights,
    ) -> Result<Conditions, SqlError> {
        // Policies apply only in a statement, to a table with row security, and to a role that is not exempt.
        let Some(CatalogScope { catalog, database, .. }) =
            self.names.scope().filter(|_| self.is_statement && !self.views.is_shallow)
        else {
            return Ok(Vec::new());
        };
        if !catalog
            .present()
            .security
            .access_controls
            .get(&(database, table, None))
            .is_some_and(|access_control| access_control.row_security)
        {
            return Ok(Vec::new());
        }
        let authority = Authority {
            catalog,
            database,
            role: role.unwrap_or_else(|| self.names.current_role()),
        };
        let Some(mut policies) = authority.policies(table) else { return Ok(Vec::new()) };
        policies.sort_by(|one, other| one.name.cmp(&other.name));
        self.names.note_policies(None);

        // For each command, add the OR of the permissive policies, and then each restrictive one with its name.
        let width = catalog.table_by_oid(table).map_or(0, |table| table.columns.len());
        let mut all = Vec::new();
        for (command, ..) in privilege::each(commands) {
            let mut permitted = Vec::new();
            let first = all.len();
            for policy in policies.iter().filter(|policy| policy.commands & command != 0) {
                let Some(condition) =
                    policy.check.as_ref().filter(|_| command == checked).or(policy.using.as_ref())
                else {
                    continue;
                };
                check_recursion(&condition.view, authority, &mut vec![table])?;
                let condition = self.policy_condition(condition, width, authority.role)?;
                if policy.is_restrictive {
                    all.push((Some(policy.name.clone()), condition))
                } else {
                    permitted.push(condition)
                }
            }
            // Without a permissive policy, no row passes.
            let any = match permitted.len() {
                0 => Expr::constant(Datum::Bool(false)),
                1 => permitted.remove(0),
                _ => Expr::Or(permitted),
            };
            all.insert(first, (None, any));
        }
        all.dedup();
        Ok(all)
    }

    /// Returns the condition of a policy over a row of its table, which has `width` columns.
    /// A condition with a subquery runs as a query for each row, with the privileges of `role`.
    fn policy_condition(
        &mut self,
        condition: &PolicyCondition,
        width: usize,
        role: u32,
    ) -> Result<Expr, SqlError> {
        // The condition is stored as the WHERE of a view over one row. Take it from the plan of that view.
        if !condition.has_subquery
            && let LogicalPlan::Project { input, .. } =
                self.user_view(&Rc::new(condition.view.clone()), None, &mut Default::default())?
            && let LogicalPlan::Filter { predicate, input } = *input
            && matches!(*input, LogicalPlan::Values { .. })
        {
            return Ok(predicate);
        }
        // `CHECK_DOMAIN` also evaluates a policy's condition, if it gets the OID of one.
        let args = [Expr::constant(Datum::Oid(condition.view.oid))]
            .into_iter()
            .chain((0..width).map(Expr::Column))
            .chain([Expr::constant(Datum::Oid(role))]);
        Ok(Expr::Call {
            function: FunctionId::CHECK_DOMAIN,
            args: args.collect(),
            ty: DataType::Bool,
        })
    }

    /// Binds the table of a policy's condition as one row, whose values are the parameters. It needs no privileges.
    /// `number` is the place of `table` among the tables of the stored query. The policy's own table has 0.
    /// Returns `None` if the table must be scanned as usual. That is so in a real view, which has a schema.
    pub(super) fn policy_row(
        &mut self,
        number: usize,
        table: &ViewTable,
    ) -> Result<Option<LogicalPlan>, SqlError> {
        if self.views.within.as_ref().is_some_and(|view| !view.schema.is_empty())
            || number != 0
            || self.views.is_shallow
        {
            return Ok(None);
        }
        let is_statement = std::mem::take(&mut self.is_statement);
        let scan = self.table_of_view(table, None);
        self.is_statement = is_statement;
        let width = scan?.width();
        // The whole row keeps the type of the table, so it follows later changes of the columns.
        for column in &mut self.level().scope.columns {
            column.table_oid = 0;
            column.row_oid = table.oid;
        }
        Ok(Some(LogicalPlan::Values { rows: vec![(0..width).map(Expr::Param).collect()], width }))
    }
}

fn joined(all: Conditions) -> Option<Expr> {
    (!all.is_empty()).then(|| guard(all.into_iter().map(|(_, condition)| condition).collect()))
}

/// Fails with 42P17 if a policy or a view reads one of the `open` tables, and the policies for that read have subqueries.
fn check_recursion(
    query: &ViewDescriptor,
    authority: Authority<'_>,
    open: &mut Vec<u32>,
) -> Result<(), SqlError> {
    // The first table of a policy stands for the checked row.
    for table in query.tables.iter().skip(usize::from(query.schema.is_empty())) {
        shardforge_base::budget::step();
        shardforge_base::stack::check()?;
        if let Some(view) = authority.catalog.view_by_oid(table.oid) {
            check_recursion(
                view,
                Authority { role: view.reader().unwrap_or(authority.role), ..authority },
                open,
            )?;
        }
        let policies = authority.policies(table.oid).into_iter().flatten();
        let conditions = policies
            .filter(|policy| policy.commands & privilege::SELECT != 0)
            .flat_map(|policy| &policy.using);
        for condition in conditions.filter(|condition| condition.has_subquery) {
            if open.contains(&table.oid) {
                let name = authority
                    .catalog
                    .table_by_oid(table.oid)
                    .map_or("", |descriptor| &descriptor.name);
                let message =
                    format!("infinite recursion detected in policy for relation \"{name}\"");
                return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
            }
            open.push(table.oid);
            check_recursion(&condition.view, authority, open)?;
            open.pop();
        }
    }
    Ok(())
}

/// Joins conditions that hide rows into one that is never NULL.
pub(super) fn guard(all: Vec<Expr>) -> Expr {
    // Comparisons are repeated, so that an index can be used for them.
    let repeated = all.iter().filter(|part| matches!(part, Expr::Compare { .. })).cloned();
    let guard =
        Expr::IsBool { expr: Box::new(Expr::And(all.clone())), value: Some(true), negated: false };
    Expr::And([guard].into_iter().chain(repeated).collect())
}
