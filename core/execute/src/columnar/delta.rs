//! Applies a few changed rows to a cached column block, on a worker.

use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_base::work;
use shardforge_kv::txn::types::Found;
use shardforge_sql::context::column_cache::BlockKeys;
use shardforge_sql::context::column_cache::ColumnBlock;
use shardforge_sql::store::table_access::corrupted;
use shardforge_value::codec::RowDecoder;
use std::sync::Arc;

/// Returns a block with the present rows of some keys. `changed` ascends, and `rows` are those of these keys that exist.
pub(super) fn apply(
    mut block: ColumnBlock,
    changed: &[Key],
    rows: &[Found],
    decoder: &RowDecoder,
) -> Result<ColumnBlock, SqlError> {
    // `order` lists the rows of the result. Old rows keep their numbers, and new ones are numbered after them.
    let mut keys = BlockKeys::default();
    let mut order = Vec::with_capacity(block.rows + rows.len());
    let old = block.keys.take().unwrap_or_default();
    let mut add = |(key, number): (&[u8], u32)| {
        keys.push(key);
        order.push(number);
    };
    let mut old = old.iter().zip(0..).peekable();
    let mut new = rows.iter().map(|found| &found.key.0[..]).zip(block.rows as u32..).peekable();

    // Merge by key: keep the unchanged rows, skip the old version of a changed one, and add its new version.
    for Key(key) in changed {
        std::iter::from_fn(|| old.next_if(|(old_key, _)| **old_key < **key)).for_each(&mut add);
        old.next_if(|(old_key, _)| old_key == key);
        new.next_if(|(new_key, _)| new_key == key).into_iter().for_each(&mut add);
    }
    old.for_each(add);
    work::charge(order.len() as u64 / 4);

    // Decode the new rows for the columns that the block has, and splice them into each column.
    let present = Vec::from_iter(block.columns.iter().map(Option::is_some));
    let vectors = decoder
        .decode_columns(&Vec::from_iter(rows.iter().map(|found| &found.row[..])), &present)
        .map_err(corrupted)?;
    let columns = block
        .columns
        .iter()
        .zip(&vectors)
        .map(|(old, new)| Some(Arc::new(old.as_ref()?.spliced(new, &order))))
        .collect();
    Ok(ColumnBlock { rows: order.len(), keys: Some(Arc::new(keys)), columns, ..block })
}
