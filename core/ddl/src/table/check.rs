//! New CHECK constraints: their names and their form in the catalog.

use std::rc::Rc;

use crate::common::{definition, names};
use crate::table::partition_rules;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::CheckClause;
use shardforge_planner::bind::StoredKind;
use shardforge_planner::catalog::descriptor::{CheckDescriptor, TableDescriptor};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_value::expr::Expr;

/// A CHECK constraint that is not part of a descriptor yet.
pub(crate) struct CheckDraft {
    pub(crate) name: Option<String>,
    clause: CheckClause,
    /// Position in the query string. Constraints are added in this order.
    pub(crate) position: u32,
}

impl CheckDraft {
    pub(crate) fn new(name: Option<String>, clause: &CheckClause, position: u32) -> Self {
        Self { name, clause: clause.clone(), position }
    }

    /// Binds the condition and returns the constraint for the catalog.
    pub(crate) fn describe(
        self,
        oid: u32,
        table: &TableDescriptor,
        context: &ExecContext,
    ) -> Result<CheckDescriptor, SqlError> {
        let shared = Rc::new(table.clone());
        let catalog = context.catalog()?;
        let kind = StoredKind::Check(&shared);
        let (expr, (bound, _)) = definition::resolve(&self.clause.condition, kind, context)?;
        let ordinals = used_columns(&bound);
        let name = match self.name {
            Some(name) => check_unused(table, &name).map(|()| name)?,
            None => {
                // The name contains the column if there is only one.
                let column = match ordinals.as_slice() {
                    [one] => table.columns[*one].name.as_str(),
                    _ => "",
                };
                let is_taken = |name: &str| {
                    has_constraint(table, name) || catalog.has_constraint_beside(table, name)
                };
                names::choose_unless(table.name.as_str(), column, "check", is_taken)
            }
        };
        Ok(CheckDescriptor {
            oid,
            name,
            expr,
            columns: ordinals.iter().map(|at| table.columns[*at].id).collect(),
            valid: !self.clause.not_valid,
            no_inherit: self.clause.no_inherit,
        })
    }
}

/// Whether a table has a constraint with this name.
pub(crate) fn has_constraint(table: &TableDescriptor, name: &str) -> bool {
    table.constraint_names().any(|held| held == name)
}

/// Fails with 42710 if the table has a constraint of this name.
pub(crate) fn check_unused(table: &TableDescriptor, name: &str) -> Result<(), SqlError> {
    if has_constraint(table, name) {
        let message =
            format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
        return Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, message));
    }
    Ok(())
}

/// Returns the columns that an expression reads, in the order of their first use.
pub(crate) fn used_columns(expr: &Expr) -> Vec<usize> {
    let mut columns = Vec::new();
    expr.walk(&mut |part| {
        if let Expr::Column(at) = part
            && !columns.contains(at)
        {
            columns.push(*at);
        }
    });
    columns
}

/// Lets the table's constraint with the name of `wanted` stand for it. Fails with 42710 if their conditions differ.
pub(crate) async fn merge(
    table: &TableDescriptor,
    wanted: &CheckDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let facts = PlanFacts::of(context).await?;
    let Some(at) = partition_rules::same_check(&Rc::new(table.clone()), wanted, &facts) else {
        return check_unused(table, &wanted.name);
    };
    partition_rules::check_mergeable(
        &table.checks[at],
        wanted,
        &format!("relation \"{}\"", table.name),
    )?;
    let message = format!("merging constraint \"{}\" with inherited definition", wanted.name);
    context.notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, message));
    Ok(())
}
