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
    let (mut keys, mut order, old) = (
        BlockKeys::default(),
        Vec::with_capacity(block.rows + rows.len()),
        block.keys.take().unwrap_or_default(),
    );
    let mut add = |(key, number): (&[u8], u32)| {
        keys.push(key);
        order.push(number);
    };
    let (mut old, mut new) = (
        old.iter().zip(0..).peekable(),
        rows.iter().map(|found| &found.key.0[..]).zip(block.rows as u32..).peekable(),
    );
    for Key(key) in changed {
        std::iter::from_fn(|| old.next_if(|(own, _)| **own < **key)).for_each(&mut add);
        old.next_if(|(own, _)| own == key);
        new.next_if(|(own, _)| own == key).into_iter().for_each(&mut add);
    }
    old.for_each(add);
    work::charge(order.len() as u64 / 4);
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
