//! LOCK TABLE.
//!
//! The weak modes register the table as used by the transaction, so that stronger ones wait for it. The strong modes
//! close the table to other transactions, as a schema change does. There are two ways to use a table and one lock
//! against each, so some modes exclude more than in PostgreSQL (`docs/SQL.md`).

use super::lock::{BINDS_MAX, LOOKUP_ROWS, used_table};
use super::names;
use crate::context::execution::ExecContext;
use shardforge_base::auth::privilege::{self, Rights};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::replica::request::TableUse;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_parser::ast::{LockTables, ObjectName, TableLockMode};

/// Locks tables until the end of the transaction.
pub(super) async fn lock_tables(lock: &LockTables, context: &ExecContext) -> Result<(), SqlError> {
    for (name, only) in &lock.tables {
        lock_one((name, *only), lock, context).await.map_err(|error| {
            if !lock.nowait || error.state != sqlstate::LOCK_NOT_AVAILABLE {
                return error;
            }
            let message = format!("could not obtain lock on relation \"{}\"", name.name());
            SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, message)
        })?;
    }
    Ok(())
}

/// The privileges of which a mode needs one.
pub(super) fn rights(mode: TableLockMode) -> Rights {
    let writes = privilege::UPDATE | privilege::DELETE | privilege::TRUNCATE;
    match mode {
        TableLockMode::AccessShare => privilege::SELECT,
        TableLockMode::RowExclusive => privilege::INSERT | writes,
        _ => writes, // the modes that exclude writers
    }
}

async fn lock_one(
    (name, only): (&ObjectName, bool),
    lock: &LockTables,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let wait = if lock.nowait { LockWait::No } else { context.facts.wait };
    // A weak mode is a use of the table. A strong one excludes a use.
    let (what, is_weak) = match lock.mode {
        TableLockMode::AccessShare | TableLockMode::RowShare => (TableUse::Read, true),
        TableLockMode::RowExclusive => (TableUse::Write, true),
        TableLockMode::ShareUpdateExclusive
        | TableLockMode::Share
        | TableLockMode::ShareRowExclusive
        | TableLockMode::Exclusive => (TableUse::Write, false),
        TableLockMode::AccessExclusive => (TableUse::Read, false),
    };
    if is_weak {
        let table = used_table(context, name, (what, rights(lock.mode)), wait).await?;
        let catalog = context.open.catalog().await?;
        for own in catalog
            .descendants(&table, &context.facts.search_path)
            .into_iter()
            .skip(1)
            .filter(|own| !only && own.parent.is_none())
        {
            super::lock::used(context, (what, wait), |now| Ok(now.table_by_oid(own.oid).cloned()))
                .await?;
        }
        return Ok(());
    }
    let open = &context.open;
    let ids = async || {
        let catalog = open.catalog().await?;
        let table = names::table(context, &catalog, name)?;
        let all = if only {
            vec![&table]
        } else {
            catalog.descendants(&table, &context.facts.search_path)
        };
        table.check_stored().map(|()| Vec::from_iter(all.iter().map(|own| own.id)))
    };
    for _ in 0..BINDS_MAX {
        context.tick(LOOKUP_ROWS).await;
        let locked = ids().await?;
        for id in locked.iter().filter(|id| !open.is_new(**id)) {
            open.txn.lock_table(*id, what, wait).await?;
            open.renew_catalog(&context.services).await?;
        }
        // The table may have been dropped and created again during the wait.
        if ids().await? == locked {
            return Ok(());
        }
    }
    Err(TxnError::Serialization("other transactions changed the table too often").into())
}
