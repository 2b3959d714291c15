//! Writes table descriptors again under the version that the table's shards require.
//!
//! Before a schema change reads a table, it makes the table's shards refuse the current descriptor
//! ([`Transaction::fence_table`]). If the change then ends without a commit, the shards accept no descriptor at all,
//! and nothing can be written to the table. So the old descriptor is committed again under the version that
//! the shards require.
//!
//! Every node can do this at any time. If the schema change is still running, it fails at its commit, because
//! its lock covers the previous version of the descriptor ([`rows::Locked`]).

use std::rc::Rc;

use super::cache::CatalogCache;
use super::rows::{self, Locked};
use shardforge_base::id::TableId;
use shardforge_kv::knob;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::source::TxnSource;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{LockWait, TxnOptions};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::system_table::Descriptor;

/// Raises the version of a table's descriptor to `version`. `rows` identifies the table. Changes nothing if
/// the table does not exist or its version is high enough.
///
/// # Errors
///
/// Those of the transaction. Nothing has changed then.
pub async fn publish(
    cache: &CatalogCache,
    source: &Rc<TxnSource>,
    rows: TableId,
    version: u32,
) -> Result<(), TxnError> {
    let catalog = cache.refresh(source).await?;
    let Some(table) = catalog.table_of_rows(rows).filter(|table| table.version < version) else {
        return Ok(());
    };
    let txn = source.begin(TxnOptions::default());
    txn.begin_statement().await?;
    let locked = rows::lock::<TableDescriptor>(
        &txn,
        table.key(),
        LockWait::Timeout(knob::publish_lock_wait()),
    )
    .await?;
    let is_old = |locked: &Locked<TableDescriptor>| {
        locked.value.id == rows && locked.value.version < version
    };
    let Some(locked) = locked.filter(is_old) else { return txn.rollback().await };
    put(&txn, &locked, version).await?;
    txn.commit().await.map(|_| ())
}

/// Writes a locked descriptor again under a later version.
///
/// # Errors
///
/// Those of the write.
pub async fn put(
    txn: &Transaction,
    locked: &Locked<TableDescriptor>,
    version: u32,
) -> Result<(), TxnError> {
    txn.changes_catalog();
    let new = TableDescriptor { version, ..(*locked.value).clone() };
    rows::replace(txn, locked, &new).await
}
