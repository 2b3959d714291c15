//! CREATE TABLE.

use crate::common::{names, temporary};
use crate::table::draft::Draft;
use crate::table::{inheritance, partition, partition_bound, storage_options, typed_table};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::CreateTable;
use shardforge_sql::context::execution::ExecContext;

pub(crate) async fn create_table(
    create: &CreateTable,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;

    // Choose the schema, and check that the name is free in it.
    let temporary = temporary::action(&create.name, create.temporary);
    let schema = match temporary {
        Some(_) => temporary::schema_for(context, &create.name).await?,
        None => names::schema_for_new(context, &catalog, &create.name)?,
    };
    let catalog = context.open.catalog().await?;
    let name = &create.name.name().text;
    let database = context.facts.database.oid;
    if catalog.relation(database, &[], Some(&schema), name).is_some() {
        return names::skip_or_fail(context, names::exists_already(name), create.if_not_exists);
    }
    names::check_no_type(context, &catalog, &schema, name)?;

    // Begin with the columns of the type, of the partitioned table, or of the parents.
    let mut draft = Draft::new(context, &catalog, &schema, name).await?;
    draft.table.tuning.is_unlogged = create.is_unlogged;
    if let Some(ty) = &create.of_type {
        draft.table.columns = typed_table::link(&mut draft.table, ty, context).await?;
    }
    let parent = match &create.partition_of {
        Some(partition_of) => Some((draft.partition_of(partition_of).await?, &partition_of.bound)),
        None => None,
    };
    for name in &create.inherits {
        if create.partition_key.is_some() {
            return Err(SqlError::new(
                sqlstate::INVALID_OBJECT_DEFINITION,
                "cannot create partitioned table as inheritance child",
            ));
        }
        let parent = inheritance::link(&mut draft.table, name, context).await?;
        draft.inherit(&parent).await?;
    }
    draft.column_options(create).await?;

    // Add the columns and the LIKE clauses in the order of the statement.
    let mut likes = create.likes.iter().peekable();
    for (at, column) in create.columns.iter().enumerate() {
        while let Some(like) = likes.next_if(|like| like.before == at) {
            draft.like(like)?;
        }
        draft.column(column).await?;
    }
    for like in likes {
        draft.like(like)?;
    }

    // Add the partition key, the storage parameters and the table constraints.
    if let Some((strategy, keys)) = &create.partition_key {
        context.open.catalog().await?;
        draft.table.partitioning =
            Some(partition_bound::key(&draft.table, *strategy, keys, context)?);
    }
    storage_options::set_parameters(&mut draft.table, &create.options)?;
    for constraint in &create.constraints {
        draft.constraint(constraint)?;
    }
    if let Some(action) = temporary {
        context.facts.temporary.at_commit(draft.table.oid, action);
    }

    // Store the table. A partition is attached after that.
    let oid = draft.table.oid;
    draft.write().await?;
    let Some((parent, bound)) = parent else { return Ok(()) };
    Box::pin(partition::attach([parent, oid], bound, context)).await
}
