//! CREATE FUNCTION and CREATE PROCEDURE.

use crate::common::{names, temporary};
use crate::routine::function::{described, store};
use crate::routine::{routine_columns, routine_rules};
use shardforge_base::error::SqlError;
use shardforge_parser::ast::CreateRoutine;
use shardforge_sql::context::execution::ExecContext;

pub(crate) async fn create(create: &CreateRoutine, context: &ExecContext) -> Result<(), SqlError> {
    let mut new = described(create, schema_for(create, context).await?, context).await?;
    if create.is_standard {
        routine_columns::resolve(&mut new, create.body_offset, context).await?;
    }
    store(new.clone(), create.or_replace, context).await?;
    // A body in a string can call its own routine.
    if !create.is_standard && context.settings().show("check_function_bodies")? == "on" {
        routine_rules::check_body(&mut new, create.body_offset, context).await?;
    }
    Ok(())
}

/// Returns the schema of a new routine, and locks it.
pub(crate) async fn schema_for(
    create: &CreateRoutine,
    context: &ExecContext,
) -> Result<String, SqlError> {
    let schema = temporary::schema_by_name(context, &create.name).await?;
    names::hold_schema(context, &schema).await?;
    Ok(schema)
}
