//! Moves the rows of a table with inline partitions into tables of their own, in one transaction.
//!
//! Each partition keeps its OID. So its privileges, policies, comments and views remain with it.

use crate::fill::Rows;
use crate::{alter, lock, partition};
use shardforge_base::error::SqlError;
use shardforge_base::error::sqlstate;
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::TableId;
use shardforge_execute::foreign_key::settle_table;
use shardforge_execute::partition::access_in;
use shardforge_execute::write::TableWriter;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::partition::Partitioning;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;
use shardforge_sql::store::rows::Locked;
use shardforge_sql::store::table_access::TableAccess;
use std::rc::Rc;

/// Fails with 55000 while a node may run a program that cannot read partitions as tables.
pub(crate) fn check_version(context: &ExecContext) -> Result<(), SqlError> {
    if ClusterVersion::PARTITIONS <= context.services.config.node_services.cluster_version() {
        return Ok(());
    }
    Err(SqlError::new(
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "partitions cannot change before the upgrade of the cluster is finalized",
    )
    .hint("Run `shardforge cluster finalize`."))
}

/// Upgrades a table. Returns false if it has no inline partitions. Fails with 0A000 if a unique key lacks the partition key.
pub(crate) async fn move_rows(
    locked: &Locked<TableDescriptor>,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let old = &locked.value;
    let Some(own) = old.partitioning.as_ref().filter(|own| own.inline.is_some()) else {
        return Ok(false);
    };
    check_version(context)?;
    let partitioning =
        Some(Box::new(Partitioning { parts: Vec::new(), inline: None, ..(**own).clone() }));
    let mut new = TableDescriptor {
        id: TableId(context.new_number().await?),
        version: old.version + 1,
        partitioning,
        ..(**old).clone()
    };
    new.indexes.iter_mut().for_each(|index| index.options.build = None);
    super::partition_rules::check_table(&new)?;
    settle_table(old.oid, context).await?;
    lock::fence(context, locked).await?;
    context.moved_keys.borrow_mut().push((locked.value.oid, None));
    context.open.made_table(new.id);
    alter::replace(context, locked, &new).await?;
    for part in old.inline_partitions() {
        let (oid, id) = (part.oid, TableId(context.new_number().await?));
        let table = TableDescriptor {
            id,
            columns: part.columns,
            dropped: part.dropped,
            ..TableDescriptor::new(oid, part.database, (&part.schema, &part.name), part.owner)
        };
        rows::insert_described(&context.open.txn, &table).await?;
        context.open.made_table(id);
        context.open.catalog_changed();
        partition::link(
            old.oid,
            oid,
            own.bound_of(oid).expect("each inline partition has a bound").clone(),
            context,
        )
        .await?;
    }
    for key in &old.foreign_keys {
        super::foreign_key::raise_versions(key.table, 0, context).await?;
    }
    let (new, catalog) =
        (partition::lock_again(old.oid, context).await?.value, context.open.catalog().await?);
    let (owners, source) =
        (Box::new(context.as_owner(&catalog, old.owner)), TableAccess::new(Rc::clone(old)));
    let (mut writer, mut rows) =
        (TableWriter::new(&owners, access_in(&catalog, &new)).for_many_rows(), Rows::new(&source));
    while let Some(batch) = rows.next(context).await? {
        for found in batch {
            let row = source.decode(&found.row)?;
            writer.enter_destination(&row).await?;
            writer.insert_unchecked(&row).await?;
        }
    }
    writer.finish().await.map(|()| true)
}
