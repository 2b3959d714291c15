//! Binds `table.function` as `function(table)`, if the table has no such column.

use super::binder::{Binder, Typed};
use super::scope::Lookup;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Expr, FunctionCall, Name, ObjectName};
use shardforge_value::functions::candidates;
use shardforge_value::types::DataType;

impl Binder<'_> {
    /// Returns the call for a column that has failed with `error`, or that error.
    #[cold]
    pub(super) fn computed_field(
        &mut self,
        names: &[Name],
        position: u32,
        error: SqlError,
    ) -> Result<Typed, SqlError> {
        let [table, function] = names else { return Err(error) };
        let name = ObjectName { parts: vec![function.clone()] };
        // A call with the name of a type would be a cast.
        let is_built_in = !candidates(&function.text).is_empty()
            && DataType::from_sql_name(&function.text, &[]).is_err();
        let exists = is_built_in
            || self.names.scope().is_some_and(|scope| !scope.routines(&name).is_empty());
        let is_row = self
            .levels
            .iter()
            .all(|level| matches!(level.scope.by_name(&table.text), Lookup::Nothing));
        if error.state != sqlstate::UNDEFINED_COLUMN || !exists || !is_row {
            return Err(error);
        }
        let call = FunctionCall::plain(name, vec![Expr::column(vec![table.clone()])]);
        let value = self.call(&call, position).map_err(|_| error)?;
        if self.resolver.resolved().is_some() {
            // A new column, or a new name of the function, would change the meaning of the text.
            let refused =
                SqlError::unsupported("a function in the form of a column in a definition");
            return Err(refused.hint(format!("Write {function}({table}).")).at(position));
        }
        Ok(value)
    }
}
