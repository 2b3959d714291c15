//! Binds the transition tables of a trigger. Each is a variable with an array of rows.

use super::binder::{Binder, rename};
use super::from::derived;
use super::registry::{self, Choice};
use crate::catalog::routine::transition_variable;
use crate::plan::{Field, LogicalPlan, SetCall};
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;

impl Binder<'_> {
    /// Returns the parameter with the rows of a transition table, or `None` for other names.
    pub(super) fn transition_parameter(&self, name: &ObjectName) -> Option<usize> {
        let [name] = &name.parts[..] else { return None };
        if self.parameters.is_empty() || self.inlined.is_some() || self.resolver.is_stored() {
            return None;
        }
        Some(self.names.variable(&[Name { text: transition_variable(&name.text), position: 0 }])?.0)
    }

    /// Binds a transition table with its alias and its names for columns. Returns `None` for other names.
    pub(super) fn transition_table(
        &mut self,
        name: &ObjectName,
        alias: &str,
        renamed: &[Name],
    ) -> Result<Option<LogicalPlan>, SqlError> {
        let Some(at) = self.transition_parameter(name) else { return Ok(None) };
        let rows = self.parameter(at as u32 + 1, name.position())?;
        let (Some(DataType::Row(row)), Choice::One(unnest)) =
            (rows.ty.element(), registry::choose_function("unnest", &[rows.ty]))
        else {
            return Ok(None);
        };

        // The fields of the row type become the columns in scope.
        let field = |(at, (name, ty)): (usize, (String, DataType))| Field {
            name,
            ty,
            collation: super::collation::of_field(&rows.collation, at),
            table_oid: 0,
            column: 0,
            rules: row.rules_at(at),
        };
        let mut fields: Vec<_> = row.fields.iter().cloned().enumerate().map(field).collect();
        rename(&mut fields, renamed, alias)?;
        self.level().scope = derived(alias, &fields);

        // Unnest the array, and project each row to its fields.
        let calls = vec![SetCall {
            function: Some(FunctionId(unnest.function.oid)),
            args: vec![rows.expr],
            width: 1,
        }];
        let input = Box::new(LogicalPlan::Expand {
            input: Box::new(LogicalPlan::one_row()),
            calls,
            ordinality: false,
        });
        let exprs =
            (0..fields.len()).map(|at| Expr::Field { record: Box::new(Expr::Column(0)), at });
        Ok(Some(LogicalPlan::Project { input, exprs: exprs.collect() }))
    }
}
