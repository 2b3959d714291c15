//! Finds the partition of a row: by its values if it is new, and by the table id in its key if it is stored.

pub(crate) mod parts;

pub use parts::access_in;
pub(crate) use parts::{catalog_of_parts, changed_in_use, holder, stores};

use crate::constraints;
use shardforge_base::auth::privilege::{self, Rights};
use shardforge_base::error::SqlError;
use shardforge_base::error::sqlstate;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::Isolation;
use shardforge_planner::catalog::descriptor::IndexColumn;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::partition::Partitioning;
use shardforge_sql::context::detail::shortened;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Datum;
use std::borrow::Cow;
use std::rc::Rc;

/// Returns the codec of the table that must store a row. Fails with 23514 if there is none.
pub(crate) async fn destination(
    access: &Rc<TableAccess>,
    row: &[Datum],
    context: &ExecContext,
) -> Result<Rc<TableAccess>, SqlError> {
    let mut access = Rc::clone(access);
    let mut row = Cow::Borrowed(row);
    let catalog = catalog_of_parts(&access.descriptor, context)?;
    while access.descriptor.has_parts() {
        let oid = match access.descriptor.routing() {
            Some(partitioning) => part_for(&access, partitioning, &row, context).await?,
            None => access.descriptor.oid,
        };
        let part = catalog.table_by_oid(oid).ok_or_else(|| changed_in_use(context))?;
        if part.is_reordered() {
            row = part.row_from(&access.descriptor, &row).into();
        }
        // A partition that was attached during the statement has narrowed the default one.
        let table = &access.descriptor;
        if table.routing().and_then(Partitioning::default_part) == Some(oid)
            && catalog.table_by_oid(table.oid).is_some_and(|newest| newest.version != table.version)
        {
            Box::pin(check_narrowed(part, &row, context)).await?;
        }
        access = access_in(&catalog, part);
    }
    Ok(access)
}

/// As [`check_within`], for a default partition whose bounds are newer than the plan. At SERIALIZABLE the error is 40001, because the
/// plan has the bounds of the snapshot, which can be much older than the statement.
async fn check_narrowed(
    part: &TableDescriptor,
    row: &[Datum],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let checked = check_within(part, privilege::INSERT, row, context).await;
    checked.map_err(|error| match context.open.isolation {
        Isolation::Serializable if error.state == sqlstate::CHECK_VIOLATION => {
            TxnError::Serialization("the partition for a row is newer than the snapshot").into()
        }
        Isolation::Serializable | Isolation::RepeatableRead | Isolation::ReadCommitted => error,
    })
}

/// Returns the OID of the partition directly below a table that accepts a row. Fails with 23514 if there is none.
async fn part_for(
    access: &TableAccess,
    partitioning: &Partitioning,
    row: &[Datum],
    context: &ExecContext,
) -> Result<u32, SqlError> {
    let table = &access.descriptor;
    let key = constraints::keys(access, context, &partitioning.key, row).await?.unwrap_or_default();
    partitioning.find(&key).ok_or_else(|| {
        let shown = |(column, value): (&IndexColumn, _)| {
            (
                shardforge_pg_catalog::key_text(context, table, &partitioning.key, column, true),
                shortened(value, partitioning.key.key_type(table, column.column)),
            )
        };
        let (names, values): (Vec<_>, Vec<_>) =
            partitioning.key.columns.iter().zip(&key).map(shown).unzip();
        let detail = context.may_show_key(table, &partitioning.key).then(|| {
            format!(
                "Partition key of the failing row contains ({}) = ({}).",
                names.join(", "),
                values.join(", ")
            )
        });
        table
            .violation(
                sqlstate::CHECK_VIOLATION,
                format!("no partition of relation \"{}\" found for row", table.name),
            )
            .with(|fields| fields.detail = detail)
    })
}

/// Whether a row is within the bounds of a partition and of all tables above it.
pub async fn is_within(
    table: &TableDescriptor,
    row: &[Datum],
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let catalog = context.catalog()?;
    let mut row = Cow::Borrowed(row);
    for part in catalog.ancestors(table) {
        if let Some(parent) = catalog.parent_of(part)
            && let Some(partitioning) = &parent.partitioning
        {
            if part.is_reordered() {
                row = parent.row_from(part, &row).into();
            }
            let key =
                constraints::keys(&access_in(&catalog, parent), context, &partitioning.key, &row)
                    .await?;
            if key.and_then(|key| partitioning.find(&key)) != Some(part.oid) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Fails with 23514 unless a row belongs to this partition, or to one of the table's inline partitions.
pub(crate) async fn check_bound(
    access: &TableAccess,
    command: Rights,
    row: &[Datum],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let table = &access.descriptor;
    if let Some(partitioning) = &table.partitioning {
        return part_for(access, partitioning, row, context).await.map(drop);
    }
    check_within(table, command, row, context).await
}

/// Fails with 23514 unless [`is_within`] holds.
pub(crate) async fn check_within(
    table: &TableDescriptor,
    command: Rights,
    row: &[Datum],
    context: &ExecContext,
) -> Result<(), SqlError> {
    if is_within(table, row, context).await? {
        return Ok(());
    }
    let message = format!("new row for relation \"{}\" violates partition constraint", table.name);
    Err(table
        .violation(sqlstate::CHECK_VIOLATION, message)
        .with(|fields| fields.detail = context.failing_row(table, command, row)))
}

/// Returns the error for ON CONFLICT DO UPDATE whose new row belongs to another partition.
pub(crate) fn moved_by_conflict() -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, "invalid ON UPDATE specification")
        .detail("The result tuple would appear in a different partition than the original tuple.")
}
