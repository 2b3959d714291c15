//! Detaches partitions. No row moves.
//!
//! With CONCURRENTLY, a first transaction separates the two tables beside their readers and writers. A second one waits for those, and
//! then removes the inherited triggers. The detach is *pending* in between, and FINALIZE is that second transaction.
//!
//! # Invariants
//!
//! * Older statements may write to a pending table through its former parent. The second transaction places a fence, so none commits later.

use std::rc::Rc;

use crate::common::{lock, names};
use crate::table::change::TableChange;
use crate::table::check::CheckDraft;
use crate::table::foreign_key;
use crate::table::partition::{self, PARENT_MODE, is_bound_implied, lock_again, lock_in};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::foreign_key::settle_table;
use shardforge_parser::ast::{self, ObjectName};
use shardforge_pg_catalog::constraint_text;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::partition::{ParentTable, Partitioning};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::SystemTable;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Datum;

const FINALIZE_HINT: &str =
    "Use ALTER TABLE ... DETACH PARTITION ... FINALIZE to complete the pending detach operation.";

fn unready(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message.into())
}

/// Fails with 55000 if the detach of a table is pending.
pub(crate) fn check_complete(table: &TableDescriptor) -> Result<(), SqlError> {
    if table.detaching.is_none() {
        return Ok(());
    }
    let message = format!("cannot alter partition \"{}\" with an incomplete detach", table.name);
    Err(unready(message).hint(FINALIZE_HINT))
}

/// Returns a partition of `parent`, also one whose detach is pending.
fn named_partition(
    parent: &TableDescriptor,
    name: &ObjectName,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<Rc<TableDescriptor>, SqlError> {
    let part = names::table(context, catalog, name)?;
    if part.bounding_table() == Some(parent.oid) {
        return Ok(part);
    }
    let message = format!("relation \"{name}\" is not a partition of relation \"{}\"", parent.name);
    Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message))
}

/// DETACH PARTITION. The table keeps its indexes and constraints, but not the triggers that it has inherited.
pub(crate) async fn detach(
    [table, name]: [&ObjectName; 2],
    concurrently: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    // A weaker lock before a strong one would deadlock with a reader of the partition that begins to write.
    let mode = if concurrently { PARENT_MODE } else { TableLockMode::AccessExclusive };
    let parent = lock::named_table_in(context, table, mode).await?.value;
    if concurrently {
        check_concurrent(&parent, &*context.open.catalog().await?)?;
    }
    partition::lock_default(parent.oid, context).await?;
    let find = |catalog: &Catalog| named_partition(&parent, name, catalog, context).map(Some);
    let part = lock::bind_against(context, mode, find).await?;
    let part = part.ok_or_else(|| names::undefined(name))?.value;
    if part.detaching.is_some() {
        return release(part.oid, context).await;
    }

    // Perform the pending checks of all tables that foreign keys connect, and give them new versions.
    let catalog = context.open.catalog().await?;
    let referring = catalog.ancestors(&parent).flat_map(|above| catalog.references_to(above.oid));
    let referring = referring.map(|(referring_table, _)| referring_table.oid);
    for oid in Vec::from_iter(parent.foreign_keys.iter().map(|key| key.table).chain(referring)) {
        settle_table(oid, context).await?;
        foreign_key::raise_versions(oid, 0, context).await?;
    }
    if !concurrently {
        settle_table(part.oid, context).await?;
        foreign_key::raise_versions(part.oid, 0, context).await?;
    }

    // Remove the link on both sides.
    let mut change = TableChange::new(context, lock_in(mode, part.oid, context).await?);
    let link = change.new.parent.take().unwrap_or_default();
    if concurrently {
        keep_bounds(&mut change).await?;
        change.new.detaching = Some(Box::new(link));
        context.facts.objects.pending_detach.set(Some(part.oid));
        partition::change_parts(parent.oid, context, |partitioning| {
            partitioning.detaching =
                partitioning.parts.extract_if(.., |listed| listed.oid == part.oid).next();
        })
        .await?;
    } else {
        remove_inherited_triggers(&mut change.new, &link);
        partition::remove(parent.oid, part.oid, context).await?;
    }
    change.finish().await?;
    check_unreferenced(&parent, &part, context).await
}

/// Fails with 55000 if a table has a default partition, whose bound would widen, or a pending detach.
fn check_concurrent(parent: &TableDescriptor, catalog: &Catalog) -> Result<(), SqlError> {
    if parent.routing().and_then(Partitioning::default_part).is_some() {
        return Err(unready(
            "cannot detach partitions concurrently when a default partition exists",
        ));
    }
    let pending = parent.routing().and_then(|partitioning| partitioning.detaching.as_ref());
    let Some(pending) = pending.and_then(|pending| catalog.table_by_oid(pending.oid)) else {
        return Ok(());
    };
    let message = format!(
        "partition \"{}\" already pending detach in partitioned table \"{}.{}\"",
        pending.name, parent.schema, parent.name
    );
    Err(unready(message).hint(FINALIZE_HINT))
}

fn remove_inherited_triggers(table: &mut TableDescriptor, link: &ParentTable) {
    table.triggers.retain(|trigger| !link.copies.values().any(|copy| *copy == trigger.oid));
}

/// Gives a partition a CHECK constraint for its bounds, unless it has one or they contain a hash.
async fn keep_bounds(change: &mut TableChange<'_>) -> Result<(), SqlError> {
    let context = change.context;
    let part = Rc::clone(&change.old.value);
    let catalog = context.open.catalog().await?;
    let has_hash = catalog
        .ancestors(&part)
        .skip(1)
        .flat_map(|ancestor| ancestor.routing())
        .any(|partitioning| partitioning.strategy == ast::PartitionStrategy::Hash);
    let text = constraint_text(context, &catalog, &part)
        .filter(|_| !has_hash && !is_bound_implied(&part, &catalog, context));
    let Some(text) = text.as_ref().and_then(Datum::as_str) else { return Ok(()) };
    let condition = ast::SourceExpr {
        expr: shardforge_parser::parse_expression(text)?,
        text: text.to_owned(),
        position: 1,
    };
    let draft = CheckDraft::new(
        None,
        &ast::CheckClause { condition, no_inherit: false, not_valid: false },
        0,
    );
    change.new.checks.push(draft.describe(context.new_number().await?, &part, context)?);
    Ok(())
}

/// Fails with 23503 if a row still refers to a row of the former partition of a table.
async fn check_unreferenced(
    parent: &TableDescriptor,
    part: &TableDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let now = context.open.catalog().await?;
    for (table, at) in now.ancestors(parent).flat_map(|ancestor| now.references_to(ancestor.oid)) {
        for referring_part in now.partition_tree(table) {
            let part = &part.name;
            let name = &table.foreign_keys[*at].name;
            let message =
                format!("removing partition \"{part}\" violates foreign key constraint \"{name}\"");
            for key in referring_part
                .foreign_keys
                .iter()
                .filter(|key| key.table == table.foreign_keys[*at].table)
            {
                foreign_key::validate(context, referring_part, key).await.map_err(|error| {
                    match error.state {
                        sqlstate::FOREIGN_KEY_VIOLATION => {
                            let key = error
                                .detail
                                .as_ref()
                                .and_then(|detail| detail.rsplit_once(" is not present in table "));
                            let detail = format!(
                                "{} is still referenced from table \"{}\".",
                                key.map_or("Key", |halves| halves.0),
                                table.name
                            );
                            SqlError::new(error.state, message.clone())
                                .detail(detail)
                                .constraint(&table.name, name)
                        }
                        _ => error,
                    }
                })?;
            }
        }
    }
    Ok(())
}

/// DETACH PARTITION … FINALIZE.
pub(crate) async fn finalize(
    [table, name]: [&ObjectName; 2],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let parent = lock::named_table_in(context, table, PARENT_MODE).await?.value;
    let part = named_partition(&parent, name, &*context.open.catalog().await?, context)?;
    if part.detaching.is_none() {
        let message = format!("cannot complete detaching partition \"{}\"", part.name);
        return Err(unready(message).detail("There's no pending concurrent detach."));
    }
    // The lock of the partition waits for each transaction that has used its rows.
    release(part.oid, context).await
}

/// The second transaction of DETACH CONCURRENTLY. Does nothing if another session has completed the detach.
///
/// # Errors
///
/// Those of the waits and of the transaction; 55000 if the partition was dropped meanwhile.
pub async fn complete(oid: u32, context: &ExecContext) -> Result<(), SqlError> {
    let dropped = || unready("the partition was removed concurrently");
    let catalog = context.open.catalog().await?;
    let part = catalog.table_by_oid(oid).ok_or_else(dropped)?;
    let Some(parent) = part.former_parent().and_then(|parent| catalog.table_by_oid(parent)) else {
        return Ok(());
    };
    context.open.txn.await_users(parent.id, context.facts.wait).await?;
    context.open.txn.begin_definitions(SystemTable::definitions).await?;
    let find = |catalog: &Catalog| Ok(catalog.table_by_oid(parent.oid).cloned());
    lock::bind_against(context, PARENT_MODE, find).await?.ok_or_else(dropped)?;
    lock::table(context, oid).await?.ok_or_else(dropped)?;
    release(oid, context).await
}

/// Ends the pending detach of a table.
async fn release(oid: u32, context: &ExecContext) -> Result<(), SqlError> {
    if lock_again(oid, context).await?.value.detaching.is_none() {
        return Ok(());
    }
    settle_table(oid, context).await?;
    foreign_key::raise_versions(oid, 0, context).await?;
    let mut change = TableChange::new(context, lock_again(oid, context).await?);
    if let Some(link) = change.new.detaching.take() {
        remove_inherited_triggers(&mut change.new, &link);
        partition::remove(link.oid, oid, context).await?;
    }
    change.finish().await
}
