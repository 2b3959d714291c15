//! Puts large values back into the rows that were read. See `docs/decisions/0810-large-values.md`.
//!
//! # Invariants
//!
//! * A row and its large values are in one shard, and one transaction writes them together.
//! * A value is used only if it matches the reference in the row.

use bytes::Bytes;
use shardforge_base::error::SqlError;
use shardforge_base::limit;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::keys::RoutedKey;
use shardforge_kv::txn::types::Found;
use shardforge_kv::txn::types::{CommandNumber, Locking};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::reader::ReadContext;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_sql::store::table_access::corrupted;
use shardforge_value::codec::has_references;
use shardforge_value::codec::{LargeField, LargeReference};
use std::collections::BTreeMap;

/// Restores the values of the `needed` columns in the first rows, up to about [`limit::SCAN_BYTES_MAX`]. Returns the number of
/// these rows, which is at least one unless there are none. Columns beyond `needed` count as needed.
pub async fn restore(
    access: &TableAccess,
    rows: &mut [Found],
    needed: &[bool],
    context: ReadContext<'_>,
) -> Result<usize, SqlError> {
    // Collect the references of the needed columns, row by row, until their values reach the limit.
    let mut wanted = BTreeMap::<usize, Vec<_>>::new();
    let mut bytes = 0;
    let mut count = 0;
    while count < rows.len() && bytes < limit::SCAN_BYTES_MAX {
        for (at, reference) in access.decoder.references(&rows[count].row).map_err(corrupted)? {
            if needed.get(at) != Some(&false) {
                wanted.entry(at).or_default().push((count, reference));
                bytes += reference.size_bytes();
            }
        }
        count += 1;
    }

    // Read the values, one column at a time.
    let mut loaded = BTreeMap::<usize, BTreeMap<usize, Bytes>>::new();
    for (at, all) in wanted {
        for some in all.chunks(limit::KEYS_READ_MAX) {
            let keys =
                access.routed(some.iter().map(|(row, _)| rows[*row].key.clone()).collect())?;
            let values =
                read(access, at, keys, some.iter().map(|wanted| wanted.1), context).await?;
            some.iter().zip(values).for_each(|((row, _), value)| {
                loaded.entry(*row).or_default().extend([(at, value)])
            });
        }
    }

    // Replace the references in the rows by their values.
    for (row, values) in loaded {
        rows[row].row = access
            .decoder
            .replace_large(&rows[row].row, |at, field| {
                values.get(&at).map_or(field, |value| LargeField::Value(value))
            })
            .map_err(corrupted)?
            .into();
        context.tick(rows[row].row.len() / 512).await;
    }
    Ok(count)
}

/// As [`restore`], for one row.
/// `how` has the needed columns, and the command as of which the values are read. An empty list means all columns.
#[inline]
pub(crate) async fn restore_one(
    access: &TableAccess,
    row: &mut Found,
    how: (&[bool], CommandNumber),
    context: &ExecContext,
) -> Result<(), SqlError> {
    if has_references(&row.row) {
        Box::pin(restore(access, std::slice::from_mut(row), how.0, context.reader(how.1))).await?;
    }
    Ok(())
}

/// Reads the values of the column at an ordinal for the rows with these keys.
async fn read(
    access: &TableAccess,
    at: usize,
    mut keys: Vec<RoutedKey>,
    references: impl Iterator<Item = LargeReference>,
    context: ReadContext<'_>,
) -> Result<Vec<Bytes>, SqlError> {
    let ReadContext { txn, wait, command, .. } = context;
    let index_ref = access.index_ref(access.descriptor.columns[at].large_index());
    keys.iter_mut().for_each(|(key, _)| *key = access.large_key(at, key).1);
    let found =
        txn.read_routed(index_ref, &keys, Locking { mode: LockMode::None, wait }, command).await?;
    let mut values = Vec::new();
    for ((key, found), reference) in keys.chunks(1).zip(found).zip(references) {
        let fits = |value: &Found| LargeReference::of(&value.row) == reference;
        let mut found = found.filter(fits);
        // A locked row can be newer than the snapshot.
        if found.is_none() {
            found = txn
                .get_routed_as_of(
                    index_ref,
                    key,
                    Locking { mode: LockMode::KeyShared, wait },
                    command,
                )
                .await?
                .pop()
                .flatten()
                .filter(fits);
        }
        values.push(
            found.ok_or(TxnError::Serialization("a large value does not match its row"))?.row,
        );
    }
    Ok(values)
}
