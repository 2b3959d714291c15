//! REINDEX: gives indexes new entries. A primary key has none, because the rows are stored under it.

use std::collections::BTreeMap;

use crate::common::{lock, names};
use crate::index::{index_job, keys};
use crate::table::{backfill, new_version};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{ObjectKind, ObjectName};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::is_temporary;
use shardforge_sql::protocol::NoticeSeverity;

pub(crate) async fn reindex(
    kind: ObjectKind,
    name: &ObjectName,
    concurrently: bool,
    verbose: bool,
    is_system: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let database = &context.facts.database;
    let last = &name.name().text;
    let all = || catalog.tables(database.oid).filter(|table| !is_temporary(&table.schema));

    // Find the tables. `only` is the index, if the statement names one.
    let (tables, only): (Vec<u32>, _) = match kind {
        ObjectKind::Index => {
            match names::find(context, &catalog, name)?.ok_or_else(|| names::undefined(name))? {
                Relation::Index(table, at) => (vec![table.oid], Some(table.indexes[*at].oid)),
                _ => {
                    return Err(SqlError::new(
                        sqlstate::WRONG_OBJECT_TYPE,
                        format!("\"{last}\" is not an index"),
                    ));
                }
            }
        }
        ObjectKind::Schema if !catalog.has_schema(database.oid, last) => {
            return Err(names::no_schema(last));
        }
        ObjectKind::Schema => {
            (all().filter(|table| table.schema == *last).map(|table| table.oid).collect(), None)
        }
        ObjectKind::Database if is_system && concurrently => {
            return refuse("cannot reindex system catalogs concurrently");
        }
        ObjectKind::Database if *last != database.name => {
            return refuse("can only reindex the currently open database");
        }
        // The tables of the catalog have only primary keys.
        ObjectKind::Database if is_system => return Ok(()),
        ObjectKind::Database => (all().map(|table| table.oid).collect(), None),
        _ => (vec![names::table(context, &catalog, name)?.oid], None),
    };

    // Rebuild the indexes of each table or partition that stores rows, in the order of their OIDs.
    let named = tables.iter().filter_map(|oid| catalog.table_by_oid(*oid));
    for table in BTreeMap::from_iter(
        named
            .flat_map(|table| catalog.partition_tree(table))
            .map(|partition| (partition.oid, partition)),
    )
    .into_values()
    .filter(|table| table.routing().is_none())
    {
        // In a partition, the named index stands for its copy.
        let copy =
            only.and_then(|oid| catalog.index_in(table, oid)).map(|at| table.indexes[at].oid);
        if kind == ObjectKind::Table && table.indexes.is_empty() && tables == [table.oid] {
            let which =
                if concurrently { "that can be reindexed concurrently" } else { "to reindex" };
            names::notice(context, format!("table \"{last}\" has no indexes {which}"));
        }
        let is_online = concurrently && !is_temporary(&table.schema);
        rebuild(table.oid, copy.or(only), is_online, verbose, context).await?;
    }
    Ok(())
}

fn refuse(message: &str) -> Result<(), SqlError> {
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
}

/// Rebuilds one index of a table, or all of them.
async fn rebuild(
    table: u32,
    only: Option<u32>,
    is_online: bool,
    verbose: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| Ok(catalog.table_by_oid(table).cloned());
    // Offline, PostgreSQL locks the index against readers, and each query of the table opens all of its indexes.
    let mode = if is_online {
        TableLockMode::ShareUpdateExclusive
    } else {
        TableLockMode::AccessExclusive
    };
    let Some(locked) = lock::bind_against(context, mode, find).await? else {
        return Ok(());
    };
    let old = &locked.value;
    let catalog = context.open.catalog().await?;
    let mut filling = backfill::Filling::default();
    let mut new = TableDescriptor { version: old.version + 1, ..(**old).clone() };
    let mut taken = Vec::new();
    for (at, old_index) in old.indexes.iter().enumerate() {
        // A rebuilt index gets the present collation version and format, and a new id for its entries.
        let mut index = old_index.clone();
        index.options.collation.renew();
        index.options.is_inverted = keys::has_terms(old, &index.columns, &index.options);
        index.options.is_covering = keys::is_covering(index.unique, &index.options);
        if index.primary || only.is_some_and(|only| only != index.oid) || !index.options.is_built()
        {
            continue;
        }
        let oid = context.new_number().await?;
        let is_invalid = index.options.build.take().is_some();
        index.id = new_version::added_id(&new, oid);
        // Offline, the index is replaced at once. Online, a job builds an invalid index again, or builds a copy.
        if !is_online {
            new.indexes[at] = index;
            filling.indexes.push(at);
        } else if is_invalid && only.is_some() {
            index_job::begin(&mut new, at, None, context);
        } else if is_invalid || index.options.is_checked_later() {
            let what = if is_invalid {
                "invalid index"
            } else {
                "deferrable or exclusion constraint index"
            };
            let message = format!("cannot reindex {what} \"{}\" concurrently", index.name);
            if only.is_some() {
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
            context.notice(
                NoticeSeverity::Warning,
                SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message + ", skipping"),
            );
        } else {
            let name = names::choose(&catalog, old, &index.name, "", "ccnew", &taken);
            names::claim(context, &old.schema, &name, oid).await?;
            taken.push(name.clone());
            let replaces = Some(index.oid);
            let last = new.indexes.len();
            index.options.is_adopted_key = false;
            new.indexes.push(IndexDescriptor { oid, name, constraint: false, ..index });
            index_job::begin(&mut new, last, replaces, context);
        }
    }

    // Fill the replaced indexes while the writers are fenced.
    if filling.reads_rows() {
        shardforge_execute::foreign_key::settle_table(old.oid, context).await?;
        lock::fence(context, &locked).await?;
        backfill::table(context, old, &new, &filling).await?;
    }
    if verbose {
        report(old, &new, context);
    }
    new_version::replace(context, &locked, &new).await
}

/// Names the indexes that get new entries. A build with CONCURRENTLY follows the commit.
fn report(old: &TableDescriptor, new: &TableDescriptor, context: &ExecContext) {
    for index in new.indexes.iter().filter(|index| !old.indexes.contains(index)) {
        let state = if index.options.build.is_some() { "is being built" } else { "was reindexed" };
        let message = format!("index \"{}\" {state}", index.name);
        context.notice(NoticeSeverity::Info, SqlError::new(sqlstate::SUCCESS, message));
    }
}
