//! Reads and writes descriptors as rows of system tables, inside a transaction.

use std::rc::Rc;

use bytes::Bytes;

use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::Route;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::knob;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::step::ambient::pause_if_spent;
use shardforge_kv::txn::edits::RowEdit;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{Found, GetRequest, LockWait, RowWrite, ScanRequest, WriteKind};
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};

pub(super) fn corrupted(error: impl std::fmt::Display) -> TxnError {
    TxnError::Corrupted(format!("catalog row: {error}"))
}

/// Returns all descriptors of one kind.
///
/// # Errors
///
/// Those of the scan; [`TxnError::Corrupted`] if a row cannot be decoded.
pub async fn load_all<D: Descriptor>(txn: &Transaction) -> Result<Vec<D>, TxnError> {
    let rows = rows_of(txn, D::TABLE).await?;
    rows.iter().map(|found| D::decode(&found.row).map_err(corrupted)).collect()
}

/// All rows of a system table, in the order of their keys.
pub(super) async fn rows_of(txn: &Transaction, table: SystemTable) -> Result<Vec<Found>, TxnError> {
    rows_in(txn, table, table.span()).await
}

/// The rows of a system table in a span, in the order of their keys.
pub(super) async fn rows_in(
    txn: &Transaction,
    table: SystemTable,
    span: Span,
) -> Result<Vec<Found>, TxnError> {
    let mut rows = Vec::new();
    let mut span = Some(span);
    while let Some(rest) = span {
        let request = ScanRequest {
            index_ref: table.index_ref(),
            route: Route::All,
            span: rest,
            reverse: false,
            rows_max: limit::SCAN_ROWS_MAX,
        };
        let batch = txn.scan(request).await?;
        rows.extend(batch.rows);
        span = batch.resume;
    }
    Ok(rows)
}

/// Reads one row. Locks it exclusively if `lock` is given.
///
/// # Errors
///
/// Those of the read.
pub async fn get(
    txn: &Transaction,
    table: SystemTable,
    key: Key,
    lock: Option<LockWait>,
) -> Result<Option<Found>, TxnError> {
    Ok(get_all(txn, table, &[key], lock).await?.pop())
}

/// As [`get`], for many rows with few requests. Returns those that exist.
async fn get_all(
    txn: &Transaction,
    table: SystemTable,
    keys: &[Key],
    lock: Option<LockWait>,
) -> Result<Vec<Found>, TxnError> {
    let mut all = Vec::with_capacity(keys.len());
    for keys in keys.chunks(knob::tables_at_once()) {
        let request = GetRequest {
            index_ref: table.index_ref(),
            route: Route::All,
            keys: keys.to_vec(),
            lock: if lock.is_some() { LockMode::Exclusive } else { LockMode::None },
            wait: lock.unwrap_or(LockWait::No),
        };
        all.extend(txn.get(request).await?.into_iter().flatten());
    }
    Ok(all)
}

/// Reads one descriptor. It waits for a lock as long as for a request.
pub async fn find<D: Descriptor>(
    txn: &Transaction,
    key: Key,
    lock: LockMode,
) -> Result<Option<D>, TxnError> {
    let index_ref = D::TABLE.index_ref();
    let route = Route::All;
    let wait = LockWait::Timeout(knob::request_timeout());
    let found = txn
        .get(GetRequest { index_ref, route, keys: vec![key], lock, wait })
        .await?
        .pop()
        .flatten();
    found.map(|stored| D::decode(&stored.row).map_err(corrupted)).transpose()
}

/// Locks a row or its absence against changes by other transactions.
///
/// # Errors
///
/// Those of the read.
pub async fn share(
    txn: &Transaction,
    table: SystemTable,
    key: Key,
    wait: LockWait,
) -> Result<(), TxnError> {
    let index_ref = table.index_ref();
    let route = Route::All;
    let lock = LockMode::Shared;
    txn.get(GetRequest { index_ref, route, keys: vec![key], lock, wait }).await.map(|_| ())
}

/// Adds a row.
///
/// # Errors
///
/// Those of the write; [`TxnError::Duplicate`] if the key exists.
pub async fn insert(
    txn: &Transaction,
    table: SystemTable,
    key: Key,
    row: Bytes,
) -> Result<(), TxnError> {
    edit(txn, table, key, None, Some(row)).await
}

/// Adds a descriptor.
///
/// # Errors
///
/// Those of the write.
pub async fn insert_described<D: Descriptor>(txn: &Transaction, new: &D) -> Result<(), TxnError> {
    insert(txn, D::TABLE, new.key(), new.encode()).await
}

/// A descriptor whose row this transaction has locked.
///
/// The lock only makes other transactions wait. It ends early if the system shard's leader changes, so the
/// commit fails unless the version read here is still the newest.
#[derive(Clone, Debug)]
pub struct Locked<D> {
    /// The newest descriptor.
    pub value: Rc<D>,
    /// The version that was read; `None` if this transaction wrote it.
    pub seen: Option<Timestamp>,
}

/// Locks the row of a descriptor and reads its newest version. Returns `None` if there is no such row.
///
/// # Errors
///
/// Those of the read; [`TxnError::Corrupted`] if the row cannot be decoded.
pub async fn lock<D: Descriptor>(
    txn: &Transaction,
    key: Key,
    wait: LockWait,
) -> Result<Option<Locked<D>>, TxnError> {
    Ok(lock_all(txn, &[key], wait).await?.pop())
}

/// As [`lock`], for many descriptors with few requests. Returns those that exist.
///
/// # Errors
///
/// Those of [`lock`].
pub async fn lock_all<D: Descriptor>(
    txn: &Transaction,
    keys: &[Key],
    wait: LockWait,
) -> Result<Vec<Locked<D>>, TxnError> {
    let mut all = Vec::with_capacity(keys.len());
    for found in get_all(txn, D::TABLE, keys, Some(wait)).await? {
        let value = Rc::new(D::decode(&found.row).map_err(corrupted)?);
        all.push(Locked { value, seen: found.version });
        pause_if_spent().await;
    }
    Ok(all)
}

/// Replaces a locked descriptor with another one that has the same key.
///
/// # Errors
///
/// Those of the write.
pub async fn replace<D: Descriptor>(
    txn: &Transaction,
    old: &Locked<D>,
    new: &D,
) -> Result<(), TxnError> {
    let was = Some((old.value.encode(), old.seen));
    pause_if_spent().await;
    edit(txn, D::TABLE, old.value.key(), was, Some(new.encode())).await
}

/// Removes a locked descriptor.
///
/// # Errors
///
/// Those of the write.
pub async fn delete<D: Descriptor>(txn: &Transaction, old: &Locked<D>) -> Result<(), TxnError> {
    edit(txn, D::TABLE, old.value.key(), Some((old.value.encode(), old.seen)), None).await
}

/// Writes a row, whether it exists or not.
///
/// # Errors
///
/// Those of the read and the write.
pub async fn put(
    txn: &Transaction,
    table: SystemTable,
    key: Key,
    row: Bytes,
    wait: LockWait,
) -> Result<(), TxnError> {
    let found = get(txn, table, key.clone(), Some(wait)).await?;
    edit(txn, table, key, found.map(|found| (found.row, found.version)), Some(row)).await
}

/// Removes a row. Returns false if it did not exist.
///
/// # Errors
///
/// Those of the read and the write.
pub async fn remove(
    txn: &Transaction,
    table: SystemTable,
    key: Key,
    wait: LockWait,
) -> Result<bool, TxnError> {
    Ok(0 < remove_all(txn, table, &[key], wait).await?)
}

/// Removes different rows with few requests. Returns how many existed.
///
/// # Errors
///
/// Those of the reads and the writes.
pub async fn remove_all(
    txn: &Transaction,
    table: SystemTable,
    keys: &[Key],
    wait: LockWait,
) -> Result<usize, TxnError> {
    let all = get_all(txn, table, keys, Some(wait)).await?;
    let count = all.len();
    for found in all {
        edit(txn, table, found.key, Some((found.row, found.version)), None).await?;
    }
    Ok(count)
}

/// Replaces a row and its version with another row, and notes both rows for the audit log.
async fn edit(
    txn: &Transaction,
    table: SystemTable,
    key: Key,
    old: Option<(Bytes, Option<Timestamp>)>,
    new: Option<Bytes>,
) -> Result<(), TxnError> {
    pause_if_spent().await;
    let kind = match (&old, new.clone()) {
        (None, Some(row)) => WriteKind::Insert(row),
        (Some(_), Some(row)) => WriteKind::Put(row),
        (_, None) => WriteKind::Delete,
    };
    let (old, seen) = old.unzip();
    write(txn, table, key.clone(), kind, seen.flatten()).await?;
    txn.note_edit(RowEdit { table: table.index_ref().table, key, old, new });
    Ok(())
}

pub async fn write(
    txn: &Transaction,
    table: SystemTable,
    key: Key,
    kind: WriteKind,
    seen: Option<Timestamp>,
) -> Result<(), TxnError> {
    let write = RowWrite { index_ref: table.index_ref(), hash: 0, key, kind, seen, tag: 0 };
    txn.write(vec![write]).await
}
