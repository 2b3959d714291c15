//! CREATE INDEX.

use std::rc::Rc;

use crate::common::{lock, names};
use crate::index::{index_job, keys};
use crate::table::backfill::{self, Filling};
use crate::table::inherit;
use crate::table::new_version::{added_id, replace};
use crate::types::collation;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{CreateIndex, Name};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::current_row::check_no_cursor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::is_temporary;
use shardforge_sql::protocol::NoticeSeverity;

pub(crate) async fn create_index(
    create: &CreateIndex,
    context: &ExecContext,
) -> Result<(), SqlError> {
    // Lock the table against writers, unless the index is built online.
    let find = |catalog: &Catalog| {
        let table = indexed_table(create, catalog, context)?;
        // If the index exists, nothing is changed and no lock is needed. So this works after writes in the same
        // transaction.
        let skipped = create.if_not_exists && is_taken(catalog, &table, create.name.as_ref());
        Ok((!skipped).then_some(table))
    };
    // No other session writes a temporary table, and ON COMMIT may replace its storage after each step of a job.
    let is_online = create.concurrently
        && !names::table(context, &*context.open.catalog().await?, &create.table)
            .is_ok_and(|table| is_temporary(&table.schema));
    let mode = if is_online { TableLockMode::ShareUpdateExclusive } else { TableLockMode::Share };
    let locked = lock::bind_against(context, mode, find).await?;
    let Some(locked) = locked else {
        let name = create.name.as_ref().map_or("", |name| &name.text);
        return names::skip_or_fail(context, names::exists_already(name), true);
    };
    let catalog = context.open.catalog().await?;
    let table = &locked.value;
    for part in catalog.partition_tree(table) {
        check_no_cursor(context, part, "CREATE INDEX")?;
    }

    // Describe the index, and choose a free name.
    let (columns, options) = keys::describe(create, table, context)?;
    let has_entries = options.is_built();
    if !has_entries {
        context.notice(
            NoticeSeverity::Notice,
            SqlError::new(sqlstate::SUCCESS, "queries do not use this index"),
        );
    }
    if is_taken(&catalog, table, create.name.as_ref()) {
        let name = create.name.as_ref().map_or("", |name| &name.text);
        return Err(names::exists_already(name));
    }
    let name = create
        .name
        .as_ref()
        .map_or_else(|| generated_name(create, table, &catalog), |name| name.text.clone());

    // Add the index to the next version of the descriptor.
    let oid = context.new_number().await?;
    let mut new = (**table).clone();
    new.version += 1;
    let id = added_id(&new, oid);
    let unique = create.unique;
    let primary = false;
    let constraint = false;
    new.indexes.push(IndexDescriptor {
        id,
        oid,
        name: name.clone(),
        unique,
        primary,
        constraint,
        columns,
        options,
    });
    collation::set_index_collations(&mut new, context)?;
    names::claim(context, &table.schema, &name, oid).await?;
    let at = new.indexes.len() - 1;

    // Create the entries: later in a job for an online build, or else now, while writers are fenced.
    if !is_online {
        lock::fence(context, &locked).await?;
    }
    if create.only {
        inherit::await_copies(table, &mut new);
    }
    if has_entries && is_online {
        index_job::begin(&mut new, at, None, context);
    } else if has_entries {
        backfill::table(context, table, &new, &Filling { indexes: vec![at], ..Filling::default() })
            .await?;
    }
    replace(context, &locked, &new).await
}

fn indexed_table(
    create: &CreateIndex,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<Rc<TableDescriptor>, SqlError> {
    let table = names::table(context, catalog, &create.table)?;
    if create.concurrently && table.routing().is_some() {
        let message =
            format!("cannot create index on partitioned table \"{}\" concurrently", table.name);
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .hint("Create it concurrently on each partition first."));
    }
    Ok(table)
}

fn generated_name(create: &CreateIndex, table: &TableDescriptor, catalog: &Catalog) -> String {
    let keys = Vec::from_iter(
        create.columns.iter().map(|key| shardforge_pg_catalog::key_name(&key.value.expr)),
    );
    let names: Vec<_> = keys
        .iter()
        .map(String::as_str)
        .chain(create.key.include.iter().map(|name| name.text.as_str()))
        .collect();
    names::choose(catalog, table, &table.name, &keys::joined_names(&names), "idx", &[])
}

/// Whether a relation already has the name of the new index.
fn is_taken(catalog: &Catalog, table: &TableDescriptor, name: Option<&Name>) -> bool {
    let relation =
        |name: &Name| catalog.relation(table.database, &[], Some(&table.schema), &name.text);
    name.and_then(relation).is_some()
}
