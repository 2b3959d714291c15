//! VALIDATE CONSTRAINT while the table is written.
//!
//! All writers respect a constraint that is NOT VALID. So it is valid from any later snapshot on in which no row violates it.

use crate::common::{lock, names};
use crate::table::{backfill, foreign_key, new_version};
use shardforge_base::error::SqlError;
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{Name, ObjectName};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;

/// Validates a constraint. Returns false if that needs the lock of the table, or if there is nothing to validate.
pub(crate) async fn online(
    table: &ObjectName,
    name: &Name,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let check = |table: &TableDescriptor| {
        table.checks.iter().position(|check| check.name == name.text && !check.valid)
    };
    let key = |table: &TableDescriptor| {
        table.foreign_keys.iter().position(|key| key.name == name.text && !key.valid)
    };
    let find = |catalog: &Catalog| {
        Ok(names::find_table(context, catalog, table)?.filter(|table| {
            table.routing().is_none()
                && catalog.child_tables(table.oid).next().is_none()
                && check(table).or(key(table)).is_some()
        }))
    };
    // The snapshot would lack the rows of this transaction.
    if context.open.txn.has_writes() {
        return Ok(false);
    }
    let Some(locked) =
        lock::bind_against(context, TableLockMode::ShareUpdateExclusive, find).await?
    else {
        return Ok(false);
    };
    let old = &locked.value;
    let snapshot = backfill::reader_of(&backfill::begin_snapshot(context).await?, context);
    let mut new = TableDescriptor { version: old.version + 1, ..(**old).clone() };
    if let Some(at) = check(old) {
        backfill::table(
            &snapshot,
            old,
            old,
            &backfill::Filling { checks: vec![at], ..Default::default() },
        )
        .await?;
        new.checks[at].valid = true;
    } else if let Some(at) = key(old) {
        foreign_key::validate(&snapshot, old, &old.foreign_keys[at]).await?;
        new.foreign_keys[at].valid = true;
    }
    new.jobs = new.open_jobs().map(|(job, _)| job).collect();
    new_version::replace(context, &locked, &new).await.map(|()| true)
}
