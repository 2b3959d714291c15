//! TRUNCATE: gives the table a new id, and so new, empty storage.

use std::rc::Rc;

use crate::common::{lock, names};
use crate::table::new_version;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::TableId;
use shardforge_execute::trigger::{fire_queued, fire_statement};
use shardforge_parser::ast::{ObjectName, TriggerKind};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::counters::RowEvent;
use shardforge_planner::catalog::descriptor::{SequenceDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::current_row::check_no_cursor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;

pub(crate) async fn truncate(
    tables: &[(ObjectName, bool)],
    restart_identity: bool,
    cascade: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut all: Vec<u32> = Vec::with_capacity(tables.len());
    for (name, only) in tables {
        let find = |catalog: &Catalog| names::table(context, catalog, name).map(Some);
        let Some(locked) = lock::bind(context, find).await? else { continue };
        if *only && locked.value.partitioning.is_some() {
            return Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                "cannot truncate only a partitioned table",
            )
            .hint(
                "Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly.",
            ));
        }
        if locked.value.materialized.is_some() {
            let message = format!("\"{name}\" is not a table");
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
        }
        let catalog = context.open.catalog().await?;
        let mut members = catalog.descendants(&locked.value, &context.facts.search_path());
        members.truncate(if *only { 1 } else { usize::MAX });
        let earlier_count = all.len();
        for member in &members {
            context.check_session(&catalog, member.oid)?;
            if !all.contains(&member.oid) {
                all.push(member.oid);
            }
        }
        // The children are locked before the next table, and before those that refer to them.
        if earlier_count + 1 < all.len() {
            lock::tables(context, &all[earlier_count..]).await?;
        }
        members.iter().try_for_each(|member| check_no_cursor(context, member, "TRUNCATE"))?;
    }
    truncate_locked(all, restart_identity, cascade, context).await
}

/// Truncates the tables of a subscription, with their partitions.
pub(crate) async fn applied(
    tables: &[u32],
    restart_identity: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut all = Vec::new();
    for oid in tables {
        let find = |catalog: &Catalog| Ok(catalog.table_by_oid(*oid).cloned());
        let Some(locked) = lock::bind(context, find).await? else { continue };
        let catalog = context.open.catalog().await?;
        let count = if locked.value.partitioning.is_some() { usize::MAX } else { 1 };
        for table in catalog.descendants(&locked.value, &[]).into_iter().take(count) {
            if !all.contains(&table.oid) {
                all.push(table.oid);
            }
        }
    }
    truncate_locked(all, restart_identity, false, context).await
}

async fn truncate_locked(
    mut all: Vec<u32>,
    restart_identity: bool,
    cascade: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    add_referring(&mut all, cascade, context).await?;
    fire(&all, TriggerKind::BEFORE, context).await?;
    for table in empty(&all, context).await?.into_iter().filter(|_| restart_identity) {
        let catalog = context.open.catalog().await?;
        for sequence in catalog.sequences_of(table.oid) {
            restart(context, sequence.oid).await?;
        }
        context.open.catalog_changed();
    }
    shardforge_execute::capture::truncation(&all, cascade, restart_identity, context).await?;
    fire(&all, 0, context).await
}

/// Removes all rows of tables, without triggers. Returns the old descriptors of those that still exist.
pub(crate) async fn empty(
    oids: &[u32],
    context: &ExecContext,
) -> Result<Vec<Rc<TableDescriptor>>, SqlError> {
    let all = lock::fenced_tables(context, oids).await?;
    for locked in &all {
        context.tick(lock::LOOKUP_ROWS).await;
        let oid = locked.value.oid;
        let mut new = (*locked.value).clone();
        new.id = TableId(context.new_number().await?);
        new.version += 1;
        context.open.made_table(new.id);
        context.open.count_rows(
            oid,
            RowEvent::Truncated,
            context.services.common.statistics.live_rows(oid),
        );
        new_version::replace(context, locked, &new).await?;
    }
    Ok(all.into_iter().map(|locked| locked.value).collect())
}

async fn fire(tables: &[u32], timing: u8, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    for table in tables
        .iter()
        .filter_map(|oid| catalog.table_by_oid(*oid))
        .filter(|table| !table.triggers.is_empty())
    {
        if context.applier().is_some() {
            // A subscription truncates the tables of several owners with one statement.
            let mut owners = Box::new(context.as_owner(&catalog, table.owner));
            owners.nesting.is_read_only = false;
            fire_statement(table, timing, &[(TriggerKind::TRUNCATE, &[])], &owners).await?;
            fire_queued(&owners).await?;
            continue;
        }
        fire_statement(table, timing, &[(TriggerKind::TRUNCATE, &[])], context).await?;
        context.nesting.tables.borrow_mut().pop();
    }
    fire_queued(context).await
}

/// Adds the tables that refer to the others. Fails with 0A000 if there are any and `cascade` is not set.
async fn add_referring(
    all: &mut Vec<u32>,
    cascade: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let mut at = 0;

    // The list grows during the loop, so tables that refer to an added one are found too.
    while let Some(oid) = all.get(at).copied() {
        at += 1;
        // A foreign key to a partitioned table also refers to each of its partitions.
        for (other, key) in catalog
            .table_by_oid(oid)
            .into_iter()
            .flat_map(|table| catalog.ancestors(table))
            .flat_map(|ancestor| catalog.references_to(ancestor.oid))
        {
            if all.contains(&other.oid) {
                continue;
            }
            if !cascade {
                let referenced = catalog.relation_by_oid(other.foreign_keys[*key].table);
                let name = referenced.map_or("", Relation::name);
                let message = "cannot truncate a table referenced in a foreign key constraint";
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                    .detail(format!("Table \"{}\" references \"{name}\".", other.name))
                    .hint(format!(
                        "Truncate table \"{}\" at the same time, or use TRUNCATE ... CASCADE.",
                        other.name
                    )));
            }
            // Add the referring table with its partitions.
            context.authorize(&catalog, Operation::Whole(privilege::TRUNCATE), other.oid)?;
            for partition in catalog.partition_tree(other) {
                if !all.contains(&partition.oid) {
                    lock::table(context, partition.oid).await?;
                    check_no_cursor(context, partition, "TRUNCATE")?;
                    let message = format!("truncate cascades to table \"{}\"", partition.name);
                    context
                        .notice(NoticeSeverity::Notice, SqlError::new(sqlstate::SUCCESS, message));
                    all.push(partition.oid);
                }
            }
        }
    }
    Ok(())
}

/// Restarts a sequence. Other transactions see this after the commit.
async fn restart(context: &ExecContext, oid: u32) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| Ok(catalog.sequence_by_oid(oid).map(Rc::clone));
    let Some(locked) = lock::bind(context, find).await? else { return Ok(()) };
    if context.applier().is_none() {
        context.authorize(&*context.open.catalog().await?, Operation::Own, oid)?;
    }
    let sets = locked.value.sets.wrapping_add(1);
    let new = Rc::new(SequenceDescriptor { sets, ..(*locked.value).clone() });
    rows::replace(&context.open.txn, &locked, &*new).await?;
    context.open.restart_sequence(new);
    Ok(())
}
