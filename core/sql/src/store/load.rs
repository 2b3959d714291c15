//! Reads a snapshot of the catalog.
//!
//! The leader of the system shard returns the keys that have changed. If it cannot, all rows are read and compared.

use futures_util::future::join_all;

use super::rows;
use shardforge_base::key::{Key, Span};
use shardforge_base::work;
use shardforge_kv::step::ambient::pause_if_spent;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::TABLES;
use shardforge_planner::catalog::update::{CatalogRows, RowChanges, RowId};

/// Reads the catalog through a transaction, at its timestamp. The result shares all unchanged objects with
/// `other`, which may be any snapshot.
///
/// # Errors
///
/// Those of the reads; [`TxnError::Corrupted`] if a row cannot be decoded.
pub async fn load_catalog(
    txn: &Transaction,
    version: u64,
    other: Option<&Catalog>,
) -> Result<Catalog, TxnError> {
    let other = other.cloned().unwrap_or_default();
    let written = txn.catalog_writes_since(other.source().at).await?;
    update(other, written, version, txn).await
}

/// As [`load_catalog`]. `earlier` is a catalog that this transaction has loaded. With the same version, only own rows differ.
///
/// # Errors
///
/// As [`load_catalog`].
pub async fn reload_catalog(
    txn: &Transaction,
    earlier: Option<&Catalog>,
) -> Result<Catalog, TxnError> {
    let version = txn.catalog_version();
    match earlier.filter(|earlier| earlier.version() == version) {
        Some(earlier) => update(earlier.clone(), Some(Vec::new()), version, txn).await,
        None => load_catalog(txn, version, earlier).await,
    }
}

/// Brings a catalog to the transaction's timestamp. `written` are the keys that commits in between may have changed.
async fn update(
    other: Catalog,
    written: Option<Vec<Key>>,
    version: u64,
    txn: &Transaction,
) -> Result<Catalog, TxnError> {
    let (changes, uncommitted) = changes(other.source(), written, txn).await?;
    let at = txn.read_timestamp();
    other.changed(version, at, changes, uncommitted, pause_if_spent).await.map_err(rows::corrupted)
}

/// Returns the rows that a transaction reads differently, and all that it has written.
async fn changes(
    source: &CatalogRows,
    written: Option<Vec<Key>>,
    txn: &Transaction,
) -> Result<(RowChanges, Vec<RowId>), TxnError> {
    let uncommitted_changes = own_changes(txn);
    let spans: Vec<(usize, Span)> = match written {
        Some(keys) => {
            let table_of =
                |key: &Key| TABLES.iter().position(|table| table.span().contains(&key.0));
            let committed = keys.into_iter().filter_map(|key| Some((table_of(&key)?, key)));
            let ids = committed.chain(source.uncommitted.iter().cloned());
            let ids = ids.filter(|id| !uncommitted_changes.contains_key(id));
            ids.map(|(at, key)| (at, Span::point(key))).collect()
        }
        None => TABLES.iter().map(|table| table.span()).enumerate().collect(),
    };
    let uncommitted = uncommitted_changes.keys().cloned().collect();
    let mut changes = uncommitted_changes;
    // The leader may be far away, so several reads share the time of a round trip.
    for wave in spans.chunks(TABLES.len()) {
        let reads = wave.iter().map(|(at, span)| rows::rows_in(txn, TABLES[*at], span.clone()));
        for ((at, span), new) in wave.iter().zip(join_all(reads).await) {
            let start = (*at, span.start.clone());
            let end = (*at, span.end.clone());
            let old = source.rows.after(|id| *id < start).take_while(|(id, _)| *id < end);
            changes.extend(old.map(|(id, _)| (id.clone(), None)));
            changes.extend(new?.into_iter().map(|found| ((*at, found.key), Some(found.row))));
        }
    }
    work::charge(work::ROW * changes.len() as u64);
    work::charge_bytes(changes.values().flatten().map(|row| row.len()).sum());
    changes.retain(|id, row| source.rows.get(id) != row.as_ref());
    Ok((changes, uncommitted))
}

/// Returns the rows of the catalog that a transaction has written.
pub fn own_changes(txn: &Transaction) -> RowChanges {
    let mut changes = RowChanges::new();
    for (at, table) in TABLES.iter().enumerate() {
        changes
            .extend(txn.own_writes(&table.span()).into_iter().map(|(key, row)| ((at, key), row)));
    }
    changes
}
