//! LOCK TABLE.
//!
//! The weak modes register the table as used by the transaction, so that stronger ones wait for it. The strong modes
//! close the table to other transactions, as a schema change does. There are two ways to use a table and one lock
//! against each, so some modes exclude more than in PostgreSQL (`docs/reference/sql.md`).

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::common::lock::{BINDS_MAX, LOOKUP_ROWS, used};
use crate::common::names;
use shardforge_base::auth::privilege::{self, Rights};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::replica::request::TableUse;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_parser::ast::{LockTables, LockTarget, ObjectName, TableLockMode};
use shardforge_planner::catalog::authorize::{Authority, Operation};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::system_table::SystemTable;
use shardforge_sql::context::execution::ExecContext;

/// Locks tables until the end of the transaction.
pub(crate) async fn lock_tables(lock: &LockTables, context: &ExecContext) -> Result<(), SqlError> {
    for LockTarget { name, only } in &lock.tables {
        lock_one(name, *only, lock, context).await.map_err(|error| {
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
pub(crate) fn rights(mode: TableLockMode) -> Rights {
    let writes = privilege::UPDATE | privilege::DELETE | privilege::TRUNCATE;
    match mode {
        TableLockMode::AccessShare => privilege::SELECT,
        TableLockMode::RowExclusive => privilege::INSERT | writes,
        _ => writes, // the modes that exclude writers
    }
}

async fn lock_one(
    name: &ObjectName,
    only: bool,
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
    let open = &context.open;
    let find = async || tables(name, only, rights(lock.mode), context, &*open.catalog().await?);
    for _ in 0..BINDS_MAX {
        context.tick(LOOKUP_ROWS).await;
        let locked = find().await?;
        for table in locked.iter().filter(|table| !open.is_new(table.id)) {
            if is_weak {
                used(context, what, wait, |now| Ok(now.table_by_oid(table.oid).cloned())).await?;
            } else {
                open.txn.begin_definitions(SystemTable::definitions).await?;
                open.txn.lock_table(table.id, what, wait).await?;
                open.renew_catalog(&context.services).await?;
            }
        }
        // The table may have been dropped and created again during the wait.
        if find().await?.iter().map(|table| table.id).eq(locked.iter().map(|table| table.id)) {
            return Ok(());
        }
    }
    Err(TxnError::Serialization("other transactions changed the table too often").into())
}

/// Returns the tables to lock for a name. A view stands for its tables, on which its owner needs one of the privileges.
fn tables(
    name: &ObjectName,
    only: bool,
    rights: Rights,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Vec<Rc<TableDescriptor>>, SqlError> {
    let first = match names::find(context, catalog, name)? {
        Some(Relation::View(view)) => view.oid,
        _ => names::table(context, catalog, name)?.oid, // or the error for another kind
    };
    let authority = context.authority(catalog);
    let mut open = vec![(first, authority.role)];
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    while let Some((oid, role)) = open.pop() {
        match catalog.relation_by_oid(oid).filter(|_| seen.insert((oid, role))) {
            Some(Relation::View(view)) => {
                let role = view.reader().unwrap_or(authority.role);
                open.extend(view.tables.iter().map(|table| (table.oid, role)));
            }
            Some(Relation::Table(table)) if only && oid == first => found.push(table),
            Some(Relation::Table(table)) => {
                found.extend(catalog.descendants(table, &context.facts.search_path()))
            }
            Some(Relation::Index(..) | Relation::Sequence(_)) | None => continue,
        }
        Authority { role, ..authority }.authorize(Operation::Whole(rights), oid)?;
    }
    Ok(found.into_iter().cloned().collect())
}
