//! Converts between the key of a row and its `ctid`. See `docs/decisions/0890-row-addresses.md`.
//!
//! # Invariants
//!
//! * Within a transaction, two rows of a table never have the same address.
//! * After the transaction has updated or deleted a row, no row has its address.

use std::ops::Range;
use std::rc::Rc;

use super::execution::ExecContext;
use crate::store::table_access::{PREFIX_BYTES, TableAccess, VERSION_BYTES};
use shardforge_base::error::SqlError;
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::key::Key;
use shardforge_base::{budget, work};
use shardforge_kv::storage::provisional::OWN_VERSION;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_value::codec::{KeyReader, decode_key_column};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::compound::Compound;
use shardforge_value::types::type_table::oid;
use xxhash_rust::xxh3::xxh3_64;

/// Smaller addresses contain an integer key, or the end of a generated one. As many larger ones are hashes.
/// Those above them belong to rows that the transaction has changed.
const FIRST_HASH: i64 = 1 << 46;
/// Generated keys that differ only in their last three bytes form a run. It has so many addresses.
const RUN: i64 = 1 << 24;
/// The offsets of a block. They begin at 1.
const OFFSETS: i64 = 0xffff;
/// Estimated memory of a recorded key in bytes, beyond its content.
const ENTRY_BYTES: usize = 80;

/// Returns the `ctid` for the id of a row. Fails with 53200 if the transaction has recorded too many.
/// With `is_updated` it is that of the row which the statement has just written.
pub fn of_row(
    context: &ExecContext,
    table: u32,
    id: &[u8],
    is_updated: bool,
) -> Result<Datum, SqlError> {
    let (version, key) = id.split_at_checked(VERSION_BYTES).unwrap_or_default();
    // A single statement without routines cannot use an address again.
    if !context.open.is_autocommit()
        || context.nesting.call.is_some()
        || context.nesting.allows_writes.get()
    {
        context.open.routines.borrow_mut().replacements.get_or_insert_default().watch(key);
    }
    let command = if is_updated { CommandNumber::NEWEST } else { context.nesting.command.get() };
    match is_updated
        || version.ends_with(&[0; 8])
        || version.ends_with(&OWN_VERSION.0.to_be_bytes())
    {
        true => of_written(context, table, key.to_vec().into(), command),
        false => of_key(context, table, key),
    }
}

/// Returns `xmin` for the id of a row.
pub fn stamp(_: &ExecContext, id: &[u8]) -> Result<Datum, SqlError> {
    Ok(id.first_chunk().map_or(Datum::Null, |stamp| Datum::Oid(u32::from_be_bytes(*stamp))))
}

/// Returns `tableoid` for the id of a row. Its key begins with the id of the storage from which it was read.
pub fn table(context: &ExecContext, id: &[u8]) -> Result<Datum, SqlError> {
    let prefix = id.get(VERSION_BYTES..).and_then(<[u8]>::first_chunk);
    let Some(prefix) = prefix else { return Ok(Datum::Null) };
    let storage = TableId(u32::from_be_bytes(*prefix));
    // A table can be newer than the snapshot, and the storage of the snapshot can have been replaced.
    let catalog = context.catalog()?;
    let snapshot = Rc::clone(&catalog).of_snapshot();
    let found = [&*catalog, catalog.present(), &*snapshot]
        .into_iter()
        .find_map(|catalog| catalog.table_of_rows(storage));
    Ok(found.map_or(Datum::Null, |table| Datum::Oid(table.oid)))
}

/// Returns the `ctid` of a row that the transaction may have written. Each recorded change of its key gives a new one.
pub(super) fn of_written(
    context: &ExecContext,
    table: u32,
    key: Key,
    command: CommandNumber,
) -> Result<Datum, SqlError> {
    let state = context.open.routines.borrow();
    let change =
        state.replacements.as_ref().map(|all| all.last_before(&key, command)).transpose()?;
    let Some(change) = change.flatten() else { return of_key(context, table, &key.0) };
    // An address from another transaction must not find a row.
    let first = hash(context.open.txn.id().to_string().as_bytes());
    recorded(&key.0, first + change.cast_signed(), 2 * FIRST_HASH..3 * FIRST_HASH, context)
        .map(datum)
}

/// Records that a statement has given a row this key again or another one, or has deleted it.
#[inline]
pub fn note_replaced(context: &ExecContext, old: &Key, new: Option<&Key>) {
    if let Some(all) = &mut context.open.routines.borrow_mut().replacements {
        all.note(old, new, context.open.txn.current_command());
    }
}

fn of_key(context: &ExecContext, table: u32, key: &[u8]) -> Result<Datum, SqlError> {
    let catalog = context.catalog()?;
    // The keys of partitions and of children can be equal but for their table.
    let descriptor = catalog.table_by_oid(table).filter(|descriptor| {
        descriptor.parent.is_none() && key.starts_with(&descriptor.id.0.to_be_bytes())
    });
    let number = match (descriptor, key.split_last_chunk()) {
        (Some(descriptor), Some((start, counter)))
            if descriptor.hidden_rowid && descriptor.shard_key.is_empty() =>
        {
            let counter = i64::from_be_bytes(*counter) & i64::MAX;
            let run = recorded(
                &key[..key.len() - 3],
                hash(start) + counter / RUN,
                0..FIRST_HASH / RUN,
                context,
            )?;
            run * RUN + counter % RUN
        }
        (Some(descriptor), _) if let Some(number) = integer(descriptor, key) => number,
        _ => recorded(key, hash(key), FIRST_HASH..2 * FIRST_HASH, context)?,
    };
    Ok(datum(number))
}

fn datum(number: i64) -> Datum {
    Compound::datum(
        oid::TID,
        vec![Datum::Int8(number / OFFSETS), Datum::Int8(number % OFFSETS + 1)],
    )
}

fn hash(bytes: &[u8]) -> i64 {
    xxh3_64(bytes).cast_signed().rem_euclid(FIRST_HASH)
}

/// Returns the number of a key or run, and records it. It is the first one in `range` from `place` on that no other has. The
/// limit of memory keeps a range from filling up.
fn recorded(
    key: &[u8],
    mut place: i64,
    range: Range<i64>,
    context: &ExecContext,
) -> Result<i64, SqlError> {
    let (known, bytes) = &mut *context.open.addresses.borrow_mut();
    let number = |place: i64| range.start + place % (range.end - range.start);
    while let Some(other) = known.get(&number(place)) {
        if other.0[..] == *key {
            return Ok(number(place));
        }
        work::charge(work::COMPARISON);
        place += 1;
    }
    *bytes += key.len() + ENTRY_BYTES;
    budget::check_memory(*bytes)?;
    known.insert(number(place), key.to_vec().into());
    Ok(number(place))
}

/// Returns the type and the direction of a primary key that is one integer.
fn integer_key(table: &TableDescriptor) -> Option<(&DataType, bool)> {
    let [key] = table.primary()?.columns[..] else { return None };
    let ty = &table.columns[usize::from(key.column)].ty;
    matches!(ty, DataType::Int4 | DataType::Int8).then_some((ty, key.descending))
}

/// Returns the value of such a key, if it fits into an address.
fn integer(table: &TableDescriptor, key: &[u8]) -> Option<i64> {
    let (ty, descending) = integer_key(table)?;
    let value = decode_key_column(&mut KeyReader::new(key.get(PREFIX_BYTES..)?), ty, descending);
    value.ok()?.as_i64().filter(|number| (0..FIRST_HASH).contains(number))
}

/// The inverse of [`integer`].
fn key_of_integer(table: &TableAccess, number: i64) -> Option<Key> {
    let value = match integer_key(&table.descriptor)? {
        (DataType::Int4, _) => Datum::Int4(number.try_into().ok()?),
        _ => Datum::Int8(number),
    };
    Some(table.point(&[value]).0)
}

/// Returns the keys of the rows that can have these addresses. Returns `None` if one is not recorded.
pub fn keys(addresses: &[Datum], table: &TableAccess, context: &ExecContext) -> Option<Vec<Key>> {
    let known = context.open.addresses.borrow();
    let prefix = table.prefix(IndexId(0));
    let mut keys = Vec::new();
    for address in addresses {
        let Datum::Compound(tid) = address else { continue };
        let key = match tid.number(0) * OFFSETS + tid.number(1) - 1 {
            number @ FIRST_HASH.. => Some(known.0.get(&number)?.clone()),
            number if table.descriptor.hidden_rowid => Some(Key::from(
                [&known.0.get(&(number / RUN))?.0[..], &number.to_be_bytes()[5..]].concat(),
            )),
            number => key_of_integer(table, number),
        };
        keys.extend(key.filter(|key| key.0.starts_with(&prefix)));
    }
    Some(keys)
}
