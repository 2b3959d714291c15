//! Temporary tables: their schema, and what happens to them at the end of a transaction.

use crate::common::{drop, names};
use crate::schema;
use crate::table::truncate;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{ObjectName, OnCommit};
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::PG_TEMP;

/// Returns ON COMMIT of a new table, or `None` for a permanent one. A table in `pg_temp` is temporary without the keyword.
pub(crate) fn action(name: &ObjectName, given: Option<OnCommit>) -> Option<OnCommit> {
    let is_temporary = name.schema().is_some_and(|schema| schema.text == PG_TEMP);
    given.or(is_temporary.then_some(OnCommit::PreserveRows))
}

/// Returns the schema for a new routine or type. Only its name can make it temporary.
pub(crate) async fn schema_by_name(
    context: &ExecContext,
    name: &ObjectName,
) -> Result<String, SqlError> {
    match action(name, None) {
        Some(_) => Box::pin(schema_for(context, name)).await,
        None => names::schema_for_new(context, &*context.open.catalog().await?, name),
    }
}

/// Returns the schema for a new temporary object. Creates it if it does not exist.
pub(crate) async fn schema_for(
    context: &ExecContext,
    name: &ObjectName,
) -> Result<String, SqlError> {
    let temporary = &context.facts.temporary;
    let database = context.facts.database.oid;
    context.authorize_temporary()?;
    let session_schema = temporary.schema();
    if let Some(schema) = name.schema().filter(|schema| schema.text != PG_TEMP)
        && schema.text != session_schema
    {
        let message = "cannot create temporary relation in non-temporary schema";
        return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
    }
    context.authorize(
        &*context.open.catalog().await?,
        Operation::Whole(privilege::TEMPORARY),
        database,
    )?;
    if !temporary.in_use() {
        // A session that was not ended properly may have had the same process number.
        clear_schema(context, &session_schema).await?;
    }
    if !context.open.catalog().await?.has_schema(database, &session_schema) {
        schema::create_temporary(context, &session_schema).await?;
    }
    temporary.begin();
    Ok(session_schema)
}

/// Removes a schema with all its objects, if it exists.
pub async fn clear_schema(context: &ExecContext, name: &str) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    match catalog.schema(context.facts.database.oid, name) {
        Some(schema) => drop::remove_temporary(context, &[ObjectAddress::Schema(schema.oid)]).await,
        None => Ok(()),
    }
}

/// Applies ON COMMIT to temporary tables, before the transaction commits. No trigger fires, because the role of the
/// session need not be the one that has created the table.
pub async fn end_transaction(
    context: &ExecContext,
    due: &[(u32, OnCommit)],
) -> Result<(), SqlError> {
    for (oid, action) in due {
        let catalog = context.open.catalog().await?;
        let Some(table) = catalog.table_by_oid(*oid) else {
            context.facts.temporary.drop_table(*oid);
            continue;
        };
        match action {
            OnCommit::PreserveRows => {}
            OnCommit::DeleteRows => {
                let mut others = catalog.references_to(*oid).iter().map(|(other, _)| other);
                if let Some(other) = others.find(|other| !due.contains(&(other.oid, *action))) {
                    let message = "unsupported ON COMMIT and foreign key combination";
                    return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).detail(format!(
                        "Table \"{}\" references \"{}\", but they do not have the same ON COMMIT setting.",
                        other.name, table.name
                    )));
                }
                truncate::empty(&[*oid], context).await?;
            }
            OnCommit::Drop => {
                drop::remove_temporary(context, &[ObjectAddress::Relation(*oid)]).await?
            }
        }
    }
    Ok(())
}
