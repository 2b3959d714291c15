//! LOCK TABLE.

use std::collections::BTreeSet;

use crate::common::lock::{BINDS_MAX, LOOKUP_ROWS};
use crate::common::names;
use shardforge_base::auth::privilege::{self, Rights};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::TableId;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_parser::ast::{LockTables, LockedRelation, ObjectName, TableLockMode};
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::catalog::authorize::{Authority, Operation};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;

/// Locks tables until the end of the transaction.
pub(crate) async fn lock_tables(lock: &LockTables, context: &ExecContext) -> Result<(), SqlError> {
    for LockedRelation { name, only } in &lock.tables {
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
    let open = &context.open;
    let find = async || tables(name, only, rights(lock.mode), context, &*open.catalog().await?);
    for _ in 0..BINDS_MAX {
        context.tick(LOOKUP_ROWS).await;
        let locked = find().await?;
        for id in &locked {
            open.lock_relation(*id, lock.mode, wait, &context.services).await?;
        }
        // The table may have been dropped and created again during the wait.
        if find().await? == locked {
            return Ok(());
        }
    }
    Err(TxnError::Serialization("other transactions changed the table too often").into())
}

/// Returns the ids to lock for a name. A view is followed by its relations, on which its owner needs one of the privileges.
fn tables(
    name: &ObjectName,
    only: bool,
    rights: Rights,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Vec<TableId>, SqlError> {
    // No statement changes a system view, and a query of one takes no lock.
    if let Some(view) = pg_catalog::named_view(pg_catalog::scope(context, catalog), name) {
        context.authorize(catalog, Operation::Whole(rights), view.oid)?;
        return Ok(vec![TableId(view.oid)]);
    }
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
            Some(relation @ Relation::View(view)) => {
                found.push(relation.clone());
                let role = view.reader().unwrap_or(authority.role);
                open.extend(view.tables.iter().rev().map(|table| (table.oid, role)));
            }
            Some(relation @ Relation::Table(_)) if only && oid == first => {
                found.push(relation.clone())
            }
            Some(Relation::Table(table)) => {
                let all = catalog.descendants(table, &context.facts.search_path());
                found.extend(all.into_iter().cloned().map(Relation::Table));
            }
            Some(Relation::Index(..) | Relation::Sequence(_)) | None => continue,
        }
        Authority { role, ..authority }.authorize(Operation::Whole(rights), oid)?;
    }
    Ok(found.iter().flat_map(Relation::lock_ids).collect())
}
