//! Attaches partitions. No row moves.
//!
//! # Invariants
//!
//! * A table gets a fence before its bound narrows or its rows are checked. So no writer with the old bounds commits later.
//! * ATTACH runs beside the readers and writers of the table. Those with its old descriptor do not see the new partition.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::common::{lock, names};
use crate::table::backfill::Rows;
use crate::table::change::TableChange;
use crate::table::{foreign_key, inherit, new_version, partition_bound, partition_rules};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::constraints;
use shardforge_execute::partition::{access_in, is_within};
use shardforge_execute::planned::PlanFacts;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::{self, ObjectName, PartitionBound};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::partition::Partitioning;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::LongOperation;
use shardforge_sql::store::rows::Locked;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// The lock of a table that gets a partition. The callers that need a stronger one have taken it.
pub(super) const PARENT_MODE: TableLockMode = TableLockMode::ShareUpdateExclusive;

/// Locks a table again after a change of this statement.
pub(crate) async fn lock_again(
    oid: u32,
    context: &ExecContext,
) -> Result<Locked<TableDescriptor>, SqlError> {
    lock_in(TableLockMode::AccessExclusive, oid, context).await
}

pub(super) async fn lock_in(
    mode: TableLockMode,
    oid: u32,
    context: &ExecContext,
) -> Result<Locked<TableDescriptor>, SqlError> {
    let find = |catalog: &Catalog| Ok(catalog.table_by_oid(oid).cloned());
    lock::bind_against(context, mode, find).await?.ok_or_else(|| {
        TxnError::Serialization("a table was dropped after its lock was lost").into()
    })
}

/// Locks the default partition of a table that gets or loses another one, because its bound changes.
pub(crate) async fn lock_default(table: u32, context: &ExecContext) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| {
        let routing = catalog.table_by_oid(table).and_then(|table| table.routing());
        let default = routing.and_then(Partitioning::default_part);
        Ok(default.and_then(|oid| catalog.table_by_oid(oid)).cloned())
    };
    lock::bind(context, find).await.map(drop)
}

/// Locks the partitions of a locked table at all levels, because their bounds narrow with its own.
async fn lock_parts(table: u32, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let tree =
        catalog.table_by_oid(table).into_iter().flat_map(|root| catalog.partition_tree(root));
    let parts = Vec::from_iter(tree.skip(1).map(|part| part.oid));
    lock::tables(context, &parts).await.map(drop)
}

pub(super) async fn change_parts(
    table: u32,
    context: &ExecContext,
    change: impl FnOnce(&mut Partitioning),
) -> Result<(), SqlError> {
    let locked = lock_in(PARENT_MODE, table, context).await?;
    let mut new = TableDescriptor { version: locked.value.version + 1, ..(*locked.value).clone() };
    if let Some(partitioning) = &mut new.partitioning {
        change(partitioning);
    }
    new_version::replace(context, &locked, &new).await
}

/// ATTACH PARTITION.
pub(crate) async fn attach_named(
    [table, name]: [&ObjectName; 2],
    bound: &ast::WrittenBound,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let parent = lock::named_table_in(context, table, PARENT_MODE).await?.value;
    lock_default(parent.oid, context).await?;
    let part = lock::named_table(context, name).await?.value;
    attach([parent.oid, part.oid], bound, context).await
}

/// Makes a locked table a partition of another one.
pub(crate) async fn attach(
    [parent, table]: [u32; 2],
    bound: &ast::WrittenBound,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let parent = lock_in(PARENT_MODE, parent, context).await?.value;
    let table = lock_again(table, context).await?.value;
    let Some(routing) = parent.routing() else {
        return Err(SqlError::new(
            sqlstate::INVALID_OBJECT_DEFINITION,
            format!("\"{}\" is not partitioned", parent.name),
        ));
    };
    partition_bound::check_strategy(bound, routing.strategy)?;
    partition_rules::check_attachable(&table, &parent, &PlanFacts::of(context).await?)?;
    let bound = partition_bound::bound(&parent, routing, &table.name, bound, context).await?;
    let default = routing.default_part();
    if let Some(default) = default {
        lock_again(default, context).await?;
    }
    lock_parts(table.oid, context).await?;
    for oid in parent.foreign_keys.iter().map(|key| key.table).chain([table.oid]) {
        foreign_key::raise_versions(oid, 0, context).await?;
    }
    foreign_key::lock_referring(parent.oid, context).await?;
    // PostgreSQL locks the tables below the default partition last, when it checks their rows.
    if let Some(default) = default {
        lock_parts(default, context).await?;
        foreign_key::raise_versions(default, 0, context).await?;
    }
    link(parent.oid, table.oid, bound, context).await?;
    check_rows(
        table.oid,
        |name| format!("partition constraint of relation \"{name}\" is violated by some row"),
        context,
    )
    .await?;
    let Some(default) = default else { return Ok(()) };
    check_rows(default, |name| format!("updated partition constraint for default partition \"{name}\" would be violated by some row"), context).await
}

/// Writes the descriptors of a table and of its new partition, which gets the table's indexes, constraints and triggers.
pub(crate) async fn link(
    parent: u32,
    table: u32,
    bound: PartitionBound<Datum>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    change_parts(parent, context, |partitioning| partitioning.add(table, bound)).await?;
    let parent = lock_in(PARENT_MODE, parent, context).await?.value;
    let mut change = TableChange::new(context, lock_again(table, context).await?);
    inherit::add_copies(&mut change, &parent, |_| true).await?;
    change.finish().await
}

/// Fails with 23514 if a partition has a row outside its bounds. The keys are computed as the owner of its table.
async fn check_rows(
    oid: u32,
    message: fn(&str) -> String,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;

    // No rows need to be read if the CHECK constraints imply the bounds.
    let Some(table) =
        catalog.table_by_oid(oid).filter(|table| !is_bound_implied(table, &catalog, context))
    else {
        return Ok(());
    };
    let owners =
        Box::new(context.as_owner(&catalog, catalog.parent_of(table).unwrap_or(table).owner));
    for part in catalog.partition_tree(table) {
        // Decode only the columns of the partition keys, at their positions in this partition.
        let keys = catalog.ancestors(table).flat_map(|ancestor| {
            ancestor
                .partitioning
                .iter()
                .flat_map(|key| key.key.ordinals(ancestor))
                .filter_map(|at| ancestor.ordinal_in(part, at))
        });
        let wanted = Vec::from_iter(BTreeSet::from_iter(keys));
        let access = access_in(&catalog, part);
        let report = context.report_progress(LongOperation::Validate, part.oid);
        let mut rows = Rows::new(&access, &report);
        while let Some(batch) = rows.next(context).await? {
            for found in batch {
                context.tick(1).await;
                if !is_within(
                    table,
                    &table.row_from(part, &access.decode_some(&found.row, &wanted)?),
                    &owners,
                )
                .await?
                {
                    return Err(part.violation(sqlstate::CHECK_VIOLATION, message(&part.name)));
                }
            }
        }
    }
    Ok(())
}

/// Whether the CHECK constraints of a partition imply its bounds. Only those count that cannot be null.
pub(super) fn is_bound_implied(
    table: &Rc<TableDescriptor>,
    catalog: &Catalog,
    context: &ExecContext,
) -> bool {
    let access = access_in(catalog, table);
    let Ok(rules) = constraints::rules(&access, context) else { return false };

    // A CHECK constraint also accepts a null result, so such a condition proves nothing.
    let is_certain = |condition: &Expr| {
        let mut is_certain = true;
        condition.walk(&mut |part| {
            is_certain &= match part {
                Expr::Column(at) => !table.columns[*at].nullable,
                Expr::Const(value, _) => !value.is_null(),
                _ => matches!(
                    part,
                    Expr::And(_) | Expr::Or(_) | Expr::Compare { .. } | Expr::InList { .. }
                ),
            }
        });
        is_certain
    };
    let known = Expr::And(
        table
            .checks
            .iter()
            .zip(&rules.checks)
            .filter(|(check, _)| check.valid)
            .map(|(_, condition)| condition.normalized())
            .filter(is_certain)
            .collect(),
    );

    // The conditions must imply the bound at each level. A partition with reordered columns never qualifies.
    catalog.ancestors(table).all(|part| {
        catalog.parent_of(part).is_none_or(|parent| {
            !part.is_reordered()
                && parent
                    .bound_condition(part.oid)
                    .is_some_and(|bound| known.implies(&bound.normalized()))
        })
    })
}

/// Removes a partition from the descriptor of its table.
pub(crate) async fn remove(table: u32, part: u32, context: &ExecContext) -> Result<(), SqlError> {
    change_parts(table, context, |partitioning| {
        partitioning.parts.retain(|partition| partition.oid != part);
        partitioning.detaching.take_if(|partition| partition.oid == part);
    })
    .await
}

/// ALTER INDEX … ATTACH PARTITION.
pub(crate) async fn attach_index(
    [name, copy]: [&ObjectName; 2],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let lock = async |name: &ObjectName| {
        let find = |catalog: &Catalog| match names::find(context, catalog, name)? {
            Some(Relation::Index(table, at)) => Ok((Rc::clone(table), *at)),
            Some(_) => Err(SqlError::new(
                sqlstate::INVALID_OBJECT_DEFINITION,
                format!("\"{name}\" is not an index"),
            )),
            None => Err(names::undefined(name)),
        };
        lock::bind(context, |catalog: &Catalog| Ok(Some(find(catalog)?.0))).await?;
        find(&*context.open.catalog().await?)
    };

    // Lock the partitioned table first, and then the partition.
    let (parent, at) = lock(name).await?;
    let (part, copy_at) = lock(copy).await?;
    let wanted = &parent.indexes[at];
    let index = &part.indexes[copy_at];
    let refused = |state, detail: String| {
        Err(SqlError::new(
            state,
            format!(
                "cannot attach index \"{}\" as a partition of index \"{}\"",
                index.name, wanted.name
            ),
        )
        .detail(detail))
    };

    // Link the index, unless it is already the copy. It must be equal, and neither side may have another link.
    if part.index_copy(wanted.oid) != Some(copy_at) {
        let unready = sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
        if part.parent.as_ref().is_none_or(|link| link.oid != parent.oid) {
            return refused(
                unready,
                format!(
                    "Index \"{}\" is not an index on any partition of table \"{}\".",
                    index.name, parent.name
                ),
            );
        } else if part.index_copy(wanted.oid).is_some() {
            return refused(
                unready,
                format!("Another index is already attached for partition \"{}\".", part.name),
            );
        } else if part.original_of(index.oid).is_some() {
            return refused(
                unready,
                format!("Index \"{}\" is already attached to another index.", index.name),
            );
        } else if !partition_rules::is_same_index(
            [(&part, index), (&parent, wanted)],
            &PlanFacts::of(context).await?,
        ) {
            return refused(
                sqlstate::INVALID_OBJECT_DEFINITION,
                "The index definitions do not match.".into(),
            );
        }
        let mut change = TableChange::new(context, lock_again(part.oid, context).await?);
        change.new.parent.iter_mut().for_each(|link| link.copies.extend([(wanted.oid, index.oid)]));
        change.finish().await?;
    }

    // The index of the table becomes valid when each partition has a copy.
    validate_index(parent.oid, wanted.oid, context).await
}

/// Makes an index valid if all partitions have a valid copy, and then the indexes above it.
async fn validate_index(table: u32, index: u32, context: &ExecContext) -> Result<(), SqlError> {
    let mut next = Some((table, index));
    while let Some((table, oid)) = next {
        let mut change = TableChange::new(context, lock_again(table, context).await?);
        let catalog = context.open.catalog().await?;
        let mut parts = change
            .new
            .partitions()
            .iter()
            .filter_map(|partition| catalog.table_by_oid(partition.oid));
        if !parts.all(|part| {
            part.index_copy(oid).is_some_and(|at| part.indexes[at].options.build.is_none())
        }) {
            break;
        }
        next = change.new.parent.as_ref().map(|link| link.oid).zip(change.new.original_of(oid));
        change
            .new
            .indexes
            .iter_mut()
            .filter(|stored_index| stored_index.oid == oid)
            .for_each(|stored_index| stored_index.options.build = None);
        change.finish().await?;
    }
    Ok(())
}
