//! The catalog's part of backup and restore.
//!
//! A restore is one transaction. It loads the rows under their old table ids, which no session can read before the
//! descriptors are committed. So the ids must never have been used in this cluster.

use std::rc::Rc;

use super::bootstrap::OBJECT_COUNTER;
use super::rows;
use shardforge_base::auth::principal::Principal;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::key::Key;
use shardforge_base::routing::{IndexRef, SYSTEM_TABLES_END};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::source::TxnSource;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{BulkRow, LockWait, RowWrite, TxnOptions, WriteKind};
use shardforge_planner::catalog::descriptor::{DatabaseDescriptor, FIRST_USER_OID};
use shardforge_planner::catalog::objects::DefaultSetting;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};

/// All tables and indexes that a backup contains, in the order of their keys. Prepared transactions and replication slots are left out.
pub fn exported_places(catalog: &Catalog) -> Vec<IndexRef> {
    let system = (1..SYSTEM_TABLES_END).filter(|id| {
        ![SystemTable::PreparedTransactions as u32, SystemTable::Slots as u32].contains(id)
    });
    let mut places: Vec<_> =
        system.map(|id| IndexRef { table: TableId(id), version: 1, index: IndexId(0) }).collect();
    for table in catalog.databases().flat_map(|database| catalog.tables(database.oid)) {
        let indexes = table.stored_indexes();
        places.extend(indexes.map(|index| IndexRef {
            table: table.id,
            version: table.version,
            index,
        }));
    }
    places.extend(super::large_object::LARGE_OBJECT_TABLES);
    places.sort_by_key(|index_ref| (index_ref.table, index_ref.index));
    places.dedup_by_key(|index_ref| (index_ref.table, index_ref.index));
    places
}

/// Whether this row is the counter of object numbers.
pub fn is_object_counter(key: &Key) -> bool {
    *key == SystemTable::Counters.key(OBJECT_COUNTER)
}

/// Marks the numbers of a backup as used, in a transaction of its own. Fails with 55000 if any number was drawn
/// before.
pub async fn reserve_numbers(source: &Rc<TxnSource>, counter: BulkRow) -> Result<(), SqlError> {
    let txn = source.begin(TxnOptions::default());
    let table = SystemTable::Counters;
    txn.begin_statement().await?;
    let found = rows::get(&txn, table, counter.key.clone(), Some(LockWait::Forever)).await?;
    if found.is_none_or(|found| found.row[..] != u64::from(FIRST_USER_OID).to_be_bytes()) {
        let message = "a backup can only be restored into a new cluster";
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail("Objects were created in this cluster, or a restore was begun.")
            .hint("Start a node with an empty data directory, and restore into that one."));
    }
    rows::put(&txn, table, counter.key, counter.row, LockWait::Forever).await?;
    txn.commit().await?;
    Ok(())
}

/// Writes a row of a system table or of a large object. The first superuser keeps the password of this cluster.
pub async fn restore_row(
    txn: &Transaction,
    BulkRow { index_ref, hash, key, mut row }: BulkRow,
) -> Result<(), TxnError> {
    if key == Principal::superuser(None).key() {
        return Ok(());
    }
    if index_ref.table == SystemTable::Databases.index_ref().table {
        // The original cluster may still use their slots.
        let mut database = DatabaseDescriptor::decode(&row).map_err(rows::corrupted)?;
        for subscription in &mut database.subscriptions {
            (subscription.is_enabled, subscription.slot) = (false, None);
        }
        row = if database.subscriptions.is_empty() { row } else { database.encode() };
    }
    txn.changes_catalog();
    txn.write(vec![RowWrite {
        index_ref,
        hash,
        key,
        kind: WriteKind::Put(row),
        seen: None,
        tag: 0,
    }])
    .await
}

/// Removes the databases and the default isolation level of the new cluster. The backup has its own.
pub async fn remove_first_rows(txn: &Transaction, catalog: &Catalog) -> Result<(), TxnError> {
    for setting in
        catalog.settings.values().filter(|setting| setting.role == DefaultSetting::CLUSTER)
    {
        rows::remove(txn, DefaultSetting::TABLE, setting.key(), LockWait::Forever).await?;
    }
    for database in catalog.databases() {
        rows::remove(txn, SystemTable::Databases, database.key(), LockWait::Forever).await?;
    }
    Ok(())
}
