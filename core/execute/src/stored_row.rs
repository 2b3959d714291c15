//! Locks and decodes stored rows by their keys, in whichever partition they are.

use std::rc::Rc;

use crate::partition::holder;
use crate::row_id::OldRow;
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_kv::txn::types::Found;
use shardforge_kv::txn::types::{CommandNumber, Locking};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::table_access::TableAccess;

/// Locks rows, and returns their newest versions in the order of the keys.
pub(crate) async fn lock_rows(
    access: &Rc<TableAccess>,
    keys: Vec<Key>,
    locking: Locking,
    command: CommandNumber,
    context: &ExecContext,
) -> Result<Vec<Option<Found>>, SqlError> {
    let txn = &context.open.txn;
    if !access.descriptor.has_parts() {
        return access.lock(txn, keys, locking, command).await;
    }
    let mut order = Vec::from_iter(0..keys.len());
    let mut all = vec![None; keys.len()];
    // The first four bytes of a key are the id of its partition. The keys of each partition are locked together.
    let table = |at: &usize| keys[*at].0.first_chunk::<4>();
    order.sort_by_key(table);
    for group in order.chunk_by(|a, b| table(a) == table(b)) {
        let group_keys = group.iter().map(|at| keys[*at].clone()).collect();
        let found = holder(access, &keys[group[0]], context)?
            .lock(txn, group_keys, locking, command)
            .await?;
        group.iter().zip(found).for_each(|(at, found)| all[*at] = found);
    }
    Ok(all)
}

/// Decodes all values of a row that was read as of a command.
pub(crate) async fn decoded(
    access: &Rc<TableAccess>,
    mut found: Found,
    command: CommandNumber,
    context: &ExecContext,
) -> Result<OldRow, SqlError> {
    let named = &access.descriptor;
    let access = holder(access, &found.key, context)?;
    super::large::restore_one(&access, &mut found, (&[], command), context).await?;
    let mut values = access.decode(&found.row)?;
    if named.has_parts() {
        values = named.row_from(&access.descriptor, &values);
    }
    Ok(OldRow::of(found, values))
}
