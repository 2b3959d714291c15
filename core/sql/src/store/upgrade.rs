//! Upgrades a catalog that an earlier version has written ([`format::CATALOG`]).
//!
//! | version | difference |
//! |---|---|
//! | 1 | The keys of databases, roles and relation names end with the name. |
//! | 2 | A zero byte ends the name, so no key is a prefix of another. |
//! | 3 | Expressions and queries have resolutions. `sql::execute::upgrade` adds them, because it needs the binder. |
//!
//! In version 1 the key of `app` is a prefix of the key of `app_test`, and the store sorts the versions of `app`
//! behind those of `app_test`. A read of the newest version of `app` then finds nothing. Scans find it, unless the
//! databases, roles and names are so many that a scan stops between the two.
//!
//! # Invariants
//!
//! * All rows move in one transaction, together with the version number. It fails if another node has already
//!   upgraded the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;

use super::bootstrap::OBJECT_COUNTER;
use super::rows;
use shardforge_base::format::{self, Format};
use shardforge_base::id::TableId;
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::{Route, SYSTEM_TABLES_END};
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::source::TxnSource;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{
    Found, GetRequest, LockWait, RowWrite, ScanRequest, TxnOptions, WriteKind,
};
use shardforge_planner::catalog::descriptor::{SequenceDescriptor, TableDescriptor};
use shardforge_planner::catalog::system_table::{Described, SystemTable, relation_key};

/// Name of the counter that contains the version of the catalog. Version 1 has no such counter.
const VERSION_COUNTER: &[u8] = b"format";

/// Returns the version of the catalog, or `None` if there is no catalog yet.
///
/// # Errors
///
/// Those of the read; [`TxnError::Corrupted`] if the counter is not a number.
pub async fn version(txn: &Transaction) -> Result<Option<u64>, TxnError> {
    let table = SystemTable::Counters;
    let request = GetRequest {
        index_ref: table.index_ref(),
        route: Route::All,
        keys: vec![table.key(VERSION_COUNTER), table.key(OBJECT_COUNTER)],
        lock: LockMode::None,
        wait: LockWait::No,
    };
    match txn.get(request).await?.as_slice() {
        [Some(version), _] => match <[u8; 8]>::try_from(&version.row[..]) {
            Ok(bytes) => Ok(Some(u64::from_be_bytes(bytes))),
            Err(_) => Err(rows::corrupted("version of the catalog")),
        },
        [None, Some(_)] => Ok(Some(1)),
        _ => Ok(None),
    }
}

/// Adds the row with the version of the catalog.
///
/// # Errors
///
/// Those of the write; [`TxnError::Duplicate`] if there is a version already.
pub(super) async fn insert_version(txn: &Transaction, version: u8) -> Result<(), TxnError> {
    let (table, version) = (SystemTable::Counters, u64::from(version).to_be_bytes().to_vec());
    rows::insert(txn, table, table.key(VERSION_COUNTER), version.into()).await
}

/// Records that the catalog has the version that this program writes.
///
/// # Errors
///
/// Those of the read and the write.
pub async fn finish(txn: &Transaction) -> Result<(), TxnError> {
    let (table, version) = (SystemTable::Counters, u64::from(format::CATALOG.version));
    let row = version.to_be_bytes().to_vec().into();
    rows::put(txn, table, table.key(VERSION_COUNTER), row, LockWait::Forever).await
}

/// Upgrades the keys of a catalog of this version.
///
/// # Errors
///
/// [`TxnError::Unavailable`] if the version is not supported; those of the transaction. Another node may be upgrading
/// the catalog, so check the version again.
pub(super) async fn upgrade(source: &Rc<TxnSource>, version: u64) -> Result<(), TxnError> {
    let Format { version: newest, oldest, .. } = format::CATALOG;
    if !u32::try_from(version).is_ok_and(|version| format::CATALOG.supports(version)) {
        let supported = format!("this program supports {oldest} to {newest}");
        return Err(TxnError::Unavailable(format!("catalog has format {version}, {supported}")));
    }
    if version < 2 {
        end_names(source).await?;
    }
    Ok(())
}

/// Upgrades version 1 to 2: moves rows to keys in which a zero byte ends the name.
async fn end_names(source: &Rc<TxnSource>) -> Result<(), TxnError> {
    // With `autocommit` the commit checks the inserts, without a lock for each.
    let txn = source.begin(TxnOptions { autocommit: true, ..TxnOptions::default() });
    txn.begin_statement().await?;
    insert_version(&txn, 2).await?;
    let rows = scan_all(&txn).await?;
    txn.write(moves(&rows)?).await?;
    txn.changes_catalog();
    txn.commit().await.map(|_| ())
}

/// Returns the rows of all system tables.
async fn scan_all(txn: &Transaction) -> Result<Vec<Found>, TxnError> {
    let mut rows = Vec::new();
    // The leader caches the results of scans within one table and expects their keys in order, which those of
    // version 1 are not. So each scan ends behind the last table.
    let end = Key(Bytes::copy_from_slice(&SYSTEM_TABLES_END.to_be_bytes()));
    let mut span = Some(Span { start: SystemTable::Databases.key(&[]), end });
    while let Some(rest) = span {
        let request = ScanRequest {
            index_ref: SystemTable::Databases.index_ref(),
            route: Route::All,
            span: rest,
            reverse: false,
            rows_max: limit::SCAN_ROWS_MAX,
            lock: LockMode::None,
            wait: LockWait::No,
        };
        let batch = txn.scan(request).await?;
        rows.extend(batch.rows);
        span = batch.resume;
    }
    Ok(rows)
}

/// Returns the writes that move rows from their keys of version 1. The name of a relation that does not exist any more
/// is removed: DROP TABLE did not always find the name's row.
fn moves(rows: &[Found]) -> Result<Vec<RowWrite>, TxnError> {
    let relations = relations(rows)?;
    let present: BTreeSet<&Key> = rows.iter().map(|found| &found.key).collect();
    let mut writes = Vec::new();
    for found in rows {
        let Some((table, key)) = present_key(&found.key) else { continue };
        // No version is given, because the commit would not find it.
        let write = |key, kind| RowWrite {
            index_ref: table.index_ref(),
            hash: 0,
            key,
            kind,
            seen: None,
            tag: 0,
        };
        writes.push(write(found.key.clone(), WriteKind::Delete));
        let exists = table != SystemTable::RelationNames
            || relations.get(&key).is_some_and(|oid| oid.to_be_bytes() == found.row[..]);
        if exists && !present.contains(&key) {
            writes.push(write(key, WriteKind::Insert(found.row.clone())));
        }
    }
    Ok(writes)
}

/// Returns the numbers of all relations by the keys of their names.
fn relations(rows: &[Found]) -> Result<BTreeMap<Key, u32>, TxnError> {
    let mut relations = BTreeMap::new();
    for found in rows {
        if is_in(SystemTable::Tables, &found.key) {
            let table = TableDescriptor::decode(&found.row).map_err(rows::corrupted)?;
            let names = table.indexes.iter().map(|index| (&index.name, index.oid));
            for (name, oid) in names.chain([(&table.name, table.oid)]) {
                relations.insert(relation_key(table.database, &table.schema, name), oid);
            }
        } else if is_in(SystemTable::Sequences, &found.key) {
            let sequence = SequenceDescriptor::decode(&found.row).map_err(rows::corrupted)?;
            let key = relation_key(sequence.database, &sequence.schema, &sequence.name);
            relations.insert(key, sequence.oid);
        }
    }
    Ok(relations)
}

/// Returns the table of a row that version 1 stored under `key`, and the row's key in version 2. Returns `None` if it
/// is the same key.
pub fn present_key(key: &Key) -> Option<(SystemTable, Key)> {
    let named = [SystemTable::Databases, SystemTable::Principals, SystemTable::RelationNames];
    let table = named.into_iter().find(|table| is_in(*table, key))?;
    let is_ended = key.0.last() == Some(&0);
    (!is_ended).then(|| (table, Key([&key.0[..], &[0]].concat().into())))
}

fn is_in(table: SystemTable, key: &Key) -> bool {
    let TableId(id) = table.index_ref().table;
    key.0.starts_with(&id.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_planner::catalog::descriptor::DatabaseDescriptor;

    fn found(key: Key, row: impl Into<Bytes>) -> Found {
        Found { key, row: row.into(), version: None }
    }

    /// The key that version 1 used.
    fn old(key: &Key) -> Key {
        Key(key.0.slice(..key.0.len() - 1))
    }

    fn table(oid: u32, name: &str) -> Found {
        let table = TableDescriptor::new(oid, 5, ("public", name), 10);
        found(table.key(), table.encode())
    }

    #[test]
    fn rows_move_and_names_of_dropped_relations_are_removed() {
        let database =
            DatabaseDescriptor { oid: 20, name: "app".to_owned(), owner: 10, ..Default::default() };
        let name = |name| relation_key(5, "public", name);
        let oid = |oid: u32| oid.to_be_bytes().to_vec();
        let rows = [
            found(old(&database.key()), database.encode()),
            table(100, "t"),
            table(102, "again"),
            found(old(&name("t")), oid(100)),
            found(old(&name("dropped")), oid(101)),
            found(old(&name("again")), oid(99)),
            found(name("again"), oid(102)),
        ];
        let writes = moves(&rows).unwrap().into_iter().map(|write| (write.key, write.kind));
        let expected = [
            (old(&database.key()), WriteKind::Delete),
            (database.key(), WriteKind::Insert(database.encode())),
            (old(&name("t")), WriteKind::Delete),
            (name("t"), WriteKind::Insert(oid(100).into())),
            (old(&name("dropped")), WriteKind::Delete),
            (old(&name("again")), WriteKind::Delete),
        ];
        assert_eq!(writes.collect::<Vec<_>>(), expected);
    }
}
